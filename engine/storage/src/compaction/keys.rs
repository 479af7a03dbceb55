//! The key map: the last offset of each key, in bounded memory.

use types::{ByteCount, Offset};

use super::hash::hash;

/// Two words of hash, and the offset plus one. A slot of zeros is free.
type Slot = [u64; 3];

/// The factor by which a full table grows. Both tables exist while the keys are moved.
const GROWTH: usize = 8;

/// The first table has at most this many slots.
const FIRST_SLOTS_MAX: usize = 64;

/// Returns the number of keys that fit. A quarter of the slots stays free to keep probe sequences
/// short.
fn capacity(slots: usize) -> usize {
    slots / 4 * 3
}

/// Maps each key to its last offset. It is `Send`, because it is used on a helper thread.
///
/// Only the hash of a key is stored, under a secret that is drawn for each map.
pub(crate) struct KeyMap {
    secret: [u64; 2],
    slots: Vec<Slot>,
    slots_max: usize,
    count: usize,
}

/// The map has no space for another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl KeyMap {
    /// Creates an empty map that grows up to `size_max`, and always fits a few keys.
    ///
    /// Memory is allocated as keys are added. During the last resize it exceeds `size_max` by an
    /// eighth.
    pub(crate) fn new(secret: [u64; 2], size_max: ByteCount) -> Self {
        let slots_max = (size_max.as_usize() / size_of::<Slot>()).max(8);
        let first = table_sizes(slots_max).last().unwrap_or(slots_max);
        Self {
            secret,
            slots: vec![[0; 3]; first],
            slots_max,
            count: 0,
        }
    }

    /// Sets the last offset of a key. Offsets must ascend for each key.
    ///
    /// Fails if the key is new and the map is full.
    pub(crate) fn note(&mut self, key: &[u8], offset: Offset) -> Result<(), Full> {
        let hash = hash(self.secret, key);
        let mut index = self.find(hash);
        let slot = self.slots.get(index).copied().unwrap_or_default();
        if slot == [0; 3] {
            if self.count >= capacity(self.slots.len()) {
                self.grow()?;
                index = self.find(hash);
            }
            self.count += 1;
        }
        let [low, high] = hash;
        let place = offset.get().cast_unsigned() + 1;
        if let Some(slot) = self.slots.get_mut(index) {
            *slot = [low, high, place];
        }
        Ok(())
    }

    fn grow(&mut self) -> Result<(), Full> {
        let larger = table_sizes(self.slots_max).take_while(|&size| size > self.slots.len());
        let size = larger.last().ok_or(Full)?;
        let old = std::mem::replace(&mut self.slots, vec![[0; 3]; size]);
        for slot in old.into_iter().filter(|slot| *slot != [0; 3]) {
            let index = self.find([slot[0], slot[1]]);
            if let Some(free) = self.slots.get_mut(index) {
                *free = slot;
            }
        }
        Ok(())
    }

    /// Returns the last offset of a key, or `None` if the key is not in the map.
    pub(crate) fn last(&self, key: &[u8]) -> Option<Offset> {
        let index = self.find(hash(self.secret, key));
        let &[_, _, place] = self.slots.get(index)?;
        Offset::new(place.checked_sub(1)?.cast_signed())
    }

    /// Returns the memory in use.
    pub(crate) fn size(&self) -> ByteCount {
        ByteCount::from(size_of_val(&self.slots[..]))
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the slot that holds a hash, or the free slot where it would be inserted.
    fn find(&self, [low, high]: [u64; 2]) -> usize {
        let slots = self.slots.len();
        // The remainder is less than `slots`, so it fits.
        let start = usize::try_from(low % slots as u64).unwrap_or(0);
        let (behind, before) = self.slots.split_at(start);
        let order = before.iter().zip(start..).chain(behind.iter().zip(0..));
        let is_it = |slot: &Slot| *slot == [0; 3] || (slot[0], slot[1]) == (low, high);
        let mut found = order.filter(|(slot, _)| is_it(slot));
        found.next().map_or(slots, |(_, index)| index)
    }
}

/// Lists the sizes that the table grows through, largest first.
fn table_sizes(slots_max: usize) -> impl Iterator<Item = usize> {
    let smaller = |&size: &usize| (size > FIRST_SLOTS_MAX).then_some(size / GROWTH);
    std::iter::successors(Some(slots_max), smaller)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_table_grows_with_the_keys_and_not_with_the_limit() {
        let mut map = KeyMap::new([1, 2], ByteCount::mib(128));
        for count in 1..=5_000_u32 {
            map.note(&count.to_le_bytes(), Offset::ZERO.advance(count))
                .unwrap();
            assert!(map.slots.len() <= FIRST_SLOTS_MAX.max(map.count() * 12));
        }
        for count in 1..=5_000_u32 {
            let want = Offset::ZERO.advance(count);
            assert_eq!(map.last(&count.to_le_bytes()), Some(want));
        }
    }

    proptest! {
        #[test]
        fn the_map_knows_the_last_offset_of_each_key(keys in vec(vec(0..4_u8, 0..4), 0..200)) {
            let mut map = KeyMap::new([1, 2], ByteCount(24 * 100));
            let mut model = BTreeMap::new();
            for (key, offset) in keys.iter().zip(0..) {
                let offset = Offset::new(offset).unwrap();
                let noted = map.note(key, offset);
                prop_assert_eq!(noted.is_ok(), model.contains_key(key) || model.len() < 75);
                if noted.is_ok() {
                    model.insert(key, offset);
                }
            }
            prop_assert_eq!(map.count(), model.len());
            for key in &keys {
                prop_assert_eq!(map.last(key), model.get(key).copied());
            }
            prop_assert_eq!(map.last(b"never noted"), None);
        }
    }
}
