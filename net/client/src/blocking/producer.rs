//! The blocking producer.

use std::collections::BTreeMap;
use std::time::Duration;

use record::NewRecord;
use types::{Monotonic, ProducerEpoch, ProducerId, TimestampMs, TransactionResult};
use wire::messages::{init_producer_id, produce};

use super::cluster::{Cluster, Peer};
use super::exchange::{CallId, Event, wall_clock};
use super::retries::Retries;
use super::transactions::{TransactionOptions, TransactionSession};
use crate::error::{BrokerError, Error};
use crate::producer::{
    Idempotence, Outcome, Producer as Machine, ProducerOptions, ProducerRequest, PushError,
    RecordNumber,
};
use crate::request::RequestId;

/// The interval at which requests are sent and completed while records are being added.
const DRIVE_INTERVAL: Duration = Duration::from_millis(1);

/// The longest single wait for responses while a transaction is being ended.
const FLUSH_WAIT: Duration = Duration::from_millis(100);

/// A producer that runs on the caller's thread. Requests are only sent and completed while the
/// caller adds records or polls.
#[derive(Debug)]
pub struct Producer {
    cluster: Cluster,
    machine: Machine,
    session: Option<TransactionSession>,
    in_flight: BTreeMap<CallId, RequestId>,
    drive_next: Monotonic,
    /// The lookup state of a topic that is not in the metadata yet.
    missing: Option<MissingTopic>,
    last_error: Option<Error>,
}

#[derive(Clone, Copy, Debug)]
struct MissingTopic {
    since: Monotonic,
    lookup_next: Monotonic,
}

impl Producer {
    pub fn new(cluster: Cluster, options: ProducerOptions) -> Self {
        let seed = u32::try_from(wall_clock().0 & 0x7fff_ffff).unwrap_or_default();
        Self {
            cluster,
            machine: Machine::new(options, seed),
            session: None,
            in_flight: BTreeMap::new(),
            drive_next: Monotonic::ZERO,
            missing: None,
            last_error: None,
        }
    }

    /// Creates a transactional producer, which fences any earlier one with the same ID. Every record
    /// belongs to the current transaction, until [`Self::end_transaction`] starts the next.
    pub fn transactional(
        mut cluster: Cluster,
        mut options: ProducerOptions,
        transactions: &TransactionOptions,
    ) -> Result<Self, Error> {
        let session = TransactionSession::open(&mut cluster, transactions)?;
        options.idempotence = Idempotence::On;
        let mut producer = Self::new(cluster, options);
        let (machine, (id, epoch)) = (&mut producer.machine, session.producer);
        machine.use_transactions(&transactions.id, session.protocol);
        machine.set_producer_id(id, epoch);
        producer.session = Some(session);
        Ok(producer)
    }

    /// Waits for the outcome of every record, and then commits or aborts the transaction. Does
    /// nothing if the producer is not transactional.
    ///
    /// If a record has failed, a commit fails with its error, and the transaction must be aborted.
    /// After any other error the result is unknown, and the call may be repeated.
    pub fn end_transaction(&mut self, result: TransactionResult) -> Result<(), Error> {
        self.machine.flush();
        while self.session.is_some() && !self.machine.is_empty() {
            self.drive(FLUSH_WAIT)?;
        }
        let Some(session) = &mut self.session else {
            return Ok(());
        };
        match (self.machine.transaction_failure(), result) {
            (Some(failure), TransactionResult::Commit) => {
                return Err(Error::refused(
                    "a record of the transaction",
                    failure.clone(),
                ));
            }
            // The failed batch has left a gap in the sequence numbers.
            (Some(_), TransactionResult::Abort) => session.bump_epoch(&mut self.cluster)?,
            (None, _) if self.machine.is_in_transaction() => {
                session.end(&mut self.cluster, result)?;
            }
            (None, _) => {}
        }
        let (id, epoch) = session.producer;
        self.machine.transaction_ended(id, epoch);
        Ok(())
    }

