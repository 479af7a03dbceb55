//! Logs and counts the committed changes of ISRs, whether a leader or the controller has made them.
//!
//! The partition's leader reports a change, because only it knows the reason for its own proposal.
//! The active controller reports for a partition that is left without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use controller::image::{Partition, ReplicaState};
use controller::{Image, Record};
use replica::Removal;
use types::{NodeId, ShardId, TopicId, TopicPartition};

use super::replicas::Replicas;
use crate::shard::Shard;

/// The reason why a replica has left an ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Departure {
    Lagging,
    Slow,
    SlowNode,
    FailedDisk,
    Unreachable,
    Fenced,
    Shutdown,
    Offline,
    Reassigned,
    Incomplete,
}

impl Departure {
    pub(super) const ALL: [Self; 10] = [
        Self::Lagging,
        Self::Slow,
        Self::SlowNode,
        Self::FailedDisk,
        Self::Unreachable,
        Self::Fenced,
        Self::Shutdown,
        Self::Offline,
        Self::Reassigned,
        Self::Incomplete,
    ];

    /// Returns the name in the log and in metrics.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Lagging => "lagging",
            Self::Slow => "slow",
            Self::SlowNode => "slow_node",
            Self::FailedDisk => "failed_disk",
            Self::Unreachable => "unreachable",
            Self::Fenced => "fenced",
            Self::Shutdown => "shutdown",
            Self::Offline => "offline",
            Self::Reassigned => "reassigned",
            Self::Incomplete => "incomplete",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Lagging => "it has not confirmed a write within replica.lag.time.max.ms",
            Self::Slow => "it is much slower than the other replicas",
            Self::SlowNode => "its node is much slower than those of the other replicas",
            Self::FailedDisk => "its node reports a hung or full disk",
            Self::Unreachable => "its node does not respond to the leader's probes",
            Self::Fenced => "the controller has fenced its node",
            Self::Shutdown => "its node is shutting down",
            Self::Offline => "its log or data directory is offline",
            Self::Reassigned => "a reassignment has removed it",
            Self::Incomplete => "it may lack records after a restart, a restore or damage",
        }
    }

    fn of(removal: Removal) -> (Self, Option<Duration>) {
        match removal {
            Removal::Lagging(latency) => (Self::Lagging, Some(latency)),
            Removal::Slow(latency) => (Self::Slow, Some(latency)),
            Removal::SlowNode(latency) => (Self::SlowNode, Some(latency)),
            Removal::FailedDisk(latency) => (Self::FailedDisk, Some(latency)),
            Removal::Unreachable => (Self::Unreachable, None),
        }
    }

    /// Returns the controller's reason, if the metadata after the change shows one.
    fn in_metadata(image: &Image, id: TopicPartition, node: NodeId) -> Option<Self> {
        let Some(replica) = image.partition(id)?.replica(node) else {
            return Some(Self::Reassigned);
        };
        match image.broker(node) {
            _ if replica.is_offline => Some(Self::Offline),
            Some(broker) if broker.is_shutting_down => Some(Self::Shutdown),
            Some(broker) if broker.is_active() => None,
            _ => Some(Self::Fenced),
        }
    }
}

/// How a replica's place in an ISR has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Left(Departure),
    CaughtUp,
    Elected,
}

#[derive(Debug)]
struct Change {
    id: TopicPartition,
    node: NodeId,
    /// `None` for a replica that has left, whose reason may be in a later record.
    event: Option<Event>,
    /// The size of the ISR after the change.
    size: usize,
}

/// The partitions of one topic that share a line of the log.
#[derive(Default)]
struct Line {
    partitions: Vec<i32>,
    latency: Option<Duration>,
    smallest_size: Option<usize>,
}

/// The changes in a batch of records that one shard reports.
#[derive(Debug, Default)]
pub(crate) struct IsrChanges(Vec<Change>);

