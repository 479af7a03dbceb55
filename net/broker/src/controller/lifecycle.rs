//! The broker's lifecycle: registration, heartbeats and controlled shutdown.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use controller::request::{ProducerIdBlock, Resignation};
use controller::{Reply, Request};
use replica::LeadershipCheck;
use runtime::{Either, Queue, Semaphore, TaskGroup, Watch, race};
use types::{
    BrokerEpoch, LeaderEpoch, Monotonic, NodeId, Offset, ProducerId, TimestampMs, TopicPartition,
};
use wire::cluster::calls::{
    AdvanceTiers, AllocateProducerIds, AlterPartitions, FileDefault, Forward, ForwardToLeader,
    Heartbeat, HeartbeatResponse, LogEnd, NodeCall as _, Proposal, QueryLeader, ReadTimestamps,
    RecordOffset, RegisterBroker, ReportLogEnds, Resign, ResignedPartition, TakeOffline,
    TierCommit,
};

use super::driver::{CONTROLLER_WAIT, ControllerDriver};
use super::error::ControlError;
use super::forwarder::Forwarder;
use super::handover::handover_timeout;
use super::health::BrokerHealth;
use super::rpc_handlers::clock_skew;
use super::rpc_service::{NodeService, RpcHandler};
use crate::api::partition_id;
use crate::causes::with_causes;
use crate::partition::PartitionOffset;
use crate::rpc::{CallError, PeerWarnings, RpcClient};

/// The timeout of one RPC. If the controller has failed, a new one is elected within this time.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The interval between heartbeats. It is a fifth of the minimum `broker.session.timeout.ms`,
/// because a new controller applies its own setting until it receives this broker's.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// The number of rejections after which registration fails. The first ones may be caused by stale
/// local metadata.
const REJECTIONS_MAX: u32 = 20;
const REJECTION_BACKOFF: Duration = Duration::from_millis(250);

/// The time for which client requests still wait for the controller after a controlled shutdown.
const STOPPING_WAIT: Duration = Duration::from_secs(1);

/// The progress of a controlled shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Running,
    Leaving,
    Left,
}

/// Manages this broker's registration and sends its requests to the controller. Runs on shard 0.
pub(crate) struct BrokerLifecycle {
    calls: Rc<RpcClient>,
    /// Carries clients' requests to leaders, so that a burst of them cannot delay heartbeats.
    leader_calls: RpcClient,
    /// Carries ISR proposals, which may be too large for a link that still passes heartbeats.
    proposal_calls: RpcClient,
    service: Rc<NodeService>,
    controller: Rc<ControllerDriver>,
    epoch: Cell<Option<BrokerEpoch>>,
    /// The defaults with which the broker has registered.
    defaults: RefCell<Vec<FileDefault>>,
    health: BrokerHealth,
    /// The node that was last known to be the controller.
    last_controller: Cell<Option<NodeId>>,
    /// Allows one call of [`Self::catch_up`] at a time, because heartbeats use the same connection.
    catching_up: Semaphore,
    /// The number of the last such call that has begun.
    catch_up_begun: Cell<u64>,
    /// The number of the last one that has ended, and the revision that it has returned.
    catch_up_ended: Cell<(u64, Option<u64>)>,
    forwarder: Forwarder,
    /// Passes client requests to the controller one at a time, so that a burst cannot delay a
    /// leader election.
    client_lock: Semaphore,
    stage: Watch<Stage>,
}

impl BrokerLifecycle {
    pub(crate) fn new(
        calls: Rc<RpcClient>,
        service: Rc<NodeService>,
        controller: Rc<ControllerDriver>,
        health: BrokerHealth,
    ) -> Self {
        let own_calls = RpcClient::new(Rc::clone(calls.dialer()));
        Self {
            forwarder: Forwarder::new(own_calls, Rc::clone(&service), Rc::clone(&controller)),
            leader_calls: RpcClient::new(Rc::clone(calls.dialer())),
            proposal_calls: RpcClient::new(Rc::clone(calls.dialer())),
            client_lock: Semaphore::new(1),
            stage: Watch::new(Stage::Running),
            calls,
            service,
            controller,
            epoch: Cell::new(None),
            defaults: RefCell::default(),
            health,
            last_controller: Cell::new(None),
            catching_up: Semaphore::new(1),
            catch_up_begun: Cell::new(0),
            catch_up_ended: Cell::new((0, None)),
        }
    }

