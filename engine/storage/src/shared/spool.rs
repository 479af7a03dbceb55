//! Decides which batches are acknowledged before their sync, and for how long they are then held back. This
//! module does no I/O.
//!
//! The *window* of a store is what a power failure may take from it. Held batches set out for the disk after
//! 50 ms or 1 MiB, and nothing more is acknowledged early while 2 MiB are not durable. A log may have a longer
//! [`Window`](crate::Window) of its own, and only what exceeds it counts against that of the store.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Synced, Watch};
use types::{Incarnation, Monotonic, Offset};

use super::queues::Queues;
use crate::config::{StoreOptions, Window};
use crate::error::Offline;
use crate::mutants::{self, Mutant};
use crate::scheduling::Areas;
use crate::state::{HeldSize, LogCore, LogState, SpooledRun, TailBatch, Waiting};

/// Batches set out this long before their window ends, because their round may linger.
const MARGIN: Duration = Duration::from_millis(5);

/// No window holds a batch for longer, because it takes memory and delays deletions.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// The size at which the batches of the store's window, or those of one log, set out.
const HELD_SIZE_MAX: u64 = 1024 * 1024;

/// The store's window is full at this size. It then still has some room for logs with little in it, half
/// of which is only for tiny batches.
const WINDOW_SIZE: u64 = 2 * HELD_SIZE_MAX;
const SMALL_ROOM: u64 = 256 * 1024;
const SMALL_SIZE_MAX: u64 = 32 * 1024;
const TINY_SIZE_MAX: u64 = 2 * 1024;

/// The bounds on the size of the file, which otherwise has that of the tails.
const FILE_SIZES: Range<u64> = 8 * 1024 * 1024..64 * 1024 * 1024;

pub(crate) struct Spool {
    /// The logs that wait for the writer, and for room in the window.
    fresh: RefCell<VecDeque<Rc<LogCore>>>,
    blocked: RefCell<VecDeque<Rc<LogCore>>>,
    /// The logs that have records in the spool, by their due times.
    logs: RefCell<BTreeMap<(Monotonic, Incarnation), Rc<LogCore>>>,
    held: Cell<HeldSize>,
    held_max: u64,
    /// The time at which the held batches of the store's window set out.
    window_due: Cell<Option<Monotonic>>,
    /// The bytes in the store's window, including those that are being written.
    windowed: Cell<u64>,
    areas: RefCell<Areas>,
    paused_until: Cell<Monotonic>,
    /// Whether this run has tried to create the file.
    pub(crate) has_file: Cell<bool>,
    /// Whether a log has failed while the file has the only copy of its last batches.
    pub(crate) needs_sync: Cell<bool>,
    woken: Watch<()>,
}

/// A run of batches that is being written to the spool.
pub(crate) struct Taken {
    core: Rc<LogCore>,
    next: Offset,
    truncations: u32,
    size: u64,
    /// The time for which the log's own window lets the run be held, if that covers it.
    hold: Option<Duration>,
}

impl Taken {
    fn windowed(&self) -> u64 {
        self.hold.map_or(self.size, |_| 0)
    }

    pub(crate) fn acknowledge(&self) {
        (self.core).journaled(self.next, self.truncations, Synced::Cached);
    }
}

impl Spool {
    pub(super) fn new(options: &StoreOptions) -> Self {
        let size = (options.tail_size_max.0).clamp(FILE_SIZES.start, FILE_SIZES.end);
        Self {
            fresh: RefCell::default(),
            blocked: RefCell::default(),
            logs: RefCell::default(),
            held: Cell::default(),
            // The other half is for the batches that are on their way to the disk.
            held_max: size.min(options.tail_size_max.0) / 2,
            window_due: Cell::new(None),
            windowed: Cell::new(0),
            areas: RefCell::new(Areas::new(size)),
            paused_until: Cell::new(Monotonic::MAX),
            has_file: Cell::new(false),
            needs_sync: Cell::new(false),
            woken: Watch::new(()),
        }
    }

    /// Makes the batches that are appended before a time wait for their sync.
    pub(crate) fn pause_until(&self, until: Monotonic) {
        self.paused_until.set(until);
    }

    /// Returns whether [`Self::take`] has a log.
    pub(crate) fn has_work(&self) -> bool {
        !self.fresh.borrow().is_empty() || (self.has_room() && !self.blocked.borrow().is_empty())
    }

    fn has_room(&self) -> bool {
        self.windowed.get() < WINDOW_SIZE || mutants::is_on(Mutant::SpoolExceedsWindow)
    }

    /// Takes the next log that has batches to write.
    pub(crate) fn take(&self) -> Option<Rc<LogCore>> {
        let fresh = self.fresh.borrow_mut().pop_front();
        let core = fresh.or_else(|| self.blocked.borrow_mut().pop_front_if(|_| self.has_room()))?;
        core.state.borrow_mut().spooled.waiting = Waiting::Nothing;
        Some(core)
    }

