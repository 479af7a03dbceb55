//! The consumer's state: assigned partitions, fetch positions and buffered records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use types::{LeaderEpoch, Monotonic, NodeId};
use wire::messages::list_offsets;

use super::fetched::{ConsumedRecord, Fetched};
use super::options::{ConsumerOptions, Start};
use crate::error::Error;
use crate::request::{RequestId, SharedPartitionKey};

/// A sans-IO consumer.
#[derive(Debug)]
pub struct Consumer {
    pub(super) options: ConsumerOptions,
    pub(super) partitions: BTreeMap<SharedPartitionKey, Partition>,
    pub(super) in_flight: BTreeMap<RequestId, InFlightRequest>,
    pub(super) fetched: VecDeque<Fetched>,
    batch: VecDeque<ConsumedRecord>,
    batch_assignment: u64,
    pub(super) errors: VecDeque<Error>,
    /// The latest reset of each partition, until the caller takes it.
    pub(super) resets: BTreeMap<SharedPartitionKey, Reset>,
    pub(super) buffered: u64,
    pub(super) metadata_is_stale: bool,
    pub(super) request_next: u64,
    assignment_next: u64,
    /// Rotates the order of partitions in requests for fairness, because only the first partition
    /// is guaranteed to get data.
    pub(super) rotation: usize,
}

/// A jump of a partition's position, because the offset `from` was not in the log, or the log had
/// lost the records below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reset {
    pub topic: Arc<str>,
    pub partition: i32,
    pub from: i64,
    pub to: i64,
}

/// The state of an assigned partition.
#[derive(Debug)]
pub(super) struct Partition {
    /// Changes with every assignment, so that responses for an earlier one can be ignored.
    pub(super) assignment: u64,
    pub(super) state: FetchState,
    /// The last high watermark reported by the leader.
    pub(super) high_watermark: Option<i64>,
    /// The high watermark or the last stable offset, depending on the isolation.
    pub(super) end: Option<i64>,
    pub(super) paused_until: Monotonic,
    /// The time at which the leader started to report storage errors for this partition.
    pub(super) unreadable_since: Option<Monotonic>,
    /// The offset that was out of range, while its replacement is being looked up.
    pub(super) out_of_range: Option<i64>,
    /// The leader epoch of the batch before the position, until the position has been validated.
    pub(super) last_epoch: Option<LeaderEpoch>,
    /// Whether a validation has lowered the position since the last batch.
    pub(super) is_rewound: bool,
}

/// The next request that a partition needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchState {
    /// The position must be looked up by timestamp, or at either end of the log.
    ListOffset { timestamp: i64 },
    /// Records can be fetched from this offset.
    Fetch { from: i64 },
    /// The leader must confirm that its log has the records of this epoch up to `from`.
    Validate { from: i64, epoch: LeaderEpoch },
    /// The partition has failed permanently.
    Failed,
}

#[derive(Debug)]
pub(super) struct InFlightRequest {
    pub(super) node: NodeId,
    pub(super) is_fetch: bool,
    /// The requested partitions, each with its assignment generation.
    pub(super) keys: Vec<(SharedPartitionKey, u64)>,
}

impl Consumer {
    /// Creates a consumer with no assigned partitions.
    pub fn new(options: ConsumerOptions) -> Self {
        Self {
            options,
            partitions: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            fetched: VecDeque::new(),
            batch: VecDeque::new(),
            batch_assignment: 0,
            errors: VecDeque::new(),
            resets: BTreeMap::new(),
            buffered: 0,
            metadata_is_stale: false,
            request_next: 0,
            assignment_next: 0,
            rotation: 0,
        }
    }

    /// Starts consuming a partition, or seeks to `start` if it is already assigned.
    pub fn assign(&mut self, topic: &str, partition: i32, start: Start) {
        let state = match start {
            Start::At(offset) => FetchState::Fetch { from: offset.get() },
            Start::Beginning => FetchState::ListOffset {
                timestamp: list_offsets::EARLIEST,
            },
            Start::End => FetchState::ListOffset {
                timestamp: list_offsets::LATEST,
            },
            Start::Since(time) => FetchState::ListOffset {
                timestamp: time.0.max(0),
            },
        };
        self.unassign(topic, partition);
        self.assignment_next += 1;
        let assigned = Partition {
            assignment: self.assignment_next,
            state,
            high_watermark: None,
            end: None,
            paused_until: Monotonic::ZERO,
            unreadable_since: None,
            out_of_range: None,
            last_epoch: None,
            is_rewound: false,
        };
        self.partitions
            .insert((Arc::from(topic), partition), assigned);
    }

