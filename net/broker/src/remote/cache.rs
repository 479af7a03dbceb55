//! The blocks and footers that a shard has downloaded.
//!
//! A committed record never changes, so a block is found by its offsets, and is never invalidated.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, Permit, Semaphore, Watch, race};
use storage::Footer;
use tier::{Directory, Key};
use types::{ByteCount, Monotonic, Offset};

/// A block is not evicted for this long after its download, unless it is read. Otherwise many
/// readers would evict each other's blocks before they get to them.
const UNREAD_TIME: Duration = Duration::from_secs(5);

/// The same for a block that has been read in part.
const PARTLY_READ_TIME: Duration = Duration::from_secs(1);

/// Blocks are dropped after this time without a read, so that an idle node has none.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// The interval at which a download that waits for memory looks for evictable blocks.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which such a download checks that a reader still wants it.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of sequential readers that are remembered, and of abandoned downloads.
const READERS_MAX: usize = 1_024;

/// The size from which the shard that has made a copy also frees it.
const LARGE_COPY_SIZE: usize = 64 * 1024;

/// An offset in the objects with this [`super::Objects::id`].
pub(super) type Place = (u64, Offset);

/// Verified batches.
pub(super) struct Block {
    pub(super) end: Offset,
    pub(super) bytes: Bytes,
    /// That of the block's object, which has its aborted transactions.
    pub(super) footer: Rc<Footer>,
    /// Shared by the blocks of one request, like their bytes.
    pub(super) _memory: Rc<Permit>,
}

pub(super) enum Lookup {
    Absent,
    Loading,
    Ready(Rc<Block>),
}

/// The order of eviction: whether a block still has unread batches, and then the end of its
/// protection or the time of its last read.
type Rank = (bool, Monotonic);

struct Slot {
    first: Offset,
    size: u64,
    /// `None` during the download.
    loaded: Option<(Rc<Block>, Rank)>,
    /// Whether a reader has asked for the loading block since the last check.
    is_asked: Cell<bool>,
    /// Whether the block waits for [`Blocks::release`].
    is_held: Cell<bool>,
}

/// Consecutive reads, each of which has started where the one before ended.
#[derive(Clone, Copy)]
struct Run {
    began: Monotonic,
    size: u64,
}

pub(super) struct Blocks {
    memory: Semaphore,
    /// The part of `memory` that downloads of failing objects may hold, because those may hang.
    retries: Semaphore,
    /// Held by the first of the downloads that wait for memory.
    next_in_line: Semaphore,
    /// Set when a block has been read to its end, or a download has failed.
    released: Watch<()>,
    /// By the end of the block.
    slots: RefCell<BTreeMap<Place, Slot>>,
    order: RefCell<BTreeSet<(Rank, Place)>>,
    /// By the offset at which the next read is expected.
    runs: RefCell<BTreeMap<Place, Run>>,
    /// The ends of the blocks whose last download has lost its readers.
    abandoned: RefCell<BTreeSet<Place>>,
    /// The large copies that responses may still have, and are charged for.
    lent: RefCell<Vec<Bytes>>,
}

