//! Builds admin requests and parses their responses, without doing any I/O.
//!
//! A broker can accept one item of a request and reject another, so most parsers return a result
//! for each item. [`crate::blocking::Admin`] sends these requests over sockets.

mod cluster;
mod committed;
mod configs;
mod faults;
mod groups;
mod leaders;
mod quorum;
mod quotas;
mod reassignments;
mod results;
mod share_groups;
mod topics;
mod users;

pub use cluster::{
    DescribedBroker, DescribedCluster, Feature, LogDirectory, cluster_described, describe_cluster,
    describe_features, describe_log_directories, features_described, log_directories_described,
};
pub use committed::{
    Committed, NAMES_VERSION_MAX, commit_offsets, committed_offsets, delete_offsets,
    offsets_committed, offsets_deleted, offsets_of_group,
};
pub use configs::{
    Config, ConfigChange, ConfigResource, ConfigSource, alter_configs, configs, configs_altered,
    describe_configs,
};
pub use faults::{accept_loss, describe_faults, faults_described, loss_accepted};
pub use groups::{
    DescribedGroup, GroupEpochs, GroupMember, LeavingMember, ListedGroup, MemberResults,
    MemberTarget, coordinator_found, delete_group, describe_group, find_coordinator, group_deleted,
    group_described, groups_listed, list_groups, members_removed, remove_members,
};
pub(crate) use groups::{consumer_group_described, share_group_described};
pub use leaders::{Election, OffsetQuery, elect_leaders, leaders_elected, list_offsets, offsets};
pub use quorum::{
    NodeListener, Quorum, QuorumMember, add_voter, describe_quorum, quorum_described, remove_voter,
};
pub use quotas::{
    EntityFilter, QuotaChange, QuotaEntity, Quotas, alter_quotas, describe_quotas, quotas,
    quotas_altered,
};
pub use reassignments::{
    Reassignment, Targets, list_reassignments, reassign, reassigned, reassignments,
};
pub(crate) use results::by_topic;
pub use results::{PartitionKey, PartitionResults, Results, assigned_partitions, milliseconds};
pub use share_groups::{GroupOffset, describe_share_offsets, share_offsets};
pub(crate) use share_groups::{reset_share_offsets, share_offsets_reset};
pub use topics::{
    CreatedTopic, NewTopic, create_partitions, create_topics, delete_topics, partitions_created,
    topics_created, topics_deleted,
};
pub use users::{
    Users, credential_altered, delete_credential, describe_users, set_credential, users_described,
};
