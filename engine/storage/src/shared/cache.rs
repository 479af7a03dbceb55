//! The cache of a store's written batches, and the page pool that it shares with the tails (decision 0076).
//!
//! 1. A cached span equals the bytes of its segment. Whatever changes a segment calls
//!    [`BatchCache::forget`] before it next yields.
//! 2. Only writes add spans, and the oldest span leaves first. No read evicts anything.
//! 3. The pool and the spans on the heap together stay within the limit and the tails' share of the pool.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Discard, PagePool, Piece, Watch};
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount, Offset, TimestampMs};

use crate::config::{StoreOptions, pooled_size_min};
use crate::metrics::CacheMetrics;
use crate::state::{Added, LogCore, Span, Spans, TailBatch};

/// All offsets of a log.
pub(crate) const WHOLE_LOG: Range<Offset> =
    Offset::ZERO..Offset::new(i64::MAX).expect("it is not negative");

/// The most of the pool that the tails' memory pays for.
const TAIL_SHARE_MAX: u64 = 128 * 1024 * 1024;

/// The most free memory that is touched in advance.
const HEADROOM_MAX: u64 = 32 * 1024 * 1024;

/// An empty page goes back to the kernel once it was not used for one whole interval.
const TRIM_INTERVAL: Duration = Duration::from_secs(5);

/// A larger pool than the tails' uses this many intervals as one. When a topic or a segment is deleted,
/// the next one then needs no new memory.
const SLOW_TRIM_INTERVALS: u32 = 12;

/// The memory of a span besides its batches: its node in the tree, and its reference counts.
const SPAN_OVERHEAD: u64 = 320;

/// The number of spans' worth of small batches that share one allocation.
const SPANS_PER_COPY: u64 = 8;

/// The free blocks of a pool may be scattered, so a copy evicts its own size up to this many times.
const EVICTIONS_MAX: usize = 4;

pub(crate) struct BatchCache {
    pool: PagePool,
    limit: Cell<u64>,
    /// The size to which the pool may grow for the tails, whatever the limit is.
    tail_share: u64,
    /// The part of that share that larger batches have left, as of the last append.
    tail_room: Cell<u64>,
    /// While the pool is growing, spans of up to this total size stay on the heap instead of evicting others.
    heap_allowance: u64,
    /// Small batches are joined into spans of about this size, which bounds a search for one of them.
    span_size: u64,
    /// The memory of all spans, including the stale ones.
    pooled: Cell<u64>,
    heap: Cell<u64>,
    /// The logs that have spans, by their oldest one.
    logs: RefCell<BTreeMap<Added, Rc<LogCore>>>,
    /// Spans that no reader can reach. Freeing a large log's at once would stall the shard.
    stale: RefCell<Vec<Spans>>,
    added_count: Cell<u64>,
    /// The bytes asked of the pool in this interval, and in the last.
    demand: Cell<(u64, u64)>,
    wants_pages: Watch<bool>,
    wants_upkeep: Watch<bool>,
    /// Whether the cache is near or beyond the size that it may always have.
    pub(crate) is_large: Watch<bool>,
    size_min: u64,
}

/// Batches that are ready to be written, and then to be cached.
#[derive(Default)]
pub(crate) struct Packed {
    pub(crate) pieces: VecDeque<Piece>,
    pub(crate) spans: Vec<Span>,
}

impl BatchCache {
    pub(super) fn new(options: &StoreOptions) -> Self {
        let tail_share = TAIL_SHARE_MAX.min(options.tail_size_max.0 / 4 * 3);
        let size_max = options.cache_size.max(options.cache_size_max);
        Self {
            pool: PagePool::new(ByteCount(size_max.0.max(tail_share))),
            limit: Cell::new(options.cache_size.0),
            tail_share,
            tail_room: Cell::new(0),
            heap_allowance: options.tail_size_max.0,
            span_size: pooled_size_min(options.journal_file_size),
            pooled: Cell::new(0),
            heap: Cell::new(0),
            logs: RefCell::default(),
            stale: RefCell::default(),
            added_count: Cell::new(0),
            demand: Cell::default(),
            wants_pages: Watch::new(false),
            wants_upkeep: Watch::new(false),
            is_large: Watch::new(false),
            size_min: options.cache_size.0.min(options.tail_size_max.0 / 4),
        }
    }

