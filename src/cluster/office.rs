//! What only the leading controller does: it hears which brokers run, has others take over from those that
//! do not, keeps leaders where they should be, gives committed offsets their replicas, and lets nodes into the quorum.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use controller::request::{
    BrokerStep, ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource, Election, Mode,
};
use controller::{
    Brokers, Heartbeat, HeartbeatReply, Image, LogEnd, LogEnds, Reply, Request,
    raise_replication_factor,
};
use quorum::{Change, Status};
use runtime::{Queue, TaskGroup};
use types::{Monotonic, NodeId, TopicPartition, VoterId};
use wire::cluster::calls::NotDone;

use super::dialer::Dialer;
use super::warnings::Warnings;
use crate::causes::with_causes;
use crate::config::{NodeConfig, OFFSETS_TOPIC};
use crate::drivers::ControlError;
use crate::drivers::controller::ControllerDriver;

/// How often the controller looks whether there is something to do that no event tells.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// A controller that wakes so late has stood still: heartbeats wait for it.
const STALL: Duration = Duration::from_millis(100);

/// How long those that wait take to be heard.
const HEARING: Duration = Duration::from_millis(50);

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// A member that had all of the leader's log within so many ticks may vote.
const CAUGHT_UP_TICKS: u64 = 40;

/// The controller's duties on this node, carried out while it leads the quorum.
pub struct Office {
    controller: Rc<ControllerDriver>,
    dialer: Rc<Dialer>,
    lease: Duration,
    /// `None` while another node leads.
    brokers: RefCell<Option<Brokers>>,
    /// How many connections each node has over which it asks.
    connections: RefCell<BTreeMap<NodeId, usize>>,
    /// How often leaders are moved to the preferred replicas, if they are.
    balance_interval: Option<Duration>,
    balanced_at: Cell<Monotonic>,
    /// What the configuration of this node says of `min.insync.replicas`, if it does.
    min_in_sync: Option<String>,
    /// Whether the cluster has a value of it.
    has_min_in_sync: Cell<bool>,
    /// How many replicas the offsets topic should have.
    offsets_factor: usize,
    /// How far logs reach whose partitions have no leader.
    log_ends: RefCell<LogEnds>,
    /// What was said of the clocks of others.
    pub(super) clocks: Warnings,
    tasks: TaskGroup,
}

impl Office {
    pub fn new(
        controller: Rc<ControllerDriver>,
        dialer: Rc<Dialer>,
        config: &NodeConfig,
    ) -> Rc<Self> {
        Rc::new(Self {
            controller,
            dialer,
            lease: config.session_timeout,
            brokers: RefCell::new(None),
            connections: RefCell::default(),
            balance_interval: config
                .balances_leaders
                .then_some(config.leader_balance_interval),
            balanced_at: Cell::new(runtime::now()),
            min_in_sync: config.given(MIN_IN_SYNC).map(str::to_owned),
            has_min_in_sync: Cell::new(false),
            offsets_factor: config.offsets_replication_factor,
            log_ends: RefCell::default(),
            clocks: Warnings::new("the clock of another node is wrong, or this one's is"),
            tasks: TaskGroup::new(),
        })
    }

    pub fn controller(&self) -> &Rc<ControllerDriver> {
        &self.controller
    }

    /// Does its duties whenever this node leads, for ever.
    pub async fn run(self: Rc<Self>) {
        loop {
            self.controller.wait_to_lead().await;
            let brokers = Brokers::new(self.lease, &self.controller.image(), runtime::now());
            *self.brokers.borrow_mut() = Some(brokers);
            *self.log_ends.borrow_mut() = LogEnds::default();
            self.balanced_at.set(runtime::now());
            self.look_for_ended();
            self.has_min_in_sync.set(self.min_in_sync.is_none());
            while self.controller.leads() {
                self.look().await;
            }
            *self.brokers.borrow_mut() = None;
        }
    }

    /// Makes the configured `min.insync.replicas` that of the cluster, unless it has one: leaders and the controller
    /// have to count with the same.
    async fn commit_min_in_sync(&self) {
        let Some(configured) = &self.min_in_sync else {
            return;
        };
        if self.has_min_in_sync.get() {
            return;
        }
        let committed = {
            let image = self.controller.image();
            image.all_brokers_configs().get(MIN_IN_SYNC).cloned()
        };
        if let Some(committed) = committed {
            if committed != *configured {
                tracing::warn!(
                    committed,
                    configured,
                    "min.insync.replicas of the configuration file has no effect, because it was set for all brokers"
                );
            }
            self.has_min_in_sync.set(true);
            return;
        }
        let set = ConfigOperation::Set(configured.clone());
        let alteration = ConfigAlteration {
            resource: ConfigResource::AllBrokers,
            change: ConfigChanges::Edit(vec![(MIN_IN_SYNC.to_owned(), set)]),
        };
        let alter = Request::AlterConfigs {
            resources: vec![alteration],
            mode: Mode::Commit,
        };
        self.do_duty(&alter).await;
    }

