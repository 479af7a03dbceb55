//! `riverrun cluster health`: is everything as it should be?

use std::collections::BTreeMap;

use broker::config::OFFSETS_TOPIC;
use client::admin::{Config, ConfigResource, PartitionKey};
use client::blocking::{Admin, Cluster};
use serde_json::json;
use types::NodeId;

use super::problem::{Flaw, Problem, directory_problem, flaws};
use crate::connect::{places_of, trouble};
use crate::failure::Failure;
use crate::output::Answer;

/// The key that says how many replicas must be in sync.
const MIN_IN_SYNC: &str = "min.insync.replicas";

/// The key that says how many replicas the topic of committed offsets gets.
const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";

/// A key that only brokers of riverrun have.
const DURABILITY: &str = "durability";

/// How a cluster is.
#[derive(Debug, Default)]
pub(crate) struct Health {
    brokers: usize,
    topics: usize,
    partitions: usize,
    log_directories: usize,
    /// The brokers that have responded.
    responding: Vec<NodeId>,
    /// What is wrong; nothing, if it is healthy.
    pub(crate) problems: Vec<Problem>,
}

impl Health {
    /// Looks at everything.
    pub(crate) fn of(cluster: &mut Cluster) -> Result<Self, Failure> {
        cluster.refresh(None, false)?;
        let mut health = Self::default();
        health.look_at_controller(cluster)?;
        let answering = health.look_at_brokers(cluster)?;
        // One that is down may still be listed, while there is no controller.
        let configs = match answering {
            Some(node) => Admin::new(cluster).configs(&ConfigResource::Broker(node))?,
            None => Vec::new(),
        };
        health.look_at_partitions(cluster, &configs)?;
        health.look_at_offsets_topic(cluster, &configs);
        Ok(health)
    }

    fn look_at_controller(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        let leader = match Admin::new(cluster).quorum().map(|it| it.leader) {
            Err(client::Error::UnsupportedApi { .. }) => cluster.metadata().controller,
            leader => leader?,
        };
        if leader.is_none() {
            self.problems.push(Problem::NoController);
        }
        Ok(())
    }

    /// Returns a broker that answers.
    fn look_at_brokers(&mut self, cluster: &mut Cluster) -> Result<Option<NodeId>, Failure> {
        let described = Admin::new(cluster).describe_cluster()?;
        self.brokers = described.brokers.len();
        let mut answering = None;
        for broker in described.brokers {
            let node = broker.node;
            if broker.is_fenced {
                self.problems.push(Problem::Fenced { node });
            } else if self.look_at_directories(cluster, node) {
                answering = Some(node);
                self.responding.push(node);
            }
        }
        Ok(answering)
    }

    /// Returns whether the broker answers.
    fn look_at_directories(&mut self, cluster: &mut Cluster, node: NodeId) -> bool {
        let directories = match Admin::new(cluster).log_directories(node) {
            Ok(directories) => directories,
            Err(error) => {
                let reason = trouble(&error);
                self.problems.push(Problem::Unreachable { node, reason });
                return false;
            }
        };
        self.log_directories += directories.len();
        let directories = directories.into_iter();
        let found = directories.filter_map(|directory| directory_problem(node, directory));
        self.problems.extend(found);
        true
    }

    fn look_at_partitions(
        &mut self,
        cluster: &mut Cluster,
        broker: &[Config],
    ) -> Result<(), Failure> {
        // Kafka refuses writes to a partition that has fewer replicas than must be in sync.
        let asks_for_all_at_most = broker.iter().any(|it| it.name == DURABILITY);
        let names: Vec<String> = cluster.metadata().topics.keys().cloned().collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let values = Admin::new(cluster).topics_config(&names, MIN_IN_SYNC)?;
        // A topic that was deleted meanwhile wants nothing.
        let wanted: BTreeMap<String, usize> = values
            .into_iter()
            .filter_map(|(topic, value)| Some((topic, value.ok()??.parse().ok()?)))
            .collect();
        let places: Vec<PartitionKey> =
            names.iter().flat_map(|it| places_of(cluster, it)).collect();
        let mut faults = self.faults(cluster, &places);
        for (topic, known) in &cluster.metadata().topics {
            self.topics += 1;
            self.partitions += known.partitions.len();
            for partition in &known.partitions {
                let mut wanted = wanted.get(topic).copied();
                if asks_for_all_at_most {
                    wanted = wanted.map(|wanted| wanted.min(partition.replicas.len()));
                }
                let mut found = flaws(partition, wanted);
                let mut reason = faults.remove(&(topic.clone(), partition.index));
                if reason.is_some() && !found.contains(&Flaw::Leaderless) {
                    found.insert(0, Flaw::Faulty);
                }
                let problem = |flaw| Problem::Partition {
                    topic: topic.clone(),
                    partition: partition.index,
                    flaw,
                    reason: reason.take(),
                };
                self.problems.extend(found.into_iter().map(problem));
            }
        }
        Ok(())
    }

    /// Returns the fault of each partition: that of its leader, or else that of another replica.
    fn faults(
        &self,
        cluster: &mut Cluster,
        places: &[PartitionKey],
    ) -> BTreeMap<PartitionKey, String> {
        let mut faults = BTreeMap::new();
        for &node in &self.responding {
            let found = Admin::new(cluster).replica_faults(node, places);
            for (place, reason) in found.unwrap_or_default() {
                let leader = cluster.metadata().leader(&place.0, place.1);
                if leader.is_none_or(|leader| leader == node) {
                    faults.insert(place, reason);
                } else {
                    let reason = format!("the replica on broker {node}: {reason}");
                    faults.entry(place).or_insert(reason);
                }
            }
        }
        faults
    }

    /// Finds out whether the committed offsets of groups have as many replicas as they should.
    fn look_at_offsets_topic(&mut self, cluster: &Cluster, broker: &[Config]) {
        let known = cluster.metadata().topics.get(OFFSETS_TOPIC);
        let replicas = known.and_then(|it| Some(it.partitions.first()?.replicas.len()));
        let Some(replicas) = replicas else {
            return;
        };
        let factor = broker.iter().find(|it| it.name == OFFSETS_FACTOR);
        let factor: Option<usize> = factor.and_then(|it| it.value.as_ref()?.parse().ok());
        let wanted = factor.map_or(0, |factor| factor.min(self.brokers));
        if replicas < wanted {
            self.problems.push(Problem::FewReplicas {
                topic: OFFSETS_TOPIC,
                replicas,
                wanted,
            });
        }
    }

    /// Says how it is.
    pub(crate) fn answer(&self) -> Answer {
        let extent = format!(
            "{}, {}, {}, {}",
            counted(self.brokers, "broker", "brokers"),
            counted(self.topics, "topic", "topics"),
            counted(self.partitions, "partition", "partitions"),
            counted(self.log_directories, "log directory", "log directories"),
        );
        let lines = self.problems.iter().map(|problem| format!("{problem}\n"));
        let text = match self.problems.len() {
            0 => format!("healthy: {extent}\n"),
            count => {
                let count = counted(count, "problem", "problems");
                format!("{}\n{count} in {extent}\n", lines.collect::<String>())
            }
        };
        let problem = |problem: &Problem| {
            let mut document = problem.document();
            document["message"] = problem.to_string().into();
            document
        };
        let problems: Vec<_> = self.problems.iter().map(problem).collect();
        let json = json!({
            "healthy": self.problems.is_empty(),
            "brokers": self.brokers,
            "topics": self.topics,
            "partitions": self.partitions,
            "log_directories": self.log_directories,
            "problems": problems,
        });
        Answer { text, json }
    }
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
