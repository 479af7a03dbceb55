//! State that only the leader tracks: its term, pending reads, in-flight snapshots and the last
//! contact with each member.

use std::collections::BTreeMap;

use types::VoterId;

use crate::output::{Output, ReadId};
use crate::timing::{READ_TIMEOUT, SNAPSHOT_TIMEOUT};

/// The state of a member's latest term as the leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    pub(crate) has_id: bool,
    /// Whether committed entries may have been undone, and nothing has been proposed since.
    pub(crate) is_unverified: bool,
    /// Whether a sole voter is waiting for the learners to accept its log.
    pub(crate) awaits_learners: bool,
}

/// The maximum number of pending reads.
const READS_MAX: usize = 1_024;

struct Read {
    deadline: u64,
    /// The index that must be applied first. It is set once a quorum has confirmed the leadership.
    index: Option<u64>,
}

/// The reads that are waiting for a quorum to confirm the leadership.
#[derive(Default)]
pub(crate) struct Reads {
    next: u64,
    waiting: BTreeMap<ReadId, Read>,
}

impl Reads {
    /// Registers a read. Returns `None` if too many are pending.
    pub(crate) fn begin(&mut self, now: u64) -> Option<ReadId> {
        if self.waiting.len() >= READS_MAX {
            return None;
        }
        self.next += 1;
        let read = Read {
            deadline: now + READ_TIMEOUT,
            index: None,
        };
        self.waiting.insert(ReadId(self.next), read);
        Some(ReadId(self.next))
    }

    pub(crate) fn confirm(&mut self, context: &[u8], index: u64) {
        let id = context.try_into().map(u64::from_le_bytes).map(ReadId);
        if let Some(read) = id.ok().and_then(|id| self.waiting.get_mut(&id)) {
            read.index = Some(index);
        }
    }

    /// Completes the reads that `applied` satisfies and those that have timed out.
    pub(crate) fn finish(&mut self, applied: u64, now: u64, outputs: &mut Vec<Output>) {
        self.waiting.retain(|&id, read| {
            let is_confirmed = read.index.is_some_and(|index| index <= applied);
            let is_done = is_confirmed || read.deadline <= now;
            if is_done {
                outputs.push(Output::Read { id, is_confirmed });
            }
            !is_done
        });
    }

    /// Fails all pending reads, because the member is no longer the leader.
    pub(crate) fn fail(&mut self, outputs: &mut Vec<Output>) {
        let is_confirmed = false;
        let failed = std::mem::take(&mut self.waiting).into_keys();
        outputs.extend(failed.map(|id| Output::Read { id, is_confirmed }));
    }
}

/// The snapshots that have been sent to other members.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// The tick at which the snapshot sent to each member times out.
    sent: BTreeMap<u64, u64>,
    /// The tick until which the latest snapshot is kept in memory.
    kept_until: u64,
}

impl Snapshots {
    pub(crate) fn record_offered(&mut self, now: u64) {
        self.kept_until = now + SNAPSHOT_TIMEOUT;
    }

    pub(crate) fn record_sent(&mut self, to: u64, now: u64) {
        self.sent.insert(to, now + SNAPSHOT_TIMEOUT);
        self.record_offered(now);
    }

    /// Removes and returns the members whose snapshot has timed out. If it did arrive after all,
    /// the leader merely probes that member again.
    pub(crate) fn take_timed_out(&mut self, now: u64) -> Vec<u64> {
        let is_timed_out = |_: &u64, deadline: &mut u64| *deadline <= now;
        self.sent
            .extract_if(.., is_timed_out)
            .map(|(to, _)| to)
            .collect()
    }

    pub(crate) fn is_expired(&self, now: u64) -> bool {
        self.kept_until <= now
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Contact {
    pub(crate) last_contact: u64,
    pub(crate) caught_up: Option<u64>,
}

/// The tick of each member's last response to the leader.
#[derive(Default)]
pub(crate) struct Contacts(BTreeMap<VoterId, Contact>);

impl Contacts {
    pub(crate) fn record(&mut self, member: VoterId, now: u64, is_caught_up: bool) {
        let contact = self.0.entry(member).or_insert(Contact {
            last_contact: now,
            caught_up: None,
        });
        contact.last_contact = now;
        if is_caught_up {
            contact.caught_up = Some(now);
        }
    }

    pub(crate) fn get(&self, member: VoterId) -> Option<Contact> {
        self.0.get(&member).copied()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
