//! Idempotent and transactional producers. One starts over with a new ID or epoch after any error,
//! so it needs to understand none of them.

use std::collections::BTreeMap;

use record::{BatchBuilder, Compression, NewRecord};
use types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};
use wire::Call;
use wire::messages::{end_txn, init_producer_id, produce};

use super::caller::Caller;
use super::ledger::{Fate, Found, Observation, Written};
use super::state::{PARTITIONS, TOPIC};
use crate::harness::caller::Route;
use crate::harness::link::pause;

const TRANSACTION_TIMEOUT_MS: i32 = 2_000;

/// The number of times that a batch is sent.
const ATTEMPTS_MAX: usize = 8;

/// The last version of Produce that has topic names.
const PRODUCE_VERSION: i16 = 12;

pub(super) struct Writer {
    pub(super) caller: Caller,
    transactional_id: Option<&'static str>,
    identity: Option<(i64, i16)>,
    sequences: BTreeMap<i32, Sequence>,
}

pub(super) struct Batch {
    index: i32,
    numbers: Vec<usize>,
    request: produce::Request,
}

impl Writer {
    pub(super) fn new(caller: Caller, transactional_id: Option<&'static str>) -> Self {
        Self {
            caller,
            transactional_id,
            identity: None,
            sequences: BTreeMap::new(),
        }
    }

    /// Works whenever clients may, until its host is killed.
    pub(super) async fn run(mut self) {
        let mut history = 0;
        loop {
            self.caller.begin().await;
            let current = self.caller.state.history.get();
            if std::mem::replace(&mut history, current) != current {
                self.identity = None;
            }
            if Box::pin(self.work()).await.is_none() || self.caller.rng.percent(5) {
                self.identity = None;
            }
            self.caller.rest().await;
        }
    }

    async fn work(&mut self) -> Option<()> {
        if self.identity.is_none() {
            self.initialize().await?;
        }
        let state = self.caller.state.clone();
        let transaction = self.transactional_id.map(|_| {
            let transactions = &mut state.ledger.borrow_mut().transactions;
            transactions.push(Fate::Uncommitted);
            transactions.len() - 1
        });
        for _ in 0..self.caller.rng.between(1, 4) {
            let index = self.caller.rng.pick(&PARTITIONS);
            let batch = self.build(index, transaction);
            self.send(&batch).await?;
            if transaction.is_some() && self.caller.rng.percent(20) {
                pause(&mut self.caller.rng, 0, 500).await;
            }
        }
        let Some(transaction) = transaction else {
            return Some(());
        };
        // A producer that vanishes leaves its transaction to its successor.
        self.caller.rng.percent(95).then_some(())?;
        if self.caller.rng.percent(40) {
            return self.end(false).await;
        }
        state.ledger.borrow_mut().transactions[transaction] = Fate::Unknown;
        self.end(true).await?;
        state.ledger.borrow_mut().transactions[transaction] = Fate::Committed;
        Some(())
    }

    pub(super) async fn initialize(&mut self) -> Option<()> {
        let request = init_producer_id::Request {
            transactional_id: self.transactional_id.map(str::to_owned),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = self.call_coordinator(&request, 4).await;
        let response = response.filter(|it| it.error_code == 0)?;
        self.identity = Some((response.producer_id, response.producer_epoch));
        self.sequences.clear();
        Some(())
    }

    /// Panics outside of a task, and before [`Self::initialize`] has succeeded.
    pub(super) fn build(&mut self, index: i32, transaction: Option<usize>) -> Batch {
        let (rng, (id, epoch)) = (&mut self.caller.rng, self.identity.expect("it has an ID"));
        let count: u8 = rng.pick(&[1, 1, 2, 5]);
        let next = self.sequences.entry(index).or_insert(Sequence::ZERO);
        let compression = rng.pick(&[Compression::None, Compression::None, Compression::Lz4]);
        let mut builder = BatchBuilder::new(compression).with_producer(record::Producer {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
            base_sequence: std::mem::replace(next, next.after(count.into())),
        });
        if transaction.is_some() {
            builder = builder.transactional();
        }
        let written = &mut self.caller.state.ledger.borrow_mut().written;
        let numbers: Vec<usize> = (written.len()..).take(count.into()).collect();
        for &number in &numbers {
            let timestamp = runtime::wall_clock().0 - rng.pick(&[0, 0, 0, 3, 50, 400]);
            written.push(Written {
                timestamp,
                transaction,
            });
            let value = number.to_be_bytes().repeat(rng.pick(&[1, 1, 10, 80]));
            let record = NewRecord {
                timestamp: TimestampMs(timestamp),
                key: None,
                value: Some(&value),
                headers: &[],
            };
            builder.push(&record).expect("a few records fit in a batch");
        }
        let records = Some(builder.build().expect("the batch has records"));
        let request = produce::Request {
            transactional_id: self.transactional_id.map(str::to_owned),
            acks: -1,
            timeout_ms: 1_000,
            topic_data: vec![produce::TopicData {
                name: TOPIC.to_owned(),
                partition_data: vec![produce::PartitionData { index, records }],
                ..Default::default()
            }],
        };
        Batch {
            index,
            numbers,
            request,
        }
    }

    /// Returns the batch's offset, unless all attempts fail.
    pub(super) async fn send(&mut self, batch: &Batch) -> Option<i64> {
        for _ in 0..ATTEMPTS_MAX {
            let (leader, _) = self.caller.state.leadership(batch.index)?;
            let response = self.caller.call(leader, &batch.request, PRODUCE_VERSION);
            let topics = response.await.into_iter().flat_map(|it| it.responses);
            let mut results = topics.flat_map(|it| it.partition_responses);
            if let Some(result) = results.find(|it| it.error_code == 0) {
                let found = |(offset, &number): (i64, &usize)| Found {
                    offset,
                    content: Some(number),
                    is_visible: None,
                };
                let found = (result.base_offset..).zip(&batch.numbers).map(found);
                let observation = Observation::Acknowledged(found.collect());
                self.caller.state.observe(batch.index, observation);
                return Some(result.base_offset);
            }
            self.caller.back_off().await;
        }
        None
    }

    async fn end(&mut self, committed: bool) -> Option<()> {
        let (producer_id, producer_epoch) = self.identity?;
        let request = end_txn::Request {
            transactional_id: self.transactional_id?.to_owned(),
            producer_id,
            producer_epoch,
            committed,
        };
        let response = self.call_coordinator(&request, 5).await;
        let response = response.filter(|it| it.error_code == 0)?;
        self.identity = Some((response.producer_id, response.producer_epoch));
        self.sequences.clear();
        Some(())
    }

    /// A producer without a transactional ID calls any node.
    async fn call_coordinator<C: Call>(
        &mut self,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let Some(id) = self.transactional_id else {
            return self.caller.call_any(request).await;
        };
        let route = Route::Transactions(id.to_owned());
        self.caller.forget(route.clone());
        (self
            .caller
            .call_route(route, (request, version_max), |_| true))
        .await
    }
}
