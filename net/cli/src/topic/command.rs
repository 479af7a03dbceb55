//! `riverrun topic`: what is asked of the cluster, and what is said about the answer.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use client::admin::{ConfigChange, ConfigResource, NewTopic};
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::NodeId;

use super::description::describe;
use super::recovery::recover;
use super::words::{extent, known_id, size};
use crate::cli::answer::Answer;
use crate::cli::args::{Setting, Topic, TopicAction};
use crate::cli::config_changes::{changes, document, told};
use crate::cli::config_keys::unknown_key;
use crate::cli::connect::{connect, find_topic, missing};
use crate::cli::failure::Failure;
use crate::cli::moves::{self, brokers_up, carry_out, replicas_of, without_drained};
use crate::cli::placement::Placement;
use crate::config::kafka_text;

/// Carries out one action.
pub(in crate::cli) fn run(command: &Topic) -> Result<(), Failure> {
    let mut cluster = connect(&command.bootstrap)?;
    let answer = match &command.action {
        TopicAction::Create {
            name,
            partitions,
            replication,
            configs,
        } => {
            let topic = NewTopic {
                name: name.clone(),
                partitions: *partitions,
                replication: *replication,
                configs: configs.iter().map(pair).collect(),
            };
            create(&mut cluster, topic)?
        }
        TopicAction::List => list(&mut cluster)?,
        TopicAction::Describe { name } => describe(&mut cluster, name)?,
        TopicAction::Alter {
            name,
            configs,
            unset,
            partitions,
        } => {
            let changes = changes(configs, unset);
            alter(&mut cluster, name, &changes, *partitions)?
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
                let places = moves::current_replicas(&mut cluster, Some(&[name.as_str()]))?;
                moves::cancel(&mut cluster, &places)?
            } else {
                let brokers: BTreeSet<NodeId> = brokers.iter().copied().map(NodeId).collect();
                let target = (&brokers, replication.map(usize::from));
                reassign(&mut cluster, name, target, !no_wait)?
            }
        }
        TopicAction::Recover { name, .. } => recover(&mut cluster, name)?,
        TopicAction::Delete { name } => delete(&mut cluster, name)?,
    };
    Ok(answer.print(command.output)?)
}

fn pair(setting: &Setting) -> (String, String) {
    let Setting { key, value } = setting;
    (key.clone(), kafka_text(key, value))
}

fn create(cluster: &mut Cluster, topic: NewTopic) -> Result<Answer, Failure> {
    let name = topic.name.clone();
    let results = Admin::new(cluster).create_topics(&[topic])?;
    let result = results.into_iter().next().map(|(_, result)| result);
    let created = result
        .ok_or_else(|| format!("the broker's response does not mention {name}"))?
        .map_err(|refusal| format!("{name}: {refusal}"))?;
    let size = match (created.partitions, created.replication) {
        (Some(partitions), Some(replication)) => {
            format!(" with {}", extent(partitions, replication))
        }
        // Brokers say so since version 5 of CreateTopics.
        _ => String::new(),
    };
    Ok(Answer {
        text: format!("created {name}{size}\n"),
        json: json!({
            "name": name,
            "id": known_id(created.id),
            "partitions": created.partitions,
            "replication": created.replication,
        }),
    })
}

fn list(cluster: &mut Cluster) -> Result<Answer, Failure> {
    cluster.refresh(None, false)?;
    let topics = &cluster.metadata().topics;
    let width = topics.keys().map(String::len).max().unwrap_or(0).max(5);
    let mut text = if topics.is_empty() {
        "no topics; create one: riverrun topic create NAME\n".to_owned()
    } else {
        format!("{:width$}  partitions  replicas\n", "topic")
    };
    let mut rows = Vec::new();
    for (name, topic) in topics {
        let (partitions, replication) = size(topic);
        writeln!(text, "{name:width$}  {partitions:>10}  {replication:>8}")?;
        rows.push(json!({
            "name": name,
            "id": known_id(topic.id),
            "internal": topic.internal,
            "partitions": partitions,
            "replication": replication,
        }));
    }
    let json = Value::Array(rows);
    Ok(Answer { text, json })
}

fn alter(
    cluster: &mut Cluster,
    name: &str,
    changes: &[ConfigChange],
    partitions: Option<i32>,
) -> Result<Answer, Failure> {
    let resource = ConfigResource::Topic(name.to_owned());
    let unknown = unknown_key(cluster, &resource, changes);
    if let Some(unknown) = unknown.map_err(|error| missing(name, error))? {
        return Err(unknown);
    }
    let mut admin = Admin::new(cluster);
    let mut text = String::new();
    if !changes.is_empty() {
        let altered = admin.alter_topic_configs(name, changes);
        altered.map_err(|error| missing(name, error))?;
        text.push_str(&told(name, changes));
    }
    if let Some(count) = partitions {
        let widened = admin.widen_topic(name, count);
        widened.map_err(|error| missing(name, error))?;
        writeln!(text, "{name}: {count} partitions")?;
    }
    let configs = document(changes);
    let json = json!({ "name": name, "configs": configs, "partitions": partitions });
    Ok(Answer { text, json })
}

/// Spreads a topic over these brokers, or over all if none is named.
fn reassign(
    cluster: &mut Cluster,
    name: &str,
    (chosen, count): (&BTreeSet<NodeId>, Option<usize>),
    is_awaited: bool,
) -> Result<Answer, Failure> {
    let before = replicas_of(cluster, Some(&[name]))?;
    let mut brokers = brokers_up(cluster)?;
    if let Some(unknown) = chosen.iter().find(|node| !brokers.contains_key(node)) {
        return Err(format!("there is no broker {unknown} that is up").into());
    }
    let allowed = if chosen.is_empty() {
        brokers = without_drained(cluster, brokers)?;
        // Where it is, it may stay, even on a broker that is down.
        let held = before.values().flatten();
        held.chain(brokers.keys()).copied().collect()
    } else {
        brokers.retain(|node, _| chosen.contains(node));
        chosen.clone()
    };
    let mut placement = Placement::new(brokers, before.clone());
    for (place, nodes) in &before {
        let count = count.unwrap_or(nodes.len());
        if !placement.place(place, &allowed, count) {
            let has = allowed.len();
            return Err(
                format!("{count} replicas need {count} brokers, and there are {has}").into(),
            );
        }
    }
    if !chosen.is_empty() {
        placement.balance();
    }
    carry_out(cluster, &before, placement.replicas(), is_awaited, |it| {
        it.place.0 == name
    })
}

fn delete(cluster: &mut Cluster, name: &str) -> Result<Answer, Failure> {
    let results = Admin::new(cluster).delete_topics(&[name])?;
    for (_, result) in results {
        result.map_err(|refusal| missing_or(name, refusal))?;
    }
    Ok(Answer {
        text: format!("deleted {name}\n"),
        json: json!({ "name": name }),
    })
}

fn missing_or(name: &str, refusal: client::BrokerError) -> Failure {
    let subject = name.to_owned();
    missing(name, client::Error::Refused { subject, refusal })
}
