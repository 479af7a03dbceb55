//! Frees the blocks of large deleted files a little at a time.
//!
//! A file system that is mounted with `discard` tells the device about every freed block, and syncs
//! wait behind that: for most of a second after the last close of a 1 GiB segment, on some virtual
//! disks. The file's name is still removed at once. Its last descriptor then truncates it in steps.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use types::ByteCount;

use super::{clock, sys};
use crate::contract::DiskSpace;

/// With this many files waiting, the next one is freed without pauses.
const DELETED_FILES_MAX: usize = 8;

/// Smaller files are freed at once.
const SIZE_MIN: ByteCount = ByteCount::mib(4);

/// The least pause between two steps. A file system with a journal discards after a step has ended.
const PAUSE_MIN: Duration = Duration::from_millis(4);

/// Space matters more than latency on a disk that is low, or that has no room for two segments.
const FREE_MIN: ByteCount = ByteCount::mib(2048);

/// The deleted files that one shard has in one directory. All methods block.
#[derive(Default)]
pub(super) struct Reclaimer {
    /// A thread is running while there are any.
    files: Mutex<VecDeque<Arc<File>>>,
    /// Without this, two descriptors that close at once could each leave their file to the other.
    closing: Mutex<()>,
}

impl Reclaimer {
    /// Calls `unlink`, which must remove or replace the file at `path`.
    pub(super) fn unlink(
        self: &Arc<Self>,
        path: &Path,
        unlink: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let is_large = fs::symlink_metadata(path).is_ok_and(|it| is_large(&it));
        let file = is_large.then(|| File::open(path));
        unlink()?;
        if let Some(Ok(file)) = file {
            self.close(file);
        }
        Ok(())
    }

    /// Closes a file. After any failure here, the kernel frees it as usual.
    pub(super) fn close(self: &Arc<Self>, file: File) {
        let Some(file) = self.take_if_unused(file) else {
            return;
        };
        let mut files = lock(&self.files);
        if files.len() < DELETED_FILES_MAX && (!files.is_empty() || self.start().is_ok()) {
            files.push_back(Arc::new(file));
        } else {
            drop(files);
            // Syncs still get their turn between the steps.
            shrink(&file, |_| {});
        }
    }

    /// Returns a writable descriptor of a large file that nobody else can read any more.
    fn take_if_unused(&self, file: File) -> Option<File> {
        let metadata = file.metadata().ok();
        metadata.filter(|it| it.nlink() == 0 && is_large(it))?;
        let _closing = lock(&self.closing);
        let writable = File::options().write(true).open(path_of(&file));
        drop(file);
        writable.ok().filter(|it| sys::is_only_opener(it.as_fd()))
    }

    fn start(self: &Arc<Self>) -> io::Result<()> {
        let reclaimer = Arc::clone(self);
        let builder = thread::Builder::new().name("reclaim".to_owned());
        builder.spawn(move || reclaimer.run()).map(drop)
    }

    fn run(&self) {
        let mut next = lock(&self.files).front().cloned();
        while let Some(file) = next {
            shrink(&file, |took| thread::sleep(PAUSE_MIN + 3 * took));
            let mut files = lock(&self.files);
            files.pop_front();
            next = files.front().cloned();
        }
    }
}

/// Truncates a file in steps, and calls `pause` with the duration of each.
fn shrink(file: &File, mut pause: impl FnMut(Duration)) {
    // A socket may still be sending pages of the file. A truncation inside one of their folios would
    // fill its rest with zeros.
    let step = sys::folio_size_max();
    let mut length = file.metadata().map_or(0, |it| it.len());
    while length > 0 {
        let has_space = sys::disk_space(&path_of(file)).is_ok_and(is_ample);
        length = if has_space {
            (length - 1) / step * step
        } else {
            0
        };
        let began = clock::now();
        if file.set_len(length).is_err() || !has_space {
            return;
        }
        pause(clock::now().since(began));
    }
}

fn is_ample(space: DiskSpace) -> bool {
    !space.is_low() && space.free >= FREE_MIN
}

