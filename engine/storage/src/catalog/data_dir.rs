//! A single data directory: its lock, its generation, and its journals and logs.

use std::cell::Cell;
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use runtime::{DirLock, File, LockError, OpenMode};
use types::{ByteCount, Incarnation, NodeId, ShardId};

use super::meta::{self, Meta};
use crate::disk::{Layout, REGISTERED_NAME, Salvaged, copies, fs, segment_name};
use crate::error::Error;
use crate::format::LogEnd;
use crate::log_id::{Identity, LogId};
use crate::recovery::{self, FoundJournal, Replayed, Shutdown, list_journals};
use crate::recovery::{Disposition, KnownLogs, with_reclaim, with_reserves, with_spare_journals};

/// Advice that is appended to messages about logs that were moved to `unknown/`.
pub const UNKNOWN_LOGS_HINT: &str = "no record is lost and nothing deletes these files; print the \
     records with Kafka's kafka-dump-log.sh --print-data-log --files FILE.log";

/// The name of the file that holds the ID of the last run that shut down cleanly.
const STOPPED_RUN: &str = "stopped";

/// The name of the clean shutdown marker.
const CLEAN_NAME: &str = "clean";

/// A locked data directory, owned by the first shard.
#[derive(Debug)]
pub struct DataDir {
    layout: Layout,
    meta: Meta,
    shutdown: Shutdown,
    /// The generation in the clean shutdown marker that this run has found.
    clean_generation: Option<u32>,
    /// The machine's current boot ID, or zero if it is unknown.
    boot: u64,
    pub(super) has_removed: Cell<bool>,
    _lock: DirLock,
}

impl DataDir {
    /// Opens a data directory and starts a new run. An empty or missing directory is initialized.
    ///
    /// Fails if the directory is locked, damaged, in a newer format, owned by another node, or not a
    /// data directory.
    pub async fn open(path: &Path, node: NodeId) -> Result<Self, Error> {
        Self::open_in_cluster(path, node, None).await
    }

    /// Like [`DataDir::open`], but fails with [`Error::ForeignCluster`] if the directory does not
    /// belong to `cluster`.
    pub(super) async fn open_in_cluster(
        path: &Path,
        node: NodeId,
        cluster: Option<Identity>,
    ) -> Result<Self, Error> {
        let listed = list_root(path).await?;
        let state = classify(path, &listed)?;
        if state == DirState::Empty {
            fs::create_dir_all(path).await?;
            sync_ancestors(path).await?;
        }
        let lock = lock(path).await?;
        let meta = match state {
            DirState::Initialized => Meta::read(path, node).await?,
            DirState::Empty => Meta::new(node, cluster),
        };
        if let Some(cluster) = cluster.filter(|cluster| *cluster != meta.cluster) {
            return Err(Error::ForeignCluster {
                path: path.into(),
                found: meta.cluster,
                expected: cluster,
            });
        }
        let meta = Meta {
            generation: meta.generation + 1,
            ..meta
        };
        let clean_generation = Box::pin(earlier_clean_marker(path, meta.generation)).await?;
        let shutdown = if clean_generation == Some(meta.generation - 1) {
            Shutdown::Clean
        } else {
            Shutdown::Unclean
        };
        let boot = runtime::boot_id().map_or(0, NonZeroU64::get);
        // The previous boot ID is the evidence of a power failure, so it is kept until
        // `clear_power_failure` is called.
        let can_replace_boot = shutdown == Shutdown::Clean || state == DirState::Empty;
        let meta = Meta {
            boot: if can_replace_boot { boot } else { meta.boot },
            ..meta
        };
        let layout = Layout::new(path.to_path_buf(), meta.generation);
        let logs = layout.logs();
        let begin_run = async || {
            meta.write(path).await?;
            fs::create_dir_all(&logs).await
        };
        with_spare_journals(path, begin_run).await?;
        // Check permissions now. Otherwise the error would surface when the first new log is
        // written out, and take the whole directory offline.
        if let Ok(Some(denied)) = runtime::denied(&logs).await {
            return Err(Error::io("use", logs)(denied.source));
        }
        // A run that was killed may have left directory entries that are not durable yet.
        fs::sync_dir(&logs).await?;
        let has_removed = listed.iter().any(|it| layout.removed().ends_with(&it.name));
        Ok(Self {
            has_removed: Cell::new(has_removed),
            layout,
            meta,
            shutdown,
            clean_generation,
            boot,
            _lock: lock,
        })
    }

