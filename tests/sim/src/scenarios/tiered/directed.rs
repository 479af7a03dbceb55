//! Histories of a tiered partition with several faults, which random runs hardly ever reach.

mod markers;

use std::path::Path;
use std::time::Duration;

use types::{ByteCount, NodeId};

use super::fixture::{Fixture, VALUE};
use super::operator::ENABLE;
use crate::harness::bucket::Outage;
use crate::harness::driver::Driver;
use crate::outcome::TierEvent;

const SOLE: NodeId = NodeId(1);

const TIERED: [(&str, &str); 3] = [
    (ENABLE, "true"),
    ("remote.log.delete.on.disable", "true"),
    ("min.insync.replicas", "1"),
];

const LOCAL_RETENTION: &str = "local.retention.ms";

fn tiered(nodes: i32) -> Fixture {
    let mut run = Fixture::start(nodes);
    run.create(1, &TIERED);
    run
}

/// Writes until a record is refused several times in a row.
fn fill(run: &mut Fixture) {
    let is_refused = |_| {
        (0..5).all(|_| {
            let is_refused = run.send(0, 0, Some(VALUE)).is_none();
            run.pass(is_refused.into());
            is_refused
        })
    };
    assert!((0..1_000).any(is_refused));
}

#[test]
fn full_replicas_keep_their_leader_and_recover_with_the_store() {
    let mut run = tiered(3);
    run.set("min.insync.replicas", "2");
    run.write(100);
    run.fail_store();
    for node in run.pair() {
        run.shrink_disk(node);
    }
    fill(&mut run);
    let epoch = run.state().leader_epoch;
    run.pass(5);
    assert_eq!(run.state().leader_epoch, epoch);
    run.bucket.outage.take();
    run.write(50);
}

#[test]
fn full_replicas_recover_with_the_store_although_a_transaction_is_open() {
    let mut run = tiered(3);
    run.set("min.insync.replicas", "2");
    run.begin_transaction();
    run.write(4);
    run.end_transaction(true);
    run.fail_store();
    for node in run.pair() {
        run.leave_free(node, ByteCount::mib(6));
    }
    for _ in 0..10 {
        run.pass(1);
        run.write(20);
    }
    run.begin_transaction();
    fill(&mut run);
    run.bucket.outage.take();
    run.transaction = None;
    run.write(50);
}

#[test]
fn a_transaction_that_fills_the_disks_is_aborted_so_that_retention_frees_them() {
    for nodes in [1, 3] {
        let mut run = Fixture::start(nodes);
        run.create(
            1,
            &[("min.insync.replicas", if nodes == 1 { "1" } else { "2" })],
        );
        run.begin_transaction();
        run.write(100);
        for node in run.cluster.ids() {
            run.shrink_disk(node);
        }
        fill(&mut run);
        run.end_transaction(false);
        run.set("retention.ms", "1");
        run.write(10);
    }
}

#[test]
fn a_full_node_restarts_with_other_shards_and_frees_its_disk() {
    let mut run = Fixture::start(1);
    run.create(1, &[]);
    run.write(250);
    run.shrink_disk(SOLE);
    fill(&mut run);
    let end = run.replica(SOLE).log().positions().durable;
    for shards in [&[16], &[3], &[1]] {
        run.pass(1);
        run.leave_free(SOLE, ByteCount::ZERO);
        run.kill(SOLE);
        run.cluster.shard_counts = shards;
        run.cluster.start(SOLE);
        run.cluster.node(SOLE).wait_ready().unwrap();
        assert_eq!(run.replica(SOLE).log().positions().end, end);
    }
    run.set("retention.ms", "1");
    run.write(10);
}

#[test]
fn a_leader_uploads_what_a_full_follower_waits_for() {
    let mut run = tiered(3);
    let [leader, follower] = run.pair();
    run.set("min.insync.replicas", "2");
    run.write(100);
    run.shrink_disk(follower);
    run.write(250);
    assert!(run.local_start(follower) > 0);
    assert_eq!(run.local_start(leader), 0);
}

