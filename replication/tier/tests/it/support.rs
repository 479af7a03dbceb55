//! A partition whose objects have 10 records and 100 bytes each.

use std::collections::BTreeMap;

use tier::{Attempt, Batches, Directory, Key, LastBatch, Object, Tier, TierId};
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

pub(crate) const PAGE_LENGTH: usize = 3;

pub(crate) fn offset(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

pub(crate) fn epoch(epoch: i32) -> LeaderEpoch {
    LeaderEpoch::new(epoch).unwrap()
}

#[derive(Clone)]
pub(crate) struct Partition {
    pub(crate) tier: Tier,
    pub(crate) epoch: LeaderEpoch,
    /// Every uploaded object, whether or not it was committed.
    pub(crate) objects: BTreeMap<Key, Object>,
}

impl Partition {
    pub(crate) fn with_objects(count: usize) -> Self {
        let mut partition = Self {
            tier: Tier::new(TierId(7)),
            epoch: epoch(2),
            objects: BTreeMap::new(),
        };
        partition.delete_below(0);
        for _ in 0..count {
            partition.append(10);
        }
        partition
    }

    pub(crate) fn attempt(&self) -> Attempt {
        Attempt {
            leader_epoch: self.epoch,
            random: u32::try_from(self.objects.len()).unwrap() + 1,
            page_length: PAGE_LENGTH,
        }
    }

    /// Uploads an object, whose largest timestamp is its end offset.
    pub(crate) fn upload(&mut self, records: u32) -> Object {
        let end = self.tier.end().advance(records);
        let batches = (records > 0).then(|| Batches {
            end,
            size: ByteCount(10 * u64::from(records)),
            max_timestamp: TimestampMs(end.get()),
            last: LastBatch {
                epoch: self.epoch,
                crc: 99,
            },
        });
        let parent = self.tier.root().map(|it| self.directory(it.key));
        let object = self.tier.next_object(parent, batches, self.attempt());
        self.objects.insert(object.key, object.clone());
        object
    }

    pub(crate) fn append(&mut self, records: u32) -> Key {
        let object = self.upload(records);
        self.tier = self.tier.after(&object.commit, Some(self.epoch)).unwrap();
        object.key
    }

    pub(crate) fn delete_below(&mut self, to: i64) {
        let commit = self.tier.start_commit(offset(to), Offset::ZERO, self.epoch);
        self.tier = self.tier.after(&commit.unwrap(), Some(self.epoch)).unwrap();
    }

    pub(crate) fn directory(&self, key: Key) -> &Directory {
        &self.objects[&key].directory
    }

    pub(crate) fn directories(&self) -> Vec<&Directory> {
        self.objects.values().map(|it| &it.directory).collect()
    }

    /// Returns the first object that ends at `end`.
    pub(crate) fn key(&self, end: i64) -> Key {
        let mut keys = self.objects.keys().copied();
        keys.find(|it| it.end == offset(end)).unwrap()
    }
}

/// Returns the end of each entry, which is negative for a page.
pub(crate) fn ends(entries: &[tier::Entry]) -> Vec<i64> {
    let end = |it: &tier::Entry| it.key.end.get() * if it.is_page { -1 } else { 1 };
    entries.iter().map(end).collect()
}