    /// Returns the directory's paths, which every shard clones.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the node that owns the directory.
    pub fn node(&self) -> NodeId {
        self.meta.node
    }

    /// Returns the cluster ID, which was generated when the directory was initialized.
    pub fn cluster_id(&self) -> Identity {
        self.meta.cluster
    }

    /// Durably assigns the directory to the cluster that its node has joined.
    ///
    /// Must be called before other directories are opened and before any log exists.
    pub async fn join_cluster(&mut self, cluster: Identity) -> Result<(), Error> {
        if self.meta.cluster == cluster {
            return Ok(());
        }
        let meta = Meta {
            cluster,
            ..self.meta
        };
        self.replace_meta(meta).await
    }

    /// Returns the directory ID. A replaced disk gets a new one.
    pub fn directory_id(&self) -> Identity {
        self.meta.directory
    }

    /// Returns the number of runs on this directory, including the current one.
    pub fn generation(&self) -> u32 {
        self.meta.generation
    }

    /// Durably raises the generation above `generation`. This is needed when the directory was
    /// restored from an older copy, and a later run has already used that number.
    pub(super) async fn skip_generations(&mut self, generation: u32) -> Result<(), Error> {
        let meta = Meta {
            generation: self.meta.generation.max(generation.saturating_add(1)),
            ..self.meta
        };
        self.replace_meta(meta).await
    }

    /// Returns the ID of the last run that shut down cleanly as a cluster member, if it is known.
    ///
    /// The directory contains everything that run wrote. The file needs no checksum, because a
    /// corrupt ID matches no run.
    pub async fn stopped_run(&self) -> Option<[u8; 16]> {
        let path = self.layout.path().join(STOPPED_RUN);
        let content = runtime::read_file(&path, ByteCount::kib(4)).await.ok()?;
        content[..].try_into().ok()
    }

    /// Records the ID of this run. Must be called only after all its writes are durable.
    pub(super) async fn write_stopped_run(&self, run: [u8; 16]) -> Result<(), Error> {
        self.write(STOPPED_RUN, &run).await
    }

    /// Returns the latest generation that can have registered in a cluster, not counting the current
    /// run until it has recorded its own. If the cluster knows a later one, this directory is an
    /// older copy.
    pub async fn registered_generation(&self) -> u32 {
        let path = self.layout.path().join(REGISTERED_NAME);
        let content = runtime::read_file(&path, ByteCount::kib(4)).await;
        let recorded = match content.as_deref().map(<[u8]>::as_chunks::<4>) {
            Ok((&[value, inverted], [])) => {
                Some(u32::from_le_bytes(value)).filter(|&it| it == !u32::from_le_bytes(inverted))
            }
            _ => None,
        };
        recorded.unwrap_or(self.meta.generation - 1)
    }

    /// Durably records that the current run is about to register.
    pub async fn record_registration(&self) -> Result<(), Error> {
        let generation = self.meta.generation;
        let content = [generation, !generation].map(u32::to_le_bytes).concat();
        self.write(REGISTERED_NAME, &content).await
    }

    /// Returns whether the last run shut down cleanly.
    pub fn last_shutdown(&self) -> Shutdown {
        self.shutdown
    }

    /// Returns whether the machine may have lost power while it had unsynced writes.
    ///
    /// The result stays true across restarts until `clear_power_failure` is called.
    pub fn has_lost_power(&self) -> bool {
        self.boot == 0 || self.meta.boot != self.boot
    }

    /// Durably clears the evidence of a power failure, once it has been reported.
    pub(super) async fn clear_power_failure(&mut self) -> Result<(), Error> {
        if !self.has_lost_power() || self.boot == 0 {
            return Ok(());
        }
        let meta = Meta {
            boot: self.boot,
            ..self.meta
        };
        self.replace_meta(meta).await
    }

    async fn replace_meta(&mut self, meta: Meta) -> Result<(), Error> {
        let path = self.layout.path();
        with_reclaim(path, async || meta.write(path).await).await?;
        self.meta = meta;
        Ok(())
    }

    pub(super) async fn set_version(&self, version: u32) -> Result<(), Error> {
        let path = self.layout.path();
        with_reclaim(path, async || self.meta.write_as(path, version).await).await
    }

    /// Writes a small file in the directory, durably.
    pub(super) async fn write(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let root = self.layout.path();
        let write = async || fs::write_file_durably(&root.join(name), content).await;
        with_reclaim(root, write).await
    }

