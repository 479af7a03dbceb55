//! `riverrun cluster health`: checks the controller, brokers, log directories and partitions.

use std::collections::BTreeMap;

use broker::http::Permission;
use client::admin::{Config, ConfigResource, PartitionKey};
use client::blocking::{Admin, Cluster, Retries};
use config::{NodeConfig, OFFSETS_TOPIC};
use controller::image::{LEVEL_FEATURE, LEVEL_TERM_IDS};
use serde_json::{Value, json};
use types::{ByteCount, CollectMap, NodeId};

use super::problem::{Fault, PartitionProblem, Problem, directory_problem, partition_problems};
use super::summary::format_problems;
use super::voters::QuorumHealth;
use crate::connect::{describe_error, partitions_of};
use crate::failure::Failure;
use crate::output::{Report, counted, line};
use crate::permissions::{Permissions, note_missing};

const MIN_IN_SYNC: &str = "min.insync.replicas";

const DISK_RESERVE: &str = "disk.reserve.bytes";

const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";

/// The read-only config in which a riverrun broker lists the faults of all nodes.
const FAULTS: &str = "riverrun.node.faults";

/// The read-only config in which a riverrun broker lists the mirrors that are not up to date.
pub(crate) const STALE_MIRRORS: &str = "riverrun.stale.mirrors";

/// The read-only config in which a riverrun broker says why a topic has few replicas, unless
/// somebody has asked for that.
const SHORTFALL: &str = "riverrun.replica.shortfall";

/// The read-only config in which a riverrun broker lists the stored defaults that no file has.
const ORPHANED_DEFAULTS: &str = "riverrun.orphaned.defaults";

const DEFAULT_FACTOR: &str = "default.replication.factor";

/// The number of topics that a warning names.
const NAMED_TOPICS_MAX: usize = 10;

/// A config key that only riverrun has, used to distinguish it from Kafka.
const DURABILITY: &str = "durability";

const UPGRADE_WARNING: &str = "warning: at this metadata level, a restored voter can undo changes \
    unnoticed; run `riverrun cluster upgrade`\n";

/// The result of a health check.
#[derive(Debug, Default)]
pub(crate) struct Health {
    brokers: usize,
    topics: usize,
    partitions: usize,
    log_directories: usize,
    /// The brokers that responded.
    responding: Vec<NodeId>,
    /// The brokers whose release keeps the metadata level from rising as far as others allow. That
    /// is normal during an upgrade, so it is not a problem.
    behind: Vec<NodeId>,
    /// Whether a protection of the data waits for `riverrun cluster upgrade`.
    needs_upgrade: bool,
    /// Why the offsets topic cannot be created. That is no problem for a cluster without groups.
    groups_obstacle: Option<String>,
    /// The topics with one replica from an earlier release. They may be meant so, and an upgrade waits
    /// for a healthy cluster, so they are no problem.
    single_replicas: Vec<String>,
    /// The stored defaults that no node's file has. They keep data, so they are no problem.
    orphaned_defaults: Option<String>,
    /// Whether the user may see the quorum and the log directories.
    may_describe: bool,
    /// Whether the user may see the brokers' configs.
    has_configs: bool,
    /// The checks that were skipped at least in part, each with a permission that it lacks.
    skipped: Vec<(&'static str, Permission)>,
    /// Empty if the cluster is healthy.
    pub(crate) problems: Vec<Problem>,
}

impl Health {
    /// Runs all checks.
    pub(crate) fn of(cluster: &mut Cluster) -> Result<Self, Failure> {
        Self::within(cluster, Permissions::ALL)
    }

    /// Runs the checks for which the user has the permissions.
    pub(crate) fn within(
        cluster: &mut Cluster,
        permissions: Permissions<'_>,
    ) -> Result<Self, Failure> {
        // A broker that goes down during the checks is a finding, and no reason to wait.
        cluster.with_retries(Retries::Once, |it| Self::check(it, permissions))
    }

