//! The results that the state machines report to their caller.

use std::fmt::Write as _;
use std::time::Duration;

use client::admin::PartitionKey;

/// The reason that something failed or must wait, as a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Problem(pub String);

impl Problem {
    /// Describes an error and its causes, after the subject that they apply to.
    pub(super) fn of(subject: impl Into<String>, error: &dyn std::error::Error) -> Self {
        let mut text = subject.into();
        for cause in std::iter::successors(Some(error), |it| it.source()) {
            let _infallible = write!(text, ": {cause}");
        }
        Self(text)
    }
}

/// The relation between a source topic and the target's topic of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Mirroring,
    /// The target's topic is not a mirror, and has the source's last records.
    Promoted,
    /// The target has no such topic.
    Missing,
    /// The target's topic is not a mirror, and lacks the source's last records.
    Conflict,
    /// The topic that the mirror copied no longer exists.
    SourceGone,
    /// The source no longer continues the records that the mirror has, or the mirror has missed
    /// tombstones or markers.
    Diverged,
    /// The next records are in message format 0 or 1.
    OldFormat,
    /// A broker did not give the information that decides the state.
    Unknown,
}

impl State {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Mirroring => "mirroring",
            Self::Promoted => "promoted",
            Self::Missing => "missing",
            Self::Conflict => "conflict",
            Self::SourceGone => "source_gone",
            Self::Diverged => "diverged",
            Self::OldFormat => "old_format",
            Self::Unknown => "unknown",
        }
    }

    pub const fn is_healthy(self) -> bool {
        matches!(self, Self::Mirroring | Self::Promoted)
    }
}

/// The mark of a mirror that may have missed tombstones or markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    Unverified,
    /// A comparison has found a difference.
    Confirmed,
}

impl Doubt {
    /// The config whose value is the mark. Every release accepts it, and a value of 100 years keeps
    /// the mirror's own tombstones for the comparison.
    pub const KEY: &str = "delete.retention.ms";

    pub fn of(value: &str) -> Option<Self> {
        let all = [Self::Unverified, Self::Confirmed];
        all.into_iter().find(|it| it.value() == value)
    }

    pub(super) fn value(self) -> &'static str {
        match self {
            Self::Unverified => "3155760000001",
            Self::Confirmed => "3155760000002",
        }
    }

    pub(super) fn describe(self) -> (State, &'static str) {
        match self {
            Self::Unverified => (
                State::Unknown,
                "the source may have removed tombstones or markers before they were copied; a \
                 running copier compares the topic, and then ends this state",
            ),
            Self::Confirmed => (
                State::Diverged,
                "the source has removed tombstones or markers before they were copied; delete the \
                 mirror, so that it is copied again",
            ),
        }
    }
}

/// The reason that a topic is not copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stop {
    pub(super) state: State,
    pub(super) reason: String,
}

impl Stop {
    pub(super) fn diverged(reason: String) -> Self {
        let state = State::Diverged;
        Self { state, reason }
    }

    pub(super) fn in_partition(self, index: i32) -> Self {
        let reason = format!("partition {index}: {}", self.reason);
        Self { reason, ..self }
    }
}

impl From<Problem> for Stop {
    fn from(Problem(reason): Problem) -> Self {
        let state = State::Unknown;
        Self { state, reason }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicStatus {
    pub topic: String,
    pub state: State,
    /// Why the state is not healthy, or what a healthy mirror still lacks.
    pub reason: Option<String>,
    pub partitions: usize,
    /// The number of the source's offsets that are not copied yet, if it is known.
    pub lag: Option<u64>,
    pub is_compacted: bool,
    /// Whether group offsets wait for the topic's records, even while it is stopped.
    pub is_awaited: bool,
    /// Whether its only conflict is that it has deleted all of the source's offsets.
    pub has_aged: bool,
    /// The mirror's mark, which does not keep it from being copied.
    pub doubt: Option<Doubt>,
    /// The groups that have offsets for the topic on the source. Only [`super::status`] lists them.
    pub groups: Vec<GroupStatus>,
}

impl TopicStatus {
    pub(super) fn stop(&mut self, stop: Stop) {
        // A fault that is known outranks a partition that could not be read.
        if self.state.is_healthy() || (self.state == State::Unknown && stop.state != self.state) {
            self.state = stop.state;
            self.reason = Some(stop.reason);
        }
    }

    /// Returns the topic, its state and the reason as a sentence.
    pub fn describe(&self) -> String {
        let (topic, state) = (&self.topic, self.state.name());
        match &self.reason {
            Some(reason) => format!("{topic} has the state {state}: {reason}"),
            None => format!("{topic} has the state {state}"),
        }
    }
}

/// How a group's offsets for one topic differ between the clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    pub group: String,
    /// The number of partitions in which the target has a lower offset, or none.
    pub behind: usize,
    /// The number of partitions in which the target has a higher offset.
    pub ahead: usize,
    /// The number of partitions in which the target has no offset.
    pub missing: usize,
    /// The number of offsets that the group would read again in the other partitions.
    pub repeats: u64,
}

/// The state of a running copier. The counters start with the copier.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// Whether both clusters have listed their topics.
    pub has_started: bool,
    pub topics: Vec<TopicStatus>,
    pub copied_bytes: u64,
    pub copied_offsets: u64,
    /// The number of group offsets that were committed on the target.
    pub committed_offsets: u64,
    pub failed_requests: u64,
    /// The bytes that are fetched and not yet acknowledged.
    pub buffered_bytes: usize,
    /// The time since the source had the group offsets that were last copied in full.
    pub group_sync_age: Option<Duration>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promotion {
    /// The topics that were mirrors until now.
    pub topics: Vec<String>,
    /// The offset at which the copy of each partition ended.
    pub ends: Vec<(PartitionKey, i64)>,
    /// The number of groups whose offsets were checked.
    pub groups: usize,
    /// The groups that have a higher offset on the target than on the source, or one only there.
    pub groups_ahead: Vec<String>,
    /// The groups that will read a partition from its start after a forced promotion.
    pub groups_at_start: Vec<String>,
    /// The topics that a forced promotion has left with an empty `cleanup.policy`.
    pub without_policy: Vec<String>,
    /// The topics of a forced promotion that may have missed tombstones or markers.
    pub unverified: Vec<String>,
    pub aborted: Vec<Aborted>,
    /// Why a forced promotion has left out a topic, or could not reach some partitions. Those are
    /// promoted too, and their leaders abort the open transactions by themselves within minutes.
    pub unfinished: Option<Problem>,
}

/// A copied transaction that was still open in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aborted {
    pub partition: PartitionKey,
    pub producer_id: i64,
    pub first_offset: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromotionError {
    #[error("nothing was promoted: {0}")]
    Refused(Problem),
    #[error("some topics may be promoted, so run the command again: {0}")]
    Unfinished(Problem),
    #[error("the topics are promoted, but the source may have changed meanwhile: {0}")]
    SourceMoved(Problem),
}
