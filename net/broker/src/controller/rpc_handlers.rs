//! Handlers for RPCs from other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use controller::image::{self, DirectoryId, LEVEL_CLUSTER, Run};
use controller::request::{
    IsrProposal, LogCondition, Mode, ProducerIdBlock, Registration, ReportedLogs, Resignation,
};
use controller::{Heartbeat, LogEnd, Reply, Request};
use types::{BrokerEpoch, CollectMap, Incarnation, LeaderEpoch, NodeId, Offset, PartitionEpoch};
use wire::api::ApiKey;
use wire::cluster::calls::{self, CallRejection, Forward};

use super::active::ActiveController;
use super::error::ControlError;
use super::probes::test_link;
use super::rpc_service::{NodeService, PeerBackend, RpcHandler, Served};
use crate::api::{is_read_only, partition_id};
use crate::causes::with_causes;

fn applied(active: &ActiveController) -> calls::Applied {
    let revision = active.controller().image().revision();
    calls::Applied {
        revision: i64::try_from(revision).unwrap_or(i64::MAX),
    }
}

async fn execute(
    service: &NodeService,
    request: &Request,
) -> Result<calls::Applied, CallRejection> {
    let active = service.active()?;
    let result = active.controller().execute(request).await;
    result.map_err(|error| rejection(&error))?;
    Ok(applied(active))
}

/// Converts a controller error to its RPC form.
fn rejection(error: &ControlError) -> CallRejection {
    match error {
        ControlError::Refused(_) => CallRejection::Refused(with_causes(error)),
        ControlError::Quorum(_)
        | ControlError::Unavailable
        | ControlError::TimedOut
        | ControlError::Unaudited
        | ControlError::Stopping => CallRejection::NotController,
    }
}

impl RpcHandler for calls::RegisterBroker {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let active = service.active()?;
        let controller = active.controller();
        if controller.image().level() == LEVEL_CLUSTER - 1 {
            // A standalone node is becoming the first node of a cluster.
            let raise = Request::UpdateFeatures {
                level: i16::try_from(LEVEL_CLUSTER).expect("levels are small"),
                mode: Mode::Commit,
            };
            let raised = controller.execute(&raise).await;
            raised.map_err(|error| rejection(&error))?;
        }
        let mut registration = registration(self, from);
        registration.restarting = active.on_restart(&registration)?;
        let request = Request::RegisterBroker(registration);
        match controller.execute(&request).await {
            Ok(Reply::RegisterBroker(BrokerEpoch(broker_epoch))) => {
                let revision = controller.image().revision();
                let revision = i64::try_from(revision).unwrap_or(i64::MAX);
                Ok(calls::Registered {
                    broker_epoch,
                    revision,
                })
            }
            Ok(_) => Err(CallRejection::NotController),
            Err(error) => Err(rejection(&error)),
        }
    }
}

fn registration(message: calls::RegisterBroker, node: NodeId) -> Registration {
    let endpoint = |it: calls::Endpoint| image::Endpoint {
        listener: it.listener,
        host: it.host,
        port: it.port,
    };
    let incarnation = |log: i64| u64::try_from(log).ok().map(Incarnation);
    let listed = |logs: Vec<i64>, condition: LogCondition| {
        let logs = logs.into_iter().filter_map(incarnation);
        logs.map(move |log| (log, condition)).collect::<Vec<_>>()
    };
    let intact = listed(message.intact_logs, LogCondition::Intact);
    let lost = listed(message.lost_logs, LogCondition::Lost);
    let unsynced = listed(message.unsynced_logs, LogCondition::Unsynced);
    let offline = listed(message.offline_logs, LogCondition::Offline);
    let run = Run {
        generation: message.run_generation.cast_unsigned(),
        id: message.run_id,
    };
    Registration {
        replaces: (message.replaces >= 0).then_some(BrokerEpoch(message.replaces)),
        rack: message.rack,
        endpoints: message.endpoints.into_iter().map(endpoint).collect(),
        internal_endpoints: message
            .internal_endpoints
            .into_iter()
            .map(endpoint)
            .collect(),
        directories: message.directories.into_iter().map(DirectoryId).collect(),
        logs: ReportedLogs {
            listed: intact
                .into_iter()
                .chain(lost)
                .chain(unsynced)
                .chain(offline)
                .collect_map(),
            others: LogCondition::Intact,
        },
        stopped_runs: message.stopped_runs,
        is_copy: message.is_copy,
        recent_logs: (message.recent_logs.into_iter().filter_map(incarnation)).collect(),
        newest_log: incarnation(message.newest_log),
        undone_epoch: LeaderEpoch::new(message.undone_epoch),
        standalone: None,
        defaults: defaults(message.defaults),
        voters: message.voters.into_iter().map(NodeId).collect(),
        level_max: u16::try_from(message.level_max).unwrap_or(0),
        ..Registration::new(node, run)
    }
}

