//! The producer's state, which accumulates records into batches and batches into requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use record::{BuildError, Compression, NewRecord};
use types::limits::PRODUCER_BATCHES_MAX;
use types::{ByteCount, Monotonic, NodeId, ProducerEpoch, ProducerId, TopicId};
use wire::messages::produce;

use super::batch::{Batch, Outcome, RecordNumber};
use super::queue::Queue;
use super::transaction::{Transaction, TransactionProtocol};
use crate::admin::PartitionKey;
use crate::error::BrokerError;
use crate::metadata::Metadata;
use crate::mutants::{self, Mutant};
use crate::partitioner::Partitioner;
use crate::request::{ClientRequest, NAMES_VERSION_MAX, RequestId, SharedPartitionKey};

/// The estimated buffer space that a record needs in addition to its key, value and headers.
const RECORD_OVERHEAD: u64 = 32;

/// The size limit of the batches in one request. The first batch may exceed it.
const REQUEST_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// A request to the leader of all the partitions in it. With `acks=0` there is no response, and the
/// caller does not report a result.
pub type ProducerRequest = ClientRequest<produce::Request>;

/// The acknowledgement that the producer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// The broker sends no response, so records can be lost silently.
    None,
    /// The broker responds once the leader has the records.
    Leader,
    /// The broker responds once all in-sync replicas have the records.
    All,
}

impl Acks {
    /// Returns the value of the `acks` field on the wire.
    fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Whether brokers deduplicate retried batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Idempotence {
    /// A retried record may appear in the log twice.
    Off,
    /// Brokers deduplicate by producer ID and sequence number. Requires [`Acks::All`].
    On,
}

#[derive(Clone, Debug)]
pub struct ProducerOptions {
    pub acks: Acks,
    pub idempotence: Idempotence,
    pub compression: Compression,
    /// The uncompressed size at which a batch is sent. A larger record gets a batch of its own.
    pub batch_size: ByteCount,
    /// A batch is sent once its first record has waited this long.
    pub linger: Duration,
    /// The limit on the uncompressed size of all buffered records.
    pub buffer_max: ByteCount,
    /// The time that the broker may wait for replication.
    pub request_timeout: Duration,
    /// The delay before a partition is retried after a retriable error.
    pub retry_backoff: Duration,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotence: Idempotence::On,
            compression: Compression::None,
            batch_size: ByteCount::kib(64),
            linger: Duration::from_millis(5),
            buffer_max: ByteCount::mib(32),
            request_timeout: Duration::from_secs(30),
            retry_backoff: Duration::from_millis(100),
        }
    }
}

/// The reason that a record was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    /// The caller must send requests and handle responses to free up space.
    #[error("the buffer is full")]
    BufferFull,
    /// The caller must refresh the topic's metadata first.
    #[error("{topic} has no such partition in the known metadata")]
    UnknownPartition { topic: String },
    /// The record cannot be encoded.
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// A sans-IO producer.
#[derive(Debug)]
#[expect(clippy::struct_field_names, reason = "producer ID is a Kafka term")]
pub struct Producer {
    pub(super) options: ProducerOptions,
    pub(super) producer_id: ProducerIdState,
    pub(super) transaction: Option<Transaction>,
    pub(super) queues: BTreeMap<SharedPartitionKey, Queue>,
    partitioners: BTreeMap<Arc<str>, Partitioner>,
    seed: u32,
    pub(super) in_flight: BTreeMap<RequestId, InFlightRequest>,
    pub(super) outcomes: VecDeque<Outcome>,
    record_next: u64,
    request_next: u64,
    pub(super) buffered: u64,
    flushing: bool,
    pub(super) metadata_is_stale: bool,
}

#[derive(Debug)]
pub(super) struct InFlightRequest {
    node: NodeId,
    /// The partition and the first record of each batch.
    pub(super) batches: Vec<(SharedPartitionKey, RecordNumber)>,
}

/// The state of the producer ID that idempotence requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProducerIdState {
    NotNeeded,
    Missing,
    Known(ProducerId, ProducerEpoch),
    /// A sequence has a gap. The ID is replaced once no requests are in flight.
    Stale,
}

impl Producer {
    /// Creates a producer. `seed` spreads the unkeyed records of different producers across
    /// partitions. Enabling idempotence forces [`Acks::All`].
    pub fn new(mut options: ProducerOptions, seed: u32) -> Self {
        let producer_id = match options.idempotence {
            Idempotence::Off => ProducerIdState::NotNeeded,
            Idempotence::On => {
                options.acks = Acks::All;
                ProducerIdState::Missing
            }
        };
        Self {
            options,
            producer_id,
            transaction: None,
            queues: BTreeMap::new(),
            partitioners: BTreeMap::new(),
            seed,
            in_flight: BTreeMap::new(),
            outcomes: VecDeque::new(),
            record_next: 0,
            request_next: 0,
            buffered: 0,
            flushing: false,
            metadata_is_stale: false,
        }
    }

