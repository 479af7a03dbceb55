//! The blocking admin client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::limits::REQUEST_PARTITIONS_MAX;
use types::{CollectMap, ErrorCode, NodeId, Offset};
use wire::Call;
use wire::api::ApiKey;
use wire::messages::{unregister_broker, update_features};

use super::cluster::{Cluster, Peer};
use crate::admin::{
    self, Config, ConfigChange, ConfigResource, DescribedCluster, Election, EntityFilter, Feature,
    LogDirectory, OffsetQuery, PartitionKey, PartitionResults, Quorum, QuorumMember, QuotaChange,
    QuotaEntity, Quotas, Reassignment, Results, Targets,
};
use crate::error::{BrokerError, Error};
use crate::metadata::Metadata;

/// The maximum number of partitions in one ListOffsets request. A broker that is short of memory
/// queues larger requests behind fetches of many partitions.
const LIST_OFFSETS_PARTITIONS_MAX: usize = 400;

/// The maximum number of topics in one DescribeConfigs request.
const TOPICS_MAX: usize = 1000;

/// An admin client that sends one request at a time.
///
/// Every method can fail like [`Cluster::call`]. An error code for a single item is returned in
/// that item's result. An error code for the whole operation is returned as [`Error::Refused`].
///
/// A broker refuses some changes once they have been made, such as the creation of a topic. If such
/// a request has been repeated after a lost connection, that refusal counts as success. Topics,
/// groups and credentials are looked up first, so that a change that was never needed still fails.
#[derive(Debug)]
pub struct Admin<'a> {
    pub(super) cluster: &'a mut Cluster,
    /// The timeout that is passed to the broker in each request.
    pub(super) timeout: Duration,
}

impl<'a> Admin<'a> {
    pub fn new(cluster: &'a mut Cluster) -> Self {
        let timeout = cluster.options().request_timeout / 2;
        Self { cluster, timeout }
    }

    pub fn topic_configs(&mut self, name: &str) -> Result<Vec<Config>, Error> {
        self.configs(&ConfigResource::Topic(name.to_owned()))
    }

    /// Changes the given configs of a topic and leaves the others unchanged.
    pub fn alter_topic_configs(
        &mut self,
        name: &str,
        changes: &[ConfigChange],
    ) -> Result<(), Error> {
        self.alter_configs(&ConfigResource::Topic(name.to_owned()), changes)
    }

    pub fn configs(&mut self, resource: &ConfigResource) -> Result<Vec<Config>, Error> {
        let request = admin::describe_configs(std::slice::from_ref(resource), None);
        let peer = broker_of(resource).unwrap_or(Peer::Any);
        let response = self.cluster.call(peer, &request)?;
        only(&resource.subject(), admin::configs(response))
    }

    /// Returns the value of the config `key` for each of the topics.
    pub fn topics_config(
        &mut self,
        names: &[&str],
        key: &str,
    ) -> Result<Results<Option<String>>, Error> {
        let mut results = Results::new();
        for names in names.chunks(TOPICS_MAX) {
            let topic = |&name: &&str| ConfigResource::Topic(name.to_owned());
            let topics: Vec<_> = names.iter().map(topic).collect();
            let request = admin::describe_configs(&topics, Some(&[key]));
            let response = self.cluster.call(Peer::Any, &request)?;
            let value = |(name, configs): (String, Result<Vec<Config>, BrokerError>)| {
                let config = configs.map(|configs| configs.into_iter().find(|it| it.name == key));
                (name, config.map(|config| config.and_then(|it| it.value)))
            };
            results.extend(admin::configs(response).into_iter().map(value));
        }
        Ok(results)
    }

    /// Returns a broker's value for `key`, or `None` if the key is unset or unknown to the broker.
    pub fn broker_config(&mut self, node: NodeId, key: &str) -> Result<Option<String>, Error> {
        self.config_on(node, &ConfigResource::Broker(node), key)
    }

