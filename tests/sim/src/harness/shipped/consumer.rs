//! The shipped consumer, which follows the producer's sessions and sometimes seeks back.

use std::collections::BTreeMap;
use std::time::Duration;

use client::Error;
use client::consumer::{ConsumedRecord, Consumer, ConsumerOptions, Isolation, RequestBody, Start};
use client::metadata::Metadata;
use types::{ByteCount, ErrorCode, Offset};
use wire::api::ApiKey;
use wire::messages::{fetch, list_offsets, offset_for_leader_epoch};

use super::exchange::{Completion, Exchange};
use super::state::{Caller, PARTITIONS, TOPIC};
use crate::checkers::claims::Pass;
use crate::harness::link::pause;
use crate::history::Seen;
use crate::payload;

/// The longest single wait for responses.
const WAIT_MAX: Duration = Duration::from_millis(100);

pub(super) struct Reader {
    caller: Caller,
    machine: Consumer,
    isolation: Isolation,
    exchange: Exchange,
    metadata: Metadata,
    /// What each partition has returned since it was last assigned.
    passes: BTreeMap<i32, Pass>,
}

impl Reader {
    pub(super) fn new(mut caller: Caller) -> Self {
        let rng = &mut caller.rng;
        let options = ConsumerOptions {
            wait_max: Duration::from_millis(rng.pick(&[100, 500])),
            partition_size: ByteCount(rng.pick(&[500, 1 << 20])),
            buffer_max: ByteCount(rng.pick(&[200, 1 << 20])),
            isolation: rng.pick(&[Isolation::ReadUncommitted, Isolation::ReadCommitted]),
            retry_backoff: Duration::from_millis(rng.pick(&[20, 100])),
            ..ConsumerOptions::default()
        };
        Self {
            isolation: options.isolation,
            machine: Consumer::new(options),
            exchange: Exchange::new(&caller.state, Duration::ZERO),
            metadata: Metadata::default(),
            passes: BTreeMap::new(),
            caller,
        }
    }

    /// Reads until it has all records of the last session.
    pub(super) async fn run(mut self) {
        self.caller.await_topic(&mut self.metadata).await;
        for partition in PARTITIONS {
            self.seek(partition, 0);
        }
        while !self.is_done() {
            Box::pin(self.drive()).await;
            while let Some(next) = self.machine.next_record() {
                match next {
                    Ok(record) => self.note(&record),
                    Err(error) => self.resume_after(&error),
                }
                // This discards buffered records, and perhaps a response that is on its way.
                if !self.caller.state.is_written.get() && self.caller.rng.percent(2) {
                    let partition = self.caller.rng.pick(&PARTITIONS);
                    let from = self.passes[&partition].next() - self.caller.rng.pick(&[0, 1, 10]);
                    self.seek(partition, from.max(0));
                }
            }
            pause(&mut self.caller.rng, 0, 30).await;
        }
        let mut claims = self.caller.state.claims.borrow_mut();
        claims.passes.extend(self.passes.into_values());
    }

    fn is_done(&self) -> bool {
        let claims = self.caller.state.claims.borrow();
        self.caller.state.is_written.get() && self.passes.values().all(|it| claims.is_complete(it))
    }

    fn seek(&mut self, partition: i32, from: i64) {
        let start = Offset::new(from).filter(|_| from > 0);
        self.machine
            .assign(TOPIC, partition, start.map_or(Start::Beginning, Start::At));
        let pass = Pass {
            partition,
            from,
            isolation: self.isolation,
            records: Vec::new(),
        };
        let ended = self.passes.insert(partition, pass);
        self.caller.state.claims.borrow_mut().passes.extend(ended);
    }

    fn note(&mut self, record: &ConsumedRecord) {
        let value = record.value.as_deref();
        let pass = self.passes.get_mut(&record.partition);
        pass.expect("the partition is assigned").records.push(Seen {
            offset: record.offset.get(),
            record: value.and_then(payload::identify),
            fingerprint: payload::fingerprint(record.key.as_deref(), value, record.timestamp.0),
        });
    }

    /// The consumer may give up only on a partition that its leader has long been unable to read.
    fn resume_after(&mut self, error: &Error) {
        let context = &self.caller.state.context;
        let is_explained = matches!(error, Error::Refused { refusal, .. }
            if refusal.known() == Some(ErrorCode::KafkaStorageError)
                || context.is_due_to_damage(refusal.code));
        if !is_explained {
            context.unexpected(format!("the shipped consumer has failed with {error:?}"));
        }
        for partition in PARTITIONS {
            self.seek(partition, self.passes[&partition].next());
        }
    }

    async fn drive(&mut self) {
        if self.machine.take_metadata_is_stale() {
            self.caller.refresh(&mut self.metadata).await;
        }
        self.send_requests().await;
        let mut wait = WAIT_MAX;
        while let Some(completion) = self.exchange.receive(wait).await {
            wait = Duration::ZERO;
            self.complete(completion);
        }
        self.send_requests().await;
    }

    async fn send_requests(&mut self) {
        for it in self.machine.poll(runtime::now(), &self.metadata) {
            let exchange = &mut self.exchange;
            let is_sent = match &it.body {
                RequestBody::Fetch(body) => {
                    exchange.send(it.node, it.id, body, it.version_max).await
                }
                RequestBody::EpochEnds(body) => {
                    exchange.send(it.node, it.id, body, it.version_max).await
                }
                RequestBody::ListOffsets(body) => {
                    exchange.send(it.node, it.id, body, it.version_max).await
                }
            };
            if !is_sent {
                self.machine.handle_failure(runtime::now(), it.id);
            }
        }
    }

    fn complete(&mut self, (id, received): Completion) {
        let now = runtime::now();
        match received {
            None => self.machine.handle_failure(now, id),
            Some(received) if received.key == ApiKey::Fetch => {
                let response = received.decode::<fetch::Request>();
                let response = response.expect("a node's response is valid");
                self.machine.handle_fetch(now, id, response, &self.metadata);
            }
            Some(received) if received.key == ApiKey::OffsetForLeaderEpoch => {
                let response = received.decode::<offset_for_leader_epoch::Request>();
                let response = response.expect("a node's response is valid");
                self.machine.handle_epoch_ends(now, id, &response);
            }
            Some(received) => {
                let response = received.decode::<list_offsets::Request>();
                let response = response.expect("a node's response is valid");
                self.machine.handle_list_offsets(now, id, &response);
            }
        }
    }
}
