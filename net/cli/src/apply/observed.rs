//! Reads the topics, ACLs and quotas that a cluster has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::admin::{self, ConfigResource, QuotaEntity, Quotas};
use client::blocking::{Admin, Cluster, Peer};
use client::{BrokerError, Error, metadata};
use config::kafka_text;
use controller::acl::Acl;
use types::mirror::SOURCE_KEY;
use types::{CollectMap, ErrorCode, NodeId, TopicId};
use wire::messages::describe_configs::{ConfigResult, SOURCE_TOPIC};

use super::manifest::UNMANAGED_CONFIGS;
use crate::acl::{self, NoAuthorizer};
use crate::connect::refusal_code;
use crate::failure::Failure;

/// The number of topics in one DescribeConfigs request.
const REQUEST_TOPICS_MAX: usize = 200;

/// How long a broker may take to learn of a topic that another one lists.
const LAG_MAX: Duration = Duration::from_secs(5);

const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The configs that are off unless a topic sets them. Brokers report no default for them.
const SWITCHES: [&str; 3] = [
    "remote.storage.enable",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
];

pub(super) type Configs = BTreeMap<String, String>;

/// A kind is `None` if it was not read. So are the ACLs of a cluster without an authorizer.
#[derive(Debug, Default)]
pub(super) struct Observed {
    pub(super) topics: Option<BTreeMap<String, Topic>>,
    pub(super) acls: Option<BTreeSet<Acl>>,
    pub(super) quotas: Option<BTreeMap<QuotaEntity, Quotas>>,
    /// Whether the counts of replicas may include those that a reassignment will remove.
    pub(super) may_be_moving: bool,
    /// Whether a broker was asked for its defaults in vain.
    pub(super) lacks_defaults: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Topic {
    /// Kafka before 2.8 has no topic IDs.
    pub(super) id: Option<TopicId>,
    pub(super) partitions: i32,
    /// The number of replicas of each partition.
    pub(super) replicas: BTreeMap<i32, i16>,
    pub(super) is_mirror: bool,
    /// The configs that are set on the topic.
    pub(super) own: Configs,
    /// The values that apply without them on the bootstrap broker, as far as it tells.
    pub(super) inherited: Configs,
    /// The same for each broker with a replica, or `None` if that broker has not told.
    pub(super) inherited_on: BTreeMap<NodeId, Option<Configs>>,
    /// The same for the other brokers, on which new partitions may be placed.
    pub(super) inherited_elsewhere: BTreeMap<NodeId, Option<Configs>>,
    /// The versions of `own` that other brokers report instead. Nothing tells which is the latest.
    pub(super) disputed: BTreeSet<Configs>,
}

/// Lists the topics that are not internal. Reading configs needs a permission for each topic, so
/// only those that `needs_configs` selects get theirs.
pub(super) fn topics(
    cluster: &mut Cluster,
    needs_configs: &dyn Fn(&str) -> bool,
) -> Result<BTreeMap<String, Topic>, Failure> {
    // The client's cache would keep deleted topics.
    let response = cluster.call(Peer::Any, &metadata::request(None, false))?;
    check("Metadata", response.error_code, None)?;
    let mut topics = BTreeMap::new();
    for listed in response.topics.into_iter().filter(|it| !it.is_internal) {
        let name = listed.name.unwrap_or_default();
        check(&name, listed.error_code, None)?;
        let mut topic = Topic {
            id: (!listed.topic_id.is_zero()).then_some(listed.topic_id),
            partitions: listed.partitions.len().try_into()?,
            ..Topic::default()
        };
        for partition in &listed.partitions {
            let nodes = &partition.replica_nodes;
            topic
                .replicas
                .insert(partition.partition_index, nodes.len().try_into()?);
            topic
                .inherited_on
                .extend(nodes.iter().map(|&it| (NodeId(it), None)));
        }
        if needs_configs(&name) {
            let brokers = response.brokers.iter().map(|it| NodeId(it.node_id));
            let others = brokers.filter(|it| !topic.inherited_on.contains_key(it));
            topic.inherited_elsewhere = others.map(|it| (it, None)).collect_map();
        }
        topics.insert(name, topic);
    }
    let mut selected: Vec<_> = topics.iter_mut().filter(|it| needs_configs(it.0)).collect();
    describe(cluster, Peer::Any, &mut selected)?;
    Ok(topics)
}

/// Asks every broker for the configs of the selected topics, because each applies its own defaults
/// and any may have outdated metadata. Returns whether all of them responded.
pub(super) fn ask_brokers(
    cluster: &mut Cluster,
    topics: &mut BTreeMap<String, Topic>,
    is_selected: &dyn Fn(&str, &Topic) -> bool,
) -> bool {
    let mut views: BTreeMap<NodeId, BTreeMap<String, Topic>> = BTreeMap::new();
    for (name, topic) in topics.iter().filter(|it| is_selected(it.0, it.1)) {
        for &node in topic
            .inherited_on
            .keys()
            .chain(topic.inherited_elsewhere.keys())
        {
            views
                .entry(node)
                .or_default()
                .insert(name.clone(), Topic::default());
        }
    }
    let mut is_complete = true;
    for (node, mut view) in views {
        // A container may not reach the address that its only node advertises.
        let is_alone = cluster.metadata().brokers.keys().eq([&node]);
        let peer = if is_alone {
            Peer::Any
        } else {
            Peer::Node(node)
        };
        if !try_describe(cluster, peer, &mut view) {
            is_complete = false;
            continue;
        }
        for (name, seen) in view {
            if let Some(topic) = topics.get_mut(&name) {
                topic.add_view(node, seen);
            }
        }
    }
    is_complete
}

fn try_describe(cluster: &mut Cluster, peer: Peer, topics: &mut BTreeMap<String, Topic>) -> bool {
    let deadline = cluster.now().after(LAG_MAX);
    while let Err(error) = describe(cluster, peer, &mut topics.iter_mut().collect::<Vec<_>>()) {
        let code = error.downcast_ref().and_then(refusal_code);
        if !code.is_some_and(ErrorCode::is_retriable) || cluster.now() > deadline {
            return false;
        }
        cluster.pause();
    }
    true
}

/// Gives each partition that is being moved the number of replicas that it will end with. Returns
/// `false` if the broker does not list the moves, which needs a permission on the cluster.
pub(super) fn settle_moves(
    cluster: &mut Cluster,
    topics: &mut BTreeMap<String, Topic>,
) -> Result<bool, Failure> {
    let moves = match cluster.call(Peer::Any, &admin::list_reassignments(LIST_TIMEOUT)) {
        Err(Error::UnsupportedApi { .. }) => None,
        response => admin::reassignments(response?).ok(),
    };
    for moved in moves.iter().flatten() {
        let (name, index) = &moved.partition;
        let kept = moved
            .replicas
            .iter()
            .filter(|it| !moved.removing.contains(it));
        if let Some(topic) = topics.get_mut(name) {
            topic.replicas.insert(*index, kept.count().try_into()?);
        }
    }
    Ok(moves.is_some())
}

fn describe(
    cluster: &mut Cluster,
    peer: Peer,
    topics: &mut [(&String, &mut Topic)],
) -> Result<(), Failure> {
    for chunk in topics.chunks_mut(REQUEST_TOPICS_MAX) {
        let resources = chunk.iter().map(|it| ConfigResource::Topic(it.0.clone()));
        let request = admin::describe_configs(&resources.collect::<Vec<_>>(), None);
        let results = cluster.call(peer, &request)?.results;
        for (name, topic) in chunk {
            let result = results.iter().find(|it| it.resource_name == **name);
            let result = result.ok_or_else(|| format!("the broker did not describe {name}"))?;
            check(name, result.error_code, result.error_message.clone())?;
            for config in &result.configs {
                topic.add(config).map_err(|it| format!("{name}: {it}"))?;
            }
        }
    }
    Ok(())
}

impl Topic {
    /// Returns the lowest and the highest number of replicas of any partition.
    pub(super) fn replica_range(&self) -> (i16, i16) {
        let counts = || self.replicas.values().copied();
        (counts().min().unwrap_or(0), counts().max().unwrap_or(0))
    }

