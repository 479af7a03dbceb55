//! A follower, which copies the leader by the broker's rules, diverges from it and starts over.

use storage::CopyError;
use types::{Offset, ProducerId};

use super::history::{Content, Keyed};
use super::replica::{Replica, batches};

pub(super) struct Follower {
    pub(super) replica: Replica,
    /// The leader's removed tombstones when batches were last copied.
    copied_with: Option<Offset>,
}

impl Follower {
    pub(super) fn new(replica: Replica) -> Self {
        Self {
            replica,
            copied_with: None,
        }
    }

    /// Follows the leader until the process ends.
    pub(super) async fn run(mut self, every_ms: u64) {
        loop {
            self.step().await;
            self.replica.pause(every_ms).await;
            match self.replica.rng.between(1, 200) {
                1 => self.start_over().await,
                2..=12 => self.diverge().await,
                _ => {}
            }
        }
    }

    /// Takes the next step towards the leader's log.
    pub(super) async fn step(&mut self) {
        let (log, leader) = (&self.replica.log, self.replica.stores.log(0));
        if let Some(to) = self.replica.faults().diverged_at.get() {
            match log.truncate(to).await {
                Ok(()) => self.replica.faults().diverged_at.set(None),
                Err(_) if self.replica.faults().was_damaged.get() => self.start_over().await,
                Err(error) => self
                    .replica
                    .report(Err(format!("cannot truncate: {error}"))),
            }
            return;
        }
        let (ours, theirs) = (log.positions(), leader.positions());
        if ours.end < theirs.start {
            return self.start_over().await;
        }
        let Some(found) = batches(&leader, ours.end, theirs.durable).await else {
            return;
        };
        let removed = found.tombstones_removed;
        if ours.end < removed {
            if ours.start < ours.end && self.copied_with.is_none_or(|it| it < removed) {
                return self.start_over().await;
            }
            log.set_tombstones_removed(removed);
        }
        self.copied_with = Some(removed);
        let copied = match log.copy(&found.batches, runtime::wall_clock()) {
            Ok(end) => log.durable_to(end).await.map_err(CopyError::from),
            Err(CopyError::Busy) => log.until_writable().await.map_err(CopyError::from),
            Err(error) => Err(error),
        };
        self.replica
            .report(copied.map_err(|error| format!("cannot copy: {error}")));
        log.advance_high_watermark(self.replica.committed());
        let start = theirs.start.min(log.positions().high_watermark);
        if start > ours.start {
            let deleted = log.delete_prefix(start).await.map(drop);
            self.replica
                .report(deleted.map_err(|error| format!("cannot delete: {error}")));
        }
    }

    /// Empties the log, as for a new replica.
    pub(super) async fn start_over(&mut self) {
        let (replica, faults) = (&self.replica, self.replica.faults());
        faults.resets.set(faults.resets.get() + 1);
        let start = replica.stores.log(0).positions().start;
        let reset = replica.log.truncate_fully_and_start_at(start).await;
        replica.report(reset.map_err(|error| format!("cannot start over: {error}")));
        faults.resets.set(faults.resets.get() + 1);
        faults.diverged_at.set(None);
        faults.was_damaged.set(false);
        self.copied_with = None;
    }

    /// Appends batches and markers that are never committed, as a deposed leader does.
    async fn diverge(&mut self) {
        let replica = &mut self.replica;
        let end = replica.log.positions().end;
        if end < replica.committed() || replica.faults().diverged_at.get().is_some() {
            return;
        }
        replica.faults().diverged_at.set(Some(end));
        for _ in 0..replica.rng.between(1, 15) {
            let age = replica.rng.pick(&[1, 2, 3, 4]);
            let producer = ProducerId((replica.ledger.producers_made.get() - age).max(0));
            let record = Keyed {
                key: u64::MAX,
                is_tombstone: false,
            };
            let content = if replica.rng.percent(50) {
                replica.draw_marker(producer)
            } else {
                Content::Records(Some(producer), vec![record])
            };
            // A log that waits for a repair rejects it.
            let _rejected = replica.append(&content).await;
        }
    }
}
