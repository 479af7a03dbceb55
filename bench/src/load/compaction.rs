//! Checks that compaction has kept the last record of every key.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use record::Record;

use super::stamp::{BatchId, Key, Stamps};
use super::template::BatchTemplate;
use crate::verification::Verification;

/// The sequence numbers and base offsets of a flow's last acknowledged batches. A flow uses its
/// keys in turn, so these batches have its last record of each key.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastBatches(VecDeque<(Range<u64>, i64)>);

impl LastBatches {
    /// Adds a batch of a flow that has `keys` keys. A negative offset is unknown.
    pub(super) fn push(&mut self, sequences: Range<u64>, offset: i64, keys: u64) {
        if keys == 0 || offset < 0 {
            return;
        }
        let end = sequences.end;
        self.0.push_back((sequences, offset));
        while self.0.get(1).is_some_and(|it| it.0.start + keys <= end) {
            self.0.pop_front();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The last record of each key, from a partition's first gap in the offsets on.
#[derive(Debug)]
pub(super) struct Survivors {
    start: i64,
    by_key: BTreeMap<Key, Survivor>,
}

#[derive(Debug)]
struct Survivor {
    offset: i64,
    /// The hash of a value that could not be checked, because the stamp of its batch is gone.
    unchecked: Option<u64>,
}

impl Survivors {
    pub(super) fn new(start: i64) -> Self {
        Self {
            start,
            by_key: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, record: &Record<'_>, is_checked: bool) {
        if let Some(key) = record.key.and_then(|it| Key::try_from(it).ok()) {
            let offset = record.offset.get();
            let unchecked = (!is_checked).then(|| hash(record.value));
            self.by_key.insert(key, Survivor { offset, unchecked });
        }
    }

    /// Counts the keys whose last acknowledged record is at one of the offsets that were `read`,
    /// and is lost or changed. A later record of any producer may replace it.
    pub(super) fn check<'a>(
        &self,
        flows: impl Iterator<Item = (usize, &'a LastBatches)>,
        stamps: &Stamps,
        template: &BatchTemplate,
        read: &Range<i64>,
    ) -> Verification {
        let mut last: BTreeMap<Key, (i64, u64)> = BTreeMap::new();
        for (flow, batches) in flows {
            for (sequences, base) in &batches.0 {
                let keys = stamps.keys(BatchId { flow, batch: 0 }, sequences.start);
                for (index, key) in (0..sequences.end - sequences.start).zip(keys) {
                    let entry = last.entry(*key).or_default();
                    *entry = (base.saturating_add_unsigned(index), index).max(*entry);
                }
            }
        }
        last.retain(|_, it| it.0 >= self.start && read.contains(&it.0));
        let mut found = Verification::default();
        for (key, (offset, index)) in last {
            match self.by_key.get(&key) {
                Some(it) if it.offset > offset => {}
                Some(it) if it.offset == offset => {
                    // An intact first record has a stamp, and so would have been checked.
                    let differs =
                        |value: u64| index == 0 || value != hash(Some(template.value(index)));
                    found.changed += u64::from(it.unchecked.is_some_and(differs));
                }
                _ => found.lost += 1,
            }
        }
        found
    }
}

fn hash(value: Option<&[u8]>) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
