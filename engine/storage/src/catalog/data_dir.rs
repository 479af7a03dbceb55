//! One data directory: its lock, its runs, its journals and logs.

use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use runtime::{DirLock, LockError};
use types::{ByteCount, Incarnation, NodeId, ShardId};

use super::meta::{self, Meta};
use crate::error::Error;
use crate::identity::Identity;
use crate::known_logs::{Fate, KnownLogs};
use crate::layout::Layout;
use crate::log_id::LogId;
use crate::recovery::{self, Replayed, Shutdown, list_journals};
use crate::recovery::{with_reserves, with_room};

/// What to do with logs that were set aside, in one line.
pub const HOW_TO_READ: &str = "no record is lost and nothing deletes these files; print the records \
     with Kafka's kafka-dump-log.sh --print-data-log --files FILE.log";

/// The file with the ID of the run that shut the directory down cleanly.
const STOPPED_RUN: &str = "stopped";

/// A locked data directory; the first shard holds it.
#[derive(Debug)]
pub struct DataDir {
    layout: Layout,
    meta: Meta,
    shutdown: Shutdown,
    /// The boot of the machine that this run is in; zero if unknown.
    boot: u64,
    _lock: DirLock,
}

impl DataDir {
    /// Opens a data directory, or makes one in an empty or missing directory, and starts a new run.
    ///
    /// The marker of a clean shutdown is removed, durably, before this returns.
    ///
    /// *Errors*: [`Error::Locked`], [`Error::NewerFormat`], [`Error::ForeignNode`],
    /// [`Error::NotADataDirectory`], [`Error::Damaged`], [`Error::Io`].
    pub async fn open(path: &Path, node: NodeId) -> Result<Self, Error> {
        Self::open_of(path, node, None).await
    }

