//! The object store, and how a reader finds records in it.

use std::collections::{BTreeMap, BTreeSet};

use tier::{ClaimName, Directory, Entry, Key, LastBatch, Tier, TierName};
use types::Offset;

use super::log::{Batches, Epochs, Log, at};

#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) batches: Batches,
    pub(super) directory: Vec<u8>,
    pub(super) start: Offset,
    pub(super) last_batch: Option<LastBatch>,
    pub(super) epochs: Epochs,
}

#[derive(Default)]
pub(super) struct Store {
    /// The objects of the simulated partition.
    pub(super) objects: BTreeMap<Key, Stored>,
    /// The tiers of other topics.
    pub(super) others: BTreeSet<TierName>,
    pub(super) claims: Vec<ClaimName>,
}

impl Store {
    pub(super) fn directory(&self, key: Key) -> Option<Directory> {
        let stored = self.objects.get(&key)?;
        Some(Directory::from_bytes(key, &stored.directory).unwrap())
    }

    /// Returns the objects with records from `from` on that can be reached from the head.
    pub(super) fn reachable(&self, tier: &Tier, from: i64) -> Vec<Key> {
        let mut keys = Vec::new();
        if let Some(root) = tier.root() {
            self.descend(root, at(from), 1, &mut keys);
        }
        keys
    }

    fn descend(&self, page: Entry, mut from: Offset, depth: usize, keys: &mut Vec<Key>) {
        assert!(depth <= 2, "an object is more than three footers away");
        let Some(directory) = self.directory(page.key) else {
            return;
        };
        for &entry in directory.entries_from(from) {
            if entry.is_page {
                self.descend(entry, from, depth + 1, keys);
            } else {
                keys.push(entry.key);
            }
            from = entry.key.end;
        }
    }

    pub(super) fn read(&self, tier: &Tier, from: i64) -> Batches {
        let mut batches = Batches::new();
        for key in self.reachable(tier, from) {
            let stored = self.objects.get(&key).into_iter();
            for (&offset, &batch) in stored.flat_map(|it| it.batches.range(from..)) {
                assert_eq!(batches.insert(offset, batch), None, "objects overlap");
            }
        }
        batches
    }

    /// Returns an empty log at the tiered end, or `None` if the head has been deleted since.
    pub(super) fn restarted_log(&self, tier: &Tier) -> Option<Log> {
        let end = tier.end().get();
        let mut log = Log {
            start: end,
            end,
            high_watermark: end,
            ..Log::default()
        };
        if let Some(head) = tier.live_head() {
            log.epochs.clone_from(&self.objects.get(&head.key)?.epochs);
            log.last = head.last_batch.map(|it| it.crc);
        }
        Some(log)
    }
}
