//! The journal files that are kept for an offline log stop neither the other logs nor a start.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, this_node};
use runtime::testing::on_sim;
use storage::Error;
use types::{BLOCK_SIZE, ByteCount};

use crate::bad_disk::spoil;
use crate::damage::only_segment;
use crate::support::*;

/// Simulated time in which a store finishes its background work.
const SETTLING: Duration = Duration::from_secs(2);

/// Fills the whole ring with frames of log 0, which then fails on a disk with this much free space.
async fn with_failed_log(dir: &Path, free: ByteCount) -> Node {
    let node = Node::open(dir, 2).await;
    let log = node.log(0);
    let segment = only_segment(dir, 0);
    runtime::create_dir_all(&segment).await.unwrap();
    runtime::sleep(SETTLING).await;
    this_node().hang_directory(&segment);
    while runtime::timeout(SETTLING, append_durably(&log, &batch(1, 10, 0)))
        .await
        .is_ok()
    {}
    let space = runtime::disk_space(dir).await.unwrap();
    this_node().set_disk(DiskPlan {
        capacity: ByteCount(space.total.0 - space.free.0 + free.0),
        ..DiskPlan::default()
    });
    this_node().resume_directory(&segment);
    node
}

/// Returns whether the journal accepts more entries of log 1 than the whole ring has blocks.
async fn turns(node: &Node) -> bool {
    let log = node.log(1);
    for _ in 0..300 {
        let started = log.start_epoch(epoch(log.latest_epoch().get() + 1));
        let Ok(started) = runtime::timeout(SETTLING, started).await else {
            return false;
        };
        started.unwrap();
    }
    true
}

fn notes() -> usize {
    let files = this_node().files().into_iter();
    files
        .filter(|it| it.0.to_string_lossy().contains("/kept-"))
        .count()
}

/// Leaves the records of log 0 only in kept files, and returns their number.
async fn crash_with_kept_files(dir: &Path, free: ByteCount) -> usize {
    let node = with_failed_log(dir, free).await;
    assert!(turns(&node).await);
    assert_eq!(notes(), 4);
    let durable = node.log(0).positions().durable;
    node.kill();
    runtime::remove_dir_all(&only_segment(dir, 0))
        .await
        .unwrap();
    usize::try_from(durable.get()).unwrap()
}

async fn assert_starts_with(dir: &Path, batches: usize) {
    let node = Node::open(dir, 2).await;
    assert_eq!(read_all(&node.log(0)).await.len(), batches);
    assert_eq!(notes(), 0);
}

#[test]
fn a_hung_note_is_noticed() {
    on_sim("hung_note", |dir| async move {
        let node = with_failed_log(&dir, ByteCount::mib(8)).await;
        let hang = DiskError::Delay(Duration::from_mins(1));
        let fault = DiskFault {
            path_contains: "/kept-".to_owned(),
            ..DiskFault::once(Operation::Write, 0, hang)
        };
        this_node().set_disk(DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        });
        runtime::sleep(Duration::from_secs(10)).await;
        assert!(node.store.pending_write_age() > Duration::from_secs(5));
    });
}

#[test]
fn small_files_replace_the_kept_ones_on_a_full_disk() {
    on_sim("small_files", |dir| async move {
        let batches = crash_with_kept_files(&dir, ByteCount::kib(160)).await;
        assert_starts_with(&dir, batches).await;
    });
}

#[test]
fn deleting_the_offline_log_returns_its_files_to_the_ring() {
    on_sim("returned", |dir| async move {
        let node = with_failed_log(&dir, ByteCount::mib(8)).await;
        // Only one more journal file fits.
        let fault = |index| DiskFault {
            path_contains: format!("/journal-{index}"),
            times: u64::MAX,
            ..DiskFault::once(Operation::Resize, 0, DiskError::Full)
        };
        this_node().set_disk(DiskPlan {
            faults: (5..42).map(fault).collect(),
            ..DiskPlan::default()
        });
        assert!(!turns(&node).await);
        assert_eq!(notes(), 4);
        node.store.remove_log(log_id(0).incarnation).await.unwrap();
        runtime::sleep(SETTLING).await;
        assert_eq!(notes(), 0);
        assert!(turns(&node).await);
        node.close().await;
    });
}

#[test]
fn a_start_survives_a_bad_sector_in_each_note_and_a_brief_error_in_a_kept_file() {
    on_sim("brief_error", |dir| async move {
        let batches = crash_with_kept_files(&dir, ByteCount::mib(8)).await;
        spoil(&dir.join("data/shard-0/journal-0"), 5 * BLOCK_SIZE);
        let opened = Node::open_with(&dir, tiny_options(), 2, config()).await;
        assert!(matches!(opened, Err(Error::JournalDamaged { .. })));
        let pass = async {
            runtime::sleep(Duration::from_millis(240)).await;
            this_node().make_readable();
            for index in 0..4 {
                spoil(
                    &dir.join(format!("data/shard-0/kept-{index}")),
                    index * BLOCK_SIZE,
                );
            }
            std::future::pending::<()>().await;
        };
        runtime::race(Box::pin(assert_starts_with(&dir, batches)), pass).await;
    });
}

#[test]
fn a_note_without_an_intact_copy_is_damage_only_if_its_file_may_be_needed() {
    on_sim("lost_note", |dir| async move {
        let batches = crash_with_kept_files(&dir, ByteCount::mib(8)).await;
        let note = dir.join("data/shard-0/kept-0");
        this_node().make_unreadable(&note, 0..u64::MAX);
        let opened = Node::open_with(&dir, tiny_options(), 2, config()).await;
        assert!(matches!(opened, Err(Error::Damaged { path, .. }) if path == note));
        this_node().make_readable();
        Node::open(&dir, 2).await.kill();
        runtime::write_file_durably(&note, b"of an earlier run")
            .await
            .unwrap();
        assert_starts_with(&dir, batches).await;
    });
}
