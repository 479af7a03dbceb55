//! Rebuilds the producer state after a truncation, as if the removed batches had never arrived.
//!
//! The state has only the last five batches of each producer, so the removed batches may have
//! displaced some that remain. Each affected producer is traced backwards through its state, then
//! through [`Displaced`], and only then through the log itself.
//!
//! [`Displaced`]: crate::producers::Displaced

use std::collections::{BTreeMap, VecDeque};

use record::{Batches, Producer, check_stored};
use types::limits::PRODUCER_BATCHES_MAX;
use types::{ByteCount, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::handle::Log;
use super::read::ReadLimits;
use crate::config::millis;
use crate::error::ReadError;
use crate::mutants::{self, Mutant};
use crate::producers::{ProducerBatch, ProducerState, Written};
use crate::segment::FirstBatch;

/// The log is read backwards in windows of offsets, which double in length between these bounds.
/// They grow further through gaps, which a mirror can have of any length.
const WINDOW_MIN: i64 = 16;
const WINDOW_MAX: i64 = 64 * 1024;

const READ_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// A window above [`WINDOW_MAX`] is given up after this many bytes, and tried again at half its length.
const LONG_WINDOW_SIZE_MAX: ByteCount = ByteCount::mib(4);

/// The search stops after this many bytes, because the replica does not fetch from its leader
/// meanwhile. Kafka reads up to one segment, which has this size by default.
const SEARCH_SIZE_MAX: ByteCount = ByteCount::mib(1024);

/// The minimum size charged for a window, even if compaction has emptied it.
const WINDOW_COST_MIN: ByteCount = ByteCount::kib(16);

/// The batches of one producer that the backward search has found so far.
struct History {
    /// The oldest batch found so far, whether or not it survives the truncation.
    oldest: Written,
    /// The batches that survive, oldest first.
    kept: VecDeque<ProducerBatch>,
    seen: TimestampMs,
    /// Whether the batch before `oldest` is no longer in the log.
    is_broken: bool,
}

impl History {
    /// Returns whether the state needs no older batch.
    fn is_complete(&self) -> bool {
        let Written { epoch, batch, .. } = self.oldest;
        let is_first = batch.first_sequence == Sequence::ZERO
            && (epoch == ProducerEpoch(0) || !self.kept.is_empty());
        self.is_broken || is_first || self.kept.len() == PRODUCER_BATCHES_MAX
    }

    /// Adds the producer's previous batch, for a log that will end at `end`.
    fn extend(&mut self, previous: Written, end: Offset) {
        self.oldest = previous;
        if previous.batch.next <= end {
            self.kept.push_front(previous.batch);
        }
    }

    /// Returns whether `older` directly precedes the oldest batch. With any other batch as its
    /// last, the producer's next batch would be rejected as out of order.
    fn is_preceded_by(&self, older: &Written) -> bool {
        let Written { epoch, batch, .. } = self.oldest;
        if older.epoch == epoch {
            older.batch.last_sequence.after(1) == batch.first_sequence
        } else {
            older.epoch < epoch && self.kept.is_empty()
        }
    }
}

/// The producers that a truncation to `end` affects.
struct Rewind {
    end: Offset,
    histories: BTreeMap<ProducerId, History>,
}

impl Rewind {
    fn begin(&mut self, id: ProducerId, state: &ProducerState) {
        let epoch = state.epoch;
        let mut newest_first = state.batches.iter().rev();
        let Some(&batch) = newest_first.next() else {
            return;
        };
        let mut history = History {
            oldest: Written { id, epoch, batch },
            kept: VecDeque::with_capacity(PRODUCER_BATCHES_MAX),
            seen: state.seen,
            is_broken: false,
        };
        for &batch in newest_first {
            history.extend(Written { id, epoch, batch }, self.end);
        }
        self.histories.insert(id, history);
    }

    fn wants(&self, written: &Written) -> bool {
        let history = self.histories.get(&written.id);
        history.is_some_and(|it| !it.is_complete() && written.batch.next <= it.oldest.batch.first)
    }

    /// Adds a batch. The batches of each producer must be passed from newest to oldest.
    fn record(&mut self, written: Written) {
        let is_wanted = self.wants(&written);
        let Some(history) = self.histories.get_mut(&written.id).filter(|_| is_wanted) else {
            return;
        };
        if history.is_preceded_by(&written) {
            history.extend(written, self.end);
        } else {
            history.is_broken = true;
        }
    }

    /// Iterates over the oldest known batch of each producer that needs an older one.
    fn open_ends(&self) -> impl Iterator<Item = ProducerBatch> {
        let open = self
            .histories
            .values()
            .filter(|history| !history.is_complete());
        open.map(|history| history.oldest.batch)
    }

    fn finish(self) -> Vec<(ProducerId, ProducerState)> {
        let remembered = self
            .histories
            .into_iter()
            .filter(|it| !it.1.kept.is_empty());
        let state = |history: History| ProducerState {
            epoch: history.oldest.epoch,
            seen: history.seen,
            batches: history.kept,
        };
        remembered
            .map(|(id, history)| (id, state(history)))
            .collect()
    }
}

/// The relevant batches in a range of offsets.
struct Window {
    found: Vec<Written>,
    size: ByteCount,
    newest: Option<TimestampMs>,
    /// False if the window was given up before its end.
    is_whole: bool,
}

impl Log {
    /// Returns the state at `end` of each producer that has batches on both sides of it.
    ///
    /// The caller must block appends. The search stops without an error at damaged batches, and at
    /// records that are so old that their producers have expired.
    pub(super) async fn producers_at(
        &self,
        end: Offset,
    ) -> Result<Vec<(ProducerId, ProducerState)>, ReadError> {
        if mutants::is_on(Mutant::TruncationForgetsProducers) {
            return Ok(Vec::new());
        }
        let histories = BTreeMap::new();
        let mut rewind = Rewind { end, histories };
        {
            let state = self.core.state.borrow();
            for (id, producer) in state.producers.beyond(end) {
                rewind.begin(id, producer);
            }
            for written in state.displaced.beyond(end) {
                rewind.record(written);
            }
        }
        self.search(&mut rewind).await?;
        Ok(rewind.finish())
    }

    async fn search(&self, rewind: &mut Rewind) -> Result<(), ReadError> {
        let expiry = millis(self.shared.options.producer_expiry);
        let (mut searched_from, mut length, mut size) = (self.positions().end, WINDOW_MIN, 0);
        while let Some(latest) = rewind.open_ends().map(|batch| batch.first).max() {
            let (start, until) = (self.positions().start, latest.min(searched_from));
            if until <= start || size >= SEARCH_SIZE_MAX.0 {
                break;
            }
            let from = Offset::new(until.get() - length).map_or(start, |from| from.max(start));
            let is_long = until.get() - from.get() > WINDOW_MAX;
            let window = match self.read_window(rewind, from, until).await {
                Ok(window) => window,
                // The wanted batches may lie between the damage and the end of the window.
                Err(ReadError::Corrupt { .. }) if is_long => Window {
                    found: Vec::new(),
                    size: LONG_WINDOW_SIZE_MAX,
                    newest: None,
                    is_whole: false,
                },
                Err(ReadError::Corrupt { .. } | ReadError::OutOfRange { .. }) => break,
                Err(error) => return Err(error),
            };
            size += window.size.max(WINDOW_COST_MIN).0;
            if !window.is_whole {
                length = (until.get() - from.get()) / 2;
                continue;
            }
            for written in window.found.into_iter().rev() {
                rewind.record(written);
            }
            let has_expired = |batch: ProducerBatch| {
                // The batch may have its time from a clock that had jumped ahead.
                let latest = batch.timestamp.min(runtime::expiry_time());
                let age = |newest: TimestampMs| latest.0.saturating_sub(newest.0);
                // Old timestamps say nothing about the time of the append.
                let appended = self.core.state.borrow().append_times.at(from);
                (window.newest).is_some_and(|newest| age(newest.max(appended)) > expiry)
            };
            if rewind.open_ends().all(has_expired) {
                break;
            }
            searched_from = from;
            length = if window.size < WINDOW_COST_MIN {
                length.saturating_mul(2)
            } else {
                length.saturating_mul(2).min(WINDOW_MAX).max(length)
            };
        }
        Ok(())
    }

    async fn read_window(
        &self,
        rewind: &Rewind,
        mut from: Offset,
        until: Offset,
    ) -> Result<Window, ReadError> {
        let limits = ReadLimits {
            size_max: READ_SIZE_MAX,
            until,
            first_batch: FirstBatch::Whole,
        };
        let mut window = Window {
            found: Vec::new(),
            size: ByteCount::ZERO,
            newest: None,
            is_whole: true,
        };
        let is_long = until.get() - from.get() > WINDOW_MAX;
        while from < until {
            if is_long && window.size > LONG_WINDOW_SIZE_MAX {
                window.is_whole = false;
                break;
            }
            let read = self.read(from, limits).await?;
            for chunk in read.chunks {
                let bytes = chunk.read().await?;
                for batch in Batches::new(&bytes).flatten() {
                    let timestamp = Some(batch.header().max_timestamp());
                    let timestamp = timestamp.filter(|&it| it > TimestampMs::NONE);
                    window.newest = window.newest.max(timestamp);
                    let found = written(batch).filter(|written| rewind.wants(written));
                    window.found.extend(found);
                }
                runtime::yield_if_due().await;
            }
            window.size.0 += read.size.0;
            from = read.end.unwrap_or(until);
        }
        Ok(window)
    }
}

fn written(batch: record::Batch<'_>) -> Option<Written> {
    let producer = Producer::of(batch.header())?;
    let checked = check_stored(batch).ok()?;
    let (first, next) = (checked.base_offset(), checked.end_offset());
    Some(Written {
        id: producer.id,
        epoch: producer.epoch,
        batch: ProducerBatch::of(&producer, first, next, checked.max_timestamp()),
    })
}