#[test]
fn a_shard_that_does_not_write_frees_a_full_disk() {
    let mut run = Fixture::start(1);
    run.create(2, &TIERED);
    assert!(
        run.cluster
            .shards()
            .iter()
            .all(|it| it.partitions().len() == 1)
    );
    run.write(100);
    run.set("segment.ms", "1");
    run.pass(1);
    run.write(4);
    run.eventually(|it| it.tier().end().get() == 102);
    // This keeps the other partition from freeing the disk.
    run.set("remote.log.copy.disable", "true");
    run.shrink_disk(SOLE);
    assert!((0..1_000).any(|_| run.send(1, 0, Some(VALUE)).is_none()));
    run.eventually(|it| it.local_start(SOLE) >= 100);
}

#[test]
fn local_retention_keeps_the_records_of_a_lost_object_until_it_is_restored() {
    for position in 0..3 {
        let mut run = tiered(1);
        run.write(10);
        run.eventually(|it| it.tier().end().get() == 9);
        let name = run.objects().remove(position);
        let object = run.bucket.objects.borrow_mut().remove(&name).unwrap();
        run.set(LOCAL_RETENTION, "1");
        run.eventually(|it| it.reports(SOLE, &format!("{name} is missing")));
        run.pass(2);
        assert_eq!(run.local_start(SOLE), 0);
        run.bucket.objects.borrow_mut().insert(name, object);
        run.eventually(|it| it.local_start(SOLE) == 10 && it.fault(SOLE).is_none());
    }
}

#[test]
fn a_full_disk_keeps_the_records_of_an_unreadable_object() {
    let mut run = tiered(1);
    run.write(100);
    run.eventually(|it| it.tier().end().get() == 99);
    let first = run.objects().remove(0);
    run.bucket
        .unreadable
        .replace(Some((first, Duration::from_millis(1))));
    run.shrink_disk(SOLE);
    fill(&mut run);
    run.pass(20);
    assert_eq!(run.local_start(SOLE), 0);
    run.bucket.stalls_listings.set(true);
    run.pass(30);
    assert_eq!(run.local_start(SOLE), 0);
    run.bucket.stalls_listings.set(false);
    run.bucket.unreadable.take();
    run.write(10);
}

#[test]
fn a_full_disk_deletes_nothing_unchecked_during_an_outage_or_after_it() {
    for hangs in [false, true] {
        let mut run = tiered(1);
        run.write(100);
        run.eventually(|it| it.tier().end().get() == 99);
        run.bucket.outage.set(Some(Outage { node: None, hangs }));
        let name = run.objects().remove(0);
        let object = run.bucket.objects.borrow_mut().remove(&name).unwrap();
        run.shrink_disk(SOLE);
        fill(&mut run);
        run.pass(30);
        run.bucket.outage.take();
        run.pass(15);
        assert_eq!(run.local_start(SOLE), 0, "{hangs}");
        run.bucket.objects.borrow_mut().insert(name, object);
        run.write(10);
    }
}

#[test]
fn a_full_disk_does_not_take_a_deleted_bucket_for_an_outage() {
    let mut run = tiered(1);
    run.write(100);
    run.eventually(|it| it.tier().end().get() == 99);
    run.bucket.is_deleted.set(true);
    run.shrink_disk(SOLE);
    fill(&mut run);
    run.pass(30);
    assert_eq!(run.local_start(SOLE), 0);
    run.bucket.is_deleted.set(false);
    run.write(10);
}

#[test]
fn a_full_disk_pauses_the_renewals_of_the_claim_while_nothing_else_changes() {
    let mut run = tiered(1);
    run.set("remote.log.copy.disable", "true");
    run.write(100);
    run.shrink_disk(SOLE);
    fill(&mut run);
    run.pass(80);
    let paused = run.image();
    run.pass(10);
    assert_eq!(run.image().revision(), paused.revision());
    run.set("retention.ms", "-1");
    run.eventually(|it| it.image().claim() != paused.claim());
}

#[test]
fn local_retention_checks_an_object_again_after_a_long_wait_for_the_next() {
    let mut run = tiered(1);
    run.write(10);
    run.eventually(|it| it.tier().end().get() == 9);
    let names = run.objects();
    let second = run.bucket.objects.borrow_mut().remove(&names[1]).unwrap();
    run.set(LOCAL_RETENTION, "1");
    run.eventually(|it| it.reports(SOLE, &names[1]));
    run.bucket.objects.borrow_mut().remove(&names[0]);
    run.pass(310);
    run.bucket
        .objects
        .borrow_mut()
        .insert(names[1].clone(), second);
    run.pass(10);
    assert_eq!(run.local_start(SOLE), 0);
}

