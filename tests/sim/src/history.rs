//! The history of a run as its clients observed it, which is the input of the checkers.
//!
//! Events are ordered by virtual time. Each observation carries the [`Mark`] at which its request
//! was sent, because a response only has to reflect what was acknowledged before then.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use types::TopicId;

/// A point in a history, expressed as the number of preceding events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark(pub(crate) usize);

/// A partition of one incarnation of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogName {
    /// Changes when a topic is deleted and recreated.
    pub(crate) topic: TopicId,
    pub(crate) partition: i32,
}

impl fmt::Display for LogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Identifies a stream: the ordered records that one producer writes to one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId(pub(crate) u32);

/// Identifies a record independently of the offsets at which it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordId {
    pub(crate) stream: StreamId,
    /// The record's position in the stream, starting at 0.
    pub(crate) number: u32,
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "record {} of stream {}", self.number, self.stream.0)
    }
}

/// Identifies a consumer group. A group is checked only as long as its topic exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupNumber(pub(crate) u32);

impl fmt::Display for GroupNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {}", self.0)
    }
}

/// Identifies one OffsetCommit request. It is stored in the metadata of each offset, so that a
/// fetched offset can be traced to its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CommitNumber(pub(crate) u32);

/// A hash of a record's key, value and timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint(pub(crate) u64);

/// The failures that an acknowledged record survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// Any failure.
    Group,
    /// A process crash, but not a power failure.
    Os,
}

/// The delivery guarantee of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// In order and exactly once.
    Idempotent,
    /// In order and at least once.
    AtLeastOnce,
    /// No guarantee, because the producer uses `acks=0`.
    FireAndForget,
}

/// The cause of an unclean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    PowerFailure,
    Kill,
    /// The process shut down while its disk was failing or full.
    DirtyStop,
}

/// A record returned by a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) offset: i64,
    /// The record ID encoded in the value.
    pub(crate) record: Option<RecordId>,
    pub(crate) fingerprint: Fingerprint,
}

/// One entry of a history.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Event {
    /// Marks the history as that of a cluster.
    ClusterBegan,
    /// A producer opened a stream.
    StreamOpened {
        stream: StreamId,
        log: LogName,
        delivery: Delivery,
    },
    /// Records `first..` of a stream are about to be sent for the first time, as one batch.
    Sent {
        stream: StreamId,
        first: u32,
        fingerprints: Vec<Fingerprint>,
    },
    /// The batch that starts with record `first` was acknowledged.
    Acknowledged {
        stream: StreamId,
        first: u32,
        base_offset: i64,
    },
    /// A fetch returned, with or without records.
    Read {
        log: LogName,
        requested_at: Mark,
        from: i64,
        log_start: i64,
        high_watermark: i64,
        records: Vec<Seen>,
    },
    /// ListOffsets returned the earliest and latest offsets of a log.
    Ends {
        log: LogName,
        requested_at: Mark,
        log_start: i64,
        high_watermark: i64,
    },
    /// A DeleteRecords request is about to be sent.
    PrefixDeletionRequested {
        log: LogName,
        below: i64,
    },
    /// DeleteRecords succeeded.
    PrefixDeleted {
        log: LogName,
        log_start: i64,
    },
    /// CreateTopics succeeded.
    TopicCreated {
        topic: TopicId,
        partitions: i32,
        durability: Durability,
    },
    /// A CreatePartitions request is about to be sent.
    PartitionsRequested {
        topic: TopicId,
        count: i32,
    },
    /// CreatePartitions succeeded.
    PartitionsAdded {
        topic: TopicId,
        count: i32,
    },
    /// A DeleteTopics request is about to be sent.
    TopicDeletionRequested {
        topic: TopicId,
    },
    /// DeleteTopics succeeded.
    TopicDeleted {
        topic: TopicId,
    },
    /// A Metadata response listed all topics with their partition counts.
    TopicsSeen {
        requested_at: Mark,
        topics: Vec<(TopicId, i32)>,
    },
    /// An IncrementalAlterConfigs request is about to be sent.
    ConfigRequested {
        topic: TopicId,
        key: &'static str,
        value: String,
    },
    /// IncrementalAlterConfigs succeeded.
    ConfigChanged {
        topic: TopicId,
        key: &'static str,
        value: String,
    },
    /// DescribeConfigs returned a topic config.
    ConfigSeen {
        topic: TopicId,
        requested_at: Mark,
        key: &'static str,
        value: Option<String>,
    },
    Group(GroupNumber, GroupEvent),
    /// A node shut down uncleanly.
    Failed(Shutdown),
    /// An action of the driver. Checkers ignore it; it helps a person read the history.
    Action(String),
    /// All writes have stopped, and every log is about to be read in full.
    AuditBegan,
    /// Something that no injected fault explains, such as an error code, a malformed response or a
    /// timeout.
    Unexpected(String),
}

