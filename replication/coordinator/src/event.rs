//! What the coordinator reports for the operator's log.

use std::fmt;

use types::{Principal, TopicName};

use crate::settings::GroupType;
use crate::text::{GroupId, InstanceId, MemberId, Text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    MemberLeft {
        group: GroupId,
        member: Participant,
        reason: Departure,
    },
    Rebalance {
        group: GroupId,
        group_type: GroupType,
        /// The generation or group epoch that ends.
        generation: i32,
        /// The member that has caused it, or the first of several that have left together.
        member: Option<Participant>,
        cause: Cause,
    },
    /// Is reported once the deletion is durable, like [`Self::GroupExpired`].
    OffsetsRemoved {
        group: GroupId,
        topic: TopicName,
        partitions: usize,
        reason: Removal,
    },
    GroupExpired(GroupId),
    /// A share group has dropped its state for topics that were deleted.
    SharesRemoved(GroupId),
    /// A pattern gets no further topics, because their names would exceed a memory limit.
    TooManyMatches(GroupId),
}

/// A member and its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participant {
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub client_id: Text,
    pub client_host: Text,
    /// Kafka's records lack it, so a new coordinator knows it only once the member has joined again
    /// or changed its assignment.
    pub user: Option<Principal>,
}

/// The reason why a group rebalances. A client's own words (KIP-800) may come with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    Joined(Option<Text>),
    /// A member has subscribed to other topics, or asks for another assignor.
    Resubscribed(Option<Text>),
    /// A classic member has joined again with the same topics.
    Rejoined(Option<Text>),
    Left(Departure),
    TopicsChanged,
    AssignmentsNotStored,
    Converted,
    TooManyMembers,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (text, words) = match self {
            Self::Left(departure) => return write!(f, "the member left: {departure}"),
            Self::Joined(words) => ("the member joined", words),
            Self::Resubscribed(words) => ("the member changed its subscription", words),
            Self::Rejoined(words) => ("the member joined again", words),
            Self::TopicsChanged => ("the subscribed topics or their partitions changed", &None),
            Self::AssignmentsNotStored => ("the assignments could not be stored", &None),
            Self::Converted => ("the group returned to the classic protocol", &None),
            Self::TooManyMembers => ("the group has more members than group.max.size", &None),
        };
        f.write_str(text)?;
        words.iter().try_for_each(|words| write!(f, ": {words}"))
    }
}

/// The reason why the coordinator has deleted offsets on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    Expired,
    /// They were kept beyond the retention time, and the coordinator needs the room.
    Evicted,
    TopicDeleted,
}

/// The reason why a member has left its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The member or an administrator has asked for it, and may have said why (KIP-800).
    Requested(Option<Text>),
    /// A static member has stopped, and keeps its partitions.
    Suspended,
    Replaced,
    SessionExpired,
    NotRejoined,
    NotSynced,
    NotRevoked,
    GroupFull,
}

impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Requested(Some(reason)) => return write!(f, "a client requested it: {reason}"),
            Self::Requested(None) => "a client requested it",
            Self::Suspended => "it stopped, and keeps its partitions until its session expires",
            Self::Replaced => "another process took over its instance ID",
            Self::SessionExpired => "it sent no heartbeat within its session timeout",
            Self::NotRejoined => "it did not rejoin within the rebalance timeout",
            Self::NotSynced => "it did not send SyncGroup within the rebalance timeout",
            Self::NotRevoked => "it did not give up its partitions within its rebalance timeout",
            Self::GroupFull => "the group has more members than group.max.size",
        })
    }
}
