//! The topics of the workload.

/// Keeps every record. Each transaction writes to it, which reveals the transaction's outcome.
pub(crate) const PLAIN: &str = "copies";

pub(crate) const COMPACTED: &str = "latest-copies";

/// Loses records to retention and DeleteRecords.
pub(crate) const PURGED: &str = "purged-copies";

/// Is deleted and created again.
pub(crate) const RECREATED: &str = "recreated-copies";

/// Has a single replica, so it is offline while that node is down.
pub(crate) const UNREPLICATED: &str = "unreplicated-copies";

/// The input of the group, which has no records.
pub(crate) const SHARED: &str = "shared";

pub(crate) const TOPICS: [&str; 6] = [PLAIN, COMPACTED, PURGED, RECREATED, UNREPLICATED, SHARED];

/// Gets plain batches for share groups, as do the following topics.
pub(crate) const JOBS: &str = "jobs";

pub(crate) const COMPACTED_JOBS: &str = "latest-jobs";

/// Has a single replica with `durability=os`, so it loses records with its power.
pub(crate) const SOLE_JOBS: &str = "sole-jobs";

/// Loses records in unclean elections.
pub(crate) const LOSSY_JOBS: &str = "lossy-jobs";

pub(crate) const JOB_TOPICS: [&str; 4] = [JOBS, COMPACTED_JOBS, SOLE_JOBS, LOSSY_JOBS];

pub(crate) type Partition = (&'static str, i32);

pub(crate) fn partition_count(topic: &str) -> i32 {
    match topic {
        PLAIN | PURGED | JOBS => 2,
        SHARED | LOSSY_JOBS => 3,
        _ => 1,
    }
}

pub(crate) fn partitions(topic: &'static str) -> impl Iterator<Item = Partition> {
    (0..partition_count(topic)).map(move |index| (topic, index))
}

/// Returns whether a topic has a single replica, which never moves.
pub(crate) fn is_unreplicated(topic: &str) -> bool {
    matches!(topic, UNREPLICATED | SOLE_JOBS)
}

/// Returns whether a topic is tiered in the runs that have a store.
pub(crate) fn may_be_tiered(topic: &str) -> bool {
    !matches!(topic, COMPACTED | COMPACTED_JOBS | SHARED)
}

/// Returns whether a topic can lose the batches of a transaction that is still open.
pub(crate) fn loses_batches(topic: &str) -> bool {
    matches!(topic, PURGED | RECREATED)
}