fn is_large(metadata: &fs::Metadata) -> bool {
    metadata.is_file() && metadata.len() >= SIZE_MIN.0
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::fs::OpenOptionsExt as _;

    use super::*;
    use crate::OpenMode;
    use crate::testing::{DEADLINE, on_uring};
    use crate::uring::tests::support::alone;

    const SIZE: usize = 5 << 20;

    /// Runs a test on tmpfs, because the usual directory may be on a file system without such leases.
    fn on_tmpfs<F: Future<Output = ()> + 'static>(body: fn(PathBuf) -> F) {
        alone(|| {
            let dir = tempfile::tempdir_in("/dev/shm").unwrap();
            let path = dir.path().to_owned();
            on_uring("reclaim", move |_| body(path.clone()));
        });
    }

    /// Creates a file, and returns a descriptor that shows its length without having opened it.
    fn create(path: &Path) -> File {
        File::create(path).unwrap().set_len(SIZE_MIN.0).unwrap();
        let mut options = File::options();
        options.read(true).custom_flags(libc::O_PATH);
        options.open(path).unwrap()
    }

    async fn until_empty(file: &File) {
        let emptied = async {
            while file.metadata().unwrap().len() > 0 {
                crate::sleep(PAUSE_MIN).await;
            }
        };
        let in_time = crate::timeout(DEADLINE, emptied).await;
        in_time.expect("the file is truncated");
    }

    #[test]
    fn a_file_shrinks_by_one_folio_at_a_time_unless_space_is_short() {
        on_uring("reclaim_steps", |dir| async move {
            let (file, step) = (
                File::create(dir.join("file")).unwrap(),
                sys::folio_size_max(),
            );
            file.set_len(2 * step + 1).unwrap();
            let mut lengths = Vec::new();
            shrink(&file, |_| lengths.push(file.metadata().unwrap().len()));
            let has_space = is_ample(sys::disk_space(&dir).unwrap());
            assert_eq!(
                lengths,
                [2 * step, step, 0][..if has_space { 3 } else { 0 }]
            );
            assert_eq!(file.metadata().unwrap().len(), 0);
        });
        let gib = |count: u64| ByteCount(count << 30);
        for (total, free, expected) in [
            (10, 1, false),
            (10, 2, true),
            (100, 4, false),
            (100, 5, true),
        ] {
            let (total, free) = (gib(total), gib(free));
            assert_eq!(is_ample(DiskSpace { total, free }), expected);
        }
    }

    #[test]
    fn every_way_to_delete_a_file_truncates_it() {
        on_tmpfs(|dir| async move {
            let (removed, replaced) = (create(&dir.join("removed")), create(&dir.join("replaced")));
            crate::remove_file(&dir.join("removed")).await.unwrap();
            until_empty(&removed).await;

            fs::write(dir.join("new"), "new").unwrap();
            crate::rename(&dir.join("new"), &dir.join("replaced"))
                .await
                .unwrap();
            until_empty(&replaced).await;
            assert_eq!(fs::read(dir.join("replaced")).unwrap(), b"new");

            let log = dir.join("log");
            fs::create_dir(&log).unwrap();
            let names = 0..DELETED_FILES_MAX + 2;
            let files: Vec<_> = names.map(|it| create(&log.join(it.to_string()))).collect();
            crate::remove_dir_all(&log).await.unwrap();
            assert!(!log.exists());
            for file in &files {
                until_empty(file).await;
            }
        });
    }

    #[test]
    fn a_deleted_file_stays_whole_until_its_last_reader_has_closed_it() {
        on_tmpfs(|dir| async move {
            let path = dir.join("file");
            let watched = create(&path);
            fs::write(&path, vec![7; SIZE]).unwrap();
            let own = crate::File::open(&path, OpenMode::Existing).await.unwrap();
            let mut other = File::open(&path).unwrap();
            let reclaimer = Reclaimer::default();
            let is_taken = || {
                reclaimer
                    .take_if_unused(File::open(path_of(&watched)).unwrap())
                    .is_some()
            };
            crate::remove_file(&path).await.unwrap();
            assert!(!is_taken());
            let mut content = Vec::new();
            other.read_to_end(&mut content).unwrap();
            assert!(content == vec![7; SIZE]);
            drop(other);
            assert!(!is_taken());
            // A read through the ring can keep the file open for a moment after its completion, and
            // would then count as the last reader.
            assert!(fs::read(path_of(&watched)).unwrap() == content);
            drop(own);
            until_empty(&watched).await;
        });
    }

    #[test]
    fn a_file_with_another_name_is_left_alone() {
        on_tmpfs(|dir| async move {
            let (path, backup) = (dir.join("file"), dir.join("backup"));
            create(&path);
            fs::hard_link(&path, &backup).unwrap();
            let file = File::open(&path).unwrap();
            fs::remove_file(&path).unwrap();
            assert!(Reclaimer::default().take_if_unused(file).is_none());
        });
    }
}
