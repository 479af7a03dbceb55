//! A request for each API, with the permissions that it needs.

use std::fmt::Debug;

use wire::Call;
use wire::api::ApiKey;
use wire::messages as m;

use crate::support::Caller;
use crate::support::acls::{
    ALTER, ALTER_CONFIGS, CLUSTER, CLUSTER_ACTION, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
    GROUP, ID, IDEMPOTENT_WRITE, Permission, READ, TOPIC, WRITE,
};
use crate::support::requests::{creation, fetch_request, metadata, msg, one, produce_request};

/// The APIs that refuse nobody. Those that list something omit what the client may not describe.
pub(crate) const OPEN: &[ApiKey] = &[
    ApiKey::ApiVersions,
    ApiKey::DescribeCluster,
    ApiKey::ListGroups,
    ApiKey::ListTransactions,
    ApiKey::SaslAuthenticate,
    ApiKey::SaslHandshake,
];

/// A request, and the permissions that it needs in the order in which they are checked.
pub(crate) struct Rule {
    pub(crate) key: ApiKey,
    pub(crate) needs: Vec<Permission>,
    /// Sends the request and returns the response as text.
    pub(crate) call: Box<dyn Fn(&mut Caller) -> String>,
}

fn rule<C: Call<Response: Debug> + 'static>(
    version: i16,
    needs: &[Permission],
    request: C,
) -> Rule {
    let call = Box::new(move |caller: &mut Caller| format!("{:?}", caller.call(&request, version)));
    Rule {
        key: C::KEY,
        needs: needs.to_vec(),
        call,
    }
}

pub(crate) fn topic() -> String {
    TOPIC.2.to_owned()
}

pub(crate) fn group() -> String {
    GROUP.2.to_owned()
}

fn record_rules() -> Vec<Rule> {
    let describe = &[(TOPIC, DESCRIBE)];
    vec![
        rule(9, &[(TOPIC, WRITE)], produce_request(TOPIC.2, b"x")),
        rule(12, &[(TOPIC, READ)], fetch_request(TOPIC.2, 1)),
        rule(
            0,
            &[(CLUSTER, CLUSTER_ACTION)],
            msg!(mirror_append::Request {
                topics: vec![msg!(mirror_append::Topic { partitions: one() })]
            }),
        ),
        rule(
            7,
            describe,
            msg!(list_offsets::Request {
                topics: vec![m::list_offsets::Topic {
                    name: topic(),
                    partitions: one()
                }]
            }),
        ),
        rule(
            4,
            describe,
            msg!(offset_for_leader_epoch::Request {
                topics: vec![m::offset_for_leader_epoch::Topic {
                    topic: topic(),
                    partitions: one()
                }]
            }),
        ),
        rule(12, describe, metadata(TOPIC.2, false)),
        rule(
            0,
            describe,
            msg!(describe_topic_partitions::Request {
                topics: vec![m::describe_topic_partitions::Topic { name: topic() }]
            }),
        ),
        rule(
            2,
            &[(TOPIC, DELETE)],
            msg!(delete_records::Request {
                topics: vec![m::delete_records::Topic {
                    name: topic(),
                    partitions: one()
                }]
            }),
        ),
    ]
}

fn producer_rules() -> Vec<Rule> {
    let id = Some(ID.2.to_owned());
    vec![
        rule(
            0,
            &[(CLUSTER, ALTER), (TOPIC, READ)],
            msg!(verify_replica::Request { topic: topic() }),
        ),
        rule(
            0,
            &[(TOPIC, READ)],
            m::describe_producers::Request {
                topics: vec![m::describe_producers::Topic {
                    name: topic(),
                    partition_indexes: one(),
                }],
            },
        ),
        rule(
            4,
            &[(CLUSTER, IDEMPOTENT_WRITE)],
            m::init_producer_id::Request::default(),
        ),
        rule(
            0,
            &[(ID, DESCRIBE)],
            m::describe_transactions::Request {
                transactional_ids: vec![ID.2.to_owned()],
            },
        ),
        rule(
            4,
            &[(ID, WRITE)],
            msg!(init_producer_id::Request {
                transactional_id: id,
                producer_id: 7
            }),
        ),
    ]
}

