//! A rebuild whose peers vouch for the records, and lose them before the node has its copy.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use client::admin::{self, ConfigResource};
use record::{Batches, Records};
use runtime::sim::{Crash, DiskImage};
use storage::OldFiles;
use types::{NodeId, Offset};

use super::Run;
use crate::checkers::{Checked, fail};
use crate::harness::damage;
use crate::harness::driver::Driver;
use crate::scenarios::repairs::client::elect;
use crate::scenarios::restores::TOPIC;

const OLD_LOGS: &str = "old logs";

/// The way in which the partition continues without the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    UncleanElection,
    /// The rebuilt node is down during the unclean election.
    MissedElection,
    QuorumRecovery,
    /// The peers return with older disks, and win an ordinary comparison of the logs.
    Restore,
}

impl Loss {
    pub(super) const ALL: [Self; 4] = [
        Self::UncleanElection,
        Self::MissedElection,
        Self::QuorumRecovery,
        Self::Restore,
    ];
}

impl Run {
    pub(super) fn lose_peers(&mut self, node: NodeId, peers: &[NodeId], loss: Loss) -> Checked {
        self.cluster
            .trace(&format!("the rebuild of node {node} ends with {loss:?}"));
        let backup = |&peer: &NodeId| match loss {
            Loss::Restore => self.cluster.host(peer).copy_disk(),
            _ => DiskImage::default(),
        };
        let disks: Vec<DiskImage> = peers.iter().map(backup).collect();
        // The damage and the lag of the stored high watermark each hide a record.
        self.write()?;
        self.write()?;
        self.cluster.crash(node, Crash::Process);
        self.cluster.spoil_newest_chunk(node);
        self.cluster.start(node);
        let has_begun = || self.find_file(node, "/data/lost-logs").is_some();
        if self
            .simulation()
            .run_until(Self::PATIENCE, has_begun)
            .is_err()
        {
            return fail(OLD_LOGS, format!("no rebuild begins; {}", self.diagnose()));
        }
        for (&peer, disk) in peers.iter().zip(&disks) {
            self.cluster.crash(peer, Crash::Power);
            self.cluster.host(peer).restore_disk(disk);
        }
        self.start(&[node])?;
        self.expect_fault(node, "has yet to catch up")?;
        self.continue_without_records(node, peers, loss)?;
        self.expect_fault(node, "may lack acknowledged records")?;
        self.stop(&[node])?;
        let folder = self.check_salvage(node)?;
        damage::delete(self.cluster.host(node), &folder);
        self.heal()?;
        self.expect_no_fault(node)
    }

    /// Removes a replica right after its rebuild, and then adds it again.
    pub(super) fn move_after_rebuild(&mut self, node: NodeId) -> Checked {
        self.cluster
            .trace(&format!("the rebuild of node {node} ends with a move"));
        self.cluster.crash(node, Crash::Process);
        self.cluster.spoil_newest_chunk(node);
        self.heal()?;
        let mut peers = self.replicas.clone();
        peers.retain(|&it| it != node);
        for replicas in [peers, self.replicas.clone()] {
            self.reassign(&replicas)?;
            self.expect_fault(node, "has left this node")?;
        }
        self.stop(&[node])?;
        let folder = self.check_salvage(node)?;
        damage::delete(self.cluster.host(node), &folder);
        self.heal()?;
        self.expect_no_fault(node)
    }

    pub(super) fn reassign(&mut self, nodes: &[NodeId]) -> Checked {
        let targets = [((TOPIC.to_owned(), 0), Some(nodes.to_vec()))];
        let request = admin::reassign(&targets.into(), Self::PATIENCE);
        let mut caller = self.caller();
        self.finish("a move", caller.call_any(&request))?;
        self.expect("a move does not finish", |run| {
            run.replicas
                .iter()
                .all(|it| run.replica(*it).is_some() == nodes.contains(it))
        })?;
        self.heal()?;
        // The nodes then have judged their old files again.
        self.wait(1_500, 1_500)
    }

    fn continue_without_records(&mut self, node: NodeId, peers: &[NodeId], loss: Loss) -> Checked {
        match loss {
            Loss::MissedElection => self.cluster.crash(node, Crash::Power),
            Loss::QuorumRecovery => {
                let voter = self.cluster.ids()[self.replicas.len()];
                self.cluster.crash_all(Crash::Process);
                if let Err(error) = self.cluster.recover_quorum(voter) {
                    return fail(OLD_LOGS, error);
                }
                self.expect("a node does not rejoin", |run| {
                    run.cluster.start_all();
                    run.cluster.is_ready()
                })?;
            }
            Loss::UncleanElection | Loss::Restore => {}
        }
        self.start(peers)?;
        // The operator acts only if no election happens by itself.
        self.wait(2_000, 2_000)?;
        let caller = self.caller();
        self.finish("an election", elect(caller, &self.replicas))?;
        self.heal()
    }