    /// Buffers a record. If `partition` is `None`, the partitioner chooses one. On error, the
    /// record is not buffered.
    pub fn push(
        &mut self,
        now: Monotonic,
        metadata: &Metadata,
        (topic, partition): (&str, Option<i32>),
        record: &NewRecord<'_>,
    ) -> Result<RecordNumber, PushError> {
        let size = size_of_record(record);
        if self.buffered > 0 && self.buffered + size > self.options.buffer_max.0 {
            return Err(PushError::BufferFull); // invariant 3
        }
        let partition_key = self.choose_partition(metadata, topic, partition, record.key)?;
        let queue = self.queues.entry(partition_key).or_default();
        let batch_size = self.options.batch_size.0;
        let full = |open: &Batch| open.uncompressed_size().0 + size > batch_size;
        if queue.open.as_ref().is_some_and(full) {
            queue.close();
            if record.key.is_none()
                && partition.is_none()
                && let Some(partitioner) = self.partitioners.get_mut(topic)
            {
                partitioner.batch_closed();
            }
        }
        let number = RecordNumber(self.record_next);
        let compression = self.options.compression;
        let open = queue
            .open
            .get_or_insert_with(|| Batch::open(compression, now));
        let before = open.body_size();
        if let Err(error) = open.push(record, number) {
            // Drop a batch that was just opened, because a batch must have at least one record.
            queue.open.take_if(|open| open.numbers.is_empty());
            return Err(error.into());
        }
        self.buffered += open.body_size() - before;
        self.record_next += 1;
        Ok(number)
    }

    fn choose_partition(
        &mut self,
        metadata: &Metadata,
        topic: &str,
        partition: Option<i32>,
        key: Option<&[u8]>,
    ) -> Result<SharedPartitionKey, PushError> {
        let unknown = || PushError::UnknownPartition {
            topic: topic.to_owned(),
        };
        let known = metadata.topics.get_key_value(topic).ok_or_else(unknown)?;
        let name = match self.partitioners.get_key_value(topic) {
            Some((name, _)) => Arc::clone(name),
            None => Arc::from(topic),
        };
        let seed = self.seed;
        let partitioner = self.partitioners.entry(Arc::clone(&name));
        let partitioner = partitioner.or_insert_with(|| Partitioner::new(seed));
        let count = u32::try_from(known.1.partitions.len()).unwrap_or(u32::MAX);
        let index = match partition {
            Some(index) => index,
            None if count == 0 => return Err(unknown()),
            None => {
                let chosen = partitioner.partition(key, count);
                let chosen = match key {
                    Some(_) => chosen,
                    None => next_with_leader(metadata, topic, chosen, count),
                };
                i32::try_from(chosen).map_err(|_| unknown())?
            }
        };
        metadata.partition(topic, index).ok_or_else(unknown)?;
        Ok((name, index))
    }

    /// Disables lingering until [`Self::is_empty`] returns true.
    pub fn flush(&mut self) {
        self.flushing = true;
    }

    /// Returns whether every record has been delivered or has failed.
    pub fn is_empty(&self) -> bool {
        self.queues.values().all(Queue::is_empty)
    }

    /// Returns the uncompressed size of the buffered records, in bytes.
    pub fn buffered(&self) -> u64 {
        self.buffered
    }

    /// Returns whether the caller must obtain a producer ID with InitProducerId before anything can
    /// be sent.
    pub fn needs_producer_id(&self) -> bool {
        match self.producer_id {
            ProducerIdState::Missing => true,
            // A transactional producer gets its next epoch when it aborts.
            ProducerIdState::Stale => self.in_flight.is_empty() && self.transaction.is_none(),
            ProducerIdState::NotNeeded | ProducerIdState::Known(..) => false,
        }
    }

    /// Sets the producer ID and epoch from an InitProducerId response.
    pub fn set_producer_id(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        if self.producer_id == ProducerIdState::Stale {
            self.restart_sequences();
        }
        self.producer_id = ProducerIdState::Known(id, epoch);
    }

    /// Returns whether the metadata needs a refresh, and clears the flag.
    pub fn take_metadata_is_stale(&mut self) -> bool {
        std::mem::take(&mut self.metadata_is_stale)
    }

    /// Returns the topics that records have been pushed to.
    pub fn topics(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.queues.keys().map(|(topic, _)| &**topic).collect();
        names.dedup();
        names
    }

    pub fn next_outcome(&mut self) -> Option<Outcome> {
        self.outcomes.pop_front()
    }

