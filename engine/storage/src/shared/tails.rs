//! The memory that the tails of a store's logs share.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use runtime::{Piece, Semaphore};

use super::cache::BatchCache;
use super::queues::Queues;
use crate::config::StoreOptions;
use crate::scheduling::Patience;
use crate::sizing::tails_size;
use crate::state::{LogCore, LogState, Memory, TailSize};

/// One part in this many of the memory is a reserve that large batches cannot take.
const RESERVE_PARTS: u64 = 16;

/// One log may use one part in this many of the reserve, and so may one of its batches.
const SHARES: u64 = 32;

/// A smaller batch may go deeper into the reserve.
const TINY_SIZE_MAX: u64 = 2 * 1024;

/// The accounting of all tails. Appends charge it, and write-outs release it.
///
/// The pages that the pool has beyond the cache's limit count as a whole against the memory of batches
/// that are too large for the journal, of which they may take three quarters. Pages that idle logs or
/// slow consumers keep nearly empty therefore stay within the budget.
pub(crate) struct Tails {
    size_max: u64,
    size_extra: u64,
    /// The highest number of logs that have recently had a tail.
    active_logs: Cell<usize>,
    size: Cell<TailSize>,
    /// Logs with a non-empty tail, ordered by the age of its first batch.
    oldest: RefCell<VecDeque<Rc<LogCore>>>,
    /// Large appends that lack memory get it in order. This counts them, and the first holds the permit.
    waiting: Cell<usize>,
    first_waiter: Semaphore,
}

impl Tails {
    pub(super) fn new(options: &StoreOptions) -> Self {
        let size_max = options.tail_size_max.0;
        Self {
            size_max,
            size_extra: options.tail_size_extra.0,
            active_logs: Cell::new(0),
            size: Cell::default(),
            oldest: RefCell::default(),
            waiting: Cell::new(0),
            first_waiter: Semaphore::new(1),
        }
    }

    /// Copies a batch into the pool, like [`BatchCache::copy_for_tail`].
    pub(crate) fn copy(
        &self,
        cache: &BatchCache,
        parts: &[&[u8]],
        at: (u64, &[u8]),
    ) -> Option<Piece> {
        cache.copy_for_tail(
            parts,
            at,
            self.size_max.saturating_sub(self.size.get().direct),
        )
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
            let count = self.oldest.borrow().len();
            self.active_logs.update(|it| it.max(count));
        }
    }

    pub(super) fn release(&self, size: TailSize) {
        let left = self.size.get().minus(size);
        self.size
            .set(left.expect("no more is released than was charged"));
    }

    /// Returns whether the tails have memory for another batch of any size that goes through the journal.
    pub(crate) fn has_memory(&self) -> bool {
        self.common_room() > 0
    }

    fn common_room(&self) -> u64 {
        let size = self.size.get();
        let common_max = self.journalled_max() - self.reserve_size();
        common_max.saturating_sub(size.journalled_memory() - size.reserved)
    }

    fn reserve_size(&self) -> u64 {
        self.size_max / RESERVE_PARTS
    }

    /// Returns the memory that batches of `size` bytes may use.
    pub(crate) fn memory_for(&self, size: u64, is_vital: bool) -> Memory {
        let share = self.reserve_size() / SHARES;
        if is_vital && size <= 4 * share {
            Memory::Vital
        } else if size <= TINY_SIZE_MAX.min(share) {
            Memory::Tiny
        } else if size <= share / 2 {
            Memory::Small
        } else {
            Memory::Common
        }
    }

    /// Returns whether the tails have the memory that a log's last append has asked for.
    pub(crate) fn has_wanted_memory(&self, state: &LogState) -> bool {
        let (reserve, used) = (self.reserve_size(), self.size.get().reserved);
        let is_within_share = || state.tail.reserved() < reserve / SHARES;
        match state.wanted_memory {
            Memory::Common => {
                self.has_memory() && (state.has_memory_turn || self.waiting.get() == 0)
            }
            _ if self.has_memory() => true,
            Memory::Small => used < reserve / 2 && is_within_share(),
            Memory::Tiny => used < reserve / 4 * 3 && is_within_share(),
            Memory::Vital => used < reserve,
        }
    }

    /// Runs a wait for memory after those that began earlier.
    pub(crate) async fn in_turn(&self, wait: impl Future<Output = ()>) {
        let _waiting = Counted::new(&self.waiting);
        let _first = self.first_waiter.acquire(1).await;
        wait.await;
    }

    /// Queues a log for write-out if its size calls for it. One that lives on the reserve is written before it has
    /// used up its share.
    pub(crate) fn enqueue_by_size(&self, queues: &Queues, core: &Rc<LogCore>) {
        queues.enqueue_by_size(core, (self.reserve_size() / SHARES / 2).max(1));
    }

    /// Returns how long write-outs may pause. They begin when three quarters of the memory are in use.
    pub(super) fn patience(&self) -> Patience {
        let usual = (self.journalled_max() / 4).saturating_sub(self.reserve_size());
        Patience::with_room(self.common_room(), usual)
    }

    /// Only many logs get the extra memory. A few would fill it with large batches, for which the
    /// pool has no room.
    fn journalled_max(&self) -> u64 {
        tails_size(self.active_logs.get()).clamp(self.size_max, self.size_max + self.size_extra)
    }

    /// Returns whether the tails have memory for another directly written batch.
    pub(crate) fn has_direct_memory(&self, cache: &BatchCache) -> bool {
        self.size.get().direct + cache.tail_pages() < self.size_max
    }

    /// Returns the total size of all tails, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size.get().total()
    }

    /// Returns the memory of all tails, and of the unused part of their pages.
    pub(crate) fn memory(&self, cache: &BatchCache) -> u64 {
        self.size.get().memory() + cache.unused_tail_pages()
    }

    /// Once three quarters of the tail memory are in use, queues the logs with the oldest tails for
    /// write-out, a quarter of the memory at a time.
    ///
    /// This is called after each round, which makes more of the tails durable, and after each
    /// write-out, because all appends may be blocked by then.
    pub(crate) fn relieve_pressure(&self, queues: &Queues) {
        let size_max = self.journalled_max();
        if self.size.get().journalled_memory() <= size_max / 4 * 3
            || !queues.lazy_write_outs.is_empty()
        {
            return;
        }
        // The limit falls more slowly than write-outs free memory, so that no append waits for that.
        let count = self.oldest.borrow().len();
        self.active_logs.update(|it| count.max(it - it / 8));
        self.write_out_oldest(queues, size_max / 4);
    }

    /// Queues the logs with the oldest durable tails for write-out, until they have `memory` bytes.
    pub(crate) fn write_out_oldest(&self, queues: &Queues, memory: u64) {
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
                queues.enqueue_lazy_write_out(&oldest);
            } else if size > 0 {
                // The tail is not durable yet, but may be after the next round.
                self.oldest.borrow_mut().push_back(oldest);
            } else {
                oldest.state.borrow_mut().queued.oldest = false;
            }
            if queued_bytes >= memory {
                return;
            }
        }
    }
}

/// Adds one to a count until it is dropped.
pub(crate) struct Counted<'a>(&'a Cell<usize>);

impl<'a> Counted<'a> {
    pub(super) fn new(count: &'a Cell<usize>) -> Self {
        count.update(|count| count + 1);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}