    /// Records how one broker describes the topic.
    pub(super) fn add_view(&mut self, node: NodeId, seen: Self) {
        if seen.own != self.own {
            self.disputed.insert(seen.own);
        }
        let defaults = if self.inherited_on.contains_key(&node) {
            &mut self.inherited_on
        } else {
            &mut self.inherited_elsewhere
        };
        defaults.insert(node, Some(seen.inherited));
    }

    fn add(&mut self, config: &ConfigResult) -> Result<(), String> {
        let name = &config.name;
        let mut value = config.value.clone();
        self.is_mirror |= name == SOURCE_KEY && value.as_ref().is_some_and(|it| !it.is_empty());
        if UNMANAGED_CONFIGS.contains(&name.as_str()) {
            return Ok(());
        }
        if config.config_source == SOURCE_TOPIC {
            let own = value.ok_or_else(|| format!("the broker hides the value of {name}"))?;
            self.own.insert(name.clone(), kafka_text(name, &own));
            let next = config.synonyms.iter().find(|it| it.source != SOURCE_TOPIC);
            // A value in hours or minutes would be taken for milliseconds.
            let next = next.filter(|it| it.name.rsplit('.').next() == name.rsplit('.').next());
            value = next.and_then(|it| it.value.clone());
            if SWITCHES.contains(&name.as_str()) {
                value.get_or_insert_with(|| "false".to_owned());
            }
        }
        self.inherited.extend(value.map(|it| (name.clone(), it)));
        Ok(())
    }
}

/// Returns `None` if the cluster has no authorizer.
pub(super) fn acls(cluster: &mut Cluster) -> Result<Option<BTreeSet<Acl>>, Failure> {
    match acl::describe(cluster) {
        Ok(acls) => Ok(Some(acls.iter().map(|it| Acl::clone(it)).collect())),
        Err(error) if error.is::<NoAuthorizer>() => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn quotas(cluster: &mut Cluster) -> Result<BTreeMap<QuotaEntity, Quotas>, Failure> {
    let all = Admin::new(cluster).quotas(&BTreeMap::new())?;
    Ok(all.into_iter().filter(|it| !it.1.is_empty()).collect_map())
}

fn check(subject: &str, code: i16, message: Option<String>) -> Result<(), Error> {
    BrokerError::check(code, message).map_err(|refusal| Error::refused(subject, refusal))
}
