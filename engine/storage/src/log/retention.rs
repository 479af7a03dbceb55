//! Retention by age and by size, and closing the last segment ahead of time.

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
use crate::segment::{find_beginning, index_at};

/// A segment, whether it is on disk or not.
#[derive(Clone, Copy, Debug)]
struct Segment {
    base: Offset,
    /// The end of its durable records.
    next: Offset,
    length: u64,
    is_last: bool,
}

impl Log {
    /// Deletes the oldest segments as far as the settings for age and size ask for it, and none that reaches
    /// beyond the high watermark.
    ///
    /// *Errors*: as for [`Log::delete_prefix`].
    pub async fn apply_retention(&self, now: TimestampMs) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let by_age = self.first_not_expired(now).await?;
        let to = by_age.max(self.first_within_size());
        let is_due = {
            let state = self.core.state.borrow();
            // Earlier releases have left segments behind that lie below the start.
            let has_leftovers = first_kept(&state, to) > state.first_segment;
            to > state.start || has_leftovers || is_emptied(&state, to)
        };
        if is_due {
            self.delete_prefix(to).await?;
        }
        Ok(())
    }

    /// Closes the last segment if it is old, so that it can be compacted.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`].
    pub(crate) async fn close_old_segment(&self, now: TimestampMs) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        if self.core.state.borrow().needs_beginning() {
            find_beginning(&self.shared, &self.core).await;
        }
        self.close_last_segment(|state| is_old(state, now)).await
    }

    /// Closes a damaged segment, if it is the last one: now, or with the next batch.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`].
    pub(crate) async fn close_segment(&self, segment: Offset) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let is_last = |state: &LogState| state.active.place.segment == segment;
        {
            let state = &mut *self.core.state.borrow_mut();
            state.active.is_damaged |= is_last(state);
        }
        self.close_last_segment(is_last).await
    }

    /// Closes the last segment if that is wanted, and writes out all before the next.
    async fn close_last_segment(&self, is_wanted: impl Fn(&LogState) -> bool) -> Result<(), Error> {
        let behind = {
            let state = &mut *self.core.state.borrow_mut();
            let is_settled = state.appends == Appends::Open && state.durable == state.end;
            if state.active.place.position > 0 && is_settled && is_wanted(state) {
                roll(state);
                state.active.began = None;
            }
            state.active.place.segment
        };
        self.close_segments_below(behind).await?;
        let is_unknown = {
            let state = self.core.state.borrow();
            let is_closed = state.written_at.segment == behind && state.end == behind;
            is_closed && state.appends == Appends::Open && state.placed_end.segment < behind
        };
        if is_unknown {
            // A start would else expect the closed one as it was.
            self.place(Entry::Segment { first: behind }).await?;
        }
        Ok(())
    }

    /// Writes out the rest of the segments below `first`, unless the disk is full.
    pub(super) async fn close_segments_below(&self, first: Offset) -> Result<(), Error> {
        let is_open = {
            let state = self.core.state.borrow();
            let segment = state.written_at.segment;
            segment < state.active.place.segment && segment < first
        };
        if is_open && !self.shared.space.is_full() {
            // A task of its own: a write that nobody waits for any more would go on beside the next one
            // to the same block.
            let (shared, core) = (Rc::clone(&self.shared), Rc::clone(&self.core));
            let (done, written) = runtime::oneshot();
            let checkpoint = async move {
                // Whoever asked may be gone.
                let _unheard = done.send(checkpoint_log(&shared, &core).await);
            };
            runtime::spawn(Queue::Background, checkpoint).detach();
            if let Either::Left(written) = race(written, self.shared.space.until_full()).await {
                written.unwrap_or(Err(Offline::Closed))?;
            }
        }
        Ok(())
    }

    /// Returns the oldest timestamp to be kept; `None` if age does not matter.
    fn oldest_kept(&self, now: TimestampMs) -> Option<TimestampMs> {
        let age = self.config().retention_age?;
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        Some(TimestampMs(now.0.saturating_sub(age_ms)))
    }

    /// Returns the largest timestamp of a segment, closed or not; [`TimestampMs::NONE`] if no record has
    /// one.
    async fn max_timestamp_of(&self, segment: Offset) -> Result<TimestampMs, ReadError> {
        let open = {
            let state = self.core.state.borrow();
            state.indexes.get(&segment).map(|index| index.max_timestamp)
        };
        if let Some(timestamp) = open {
            return Ok(timestamp);
        }
        let index = index_at(&self.shared, &self.core, segment).await;
        let index = index.map_err(|error| self.noted(error))?;
        let unknown = if self.core.state.borrow().missing.contains_key(&segment) {
            TimestampMs::NONE
        } else {
            // Without a whole index nothing is known, and nothing is deleted.
            TimestampMs(i64::MAX)
        };
        Ok(index.max_timestamp().unwrap_or(unknown))
    }

    /// Returns the base of the first segment that has a record young enough. One without any timestamps
    /// goes with those behind it, and not by itself.
    async fn first_not_expired(&self, now: TimestampMs) -> Result<Offset, ReadError> {
        let (start, high_watermark) = {
            let state = self.core.state.borrow();
            (state.start, state.high_watermark())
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
            if next > high_watermark {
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

    /// Returns the base of the first segment without which the log would be too small.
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
            if size < size_max.0 || segment.is_last || segment.next > state.high_watermark() {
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
    for place in [state.written_at, state.active.place] {
        lengths.insert(place.segment, place.position);
    }
    if state.written_at.segment < state.active.place.segment {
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
