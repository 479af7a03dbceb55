//! Fetch requests and responses between replicas, and the queue of responses for one follower
//! shard. Decoding rejects out-of-range values.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use replica::{
    CatchUpWindow, EpochEnd, Fetch, FetchResponse, LeaderMarks, Linger, Progress, Relation,
};
use runtime::{Chunk, Permit, Watch};
use types::{
    ByteCount, Incarnation, LeaderEpoch, Monotonic, NodeId, Offset, ShardId, TopicPartition,
};
use wire::cluster::replication::{
    CONFLICTS, DIVERGES, FetchResponses, MATCHES, PartitionFetch, PartitionFetchResponse, REFUSED,
    STARTS_LATER,
};

use super::send_timer::SendTimer;
use crate::api::partition_id;

const NO_EPOCH: i32 = -1;

/// A new high watermark waits for a frame with the records of any partition, until this long after
/// its own records were sent. The wait thus overlaps the commit, for a follower's consumers.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(5);

/// A follower's fetch, with the partition and the incarnation of the log that sent it.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchRequest {
    pub(super) id: TopicPartition,
    pub(super) incarnation: Incarnation,
    pub(super) fetch: Fetch,
}

/// A message about a fetch, between its partition's shard and the shard that has the connection.
pub(super) enum Detour {
    Fetch {
        carrier: ShardId,
        leader: NodeId,
    },
    Response(FetchResponse, Bytes),
    HighWatermark(Offset),
    Failure,
    /// The fetch was not sent, because this leader needs no detour any more.
    Upgraded(NodeId),
}

pub(super) fn fetch_message(request: &FetchRequest) -> PartitionFetch {
    let FetchRequest {
        id,
        incarnation,
        fetch,
    } = request;
    PartitionFetch {
        topic_id: id.topic,
        partition: id.partition.get(),
        incarnation: incarnation.0.cast_signed(),
        number: fetch.number.cast_signed(),
        leader_epoch: fetch.leader_epoch.get(),
        offset: fetch.offset.get(),
        last_epoch: fetch.last_epoch.map_or(NO_EPOCH, LeaderEpoch::get),
        last_checksum: fetch.last_checksum.map_or(-1, i64::from),
        persisted_end: fetch.persisted_end.get(),
        log_start: fetch.log_start.get(),
        wants_records: fetch.wants_records,
    }
}

pub(super) fn read_fetch(message: &PartitionFetch) -> Option<FetchRequest> {
    Some(FetchRequest {
        id: partition_id(message.topic_id, message.partition)?,
        incarnation: Incarnation(message.incarnation.cast_unsigned()),
        fetch: Fetch {
            number: message.number.cast_unsigned(),
            leader_epoch: LeaderEpoch::new(message.leader_epoch)?,
            offset: Offset::new(message.offset)?,
            last_epoch: LeaderEpoch::new(message.last_epoch),
            last_checksum: u32::try_from(message.last_checksum).ok(),
            persisted_end: Offset::new(message.persisted_end)?,
            log_start: Offset::new(message.log_start)?,
            wants_records: message.wants_records,
        },
    })
}

/// Builds the response to a fetch, without its records. `None` builds a rejection.
pub(super) fn response_message(
    id: TopicPartition,
    fetch: &Fetch,
    response: Option<&FetchResponse>,
) -> PartitionFetchResponse {
    let mut message = PartitionFetchResponse {
        topic_id: id.topic,
        partition: id.partition.get(),
        number: fetch.number.cast_signed(),
        leader_epoch: fetch.leader_epoch.get(),
        relation: REFUSED,
        ..PartitionFetchResponse::default()
    };
    let Some(FetchResponse {
        relation,
        leader,
        records_end,
        stays_open,
    }) = response
    else {
        return message;
    };
    message.relation = match relation {
        Relation::Matches => MATCHES,
        Relation::Diverges(theirs) => {
            message.end_epoch = theirs.epoch.get();
            message.end_offset = theirs.end.get();
            DIVERGES
        }
        Relation::Conflicts => CONFLICTS,
        Relation::StartsLater => STARTS_LATER,
    };
    message.records_end = records_end.map_or(-1, Offset::get);
    message.fetch_offset = fetch.offset.get();
    message.stays_open = *stays_open;
    message.epoch_start = leader.epoch_start.get();
    message.high_watermark = leader.high_watermark.get();
    message.log_start = leader.log_start.get();
    message.tombstones_removed_to = leader.tombstones_removed_to.get();
    message
}

/// Decodes a response. Returns `None` for a rejection or an out-of-range value.
pub(super) fn read_response(message: &PartitionFetchResponse) -> Option<FetchResponse> {
    let relation = match message.relation {
        MATCHES => Relation::Matches,
        DIVERGES => Relation::Diverges(EpochEnd {
            epoch: LeaderEpoch::new(message.end_epoch)?,
            end: Offset::new(message.end_offset)?,
        }),
        CONFLICTS => Relation::Conflicts,
        STARTS_LATER => Relation::StartsLater,
        _ => return None,
    };
    let leader = LeaderMarks {
        epoch_start: Offset::new(message.epoch_start)?,
        high_watermark: Offset::new(message.high_watermark)?,
        log_start: Offset::new(message.log_start)?,
        tombstones_removed_to: Offset::new(message.tombstones_removed_to)?,
    };
    Some(FetchResponse {
        relation,
        leader,
        records_end: Offset::new(message.records_end),
        stays_open: message.stays_open,
    })
}

/// Responses that are sent together.
#[derive(Debug, Default)]
pub(super) struct Frame {
    pub(super) responses: FetchResponses,
    pub(super) records: Vec<Chunk>,
    /// The size of the records in bytes.
    pub(super) size: u64,
}

