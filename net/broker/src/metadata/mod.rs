//! Metadata, ApiVersions and the other APIs that describe the cluster, served from the image of
//! this shard.

mod cluster;
mod deleted_topics;
mod fenced_brokers;
mod partitions;
mod topics;

pub(crate) use cluster::{api_versions, describe_cluster, describe_quorum};
pub(crate) use deleted_topics::DeletedTopics;
pub(crate) use fenced_brokers::FencedBrokers;
pub(crate) use partitions::describe_topic_partitions;
pub(crate) use topics::metadata;