    fn node(&self) -> NodeId {
        self.calls.dialer().identity().node
    }

    /// Sends a request to the controller. The call is abandoned when another node takes over,
    /// because the new controller starts this broker's lease immediately.
    async fn call_controller<C: RpcHandler + Clone>(
        &self,
        call: &C,
    ) -> Result<C::Response, CallError> {
        let leader = self.controller.leader().ok_or(CallError::NotController)?;
        self.call_leader(leader, call).await
    }

    async fn call_leader<C: RpcHandler + Clone>(
        &self,
        leader: NodeId,
        call: &C,
    ) -> Result<C::Response, CallError> {
        let is_proposal = C::KIND == AlterPartitions::KIND;
        let calls = if is_proposal {
            &self.proposal_calls
        } else {
            &self.calls
        };
        // A request to this node's own controller would wait forever if its disk hangs.
        let response = Box::pin(async {
            if leader == self.node() {
                Ok(call.clone().serve(&self.service, leader).await?)
            } else {
                // A distant controller needs three round trips to connect, and as many to register.
                let timeout = RPC_TIMEOUT.max(self.health.session_timeout() / 2);
                let connected = runtime::timeout(timeout, calls.caller(leader)).await;
                connected.unwrap_or(Err(CallError::TimedOut))?;
                calls.call(leader, call, timeout).await
            }
        });
        match race(response, self.controller.replaced(leader)).await {
            Either::Left(response) => response,
            Either::Right(()) => {
                calls.disconnect(leader);
                Err(CallError::Lost)
            }
        }
    }

    /// Retries a request until a controller responds or `timeout` expires.
    async fn call_with_retries<C: RpcHandler + Clone>(
        &self,
        call: &C,
        timeout: Duration,
    ) -> Result<C::Response, CallError> {
        let deadline = runtime::now().after(timeout);
        loop {
            match self.call_controller(call).await {
                Err(
                    CallError::NotController
                    | CallError::Unreachable(_)
                    | CallError::Lost
                    | CallError::TimedOut,
                ) if runtime::now() < deadline => {
                    runtime::sleep(RETRY_BACKOFF).await;
                }
                response => return response,
            }
        }
    }

    /// Registers the broker, and waits until every shard has applied the registration.
    ///
    /// Fails with [`CallError::Refused`] if another process has this node ID or this release is too
    /// old.
    pub(crate) async fn register(&self, mut message: RegisterBroker) -> Result<(), CallError> {
        self.defaults.replace(message.defaults.clone());
        let mut rejections = 0;
        loop {
            let current = {
                let image = self.controller.image();
                image.broker(self.node()).map(|broker| broker.epoch.0)
            };
            message.replaces = current.unwrap_or(-1);
            match self.call_controller(&message).await {
                Ok(registered) => {
                    let revision = u64::try_from(registered.revision).unwrap_or(0);
                    self.controller.wait_for_revision(revision).await;
                    self.epoch.set(Some(BrokerEpoch(registered.broker_epoch)));
                    self.service.vouch_for(BrokerEpoch(registered.broker_epoch));
                    return Ok(());
                }
                Err(CallError::Refused { reason }) => {
                    rejections += 1;
                    if rejections == REJECTIONS_MAX {
                        return Err(CallError::Refused { reason });
                    }
                    runtime::sleep(REJECTION_BACKOFF).await;
                }
                Err(_) => runtime::sleep(RETRY_BACKOFF).await,
            }
        }
    }

