//! The broker's judgement of its own health, which its heartbeats carry to the controller.
//!
//! A broker that cannot work asks to be fenced. It turns its clients away only once the controller
//! has done so, because a fault of the controller alone can look the same from here.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::NodeConfig;
use quorum::{Replica, TICK};
use replica::{DISK_CHECK_INTERVAL, DiskCondition, DiskMonitor, DiskSample, Peers};
use types::{Monotonic, NodeId};
use wire::cluster::calls::{Heartbeat, HeartbeatResponse, NodeFault};

use super::driver::ControllerDriver;
use super::probes::Probes;
use crate::mutants::{Mutant, is_on};
use crate::rpc::Dialer;
use crate::shard::{Cause, ControllerContact, NodeHealth, hung_shard_reason};

/// The least time without Raft messages that counts as a fault. A lost connection of the quorum
/// can take a second to come back.
const DEAF_LIMIT_MIN: Duration = Duration::from_millis(1_500);

/// The most that one response adds to that time, so that a pause of either node does not count.
const DEAF_STEP_MAX: Duration = Duration::from_millis(200);

/// Runs on shard 0.
pub(crate) struct BrokerHealth {
    config: Arc<NodeConfig>,
    health: Arc<NodeHealth>,
    controller: Rc<ControllerDriver>,
    metadata_log: RefCell<DiskMonitor>,
    probes: Probes,
    /// The time for which the controller has responded to heartbeats but sent no Raft message.
    deaf_for: Cell<Duration>,
    responded_at: Cell<Monotonic>,
    /// The controller's latest response.
    response: RefCell<HeartbeatResponse>,
    /// The fault that was logged last.
    logged: RefCell<Option<NodeFault>>,
}

impl BrokerHealth {
    pub(crate) fn new(
        config: Arc<NodeConfig>,
        health: Arc<NodeHealth>,
        controller: Rc<ControllerDriver>,
        dialer: Rc<Dialer>,
    ) -> Self {
        Self {
            probes: Probes::new(dialer, Arc::clone(&health), &config),
            config,
            health,
            controller,
            metadata_log: RefCell::new(DiskMonitor::new(runtime::now())),
            deaf_for: Cell::new(Duration::ZERO),
            responded_at: Cell::new(runtime::now()),
            response: RefCell::default(),
            logged: RefCell::default(),
        }
    }

    pub(super) fn session_timeout(&self) -> Duration {
        self.config.session_timeout
    }

    /// Keeps the node's health current. Never returns.
    pub(super) async fn run(&self) {
        runtime::race(self.watch_metadata_log(), self.probes.run(&self.controller)).await;
    }

    async fn watch_metadata_log(&self) {
        loop {
            runtime::sleep(DISK_CHECK_INTERVAL).await;
            let (progress, written) = self.health.writes(0);
            let sample = DiskSample {
                pending: self.controller.quorum().sync_age(),
                syncs: self.controller.quorum().sync_count(),
                progress,
                written,
            };
            (self.metadata_log.borrow_mut()).observe(sample, runtime::now(), || self.peers());
            self.publish();
        }
    }

    /// Returns what the other voters reveal about the disk of a controller. A dedicated one has no
    /// partitions to compare by.
    fn peers(&self) -> Peers {
        let node = self.config.node_id;
        let latency = || voter_latency(&self.controller.quorum().status().voters, node);
        Peers {
            follower_latency: self.controller.leads().then(latency).flatten(),
            is_lagging: false,
        }
    }

    /// Adds this broker's health to a heartbeat.
    pub(super) fn complete(&self, heartbeat: &mut Heartbeat) {
        self.probes.complete(heartbeat);
        heartbeat.wants_fence = self.wants_fence();
        heartbeat.cannot_persist = self.cannot_persist();
        let cause = if (0..self.config.data_dirs.len()).all(|it| self.health.is_full(it)) {
            Cause::FullDisk
        } else {
            Cause::PartlyFull
        };
        let full = || cause.of(self.config.node_id, "a data directory is full");
        let full = self.health.has_full_disk().then(full);
        heartbeat.faults.extend(self.fault().or(full));
        let is_broken = heartbeat.wants_fence || heartbeat.cannot_persist;
        // An earlier release ignores those fields, but lets a lease of a millisecond expire.
        let ends_lease = is_broken && !self.response.borrow().knows_faults;
        if ends_lease {
            heartbeat.session_timeout_ms = 1;
        }
        // No controller unfences a broker that claims to have no metadata.
        if ends_lease || self.controller.quorum().silence() >= self.session_timeout() {
            heartbeat.revision = 0;
        }
    }

    pub(super) fn on_response(&self, response: HeartbeatResponse) {
        let now = runtime::now();
        let interval = now.since(self.responded_at.replace(now));
        self.deaf_for
            .set(if self.controller.quorum().silence() < interval {
                Duration::ZERO
            } else {
                self.deaf_for.get() + interval.min(DEAF_STEP_MAX)
            });
        self.response.replace(response);
        self.publish();
    }

    fn is_deaf(&self) -> bool {
        let limit = self.session_timeout().max(DEAF_LIMIT_MIN);
        self.deaf_for.get().min(self.controller.quorum().silence()) >= limit
    }

    fn wants_fence(&self) -> bool {
        (self.health.hung_shard().is_some() && !is_on(Mutant::HungShardKeepsLease))
            || (self.is_deaf() && !is_on(Mutant::DeafBrokerKeepsLease))
            || (self.config.is_broker()
                && (self.overlooks_acls() || self.lacking_protection().is_some())
                && !is_on(Mutant::LeadsWithoutAuthorizer))
    }

