//! Tests for the counters of a controller whose metadata may have been rolled back.

use controller::image::{DirectoryId, FIRST_LEADER_EPOCH_MAX};
use controller::request::{
    ConfigAlteration, ConfigChanges, ConfigResource, Mode, Registration, Standalone,
};
use controller::{Request, snapshot};
use types::mirror::COPIED_PRODUCER_BIT;
use types::{Incarnation, LeaderEpoch, TimestampMs};

use crate::support::{Harness, NODE, registration, topic};

/// 2026-01-01T00:00:00Z, from which epochs count.
const ORIGIN_MS: i64 = 1_767_225_600_000;

fn skip_producer_ids(harness: &mut Harness, random: u64) -> i64 {
    let before = harness.image().next_producer_id().0;
    let request = Request::SkipProducerIds { node: NODE, random };
    harness.commit(&request).unwrap();
    harness.image().next_producer_id().0 - before
}

/// Restarts a standalone node at a time, and returns the leader epoch of its partition.
fn restart(harness: &mut Harness, seconds: i64, epochs_above: Option<i32>) -> i32 {
    let current = harness.image().broker(NODE).unwrap();
    let mut registration = Registration {
        replaces: Some(current.epoch),
        standalone: Some(Standalone {
            random: 5,
            epochs_above: epochs_above.and_then(LeaderEpoch::new),
        }),
        ..registration(1)
    };
    registration.run.generation = current.run.generation + 1;
    let now = TimestampMs(ORIGIN_MS + seconds * 1_000);
    let request = Request::RegisterBroker(registration);
    for record in harness.controller.decide(now, &request).unwrap().records {
        harness.controller.apply(&record).unwrap();
    }
    let partition = &harness.image().topic_named("a").unwrap().partitions[0];
    assert_eq!(partition.leader, Some(NODE));
    partition.leader_epoch.get()
}

fn with_topic() -> Harness {
    let mut harness = Harness::new();
    harness.create(topic(1, "a")).unwrap();
    harness
}

#[test]
fn a_skip_of_producer_ids_is_as_long_as_its_random_number_says() {
    let (least, most) = (1 << 24, 1 << 38);
    for random in [0, 1, 1 << 33, most - least] {
        let skipped = skip_producer_ids(&mut Harness::new(), random);
        assert_eq!(skipped.cast_unsigned(), least + random);
    }
}

#[test]
fn skips_never_reach_the_producer_ids_of_a_mirror() {
    let mut harness = Harness::new();
    let mut skipped = 0;
    // Each of these numbers is close to the longest skip that is allowed.
    for _ in 0..2_000 {
        let remaining = COPIED_PRODUCER_BIT - harness.image().next_producer_id().0;
        skipped = skip_producer_ids(
            &mut harness,
            ((remaining >> 14) - (1 << 24)).cast_unsigned(),
        );
        assert_eq!(skipped, remaining >> 14);
        harness.log.clear();
    }
    assert!(((1 << 37)..(1 << 38)).contains(&skipped));
}

#[test]
fn a_standalone_node_takes_its_leader_epochs_from_the_clock() {
    let mut harness = with_topic();
    let backup = harness.image().clone();
    assert_eq!(restart(&mut harness, 1_000, Some(0)), 2_000);
    assert_eq!(restart(&mut harness, 1_000, Some(0)), 2_002);
    harness.controller.restore(backup);
    assert_eq!(restart(&mut harness, 1_002, Some(0)), 2_004);
}

#[test]
fn a_standalone_node_passes_the_epochs_in_its_logs_whatever_its_clock_says() {
    let mut harness = with_topic();
    assert_eq!(restart(&mut harness, -5, Some(9_000)), 9_002);
    let late = restart(&mut harness, 1 << 40, Some(0));
    assert_eq!(late, FIRST_LEADER_EPOCH_MAX.get() - (1 << 24));
    assert_eq!(restart(&mut harness, 0, Some(0)), late + 2);
}

