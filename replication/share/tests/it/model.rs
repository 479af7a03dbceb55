//! The rules of delivery, written with one state for each offset.

use std::collections::BTreeMap;

use share::{AckError, Acknowledgement, AcquireMode, Counts, Limits, Member, Read, Want};
use types::Monotonic;

use crate::support::{ACCEPT, GAP, REJECT, RELEASE, RENEW};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unfinished {
    pub(crate) failed: u8,
    closes: u8,
    pub(crate) lock: Option<(Member, Monotonic)>,
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) records: BTreeMap<i64, Unfinished>,
    pub(crate) end: i64,
    pub(crate) counts: Counts,
    closed: Option<Monotonic>,
}

impl Model {
    pub(crate) fn start(&self) -> i64 {
        self.records.keys().next().copied().unwrap_or(self.end)
    }

    pub(crate) fn next_offset(&self, limits: &Limits, room: u32) -> Option<i64> {
        let available = self.records.iter().find(|it| it.1.lock.is_none());
        let has_room = room > 0 && self.records.len() < limits.locks_max as usize;
        (available.map(|it| *it.0)).or_else(|| has_room.then_some(self.end))
    }

    /// Returns the offset and delivery count of each record, and the indexes of their batches.
    pub(crate) fn acquire(
        &mut self,
        now: Monotonic,
        limits: &Limits,
        room: u32,
        want: &mut Want,
        read: &Read<'_>,
    ) -> (Vec<(i64, u8)>, Vec<usize>) {
        let (mut taken, mut batches) = (Vec::new(), Vec::new());
        let first = self.next_offset(limits, room);
        let Some(first) = first.filter(|it| *it >= read.offsets.start.get()) else {
            return (taken, batches);
        };
        let (before, old_end) = (self.records.clone(), self.end);
        // For new records: how many were taken, and whether their batch began below the limit.
        let (mut new_count, mut admitted) = (0, None);
        let mut suspects = None;
        for offset in first..read.offsets.end.get() {
            let is_new = offset >= old_end;
            let state = before.get(&offset).filter(|it| it.lock.is_none());
            let is_same_run = state.is_some() && before.get(&(offset - 1)) == state;
            if !is_same_run {
                if suspects.is_some() && !taken.is_empty() {
                    break;
                }
                suspects = state.and_then(|_| suspects_max(&before, offset, limits));
                if suspects.is_some() && !want.is_empty {
                    suspects = None;
                    break;
                }
            }
            if state.is_none() && !is_new {
                continue;
            }
            let has = |it: &share::Batch| {
                (it.offsets.start.get()..it.offsets.end.get()).contains(&offset) && !it.is_skipped
            };
            let Some(index) = read.batches.iter().position(has) else {
                self.records.remove(&offset);
                self.end = self.end.max(offset + 1);
                continue;
            };
            let (is_begun, size) = (batches.last() == Some(&index), read.batches[index].size);
            let rounds = want.mode == AcquireMode::BatchOptimized && suspects.is_none();
            let is_below_limit = before.len() + new_count < limits.locks_max as usize;
            let is_admitted = is_below_limit || (rounds && admitted == Some(index));
            if (want.records == 0 && !(rounds && is_begun))
                || !(is_begun || want.is_empty || size <= want.bytes)
                || (is_new && !(is_admitted && new_count < room as usize))
                || suspects == Some(taken.len())
            {
                break;
            }
            if is_new {
                (new_count, admitted, self.end) = (new_count + 1, Some(index), offset + 1);
            }
            if !is_begun {
                batches.push(index);
                want.bytes = want.bytes.saturating_sub(size);
            }
            (want.records, want.is_empty) = (want.records.saturating_sub(1), false);
            let record = self.records.entry(offset).or_default();
            record.lock = Some((want.member.clone(), now.after(limits.lock_duration)));
            taken.push((offset, record.failed + 1));
        }
        if suspects.is_some() && !taken.is_empty() {
            want.records = 0;
        }
        (taken, batches)
    }

