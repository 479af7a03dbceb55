//! Plans a pass over a log: which segments are dirty, which may be compacted, and whether the log
//! is due.

use types::{Offset, TimestampMs};

use crate::config::Compaction;
use crate::index::Boundary;

/// A closed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    /// The size in bytes.
    pub(crate) length: u64,
}

impl Segment {
    pub(crate) fn end(self) -> Boundary {
        Boundary::new(self.next, self.length)
    }
}

/// The state of a log before a pass.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The closed segments that may be compacted, oldest first.
    pub(crate) segments: Vec<Segment>,
    /// The end of the clean part of the log.
    pub(crate) clean: Offset,
    /// The timestamp of the first dirty batch, if it is in one of `segments`.
    pub(crate) oldest: Option<TimestampMs>,
    /// The log's truncation count. Another truncation invalidates the plan.
    pub(crate) truncations: u32,
}

impl Plan {
    /// Returns the clean bytes and the dirty bytes.
    pub(crate) fn sizes(&self) -> (u64, u64) {
        let (mut old, mut new) = (0, 0);
        for segment in &self.segments {
            if segment.next <= self.clean {
                old += segment.length;
            } else {
                new += segment.length;
            }
        }
        (old, new)
    }

    /// Returns the dirty fraction of the compactable segments, from 0 to 1.
    pub(crate) fn dirty_ratio(&self) -> f64 {
        let (old, new) = self.sizes();
        if new == 0 {
            return 0.0;
        }
        as_f64(new) / as_f64(old + new)
    }

    /// Returns whether the log should be compacted now.
    pub(crate) fn is_due(&self, rules: &Compaction, now: TimestampMs) -> bool {
        let is_old = self.oldest.is_some_and(|oldest| {
            let age = now.0.saturating_sub(oldest.0);
            u128::try_from(age).is_ok_and(|age| age > rules.lag_max.as_millis())
        });
        let ratio = self.dirty_ratio();
        ratio > rules.dirty_ratio_min || (is_old && ratio > 0.0)
    }
}

/// Converts a byte count for use in a ratio, where the loss of precision above 2^53 does not
/// matter.
#[expect(
    clippy::cast_precision_loss,
    reason = "the result is only used in a ratio"
)]
fn as_f64(bytes: u64) -> f64 {
    bytes as f64
}

/// Groups consecutive segments whose total size is at most `size_max`. Each group becomes one file.
pub(crate) fn group(segments: &[Segment], size_max: u64) -> Vec<Vec<Segment>> {
    let mut groups: Vec<Vec<Segment>> = Vec::new();
    let mut size = 0;
    for &segment in segments {
        let follows =
            |group: &&mut Vec<Segment>| group.last().is_some_and(|last| last.next == segment.base);
        match groups.last_mut().filter(follows) {
            Some(group) if size + segment.length <= size_max => {
                group.push(segment);
                size += segment.length;
            }
            _ => {
                groups.push(vec![segment]);
                size = segment.length;
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Creates segments of 100 offsets each.
    fn segments(lengths: &[u64]) -> Vec<Segment> {
        let segment = |(&length, index): (&u64, i64)| Segment {
            base: offset(index * 100),
            next: offset(index * 100 + 100),
            length,
        };
        lengths.iter().zip(0..).map(segment).collect()
    }

    fn rules(dirty_ratio_min: f64) -> Compaction {
        Compaction {
            dirty_ratio_min,
            lag_min: Duration::ZERO,
            lag_max: Duration::from_secs(10),
            delete_retention: Duration::ZERO,
        }
    }

    #[test]
    fn a_log_is_due_above_its_dirty_ratio_or_maximum_lag() {
        let mut log = Plan {
            segments: segments(&[60, 20, 20]),
            clean: offset(100),
            oldest: Some(TimestampMs(1_000)),
            truncations: 0,
        };
        let is_due = |log: &Plan, ratio, now| log.is_due(&rules(ratio), TimestampMs(now));
        assert!((log.dirty_ratio() - 0.4).abs() < 1e-9);
        assert!(is_due(&log, 0.39, 0) && !is_due(&log, 0.4, 0));
        assert!(is_due(&log, 1.0, 11_001) && !is_due(&log, 1.0, 11_000));
        // A partly compacted segment counts as dirty.
        log.clean = offset(150);
        assert_eq!(log.sizes(), (60, 40));
        log.clean = offset(300);
        assert!(!is_due(&log, 0.0, 1 << 40));
    }

    #[test]
    fn small_segments_are_grouped_up_to_the_segment_size() {
        let bases = |groups: Vec<Vec<Segment>>| -> Vec<Vec<i64>> {
            let bases = |group: Vec<Segment>| group.iter().map(|it| it.base.get()).collect();
            groups.into_iter().map(bases).collect()
        };
        let mut all = segments(&[30, 30, 50, 120, 10, 10]);
        let groups = bases(group(&all, 100));
        assert_eq!(groups, [vec![0, 100], vec![200], vec![300], vec![400, 500]]);
        // A skipped segment separates its neighbours.
        all.remove(1);
        let groups = bases(group(&all, 1_000));
        assert_eq!(groups, [vec![0], vec![200, 300, 400, 500]]);
    }
}
