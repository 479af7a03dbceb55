//! The state that the tasks of a run share, and the operations that every replica has.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use record::{Batch, BatchBuilder, Compression, NewRecord, Producer};
use storage::{
    AppendContext, AppendError, FirstBatch, FirstSequence, FoundBatches, Log, ReadLimits,
};
use types::{ByteCount, LeaderEpoch, Marker, Offset, ProducerEpoch, Sequence};

use super::history::{Content, History, Keyed};
use crate::rng::Rng;
use crate::store::stores::{self, Stores};

pub(super) const REPLICAS: u16 = 3;

/// The state that outlives the processes of a run.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) history: RefCell<History>,
    /// The highest high watermark that the leader has had.
    pub(super) committed: Cell<Option<Offset>>,
    pub(super) producers_made: Cell<i64>,
    pub(super) acknowledged: Cell<u64>,
    pub(super) read: Cell<u64>,
    pub(super) violations: RefCell<Vec<String>>,
    faults: [Faults; REPLICAS as usize],
}

/// What has been done to one replica.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Whether it was damaged since it last started over.
    pub(super) was_damaged: Cell<bool>,
    /// The offset from which it has batches that the leader does not have.
    pub(super) diverged_at: Cell<Option<Offset>>,
    /// Incremented before and after it starts over.
    pub(super) resets: Cell<u64>,
}

/// One task's view of a replica. Replica 0 is the leader.
pub(super) struct Replica {
    pub(super) number: u16,
    pub(super) log: Rc<Log>,
    pub(super) stores: Rc<Stores>,
    pub(super) ledger: Rc<Ledger>,
    pub(super) rng: Rng,
}

impl Replica {
    pub(super) fn faults(&self) -> &Faults {
        &self.ledger.faults[usize::from(self.number)]
    }

    pub(super) fn committed(&self) -> Offset {
        self.ledger.committed.get().unwrap_or(Offset::ZERO)
    }

    pub(super) fn report(&self, verdict: Result<(), String>) {
        if let Err(what) = verdict {
            let violation = format!("replica {} {what}", self.number);
            self.ledger.violations.borrow_mut().push(violation);
        }
    }

    pub(super) async fn pause(&mut self, most_ms: u64) {
        runtime::sleep(Duration::from_micros(
            self.rng.between(100, most_ms * 1_000),
        ))
        .await;
    }

    /// Appends a batch or a marker, and returns its first offset.
    pub(super) async fn append(&self, content: &Content) -> Result<Offset, AppendError> {
        loop {
            let context = AppendContext {
                now: runtime::wall_clock(),
                leader_epoch: LeaderEpoch::ZERO,
                first_sequence: FirstSequence::Unchecked,
            };
            match append(&self.log, content, context) {
                Err(AppendError::Busy) => self.log.until_writable().await?,
                appended => return appended,
            }
        }
    }
}

fn append(log: &Log, content: &Content, context: AppendContext) -> Result<Offset, AppendError> {
    let epoch = ProducerEpoch(0);
    let (producer, records) = match *content {
        Content::Records(producer, ref records) => (producer, records),
        Content::Marker(producer, result) => {
            let marker = Marker {
                producer,
                epoch,
                result,
                decision: None,
            };
            return Ok(log.append_marker(&marker, context)?.first);
        }
    };
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some(id) = producer {
        let base_sequence = Sequence::ZERO;
        builder = builder
            .with_producer(Producer {
                id,
                epoch,
                base_sequence,
            })
            .transactional();
    }
    for &Keyed { key, is_tombstone } in records {
        let record = NewRecord {
            timestamp: context.now,
            key: Some(&key.to_be_bytes()),
            value: (!is_tombstone).then_some(&[7; 60]),
            headers: &[],
        };
        builder.push(&record).expect("a few records fit a batch");
    }
    let bytes = builder.build().expect("a few records fit a batch");
    let batch = Batch::parse(&bytes).expect("the builder makes whole batches");
    let batch = record::check_stored(batch).expect("the builder makes valid batches");
    Ok(log.append(&batch, context)?.first)
}

/// Reads batches for another replica, as a broker does for a follower or a repair.
pub(super) async fn batches(log: &Log, from: Offset, until: Offset) -> Option<FoundBatches> {
    let limits = ReadLimits {
        size_max: ByteCount::kib(2),
        until,
        first_batch: FirstBatch::Whole,
    };
    let tombstones_removed = log.tombstones_removed();
    let read = log.read(from, limits).await.ok()?;
    let found = FoundBatches {
        batches: stores::gather(read.chunks).await?.into(),
        next: read.end.unwrap_or(until),
        tombstones_removed,
    };
    (log.tombstones_removed() == tombstones_removed).then_some(found)
}