    /// Aborts the transaction without waiting for its records, unless another producer has taken
    /// over the ID. The broker refuses all later records of this producer.
    pub fn abandon_transaction(&mut self) -> Result<(), Error> {
        let Some(mut session) = self.session.take() else {
            return Ok(());
        };
        // On an open connection, the request would wait behind the records and their throttle time.
        self.cluster.disconnect();
        session.bump_epoch(&mut self.cluster)
    }

    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// Returns the error of the most recent request, if it failed. The affected records may still
    /// be retried.
    pub fn last_error(&self) -> Option<&Error> {
        self.last_error.as_ref()
    }

    /// Returns the timestamp for a record created now.
    pub fn timestamp(&self) -> TimestampMs {
        wall_clock()
    }

    /// Buffers a record without waiting for space. If `partition` is `None`, the partitioner
    /// chooses one. [`Self::next_outcome`] later reports whether the record was delivered.
    ///
    /// Returns `None` if the buffer is full or the topic does not exist yet, in which case the
    /// caller should poll and try again. Fails if the record cannot be encoded, or if the topic or
    /// the cluster is still unavailable after `topic_timeout`.
    pub fn offer_record(
        &mut self,
        (topic, partition): (&str, Option<i32>),
        record: &NewRecord<'_>,
    ) -> Result<Option<RecordNumber>, Error> {
        let mut refreshed = false;
        loop {
            let now = self.cluster.now();
            if now >= self.drive_next {
                self.drive(Duration::ZERO)?;
            }
            let metadata = self.cluster.metadata();
            match self.machine.push(now, metadata, (topic, partition), record) {
                Ok(number) => {
                    self.missing = None;
                    return Ok(Some(number));
                }
                Err(PushError::BufferFull) => return Ok(None),
                Err(PushError::UnknownPartition { .. }) if !refreshed => {
                    refreshed = true;
                    if !self.look_up_topic(topic)? {
                        return Ok(None);
                    }
                }
                Err(PushError::UnknownPartition { .. }) => {
                    let (topic, partition) = (topic.to_owned(), partition.unwrap_or(0));
                    return Err(Error::NoPartition { topic, partition });
                }
                Err(PushError::Build(error)) => return Err(error.into()),
            }
        }
    }

    /// Refreshes the metadata of an unknown topic, at most once per retry backoff, and returns
    /// whether the topic now exists. Fails on a permanent error or when `topic_timeout` expires.
    fn look_up_topic(&mut self, topic: &str) -> Result<bool, Error> {
        let now = self.cluster.now();
        let since = self.missing.map_or(now, |missing| missing.since);
        if self
            .missing
            .is_some_and(|missing| now < missing.lookup_next)
        {
            return Ok(false);
        }
        let lookup_next = now.after(self.cluster.options().retry_backoff);
        self.missing = Some(MissingTopic { since, lookup_next });
        let refresh = |cluster: &mut Cluster| cluster.refresh(Some(&[topic]), true);
        let refreshed = self.cluster.with_retries(Retries::Never, refresh);
        let metadata = self.cluster.metadata();
        if refreshed.is_ok() && metadata.topics.contains_key(topic) {
            return Ok(true);
        }
        let is_late = now.since(since) > self.cluster.options().topic_timeout;
        let refusal = metadata.refused.get(topic).cloned();
        match (refreshed, refusal) {
            (Err(error), _) if is_late => Err(error),
            (Ok(()), Some(refusal)) if is_late || !refusal.is_retriable() => {
                Err(Error::refused(topic, refusal))
            }
            (Err(error), _) => {
                self.last_error = Some(error);
                Ok(false)
            }
            (Ok(()), _) => Ok(false),
        }
    }

    /// Sends requests and handles responses, waiting up to `wait` for the first response. Fails if
    /// no producer ID can be obtained.
    pub fn poll(&mut self, wait: Duration) -> Result<(), Error> {
        self.drive(wait)
    }

    pub fn next_outcome(&mut self) -> Option<Outcome> {
        self.machine.next_outcome()
    }

