//! What a member knows of its quorum.

use std::collections::BTreeMap;

use types::VoterId;

/// What a member is at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower {
        leader: VoterId,
    },
    /// It knows of no leader.
    Undecided,
}

/// The quorum as its leader sees it; of other members only the leader, the term and the members are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub leader: Option<VoterId>,
    pub term: u64,
    /// The index of the last entry that is known to be committed.
    pub high_watermark: u64,
    /// While the voters change: the former ones. Those that are being added count as observers.
    pub voters: Vec<Replica>,
    pub observers: Vec<Replica>,
}

/// One member's copy of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    pub id: VoterId,
    /// The index of its last entry on disk.
    pub log_end: Option<u64>,
    /// How many ticks ago it answered.
    pub heard: Option<u64>,
    /// How many ticks ago it had all of the leader's log.
    pub caught_up: Option<u64>,
}

#[derive(Clone, Copy)]
pub(crate) struct Contact {
    pub(crate) heard: u64,
    pub(crate) caught_up: Option<u64>,
}

/// When a leader's members answered last, in ticks.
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