#[test]
fn tiered_records_with_old_timestamps_expire_by_their_append_also_after_a_move() {
    let mut run = tiered(3);
    run.age_ms = 30 * 86_400_000;
    run.set(LOCAL_RETENTION, "10000");
    run.set("retention.ms", "60000");
    run.write(4);
    let [first, second] = run.pair();
    run.pass(8);
    assert_eq!(run.local_start(first), 0);
    run.pass(12);
    assert_eq!(run.local_start(first), 4);
    run.move_off(first);
    run.kill(second);
    run.pass(30);
    assert_eq!(run.tier().start_or_zero().get(), 0);
    run.pass(15);
    assert_eq!(run.tier().start_or_zero().get(), 4);
}

#[test]
fn local_retention_keeps_its_progress_with_slow_downloads() {
    let mut run = tiered(1);
    run.write(100);
    run.eventually(|it| it.tier().end().get() == 99);
    run.bucket.get_delay.set(Some(Duration::from_secs(20)));
    run.set(LOCAL_RETENTION, "1");
    // The 33 objects take longer than a check counts.
    run.pass(800);
    assert!(run.local_start(SOLE) >= 99);
}

#[test]
fn local_retention_reports_an_object_that_hangs() {
    let mut run = tiered(1);
    run.write(10);
    run.eventually(|it| it.tier().end().get() == 9);
    let first = run.objects().remove(0);
    let hanging = (first.clone(), Duration::from_secs(10));
    run.bucket.unreadable.replace(Some(hanging));
    run.set(LOCAL_RETENTION, "1");
    run.pass(30);
    run.eventually(|it| it.reports(SOLE, &first));
    assert_eq!(run.local_start(SOLE), 0);
}

#[test]
fn a_node_that_starts_during_an_outage_reports_it() {
    let mut run = tiered(1);
    run.write(10);
    run.kill(SOLE);
    run.fail_store();
    run.heal();
    let is_reported = |run: &Fixture| {
        let shards = run.cluster.node(SOLE).shards().unwrap();
        let faults = run.simulation().block_on(async { shards[1].node_faults() });
        faults.iter().any(|it| it.reason.contains("have failed"))
    };
    run.pass(30);
    assert!(is_reported(&run));
    run.bucket.outage.take();
    run.pass(15);
    assert!(!is_reported(&run));
}

#[test]
fn a_moved_replica_frees_a_full_disk_for_the_copy_of_a_lost_object() {
    let mut run = tiered(3);
    let node = run.pair()[1];
    run.write(100);
    run.eventually(|it| it.tier().end().get() == 99);
    for name in run.objects().drain(..8) {
        run.bucket.objects.borrow_mut().remove(&name);
    }
    let name = run.replica(node).log().id().directory_name();
    let directory = Path::new("/data/logs").join(name);
    run.shrink_disk(node);
    run.write(15);
    run.move_off(node);
    run.eventually(|it| {
        let files = it.cluster.host(node).files();
        !files.iter().any(|it| it.0.starts_with(&directory))
    });
    assert!(records_set_aside(&run, node) >= 24);
}

#[test]
fn a_moved_replica_that_goes_offline_keeps_the_last_copy_of_a_lost_object() {
    move_failing_replica(false);
}

#[test]
fn a_replica_that_is_offline_at_its_move_keeps_the_last_copy_of_a_lost_object() {
    move_failing_replica(true);
}

#[test]
fn a_replica_that_learns_of_its_tier_with_its_move_keeps_the_last_copy_of_a_lost_object() {
    let mut run = Fixture::start(3);
    run.create(1, &TIERED[1..]);
    let node = run.pair()[1];
    run.write(31);
    run.simulation().pause(run.cluster.host(node));
    run.pass(10);
    run.set(ENABLE, "true");
    run.eventually(|it| it.tier().end().get() == 30);
    let name = run.objects().remove(1);
    run.bucket.objects.borrow_mut().remove(&name);
    run.move_off(node);
    run.simulation().resume(run.cluster.host(node));
    run.eventually(|it| records_set_aside(it, node) >= 3);
}

