//! `riverrun cluster describe`: brokers, controller, features, log directories.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use broker::http::Permission;
use client::admin::{DescribedBroker, Feature, LogDirectory, Quorum};
use client::blocking::{Admin, Cluster};
use indicatif::HumanBytes;
use serde_json::{Value, json};
use types::name::host_and_port;
use types::{ByteCount, CollectMap, NodeId};

use crate::admin_port::ADMIN_LISTENER;
use crate::connect::describe_error;
use crate::failure::Failure;
use crate::moves;
use crate::output::{Report, line};
use crate::permissions::Permissions;
use crate::table::{Align, Table, or_dash};

/// A broker's log directories, or the error from DescribeLogDirs.
type Directories = (NodeId, Result<Vec<LogDirectory>, client::Error>);

/// Whether each broker is drained. Brokers that did not respond are absent.
type Drained = BTreeMap<NodeId, bool>;

pub(super) fn describe(cluster: &mut Cluster) -> Result<Report, Failure> {
    describe_within(cluster, Permissions::ALL)
}

/// Describes as much of the cluster as the user may see.
pub(crate) fn describe_within(
    cluster: &mut Cluster,
    permissions: Permissions<'_>,
) -> Result<Report, Failure> {
    let may_describe = permissions.has(&Permission::DescribeCluster);
    let has_configs = permissions.has(&Permission::DescribeClusterConfigs);
    let described = Admin::new(cluster).describe_cluster()?;
    let quorum = match may_describe.then(|| Admin::new(cluster).quorum()) {
        Some(Ok(quorum)) => quorum,
        // Without DescribeQuorum, fall back to the controller that DescribeCluster reports.
        None | Some(Err(client::Error::UnsupportedApi { .. } | client::Error::Refused { .. })) => {
            Quorum {
                leader: described.controller,
                ..Quorum::default()
            }
        }
        Some(Err(error)) => return Err(error.into()),
    };
    cluster.refresh(Some(&[]), false)?;
    let up: Vec<NodeId> = cluster.metadata().brokers.keys().copied().collect();
    // Try each broker, because one that is down stays listed while there is no controller.
    let features = up
        .iter()
        .find_map(|&node| Admin::new(cluster).features(node).ok());
    let features = features.unwrap_or_default();
    let is_drained = |&node: &NodeId| Some((node, moves::is_drained(cluster, node).ok()?));
    let drained: Drained = up
        .iter()
        .filter(|_| has_configs)
        .filter_map(is_drained)
        .collect_map();
    let directories: Vec<Directories> = up
        .into_iter()
        .filter(|_| may_describe)
        .map(|node| (node, Admin::new(cluster).log_directories(node)))
        .collect();

    let (id, controller) = (&described.id, quorum.leader.map(|node| node.0));
    let mut text = line(&format!("cluster {id}, controller {}", or_dash(controller)));
    write!(text, "\n{}", brokers(&described.brokers, &quorum, &drained))?;
    write!(text, "\n{}", directory_table(&directories))?;
    if !features.is_empty() {
        write!(text, "\n{}", feature_table(&features))?;
    }
    let json = json!({
        "id": id,
        "controller": controller,
        "brokers": described.brokers.iter().map(|it| broker(it, &quorum, &drained)).collect::<Vec<_>>(),
        "log_directories": directories.iter().flat_map(directories_json).collect::<Vec<_>>(),
        "features": features.iter().map(feature).collect::<Vec<_>>(),
    });
    Ok(Report { text, json })
}

/// The name of the listener for traffic between nodes.
const CLUSTER_LISTENER: &str = "CLUSTER";

/// Returns the address of a node's named listener. Clusters other than riverrun may not report it.
fn address(quorum: &Quorum, node: NodeId, listener: &str) -> Option<String> {
    let mut listeners = quorum.listeners.get(&node)?.iter();
    let found = listeners.find(|it| it.name == listener)?;
    Some(host_and_port(&found.host, found.port))
}