    /// Copies a batch for a tail into the pool, like [`PagePool::copy`]. The tails have memory for
    /// `tail_room` bytes of pages, and only within those does the shard itself touch new ones.
    pub(crate) fn copy_for_tail(
        &self,
        parts: &[&[u8]],
        at: (u64, &[u8]),
        tail_room: u64,
    ) -> Option<Piece> {
        let room = tail_room.min(self.tail_share);
        self.tail_room.set(room);
        self.copy(parts, at, room, |is_growing| {
            self.held() < room && !(is_growing && self.size() < self.heap_allowance + room)
        })
    }

    /// Copies batches into the pool. If it has no room, this reuses the memory of the oldest spans for
    /// as long as `evicts` says so, which learns whether more pages are on their way.
    fn copy(
        &self,
        parts: &[&[u8]],
        (position, before): (u64, &[u8]),
        resident_max: u64,
        evicts: impl Fn(bool) -> bool,
    ) -> Option<Piece> {
        let size = parts.iter().map(|part| ByteCount::of(part).0).sum::<u64>();
        let copy = || {
            self.pool
                .copy(parts, position, before, ByteCount(resident_max))
        };
        let mut copied = copy();
        let (demand, last_demand) = self.demand.get();
        self.demand.set((demand + size, last_demand));
        if demand == 0 {
            self.wants_upkeep.set(true);
        }
        let is_growing = self.lacks_headroom() && self.pool.can_grow(self.growth_max());
        if is_growing && !self.wants_pages.get() {
            self.wants_pages.set(true);
        }
        for _ in 0..EVICTIONS_MAX {
            if copied.is_some() || !evicts(is_growing) {
                break;
            }
            self.shrink_to(self.size().saturating_sub(size));
            copied = copy();
        }
        copied
    }

    /// Prepares consecutive batches of a segment for their write. `before` ends with the bytes that
    /// precede them in their first block.
    ///
    /// A write has to copy the batches that are on the heap. They are copied into the pool instead,
    /// from where both the disk and readers take them.
    pub(crate) fn pack(&self, core: &LogCore, batches: &[TailBatch], before: &[u8]) -> Packed {
        let mut packed = Packed::default();
        if self.limit.get() == 0 || core.state.borrow().skips_cache {
            (packed.pieces).extend(batches.iter().map(|it| it.bytes.clone()));
            return packed;
        }
        let copy_size = self.span_size * SPANS_PER_COPY;
        let is_copied = |batch: &TailBatch| !batch.bytes.is_pooled() && !batch.is_direct;
        let mut rest = batches;
        while let Some(first) = rest.first() {
            let copied = rest.iter().take_while(|it| is_copied(it));
            let count = copied.take_while(|it| it.position < first.position + copy_size);
            let group;
            (group, rest) = rest.split_at(count.count().max(1));
            // A quiet node does not touch a huge page for its few records.
            let is_worth_a_page = self.size() + size_of(group) >= copy_size;
            let copy = (is_copied(first) && is_worth_a_page).then(|| {
                let parts: Vec<&[u8]> = group.iter().map(|it| &it.bytes[..]).collect();
                let before = packed.pieces.back().map_or(before, |last| &last[..]);
                self.copy(&parts, (first.position, before), 0, |is_growing| {
                    let has_allowance = self.heap.get() + size_of(group) <= self.heap_allowance;
                    !has_allowance || (!is_growing && self.pooled.get() > 0)
                })
            });
            match copy.flatten() {
                Some(piece) => packed.add(piece, group, self.span_size),
                None => (group.chunks(1)).zip(group).for_each(|(alone, batch)| {
                    packed.add(batch.bytes.clone(), alone, 0);
                }),
            }
        }
        packed
    }

    /// Caches spans that have just been written. The log had no records from `written` to the first.
    pub(crate) fn add(&self, core: &Rc<LogCore>, mut written: Offset, spans: Vec<Span>) {
        let at = runtime::coarse_now();
        self.change(core, |cached| {
            for mut span in spans {
                span.offsets.start = std::mem::replace(&mut written, span.offsets.end);
                if ByteCount::of(&span.bytes).0 <= self.limit.get() {
                    self.pooled.update(|size| size + span.pooled_size);
                    self.heap.update(|size| size + heap_size(&span));
                    let number = self.added_count.replace(self.added_count.get() + 1);
                    cached.push(span, Added { number, at });
                }
            }
        });
        self.shrink_to(self.limit.get());
        if self.has_excess_pages() {
            self.wants_upkeep.set(true);
        }
        if self.needs_limit() && !self.is_large.get() {
            self.is_large.set(true);
        }
    }