    /// Stops consuming a partition and discards its buffered records.
    pub fn unassign(&mut self, topic: &str, partition: i32) {
        let key = (Arc::from(topic), partition);
        let Some(removed) = self.partitions.remove(&key) else {
            return;
        };
        let is_stale = |fetched: &Fetched| fetched.assignment == removed.assignment;
        let dropped = self.fetched.iter().filter(|fetched| is_stale(fetched));
        self.buffered -= dropped.map(|fetched| length(&fetched.bytes)).sum::<u64>();
        self.fetched.retain(|fetched| !is_stale(fetched));
        if self.batch_assignment == removed.assignment {
            self.batch.clear();
        }
    }

    /// Returns the topics of the assigned partitions.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.partitions.keys().map(|(topic, _)| &**topic).collect()
    }

    /// Returns whether the metadata needs a refresh, and clears the flag.
    pub fn take_metadata_is_stale(&mut self) -> bool {
        std::mem::take(&mut self.metadata_is_stale)
    }

    /// Returns a reset that the policy for offsets out of range has made.
    pub fn take_reset(&mut self) -> Option<Reset> {
        self.resets.pop_first().map(|(_, reset)| reset)
    }

    /// Returns the offset of a partition's next fetch, which is after all buffered records.
    pub fn fetch_offset(&self, topic: &str, partition: i32) -> Option<i64> {
        match self.partitions.get(&(Arc::from(topic), partition))?.state {
            FetchState::Fetch { from } | FetchState::Validate { from, .. } => Some(from),
            FetchState::ListOffset { .. } | FetchState::Failed => None,
        }
    }

    /// Returns whether every partition has been consumed up to its last known end.
    pub fn is_at_end(&self) -> bool {
        let at_end = |partition: &Partition| match partition.state {
            FetchState::Fetch { from } => partition.end.is_some_and(|end| from >= end),
            FetchState::ListOffset { .. } | FetchState::Validate { .. } => false,
            FetchState::Failed => true,
        };
        self.batch.is_empty() && self.fetched.is_empty() && self.partitions.values().all(at_end)
    }

    /// Returns the last high watermark reported by the partition's leader.
    pub fn high_watermark(&self, topic: &str, partition: i32) -> Option<i64> {
        self.partitions
            .get(&(Arc::from(topic), partition))?
            .high_watermark
    }

    /// Returns the number of bytes that have been fetched but not consumed.
    pub fn buffered(&self) -> u64 {
        self.buffered
    }

    /// Returns the next buffered record. An error means that one partition has failed permanently
    /// and is no longer fetched. The other partitions are unaffected.
    pub fn next_record(&mut self) -> Option<Result<ConsumedRecord, Error>> {
        loop {
            if let Some(record) = self.batch.pop_front() {
                return Some(Ok(record));
            }
            if let Some(error) = self.errors.pop_front() {
                return Some(Err(error));
            }
            let fetched = self.fetched.front_mut()?;
            let before = length(&fetched.bytes);
            match fetched.next_records(self.options.headers_max) {
                Ok(Some(records)) => {
                    self.buffered -= before - length(&fetched.bytes);
                    self.batch_assignment = fetched.assignment;
                    self.batch = records;
                }
                Ok(None) => {
                    self.buffered -= before;
                    self.fetched.pop_front();
                }
                Err(fault) => {
                    let error = Error::Records {
                        topic: fetched.topic.to_string(),
                        partition: fetched.partition,
                        offset: fetched.from,
                        fault,
                    };
                    let key = (Arc::clone(&fetched.topic), fetched.partition);
                    self.buffered -= before;
                    self.fetched.pop_front();
                    self.fail_partition(&key, error);
                }
            }
        }
    }

    /// Stops fetching a partition and queues the error for the caller.
    pub(super) fn fail_partition(&mut self, key: &SharedPartitionKey, error: Error) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.state = FetchState::Failed;
            let stale = partition.assignment;
            let dropped = self
                .fetched
                .iter()
                .filter(|fetched| fetched.assignment == stale);
            self.buffered -= dropped.map(|fetched| length(&fetched.bytes)).sum::<u64>();
            self.fetched.retain(|fetched| fetched.assignment != stale);
        }
        self.errors.push_back(error);
    }

    /// Backs off from a partition and requests a metadata refresh to find its leader.
    pub(super) fn pause(&mut self, key: &SharedPartitionKey, now: Monotonic) {
        self.metadata_is_stale = true;
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.paused_until = now.after(self.options.retry_backoff);
        }
    }

    /// Returns the time at which [`Self::poll`] should be called if no other event occurs first.
    pub fn deadline(&self) -> Option<Monotonic> {
        let waiting = self
            .partitions
            .values()
            .filter(|it| it.state != FetchState::Failed);
        waiting
            .map(|partition| partition.paused_until)
            .filter(|&time| time > Monotonic::ZERO)
            .min()
    }
}

pub(super) fn length(bytes: &[u8]) -> u64 {
    types::ByteCount::of(bytes).0
}