    /// Like [`Self::broker_config`], for the value that one broker reports of any resource.
    pub fn config_on(
        &mut self,
        node: NodeId,
        resource: &ConfigResource,
        key: &str,
    ) -> Result<Option<String>, Error> {
        let request = admin::describe_configs(std::slice::from_ref(resource), Some(&[key]));
        let response = self.cluster.call(Peer::Node(node), &request)?;
        let configs = only(&resource.subject(), admin::configs(response))?;
        let found = configs.into_iter().find(|it| it.name == key);
        Ok(found.and_then(|it| it.value))
    }

    /// Changes the given configs of a resource and leaves the others unchanged.
    pub fn alter_configs(
        &mut self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
    ) -> Result<(), Error> {
        let request = admin::alter_configs(resource, changes);
        let response = match broker_of(resource) {
            Some(broker) => self.cluster.call(broker, &request)?,
            None => self.call_controller(&request)?,
        };
        only(&resource.subject(), admin::configs_altered(response))
    }

    /// Changes a broker's configs through the controller, which works even while the broker is
    /// down. Kafka rejects this request.
    pub fn alter_broker_configs_at_controller(
        &mut self,
        node: NodeId,
        changes: &[ConfigChange],
    ) -> Result<(), Error> {
        let resource = ConfigResource::Broker(node);
        let response = self.call_controller(&admin::alter_configs(&resource, changes))?;
        only(&resource.subject(), admin::configs_altered(response))
    }

    /// Raises the finalized level of a feature.
    pub fn upgrade_feature(&mut self, name: &str, level: i16) -> Result<(), Error> {
        let update = update_features::Update {
            feature: name.to_owned(),
            max_version_level: level,
            ..Default::default()
        };
        let response = self.call_controller(&update_features::Request {
            timeout_ms: admin::milliseconds(self.timeout),
            feature_updates: vec![update],
            ..Default::default()
        })?;
        let upgraded = BrokerError::check(response.error_code, response.error_message);
        upgraded.map_err(|refusal| Error::refused(name, refusal))
    }

    /// Runs leader elections for the given partitions, or for all partitions if `keys` is `None`.
    pub fn elect_leaders(
        &mut self,
        election: Election,
        keys: Option<&[PartitionKey]>,
    ) -> Result<PartitionResults<()>, Error> {
        let request = admin::elect_leaders(election, keys, self.timeout);
        let (response, repeat) = self.change_at_controller(&request)?;
        let elected = admin::leaders_elected(response);
        let elected = elected.map_err(|refusal| Error::refused("ElectLeaders", refusal))?;
        Ok(repeat.forgive_each(ErrorCode::ElectionNotNeeded, elected))
    }

    /// Removes a stopped broker from the cluster.
    pub fn unregister_broker(&mut self, node: NodeId) -> Result<(), Error> {
        let request = unregister_broker::Request { broker_id: node.0 };
        let (response, repeat) = self.change_at_controller(&request)?;
        let removed = BrokerError::check(response.error_code, response.error_message);
        let removed = repeat.forgive(ErrorCode::BrokerIdNotRegistered, removed);
        removed.map_err(|refusal| Error::refused(format!("broker {node}"), refusal))
    }

    /// Promotes an observer of the metadata quorum to a voter.
    pub fn add_voter(&mut self, member: &QuorumMember) -> Result<(), Error> {
        let request = admin::add_voter(member, self.timeout);
        let (response, repeat) = self.change_at_controller(&request)?;
        let added = BrokerError::check(response.error_code, response.error_message);
        let added = repeat.forgive(ErrorCode::DuplicateVoter, added);
        added.map_err(|refusal| Error::refused(format!("node {}", member.node), refusal))
    }

    /// Removes a voter from the metadata quorum.
    pub fn remove_voter(&mut self, member: &QuorumMember) -> Result<(), Error> {
        let (response, repeat) = self.change_at_controller(&admin::remove_voter(member))?;
        let removed = BrokerError::check(response.error_code, response.error_message);
        let removed = repeat.forgive(ErrorCode::VoterNotFound, removed);
        removed.map_err(|refusal| Error::refused(format!("node {}", member.node), refusal))
    }

