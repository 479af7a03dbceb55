//! Events as clients observe them.

use types::TopicId;

use super::group::GroupEvent;
use super::ids::{Fingerprint, GroupNumber, LogName, Mark, RecordId, StreamId};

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
    Unanswered,
}

/// The cause of an unclean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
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
        asked: Mark,
        from: i64,
        log_start: i64,
        high_watermark: i64,
        records: Vec<Seen>,
    },
    /// ListOffsets returned the earliest and latest offsets of a log.
    Ends {
        log: LogName,
        asked: Mark,
        log_start: i64,
        high_watermark: i64,
    },
    /// A DeleteRecords request is about to be sent.
    PrefixDeletionAsked {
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
    PartitionsAsked {
        topic: TopicId,
        count: i32,
    },
    /// CreatePartitions succeeded.
    PartitionsGrown {
        topic: TopicId,
        count: i32,
    },
    /// A DeleteTopics request is about to be sent.
    TopicDeletionAsked {
        topic: TopicId,
    },
    /// DeleteTopics succeeded.
    TopicDeleted {
        topic: TopicId,
    },
    /// A Metadata response listed all topics with their partition counts.
    TopicsSeen {
        asked: Mark,
        topics: Vec<(TopicId, i32)>,
    },
    /// An IncrementalAlterConfigs request is about to be sent.
    ConfigAsked {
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
        asked: Mark,
        key: &'static str,
        value: Option<String>,
    },
    Group(GroupNumber, GroupEvent),
    /// A node shut down uncleanly.
    Failed(Fault),
    /// An action of the driver. Checkers ignore it; it helps a person read the history.
    Driven(String),
    /// All writes have stopped, and every log is about to be read in full.
    AuditBegan,
    /// Something that no injected fault explains, such as an error code, a malformed response or a
    /// timeout.
    Unexpected(String),
}