impl IsrChanges {
    /// Adds the changes in a record, before the shard applies it. Records that are replayed at a
    /// start are history.
    pub(crate) fn add(&mut self, shard: &Shard, record: &Record, controller: Option<NodeId>) {
        let Record::PartitionsChanged(changes) = record else {
            return;
        };
        let image = shard.image();
        for change in changes.iter().filter(|_| shard.is_ready()) {
            let is_own = match change.partition.leader {
                Some(it) => it == shard.node() && shard.router.owner(change.id) == shard.id(),
                None => controller == Some(shard.node()) && shard.id() == ShardId(0),
            };
            if is_own && let Some(old) = image.partition(change.id) {
                self.compare(change.id, old, &change.partition);
            }
        }
    }

    fn compare(&mut self, id: TopicPartition, old: &Partition, new: &Partition) {
        let lacks = |partition: &Partition, node| {
            (partition.replica(node)).is_none_or(|it| it.state != ReplicaState::InSync)
        };
        let left = old.isr().filter(|&it| lacks(new, it)).map(|it| (it, None));
        let joined = new.isr().filter(|&it| lacks(old, it)).map(|node| {
            let is_elected = new.leader == Some(node) || old.leader.is_none();
            (
                node,
                Some(if is_elected {
                    Event::Elected
                } else {
                    Event::CaughtUp
                }),
            )
        });
        let size = new.isr().count();
        let changes = left.chain(joined).map(|(node, event)| Change {
            id,
            node,
            event,
            size,
        });
        self.0.extend(changes);
    }

    /// Logs and counts the changes. Call this once the image has all records, and before the leaders
    /// see it and forget their proposals.
    pub(crate) fn report(self, shard: &Shard, replicas: &Replicas) {
        let image = shard.image();
        let mut lines: BTreeMap<(TopicId, NodeId, Event), Line> = BTreeMap::new();
        let mut counts = replicas.isr_counts.borrow_mut();
        for Change {
            id,
            node,
            event,
            size,
        } in self.0
        {
            let mut latency = None;
            let event = event.unwrap_or_else(|| {
                let proposed = replicas.proposed_removal(id, node).map(Departure::of);
                latency = proposed.and_then(|it| it.1);
                let by_leader = proposed.map(|it| it.0);
                let known = Departure::in_metadata(&image, id, node).or(by_leader);
                Event::Left(known.unwrap_or(Departure::Incomplete))
            });
            match event {
                Event::Left(reason) => *counts.shrinks.entry(reason.name()).or_default() += 1,
                Event::CaughtUp | Event::Elected => counts.expands += 1,
            }
            let line = lines.entry((id.topic, node, event)).or_default();
            line.partitions.push(id.partition.get());
            line.latency = line.latency.max(latency);
            line.smallest_size = Some(line.smallest_size.map_or(size, |it| it.min(size)));
        }
        for ((topic, node, event), line) in lines {
            if let Some(topic) = image.topic(topic) {
                line.log(topic.name.as_str(), node, event);
            }
        }
    }
}

impl Line {
    fn log(&self, topic: &str, node: NodeId, event: Event) {
        let (partitions, replica) = (ranges(&self.partitions), node.0);
        let isr_size = self.smallest_size;
        let latency_ms = self.latency.map(|it| it.as_millis());
        match event {
            Event::Left(why @ (Departure::Shutdown | Departure::Reassigned)) => {
                let (reason, text) = (why.name(), why.description());
                tracing::info!(
                    topic,
                    partitions,
                    replica,
                    reason,
                    isr_size,
                    "a replica has left the ISR: {text}"
                );
            }
            Event::Left(why) => {
                let (reason, text) = (why.name(), why.description());
                tracing::warn!(
                    topic,
                    partitions,
                    replica,
                    reason,
                    latency_ms,
                    isr_size,
                    "a replica has left the ISR: {text}"
                );
            }
            Event::CaughtUp | Event::Elected => {
                let reason = if event == Event::Elected {
                    "elected"
                } else {
                    "caught_up"
                };
                tracing::info!(
                    topic,
                    partitions,
                    replica,
                    reason,
                    isr_size,
                    "a replica has joined the ISR"
                );
            }
        }
    }
}

/// Lists numbers, with each run of consecutive ones as a range.
fn ranges(numbers: &[i32]) -> String {
    let runs = numbers.chunk_by(|&one, &next| next.checked_sub(one) == Some(1));
    let runs = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_partitions_are_listed_as_ranges() {
        assert_eq!(ranges(&[0, 1, 2, 5, 7, 8]), "0-2,5,7-8");
    }
}
