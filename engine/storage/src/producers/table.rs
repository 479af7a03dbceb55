//! The state of idempotent producers: the last five batches of each, used to detect duplicates and
//! sequence gaps.
//!
//! See KIP-98, and Kafka's `ProducerStateEntry` and `ProducerAppendInfo`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use record::Producer;
use types::limits::PRODUCER_BATCHES_MAX;
use types::{CollectMap, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::error::AppendError;
use crate::mutants::{self, Mutant};

/// The maximum number of producers per log. Beyond it, the least recently active ones are evicted.
pub(crate) const LOG_PRODUCERS_MAX: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerBatch {
    pub(crate) first_sequence: Sequence,
    pub(crate) last_sequence: Sequence,
    pub(crate) first: Offset,
    pub(crate) next: Offset,
    /// The log append time, or the largest record timestamp.
    pub(crate) timestamp: TimestampMs,
}

impl ProducerBatch {
    /// Creates the entry for a batch with the offsets from `first` to `next`.
    pub(crate) fn of(
        producer: &Producer,
        first: Offset,
        next: Offset,
        timestamp: TimestampMs,
    ) -> Self {
        let count = next.since(first).unwrap_or(1);
        let count = u32::try_from(count).expect("a batch counts its records in 32 bits");
        Self {
            first_sequence: producer.base_sequence,
            last_sequence: producer.base_sequence.after(count - 1),
            first,
            next,
            timestamp,
        }
    }
}

/// The state of one producer in one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProducerState {
    pub(crate) epoch: ProducerEpoch,
    /// The time of the producer's last append by this node's clock, or an upper bound of it
    /// after recovery.
    pub(crate) seen: TimestampMs,
    /// Between 1 and [`PRODUCER_BATCHES_MAX`] batches, oldest first.
    pub(crate) batches: VecDeque<ProducerBatch>,
}

/// An active producer of a log, as reported by DescribeProducers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    /// The sequence of its last record, or `None` if it has none in this epoch.
    pub last_sequence: Option<Sequence>,
    /// The timestamp of its last batch.
    pub last_timestamp: TimestampMs,
    /// The coordinator epoch of its latest marker.
    pub coordinator_epoch: Option<LeaderEpoch>,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// Numbers of producers whose state a log has deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForgottenProducers {
    pub expired: usize,
    /// Those that had to make room for others.
    pub evicted: usize,
}

/// The sequence numbers that are accepted from a producer that the log has no state for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstSequence {
    /// Any sequence is accepted, because the producer's state may have expired.
    Any,
    /// Only zero is accepted, because the caller knows that the producer's first batch is still to
    /// come.
    Zero,
    /// The batch is from a coordinator, so its sequence is never checked. Its epoch still is.
    Unchecked,
}

/// The result of checking a batch's sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceCheck {
    /// The batch is next in sequence.
    New,
    /// The log already has this batch.
    Duplicate(ProducerBatch),
}

/// The producers of one log.
///
/// Producers are evicted in the order of their last offsets, not by time. Reloading the log
/// therefore evicts the same producers as the running log did, regardless of record timestamps.
///
/// Invariants:
/// 1. Each producer appears once with the end of its last batch: in `pinned_by_last_offset` if it
///    is pinned, and otherwise in `by_last_offset`.
/// 2. There are at most [`LOG_PRODUCERS_MAX`] producers, unless more than that are pinned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Producers {
    states: BTreeMap<ProducerId, ProducerState>,
    /// The eviction order, least recently active first.
    by_last_offset: BTreeSet<(Offset, ProducerId)>,
    /// Kept apart, so that an append never has to search past the open transactions.
    pinned_by_last_offset: BTreeSet<(Offset, ProducerId)>,
    /// The producers with an open transaction, which are never evicted.
    pinned: BTreeSet<ProducerId>,
    /// The end of the last offsets that were skipped. Compaction keeps a producer's last batch only
    /// while its replica knows the producer, so any batch may have been there.
    gap_end: Option<Offset>,
}

