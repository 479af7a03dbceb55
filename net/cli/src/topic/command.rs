//! Arguments and dispatch of `riverrun topic`, and its shorter subcommands.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use clap::Subcommand;
use client::admin::{ConfigChange, ConfigResource, NewTopic};
use client::blocking::{Admin, Cluster};
use serde_json::json;
use types::{CollectMap, ErrorCode, NodeId};

use super::description::{describe, format_bytes, format_size, known_id, size};
use super::figures::Figures;
use super::recovery::{preview, recover};
use super::shards::add_shards;
use super::trim::{Trim, trim};
use super::verify::verify;
use crate::args::{Common, Setting};
use crate::config::{changes, format_changes, to_json, unknown_key, warn_if_ineffective};
use crate::connect::{connect, find_topic, topic_error};
use crate::failure::Failure;
use crate::moves::{self, brokers_up, execute, replicas_of, without_drained};
use crate::output::{Report, for_each};
use crate::permissions::Permissions;
use crate::placement::Placement;
use crate::table::{Align, Table};

pub(crate) fn run(command: &Topic) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let report = match &command.action {
        TopicAction::Create(args) => {
            return for_each(&args.names, command.common.output, |name| {
                create(&mut cluster, name, args)
            });
        }
        TopicAction::List => list(&mut cluster)?,
        TopicAction::Describe { names, shards } => {
            return for_each(names, command.common.output, |name| {
                let mut report = describe(&mut cluster, name)?;
                if *shards {
                    add_shards(&mut cluster, name, &mut report);
                }
                Ok(report)
            });
        }
        TopicAction::Alter {
            names,
            configs,
            unset,
            partitions,
        } => {
            let changes = changes(configs, unset)?;
            return for_each(names, command.common.output, |name| {
                alter(&mut cluster, name, &changes, *partitions)
            });
        }
        TopicAction::Reassign {
            name,
            brokers,
            replication,
            cancel,
            no_wait,
        } => {
            find_topic(&mut cluster, name)?;
            if *cancel {
                let replicas = moves::current_replicas(&mut cluster, Some(&[name.as_str()]))?;
                moves::cancel(&mut cluster, &replicas)?
            } else {
                let brokers: BTreeSet<NodeId> = brokers.iter().copied().map(NodeId).collect();
                let target = (&brokers, replication.map(usize::from));
                reassign(&mut cluster, name, target, !no_wait)?
            }
        }
        TopicAction::Verify { name } => return verify(&mut cluster, name, command.common.output),
        TopicAction::Recover { name, dry_run, .. } if *dry_run => preview(&mut cluster, name)?,
        TopicAction::Recover { name, .. } => recover(&mut cluster, name, command.common.output)?,
        TopicAction::Trim(args) => trim(&mut cluster, args)?,
        TopicAction::Delete { names, if_exists } => {
            return for_each(names, command.common.output, |name| {
                delete(&mut cluster, name, *if_exists)
            });
        }
    };
    Ok(report.print(command.common.output)?)
}

fn create(cluster: &mut Cluster, name: &str, args: &Create) -> Result<Report, Failure> {
    let configs = changes(&args.configs, &[])?.into_iter();
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: args.partitions,
        replication: args.replication,
        configs: configs
            .filter_map(|it| Some((it.name, it.value?)))
            .collect_map(),
    };
    let results = Admin::new(cluster).create_topics(&[topic])?;
    let result = results.into_iter().next().map(|(_, result)| result);
    let created = match result
        .ok_or_else(|| format!("the broker's response does not mention {name}"))?
    {
        Ok(created) => created,
        Err(refusal)
            if args.if_not_exists && refusal.known() == Some(ErrorCode::TopicAlreadyExists) =>
        {
            return Ok(Report {
                text: format!("{name} already exists\n"),
                json: json!({ "name": name, "id": null, "partitions": null, "replication": null, "existed": true }),
            });
        }
        Err(refusal) => return Err(format!("{name}: {refusal}").into()),
    };
    if !args.configs.is_empty() {
        warn_if_ineffective(cluster, &ConfigResource::Topic(name.to_owned()));
    }
    let size = match (created.partitions, created.replication) {
        (Some(partitions), Some(replication)) => {
            format!(" with {}", format_size(partitions, replication))
        }
        // These fields are returned only since CreateTopics version 5.
        _ => String::new(),
    };
    Ok(Report {
        text: format!("created {name}{size}\n"),
        json: json!({
            "name": name,
            "id": known_id(created.id),
            "partitions": created.partitions,
            "replication": created.replication,
        }),
    })
}

