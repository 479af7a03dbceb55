//! What is to be answered to one shard of a follower.

use std::cell::RefCell;
use std::collections::VecDeque;

use runtime::{Chunk, Permit, Watch};
use types::TopicPartition;
use wire::cluster::replication::PartitionFetchResponse;

/// An answer, or where to get it.
#[derive(Debug)]
pub(super) enum Ready {
    /// The fetch of this partition that waits can be answered.
    Parked(TopicPartition),
    /// With its records.
    FetchResponse(PartitionFetchResponse, Vec<Chunk>),
    /// With records from the disk, and the memory for them.
    Read(PartitionFetchResponse, Vec<Chunk>, Permit),
}

/// Bounded by the fetches that wait: one for each partition.
#[derive(Debug)]
pub(super) struct Mailbox {
    ready: RefCell<VecDeque<Ready>>,
    filled: Watch<()>,
}

impl Mailbox {
    pub(super) fn new() -> Self {
        Self {
            ready: RefCell::default(),
            filled: Watch::new(()),
        }
    }

    pub(super) fn push(&self, ready: Ready) {
        self.ready.borrow_mut().push_back(ready);
        self.filled.set(());
    }

    pub(super) fn try_pop(&self) -> Option<Ready> {
        self.ready.borrow_mut().pop_front()
    }

    pub(super) async fn pop(&self) -> Ready {
        loop {
            let filled = self.filled.changed();
            if let Some(ready) = self.try_pop() {
                return ready;
            }
            filled.await;
        }
    }
}
