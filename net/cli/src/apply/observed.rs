//! Reads the topics, ACLs and quotas that a cluster has.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::{self, ConfigResource, QuotaEntity, Quotas};
use client::blocking::{Admin, Cluster, Peer};
use client::{BrokerError, Error, metadata};
use config::kafka_text;
use controller::acl::Acl;
use types::mirror::SOURCE_KEY;
use types::{CollectMap, TopicId};
use wire::messages::describe_configs::{ConfigResult, SOURCE_TOPIC};

use super::manifest::UNMANAGED_CONFIGS;
use crate::acl::{self, NoAuthorizer};
use crate::failure::Failure;

/// The number of topics in one DescribeConfigs request.
const REQUEST_TOPICS_MAX: usize = 200;

/// A kind is `None` if it was not read. So are the ACLs of a cluster without an authorizer.
#[derive(Debug, Default)]
pub(super) struct Observed {
    pub(super) topics: Option<BTreeMap<String, Topic>>,
    pub(super) acls: Option<BTreeSet<Acl>>,
    pub(super) quotas: Option<BTreeMap<QuotaEntity, Quotas>>,
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    /// Kafka before 2.8 has no topic IDs.
    pub(super) id: Option<TopicId>,
    pub(super) partitions: i32,
    /// The lowest count of any partition, because one that moves has more for a while.
    pub(super) replicas: i16,
    pub(super) is_mirror: bool,
    /// The configs that are set on the topic.
    pub(super) own: BTreeMap<String, String>,
    /// The values that apply without them, as far as the broker tells.
    pub(super) inherited: BTreeMap<String, String>,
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
        let replicas = listed.partitions.iter().map(|it| it.replica_nodes.len());
        let topic = Topic {
            id: (!listed.topic_id.is_zero()).then_some(listed.topic_id),
            partitions: listed.partitions.len().try_into()?,
            replicas: replicas.min().unwrap_or(0).try_into()?,
            ..Topic::default()
        };
        topics.insert(name, topic);
    }
    let mut selected: Vec<_> = topics.iter_mut().filter(|it| needs_configs(it.0)).collect();
    for chunk in selected.chunks_mut(REQUEST_TOPICS_MAX) {
        let resources = chunk.iter().map(|it| ConfigResource::Topic(it.0.clone()));
        let request = admin::describe_configs(&resources.collect::<Vec<_>>(), None);
        let results = cluster.call(Peer::Any, &request)?.results;
        for (name, topic) in chunk {
            let result = results.iter().find(|it| it.resource_name == **name);
            let result = result.ok_or_else(|| format!("the broker did not describe {name}"))?;
            check(name, result.error_code, result.error_message.clone())?;
            for config in &result.configs {
                topic.add(config).map_err(|it| format!("{name}: {it}"))?;
            }
        }
    }
    Ok(topics)
}

impl Topic {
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