    /// Sends a heartbeat. A voter that gets no Raft messages forgets its leader, but still tries
    /// it, so that the controller learns the reason.
    async fn heartbeat(&self, wants_shutdown: bool) -> Result<HeartbeatResponse, CallError> {
        let last = self.last_controller.get();
        let leader = self.controller.leader().or(last);
        self.last_controller.set(leader);
        let (revision, lease) = (
            self.controller.applied_revision(),
            self.health.session_timeout(),
        );
        let mut heartbeat = Heartbeat {
            broker_epoch: self.epoch.get().map_or(-1, |epoch| epoch.0),
            revision: i64::try_from(revision).unwrap_or(i64::MAX),
            wants_shutdown,
            clock: runtime::wall_clock().0,
            session_timeout_ms: i32::try_from(lease.as_millis()).unwrap_or(i32::MAX),
            defaults: self.unreported_defaults(),
            ..Heartbeat::default()
        };
        self.health.complete(&mut heartbeat);
        let leader = leader.ok_or(CallError::NotController)?;
        let response = self.call_leader(leader, &heartbeat).await?;
        self.health.on_response(response.clone());
        Ok(response)
    }

    /// Returns the registration's defaults unless the metadata has them. A controller of release
    /// 0.8.0 ignores them.
    fn unreported_defaults(&self) -> Vec<FileDefault> {
        if self.controller.image().has_reported(self.node()) {
            return Vec::new();
        }
        self.defaults.borrow().clone()
    }

    /// Sends heartbeats until [`Self::controlled_shutdown`] takes over. Registers again if the
    /// controller no longer knows the broker.
    pub(crate) async fn keep_alive(&self, registration: RegisterBroker) {
        let leaving = self.stage.wait_until(|&stage| stage != Stage::Running);
        let heartbeats = Box::pin(self.send_heartbeats(registration));
        race(leaving, race(heartbeats, self.health.run())).await;
    }

    async fn send_heartbeats(&self, registration: RegisterBroker) {
        let mut was_fenced = false;
        let clocks = PeerWarnings::new("clock skew between this node and the controller");
        loop {
            match self.heartbeat(false).await {
                Ok(response) => {
                    if let (Some(difference), Some(leader)) =
                        (clock_skew(response.clock), self.controller.leader())
                    {
                        clocks.warn(&leader, difference);
                    }
                    if response.is_fenced != was_fenced {
                        if response.is_fenced {
                            tracing::warn!(
                                "this broker was fenced because it was silent or has a fault: other brokers have taken over"
                            );
                        } else {
                            tracing::info!("this broker is no longer fenced");
                        }
                        was_fenced = response.is_fenced;
                    }
                    // A fenced broker usually catches up quickly, so retry sooner.
                    let next = if response.is_fenced {
                        HEARTBEAT_INTERVAL / 2
                    } else {
                        HEARTBEAT_INTERVAL
                    };
                    runtime::sleep(next).await;
                }
                Err(CallError::Refused { reason }) => {
                    tracing::warn!(reason, "heartbeat rejected: registering the broker again");
                    if let Err(error) = self.register(registration.clone()).await {
                        let reason = with_causes(&error);
                        tracing::error!(
                            reason,
                            "this broker has left the cluster: it cannot register again"
                        );
                        return;
                    }
                }
                Err(_) => runtime::sleep(RETRY_BACKOFF).await,
            }
        }
    }

    /// Asks the controller to move leadership away from this broker. Returns when that is done or
    /// has timed out.
    pub(crate) async fn controlled_shutdown(&self) {
        self.stage.set(Stage::Leaving);
        let has_response = Cell::new(false);
        let leaving = async {
            loop {
                match self.heartbeat(true).await {
                    Ok(response) if response.should_shut_down => return,
                    Err(CallError::Refused { .. }) => return,
                    Ok(_) => has_response.set(true),
                    Err(_) => {}
                }
                runtime::sleep(RETRY_BACKOFF / 4).await;
            }
        };
        // This node's own controller responds only after every shard has applied the handover.
        let has_controller = || has_response.take() || self.controller.leads();
        let partitions = self.controller.image().partition_count();
        let timeout = handover_timeout(partitions, has_controller);
        if let Either::Right(()) = race(leaving, timeout).await {
            tracing::warn!("controlled shutdown timed out before other brokers took over");
        }
        self.stage.set(Stage::Left);
    }