    /// The same for a directory of a cluster that is known: another cluster's is
    /// [`Error::ForeignCluster`].
    pub(super) async fn open_of(
        path: &Path,
        node: NodeId,
        cluster: Option<Identity>,
    ) -> Result<Self, Error> {
        let found = look(path).await?;
        if found == Found::Nothing {
            runtime::create_dir_all(path)
                .await
                .map_err(Error::io("creation", path))?;
            sync_names_above(path).await?;
        }
        let lock = lock(path).await?;
        let meta = match found {
            Found::Ours => Meta::read(path, node).await?,
            Found::Nothing => Meta::new(node, cluster),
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
        let take_marker = async || take_clean_marker(path, meta.generation - 1).await;
        let shutdown = with_room(path, take_marker).await?;
        let boot = runtime::boot_id().map_or(0, NonZeroU64::get);
        // The boot before is the evidence of a power failure until `power_failure_reported`.
        let may_forget = shutdown == Shutdown::Clean || found == Found::Nothing;
        let meta = Meta {
            boot: if may_forget { boot } else { meta.boot },
            ..meta
        };
        let layout = Layout::new(path.to_path_buf(), meta.generation);
        let logs = layout.logs();
        let begin_run = async || {
            meta.write(path).await?;
            let created = runtime::create_dir_all(&logs).await;
            created.map_err(Error::io("creation", &logs))
        };
        with_room(path, begin_run).await?;
        // It would show when the first new log is written out, and cost the whole directory.
        if let Ok(Some(denied)) = runtime::denied(&logs).await {
            return Err(Error::io("use", logs)(denied.source));
        }
        // A run that was killed may have left names that are not durable yet.
        runtime::sync_dir(&logs)
            .await
            .map_err(Error::io("sync", logs))?;
        Ok(Self {
            layout,
            meta,
            shutdown,
            boot,
            _lock: lock,
        })
    }

    /// Returns the paths, for every shard.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns whose the data is.
    pub fn node(&self) -> NodeId {
        self.meta.node
    }

    /// Returns whose cluster the data is; made up when the directory was.
    pub fn cluster_id(&self) -> Identity {
        self.meta.cluster
    }

    /// Makes the directory one of another cluster, durably: its node has joined it.
    ///
    /// Call it before other directories are opened, and before there is any log.
    ///
    /// *Errors*: [`Error::Io`].
    pub async fn join_cluster(&mut self, cluster: Identity) -> Result<(), Error> {
        if self.meta.cluster == cluster {
            return Ok(());
        }
        let meta = Meta {
            cluster,
            ..self.meta
        };
        let path = self.layout.path();
        with_room(path, async || meta.write(path).await).await?;
        self.meta = meta;
        Ok(())
    }

    /// Returns the directory's own identity, another one after it was replaced.
    pub fn directory_id(&self) -> Identity {
        self.meta.directory
    }

    /// Returns how often a node has started on the directory, this run included.
    pub fn generation(&self) -> u32 {
        self.meta.generation
    }

    /// Counts the runs on from above `generation`, durably: the directory is an older copy, and a later run has
    /// used that number.
    ///
    /// *Errors*: [`Error::Io`].
    pub(super) async fn skip_generations(&mut self, generation: u32) -> Result<(), Error> {
        let meta = Meta {
            generation: self.meta.generation.max(generation.saturating_add(1)),
            ..self.meta
        };
        let path = self.layout.path();
        with_room(path, async || meta.write(path).await).await?;
        self.meta = meta;
        Ok(())
    }

    /// Returns the ID of the last run that shut the directory down cleanly as one of a cluster; `None` if it is not known.
    ///
    /// The directory has everything that this run wrote. A damaged ID matches no run, so it needs no checksum.
    pub async fn stopped_run(&self) -> Option<[u8; 16]> {
        let path = self.layout.path().join(STOPPED_RUN);
        let content = runtime::read_file(&path, ByteCount::kib(4)).await.ok()?;
        content[..].try_into().ok()
    }

    /// Records the ID of this run, once everything that it wrote is durable.
    pub(super) async fn note_stopped(&self, run: [u8; 16]) -> Result<(), Error> {
        let path = self.layout.path().join(STOPPED_RUN);
        with_room(self.layout.path(), async || write(&path, &run).await).await
    }

    /// Returns how the last run ended.
    pub fn last_shutdown(&self) -> Shutdown {
        self.shutdown
    }

    /// Returns whether the machine may have lost power while something was written and not synced.
    ///
    /// Stays true in later runs until `power_failure_reported`.
    pub fn has_lost_power(&self) -> bool {
        self.boot == 0 || self.meta.boot != self.boot
    }

    /// Forgets a power failure, durably: whoever relied on what was written knows of it.
    ///
    /// *Errors*: [`Error::Io`].
    pub(super) async fn power_failure_reported(&mut self) -> Result<(), Error> {
        if !self.has_lost_power() || self.boot == 0 {
            return Ok(());
        }
        let meta = Meta {
            boot: self.boot,
            ..self.meta
        };
        let path = self.layout.path();
        with_room(path, async || meta.write(path).await).await?;
        self.meta = meta;
        Ok(())
    }

    /// Returns whether a run got as far as its journals in the directory at a path.
    pub(super) async fn is_used(path: &Path) -> bool {
        let layout = Layout::new(path.to_path_buf(), 0);
        let journals = list_journals(&layout).await;
        journals.is_ok_and(|journals| !journals.is_empty())
    }

    /// Lists the shards that left a journal, each to be replayed before any log is opened.
    pub async fn journals(&self) -> Result<Vec<ShardId>, Error> {
        list_journals(&self.layout).await
    }

    /// Writes down where every log ends, so that the journals of earlier runs mean nothing any more.
    ///
    /// Call it when all of them were replayed and the results merged, before any store of this run
    /// opens: a log may have moved to another shard, and stores begin their journals one by one.
    ///
    /// *Errors*: [`Error::Io`].
    pub async fn note_replayed(&self, replayed: &Replayed) -> Result<(), Error> {
        let write = async || recovery::write_ends(&self.layout, replayed.all().collect()).await;
        with_room(self.layout.path(), write).await
    }

    /// Looks which logs have lost their files, that is, their directory.
    ///
    /// One is enough: the deletion of a topic that the metadata has lost.
    pub(super) async fn look_for_lost(&self, replayed: &mut Replayed) -> Result<(), Error> {
        let found = list_logs(&self.layout.logs()).await?;
        replayed.look_for_lost(&found.iter().map(|id| id.incarnation).collect());
        Ok(())
    }

    /// Removes journals of shards from `shards` on.
    ///
    /// Call it when every store of this run is open: their journals know all logs then.
    pub async fn retire_journals(&self, shards: u16) -> Result<(), Error> {
        let all = self.journals().await?;
        for shard in all.into_iter().filter(|shard| shard.0 >= shards) {
            self.remove_dir(&self.layout.journal(shard)).await?;
        }
        Ok(())
    }

    /// Looks which logs there are that the metadata does not know; returns the newest of all, those that
    /// were set aside before included.
    pub async fn look_for_logs(&self, known: &mut KnownLogs) -> Result<Option<Incarnation>, Error> {
        let mut newest = None;
        for directory in [self.layout.logs(), self.layout.unknown()] {
            let exists = runtime::exists(&directory).await;
            if !exists.map_err(Error::io("lookup", &directory))? {
                continue;
            }
            for id in list_logs(&directory).await? {
                known.note(id);
                newest = newest.max(Some(id.incarnation));
            }
        }
        Ok(newest)
    }

    /// Sets logs aside that the metadata knows nothing of, each as whole as its journal has it.
    ///
    /// Call it when their ends are written down: from then on no journal is needed for them.
    pub async fn set_unknown_aside(
        &self,
        known: &KnownLogs,
        replayed: &Replayed,
    ) -> Result<(), Error> {
        let mut unknown = list_logs(&self.layout.logs()).await?;
        unknown.retain(|id| known.fate(id) == Fate::SetAside);
        if unknown.is_empty() {
            return Ok(());
        }
        let move_all = async || self.set_aside(&unknown, replayed).await;
        with_room(self.layout.path(), move_all).await?;
        let (count, directory) = (unknown.len(), self.layout.unknown());
        let directory = directory.display();
        tracing::error!(count, %directory, "moved logs of partitions that are missing from the metadata: {HOW_TO_READ}");
        Ok(())
    }

    async fn set_aside(&self, unknown: &[LogId], replayed: &Replayed) -> Result<(), Error> {
        let (logs, aside) = (self.layout.logs(), self.layout.unknown());
        let created = runtime::create_dir_all(&aside).await;
        created.map_err(Error::io("creation", &aside))?;
        for id in unknown {
            let from = self.layout.log(id);
            // A first attempt may have come so far.
            let is_there = runtime::exists(&from).await;
            if !is_there.map_err(Error::io("lookup", &from))? {
                continue;
            }
            if let Some(end) = replayed.end_of(id.incarnation) {
                let closed = end.close_files(&from).await;
                closed.map_err(Error::io("closing", &from))?;
            }
            let to = free_name(&aside, id).await?;
            let moved = runtime::rename(&from, &to).await;
            moved.map_err(Error::io("moving", from))?;
        }
        for directory in [aside, logs] {
            let synced = runtime::sync_dir(&directory).await;
            synced.map_err(Error::io("sync", directory))?;
        }
        Ok(())
    }

    /// Removes the directories of deleted logs: their deletion was cut short.
    pub async fn remove_deleted_logs(&self, known: &KnownLogs) -> Result<(), Error> {
        for id in list_logs(&self.layout.logs()).await? {
            if known.fate(&id) == Fate::Removed {
                tracing::info!(log = %id, "deleting the files of a deleted log");
                self.remove_dir(&self.layout.log(&id)).await?;
            }
        }
        Ok(())
    }

    /// Removes a directory, durably. Not every file system does so without room.
    async fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        let parent = path.parent().expect("it lies in the data directory");
        let remove = async || {
            let exists = runtime::exists(path).await;
            if exists.map_err(Error::io("lookup", path))? {
                let removed = runtime::remove_dir_all(path).await;
                removed.map_err(Error::io("removal", path))?;
            }
            let synced = runtime::sync_dir(parent).await;
            synced.map_err(Error::io("sync", parent))
        };
        with_reserves(self.layout.path(), remove).await
    }