    /// Returns the requests that are ready to send. Each call yields at most one request per node
    /// and one batch per partition, so call it until the result is empty.
    pub fn poll(&mut self, now: Monotonic, metadata: &Metadata) -> Vec<ProducerRequest> {
        self.expire(now);
        self.abandon_transaction();
        self.close_lingered(now);
        if self.flushing && self.is_empty() {
            self.flushing = false;
        }
        let producer_id = match self.producer_id {
            ProducerIdState::NotNeeded => None,
            ProducerIdState::Known(id, epoch) => Some((id, epoch)),
            ProducerIdState::Missing | ProducerIdState::Stale => return Vec::new(),
        };
        let in_flight_max = self.in_flight_max();
        let mut builders: BTreeMap<NodeId, RequestBuilder> = BTreeMap::new();
        let mut failures = Vec::new();
        for (partition_key, queue) in &mut self.queues {
            let may_write = |it: &Transaction| it.may_write(partition_key);
            if !queue.may_send(now, in_flight_max)
                || !self.transaction.as_ref().is_none_or(may_write)
            {
                continue;
            }
            let Some(node) = metadata.leader(&partition_key.0, partition_key.1) else {
                queue.paused_until = now.after(self.options.retry_backoff);
                self.metadata_is_stale = true;
                continue;
            };
            if queue.is_in_flight_elsewhere(node) && !mutants::is_on(Mutant::FormerLeaderNotAwaited)
            {
                queue.paused_until = now.after(self.options.retry_backoff);
                continue;
            }
            let builder = builders.entry(node).or_default();
            match queue.encode_front(producer_id, self.transaction.is_some()) {
                Ok(Some(batch)) if builder.fits(batch) => {
                    builder.add(partition_key.clone(), batch, metadata);
                    queue.sent(node);
                }
                Ok(_) => {}
                Err(error) => failures.push((partition_key.clone(), error)),
            }
        }
        for (partition_key, error) in failures {
            self.fail_front(&partition_key, &error);
        }
        builders
            .into_iter()
            .filter_map(|(node, builder)| self.register(node, builder))
            .collect()
    }

    /// Returns an earlier request to the same node whose result has not been reported. The caller
    /// must send `request` on the connection of that one, or else report its failure. On a new
    /// connection, it would overtake the batches that the old one has lost.
    pub fn predecessor(&self, request: &ProducerRequest) -> Option<RequestId> {
        if mutants::is_on(Mutant::LostBatchesOvertaken) {
            return None;
        }
        let mut earlier = self.in_flight.range(..request.id);
        earlier.find(|it| it.1.node == request.node).map(|it| *it.0)
    }

    fn register(&mut self, node: NodeId, builder: RequestBuilder) -> Option<ProducerRequest> {
        if builder.batches.is_empty() {
            return None;
        }
        let id = RequestId(self.request_next);
        self.request_next += 1;
        let timeout_ms = self.options.request_timeout.as_millis();
        let mut protocol_max = i16::MAX;
        if let Some(transaction) = &mut self.transaction {
            let written = builder.batches.iter().map(|(key, _)| key.clone());
            transaction.partitions.extend(written);
            protocol_max = transaction.protocol.produce_version_max();
        }
        let body = produce::Request {
            transactional_id: self.transaction.as_ref().map(|it| it.id.clone()),
            acks: self.options.acks.wire(),
            timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
            topic_data: builder.topics,
        };
        if self.options.acks == Acks::None {
            for (partition_key, first) in builder.batches {
                self.delivered(&partition_key, first, None);
            }
        } else {
            let batches = builder.batches;
            self.in_flight.insert(id, InFlightRequest { node, batches });
        }
        let version_max = if builder.lacks_topic_ids {
            NAMES_VERSION_MAX
        } else {
            i16::MAX
        };
        Some(ProducerRequest {
            id,
            node,
            body,
            version_max: version_max.min(protocol_max),
        })
    }

    /// Returns the time at which [`Self::poll`] should be called if no other event occurs first.
    pub fn deadline(&self) -> Option<Monotonic> {
        let linger = self.options.linger;
        let in_flight_max = match self.producer_id {
            ProducerIdState::NotNeeded | ProducerIdState::Known(..) => self.in_flight_max(),
            ProducerIdState::Missing | ProducerIdState::Stale => 0,
        };
        let times = self.queues.values().flat_map(|queue| {
            let lingered = queue.open.as_ref().map(|open| open.since.after(linger));
            let retried = queue.has_room(in_flight_max).then_some(queue.paused_until);
            lingered.into_iter().chain(retried)
        });
        times.min()
    }

    /// Returns the maximum number of batches in flight per partition (invariant 1).
    fn in_flight_max(&self) -> usize {
        match self.options.idempotence {
            Idempotence::On => PRODUCER_BATCHES_MAX,
            Idempotence::Off => 1,
        }
    }