#[test]
fn a_small_replica_that_is_moved_after_a_crash_keeps_the_last_copy_of_a_lost_object() {
    let mut run = tiered(3);
    let node = run.pair()[1];
    run.write(4);
    run.eventually(|it| it.tier().end().get() == 3);
    run.pass(3);
    run.kill(node);
    let name = run.objects().remove(0);
    run.bucket.objects.borrow_mut().remove(&name);
    run.move_off(node);
    run.cluster.start(node);
    run.eventually(|it| records_set_aside(it, node) >= 3);
}

#[test]
fn a_moved_replica_is_reported_while_its_first_check_runs() {
    let mut run = tiered(3);
    let node = run.pair()[1];
    run.write(31);
    run.eventually(|it| it.tier().end().get() == 30);
    run.bucket.get_delay.set(Some(Duration::from_secs(8)));
    run.move_off(node);
    run.pass(1);
    assert!(
        run.node_faults(node)
            .contains("until its objects are checked")
    );
    run.bucket.get_delay.take();
    run.pass(30);
    assert_eq!(run.node_faults(node), "[]");
}

fn move_failing_replica(fails_first: bool) {
    use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation};

    let mut run = tiered(3);
    let node = run.pair()[1];
    run.write(31);
    run.eventually(|it| it.tier().end().get() == 30);
    let name = run.objects().remove(1);
    let object = run.bucket.objects.borrow_mut().remove(&name).unwrap();
    let replica = run.replica(node);
    let directory = Path::new("/data/logs").join(replica.log().id().directory_name());
    let has_log = |run: &Fixture| {
        let files = run.cluster.host(node).files();
        files.iter().any(|it| it.0.starts_with(&directory))
    };
    run.eventually(has_log);
    let failing = |path: &str| DiskFault {
        operation: Operation::Write,
        path_contains: path.to_owned(),
        after: 0,
        times: u64::MAX,
        error: DiskError::Io,
    };
    run.cluster.host(node).set_disk(DiskPlan {
        faults: vec![failing("removed"), failing("journal")],
        ..DiskPlan::default()
    });
    if fails_first {
        run.send(0, 0, Some(b"fails the journal"));
        run.eventually(|_| replica.log().check_online().is_err());
    }
    run.move_off(node);
    run.eventually(|_| replica.log().check_online().is_err());
    drop(replica);
    run.pass(10);
    assert!(has_log(&run));
    assert!(run.node_faults(node).contains("kept_log"));
    run.bucket.objects.borrow_mut().insert(name, object);
    run.pass(30);
    assert!(!run.node_faults(node).contains("kept_log"));
}

#[test]
fn a_follower_that_restarts_for_a_lost_marker_copies_the_records_of_a_lost_object() {
    let mut run = tiered(3);
    let [first, second] = run.pair();
    run.begin_transaction();
    run.write(1);
    run.kill(second);
    run.write(6);
    run.end_transaction(true);
    run.eventually(|it| it.tier().end().get() == 6);
    let lost = run.objects().remove(0);
    run.bucket.objects.borrow_mut().remove(&lost);
    run.replace(first, second);
    run.heal();
    // The object has three records, and one more was not tiered.
    assert_eq!(records_set_aside(&run, first), 4);
}

#[test]
fn a_replica_that_has_fallen_behind_copies_the_records_of_a_lost_object() {
    for is_elected in [false, true] {
        let mut run = tiered(3);
        let [first, second] = run.pair();
        run.write(6);
        run.kill(second);
        run.eventually(|it| it.state().isr().count() == 1);
        run.write(4);
        run.eventually(|it| it.tier().end().get() == 9);
        run.set(LOCAL_RETENTION, "1");
        run.eventually(|it| it.local_start(first) == 10);
        let lost = run.objects().remove(0);
        run.bucket.objects.borrow_mut().remove(&lost);
        if is_elected {
            run.replace(first, second);
        } else {
            run.heal();
        }
        assert_eq!(run.write(1), 10);
        assert_eq!(records_set_aside(&run, second), 3, "{is_elected}");
    }
}

