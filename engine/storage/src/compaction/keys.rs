//! The key map: the last offset of each key, in bounded memory.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher24};
use types::{ByteCount, Offset};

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
    pub(crate) fn record(&mut self, key: &[u8], offset: Offset) -> Result<(), Full> {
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
        let stored = offset.get().cast_unsigned() + 1;
        if let Some(slot) = self.slots.get_mut(index) {
            *slot = [low, high, stored];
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
        let &[_, _, stored] = self.slots.get(index)?;
        Offset::new(stored.checked_sub(1)?.cast_signed())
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
        let (wrapped, first) = self.slots.split_at(start);
        let order = first.iter().zip(start..).chain(wrapped.iter().zip(0..));
        let is_match = |slot: &Slot| *slot == [0; 3] || (slot[0], slot[1]) == (low, high);
        let mut found = order.filter(|(slot, _)| is_match(slot));
        found.next().map_or(slots, |(_, index)| index)
    }
}

/// Lists the sizes that the table grows through, largest first.
fn table_sizes(slots_max: usize) -> impl Iterator<Item = usize> {
    let smaller = |&size: &usize| (size > FIRST_SLOTS_MAX).then_some(size / GROWTH);
    std::iter::successors(Some(slots_max), smaller)
}

/// Hashes a key with 128-bit SipHash under a secret.
///
/// Compaction treats records with equal hashes as having equal keys, so clients must not be able to
/// construct collisions.
fn hash([first, second]: [u64; 2], bytes: &[u8]) -> [u64; 2] {
    let mut hasher = SipHasher24::new_with_keys(first, second);
    hasher.write(bytes);
    let hash = hasher.finish128();
    [hash.h1, hash.h2]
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
            map.record(&count.to_le_bytes(), Offset::ZERO.advance(count))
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
        fn the_map_returns_the_last_offset_of_each_key(keys in vec(vec(0..4_u8, 0..4), 0..200)) {
            let mut map = KeyMap::new([1, 2], ByteCount(24 * 100));
            let mut model = BTreeMap::new();
            for (key, offset) in keys.iter().zip(0..) {
                let offset = Offset::new(offset).unwrap();
                let inserted = map.record(key, offset);
                prop_assert_eq!(inserted.is_ok(), model.contains_key(key) || model.len() < 75);
                if inserted.is_ok() {
                    model.insert(key, offset);
                }
            }
            prop_assert_eq!(map.count(), model.len());
            for key in &keys {
                prop_assert_eq!(map.last(key), model.get(key).copied());
            }
            prop_assert_eq!(map.last(b"never inserted"), None);
        }
    }

    /// Returns the hash in the reference implementation's byte order, for the key `00 01 .. 0f` and
    /// the input `00 01 ..` of the given length.
    fn reference(length: u8) -> u128 {
        let secret = [0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908];
        let input: Vec<u8> = (0..length).collect();
        let [low, high] = hash(secret, &input);
        (u128::from(high) << 64 | u128::from(low)).swap_bytes()
    }

    #[test]
    fn hashes_are_those_of_the_reference_implementation() {
        assert_eq!(reference(0), 0xa381_7f04_ba25_a8e6_6df6_7214_c755_0293);
        assert_eq!(reference(1), 0xda87_c1d8_6b99_af44_3476_5911_9b22_fc45);
        assert_eq!(reference(2), 0x8177_228d_a4a4_5dc7_fca3_8bde_f60a_ffe4);
        assert_eq!(reference(15), 0x5493_e999_33b0_a811_7e08_ec0f_97cf_c3d9);
        assert_eq!(reference(63), 0x5150_d177_2f50_834a_503e_069a_973f_bd7c);
    }
}