    /// Proposes ISR changes. The outcome arrives as committed metadata.
    pub(crate) async fn propose(&self, proposals: Vec<Proposal>) {
        let Some(BrokerEpoch(broker_epoch)) = self.epoch.get() else {
            return;
        };
        let call = AlterPartitions {
            broker_epoch,
            proposals,
        };
        if let Err(error) = self.call_controller(&call).await {
            let reason = with_causes(&error);
            tracing::debug!(reason, "in-sync replicas could not be proposed");
        }
    }

    /// Reports the logs of a failed data directory to the controller.
    pub(crate) async fn take_offline(&self, logs: Vec<i64>) {
        let Some(BrokerEpoch(broker_epoch)) = self.epoch.get() else {
            return;
        };
        let call = TakeOffline { broker_epoch, logs };
        if let Err(error) = self.call_with_retries(&call, CONTROLLER_WAIT).await {
            let reason = with_causes(&error);
            tracing::warn!(
                reason,
                "could not report a failed data directory to the controller"
            );
        }
    }

    /// Resigns leadership of partitions, or eligibility to lead them, because of a fault. Returns a
    /// revision of the metadata that has the outcome, unless the request has failed.
    pub(crate) async fn resign(
        &self,
        partitions: Vec<(TopicPartition, Resignation)>,
    ) -> Option<u64> {
        let resigned = |(id, resignation): (TopicPartition, _)| ResignedPartition {
            topic_id: id.topic,
            partition: id.partition.get(),
            successor: match resignation {
                Resignation::Leadership {
                    successor: Some(node),
                } => node.0,
                _ => -1,
            },
            is_follower: resignation == Resignation::Eligibility,
            preferred: match resignation {
                Resignation::Handover { preferred } => preferred.0,
                Resignation::Leadership { .. } | Resignation::Eligibility => -1,
            },
        };
        let call = Resign {
            broker_epoch: self.epoch.get().map_or(-1, |epoch| epoch.0),
            partitions: partitions.into_iter().map(resigned).collect(),
        };
        let applied = self.call_controller(&call).await.inspect_err(|error| {
            let reason = with_causes(error);
            tracing::debug!(reason, "could not report a resignation to the controller");
        });
        u64::try_from(applied.ok()?.revision).ok()
    }

    /// Sends commits to the controller once, and waits until this node has applied the outcome.
    pub(super) async fn advance_tiers(
        &self,
        commits: Vec<(TopicPartition, tier::Commit)>,
        deadline: Monotonic,
    ) -> Result<(), ControlError> {
        let commit = |(id, commit): (TopicPartition, tier::Commit)| TierCommit {
            topic_id: id.topic,
            partition: id.partition.get(),
            commit: commit.to_bytes().into(),
        };
        let call = AdvanceTiers {
            broker_epoch: self.epoch.get().map_or(-1, |epoch| epoch.0),
            commits: commits.into_iter().map(commit).collect(),
        };
        let applied = self.with_deadline(deadline, Box::pin(self.call_controller(&call)));
        let applied = applied.await?.map_err(|error| {
            let reason = with_causes(&error);
            tracing::debug!(reason, "could not commit tiered records");
            ControlError::Unavailable
        })?;
        let revision = u64::try_from(applied.revision).unwrap_or(0);
        let applied = self.controller.wait_for_revision(revision);
        self.with_deadline(deadline, applied).await.map(drop)
    }

