//! Tests of raising the descriptor limit, waiting for descriptors, and staying within the
//! documented counts.

use std::cell::Cell;
use std::fs;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::super::cold_limits;
use super::support::{in_child, is_child, on_shard, on_shards};
use crate::{FILE_DESCRIPTORS, File, Mesh, OpenMode, Queue, SHARD_DESCRIPTORS};

/// Sets the limit on open files. It is process-wide, so the test must run in its own process.
fn limit(soft: u64, hard: u64) {
    let limit = libc::rlimit {
        rlim_cur: soft,
        rlim_max: hard,
    };
    // SAFETY: `limit` is valid for reads during the call.
    #[expect(unsafe_code, reason = "std has no setrlimit")]
    let result = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) };
    assert_eq!(result, 0);
}

/// Opens files until descriptors run out.
fn take_all() -> Vec<fs::File> {
    std::iter::from_fn(|| fs::File::open("/dev/null").ok()).collect()
}

#[test]
fn launch_raises_the_soft_limit_to_the_hard_limit() {
    if !is_child() {
        let name = "uring::tests::descriptors::launch_raises_the_soft_limit_to_the_hard_limit";
        let output = in_child(name, |_| ());
        assert!(output.status.success(), "{output:?}");
        return;
    }
    limit(64, 300);
    on_shard("hard_limit", |_| async move {
        assert!(take_all().len() > 200);
    });
    assert_eq!(crate::raise_limits(), 300);
}

#[test]
fn open_waits_for_a_descriptor_and_reports_the_shortage() {
    if !is_child() {
        let name =
            "uring::tests::descriptors::open_waits_for_a_descriptor_and_reports_the_shortage";
        let output = in_child(name, |_| ());
        assert!(output.status.success(), "{output:?}");
        return;
    }
    limit(128, 128);
    on_shard("waiting", |dir| async move {
        // glommio inspects a device when it opens the first file on it, which needs descriptors.
        File::open(&dir.join("first"), OpenMode::Create)
            .await
            .unwrap();
        let shortages = Rc::new(Cell::new(0));
        let counted = Rc::clone(&shortages);
        let _listening = crate::spawn(Queue::Background, async move {
            loop {
                crate::descriptor_shortage().await;
                counted.set(counted.get() + 1);
            }
        });
        let mut held = take_all();
        let path = dir.join("file");
        let opening = crate::spawn(Queue::Latency, {
            let path = path.clone();
            async move { File::open(&path, OpenMode::CreateNew).await }
        });
        while shortages.get() < 2 {
            crate::sleep(Duration::from_millis(1)).await;
        }
        // Free descriptors one at a time, until there are just enough for the first open, which
        // creates the file.
        while !path.exists() {
            held.pop();
            crate::sleep(Duration::from_millis(60)).await;
        }
        held.clear();
        let file = opening.await.unwrap();

        held = take_all();
        let syncing = crate::timeout(Duration::from_millis(100), crate::sync_dir(&dir));
        assert!(syncing.await.is_err(), "the sync waits instead of failing");
        held.clear();
        crate::sync_dir(&dir).await.unwrap();
        let missing = crate::read_file(&dir.join("nothing"), types::ByteCount(1)).await;
        assert_eq!(missing.unwrap_err().kind(), std::io::ErrorKind::NotFound);
        file.close().await.unwrap();
    });
}

/// Descriptor budgets rely on these constants.
#[test]
fn shards_and_files_stay_within_their_descriptor_counts() {
    const SHARDS: usize = 3;
    static IS_COUNTED: AtomicBool = AtomicBool::new(false);
    if !is_child() {
        let name =
            "uring::tests::descriptors::shards_and_files_stay_within_their_descriptor_counts";
        let output = in_child(name, |_| ());
        assert!(output.status.success(), "{output:?}");
        return;
    }
    let count = || u64::try_from(fs::read_dir("/proc/self/fd").unwrap().count()).unwrap();
    let before = count();
    on_shards(SHARDS, move |mesh: Mesh<(), ()>| async move {
        if mesh.id().0 > 0 {
            // A shard that ends would close its descriptors while they are counted.
            while !IS_COUNTED.load(Ordering::Relaxed) {
                crate::sleep(Duration::from_millis(10)).await;
            }
            return;
        }
        crate::sleep(Duration::from_millis(100)).await;
        let used = count() - before;
        let allowed = (SHARD_DESCRIPTORS - cold_limits::FILES_MAX) * SHARDS as u64;
        assert!(used <= allowed, "{used} of {allowed}");

        let dir = tempfile::tempdir().unwrap();
        let before = count();
        let file = File::open(&dir.path().join("file"), OpenMode::Create)
            .await
            .unwrap();
        assert_eq!(count() - before, FILE_DESCRIPTORS);
        IS_COUNTED.store(true, Ordering::Relaxed);
        file.close().await.unwrap();
    })
    .unwrap();
}
