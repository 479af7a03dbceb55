//! The replica fetcher, which sends this shard's fetches to one leader node and receives the
//! records.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use peer::{Connected, Purpose, queue_frame};
use replica::{Fetch, FetchResponse};
use runtime::{Chunk, ChunkWriter, FrameReader, Queue, TaskGroup, Watch, race};
use types::{ByteCount, NodeId, Offset, ShardId, TopicPartition};
use wire::cluster::replication::{FetchResponses, Fetches};
use wire::cluster::{RELAY_VERSION, decode, encode};

use super::buffers::{Buffers, Records};
use super::messages::{FetchRequest, fetch_message, read_response};
use super::reconnect::Backoff;
use crate::api::partition_id;
use crate::rpc::Dialer;
use crate::shard::legacy_owner;

/// The limit on fetches per frame.
const FETCHES_MAX: usize = 1_000;

/// The largest response frame accepted. It can hold at least one batch each from many partitions.
const FRAME_SIZE_MAX: ByteCount = ByteCount::mib(256);

/// Other tasks may run before this many bytes of a response are checked and copied.
const YIELD_SIZE_MIN: usize = 16 * 1024;

/// Callbacks from a fetcher to the shard's follower replicas.
pub(super) trait Followers {
    /// Returns the epoch of this broker's current registration.
    fn broker_epoch(&self) -> i64;

    fn on_response(&self, request: &FetchRequest, response: &FetchResponse, records: Records);

    /// Called before a response that has the times of the leader's appends.
    fn on_append_times(&self, request: &FetchRequest, times: &[u8]);

    /// Called when the leader sends a high watermark for a fetch that keeps waiting.
    fn on_high_watermark(&self, request: &FetchRequest, high_watermark: Offset);

    /// Called when the leader rejects a fetch or the connection is lost.
    fn on_failure(&self, request: &FetchRequest);
}

/// Fetches from one leader node.
pub(super) struct ReplicaFetcher {
    node: NodeId,
    dialer: Rc<Dialer>,
    buffers: Rc<Buffers>,
    followers: Weak<dyn Followers>,
    /// The shard to connect to, which the leader takes modulo its number of shards.
    target: ShardId,
    /// The shard count of a leader without [`RELAY_VERSION`], which needs a link to each shard.
    legacy_shards: Cell<Option<u16>>,
    is_relayed: Cell<bool>,
    links: RefCell<BTreeMap<ShardId, Rc<Link>>>,
    tasks: TaskGroup,
}

/// The connection to one shard of the leader node.
struct Link {
    shard: ShardId,
    /// The latest unsent fetch for records of each partition. Fetches that only report progress are
    /// in `progress_reports`.
    waiting: RefCell<BTreeMap<TopicPartition, FetchRequest>>,
    progress_reports: RefCell<BTreeMap<TopicPartition, FetchRequest>>,
    has_unsent: Watch<bool>,
    /// The fetches in flight, each with its number on the wire.
    sent: RefCell<BTreeMap<TopicPartition, (u64, FetchRequest)>>,
    /// Numbers the fetches on the wire. Followers number their own fetches from 1, so with those
    /// numbers a late response to a previous replica could be mistaken for a response to the
    /// current one.
    sent_count: Cell<u64>,
}

impl ReplicaFetcher {
    pub(super) fn new(
        node: NodeId,
        target: ShardId,
        dialer: Rc<Dialer>,
        buffers: Rc<Buffers>,
        followers: Weak<dyn Followers>,
    ) -> Rc<Self> {
        Rc::new(Self {
            node,
            dialer,
            buffers,
            followers,
            target,
            legacy_shards: Cell::new(None),
            is_relayed: Cell::new(false),
            links: RefCell::default(),
            tasks: TaskGroup::new(),
        })
    }

    /// Returns the only shard on which the leader serves a partition, if it does not relay.
    pub(super) fn legacy_owner(&self, id: TopicPartition) -> Option<ShardId> {
        Some(legacy_owner(id, self.legacy_shards.get()?))
    }

    pub(super) fn forget_legacy(&self) {
        self.legacy_shards.set(None);
    }

    /// Returns whether there is a connection now, on which the leader serves all partitions.
    pub(super) fn is_relayed(&self) -> bool {
        self.is_relayed.get()
    }

    /// Queues a fetch for the connection's next frame.
    pub(super) fn enqueue(self: &Rc<Self>, request: FetchRequest) {
        let shard = self.legacy_owner(request.id).unwrap_or(self.target);
        let link = {
            let mut links = self.links.borrow_mut();
            let link = links.entry(shard).or_insert_with(|| self.connect(shard));
            Rc::clone(link)
        };
        link.add(request);
    }

    fn connect(self: &Rc<Self>, shard: ShardId) -> Rc<Link> {
        let link = Rc::new(Link::new(shard));
        let (fetcher, serving) = (Rc::clone(self), Rc::clone(&link));
        self.tasks.spawn(Queue::Latency, async move {
            fetcher.serve(&serving).await;
        });
        link
    }

