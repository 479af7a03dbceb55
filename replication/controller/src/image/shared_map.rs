//! A sorted map whose clones share memory, so that a decision can copy an image with many topics.
//!
//! Every request looks up topics, and a failover iterates over all of them. With 1,000 and 100,000
//! topics, `rpds` took at least 1.4 times as long for a lookup and 15 times as long to iterate, and
//! `immutable-chunkmap` at least twice as long to iterate. The licence of `imbl` is not allowed.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

/// A chunk that grows beyond this many entries is split in two.
const CHUNK_LENGTH_MAX: usize = 512;

#[cfg(test)]
thread_local! {
    /// The number of map entries that this thread has looked up or iterated over.
    pub(crate) static VISITS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

fn count_visit() {
    #[cfg(test)]
    VISITS.set(VISITS.get() + 1);
}

/// An ordered map, stored in chunks that are copied on write.
///
/// No chunk is empty, and keys are strictly ascending within and across chunks. A clone copies one
/// pointer per chunk, and the first change to a shared chunk copies that chunk.
#[derive(Clone)]
pub(crate) struct SharedMap<K, V> {
    chunks: Vec<Arc<Vec<(K, V)>>>,
    length: usize,
}

impl<K, V> SharedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.length
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        let entries = self.chunks.iter().flat_map(|chunk| chunk.iter());
        entries.inspect(|_| count_visit())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// Returns the chunk for a key, and the key's index or insertion point within that chunk.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        count_visit();
        let later = self.chunks.get(1..).unwrap_or_default();
        let chunk = later.partition_point(|chunk| chunk[0].0.borrow() <= key);
        let entries = self.chunks.get(chunk).map_or(&[][..], |it| it.as_slice());
        let index = entries.binary_search_by(|(it, _)| it.borrow().cmp(key));
        (chunk, index)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, index) = self.search(key);
        index.ok().map(|index| &self.chunks[chunk][index].1)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (chunk, index) = self.search(key);
        let index = index.ok()?;
        Some(&mut Arc::make_mut(&mut self.chunks[chunk])[index].1)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        let entries = self.chunks.iter_mut().flat_map(Arc::make_mut);
        entries.map(|(_, value)| value)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Returns the entries whose key is `first` or sorts after it.
    pub(crate) fn iter_from<Q: Ord + ?Sized>(
        &self,
        first: &Q,
    ) -> impl Iterator<Item = &(K, V)> + use<'_, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let (chunk, Ok(index) | Err(index)) = self.search(first);
        let chunks = self.chunks[chunk..].iter();
        chunks.flat_map(|chunk| chunk.iter()).skip(index)
    }

    /// Inserts an entry and returns the key's previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (chunk, index) = self.search(&key);
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        }
        let entries = Arc::make_mut(&mut self.chunks[chunk]);
        match index {
            Ok(index) => return Some(std::mem::replace(&mut entries[index].1, value)),
            Err(index) => entries.insert(index, (key, value)),
        }
        if entries.len() > CHUNK_LENGTH_MAX {
            let upper = entries.split_off(entries.len() / 2);
            entries.shrink_to_fit();
            self.chunks.insert(chunk + 1, Arc::new(upper));
        }
        self.length += 1;
        None
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (chunk, index) = self.search(key);
        let index = index.ok()?;
        let entries = Arc::make_mut(&mut self.chunks[chunk]);
        let (_, value) = entries.remove(index);
        if entries.is_empty() {
            self.chunks.remove(chunk);
        }
        self.length -= 1;
        Some(value)
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            length: 0,
        }
    }
}

/// Compares entries regardless of how they are divided into chunks.
impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.iter().map(|(key, value)| (key, value));
        f.debug_map().entries(entries).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn behaves_like_a_btree_map() {
        let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
        assert_eq!(map.iter_from(&0).count(), 0);
        for step in 0..20_000_u32 {
            let key = step * 7_919 % 3_001;
            if step % 4 == 3 {
                assert_eq!(map.remove(&key), model.remove(&key));
            } else {
                assert_eq!(map.insert(key, step), model.insert(key, step));
            }
            assert_eq!(map.get(&(key + 1)), model.get(&(key + 1)));
            let next = model.range(key..).next().map(|(&key, &value)| (key, value));
            assert_eq!(map.iter_from(&key).next().copied(), next);
        }
        assert_eq!(map.len(), model.len());
        assert!(map.iter().copied().eq(model.clone()));
        for (key, value) in model {
            assert_eq!(map.remove(&key), Some(value));
        }
        assert_eq!(map, SharedMap::default());
    }

    #[test]
    fn changing_a_clone_copies_one_chunk_and_keeps_the_original() {
        let mut original = SharedMap::default();
        for key in 0..10_000 {
            original.insert(key, 0);
        }
        let mut clone = original.clone();
        *clone.get_mut(&5_000).unwrap() = 1;
        assert_eq!(original.get(&5_000), Some(&0));
        let pairs = original.chunks.iter().zip(&clone.chunks);
        let copied = pairs.filter(|(one, other)| !Arc::ptr_eq(one, other));
        assert_eq!(copied.count(), 1);
    }
}
