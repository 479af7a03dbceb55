//! The topics of the workload.

/// Keeps every record. Each transaction writes to it, which reveals the transaction's outcome.
pub(super) const PLAIN: &str = "copies";

pub(super) const COMPACTED: &str = "latest-copies";

/// Loses records to retention and DeleteRecords.
pub(super) const PURGED: &str = "purged-copies";

/// Is deleted and created again.
pub(super) const RECREATED: &str = "recreated-copies";

/// Has a single replica, so it is offline while that node is down.
pub(super) const UNREPLICATED: &str = "unreplicated-copies";

/// The input of the group, which has no records.
pub(super) const SHARED: &str = "shared";

pub(in crate::node) const TOPICS: [&str; 6] =
    [PLAIN, COMPACTED, PURGED, RECREATED, UNREPLICATED, SHARED];

pub(super) type Partition = (&'static str, i32);

pub(super) fn partition_count(topic: &str) -> i32 {
    match topic {
        PLAIN | PURGED => 2,
        SHARED => 3,
        _ => 1,
    }
}

pub(super) fn partitions(topic: &'static str) -> impl Iterator<Item = Partition> {
    (0..partition_count(topic)).map(move |index| (topic, index))
}

/// Returns whether a topic can lose the batches of a transaction that is still open.
pub(super) fn loses_batches(topic: &str) -> bool {
    matches!(topic, PURGED | RECREATED)
}
