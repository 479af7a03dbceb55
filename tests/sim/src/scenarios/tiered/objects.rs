//! Compares the committed tiers with the bucket.

use bytes::Bytes;
use storage::Footer;
use tier::{Directory, Entry, Tier, TierName};
use types::{ByteCount, Offset};

use super::ledger::{DELETIONS, OBJECTS, decode};
use super::state::State;
use crate::checkers::{Checked, fail};

/// An object that a head reaches.
pub(super) struct Live {
    pub(super) name: String,
    pub(super) entry: Entry,
    /// The end of the object before it, or else the log start offset.
    from: Offset,
    bytes: Bytes,
}

impl State {
    /// Returns the prefix of a partition's objects, once the bucket has any object.
    pub(super) fn prefix(&self, index: i32) -> Option<String> {
        let (partition, id) = (self.id(index)?, self.tier(index)?.id);
        let topic = partition.topic;
        (self.bucket).name(&TierName { id, topic }.prefix(partition.partition))
    }

    /// Returns the objects from `from` on, and fails if one of them is missing.
    pub(super) fn reach(&self, index: i32, mut from: Offset) -> Checked<Vec<Live>> {
        let prefix = self.prefix(index).unwrap_or_default();
        let mut left = Vec::from_iter(self.tier(index).and_then(|it| it.root()));
        let mut live = Vec::new();
        while let Some(entry) = left.pop() {
            if entry.key.end <= from {
                continue;
            }
            let name = format!("{prefix}{}", entry.key);
            let Some(bytes) = self.bucket.objects.borrow().get(&name).cloned() else {
                return fail(OBJECTS, format!("the live object {name} is missing"));
            };
            if entry.is_page {
                let directory = Directory::from_bytes(entry.key, &footer(&name, &bytes)?.directory);
                let Ok(directory) = directory else {
                    return fail(OBJECTS, format!("{name} has an invalid directory"));
                };
                left.extend(directory.entries_from(from).iter().rev());
            } else {
                let from = std::mem::replace(&mut from, entry.key.end);
                live.push(Live {
                    name,
                    entry,
                    from,
                    bytes,
                });
            }
        }
        Ok(live)
    }

    /// Checks that a verified tier has lost no object and no record, and notes its new records.
    pub(super) fn check_tier(&self, index: i32, tier: Tier) -> Checked {
        let mut ledger = self.ledger.borrow_mut();
        let (log, checked) = (ledger.log(index), Some((tier, self.bucket.deletions.get())));
        let uploaded_end = log.uploaded_end();
        let before = std::mem::replace(&mut log.checked, checked);
        if before == checked {
            return Ok(());
        }
        if before.is_some_and(|it| it.0.id == tier.id) && log.uploaded_end() < uploaded_end {
            return fail(OBJECTS, format!("{tier:?} had reached {uploaded_end}"));
        }
        // A recovery can undo a deletion whose objects are gone.
        log.start = log.start.max(tier.start_or_zero().get());
        if log.start > log.deletable {
            let what = format!("{tier:?} may start at {} at most", log.deletable);
            return fail(DELETIONS, what);
        }
        let start = Offset::new(log.start).expect("it is the start of a tier");
        for live in self.reach(index, start)? {
            if !log.decoded.insert(live.entry.key) {
                continue;
            }
            let size = footer(&live.name, &live.bytes)?.size();
            let found = decode(&live.bytes[..size.as_usize()], None);
            let found = found.or_else(|what| fail(OBJECTS, format!("{}: {what}", live.name)))?;
            let offsets = found.iter().map(|it| it.offset);
            let offsets = offsets.skip_while(|&it| it < live.from.get());
            if !offsets.eq(live.from.get()..live.entry.key.end.get()) || size != live.entry.size {
                let what = format!("{} does not continue at {}", live.name, live.from);
                return fail(OBJECTS, what);
            }
            found.iter().try_for_each(|it| log.note(it))?;
        }
        Ok(())
    }

    /// Returns the size of the objects that have a partition's records.
    pub(super) fn tiered_size(&self, index: i32, from: Offset) -> Checked<ByteCount> {
        let sizes = self.reach(index, from)?.into_iter();
        Ok(ByteCount(sizes.map(|it| it.entry.size.0).sum()))
    }
}

fn footer(name: &str, bytes: &[u8]) -> Checked<Footer> {
    Footer::decode(name, bytes).or_else(|error| fail(OBJECTS, format!("{name}: {error}")))
}
