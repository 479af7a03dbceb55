//! The log of one replica.

use chance::Chance;

/// A record, consisting of its leader epoch and a unique number.
pub(crate) type Written = (i32, u64);

#[derive(Clone, Default)]
pub(crate) struct Log {
    pub(crate) records: Vec<Written>,
    /// The number of records that survive a power failure.
    pub(crate) durable: usize,
    /// The number of durable records that are known to be committed.
    pub(crate) high_watermark: usize,
}

impl Log {
    pub(crate) fn sync(&mut self) {
        self.durable = self.records.len();
    }

    /// Drops a random suffix of the unsynced records. The remaining ones become durable.
    pub(crate) fn lose_power(&mut self, chance: &mut Chance) {
        let unsure = self.records.len() - self.durable;
        let kept = self.durable + chance.below(unsure + 1);
        self.records.truncate(kept);
        self.sync();
    }

    /// Drops a random suffix of the log, which may include durable records.
    pub(crate) fn be_damaged(&mut self, chance: &mut Chance) {
        let kept = chance.below(self.records.len() + 1);
        self.records.truncate(kept);
        self.high_watermark = self.high_watermark.min(kept);
        self.sync();
    }

    /// Truncates the log where its epochs diverge from the leader's. Returns the first truncated
    /// record that was known to be committed, if any.
    pub(crate) fn agree_with(&mut self, leader: &[Written]) -> Option<Written> {
        let mut length = self.records.len().min(leader.len());
        while length > 0 && self.records[length - 1].0 != leader[length - 1].0 {
            length -= 1;
        }
        let cut = self.records.get(length..self.high_watermark);
        let cut = cut.and_then(|cut| cut.first().copied());
        self.records.truncate(length);
        self.durable = self.durable.min(length);
        self.high_watermark = self.high_watermark.min(length);
        cut
    }

    /// Copies up to `count` records from the leader.
    pub(crate) fn copy_from(&mut self, leader: &Self, count: usize) {
        let more = leader.records[self.records.len()..].iter().take(count);
        self.records.extend(more);
        let known = leader.high_watermark.min(self.durable);
        self.high_watermark = self.high_watermark.max(known);
    }
}
