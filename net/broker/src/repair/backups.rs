//! The inputs of the checks and backups that precede a follower's removal of records.

use std::ops::Range;
use std::rc::Rc;

use runtime::Semaphore;
use storage::{Log, RefetchNote};
use types::{LeaderEpoch, NodeId, Offset, TopicPartition};

use super::progress::BackupProgress;
use crate::rpc::{Dialer, RpcClient};

/// The limit on a shard's concurrent downloads, each of about 1 MiB.
const DOWNLOADS_MAX: u64 = 4;

/// The connections for the checks of one shard.
pub(crate) struct Downloads {
    pub(super) calls: RpcClient,
    pub(super) permits: Semaphore,
    /// Lets one log at a time use memory for a backup.
    pub(super) backups: Semaphore,
}

impl Downloads {
    pub(crate) fn new(dialer: Rc<Dialer>) -> Self {
        Self {
            calls: RpcClient::new(dialer),
            permits: Semaphore::new(DOWNLOADS_MAX),
            backups: Semaphore::new(1),
        }
    }
}

/// The records that a follower is about to remove, and the leader that must supply them again.
pub(crate) struct Refetch {
    pub(crate) is_whole_log: bool,
    pub(crate) offsets: Range<Offset>,
    pub(crate) leader: NodeId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) high_watermark: Offset,
}

/// What the checks and backups need from a follower that is about to remove records.
pub(crate) trait RemovingFollower {
    /// Returns `None` until replication has started.
    fn downloads(&self) -> Option<Rc<Downloads>>;

    /// Reports a fault if the partition loses the records of a note.
    fn watch_refetch(&self, note: RefetchNote);

    fn is_in_sync(&self) -> bool;

    /// Returns whether the log may stay if it has the same records as the leader's.
    fn may_keep_log(&self) -> bool;

    fn keep_log(&self);

    /// Returns whether the leader may have the only other copy, or may lack values of this log.
    fn needs_second_copy(&self) -> bool;

    fn log_failure(&self, error: &dyn std::error::Error);
}

/// The checks and backups of one log. A call that is cancelled or fails keeps its progress.
pub(crate) struct Backups<'a> {
    pub(crate) log: &'a Log,
    pub(crate) follower: &'a dyn RemovingFollower,
    pub(crate) progress: &'a BackupProgress,
}

impl Backups<'_> {
    pub(super) fn id(&self) -> TopicPartition {
        self.log.id().partition
    }
}
