//! Short ways to open a share-partition and to describe its input.

use std::time::Duration;

use share::{AcquireMode, Batch, Limits, Opened, SharePartition, Snapshot, Token, Want};
use types::{LeaderEpoch, Monotonic, Offset, OffsetRange};

pub(crate) const GAP: i8 = 0;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

pub(crate) const LIMITS: Limits = Limits {
    lock_duration: Duration::from_secs(30),
    delivery_limit: 5,
    locks_max: 2_000,
    may_renew: true,
    has_dead_letter_topic: false,
};

pub(crate) fn offset(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

pub(crate) fn range(start: i64, end: i64) -> OffsetRange {
    let (start, end) = (offset(start), offset(end));
    OffsetRange { start, end }
}

pub(crate) fn batch(start: i64, end: i64) -> Batch {
    Batch {
        offsets: range(start, end),
        size: 100,
        is_skipped: false,
    }
}

pub(crate) fn want(member: &str, mode: AcquireMode, records: u32) -> Want {
    Want {
        member: member.into(),
        mode,
        records,
        bytes: usize::MAX,
        is_empty: true,
    }
}

pub(crate) fn open(snapshot: Snapshot) -> SharePartition {
    let mut partition = SharePartition::new(LeaderEpoch::new(7).unwrap());
    partition.start_open(Some(Offset::ZERO)).unwrap();
    let token = Token(1);
    partition.opened(Monotonic::ZERO, &Opened { token, snapshot }, None);
    partition
}

/// Completes a Store, and returns its snapshot.
pub(crate) fn store(partition: &mut SharePartition, now: Monotonic) -> Snapshot {
    partition.barrier(now);
    let (_, store) = partition.start_store().unwrap();
    partition.stored();
    store.snapshot
}
