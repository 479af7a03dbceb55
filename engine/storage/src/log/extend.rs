//! Adds a batch with known offsets and epoch to a log: assigns its position in a segment, and
//! updates the index, epochs and producer state.
//!
//! Leaders and followers share this code, so their logs have the same structure.

use record::Producer;
use runtime::Piece;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::handle::Log;
use super::roll::roll_if_due;
use crate::config::{
    Durability, before, journalled_size_max, pooled_size_min, sets_only_keys_with,
};
use crate::disk::{Priority, Uncovered, debt_max, debt_of};
use crate::mutants::{self, Mutant};
use crate::producers::{ForgottenProducers, ProducerBatch};
use crate::shared::Shared;
use crate::state::{Appends, LogState, Memory, TailBatch, copy_to_heap};
use crate::transactions::Event;

/// A batch that is ready to be stored.
pub(super) struct NewBatch {
    pub(super) bytes: Piece,
    /// The base offset, at or after the log end offset.
    pub(super) first: Offset,
    /// The offset after the last record.
    pub(super) next: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) max_timestamp: TimestampMs,
    pub(super) producer: Option<Producer>,
    pub(super) event: Option<Event>,
    /// Whether compaction has removed all its records.
    pub(super) is_empty: bool,
}

impl Log {
    /// Returns whether batches of these sizes can be stored now. [`Log::until_writable`] waits
    /// until they can.
    pub(super) fn may_extend(
        &self,
        state: &mut LogState,
        sizes: impl IntoIterator<Item = u64>,
        priority: Priority,
    ) -> bool {
        let (mut has_direct, mut journalled) = (false, 0);
        for size in sizes {
            if self.is_direct(size) {
                has_direct = true;
            } else {
                journalled += size;
            }
        }
        if has_direct {
            state.direct.needs_memory = !self.shared.has_direct_memory();
        }
        let tails = &self.shared.tails;
        let is_vital = priority == Priority::EndsTransaction || state.config.is_internal;
        state.wanted_memory = tails.memory_for(journalled, is_vital);
        // On a full disk, no write-out may free memory, and the reserve limits what is accepted.
        let lacks_memory = (has_direct && state.direct.needs_memory)
            || (journalled > 0 && !tails.has_wanted_memory(state) && !self.shared.space.is_full());
        state.has_memory_turn = false;
        let may_write = state.is_accessible && state.appends == Appends::Open;
        may_write && !state.needs_roll_base() && !lacks_memory
    }

    /// Checks that the reserve covers batches of these sizes, which go into at most `segments` segments.
    pub(super) fn check_space(
        &self,
        sizes: impl IntoIterator<Item = u64>,
        segments: u64,
        mut priority: Priority,
    ) -> Result<(), Uncovered> {
        if self.ends_transactions.get() {
            priority = Priority::EndsTransaction;
        }
        let mut journalled = 0;
        for size in sizes {
            if self.is_direct(size) {
                priority = Priority::Ordinary;
            } else {
                journalled += size;
            }
        }
        self.shared
            .space
            .admit(debt_max(journalled, segments), priority)
    }

    /// Returns the disk space that a replay of the log's next batch needs. A batch that is too large for
    /// the journal is in its segment before it is acknowledged.
    fn debt_of_next(&self, state: &LogState, size: u64) -> u32 {
        if self.is_direct(size) || mutants::is_on(Mutant::TailExceedsReserve) {
            return 0;
        }
        let debt = debt_of(state.active.at.position, size, state.tail.debt());
        u32::try_from(debt).expect("no batch is that large")
    }

    /// Returns whether a batch of this size must be written directly to its segment.
    pub(super) fn is_direct(&self, size: u64) -> bool {
        size > journalled_size_max(self.shared.options.journal_file_size)
    }

    /// Copies the log's next batch. A large one goes to the pool if that has room, from where it is
    /// written without another copy.
    pub(super) fn copy_batch(&self, head: &[u8], body: &[u8]) -> Piece {
        let size = ByteCount::from(head.len() + body.len()).0;
        if size >= pooled_size_min(self.shared.options.journal_file_size) && !self.is_direct(size) {
            // If the batch starts a new segment after all, its writes copy it.
            let state = self.core.state.borrow();
            let position = state.active.at.position;
            let last = state.tail.last().map(|last| &last.bytes[..]);
            let before = last.or(state.partial.as_deref()).unwrap_or_default();
            let Shared { tails, cache, .. } = &*self.shared;
            if let Some(piece) = tails.copy(cache, &[head, body], (position, before)) {
                return piece;
            }
        }
        copy_to_heap(head, body)
    }