impl Blocks {
    pub(super) fn new(size_max: u64) -> Self {
        Self {
            memory: Semaphore::new(size_max),
            retries: Semaphore::new(size_max / 2),
            next_in_line: Semaphore::new(1),
            released: Watch::new(()),
            slots: RefCell::default(),
            order: RefCell::default(),
            runs: RefCell::default(),
            abandoned: RefCell::default(),
            lent: RefCell::default(),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.memory.capacity() - self.memory.available()
    }

    /// Finds the block that has an offset.
    pub(super) fn get(&self, place: Place) -> Lookup {
        let slots = self.slots.borrow();
        match after(&slots, place).next() {
            Some((_, slot)) if slot.first <= place.1 => match &slot.loaded {
                Some((block, _)) => Lookup::Ready(Rc::clone(block)),
                None => Lookup::Loading,
            },
            _ => Lookup::Absent,
        }
    }

    /// Records that a reader waits for the loading block that has an offset.
    pub(super) fn ask(&self, place: Place) {
        let slots = self.slots.borrow();
        if let Some((_, slot)) = after(&slots, place).next() {
            slot.is_asked.set(true);
        }
    }

    /// Returns the end and the size of the consecutive blocks from an offset on that are present or
    /// loading. It stops counting at `size_max`.
    pub(super) fn extent(&self, place: Place, size_max: u64) -> (Offset, u64) {
        let (mut end, mut size) = (place.1, 0);
        for (next, slot) in after(&self.slots.borrow(), place) {
            if slot.first > end || size >= size_max {
                break;
            }
            (end, size) = (next, size + slot.size);
        }
        (end, size)
    }

    /// Marks an absent block as loading, until [`Self::finish`].
    pub(super) fn begin(&self, id: u64, block: &storage::Block) {
        let slot = Slot {
            first: block.first,
            size: block.section.size,
            loaded: None,
            is_asked: Cell::new(false),
            is_held: Cell::new(false),
        };
        self.slots.borrow_mut().insert((id, block.end), slot);
    }

    /// Ends the download of the block that ends at `place`.
    pub(super) fn finish(&self, place: Place, block: Option<Block>) {
        let mut slots = self.slots.borrow_mut();
        if let (Some(slot), Some(block)) = (slots.get_mut(&place), block) {
            let rank = (true, runtime::now().after(UNREAD_TIME));
            slot.loaded = Some((Rc::new(block), rank));
            self.order.borrow_mut().insert((rank, place));
        } else {
            slots.remove(&place);
            self.released.set(());
        }
    }

    /// Records a read of the block that ends at `place`.
    pub(super) fn touch(&self, place: Place, has_more: bool) {
        let (mut slots, mut order) = (self.slots.borrow_mut(), self.order.borrow_mut());
        if let Some((_, rank)) = slots.get_mut(&place).and_then(|it| it.loaded.as_mut()) {
            order.remove(&(*rank, place));
            *rank = if has_more {
                (true, runtime::now().after(PARTLY_READ_TIME))
            } else {
                self.released.set(());
                (false, runtime::now())
            };
            order.insert((*rank, place));
        }
    }

    /// Records a read to the end of a block, which the reader may have to repeat. The block counts
    /// as partly read until [`Self::release`].
    pub(super) fn hold(&self, place: Place) {
        self.touch(place, true);
        if let Some(slot) = self.slots.borrow().get(&place) {
            slot.is_held.set(true);
        }
    }

    /// Records that a reader has asked for the records after the block that ends at `place`.
    pub(super) fn release(&self, place: Place) {
        let is_held = (self.slots.borrow().get(&place)).is_some_and(|it| it.is_held.take());
        if is_held {
            self.touch(place, false);
        }
    }

    /// Copies batches for a response, so that a slow client does not keep their block in memory.
    /// Another shard may send them, but must not free them. See docs/decisions/0017-allocator.md.
    pub(super) fn copy(&self, batches: &[u8]) -> Bytes {
        if batches.len() < LARGE_COPY_SIZE {
            return Bytes::copy_from_slice(batches);
        }
        let mut lent = self.lent.borrow_mut();
        lent.retain(|it| !it.is_unique());
        let copy = Bytes::copy_from_slice(batches);
        lent.push(copy.clone());
        copy
    }

    /// Waits for the `turn` of the loading block that ends at `place`. Gives up if nobody asks for
    /// it even after `wake_readers`, because it would only delay the blocks of other readers.
    ///
    /// It does not give up twice in a row, or a reader that pauses between fetches would starve.
    pub(super) async fn while_wanted<T>(
        &self,
        place: Place,
        turn: impl Future<Output = T>,
        wake_readers: impl Fn(),
    ) -> Option<T> {
        let has_returned = self.abandoned.borrow_mut().remove(&place);
        let is_asked = || {
            has_returned || (self.slots.borrow().get(&place)).is_some_and(|it| it.is_asked.take())
        };
        let abandoned = async {
            loop {
                runtime::sleep(ASK_INTERVAL).await;
                if !is_asked() {
                    wake_readers();
                    runtime::sleep(ASK_INTERVAL).await;
                    if !is_asked() {
                        return;
                    }
                }
            }
        };
        if let Either::Left(output) = race(turn, abandoned).await {
            return Some(output);
        }
        let mut places = self.abandoned.borrow_mut();
        if places.len() >= READERS_MAX {
            places.clear();
        }
        places.insert(place);
        None
    }

    /// Waits for the memory of a block. A retry also gets a permit to keep during its download.
    pub(super) async fn reserve(&self, size: u64, is_retry: bool) -> (Permit, Option<Permit>) {
        let retry = if is_retry {
            let share = size.min(self.retries.capacity());
            Some(self.retries.acquire(share).await)
        } else {
            None
        };
        (self.wait_for_room(size).await, retry)
    }

    /// Waits for memory in arrival order. More than the cache holds is granted once it is empty.
    async fn wait_for_room(&self, size: u64) -> Permit {
        let _next = self.next_in_line.acquire(1).await;
        loop {
            let released = self.released.changed();
            if let Some(memory) = self.make_room(size.min(self.memory.capacity())) {
                return memory;
            }
            race(released, runtime::sleep(RETRY_INTERVAL)).await;
        }
    }

    /// Returns memory for blocks that nobody has asked for yet, unless others are waiting.
    pub(super) fn try_reserve(&self, size: u64) -> Option<Permit> {
        let is_spare = self.next_in_line.available() > 0 && size <= self.memory.capacity() / 2;
        is_spare.then(|| self.make_room(size))?
    }

    fn make_room(&self, size: u64) -> Option<Permit> {
        let (now, mut order) = (runtime::now(), self.order.borrow_mut());
        loop {
            if let Some(memory) = self.memory.try_acquire(size) {
                return Some(memory);
            }
            let &(_, place) = order.first().filter(|((_, until), _)| *until <= now)?;
            order.pop_first();
            self.slots.borrow_mut().remove(&place);
        }
    }

    pub(super) fn drop_idle(&self) {
        self.lent.borrow_mut().retain(|it| !it.is_unique());
        let (now, mut slots) = (runtime::now(), self.slots.borrow_mut());
        self.order.borrow_mut().retain(|((_, used), place)| {
            now.since(*used) < IDLE_TIME || slots.remove(place).is_none()
        });
    }

    /// Records a read of `size` bytes, and returns how many should be ready after it: none for a
    /// seek, and otherwise twice what the reader has taken so far, or takes in a second.
    pub(super) fn window(&self, from: Place, end: Offset, size: u64) -> u64 {
        let (now, mut runs) = (runtime::now(), self.runs.borrow_mut());
        let known = runs.remove(&from);
        let run = Run {
            began: known.map_or(now, |it| it.began),
            size: known.map_or(0, |it| it.size) + size,
        };
        if runs.len() >= READERS_MAX {
            runs.clear();
        }
        runs.insert((from.0, end), run);
        let window = 2 * run.size / now.since(run.began).as_secs().max(1);
        known.map_or(0, |_| window.min(self.memory.capacity() / 2))
    }
}

/// Returns the slots of the same objects that end after an offset, each with its end.
fn after(slots: &BTreeMap<Place, Slot>, place: Place) -> impl Iterator<Item = (Offset, &Slot)> {
    let later = slots.range((Bound::Excluded(place), Bound::Unbounded));
    later.map_while(move |(&(id, end), slot)| (id == place.0).then_some((end, slot)))
}

/// A decoded footer.
#[derive(Clone)]
pub(crate) struct Index {
    pub(crate) footer: Rc<Footer>,
    pub(crate) directory: Rc<Directory>,
}

impl Index {
    fn size(&self) -> u64 {
        /// The cost of its entries in [`Footers`].
        const OVERHEAD: ByteCount = ByteCount(160);
        OVERHEAD.0 + self.footer.memory().0 + self.directory.memory().0
    }
}

/// The latest footers. A download keeps what it needs, so any of them may be evicted.
#[derive(Default)]
pub(super) struct Footers {
    by_key: BTreeMap<(u64, Key), Index>,
    order: VecDeque<(u64, Key)>,
    pub(super) size: u64,
}

impl Footers {
    pub(super) fn get(&self, id: u64, key: Key) -> Option<Index> {
        self.by_key.get(&(id, key)).cloned()
    }