    pub(crate) fn find_space(&self, size: u64) -> Option<u64> {
        self.areas.borrow().find(size)
    }

    /// Makes the next write start at an area.
    pub(crate) fn forget_position(&self) {
        self.areas.borrow_mut().set_position(None);
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.areas.borrow().is_unused()
    }

    pub(crate) fn next_due(&self) -> Option<Monotonic> {
        self.logs.borrow().first_key_value().map(|(key, _)| key.0)
    }

    pub(crate) fn wake(&self) {
        self.woken.set(());
    }

    pub(crate) fn woken(&self) -> impl Future<Output = ()> {
        self.woken.changed()
    }

    /// Records that a log's batches are on their way to the disk.
    pub(super) fn stop_holding(&self, state: &mut LogState) {
        let own = std::mem::take(&mut state.spooled.held);
        self.held.update(|all| HeldSize {
            total: all.total - own.total,
            windowed: all.windowed - own.windowed,
        });
    }

    fn set_due(&self, core: &Rc<LogCore>, state: &mut LogState, due: Option<Monotonic>) {
        let old = std::mem::replace(&mut state.spooled.due, due);
        if old != due {
            let logs = &mut *self.logs.borrow_mut();
            old.map(|it| logs.remove(&(it, core.id.incarnation)));
            due.map(|it| logs.insert((it, core.id.incarnation), Rc::clone(core)));
        }
    }

    /// Frees the records of a log that are durable, or all if the log is offline. The space of a failed log
    /// stays in use for the next start.
    pub(crate) fn settle(&self, core: &Rc<LogCore>) {
        let state = &mut *core.state.borrow_mut();
        if state.spooled.runs.is_empty() {
            return;
        }
        let (durable, online) = (state.offsets.durable(), core.check_online());
        let is_done = |run: &mut SpooledRun| run.next <= durable || online.is_err();
        while let Some(run) = state.spooled.runs.pop_front_if(is_done) {
            self.windowed.update(|size| size - run.windowed);
            let is_unneeded = run.next <= durable || online == Err(Offline::Removed);
            if is_unneeded && !mutants::is_on(Mutant::SpoolReusedEarly) {
                self.areas.borrow_mut().release(&run.space);
            }
            self.needs_sync.update(|it| it || !is_unneeded);
        }
        if state.spooled.runs.is_empty() {
            state.spooled.runs.shrink_to(4);
            self.stop_holding(state);
            self.set_due(core, state, None);
        }
        if self.has_work() || self.needs_sync.get() {
            self.wake();
        }
    }

    fn hold(&self, taken: &Taken, space: Range<u64>, now: Monotonic) {
        let state = &mut *taken.core.state.borrow_mut();
        if !mutants::is_on(Mutant::SpoolReusedEarly) {
            self.areas.borrow_mut().keep(&space);
        }
        let (next, windowed) = (taken.next, taken.windowed());
        state.spooled.runs.push_back(SpooledRun {
            next,
            space,
            windowed,
        });
        let due = taken
            .hold
            .map_or_else(|| self.window_due(now), |it| now.after(it));
        let is_late = mutants::is_on(Mutant::SpoolHoldsTooLong);
        let due = if is_late { now.after(HOLD_MAX) } else { due };
        let earlier = state.spooled.due.filter(|_| state.spooled.held.total > 0);
        self.set_due(
            &taken.core,
            state,
            Some(earlier.map_or(due, |it| it.min(due))),
        );
        if next > state.due_to {
            let add = |held: HeldSize| HeldSize {
                total: held.total + taken.size,
                windowed: held.windowed + windowed,
            };
            state.spooled.held = add(state.spooled.held);
            self.held.update(add);
        }
    }

    /// All batches of the window set out together, so that they share a round.
    fn window_due(&self, now: Monotonic) -> Monotonic {
        let due = (self.window_due.get()).unwrap_or_else(|| now.after(Window::USUAL_AGE - MARGIN));
        self.window_due.set(Some(due));
        due
    }
}

impl Queues {
    /// Queues a log whose tail has just grown by `size` bytes, for the spool or for the next round.
    pub(crate) fn enqueue_appended(&self, core: &Rc<LogCore>, size: u64) {
        let spool = &self.spool;
        let waiting = {
            let state = core.state.borrow();
            let is_early = state.may_spool() && runtime::coarse_now() >= spool.paused_until.get();
            is_early.then_some(state.spooled.waiting)
        };
        match waiting {
            None | Some(Waiting::Room) => self.enqueue_pending(core, size),
            Some(Waiting::Writer) => {}
            Some(Waiting::Nothing) => {
                core.state.borrow_mut().spooled.waiting = Waiting::Writer;
                spool.fresh.borrow_mut().push_back(Rc::clone(core));
                spool.wake();
            }
        }
    }

