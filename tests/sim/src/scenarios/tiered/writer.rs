//! The work of the idempotent and transactional writers, and what they tell the ledger.

use std::rc::Rc;

use bytes::Bytes;
use client::admin::PartitionKey;
use record::{Compression, NewRecord};
use types::TimestampMs;

use super::caller::Caller;
use super::ledger::{Fate, Found, Observation, Written};
use super::state::{PARTITIONS, State, TOPIC};
use crate::harness::link::pause;
use crate::harness::writer::{self, Destination, Kind, Leadership};

pub(super) type Writer = writer::Writer<Rc<State>>;

impl Destination for Rc<State> {
    type Notes = ();

    const V1_PERCENT: Option<u64> = None;
    const IS_PATIENT: bool = false;

    fn leader_of(&self, key: &PartitionKey) -> Option<Leadership> {
        self.leadership(key.1)
    }
}

pub(super) struct Batch {
    key: PartitionKey,
    numbers: Vec<usize>,
    bytes: Bytes,
}

impl Writer {
    pub(super) fn new(caller: Caller, transactional_id: Option<&'static str>) -> Self {
        Self::of_kind(
            caller,
            transactional_id.map_or(Kind::Idempotent, Kind::Transactional),
        )
    }

    /// Works whenever clients may, until its host is killed.
    pub(super) async fn run(mut self) {
        let mut history = 0;
        loop {
            self.caller.begin().await;
            let current = self.caller.state.history.get();
            if std::mem::replace(&mut history, current) != current {
                self.start_over();
            }
            if Box::pin(self.work()).await.is_none() || self.caller.rng.percent(5) {
                self.start_over();
            }
            self.caller.rest().await;
        }
    }

    async fn work(&mut self) -> Option<()> {
        self.prepare().await?;
        let state = self.caller.state.clone();
        let transaction = self.transactional_id().map(|_| {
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

    /// Panics outside of a task.
    pub(super) fn build(&mut self, index: i32, transaction: Option<usize>) -> Batch {
        let key = (TOPIC.to_owned(), index);
        let rng = &mut self.caller.rng;
        let count: u8 = rng.pick(&[1, 1, 2, 5]);
        let compression = rng.pick(&[Compression::None, Compression::None, Compression::Lz4]);
        let mut builder = self.start_batch(&key, count, compression);
        let rng = &mut self.caller.rng;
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
        Batch {
            key,
            numbers,
            bytes: builder.build().expect("the batch has records"),
        }
    }

    /// Returns the batch's offset, unless all attempts fail.
    pub(super) async fn send(&mut self, batch: &Batch) -> Option<i64> {
        let base_offset = self
            .produce(&batch.key, batch.bytes.clone())
            .await?
            .base_offset;
        let found = |(offset, &number): (i64, &usize)| Found {
            offset,
            content: Some(number),
            is_visible: None,
        };
        let found = (base_offset..).zip(&batch.numbers).map(found);
        let observation = Observation::Acknowledged(found.collect());
        self.caller.state.observe(batch.key.1, observation);
        Some(base_offset)
    }
}
