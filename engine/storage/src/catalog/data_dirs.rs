//! All data directories of a node. Each holds partition logs, and the first also holds the metadata
//! log.
//!
//! The directories are independent. If any but the first fails, it goes offline and the node keeps
//! running with the rest.
//!
//! Invariants:
//! 1. A new directory is initialized only while none of the node's directories is missing.
//! 2. A directory is listed in the first one before any log is created in it.

use std::path::{Path, PathBuf};

use types::{Incarnation, NodeId};

use super::data_dir::{DataDir, DirState, probe};
use super::directories;
use super::meta::Meta;
use crate::disk::Layout;
use crate::error::Error;
use crate::log_id::Identity;
use crate::recovery::{KnownLogs, Replayed, with_spare_journals};

/// The data directories of a node, in configuration order.
#[derive(Debug)]
pub struct DataDirs {
    first: DataDir,
    others: Vec<Secondary>,
    missing: usize,
    /// The ID under which this run registered with the cluster.
    run: Option<[u8; 16]>,
}

/// A data directory other than the first.
#[derive(Debug)]
struct Secondary {
    path: PathBuf,
    opened: Result<DataDir, Error>,
}

impl DataDirs {
    /// Opens or initializes the first directory.
    ///
    /// Fails like [`DataDir::open`]. Also fails with [`Error::NoMetadata`] or
    /// [`Error::MetadataNotFirst`] if the directories were reordered or the first is missing,
    /// because a node that started with empty metadata would treat every log as deleted.
    pub async fn open_first(
        path: &Path,
        others: &[PathBuf],
        node: NodeId,
    ) -> Result<DataDir, Error> {
        // Errors are ignored here and reported when the directory is opened.
        let has_metadata = has_metadata_log(path).await;
        let mut is_known = has_metadata || DataDir::is_used(path).await;
        for other in others {
            if has_metadata_log(other).await {
                let path = other.clone();
                return Err(Error::MetadataNotFirst { path });
            }
            is_known |= matches!(probe(other).await, Ok(DirState::Initialized));
        }
        if is_known && !has_metadata {
            return Err(Error::NoMetadata { path: path.into() });
        }
        DataDir::open(path, node).await
    }

    /// Returns the directories that a start would initialize. Errors are left to that start.
    pub async fn find_new(first: &Path, others: &[PathBuf]) -> Vec<PathBuf> {
        let mut new = Vec::new();
        let mut present = 0;
        for path in others {
            match probe(path).await {
                Ok(DirState::Empty) => new.push(path.clone()),
                Ok(DirState::Initialized) => present += 1,
                Err(_) => {}
            }
        }
        let listed = directories::read(first).await.ok().flatten();
        if listed.is_some_and(|it| it.len() > present) {
            new.clear(); // invariant 1
        }
        if matches!(probe(first).await, Ok(DirState::Empty)) {
            new.insert(0, first.into());
        }
        new
    }