    fn check(cluster: &mut Cluster, permissions: Permissions<'_>) -> Result<Self, Failure> {
        cluster.refresh(None, false)?;
        let mut health = Self {
            may_describe: permissions.has(&Permission::DescribeCluster),
            has_configs: permissions.has(&Permission::DescribeClusterConfigs),
            ..Self::default()
        };
        if !health.has_configs {
            (health.skipped).push(("node_faults", Permission::DescribeClusterConfigs));
        }
        let responsive = health.check_brokers(cluster)?;
        let members = health.check_quorum(cluster)?;
        // Use a broker that responded, because one that is down stays listed while there is no
        // controller.
        let configs = match responsive.filter(|_| health.has_configs) {
            Some(node) => Admin::new(cluster).configs(&ConfigResource::Broker(node))?,
            None => Vec::new(),
        };
        if let Some(node) = responsive.filter(|_| health.has_configs) {
            let listed = Admin::new(cluster).broker_config(node, ORPHANED_DEFAULTS);
            health.orphaned_defaults = listed.ok().flatten().filter(|it| !it.is_empty());
        }
        health.find_behind(cluster);
        if members > 1 {
            health.check_level(cluster);
        }
        health.check_partitions(cluster, &configs, permissions)?;
        health.check_offsets_topic(cluster, &configs);
        health.check_mirrors(cluster);
        Ok(health)
    }

    /// Checks the controller quorum, and returns the number of its members.
    fn check_quorum(&mut self, cluster: &mut Cluster) -> Result<usize, Failure> {
        let down = self.problems.iter().filter_map(|it| match it {
            Problem::Fenced { node, .. } | Problem::Unreachable { node, .. } => Some(*node),
            _ => None,
        });
        let quorum = if self.may_describe {
            QuorumHealth::of(cluster, &down.collect::<Vec<_>>())?
        } else {
            QuorumHealth::of_metadata(cluster)
        };
        self.problems.splice(..0, quorum.problems);
        Ok(quorum.members)
    }

    /// Finds out whether an upgraded cluster still lacks the level that detects every fork.
    fn check_level(&mut self, cluster: &mut Cluster) {
        let node = self.responding.first().filter(|_| self.behind.is_empty());
        let features = node.and_then(|&node| Admin::new(cluster).features(node).ok());
        let wanted = LEVEL_TERM_IDS.cast_signed();
        self.needs_upgrade = features.into_iter().flatten().any(|it| {
            it.name == LEVEL_FEATURE
                && it.level < Some(wanted)
                && it.supported.is_some_and(|it| it.1 >= wanted)
        });
    }

    /// Checks every broker, and returns one that responded.
    fn check_brokers(&mut self, cluster: &mut Cluster) -> Result<Option<NodeId>, Failure> {
        let described = Admin::new(cluster).describe_cluster()?;
        self.brokers = described.brokers.len();
        let mut responsive = None;
        let mut faults = BTreeMap::new();
        for broker in described.brokers.iter().filter(|it| !it.is_fenced) {
            let node = broker.node;
            let reported = if self.has_configs {
                Admin::new(cluster).broker_config(node, FAULTS)
            } else {
                Ok(None)
            };
            let reported = match reported {
                Ok(reported) => reported,
                // The next check would wait for the broker again.
                Err(error @ client::Error::TimedOut { .. }) => {
                    let reason = describe_error(&error);
                    self.problems.push(Problem::Unreachable { node, reason });
                    continue;
                }
                Err(_) => None,
            };
            for (faulty, fault) in parse_faults(&reported.unwrap_or_default()) {
                // A node knows its own fault best.
                if faulty == node || !faults.contains_key(&faulty) {
                    faults.insert(faulty, fault);
                }
            }
            if self.check_directories(cluster, node) {
                responsive = Some(node);
                self.responding.push(node);
            }
        }
        for broker in described.brokers.iter().filter(|it| it.is_fenced) {
            let (node, fault) = (broker.node, faults.remove(&broker.node));
            self.problems.push(Problem::Fenced { node, fault });
        }
        // The remaining silent nodes are dedicated controllers, which the quorum's check covers.
        let faults = faults.into_iter();
        let faults = faults.filter(|(_, it)| it.cause != "no_heartbeat");
        let problems = faults.map(|(node, fault)| Problem::NodeFault { node, fault });
        self.problems.extend(problems);
        Ok(responsive)
    }