    /// Asks the controller for its revision, and waits until this node has applied it. Tasks that
    /// wait for their turn share the next call.
    pub(super) async fn catch_up(&self, deadline: Monotonic) -> Result<(), ControlError> {
        // A call that has already begun may have missed a change.
        let outdated = self.catch_up_begun.get();
        let turn = self
            .with_deadline(deadline, self.catching_up.acquire(1))
            .await?;
        // Others depend on the call, so this task's deadline does not cancel it.
        if self.catch_up_ended.get().0 <= outdated {
            let number = self.catch_up_begun.get() + 1;
            self.catch_up_begun.set(number);
            let revision = Box::pin(self.latest_revision()).await;
            self.catch_up_ended.set((number, revision));
        }
        let revision = self.catch_up_ended.get().1;
        drop(turn);
        let applied =
            (self.controller).wait_for_revision(revision.ok_or(ControlError::Unavailable)?);
        self.with_deadline(deadline, applied).await
    }

    async fn latest_revision(&self) -> Option<u64> {
        // Every release responds to an empty report with its revision.
        let call = ReportLogEnds {
            broker_epoch: self.epoch.get().map_or(-1, |epoch| epoch.0),
            logs: Vec::new(),
        };
        u64::try_from(self.call_controller(&call).await.ok()?.revision).ok()
    }

    /// Reports the log ends of leaderless partitions to the controller.
    pub(crate) async fn report_log_ends(&self, logs: Vec<LogEnd>) {
        let call = ReportLogEnds {
            broker_epoch: self.epoch.get().map_or(-1, |epoch| epoch.0),
            logs,
        };
        if let Err(error) = self.call_controller(&call).await {
            let reason = with_causes(&error);
            tracing::debug!(
                reason,
                "could not report leaderless partitions to the controller"
            );
        }
    }

    /// Forwards a client request to the controller, and returns the response body once this node
    /// has applied the resulting metadata. Returns `None` if no controller responds before the
    /// deadline.
    pub(crate) async fn forward(&self, request: Forward, deadline: Monotonic) -> Option<Bytes> {
        let forwarding = Box::pin(self.forwarder.forward(request, deadline));
        let forwarded = self.with_deadline(deadline, forwarding).await.ok()??;
        let revision = u64::try_from(forwarded.revision).unwrap_or(0);
        // The response is valid even if the metadata does not arrive in time.
        let applied = self.controller.wait_for_revision(revision);
        let _late = self.with_deadline(deadline, applied).await;
        Some(forwarded.body)
    }

    /// Forwards a client request to the new leader of its partitions.
    pub(crate) async fn forward_to_leader(
        &self,
        node: NodeId,
        request: Forward,
    ) -> Result<Bytes, CallError> {
        let call = ForwardToLeader { request };
        let response = self.leader_calls.call(node, &call, RPC_TIMEOUT).await;
        response.map(|response| response.body)
    }

    /// Confirms that this node still leads a partition by querying the other replicas. Returns
    /// `false` if another node may be the leader.
    pub(crate) async fn confirm_leadership(
        self: &Rc<Self>,
        partition: TopicPartition,
        leadership_check: &LeadershipCheck,
    ) -> bool {
        let confirmed_by = Rc::new(RefCell::new(BTreeSet::new()));
        let completed = Rc::new(Watch::new(0));
        let queries = TaskGroup::new();
        for &node in &leadership_check.nodes {
            let (broker, confirmed_by) = (Rc::clone(self), Rc::clone(&confirmed_by));
            let (completed, epoch) = (Rc::clone(&completed), leadership_check.leader_epoch);
            queries.spawn(Queue::Latency, async move {
                if broker.confirms_epoch(node, partition, epoch).await {
                    confirmed_by.borrow_mut().insert(node);
                }
                completed.update(|count| *count += 1);
            });
        }
        loop {
            let more = completed.changed();
            if leadership_check.is_confirmed(&confirmed_by.borrow()) {
                return true;
            }
            if completed.get() == leadership_check.nodes.len() {
                return false;
            }
            more.await;
        }
    }

