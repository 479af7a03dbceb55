//! Collects an iterator into a map without compiling a sort for it.

use std::collections::BTreeMap;

/// `collect` into a `BTreeMap` compiles a separate sort for every call site, which adds up in the
/// time of a build and the size of the binary.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Inserts the pairs one by one. As with `collect`, the last value of a key wins.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}