    /// Checks that the old files return every record once their read error has passed.
    fn check_salvage(&self, node: NodeId) -> Checked<PathBuf> {
        let Some(file) = self.find_file(node, "/data/removed/rebuild-") else {
            return fail(OLD_LOGS, format!("node {node} has no old files"));
        };
        let folder: PathBuf = file.iter().take(4).collect();
        let path = folder.clone();
        self.cluster.host(node).make_readable();
        let found = self
            .cluster
            .run_tool(node, Box::pin(async move { salvage(&path).await }));
        for (offset, entry) in &*self.ledger.entries.borrow() {
            if !found
                .as_ref()
                .is_ok_and(|it| it.get(offset) == Some(&entry.content.value))
            {
                return fail(OLD_LOGS, format!("offset {offset} is not among {found:?}"));
            }
        }
        Ok(folder)
    }

    pub(super) fn find_file(&self, node: NodeId, prefix: &str) -> Option<PathBuf> {
        let mut paths = self.cluster.host(node).files().into_iter().map(|it| it.0);
        paths.find(|it| it.to_string_lossy().starts_with(prefix))
    }

    pub(super) fn expect_fault(&mut self, node: NodeId, reason: &str) -> Checked {
        self.await_faults(node, reason, &|it| it.contains(reason))
    }

    pub(super) fn expect_no_fault(&mut self, node: NodeId) -> Checked {
        self.await_faults(node, "nothing", &|it| it == "[]")
    }

    /// Asks a node what `cluster health` does, until it gives the right response.
    pub(super) fn await_faults(
        &mut self,
        node: NodeId,
        wanted: &str,
        is_right: &dyn Fn(&str) -> bool,
    ) -> Checked {
        let keys = ["riverrun.node.faults"];
        let request = admin::describe_configs(&[ConfigResource::Broker(node)], Some(&keys));
        let mut faults = None;
        for _ in 0..25 {
            let mut caller = self.caller();
            let response = self.finish("a health check", caller.call(node, &request, i16::MAX))?;
            faults = response.and_then(|mut it| it.results.pop()?.configs.pop()?.value);
            if faults.as_deref().is_some_and(is_right) {
                return Ok(());
            }
            self.wait(200, 200)?;
        }
        fail(
            OLD_LOGS,
            format!("node {node} reports {faults:?} instead of: {wanted}"),
        )
    }
}

/// Returns the beginning of the value at each offset.
pub(super) async fn salvage(folder: &Path) -> Result<BTreeMap<i64, Option<u64>>, storage::Error> {
    let files = OldFiles::open(folder).await?;
    let mut values = BTreeMap::new();
    let mut visit = |bytes: &[u8]| {
        for batch in Batches::new(bytes).flatten() {
            for record in Records::new(batch.header(), batch.body()).map_while(Result::ok) {
                let value = record.value.and_then(|it| it.first_chunk());
                values.insert(record.offset.get(), value.map(|it| u64::from_be_bytes(*it)));
            }
        }
        true
    };
    for log in files.logs() {
        files.read(log, Offset::ZERO, &mut visit).await?;
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use crate::scenarios::repairs::disks::Harm;
    use wire::messages::verify_replica;

    #[test]
    fn every_loss_after_a_rebuild_is_reported_and_the_old_files_return_the_records() -> Checked {
        for loss in Loss::ALL {
            let mut run = Run::new(1, 2, Rng::new(1));
            run.begin()?;
            run.lose_peers(NodeId(1), &[NodeId(2)], loss)?;
        }
        Ok(())
    }

    #[test]
    fn old_files_are_still_needed_after_their_replica_has_left_and_returned() -> Checked {
        let mut run = Run::new(1, 2, Rng::new(1));
        run.begin()?;
        run.move_after_rebuild(NodeId(1))
    }

    #[test]
    fn old_files_stop_a_recovery_even_after_the_replica_has_caught_up() -> Checked {
        let nodes = [NodeId(1), NodeId(2)];
        let mut run = Run::new(1, 2, Rng::new(1));
        run.begin()?;
        run.cluster.crash(nodes[0], Crash::Process);
        run.cluster.spoil_newest_chunk(nodes[0]);
        run.heal()?;
        run.write_out()?;
        run.expect_no_fault(nodes[0])?;
        for node in nodes {
            run.harm(node, 1, Harm::FlippedBit);
        }
        assert!(!run.verify(&nodes)?);
        let request = verify_replica::Request {
            topic: TOPIC.to_owned(),
            lists_lost: true,
            ..Default::default()
        };
        for node in nodes {
            let mut caller = run.caller();
            let response = run.finish("a list", caller.call(node, &request, 0))?;
            let refusal = response.unwrap().error_message.unwrap();
            assert!(refusal.contains("/data/removed/rebuild-"), "{refusal}");
        }
        Ok(())
    }
}
