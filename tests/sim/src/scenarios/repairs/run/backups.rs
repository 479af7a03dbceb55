//! A follower that removes records while only the leader is in sync must be able to salvage them.
//!
//! This step may follow a loss of records, so it judges only a batch that it has written itself.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::{Crash, DiskError, DiskPlan, Operation};
use types::NodeId;

use super::old_logs::salvage;
use super::{Run, lasting};
use crate::checkers::{Checked, fail};
use crate::harness::driver::{Driver, PROGRESS};
use crate::rng::Rng;
use crate::scenarios::repairs::ledger::{Compaction, Content};
use crate::scenarios::repairs::producer;

const BACKUP: &str = "backup";

/// The folder in which a backup is laid out like a data directory.
const COPY: &str = "/data/removed/copy";

/// The time for which a fault lasts once the follower can reach its leader.
const FAULT_TIME: Duration = Duration::from_secs(4);

/// The time within which a follower starts over after the fault, including its backoffs.
const RESTART_TIME_MAX: Duration = Duration::from_secs(15);

/// The number of writes within which a leader removes a tombstone.
const WRITES_MAX: usize = 40;

/// The reason why the follower removes records, and what it meets meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An unclean election makes it truncate its log within a batch.
    Election,
    /// It has missed tombstones, and its disk fails every read for a while.
    ReadErrors,
    /// It has missed tombstones, and reaches the leader before the controller.
    OutdatedMetadata,
}

impl Cause {
    pub(super) const ALL: [Self; 3] = [Self::Election, Self::ReadErrors, Self::OutdatedMetadata];

    fn draw(compaction: Compaction, rng: &mut Rng) -> Self {
        if compaction == Compaction::RemovesTombstones {
            rng.pick(&Self::ALL)
        } else {
            Self::Election
        }
    }
}

impl Run {
    pub(super) fn audit_any_backup(&mut self) -> Checked<bool> {
        let cause = Cause::draw(self.ledger.shape.compaction, &mut self.rng);
        self.audit_backup(cause)
    }

    /// Returns whether the follower has removed the batch, and so has had to back it up.
    pub(super) fn audit_backup(&mut self, cause: Cause) -> Checked<bool> {
        self.cluster
            .trace(&format!("a follower starts over with {cause:?}"));
        let records = b"XYZ".map(|key| Content {
            key: Some(key),
            value: Some(self.rng.next_u64()),
        });
        let mut caller = self.caller();
        let first = self.finish("a write", producer::put(&mut caller, None, &records))?;
        let end = first + 3;
        self.expect("a follower does not catch up", |run| {
            run.replicas.iter().all(|&it| !run.ends_below(it, end))
        })?;
        let leader = (self.leader())
            .filter(|_| cause != Cause::Election)
            .unwrap_or(self.replicas[0]);
        let mut followers = self.replicas.clone();
        followers.retain(|&it| it != leader);
        let follower = followers[0];
        if cause != Cause::Election {
            // With a second replica in sync, the follower would need no backup.
            self.stop(&followers[1..])?;
        }
        let is_removed = match cause {
            Cause::Election => self.return_after_election(follower, end)?,
            Cause::ReadErrors => self.return_with_read_errors(follower, leader, end)?,
            Cause::OutdatedMetadata => self.return_to_leader_first(follower, leader, end)?,
        };
        self.heal()?;
        if is_removed {
            self.check_backups(follower, first, &records)?;
        }
        Ok(is_removed)
    }

    fn return_after_election(&mut self, follower: NodeId, end: i64) -> Checked<bool> {
        self.abandon_value(b'U')?;
        self.start_until_truncation(follower, end)?;
        self.cluster.host(follower).set_disk(DiskPlan::default());
        Ok(self.ends_below(follower, end))
    }

    fn return_with_read_errors(
        &mut self,
        follower: NodeId,
        leader: NodeId,
        end: i64,
    ) -> Checked<bool> {
        self.stop(&[follower])?;
        self.remove_tombstone(leader, end)?;
        self.stop(&[leader])?;
        self.start(&[follower])?;
        self.wait(500, 500)?;
        self.cluster.host(follower).set_disk(DiskPlan {
            faults: vec![lasting(Operation::Read, "/", DiskError::Io)],
            ..DiskPlan::default()
        });
        self.cluster.start(leader);
        let is_early = self.removes_within(FAULT_TIME, follower, end);
        self.cluster.host(follower).set_disk(DiskPlan::default());
        // A write that needs a read takes the data directory offline until a restart.
        let is_offline = self
            .replica(follower)
            .is_none_or(|it| it.log().check_online().is_err());
        if is_offline {
            self.cluster.crash(follower, Crash::Power);
            self.cluster.start(follower);
        }
        Ok(is_early || self.removes_within(RESTART_TIME_MAX, follower, end))
    }

    fn return_to_leader_first(
        &mut self,
        follower: NodeId,
        leader: NodeId,
        end: i64,
    ) -> Checked<bool> {
        let voter = self.cluster.ids()[self.replicas.len()];
        for other in [leader, voter] {
            self.disconnect(follower, other);
        }
        self.remove_tombstone(leader, end)?;
        self.reconnect(follower, leader);
        let is_early = self.removes_within(FAULT_TIME, follower, end);
        self.reconnect(follower, voter);
        Ok(is_early || self.removes_within(RESTART_TIME_MAX, follower, end))
    }