    /// Starts or cancels partition reassignments.
    ///
    /// Large sets of partitions are split across several requests. If one of them fails, the
    /// reassignments started by the earlier ones keep running.
    pub fn reassign(&mut self, targets: &Targets) -> Result<PartitionResults<()>, Error> {
        let mut results = PartitionResults::new();
        let mut left = targets.clone().into_iter();
        while left.len() > 0 {
            let part: Targets = left.by_ref().take(REQUEST_PARTITIONS_MAX).collect_map();
            let request = admin::reassign(&part, self.timeout);
            let (response, repeat) = self.change_at_controller(&request)?;
            let refused = |refusal| Error::refused("AlterPartitionReassignments", refusal);
            let moved = admin::reassigned(response).map_err(refused)?;
            results.extend(repeat.forgive_each(ErrorCode::NoReassignmentInProgress, moved));
        }
        Ok(results)
    }

    /// Lists the reassignments in progress.
    pub fn reassignments(&mut self) -> Result<Vec<Reassignment>, Error> {
        let request = admin::list_reassignments(self.timeout);
        let moves = self.call_controller(&request).map(admin::reassignments)?;
        moves.map_err(|refusal| Error::refused("ListPartitionReassignments", refusal))
    }

    /// Looks up an offset on the leader of each partition. An offset is `None` if no record is at
    /// or after the timestamp. Does not wait for a new leader to establish its high watermark.
    pub fn offsets(
        &mut self,
        keys: &[PartitionKey],
        query: OffsetQuery,
    ) -> Result<PartitionResults<Option<Offset>>, Error> {
        let deadline = (self.cluster.now()).after(self.cluster.options().failover_timeout);
        loop {
            let results = (self.cluster)
                .with_failover(|cluster| list_offsets_on_leaders(cluster, keys, query))?;
            let mut refused = results.values().filter_map(|result| result.as_ref().err());
            // Leadership has moved, but the metadata does not reflect that yet.
            let has_moved = |refusal: &BrokerError| {
                refusal.is_retriable() && refusal.known() != Some(ErrorCode::OffsetNotAvailable)
            };
            if !refused.any(has_moved) || !self.cluster.may_fail_over(deadline) {
                return Ok(results);
            }
            self.cluster.pause();
        }
    }

    /// Returns the quotas of the entities that match every filter. An empty map matches all
    /// entities.
    pub fn quotas(
        &mut self,
        filters: &BTreeMap<String, EntityFilter>,
    ) -> Result<Vec<(QuotaEntity, Quotas)>, Error> {
        let request = admin::describe_quotas(filters);
        let quotas = self.cluster.call(Peer::Any, &request).map(admin::quotas)?;
        quotas.map_err(|refusal| Error::refused("DescribeClientQuotas", refusal))
    }

    pub fn alter_quotas(
        &mut self,
        entity: &QuotaEntity,
        changes: &[QuotaChange],
    ) -> Result<(), Error> {
        let request = admin::alter_quotas(entity, changes);
        let altered = self.call_controller(&request).map(admin::quotas_altered)?;
        altered.map_err(|refusal| Error::refused("AlterClientQuotas", refusal))
    }

    pub fn describe_cluster(&mut self) -> Result<DescribedCluster, Error> {
        let version = self.cluster.version(Peer::Any, ApiKey::DescribeCluster)?;
        let request = admin::describe_cluster(version);
        let response = self.cluster.call(Peer::Any, &request)?;
        let described = admin::cluster_described(response);
        described.map_err(|refusal| Error::refused("DescribeCluster", refusal))
    }

    /// Describes the metadata quorum.
    pub fn quorum(&mut self) -> Result<Quorum, Error> {
        let response = self.cluster.call(Peer::Any, &admin::describe_quorum())?;
        let quorum = admin::quorum_described(response);
        quorum.map_err(|refusal| Error::refused("DescribeQuorum", refusal))
    }

