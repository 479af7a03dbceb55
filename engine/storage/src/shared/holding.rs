//! Decides which batches are acknowledged before their sync, and when they then join a round. This module
//! does no I/O.

use std::ops::Range;
use std::rc::Rc;

use types::{Monotonic, Offset};

use super::queues::Queues;
use super::spool::{HELD_SIZE_MAX, HOLD_MAX, MARGIN, Taken, WINDOW_SIZE};
use crate::config::Window;
use crate::state::{LogCore, TailBatch, Waiting};

/// A full window still has this room for logs with little in it, half of which is only for tiny batches.
const SMALL_ROOM: u64 = 256 * 1024;
const SMALL_SIZE_MAX: u64 = 32 * 1024;
const TINY_SIZE_MAX: u64 = 2 * 1024;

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