    /// Checks a broker's log directories, and returns whether the broker responded.
    fn check_directories(&mut self, cluster: &mut Cluster, node: NodeId) -> bool {
        let directories = if self.may_describe {
            Admin::new(cluster).log_directories(node)
        } else {
            // Every client may send this request.
            Admin::new(cluster).features(node).map(|_| Vec::new())
        };
        let directories = match directories {
            Ok(directories) => directories,
            Err(error) => {
                let reason = describe_error(&error);
                self.problems.push(Problem::Unreachable { node, reason });
                return false;
            }
        };
        self.log_directories += directories.len();
        let reserve = self.reserve_of(cluster, node);
        let directories = directories.into_iter();
        let found = directories.filter_map(|directory| directory_problem(node, directory, reserve));
        self.problems.extend(found);
        true
    }

    /// Returns a broker's reserve, or the default if the broker is Kafka or the user may not see it.
    fn reserve_of(&self, cluster: &mut Cluster, node: NodeId) -> ByteCount {
        let ask = || Admin::new(cluster).broker_config(node, DISK_RESERVE).ok()?;
        let stated = self.has_configs.then(ask).flatten();
        stated
            .and_then(|it| it.parse().ok())
            .map_or_else(|| NodeConfig::default().disk_reserve, ByteCount)
    }

    fn find_behind(&mut self, cluster: &mut Cluster) {
        let level_max = |&node: &NodeId| {
            let features = Admin::new(cluster).features(node).ok()?;
            // Release 0.2.0 does not advertise the feature.
            let feature = features.into_iter().find(|it| it.name == LEVEL_FEATURE);
            Some((
                node,
                feature.and_then(|it| it.supported).map_or(0, |it| it.1),
            ))
        };
        let levels: Vec<(NodeId, i16)> = self.responding.iter().filter_map(level_max).collect();
        let newest = levels.iter().map(|it| it.1).max();
        let behind = levels.iter().filter(|it| Some(it.1) < newest);
        self.behind = behind.map(|it| it.0).collect();
    }

    fn check_partitions(
        &mut self,
        cluster: &mut Cluster,
        broker: &[Config],
        permissions: Permissions<'_>,
    ) -> Result<(), Failure> {
        // riverrun caps `min.insync.replicas` at the replication factor. Kafka does not, and
        // rejects writes to a partition that has fewer replicas. Only riverrun has a console, whose
        // user may not see the configs.
        let caps_min_isr = !self.has_configs || broker.iter().any(|it| it.name == DURABILITY);
        let names: Vec<String> = cluster.metadata().topics.keys().cloned().collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut permitted = |check, permission: fn(String) -> Permission| {
            let permitted = permissions.filter(names.clone(), permission);
            let lacking = names.iter().find(|it| permitted.binary_search(it).is_err());
            (self.skipped).extend(lacking.map(|&it| (check, permission(it.to_owned()))));
            permitted
        };
        let described = permitted("min_in_sync", Permission::DescribeTopicConfigs);
        let readable = permitted("partition_faults", Permission::ReadTopic);
        let values = Admin::new(cluster).topics_config(&described, MIN_IN_SYNC)?;
        self.check_replica_counts(cluster, broker, &described)?;
        // Skip topics that were deleted in the meantime.
        let wanted: BTreeMap<String, usize> = values
            .into_iter()
            .filter_map(|(topic, value)| Some((topic, value.ok()??.parse().ok()?)))
            .collect_map();
        let partitions: Vec<PartitionKey> = readable
            .iter()
            .flat_map(|it| partitions_of(cluster, it))
            .collect();
        let mut faults = self.faults(cluster, &partitions);
        for (topic, known) in &cluster.metadata().topics {
            self.topics += 1;
            self.partitions += known.partitions.len();
            for partition in &known.partitions {
                let mut wanted = wanted.get(topic).copied();
                if caps_min_isr {
                    wanted = wanted.map(|wanted| wanted.min(partition.replicas.len()));
                }
                let mut found = partition_problems(partition, wanted);
                let mut reason = faults.remove(&(topic.clone(), partition.index));
                if reason.is_some() && !found.contains(&PartitionProblem::Leaderless) {
                    found.insert(0, PartitionProblem::Faulty);
                }
                let problem = |problem| Problem::Partition {
                    topic: topic.clone(),
                    partition: partition.index,
                    problem,
                    reason: reason.take(),
                };
                self.problems.extend(found.into_iter().map(problem));
            }
        }
        Ok(())
    }

