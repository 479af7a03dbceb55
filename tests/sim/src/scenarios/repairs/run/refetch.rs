//! The loss of an uncleanly elected leader while a follower copies its compacted log again.

use std::time::Duration;

use runtime::sim::{Crash, DiskError, DiskImage, DiskPlan, Operation};
use types::NodeId;

use super::{COMPACTION_TIME_MS, Run, lasting};
use crate::checkers::Checked;
use crate::harness::damage;
use crate::harness::driver::Driver;
use crate::rng::Rng;
use crate::scenarios::repairs::client;

pub(super) const NOTES: &str = "/data/removed/refetch-";

/// The time within which a follower removes records, if it does so at all.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct SecondFailure {
    /// Whether it waits until the follower has discarded its log, and not only truncated it.
    pub(super) awaits_discard: bool,
    pub(super) has_room_for_backup: bool,
    /// The time after which the follower loses power too.
    pub(super) restart_after_ms: Option<u64>,
}

impl SecondFailure {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            awaits_discard: rng.percent(75),
            has_room_for_backup: rng.percent(50),
            restart_after_ms: rng.pick(&[None, None, Some(0), Some(100)]),
        }
    }
}

impl Run {
    pub(super) fn interrupt_any_refetch(&mut self) -> Checked {
        let failure = SecondFailure::draw(&mut self.rng);
        if self.lose_leader_during_refetch(failure)? {
            self.delete_notes(self.replicas[1])?;
        }
        Ok(())
    }

    /// Returns whether the partition has lost records that the follower had.
    pub(super) fn lose_leader_during_refetch(&mut self, failure: SecondFailure) -> Checked<bool> {
        self.cluster
            .trace(&format!("the run ends with {failure:?}"));
        let leader = self.replicas[0];
        let follower = self.replicas[1];
        self.configure("min.insync.replicas", "1")?;
        self.configure("segment.ms", "300")?;
        let replaced = self.put(b'U')?;
        self.put(b'V')?;
        let shared = self.put(b'W')? + 1;
        self.abandon_value(b'U')?;
        let mut disk = self.start_until_truncation(follower, shared)?;
        if !failure.has_room_for_backup
            && let Some(replica) = self.replica(follower)
        {
            let backups = format!("/removed/{}", replica.log().id().directory_name());
            disk.faults
                .push(lasting(Operation::Open, &backups, DiskError::Full));
            self.cluster.host(follower).set_disk(disk);
        }
        if failure.awaits_discard {
            self.await_removal(follower, replaced);
        }
        self.cluster.crash(leader, Crash::Power);
        self.cluster
            .host(leader)
            .restore_disk(&DiskImage::default());
        self.cluster.host(follower).set_disk(DiskPlan::default());
        if let Some(delay_ms) = failure.restart_after_ms {
            self.wait(delay_ms, delay_ms)?;
            self.cluster.crash(follower, Crash::Power);
            self.start(&[follower])?;
        }
        self.start(&[leader])?;
        self.wait(2_000, 2_000)?;
        if self.ends_below(follower, shared) {
            // `topic recover` prints this before it elects a leader.
            self.expect_fault(follower, &format!("up to offset {}", shared - 1))?;
        }
        let caller = self.caller();
        self.finish("an election", client::elect(caller, &[leader, follower]))?;
        self.heal()?;
        let is_lost = self.ends_below(follower, shared);
        if is_lost {
            self.expect_fault(follower, "may lack acknowledged records")?;
        } else {
            self.expect_no_loss(follower)?;
        }
        Ok(is_lost)
    }

    /// Ends the fault for lost records as an operator does.
    pub(super) fn delete_notes(&mut self, node: NodeId) -> Checked {
        self.stop(&[node])?;
        while let Some(note) = self.find_file(node, NOTES) {
            damage::delete(self.cluster.host(node), &note);
        }
        self.heal()?;
        self.expect_no_loss(node)
    }

    pub(super) fn expect_no_loss(&mut self, node: NodeId) -> Checked {
        self.await_faults(node, "no lost records", &|it| !it.contains("old_logs"))
    }

    /// Starts a follower, and waits until its log ends below `shared`. Returns its disk's plan.
    pub(super) fn start_until_truncation(&self, node: NodeId, shared: i64) -> Checked<DiskPlan> {
        // With this delay, the node is ready and can be observed before it removes anything.
        let delay = DiskError::Delay(Duration::from_millis(300));
        let mut disk = DiskPlan::default();
        disk.faults.push(lasting(Operation::Write, NOTES, delay));
        self.cluster.host(node).set_disk(disk.clone());
        self.start(&[node])?;
        self.await_removal(node, shared);
        Ok(disk)
    }

    /// Writes a value without the first replica, and then elects that one while the others are down.
    pub(super) fn abandon_value(&mut self, key: u8) -> Checked {
        let replicas = self.replicas.clone();
        let (elected, away) = replicas.split_at(1);
        self.stop(elected)?;
        let shared = self.ledger.end();
        self.put(key)?;
        self.wait(2 * COMPACTION_TIME_MS, 2 * COMPACTION_TIME_MS)?;
        self.stop(away)?;
        self.ledger.abandon(shared);
        self.start(elected)?;
        let caller = self.caller();
        self.finish("an unclean election", client::elect(caller, elected))
    }

    fn await_removal(&self, node: NodeId, offset: i64) {
        // A follower that lacks nothing keeps its log.
        let _reached = self
            .simulation()
            .run_until(REMOVAL_TIME_MAX, || self.ends_below(node, offset));
    }

    pub(super) fn ends_below(&self, node: NodeId, offset: i64) -> bool {
        self.replica(node)
            .is_some_and(|it| it.log().positions().end.get() < offset)
    }
}
