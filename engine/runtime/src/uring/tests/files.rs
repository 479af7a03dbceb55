//! Tests of direct I/O files.

use std::collections::BTreeMap;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use super::super::{disk_ring, sys};
use super::support::{in_child, is_child, on_backend, on_shard, pattern, write_pattern};
use crate::testing::{DEADLINE, has_io_uring};
use crate::{AlignedBuffer, File, IoBackend, OpenMode};

/// With glommio's own ring, this fails with `EOPNOTSUPP` on ext4 and XFS. glommio probes the empty
/// first file and wrongly concludes that the device supports polled I/O.
#[test]
fn a_first_file_that_was_empty_can_be_read_back() {
    on_shard("first_file", |dir| async move {
        let path = dir.join("file");
        let file = File::open(&path, OpenMode::CreateNew).await.unwrap();
        let mut buffer = AlignedBuffer::zeroed(8192);
        buffer.copy_from_slice(&pattern(0, 8192));
        file.write_at(buffer, 4096).await.unwrap();
        assert_eq!(*file.read_at(4096, 8192).await.unwrap(), pattern(0, 8192));
        assert_eq!(file.size().await.unwrap(), 12288);
        file.close().await.unwrap();
    });
}

#[test]
fn reads_work_at_any_position_and_stop_at_the_end_of_the_file() {
    on_shard("unaligned_reads", |dir| async move {
        let file = write_pattern(&dir.join("file"), 16384).await;
        for (position, len, want) in [
            (0, 1, 1),
            (1, 4095, 4095),
            (4095, 2, 2),
            (5000, 9000, 9000),
            (16000, 1000, 384),
            (16383, 1, 1),
            (16384, 10, 0),
            (100_000, 10, 0),
            (10, 0, 0),
            (4096, 0, 0),
        ] {
            let read = file.read_at(position, len).await.unwrap();
            assert_eq!(*read, pattern(position, want), "{len} bytes at {position}");
        }
        file.set_len(10_000).await.unwrap();
        assert_eq!(file.read_at(9_000, 4096).await.unwrap().len(), 1_000);
        file.close().await.unwrap();
    });
}

/// Freed memory is reused, and padding must not leak its old content to disk.
#[test]
fn a_reused_buffer_is_zeroed() {
    on_shard("zeroed_buffers", |_| async move {
        for len in [4096, 65536, 4096, 65536] {
            let mut buffer = AlignedBuffer::zeroed(len);
            assert!(buffer.iter().all(|&byte| byte == 0));
            assert_eq!(buffer.as_ptr().align_offset(4096), 0);
            buffer.fill(0xff);
        }
    });
}

#[test]
fn many_writes_may_be_in_flight_on_one_file() {
    on_shard("writes_in_flight", |dir| async move {
        let file = std::rc::Rc::new(write_pattern(&dir.join("file"), 4096).await);
        file.allocate(0, 64 * 4096).await.unwrap();
        assert_eq!(file.size().await.unwrap(), 64 * 4096);
        let writes: Vec<_> = (0..64_u64)
            .map(|block| {
                let file = std::rc::Rc::clone(&file);
                crate::spawn(crate::Queue::Latency, async move {
                    let mut buffer = AlignedBuffer::zeroed(4096);
                    buffer.copy_from_slice(&pattern(block * 4096, 4096));
                    if block % 2 == 0 {
                        file.write_at(buffer, block * 4096).await
                    } else {
                        file.write_at_synced(buffer, block * 4096).await
                    }
                })
            })
            .collect();
        for write in writes {
            write.await.unwrap();
        }
        file.sync_data().await.unwrap();
        let all = file.read_at(0, 64 * 4096).await.unwrap();
        assert_eq!(*all, pattern(0, 64 * 4096));
    });
}

#[test]
fn synced_writes_go_through_a_descriptor_with_o_dsync() {
    on_shard("synced_writes", |dir| async move {
        let path = dir.join("file");
        let file = write_pattern(&path, 4096).await;
        // A rename does not matter, because the file is reopened through its existing descriptor.
        std::fs::rename(&path, dir.join("renamed")).unwrap();
        let mut buffer = AlignedBuffer::zeroed(4096);
        buffer.fill(7);
        file.write_at_synced(buffer, 4096).await.unwrap();
        let flags: Vec<_> = descriptors(&dir.join("renamed")).into_values().collect();
        let synced = flags.iter().filter(|&flag| flag & libc::O_DSYNC != 0);
        assert_eq!(synced.count(), 1, "{flags:x?}");
        let direct = flags.iter().filter(|&flag| flag & libc::O_DIRECT != 0);
        assert_eq!(
            direct.count(),
            2,
            "both writing descriptors are direct: {flags:x?}"
        );
        assert_eq!(file.size().await.unwrap(), 8192);
        file.close().await.unwrap();
        assert!(descriptors(&dir.join("renamed")).is_empty(), "all closed");
    });
}