    /// Returns whether any run has created journals in the directory at `path`.
    pub(super) async fn is_used(path: &Path) -> bool {
        let layout = Layout::new(path.to_path_buf(), 0);
        let journals = list_journals(&layout).await;
        journals.is_ok_and(|journals| !journals.is_empty())
    }

    /// Returns whether a run has got beyond the creation of its metadata log in the first directory `path`.
    /// A first start that was interrupted before that leaves none of these files.
    pub async fn has_had_metadata(path: &Path) -> Result<bool, Error> {
        let layout = Layout::new(path.to_path_buf(), 0);
        let logs = fs::list_if_there(&layout.logs()).await;
        let logs = logs.map_err(Error::io("listing", layout.logs()))?;
        if !logs.is_empty() || fs::exists(&path.join(REGISTERED_NAME)).await? {
            return Ok(true);
        }
        Ok(match Box::pin(recovery::read_ends(&layout)).await {
            // The metadata log of release 0.1.0, which had no secret, is empty until the first topic.
            Ok(Some(ends)) => ends.sequence.run.secret.is_some(),
            Ok(None) => Self::is_used(path).await,
            Err(_) => true,
        })
    }

    /// Finds the end of every journal. All of them must be replayed before any log is opened.
    ///
    /// Fails if a journal is damaged or has a newer format, or on an I/O error.
    pub async fn read_journals(&self) -> Result<Vec<FoundJournal>, Error> {
        let (clean, has_lost_power) = (self.clean_generation, self.has_lost_power());
        Box::pin(recovery::read_journals(&self.layout, clean, has_lost_power)).await
    }

    /// Lists the shards that have a journal.
    pub async fn journals(&self) -> Result<Vec<ShardId>, Error> {
        list_journals(&self.layout).await
    }

    /// Persists the end of every log, which makes the journals of earlier runs obsolete.
    ///
    /// Must be called after all journals are replayed and the results merged, and before any store
    /// opens, because a log may have moved to another shard and the stores start their journals
    /// independently.
    pub async fn persist_ends(&self, replayed: &Replayed) -> Result<(), Error> {
        let write = async || recovery::write_ends(&self.layout, replayed.all().collect()).await;
        let root = self.layout.path();
        with_spare_journals(root, write).await?;
        if self.clean_generation.is_none() {
            return Ok(());
        }
        // Until now, another start would have needed the marker to judge the same journals.
        remove_clean_marker(root).await
    }

    /// Finds the logs whose directory is missing.
    ///
    /// Even a single one matters: it may be the deletion of a topic that the metadata has lost.
    pub(super) async fn find_lost(&self, replayed: &mut Replayed) -> Result<(), Error> {
        let found = list_logs(&self.layout.logs()).await?;
        replayed.find_lost(&found.iter().map(|id| id.incarnation).collect());
        Ok(())
    }

    /// Records which journals this run has begun, so that the next start notices the loss of one.
    ///
    /// Must be called after every store of this run is open, and before any accepts an append.
    pub async fn record_journals(&self) -> Result<(), Error> {
        let record = async || recovery::record_journals(&self.layout).await;
        match Box::pin(with_reserves(self.layout.path(), record)).await {
            // The node must start, or nothing could be deleted.
            Err(error) if error.is_disk_full() => {
                tracing::warn!(%error, "the disk is full: the next start may not notice a missing journal");
                Ok(())
            }
            recorded => recorded,
        }
    }

    /// Removes the journals of all shards numbered `shards` or higher.
    ///
    /// Must be called after every store of this run is open, because only then do the new journals
    /// cover all logs.
    pub async fn retire_journals(&self, shards: u16) -> Result<(), Error> {
        let all = self.journals().await?;
        for shard in all.into_iter().filter(|shard| shard.0 >= shards) {
            self.remove_dir(&self.layout.journal(shard)).await?;
        }
        Ok(())
    }

    /// Adds logs that are missing from the metadata to `known`. Returns the newest incarnation on
    /// disk, including logs that were set aside earlier.
    pub async fn scan_logs(&self, known: &mut KnownLogs) -> Result<Option<Incarnation>, Error> {
        let mut newest = None;
        for directory in [self.layout.logs(), self.layout.unknown()] {
            if !fs::exists(&directory).await? {
                continue;
            }
            for id in list_logs(&directory).await? {
                known.record(id);
                newest = newest.max(Some(id.incarnation));
            }
        }
        Ok(newest)
    }