    /// Adds the replicas that the offsets topic lacks because the cluster was smaller when it was created.
    async fn replicate_offsets(&self) {
        let request = {
            let image = self.controller.image();
            let topic = image.topic_named(OFFSETS_TOPIC);
            topic.and_then(|it| raise_replication_factor(&image, it, self.offsets_factor))
        };
        if let Some(request) = request
            && let Some(Reply::AlterPartitionReassignments(results)) = self.do_duty(&request).await
            && results.iter().any(Result::is_ok)
        {
            let replicas = self.offsets_factor;
            tracing::info!(
                topic = OFFSETS_TOPIC,
                replicas,
                "the cluster has grown: adding replicas"
            );
        }
    }

    async fn look(&self) {
        let now = runtime::now();
        let deadline = self.deadline();
        let next = now.after(LOOK_INTERVAL);
        let next = deadline
            .map_or(next, |deadline| deadline.min(next))
            .max(now);
        runtime::sleep_until(next).await;
        if runtime::now() >= next.after(STALL) {
            runtime::sleep(HEARING).await;
        }
        let silent = {
            let image = self.controller.image();
            let mut brokers = self.brokers.borrow_mut();
            let brokers = brokers.as_mut();
            brokers.map_or_else(Vec::new, |it| it.silent(&image, runtime::now()))
        };
        for request in silent {
            self.do_duty(&request).await;
        }
        self.admit_voters();
        self.commit_min_in_sync().await;
        self.replicate_offsets().await;
        let unbalanced = runtime::now().since(self.balanced_at.get());
        if self.balance_interval.is_some_and(|it| unbalanced >= it) {
            self.balanced_at.set(runtime::now());
            while let Some(Reply::BalanceLeaders { more: true }) =
                self.do_duty(&Request::BalanceLeaders).await
            {}
        }
    }

    fn deadline(&self) -> Option<Monotonic> {
        let image = self.controller.image();
        self.brokers.borrow().as_ref()?.deadline(&image)
    }

    /// Carries out what nobody has asked for; the next look tries again.
    async fn do_duty(&self, request: &Request) -> Option<Reply> {
        match self.controller.carry_out(request).await {
            Ok(reply) => {
                if let Request::ChangeBroker {
                    node,
                    step: BrokerStep::Fence,
                    ..
                } = request
                {
                    tracing::warn!(%node, "a broker was silent: others have taken over its partitions");
                }
                Some(reply)
            }
            // The broker has registered again, or another node leads.
            Err(ControlError::Refused(_) | ControlError::Stopping) => None,
            Err(error) => {
                let reason = with_causes(&error);
                tracing::debug!(reason, "the controller could not do its duty");
                None
            }
        }
    }

    /// Takes a heartbeat and answers it.
    pub(super) async fn hear(&self, heartbeat: &Heartbeat) -> Result<HeartbeatReply, NotDone> {
        let heard = {
            let image = self.controller.image();
            let mut brokers = self.brokers.borrow_mut();
            let brokers = brokers.as_mut().ok_or(NotDone::NotController)?;
            brokers.hear(&image, runtime::now(), heartbeat)
        };
        let request = heard.map_err(|error| NotDone::Refused(error.to_string()))?;
        if let Some(request) = request {
            let done = self.controller.carry_out(&request).await;
            done.map_err(|_| NotDone::NotController)?;
        }
        let image = self.controller.image();
        let brokers = self.brokers.borrow();
        let brokers = brokers.as_ref().ok_or(NotDone::NotController)?;
        Ok(brokers.answer(&image, heartbeat))
    }

    /// Takes the ends of logs whose partitions have no leader. One is elected at once where the topic accepts to
    /// lose records.
    pub(super) async fn hear_log_ends(
        &self,
        ends: impl Iterator<Item = (TopicPartition, LogEnd)>,
    ) -> Result<(), NotDone> {
        if !self.controller.leads() {
            return Err(NotDone::NotController);
        }
        let known = {
            let image = self.controller.image();
            let mut known = self.log_ends.borrow_mut();
            known.retain_leaderless(&image);
            for (partition, end) in ends {
                known.tell(&image, partition, end);
            }
            known.clone()
        };
        let recovered = self.do_duty(&Request::RecoverPartitions(known)).await;
        if let Some(Reply::RecoverPartitions(count @ 1..)) = recovered {
            tracing::warn!(
                partitions = count,
                "elected the replicas with the longest logs after a power failure: records with \
                 durability=os may be lost"
            );
        }
        Ok(())
    }