impl Producers {
    /// Checks the epoch and sequence of a batch of `count` records before it is appended.
    ///
    /// Fails with [`AppendError::InvalidProducerEpoch`] or [`AppendError::OutOfOrderSequence`].
    pub(crate) fn check(
        &self,
        producer: &Producer,
        count: u32,
        first: FirstSequence,
    ) -> Result<SequenceCheck, AppendError> {
        let Some(state) = self.states.get(&producer.id) else {
            return match first {
                FirstSequence::Any | FirstSequence::Unchecked => Ok(SequenceCheck::New),
                FirstSequence::Zero => expect_sequence(producer, Sequence::ZERO),
            };
        };
        if producer.epoch < state.epoch {
            return Err(AppendError::InvalidProducerEpoch {
                producer: producer.id,
                got: producer.epoch,
                current: state.epoch,
            });
        }
        if first == FirstSequence::Unchecked {
            return Ok(SequenceCheck::New);
        }
        let want = if producer.epoch > state.epoch {
            Sequence::ZERO
        } else {
            let last_sequence = producer.base_sequence.after(count - 1);
            let same = |batch: &&ProducerBatch| {
                batch.first_sequence == producer.base_sequence
                    && batch.last_sequence == last_sequence
            };
            if let Some(&batch) = state.batches.iter().find(same) {
                return Ok(SequenceCheck::Duplicate(batch));
            }
            match state.batches.back() {
                Some(last) => last.last_sequence.after(1),
                None => return Ok(SequenceCheck::New),
            }
        };
        let is_ahead = producer.epoch > state.epoch || producer.base_sequence.follows(want);
        if is_ahead && first == FirstSequence::Any && self.precedes_gap(state) {
            return Ok(SequenceCheck::New);
        }
        expect_sequence(producer, want)
    }

    /// Records that the log has no batches in some offsets that end at `end`.
    pub(crate) fn record_gap(&mut self, end: Offset) {
        self.gap_end = self.gap_end.max(Some(end));
    }

    pub(crate) fn gap_end(&self) -> Option<Offset> {
        self.gap_end
    }

    /// Returns whether a producer may have written later batches than those that the log has.
    pub(crate) fn precedes_gap(&self, state: &ProducerState) -> bool {
        self.gap_end.is_some_and(|end| state.end() < end)
            && !mutants::is_on(Mutant::GapKeepsSequences)
    }

    /// Records a batch that was appended or found by recovery. This takes logarithmic time, even if
    /// it evicts a producer. Returns the number that it has evicted.
    pub(crate) fn record(
        &mut self,
        producer: &Producer,
        batch: ProducerBatch,
        seen: TimestampMs,
    ) -> usize {
        if let Some(state) = self.states.get_mut(&producer.id) {
            let before = state.end();
            state.record(producer.epoch, batch, seen);
            let order = self.order_of(producer.id);
            order.remove(&(before, producer.id));
            order.insert((batch.next, producer.id));
            return 0;
        }
        let before = self.count();
        while self.count() >= LOG_PRODUCERS_MAX && self.evictable() > 0 {
            self.evict_oldest();
        }
        let evicted = before - self.count();
        let mut state = ProducerState {
            epoch: producer.epoch,
            seen,
            batches: VecDeque::with_capacity(PRODUCER_BATCHES_MAX),
        };
        state.record(producer.epoch, batch, seen);
        self.restore(producer.id, state);
        evicted
    }

