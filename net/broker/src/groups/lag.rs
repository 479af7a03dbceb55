//! Computes consumer group lag from committed offsets and high watermarks.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::GroupId;
use types::{CollectMap, Offset, OffsetRange, PartitionIndex, TopicName, TopicPartition};

use crate::metrics::{PartitionReport, ROWS_PER_YIELD, ShardReport};
use crate::partition::PartitionOffset;

/// A group's committed offset for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) group: GroupId,
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionIndex,
    /// The next offset to read.
    pub(crate) offset: Offset,
    /// For a share group, the offset from which no record has been delivered, and the number of
    /// unfinished records below it.
    pub(crate) window: Option<(Offset, u32)>,
}

impl Committed {
    /// Returns the number of unfinished offsets below `start`. If `start` lies within the window of
    /// a share group, this is a lower bound.
    pub(super) fn lost_below(&self, start: Offset) -> u64 {
        let Some(deleted @ 1..) = start.since(self.offset) else {
            return 0;
        };
        let Some((end, unfinished)) = self.window else {
            return deleted;
        };
        let undelivered = start.since(end).unwrap_or(0);
        let kept = end.since(start).unwrap_or(0);
        // The group's start offset is unfinished in any case.
        (undelivered + u64::from(unfinished).saturating_sub(kept)).max(1)
    }
}

/// A group's lag on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupLag {
    pub(crate) committed: Committed,
    /// The first unread offset that is still in the log.
    pub(crate) next: PartitionOffset,
    /// The number of offsets from `next` to the high watermark that are not finished.
    pub(crate) records: u64,
    /// The number of unfinished offsets below the log start offset.
    pub(crate) lost: u64,
    /// The distance by which the committed offset exceeds the high watermark.
    pub(crate) beyond_end: u64,
    /// The age of the first unread record, or `None` if it has not been looked up.
    pub(crate) age: Option<Duration>,
}

/// The readable range of a partition that has no replica on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RemoteLog {
    pub(super) topic: String,
    pub(super) partition: TopicPartition,
    pub(super) log: OffsetRange,
}

/// Returns the lag of each committed offset whose partition still exists. Takes time linear in the
/// offsets and partitions, and yields periodically.
pub(super) async fn lags(
    committed: Vec<Committed>,
    reports: &[ShardReport],
    remote: &[RemoteLog],
) -> Vec<GroupLag> {
    let remote = remote.iter().map(|it| {
        let key = (it.topic.as_str(), it.partition.partition);
        (key, (it.partition, it.log))
    });
    let mut partitions: BTreeMap<_, _> = remote.collect_map();
    for report in reports {
        for rows in report.partitions.chunks(ROWS_PER_YIELD) {
            let rows = rows.iter();
            partitions.extend(rows.map(|it| ((it.topic.as_str(), it.partition), readable(it))));
            runtime::yield_after_slice().await;
        }
    }
    let mut lags = Vec::with_capacity(committed.len());
    let mut committed = committed.into_iter();
    while !committed.as_slice().is_empty() {
        let rows = committed.by_ref().take(ROWS_PER_YIELD);
        lags.extend(rows.filter_map(|committed| {
            let key = (committed.topic.as_str(), committed.partition);
            let &(partition, log) = partitions.get(&key)?;
            Some(lag(committed, partition, log))
        }));
        runtime::yield_after_slice().await;
    }
    lags
}

/// Returns a partition's ID and the offset range that consumers can read.
fn readable(report: &PartitionReport) -> (TopicPartition, OffsetRange) {
    let partition = TopicPartition {
        topic: report.topic_id,
        partition: report.partition,
    };
    let log = OffsetRange {
        start: report.start,
        end: report.high_watermark,
    };
    (partition, log)
}