/// Durability depends on this. No other test would notice a sync that never reached the kernel.
#[test]
fn a_sync_reaches_the_kernel_on_the_written_descriptor() {
    on_shard("kernel_sync", |dir| async move {
        let path = dir.join("file");
        let file = write_pattern(&path, 4096).await;
        file.sync_data().await.unwrap();
        let writable = |flags: i32| flags & libc::O_ACCMODE != libc::O_RDONLY;
        let open = descriptors(&path).into_iter();
        let mut written = open.filter(|&(_, flags)| writable(flags));
        let (number, _) = written.next().unwrap();
        assert_eq!(written.next(), None);
        // Replace the descriptor with an eventfd, on which fsync(2) fails with `EINVAL`.
        let other = sys::event_fd(0, 0).unwrap();
        #[expect(unsafe_code, reason = "std has no dup2")]
        // SAFETY: both descriptors are open, and nothing else is using them.
        let replaced = unsafe { libc::dup2(other.as_raw_fd(), number) };
        assert_eq!(replaced, number);
        let refused = file.sync_data().await.unwrap_err();
        assert_eq!(refused.raw_os_error(), Some(libc::EINVAL));
    });
}

/// Returns the process's descriptors for a file and their flags, from `/proc`.
fn descriptors(path: &std::path::Path) -> BTreeMap<i32, i32> {
    let entries = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    entries
        .filter(|entry| std::fs::read_link(entry.path()).is_ok_and(|target| target == path))
        .filter_map(|entry| {
            let number = entry.file_name().into_string().ok()?;
            let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{number}")).ok()?;
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
            let flags = i32::from_str_radix(flags.trim(), 8).ok()?;
            Some((number.parse().ok()?, flags))
        })
        .collect()
}

#[test]
fn a_reader_works_after_close_and_unlink() {
    on_shard("reader_outlives", |dir| async move {
        let path = dir.join("file");
        let file = write_pattern(&path, 8192).await;
        let reader = file.reader();
        file.close().await.unwrap();
        crate::remove_file(&path).await.unwrap();
        assert_eq!(reader.read_at(100, 200).await.unwrap(), pattern(100, 200));
        assert_eq!(reader.read_at(8000, 1000).await.unwrap().len(), 192);
    });
}

#[test]
fn open_modes_are_enforced() {
    on_shard("open_modes", |dir| async move {
        let path = dir.join("file");
        let kind = |result: std::io::Result<File>| result.unwrap_err().kind();
        let missing = File::open(&path, OpenMode::Existing).await;
        assert_eq!(kind(missing), std::io::ErrorKind::NotFound);
        File::open(&path, OpenMode::Create)
            .await
            .unwrap()
            .close()
            .await
            .unwrap();
        let again = File::open(&path, OpenMode::CreateNew).await;
        assert_eq!(kind(again), std::io::ErrorKind::AlreadyExists);
        let file = File::open(&path, OpenMode::ReadOnly).await.unwrap();
        let refused = file.write_at(AlignedBuffer::zeroed(4096), 0).await;
        assert!(refused.is_err(), "a read-only file rejects writes");
    });
}

#[test]
fn an_oversized_allocation_fails_with_a_specific_error() {
    on_shard("full_disk", |dir| async move {
        let file = File::open(&dir.join("file"), OpenMode::Create)
            .await
            .unwrap();
        let error = file.allocate(0, 1 << 50).await.unwrap_err();
        // ext4 and XFS may reject this size before they check for free space.
        let kinds = [
            std::io::ErrorKind::StorageFull,
            std::io::ErrorKind::FileTooLarge,
        ];
        assert!(kinds.contains(&error.kind()), "{error:?}");
    });
}

/// The default limit allows only two concurrent syncs. Querying the limit shows that it was raised.
#[test]
fn the_io_uring_worker_limit_is_raised() {
    if !has_io_uring() {
        return;
    }

    on_backend(IoBackend::Uring, |_| async move {
        let rings = disk_ring::ring_descriptors();
        assert!(rings.len() >= 3, "glommio has three rings: {rings:?}");
        let limits = rings
            .iter()
            .filter_map(|&ring| sys::ring_workers_max(ring, [0, 0]).ok());
        let raised = limits.filter(|&limits| limits == disk_ring::RING_WORKERS_MAX);
        assert!(raised.count() >= 3);
    });
}