#[test]
fn epochs_that_are_ahead_of_the_clock_still_advance_with_it() {
    let mut harness = with_topic();
    assert_eq!(restart(&mut harness, 10, Some(70_000)), 70_002);
    let backup = harness.image().clone();
    assert_eq!(restart(&mut harness, 20, Some(0)), 70_022);
    harness.controller.restore(backup);
    assert_eq!(restart(&mut harness, 30, Some(0)), 70_042);
}

#[test]
fn a_standalone_node_on_a_full_disk_skips_only_incarnations() {
    let mut harness = with_topic();
    let before = harness.image().next_incarnation().0;
    assert_eq!(restart(&mut harness, 1_000, None), 0);
    assert_eq!(harness.image().next_incarnation().0, before + (1 << 24) + 5);
}

#[test]
fn the_metadata_does_not_grow_with_the_number_of_restarts() {
    let mut harness = with_topic();
    restart(&mut harness, 1, Some(0));
    let size = snapshot::encode(harness.image()).len();
    for seconds in 2..50 {
        restart(&mut harness, seconds, Some(0));
    }
    assert_eq!(snapshot::encode(harness.image()).len(), size);
}

#[test]
fn a_standalone_node_skips_incarnations_beyond_its_newest_log() {
    let mut harness = with_topic();
    let standalone = Standalone {
        random: 5,
        epochs_above: None,
    };
    let registration = Registration {
        standalone: Some(standalone),
        newest_log: Some(Incarnation(1 << 40)),
        ..registration(1)
    };
    harness.register(registration).unwrap();
    let next = harness.image().next_incarnation().0;
    assert_eq!(next, (1 << 40) + 1 + (1 << 24) + 5);
}

#[test]
fn a_standalone_node_registers_with_data_that_is_older_than_its_metadata() {
    let standalone = Standalone {
        random: 5,
        epochs_above: None,
    };
    // It starts alone again, or as the first node of a cluster.
    for (standalone, directories) in [
        (Some(standalone), vec![]),
        (None, vec![DirectoryId([7; 16])]),
    ] {
        let mut harness = with_topic();
        restart(&mut harness, 1, None);
        let current = harness.image().broker(NODE).unwrap();
        let mut older = Registration {
            replaces: Some(current.epoch),
            standalone,
            directories,
            ..registration(1)
        };
        older.run.generation = current.run.generation - 1;
        let run = older.run;
        harness.commit(&Request::RegisterBroker(older)).unwrap();
        assert_eq!(harness.image().broker(NODE).unwrap().run, run);
    }
}

#[test]
fn a_sole_replica_that_is_a_copy_leads_in_an_unclean_epoch() {
    for is_copy in [false, true] {
        let mut harness = with_topic();
        let mut registration = Registration {
            replaces: Some(harness.image().broker(NODE).unwrap().epoch),
            is_copy,
            ..registration(1)
        };
        registration.run.generation = 2;
        (harness.commit(&Request::RegisterBroker(registration))).unwrap();
        let partition = &harness.image().topic_named("a").unwrap().partitions[0];
        assert_eq!(partition.leader, Some(NODE));
        assert_eq!(partition.leader_epoch.get(), i32::from(is_copy));
        let unclean_epoch = is_copy.then_some(partition.leader_epoch);
        assert_eq!(partition.unclean_epoch, unclean_epoch);
        // One node of a cluster does not fence its transactions.
        assert_eq!(harness.image().last_restore(), None);
    }
}

#[test]
fn a_restore_of_the_cluster_outlasts_a_replacement_of_all_configs() {
    let mut harness = with_topic();
    harness.commit(&Request::SkipCounters).unwrap();
    assert_eq!(harness.image().last_restore(), None);
    harness.commit(&Request::SkipAfterRestore).unwrap();
    let resources = vec![ConfigAlteration {
        resource: ConfigResource::AllBrokers,
        change: ConfigChanges::Replace(Vec::new()),
    }];
    let mode = Mode::Commit;
    (harness.commit(&Request::AlterConfigs { resources, mode })).unwrap();
    let restore = harness.image().last_restore().unwrap();
    assert_eq!(restore.next_producer_id, harness.image().next_producer_id());
}
