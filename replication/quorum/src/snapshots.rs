//! Snapshots on their way to members.

use std::collections::BTreeMap;

use crate::timing::SNAPSHOT_PATIENCE;

#[derive(Default)]
pub(crate) struct Snapshots {
    /// The tick at which the snapshot sent to each member times out.
    sent: BTreeMap<u64, u64>,
    /// The tick until which the latest snapshot is kept in memory.
    kept_until: u64,
}

impl Snapshots {
    pub(crate) fn note_offered(&mut self, now: u64) {
        self.kept_until = now + SNAPSHOT_PATIENCE;
    }

    pub(crate) fn note_sent(&mut self, to: u64, now: u64) {
        self.sent.insert(to, now + SNAPSHOT_PATIENCE);
        self.note_offered(now);
    }

    /// Removes and returns the members whose snapshot has timed out. If it did arrive after all,
    /// the leader merely probes that member again.
    pub(crate) fn take_lost(&mut self, now: u64) -> Vec<u64> {
        let is_lost = |_: &u64, deadline: &mut u64| *deadline <= now;
        self.sent
            .extract_if(.., is_lost)
            .map(|(to, _)| to)
            .collect()
    }

    pub(crate) fn is_forgotten(&self, now: u64) -> bool {
        self.kept_until <= now
    }
}