    fn drive(&mut self, wait: Duration) -> Result<(), Error> {
        if self.machine.needs_producer_id() {
            self.init_producer_id()?;
        }
        if let Some(session) = &mut self.session {
            let keys = self.machine.partitions_to_add();
            if !keys.is_empty() && self.machine.transaction_failure().is_none() {
                session.add(&mut self.cluster, &keys)?;
                self.machine.partitions_added(&keys);
            }
        }
        if self.machine.take_metadata_is_stale() {
            self.refresh();
        }
        self.send_requests();
        let now = self.cluster.now();
        let due = self.machine.deadline().map_or(wait, |time| time.since(now));
        let mut wait = wait.min(due);
        // Wait for the first event only, then drain the rest.
        while let Some(event) = self.cluster.receive(wait) {
            wait = Duration::ZERO;
            self.handle_event(event);
        }
        self.send_requests();
        self.drive_next = self.cluster.now().after(DRIVE_INTERVAL);
        Ok(())
    }

    fn init_producer_id(&mut self) -> Result<(), Error> {
        let deadline = self
            .cluster
            .now()
            .after(self.cluster.options().topic_timeout);
        let request = init_producer_id::Request {
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        loop {
            let response = self.cluster.call(Peer::Any, &request)?;
            let Some(refusal) = BrokerError::of(response.error_code, None) else {
                let id = ProducerId(response.producer_id);
                self.machine
                    .set_producer_id(id, ProducerEpoch(response.producer_epoch));
                return Ok(());
            };
            if !refusal.is_retriable() || self.cluster.now() > deadline {
                return Err(Error::refused("InitProducerId", refusal));
            }
            self.cluster.pause();
        }
    }

    /// Refreshes the partition leaders. On failure, the state machine requests another refresh
    /// after its backoff.
    fn refresh(&mut self) {
        let names = self.machine.topics();
        let refresh = |cluster: &mut Cluster| cluster.refresh(Some(&names), false);
        if let Err(error) = self.cluster.with_retries(Retries::Never, refresh) {
            self.last_error = Some(error);
        }
    }

    fn send_requests(&mut self) {
        loop {
            let requests = self
                .machine
                .poll(self.cluster.now(), self.cluster.metadata());
            if requests.is_empty() {
                return;
            }
            for request in requests {
                self.send(&request);
            }
        }
    }

    fn send(&mut self, request: &ProducerRequest) {
        let peer = Peer::Node(request.node);
        if request.body.acks == 0 {
            // With `acks=0`, the user has chosen not to be notified of failures.
            let body = &request.body;
            let _ignored = self
                .cluster
                .send_without_response(peer, body, request.version_max);
            return;
        }
        let (body, version_max) = (&request.body, request.version_max);
        let predecessor = self.machine.predecessor(request);
        let sent = match self.in_flight.iter().find(|it| Some(*it.1) == predecessor) {
            Some((&earlier, _)) => self.cluster.send_behind(earlier, body, version_max),
            None => self.cluster.send(peer, body, version_max),
        };
        match sent {
            Ok(call) => {
                self.in_flight.insert(call, request.id);
            }
            Err(error) => {
                self.last_error = Some(error);
                self.machine.handle_failure(self.cluster.now(), request.id);
            }
        }
    }

    fn handle_event(&mut self, event: Event) {
        let now = self.cluster.now();
        match event {
            Event::Response(call, received) => {
                let Some(id) = self.in_flight.remove(&call) else {
                    return;
                };
                match received.decode::<produce::Request>() {
                    Ok(response) => {
                        self.last_error = first_error(&response);
                        let metadata = self.cluster.metadata();
                        self.machine.handle_response(now, id, &response, metadata);
                    }
                    Err(error) => {
                        self.last_error = Some(error);
                        self.machine.handle_failure(now, id);
                    }
                }
            }
            Event::Failed(call, error) => {
                if let Some(id) = self.in_flight.remove(&call) {
                    self.last_error = Some(error);
                    self.machine.handle_failure(now, id);
                }
            }
        }
    }
}

/// Returns the first partition error in a response.
fn first_error(response: &produce::Response) -> Option<Error> {
    response.responses.iter().find_map(|topic| {
        topic.partition_responses.iter().find_map(|partition| {
            let refusal = BrokerError::of(partition.error_code, partition.error_message.clone())?;
            let subject = format!("{} partition {}", topic.name, partition.index);
            Some(Error::refused(subject, refusal))
        })
    })
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc::{Sender, channel};
    use std::thread;

    use types::NodeId;
    use wire::api::ApiKey;
    use wire::frame;
    use wire::header::ResponseHeader;
    use wire::messages::{api_versions, metadata};

    use super::*;
    use crate::blocking::ClusterOptions;

    fn one_partition(port: u16) -> metadata::Response {
        metadata::Response {
            brokers: vec![metadata::Broker {
                node_id: 0,
                host: "127.0.0.1".into(),
                port: port.into(),
                ..Default::default()
            }],
            topics: vec![metadata::Topic {
                name: Some("t".into()),
                partitions: vec![metadata::Partition {
                    leader_id: 0,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Reports the connection's first Produce request, and closes it at the request after that.
    fn lose_produce(mut stream: TcpStream, lost: &Sender<Vec<u8>>) -> io::Result<()> {
        loop {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut request = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
            stream.read_exact(&mut request)?;
            let [key, version] =
                [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
            let correlation_id = i32::from_be_bytes(request[4..8].try_into().unwrap());
            let header = ResponseHeader { correlation_id };
            let response = if key == ApiKey::ApiVersions.wire() {
                let versions = api_versions::Response::advertising(version, Vec::new());
                frame::response(header, &versions, version)
            } else if key == ApiKey::Metadata.wire() {
                frame::response(header, &one_partition(stream.local_addr()?.port()), version)
            } else {
                lost.send(request).map_err(io::Error::other)?;
                return stream.read_exact(&mut length);
            };
            stream.write_all(&response.unwrap().concat())?;
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the mock broker blocks")]
    fn a_new_connection_starts_with_the_batch_that_the_old_one_has_lost() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sender, lost) = channel();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let sender = sender.clone();
                thread::spawn(move || lose_produce(stream?, &sender));
            }
        });
        let cluster = Cluster::connect(&[&address], ClusterOptions::default()).unwrap();
        let mut producer = Producer::new(cluster, ProducerOptions::default());
        (producer.machine).set_producer_id(ProducerId(1), ProducerEpoch(0));
        for value in [b"older", b"newer"] {
            let record = NewRecord {
                timestamp: TimestampMs(1),
                key: None,
                value: Some(value),
                headers: &[],
            };
            let (now, known) = (producer.cluster.now(), producer.cluster.metadata());
            let pushed = producer.machine.push(now, known, ("t", Some(0)), &record);
            pushed.unwrap();
            producer.machine.flush();
            let request = loop {
                producer.poll(DRIVE_INTERVAL).unwrap();
                assert!(producer.next_outcome().is_none());
                if let Ok(request) = lost.try_recv() {
                    break request;
                }
            };
            assert!(request.windows(5).any(|it| it == b"older"));
            // This closes the connection, which the producer learns only in its next poll.
            let request = metadata::Request::default();
            let call = |cluster: &mut Cluster| cluster.call(Peer::Node(NodeId(0)), &request);
            let _closed = producer.cluster.with_retries(Retries::Never, call);
        }
    }

    #[test]
    fn an_error_is_found_after_successful_partitions() {
        let partition = |index, error_code| produce::PartitionResponse {
            index,
            error_code,
            ..Default::default()
        };
        let response = |partitions| produce::Response {
            responses: vec![produce::TopicResponse {
                name: "t".into(),
                partition_responses: partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert!(first_error(&response(vec![partition(0, 0)])).is_none());
        let found = first_error(&response(vec![partition(0, 0), partition(1, 56)]));
        assert_eq!(
            found.expect("one partition has an error").to_string(),
            "t partition 1"
        );
    }
}