    /// Merges in batches that loading missed, at any offsets.
    pub(crate) fn merge(&mut self, missed: Self) {
        self.gap_end = self.gap_end.max(missed.gap_end);
        for (id, mut state) in missed.states {
            match self.remove(id) {
                Some(known) if known.epoch > state.epoch => state = known,
                Some(known) if known.epoch == state.epoch => {
                    let both = state.batches.iter().chain(&known.batches);
                    let both: BTreeMap<_, _> =
                        both.map(|&batch| (batch.first, batch)).collect_map();
                    let older = both.len().saturating_sub(PRODUCER_BATCHES_MAX);
                    state.batches = both.into_values().skip(older).collect();
                    state.seen = state.seen.max(known.seen);
                }
                Some(_) | None => {}
            }
            self.restore(id, state);
        }
        while self.count() > LOG_PRODUCERS_MAX && self.evictable() > 0 {
            self.evict_oldest();
        }
    }

    /// Sets a producer's state, for example from a snapshot.
    pub(crate) fn restore(&mut self, id: ProducerId, state: ProducerState) {
        self.remove(id);
        self.order_of(id).insert((state.end(), id));
        self.states.insert(id, state);
        let ordered = self.by_last_offset.len() + self.pinned_by_last_offset.len();
        assert_eq!(ordered, self.states.len()); // invariant 1
    }

    /// Evicts the least recently active producer that is not pinned.
    pub(crate) fn evict_oldest(&mut self) {
        if let Some(id) = self.oldest() {
            self.remove(id);
        }
    }

    /// Returns the end of a producer's last batch, which orders evictions, unless it is pinned.
    pub(crate) fn evictable_end(&self, id: ProducerId) -> Option<Offset> {
        let state = self.states.get(&id).filter(|_| !self.pinned.contains(&id));
        state.map(ProducerState::end)
    }

    /// Protects a producer from eviction, or ends the protection.
    pub(crate) fn set_pinned(&mut self, id: ProducerId, is_pinned: bool) {
        let is_changed = if is_pinned && !mutants::is_on(Mutant::OpenProducerEvicted) {
            self.pinned.insert(id)
        } else {
            self.pinned.remove(&id)
        };
        if is_changed && let Some(state) = self.states.get(&id) {
            let entry = (state.end(), id);
            self.by_last_offset.remove(&entry);
            self.pinned_by_last_offset.remove(&entry);
            self.order_of(id).insert(entry);
        }
    }

    /// Protects exactly these producers from eviction.
    pub(crate) fn pin_only(&mut self, ids: impl Iterator<Item = ProducerId>) {
        self.pinned.clear();
        self.by_last_offset.append(&mut self.pinned_by_last_offset);
        ids.for_each(|id| self.set_pinned(id, true));
    }

    /// Returns the number of producers that can be evicted.
    pub(crate) fn evictable(&self) -> usize {
        self.by_last_offset.len()
    }

    fn oldest(&self) -> Option<ProducerId> {
        self.by_last_offset.first().map(|&(_, id)| id)
    }

    fn order_of(&mut self, id: ProducerId) -> &mut BTreeSet<(Offset, ProducerId)> {
        if self.pinned.contains(&id) {
            &mut self.pinned_by_last_offset
        } else {
            &mut self.by_last_offset
        }
    }

    /// Evicts producers that were last seen before `oldest`, in eviction order, and stops at the
    /// first one that has not expired. Returns their number.
    pub(crate) fn expire(&mut self, oldest: TimestampMs) -> usize {
        let before = self.count();
        while self.has_expired(oldest) {
            self.evict_oldest();
        }
        before - self.count()
    }

    /// Returns whether [`Self::expire`] would evict a producer.
    pub(crate) fn has_expired(&self, oldest: TimestampMs) -> bool {
        self.oldest_last_seen().is_some_and(|seen| seen < oldest)
    }

