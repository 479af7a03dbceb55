//! What an admin asks about the cluster as a whole, with sockets.

use std::collections::BTreeMap;

use types::NodeId;
use wire::api::ApiKey;

use super::admin::Admin;
use super::cluster::Peer;
use crate::admin::{self, DescribedCluster, Feature, LogDirectory, Place, Quorum};
use crate::error::Error;

impl Admin<'_> {
    pub fn describe_cluster(&mut self) -> Result<DescribedCluster, Error> {
        let version = self.cluster.version(Peer::Any, ApiKey::DescribeCluster)?;
        let request = admin::describe_cluster(version);
        let response = self.cluster.call(Peer::Any, &request)?;
        let described = admin::cluster_described(response);
        described.map_err(|refusal| Error::refused("DescribeCluster", refusal))
    }

    /// Describes the metadata quorum.
    pub fn quorum(&mut self) -> Result<Quorum, Error> {
        let response = self.cluster.call(Peer::Any, &admin::describe_quorum())?;
        let quorum = admin::quorum_described(response);
        quorum.map_err(|refusal| Error::refused("DescribeQuorum", refusal))
    }

    /// Returns the features that a broker supports, with their finalized levels as that broker sees
    /// them.
    pub fn features(&mut self, node: NodeId) -> Result<Vec<Feature>, Error> {
        let request = admin::describe_features();
        let response = self.cluster.call(Peer::Node(node), &request)?;
        let features = admin::features_described(response);
        features.map_err(|refusal| Error::refused(format!("node {node}"), refusal))
    }

    /// Returns the storage fault of each partition as reported by its leader, or by its replicas if
    /// it has no leader. Healthy partitions and unreachable brokers are skipped.
    pub fn partition_faults(&mut self, places: &[Place]) -> BTreeMap<Place, String> {
        let metadata = self.cluster.metadata();
        let mut kept: BTreeMap<NodeId, Vec<Place>> = BTreeMap::new();
        for place in places {
            let partition = metadata.partition(&place.0, place.1);
            let leader = metadata
                .leader(&place.0, place.1)
                .map(|leader| vec![leader]);
            let replicas = || partition.map_or_else(Vec::new, |it| it.replicas.clone());
            let nodes = leader.unwrap_or_else(replicas);
            for node in nodes {
                kept.entry(node).or_default().push(place.clone());
            }
        }
        let mut faults = BTreeMap::new();
        for (node, places) in kept {
            let request = admin::describe_faults(&places);
            if let Ok(response) = self.cluster.call(Peer::Node(node), &request) {
                faults.extend(admin::faults_described(response));
            }
        }
        faults
    }

    /// Returns the storage faults of one broker's replicas of these partitions, whether or not it
    /// is their leader.
    pub fn replica_faults(
        &mut self,
        node: NodeId,
        places: &[Place],
    ) -> Result<BTreeMap<Place, String>, Error> {
        let metadata = self.cluster.metadata();
        let is_there = |place: &&Place| {
            let partition = metadata.partition(&place.0, place.1);
            partition.is_some_and(|it| it.replicas.contains(&node))
        };
        let places: Vec<Place> = places.iter().filter(is_there).cloned().collect();
        if places.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = admin::describe_faults(&places);
        let response = self.cluster.call(Peer::Node(node), &request)?;
        Ok(admin::faults_described(response))
    }

    /// Makes a broker discard those unreadable records of its replica that no other replica has.
    /// The broker does this in the background and is finished when the replica no longer reports a
    /// fault.
    pub fn accept_loss(&mut self, node: NodeId, place: &Place) -> Result<(), Error> {
        let response = self
            .cluster
            .call(Peer::Node(node), &admin::accept_loss(place))?;
        let accepted = admin::loss_accepted(&response);
        accepted.map_err(|refusal| Error::refused(format!("node {node}"), refusal))
    }

    pub fn log_directories(&mut self, node: NodeId) -> Result<Vec<LogDirectory>, Error> {
        let request = admin::describe_log_directories();
        let response = self.cluster.call(Peer::Node(node), &request)?;
        let directories = admin::log_directories_described(response);
        directories.map_err(|refusal| Error::refused(format!("node {node}"), refusal))
    }
}
