//! Tests of the choice of a backend, of the disk threads, and of kernels that lack other features.

use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use super::super::direct::open_direct;
use super::super::disk::Driver;
use super::super::disk_threads::Pools;
use super::super::file_system::DirectIo;
use super::super::file_threads::Pool;
use super::super::{context, deny_syscall, disk_ring, disk_threads, sys};
use super::support::{
    alone, any_port, in_child, is_child, on_backend, on_shard, pattern, write_pattern,
};
use crate::testing::{DEADLINE, has_io_uring};
use crate::{
    AlignedBuffer, Chunk, Either, IoBackend, LaunchError, LaunchOptions, Mesh, Outcome, Transferred,
};

/// Writes, syncs and reads on two shards, and returns the backend that both have used.
fn backend_of(wanted: Option<IoBackend>) -> Result<IoBackend, LaunchError> {
    let options = LaunchOptions {
        cpus: vec![0; 2],
        io_backend: wanted,
        ..LaunchOptions::default()
    };
    let (sender, used) = mpsc::channel();
    crate::launch(&options, move |_: Mesh<(), ()>| {
        let sender = sender.clone();
        async move {
            let dir = tempfile::tempdir().unwrap();
            let file = write_pattern(&dir.path().join("file"), 8192).await;
            file.sync_data().await.unwrap();
            assert_eq!(*file.read_at(1, 5000).await.unwrap(), pattern(1, 5000));
            sender.send(crate::io_backend().unwrap()).unwrap();
        }
    })?;
    let used: Vec<_> = used.try_iter().collect();
    assert_eq!(used, [used[0]; 2], "each shard runs once");
    Ok(used[0])
}

/// Checks that a refusal with this reason causes the fallback, unless io_uring is required.
fn assert_refused(reason: &str) {
    assert_eq!(backend_of(None).unwrap(), IoBackend::Threads);
    match backend_of(Some(IoBackend::Uring)) {
        Err(LaunchError::Start { source, .. }) => {
            assert!(source.to_string().contains(reason), "{source}");
        }
        other => panic!("{other:?}"),
    }
}

/// Runs `body` on a thread on which a system call fails, as it does on those that it starts.
fn with_denied(call: libc::c_long, body: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            deny_syscall(call, libc::EPERM);
            body();
        });
    });
}

#[test]
fn io_uring_is_the_default_and_threads_can_be_chosen() {
    let threads = IoBackend::Threads;
    assert_eq!(backend_of(Some(threads)).unwrap(), threads);
    if has_io_uring() {
        assert_eq!(backend_of(None).unwrap(), IoBackend::Uring);
    }
}

#[test]
fn a_refusal_of_any_call_of_io_uring_causes_the_fallback() {
    for (call, name) in [
        (libc::SYS_io_uring_setup, "io_uring_setup failed"),
        (libc::SYS_io_uring_enter, "io_uring_enter failed"),
        (libc::SYS_io_uring_register, "io_uring_register failed"),
    ] {
        // The later calls are only made if the first one succeeds.
        if call != libc::SYS_io_uring_setup && !has_io_uring() {
            return;
        }
        with_denied(call, || {
            assert_refused(name);
            let is_warning = |check: &crate::Check| matches!(&check.outcome, Outcome::Warning { detail } if detail.contains(name));
            assert!(crate::preflight(None).iter().any(is_warning));
            let required = crate::preflight(Some(IoBackend::Uring));
            assert!(!required.iter().all(crate::Check::is_ok), "{required:?}");
        });
    }
}

/// A limit on locked memory can admit the probe's ring but not those of all shards. Here, a core
/// cannot be looked up, which only glommio needs to do.
#[test]
fn a_failure_after_the_probe_causes_the_fallback() {
    if !has_io_uring() {
        return;
    }

    let options = LaunchOptions {
        cpus: crate::allowed_cpus().unwrap(),
        pinning: crate::Pinning::Pinned,
        ..LaunchOptions::default()
    };
    with_denied(libc::SYS_openat, || {
        let main = |_: Mesh<(), ()>| async {
            assert_eq!(crate::io_backend(), Some(IoBackend::Threads));
        };
        crate::launch(&options, main).unwrap();
    });
}

#[test]
fn a_low_limit_on_locked_memory_causes_the_fallback() {
    if !has_io_uring() {
        return;
    }

    if !is_child() {
        let name = "uring::tests::fallback::a_low_limit_on_locked_memory_causes_the_fallback";
        let output = in_child(name, |_| ());
        assert!(output.status.success(), "{output:?}");
        return;
    }
    let limit = libc::rlimit {
        rlim_cur: 64 * 1024,
        rlim_max: 64 * 1024,
    };
    // SAFETY: `limit` is valid for reads during the call.
    #[expect(unsafe_code, reason = "std has no setrlimit")]
    let result = unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &raw const limit) };
    assert_eq!(result, 0);
    assert_refused("locked memory");
}

