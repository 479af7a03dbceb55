//! The in-memory state of a member, and the election of a protocol among members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::Principal;

use crate::record::MemberMetadata;
use crate::request::{Join, Protocol, RequestId};
use crate::response::JoinedMember;
use crate::text::{Blob, InstanceId, MemberId, Text};

/// The estimated memory used by a member or protocol, excluding its strings and byte arrays.
const OVERHEAD: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) instance: Option<InstanceId>,
    pub(crate) client_id: Text,
    pub(crate) client_host: Text,
    /// It is not stored, so it is unknown after a load.
    pub(crate) user: Option<Principal>,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Blob,
    /// The parked JoinGroup request, which waits for the other members to join.
    pub(crate) joining: Option<RequestId>,
    /// The parked SyncGroup request, which waits for the leader's assignments.
    pub(crate) syncing: Option<RequestId>,
    /// Whether the member is still waiting for its first generation.
    pub(crate) is_new: bool,
}

impl Member {
    pub(crate) fn new(join: &Join) -> Self {
        Self {
            instance: join.instance.clone(),
            client_id: join.client_id.clone(),
            client_host: join.client_host.clone(),
            user: Some(join.user.clone()),
            session_timeout_ms: join.session_timeout_ms,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            protocols: distinct(&join.protocols),
            assignment: Blob::default(),
            joining: None,
            syncing: None,
            is_new: true,
        }
    }

    /// Restores a member from a stored generation that uses `protocol`.
    pub(crate) fn from_metadata(stored: &MemberMetadata, protocol: &Text) -> Self {
        Self {
            instance: stored.instance.clone(),
            client_id: stored.client_id.clone(),
            client_host: stored.client_host.clone(),
            user: None,
            session_timeout_ms: stored.session_timeout_ms,
            rebalance_timeout_ms: stored.rebalance_timeout_ms,
            protocols: vec![Protocol {
                name: protocol.clone(),
                metadata: stored.subscription.clone(),
            }],
            assignment: stored.assignment.clone(),
            joining: None,
            syncing: None,
            is_new: false,
        }
    }

    /// Updates the protocols and timeouts from a repeated JoinGroup request.
    pub(crate) fn update(&mut self, join: &Join) {
        self.user = Some(join.user.clone());
        self.protocols = distinct(&join.protocols);
        self.rebalance_timeout_ms = join.rebalance_timeout_ms;
        self.session_timeout_ms = join.session_timeout_ms;
    }

    /// Returns whether `join` has the member's current protocols and metadata.
    pub(crate) fn has_same_protocols(&self, join: &Join) -> bool {
        self.protocols == distinct(&join.protocols)
    }

    /// Returns whether the member has a parked request, which exempts it from the session timeout.
    pub(crate) fn is_parked(&self) -> bool {
        // A new member can expire while it waits. It may not know its ID yet, so it cannot leave
        // explicitly.
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }

    /// Returns the member's metadata for `protocol`, which is empty if the member does not support
    /// it.
    pub(crate) fn metadata(&self, protocol: &Text) -> Blob {
        let found = self.protocols.iter().find(|known| known.name == *protocol);
        found.map_or_default(|found| found.metadata.clone())
    }

    /// Builds the member's entry in the leader's JoinGroup response.
    pub(crate) fn as_joined(&self, id: &MemberId, protocol: &Text) -> JoinedMember {
        JoinedMember {
            member: id.clone(),
            instance: self.instance.clone(),
            metadata: self.metadata(protocol),
        }
    }

    /// Returns the approximate memory used by the member, excluding its assignment.
    pub(crate) fn size_bytes(&self, id: &MemberId) -> usize {
        let instance = self.instance.as_ref().map_or("", InstanceId::as_str);
        let texts = [
            id.as_str(),
            instance,
            self.client_id.as_str(),
            self.client_host.as_str(),
        ];
        let protocols = self.protocols.iter();
        let protocol_sizes = protocols.map(|p| OVERHEAD + p.name.as_str().len() + p.metadata.len());
        OVERHEAD + texts.map(str::len).iter().sum::<usize>() + protocol_sizes.sum::<usize>()
    }
}

/// Removes duplicate protocol names, keeping the first of each.
fn distinct(protocols: &[Protocol]) -> Vec<Protocol> {
    let mut names = BTreeSet::new();
    let first = protocols.iter().filter(|p| names.insert(&p.name));
    first.cloned().collect()
}

/// Returns the approximate memory used by a pending member.
pub(crate) fn pending_size_bytes(id: &MemberId) -> usize {
    OVERHEAD + id.as_str().len()
}

/// Converts a client's timeout to a duration. Negative values become zero.
pub(crate) fn milliseconds(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}

/// The number of members that support each protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProtocolCounts {
    counts: BTreeMap<Text, usize>,
}

impl ProtocolCounts {
    pub(crate) fn add(&mut self, member: &Member) {
        for protocol in &member.protocols {
            *self.counts.entry(protocol.name.clone()).or_default() += 1;
        }
    }

    pub(crate) fn remove(&mut self, member: &Member) {
        for protocol in &member.protocols {
            let count = self.counts.get_mut(&protocol.name);
            let count = count.expect("every member's protocols are counted");
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&protocol.name);
            }
        }
    }

    /// Returns whether all `members` support a protocol.
    fn is_common(&self, name: &Text, members: usize) -> bool {
        self.counts.get(name).copied().unwrap_or(0) == members
    }

    /// Returns whether all `members` support at least one of `protocols`.
    pub(crate) fn has_common(&self, protocols: &[Protocol], members: usize) -> bool {
        let mut names = protocols.iter().map(|protocol| &protocol.name);
        names.any(|name| self.is_common(name, members))
    }

    /// Elects a protocol. Each member votes for the first of its protocols that all members
    /// support, and ties are broken by name to keep the result deterministic.
    ///
    /// Panics if there are no members or they have no common protocol. JoinGroup validation
    /// prevents both.
    pub(crate) fn elect<'a>(&self, members: impl ExactSizeIterator<Item = &'a Member>) -> Text {
        let count = members.len();
        let mut votes: BTreeMap<&Text, usize> = BTreeMap::new();
        for member in members {
            let mut names = member.protocols.iter().map(|protocol| &protocol.name);
            let vote = names.find(|name| self.is_common(name, count));
            *votes
                .entry(vote.expect("members have a protocol in common"))
                .or_default() += 1;
        }
        let most = votes.values().max().copied();
        let mut ranked = votes.into_iter();
        let (winner, _) = ranked
            .find(|(_, count)| Some(*count) == most)
            .expect("there are members");
        winner.clone()
    }
}
