//! The progress that the scrubbers of a data directory have left for the next start.
//!
//! A scrubber continues where it was. If its shard now has other logs before that point, it goes
//! back to where the slowest shard was.

use std::collections::BTreeMap;

use types::{Incarnation, Offset, ShardId, TimestampMs};

use super::progress::{Checked, Progress};
use crate::disk::Layout;
use crate::recovery::list_journals;

/// The progress of all shards in one data directory.
#[derive(Debug, Default)]
pub struct SavedScrubs(BTreeMap<ShardId, (Progress, Checked)>);

impl SavedScrubs {
    /// Reads the files before any scrubber runs. What cannot be read only makes them repeat work.
    pub async fn read(layout: &Layout) -> Self {
        let mut saved = Self::default();
        for shard in list_journals(layout).await.unwrap_or_default() {
            if let Some(read) = Progress::read(&layout.journal(shard)).await {
                saved.0.insert(shard, read);
            }
        }
        saved
    }

    /// Returns where a shard with these logs continues, or `None` if it must start a new pass.
    pub(super) fn resume(
        &self,
        shard: ShardId,
        shards: u16,
        now: TimestampMs,
        logs: &[Incarnation],
    ) -> Option<Progress> {
        let slowest = self.slowest(shards, now)?;
        let &(own, checked) = self.0.get(&shard)?;
        let Some((mut from, _)) = slowest.next else {
            return Some(slowest);
        };
        let mut resumed = slowest;
        if let Some(below) = checked.covers(logs) {
            from = from.max(below);
            resumed = own;
        }
        if let Some(&first) = logs.iter().find(|&&it| it >= from) {
            resumed.next = Some((first, self.offset_in(first)));
        }
        Some(resumed)
    }

    /// Returns the progress that every shard has made, or `None` if that of one is unknown.
    fn slowest(&self, shards: u16, now: TimestampMs) -> Option<Progress> {
        // A start in the future comes from a wrong clock, and must not postpone the next pass.
        let is_valid = |it: &Progress| it.shards == shards && it.started <= now;
        let all = self
            .0
            .range(..ShardId(shards))
            .map(|(_, it)| it.0)
            .filter(is_valid);
        (all.clone().count() == usize::from(shards)).then_some(())?;
        Some(Progress {
            shards,
            started: all.clone().map(|it| it.started).min()?,
            completed: all.clone().map(|it| it.completed).min()?,
            next: all.filter_map(|it| it.next).min(),
        })
    }

    /// Returns the offset at which a shard has stopped in a log, or zero.
    fn offset_in(&self, log: Incarnation) -> Offset {
        let all = self.0.values().filter_map(|it| it.0.next);
        let offsets = all.filter(|it| it.0 == log).map(|it| it.1);
        offsets.min().unwrap_or(Offset::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_goes_back_to_the_slowest_one_only_if_it_has_other_logs() {
        let at = |next: Option<(u64, i64)>| Progress {
            shards: 3,
            started: TimestampMs(1),
            completed: None,
            next: next.map(|(log, offset)| (Incarnation(log), Offset::new(offset).unwrap())),
        };
        let shards = [
            (0, [3, 6, 9], Some((9, 5))),
            (1, [2, 5, 8], None),
            (2, [1, 4, 7], Some((4, 5))),
        ];
        let mut saved = SavedScrubs::default();
        for (shard, logs, next) in shards {
            let checked = Checked::of(at(next), &logs.map(Incarnation));
            saved.0.insert(ShardId(shard), (at(next), checked));
        }
        let moved = [(0, [3, 7, 9], Some((7, 0))), (1, [2, 4, 8], Some((4, 5)))];
        for (shard, logs, next) in shards.into_iter().chain(moved) {
            let resumed = saved.resume(ShardId(shard), 3, TimestampMs(2), &logs.map(Incarnation));
            assert_eq!(resumed, Some(at(next)), "{logs:?}");
        }
        let gained = saved.resume(
            ShardId(1),
            3,
            TimestampMs(2),
            &[2, 5, 8, 9].map(Incarnation),
        );
        assert_eq!(gained, Some(at(Some((9, 5)))));
        saved.0.remove(&ShardId(1));
        assert_eq!(saved.resume(ShardId(0), 3, TimestampMs(2), &[]), None);
    }
}