    /// Moves logs that are missing from the metadata to `unknown/`, complete with the records
    /// replayed from the journal.
    ///
    /// Must be called after their ends are persisted, so that they no longer need a journal.
    pub async fn set_unknown_aside(
        &self,
        known: &KnownLogs,
        replayed: &Replayed,
    ) -> Result<(), Error> {
        let mut unknown = list_logs(&self.layout.logs()).await?;
        unknown.retain(|id| known.disposition(id) == Disposition::SetAside);
        if unknown.is_empty() {
            return Ok(());
        }
        let move_all = async || self.set_aside(&unknown, replayed).await;
        with_spare_journals(self.layout.path(), move_all).await?;
        let (count, directory) = (unknown.len(), self.layout.unknown());
        let directory = directory.display();
        tracing::error!(count, %directory, "moved logs of partitions that are missing from the metadata: {UNKNOWN_LOGS_HINT}");
        Ok(())
    }

    async fn set_aside(&self, unknown: &[LogId], replayed: &Replayed) -> Result<(), Error> {
        let (logs, aside) = (self.layout.logs(), self.layout.unknown());
        fs::create_dir_all(&aside).await?;
        for id in unknown {
            let from = self.layout.log(id);
            // An earlier attempt may already have moved it.
            if !fs::exists(&from).await? {
                continue;
            }
            if let Some(end) = replayed.end_of(id.incarnation) {
                let closed = seal_last_segment(&end, &from).await;
                closed.map_err(Error::io("closing", &from))?;
            }
            let to = free_name(&aside, id).await?;
            let moved = runtime::rename(&from, &to).await;
            moved.map_err(Error::io("rename", from))?;
        }
        for directory in [aside, logs] {
            fs::sync_dir(&directory).await?;
        }
        Ok(())
    }

    /// Removes the directories of logs whose deletion was interrupted.
    pub async fn remove_deleted_logs(&self, known: &KnownLogs) -> Result<(), Error> {
        for id in list_logs(&self.layout.logs()).await? {
            if known.disposition(&id) == Disposition::Removed {
                tracing::info!(log = %id, "deleting the files of a deleted log");
                self.remove_dir(&self.layout.log(&id)).await?;
            }
        }
        Ok(())
    }

    /// Durably removes a directory. Some file systems need free space for this.
    async fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        let parent = path
            .parent()
            .expect("the path is inside the data directory");
        let remove = async || {
            if fs::exists(path).await? {
                let removed = runtime::remove_dir_all(path).await;
                removed.map_err(Error::io("removal", path))?;
            }
            fs::sync_dir(parent).await
        };
        with_reserves(self.layout.path(), remove).await
    }

    /// Records this run's journals, and removes the leftovers of earlier runs: the journals of shards
    /// that no longer exist, and deleted logs.
    pub(super) async fn clean_up(&self, shards: u16, known: &KnownLogs) -> Result<(), Error> {
        // The removals come first because they free space, but their failure must not skip the record.
        let retired = self.retire_journals(shards).await;
        let removed = self.remove_deleted_logs(known).await;
        retired.and(removed).and(self.record_journals().await)
    }

    /// Writes the clean shutdown marker, and records how far each journal is synced.
    pub async fn close_clean(self) -> Result<(), Error> {
        let marker = clean_marker(self.meta.generation);
        match self.write(CLEAN_NAME, &marker).await {
            // Without the marker, the next start merely replays empty journals.
            Err(error) if error.is_disk_full() => {}
            written => written?,
        }
        // Damage can take a journal's closing write together with its last chunk. Every record is
        // durable, so an error is no reason to fail the shutdown.
        if let Err(error) = Box::pin(recovery::record_journals(&self.layout)).await {
            tracing::warn!(%error, "the next start may not notice damage at the end of a journal");
        }
        Ok(())
    }
}

/// The state of a path that is configured as a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirState {
    Initialized,
    /// The directory is empty or does not exist.
    Empty,
}

/// Determines the state of `path` without writing anything. Fails with [`Error::NotADataDirectory`]
/// if it contains unrelated files.
pub(super) async fn probe(path: &Path) -> Result<DirState, Error> {
    classify(path, &list_root(path).await?)
}

async fn list_root(path: &Path) -> Result<Vec<runtime::DirEntry>, Error> {
    let listed = fs::list_if_there(path).await;
    listed.map_err(Error::io("listing", path))
}

