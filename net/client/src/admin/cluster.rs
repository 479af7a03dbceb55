//! Admin requests for the cluster as a whole: brokers, feature levels and log directories.

use std::collections::BTreeMap;

use types::{ByteCount, CollectMap, NodeId};
use wire::messages::{api_versions, describe_cluster, describe_log_dirs};

use super::results::PartitionKey;
use crate::error::BrokerError;

/// The result of DescribeCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedCluster {
    pub id: String,
    /// The node that accepts admin requests. Any broker may name itself here and forward them.
    pub controller: Option<NodeId>,
    /// Sorted by node ID.
    pub brokers: Vec<DescribedBroker>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedBroker {
    pub node: NodeId,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
    /// Whether the broker is registered but fenced. Older clusters omit fenced brokers.
    pub is_fenced: bool,
}

/// A versioned feature that brokers must agree on before they use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feature {
    pub name: String,
    /// The finalized level, or `None` if the feature is not enabled.
    pub level: Option<i16>,
    /// The lowest and highest level that the broker supports, if it supports any.
    pub supported: Option<(i16, i16)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirectory {
    pub path: String,
    /// The reason the directory is offline, or `None` if it is online.
    pub fault: Option<BrokerError>,
    pub log_count: usize,
    /// The total size of all logs.
    pub logs_size: ByteCount,
    /// The size of each log.
    pub logs: BTreeMap<PartitionKey, ByteCount>,
    /// The size of the underlying volume, if known.
    pub volume_size: Option<ByteCount>,
    /// The free space on the volume, if known.
    pub free_size: Option<ByteCount>,
}

/// Builds a DescribeCluster request for `version`. Fenced brokers can be requested from version 2.
pub fn describe_cluster(version: i16) -> describe_cluster::Request {
    const FENCED_VERSION_MIN: i16 = 2;
    describe_cluster::Request {
        include_fenced_brokers: version >= FENCED_VERSION_MIN,
        ..Default::default()
    }
}

/// Parses a DescribeCluster response.
pub fn cluster_described(
    response: describe_cluster::Response,
) -> Result<DescribedCluster, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let broker = |broker: describe_cluster::Broker| DescribedBroker {
        node: NodeId(broker.broker_id),
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
        is_fenced: broker.is_fenced,
    };
    let mut brokers: Vec<_> = response.brokers.into_iter().map(broker).collect();
    brokers.sort_by_key(|broker| broker.node);
    Ok(DescribedCluster {
        id: response.cluster_id,
        controller: node(response.controller_id),
        brokers,
    })
}

/// Builds an ApiVersions request, whose response lists the broker's features.
pub fn describe_features() -> api_versions::Request {
    api_versions::Request {
        client_software_name: env!("CARGO_PKG_NAME").to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    }
}

/// Extracts the features from an ApiVersions response, sorted by name.
pub fn features_described(response: api_versions::Response) -> Result<Vec<Feature>, BrokerError> {
    BrokerError::check(response.error_code, None)?;
    let supported = response.supported_features.into_iter();
    let mut features: Vec<_> = supported
        .map(|it| Feature {
            name: it.name,
            level: None,
            supported: Some((it.min_version, it.max_version)),
        })
        .collect();
    for it in response.finalized_features {
        let level = Some(it.max_version_level);
        match features.iter_mut().find(|known| known.name == it.name) {
            Some(known) => known.level = level,
            None => features.push(Feature {
                name: it.name,
                level,
                supported: None,
            }),
        }
    }
    features.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(features)
}

/// Builds a DescribeLogDirs request for all partitions on a broker.
pub fn describe_log_directories() -> describe_log_dirs::Request {
    describe_log_dirs::Request { topics: None }
}

/// Parses a DescribeLogDirs response.
pub fn log_directories_described(
    response: describe_log_dirs::Response,
) -> Result<Vec<LogDirectory>, BrokerError> {
    BrokerError::check(response.error_code, None)?;
    let size = |bytes: i64| u64::try_from(bytes).ok().map(ByteCount);
    let directory = |it: describe_log_dirs::LogDir| {
        let logs = it.topics.iter().flat_map(|topic| &topic.partitions);
        let sizes = logs.clone().filter_map(|log| size(log.partition_size));
        let logs_of = |topic: &describe_log_dirs::TopicResult| {
            let name = topic.name.clone();
            let logs = topic.partitions.iter();
            let logs = logs.map(move |log| {
                Some((
                    (name.clone(), log.partition_index),
                    size(log.partition_size)?,
                ))
            });
            logs.flatten().collect::<Vec<_>>()
        };
        LogDirectory {
            logs: it.topics.iter().flat_map(logs_of).collect_map(),
            path: it.log_dir,
            fault: BrokerError::of(it.error_code, None),
            log_count: logs.count(),
            logs_size: ByteCount(sizes.map(|size| size.0).sum()),
            volume_size: size(it.total_bytes),
            free_size: size(it.usable_bytes),
        }
    };
    Ok(response.results.into_iter().map(directory).collect())
}

/// Converts a node ID from the wire, where -1 means no node.
pub(super) fn node(id: i32) -> Option<NodeId> {
    (id >= 0).then_some(NodeId(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::results::{in_all, in_versions};

    #[test]
    fn requests_encode_in_every_supported_version() {
        for version in 0..=2 {
            in_versions(&describe_cluster(version), version..=version);
        }
        in_all(&describe_features());
        in_all(&describe_log_directories());
    }

    #[test]
    fn features_combine_finalized_and_supported_levels() {
        let supported = |name: &str, min_version, max_version| api_versions::SupportedFeature {
            name: name.into(),
            min_version,
            max_version,
        };
        let finalized = |name: &str, max_version_level| api_versions::FinalizedFeature {
            name: name.into(),
            max_version_level,
            min_version_level: 1,
        };
        let described = features_described(api_versions::Response {
            supported_features: vec![supported("b", 0, 3), supported("a", 1, 2)],
            finalized_features: vec![finalized("b", 2), finalized("c", 9)],
            ..Default::default()
        });
        let rows: Vec<_> = (described.unwrap().into_iter())
            .map(|feature| (feature.name, feature.level, feature.supported))
            .collect();
        assert_eq!(
            rows,
            [
                ("a".to_owned(), None, Some((1, 2))),
                ("b".to_owned(), Some(2), Some((0, 3))),
                ("c".to_owned(), Some(9), None),
            ]
        );
    }

    #[test]
    fn an_offline_directory_reports_its_error() {
        let directory = |error_code, partition_size| describe_log_dirs::LogDir {
            error_code,
            log_dir: "/data".into(),
            topics: vec![describe_log_dirs::TopicResult {
                name: "t".into(),
                partitions: vec![describe_log_dirs::PartitionResult {
                    partition_size,
                    ..Default::default()
                }],
            }],
            total_bytes: 100,
            usable_bytes: -1,
            ..Default::default()
        };
        let described = log_directories_described(describe_log_dirs::Response {
            results: vec![directory(0, 7), directory(56, -1)],
            ..Default::default()
        });
        let described = described.unwrap();
        assert_eq!(described[0].fault, None);
        assert_eq!(
            (described[0].log_count, described[0].logs_size),
            (1, ByteCount(7))
        );
        assert_eq!(described[0].volume_size, Some(ByteCount(100)));
        assert_eq!(described[0].free_size, None);
        assert_eq!(described[1].fault.as_ref().unwrap().code, 56);
        assert_eq!(described[1].logs_size, ByteCount(0));
    }
}