fn brokers(brokers: &[DescribedBroker], quorum: &Quorum, drained: &Drained) -> Table<6> {
    let mut table = Table::new([
        ("broker", Align::Right),
        ("address", Align::Left),
        ("for nodes", Align::Left),
        ("admin", Align::Left),
        ("rack", Align::Left),
        ("state", Align::Left),
    ]);
    for broker in brokers {
        let state = match broker.is_fenced {
            true => "fenced",
            false if drained.get(&broker.node) == Some(&true) => "up, drained",
            false => "up",
        };
        table.row([
            broker.node.to_string(),
            host_and_port(&broker.host, broker.port),
            or_dash(address(quorum, broker.node, CLUSTER_LISTENER)),
            or_dash(address(quorum, broker.node, ADMIN_LISTENER)),
            or_dash(broker.rack.as_ref()),
            state.to_owned(),
        ]);
    }
    table
}

fn directory_table(directories: &[Directories]) -> Table<7> {
    let mut table = Table::new([
        ("broker", Align::Right),
        ("log directory", Align::Left),
        ("logs", Align::Right),
        ("size", Align::Right),
        ("free", Align::Right),
        ("volume", Align::Right),
        ("state", Align::Left),
    ]);
    let human = |size: ByteCount| HumanBytes(size.0).to_string();
    for (node, directories) in directories {
        let directories = match directories {
            Ok(directories) => directories,
            Err(error) => {
                let mut row = [const { String::new() }; 7].map(|_| "-".to_owned());
                row[0] = node.to_string();
                row[6] = describe_error(error);
                table.row(row);
                continue;
            }
        };
        for directory in directories {
            let fault = directory.fault.as_ref();
            table.row([
                node.to_string(),
                directory.path.clone(),
                directory.log_count.to_string(),
                human(directory.logs_size),
                or_dash(directory.free_size.map(human)),
                or_dash(directory.volume_size.map(human)),
                fault.map_or_else(|| "in use".to_owned(), ToString::to_string),
            ]);
        }
    }
    table
}

fn feature_table(features: &[Feature]) -> Table<3> {
    let mut table = Table::new([
        ("feature", Align::Left),
        ("in force", Align::Right),
        ("supported", Align::Left),
    ]);
    for feature in features {
        let supported = feature
            .supported
            .map(|(min, max)| format!("{min} to {max}"));
        table.row([
            feature.name.clone(),
            or_dash(feature.level),
            or_dash(supported),
        ]);
    }
    table
}

fn broker(broker: &DescribedBroker, quorum: &Quorum, drained: &Drained) -> Value {
    json!({
        "id": broker.node.0,
        "host": broker.host,
        "port": broker.port,
        "cluster_address": address(quorum, broker.node, CLUSTER_LISTENER),
        "admin_address": address(quorum, broker.node, ADMIN_LISTENER),
        "rack": broker.rack,
        "fenced": broker.is_fenced,
        "drained": drained.get(&broker.node),
    })
}

fn directories_json((node, directories): &Directories) -> Vec<Value> {
    let directory = |directory: &LogDirectory| {
        json!({
            "broker": node.0,
            "path": directory.path,
            "error": directory.fault.as_ref().map(ToString::to_string),
            "logs": directory.log_count,
            "size_bytes": directory.logs_size.0,
            "free_bytes": directory.free_size.map(|size| size.0),
            "volume_bytes": directory.volume_size.map(|size| size.0),
        })
    };
    match directories {
        Ok(directories) => directories.iter().map(directory).collect(),
        Err(error) => vec![json!({ "broker": node.0, "error": describe_error(error) })],
    }
}

fn feature(feature: &Feature) -> Value {
    let (min, max) = feature.supported.unzip();
    json!({ "name": feature.name, "level": feature.level, "min": min, "max": max })
}
