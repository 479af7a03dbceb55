//! Directory operations, lock files and whole-file I/O on simulated hosts.

use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::PoisonError;
use std::time::Duration;

use types::ByteCount;

use super::Disk;
use super::file::{File, execute};
use super::namespace::NodeId;
use crate::contract::{
    Denied, DirEntry, DiskSpace, EntryKind, LockError, OpenMode, is_disk_full, is_unreadable,
    unsynced_directory,
};
use crate::sim::context::Context;
use crate::sim::faults::Operation;

pub(crate) async fn create_dir(path: &Path) -> io::Result<()> {
    let owned = path.to_owned();
    let work = move |disk: &Disk| {
        let mut names = disk.names.borrow_mut();
        let dentry = names.dentry(&owned)?;
        names.add_directory(dentry).map(drop)
    };
    execute(Operation::Name, path, work).await
}

pub(crate) async fn create_dir_all(path: &Path) -> io::Result<()> {
    let mut missing = Vec::new();
    let mut parent = Some(path);
    while let Some(directory) = parent
        && !exists(directory).await?
    {
        missing.push(directory);
        parent = directory.parent();
    }
    for directory in missing.into_iter().rev() {
        match create_dir(directory).await {
            // Another task created it in the meantime.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result?,
        }
        if let Err(error) = sync_dir(directory.parent().unwrap_or_else(|| Path::new("/"))).await {
            return Err(match remove_empty_dir(directory).await {
                Ok(()) => error,
                Err(_) => unsynced_directory(&error),
            });
        }
    }
    if is_directory(path) {
        Ok(())
    } else {
        Err(io::ErrorKind::NotADirectory.into())
    }
}

async fn remove_empty_dir(path: &Path) -> io::Result<()> {
    let owned = path.to_owned();
    let work = move |disk: &Disk| {
        let mut names = disk.names.borrow_mut();
        let dentry = names.dentry(&owned)?;
        names.remove(&dentry)
    };
    execute(Operation::Name, path, work).await
}

/// Access is never denied, because a simulated host has only one user.
pub(crate) async fn denied(path: &Path) -> io::Result<Option<Denied>> {
    find_denied(path).await
}

pub(crate) async fn find_denied(_directory: &Path) -> io::Result<Option<Denied>> {
    Ok(None)
}

pub(crate) async fn sync_dir(path: &Path) -> io::Result<()> {
    let disk = disk();
    let stamp = disk.names.borrow().stamp();
    let directory = disk.names.borrow().find(path)?;
    disk.names.borrow().list(directory)?;
    let work = move |disk: &Disk| {
        disk.names.borrow_mut().sync_to(directory, stamp);
        Ok(())
    };
    execute(Operation::SyncDir, path, work).await
}

pub(crate) async fn list_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    let disk = disk();
    let names = disk.names.borrow();
    let entries = names.list(names.find(path)?)?;
    let entry = |(name, node): (&String, &NodeId)| DirEntry {
        name: name.clone(),
        kind: if names.is_directory(*node) {
            EntryKind::Directory
        } else {
            EntryKind::File
        },
    };
    Ok(entries.iter().map(entry).collect())
}

