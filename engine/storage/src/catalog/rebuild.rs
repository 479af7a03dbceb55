//! Moves damaged files to `removed/`, so that a node can fetch their content from its cluster.
//!
//! Invariants:
//! 1. A log is listed in `lost-logs` before its files move, and until the controller knows. An empty
//!    log would otherwise pass for a complete one.
//! 2. No journal is replayed while `rebuilding/` exists, because only some files may have moved.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use types::{ByteCount, Incarnation, TopicPartition};
use zerocopy::little_endian::U64;

use super::data_dir::DataDir;
use super::list;
use super::meta::{DATA_VERSION, LOST_LOGS_NAME, REBUILD_VERSION};
use crate::disk::{Layout, copies, fs, shrink_file};
use crate::error::Error;
use crate::log_id::LogId;
use crate::recovery::with_reclaim;

const STAGING_NAME: &str = "rebuilding";

/// The beginning of the name that this folder gets in `removed/`.
const KEPT_NAME: &str = "rebuild";

const MAGIC: [u8; 8] = *b"rrlogs\n\0";

/// Enough for the maximum number of partitions in a cluster.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(64);

/// Returns the folders with the logs that the data directory `root` had before its rebuilds.
pub async fn find_old_logs(root: &Path) -> Result<Vec<PathBuf>, Error> {
    let removed = Layout::new(root.to_path_buf(), 0).removed();
    let listed = fs::list_if_there(&removed).await;
    let listed = listed.map_err(Error::io("listing", &removed))?;
    let found = listed.iter().filter(|it| it.name.starts_with(KEPT_NAME));
    Ok(found.map(|it| removed.join(&it.name)).collect())
}

/// Returns whether a folder from [`find_old_logs`] has a directory for a log of this partition.
pub async fn has_old_log(folder: &Path, partition: TopicPartition) -> Result<bool, Error> {
    let listed = fs::list_dir(&Layout::new(folder.to_path_buf(), 0).logs()).await?;
    let mut logs = listed
        .iter()
        .filter_map(|it| LogId::from_directory_name(&it.name));
    Ok(logs.any(|it| it.partition == partition))
}

impl DataDir {
    /// Returns whether `removed/` exists at the end of the start.
    pub fn has_removed_files(&self) -> bool {
        self.has_removed.get()
    }

    /// Returns the logs that the node has given up and has yet to report as lost.
    pub async fn lost_logs(&self) -> Result<BTreeSet<Incarnation>, Error> {
        let path = self.layout().path().join(LOST_LOGS_NAME);
        if !fs::exists(&path).await? {
            return Ok(BTreeSet::new());
        }
        let parse = |bytes: &[u8], path: &Path| -> Result<BTreeSet<Incarnation>, Error> {
            let logs = list::decode::<U64>(MAGIC, bytes).map_err(|error| error.in_file(path))?;
            Ok(logs.iter().map(|it| Incarnation(it.get())).collect())
        };
        copies::read(&path, FILE_SIZE_MAX, parse).await
    }

    /// Durably replaces the result of [`Self::lost_logs`].
    pub async fn set_lost_logs(&self, logs: &BTreeSet<Incarnation>) -> Result<(), Error> {
        let root = self.layout().path();
        let path = root.join(LOST_LOGS_NAME);
        if logs.is_empty() {
            self.set_version(DATA_VERSION).await?;
            copies::remove(&path).await?;
            return fs::sync_dir(root).await;
        }
        let logs: Vec<U64> = logs.iter().map(|it| it.0.into()).collect();
        let bytes = list::encode(MAGIC, &logs);
        with_reclaim(root, async || copies::write(&path, &bytes).await).await?;
        self.set_version(REBUILD_VERSION).await
    }

    /// Moves all logs and journals to `removed/`. No store may be open.
    pub async fn set_logs_aside(&self) -> Result<(), Error> {
        let root = self.layout().path();
        let begin = async || fs::create_dir_all(&root.join(STAGING_NAME)).await;
        with_reclaim(root, begin).await?;
        self.finish_setting_aside().await
    }

    /// Completes [`Self::set_logs_aside`], if a crash has interrupted it. Must precede the replay.
    pub async fn finish_setting_aside(&self) -> Result<(), Error> {
        let root = self.layout().path();
        let staging = root.join(STAGING_NAME);
        if !fs::exists(&staging).await? {
            return Ok(());
        }
        Box::pin(with_reclaim(root, async || self.move_logs(&staging).await)).await?;
        Box::pin(self.keep(&staging, KEPT_NAME)).await
    }

    async fn move_logs(&self, staging: &Path) -> Result<(), Error> {
        let layout = self.layout();
        fs::sync_dir(layout.path()).await?;
        let mut paths = vec![layout.ends(), layout.logs()];
        for shard in self.journals().await? {
            let reserve = layout.reserve(shard);
            let released = shrink_file(&reserve, |_| 0).await;
            released.map_err(Error::io("release", reserve))?;
            paths.push(layout.journal(shard));
        }
        for from in paths {
            let to = staging.join(from.file_name().unwrap_or_default());
            // A start after a crash has created an empty `logs/` again.
            if !fs::exists(&to).await? {
                let moved = fs::unless_missing(runtime::rename(&from, &to).await);
                moved.map_err(Error::io("rename", from))?;
            }
        }
        fs::sync_dir(staging).await?;
        fs::create_dir_all(&layout.logs()).await?;
        fs::sync_dir(layout.path()).await
    }

    /// Moves a damaged file of the metadata log to `removed/`.
    pub async fn set_metadata_aside(&self, file: &Path) -> Result<(), Error> {
        self.keep(file, "metadata").await
    }

    /// Durably moves a path to `removed/`, under a name that no other run uses.
    async fn keep(&self, from: &Path, name: &str) -> Result<(), Error> {
        let root = self.layout().path();
        let removed = self.layout().removed();
        let to = removed.join(format!("{name}-{}", self.generation()));
        let rename = async || {
            fs::create_dir_all(&removed).await?;
            fs::sync_dir(root).await?;
            let moved = runtime::rename(from, &to).await;
            moved.map_err(Error::io("rename", from))
        };
        with_reclaim(root, rename).await?;
        self.has_removed.set(true);
        fs::sync_dir(&removed).await?;
        tracing::warn!(path = %to.display(), "kept the old files, which may have the only copy of some records until `riverrun cluster health` succeeds (see docs/recovery.md)");
        fs::sync_dir(from.parent().unwrap_or(root)).await
    }
}