/// An offset returned by OffsetFetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FoundOffset {
    pub(crate) offset: i64,
    /// The commit number encoded in the offset's metadata.
    pub(crate) commit: Option<CommitNumber>,
}

/// A consumer group event, as a member observes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupEvent {
    /// A group that consumes one topic was opened.
    Opened { topic: TopicId },
    /// An OffsetCommit request is about to be sent. It is never retried.
    CommitSent {
        commit: CommitNumber,
        offsets: Vec<(i32, i64)>,
    },
    /// A commit was acknowledged for a partition.
    CommitAcknowledged {
        commit: CommitNumber,
        partition: i32,
    },
    /// OffsetFetch returned the committed offsets of some partitions.
    OffsetsSeen {
        requested_at: Mark,
        offsets: Vec<(i32, Option<FoundOffset>)>,
    },
    /// A leader epoch from before the partition's last unclean election or restore ends at one of
    /// these offsets. Committed offsets may have been lowered to that end.
    RecordsGivenUp {
        partition: i32,
        end: RangeInclusive<i64>,
    },
    /// A member joined a generation.
    Joined { requested_at: Mark, generation: i32 },
    /// A member received its assignment. `owner` is the instance ID of a static member, and
    /// otherwise the member ID.
    Synced {
        requested_at: Mark,
        generation: i32,
        owner: String,
        partitions: Vec<i32>,
    },
    /// On a healthy node, all members reached the same generation with every partition assigned.
    Settled { took: Duration, allowed: Duration },
}

/// All events of one run, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    events: Vec<Event>,
}

impl History {
    pub(crate) fn push(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Returns the current point in the history.
    pub(crate) fn mark(&self) -> Mark {
        Mark(self.events.len())
    }

    /// Iterates over the events with their marks.
    pub(crate) fn events(&self) -> impl Iterator<Item = (Mark, &Event)> {
        self.events
            .iter()
            .enumerate()
            .map(|(index, event)| (Mark(index), event))
    }

    /// Like [`Self::events`], but skips reads that a power failure may have invalidated: those of
    /// topics with `durability=os` that began before the last power failure.
    pub(crate) fn reliable_events(&self) -> impl Iterator<Item = (Mark, &Event)> {
        let durabilities = self.durabilities();
        let is_power_failure = |event: &Event| *event == Event::Failed(Shutdown::PowerFailure);
        let last_failure = self.events.iter().rposition(is_power_failure).map(Mark);
        self.events().filter(move |(_, event)| match event {
            Event::Read {
                log, requested_at, ..
            }
            | Event::Ends {
                log, requested_at, ..
            } => {
                let is_weak = durabilities.get(&log.topic) == Some(&Durability::Os);
                !is_weak || Some(*requested_at) > last_failure
            }
            _ => true,
        })
    }

    /// Prints every event with its index.
    pub(crate) fn print(&self) {
        for (Mark(index), event) in self.events() {
            println!("{index:>6} {event:?}");
        }
    }

    /// Returns the log and the delivery guarantee of each stream.
    pub(crate) fn streams(&self) -> BTreeMap<StreamId, (LogName, Delivery)> {
        let opened = self.events.iter().filter_map(|event| match event {
            Event::StreamOpened {
                stream,
                log,
                delivery,
            } => Some((*stream, (*log, *delivery))),
            _ => None,
        });
        opened.collect()
    }

    /// Returns the durability of each topic.
    pub(crate) fn durabilities(&self) -> BTreeMap<TopicId, Durability> {
        let created = self.events.iter().filter_map(|event| match event {
            Event::TopicCreated {
                topic, durability, ..
            } => Some((*topic, *durability)),
            _ => None,
        });
        created.collect()
    }

    /// Iterates over the group events, skipping groups whose topic is doomed.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (Mark, GroupNumber, &GroupEvent)> {
        let doomed = self.doomed();
        let mut forgotten = BTreeSet::new();
        for (_, event) in self.events() {
            if let Event::Group(group, GroupEvent::Opened { topic }) = event
                && doomed.contains(topic)
            {
                forgotten.insert(*group);
            }
        }
        self.events().filter_map(move |(mark, event)| match event {
            Event::Group(group, event) if !forgotten.contains(group) => Some((mark, *group, event)),
            _ => None,
        })
    }

    /// Returns the topics whose deletion was requested. No guarantee applies to them any longer.
    pub(crate) fn doomed(&self) -> BTreeSet<TopicId> {
        let requested = self.events.iter().filter_map(|event| match event {
            Event::TopicDeletionRequested { topic } => Some(*topic),
            _ => None,
        });
        requested.collect()
    }
}

impl From<Vec<Event>> for History {
    fn from(events: Vec<Event>) -> Self {
        Self { events }
    }
}
