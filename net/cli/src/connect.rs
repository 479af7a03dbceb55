//! Reaching a cluster and its topics, and what to say when it fails.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{io, thread};

use broker::causes::with_causes;
use client::Error;
use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster, ClusterOptions, Peer};
use types::{ErrorCode, NodeId};

use crate::args::Bootstrap;
use crate::failure::{Failure, complain};

/// How long the first answer may take until something is said about it.
const QUIET_MAX: Duration = Duration::from_secs(2);

/// Connects to the first broker that answers.
pub(crate) fn connect(bootstrap: &Bootstrap) -> Result<Cluster, Failure> {
    let addresses: Vec<&str> = bootstrap.addresses.iter().map(String::as_str).collect();
    let (answered, waiting) = mpsc::channel::<()>();
    let asked = addresses.join(", ");
    let patience = thread::Builder::new().name("patience".to_owned());
    // Without a thread nothing is said, and nothing else is lost.
    let _told = patience.spawn(move || {
        if waiting.recv_timeout(QUIET_MAX) == Err(RecvTimeoutError::Timeout) {
            complain(&format!(
                "waiting for {asked}: a node that starts answers when most of the voters run"
            ));
        }
    });
    let connected = Cluster::connect(&addresses, ClusterOptions::default());
    drop(answered);
    connected.map_err(|error| match error {
        Error::Unreachable { .. } => {
            let (trouble, way_out) = (trouble(&error), way_out(&error));
            format!("{trouble}; is a broker running there?{way_out}").into()
        }
        Error::InvalidAddress { .. } => format!("{error}, such as localhost:9092").into(),
        other => {
            let asked = addresses.join(", ");
            let cause = with_causes(&other);
            format!(
                "no Kafka broker answers at {asked}: {cause}; is it a Kafka broker without TLS?"
            )
            .into()
        }
    })
}

/// Says in one line what is wrong with the cluster.
pub(crate) fn trouble(error: &Error) -> String {
    let Error::Unreachable { address, source } = error else {
        return with_causes(error);
    };
    // The kind reads better than the system's text, where it has one.
    let reason = match source.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::TimedOut => source.kind().to_string(),
        _ => source.to_string(),
    };
    format!("cannot connect to {address}: {reason}")
}

/// Says what starts a broker, if the address that does not answer is one of this machine.
fn way_out(error: &Error) -> &'static str {
    let Error::Unreachable { address, .. } = error else {
        return "";
    };
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    match host {
        "localhost" | "127.0.0.1" | "[::1]" => " start one: riverrun dev",
        _ => "",
    }
}

/// Makes sure that a topic is there, whether its partitions have leaders or not.
pub(crate) fn find_topic(cluster: &mut Cluster, name: &str) -> Result<(), Failure> {
    cluster.refresh(Some(&[name]), false)?;
    let metadata = cluster.metadata();
    if metadata.topics.contains_key(name) {
        return Ok(());
    }
    let refusal = metadata.refused.get(name).cloned();
    let refusal = refusal.unwrap_or_else(|| ErrorCode::UnknownTopicOrPartition.into());
    Err(missing(name, Error::refused(name, refusal)))
}

/// Makes sure that a topic is there and that the leaders of its partitions can be reached.
///
/// Without this a cluster that advertises an address which only it can reach looks like one that
/// is slow.
pub(crate) fn reach_topic(
    cluster: &mut Cluster,
    name: &str,
    may_create: bool,
) -> Result<(), Failure> {
    cluster.refresh(Some(&[name]), may_create)?;
    let places = places_of(cluster, name);
    if !places.is_empty() && leaders(cluster, name).is_empty() {
        // Waiting for a leader is in vain then.
        check_faults(cluster, &places)?;
    }
    reach(cluster, name, |cluster| {
        cluster.await_topic(name, may_create)
    })
}

/// Makes sure that the leaders which a topic has now can be reached; there may be none.
pub(crate) fn reach_leaders(cluster: &mut Cluster, name: &str) -> Result<(), Failure> {
    reach(cluster, name, |cluster| {
        cluster.refresh(Some(&[name]), false)
    })
}

/// Connects to the leaders of a topic as `look` finds them, which it does again when a node is lost.
fn reach(
    cluster: &mut Cluster,
    name: &str,
    look: impl Fn(&mut Cluster) -> Result<(), Error>,
) -> Result<(), Failure> {
    let mut lost = None;
    let reached = cluster.with_failover(|cluster| {
        look(cluster)?;
        for node in leaders(cluster, name) {
            if let Err(error) = cluster.version(Peer::Node(node), wire::api::ApiKey::Produce) {
                return if error.is_node_unreachable() {
                    lost = Some(node);
                    Err(error)
                } else {
                    Ok(Err(error))
                };
            }
        }
        Ok(Ok(()))
    });
    match reached {
        Ok(reached) => Ok(reached?),
        Err(error) => Err(match lost {
            Some(node) if error.is_node_unreachable() => {
                let trouble = trouble(&error);
                format!("{trouble}, the address that the cluster returns for node {node}").into()
            }
            _ => missing(name, error),
        }),
    }
}

/// What is wrong with a partition, in the words of the broker that keeps it.
#[derive(Debug, thiserror::Error)]
#[error("{topic} partition {partition}: {reason}")]
pub(crate) struct Faulty {
    topic: String,
    partition: i32,
    reason: String,
}

/// Asks the brokers that keep partitions whether something is wrong with them.
///
/// *Errors*: the first of which they say so.
pub(crate) fn check_faults(cluster: &mut Cluster, places: &[PartitionKey]) -> Result<(), Faulty> {
    let faults = Admin::new(cluster).partition_faults(places);
    match faults.into_iter().next() {
        Some(((topic, partition), reason)) => Err(Faulty {
            topic,
            partition,
            reason,
        }),
        None => Ok(()),
    }
}

/// Says which file it is and why, if a broker could not read a partition and tells.
pub(crate) fn explained(cluster: &mut Cluster, topic: &str, failure: Failure) -> Failure {
    let is_unreadable = match failure.downcast_ref() {
        Some(Error::Refused { refusal, .. }) => matches!(
            refusal.known(),
            Some(ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError)
        ),
        _ => false,
    };
    if !is_unreadable {
        return failure;
    }
    let places = places_of(cluster, topic);
    match check_faults(cluster, &places) {
        Ok(()) => failure,
        Err(fault) => fault.into(),
    }
}

/// Says that a topic is not there.
pub(crate) fn missing(name: &str, error: Error) -> Failure {
    match &error {
        Error::Refused { refusal, .. }
            if refusal.known() == Some(ErrorCode::UnknownTopicOrPartition) =>
        {
            format!("there is no topic {name}; see: riverrun topic list").into()
        }
        _ => error.into(),
    }
}

/// Returns the partitions of a topic, as far as the metadata is known.
pub(crate) fn places_of(cluster: &Cluster, topic: &str) -> Vec<PartitionKey> {
    let known = cluster.metadata().topics.get(topic);
    let partitions = known.into_iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| (topic.to_owned(), partition.index))
        .collect()
}

/// Tells which nodes lead partitions of a topic.
fn leaders(cluster: &Cluster, topic: &str) -> BTreeSet<NodeId> {
    let metadata = cluster.metadata();
    let partitions = metadata.topics.get(topic).map(|topic| &topic.partitions);
    let partitions = partitions.into_iter().flatten();
    partitions
        .filter_map(|partition| metadata.leader(topic, partition.index))
        .collect()
}