    /// Removes what earlier runs left: journals of shards that are no more, logs that were deleted.
    pub(super) async fn tidy(&self, shards: u16, known: &KnownLogs) -> Result<(), Error> {
        self.retire_journals(shards).await?;
        self.remove_deleted_logs(known).await
    }

    /// Notes that everything was closed in order.
    pub async fn close_clean(self) -> Result<(), Error> {
        let marker = clean_marker(self.meta.generation);
        let path = self.layout.path().join("clean");
        match with_room(self.layout.path(), async || write(&path, &marker).await).await {
            // Without it the next start replays journals in which there is nothing to do.
            Err(error) if error.is_disk_full() => Ok(()),
            written => written,
        }
    }
}

/// What stands at a path that is to be a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// A data directory.
    Ours,
    /// An empty directory, or none.
    Nothing,
}

/// Looks what stands at a path; writes nothing.
///
/// *Errors*: [`Error::NotADataDirectory`], [`Error::Io`].
pub(super) async fn look(path: &Path) -> Result<Found, Error> {
    let listed = match runtime::list_dir(path).await {
        Ok(listed) => listed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        Err(error) => return Err(Error::io("listing", path)(error)),
    };
    if listed.iter().any(|entry| entry.name == meta::FILE_NAME) {
        return Ok(Found::Ours);
    }
    // What a first start that was cut short may have left, and what a formatted disk brings.
    let starting = ["LOCK", "meta.new", "lost+found"];
    let is_of_a_start =
        |name: &str| starting.contains(&name) || name.starts_with(runtime::TRIAL_PREFIX);
    if listed.iter().all(|entry| is_of_a_start(&entry.name)) {
        Ok(Found::Nothing)
    } else {
        Err(Error::NotADataDirectory { path: path.into() })
    }
}