fn defaults(reported: Vec<calls::FileDefault>) -> image::Configs {
    (reported.into_iter().map(|it| (it.key, it.value))).collect_map()
}

impl RpcHandler for calls::Heartbeat {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let session_timeout = u64::try_from(self.session_timeout_ms).ok();
        let heartbeat = Heartbeat {
            node: from,
            epoch: BrokerEpoch(self.broker_epoch),
            revision: u64::try_from(self.revision).unwrap_or(0),
            wants_fence: self.wants_fence,
            cannot_persist: self.cannot_persist,
            wants_shutdown: self.wants_shutdown,
            session_timeout: session_timeout
                .filter(|&it| it > 0)
                .map(Duration::from_millis),
        };
        let active = service.active()?;
        if let Some(difference) = clock_skew(self.clock) {
            active.clocks.warn(&from, difference);
        }
        (active.peers.borrow_mut()).record(from, &self, runtime::now());
        let fault = self.faults.into_iter().next();
        let reply = active.on_heartbeat(heartbeat, fault).await?;
        if !self.defaults.is_empty() {
            let report = Request::ReportDefaults {
                node: from,
                epoch: BrokerEpoch(self.broker_epoch),
                defaults: defaults(self.defaults),
            };
            Box::pin(execute(service, &report)).await?;
        }
        Ok(calls::HeartbeatResponse {
            is_fenced: reply.is_fenced,
            should_shut_down: reply.should_shut_down,
            knows_faults: true,
            faults: active.faults(),
            clock: runtime::wall_clock().0,
        })
    }
}

impl RpcHandler for calls::Probe {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        let written = service.backend().map_or_default(PeerBackend::written);
        let mut response = Self {
            written_bytes: written.0.cast_signed(),
            ..Self::default()
        };
        if let Some(&target) = self.test_targets.first()
            && let Some(time) = Box::pin(test_link(service.dialer(), NodeId(target))).await
        {
            response.test_time_us = i64::try_from(time.as_micros()).unwrap_or(i64::MAX).max(1);
        }
        Ok(response)
    }
}

impl RpcHandler for calls::NodeStatus {
    async fn serve(self, _service: &NodeService, _from: NodeId) -> Served<Self> {
        let (vote, now) = (runtime::clock_jumps::own_vote(), runtime::now());
        Ok(Self {
            earliest: vote.earliest(now).0,
            latest: vote.latest(now).0,
            ..own_status()
        })
    }
}

/// Returns this node's clock and release.
pub fn own_status() -> calls::NodeStatus {
    calls::NodeStatus {
        clock: runtime::wall_clock().0,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        ..calls::NodeStatus::default()
    }
}

/// The clock skew above which a warning is logged. Record timestamps and retention depend on the
/// clock.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(10);

/// Describes the skew between another node's clock and this one's, if it exceeds the limit.
pub fn clock_skew(theirs: i64) -> Option<String> {
    let ahead = theirs.saturating_sub(runtime::wall_clock().0);
    let difference = Duration::from_millis(ahead.unsigned_abs());
    let direction = if ahead > 0 { "ahead" } else { "behind" };
    (difference > CLOCK_SKEW_MAX).then(|| {
        let seconds = difference.as_secs();
        format!(
            "its clock is {seconds} s {direction}: check the time synchronisation of both nodes"
        )
    })
}

impl RpcHandler for calls::AlterPartitions {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let proposals = self.proposals.into_iter().filter_map(proposal).collect();
        let request = Request::AlterPartitions {
            node: from,
            epoch: BrokerEpoch(self.broker_epoch),
            proposals,
        };
        // The partition leader learns the outcome of each proposal from committed metadata.
        execute(service, &request).await
    }
}

impl RpcHandler for calls::Resign {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let resigned = |it: calls::ResignedPartition| {
            let resignation = if it.is_follower {
                Resignation::Eligibility
            } else if it.preferred >= 0 {
                let preferred = NodeId(it.preferred);
                Resignation::Handover { preferred }
            } else {
                let successor = (it.successor >= 0).then_some(NodeId(it.successor));
                Resignation::Leadership { successor }
            };
            Some((partition_id(it.topic_id, it.partition)?, resignation))
        };
        let partitions = self.partitions.into_iter().filter_map(resigned);
        let request = Request::Resign {
            node: from,
            epoch: BrokerEpoch(self.broker_epoch),
            partitions: partitions.collect(),
        };
        execute(service, &request).await
    }
}

impl RpcHandler for calls::AdvanceTiers {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let commit = |it: calls::TierCommit| {
            let id = partition_id(it.topic_id, it.partition)?;
            Some((id, tier::Commit::from_bytes(&it.commit).ok()?))
        };
        let request = Request::AdvanceTiers {
            node: from,
            epoch: BrokerEpoch(self.broker_epoch),
            commits: self.commits.into_iter().filter_map(commit).collect(),
        };
        execute(service, &request).await
    }
}