    async fn confirms_epoch(
        &self,
        node: NodeId,
        partition: TopicPartition,
        epoch: LeaderEpoch,
    ) -> bool {
        let call = QueryLeader {
            topic_id: partition.topic,
            partition: partition.partition.get(),
        };
        match self.calls.call(node, &call, RPC_TIMEOUT).await {
            Ok(known) => known.leader_epoch <= epoch.get(),
            // Earlier releases do not support this call.
            Err(CallError::Refused { .. }) => true,
            Err(_) => false,
        }
    }

    /// Reads from another node the timestamp of the first record at or after each offset.
    /// Unreadable offsets are omitted.
    pub(crate) async fn timestamps(
        &self,
        node: NodeId,
        offsets: Vec<PartitionOffset>,
    ) -> Result<Vec<(PartitionOffset, TimestampMs)>, CallError> {
        let call = ReadTimestamps {
            offsets: offsets.into_iter().map(offset_to_wire).collect(),
        };
        let response = self.calls.call(node, &call, RPC_TIMEOUT).await?;
        let found = response.found.iter();
        let found =
            found.filter_map(|it| Some((offset_from_wire(&it.record)?, TimestampMs(it.timestamp))));
        Ok(found.collect())
    }

    /// Executes a request if this node is the controller. Producer ID allocations are sent to the
    /// controller wherever it runs.
    pub(crate) async fn execute(
        &self,
        request: Request,
        deadline: Monotonic,
    ) -> Result<Reply, ControlError> {
        let done = async {
            match request {
                Request::AllocateProducerIds(_) => self.allocate_producer_ids().await,
                request => self.execute_locally(request).await,
            }
        };
        self.with_deadline(deadline, Box::pin(done)).await?
    }

    async fn allocate_producer_ids(&self) -> Result<Reply, ControlError> {
        let broker_epoch = self.epoch.get().map_or(-1, |epoch| epoch.0);
        let call = AllocateProducerIds { broker_epoch };
        let block = self.call_with_retries(&call, CONTROLLER_WAIT).await;
        let block = block.map_err(|_| ControlError::Unavailable)?;
        Ok(Reply::AllocateProducerIds(ProducerIdBlock {
            first: ProducerId(block.first),
            count: u32::try_from(block.count).unwrap_or(0),
        }))
    }

    /// Waits for the end of an election, and executes a request if this node has won it.
    async fn execute_locally(&self, request: Request) -> Result<Reply, ControlError> {
        let _permit = self.client_lock.acquire(1).await;
        let controller = &self.controller;
        let elected = race(controller.wait_to_lead(), controller.replaced(self.node()));
        match (elected.await, self.service.active()) {
            (Either::Left(()), Ok(active)) => active.execute(request).await,
            _ => Err(ControlError::Unavailable),
        }
    }

    /// Runs `work` for a client until the deadline, or until the node is about to close its
    /// connections.
    async fn with_deadline<T>(
        &self,
        deadline: Monotonic,
        work: impl Future<Output = T>,
    ) -> Result<T, ControlError> {
        if runtime::now() >= deadline {
            return Err(ControlError::TimedOut);
        }
        let stopping = async {
            self.stage.wait_until(|&it| it == Stage::Left).await;
            runtime::sleep(STOPPING_WAIT).await;
        };
        match race(work, race(runtime::sleep_until(deadline), stopping)).await {
            Either::Left(done) => Ok(done),
            Either::Right(Either::Left(())) => Err(ControlError::TimedOut),
            Either::Right(Either::Right(())) => Err(ControlError::Stopping),
        }
    }
}

/// Converts a partition offset to its wire form.
pub(crate) fn offset_to_wire((partition, offset): PartitionOffset) -> RecordOffset {
    RecordOffset {
        topic_id: partition.topic,
        partition: partition.partition.get(),
        offset: offset.get(),
    }
}

/// Converts a partition offset from its wire form. Returns `None` if a value is out of range.
pub(crate) fn offset_from_wire(message: &RecordOffset) -> Option<PartitionOffset> {
    let partition = partition_id(message.topic_id, message.partition)?;
    Some((partition, Offset::new(message.offset)?))
}
