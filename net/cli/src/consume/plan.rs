//! Determines the partitions and offset ranges to read.

use std::collections::BTreeMap;

use client::consumer::Start;
use types::{Offset, OffsetRange};

use super::args::Consume;
use super::position::Position;

/// The range to read from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadRange {
    pub(super) start: Start,
    /// The exclusive end offset, or `None` to keep reading.
    pub(super) end: Option<Offset>,
}

/// The ranges to read from a topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The range of each partition. Partitions with nothing to read are omitted.
    pub(super) ranges: BTreeMap<i32, ReadRange>,
    /// The total number of offsets, if known.
    pub(super) span: Option<u64>,
}

/// The arguments select a partition or offset that does not exist.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanError {
    #[error("{topic} has no partition {partition}: it has {count}, numbered from 0")]
    NoPartition {
        topic: String,
        partition: i32,
        count: usize,
    },
    #[error(
        "offset {wanted} is out of range for {topic} partition {partition}: it must be from {start} \
         to {end}",
        start = range.start,
        end = range.end
    )]
    OutOfRange {
        topic: String,
        partition: i32,
        range: OffsetRange,
        wanted: Offset,
    },
}

impl Plan {
    /// Builds the plan from the current offset range of each partition. `stops` has the offsets
    /// before which the reading ends early.
    pub(super) fn new(
        args: &Consume,
        topic: &str,
        logs: &BTreeMap<i32, OffsetRange>,
        position: Position,
        stops: &BTreeMap<i32, Offset>,
    ) -> Result<Self, PlanError> {
        if let Some(&partition) = args
            .partitions
            .iter()
            .find(|wanted| !logs.contains_key(wanted))
        {
            return Err(PlanError::NoPartition {
                topic: topic.to_owned(),
                partition,
                count: logs.len(),
            });
        }
        let mut ranges = BTreeMap::new();
        let mut span = Some(0);
        for (&partition, &range) in logs {
            if !args.partitions.is_empty() && !args.partitions.contains(&partition) {
                continue;
            }
            let start = position.within(range);
            let lowest = match start {
                Start::Beginning | Start::Since(_) => range.start,
                Start::End => range.end,
                Start::At(wanted) if wanted < range.start || wanted > range.end => {
                    return Err(PlanError::OutOfRange {
                        topic: topic.to_owned(),
                        partition,
                        range,
                        wanted,
                    });
                }
                Start::At(wanted) => wanted,
            };
            let end = stops
                .get(&partition)
                .map_or(range.end, |&it| it.min(range.end));
            let left = end.since(lowest).unwrap_or(0);
            if args.exit && left == 0 {
                continue;
            }
            let end = args.exit.then_some(end);
            ranges.insert(partition, ReadRange { start, end });
            span = span.map(|span| span + left);
        }
        // The total is unknown when starting at a timestamp or waiting for new records.
        let known = args.exit && !matches!(position, Position::Absolute(Start::Since(_)));
        let span = span.filter(|_| known);
        let span = span.into_iter().chain(args.count).min();
        Ok(Self { ranges, span })
    }
}

#[cfg(test)]
mod tests {

    use clap::Parser as _;
    use types::TimestampMs;

    use super::*;
    use crate::consume::bounds::Bounds;
    use crate::run::{Args, Command};

    fn plan(line: &str) -> Result<Plan, PlanError> {
        let words = ["riverrun", "consume", "t"]
            .into_iter()
            .chain(line.split_whitespace());
        let Command::Consume(args) = Args::try_parse_from(words).unwrap().command else {
            panic!("expected the consume subcommand")
        };
        let range = |start, end| OffsetRange {
            start: at(start),
            end: at(end),
        };
        let logs = BTreeMap::from([(0, range(10, 20)), (1, range(0, 0)), (2, range(5, 15))]);
        let start = Bounds::combine(&args.offset).unwrap().start();
        Plan::new(&args, "t", &logs, start, &BTreeMap::new())
    }

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn ranges(plan: Plan) -> Vec<(i32, Start, Option<i64>)> {
        let ranges = plan.ranges.into_iter();
        ranges
            .map(|(partition, range)| (partition, range.start, range.end.map(Offset::get)))
            .collect()
    }

    #[test]
    fn without_exit_every_partition_is_read_indefinitely() {
        let read = plan("").unwrap();
        assert_eq!(read.span, None);
        let all = [0, 1, 2].map(|partition| (partition, Start::Beginning, None));
        assert_eq!(ranges(read), all);
        assert_eq!(plan("-n 7").unwrap().span, Some(7));
    }

    #[test]
    fn with_exit_empty_partitions_are_skipped() {
        let read = plan("--exit").unwrap();
        assert_eq!(read.span, Some(20));
        let two = [
            (0, Start::Beginning, Some(20)),
            (2, Start::Beginning, Some(15)),
        ];
        assert_eq!(ranges(read), two);
        assert_eq!(plan("--exit -n 7").unwrap().span, Some(7));
        assert_eq!(plan("--exit -o end").unwrap().ranges.len(), 0);
        let since = plan("--exit -o @5").unwrap();
        assert_eq!(since.span, None);
        let start = Start::Since(TimestampMs(5));
        assert_eq!(ranges(since), [(0, start, Some(20)), (2, start, Some(15))]);
    }

    #[test]
    fn the_start_offset_must_be_within_the_log_or_at_its_end() {
        let read = |line| plan(line).map(ranges);
        let start = |offset| Start::At(at(offset));
        assert_eq!(read("-p 0 -o 20"), Ok(vec![(0, start(20), None)]));
        assert_eq!(read("-p 0 -o 20 --exit"), Ok(vec![]));
        assert_eq!(read("-p 2 -o 5 --exit"), Ok(vec![(2, start(5), Some(15))]));
        for line in ["-p 0 -o 21", "-p 0 -o 9", "-o 12"] {
            assert!(
                matches!(read(line), Err(PlanError::OutOfRange { .. })),
                "{line}"
            );
        }
        assert!(matches!(plan("-p 3"), Err(PlanError::NoPartition { .. })));
    }
}