    /// Makes the spans that overlap `offsets` unreachable.
    pub(crate) fn forget(&self, core: &LogCore, offsets: Range<Offset>) {
        let oldest = core.cached.borrow().oldest();
        let Some(core) = oldest.and_then(|it| self.logs.borrow().get(&it).cloned()) else {
            return;
        };
        let removed = self.change(&core, |cached| cached.split_off(offsets));
        if removed.oldest().is_some() {
            self.stale.borrow_mut().push(removed);
            self.wants_upkeep.set(true);
        }
    }

    fn change<T>(&self, core: &Rc<LogCore>, change: impl FnOnce(&mut Spans) -> T) -> T {
        let (cached, logs) = (&mut *core.cached.borrow_mut(), &mut *self.logs.borrow_mut());
        let before = cached.oldest();
        let result = change(cached);
        if cached.oldest() != before {
            before.and_then(|oldest| logs.remove(&oldest));
            logs.extend(cached.oldest().map(|oldest| (oldest, Rc::clone(core))));
        }
        result
    }

    fn shrink_to(&self, size: u64) {
        while self.size() > size && (self.free_stale() || self.evict()) {}
    }

    /// Frees a stale span. Returns `false` if there is none.
    fn free_stale(&self) -> bool {
        let stale = &mut *self.stale.borrow_mut();
        let span = stale.last_mut().and_then(Spans::pop_oldest);
        stale.pop_if(|spans| spans.oldest().is_none());
        span.map(|span| self.free(&span)).is_some()
    }

    /// Frees the oldest span. Returns `false` if there is none.
    fn evict(&self) -> bool {
        let core = self.logs.borrow().values().next().cloned();
        let span = core.and_then(|core| self.change(&core, Spans::pop_oldest));
        span.map(|span| self.free(&span)).is_some()
    }

    fn free(&self, span: &Span) {
        self.pooled.update(|size| size - span.pooled_size);
        self.heap.update(|size| size - heap_size(span));
    }

    /// Changes the limit. The memory above a lower one soon goes back to the kernel.
    pub(crate) fn set_limit(&self, limit: u64) {
        let limit = limit.max(self.size_min);
        if self.limit.replace(limit) > limit {
            self.wants_upkeep.set(true);
        }
        self.is_large.set(self.needs_limit());
    }

    /// A cache that is held at its least size must learn when it may grow again.
    fn needs_limit(&self) -> bool {
        self.memory() > self.size_min / 2
    }

    /// Grows and shrinks the pool. Never returns.
    pub(crate) async fn run(&self) {
        let grow = async {
            loop {
                self.wants_pages.wait_until(|it| *it).await;
                while self.lacks_headroom() && self.pool.grow(self.growth_max()).await {}
                self.wants_pages.set(false);
            }
        };
        runtime::race(grow, self.run_upkeep()).await;
    }

    async fn run_upkeep(&self) {
        let (mut trim_at, mut intervals) = (runtime::now().after(TRIM_INTERVAL), 0);
        loop {
            let wanted = self.wants_upkeep.wait_until(|it| *it);
            if self.pool.resident() == ByteCount::ZERO && self.demand.get() == (0, 0) {
                wanted.await;
            } else {
                runtime::race(wanted, runtime::sleep_until(trim_at)).await;
            }
            self.wants_upkeep.set(false);
            while self.free_stale() || self.give_way() {
                runtime::yield_briefly_if_due().await;
            }
            if runtime::now() >= trim_at {
                intervals += 1;
                if intervals == SLOW_TRIM_INTERVALS || self.pool.resident().0 <= self.tail_share {
                    while self.pool.discard(Discard::Quiet) {
                        runtime::yield_briefly_if_due().await;
                    }
                    self.pool.mark_quiet();
                    intervals = 0;
                }
                self.demand.set((0, self.demand.get().0));
                trim_at = runtime::now().after(TRIM_INTERVAL);
            }
        }
    }