#[test]
fn blocked_disk_threads_of_one_directory_delay_nothing_else() {
    on_backend(IoBackend::Threads, |dir| async move {
        let [hung, healthy] = ["hung", "healthy"].map(|name| dir.join(name));
        for directory in [&hung, &healthy] {
            crate::isolate_directory(directory);
            crate::create_dir_all(directory).await.unwrap();
        }
        let file = write_pattern(&hung.join("file"), 4096).await;
        let releases = block_disk_threads(&hung, |pools| pools.writes);
        let mut write = Box::pin(file.write_at_synced(AlignedBuffer::zeroed(4096), 0));
        let others = async {
            let file = write_pattern(&healthy.join("file"), 8192).await;
            file.sync_data().await.unwrap();
            crate::sync_dir(&hung).await.unwrap();
            crate::offload(|| ()).await;
        };
        let others = crate::timeout(DEADLINE, Box::pin(others));
        let first = crate::race(&mut write, others).await;
        assert!(matches!(first, Either::Right(Ok(()))));
        drop(releases);
        write.await.unwrap();
    });
}

#[test]
fn blocked_reads_delay_no_write_in_their_directory() {
    on_backend(IoBackend::Threads, |dir| async move {
        crate::isolate_directory(&dir);
        let file = write_pattern(&dir.join("read"), 4096).await;
        let releases = block_disk_threads(&dir, |pools| pools.reads);
        let mut read = Box::pin(file.read_at(0, 4096));
        let write = async {
            let file = write_pattern(&dir.join("written"), 8192).await;
            file.sync_data().await.unwrap();
        };
        let write = crate::timeout(DEADLINE, Box::pin(write));
        let first = crate::race(&mut read, write).await;
        assert!(matches!(first, Either::Right(Ok(()))));
        drop(releases);
        assert_eq!(*read.await.unwrap(), pattern(0, 4096));
    });
}

/// Occupies all threads of one of a directory's pools, as a hung disk would, until the result is
/// dropped.
fn block_disk_threads(directory: &Path, choose: fn(Pools) -> Arc<Pool>) -> Vec<mpsc::Sender<()>> {
    let pool = context::with(|context| match &context.disk.driver {
        Driver::Threads(threads) => choose(threads.pools_of(Some(directory))),
        Driver::Ring(_) => panic!("the shard has no disk threads"),
    });
    let block = |_| {
        let (release, released) = mpsc::channel();
        pool.run_detached(move || while released.recv().is_ok() {});
        release
    };
    (0..disk_threads::THREADS_MAX).map(block).collect()
}

#[test]
fn without_epoll_pwait2_timers_and_events_still_wake_the_shard() {
    with_denied(libc::SYS_epoll_pwait2, || {
        on_shard("no_pwait2", |dir| async move {
            let (began, nap) = (crate::now(), Duration::from_micros(300));
            crate::sleep(nap).await;
            assert!(crate::now().since(began) >= nap);
            // With only the watchdog's wake-ups, these would outlast the deadline.
            let file = write_pattern(&dir.join("file"), 4096).await;
            for _ in 0..300 {
                file.read_at(0, 4096).await.unwrap();
                crate::sleep(nap).await;
            }
            assert!(crate::now().since(began) < DEADLINE);
        });
    });
}

#[test]
fn without_the_kernels_byte_counters_a_connection_still_shows_progress() {
    on_shard("no_tcp_info", |_| async move {
        let listener = crate::Listener::bind(any_port()).unwrap();
        let connection = crate::connect(listener.local_addr()).await.unwrap();
        let traffic = connection.traffic();
        let mut client = connection.split();
        let accepted = listener.accept().await.unwrap();
        let mut server = accepted.into_connection().unwrap().split();
        deny_syscall(libc::SYS_getsockopt, libc::EPERM);
        assert_eq!(traffic.now(), Transferred::default());
        for (writer, len) in [(&mut client.1, 3), (&mut server.1, 5)] {
            writer.queue(Chunk::Memory(vec![0; len].into()));
            writer.flush().await.unwrap();
        }
        client.0.bytes().await.unwrap();
        let counts = traffic.now();
        assert_eq!((counts.acknowledged, counts.received), (3, 5));
    });
}

#[test]
fn a_file_system_without_direct_io_is_opened_buffered() {
    let mut options = std::fs::OpenOptions::new();
    let opened = open_direct(options.read(true), 0, Path::new("/proc/self/stat"));
    let (file, direct_io) = opened.unwrap();
    assert_eq!(direct_io, DirectIo::Refused);
    assert_eq!(sys::read(file.as_fd(), &mut [0]).unwrap(), 1);
}

#[test]
fn without_fallocate_an_allocation_takes_its_space_and_keeps_the_content() {
    with_denied(libc::SYS_fallocate, || {
        on_backend(IoBackend::Threads, |dir| async move {
            let path = dir.join("file");
            let file = write_pattern(&path, 8192).await;
            file.set_len(1 << 20).await.unwrap();
            assert!(!file.try_allocate(0, 3 << 20).await.unwrap());
            file.allocate(0, 3 << 20).await.unwrap();
            file.sync_data().await.unwrap();
            let blocks = std::os::unix::fs::MetadataExt::blocks(&path.metadata().unwrap());
            assert!(blocks * 512 >= 3 << 20, "{blocks}");
            let mut expected = pattern(0, 8192);
            expected.resize(3 << 20, 0);
            assert!(*file.read_at(0, 4 << 20).await.unwrap() == *expected);
        });
    });
}

#[test]
fn no_ring_has_pinned_buffers() {
    if !has_io_uring() {
        return;
    }

    alone(|| {
        on_backend(IoBackend::Uring, |_| async {
            let rings = disk_ring::ring_descriptors();
            assert_eq!(rings.len(), 4);
            for ring in rings {
                let error = sys::unregister_buffers(ring).unwrap_err();
                assert_eq!(error.raw_os_error(), Some(libc::ENXIO));
            }
        });
    });
}
