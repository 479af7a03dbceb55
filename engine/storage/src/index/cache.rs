//! An LRU cache of segment indexes and their pages.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::rc::Rc;

use runtime::Semaphore;
use types::{ByteCount, Incarnation, Offset};

use super::entry::{ENTRY_SIZE, Entry, IndexKey};

/// The number of entries in one block of an index file. In the first block, the header takes up one
/// of them.
pub(super) const PAGE_ENTRIES: u64 = 128;

/// The memory overhead of a cached part, in bytes.
const PART_OVERHEAD: u64 = 192;

/// An index with more entries than this is cached in pages instead of as a whole.
const WHOLE_ENTRIES_MAX: usize = 1024;

/// The maximum number of concurrent reads of index files.
const READS_MAX: u64 = 4;

/// Consecutive entries of an index, shared with readers.
pub(crate) type Entries = Rc<Vec<Entry>>;

/// A cached part of a segment's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// All entries. Used if they were in memory anyway, or if the file is unusable.
    Whole,
    /// The [`Summary`] of a closed segment.
    Summary,
    /// The first entry of a page, which is all that a binary search needs from most pages.
    First(u64),
    /// The entries of one block of the file.
    Page(u64),
}

/// The header and last entry of a closed segment's complete index file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) key: IndexKey,
    pub(super) count: u64,
    pub(super) last: Entry,
}

type Key = (Incarnation, Offset, Part);

#[derive(Clone, Debug)]
enum Value {
    Entries(Entries),
    Summary(Summary),
}

impl Value {
    fn size(&self) -> u64 {
        let count = match self {
            Self::Entries(entries) => entries.capacity(),
            Self::Summary(_) => 1,
        };
        PART_OVERHEAD + ByteCount::from(count * ENTRY_SIZE).0
    }
}

#[derive(Debug, Default)]
struct State {
    parts: BTreeMap<Key, (Value, u64)>,
    used: BTreeMap<u64, Key>,
    clock: u64,
    size: u64,
}

impl State {
    fn remove(&mut self, key: Key) -> Option<Value> {
        let (value, stamp) = self.parts.remove(&key)?;
        self.used.remove(&stamp);
        self.size -= value.size();
        Some(value)
    }
}

/// The cached indexes of a store's segments, with a memory limit.
///
/// The most recently inserted part is kept even if it exceeds the limit.
#[derive(Debug)]
pub(crate) struct IndexCache {
    size_max: u64,
    state: RefCell<State>,
    /// Limits concurrent reads of index files.
    pub(super) reads: Semaphore,
}

impl IndexCache {
    pub(crate) fn new(size_max: ByteCount) -> Self {
        Self {
            size_max: size_max.0,
            state: RefCell::default(),
            reads: Semaphore::new(READS_MAX),
        }
    }

