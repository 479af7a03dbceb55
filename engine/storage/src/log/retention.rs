//! Retention by age and by size, and rolling the active segment early.

use std::collections::BTreeMap;
use std::rc::Rc;

use runtime::{Either, Queue, race};
use types::{Offset, TimestampMs};

use super::delete::{first_kept, is_emptied};
use super::extend::{is_old, roll};
use super::handle::Log;
use crate::error::{Error, Offline, ReadError};
use crate::frame::Entry;
use crate::journal::checkpoint_log;
use crate::load::load;
use crate::log_core::{Appends, LogState};
use crate::segment::{index_at, load_roll_base};

/// A segment, which may not be on disk yet.
#[derive(Clone, Copy, Debug)]
struct Segment {
    base: Offset,
    /// The end offset of its durable records.
    next: Offset,
    length: u64,
    is_last: bool,
}

impl Log {
    /// Deletes the oldest segments according to the retention settings, but none that extends
    /// beyond the last stable offset. Fails like [`Log::delete_prefix`].
    pub async fn apply_retention(&self, now: TimestampMs) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let by_age = self.first_not_expired(now).await?;
        let to = by_age.max(self.first_within_size());
        let is_due = {
            let state = self.core.state.borrow();
            // Earlier releases may have left segments below the log start offset.
            let has_leftovers = first_kept(&state, to) > state.first_segment;
            to > state.start || has_leftovers || is_emptied(&state, to)
        };
        if is_due {
            self.delete_prefix(to).await?;
        }
        Ok(())
    }

    /// Rolls the active segment if it is old, so that it can be compacted.
    pub(crate) async fn close_old_segment(&self, now: TimestampMs) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        if self.core.state.borrow().needs_roll_base() {
            load_roll_base(&self.shared, &self.core).await;
        }
        self.close_last_segment(|state| is_old(state, now)).await
    }

    /// Rolls a damaged segment if it is the active one, either now or at the next append.
    pub(crate) async fn close_segment(&self, segment: Offset) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let is_last = |state: &LogState| state.active.at.segment == segment;
        {
            let state = &mut *self.core.state.borrow_mut();
            state.active.is_damaged |= is_last(state);
        }
        self.close_last_segment(is_last).await
    }

    /// Rolls the active segment if `is_wanted` returns true, and writes out all segments before the
    /// active one.
    pub(super) async fn close_last_segment(
        &self,
        is_wanted: impl Fn(&LogState) -> bool,
    ) -> Result<(), Error> {
        let active = {
            let state = &mut *self.core.state.borrow_mut();
            let is_settled = state.appends == Appends::Open && state.durable == state.end;
            if state.active.at.position > 0 && is_settled && is_wanted(state) {
                roll(state);
                state.active.roll_base = None;
            }
            state.active.at.segment
        };
        self.close_segments_below(active).await?;
        let is_unknown = {
            let state = self.core.state.borrow();
            let is_closed = state.written_at.segment == active && state.end == active;
            is_closed && state.appends == Appends::Open && state.staged_end.segment < active
        };
        if is_unknown {
            // Without this entry, recovery would treat the closed segment as still active and
            // expect it unchanged.
            self.commit_entry(Entry::Segment { first: active }).await?;
        }
        Ok(())
    }

    /// Writes out the rest of the segments below `first`, unless the disk is full.
    pub(super) async fn close_segments_below(&self, first: Offset) -> Result<(), Error> {
        let is_open = {
            let state = self.core.state.borrow();
            let segment = state.written_at.segment;
            segment < state.active.at.segment && segment < first
        };
        if is_open && !self.shared.space.is_full() {
            // Use a separate task. If this future were dropped, its write would continue and race
            // with the next write to the same block.
            let (shared, core) = (Rc::clone(&self.shared), Rc::clone(&self.core));
            let (done, written) = runtime::oneshot();
            let checkpoint = async move {
                // The caller may have been cancelled.
                let _ignored = done.send(checkpoint_log(&shared, &core).await);
            };
            runtime::spawn(Queue::Background, checkpoint).detach();
            if let Either::Left(written) = race(written, self.shared.space.until_full()).await {
                written.unwrap_or(Err(Offline::Closed))?;
            }
        }
        Ok(())
    }

    /// Returns the oldest timestamp to retain, or `None` if there is no retention by age.
    fn oldest_kept(&self, now: TimestampMs) -> Option<TimestampMs> {
        let age = self.config().retention_age?;
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        Some(TimestampMs(now.0.saturating_sub(age_ms)))
    }

    /// Returns the largest timestamp of an open or closed segment, or [`TimestampMs::NONE`] if no
    /// record has one.
    async fn max_timestamp_of(&self, segment: Offset) -> Result<TimestampMs, ReadError> {
        let open = {
            let state = self.core.state.borrow();
            state.indexes.get(&segment).map(|index| index.max_timestamp)
        };
        if let Some(timestamp) = open {
            return Ok(timestamp);
        }
        let index = index_at(&self.shared, &self.core, segment).await;
        let index = index.map_err(|error| self.record_error(error))?;
        let unknown = if self.core.state.borrow().missing.contains_key(&segment) {
            TimestampMs::NONE
        } else {
            // Without a complete index the timestamp is unknown, so keep the segment.
            TimestampMs(i64::MAX)
        };
        Ok(index.max_timestamp().unwrap_or(unknown))
    }

    /// Returns the base offset of the first segment that has an unexpired record. A segment without
    /// timestamps expires only together with a later one.
    async fn first_not_expired(&self, now: TimestampMs) -> Result<Offset, ReadError> {
        let (start, last_stable) = {
            let state = self.core.state.borrow();
            (state.start, state.last_stable())
        };
        let Some(oldest) = self.oldest_kept(now) else {
            return Ok(start);
        };
        let segments = segments(&self.core.state.borrow());
        let mut kept = start;
        for Segment { base, next, .. } in segments {
            if next <= start {
                continue;
            }
            if next > last_stable {
                break;
            }
            let newest = self.max_timestamp_of(base).await?;
            if newest >= oldest {
                break;
            }
            if newest > TimestampMs::NONE {
                kept = next;
            }
        }
        Ok(kept)
    }

    /// Returns the base offset of the first segment whose deletion would make the log smaller than
    /// the retention size.
    fn first_within_size(&self) -> Offset {
        let state = self.core.state.borrow();
        let Some(size_max) = state.config.retention_size else {
            return state.start;
        };
        let segments = segments(&state);
        let mut size: u64 = segments.iter().map(|segment| segment.length).sum();
        let mut kept = state.start;
        for segment in segments {
            size -= segment.length;
            if size < size_max.0 || segment.is_last || segment.next > state.last_stable() {
                break;
            }
            kept = kept.max(segment.next);
        }
        kept
    }
}

/// Lists all segments, oldest first.
fn segments(state: &LogState) -> Vec<Segment> {
    let mut lengths: BTreeMap<Offset, u64> = state.closed.clone();
    for at in [state.written_at, state.active.at] {
        lengths.insert(at.segment, at.position);
    }
    if state.written_at.segment < state.active.at.segment {
        let unwritten = state.tail.from(state.written);
        lengths.extend(unwritten.map(|batch| (batch.segment, batch.position + batch.size())));
    }
    let following = lengths.keys().skip(1).copied().map(Some).chain([None]);
    let segment = |((&base, &length), next): ((&Offset, &u64), Option<Offset>)| Segment {
        base,
        next: next.unwrap_or(state.end).min(state.durable),
        length,
        is_last: next.is_none(),
    };
    lengths.iter().zip(following).map(segment).collect()
}
