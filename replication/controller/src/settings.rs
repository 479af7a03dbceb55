//! The controller's startup settings.

use types::limits::{
    CLUSTER_PARTITIONS_MAX, CLUSTER_QUOTA_ENTITIES_MAX, CLUSTER_REPLICAS_MAX, CLUSTER_TOPICS_MAX,
    REQUEST_PARTITIONS_MAX,
};

/// Defaults and limits. Only `decide` reads them, so they can change between runs without affecting
/// replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The partition count of a topic that is created without one.
    pub default_partitions: usize,
    /// The replication factor of a topic that is created without one. `None` selects
    /// [`crate::Image::default_replicas`].
    pub default_replicas: Option<usize>,
    pub topics_max: usize,
    /// The maximum number of partitions across all topics.
    pub partitions_max: usize,
    /// The maximum number of replicas across all partitions.
    pub replicas_max: usize,
    /// The maximum number of partitions that one request may create or reassign.
    pub request_partitions_max: usize,
    /// The maximum number of entities with quotas.
    pub quota_entities_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            default_partitions: 1,
            default_replicas: Some(1),
            topics_max: CLUSTER_TOPICS_MAX,
            partitions_max: CLUSTER_PARTITIONS_MAX,
            replicas_max: CLUSTER_REPLICAS_MAX,
            request_partitions_max: REQUEST_PARTITIONS_MAX,
            quota_entities_max: CLUSTER_QUOTA_ENTITIES_MAX,
        }
    }
}