fn lag(committed: Committed, partition: TopicPartition, log: OffsetRange) -> GroupLag {
    let next = committed.offset.max(log.start);
    let (end, unfinished) = committed.window.unwrap_or((next, 0));
    let begun = end.since(next).unwrap_or(0).min(unfinished.into());
    let records = begun + log.end.since(end.max(next)).unwrap_or(0);
    GroupLag {
        lost: committed.lost_below(log.start),
        beyond_end: committed.offset.since(log.end).unwrap_or(0),
        committed,
        next: (partition, next),
        records,
        age: (records == 0).then_some(Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {

    use runtime::sim::Simulation;
    use types::TopicId;

    use super::*;
    use crate::groups::metrics::write_group_metrics;
    use crate::metrics::{Exposition, ReplicaCounts};
    use crate::partition::Traffic;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn committed(group: &str, offset: i64) -> Committed {
        Committed {
            group: group.parse().unwrap(),
            topic: "t".parse().unwrap(),
            partition: PartitionIndex::new(3).unwrap(),
            offset: at(offset),
            window: None,
        }
    }

    fn lag_at(offset: i64) -> GroupLag {
        let partition = PartitionReport {
            leads: true,
            replicas: ReplicaCounts::default(),
            traffic: Traffic::default(),
            topic: "t".to_owned(),
            topic_id: TopicId([7; 16]),
            partition: PartitionIndex::new(3).unwrap(),
            start: at(10),
            high_watermark: at(20),
            last_stable: None,
            end: at(25),
        };
        let (partition, log) = readable(&partition);
        lag(committed("g", offset), partition, log)
    }

    #[test]
    fn lag_counts_readable_records_that_are_still_in_the_log() {
        let lags = [15, 20, 3, 22].map(|offset| {
            let lag = lag_at(offset);
            (lag.next.1.get(), lag.records)
        });
        assert_eq!(lags, [(15, 5), (20, 0), (10, 10), (22, 0)]);
        assert_eq!(lag_at(20).age, Some(Duration::ZERO), "no unread records");
        assert_eq!(lag_at(19).age, None, "not looked up yet");
    }

    #[test]
    fn an_offset_outside_the_log_is_reported_with_its_distance() {
        let found = [3, 10, 20, 22].map(lag_at);
        let found = found.map(|it| (it.lost, it.beyond_end));
        assert_eq!(found, [(7, 0), (0, 0), (0, 0), (0, 2)]);
    }

    #[test]
    fn a_share_group_loses_only_unfinished_records() {
        for (start, end, unfinished, lost) in [
            (3, 8, 2, 4),
            (3, 3, 0, 7),
            (3, 12, 6, 4),
            (3, 18, 2, 1),
            (12, 18, 2, 0),
        ] {
            let shared = Committed {
                window: Some((at(end), unfinished)),
                ..committed("g", start)
            };
            assert_eq!(shared.lost_below(at(10)), lost, "{start} to {end}");
        }
    }

    #[test]
    fn the_lag_of_a_share_group_leaves_out_finished_records() {
        let (partition, log) = (
            lag_at(0).next.0,
            OffsetRange {
                start: at(10),
                end: at(20),
            },
        );
        let lags = [(12, 18), (3, 8)].map(|(start, end)| {
            let window = Some((at(end), 2));
            lag(
                Committed {
                    window,
                    ..committed("g", start)
                },
                partition,
                log,
            )
            .records
        });
        assert_eq!(lags, [4, 10]);
    }

    #[test]
    fn a_deleted_partition_has_no_lag() {
        let lags = Simulation::new(1).block_on(lags(vec![committed("g", 1)], &[], &[]));
        assert_eq!(lags, []);
    }

    #[test]
    fn samples_name_group_topic_and_partition() {
        let lag = |name: &str, age| GroupLag {
            committed: committed(name, 18),
            age,
            ..lag_at(18)
        };
        let mut page = Exposition::default();
        let age = Duration::from_millis(1_500);
        let lags = [lag("a\n\"b\"\\", Some(age)), lag("new", None)];
        Simulation::new(1).block_on(write_group_metrics(&mut page, &lags));
        let text = page.finish();
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let want = [
            r#"riverrun_group_lag_records{group="a\n\"b\"\\",topic="t",partition="3"} 2"#,
            r#"riverrun_group_lag_records{group="new",topic="t",partition="3"} 2"#,
            r#"riverrun_group_lag_seconds{group="a\n\"b\"\\",topic="t",partition="3"} 1.5"#,
        ];
        assert_eq!(samples, want);
    }
}