    pub(super) fn insert(&mut self, id: u64, index: &Index, size_max: u64) {
        let key = (id, index.directory.key());
        if index.size() > size_max || self.by_key.contains_key(&key) {
            return;
        }
        self.size += index.size();
        while self.size > size_max
            && let Some(oldest) = self.order.pop_front()
        {
            self.size -= self.by_key.remove(&oldest).map_or(0, |it| it.size());
        }
        self.by_key.insert(key, index.clone());
        self.order.push_back(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a loading block with the first offset, and returns its place.
    fn begin(blocks: &Blocks, id: u64) -> Place {
        let slot = Slot {
            first: Offset::ZERO,
            size: 10,
            loaded: None,
            is_asked: Cell::new(false),
            is_held: Cell::new(false),
        };
        let place = (id, Offset::ZERO.advance(1));
        blocks.slots.borrow_mut().insert(place, slot);
        place
    }

    #[test]
    fn a_block_whose_read_may_be_repeated_stays_until_its_reader_goes_on() {
        runtime::testing::on_sim("held", |_| async {
            let blocks = Blocks::new(10);
            let object = storage::NewObject::empty(Offset::ZERO, Bytes::new());
            let object = object.finish("key", Offset::ZERO, &[]).0.concat();
            let place = begin(&blocks, 0);
            let block = Block {
                end: place.1,
                bytes: Bytes::new(),
                footer: Rc::new(Footer::decode("key", &object).unwrap()),
                _memory: Rc::new(blocks.wait_for_room(10).await),
            };
            blocks.finish(place, Some(block));
            // This is another reader, which is already past the block.
            blocks.release(place);
            assert!(blocks.try_reserve(1).is_none());
            blocks.hold(place);
            assert!(blocks.try_reserve(1).is_none());
            blocks.release(place);
            assert!(blocks.try_reserve(1).is_some());
        });
    }

    #[test]
    fn retries_leave_half_of_the_memory_to_other_downloads() {
        runtime::testing::on_sim("retries", |_| async {
            let blocks = Blocks::new(10);
            let _hanging = blocks.reserve(5, true).await;
            let other = async {
                runtime::sleep(UNREAD_TIME).await;
                blocks.reserve(5, false).await
            };
            let first = race(blocks.reserve(5, true), other).await;
            assert!(matches!(first, Either::Right(_)));
        });
    }

    #[test]
    fn only_a_download_that_is_still_wanted_keeps_waiting_for_memory() {
        runtime::testing::on_sim("abandoned", |_| async {
            let blocks = &Blocks::new(10);
            let taken = blocks.wait_for_room(10).await;
            let download = |id: u64, has_reader: bool| async move {
                let (place, turn) = (begin(blocks, id), blocks.wait_for_room(10));
                let wake = || {
                    if has_reader {
                        blocks.ask((id, Offset::ZERO));
                    }
                };
                blocks.while_wanted(place, turn, wake).await.is_some()
            };
            let downloads = vec![download(0, false), download(1, true)];
            let mut downloads = Box::pin(runtime::join_all(downloads));
            race(&mut downloads, runtime::sleep(UNREAD_TIME)).await;
            drop(taken);
            assert_eq!(downloads.await, [false, true]);

            // The first reader has only paused, and now pauses again.
            let taken = blocks.wait_for_room(10).await;
            let mut again = Box::pin(download(0, false));
            race(&mut again, runtime::sleep(UNREAD_TIME)).await;
            drop(taken);
            assert!(again.await);
        });
    }
}