fn classify(path: &Path, listed: &[runtime::DirEntry]) -> Result<DirState, Error> {
    if listed
        .iter()
        .any(|it| copies::is_either(meta::FILE_NAME, &it.name))
    {
        return Ok(DirState::Initialized);
    }
    // These entries come from an interrupted first start or from a freshly formatted disk.
    let allowed = ["LOCK", "meta.new", "lost+found"];
    let is_allowed =
        |name: &str| allowed.contains(&name) || name.starts_with(runtime::PROBE_FILE_PREFIX);
    if listed.iter().all(|entry| is_allowed(&entry.name)) {
        Ok(DirState::Empty)
    } else {
        Err(Error::NotADataDirectory { path: path.into() })
    }
}

async fn list_logs(directory: &Path) -> Result<Vec<LogId>, Error> {
    let mut logs = Vec::new();
    for entry in fs::list_dir(directory).await? {
        let Some(id) = LogId::from_directory_name(&entry.name) else {
            tracing::warn!(
                name = entry.name,
                "unknown entry in the directory of logs; not deleted"
            );
            continue;
        };
        logs.push(id);
    }
    Ok(logs)
}

/// Finds an unused name in `aside`. The plain name may be taken if an operator has copied a log
/// back from there.
async fn free_name(aside: &Path, id: &LogId) -> Result<PathBuf, Error> {
    let name = id.directory_name();
    let mut path = aside.join(&name);
    let mut copies = 0;
    while fs::exists(&path).await? {
        copies += 1;
        path = aside.join(format!("{name}.{copies}"));
    }
    Ok(path)
}

/// Syncs the ancestors of a new directory.
///
/// A first run that was killed may have created them, and later runs cannot detect that they are
/// new. The walk stops at a directory that this process may not open, since it cannot have created
/// that one.
async fn sync_ancestors(path: &Path) -> Result<(), Error> {
    for ancestor in path.ancestors().skip(1) {
        let here = Path::new(".");
        let ancestor = if ancestor.as_os_str().is_empty() {
            here
        } else {
            ancestor
        };
        match runtime::sync_dir(ancestor).await {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(()),
            other => other.map_err(Error::io("sync", ancestor))?,
        }
    }
    Ok(())
}

async fn lock(path: &Path) -> Result<DirLock, Error> {
    let file = path.join("LOCK");
    match runtime::lock_file(&file).await {
        Ok(lock) => Ok(lock),
        Err(LockError::HeldBy { pid }) => Err(Error::Locked {
            path: path.into(),
            pid,
        }),
        Err(LockError::Io(source)) => Err(Error::io("locking", file)(source)),
    }
}

/// The marker includes the generation, so that it says nothing about later runs.
fn clean_marker(generation: u32) -> Vec<u8> {
    format!("clean {generation}\n").into_bytes()
}

/// Returns the generation in the marker, if there is one. A damaged marker yields 0, which no run has.
async fn read_clean_marker(root: &Path) -> Result<Option<u32>, Error> {
    let path = root.join(CLEAN_NAME);
    if !fs::exists(&path).await? {
        return Ok(None);
    }
    let content = Salvaged::read_file(root, &path, ByteCount::kib(4)).await;
    let content = content.map_err(Error::io("read", &path))?.bytes;
    let text = String::from_utf8_lossy(&content);
    let line = text.strip_suffix('\n');
    let generation = line.and_then(|it| it.strip_prefix("clean ")?.parse::<u32>().ok());
    Ok(Some(generation.unwrap_or(0)))
}

/// Like [`read_clean_marker`], but removes a marker that is not older than `generation`. A restore
/// over a newer directory leaves one behind, and a later run would take it for its predecessor's.
async fn earlier_clean_marker(root: &Path, generation: u32) -> Result<Option<u32>, Error> {
    let found = read_clean_marker(root).await?;
    if found.is_some_and(|it| it >= generation) {
        remove_clean_marker(root).await?;
        return Ok(None);
    }
    Ok(found)
}

async fn remove_clean_marker(root: &Path) -> Result<(), Error> {
    let marker = root.join(CLEAN_NAME);
    let remove = async || {
        let removed = fs::remove_if_there(&marker).await;
        removed.map_err(Error::io("removal", &marker))?;
        fs::sync_dir(root).await
    };
    Box::pin(with_spare_journals(root, remove)).await
}

/// Truncates the last segment in `directory` to its exact length, as if it had been rolled.
async fn seal_last_segment(end: &LogEnd, directory: &Path) -> io::Result<()> {
    let path = directory.join(segment_name(end.segment));
    if end.position > 0 && runtime::exists(&path).await? {
        let file = File::open(&path, OpenMode::Existing).await?;
        fs::set_segment_len(directory, &file, end.position).await?;
        file.sync_data().await?;
        file.close().await?;
    }
    Ok(())
}
