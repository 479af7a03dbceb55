//! One session of the shipped producer, from its creation to the outcome of its last record.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::describe_features;
use client::metadata::Metadata;
use client::producer::{
    Idempotence, Outcome, Producer, ProducerOptions, ProducerRequest, PushError, RecordNumber,
    TransactionProtocol,
};
use client::request::RequestId;
use record::{Compression, NewRecord};
use types::{ByteCount, TransactionResult};
use wire::messages::produce;

use super::coordinator::{Identity, TRANSACTIONAL_ID};
use super::exchange::{Completion, Exchange};
use super::mishaps::{Mishaps, refusal_of};
use super::state::{BATCH_SIZE_MAX, Caller, PARTITIONS, TOPIC};
use crate::checkers::claims::{Claim, Pushed};
use crate::harness::link::pause;
use crate::history::{RecordId, StreamId};
use crate::payload;

/// The bounds of one wait for responses.
const WAIT_MIN: Duration = Duration::from_millis(1);
const WAIT_MAX: Duration = Duration::from_millis(100);

pub(super) struct Session<'a> {
    caller: &'a mut Caller,
    stream: StreamId,
    machine: Producer,
    idempotence: Idempotence,
    /// The protocol and the current identity of a transactional producer.
    transactions: Option<(TransactionProtocol, Identity)>,
    exchange: Exchange,
    metadata: Metadata,
    mishaps: Mishaps,
    /// The responses for the requests that have not been passed to the broker.
    refusals: BTreeMap<RequestId, produce::Response>,
    /// Whether a mishap has occurred that can make records fail.
    has_excuse: bool,
    pushed: u32,
}

impl<'a> Session<'a> {
    pub(super) fn new(caller: &'a mut Caller, stream: StreamId) -> Self {
        let rng = &mut caller.rng;
        let is_idempotent = rng.percent(85);
        let options = ProducerOptions {
            idempotence: if is_idempotent {
                Idempotence::On
            } else {
                Idempotence::Off
            },
            compression: rng.pick(&[Compression::None, Compression::None, Compression::Lz4]),
            batch_size: ByteCount(rng.pick(&[100, 100, 1_000])),
            linger: Duration::from_millis(rng.pick(&[0, 0, 5])),
            buffer_max: ByteCount(rng.pick(&[1_000, 1 << 20])),
            request_timeout: Duration::from_millis(rng.pick(&[200, 2_000])),
            retry_backoff: Duration::from_millis(rng.pick(&[5, 5, 20, 100])),
            ..ProducerOptions::default()
        };
        let mishaps = Mishaps::draw(rng);
        caller.trace(&format!("{stream:?} has {options:?} and {mishaps:?}"));
        Self {
            stream,
            idempotence: options.idempotence,
            machine: Producer::new(options, stream.0),
            transactions: None,
            exchange: Exchange::new(&caller.state, mishaps.lag),
            metadata: Metadata::default(),
            mishaps,
            refusals: BTreeMap::new(),
            has_excuse: false,
            pushed: 0,
            caller,
        }
    }

    /// Only one session at a time `may_transact`, because all share one transactional ID.
    pub(super) async fn run(mut self, may_transact: bool) {
        self.caller.await_topic(&mut self.metadata).await;
        self.mishaps
            .outdate(&mut self.metadata, &mut self.caller.rng);
        if may_transact && self.idempotence == Idempotence::On && self.caller.rng.percent(50) {
            let protocols = [TransactionProtocol::V1, TransactionProtocol::V2];
            let protocol = self.caller.rng.pick(&protocols);
            self.caller.trace(&format!(
                "{:?} has transactions of {protocol:?}",
                self.stream
            ));
            let identity = self.caller.bump_epoch(None).await;
            self.machine.use_transactions(TRANSACTIONAL_ID, protocol);
            self.machine.set_producer_id(identity.0, identity.1);
            self.transactions = Some((protocol, identity));
        }
        for _ in 0..self.caller.rng.pick(&[1, 1, 2]) {
            Box::pin(self.write_some()).await;
        }
    }

