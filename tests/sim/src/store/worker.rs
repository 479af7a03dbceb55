//! The state that the workers of a storage run share, and their append helpers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{Batch, BatchBuilder, Compression, NewRecord};
use storage::{AppendContext, AppendError, FirstSequence, Log};

use super::forgery;
use super::head_damage::HeadDamage;
use super::keyed;
use super::model::{Model, Stored, Usage};
use super::replicas::Replicas;
use super::stores::Stores;
use crate::history::{RecordId, StreamId};
use crate::payload;
use crate::rng::Rng;

/// Value sizes, from the minimum to several blocks.
const SIZES: &[usize] = &[12, 25, 25, 100, 100, 1_000, 4_000, 4_096, 9_000, 24_576];

/// Occasional large value sizes, some of which bypass the journal.
const LARGE_SIZES: &[usize] = &[40_000, 70_000, 140_000, 300_000];

/// The longest time that a writer waits for its batch to become durable.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_millis(40);

/// The state that outlives the processes of a run.
pub(super) struct Ledger {
    pub(super) usage: Usage,
    models: RefCell<Vec<Model>>,
    /// The other replicas of each log.
    replicas: RefCell<Vec<Replicas>>,
    pub(super) violations: RefCell<Vec<String>>,
    /// The number of acknowledged batches.
    pub(super) acknowledged: Cell<u64>,
    /// The number of batches that were read and compared.
    pub(super) read: Cell<u64>,
    /// The number of acknowledged deletions.
    pub(super) deletions: Cell<u64>,
    batches_made: Cell<u32>,
    /// The number of starts so far, which approximates the journal's generation.
    starts: Cell<u32>,
    pub(super) head_damage: HeadDamage,
    /// The appended batches by CRC. They are kept only if repairs need them.
    pub(super) sent: RefCell<BTreeMap<u32, Bytes>>,
}

impl Ledger {
    pub(super) fn new(logs: u64, usage: Usage) -> Self {
        Self {
            usage,
            models: RefCell::new((0..logs).map(|_| Model::new(usage)).collect()),
            replicas: RefCell::new((0..logs).map(|_| Replicas::new()).collect()),
            violations: RefCell::default(),
            acknowledged: Cell::new(0),
            read: Cell::new(0),
            deletions: Cell::new(0),
            batches_made: Cell::new(0),
            starts: Cell::new(0),
            head_damage: HeadDamage::default(),
            sent: RefCell::default(),
        }
    }

    pub(super) fn with<T>(&self, number: u64, f: impl FnOnce(&mut Model) -> T) -> T {
        let index = usize::try_from(number).expect("there are few logs");
        f(&mut self.models.borrow_mut()[index])
    }

    pub(super) fn replicas<T>(&self, number: u64, f: impl FnOnce(&mut Replicas) -> T) -> T {
        let index = usize::try_from(number).expect("there are few logs");
        f(&mut self.replicas.borrow_mut()[index])
    }

    /// Records that a process is opening the data directory.
    pub(super) fn record_start(&self) {
        self.starts.set(self.starts.get() + 1);
    }

    pub(super) fn violation(&self, what: String) {
        self.violations.borrow_mut().push(what);
    }

    pub(super) fn report_verdict(&self, number: u64, verdict: Result<(), String>) {
        if let Err(what) = verdict {
            self.violation(format!("log {number} {what}"));
        }
    }

    pub(super) fn count(counter: &Cell<u64>, more: usize) {
        counter.set(counter.get() + u64::try_from(more).unwrap_or(0));
    }
}

/// The context of one workload task.
pub(super) struct Worker {
    pub(super) ledger: Rc<Ledger>,
    pub(super) stores: Rc<Stores>,
    pub(super) rng: Rng,
    pub(super) logs: u64,
    pub(super) is_over: Rc<Cell<bool>>,
}

impl Worker {
    pub(super) fn is_over(&self) -> bool {
        self.is_over.get() || self.stores.is_offline()
    }

