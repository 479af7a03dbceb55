//! Uploads, commits, and what they allow a replica to delete.

use std::time::Duration;

use tier::{Head, Key, LocalLog, Pending, Refusal, Tier, TierId, UploadLimits};
use types::ByteCount;

use crate::support::{Partition, epoch, offset};

fn log(start: i64, end: i64, last_epoch: i32) -> LocalLog {
    LocalLog {
        start: offset(start),
        end: offset(end),
        epoch: Some(epoch(last_epoch)),
        crc: None,
        may_differ: true,
    }
}

#[test]
fn the_first_commit_takes_the_start_of_the_leaders_log() {
    let tier = Tier::new(TierId(1));
    assert!(!tier.may_upload(offset(0)) && !tier.has_gap(offset(50)));
    assert_eq!(tier.evictable_below(&log(50, 90, 2), offset(90)), offset(0));
    let commit = tier.start_commit(offset(20), offset(50), epoch(2)).unwrap();
    let tier = tier.after(&commit, Some(epoch(2))).unwrap();
    assert_eq!((tier.start, tier.end()), (Some(offset(50)), offset(50)));
    assert!(tier.may_upload(offset(50)));
    // From now on, a higher local start is a gap.
    assert_eq!(tier.start_commit(offset(0), offset(60), epoch(2)), None);
    assert!(tier.has_gap(offset(60)) && !tier.may_upload(offset(60)));
}

#[test]
pub(crate) fn a_deposed_leader_cannot_commit() {
    let mut partition = Partition::with_objects(1);
    let commit = partition.upload(10).commit;
    for leads in [None, Some(epoch(3))] {
        let refused = partition.tier.after(&commit, leads);
        assert_eq!(refused, Err(Refusal::NotLeader));
    }
}

#[test]
pub(crate) fn only_a_child_of_the_head_is_committed() {
    let mut partition = Partition::with_objects(1);
    let (late, leads) = (partition.upload(20), Some(partition.epoch));
    partition.append(10);
    let refused = partition.tier.after(&late.commit, leads);
    assert_eq!(refused, Err(Refusal::Outdated));
    let next = partition.upload(10);
    let (sequence, end, epoch) = (next.key.sequence + 1, offset(19), epoch(1));
    for key in [
        Key {
            sequence,
            ..next.key
        },
        Key { end, ..next.key },
        Key { epoch, ..next.key },
    ] {
        let mut commit = next.commit;
        commit.head = commit.head.map(|head| Head { key, ..head });
        assert_eq!(partition.tier.after(&commit, leads), Err(Refusal::Invalid));
    }
}

#[test]
pub(crate) fn a_log_matches_if_it_has_the_last_tiered_batch() {
    let mut partition = Partition::with_objects(2);
    partition.append(0);
    let tier = partition.tier;
    assert!(tier.matches(&log(0, 20, 2)) && tier.matches(&log(20, 20, 1)));
    assert!(!tier.matches(&log(0, 19, 2)) && !tier.matches(&log(19, 30, 1)));
    for (crc, is_same) in [(Some(99), true), (Some(98), false), (Some(0), true)] {
        let restored = LocalLog {
            crc,
            ..log(0, 20, 2)
        };
        assert_eq!(tier.matches(&restored), is_same);
    }
    let (mut compacted, mut original) = (tier, log(0, 20, 2));
    let last_batch = compacted.head.as_mut().unwrap().last_batch.as_mut();
    (last_batch.unwrap().crc, original.crc) = (0, Some(98));
    assert!(compacted.matches(&original) && !compacted.matches(&log(0, 20, 1)));
    partition.delete_below(25);
    assert!(partition.tier.matches(&log(0, 25, 1)) && !partition.tier.matches(&log(0, 24, 2)));
}

#[test]
pub(crate) fn a_replica_deletes_only_committed_records_that_the_tier_has() {
    let mut partition = Partition::with_objects(2);
    partition.delete_below(5);
    let limit = |log: LocalLog, committed| partition.tier.evictable_below(&log, offset(committed));
    assert_eq!(limit(log(0, 30, 2), 30), offset(20));
    assert_eq!(limit(log(0, 30, 2), 12), offset(12));
    assert_eq!(limit(log(0, 30, 1), 30), offset(5));
    assert_eq!(limit(log(0, 30, 1), 3), offset(3));
    let mut behind = log(0, 15, 2);
    assert_eq!(limit(behind, 12), offset(5));
    behind.may_differ = false;
    assert_eq!(limit(behind, 12), offset(12));
}

#[test]
fn a_small_upload_needs_a_reason_and_waits_for_the_interval() {
    let limits = UploadLimits {
        size: ByteCount(100),
        age_max: Duration::from_secs(50),
        interval: Duration::from_secs(10),
    };
    for (size, age, is_awaited, since_upload, is_due) in [
        (100, 0, false, 0, true),
        (99, 49, false, 49, false),
        (1, 50, false, 10, true),
        (1, 0, true, 10, true),
        (99, 50, true, 9, false),
        (0, 50, true, 50, false),
    ] {
        let pending = Pending {
            size: ByteCount(size),
            age: Duration::from_secs(age),
            is_awaited,
            since_upload: Duration::from_secs(since_upload),
        };
        assert_eq!(pending.is_due(&limits), is_due, "{pending:?}");
    }
}
