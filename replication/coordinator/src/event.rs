//! What the coordinator reports for the operator's log.

use std::fmt;

use crate::text::{GroupId, InstanceId, MemberId, Text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    MemberLeft {
        group: GroupId,
        member: MemberId,
        instance: Option<InstanceId>,
        client_host: Text,
        reason: Departure,
    },
    /// A pattern gets no further topics, because their names would exceed a memory limit.
    TooManyMatches(GroupId),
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