impl RpcHandler for calls::ReportLogEnds {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        let broker_epoch = BrokerEpoch(self.broker_epoch);
        let end = |it: calls::LogEnd| {
            let log = LogEnd {
                incarnation: Incarnation(it.incarnation.cast_unsigned()),
                broker_epoch,
                leader_epoch: LeaderEpoch::new(it.leader_epoch)?,
                last_epoch: LeaderEpoch::new(it.last_epoch)?,
                end: Offset::new(it.end)?,
                high_watermark: Offset::new(it.high_watermark)?,
                is_synced: (it.is_synced >= 0).then_some(it.is_synced > 0),
                was_unsynced: it.was_unsynced,
            };
            Some((partition_id(it.topic_id, it.partition)?, log))
        };
        let active = service.active()?;
        if self.logs.is_empty() {
            // The broker only wants the revision, which is outdated on a deposed controller.
            let is_current = active.controller().quorum().confirm_read().await;
            let revision = is_current.then(|| applied(active));
            return revision.ok_or(CallRejection::NotController);
        }
        let ends = self.logs.into_iter().filter_map(end);
        active.on_log_ends(ends).await?;
        Ok(applied(active))
    }
}

impl RpcHandler for calls::ReadBatches {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        let read = service.backend()?.read_batches(self).await;
        let reason =
            "its replica cannot be read now, or has stopped because it conflicts with the leader";
        read.unwrap_or_else(|| Err(reason.to_owned()))
            .map_err(CallRejection::Refused)
    }
}

impl RpcHandler for calls::ReadTimestamps {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        let read = service.backend()?.read_timestamps(self).await;
        read.ok_or_else(|| CallRejection::Refused("the node is stopping".to_owned()))
    }
}

impl RpcHandler for calls::ReadMetrics {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        let read = service.backend()?.read_metrics(self).await;
        read.ok_or_else(|| CallRejection::Refused("the node has no admin port".to_owned()))
    }
}

impl RpcHandler for calls::QueryLeader {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        let backend = service.backend()?;
        let partition = partition_id(self.topic_id, self.partition);
        let known = partition.and_then(|partition| backend.leader_epoch(partition));
        Ok(calls::KnownLeader {
            leader_epoch: known.map_or(-1, LeaderEpoch::get),
        })
    }
}

/// Converts a proposal from its wire form. Returns `None` if a value is out of range.
fn proposal(message: calls::Proposal) -> Option<IsrProposal> {
    let member = |it: calls::Member| (NodeId(it.node_id), BrokerEpoch(it.broker_epoch));
    Some(IsrProposal {
        partition: partition_id(message.topic_id, message.partition)?,
        leader_epoch: LeaderEpoch::new(message.leader_epoch)?,
        partition_epoch: PartitionEpoch(message.partition_epoch),
        isr: message.in_sync.into_iter().map(member).collect(),
    })
}

impl RpcHandler for calls::TakeOffline {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let logs = self.logs.into_iter();
        let logs: BTreeSet<Incarnation> = logs
            .filter_map(|log| u64::try_from(log).ok().map(Incarnation))
            .collect();
        let request = Request::TakeOffline {
            node: from,
            epoch: BrokerEpoch(self.broker_epoch),
            logs,
        };
        execute(service, &request).await
    }
}

impl RpcHandler for calls::AllocateProducerIds {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let request = Request::AllocateProducerIds(from);
        match service.active()?.controller().execute(&request).await {
            Ok(Reply::AllocateProducerIds(ProducerIdBlock { first, count })) => {
                Ok(calls::ProducerIds {
                    first: first.0,
                    count: i32::try_from(count).unwrap_or(i32::MAX),
                })
            }
            Ok(_) => Err(CallRejection::NotController),
            Err(error) => Err(rejection(&error)),
        }
    }
}

impl RpcHandler for Forward {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        if !service.active()?.controller().leads() {
            return Err(CallRejection::NotController);
        }
        execute_forwarded(service, self).await
    }
}

async fn execute_forwarded(service: &NodeService, request: Forward) -> Served<Forward> {
    let response = service.backend()?.execute(request).await;
    let reason = "the forwarded request produced no response";
    response.ok_or_else(|| CallRejection::Refused(reason.to_owned()))
}

impl RpcHandler for calls::ForwardToLeader {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        // The console reads from every node on behalf of its user.
        let key = ApiKey::from_wire(self.request.api_key);
        let is_for_leader = matches!(key, Some(ApiKey::Produce | ApiKey::OffsetForLeaderEpoch));
        if !is_for_leader && !key.is_some_and(is_read_only) {
            return Err(CallRejection::Refused(
                "this API cannot be forwarded to a partition leader".to_owned(),
            ));
        }
        let body = execute_forwarded(service, self.request).await?.body;
        Ok(calls::ForwardedToLeader { body })
    }
}