    /// Adds a batch at the end of the log. The caller must enqueue the log for the next round.
    pub(super) fn extend(&self, new: NewBatch, now: TimestampMs) {
        let size = ByteCount::of(&new.bytes).0;
        let state = &mut *self.core.state.borrow_mut();
        roll_if_due(state, size, new.max_timestamp, now);
        record_append_time(state, &new, now);
        let header = record::BatchHeader::read(&new.bytes).ok();
        state.last_checksum = header.and_then(record::BatchHeader::original_crc);
        let is_direct = self.is_direct(size);
        // The spool has no room for a direct batch, and a replay would take a gap for a lost record.
        if is_direct || new.first > state.offsets.end() || has_synced_keys(state, &new.bytes) {
            state.must_sync_to = new.next;
        }
        let at = state.active.at;
        let stored = TailBatch {
            bytes: new.bytes,
            segment: at.segment,
            position: at.position,
            first: new.first,
            next: new.next,
            epoch: new.epoch,
            max_timestamp: if new.is_empty {
                TimestampMs::NONE
            } else {
                new.max_timestamp
            },
            has_producer: new.producer.is_some(),
            is_direct,
            is_reserved: !is_direct
                && state.wanted_memory != Memory::Common
                && !self.shared.tails.has_memory(),
            debt: self.debt_of_next(state, size),
        };
        let interval = state.config.index_interval.0.max(1);
        state
            .segments
            .append(stored.segment, &stored.indexed(), interval);
        state.snapshots.distance += size;
        state
            .epochs
            .append(new.epoch, new.first, state.offsets.end());
        // An empty epoch that an older one has replaced may be started again.
        state.durable_epoch = state.durable_epoch.min(new.epoch);
        if new.first > state.offsets.end() {
            state.producers.record_gap(new.first);
        }
        if new.is_empty && new.producer.is_none() {
            // A repair fills gaps with such batches.
            state.producers.record_gap(new.next);
        }
        if let Some(event) = new.event {
            self.record_event(state, event, (new.first, new.next), now);
        }
        if let Some(producer) = new.producer {
            let batch = ProducerBatch::of(&producer, new.first, new.next, new.max_timestamp);
            state.has_producers = true;
            if let Some(high_watermark) = state.offsets.replicated_watermark() {
                let displaced = &mut state.displaced;
                displaced.record(&state.producers, &producer, new.next, high_watermark);
            }
            state.forgotten.evicted += state.producers.record(&producer, batch, now);
            if (state.producers).has_expired(before(now, self.shared.options.producer_expiry)) {
                state.forgotten.expired += state.producers.expire(self.oldest_kept_producer(now));
            }
        }
        state.active.at.position += size;
        state.offsets.append(new.first..new.next);
        let footprint = stored.footprint();
        state.tail.push(stored);
        if state.direct.is_writing {
            self.shared.writes.notify_appended();
        }
        self.shared.tails.charge(&self.core, state, footprint);
        self.shared.space.charge(footprint.debt);
    }

    /// Records a transactional batch or a marker. The last stable offset does not move, because the
    /// batch is not below the high watermark yet.
    fn record_event(
        &self,
        state: &mut LogState,
        event: Event,
        (first, next): (Offset, Offset),
        now: TimestampMs,
    ) {
        let (is_open, high_watermark) = (
            matches!(event, Event::Data(..)),
            state.offsets.high_watermark(),
        );
        state.transactions.record(event, first, now, high_watermark);
        state.producers.set_pinned(event.producer(), is_open);
        state.has_producers = true;
        state.must_sync_to = next;
        if !is_open {
            state.transactions.expire(self.oldest_kept_producer(now));
        }
    }

    /// Returns the time since which a producer must have been active. The time of an append may
    /// come from a clock that has jumped ahead.
    fn oldest_kept_producer(&self, now: TimestampMs) -> TimestampMs {
        let now = now.min(runtime::expiry_time());
        before(now, self.shared.options.producer_expiry)
    }

    /// Returns the numbers of producers that the log has forgotten since the last call.
    pub fn take_forgotten_producers(&self) -> ForgottenProducers {
        std::mem::take(&mut self.core.state.borrow_mut().forgotten)
    }
}

#[inline]
fn record_append_time(state: &mut LogState, new: &NewBatch, now: TimestampMs) {
    if !state.append_times.extend(new.first..new.next, now) {
        let segment = state.active.at.segment;
        let retention = state.config.retention_age;
        (state.append_times).begin(new.first..new.next, segment, new.epoch, now, retention);
    }
}

/// Returns whether a batch has keys to which the log's `os` durability does not apply.
fn has_synced_keys(state: &LogState, batch: &[u8]) -> bool {
    matches!(state.config.durability, Durability::OsForKeys(prefix) if !sets_only_keys_with(prefix, batch))
        && !mutants::is_on(Mutant::OtherKeysNotSynced)
}
