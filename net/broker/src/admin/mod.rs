//! Admin APIs: topics, configs, reassignments, log directories, quotas and the check of a replica.

pub(crate) mod auto_create;
mod clients;
mod config_changes;
mod configs;
mod dead_letters;
mod log_dirs;
mod loggers;
mod mutations;
mod quotas;
mod reassignments;
mod shards;
mod topics;
mod verify;

pub(crate) use config_changes::{alter_configs, incremental_alter_configs};
pub(crate) use configs::{describe_configs, list_config_resources};
pub(crate) use log_dirs::{alter_replica_log_dirs, describe_log_dirs};
pub(crate) use loggers::alter_loggers;
pub(crate) use quotas::{alter_client_quotas, describe_client_quotas};
pub(crate) use reassignments::{
    alter_partition_reassignments, elect_leaders, list_partition_reassignments,
};
pub(crate) use topics::{create_partitions, create_topics, delete_topics};
pub(crate) use verify::verify_replica;