    /// Returns the features that a broker supports, with their finalized levels as that broker sees
    /// them.
    pub fn features(&mut self, node: NodeId) -> Result<Vec<Feature>, Error> {
        let request = admin::describe_features();
        let response = self.cluster.call(Peer::Node(node), &request)?;
        let features = admin::features_described(response);
        features.map_err(|refusal| Error::refused(format!("node {node}"), refusal))
    }

    /// Returns the storage fault of each partition as reported by its leader, or by its replicas if
    /// it has no leader. Healthy partitions and unreachable brokers are skipped.
    pub fn partition_faults(&mut self, keys: &[PartitionKey]) -> BTreeMap<PartitionKey, String> {
        let metadata = self.cluster.metadata();
        let mut by_node: BTreeMap<NodeId, Vec<PartitionKey>> = BTreeMap::new();
        for key in keys {
            let partition = metadata.partition(&key.0, key.1);
            let leader = metadata.leader(&key.0, key.1).map(|leader| vec![leader]);
            let replicas = || partition.map_or_else(Vec::new, |it| it.replicas.clone());
            let nodes = leader.unwrap_or_else(replicas);
            for node in nodes {
                by_node.entry(node).or_default().push(key.clone());
            }
        }
        let mut faults = BTreeMap::new();
        for (node, keys) in by_node {
            let request = admin::describe_faults(&keys);
            if let Ok(response) = self.cluster.call(Peer::Node(node), &request) {
                faults.extend(admin::faults_described(response));
            }
        }
        faults
    }

    /// Returns the storage faults of one broker's replicas of these partitions, whether or not it
    /// is their leader.
    pub fn replica_faults(
        &mut self,
        node: NodeId,
        keys: &[PartitionKey],
    ) -> Result<BTreeMap<PartitionKey, String>, Error> {
        let metadata = self.cluster.metadata();
        let is_on_node = |key: &&PartitionKey| {
            let partition = metadata.partition(&key.0, key.1);
            partition.is_some_and(|it| it.replicas.contains(&node))
        };
        let keys: Vec<PartitionKey> = keys.iter().filter(is_on_node).cloned().collect();
        if keys.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = admin::describe_faults(&keys);
        let response = self.cluster.call(Peer::Node(node), &request)?;
        Ok(admin::faults_described(response))
    }

    /// Makes a broker discard those unreadable records of its replica that no other replica has.
    /// The broker does this in the background and is finished when the replica no longer reports a
    /// fault.
    pub fn accept_loss(
        &mut self,
        node: NodeId,
        key: &PartitionKey,
        scope: i64,
    ) -> Result<(), Error> {
        let request = admin::accept_loss(key, scope);
        let (response, repeat) = self.change(Peer::Node(node), &request)?;
        let subject = format!("node {node}");
        admin::loss_accepted(&response).map_err(|refusal| match repeat {
            Repeat::No => Error::refused(subject, refusal),
            // The scope is outdated after a restart, but also once the records are discarded.
            Repeat::Yes => Error::Unconfirmed { subject, refusal },
        })
    }

    pub fn log_directories(&mut self, node: NodeId) -> Result<Vec<LogDirectory>, Error> {
        let request = admin::describe_log_directories();
        let response = self.cluster.call(Peer::Node(node), &request)?;
        let directories = admin::log_directories_described(response);
        directories.map_err(|refusal| Error::refused(format!("node {node}"), refusal))
    }

    /// Sends a request that is not idempotent.
    pub(super) fn change<C: Call>(
        &mut self,
        peer: Peer,
        request: &C,
    ) -> Result<(C::Response, Repeat), Error> {
        self.watch(C::KEY, |it| it.cluster.call(peer, request))
    }

    /// Like [`Self::call_controller`], for a request that is not idempotent.
    pub(super) fn change_at_controller<C: Call>(
        &mut self,
        request: &C,
    ) -> Result<(C::Response, Repeat), Error> {
        self.watch(C::KEY, |it| it.call_controller(request))
    }