/// A write that only partly reaches the disk must fail with the kernel's error.
#[test]
fn a_partial_write_fails_with_the_kernel_error() {
    if !is_child() {
        // The file size limit is process-wide.
        let name = "uring::tests::files::a_partial_write_fails_with_the_kernel_error";
        let output = in_child(name, |_| ());
        assert!(output.status.success(), "{output:?}");
        return;
    }
    on_shard("short_write", |dir| async move {
        let file = write_pattern(&dir.join("file"), 4096).await;
        let limit = libc::rlimit {
            rlim_cur: 8192,
            rlim_max: libc::RLIM_INFINITY,
        };
        // SAFETY: `limit` is valid for reads during the call.
        #[expect(unsafe_code, reason = "std has no setrlimit")]
        let result = unsafe { libc::setrlimit(libc::RLIMIT_FSIZE, &raw const limit) };
        assert_eq!(result, 0);
        #[expect(
            unsafe_code,
            reason = "SIGXFSZ would kill the child before the write fails"
        )]
        // SAFETY: `SIG_IGN` installs no handler.
        let ignored = unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
        assert_ne!(ignored, libc::SIG_ERR);
        let error = file.write_at(AlignedBuffer::zeroed(16384), 4096).await;
        assert_eq!(error.unwrap_err().kind(), std::io::ErrorKind::FileTooLarge);
        assert_eq!(file.size().await.unwrap(), 8192);
    });
}

/// A dropped write may or may not take effect, but must not corrupt memory or other blocks.
#[test]
fn a_dropped_write_leaves_the_file_usable() {
    on_shard("dropped_write", |dir| async move {
        let file = write_pattern(&dir.join("file"), 8192).await;
        for _ in 0..100 {
            let mut buffer = AlignedBuffer::zeroed(4096);
            buffer.fill(1);
            let write = file.write_at(buffer, 4096);
            let raced = crate::race(write, crate::sleep(Duration::ZERO)).await;
            drop(raced);
        }
        file.sync_data().await.unwrap();
        let read = file.read_at(0, 4096).await.unwrap();
        assert_eq!(*read, pattern(0, 4096), "the adjacent block is untouched");
        file.close().await.unwrap();
    });
}

/// XFS needs free space for the whole range passed to fallocate, including parts that are already
/// allocated.
#[test]
fn only_the_given_range_is_allocated() {
    on_shard("allocated_range", |dir| async move {
        let path = dir.join("file");
        let file = File::open(&path, OpenMode::CreateNew).await.unwrap();
        file.allocate(16 << 20, 1 << 20).await.unwrap();
        assert_eq!(file.linked_size().unwrap(), Some(17 << 20));
        let taken = std::fs::metadata(&path).unwrap().blocks() * 512;
        assert!((1 << 20..2 << 20).contains(&taken), "{taken}");
        crate::remove_file(&path).await.unwrap();
        assert_eq!(file.linked_size().unwrap(), None);
        file.close().await.unwrap();
    });
}

/// Opening a named pipe blocks until it has a writer, like any call on a hung disk.
#[test]
fn blocked_operations_in_one_directory_delay_nothing_else() {
    on_shard("isolated", |dir| async move {
        let [hung, healthy] = ["hung", "healthy"].map(|name| dir.join(name));
        for directory in [&hung, &healthy] {
            crate::isolate_directory(directory);
            crate::create_dir_all(directory).await.unwrap();
        }
        let pipe = hung.join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        let blocked = (0..8).map(|_| File::open(&pipe, OpenMode::ReadOnly));
        let others = async {
            let file = write_pattern(&healthy.join("file"), 8192).await;
            file.set_len(4096).await.unwrap();
            crate::sync_dir(&healthy).await.unwrap();
            assert!(crate::exists(&dir).await.unwrap());
            crate::offload(|| ()).await;
        };
        let others = crate::timeout(DEADLINE, Box::pin(others));
        let first = crate::race(crate::join_all(blocked.collect()), others).await;
        let _writer = std::fs::File::options().read(true).write(true).open(&pipe);
        assert!(matches!(first, crate::Either::Right(Ok(()))));
        assert!(crate::exists(&pipe).await.unwrap(), "the threads recover");
    });
}

/// An update of the access time would block the shard while the file system's journal hangs.
#[test]
fn reads_leave_the_access_time_unchanged() {
    on_shard("access_time", |dir| async move {
        let path = dir.join("file");
        let file = write_pattern(&path, 8192).await;
        let long_ago = std::fs::FileTimes::new().set_accessed(std::time::UNIX_EPOCH);
        let plain = std::fs::File::open(&path).unwrap();
        plain.set_times(long_ago).unwrap();
        file.read_at(0, 4096).await.unwrap();
        file.reader().read_at(0, 4096).await.unwrap();
        let accessed = plain.metadata().unwrap().accessed().unwrap();
        assert_eq!(accessed, std::time::UNIX_EPOCH);
    });
}

/// Such a file can hold records that a truncation or a repair has set aside.
#[test]
fn a_file_that_is_written_whole_is_hidden_from_other_users() {
    on_shard("whole_file_mode", |dir| async move {
        let path = dir.join("file");
        crate::write_file_durably(&path, b"records").await.unwrap();
        assert_eq!(path.metadata().unwrap().mode() & 0o777 & !0o640, 0);
    });
}