    pub(crate) fn acknowledge(
        &mut self,
        now: Monotonic,
        limits: &Limits,
        member: &str,
        acks: &[Acknowledgement<'_>],
    ) -> Result<(), AckError> {
        let mut each: Vec<(i64, i8)> = Vec::new();
        for ack in acks {
            let offsets: Vec<i64> = (ack.first..=ack.last).collect();
            if offsets.is_empty()
                || ack.first <= each.last().map_or(-1, |it| it.0)
                || ![1, offsets.len()].contains(&ack.types.len())
                || ack.types.iter().any(|it| !(GAP..=RENEW).contains(it))
            {
                return Err(AckError::Invalid);
            }
            each.extend(offsets.into_iter().zip(ack.types.iter().copied().cycle()));
        }
        if !limits.may_renew && each.iter().any(|it| it.1 == RENEW) {
            return Err(AckError::RenewForbidden);
        } else if !self.records.is_empty() && each.iter().any(|it| it.0 >= self.end) {
            return Err(AckError::Invalid);
        }
        each.retain(|it| it.0 >= self.start());
        let held = self.held_by(member);
        if !each.iter().all(|it| held.contains(&it.0)) {
            return Err(AckError::NotHeld);
        }
        for (offset, kind) in each {
            self.counts.accepted += u64::from(kind == ACCEPT);
            self.counts.rejected += u64::from(kind == REJECT);
            self.counts.released += u64::from(kind == RELEASE);
            match kind {
                RENEW => {
                    let lock = (member.into(), now.after(limits.lock_duration));
                    self.records.get_mut(&offset).unwrap().lock = Some(lock);
                }
                RELEASE => self.fail(offset, limits),
                _ => _ = self.records.remove(&offset),
            }
        }
        Ok(())
    }

    pub(crate) fn held_by(&self, member: &str) -> Vec<i64> {
        self.locked(|it| *it.0 == *member)
    }

    pub(crate) fn locked(&self, is_wanted: impl Fn(&(Member, Monotonic)) -> bool) -> Vec<i64> {
        let records = self.records.iter();
        let locked = records.filter(|it| it.1.lock.as_ref().is_some_and(&is_wanted));
        locked.map(|it| *it.0).collect()
    }

    pub(crate) fn end_session(&mut self, limits: &Limits, member: &str) {
        for offset in self.held_by(member) {
            self.counts.released += 1;
            self.fail(offset, limits);
        }
    }

    pub(crate) fn close_session(
        &mut self,
        now: Monotonic,
        limits: &Limits,
        member: &str,
        opened: Monotonic,
    ) {
        let is_first = self.closed.is_none_or(|it| it < opened);
        for offset in self.held_by(member) {
            self.counts.released += 1;
            let record = self.records.get_mut(&offset).unwrap();
            record.lock = None;
            if is_first {
                self.closed = Some(now);
                let is_last = record.failed + 1 >= limits.delivery_limit;
                record.closes += u8::from(is_last);
                if !is_last || record.closes == 25 {
                    self.fail(offset, limits);
                }
            }
        }
    }

    pub(crate) fn change_leader(&mut self) {
        self.closed = None;
        for record in self.records.values_mut() {
            record.lock = None;
            record.closes = 0;
        }
    }

    pub(crate) fn expire(&mut self, now: Monotonic, limits: &Limits) {
        for offset in self.locked(|it| it.1 <= now) {
            self.counts.expired += 1;
            self.fail(offset, limits);
        }
    }

    pub(crate) fn set_log_start(&mut self, log_start: i64) {
        for offset in 0..log_start {
            if self
                .records
                .get(&offset)
                .is_some_and(|it| it.lock.is_some())
            {
                continue;
            }
            let was_unfinished = self.records.remove(&offset).is_some() || offset >= self.end;
            self.counts.deleted += u64::from(was_unfinished);
        }
        self.end = self.end.max(log_start);
    }

    fn fail(&mut self, offset: i64, limits: &Limits) {
        let record = self.records.get_mut(&offset).unwrap();
        (record.failed, record.lock) = (record.failed + 1, None);
        if record.failed >= limits.delivery_limit {
            self.records.remove(&offset);
            self.counts.given_up += 1;
        }
    }
}

/// Returns the size of a response that starts with the run at `first`, if W6 limits it.
fn suspects_max(records: &BTreeMap<i64, Unfinished>, first: i64, limits: &Limits) -> Option<usize> {
    let (state, limit) = (&records[&first], limits.delivery_limit);
    let threshold = if limit <= 2 { 1 } else { limit.div_ceil(2) };
    if state.failed < threshold {
        return None;
    }
    let length = (0..i64::MAX).find(|it| records.get(&(first + it)) != Some(state));
    let halved = (threshold..=state.failed).fold(length.unwrap(), |count, _| count / 2);
    let is_last = state.failed + 1 >= limit;
    Some(usize::try_from(if is_last { 1 } else { halved.max(1) }).unwrap())
}
