//! Every advertised version of every API gets a response that can be decoded.

use wire::api::ApiKey;
use wire::messages::{
    add_offsets_to_txn, add_partitions_to_txn, add_raft_voter, alter_client_quotas, alter_configs,
    alter_partition_reassignments, alter_replica_log_dirs, alter_user_scram_credentials,
    api_versions, consumer_group_describe, consumer_group_heartbeat, create_acls,
    create_partitions, create_topics, delete_acls, delete_groups, delete_records, delete_topics,
    describe_acls, describe_client_quotas, describe_cluster, describe_configs, describe_groups,
    describe_log_dirs, describe_producers, describe_quorum, describe_topic_partitions,
    describe_transactions, describe_user_scram_credentials, elect_leaders, end_txn, fetch,
    find_coordinator, heartbeat, incremental_alter_configs, init_producer_id, join_group,
    leave_group, list_config_resources, list_groups, list_offsets, list_partition_reassignments,
    list_transactions, metadata, offset_commit, offset_delete, offset_fetch,
    offset_for_leader_epoch, produce, remove_raft_voter, sync_group, txn_offset_commit,
    unregister_broker, update_features, write_txn_markers,
};

use crate::support::librdkafka::Producer;
use crate::support::requests::call_all_versions;
use crate::support::{Node, Scratch};

#[test]
fn every_advertised_version_gets_a_response() {
    let scratch = Scratch::new("versions");
    let broker = Node::dev(scratch.path()).start();
    let producer = Producer::new(&broker.bootstrap(), &[]);
    producer.send("known", 0, 0, b"x");
    producer.flush();

    call_all_versions(&broker, |_| introduction());
    // To request all topics, version 0 sends an empty list and later versions send null.
    let every = |version| metadata::Request {
        topics: (version == 0).then(Vec::new),
        ..metadata::Request::default()
    };
    for (_, response) in call_all_versions(&broker, every) {
        let mut names = response.topics.iter().map(|topic| topic.name.as_deref());
        assert!(names.any(|name| name == Some("known")));
    }
    for topic in ["known", "unknown"] {
        let named = || list_offsets::Topic {
            name: topic.to_owned(),
            partitions: (-6..=0)
                .map(|timestamp| list_offsets::Partition {
                    timestamp,
                    ..list_offsets::Partition::default()
                })
                .collect(),
        };
        call_all_versions(&broker, |_| list_offsets::Request {
            topics: vec![named()],
            ..list_offsets::Request::default()
        });
        call_all_versions(&broker, |version| metadata::Request {
            topics: Some(vec![metadata::RequestTopic {
                name: Some(topic.to_owned()),
                ..metadata::RequestTopic::default()
            }]),
            allow_auto_topic_creation: version < 4,
            ..metadata::Request::default()
        });
        let partitions = || vec![offset_for_leader_epoch::Partition::default()];
        call_all_versions(&broker, |_| offset_for_leader_epoch::Request {
            topics: vec![offset_for_leader_epoch::Topic {
                topic: topic.to_owned(),
                partitions: partitions(),
            }],
            ..offset_for_leader_epoch::Request::default()
        });
        call_all_versions(&broker, |_| describe_producers::Request {
            topics: vec![describe_producers::Topic {
                name: topic.to_owned(),
                partition_indexes: vec![0, 7, -1],
            }],
        });
        call_all_versions(&broker, |_| delete_records::Request {
            topics: vec![delete_records::Topic {
                name: topic.to_owned(),
                partitions: vec![delete_records::Partition::default()],
            }],
            timeout_ms: 1_000,
        });
        call_all_versions(&broker, |_| describe_configs::Request {
            resources: vec![describe_configs::Resource {
                resource_type: 2,
                resource_name: topic.to_owned(),
                configuration_keys: None,
            }],
            ..describe_configs::Request::default()
        });
    }
    call_remaining_apis(&broker);
}

fn call_cluster_admin_apis(broker: &Node) {
    call_all_versions(broker, |_| describe_acls::Request::default());
    call_all_versions(broker, |_| create_acls::Request::default());
    call_all_versions(broker, |_| delete_acls::Request::default());
    call_all_versions(broker, |_| alter_replica_log_dirs::Request::default());
    call_all_versions(broker, |_| elect_leaders::Request::default());
    call_all_versions(broker, |_| {
        alter_partition_reassignments::Request::default()
    });
    call_all_versions(broker, |_| list_partition_reassignments::Request::default());
    call_all_versions(broker, |_| {
        describe_user_scram_credentials::Request::default()
    });
    call_all_versions(broker, |_| alter_user_scram_credentials::Request::default());
    call_all_versions(broker, |_| update_features::Request::default());
    call_all_versions(broker, |_| unregister_broker::Request::default());
    call_all_versions(broker, |_| add_raft_voter::Request::default());
    call_all_versions(broker, |_| remove_raft_voter::Request::default());
    call_all_versions(broker, |_| add_partitions_to_txn::Request::default());
    call_all_versions(broker, |_| add_offsets_to_txn::Request::default());
    call_all_versions(broker, |_| txn_offset_commit::Request::default());
    call_all_versions(broker, |_| end_txn::Request::default());
    call_all_versions(broker, |_| write_txn_markers::Request::default());
    call_all_versions(broker, |_| describe_transactions::Request::default());
    call_all_versions(broker, |_| list_transactions::Request::default());
}

