//! Keeps elections and leases working among distant members, on slow disks, and with unequal timeouts.

use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};
use types::VoterId;

use super::Member;
use crate::convert::NO_MEMBER;
use crate::timing::{DOUBT, SYNC_WAIT};

impl Member {
    /// Takes back the next tick's step of the election timer, if the timeouts are stretched. The
    /// leader's heartbeats keep their interval.
    pub(super) fn keep_pace(&mut self) {
        let raft = &mut self.raw.raft;
        let is_early = self.early_elections_until >= self.now;
        (self.pace).observe(raft.term, raft.leader_id != NO_MEMBER, is_early);
        let voters = &self.membership.voters;
        let count = |it: usize| u64::try_from(it).unwrap_or(1);
        let position = count(voters.range(..self.id).count());
        let rank = (position + raft.term) % count(voters.len().max(1));
        if !self.pace.advances(rank) {
            raft.election_elapsed = raft.election_elapsed.saturating_sub(1);
        }
    }

    /// Returns whether this member or its leader has not heard from a majority for so long that
    /// another leader may exist. The state may then be outdated.
    pub fn is_in_doubt(&self) -> bool {
        if !self.leads_unsynced() {
            return self.is_leader_in_doubt;
        }
        let is_recent = |tick: u64| self.now - tick <= DOUBT;
        let responds = |id: &&VoterId| {
            **id == self.id
                || (self.contacts.get(**id)).is_some_and(|it| is_recent(it.last_contact))
        };
        let has_majority = |voters: &BTreeSet<VoterId>| {
            voters.is_empty() || 2 * voters.iter().filter(responds).count() > voters.len()
        };
        let is_supported =
            has_majority(&self.membership.voters) && has_majority(&self.membership.outgoing);
        !is_supported && !is_recent(self.followed_at)
    }

    /// Takes the messages that need not wait for the unsynced writes. A response to a heartbeat
    /// depends only on the term, so a slow sync does not cost the leader its lease.
    pub(super) fn take_heartbeat_responses(&self, held: &mut Vec<Message>) -> Vec<Message> {
        if self.now - self.synced_at > SYNC_WAIT || self.is_installing() {
            return Vec::new();
        }
        let is_response = |it: &mut Message| it.get_msg_type() == MessageType::MsgHeartbeatResponse;
        held.extract_if(.., is_response).collect()
    }
}