#[test]
fn a_move_waits_for_the_store_and_copies_only_the_records_of_a_lost_object() {
    for (position, is_lost) in [(0, true), (1, true), (0, false)] {
        let mut run = tiered(3);
        let node = run.pair()[position];
        run.write(31);
        run.eventually(|it| it.tier().end().get() == 30);
        if is_lost {
            let name = run.objects().remove(1);
            run.bucket.objects.borrow_mut().remove(&name);
        }
        let name = run.replica(node).log().id().directory_name();
        let directory = Path::new("/data/logs").join(name);
        let has_log = |run: &Fixture| {
            let files = run.cluster.host(node).files();
            files.iter().any(|it| it.0.starts_with(&directory))
        };
        run.bucket.outage.set(Some(Outage {
            node: Some(node),
            hangs: true,
        }));
        run.move_off(node);
        assert_eq!(run.write(1), 31);
        run.pass(2);
        assert!(has_log(&run));
        run.bucket.outage.take();
        run.eventually(|it| !has_log(it));
        assert_eq!(records_set_aside(&run, node), if is_lost { 3 } else { 0 });
    }
}

#[test]
fn a_moved_replica_is_checked_after_a_restart() {
    for (is_down, is_lost) in [(true, true), (false, true), (false, false)] {
        let mut run = tiered(3);
        let node = run.pair()[1];
        run.write(31);
        run.eventually(|it| it.tier().end().get() == 30);
        if is_lost {
            let name = run.objects().remove(1);
            run.bucket.objects.borrow_mut().remove(&name);
        }
        let name = run.replica(node).log().id().directory_name();
        let directory = Path::new("/data/logs").join(name);
        let has_log = |run: &Fixture| {
            let files = run.cluster.host(node).files();
            files.iter().any(|it| it.0.starts_with(&directory))
        };
        run.eventually(has_log);
        run.bucket.outage.set(Some(Outage {
            node: Some(node),
            hangs: true,
        }));
        if is_down {
            run.kill(node);
            run.move_off(node);
        } else {
            run.move_off(node);
            run.pass(2);
            run.kill(node);
        }
        run.bucket.outage.take();
        run.heal();
        run.eventually(|it| !has_log(it));
        assert_eq!(records_set_aside(&run, node), if is_lost { 3 } else { 0 });
    }
}

fn records_set_aside(run: &Fixture, node: NodeId) -> u64 {
    let files = run.cluster.host(node).files().into_iter();
    let copies = files.filter(|it| it.0.starts_with("/data/removed"));
    copies.map(|it| it.1).sum::<u64>() / ByteCount::of(VALUE).0
}

#[test]
fn an_upload_reports_the_lost_head_that_it_passes() {
    let mut run = tiered(1);
    run.write(7);
    run.eventually(|it| it.tier().end().get() == 6);
    run.kill(SOLE);
    let head = run.objects().pop().unwrap();
    run.bucket.objects.borrow_mut().remove(&head);
    run.heal();
    run.write(3);
    run.eventually(|it| it.tier().end().get() == 9 && it.reports(SOLE, &head));
}

#[test]
fn an_unreadable_head_is_reported_and_stops_no_other_read_and_no_upload() {
    let mut run = tiered(1);
    run.write(7);
    run.set(LOCAL_RETENTION, "1");
    run.eventually(|it| it.local_start(SOLE) == 7);
    run.kill(SOLE);
    let head = run.objects().pop().unwrap();
    run.bucket
        .unreadable
        .replace(Some((head.clone(), Duration::from_millis(1))));
    run.heal();
    assert!(run.shows(SOLE, 0));
    run.write(1);
    run.eventually(|it| it.local_start(SOLE) == 8 && it.reports(SOLE, &head));
    run.bucket.unreadable.take();
    run.eventually(|it| it.fault(SOLE).is_none());
}

#[test]
fn a_replica_starts_although_the_head_is_unreadable() {
    let mut run = tiered(3);
    let [first, second] = run.pair();
    fall_behind(&mut run);
    let head = run.objects().pop().unwrap();
    run.bucket
        .unreadable
        .replace(Some((head, Duration::from_millis(1))));
    run.replace(first, second);
    assert_eq!(run.write(1), 6);
}

#[test]
fn a_replica_starts_although_the_only_object_is_unreadable() {
    let mut run = tiered(3);
    let [first, second] = run.pair();
    run.write(1);
    run.kill(second);
    run.eventually(|it| it.state().isr().count() == 1);
    run.write(3);
    run.eventually(|it| it.tier().end().get() == 3);
    let head = run.objects().pop().unwrap();
    run.bucket
        .unreadable
        .replace(Some((head, Duration::from_millis(1))));
    run.replace(first, second);
    // Each download of the head waits for a backoff.
    run.pass(60);
    assert_eq!(run.write(1), 3);
}