pub(crate) async fn exists(path: &Path) -> io::Result<bool> {
    match disk().names.borrow().find(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

pub(crate) async fn remove_file(path: &Path) -> io::Result<()> {
    let owned = path.to_owned();
    let work = move |disk: &Disk| {
        let mut names = disk.names.borrow_mut();
        let node = names.find(&owned)?;
        names.file(node)?;
        let dentry = names.dentry(&owned)?;
        names.remove(&dentry)
    };
    execute(Operation::Name, path, work).await
}

pub(crate) async fn remove_dir_all(path: &Path) -> io::Result<()> {
    let owned = path.to_owned();
    let work = move |disk: &Disk| {
        let mut names = disk.names.borrow_mut();
        let dentry = names.dentry(&owned)?;
        names.remove_all(&dentry)
    };
    execute(Operation::Name, path, work).await
}

pub(crate) async fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let (source, target) = (from.to_owned(), to.to_owned());
    let work = move |disk: &Disk| {
        let mut names = disk.names.borrow_mut();
        let (from, to) = (names.dentry(&source)?, names.dentry(&target)?);
        names.rename(&from, &to)
    };
    execute(Operation::Name, from, work).await
}

/// Does nothing, because simulated operations share no threads.
pub(crate) fn isolate_directory(_: &Path) {}

pub(crate) fn pending_read_age(directory: &Path) -> Duration {
    let oldest = disk().reads.oldest(|(path, _)| path.starts_with(directory));
    oldest.map_or(Duration::ZERO, |it| crate::now().since(it.1))
}

pub(crate) fn offload_disk_operations() {}

/// A node has one disk, so every path that exists has the same ID.
pub(crate) async fn device_id(path: &Path) -> io::Result<u64> {
    disk_space(path).await.map(|_| 0)
}

/// A simulated disk states no limits, like a cloud volume.
pub(crate) fn write_limits(_: &Path) -> impl Future<Output = crate::contract::WriteLimits> {
    std::future::ready(crate::contract::WriteLimits::default())
}

pub(crate) async fn birth_time(file: &Path) -> io::Result<Option<NonZeroU64>> {
    let disk = disk();
    let names = disk.names.borrow();
    let born = names.file(names.find(file)?)?.lock().born;
    Ok(NonZeroU64::new(born))
}

pub(crate) async fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let disk = disk();
    disk.names.borrow().find(path)?;
    let space = disk.space.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(space.disk_space())
}

pub(crate) async fn read_file(path: &Path, size_max: ByteCount) -> io::Result<Vec<u8>> {
    let file = File::open(path, OpenMode::ReadOnly).await?;
    let size = ByteCount(file.size().await?);
    if size > size_max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the file has {size}, at most {size_max} are expected"),
        ));
    }
    let content = file.read_at(0, size.as_usize()).await?;
    Ok(content.as_slice().to_vec())
}

pub(crate) async fn write_file_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);
    let replaced = async {
        let file = File::open(&temporary, OpenMode::Create).await?;
        file.set_len(0).await?;
        file.write_bytes(content).await?;
        file.sync_data().await?;
        file.close().await?;
        rename(&temporary, path).await
    };
    if let Err(error) = replaced.await {
        let _ignored = remove_file(&temporary).await;
        return Err(error);
    }
    sync_dir(path.parent().unwrap_or_else(|| Path::new("/"))).await
}

pub(crate) async fn lock_file(path: &Path) -> Result<DirLock, LockError> {
    let file = File::open(path, OpenMode::Create).await?;
    let disk = disk();
    let node = disk.names.borrow().find(path)?;
    if disk.locks.borrow().contains(&node) {
        let content = file.read_at(0, 16).await?;
        let text = String::from_utf8_lossy(content.as_slice());
        let pid = text.lines().next().and_then(|pid| pid.trim().parse().ok());
        let pid = pid.unwrap_or(0);
        return Err(LockError::HeldBy { pid });
    }
    disk.locks.borrow_mut().insert(node);
    let lock = DirLock {
        generation: disk.generation(),
        disk,
        node,
        path: path.to_owned(),
    };
    // The disk's crash count serves as the simulated process ID.
    let pid_line = format!("{}\n", lock.generation + 1);
    // On a full disk or a bad sector, the lock is held without recording a process ID.
    let written = async {
        file.write_bytes(pid_line.as_bytes()).await?;
        file.set_len(ByteCount::of(pid_line.as_bytes()).0).await
    };
    match written.await {
        Err(error) if !is_disk_full(&error) && !is_unreadable(&error) => Err(error.into()),
        Ok(()) | Err(_) => Ok(lock),
    }
}

/// A lock that is valid until it is dropped or its process crashes.
pub(crate) struct DirLock {
    disk: Rc<Disk>,
    node: NodeId,
    generation: u64,
    path: PathBuf,
}

impl DirLock {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        if self.disk.generation() == self.generation {
            self.disk.locks.borrow_mut().remove(&self.node);
        }
    }
}

fn disk() -> Rc<Disk> {
    Context::with(|context| Rc::clone(&context.host.disk))
}

fn is_directory(path: &Path) -> bool {
    let disk = disk();
    let names = disk.names.borrow();
    names.find(path).is_ok_and(|node| names.is_directory(node))
}
