//! Connects to a cluster and to partition leaders, and turns failures into helpful messages.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{io, thread};

use broker::causes::with_causes;
use client::Error;
use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster, ClusterOptions, Peer};
use client::properties::Properties;
use client::security::Security;
use types::{ErrorCode, NodeId};

use crate::args::Bootstrap;
use crate::failure::{Failure, print_stderr};
use crate::profile::Target;

/// A notice is printed if the first response takes longer than this.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

/// Connects to the first bootstrap broker that responds.
pub(crate) fn connect(bootstrap: &Bootstrap) -> Result<Cluster, Failure> {
    connect_to(&bootstrap.target()?, "--command-config")
}

/// Like [`connect`]. `config_flag` is the option that a hint about TLS and SASL names.
pub(crate) fn connect_to(target: &Target, config_flag: &str) -> Result<Cluster, Failure> {
    let options = options(target)?;
    let addresses: Vec<&str> = target.addresses.iter().map(String::as_str).collect();
    let (done, waiting) = mpsc::channel::<()>();
    let listed = addresses.join(", ");
    let builder = thread::Builder::new().name("patience".to_owned());
    // If the thread cannot be spawned, only the notice is lost.
    let _spawned = builder.spawn(move || {
        if waiting.recv_timeout(NOTICE_DELAY) == Err(RecvTimeoutError::Timeout) {
            print_stderr(&format!(
                "waiting for {listed}: a starting node responds once a majority of the voters is running"
            ));
        }
    });
    let hint = match (options.security.has_tls(), options.security.has_sasl()) {
        (false, false) => {
            format!("is this a Kafka listener without TLS? For TLS or SASL, use {config_flag}")
        }
        _ => "does security.protocol match the listener?".to_owned(),
    };
    let connected = Cluster::connect(&addresses, options);
    drop(done);
    connected.map_err(|error| match error {
        Error::Unreachable { .. } => {
            let (reason, hint) = (describe_error(&error), start_hint(&error));
            format!("{reason}; is a broker running there?{hint}").into()
        }
        Error::InvalidAddress { .. } => format!("{error}, such as localhost:9092").into(),
        Error::Tls { .. } | Error::Authentication { .. } | Error::Token(_) => error.into(),
        other => {
            let listed = addresses.join(", ");
            let cause = with_causes(&other);
            format!("no Kafka broker responded at {listed}: {cause}; {hint}").into()
        }
    })
}

/// Replaces a wildcard listen address with a loopback address that this machine has, in the same
/// family if possible.
pub(crate) fn reachable(address: SocketAddr) -> SocketAddr {
    let mut loopbacks: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    match address.ip().to_canonical() {
        ip if !ip.is_unspecified() => return SocketAddr::new(ip, address.port()),
        IpAddr::V4(_) => {}
        IpAddr::V6(_) => loopbacks.reverse(),
    }
    let exists = |&ip: &IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    let ip = loopbacks.into_iter().find(exists).unwrap_or(loopbacks[0]);
    SocketAddr::new(ip, address.port())
}

/// Returns the client's options for a target.
pub(crate) fn options(target: &Target) -> Result<ClusterOptions, Failure> {
    let Some(path) = &target.command_config else {
        return Ok(ClusterOptions::default());
    };
    let security = Security::from_properties(&Properties::read(path)?);
    let invalid = |error| format!("{}: {}", path.display(), with_causes(&error));
    Ok(ClusterOptions {
        security: security.map_err(invalid)?,
        ..ClusterOptions::default()
    })
}

/// Returns the error code with which a broker has refused a request.
pub(crate) fn refusal_code(error: &Error) -> Option<ErrorCode> {
    match error {
        Error::Refused { refusal, .. } => refusal.known(),
        _ => None,
    }
}

/// Formats a client error as one line.
pub(crate) fn describe_error(error: &Error) -> String {
    let Error::Unreachable { address, source } = error else {
        return with_causes(error);
    };
    // For these errors, the kind is more readable than the operating system's message.
    let reason = match source.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::TimedOut => source.kind().to_string(),
        _ => source.to_string(),
    };
    format!("cannot connect to {address}: {reason}")
}

/// Returns a hint to start a broker if the unreachable address is a loopback address.
fn start_hint(error: &Error) -> &'static str {
    let Error::Unreachable { address, .. } = error else {
        return "";
    };
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    match host {
        "localhost" | "127.0.0.1" | "[::1]" => " start one: riverrun dev",
        _ => "",
    }
}

/// Checks that a topic exists. Its partitions do not need to have leaders.
pub(crate) fn find_topic(cluster: &mut Cluster, name: &str) -> Result<(), Failure> {
    cluster.refresh(Some(&[name]), false)?;
    let metadata = cluster.metadata();
    if metadata.topics.contains_key(name) {
        return Ok(());
    }
    let refusal = metadata.refused.get(name).cloned();
    let refusal = refusal.unwrap_or_else(|| ErrorCode::UnknownTopicOrPartition.into());
    Err(topic_error(name, Error::refused(name, refusal)))
}