fn list(cluster: &mut Cluster) -> Result<Report, Failure> {
    cluster.refresh(None, false)?;
    let topics = cluster.metadata().topics.clone();
    let names: Vec<&str> = topics.keys().map(String::as_str).collect();
    let figures = Figures::of(cluster, &names, Permissions::ALL);
    let mut table = Table::new([
        ("topic", Align::Left),
        ("partitions", Align::Right),
        ("replicas", Align::Right),
        ("size", Align::Right),
        ("", Align::Left),
    ]);
    let mut rows = Vec::new();
    for (name, topic) in &topics {
        let (partitions, replication) = size(topic);
        let figures = &figures[name];
        let mut marks = Vec::from_iter(figures.is_mirror.then(|| "mirror".to_owned()));
        if figures.is_tiered {
            marks.push(format!(
                "tiered, {} local",
                format_bytes(figures.local_size())
            ));
        }
        table.row([
            name.clone(),
            partitions.to_string(),
            replication.to_string(),
            format_bytes(figures.total_size()),
            marks.join(", "),
        ]);
        let mut row = json!({
            "name": name,
            "id": known_id(topic.id),
            "internal": topic.internal,
            "partitions": partitions,
            "replication": replication,
        });
        figures.add_to(&mut row);
        rows.push(row);
    }
    let if_empty = "no topics; create one: riverrun topic create NAME";
    Ok(Report::list(&table, rows, if_empty))
}

fn alter(
    cluster: &mut Cluster,
    name: &str,
    changes: &[ConfigChange],
    partitions: Option<i32>,
) -> Result<Report, Failure> {
    let resource = ConfigResource::Topic(name.to_owned());
    let unknown = unknown_key(cluster, &resource, changes);
    if let Some(unknown) = unknown.map_err(|error| topic_error(name, error))? {
        return Err(unknown);
    }
    let mut admin = Admin::new(cluster);
    let mut text = String::new();
    if !changes.is_empty() {
        let altered = admin.alter_topic_configs(name, changes);
        altered.map_err(|error| topic_error(name, error))?;
        text.push_str(&format_changes(name, changes));
    }
    if let Some(count) = partitions {
        let increased = admin.create_partitions(name, count);
        increased.map_err(|error| topic_error(name, error))?;
        writeln!(text, "{name}: {count} partitions")?;
    }
    if !changes.is_empty() {
        warn_if_ineffective(cluster, &resource);
    }
    let configs = to_json(changes);
    let json = json!({ "name": name, "configs": configs, "partitions": partitions });
    Ok(Report { text, json })
}

/// Reassigns a topic to the `chosen` brokers, or to any broker if the set is empty.
fn reassign(
    cluster: &mut Cluster,
    name: &str,
    (chosen, count): (&BTreeSet<NodeId>, Option<usize>),
    should_wait: bool,
) -> Result<Report, Failure> {
    let before = replicas_of(cluster, Some(&[name]))?;
    let mut brokers = brokers_up(cluster)?;
    if let Some(unknown) = chosen.iter().find(|node| !brokers.contains_key(node)) {
        return Err(format!("broker {unknown} is unknown or down").into());
    }
    let allowed = if chosen.is_empty() {
        brokers = without_drained(cluster, brokers)?;
        // Existing replicas may stay where they are, even on a broker that is down.
        let held = before.values().flatten();
        held.chain(brokers.keys()).copied().collect()
    } else {
        brokers.retain(|node, _| chosen.contains(node));
        chosen.clone()
    };
    let mut placement = Placement::new(brokers, before.clone());
    for (key, nodes) in &before {
        let count = count.unwrap_or(nodes.len());
        if !placement.assign(key, &allowed, count) {
            let has = allowed.len();
            return Err(format!(
                "{count} replicas need {count} brokers, but only {has} are available"
            )
            .into());
        }
    }
    if !chosen.is_empty() {
        placement.balance();
    }
    execute(cluster, &before, placement.replicas(), should_wait, |it| {
        it.partition.0 == name
    })
}