    /// Finds the topics that have too few replicas without having asked for that.
    fn check_replica_counts(
        &mut self,
        cluster: &mut Cluster,
        broker: &[Config],
        topics: &[&str],
    ) -> Result<(), Failure> {
        let factor = broker.iter().find(|it| it.name == DEFAULT_FACTOR);
        let factor: Option<usize> = factor.and_then(|it| it.value.as_ref()?.parse().ok());
        let wanted = factor.map_or(0, |factor| factor.min(self.brokers));
        let is_short = |name: &&str| (1..wanted).contains(&fewest_replicas(cluster, name));
        let short: Vec<&str> = topics.iter().copied().filter(is_short).collect();
        let causes = Admin::new(cluster).topics_config(&short, SHORTFALL)?;
        for (topic, cause) in causes {
            let replicas = fewest_replicas(cluster, &topic);
            match cause.ok().flatten().as_deref() {
                Some("grown") => self.problems.push(Problem::FewReplicas {
                    topic,
                    replicas,
                    wanted,
                }),
                Some(_) => self.single_replicas.push(topic),
                None => {}
            }
        }
        Ok(())
    }

    fn orphaned_defaults_warning(&self) -> Option<String> {
        let settings = self.orphaned_defaults.as_ref()?;
        Some(line(&format!(
            "warning: these stored defaults apply although no node's file has them: {settings}; write \
             the values that you want into all files"
        )))
    }

    fn single_replicas_warning(&self) -> Option<String> {
        let mut names: Vec<&str> = self.single_replicas.iter().map(String::as_str).collect();
        if names.len() > NAMED_TOPICS_MAX {
            names.truncate(NAMED_TOPICS_MAX);
            names.push("...");
        }
        (!names.is_empty()).then(|| {
            format!(
                "warning: a lost disk loses records of {} with one replica ({}); run `riverrun topic \
                 reassign TOPIC --replication {}`\n",
                counted(self.single_replicas.len(), "topic"),
                names.join(", "),
                self.brokers.min(3),
            )
        })
    }

    /// Returns the faults of each faulty partition's replicas, with the leader's first.
    fn faults(
        &self,
        cluster: &mut Cluster,
        partitions: &[PartitionKey],
    ) -> BTreeMap<PartitionKey, String> {
        let mut faults = BTreeMap::<PartitionKey, Vec<String>>::new();
        for &node in &self.responding {
            let found = Admin::new(cluster).replica_faults(node, partitions);
            for (key, reason) in found.unwrap_or_default() {
                let leader = cluster.metadata().leader(&key.0, key.1);
                let reasons = faults.entry(key).or_default();
                if leader.map_or(reasons.is_empty(), |leader| leader == node) {
                    reasons.insert(0, reason);
                } else {
                    reasons.push(format!("the replica on broker {node}: {reason}"));
                }
            }
        }
        let joined = faults.into_iter().map(|(key, all)| (key, all.join("; ")));
        joined.collect_map()
    }

    fn check_mirrors(&mut self, cluster: &mut Cluster) {
        let mut stale: Vec<String> = Vec::new();
        for &node in self.responding.iter().filter(|_| self.has_configs) {
            if let Ok(Some(names)) = Admin::new(cluster).broker_config(node, STALE_MIRRORS) {
                stale.extend(names.split(',').map(str::to_owned));
            }
        }
        stale.retain(|it| cluster.metadata().topics.contains_key(it));
        stale.sort_unstable();
        stale.dedup();
        self.problems.extend(
            stale
                .into_iter()
                .map(|topic| Problem::StaleMirror { topic }),
        );
    }