#[test]
fn failing_uploads_are_reported_until_one_succeeds() {
    let mut run = tiered(1);
    run.write(4);
    run.eventually(|it| it.tier().end().get() == 3);
    run.fail_store();
    run.write(3);
    run.eventually(|it| it.reports(SOLE, "uploads keep failing"));
    run.bucket.outage.take();
    run.eventually(|it| it.fault(SOLE).is_none());
}

#[test]
fn a_new_leader_uploads_while_the_sweeps_of_other_partitions_hang() {
    let mut run = Fixture::start(1);
    run.create(2, &TIERED);
    run.write(7);
    for _ in 0..7 {
        run.send(1, 0, Some(VALUE)).unwrap();
    }
    run.eventually(|it| it.objects().len() == 4);
    run.kill(SOLE);
    let head = run.objects().remove(1);
    run.bucket
        .unreadable
        .replace(Some((head, Duration::from_secs(50))));
    run.cluster.shard_counts = &[1];
    run.heal();
    for _ in 0..3 {
        run.send(1, 0, Some(VALUE)).unwrap();
    }
    run.pass(10);
    assert_eq!(run.objects().len(), 5);
}

#[test]
fn a_tiered_value_gets_its_tombstone_although_the_next_leader_has_removed_both() {
    let mut run = Fixture::start(3);
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
    ];
    run.create(1, &configs);
    let [first, second] = run.pair();
    run.kill(second);
    run.configure_node(second, Some(Duration::from_millis(50)));
    run.heal();
    run.write(4);
    let tombstone = run.send(0, 0, None).unwrap();
    assert!((10..30).any(|key| {
        run.send(0, key, Some(b"later")).unwrap();
        run.pass(1);
        run.replica(second).log().tombstones_removed().get() > tombstone
    }));
    run.set("cleanup.policy", "delete");
    run.set(ENABLE, "true");
    run.eventually(|it| it.tier().end().get() == 3);
    run.replace(first, second);
    run.set(LOCAL_RETENTION, "1");
    run.eventually(|it| it.reports(second, "tombstones"));
    assert_eq!(run.local_start(second), 0);
    run.heal();
    for node in [first, second] {
        run.eventually(|it| it.local_start(node) > tombstone);
        assert!(run.shows(node, 0) && run.shows(node, tombstone));
    }
}

/// Stops the follower at offset 1, and tiers the leader's records up to offset 6.
fn fall_behind(run: &mut Fixture) {
    run.write(1);
    run.kill(run.pair()[1]);
    run.eventually(|it| it.state().isr().count() == 1);
    run.write(6);
    run.eventually(|it| it.tier().end().get() == 6);
}

#[test]
fn a_restart_for_a_former_tier_ends_before_the_next_one_begins() {
    let mut run = tiered(3);
    let [first, second] = run.pair();
    let restarts = |run: &Fixture| run.bucket.census.counts().0[TierEvent::Restart as usize];
    fall_behind(&mut run);
    // These elections make the short log suspect, and the outage keeps it from restarting.
    run.fail_store();
    run.replace(first, second);
    run.replace(second, first);
    run.bucket.outage.take();
    let removed = Path::new("/data/removed");
    run.cluster.host(second).hang_directory(removed);
    run.cluster.start(second);
    run.eventually(|it| restarts(it) == 1);
    run.pass(1);

    run.set(ENABLE, "false");
    run.set(ENABLE, "true");
    run.write(3);
    run.eventually(|it| it.tier().end().get() == 9);
    run.replace(first, second);
    run.pass(2);
    assert!(run.replica(second).is_held());
    assert_eq!(restarts(&run), 1);
    run.cluster.host(second).resume_directory(removed);
    assert_eq!(run.write(1), 9);
    run.pass(2);
    assert!(run.shows(second, 9));
}

#[test]
fn a_disabled_tier_deletes_no_record_that_is_written_afterwards() {
    let mut run = tiered(3);
    let [first, second] = run.pair();
    fall_behind(&mut run);
    run.trim(4);
    // The new leader's log ends below the log start offset, and it cannot restart.
    run.fail_store();
    run.replace(first, second);
    run.eventually(|it| it.reports(second, "cannot start"));
    run.set(ENABLE, "false");
    assert_eq!(run.write(1), 1);
    run.pass(2);
    assert!(run.shows(second, 1));
}