    /// Carries out a request that came to this controller.
    pub(super) async fn carry_out(&self, request: Request) -> Result<Reply, ControlError> {
        let Request::ElectLeaders {
            election: Election::Unclean(_),
            partitions,
        } = request
        else {
            return self.controller.carry_out(&request).await;
        };
        let request = Request::ElectLeaders {
            election: Election::Unclean(self.log_ends.borrow().clone()),
            partitions,
        };
        let reply = self.controller.carry_out(&request).await?;
        if let Reply::ElectLeaders(results) = &reply {
            for (partition, _) in results.iter().filter(|(_, result)| result.is_ok()) {
                let (topic, partition) = (&partition.topic, partition.index);
                tracing::warn!(%topic, partition, "elected a replica that may lack committed records, as ordered");
            }
        }
        Ok(reply)
    }

    pub(super) fn connected(&self, node: NodeId) {
        *self.connections.borrow_mut().entry(node).or_default() += 1;
    }

    /// A connection of a node has ended: perhaps its process has, and nobody needs to wait for its silence.
    pub(super) async fn disconnected(&self, node: NodeId) {
        {
            let mut connections = self.connections.borrow_mut();
            let count = connections.entry(node).or_default();
            *count = count.saturating_sub(1);
            if *count > 0 {
                return;
            }
        }
        self.fence_if_ended(node).await;
    }

    /// A controller that has just begun to lead looks which brokers ended with the one before it.
    fn look_for_ended(self: &Rc<Self>) {
        let own = self.dialer.identity().node;
        let nodes: Vec<NodeId> = {
            let image = self.controller.image();
            let others = image.brokers().filter(|&(node, broker)| {
                let is_connected = self
                    .connections
                    .borrow()
                    .get(&node)
                    .is_some_and(|&it| it > 0);
                node != own && !broker.is_fenced && !is_connected
            });
            others.map(|(node, _)| node).collect()
        };
        for node in nodes {
            let office = Rc::clone(self);
            self.tasks.spawn(Queue::Latency, async move {
                office.fence_if_ended(node).await;
            });
        }
    }

    async fn fence_if_ended(&self, node: NodeId) {
        let epoch = {
            let image = self.controller.image();
            let broker = image.broker(node).filter(|broker| !broker.is_fenced);
            broker.map(|broker| broker.epoch)
        };
        let Some(epoch) = epoch.filter(|_| self.controller.leads()) else {
            return;
        };
        if self.dialer.has_ended(node).await {
            let step = BrokerStep::Fence;
            self.do_duty(&Request::ChangeBroker { node, epoch, step })
                .await;
        }
    }

    /// Lets a node follow the quorum, if this one leads it; returns whether it does already.
    pub(super) fn take_in(&self, member: VoterId) -> bool {
        let status = self.controller.status();
        let mut members = status.voters.iter().chain(&status.observers);
        if members.any(|it| it.id == member) {
            return true;
        }
        if self.controller.leads() {
            // Of a lost directory of the same node nothing is heard any more.
            let former = status
                .observers
                .iter()
                .filter(|it| it.id.node() == member.node());
            let mut changes: Vec<Change> = former.map(|it| Change::Remove(it.id)).collect();
            changes.push(Change::AddLearner(member));
            self.change(&changes);
        }
        false
    }

    /// Lets the nodes vote that are to, once all of them have the log.
    fn admit_voters(&self) {
        let listed = self.dialer.settings().voter_ids();
        let voters = wanted_voters(&self.controller.image(), &listed);
        let changes = next_voters(&self.controller.status(), &voters);
        if !changes.is_empty() {
            self.change(&changes);
        }
    }

    fn change(&self, changes: &[Change]) {
        if let Err(error) = self.controller.change_members(changes) {
            tracing::debug!(%error, "the members of the controller quorum cannot be changed now");
        }
    }
}

/// Returns the nodes that are to vote: those that the configuration lists, but for what was decided of single ones.
pub fn wanted_voters(image: &Image, listed: &[NodeId]) -> Vec<NodeId> {
    let others = image.brokers().map(|(node, _)| node);
    let others = others.filter(|node| !listed.contains(node) && image.vote(*node) == Some(true));
    let listed = listed.iter().copied();
    let listed = listed.filter(|&node| image.vote(node) != Some(false));
    listed.chain(others).collect()
}

