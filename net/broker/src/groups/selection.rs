//! Chooses the committed offsets whose lag fits on a page of metrics.

use std::collections::BTreeMap;

use types::{ByteCount, Principal};

use super::lag::Committed;
use crate::metrics::LABEL_SIZE_MAX;

/// A page has at most this many samples for each offset.
const SAMPLES_MAX: usize = 4;

/// The bytes of a sample besides the names of its group and topic.
const SAMPLE_SIZE: usize = 80;

/// Offsets whose samples have a bounded size. Beyond it, the user with the most loses some.
#[derive(Debug)]
pub(crate) struct Selection {
    /// The size of each user's samples, and its offsets.
    users: BTreeMap<Principal, (usize, Vec<Committed>)>,
    size: usize,
    size_max: usize,
    /// The number of offsets that did not fit.
    pub(super) omitted: usize,
}

impl Selection {
    pub(super) fn new(size_max: ByteCount) -> Self {
        Self {
            users: BTreeMap::new(),
            size: 0,
            size_max: size_max.as_usize(),
            omitted: 0,
        }
    }

    pub(super) fn extend(
        &mut self,
        user: &Principal,
        offsets: impl IntoIterator<Item = Committed>,
    ) {
        let (size, kept) = self.users.entry(user.clone()).or_default();
        for offset in offsets {
            *size += samples_size(&offset);
            self.size += samples_size(&offset);
            kept.push(offset);
        }
        while self.size > self.size_max
            && let Some((size, kept)) = self.users.values_mut().max_by_key(|it| it.0)
            && let Some(offset) = kept.pop()
        {
            *size -= samples_size(&offset);
            self.size -= samples_size(&offset);
            self.omitted += 1;
        }
    }

    /// Adds the offsets of another shard, and yields periodically.
    pub(super) async fn merge(&mut self, other: Self) {
        self.omitted += other.omitted;
        for (user, (_, offsets)) in other.users {
            let mut offsets = offsets.into_iter();
            while !offsets.as_slice().is_empty() {
                self.extend(&user, offsets.by_ref().take(crate::metrics::ROWS_PER_YIELD));
                runtime::yield_after_slice().await;
            }
        }
    }

    pub(super) fn into_offsets(self) -> Vec<Committed> {
        let mut lists = self.users.into_values().map(|it| it.1);
        let mut all = lists.next().unwrap_or_default();
        lists.for_each(|it| all.extend(it));
        all
    }
}

fn samples_size(offset: &Committed) -> usize {
    let group = offset.group.as_str().len().min(LABEL_SIZE_MAX);
    SAMPLES_MAX * (SAMPLE_SIZE + group + offset.topic.as_str().len())
}

#[cfg(test)]
mod tests {
    use types::{Offset, PartitionIndex};

    use super::*;

    #[test]
    fn the_user_with_the_most_offsets_loses_some() {
        let offset = |group: &str| Committed {
            group: group.parse().unwrap(),
            topic: "t".parse().unwrap(),
            partition: PartitionIndex::ZERO,
            offset: Offset::ZERO,
            window: None,
        };
        let mut selection = Selection::new(ByteCount::from(10 * samples_size(&offset("a"))));
        selection.extend(&Principal::user("alice"), vec![offset("a"); 100]);
        selection.extend(&Principal::user("bob"), vec![offset("b"); 3]);
        assert_eq!(selection.omitted, 93);
        let kept = selection.into_offsets();
        let groups: String = kept.iter().map(|it| it.group.as_str()).collect();
        assert_eq!(groups, "aaaaaaabbb");
    }
}