    async fn serve(&self, link: &Link) {
        loop {
            link.has_unsent.wait_until(|&it| it).await;
            let connected = self.dial(link.shard).await;
            let legacy = (connected.version < RELAY_VERSION).then_some(connected.peer.shards);
            let is_needed =
                legacy.map_or(link.shard == self.target, |shards| link.shard.0 < shards);
            if self.legacy_shards.replace(legacy) == legacy && is_needed {
                let Connected {
                    version,
                    reader,
                    writer,
                    ..
                } = connected;
                self.is_relayed.set(legacy.is_none());
                race(
                    self.send(link, writer, version),
                    self.receive(link, reader, version),
                )
                .await;
                if legacy.is_none() {
                    self.is_relayed.set(false);
                }
            }
            // Fail all outstanding fetches. The followers retry them on the link that is right now.
            let Some(followers) = self.followers.upgrade() else {
                return;
            };
            let sent = std::mem::take(&mut *link.sent.borrow_mut());
            let waiting = std::mem::take(&mut *link.waiting.borrow_mut());
            link.progress_reports.borrow_mut().clear();
            link.has_unsent.set(false);
            let sent = sent.into_values().map(|(_, request)| request);
            for request in sent.chain(waiting.into_values()) {
                followers.on_failure(&request);
            }
        }
    }

    async fn dial(&self, shard: ShardId) -> Connected {
        let mut backoff = Backoff::default();
        loop {
            let error = match self
                .dialer
                .dial(self.node, Purpose::Replication, shard)
                .await
            {
                Ok(connected) => return connected,
                Err(error) => error,
            };
            let [random] = runtime::random_bytes();
            runtime::sleep(backoff.after(&error, random)).await;
        }
    }

    async fn send(&self, link: &Link, mut writer: ChunkWriter, version: i16) {
        loop {
            link.has_unsent.wait_until(|&it| it).await;
            let Some(followers) = self.followers.upgrade() else {
                return;
            };
            let requests = link.take();
            let message = Fetches {
                broker_epoch: followers.broker_epoch(),
                partitions: requests.iter().map(fetch_message).collect(),
            };
            drop(followers);
            let Ok(frame) = encode(&message, version) else {
                return;
            };
            queue_frame(&mut writer, [Chunk::Memory(frame.into_bytes())]);
            if writer.flush().await.is_err() {
                return;
            }
        }
    }

    async fn receive(&self, link: &Link, mut reader: FrameReader, version: i16) {
        while let Ok(Some(frame)) = reader.frame(FRAME_SIZE_MAX).await {
            let held = self.buffers.receive(ByteCount::of(&frame));
            let Ok((responses, mut records)) = decode::<FetchResponses>(&frame, version) else {
                return;
            };
            let Some(followers) = self.followers.upgrade() else {
                return;
            };
            for message in &responses.high_watermarks {
                let id = partition_id(message.topic_id, message.partition);
                let Some((id, high_watermark)) = id.zip(Offset::new(message.high_watermark)) else {
                    return;
                };
                if let Some(request) = link.in_flight(id, message.number.cast_unsigned()) {
                    followers.on_high_watermark(&request, high_watermark);
                }
            }
            drop(followers);
            for message in &responses.partitions {
                let Some(id) = partition_id(message.topic_id, message.partition) else {
                    return;
                };
                let size = usize::try_from(message.size).unwrap_or(usize::MAX);
                if size > records.len() {
                    return;
                }
                if size >= YIELD_SIZE_MIN {
                    runtime::yield_briefly_if_due().await;
                }
                let Some(followers) = self.followers.upgrade() else {
                    return;
                };
                let partition_records = Records::of(&held, records.split_to(size));
                let response = read_response(message);
                let number = message.number.cast_unsigned();
                let request = match response.and_then(|it| it.stream_end()) {
                    Some(_) => link.in_flight(id, number),
                    None => link.complete(id, number),
                };
                let Some(mut request) = request else {
                    continue;
                };
                if let Some(offset) = Offset::new(message.fetch_offset) {
                    request.fetch.offset = offset;
                }
                if !message.append_times.is_empty() {
                    followers.on_append_times(&request, &message.append_times);
                }
                match response {
                    Some(response) => followers.on_response(&request, &response, partition_records),
                    None => followers.on_failure(&request),
                }
            }
            drop((held, frame, records));
            self.buffers.wait_to_receive().await;
            runtime::yield_briefly_if_due().await;
        }
    }
}

impl Link {
    fn new(shard: ShardId) -> Self {
        Self {
            shard,
            waiting: RefCell::default(),
            progress_reports: RefCell::default(),
            has_unsent: Watch::new(false),
            sent: RefCell::default(),
            sent_count: Cell::new(0),
        }
    }

