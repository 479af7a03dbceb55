//! A repair run in which the nodes find their damage when they start. All of it passes in the end,
//! so no record may be lost, unless the peers of a rebuilt node lose their disks (`old_logs`).

use std::path::Path;
use std::time::Duration;

use runtime::sim::Crash;
use types::{BLOCK_SIZE, ByteCount, NodeId};

use super::Run;
use super::old_logs::Loss;
use crate::checkers::{Checked, fail};
use crate::harness::damage;
use crate::harness::driver::Driver;
use crate::harness::settings::METADATA_LOG;
use crate::harness::start_damage::REFUSAL;
use crate::scenarios::repairs::client;
use crate::scenarios::repairs::disks::Harm;

const REBUILD: &str = "rebuild";

/// The time for which an operator tries a recovery that must drop nothing.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// The files that a start can do without.
const HINTS: [&str; 7] = [
    "clean",
    "origin",
    "stopped",
    "registered",
    "sole-leaders",
    "clock",
    "append-times",
];

impl Run {
    pub(super) fn execute_starts(&mut self, moves_young_log: bool) -> Checked {
        self.begin()?;
        if moves_young_log && self.replicas.len() > 1 {
            self.write()?;
            let node = self.rng.pick(&self.replicas);
            self.move_after_rebuild(node)?;
        }
        self.spoil_dispensable()?;
        self.write_out()?;
        let stored = Vec::from_iter(self.ledger.offsets());
        self.write()?;
        let node = self.rng.pick(&self.replicas);
        let mut peers = self.replicas.clone();
        peers.retain(|&it| it != node);
        match self.rng.between(0, 10) {
            0 => self.spoil_metadata(node)?,
            1 => self.spoil_last_blocks(stored[stored.len() - 1])?,
            2 | 3 if !peers.is_empty() => {
                let offset = self.rng.pick(&stored);
                self.rebuild_beside_damage(node, &peers, offset)?;
            }
            4 if !peers.is_empty() => {
                self.spoil_journal(node);
                self.heal()?;
                self.expect_no_fault(node)?;
            }
            8.. if !peers.is_empty() => {
                let loss = self.rng.pick(&Loss::ALL);
                return self.lose_peers(node, &peers, loss);
            }
            _ => self.spoil_after_blackout(node, &peers)?,
        }
        self.cluster.trace("the read errors pass");
        for (_, broker) in self.cluster.nodes() {
            broker.host.make_readable();
        }
        self.start(&self.cluster.ids())?;
        self.verify(&self.replicas.clone())?;
        self.intact.insert(node, self.ledger.offsets());
        self.recover().map(drop)
    }

    /// Restarts any node with bad sectors that hold nothing, or of which it has a second copy.
    fn spoil_dispensable(&mut self) -> Checked {
        let node = self.rng.pick(&self.cluster.ids());
        if self.rng.percent(30) {
            self.stop(&[node])?;
        } else {
            self.cluster.crash(node, Crash::Process);
        }
        let host = self.cluster.host(node);
        if self.rng.percent(30) {
            damage::delete(host, Path::new("/data/meta"));
        }
        self.cluster.damage_heads(node, &mut self.rng);
        for (path, size) in host.files() {
            if path == Path::new(METADATA_LOG) {
                let last = host.content(&path).iter().rposition(|&it| it != 0);
                let unused = ByteCount::from(last.unwrap_or(0)).0 + 2 * BLOCK_SIZE;
                if unused < size {
                    self.cluster
                        .spoil(node, &path, self.rng.between(unused, size - 1));
                }
            } else if HINTS.iter().any(|it| path.ends_with(it)) && self.rng.percent(50) {
                self.cluster.spoil(node, &path, 0);
            }
        }
        self.start(&[node])?;
        self.heal()
    }

    /// The only voter is down, so the operator has to replace the metadata log.
    fn spoil_metadata(&self, node: NodeId) -> Checked {
        self.cluster.crash_all(Crash::Process);
        self.cluster.spoil_metadata_head(node);
        self.cluster.start(node);
        self.expect_refusal(node, METADATA_LOG)?;
        self.cluster.empty_metadata(node);
        Ok(())
    }

    /// Every replica must replay its journal beside the same unreadable record.
    fn spoil_last_blocks(&mut self, offset: i64) -> Checked {
        self.cluster.crash_all(Crash::Power);
        for node in self.replicas.clone() {
            self.harm(node, offset, Harm::BadSector);
        }
        self.start(&self.cluster.ids())
    }

    /// The peers have yet to notice that they cannot read a record, so only the old files have it.
    fn rebuild_beside_damage(&mut self, node: NodeId, peers: &[NodeId], offset: i64) -> Checked {
        self.spoil_journal(node);
        for &peer in peers {
            self.harm(peer, offset, Harm::BadSector);
        }
        self.cluster.start(node);
        if self.cluster.node(node).wait_ready().is_err() {
            self.expect_refusal(node, "/journal-")?;
        }
        self.verify(peers)?;
        let recovery = Box::pin(client::recover(self.caller(), peers));
        let attempt = async { runtime::timeout(RECOVERY_TIME, recovery).await };
        match self.finish("a recovery", attempt)? {
            Ok(listed) if !listed.is_empty() => fail(
                REBUILD,
                format!("a recovery drops {listed:?}, which the old files of node {node} have"),
            ),
            _ => Ok(()),
        }
    }

    /// The metadata lists the peers as in sync, but each is damaged too or stays down.
    fn spoil_after_blackout(&mut self, node: NodeId, peers: &[NodeId]) -> Checked {
        self.cluster.crash_all(Crash::Power);
        let mut victims = peers.to_vec();
        victims.retain(|_| self.rng.percent(50));
        victims.push(node);
        for &victim in &victims {
            self.cluster.spoil_newest_chunk(victim);
        }
        for other in self.cluster.ids() {
            if victims.contains(&other) || !peers.contains(&other) {
                self.cluster.start(other);
            }
        }
        victims
            .iter()
            .try_for_each(|&it| self.expect_refusal(it, "/journal-"))
    }

    fn spoil_journal(&self, node: NodeId) {
        self.cluster.crash(node, Crash::Process);
        self.cluster.spoil_newest_chunk(node);
    }

    /// Checks that a node exits, and names its damaged file.
    fn expect_refusal(&self, node: NodeId, file: &str) -> Checked {
        match self
            .cluster
            .node(node)
            .wait_ready()
            .map_err(|it| it.to_string())
        {
            Err(error) if error.contains(REFUSAL) && error.contains(file) => Ok(()),
            Err(error) => fail(
                REBUILD,
                format!("node {node} does not explain its exit: {error}"),
            ),
            Ok(()) => fail(
                REBUILD,
                format!("node {node} has given up files that no running node can replace"),
            ),
        }
    }
}
