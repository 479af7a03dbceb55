//! Why a leader does not serve a fetch, and why a replica cannot lead.

use types::{BrokerEpoch, LeaderEpoch, NodeId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// `FENCED_LEADER_EPOCH`: the follower's metadata is older than the leader's.
    #[error("leader epoch {got} has ended; the current one is {current}")]
    LeaderEpochEnded {
        current: LeaderEpoch,
        got: LeaderEpoch,
    },
    /// `UNKNOWN_LEADER_EPOCH`: the follower's metadata is newer than the leader's.
    #[error("leader epoch {got} is unknown; the current one is {current}")]
    LeaderEpochUnknown {
        current: LeaderEpoch,
        got: LeaderEpoch,
    },
    /// `STALE_BROKER_EPOCH`: the request is from an earlier process, or from a registration that
    /// this leader has not seen yet.
    #[error("broker epoch {} is not the current one, {}", got.0, current.0)]
    BrokerEpochMismatch {
        current: BrokerEpoch,
        got: BrokerEpoch,
    },
    #[error("broker {node} has no replica of the partition")]
    NotReplica { node: NodeId },
    /// The fetch is inconsistent, or has an epoch that no log of the partition can contain.
    #[error("the fetch is invalid")]
    InvalidFetch,
    /// The log contains an epoch that is not older than the new one, so the metadata is behind the
    /// log. The partition must stay offline.
    #[error("the log has reached leader epoch {reached}, but epoch {epoch} is to begin")]
    EpochInLog {
        epoch: LeaderEpoch,
        reached: LeaderEpoch,
    },
}