fn transaction_rules() -> Vec<Rule> {
    let id = || ID.2.to_owned();
    vec![
        rule(
            3,
            &[(ID, WRITE), (TOPIC, WRITE)],
            msg!(add_partitions_to_txn::Request {
                v3_and_below_transactional_id: id(),
                v3_and_below_topics: vec![m::add_partitions_to_txn::Topic {
                    name: topic(),
                    partitions: one()
                }]
            }),
        ),
        rule(
            4,
            &[(ID, WRITE), (GROUP, READ)],
            msg!(add_offsets_to_txn::Request {
                transactional_id: id(),
                group_id: group()
            }),
        ),
        rule(
            5,
            &[(ID, WRITE), (GROUP, READ), (TOPIC, READ)],
            msg!(txn_offset_commit::Request {
                transactional_id: id(),
                group_id: group(),
                topics: vec![msg!(txn_offset_commit::Topic {
                    name: topic(),
                    partitions: one()
                })]
            }),
        ),
        rule(
            5,
            &[(ID, WRITE)],
            msg!(end_txn::Request {
                transactional_id: id()
            }),
        ),
        rule(
            1,
            &[(CLUSTER, ALTER)],
            m::write_txn_markers::Request {
                markers: vec![msg!(write_txn_markers::Marker {
                    topics: vec![m::write_txn_markers::Topic {
                        name: topic(),
                        partition_indexes: one()
                    }]
                })],
            },
        ),
        rule(12, &[(ID, WRITE), (TOPIC, WRITE)], transactional_produce()),
    ]
}

fn transactional_produce() -> m::produce::Request {
    let mut request = produce_request(TOPIC.2, b"x");
    let producer = record::Producer {
        id: types::ProducerId(7),
        epoch: types::ProducerEpoch(0),
        base_sequence: types::Sequence::ZERO,
    };
    let batch = record::BatchBuilder::new(record::Compression::None);
    let mut batch = batch.with_producer(producer).transactional();
    let record = record::NewRecord {
        timestamp: types::TimestampMs(0),
        key: None,
        value: None,
        headers: &[],
    };
    batch.push(&record).unwrap();
    request.topic_data[0].partition_data[0].records = batch.build().ok();
    request.transactional_id = Some(ID.2.to_owned());
    request
}

fn topic_rules() -> Vec<Rule> {
    let alter = &[(TOPIC, ALTER_CONFIGS)];
    let describe = |(resource_type, name): (i8, &str)| {
        let resources = vec![msg!(describe_configs::Resource {
            resource_type,
            resource_name: name.to_owned()
        })];
        msg!(describe_configs::Request { resources })
    };
    vec![
        rule(4, &[(TOPIC, CREATE)], creation(TOPIC.2)),
        rule(
            3,
            &[(TOPIC, ALTER)],
            msg!(create_partitions::Request {
                topics: vec![msg!(create_partitions::Topic { name: topic() })]
            }),
        ),
        rule(4, &[(TOPIC, DESCRIBE_CONFIGS)], describe((2, TOPIC.2))),
        rule(4, &[(GROUP, DESCRIBE_CONFIGS)], describe((32, GROUP.2))),
        rule(4, &[(CLUSTER, DESCRIBE_CONFIGS)], describe((4, "1"))),
        rule(
            2,
            alter,
            msg!(alter_configs::Request {
                resources: vec![msg!(alter_configs::Resource {
                    resource_type: 2,
                    resource_name: topic()
                })]
            }),
        ),
        rule(
            1,
            alter,
            msg!(incremental_alter_configs::Request {
                resources: vec![msg!(incremental_alter_configs::Resource {
                    resource_type: 2,
                    resource_name: topic()
                })]
            }),
        ),
    ]
}

fn group_rules() -> Vec<Rule> {
    let (read, describe) = (&[(GROUP, READ)], &[(GROUP, DESCRIBE)]);
    vec![
        rule(
            3,
            describe,
            msg!(find_coordinator::Request { key: group() }),
        ),
        rule(
            3,
            &[(ID, DESCRIBE)],
            msg!(find_coordinator::Request {
                key: ID.2.to_owned(),
                key_type: 1
            }),
        ),
        rule(
            0,
            describe,
            msg!(consumer_group_describe::Request {
                group_ids: vec![group()]
            }),
        ),
        rule(
            0,
            &[(GROUP, READ), (TOPIC, DESCRIBE)],
            msg!(consumer_group_heartbeat::Request {
                group_id: group(),
                subscribed_topic_names: Some(vec![topic()])
            }),
        ),
        rule(5, read, msg!(join_group::Request { group_id: group() })),
        rule(3, read, msg!(sync_group::Request { group_id: group() })),
        rule(3, read, msg!(heartbeat::Request { group_id: group() })),
        rule(2, read, msg!(leave_group::Request { group_id: group() })),
    ]
}

fn offset_and_group_admin_rules() -> Vec<Rule> {
    let describe = &[(GROUP, DESCRIBE)];
    vec![
        rule(
            8,
            &[(GROUP, READ), (TOPIC, READ)],
            msg!(offset_commit::Request {
                group_id: group(),
                topics: vec![msg!(offset_commit::Topic {
                    name: topic(),
                    partitions: one()
                })]
            }),
        ),
        rule(
            7,
            &[(GROUP, DESCRIBE), (TOPIC, DESCRIBE)],
            msg!(offset_fetch::Request {
                group_id: group(),
                topics: Some(vec![m::offset_fetch::Topic {
                    name: topic(),
                    partition_indexes: one()
                }])
            }),
        ),
        rule(
            0,
            &[(GROUP, DELETE), (TOPIC, READ)],
            m::offset_delete::Request {
                group_id: group(),
                topics: vec![m::offset_delete::Topic {
                    name: topic(),
                    partitions: one(),
                }],
            },
        ),
        rule(
            5,
            describe,
            msg!(describe_groups::Request {
                groups: vec![group()]
            }),
        ),
        rule(
            2,
            &[(GROUP, DELETE)],
            m::delete_groups::Request {
                groups_names: vec![group()],
            },
        ),
    ]
}

