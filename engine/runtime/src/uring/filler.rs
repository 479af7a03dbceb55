//! Decides which parts of a file are read into the page cache, and when.
//!
//! A file has one fill at a time, and its readers wait for it. However many of them want a range, it
//! is therefore read from the disk once. Fills cover whole aligned pieces where they may, because a
//! later fill of the same page would withdraw the trust in it.

use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use super::cold_limits::{COLD_READ_SIZE, LARGE_READ_SIZE};
use super::file_reader::FileReader;
use super::task::spawn;
use super::{clock, context, residency};
use crate::contract::Queue;
use crate::semaphore::Semaphore;

/// The size of one fill while the process writes. It leaves room for a second reader.
const BUSY_STEP_SIZE: u64 = LARGE_READ_SIZE / 2;

/// The size of one fill while nothing is written.
const QUIET_STEP_SIZE: u64 = 2 * 1024 * 1024;

/// The time for which a shard reads nothing ahead after the kernel has evicted such pages unread.
const PAUSE: Duration = Duration::from_mins(1);

/// The fills of one file, on the shard that has opened it.
pub(super) struct Filler {
    turn: Semaphore,
    is_reading_ahead: Cell<bool>,
    /// The start and the end of what has been read ahead, and not asked for yet.
    unread: Cell<(u64, u64)>,
    /// The position of the last read.
    position: Cell<u64>,
}

impl Default for Filler {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            is_reading_ahead: Cell::new(false),
            unread: Cell::default(),
            position: Cell::new(0),
        }
    }
}

impl Filler {
    /// Reads a range into the page cache. Returns whether it is there now.
    pub(super) async fn cache(&self, reader: &FileReader, range: Range<u64>) -> io::Result<bool> {
        let Range { start, end } = range;
        self.position.set(start);
        context::with(|it| {
            it.cold.runs.borrow_mut().reach(reader.id(), start);
        });
        let (from, to) = self.unread.get();
        let was_read_ahead = (from..to).contains(&start);
        if was_read_ahead {
            self.unread.set((end.min(to), to));
        }
        if reader.is_cached(start, end - start) {
            return Ok(true);
        }
        if !residency::is_known() {
            return Ok(false);
        }
        if was_read_ahead && !residency::is_resident(reader.file(), start, end.min(to) - start) {
            context::with(|it| it.cold.read_ahead_from.set(clock::now().after(PAUSE)));
        }
        self.fill(reader, range, end).await?;
        // The start of a fill may be evicted before its end is read.
        Ok(reader.is_cached(start, end - start))
    }

    /// Starts a fill in the background, unless the file or its disk has enough of them.
    pub(super) fn read_ahead(self: &Rc<Self>, reader: &FileReader, range: Range<u64>) {
        let (from, to) = self.unread.get();
        let continues = (from..=to).contains(&range.start);
        let start = if continues { to } else { range.start };
        let end = range.end.min(reader.read_ahead_end());
        let permit = context::with(|it| {
            let limits = it.cold.of(reader.file().pool().directory());
            let is_paused = clock::now() < it.cold.read_ahead_from.get();
            limits.read_aheads.try_acquire(1).filter(|_| !is_paused)
        });
        if start >= end || permit.is_none() || !residency::is_known() {
            return;
        }
        if self.is_reading_ahead.replace(true) {
            return;
        }
        let (filler, reader) = (Rc::clone(self), reader.clone());
        let reading = async move {
            let _permit = permit;
            match filler.fill(&reader, start..end, 0).await {
                Ok(()) => filler.unread.set((range.start, end)),
                Err(error) => tracing::debug!(%error, "cannot read ahead"),
            }
            filler.is_reading_ahead.set(false);
        };
        spawn(Queue::Throughput, reading).detach();
    }

    /// Reads the pieces of a range that are not cached. Beyond `needed`, it ends where read-ahead must.
    async fn fill(&self, reader: &FileReader, range: Range<u64>, needed: u64) -> io::Result<()> {
        let end = || {
            let allowed = needed.max(reader.read_ahead_end());
            range.end.next_multiple_of(COLD_READ_SIZE).min(allowed)
        };
        let mut next = range.start;
        loop {
            // Each step queues anew, so that a client does not wait for all that is read ahead.
            let _turn = self.turn.acquire(1).await;
            let Some(step) = next_step(reader, next..end()) else {
                return Ok(());
            };
            // The helper thread of a fill whose caller has given up may still be running.
            let Some(filling) = reader.begin_filling(step.start) else {
                return Ok(());
            };
            let is_long_run = context::with(|it| {
                let mut runs = it.cold.runs.borrow_mut();
                runs.reach(reader.id(), self.position.get()).take()
            });
            next = step.end;
            if !is_long_run || !filling.try_read_ahead(step.start).await {
                filling.fill(step, needed).await?;
            }
        }
    }
}

/// Returns the first consecutive pieces of a range that are not cached.
fn next_step(reader: &FileReader, range: Range<u64>) -> Option<Range<u64>> {
    let is_resident = |start, end| residency::is_resident(reader.file(), start, end - start);
    let piece_end = |start: u64| (start + 1).next_multiple_of(COLD_READ_SIZE).min(range.end);
    let mut start = range.start;
    while start < range.end && is_resident(start, piece_end(start)) {
        start = piece_end(start);
    }
    if start >= range.end {
        return None;
    }
    let floor = start - start % COLD_READ_SIZE;
    let is_quiet = range.end - floor > BUSY_STEP_SIZE && context::with(|it| it.cold.is_quiet());
    let size = if is_quiet {
        QUIET_STEP_SIZE
    } else {
        BUSY_STEP_SIZE
    };
    let mut end = piece_end(start);
    while end < range.end.min(floor + size) && !is_resident(end, piece_end(end)) {
        end = piece_end(end);
    }
    let has_prefix = floor < start && is_resident(floor, start);
    Some(if has_prefix { start } else { floor }..end)
}