fn call_remaining_apis(broker: &Node) {
    call_all_versions(broker, |version| {
        let unknown = metadata::RequestTopic {
            topic_id: types::TopicId([9; 16]),
            name: None,
        };
        metadata::Request {
            topics: Some(if version >= 10 {
                vec![unknown]
            } else {
                Vec::new()
            }),
            ..metadata::Request::default()
        }
    });
    call_all_versions(broker, |_| produce::Request {
        acks: 1,
        ..produce::Request::default()
    });
    call_all_versions(broker, |_| fetch::Request::default());
    call_all_versions(broker, |_| init_producer_id::Request::default());
    call_all_versions(broker, |_| init_producer_id::Request {
        transactional_id: Some("t".to_owned()),
        ..init_producer_id::Request::default()
    });
    call_all_versions(broker, |_| create_topics::Request::default());
    call_all_versions(broker, |_| delete_topics::Request::default());
    call_all_versions(broker, |_| create_partitions::Request::default());
    call_all_versions(broker, |_| describe_cluster::Request::default());
    call_all_versions(broker, |_| describe_topic_partitions::Request::default());
    call_all_versions(broker, |_| describe_log_dirs::Request::default());
    call_all_versions(broker, |_| describe_quorum::Request {
        topics: vec![describe_quorum::Topic {
            topic_name: "__cluster_metadata".to_owned(),
            partitions: vec![describe_quorum::Partition::default()],
        }],
    });
    call_all_versions(broker, |_| describe_client_quotas::Request::default());
    call_all_versions(broker, |_| alter_client_quotas::Request::default());
    call_all_versions(broker, |_| list_config_resources::Request::default());
    call_all_versions(broker, |_| alter_configs::Request::default());
    call_all_versions(broker, |_| incremental_alter_configs::Request::default());
    call_cluster_admin_apis(broker);
    call_group_apis(broker);
    call_share_group_apis(broker);
    // The tests of authentication cover SaslHandshake and SaslAuthenticate.
    let covered = 64;
    assert_eq!(
        wire::api::table().len(),
        covered,
        "this test misses an API: {:?}",
        ApiKey::Produce
    );
}

fn call_share_group_apis(broker: &Node) {
    use wire::messages as m;
    call_all_versions(broker, |_| m::share_group_heartbeat::Request::default());
    call_all_versions(broker, |_| m::share_group_describe::Request::default());
    call_all_versions(broker, |_| m::share_fetch::Request::default());
    call_all_versions(broker, |_| m::share_acknowledge::Request::default());
    call_all_versions(broker, |_| {
        m::describe_share_group_offsets::Request::default()
    });
    call_all_versions(broker, |_| m::alter_share_group_offsets::Request::default());
    call_all_versions(broker, |_| {
        m::delete_share_group_offsets::Request::default()
    });
}

/// Uses an empty group ID, so that no request waits for other members.
fn call_group_apis(broker: &Node) {
    for (version, found) in call_all_versions(broker, |_| find_coordinator::Request::default()) {
        assert_eq!(found.error_code, 0, "{version}");
    }
    call_all_versions(broker, |_| join_group::Request::default());
    call_all_versions(broker, |_| sync_group::Request::default());
    call_all_versions(broker, |_| heartbeat::Request::default());
    call_all_versions(broker, |_| leave_group::Request::default());
    call_all_versions(broker, |_| offset_commit::Request::default());
    call_all_versions(broker, |version| offset_fetch::Request {
        topics: (version < 2).then(Vec::new),
        ..offset_fetch::Request::default()
    });
    call_all_versions(broker, |_| offset_delete::Request::default());
    call_all_versions(broker, |_| describe_groups::Request::default());
    call_all_versions(broker, |_| consumer_group_heartbeat::Request::default());
    call_all_versions(broker, |_| consumer_group_describe::Request::default());
    call_all_versions(broker, |_| list_groups::Request::default());
    call_all_versions(broker, |_| delete_groups::Request::default());
}

fn introduction() -> api_versions::Request {
    api_versions::Request {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    }
}