    fn overlooks_acls(&self) -> bool {
        self.config.overlooks_acls(&self.controller.image())
    }

    fn lacking_protection(&self) -> Option<String> {
        self.config.check_expected(&self.controller.image()).err()
    }

    fn cannot_persist(&self) -> bool {
        self.disk(0) == DiskCondition::Hung && !is_on(Mutant::HungDiskKeepsLease)
    }

    fn disk(&self, directory: usize) -> DiskCondition {
        let journals = self.health.disk(directory);
        if directory == 0 {
            journals.max(self.metadata_log.borrow().condition())
        } else {
            journals
        }
    }

    /// Returns the most serious fault that the controller should know of.
    fn fault(&self) -> Option<NodeFault> {
        let node = self.config.node_id;
        if let Some(shard) = self.health.hung_shard() {
            return Some(Cause::HungShard.of(node, hung_shard_reason(shard)));
        }
        if self.is_deaf() {
            let reason = "it receives no metadata, because the controller cannot connect to its \
                          cluster.listen";
            return Some(Cause::NoMetadata.of(node, reason));
        }
        if self.overlooks_acls() {
            let reason = "the cluster has ACLs, but this node has no authorizer, so it serves no \
                          client: set authorizer.class.name, and restart it";
            return Some(Cause::NoAuthorizer.of(node, reason));
        }
        if let Some(lack) = self.lacking_protection() {
            return Some(Cause::Unprotected.of(node, format!("it serves no client: {lack}")));
        }
        let directories = self.config.data_dirs.iter().enumerate().rev();
        let conditions = directories.map(|(index, path)| (self.disk(index), path.display()));
        match conditions.max_by_key(|it| it.0)? {
            (DiskCondition::Healthy, _) => None,
            (DiskCondition::Slow, path) => {
                let reason = format!("the disk of {path} is much slower than those of other nodes");
                Some(Cause::SlowDisk.of(node, reason))
            }
            (DiskCondition::CannotRead, path) => {
                let reason = format!("the disk of {path} does not complete reads");
                Some(Cause::HungDisk.of(node, reason))
            }
            (DiskCondition::Hung, path) => {
                let reason = format!("the disk of {path} does not complete writes");
                Some(Cause::HungDisk.of(node, reason))
            }
        }
    }

    fn publish(&self) {
        let (node, quorum) = (self.config.node_id, self.controller.quorum());
        let response = self.response.borrow();
        self.health.set_contact(ControllerContact {
            staleness: quorum.staleness(),
            is_withdrawn: response.is_fenced && (self.wants_fence() || self.cannot_persist()),
        });
        // A controller waits for its own shards and its own disk in every decision. Two voters
        // cannot elect one of them without the other.
        let is_outlier = self.health.is_outlier(0) || self.metadata_log.borrow().is_outlier();
        let cannot_lead = self.health.hung_shard().is_some()
            || (is_outlier && self.controller.leader() == Some(node));
        quorum.abstain(cannot_lead && quorum.status().voters.len() > 2);

        let own = self.fault();
        self.log(own.as_ref());
        let has_controller = runtime::now().since(self.responded_at.get()) < self.session_timeout();
        let is_cut_off = !has_controller && quorum.silence() >= self.session_timeout();
        let cut_off = || Cause::NoController.of(node, "it has no contact with a controller");
        let own = own.or_else(|| is_cut_off.then(cut_off));
        let others = response.faults.iter();
        // Only the controller knows what the other nodes notice of this one.
        let is_news =
            |it: &NodeFault| it.node_id != node.0 || (own.is_none() && !it.peers.is_empty());
        let others = others.filter(|it| has_controller && is_news(it));
        self.health
            .set_faults(others.cloned().chain(own.clone()).collect());
    }

    fn log(&self, fault: Option<&NodeFault>) {
        if self.logged.borrow().as_ref() == fault {
            return;
        }
        if let Some(NodeFault { cause, reason, .. }) = fault {
            tracing::warn!(cause, reason, "this node has a fault");
        } else {
            tracing::info!("the fault of this node has ended");
        }
        self.logged.replace(fault.cloned());
    }
}

/// Returns the longest time since a voter other than the `leader` had the whole log on disk.
fn voter_latency(voters: &[Replica], leader: NodeId) -> Option<Duration> {
    let others = voters.iter().filter(|it| it.id.node() != leader);
    let ticks = others.map(|it| it.caught_up.unwrap_or(u64::MAX)).max()?;
    Some(TICK.saturating_mul(u32::try_from(ticks).unwrap_or(u32::MAX)))
}

#[cfg(test)]
mod tests {
    use types::VoterId;

    use super::*;

    fn latency(caught_up: &[Option<u64>]) -> Option<Duration> {
        let voter = |(&caught_up, node)| Replica {
            id: VoterId::new(NodeId(node), [1; 16]),
            log_end: None,
            last_contact: Some(0),
            caught_up,
        };
        let voters: Vec<Replica> = caught_up.iter().zip(1..).map(voter).collect();
        voter_latency(&voters, NodeId(1))
    }

    #[test]
    fn a_controller_compares_its_disk_with_the_slowest_other_voter() {
        assert_eq!(latency(&[Some(40), Some(1), Some(3)]), Some(TICK * 3));
        assert!(latency(&[Some(0), Some(1), None]) > Some(Duration::from_hours(1)));
        assert_eq!(latency(&[Some(0)]), None);
    }
}