/// ShareFetch and ShareAcknowledge name topics by ID, and `authorization.rs` checks those.
fn share_group_rules() -> Vec<Rule> {
    let read = &[(GROUP, READ)];
    let described = m::describe_share_group_offsets::Group {
        group_id: group(),
        topics: Some(vec![m::describe_share_group_offsets::Topic {
            topic_name: topic(),
            partitions: one(),
        }]),
    };
    vec![
        rule(
            1,
            &[(GROUP, READ), (TOPIC, DESCRIBE)],
            msg!(share_group_heartbeat::Request {
                group_id: group(),
                subscribed_topic_names: Some(vec![topic()])
            }),
        ),
        rule(
            1,
            &[(GROUP, DESCRIBE)],
            msg!(share_group_describe::Request {
                group_ids: vec![group()]
            }),
        ),
        rule(
            2,
            read,
            msg!(share_fetch::Request {
                group_id: Some(group())
            }),
        ),
        rule(
            2,
            read,
            msg!(share_acknowledge::Request {
                group_id: Some(group())
            }),
        ),
        rule(
            1,
            &[(GROUP, DESCRIBE), (TOPIC, DESCRIBE)],
            m::describe_share_group_offsets::Request {
                groups: vec![described],
            },
        ),
        rule(
            0,
            &[(GROUP, READ), (TOPIC, READ)],
            m::alter_share_group_offsets::Request {
                group_id: group(),
                topics: vec![m::alter_share_group_offsets::Topic {
                    topic_name: topic(),
                    partitions: one(),
                    ..Default::default()
                }],
            },
        ),
        rule(
            0,
            &[(GROUP, DELETE), (TOPIC, READ)],
            m::delete_share_group_offsets::Request {
                group_id: group(),
                topics: vec![m::delete_share_group_offsets::Topic {
                    topic_name: topic(),
                }],
            },
        ),
    ]
}

fn cluster_rules() -> Vec<Rule> {
    let (describe, alter) = (&[(CLUSTER, DESCRIBE)], &[(CLUSTER, ALTER)]);
    let moved = vec![m::alter_replica_log_dirs::Topic {
        name: topic(),
        partitions: one(),
    }];
    vec![
        rule(3, describe, m::describe_acls::Request::default()),
        rule(
            0,
            describe,
            m::describe_user_scram_credentials::Request::default(),
        ),
        rule(4, describe, m::describe_log_dirs::Request::default()),
        rule(1, describe, m::describe_quorum::Request::default()),
        rule(
            0,
            describe,
            m::list_partition_reassignments::Request::default(),
        ),
        rule(3, alter, m::create_acls::Request { creations: one() }),
        rule(3, alter, m::delete_acls::Request { filters: one() }),
        rule(
            0,
            alter,
            msg!(alter_user_scram_credentials::Request { deletions: one() }),
        ),
        rule(
            2,
            alter,
            m::alter_replica_log_dirs::Request {
                dirs: vec![m::alter_replica_log_dirs::LogDir {
                    path: "/".to_owned(),
                    topics: moved,
                }],
            },
        ),
        rule(
            0,
            alter,
            m::alter_partition_reassignments::Request::default(),
        ),
        rule(2, alter, m::elect_leaders::Request::default()),
        rule(1, alter, m::update_features::Request::default()),
        rule(0, alter, m::unregister_broker::Request::default()),
        rule(0, alter, m::add_raft_voter::Request::default()),
        rule(0, alter, m::remove_raft_voter::Request::default()),
        rule(
            1,
            &[(CLUSTER, DESCRIBE_CONFIGS)],
            m::describe_client_quotas::Request::default(),
        ),
        rule(
            1,
            &[(CLUSTER, DESCRIBE_CONFIGS)],
            m::list_config_resources::Request::default(),
        ),
        rule(
            1,
            &[(CLUSTER, ALTER_CONFIGS)],
            msg!(alter_client_quotas::Request { entries: one() }),
        ),
    ]
}

/// Returns the rule of every API that can refuse a client. The last one deletes the topic.
pub(crate) fn rules() -> Vec<Rule> {
    let deletion = msg!(delete_topics::Request {
        topic_names: vec![topic()]
    });
    let last = vec![rule(5, &[(TOPIC, DELETE)], deletion)];
    [
        record_rules(),
        producer_rules(),
        transaction_rules(),
        topic_rules(),
        group_rules(),
        offset_and_group_admin_rules(),
        share_group_rules(),
        cluster_rules(),
        last,
    ]
    .into_iter()
    .flatten()
    .collect()
}
