//! What a member knows of its quorum.

use std::collections::BTreeMap;

use types::VoterId;

/// A member's current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower { leader: VoterId },
    Undecided,
}

/// The quorum as seen by one member. Only the leader knows the progress of the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub leader: Option<VoterId>,
    pub term: u64,
    /// The index of the last entry that is known to be committed.
    pub high_watermark: u64,
    /// During a membership change, these are the outgoing voters, and incoming voters are listed as
    /// observers.
    pub voters: Vec<Replica>,
    pub observers: Vec<Replica>,
}

/// The replication progress of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub id: VoterId,
    /// The index of the member's last entry on disk.
    pub log_end: Option<u64>,
    /// The number of ticks since the member's last response.
    pub heard: Option<u64>,
    /// The number of ticks since the member last had the leader's whole log.
    pub caught_up: Option<u64>,
}

#[derive(Clone, Copy)]
pub(crate) struct Contact {
    pub(crate) heard: u64,
    pub(crate) caught_up: Option<u64>,
}

/// The tick of each member's last response to the leader.
#[derive(Default)]
pub(crate) struct Contacts(BTreeMap<VoterId, Contact>);

impl Contacts {
    pub(crate) fn note(&mut self, member: VoterId, now: u64, has_all: bool) {
        let contact = self.0.entry(member).or_insert(Contact {
            heard: now,
            caught_up: None,
        });
        contact.heard = now;
        if has_all {
            contact.caught_up = Some(now);
        }
    }

    pub(crate) fn get(&self, member: VoterId) -> Option<Contact> {
        self.0.get(&member).copied()
    }

    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }
}