async fn list_logs(directory: &Path) -> Result<Vec<LogId>, Error> {
    let listed = runtime::list_dir(directory).await;
    let mut logs = Vec::new();
    for entry in listed.map_err(Error::io("listing", directory))? {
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

/// Finds a name for a log that is set aside: somebody may have put one back that was there before.
async fn free_name(aside: &Path, id: &LogId) -> Result<PathBuf, Error> {
    let name = id.directory_name();
    let mut path = aside.join(&name);
    let mut copies = 0;
    while runtime::exists(&path)
        .await
        .map_err(Error::io("lookup", &path))?
    {
        copies += 1;
        path = aside.join(format!("{name}.{copies}"));
    }
    Ok(path)
}

/// Makes the names that lead to a new directory durable.
///
/// A first run that was killed may have made them, and then no later run sees that they are new.
/// Directories that this process may not open are not of its making.
async fn sync_names_above(path: &Path) -> Result<(), Error> {
    for above in path.ancestors().skip(1) {
        let here = Path::new(".");
        let above = if above.as_os_str().is_empty() {
            here
        } else {
            above
        };
        match runtime::sync_dir(above).await {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(()),
            other => other.map_err(Error::io("sync", above))?,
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

async fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    runtime::write_file_durably(path, content)
        .await
        .map_err(Error::io("write", path))
}

/// The marker names the run that ended, so that one that came back after a crash says nothing.
fn clean_marker(generation: u32) -> Vec<u8> {
    format!("clean {generation}\n").into_bytes()
}

async fn take_clean_marker(root: &Path, generation: u32) -> Result<Shutdown, Error> {
    let path = root.join("clean");
    let exists = runtime::exists(&path)
        .await
        .map_err(Error::io("lookup", &path))?;
    if !exists {
        return Ok(Shutdown::Unclean);
    }
    let content = runtime::read_file(&path, ByteCount::kib(4))
        .await
        .map_err(Error::io("read", &path))?;
    runtime::remove_file(&path)
        .await
        .map_err(Error::io("removal", &path))?;
    runtime::sync_dir(root)
        .await
        .map_err(Error::io("sync", root))?;
    Ok(if content == clean_marker(generation) {
        Shutdown::Clean
    } else {
        Shutdown::Unclean
    })
}