    fn close_lingered(&mut self, now: Monotonic) {
        for queue in self.queues.values_mut() {
            let due = |open: &Batch| now.since(open.since) >= self.options.linger;
            if self.flushing || queue.open.as_ref().is_some_and(due) {
                queue.close();
            }
        }
    }
}

/// Returns the first partition with a leader, searching from `first` and wrapping around, or
/// `first` if there is none. This keeps unkeyed records away from offline partitions.
fn next_with_leader(metadata: &Metadata, topic: &str, first: u32, count: u32) -> u32 {
    let has_leader = |index| metadata.leader(topic, index).is_some();
    let mut next = (first..count).chain(0..first);
    next.find(|&it| i32::try_from(it).is_ok_and(has_leader))
        .unwrap_or(first)
}

fn size_of_record(record: &NewRecord<'_>) -> u64 {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record
        .headers
        .iter()
        .map(|header| header.key.len() + length(header.value));
    let bytes = length(record.key) + length(record.value) + headers.sum::<usize>();
    u64::try_from(bytes)
        .unwrap_or(u64::MAX)
        .saturating_add(RECORD_OVERHEAD)
}

/// Collects the batches of one request to one node.
#[derive(Default)]
struct RequestBuilder {
    topics: Vec<produce::TopicData>,
    batches: Vec<(SharedPartitionKey, RecordNumber)>,
    size: u64,
    lacks_topic_ids: bool,
}

impl RequestBuilder {
    fn fits(&self, batch: &Batch) -> bool {
        self.batches.is_empty() || self.size + batch.sent_size().0 <= REQUEST_SIZE_MAX.0
    }

    fn add(&mut self, partition_key: SharedPartitionKey, batch: &Batch, metadata: &Metadata) {
        let (Some(&first), Some(encoded)) = (batch.numbers.first(), &batch.encoded) else {
            return;
        };
        self.size += batch.sent_size().0;
        let partition = produce::PartitionData {
            index: partition_key.1,
            records: Some(encoded.clone()),
        };
        let same_topic = |topic: &&mut produce::TopicData| *topic.name == *partition_key.0;
        if let Some(topic) = self.topics.last_mut().filter(same_topic) {
            topic.partition_data.push(partition);
        } else {
            let topic_id = metadata.topics.get(&*partition_key.0).map(|topic| topic.id);
            let topic_id = topic_id.unwrap_or(TopicId::ZERO);
            self.lacks_topic_ids |= topic_id.is_zero();
            self.topics.push(produce::TopicData {
                name: partition_key.0.to_string(),
                topic_id,
                partition_data: vec![partition],
            });
        }
        self.batches.push((partition_key, first));
    }
}

/// The calls with which the owner reports on its requests to the transaction coordinator.
impl Producer {
    /// Makes all records transactional. Must be called before the first record is pushed, on a
    /// producer with idempotence.
    pub fn use_transactions(&mut self, id: &str, protocol: TransactionProtocol) {
        self.transaction = Some(Transaction {
            id: id.to_owned(),
            protocol,
            partitions: BTreeSet::new(),
            failure: None,
        });
    }

    /// Returns the partitions whose records wait for AddPartitionsToTxn.
    pub fn partitions_to_add(&self) -> Vec<PartitionKey> {
        let Some(transaction) = &self.transaction else {
            return Vec::new();
        };
        let queues = self.queues.iter();
        let waiting =
            queues.filter(|(key, queue)| !queue.is_empty() && !transaction.may_write(key));
        waiting.map(|(key, _)| (key.0.to_string(), key.1)).collect()
    }

    /// Reports that the coordinator has added these partitions.
    pub fn partitions_added(&mut self, keys: &[PartitionKey]) {
        if let Some(transaction) = &mut self.transaction {
            let keys = keys.iter().map(|key| (key.0.as_str().into(), key.1));
            transaction.partitions.extend(keys);
        }
    }

    /// Returns whether the coordinator may have a transaction that EndTxn must end.
    pub fn is_in_transaction(&self) -> bool {
        let transaction = self.transaction.as_ref();
        transaction.is_some_and(|it| !it.partitions.is_empty())
    }

    /// Returns the error that prevents the transaction from being committed, if there is one.
    pub fn transaction_failure(&self) -> Option<&BrokerError> {
        self.transaction.as_ref()?.failure.as_ref()
    }

    /// Starts the next transaction with the given ID and epoch. The producer must be empty.
    pub fn transaction_ended(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        assert!(self.is_empty(), "a transaction ends after its records");
        if self.producer_id != ProducerIdState::Known(id, epoch) {
            self.restart_sequences();
        }
        self.producer_id = ProducerIdState::Known(id, epoch);
        if let Some(transaction) = &mut self.transaction {
            transaction.partitions.clear();
            transaction.failure = None;
        }
    }
}