    pub(super) fn disconnect(&self, one: NodeId, other: NodeId) {
        let [one, other] = [one, other].map(|it| self.cluster.host(it));
        self.simulation().cut_link(one, other);
        self.simulation().cut_link(other, one);
    }

    /// Ends a cut, and drops the data in flight, which could have the tombstones.
    pub(super) fn reconnect(&self, one: NodeId, other: NodeId) {
        let [one, other] = [one, other].map(|it| self.cluster.host(it));
        self.simulation().expire_link(one, other);
        self.simulation().restore_link(one, other);
        self.simulation().restore_link(other, one);
    }

    /// Writes until the leader has removed a tombstone after `end`.
    fn remove_tombstone(&mut self, leader: NodeId, end: i64) -> Checked {
        let removed_to =
            |run: &Self| (run.replica(leader)).map(|it| it.log().tombstones_removed().get());
        // An abandoned history may have left a higher mark.
        let before = removed_to(self).max(Some(end));
        for _ in 0..WRITES_MAX {
            self.write()?;
            if removed_to(self) > before {
                return Ok(());
            }
        }
        let what = format!("no tombstone is removed; {}", self.diagnose());
        fail(PROGRESS, what)
    }

    fn removes_within(&self, limit: Duration, node: NodeId, end: i64) -> bool {
        self.simulation()
            .run_until(limit, || self.ends_below(node, end))
            .is_ok()
    }

    fn check_backups(&self, node: NodeId, first: i64, records: &[Content]) -> Checked {
        let Some(name) = self.replica(node).map(|it| it.log().id().directory_name()) else {
            return fail(BACKUP, format!("node {node} has no replica"));
        };
        self.stop(&[node])?;
        let prefix = format!("/data/removed/{name}.");
        let mut folders = BTreeSet::new();
        for (path, _) in self.cluster.host(node).files() {
            let is_segment = path.extension().is_some_and(|it| it == "log");
            if is_segment && path.to_string_lossy().starts_with(&prefix) {
                folders.extend(path.parent().map(Path::to_path_buf));
            }
        }
        let tool = async move {
            let found = salvage_each(&folders, &name).await;
            found.map_err(|error| error.to_string())
        };
        let found = self.cluster.run_tool(node, Box::pin(tool));
        for (offset, content) in (first..).zip(records) {
            let is_saved =
                (found.iter().flatten()).any(|it| it.get(&offset) == Some(&content.value));
            if !is_saved {
                let what = format!("node {node} has removed {offset}, and salvages only {found:?}");
                return fail(BACKUP, what);
            }
        }
        self.heal()
    }
}

/// Reads each backup of the log with the directory `name` as docs/recovery.md describes.
async fn salvage_each(
    folders: &BTreeSet<PathBuf>,
    name: &str,
) -> Result<Vec<BTreeMap<i64, Option<u64>>>, Box<dyn Error>> {
    let logs = Path::new(COPY).join("logs");
    runtime::create_dir_all(&logs).await?;
    let moved = logs.join(name);
    let mut found = Vec::new();
    for folder in folders {
        runtime::rename(folder, &moved).await?;
        found.push(Box::pin(salvage(Path::new(COPY))).await?);
        runtime::rename(&moved, folder).await?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use wire::messages::delete_records;

    use super::*;
    use crate::scenarios::repairs::client;
    use crate::scenarios::restores::TOPIC;

    fn delete_below(run: &mut Run, leader: NodeId, offset: i64) -> Checked {
        let request = delete_records::Request {
            topics: vec![delete_records::Topic {
                name: TOPIC.to_owned(),
                partitions: vec![delete_records::Partition {
                    partition_index: 0,
                    offset,
                }],
            }],
            timeout_ms: 1_000,
        };
        let mut caller = run.caller();
        run.finish("a deletion", Box::pin(caller.call(leader, &request, 1)))?;
        run.expect("the log start offset stays", |run| {
            (run.replica(leader)).is_some_and(|it| it.log().positions().start.get() == offset)
        })
    }

    #[test]
    fn a_late_replica_saves_its_abandoned_records_below_the_leaders_log_start() -> Checked {
        let (leader, late) = (NodeId(1), NodeId(2));
        let records = b"XYZ".map(|key| Content {
            key: Some(key),
            value: Some(u64::from(key)),
        });
        // The leader's log starts within, at the end of and beyond the four abandoned records.
        // With six of them, the late replica also ends at the leader's high watermark.
        for (distance, more) in [(3, "U"), (4, "U"), (5, "U"), (6, "UVW")] {
            let mut run = Run::new(1, 2, Rng::new(1));
            run.begin()?;
            run.stop(&[leader])?;
            let mut caller = run.caller();
            let first = run.finish("a write", producer::put(&mut caller, None, &records))?;
            for key in more.bytes() {
                run.put(key)?;
            }
            run.stop(&[late])?;
            run.ledger.abandon(first);
            run.start(&[leader])?;
            let caller = run.caller();
            run.finish("an unclean election", client::elect(caller, &[leader]))?;
            for key in *b"abcdef" {
                run.put(key)?;
            }
            delete_below(&mut run, leader, first + distance)?;
            run.heal()?;
            run.check_backups(late, first, &records)?;
        }
        Ok(())
    }
}
