//! What those who work on the logs share, and how they append.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{Batch, BatchBuilder, Compression, NewRecord};
use storage::{AppendContext, AppendError, FirstSequence, Log};

use super::forgery;
use super::keyed;
use super::model::{Model, Stored, Usage};
use super::replicas::Replicas;
use super::stores::Stores;
use super::vandal::Vandal;
use crate::history::{RecordId, StreamId};
use crate::payload;
use crate::rng::Rng;

/// Sizes of values, from the smallest to one of many blocks.
const SIZES: &[usize] = &[12, 25, 25, 100, 100, 1_000, 4_000, 4_096, 9_000, 24_576];

/// Sizes of a few, some of them beyond what the journal takes.
const LARGE_SIZES: &[usize] = &[40_000, 70_000, 140_000, 300_000];

/// How long a writer waits for its batch to be durable.
pub(super) const SYNC_MAX: Duration = Duration::from_millis(40);

/// What outlives the processes of one life.
pub(super) struct Ledger {
    pub(super) usage: Usage,
    models: RefCell<Vec<Model>>,
    /// The other replicas of each log.
    replicas: RefCell<Vec<Replicas>>,
    /// What is wrong.
    pub(super) violations: RefCell<Vec<String>>,
    /// How many batches were acknowledged.
    pub(super) acknowledged: Cell<u64>,
    /// How many batches were read and compared.
    pub(super) read: Cell<u64>,
    /// How many deletions were acknowledged.
    pub(super) deletions: Cell<u64>,
    batches_made: Cell<u32>,
    /// How many processes there were: what runs are numbered by.
    starts: Cell<u32>,
    pub(super) vandal: Vandal,
    /// The batches that were appended, by their checksums, if repairs need them.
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
            vandal: Vandal::default(),
            sent: RefCell::default(),
        }
    }

    pub(super) fn with<T>(&self, number: u64, use_it: impl FnOnce(&mut Model) -> T) -> T {
        let index = usize::try_from(number).expect("there are few logs");
        use_it(&mut self.models.borrow_mut()[index])
    }

    pub(super) fn replicas<T>(&self, number: u64, use_it: impl FnOnce(&mut Replicas) -> T) -> T {
        let index = usize::try_from(number).expect("there are few logs");
        use_it(&mut self.replicas.borrow_mut()[index])
    }

    /// Notes that a process opens the data directory.
    pub(super) fn note_start(&self) {
        self.starts.set(self.starts.get() + 1);
    }

    pub(super) fn violation(&self, what: String) {
        self.violations.borrow_mut().push(what);
    }

    pub(super) fn judge(&self, number: u64, judged: Result<(), String>) {
        if let Err(what) = judged {
            self.violation(format!("log {number} {what}"));
        }
    }

    pub(super) fn count(counter: &Cell<u64>, more: usize) {
        counter.set(counter.get() + u64::try_from(more).unwrap_or(0));
    }
}

/// One of those who work.
pub(super) struct Hand {
    pub(super) ledger: Rc<Ledger>,
    pub(super) stores: Rc<Stores>,
    pub(super) rng: Rng,
    pub(super) logs: u64,
    pub(super) is_over: Rc<Cell<bool>>,
}

impl Hand {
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

    /// Takes a log for cutting or deleting, unless somebody has it.
    pub(super) fn take(&mut self) -> Option<(u64, Rc<Log>)> {
        let (number, log) = self.draw_log();
        let was_busy = self
            .ledger
            .with(number, |model| std::mem::replace(&mut model.is_busy, true));
        (!was_busy).then_some((number, log))
    }

    pub(super) fn give_back(&self, number: u64) {
        self.ledger.with(number, |model| model.is_busy = false);
    }
}

/// Appends as a broker does, waiting for room; `None` if the log takes nothing any more.
pub(super) async fn append(
    ledger: &Ledger,
    number: u64,
    log: &Log,
    bytes: &Bytes,
) -> Option<Stored> {
    let batch = Batch::parse(bytes).expect("the builder makes whole batches");
    let batch = record::check_stored(batch).expect("the builder makes sound batches");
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
            Err(AppendError::Full) if ledger.usage.has_upkeep => runtime::sleep(SYNC_MAX).await,
            Err(AppendError::Offline(_) | AppendError::Full) => return None,
            Err(error) => {
                ledger.violation(format!("log {number} refuses a sound batch: {error}"));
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
            // Those of this run, mostly.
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