fn delete(cluster: &mut Cluster, name: &str, if_exists: bool) -> Result<Report, Failure> {
    let results = Admin::new(cluster).delete_topics(&[name])?;
    for (_, result) in results {
        let code = result.as_ref().err().and_then(client::BrokerError::known);
        if if_exists && code == Some(ErrorCode::UnknownTopicOrPartition) {
            return Ok(Report {
                text: format!("{name} does not exist\n"),
                json: json!({ "name": name, "existed": false }),
            });
        }
        result.map_err(|refusal| topic_error(name, client::Error::refused(name, refusal)))?;
    }
    Ok(Report {
        text: format!("deleted {name}\n"),
        json: json!({ "name": name }),
    })
}

/// Arguments of `riverrun topic`.
#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct Topic {
    #[command(subcommand)]
    pub(crate) action: TopicAction,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// Arguments of `riverrun topic create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// The topic names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// The number of partitions [default: set by the broker]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The replication factor [default: set by the broker]
    #[arg(short, long, aliases = ["replicas", "replication-factor"], value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication: Option<i16>,
    /// Set a topic configuration; can be repeated
    #[arg(
        short,
        long = "config",
        alias = "topic-config",
        value_name = "KEY=VALUE"
    )]
    configs: Vec<Setting>,
    /// Leave an existing topic as it is, instead of failing
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TopicAction {
    /// Create topics
    Create(Create),
    /// List topics with their sizes
    #[command(alias = "ls")]
    List,
    /// Show the partitions, offsets and configuration of topics
    Describe {
        /// The topic names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Also show the shards of all replicas, and measure for a second how busy they are
        #[arg(long)]
        shards: bool,
    },
    /// Change the configuration or partition count of topics
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Alter {
        /// The topic names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Set a topic configuration; can be repeated
        #[arg(short, long = "config", value_name = "KEY=VALUE", group = "change")]
        configs: Vec<Setting>,
        /// Reset a topic configuration to its default; can be repeated
        #[arg(short, long = "unset", value_name = "KEY", group = "change")]
        unset: Vec<String>,
        /// Increase the number of partitions to N
        #[arg(
            short,
            long,
            value_name = "N",
            group = "change",
            value_parser = clap::value_parser!(i32).range(1..)
        )]
        partitions: Option<i32>,
    },
    /// Move a topic's replicas to other brokers, or change its replication factor
    #[command(group = clap::ArgGroup::new("target").required(true).multiple(true))]
    Reassign {
        /// The topic name
        name: String,
        /// The brokers to assign the replicas to, separated by commas
        #[arg(
            long,
            value_name = "ID,...",
            group = "target",
            value_delimiter = ',',
            value_parser = clap::value_parser!(i32).range(0..)
        )]
        brokers: Vec<i32>,
        /// The new replication factor
        #[arg(
            short,
            long,
            value_name = "N",
            group = "target",
            value_parser = clap::value_parser!(u16).range(1..)
        )]
        replication: Option<u16>,
        /// Cancel the topic's ongoing reassignments
        #[arg(long, group = "target", conflicts_with_all = ["brokers", "replication"])]
        cancel: bool,
        /// Start the reassignments without waiting for them to finish
        #[arg(long)]
        no_wait: bool,
    },
    /// Check every replica of a topic on its disk and compare the replicas; exit with 1 if there
    /// are problems
    Verify {
        /// The topic name
        name: String,
    },
    /// Run an unclean leader election for leaderless partitions, which may lose committed records,
    /// and skip records that are damaged or missing on all replicas
    Recover {
        /// The topic name
        name: String,
        /// Confirm that records may be permanently lost
        #[arg(long, required_unless_present = "dry_run")]
        accept_data_loss: bool,
        /// Only list the elections and the offsets that would be dropped
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete the records before an offset or a time
    #[command(alias = "trim-prefix")]
    Trim(Trim),
    /// Delete topics and their records
    Delete {
        /// The topic names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Skip a topic that does not exist, instead of failing
        #[arg(long)]
        if_exists: bool,
    },
}