    /// Admits a log's batches below `next` to a window. Without room, they wait for it or for their sync.
    pub(crate) fn admit_to_spool(
        &self,
        core: Rc<LogCore>,
        next: Offset,
        size: u64,
    ) -> Option<Taken> {
        let spool = &self.spool;
        let (hold, truncations, is_small) = {
            let state = core.state.borrow();
            let records = (next.get() - state.offsets.durable().get()).unsigned_abs();
            let own = state.config.window.filter(|it| it.covers(records));
            let runs = state.spooled.runs.iter().map(|it| it.windowed);
            let is_small = !spool.has_room()
                && spool.windowed.get()
                    < WINDOW_SIZE + SMALL_ROOM / if size <= TINY_SIZE_MAX { 1 } else { 2 }
                && size + runs.sum::<u64>() <= SMALL_SIZE_MAX;
            let hold = own.map(|it| it.age.min(HOLD_MAX).saturating_sub(MARGIN));
            (hold, state.truncations, is_small)
        };
        if hold.is_none() && !spool.has_room() && !is_small {
            self.hurry(&core);
            core.state.borrow_mut().spooled.waiting = Waiting::Room;
            spool.blocked.borrow_mut().push_back(core);
            return None;
        }
        let taken = Taken {
            core,
            next,
            truncations,
            size,
            hold,
        };
        spool.windowed.update(|it| it + taken.windowed());
        Some(taken)
    }

    /// Lets batches for which the spool has no space wait for their sync, and starts to free its space.
    pub(crate) fn refuse(&self, taken: Vec<Taken>) {
        for taken in taken {
            self.spool.windowed.update(|it| it - taken.windowed());
            self.hurry(&taken.core);
        }
        if self.spool.held.get().total > 0 {
            for core in self.spool.logs.borrow().values() {
                self.release(core);
            }
        }
    }

    /// Acknowledges and holds the batches that have been written to this part of the spool.
    pub(crate) fn acknowledge(&self, taken: Vec<Taken>, space: Range<u64>, now: Monotonic) {
        let spool = &self.spool;
        spool.areas.borrow_mut().set_position(Some(space.end));
        for taken in taken {
            let core = &taken.core;
            // The batches may have become durable during the write, and even have been truncated.
            let is_needed = {
                let state = core.state.borrow();
                state.truncations == taken.truncations && state.offsets.durable() < taken.next
            };
            if is_needed && core.check_online().is_ok() {
                spool.hold(&taken, space.clone(), now);
                taken.acknowledge();
            } else {
                spool.windowed.update(|it| it - taken.windowed());
            }
            let (held, has_more) = {
                let state = core.state.borrow();
                let has_more = state.offsets.acknowledged() < state.offsets.end();
                (
                    state.spooled.held.total,
                    has_more && state.spooled.waiting == Waiting::Nothing,
                )
            };
            if held >= HELD_SIZE_MAX {
                self.release(core);
            }
            if has_more {
                core.state.borrow_mut().spooled.waiting = Waiting::Writer;
                spool.fresh.borrow_mut().push_back(Rc::clone(core));
            }
        }
    }

    /// Sends the held batches that are due on their way.
    pub(crate) fn release_due(&self, now: Monotonic) {
        let spool = &self.spool;
        let mut until = now;
        if let Some(due) = spool.window_due.get()
            && (due <= now || spool.held.get().windowed >= HELD_SIZE_MAX)
        {
            spool.window_due.set(None);
            until = until.max(due);
        }
        // A log that goes offline tells nobody, so it stays in the list until its records are durable.
        let check_at = until.max(now.after(Window::USUAL_AGE)).after(MARGIN);
        loop {
            let first = spool
                .logs
                .borrow()
                .first_key_value()
                .map(|it| (it.0.0, Rc::clone(it.1)));
            let Some((_, core)) = first.filter(|it| it.0 <= until) else {
                break;
            };
            if core.check_online().is_err() {
                spool.settle(&core);
            } else {
                self.release(&core);
                spool.set_due(&core, &mut core.state.borrow_mut(), Some(check_at));
            }
        }
        if spool.held.get().total > spool.held_max {
            // A quarter sets out at once, so that this search is rare.
            for core in spool.logs.borrow().values() {
                if spool.held.get().total <= spool.held_max / 4 * 3 {
                    break;
                }
                self.release(core);
            }
        }
    }

    /// Sends a log's held batches on their way. Nobody waits for them, so they do not count as appends.
    pub(crate) fn release(&self, core: &Rc<LogCore>) {
        let held = core.state.borrow().spooled.held.total;
        if held > 0 {
            self.backlog.add_size(held);
            self.make_due(core, held);
        }
    }

    /// Queues a log for the next round if it has batches that were not meant to be in it.
    pub(crate) fn hurry(&self, core: &Rc<LogCore>) {
        let size: u64 = {
            let state = core.state.borrow();
            let from = state.due_to.max(state.offsets.staged());
            state.tail.from(from).map(TailBatch::size).sum()
        };
        if size > 0 {
            self.enqueue_pending(core, size);
        } else {
            self.release(core);
        }
    }
}