    /// Drops the batches that extend beyond `end`.
    ///
    /// A producer with no remaining batch is removed. The caller must restore the batches that the
    /// dropped ones had displaced.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.gap_end = self.gap_end.map(|gap_end| gap_end.min(end));
        let beyond: Vec<ProducerId> = self.beyond(end).map(|(id, _)| id).collect();
        for id in beyond {
            let state = self.remove(id);
            let mut state = state.expect("invariant 1: both collections have the same producers");
            state.batches.retain(|batch| batch.next <= end);
            if !state.batches.is_empty() {
                self.restore(id, state);
            }
        }
    }

    pub(crate) fn get(&self, id: ProducerId) -> Option<&ProducerState> {
        self.states.get(&id)
    }

    /// Iterates over the producers that have a batch extending beyond `end`.
    pub(crate) fn beyond(&self, end: Offset) -> impl Iterator<Item = (ProducerId, &ProducerState)> {
        let orders = [&self.by_last_offset, &self.pinned_by_last_offset].into_iter();
        let beyond = orders.flat_map(move |it| it.iter().rev().take_while(move |it| it.0 > end));
        beyond.filter_map(|&(_, id)| Some((id, self.states.get(&id)?)))
    }

    pub(crate) fn count(&self) -> usize {
        self.states.len()
    }

    /// Iterates over the producers in ID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerState)> {
        self.states.iter().map(|(&id, state)| (id, state))
    }

    /// Returns the offset of each producer's last record.
    pub(crate) fn last_offsets(&self) -> impl Iterator<Item = Offset> {
        let ends = self.states.values().map(|state| state.end().get());
        ends.filter_map(|end| Offset::new(end - 1))
    }

    /// Lists the producers for DescribeProducers.
    pub(crate) fn active(&self) -> Vec<ActiveProducer> {
        let active = |(id, state): (ProducerId, &ProducerState)| {
            let last = state.batches.back()?;
            Some(ActiveProducer {
                id,
                epoch: state.epoch,
                last_sequence: Some(last.last_sequence),
                last_timestamp: last.timestamp,
                coordinator_epoch: None,
                transaction_start: None,
            })
        };
        self.iter().filter_map(active).collect()
    }

    fn oldest_last_seen(&self) -> Option<TimestampMs> {
        self.states.get(&self.oldest()?).map(|state| state.seen)
    }

    pub(crate) fn remove(&mut self, id: ProducerId) -> Option<ProducerState> {
        let state = self.states.remove(&id)?;
        self.order_of(id).remove(&(state.end(), id));
        Some(state)
    }
}

fn expect_sequence(producer: &Producer, want: Sequence) -> Result<SequenceCheck, AppendError> {
    if producer.base_sequence == want {
        return Ok(SequenceCheck::New);
    }
    Err(AppendError::OutOfOrderSequence {
        producer: producer.id,
        got: producer.base_sequence.get(),
        want: want.get(),
    })
}

