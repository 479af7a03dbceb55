//! A simulated disk. Writes are ordered and atomic, and only synced ones are guaranteed to survive
//! a power failure.

use std::collections::VecDeque;

use quorum::Write;
use types::quorum::LogContent;

use crate::support::write;
use rng::Rng;

enum Unit {
    Write(Write),
    /// Replaces the whole log.
    Replace(LogContent),
}

#[derive(Default)]
pub(crate) struct Disk {
    synced: LogContent,
    unsynced: VecDeque<Unit>,
}

impl Disk {
    pub(crate) fn new(content: LogContent) -> Self {
        Self {
            synced: content,
            unsynced: VecDeque::new(),
        }
    }

    pub(crate) fn write(&mut self, write: Write) {
        self.unsynced.push_back(Unit::Write(write));
    }

    pub(crate) fn replace(&mut self, content: LogContent) {
        self.unsynced.push_back(Unit::Replace(content));
    }

    /// Returns the number of writes that a sync starting now would make durable.
    pub(crate) fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    pub(crate) fn sync(&mut self, units: usize) {
        for unit in self.unsynced.drain(..units) {
            match unit {
                Unit::Write(unit) => write(&mut self.synced, &unit),
                Unit::Replace(content) => self.synced = content,
            }
        }
    }

    /// Returns the log after a power failure, which has all synced writes and a random prefix of
    /// the others.
    pub(crate) fn power_loss(&mut self, rng: &mut Rng) -> LogContent {
        let count = u64::try_from(self.unsynced.len()).unwrap();
        let surviving = rng.within(0..count + 1);
        self.sync(usize::try_from(surviving).unwrap());
        self.unsynced.clear();
        self.synced.clone()
    }
}