/// Returns the change after which the wanted nodes vote and no others, once it can be made: one voter and two that
/// wait become three in one step, and a node with a new disk takes the place of its former self.
fn next_voters(status: &Status, wanted: &[NodeId]) -> Vec<Change> {
    let is_ready = |it: &&quorum::Replica| it.caught_up.is_some_and(|ago| ago <= CAUGHT_UP_TICKS);
    let waiting = |node: NodeId| {
        let mut waiting = status.observers.iter().filter(is_ready);
        waiting.rfind(|it| it.id.node() == node).map(|it| it.id)
    };
    let mut changes = Vec::new();
    for former in status.voters.iter().map(|it| it.id) {
        if let Some(successor) = waiting(former.node()) {
            changes.extend([Change::Remove(former), Change::AddVoter(successor)]);
        }
    }
    // Such a node does not start before it votes, so this waits for no other change.
    if !changes.is_empty() {
        return changes;
    }
    let votes = |node: NodeId| status.voters.iter().any(|it| it.id.node() == node);
    for &node in wanted.iter().filter(|&&node| !votes(node)) {
        let Some(member) = waiting(node) else {
            return Vec::new();
        };
        changes.push(Change::AddVoter(member));
    }
    let others = status.voters.iter().map(|it| it.id);
    let others = others.filter(|id| !wanted.contains(&id.node()));
    changes.extend(others.map(Change::Remove));
    changes
}

#[cfg(test)]
mod tests {
    use quorum::Replica;

    use super::*;

    fn member(node: i32, directory: u8) -> VoterId {
        VoterId::new(NodeId(node), [directory; 16])
    }

    fn replica(id: VoterId, caught_up: Option<u64>) -> Replica {
        Replica {
            id,
            log_end: Some(1),
            heard: Some(0),
            caught_up,
        }
    }

    fn status(voters: &[VoterId], observers: &[(VoterId, Option<u64>)]) -> Status {
        Status {
            leader: voters.first().copied(),
            term: 1,
            high_watermark: 1,
            voters: voters.iter().map(|&id| replica(id, Some(0))).collect(),
            observers: observers
                .iter()
                .map(|&(id, ago)| replica(id, ago))
                .collect(),
        }
    }

    #[test]
    fn one_voter_becomes_three_at_once_when_both_others_have_the_log() {
        let (one, two, three) = (member(1, 1), member(2, 2), member(3, 3));
        let listed = [1, 2, 3].map(NodeId);
        for others in [
            vec![(two, Some(0))],
            vec![(two, Some(0)), (three, None)],
            vec![(two, Some(0)), (three, Some(CAUGHT_UP_TICKS + 1))],
        ] {
            assert_eq!(next_voters(&status(&[one], &others), &listed), []);
        }
        let all = status(&[one], &[(two, Some(0)), (three, Some(3))]);
        let both = [Change::AddVoter(two), Change::AddVoter(three)];
        assert_eq!(next_voters(&all, &listed), both);
        assert_eq!(next_voters(&status(&[one, two, three], &[]), &listed), []);
    }

    #[test]
    fn a_node_with_a_new_disk_takes_the_place_of_its_former_self() {
        let (one, two, three) = (member(1, 1), member(2, 2), member(3, 3));
        let again = member(3, 4);
        let listed = [1, 2, 3].map(NodeId);
        let present = status(
            &[one, two, three],
            &[(again, Some(0)), (member(9, 9), Some(0))],
        );
        let want = [Change::Remove(three), Change::AddVoter(again)];
        assert_eq!(next_voters(&present, &listed), want);
        // Also while another change waits for a node that does not run.
        for listed in [[1, 3, 4], [1, 2, 4]] {
            assert_eq!(next_voters(&present, &listed.map(NodeId)), want);
        }
    }

    #[test]
    fn a_node_that_is_no_longer_listed_leaves_when_its_successor_has_the_log() {
        let [one, two, three, four] = [1, 2, 3, 4].map(|node| member(node, 1));
        let voters = [one, two, three];
        let listed = [1, 2, 4].map(NodeId);
        assert_eq!(next_voters(&status(&voters, &[]), &listed), []);
        let want = [Change::AddVoter(four), Change::Remove(three)];
        let present = status(&voters, &[(four, Some(0))]);
        assert_eq!(next_voters(&present, &listed), want);
        let want = [Change::Remove(three)];
        assert_eq!(
            next_voters(&status(&voters, &[]), &[1, 2].map(NodeId)),
            want
        );
    }
}