impl ProducerState {
    fn record(&mut self, epoch: ProducerEpoch, batch: ProducerBatch, seen: TimestampMs) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.batches.clear();
        }
        if self.batches.len() == PRODUCER_BATCHES_MAX {
            self.batches.pop_front();
        }
        self.batches.push_back(batch);
        self.seen = seen;
    }

    /// Returns the end offset of the producer's last batch.
    fn end(&self) -> Offset {
        self.batches.back().map_or(Offset::ZERO, |last| last.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(epoch: i16, sequence: i32) -> Producer {
        Producer {
            id: ProducerId(7),
            epoch: ProducerEpoch(epoch),
            base_sequence: Sequence::new(sequence).unwrap(),
        }
    }

    fn append(
        producers: &mut Producers,
        producer: Producer,
        count: u32,
        at: i64,
    ) -> Result<SequenceCheck, AppendError> {
        let checked = producers.check(&producer, count, FirstSequence::Any)?;
        if checked == SequenceCheck::New {
            let first = Offset::new(at).unwrap();
            let batch = ProducerBatch {
                first_sequence: producer.base_sequence,
                last_sequence: producer.base_sequence.after(count - 1),
                first,
                next: first.advance(count),
                timestamp: TimestampMs(at),
            };
            producers.record(&producer, batch, TimestampMs(at));
        }
        Ok(checked)
    }

    #[test]
    fn the_last_five_batches_are_duplicates_and_an_older_one_is_out_of_order() {
        let mut known = Producers::default();
        for index in 0..6 {
            let new = append(&mut known, producer(0, index * 2), 2, i64::from(index) * 2);
            assert_eq!(new, Ok(SequenceCheck::New));
        }
        let Ok(SequenceCheck::Duplicate(batch)) = append(&mut known, producer(0, 2), 2, 99) else {
            panic!("the second batch is one of the last five");
        };
        assert_eq!(batch.first, Offset::new(2).unwrap());
        let forgotten = append(&mut known, producer(0, 0), 2, 99);
        assert!(matches!(
            forgotten,
            Err(AppendError::OutOfOrderSequence { want: 12, .. })
        ));
    }

    #[test]
    fn a_gap_is_out_of_order_and_sequences_wrap() {
        let mut known = Producers::default();
        assert_eq!(
            append(&mut known, producer(0, i32::MAX), 1, 0),
            Ok(SequenceCheck::New)
        );
        let gap = append(&mut known, producer(0, 1), 1, 1);
        assert!(matches!(
            gap,
            Err(AppendError::OutOfOrderSequence {
                want: 0,
                got: 1,
                ..
            })
        ));
        assert_eq!(
            append(&mut known, producer(0, 0), 1, 1),
            Ok(SequenceCheck::New)
        );
    }

    #[test]
    fn a_new_epoch_starts_at_zero_and_fences_the_old() {
        let mut known = Producers::default();
        assert_eq!(
            append(&mut known, producer(1, 5), 1, 0),
            Ok(SequenceCheck::New)
        );
        let early = append(&mut known, producer(2, 5), 1, 1);
        assert!(matches!(
            early,
            Err(AppendError::OutOfOrderSequence { want: 0, .. })
        ));
        assert_eq!(
            append(&mut known, producer(2, 0), 1, 1),
            Ok(SequenceCheck::New)
        );
        let fenced = append(&mut known, producer(1, 6), 1, 2);
        assert!(matches!(
            fenced,
            Err(AppendError::InvalidProducerEpoch { .. })
        ));
    }

    #[test]
    fn truncation_and_expiry_remove_state() {
        let mut known = Producers::default();
        append(&mut known, producer(0, 0), 1, 0).unwrap();
        append(&mut known, producer(0, 1), 1, 1).unwrap();
        known.truncate(Offset::new(1).unwrap());
        assert_eq!(
            append(&mut known, producer(0, 1), 1, 1),
            Ok(SequenceCheck::New)
        );
        known.expire(TimestampMs(2));
        assert_eq!(known.active(), vec![]);
    }

    /// Records one single-record batch for each ID in `ids`, starting at offset 0.
    fn recorded(ids: &[i64], seen: impl Fn(i64) -> i64) -> Producers {
        let mut known = Producers::default();
        for (&id, at) in ids.iter().zip(0..) {
            append_one(&mut known, id, at, seen(at));
        }
        known
    }

    fn append_one(known: &mut Producers, id: i64, at: i64, seen: i64) {
        let producer = Producer {
            id: ProducerId(id),
            ..producer(0, 0)
        };
        let first = Offset::new(at).unwrap();
        let batch = ProducerBatch {
            first_sequence: Sequence::ZERO,
            last_sequence: Sequence::ZERO,
            first,
            next: first.advance(1),
            timestamp: TimestampMs(at),
        };
        known.record(&producer, batch, TimestampMs(seen));
    }

    fn ids(known: &Producers) -> Vec<i64> {
        known.iter().map(|(id, _)| id.0).collect()
    }

    #[test]
    fn a_full_log_evicts_the_least_recently_active_producer() {
        let count = i64::try_from(LOG_PRODUCERS_MAX).unwrap();
        // Fill the log, let producers 0 and 2 write again, and then add two more.
        let written: Vec<i64> = (0..count).chain([0, 2, count, count + 1]).collect();
        let known = recorded(&written, |at| at);
        assert_eq!(known.count(), LOG_PRODUCERS_MAX);
        let forgotten = (0..count + 2).filter(|&id| !known.states.contains_key(&ProducerId(id)));
        assert_eq!(forgotten.collect::<Vec<_>>(), [1, 3]);
    }

    #[test]
    fn reloading_a_full_log_evicts_the_same_producers() {
        let count = i64::try_from(LOG_PRODUCERS_MAX).unwrap();
        let written: Vec<i64> = (0..count + 5).collect();
        let live = recorded(&written, |at| 1_000 + at);
        // Record timestamps are unrelated to the order of arrival.
        let read = recorded(&written, |at| 5_000_000 - at);
        assert_eq!(ids(&live), ids(&read));
        assert_eq!(ids(&read).first(), Some(&5));
    }

    #[test]
    fn producers_expire_on_time_and_in_eviction_order() {
        let mut known = recorded(&[1, 2, 3, 4, 1], |at| {
            [0, 10, 40, 20, 30][usize::try_from(at).unwrap()]
        });
        known.expire(TimestampMs(10));
        assert_eq!(ids(&known), [1, 2, 3, 4]);
        known.expire(TimestampMs(11));
        assert_eq!(ids(&known), [1, 3, 4]);
        // Producer 3 has a later timestamp than producer 4, which wrote after it.
        known.expire(TimestampMs(21));
        assert_eq!(ids(&known), [1, 3, 4]);
        known.expire(TimestampMs(41));
        assert_eq!(ids(&known), [] as [i64; 0]);
    }

    /// An append looks only at the first entry of the eviction order.
    #[test]
    fn pinned_producers_are_not_in_the_eviction_order() {
        let mut known = Producers::default();
        for id in 0..1_001 {
            append_one(&mut known, id, id, 0);
            known.set_pinned(ProducerId(id), id < 1_000);
        }
        append_one(&mut known, 7, 1_001, 0);
        assert_eq!((known.by_last_offset.len(), known.count()), (1, 1_001));
        known.expire(TimestampMs(1));
        assert_eq!((known.by_last_offset.len(), known.count()), (0, 1_000));
        known.truncate(Offset::new(900).unwrap());
        assert_eq!((known.by_last_offset.len(), known.count()), (0, 900));
        known.pin_only([ProducerId(7)].into_iter());
        known.expire(TimestampMs(1));
        assert_eq!(ids(&known), [7]);
    }

    /// After any sequence of operations, the eviction order matches the producers' last offsets.
    #[test]
    fn the_eviction_order_follows_the_last_offsets() {
        let mut known = Producers::default();
        let mut drawn = 42_u64;
        let mut draw = |below: i64| {
            drawn = drawn
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            i64::try_from(drawn >> 33).unwrap() % below
        };
        let mut end = 0;
        for _ in 0..5_000 {
            match draw(20) {
                0 => {
                    end -= draw(end.min(8) + 1);
                    known.truncate(Offset::new(end).unwrap());
                }
                1 => _ = known.expire(TimestampMs(end - 60)),
                2 => known.evict_oldest(),
                3 => {
                    let mut restored = Producers::default();
                    for (id, state) in known.iter() {
                        restored.restore(id, state.clone());
                    }
                    assert_eq!(restored, known);
                }
                _ => {
                    append_one(&mut known, draw(30), end, end);
                    end += 1;
                }
            }
            let walked = known.iter().map(|(id, state)| (state.end(), id));
            assert_eq!(walked.collect::<BTreeSet<_>>(), known.by_last_offset);
            let end = Offset::new(end).unwrap();
            assert!(
                known
                    .by_last_offset
                    .last()
                    .is_none_or(|&(last, _)| last <= end)
            );
        }
    }
}
