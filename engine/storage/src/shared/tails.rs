//! The memory that the tails of a store's logs share.

use std::cell::{Cell, Ref, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use types::Offset;

use super::queues::Queues;
use crate::config::StoreOptions;
use crate::state::{Content, LogCore, LogState, Recent, TailBatch, TailSize};

/// The accounting of all tails. Appends charge it, and write-outs release it.
#[derive(Default)]
pub(crate) struct Tails {
    size_max: u64,
    size: Cell<TailSize>,
    /// Logs with a non-empty tail, ordered by the age of its first batch.
    oldest: RefCell<VecDeque<Rc<LogCore>>>,
    recent: RefCell<Recent>,
}

impl Tails {
    pub(super) fn new(options: &StoreOptions) -> Self {
        Self {
            size_max: options.tail_size_max.0,
            ..Self::default()
        }
    }

    /// Accounts for a batch added to a log's tail.
    pub(crate) fn charge(&self, core: &Rc<LogCore>, state: &mut LogState, size: TailSize) {
        self.size.set(self.size.get().plus(size));
        self.track(core, state);
    }

    /// Puts a log into `oldest`, unless it is there or has no tail.
    pub(crate) fn track(&self, core: &Rc<LogCore>, state: &mut LogState) {
        if !state.queued.oldest && state.tail.size() > 0 {
            state.queued.oldest = true;
            self.oldest.borrow_mut().push_back(Rc::clone(core));
        }
    }

    pub(super) fn release(&self, size: TailSize) {
        let left = self.size.get().minus(size);
        self.size
            .set(left.expect("no more is released than was charged"));
    }

    /// Returns the cached run of directly written batches that starts at `from`.
    pub(crate) fn recent(&self, content: Content, from: Offset) -> Option<Ref<'_, [TailBatch]>> {
        Ref::filter_map(self.recent.borrow(), |it| it.from(content, from)).ok()
    }

    /// Returns whether the tails have memory for another batch that goes through the journal.
    pub(crate) fn has_memory(&self) -> bool {
        self.size.get().journalled_memory() < self.size_max
    }

    /// Returns whether the tails have memory for another directly written batch.
    pub(crate) fn has_direct_memory(&self) -> bool {
        self.size.get().direct < self.size_max
    }

    /// Returns the total size of all tails, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size.get().total()
    }

    /// Returns the memory of all tails and of the recent batches kept for readers.
    pub(crate) fn memory(&self) -> u64 {
        self.size.get().memory() + self.recent.borrow().memory()
    }

    /// Caches batches for readers after they leave the tail.
    pub(crate) fn keep_recent(&self, content: Content, run: Vec<TailBatch>) {
        let size_max = self.size_max / 4;
        self.recent.borrow_mut().push(content, run, size_max);
    }

    /// Once three quarters of the tail memory are in use, queues the logs with the oldest tails for
    /// write-out, a quarter of the memory at a time.
    ///
    /// This is called after each round, which makes more of the tails durable, and after each
    /// write-out, because all appends may be blocked by then.
    pub(crate) fn relieve_pressure(&self, queues: &Queues) {
        if self.size.get().journalled_memory() <= self.size_max / 4 * 3
            || !queues.write_outs.is_empty()
        {
            return;
        }
        let count = self.oldest.borrow().len();
        let mut queued_bytes = 0;
        for _ in 0..count {
            let Some(oldest) = self.oldest.borrow_mut().pop_front() else {
                return;
            };
            let (size, is_durable) = {
                let state = oldest.state.borrow();
                (
                    state.tail.memory(),
                    state.offsets.durable() > state.offsets.written(),
                )
            };
            if is_durable {
                oldest.state.borrow_mut().queued.oldest = false;
                queued_bytes += size;
                queues.enqueue_write_out(&oldest);
            } else if size > 0 {
                // The tail is not durable yet, but may be after the next round.
                self.oldest.borrow_mut().push_back(oldest);
            } else {
                oldest.state.borrow_mut().queued.oldest = false;
            }
            if queued_bytes >= self.size_max / 4 {
                return;
            }
        }
    }
}
