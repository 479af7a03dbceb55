//! The accounts of the batches that are acknowledged before their sync: their space in the spool, their part
//! of the window, and the times at which they are due. This module does no I/O.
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

use crate::config::{StoreOptions, Window};
use crate::error::Offline;
use crate::mutants::{self, Mutant};
use crate::scheduling::Areas;
use crate::state::{HeldSize, LogCore, LogState, SpooledRun, Waiting};

/// Batches set out this long before their window ends, because their round may linger.
pub(super) const MARGIN: Duration = Duration::from_millis(5);

/// No window holds a batch for longer, because it takes memory and delays deletions.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(3);

/// The size at which the batches of the store's window, or those of one log, set out.
pub(super) const HELD_SIZE_MAX: u64 = 1024 * 1024;

/// The store's window is full at this size.
pub(super) const WINDOW_SIZE: u64 = 2 * HELD_SIZE_MAX;

/// The bounds on the size of the file, which otherwise has that of the tails.
const FILE_SIZES: Range<u64> = 8 * 1024 * 1024..64 * 1024 * 1024;

pub(crate) struct Spool {
    /// The logs that wait for the writer, and for room in the window.
    pub(super) fresh: RefCell<VecDeque<Rc<LogCore>>>,
    pub(super) blocked: RefCell<VecDeque<Rc<LogCore>>>,
    /// The logs that have records in the spool, by their due times.
    pub(super) logs: RefCell<BTreeMap<(Monotonic, Incarnation), Rc<LogCore>>>,
    pub(super) held: Cell<HeldSize>,
    pub(super) held_max: u64,
    /// The time at which the held batches of the store's window set out.
    pub(super) window_due: Cell<Option<Monotonic>>,
    /// The bytes in the store's window, including those that are being written.
    pub(super) windowed: Cell<u64>,
    pub(crate) areas: RefCell<Areas>,
    pub(super) paused_until: Cell<Monotonic>,
    /// Whether this run has tried to create the file.
    pub(crate) has_file: Cell<bool>,
    /// Whether a log has failed while the file has the only copy of its last batches.
    pub(crate) needs_sync: Cell<bool>,
    woken: Watch<()>,
}

/// A run of batches that is being written to the spool.
pub(crate) struct Taken {
    pub(super) core: Rc<LogCore>,
    pub(super) next: Offset,
    pub(super) truncations: u32,
    pub(super) size: u64,
    /// The time for which the log's own window lets the run be held, if that covers it.
    pub(super) hold: Option<Duration>,
}

impl Taken {
    pub(super) fn windowed(&self) -> u64 {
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

    pub(super) fn has_room(&self) -> bool {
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

    pub(super) fn set_due(&self, core: &Rc<LogCore>, state: &mut LogState, due: Option<Monotonic>) {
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

    pub(super) fn hold(&self, taken: &Taken, space: Range<u64>, now: Monotonic) {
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
            let mut all = self.held.get();
            for held in [&mut state.spooled.held, &mut all] {
                held.total += taken.size;
                held.windowed += windowed;
            }
            self.held.set(all);
        }
    }

    /// All batches of the window set out together, so that they share a round.
    fn window_due(&self, now: Monotonic) -> Monotonic {
        let hold = Window::USUAL_AGE.saturating_sub(MARGIN);
        let due = (self.window_due.get()).unwrap_or_else(|| now.after(hold));
        self.window_due.set(Some(due));
        due
    }
}
