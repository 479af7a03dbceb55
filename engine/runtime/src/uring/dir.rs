//! Directory operations, permission checks and whole-file I/O, implemented with `std::fs` on helper
//! threads.

use std::ffi::OsString;
use std::fs::{self, TryLockError};
use std::io::{self, Read, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use types::ByteCount;

use super::file_reader::CREATE_PERMISSIONS;
use super::reclaim::Reclaimer;
use super::{context, sys};
use crate::contract::{
    Denied, DirEntry, DiskSpace, EntryKind, LockError, WriteLimits, is_disk_full, is_unreadable,
    unsynced_directory,
};
use crate::descriptors;

pub(crate) fn isolate_directory(path: &Path) {
    context::with(|context| {
        context.files.add_directory(path);
        let directories = context.files.directory_count();
        context.disk.isolate(path, directories);
    });
}

pub(crate) fn pending_read_age(directory: &Path) -> Duration {
    context::with(|context| context.files.pool_of(directory)).pending_read_age()
}

pub(crate) fn offload_disk_operations() {
    context::with(|context| context.disk.offload());
}

pub(crate) async fn create_dir(path: &Path) -> io::Result<()> {
    on_path(path, |path| fs::create_dir(path)).await
}

/// Creates a directory and its missing parents, and syncs the parent of each new directory.
pub(crate) async fn create_dir_all(path: &Path) -> io::Result<()> {
    on_path(path, |path| {
        let mut missing = Vec::new();
        let mut ancestor = path;
        while !ancestor.as_os_str().is_empty() && !ancestor.try_exists()? {
            missing.push(ancestor);
            match ancestor.parent() {
                Some(parent) => ancestor = parent,
                None => break,
            }
        }
        for directory in missing.into_iter().rev() {
            create_synced(directory)?;
        }
        // This fails if the path exists but is not a directory.
        fs::create_dir_all(path)
    })
    .await
}

fn create_synced(directory: &Path) -> io::Result<()> {
    // A shortage of descriptors must show first, because its retry skips a directory that exists.
    let parent = fs::File::open(parent_of(directory))?;
    match fs::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        result => result?,
    }
    parent
        .sync_all()
        .map_err(|error| match fs::remove_dir(directory) {
            Ok(()) => non_retryable(error),
            Err(_) => unsynced_directory(&error),
        })
}

pub(crate) async fn sync_dir(path: &Path) -> io::Result<()> {
    on_path(path, sync).await
}

pub(crate) async fn list_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    on_path(path, |path| {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let kind = if entry.file_type()?.is_dir() {
                EntryKind::Directory
            } else {
                EntryKind::File
            };
            let name = entry
                .file_name()
                .into_string()
                .map_err(|name| not_utf8(&name))?;
            entries.push(DirEntry { name, kind });
        }
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(entries)
    })
    .await
}

pub(crate) async fn exists(path: &Path) -> io::Result<bool> {
    on_path(path, Path::try_exists).await
}

pub(crate) async fn remove_file(path: &Path) -> io::Result<()> {
    let reclaimer = reclaimer_of(path);
    on_path(path, move |path| {
        reclaimer.unlink(path, || fs::remove_file(path))
    })
    .await
}

pub(crate) async fn remove_dir_all(path: &Path) -> io::Result<()> {
    let reclaimer = reclaimer_of(path);
    on_path(path, move |path| {
        // The removal of a symbolic link must leave the directory behind it as it is.
        if fs::symlink_metadata(path)?.is_dir() {
            for entry in fs::read_dir(path)? {
                let path = entry?.path();
                // `remove_dir_all` removes subdirectories, and reports any error that persists.
                let _failed = reclaimer.unlink(&path, || fs::remove_file(&path));
            }
        }
        fs::remove_dir_all(path)
    })
    .await
}

pub(crate) async fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let (to, reclaimer) = (to.to_owned(), reclaimer_of(to));
    on_path(from, move |from| {
        reclaimer.unlink(&to, || fs::rename(from, &to))
    })
    .await
}

fn reclaimer_of(path: &Path) -> Arc<Reclaimer> {
    context::with(|context| Arc::clone(&context.files.pool_of(path).reclaimer))
}

pub(crate) async fn device_id(path: &Path) -> io::Result<u64> {
    on_path(path, |path| fs::metadata(path).map(|it| it.dev())).await
}

pub(crate) async fn write_limits(path: &Path) -> WriteLimits {
    let read = |path: &Path| Ok(super::cgroup::write_limits(fs::metadata(path)?.dev()));
    on_path(path, read).await.unwrap_or_default()
}

pub(crate) async fn birth_time(file: &Path) -> io::Result<Option<NonZeroU64>> {
    let created = on_path(file, |file| fs::metadata(file).map(|it| it.created().ok())).await?;
    let since = created.and_then(|it| it.duration_since(std::time::UNIX_EPOCH).ok());
    Ok(since.and_then(|it| NonZeroU64::new(it.as_nanos().try_into().ok()?)))
}

pub(crate) async fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    on_path(path, sys::disk_space).await
}

pub(crate) async fn read_file(path: &Path, size_max: ByteCount) -> io::Result<Vec<u8>> {
    let pool = context::with(|context| context.files.pool_of(path));
    on_path(path, move |path| {
        let _pending = pool.begin_read();
        let file = fs::File::open(path)?;
        let size = file.metadata()?.len();
        if size > size_max.0 {
            return Err(too_large(size, size_max));
        }
        let mut content = Vec::with_capacity(ByteCount(size).as_usize());
        // The file may grow during the read. Reading one byte past the limit detects that.
        file.take(size_max.0.saturating_add(1))
            .read_to_end(&mut content)?;
        let size = ByteCount::of(&content);
        if size > size_max {
            return Err(too_large(size.0, size_max));
        }
        Ok(content)
    })
    .await
}