impl Frame {
    pub(super) fn push(&mut self, message: PartitionFetchResponse, records: Vec<Chunk>) {
        self.size += records.iter().map(|chunk| chunk.size().0).sum::<u64>();
        self.responses.partitions.push(message);
        self.records.extend(records);
    }

    /// The high watermarks of `later` may pass earlier responses. That is harmless, because a
    /// follower applies a high watermark only to the matching records that it has persisted.
    pub(super) fn append(&mut self, later: Self) {
        let responses = &mut self.responses;
        responses.partitions.extend(later.responses.partitions);
        (responses.high_watermarks).extend(later.responses.high_watermarks);
        self.records.extend(later.records);
        self.size += later.size;
    }

    pub(super) fn message_count(&self) -> usize {
        self.responses.partitions.len() + self.responses.high_watermarks.len()
    }
}

/// An entry in a follower's response queue.
#[derive(Debug)]
pub(super) enum Ready {
    /// The parked fetch for this partition can be completed.
    Parked(TopicPartition),
    /// A complete response with its records.
    FetchResponse(PartitionFetchResponse, Vec<Chunk>),
    /// A response with records from disk, and the permit for their memory.
    Read(TopicPartition, PartitionFetchResponse, Vec<Chunk>, Permit),
    /// The responses of another shard, which may wait for the permit's release.
    Relayed(Frame, Option<Permit>),
}

/// The response queue of one follower connection. It is bounded by the outstanding fetches, of
/// which there is one per partition. A stream is read further only once its last response has left
/// the queue.
#[derive(Debug)]
pub(super) struct Mailbox {
    ready: RefCell<VecDeque<Ready>>,
    /// The partitions whose follower has not been sent the latest high watermark.
    committed: RefCell<BTreeSet<TopicPartition>>,
    timer: SendTimer,
    linger: RefCell<Linger>,
    linger_ended: Watch<()>,
    /// The window of each stream, or `None` if the follower's release has no streams.
    pub(super) window: Option<ByteCount>,
    pub(super) catch_up: Watch<CatchUpWindow>,
    /// The progress of the follower's node, which its connections to this shard share.
    pub(super) progress: Rc<RefCell<Progress>>,
}

impl Mailbox {
    pub(super) fn new(window: Option<ByteCount>, progress: Rc<RefCell<Progress>>) -> Self {
        Self {
            progress,
            ready: RefCell::default(),
            committed: RefCell::default(),
            timer: SendTimer::new(),
            linger: RefCell::default(),
            linger_ended: Watch::new(()),
            window,
            catch_up: Watch::new(CatchUpWindow::new(window.unwrap_or_default())),
        }
    }

    pub(super) fn push(&self, ready: Ready) {
        // A response that has been built cannot grow by waiting.
        if !matches!(ready, Ready::Parked(_)) {
            self.update_linger(Linger::cancel);
        }
        self.ready.borrow_mut().push_back(ready);
        self.timer.send_by(Monotonic::ZERO);
    }

    pub(super) fn update_linger(&self, change: impl FnOnce(&mut Linger)) {
        change(&mut self.linger.borrow_mut());
        if self.linger.borrow().until().is_none() {
            self.linger_ended.set(());
        }
    }

    /// Adds a partition's high watermark to the next frame. `sent_at` is the time of the
    /// partition's last response.
    pub(super) fn push_high_watermark(&self, id: TopicPartition, sent_at: Monotonic) {
        self.committed.borrow_mut().insert(id);
        self.timer.send_by(sent_at.after(HIGH_WATERMARK_DELAY));
    }

    /// Waits until a frame is due.
    pub(super) async fn wait(&self) {
        if self.ready.borrow().is_empty() {
            self.timer.wait().await;
        }
        let until = self.linger.borrow().until();
        if let Some(until) = until.filter(|&it| it > runtime::now()) {
            runtime::race(self.linger_ended.changed(), runtime::sleep_until(until)).await;
        }
    }

    /// Takes the partitions whose high watermarks the frame must carry.
    pub(super) fn begin_frame(&self) -> BTreeSet<TopicPartition> {
        self.timer.clear();
        self.committed.take()
    }

    /// Waits until a replica that catches up may get a response, and returns its size limit.
    pub(super) async fn wait_to_catch_up(&self) -> ByteCount {
        while let Some(until) = self.catch_up.get().full_until() {
            if until <= runtime::now() {
                self.catch_up.update(CatchUpWindow::expire);
            } else {
                runtime::race(self.catch_up.changed(), runtime::sleep_until(until)).await;
            }
        }
        self.catch_up.get().response_size()
    }

    pub(super) fn ready_count(&self) -> usize {
        self.ready.borrow().len()
    }

    pub(super) fn pop(&self) -> Option<Ready> {
        self.ready.borrow_mut().pop_front()
    }
}

#[cfg(test)]
mod tests {
    use types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn high_watermarks_are_due_a_delay_after_the_oldest_of_their_responses() {
        let at = |ms| Monotonic::from_start(Duration::from_millis(ms));
        let mailbox = Mailbox::new(None, Rc::default());
        for (partition, sent_ms, due_ms) in [(0, 20, 25), (1, 22, 25), (2, 10, 15)] {
            let id = TopicPartition {
                topic: TopicId([1; 16]),
                partition: PartitionIndex::new(partition).unwrap(),
            };
            mailbox.push_high_watermark(id, at(sent_ms));
            assert_eq!(mailbox.timer.deadline(), Some(at(due_ms)));
        }
    }
}