    /// Runs `calls`, and also returns whether they have repeated a lost request of this API.
    pub(super) fn watch<T>(
        &mut self,
        key: ApiKey,
        calls: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<(T, Repeat), Error> {
        let lost_before = self.cluster.lost_requests(key);
        let value = calls(self)?;
        let is_repeat = self.cluster.lost_requests(key) > lost_before;
        Ok((value, if is_repeat { Repeat::Yes } else { Repeat::No }))
    }

    /// Sends a request to the controller. Refreshes the metadata first, in case the controller has
    /// changed.
    fn call_controller<C: Call>(&mut self, request: &C) -> Result<C::Response, Error> {
        self.cluster.with_failover(|cluster| {
            cluster.refresh(Some(&[]), false)?;
            cluster.call(Peer::Controller, request)
        })
    }
}

/// Whether a response answers a request that the broker may already have executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    No,
    Yes,
}

impl Repeat {
    /// Returns whether the earlier attempt explains a result. `done` is the error code for a change
    /// that has already been made.
    pub(super) fn explains<T>(self, done: ErrorCode, result: &Result<T, BrokerError>) -> bool {
        self == Self::Yes && result.as_ref().is_err_and(|it| it.known() == Some(done))
    }

    /// Turns a refusal that the earlier attempt explains into a success.
    pub(super) fn forgive(
        self,
        done: ErrorCode,
        result: Result<(), BrokerError>,
    ) -> Result<(), BrokerError> {
        if self.explains(done, &result) {
            Ok(())
        } else {
            result
        }
    }

    fn forgive_each(
        self,
        done: ErrorCode,
        mut results: PartitionResults<()>,
    ) -> PartitionResults<()> {
        for result in results.values_mut().filter(|it| self.explains(done, it)) {
            *result = Ok(());
        }
        results
    }
}

/// Sends a ListOffsets request to the leader of each partition.
fn list_offsets_on_leaders(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
    query: OffsetQuery,
) -> Result<PartitionResults<Option<Offset>>, Error> {
    let names: BTreeSet<&str> = keys.iter().map(|(topic, _)| topic.as_str()).collect();
    let names: Vec<&str> = names.into_iter().collect();
    cluster.refresh(Some(&names), false)?;
    let mut results = PartitionResults::new();
    let mut by_leader: BTreeMap<NodeId, Vec<PartitionKey>> = BTreeMap::new();
    for key in keys {
        match leader(cluster.metadata(), key) {
            Ok(leader) => by_leader.entry(leader).or_default().push(key.clone()),
            Err(refusal) => {
                results.insert(key.clone(), Err(refusal));
            }
        }
    }
    for (leader, keys) in by_leader {
        for keys in keys.chunks(LIST_OFFSETS_PARTITIONS_MAX) {
            let request = admin::list_offsets(keys, query);
            let response = cluster.call(Peer::Node(leader), &request)?;
            results.extend(admin::offsets(response));
        }
    }
    Ok(results)
}

/// Returns the leader of a partition, or the error that explains why there is none.
fn leader(metadata: &Metadata, (topic, partition): &PartitionKey) -> Result<NodeId, BrokerError> {
    if let Some(leader) = metadata.leader(topic, *partition) {
        return Ok(leader);
    }
    if let Some(refusal) = metadata.refused.get(topic) {
        return Err(refusal.clone());
    }
    Err(match metadata.partition(topic, *partition) {
        Some(_) => ErrorCode::LeaderNotAvailable.into(),
        None => ErrorCode::UnknownTopicOrPartition.into(),
    })
}

/// Returns the broker to contact for a per-broker resource. Only that broker knows its own configs.
fn broker_of(resource: &ConfigResource) -> Option<Peer> {
    match resource {
        ConfigResource::Broker(node) => Some(Peer::Node(*node)),
        ConfigResource::Topic(_) | ConfigResource::Group(_) | ConfigResource::Brokers => None,
    }
}

/// Returns the only result of a single-item request.
pub(super) fn only<T>(name: &str, results: Results<T>) -> Result<T, Error> {
    let result = results.into_iter().next().map(|(_, result)| result);
    let result = result.unwrap_or_else(|| Err(ErrorCode::UnknownServerError.into()));
    result.map_err(|refusal| Error::refused(name, refusal))
}
