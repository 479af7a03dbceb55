//! Tries the calls that a node needs in a data directory. Each failure comes with a one-line fix.

use std::fs;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use types::{BLOCK_SIZE, ByteCount};

use super::direct::open_direct;
use super::file_system::{self, DirectIo};
use super::{residency, sys};
use crate::contract::{
    Check, DIRECT_IO_CHECK, Outcome, PROBE_FILE_PREFIX, is_disk_full, lacks_fallocate,
};

/// A block aligned for direct I/O.
#[repr(align(4096))]
struct Block([u8; BLOCK_LEN]);

const BLOCK_LEN: usize = 4096;
const _: () = assert!(BLOCK_LEN as u64 == BLOCK_SIZE);

/// The value of every byte that is written.
const PATTERN: u8 = 0xa5;

/// A call that has failed.
struct Failed {
    step: &'static str,
    error: io::Error,
}

fn during(step: &'static str) -> impl Fn(io::Error) -> Failed {
    move |error| Failed { step, error }
}

/// See [`crate::check_data_dir`].
pub(crate) fn check_data_dir(directory: &Path) -> Vec<Check> {
    let path = directory.join(format!("{PROBE_FILE_PREFIX}{}", std::process::id()));
    match try_direct_io(&path) {
        Ok((file, direct_io)) => vec![
            Check::new(DIRECT_IO_CHECK, judge_direct_io(directory, direct_io)),
            Check::new("fallocate", try_fallocate(directory, &file)),
        ],
        Err(failed) => vec![Check::new(DIRECT_IO_CHECK, failed.explain(directory))],
    }
}

/// Writes a block to a new file, syncs it and reads it back.
fn try_direct_io(path: &Path) -> Result<(fs::File, DirectIo), Failed> {
    let mut options = fs::OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    let (file, claimed) =
        open_direct(&mut options, 0, path).map_err(during("opening a file for direct I/O"))?;
    // Unlink the file right away, so that a kill from here on leaves nothing behind.
    fs::remove_file(path).map_err(during("removing a file"))?;
    let mut block = Box::new(Block([PATTERN; BLOCK_LEN]));
    file.write_all_at(&block.0, 0)
        .map_err(during("a direct write"))?;
    file.sync_data().map_err(during("fdatasync"))?;
    block.0.fill(0);
    file.read_exact_at(&mut block.0, 0)
        .and_then(|()| verify(&block.0))
        .map_err(during("a direct read"))?;
    let is_ignored = claimed == DirectIo::Usable && is_cached(&file);
    let direct_io = if is_ignored {
        DirectIo::Ignored
    } else {
        claimed
    };
    Ok((file, direct_io))
}

/// Returns whether a cache in front of the disk has the block that was just written and read.
fn is_cached(file: &fs::File) -> bool {
    file_system::is_on_cached_zfs(file.as_fd())
        || !file_system::is_in_memory(file.as_fd()) && residency::is_resident(file, 0, BLOCK_SIZE)
}

fn verify(read: &[u8]) -> io::Result<()> {
    if read == [PATTERN; BLOCK_LEN] {
        return Ok(());
    }
    Err(io::Error::other(
        "the data read differs from the data written",
    ))
}

fn judge_direct_io(directory: &Path, direct_io: DirectIo) -> Outcome {
    let directory = directory.display();
    let cause = match direct_io {
        DirectIo::Usable => return Outcome::ok(format!("and fdatasync work in {directory}")),
        DirectIo::Refused => "has no direct I/O".to_owned(),
        DirectIo::Ignored => "accepts O_DIRECT, but has no direct I/O".to_owned(),
        DirectIo::Coarse(alignment) => {
            format!("needs an alignment of {alignment} for direct I/O, and a node's is 4 KiB")
        }
    };
    Outcome::warning(format!(
        "the file system of {directory} {cause}, so writes go through the page cache before they \
         are synced"
    ))
}

fn try_fallocate(directory: &Path, file: &fs::File) -> Outcome {
    let name = directory.display();
    match file_system::allocate(file.as_fd(), BLOCK_SIZE, BLOCK_SIZE) {
        Ok(()) => Outcome::ok(format!("works in {name}")),
        Err(error) if lacks_fallocate(&error) => Outcome::warning(format!(
            "the file system of {name} has no fallocate, so the node reserves space by writing \
             zeros; that is as safe, but writes every segment twice, which can halve the \
             throughput; ext4 and XFS do not need it"
        )),
        Err(error) => during("fallocate")(error).explain(directory),
    }
}

/// See [`crate::check_file_calls`].
pub(crate) fn check_file_calls(directory: &Path) -> Check {
    let folder = directory.join(format!("{PROBE_FILE_PREFIX}calls-{}", std::process::id()));
    let created = fs::create_dir_all(&folder).map_err(during("creating a directory"));
    let tried = created.and_then(|()| {
        let tried = try_names(&folder).and_then(|file| try_content(&file));
        let removed = fs::remove_dir_all(&folder).map_err(during("removing a directory"));
        tried.and(removed)
    });
    let outcome = match tried {
        Ok(()) => Outcome::ok(format!(
            "locks, renames, truncations, syncs and sendfile work in {}",
            directory.display()
        )),
        Err(failed) => failed.explain(directory),
    };
    Check::new("file operations", outcome)
}

/// Replaces one file with another, as a node does with its small files, and returns the new one.
fn try_names(folder: &Path) -> Result<fs::File, Failed> {
    let create = |path| {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        options.open(path).map_err(during("creating a file"))
    };
    let old = folder.join("old");
    let new = folder.join("new");
    let locked = create(&old)?.try_lock();
    locked.map_err(io::Error::from).map_err(during("flock"))?;
    let file = create(&new)?;
    fs::rename(&new, &old).map_err(during("renaming a file"))?;
    fs::File::open(folder)
        .and_then(|it| it.sync_all())
        .map_err(during("syncing a directory"))?;
    fs::read_dir(folder)
        .and_then(|mut entries| entries.try_for_each(|it| it.map(drop)))
        .map_err(during("listing a directory"))?;
    sys::disk_space(folder).map_err(during("statvfs"))?;
    Ok(file)
}