    pub(super) fn draw_log(&mut self) -> (u64, Rc<Log>) {
        let number = self.rng.between(0, self.logs - 1);
        (number, self.stores.log(number))
    }

    pub(super) async fn pause(&mut self, most: Duration) {
        let most_us = u64::try_from(most.as_micros()).unwrap_or(u64::MAX);
        runtime::sleep(Duration::from_micros(self.rng.between(0, most_us))).await;
    }

    /// Reserves a random log for exclusive use. Returns `None` if another worker has reserved it.
    pub(super) fn reserve_log(&mut self) -> Option<(u64, Rc<Log>)> {
        let (number, log) = self.draw_log();
        let was_busy = self
            .ledger
            .with(number, |model| std::mem::replace(&mut model.is_busy, true));
        (!was_busy).then_some((number, log))
    }

    pub(super) fn release_log(&self, number: u64) {
        self.ledger.with(number, |model| model.is_busy = false);
    }
}

/// Appends a batch and waits out backpressure, as a broker does. Returns `None` if the log no
/// longer accepts appends.
pub(super) async fn append(
    ledger: &Ledger,
    number: u64,
    log: &Log,
    bytes: &Bytes,
) -> Option<Stored> {
    let batch = Batch::parse(bytes).expect("the builder makes whole batches");
    let batch = record::check_stored(batch).expect("the builder makes valid batches");
    loop {
        let epoch = log.latest_epoch();
        let context = AppendContext {
            now: runtime::wall_clock(),
            leader_epoch: epoch,
            first_sequence: FirstSequence::Any,
        };
        match log.append(&batch, context) {
            Ok(appended) => {
                let sent = Stored {
                    first: appended.first,
                    end: appended.end,
                    epoch: epoch.get(),
                    crc: batch.header().crc(),
                    records: keyed::sent(&batch, appended.first),
                };
                ledger.with(number, |model| model.append(sent.clone()));
                if ledger.usage.has_upkeep {
                    ledger.sent.borrow_mut().insert(sent.crc, bytes.clone());
                }
                return Some(sent);
            }
            Err(AppendError::Busy) => log.until_writable().await.ok()?,
            Err(AppendError::Full) if ledger.usage.has_upkeep => runtime::sleep(SYNC_TIMEOUT).await,
            Err(AppendError::Offline(_) | AppendError::Full) => return None,
            Err(error) => {
                ledger.violation(format!("log {number} rejects a valid batch: {error}"));
                return None;
            }
        }
    }
}

pub(super) fn draw_batch(ledger: &Ledger, rng: &mut Rng, has_keys: bool) -> Bytes {
    let number = ledger.batches_made.get();
    ledger.batches_made.set(number + 1);
    let record = RecordId {
        stream: StreamId(0),
        number,
    };
    let (count, sizes) = if rng.percent(3) {
        (1, LARGE_SIZES)
    } else {
        (rng.pick(&[1, 1, 1, 2, 5]), SIZES)
    };
    let mut builder = BatchBuilder::new(Compression::None);
    for _ in 0..count {
        let mut value = payload::value(record, rng.pick(sizes));
        if rng.percent(20) {
            // Forge mostly for the current journal generation.
            let generation = ledger.starts.get() + rng.pick(&[0, 0, 0, 1]);
            forgery::fill(&mut value, payload::VALUE_SIZE_MIN, generation, rng);
        }
        let key = has_keys.then(|| keyed::draw_key(rng));
        let is_tombstone = has_keys && rng.percent(15);
        let new = NewRecord {
            timestamp: runtime::wall_clock(),
            key: key.as_ref().map(|key| &key[..]),
            value: (!is_tombstone).then_some(&value),
            headers: &[],
        };
        builder.push(&new).expect("a few records fit a batch");
        if builder.uncompressed_size() > 20_000 {
            break;
        }
    }
    builder
        .build()
        .expect("a batch of a few records can be built")
}