    /// Opens the remaining directories. The first must already have its metadata log.
    ///
    /// Fails only if the directory list in the first one cannot be read or written. An error in any
    /// other directory takes that directory offline.
    pub async fn open(first: DataDir, others: &[PathBuf]) -> Result<Self, Error> {
        let root = first.layout().path().to_path_buf();
        let listed = directories::read(&root).await?;
        let mut slots: Vec<Option<Result<DataDir, Error>>> = Vec::new();
        for path in others {
            slots.push(match probe(path).await {
                Ok(DirState::Initialized) => {
                    Some(open_existing(&first, path, listed.as_deref()).await)
                }
                Ok(DirState::Empty) => None,
                Err(error) => Some(Err(error)),
            });
        }
        let mut ids = listed.unwrap_or_default();
        let opened = |dirs: &[Option<Result<DataDir, Error>>]| -> Vec<Identity> {
            let opened = dirs.iter().flatten().flatten();
            opened.map(DataDir::directory_id).collect()
        };
        let opened_now = opened(&slots);
        let missing = ids.iter().filter(|id| !opened_now.contains(id)).count();
        for (path, slot) in others.iter().zip(&mut slots) {
            if slot.is_none() {
                *slot = Some(initialize(&first, path, missing).await); // invariant 1
            }
        }
        for id in opened(&slots) {
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        // An unchanged list is written too, because one of its copies may be damaged or missing.
        if !ids.is_empty() {
            let write = async || directories::write(&root, &ids).await;
            with_spare_journals(&root, write).await?; // invariant 2
        }
        let paths = others.iter().cloned();
        let secondary = paths.zip(slots.into_iter().flatten());
        Ok(Self {
            first,
            others: secondary
                .map(|(path, opened)| Secondary { path, opened })
                .collect(),
            missing,
            run: None,
        })
    }

    pub fn first(&self) -> &DataDir {
        &self.first
    }

    /// Returns each directory's path, with the open directory or the reason why it is offline.
    pub fn all(&self) -> impl Iterator<Item = (&Path, Result<&DataDir, &Error>)> {
        let first = (self.first.layout().path(), Ok(&self.first));
        let others = self.others.iter();
        [first]
            .into_iter()
            .chain(others.map(|it| (it.path.as_path(), it.opened.as_ref())))
    }

    /// Adds logs that are missing from the metadata to `known`, and returns the newest incarnation
    /// on disk.
    ///
    /// Only errors in the first directory are returned. In the others, replay runs into them later.
    pub async fn scan_logs(&self, known: &mut KnownLogs) -> Result<Option<Incarnation>, Error> {
        let mut newest = self.first.scan_logs(known).await?;
        for dir in self.others.iter().filter_map(|it| it.opened.as_ref().ok()) {
            newest = newest.max(dir.scan_logs(known).await.unwrap_or_default());
        }
        Ok(newest)
    }

    /// Persists the log ends of the directory at `path` ([`DataDir::persist_ends`]), sets aside
    /// logs that are missing from the metadata, and returns the ends. Returns `None` if the
    /// directory is offline, which an error during replay or in this function causes.
    ///
    /// Only errors in the first directory are returned, because the node cannot run without it.
    pub async fn persist_ends(
        &mut self,
        path: &Path,
        replayed: Result<Replayed, Error>,
        known: &KnownLogs,
    ) -> Result<Option<Replayed>, Error> {
        let Some(secondary) = self.others.iter_mut().find(|it| it.path == path) else {
            return finish_replay(&self.first, replayed?, known).await.map(Some);
        };
        let Ok(dir) = &secondary.opened else {
            return Ok(None);
        };
        let finished = match replayed {
            Ok(replayed) => finish_replay(dir, replayed, known).await,
            Err(error) => Err(error),
        };
        match finished {
            Ok(replayed) => Ok(Some(replayed)),
            Err(error) => {
                secondary.opened = Err(error);
                Ok(None)
            }
        }
    }

    /// Clears the evidence of a power failure that has been reported.
    ///
    /// Only errors in the first directory are returned. After an error in another one, the power
    /// failure is reported again at the next start.
    pub async fn clear_power_failure(&mut self) -> Result<(), Error> {
        self.first.clear_power_failure().await?;
        for dir in self
            .others
            .iter_mut()
            .filter_map(|it| it.opened.as_mut().ok())
        {
            let _reported_again = dir.clear_power_failure().await.err();
        }
        Ok(())
    }

    /// Records this run's journals in every directory, and removes those of shards that no longer
    /// exist, and deleted logs. Must be called after every store of this run is open.
    ///
    /// Only errors in the first directory are returned. In the others, the leftovers stay until the
    /// next start.
    pub async fn clean_up(&self, shards: u16, known: &KnownLogs) -> Result<(), Error> {
        self.first.clean_up(shards, known).await?;
        for secondary in &self.others {
            if let Ok(dir) = &secondary.opened
                && let Err(error) = dir.clean_up(shards, known).await
            {
                let path = secondary.path.display();
                let error: &dyn std::error::Error = &error;
                tracing::warn!(directory = %path, error, "the new journals could not be recorded, or files of earlier runs could not be deleted");
            }
        }
        Ok(())
    }

    /// Raises the first directory's generation above `generation`, which a later copy of it has
    /// already used.
    pub async fn skip_generations(&mut self, generation: u32) -> Result<(), Error> {
        self.first.skip_generations(generation).await
    }

    /// Sets the registration ID that a clean shutdown records ([`DataDir::stopped_run`]).
    pub fn set_registration_id(&mut self, run: [u8; 16]) {
        self.run = Some(run);
    }

    async fn write_stopped_run(&self, is_clean: &[bool]) {
        for ((path, opened), &is_clean) in self.all().zip(is_clean) {
            if is_clean
                && let Some(run) = self.run
                && let Ok(dir) = opened
                && let Err(error) = dir.write_stopped_run(run).await
            {
                let (directory, error): (_, &dyn std::error::Error) = (path.display(), &error);
                tracing::warn!(%directory, error, "the next start will treat the directory as after a crash");
            }
        }
    }

    /// Writes the clean shutdown marker in each directory for which `is_clean` is true.
    ///
    /// Only errors in the first directory are returned. Any other directory that fails is treated
    /// as unclean at the next start.
    pub async fn close_clean(self, is_clean: &[bool]) -> Result<(), Error> {
        self.write_stopped_run(is_clean).await;
        let mut is_clean = is_clean.iter().copied();
        if is_clean.next() == Some(true) {
            self.first.close_clean().await?;
        }
        for (secondary, is_clean) in self.others.into_iter().zip(is_clean) {
            if is_clean
                && let Ok(dir) = secondary.opened
                && let Err(error) = dir.close_clean().await
            {
                let path = secondary.path.display();
                let error: &dyn std::error::Error = &error;
                tracing::warn!(directory = %path, error, "the directory was not shut down cleanly");
            }
        }
        Ok(())
    }

    /// Returns whether all of the node's directories are present and online. If so, a log that is
    /// in none of them is empty.
    pub fn is_complete(&self) -> bool {
        self.missing == 0 && self.others.iter().all(|it| it.opened.is_ok())
    }
}

async fn finish_replay(
    dir: &DataDir,
    mut replayed: Replayed,
    known: &KnownLogs,
) -> Result<Replayed, Error> {
    dir.find_lost(&mut replayed).await?;
    dir.persist_ends(&replayed).await?;
    dir.set_unknown_aside(known, &replayed).await?;
    Ok(replayed)
}

/// Opens a directory that is already initialized.
async fn open_existing(
    first: &DataDir,
    path: &Path,
    listed: Option<&[Identity]>,
) -> Result<DataDir, Error> {
    let meta = Meta::read(path, first.node()).await?;
    let is_listed = listed.is_none_or(|listed| listed.contains(&meta.directory));
    // An interrupted start may have initialized the directory without listing it. In that case it
    // has no logs.
    if !is_listed && DataDir::is_used(path).await {
        return Err(Error::DirectoryRemoved { path: path.into() });
    }
    DataDir::open_in_cluster(path, first.node(), Some(first.cluster_id())).await
}

/// Initializes a new directory, unless it could be the mount point of a missing one.
async fn initialize(first: &DataDir, path: &Path, missing: usize) -> Result<DataDir, Error> {
    if missing > 0 {
        return Err(Error::DirectoryMissing {
            path: path.into(),
            missing,
        });
    }
    DataDir::open_in_cluster(path, first.node(), Some(first.cluster_id())).await
}

async fn has_metadata_log(path: &Path) -> bool {
    let metadata = Layout::new(path.to_path_buf(), 0).metadata();
    runtime::exists(&metadata).await.unwrap_or(false)
}
