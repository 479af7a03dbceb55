//! Limits on response size, so that repeating an item in a request cannot inflate the response.

use std::collections::{BTreeMap, BTreeSet};

use types::limits::CLUSTER_PARTITIONS_MAX;

/// The number of repeated items per request that are echoed in the response, as Kafka does. Real
/// clients do not repeat items.
const REPEATS_MAX: usize = 16;

/// The maximum number of error messages in one response. Further errors have only a code.
const ERROR_MESSAGES_MAX: usize = 1_000;

/// Keeps only the first item with each key.
pub(crate) fn distinct<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
    items
}

/// Keeps the first item with each key, and at most [`REPEATS_MAX`] repeats.
pub(crate) fn limit_repeats<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut repeats = Budget::for_repeats();
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)) || repeats.take());
    items
}

/// Drops repeated partitions once `repeats` is used up, even if a topic is listed more than once.
///
/// Also drops partitions beyond the maximum that a cluster can have.
pub(crate) fn limit_repeated_partitions<'a, K: Ord>(
    topics: impl Iterator<Item = (K, &'a mut Vec<i32>)>,
    repeats: &mut Budget,
) {
    let mut seen: BTreeMap<K, BTreeSet<i32>> = BTreeMap::new();
    let mut left = Budget(CLUSTER_PARTITIONS_MAX);
    for (topic, partitions) in topics {
        let seen = seen.entry(topic).or_default();
        partitions.retain(|&partition| {
            if seen.contains(&partition) {
                repeats.take()
            } else {
                left.take() && seen.insert(partition)
            }
        });
    }
}

/// A countdown for one of the per-request limits.
pub(crate) struct Budget(usize);

impl Budget {
    pub(crate) fn for_repeats() -> Self {
        Self(REPEATS_MAX)
    }

    pub(crate) fn for_error_messages() -> Self {
        Self(ERROR_MESSAGES_MAX)
    }

    /// Takes one unit. Returns `false` if none is left.
    pub(crate) fn take(&mut self) -> bool {
        let left = self.0.checked_sub(1);
        self.0 = left.unwrap_or(0);
        left.is_some()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_first_item_with_each_key_is_kept() {
        let items = vec![(2, 'a'), (1, 'b'), (2, 'c'), (1, 'd'), (3, 'e')];
        let left = distinct(items, |&(key, _)| key);
        assert_eq!(left, [(2, 'a'), (1, 'b'), (3, 'e')]);
    }

    #[test]
    fn repeated_items_are_limited() {
        let items = vec![7; 1_000];
        assert_eq!(limit_repeats(items, |&key| key).len(), 1 + REPEATS_MAX);
        let items: Vec<i32> = (0..1_000).collect();
        assert_eq!(limit_repeats(items.clone(), |&key| key), items);
    }

    #[test]
    fn repeated_partitions_are_limited() {
        let mut topics = [("a", vec![0; 1_000]), ("b", vec![0, 1]), ("a", vec![0, 1])];
        let lists = topics.iter_mut().map(|(topic, list)| (*topic, list));
        limit_repeated_partitions(lists, &mut Budget::for_repeats());
        let [first, second, third] = topics.map(|(_, list)| list);
        assert_eq!(first.len(), 1 + REPEATS_MAX);
        assert_eq!((second, third), (vec![0, 1], vec![1]));
    }
}