/// Writes, resizes and sends an empty file, as a node does with its journals and segments.
fn try_content(file: &fs::File) -> Result<(), Failed> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let mut options = fs::OpenOptions::new();
    options.read(true).write(true);
    let (synced, _) = open_direct(&mut options, libc::O_DSYNC, Path::new(&path))
        .map_err(during("reopening a file through /proc"))?;
    let block = Box::new(Block([PATTERN; BLOCK_LEN]));
    synced
        .write_all_at(&block.0, 0)
        .map_err(during("a write with O_DSYNC"))?;
    file.write_all_at(&block.0, BLOCK_SIZE)
        .and_then(|()| file.sync_data())
        .map_err(during("a write through the page cache"))?;
    file.set_len(3 * BLOCK_SIZE)
        .and_then(|()| file.set_len(BLOCK_SIZE))
        .map_err(during("ftruncate"))?;
    sys::disable_readahead(file.as_fd()).map_err(during("posix_fadvise"))?;
    send(file).map_err(during("sendfile"))
}

fn send(file: &fs::File) -> io::Result<()> {
    let (sender, mut receiver) = UnixStream::pair()?;
    let mut sent = 0;
    while sent < BLOCK_LEN {
        let position = ByteCount::from(sent).0;
        match sys::send_file(sender.as_fd(), file.as_fd(), position, BLOCK_LEN - sent)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => sent += count,
        }
    }
    let mut received = vec![0; BLOCK_LEN];
    receiver.read_exact(&mut received)?;
    verify(&received)
}

impl Failed {
    fn explain(self, directory: &Path) -> Outcome {
        let Self { step, error } = self;
        let what = format!("{step} in {} failed: {error}", directory.display());
        if is_disk_full(&error) {
            let fix = "free some space on that disk".to_owned();
            return Outcome::Full { what, fix };
        }
        let fix = match error.raw_os_error() {
            Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOSYS | libc::ENOLCK) => {
                "put the data directory on ext4 or xfs: this file system does not support that"
            }
            Some(libc::EACCES | libc::EPERM | libc::EROFS) => {
                "give this user write permission, or choose another data directory"
            }
            Some(libc::ENOENT | libc::ENOTDIR) => "create the data directory",
            _ => "check dmesg for errors of that disk, or choose another data directory",
        };
        Outcome::failed(what, fix)
    }
}

#[cfg(test)]
mod tests {
    use super::super::deny_syscall;
    use super::*;

    /// Returns the outcomes of all checks in a new directory, while a system call is unsupported.
    fn outcomes_without(call: Option<libc::c_long>) -> Vec<Outcome> {
        let dir = tempfile::tempdir().unwrap();
        let check = || {
            if let Some(call) = call {
                deny_syscall(call, libc::EOPNOTSUPP);
            }
            let mut checks = check_data_dir(dir.path());
            checks.push(check_file_calls(dir.path()));
            checks.into_iter().map(|it| it.outcome).collect()
        };
        let outcomes = std::thread::scope(|scope| scope.spawn(check).join().unwrap());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
        outcomes
    }

    #[test]
    fn a_missing_data_directory_fails_with_a_fix() {
        let checks = check_data_dir(Path::new("/nonexistent/data"));
        let Outcome::Failed { what, fix } = &checks[0].outcome else {
            panic!("there is no such directory");
        };
        assert!(what.contains("/nonexistent/data"));
        assert_eq!(fix, "create the data directory");
    }

    #[test]
    fn this_machine_passes_and_nothing_is_left_behind() {
        let outcomes = outcomes_without(None);
        let is_ok = |it: &Outcome| matches!(it, Outcome::Ok { .. });
        assert!(outcomes.iter().all(is_ok), "{outcomes:#?}");
    }

    #[test]
    fn a_missing_fallocate_is_a_warning_that_names_its_cost() {
        let outcomes = outcomes_without(Some(libc::SYS_fallocate));
        let [_, Outcome::Warning { detail }, Outcome::Ok { .. }] = &outcomes[..] else {
            panic!("{outcomes:#?}");
        };
        assert!(detail.contains("every segment twice"), "{detail}");
    }

    #[test]
    fn any_other_missing_call_fails_and_blames_the_file_system() {
        for (call, step) in [
            (libc::SYS_fdatasync, "fdatasync"),
            (libc::SYS_flock, "flock"),
            (libc::SYS_fsync, "syncing a directory"),
            (libc::SYS_ftruncate, "ftruncate"),
            #[cfg(target_arch = "x86_64")]
            (libc::SYS_sendfile, "sendfile"),
            (libc::SYS_statfs, "statvfs"),
        ] {
            let outcomes = outcomes_without(Some(call));
            let is_reported = |it: &Outcome| {
                matches!(it, Outcome::Failed { what, fix }
                    if what.starts_with(step) && fix.contains("file system"))
            };
            assert!(outcomes.iter().any(is_reported), "{step}: {outcomes:#?}");
        }
    }

    #[test]
    fn a_block_in_the_page_cache_shows_that_a_write_was_not_direct() {
        let directory = crate::testing::directory();
        if crate::testing::shows_page_cache(&directory) {
            let file = tempfile::tempfile_in(directory).unwrap();
            assert!(!is_cached(&file));
            file.write_all_at(&[PATTERN; BLOCK_LEN], 0).unwrap();
            assert!(is_cached(&file));
        }
    }
}