    /// Writes records and waits for their outcomes, in one transaction if the session has them.
    async fn write_some(&mut self) {
        let transaction = self
            .transactions
            .map(|_| self.caller.state.claims.borrow_mut().begin());
        let drive_percent = self.caller.rng.pick(&[0, 50, 90]);
        for _ in 0..self.caller.rng.between(2, 10) {
            self.push(transaction).await;
            if self.caller.rng.percent(drive_percent) {
                let wait = self
                    .caller
                    .rng
                    .pick(&[Duration::ZERO, Duration::ZERO, WAIT_MIN]);
                self.drive(wait).await;
            }
            // The application asks for the metadata itself, or is busy.
            if self.caller.rng.percent(self.mishaps.outdated.clamp(5, 70)) {
                self.refresh().await;
            } else if self.caller.rng.percent(10) {
                pause(&mut self.caller.rng, 0, 10).await;
            }
        }
        if self.caller.rng.percent(70) {
            self.machine.flush();
        }
        while !self.machine.is_empty() {
            self.drive(WAIT_MAX).await;
        }
        if let Some((transaction, (protocol, identity))) = transaction.zip(self.transactions) {
            let next = self.end(transaction, protocol, identity).await;
            self.machine.transaction_ended(next.0, next.1);
            self.transactions = Some((protocol, next));
            self.note_outcomes();
        }
    }

    async fn end(
        &mut self,
        transaction: usize,
        protocol: TransactionProtocol,
        identity: Identity,
    ) -> Identity {
        if self.machine.transaction_failure().is_some() {
            return self.caller.bump_epoch(Some(identity)).await;
        }
        let mut result = TransactionResult::Abort;
        if self.caller.rng.percent(70) {
            result = TransactionResult::Commit;
            self.caller.state.claims.borrow_mut().commit(transaction);
        }
        if !self.machine.is_in_transaction() {
            return identity;
        }
        self.caller
            .end_transaction(identity, protocol, result)
            .await
    }

    async fn push(&mut self, transaction: Option<usize>) {
        let rng = &mut self.caller.rng;
        let id = RecordId {
            stream: self.stream,
            number: self.pushed,
        };
        let is_oversized = rng.percent(self.mishaps.oversized);
        self.has_excuse |= is_oversized;
        let size = if is_oversized {
            2 * BATCH_SIZE_MAX
        } else {
            rng.pick(&[12, 50, 200])
        };
        let value = payload::value(id, size);
        let partition = rng.percent(80).then(|| rng.pick(&PARTITIONS));
        let record = NewRecord {
            timestamp: runtime::wall_clock(),
            key: rng.percent(50).then_some(&value[4..8]),
            value: Some(&value),
            headers: &[],
        };
        loop {
            match (self.machine).push(runtime::now(), &self.metadata, (TOPIC, partition), &record) {
                Ok(number) => break assert_eq!(self.id_of(number), id),
                Err(PushError::BufferFull) => self.drive(WAIT_MAX).await,
                Err(PushError::UnknownPartition { .. }) => {
                    self.caller.await_topic(&mut self.metadata).await;
                }
                Err(PushError::Build(error)) => unreachable!("the record is valid: {error}"),
            }
        }
        self.pushed += 1;
        let pushed = Pushed {
            partition,
            fingerprint: payload::fingerprint(record.key, record.value, record.timestamp.0),
            is_idempotent: self.idempotence == Idempotence::On,
            transaction,
            claims: Vec::new(),
        };
        self.caller
            .state
            .claims
            .borrow_mut()
            .records
            .insert(id, pushed);
    }

    async fn drive(&mut self, wait: Duration) {
        Box::pin(self.prepare()).await;
        Box::pin(self.send_requests()).await;
        let due = self.machine.deadline().map(|it| it.since(runtime::now()));
        let mut wait = due.map_or(wait, |it| wait.min(it.max(WAIT_MIN)));
        while let Some(completion) = self.exchange.receive(wait).await {
            wait = Duration::ZERO;
            self.complete(completion);
        }
        Box::pin(self.send_requests()).await;
        self.note_outcomes();
    }