/// Checks that a topic exists and that its partition leaders are reachable.
///
/// Without this check, a cluster that advertises an unreachable address would only appear to be
/// slow.
pub(crate) fn reach_topic(
    cluster: &mut Cluster,
    name: &str,
    may_create: bool,
) -> Result<(), Failure> {
    cluster.refresh(Some(&[name]), may_create)?;
    let partitions = partitions_of(cluster, name);
    if !partitions.is_empty() && leaders(cluster, name).is_empty() {
        // There is no point in waiting for a leader if the replicas are faulty.
        check_faults(cluster, &partitions)?;
    }
    reach(cluster, &[name], |cluster| {
        cluster.await_topic(name, may_create)
    })
}

/// Like [`reach_topic`] for each topic, with one Metadata request for all that have a leader.
pub(crate) fn reach_topics(cluster: &mut Cluster, names: &[&str]) -> Result<(), Failure> {
    reach(cluster, names, |cluster| {
        cluster.refresh(Some(names), false)
    })?;
    for name in names {
        if leaders(cluster, name).is_empty() {
            reach_topic(cluster, name, false)?;
        }
    }
    Ok(())
}

/// Checks that the topic's current leaders, if any, are reachable.
pub(crate) fn reach_leaders(cluster: &mut Cluster, name: &str) -> Result<(), Failure> {
    reach(cluster, &[name], |cluster| {
        cluster.refresh(Some(&[name]), false)
    })
}

/// Connects to the leaders of topics. `refresh` updates the metadata, and is called again after a
/// node turns out to be unreachable.
fn reach(
    cluster: &mut Cluster,
    names: &[&str],
    refresh: impl Fn(&mut Cluster) -> Result<(), Error>,
) -> Result<(), Failure> {
    let mut unreachable = None;
    let reached = cluster.with_failover(|cluster| {
        refresh(cluster)?;
        let nodes: BTreeSet<NodeId> = names.iter().flat_map(|it| leaders(cluster, it)).collect();
        for node in nodes {
            if let Err(error) = cluster.version(Peer::Node(node), wire::api::ApiKey::Produce) {
                return if error.is_node_unreachable() || error.is_connection_lost() {
                    unreachable = Some(node);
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
        Err(error) => Err(match unreachable {
            Some(node) if error.is_node_unreachable() => {
                let reason = describe_error(&error);
                format!("{reason} (the advertised address of node {node})").into()
            }
            _ => topic_error(&names.join(", "), error),
        }),
    }
}

/// A partition fault, as reported by a broker that has a replica.
#[derive(Debug, thiserror::Error)]
#[error("{topic} partition {partition}: {reason}")]
pub(crate) struct PartitionFault {
    topic: String,
    partition: i32,
    reason: String,
}

/// Queries the brokers for faults of these partitions, and fails with the first one.
pub(crate) fn check_faults(
    cluster: &mut Cluster,
    partitions: &[PartitionKey],
) -> Result<(), PartitionFault> {
    let faults = Admin::new(cluster).partition_faults(partitions);
    match faults.into_iter().next() {
        Some(((topic, partition), reason)) => Err(PartitionFault {
            topic,
            partition,
            reason,
        }),
        None => Ok(()),
    }
}

/// Replaces a storage or corruption error with the broker's fault report, if there is one, because
/// the report names the file and the cause.
pub(crate) fn with_fault_details(cluster: &mut Cluster, topic: &str, failure: Failure) -> Failure {
    let code = failure.downcast_ref().and_then(refusal_code);
    if !matches!(
        code,
        Some(ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError)
    ) {
        return failure;
    }
    let partitions = partitions_of(cluster, topic);
    match check_faults(cluster, &partitions) {
        Ok(()) => failure,
        Err(fault) => fault.into(),
    }
}

/// Adds a hint to the error if it means that the topic does not exist.
pub(crate) fn topic_error(name: &str, error: Error) -> Failure {
    if refusal_code(&error) == Some(ErrorCode::UnknownTopicOrPartition) {
        return format!("there is no topic {name}; see: riverrun topic list").into();
    }
    error.into()
}

/// Returns the partitions of a topic according to the cached metadata.
pub(crate) fn partitions_of(cluster: &Cluster, topic: &str) -> Vec<PartitionKey> {
    let known = cluster.metadata().topics.get(topic);
    let partitions = known.into_iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| (topic.to_owned(), partition.index))
        .collect()
}

/// Returns the nodes that lead at least one partition of the topic.
fn leaders(cluster: &Cluster, topic: &str) -> BTreeSet<NodeId> {
    let leader = |(_, index): PartitionKey| cluster.metadata().leader(topic, index);
    partitions_of(cluster, topic)
        .into_iter()
        .filter_map(leader)
        .collect()
}