    /// Queues a fetch. Two unsent fetches for one partition are merged, because the leader must
    /// receive the latest persisted end last.
    fn add(&self, request: FetchRequest) {
        let (mut waiting, mut progress_reports) = (
            self.waiting.borrow_mut(),
            self.progress_reports.borrow_mut(),
        );
        if request.fetch.wants_records {
            progress_reports.remove(&request.id);
            waiting.insert(request.id, request);
        } else if let Some(known) = waiting.get_mut(&request.id) {
            known.fetch = Fetch {
                wants_records: true,
                ..request.fetch
            };
        } else {
            progress_reports.insert(request.id, request);
        }
        self.has_unsent.set(true);
    }

    /// Takes the fetches for one frame. Progress reports go first, because producers are waiting
    /// for them.
    fn take(&self) -> Vec<FetchRequest> {
        let mut taken = Vec::new();
        for queue in [&self.progress_reports, &self.waiting] {
            let mut queue = queue.borrow_mut();
            while taken.len() < FETCHES_MAX
                && let Some((_, request)) = queue.pop_first()
            {
                taken.push(self.assign_number(request));
            }
        }
        if self.progress_reports.borrow().is_empty() && self.waiting.borrow().is_empty() {
            self.has_unsent.set(false);
        }
        taken
    }

    /// Assigns a fetch its number on the wire. A progress report reuses the number of the fetch in
    /// flight.
    fn assign_number(&self, mut request: FetchRequest) -> FetchRequest {
        let mut sent = self.sent.borrow_mut();
        if request.fetch.wants_records {
            self.sent_count.update(|count| count + 1);
            sent.insert(request.id, (self.sent_count.get(), request));
        }
        request.fetch.number = sent.get(&request.id).map_or(0, |&(number, _)| number);
        request
    }

    /// Returns the fetch with this number, unless a later one has replaced it.
    fn in_flight(&self, id: TopicPartition, number: u64) -> Option<FetchRequest> {
        let &(latest, request) = self.sent.borrow().get(&id)?;
        (latest == number).then_some(request)
    }

    /// Removes and returns the fetch that a response is for.
    fn complete(&self, id: TopicPartition, number: u64) -> Option<FetchRequest> {
        let request = self.in_flight(id, number)?;
        self.sent.borrow_mut().remove(&id);
        Some(request)
    }
}

#[cfg(test)]
mod tests {

    use types::{Incarnation, LeaderEpoch, PartitionIndex, TopicId};

    use super::*;

    fn fetch_request(number: u64, persisted_end: i64, wants_records: bool) -> FetchRequest {
        FetchRequest {
            id: TopicPartition {
                topic: TopicId([1; 16]),
                partition: PartitionIndex::new(0).unwrap(),
            },
            incarnation: Incarnation(1),
            fetch: Fetch {
                number,
                leader_epoch: LeaderEpoch::ZERO,
                offset: Offset::new(9).unwrap(),
                last_epoch: None,
                last_checksum: None,
                persisted_end: Offset::new(persisted_end).unwrap(),
                log_start: Offset::ZERO,
                wants_records,
            },
        }
    }

    fn taken(all: &[FetchRequest]) -> Vec<(i64, bool)> {
        let link = Link::new(ShardId(0));
        for &one in all {
            link.add(one);
        }
        let taken = link.take().into_iter().map(|it| it.fetch);
        taken
            .map(|fetch| (fetch.persisted_end.get(), fetch.wants_records))
            .collect()
    }

    #[test]
    fn a_response_to_a_previous_incarnation_is_ignored() {
        let link = Link::new(ShardId(0));
        let mut replica = fetch_request(1, 0, true);
        let numbers = [1, 2].map(|incarnation| {
            replica.incarnation = Incarnation(incarnation);
            link.add(replica);
            link.take()[0].fetch.number
        });
        assert!(link.in_flight(replica.id, numbers[0]).is_none());
        assert!(link.in_flight(replica.id, numbers[1]).is_some());
        assert!(link.complete(replica.id, numbers[0]).is_none());
        let completed = link.complete(replica.id, numbers[1]).unwrap();
        assert_eq!(completed.incarnation, Incarnation(2));
        assert_eq!(completed.fetch, replica.fetch);
    }

    #[test]
    fn merged_fetches_keep_the_latest_persisted_end() {
        assert_eq!(
            taken(&[fetch_request(1, 5, true), fetch_request(1, 9, false)]),
            [(9, true)]
        );
        assert_eq!(
            taken(&[fetch_request(1, 5, false), fetch_request(2, 9, true)]),
            [(9, true)]
        );
        assert_eq!(
            taken(&[fetch_request(1, 5, false), fetch_request(1, 9, false)]),
            [(9, false)]
        );
    }

    fn of_partition(partition: usize) -> FetchRequest {
        let mut request = fetch_request(1, 5, true);
        request.id.partition = PartitionIndex::new(partition.try_into().unwrap()).unwrap();
        request
    }

    #[test]
    fn fetches_that_do_not_fit_into_a_frame_stay_due() {
        let link = Link::new(ShardId(0));
        for partition in 0..=FETCHES_MAX {
            link.add(of_partition(partition));
        }
        assert_eq!(link.take().len(), FETCHES_MAX);
        assert!(link.has_unsent.get());
        assert_eq!((link.take().len(), link.has_unsent.get()), (1, false));
    }
}