    /// Checks that the offsets topic has the configured replication factor, as far as there are
    /// enough brokers.
    fn check_offsets_topic(&mut self, cluster: &Cluster, broker: &[Config]) {
        let known = cluster.metadata().topics.get(OFFSETS_TOPIC);
        let replicas = known.and_then(|it| Some(it.partitions.first()?.replicas.len()));
        let factor = broker.iter().find(|it| it.name == OFFSETS_FACTOR);
        let factor: Option<usize> = factor.and_then(|it| it.value.as_ref()?.parse().ok());
        let Some(replicas) = replicas else {
            // A standalone node ignores the factor.
            let has_voters = |it: &Config| it.name == "quorum.voters" && it.value.is_some();
            let factor = factor.filter(|it| *it > self.brokers && broker.iter().any(has_voters));
            self.groups_obstacle = factor.map(|factor| {
                format!("consumer groups cannot start, because {OFFSETS_FACTOR} requires {factor} brokers")
            });
            return;
        };
        let wanted = factor.map_or(0, |factor| factor.min(self.brokers));
        if replicas < wanted {
            self.problems.push(Problem::FewReplicas {
                topic: OFFSETS_TOPIC.to_owned(),
                replicas,
                wanted,
            });
        }
    }

    pub(crate) fn report(&self) -> Report {
        let totals = format!(
            "{}, {}, {}, {}",
            counted(self.brokers, "broker"),
            counted(self.topics, "topic"),
            counted(self.partitions, "partition"),
            counted(self.log_directories, "log directory"),
        );
        let text = match self.problems.len() {
            0 => format!("healthy: {totals}\n"),
            count => {
                let count = counted(count, "problem");
                format!("{}\n{count} in {totals}\n", format_problems(&self.problems))
            }
        };
        let notes = self.behind.iter().map(|node| {
            format!(
                "note: broker {node} runs an older release, which holds back the metadata level\n"
            )
        });
        let upgrade = self.needs_upgrade.then(|| UPGRADE_WARNING.to_owned());
        let groups = self
            .groups_obstacle
            .iter()
            .map(|it| line(&format!("note: {it}")));
        let text = notes
            .chain(upgrade)
            .chain(self.single_replicas_warning())
            .chain(self.orphaned_defaults_warning())
            .chain(groups)
            .chain([text])
            .collect();
        let problem = |problem: &Problem| {
            let mut document = problem.to_json();
            document["message"] = problem.to_string().into();
            document
        };
        let problems: Vec<_> = self.problems.iter().map(problem).collect();
        let mut json = json!({
            "healthy": self.problems.is_empty(),
            "brokers": self.brokers,
            "topics": self.topics,
            "partitions": self.partitions,
            "log_directories": self.log_directories,
            "problems": problems,
            "needs_upgrade": self.needs_upgrade,
            "brokers_behind": self.behind.iter().map(|node| node.0).collect::<Vec<_>>(),
        });
        if let Some(reason) = &self.groups_obstacle {
            json["groups_unavailable"] = reason.as_str().into();
        }
        if let Some(settings) = &self.orphaned_defaults {
            json["orphaned_defaults"] = settings.as_str().into();
        }
        if !self.single_replicas.is_empty() {
            json["single_replica_topics"] = self.single_replicas.clone().into();
        }
        for (check, permission) in &self.skipped {
            note_missing(&mut json, check, permission);
        }
        Report { text, json }
    }
}

/// Returns the lowest replica count among a topic's partitions, or 0 if the topic is unknown.
fn fewest_replicas(cluster: &Cluster, topic: &str) -> usize {
    let known = cluster.metadata().topics.get(topic);
    let partitions = known.into_iter().flat_map(|it| &it.partitions);
    partitions.map(|it| it.replicas.len()).min().unwrap_or(0)
}

/// Returns why a broker's files from before a rebuild are still needed, if it says so.
pub(crate) fn old_logs(cluster: &mut Cluster, node: NodeId) -> Option<String> {
    let reported = Admin::new(cluster).broker_config(node, FAULTS).ok()??;
    let mut faults = parse_faults(&reported).into_iter();
    Some(faults.find(|it| it.1.cause == "old_logs")?.1.reason)
}

/// Parses the value of [`FAULTS`]. Entries that cannot be read are skipped.
fn parse_faults(text: &str) -> Vec<(NodeId, Fault)> {
    let parse = |entry: &Value| {
        let node = NodeId(entry["node"].as_i64()?.try_into().ok()?);
        let cause = entry["cause"].as_str()?.to_owned();
        let reason = entry["reason"].as_str()?.to_owned();
        Some((node, Fault { cause, reason }))
    };
    let entries: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
    entries.iter().filter_map(parse).collect()
}