    /// Frees some of the memory above the limit. Returns `false` if there is none that can be freed.
    fn give_way(&self) -> bool {
        if self.has_excess_pages() {
            // If responses hold the pages, the spans on the heap have to make up for them.
            self.pool.discard(Discard::AnyFree) || self.evict()
        } else {
            self.size() > self.limit.get() && self.evict()
        }
    }

    fn has_excess_pages(&self) -> bool {
        self.pool.resident().0 > self.pool_size_max().0 + self.tail_share
    }

    fn lacks_headroom(&self) -> bool {
        let (demand, last_demand) = self.demand.get();
        self.pool.unused().0 < demand.max(last_demand).min(HEADROOM_MAX)
    }

    /// Returns the size of the pool that the limit pays for.
    fn pool_size_max(&self) -> ByteCount {
        ByteCount(self.limit.get().saturating_sub(self.heap.get()))
    }

    /// Returns the size to which the pool grows in the background.
    fn growth_max(&self) -> ByteCount {
        let for_tails = u64::from(self.limit.get() > 0) * self.held().min(self.tail_room.get());
        ByteCount(self.pool_size_max().0 + for_tails)
    }

    /// Returns the part of the pool that tails, writes and responses hold, and the cache does not.
    fn held(&self) -> u64 {
        let claimed = self.pool.resident().0 - self.pool.unused().0;
        claimed.saturating_sub(self.pooled.get())
    }

    /// Returns the size of the pages that the tails' memory pays for.
    pub(super) fn tail_pages(&self) -> u64 {
        let excess = (self.pool.resident().0).saturating_sub(self.pool_size_max().0);
        excess.min(self.tail_share)
    }

    /// Returns the part of those pages that holds no batch.
    pub(super) fn unused_tail_pages(&self) -> u64 {
        self.tail_pages().min(self.pool.unused().0)
    }

    fn size(&self) -> u64 {
        self.pooled.get() + self.heap.get()
    }

    /// Returns the memory that counts against the limit.
    pub(crate) fn memory(&self) -> u64 {
        self.heap.get() + self.pool.resident().0 - self.tail_pages()
    }

    pub(crate) fn report(&self, metrics: &mut CacheMetrics) {
        let oldest = self.logs.borrow().keys().next().map(|oldest| oldest.at);
        metrics.size = self.size();
        metrics.memory = self.memory();
        metrics.limit = self.limit.get();
        metrics.age = oldest.map_or(Duration::ZERO, |at| runtime::now().since(at));
    }
}

impl Packed {
    /// Adds a piece that consists of `batches`, as spans that end once they have `span_size` bytes.
    fn add(&mut self, piece: Piece, batches: &[TailBatch], span_size: u64) {
        let start = batches.first().map_or(0, |first| first.position);
        let mut unclaimed = if piece.is_pooled() {
            block_ceil(start % BLOCK_SIZE + ByteCount::of(&piece).0)
        } else {
            0
        };
        let (mut bytes, mut rest) = (piece.to_bytes(), batches);
        while let Some(first) = rest.first() {
            let count = rest.partition_point(|it| it.position < first.position + span_size);
            let own;
            (own, rest) = rest.split_at(count.max(1));
            let size = size_of(own);
            // The blocks are free only once the last span has gone, so that one has the padding.
            let pooled_size = if rest.is_empty() {
                unclaimed
            } else {
                size.min(unclaimed)
            };
            unclaimed -= pooled_size;
            let timestamps = own.iter().map(|it| it.max_timestamp);
            self.spans.push(Span {
                bytes: bytes.split_to(ByteCount(size).as_usize()),
                at: first.at(),
                offsets: first.first..own.last().map_or(first.next, |last| last.next),
                max_timestamp: timestamps.max().unwrap_or(TimestampMs::NONE),
                pooled_size,
            });
        }
        self.pieces.push_back(piece);
    }
}

fn size_of(batches: &[TailBatch]) -> u64 {
    batches.iter().map(TailBatch::size).sum()
}

fn heap_size(span: &Span) -> u64 {
    SPAN_OVERHEAD + u64::from(span.pooled_size == 0) * ByteCount::of(&span.bytes).0
}