    /// Returns the memory in use, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.state.borrow().size
    }

    /// Returns a segment's index if it is cached as a whole.
    pub(crate) fn find(&self, incarnation: Incarnation, segment: Offset) -> Option<Entries> {
        self.entries((incarnation, segment, Part::Whole))
    }

    pub(super) fn entries(&self, key: Key) -> Option<Entries> {
        match self.get(key)? {
            Value::Entries(entries) => Some(entries),
            Value::Summary(_) => None,
        }
    }

    pub(super) fn summary(&self, incarnation: Incarnation, segment: Offset) -> Option<Summary> {
        match self.get((incarnation, segment, Part::Summary))? {
            Value::Summary(summary) => Some(summary),
            Value::Entries(_) => None,
        }
    }

    /// Returns whether a part is cached, without counting that as a use.
    pub(super) fn contains(&self, key: Key) -> bool {
        self.state.borrow().parts.contains_key(&key)
    }

    fn get(&self, key: Key) -> Option<Value> {
        let state = &mut *self.state.borrow_mut();
        let (value, stamp) = state.parts.get_mut(&key)?;
        // The newest quarter is far from eviction, and reordering it would dominate the cost of a
        // hit.
        if state.clock - *stamp > ByteCount::from(state.used.len() / 4).0 {
            state.clock += 1;
            state.used.remove(stamp);
            *stamp = state.clock;
            state.used.insert(state.clock, key);
        }
        Some(value.clone())
    }

    /// Caches a whole index, replacing all cached parts of the segment.
    pub(crate) fn insert(
        &self,
        incarnation: Incarnation,
        segment: Offset,
        entries: impl Into<Entries>,
    ) {
        self.remove(incarnation, segment);
        self.put_entries((incarnation, segment, Part::Whole), entries.into());
    }

    /// Like [`IndexCache::insert`], for an index that is also on disk. A large one is not cached,
    /// because it would evict pages that are in use.
    pub(crate) fn insert_if_small(
        &self,
        incarnation: Incarnation,
        segment: Offset,
        mut entries: Vec<Entry>,
    ) {
        if entries.len() <= WHOLE_ENTRIES_MAX {
            entries.shrink_to_fit();
            self.insert(incarnation, segment, entries);
        } else {
            self.remove(incarnation, segment);
        }
    }

    pub(super) fn put_entries(&self, key: Key, entries: Entries) {
        self.put(key, Value::Entries(entries));
    }

    pub(super) fn put_summary(&self, incarnation: Incarnation, summary: Summary) {
        let key = (incarnation, summary.key.segment, Part::Summary);
        self.put(key, Value::Summary(summary));
    }

    fn put(&self, key: Key, value: Value) {
        let state = &mut *self.state.borrow_mut();
        state.remove(key);
        state.clock += 1;
        state.size += value.size();
        state.parts.insert(key, (value, state.clock));
        state.used.insert(state.clock, key);
        while state.size > self.size_max && state.used.len() > 1 {
            let Some((_, &oldest)) = state.used.first_key_value() else {
                break;
            };
            state.remove(oldest);
        }
    }

    /// Appends entries that were written after the first `before` ones, if the end of the index is
    /// cached. Readers tend to follow the writer.
    pub(crate) fn extend(
        &self,
        incarnation: Incarnation,
        segment: Offset,
        before: u64,
        written: &[Entry],
    ) {
        if let Some(known) = self.find(incarnation, segment) {
            if ByteCount::from(known.len()).0 == before {
                self.insert_if_small(incarnation, segment, [&known[..], written].concat());
            } else {
                // The cached entries end at damage in the file.
                self.remove(incarnation, segment);
            }
            return;
        }
        let mut page = before / PAGE_ENTRIES;
        let key = |page| (incarnation, segment, Part::Page(page));
        let known = self
            .state
            .borrow()
            .parts
            .get(&key(page))
            .map(|it| it.0.clone());
        let Some(Value::Entries(known)) = known else {
            return;
        };
        if known.len() != page_length(page, before) {
            return;
        }
        let count = before + ByteCount::from(written.len()).0;
        let all = [&known[..], written].concat();
        let mut rest = &all[..];
        while !rest.is_empty() {
            let (entries, after) = rest.split_at(page_length(page, count));
            self.put_entries(key(page), Rc::new(entries.to_vec()));
            (page, rest) = (page + 1, after);
        }
    }

    /// Evicts all indexes of a log.
    pub(crate) fn remove_all(&self, incarnation: Incarnation) {
        let start = |incarnation| (incarnation, Offset::ZERO, Part::Whole);
        self.remove_range(start(incarnation)..start(Incarnation(incarnation.0 + 1)));
    }

    /// Evicts the index of one segment.
    pub(crate) fn remove(&self, incarnation: Incarnation, segment: Offset) {
        let key = |part| (incarnation, segment, part);
        self.remove_range(key(Part::Whole)..=key(Part::Page(u64::MAX)));
    }

    fn remove_range(&self, keys: impl RangeBounds<Key>) {
        let state = &mut *self.state.borrow_mut();
        let keys: Vec<Key> = state.parts.range(keys).map(|(&key, _)| key).collect();
        for key in keys {
            state.remove(key);
        }
    }
}

/// Returns the number of entries on `page` in a file of `count` entries.
pub(super) fn page_length(page: u64, count: u64) -> usize {
    let first = (page * PAGE_ENTRIES).max(1);
    let end = ((page + 1) * PAGE_ENTRIES).min(count + 1);
    ByteCount(end.saturating_sub(first)).as_usize()
}

#[cfg(test)]
mod tests {
    use types::{LeaderEpoch, TimestampMs};

    use super::super::span::Span;
    use super::*;

    const LOG: Incarnation = Incarnation(1);

    fn entries(count: usize) -> Vec<Entry> {
        let entry = Entry {
            offset: Offset::ZERO,
            position: 0,
            max_timestamp: TimestampMs::NONE,
            epoch: LeaderEpoch::ZERO,
            span: Span::EMPTY,
        };
        vec![entry; count]
    }

    #[test]
    fn the_least_recently_used_index_is_evicted_first() {
        let cache = IndexCache::new(ByteCount(10 * 32 + 2 * PART_OVERHEAD));
        let segment = |offset| Offset::new(offset).unwrap();
        cache.insert(LOG, segment(1), entries(4));
        cache.insert(LOG, segment(2), entries(4));
        assert!(cache.find(LOG, segment(1)).is_some());
        cache.insert(LOG, segment(3), entries(4));
        assert!(cache.find(LOG, segment(2)).is_none());
        assert!(cache.find(LOG, segment(1)).is_some());
        cache.extend(LOG, segment(3), 4, &entries(2));
        assert_eq!(cache.find(LOG, segment(3)).unwrap().len(), 6);
        cache.remove(LOG, segment(1));
        assert_eq!(cache.size(), 6 * 32 + PART_OVERHEAD);
    }

    #[test]
    fn written_entries_continue_a_cached_last_page() {
        let cache = IndexCache::new(ByteCount::mib(1));
        let key = |page| (LOG, Offset::ZERO, Part::Page(page));
        cache.put_entries(key(0), Rc::new(entries(100)));
        cache.extend(LOG, Offset::ZERO, 100, &entries(200));
        let lengths = [0, 1, 2].map(|page| cache.entries(key(page)).unwrap().len());
        assert_eq!(lengths, [127, 128, 45]);
        cache.remove(LOG, Offset::ZERO);
        assert_eq!(cache.size(), 0);
    }
}