pub(crate) async fn write_file_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let content = content.to_vec();
    on_path(path, move |path| {
        let mut temporary = OsString::from(path);
        temporary.push(".new");
        let replaced = write_synced(Path::new(&temporary), &content)
            .and_then(|()| fs::rename(&temporary, path));
        if let Err(error) = replaced {
            // Remove the temporary file, because it would waste space on a full disk. The next
            // attempt recreates it.
            let _ignored = fs::remove_file(&temporary);
            return Err(error);
        }
        sync(parent_of(path))
    })
    .await
}

fn write_synced(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(CREATE_PERMISSIONS)
        .open(path)?;
    file.write_all(content).map_err(non_retryable)?;
    file.sync_data().map_err(non_retryable)
}

/// An advisory flock(2) lock, which the kernel releases when the descriptor is closed.
pub(crate) struct DirLock {
    path: PathBuf,
    #[expect(dead_code, reason = "held open: closing it releases the lock")]
    file: fs::File,
}

impl DirLock {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// Locks a file and writes this process's ID to it.
pub(crate) async fn lock_file(path: &Path) -> Result<DirLock, LockError> {
    let file = on_path(path, |path| {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        options.open(path)
    });
    let file = file.await?;
    once_on_path(path, move |path| lock(file, path)).await
}

fn lock(mut file: fs::File, path: PathBuf) -> Result<DirLock, LockError> {
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            // Report 0 if the file is unreadable, or empty because the lock's owner has not written
            // its ID yet.
            let read = (&mut file).take(16).read_to_string(&mut text);
            let pid = read
                .ok()
                .and_then(|_| text.lines().next()?.trim().parse().ok())
                .unwrap_or(0);
            return Err(LockError::HeldBy { pid });
        }
        Err(TryLockError::Error(error)) => return Err(error.into()),
    }
    // Overwrite the previous ID in place, which needs no new space. If even that fails on a full
    // disk or a bad sector, the lock is held without an ID.
    let pid_line = format!("{}\n", std::process::id());
    let written = file.write_all(pid_line.as_bytes());
    let written = written.and_then(|()| file.set_len(ByteCount::of(pid_line.as_bytes()).0));
    match written {
        Err(error) if !is_disk_full(&error) && !is_unreadable(&error) => return Err(error.into()),
        Ok(()) | Err(_) => {}
    }
    Ok(DirLock { path, file })
}

/// Runs `work` on a helper thread, restarting it whenever descriptors run out.
async fn on_path<T: Send + 'static>(
    path: &Path,
    work: impl Fn(&Path) -> io::Result<T> + Send + Sync + 'static,
) -> io::Result<T> {
    let work = Arc::new(work);
    descriptors::retry_on_shortage(async || {
        let work = Arc::clone(&work);
        once_on_path(path, move |path| work(&path)).await
    })
    .await
}

/// Runs `work` on a helper thread of the directory that contains `path`.
async fn once_on_path<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(PathBuf) -> T + Send + 'static,
) -> T {
    let pool = context::with(|context| context.files.pool_of(path));
    let path = path.to_owned();
    context::on_pool(&pool, move || work(path)).await
}

fn sync(directory: &Path) -> io::Result<()> {
    let directory = fs::File::open(directory)?;
    directory.sync_all().map_err(non_retryable)
}

/// Hides the raw error number, so that a step that must not be repeated, such as a sync, is never
/// retried as a descriptor shortage.
fn non_retryable(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), error)
}

fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn not_utf8(name: &OsString) -> io::Error {
    let message = format!("a name is not UTF-8: {}", name.display());
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn too_large(size: u64, size_max: ByteCount) -> io::Error {
    let message = format!("{size} bytes, at most {} are expected", size_max.0);
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// The depth of a data directory: `logs/<log>/<file>`.
const DEPTH_MAX: u32 = 3;

/// A root-only directory that `mkfs` creates in every ext4 file system.
const LOST_AND_FOUND: &str = "lost+found";

pub(crate) async fn denied(path: &Path) -> io::Result<Option<Denied>> {
    first_denied(path, 0).await
}

pub(crate) async fn find_denied(directory: &Path) -> io::Result<Option<Denied>> {
    first_denied(directory, 1).await
}

async fn first_denied(path: &Path, depth: u32) -> io::Result<Option<Denied>> {
    let found = once_on_path(path, move |path| scan_denied(&path, depth)).await?;
    Ok(found.into_iter().next())
}

pub(crate) fn denied_below(directory: &Path) -> io::Result<Vec<Denied>> {
    scan_denied(directory, DEPTH_MAX)
}

fn scan_denied(path: &Path, depth: u32) -> io::Result<Vec<Denied>> {
    let metadata = fs::metadata(path)?;
    let is_dir = metadata.is_dir();
    match sys::check_access(path, is_dir) {
        Ok(()) => {}
        Err(source) if is_denial(&source) => {
            return Ok(vec![Denied {
                path: path.to_owned(),
                owner: metadata.uid(),
                user: sys::user(),
                source,
            }]);
        }
        Err(error) => return Err(error),
    }
    let mut found = Vec::new();
    if !is_dir || depth == 0 {
        return Ok(found);
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name() == LOST_AND_FOUND {
            continue;
        }
        match scan_denied(&entry.path(), depth - 1) {
            Ok(more) => found.extend(more),
            // A running node may remove files during the scan.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    found.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(found)
}

fn is_denial(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
    )
}
