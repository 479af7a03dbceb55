//! The directory in an object's footer, which leads from the head to any tiered record.
//!
//! It lists the latest objects, and has one entry for each earlier page of objects. That entry
//! points to the page's last object, whose own directory lists the page.

use types::{ByteCount, Offset, TimestampMs};

use crate::names::Key;
use crate::pointer::Tier;

/// An object, or all objects from the previous entry up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: Key,
    /// The size of the batches. A page's includes the objects that have expired since it filled up.
    pub size: ByteCount,
    /// The largest timestamp, which may be that of a deleted record.
    pub max_timestamp: TimestampMs,
    /// Whether the entry stands for a page. The search then continues in the directory of `key`.
    pub is_page: bool,
}

impl Entry {
    /// Returns the page that stands for `entries`, and whose directory is in the object `key`.
    pub(crate) fn page(key: Key, entries: &[Self]) -> Self {
        let sizes = entries.iter().map(|it| it.size.0);
        let timestamps = entries.iter().map(|it| it.max_timestamp);
        Self {
            key,
            size: ByteCount(sizes.fold(0, u64::saturating_add)),
            max_timestamp: timestamps.max().unwrap_or(TimestampMs::NONE),
            is_page: true,
        }
    }

    /// Returns the directory of a page, if it is among those that the caller has loaded.
    pub(crate) fn directory<'a>(&self, loaded: &[&'a Directory]) -> Option<&'a Directory> {
        let mut loaded = loaded.iter().copied();
        loaded.find(|it| self.is_page && it.key == self.key)
    }
}

/// The objects up to and including one object, except for those that are empty or had expired.
///
/// Invariants:
/// 1. End offsets ascend strictly, and none is above that of `key`.
/// 2. Pages come first, and have lower sequences than `key`. Every search therefore ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    pub(crate) key: Key,
    pub(crate) entries: Vec<Entry>,
}

impl Directory {
    /// Builds the directory of the object `key` from the entries that it inherits, and its own.
    pub(crate) fn new(
        key: Key,
        inherited: &[Entry],
        own: Option<Entry>,
        page_length: usize,
    ) -> Self {
        let (pages, objects) = inherited.split_at(inherited.partition_point(|it| it.is_page));
        let mut entries = Vec::with_capacity(inherited.len() + 1);
        entries.extend_from_slice(pages);
        match objects.last() {
            Some(last) if own.is_some() && objects.len() >= page_length => {
                entries.push(Entry::page(last.key, objects));
            }
            _ => entries.extend_from_slice(objects),
        }
        entries.extend(own);
        Self { key, entries }
    }

    pub(crate) fn is_valid(&self) -> bool {
        let in_order = |left: &Entry, right: &Entry| {
            left.key.end < right.key.end && left.is_page >= right.is_page
        };
        let precedes = |it: &Entry| {
            it.key.end <= self.key.end && (!it.is_page || it.key.sequence < self.key.sequence)
        };
        self.entries.is_sorted_by(in_order) && self.entries.iter().all(precedes)
    }

    /// Returns the key of the object whose footer has this directory.
    pub fn key(&self) -> Key {
        self.key
    }

    /// Returns the entries that end above `offset`. The first one has that offset.
    pub fn entries_from(&self, offset: Offset) -> &[Entry] {
        let first = self.entries.partition_point(|it| it.key.end <= offset);
        &self.entries[first..]
    }

    /// Returns the first entry that ends above `from`, and has `timestamp` or a later one.
    ///
    /// The matching record may be below `from`. The search then goes on from the entry's end.
    pub fn find(&self, from: Offset, timestamp: TimestampMs) -> Option<Entry> {
        let mut entries = self.entries_from(from).iter().copied();
        entries.find(|it| it.max_timestamp >= timestamp)
    }

    /// Returns the size of the directory in memory.
    pub fn memory(&self) -> ByteCount {
        ByteCount::from(size_of::<Self>() + self.entries.capacity() * size_of::<Entry>())
    }
}

impl Tier {
    /// Returns the page that stands for all tiered records, if there are any. Searches start here.
    pub fn root(&self) -> Option<Entry> {
        self.live_head().map(|head| Entry {
            key: head.key,
            size: head.size,
            max_timestamp: head.max_timestamp,
            is_page: true,
        })
    }

    /// Returns the entries that cover the tiered records, in order.
    ///
    /// Only the first can include deleted records. If it is a page, its directory makes the result
    /// more precise. That takes at most two directories, the head's and one page's.
    pub fn entries(&self, loaded: &[&Directory]) -> Vec<Entry> {
        let mut entries: Vec<Entry> = self.root().into_iter().collect();
        while let Some(directory) = entries.first().and_then(|it| it.directory(loaded)) {
            entries = [directory.entries_from(self.start_or_zero()), &entries[1..]].concat();
        }
        entries
    }

    /// Rebuilds the directory of a page or of the root, whose footer is missing or damaged. Only the
    /// records of that one object are then lost.
    ///
    /// `previous` is the directory of the listed object that `lost.key` [follows](Key::follows).
    /// Returns `None` if that is needed and was not found.
    pub fn rebuild_directory(
        &self,
        lost: Entry,
        previous: Option<&Directory>,
        page_length: usize,
    ) -> Option<Directory> {
        let key = lost.key;
        let inherited: &[Entry] = match previous {
            Some(previous) if key.follows(previous.key) => {
                previous.entries_from(self.start_or_zero())
            }
            _ if key.previous == 0 => &[],
            _ => return None,
        };
        // Retention must not overestimate what it keeps, so the lost object has no size, unless it
        // is the only one.
        let own = Entry {
            size: if key.previous == 0 {
                lost.size
            } else {
                ByteCount::ZERO
            },
            is_page: false,
            ..lost
        };
        let has_records = inherited.last().is_none_or(|it| it.key.end < key.end);
        let own = has_records.then_some(own);
        Some(Directory::new(key, inherited, own, page_length))
    }
}