    /// Gets whatever the machine needs before it can send.
    async fn prepare(&mut self) {
        if self.machine.needs_producer_id() {
            let (id, epoch) = self.caller.allocate_producer_id().await;
            self.machine.set_producer_id(id, epoch);
        }
        let keys = self.machine.partitions_to_add();
        if let Some((_, identity)) = self.transactions
            && !keys.is_empty()
            && self.machine.transaction_failure().is_none()
        {
            self.caller.add_partitions(identity, &keys).await;
            self.machine.partitions_added(&keys);
        }
        if self.machine.take_metadata_is_stale() {
            self.refresh().await;
        }
    }

    async fn refresh(&mut self) {
        self.caller.refresh(&mut self.metadata).await;
        // Most brokers have heard of a new leader by now.
        if self.caller.rng.percent(15) {
            self.mishaps
                .outdate(&mut self.metadata, &mut self.caller.rng);
        }
    }

    async fn send_requests(&mut self) {
        while let requests = self.machine.poll(runtime::now(), &self.metadata)
            && !requests.is_empty()
        {
            for request in requests {
                if !self.send(&request).await {
                    self.machine.handle_failure(runtime::now(), request.id);
                }
            }
        }
    }

    /// Returns whether a completion will follow.
    async fn send(&mut self, request: &ProducerRequest) -> bool {
        let ProducerRequest { id, node, .. } = *request;
        let predecessor = self.machine.predecessor(request);
        if predecessor.is_some_and(|it| !self.exchange.is_open_for(node, it)) {
            return false;
        }
        if self.caller.rng.percent(self.mishaps.lost) {
            self.exchange.lose(node, id);
            return true;
        }
        if self.caller.rng.percent(self.mishaps.refused) {
            self.has_excuse = true;
            self.refusals.insert(id, refusal_of(&request.body));
            // Another request takes its place, so that the responses stay in order.
            return self
                .exchange
                .send(node, id, &describe_features(), i16::MAX)
                .await;
        }
        self.exchange
            .send(node, id, &request.body, request.version_max)
            .await
    }

    fn complete(&mut self, (id, received): Completion) {
        let Some(received) = received else {
            return self.machine.handle_failure(runtime::now(), id);
        };
        let mut response = self.refusals.remove(&id).unwrap_or_else(|| {
            received
                .decode::<produce::Request>()
                .expect("a node's response is valid")
        });
        self.mishaps.depose(&mut response, &mut self.caller.rng);
        self.machine
            .handle_response(runtime::now(), id, &response, &self.metadata);
    }

    fn note_outcomes(&mut self) {
        while let Some(outcome) = self.machine.next_outcome() {
            self.caller
                .trace(&format!("{:?} reports {outcome:?}", self.stream));
            let (Outcome::Delivered { records, .. } | Outcome::Failed { records, .. }) = &outcome;
            for (index, &number) in (0..).zip(records) {
                let claim = match &outcome {
                    Outcome::Delivered {
                        partition,
                        base_offset,
                        ..
                    } => Claim::Delivered {
                        partition: *partition,
                        offset: base_offset.map(|base| base + index),
                    },
                    Outcome::Failed {
                        refusal,
                        is_ambiguous,
                        ..
                    } => Claim::Failed {
                        code: refusal.code,
                        is_ambiguous: *is_ambiguous,
                        has_excuse: self.has_excuse,
                    },
                };
                let mut claims = self.caller.state.claims.borrow_mut();
                let pushed = claims.records.get_mut(&self.id_of(number));
                pushed
                    .expect("an outcome is for a record")
                    .claims
                    .push(claim);
            }
        }
    }

    fn id_of(&self, number: RecordNumber) -> RecordId {
        RecordId {
            stream: self.stream,
            number: u32::try_from(number.0).expect("a session is short"),
        }
    }
}
