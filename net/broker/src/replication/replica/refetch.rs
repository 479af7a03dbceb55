//! The state of the checks that precede a follower's removal of records that it fetches again.

use std::ops::Range;
use std::rc::Rc;

use runtime::Semaphore;
use types::{LeaderEpoch, Monotonic, NodeId, Offset};

use crate::rpc::{Dialer, RpcClient};

/// The limit on a shard's concurrent downloads, each of about 1 MiB.
const DOWNLOADS_MAX: u64 = 4;

/// The connections for the checks of one shard.
pub(in super::super) struct Downloads {
    pub(super) calls: RpcClient,
    pub(super) permits: Semaphore,
    /// Lets one log at a time use memory for a backup.
    pub(super) backups: Semaphore,
}

impl Downloads {
    pub(in super::super) fn new(dialer: Rc<Dialer>) -> Self {
        Self {
            calls: RpcClient::new(dialer),
            permits: Semaphore::new(DOWNLOADS_MAX),
            backups: Semaphore::new(1),
        }
    }
}

/// The records that a follower is about to remove, and the leader that must supply them again.
pub(super) struct Refetch {
    pub(super) is_whole_log: bool,
    pub(super) offsets: Range<Offset>,
    pub(super) leader: NodeId,
    pub(super) epoch: LeaderEpoch,
    pub(super) high_watermark: Offset,
}

/// The place at which an unfinished check or backup continues.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) epoch: LeaderEpoch,
    pub(super) next: Offset,
    pub(super) end: Offset,
    pub(super) at: Monotonic,
    /// The time of the check's latest step. Unlike `at`, it does not advance during a backup.
    pub(super) checked_at: Monotonic,
    /// Whether the log can be kept, as far as the offsets below `next` show.
    pub(super) may_keep: bool,
    pub(super) backed_up_to: Offset,
}
