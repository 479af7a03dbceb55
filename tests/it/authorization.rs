//! The permissions that each API needs, and what a client without them learns.
//!
//! The client is anonymous. It gets its first ACL from a run in which it is a super user.

use std::collections::BTreeSet;
use std::path::Path;

use types::{ErrorCode, TopicId};
use wire::api::ApiKey;
use wire::messages as m;

use crate::authorization_rules::{OPEN, Rule, group, rules};
use crate::support::acls::{
    ALTER, ALTER_CONFIGS, AUTHORIZER, CLUSTER, CLUSTER_ACTION, CREATE, DESCRIBE, GROUP, ID,
    Permission, READ, SUPER_USER, TOPIC, WRITE, grant,
};
use crate::support::mirror::{SOURCE, mirror_creation};
use crate::support::nodes::Nodes;
use crate::support::requests::{
    await_coordinators, commit, create_topic, fetch_request, metadata, msg, one, produce_request,
};
use crate::support::{Caller, Node, Scratch, such_that, wait_for};

/// Returns the authorization errors in a response.
fn refusals(response: &str) -> Vec<ErrorCode> {
    let codes = [TOPIC, GROUP, CLUSTER, ID].map(|it| it.1);
    let is_there = |code: &ErrorCode| {
        [',', ' ']
            .iter()
            .any(|end| response.contains(&format!("error_code: {}{end}", code.code())))
    };
    codes.into_iter().filter(is_there).collect()
}

fn revoke(caller: &mut Caller, ((resource_type, ..), operation): Permission) {
    let filters = vec![msg!(delete_acls::Filter {
        resource_type_filter: resource_type,
        operation,
        permission_type: 1
    })];
    let response = caller.call(&m::delete_acls::Request { filters }, 3);
    assert_eq!(response.filter_results[0].matching_acls.len(), 1);
}

/// Starts a broker with a topic and a group, whose client has only these permissions.
fn restricted(data: &Path, permissions: &[Permission]) -> (Node, Caller) {
    let node = || {
        Node::dev(data)
            .set(AUTHORIZER)
            .set("offsets.topic.num.partitions=1")
    };
    let broker = node().set(SUPER_USER).start();
    let mut caller = Caller::new(broker.address(), "admin");
    create_topic(&mut caller, TOPIC.2, 1);
    await_coordinators(&mut caller);
    commit(&mut caller, GROUP.2, TOPIC.2, 0, 0);
    for &permission in permissions {
        grant(&mut caller, permission);
    }
    broker.kill();
    let broker = node().start();
    let caller = Caller::new(broker.address(), "client");
    (broker, caller)
}

/// Repeats a request while the group coordinator loads.
fn loaded(mut call: impl FnMut() -> String) -> String {
    let loading = format!(
        " error_code: {}",
        ErrorCode::CoordinatorLoadInProgress.code()
    );
    wait_for("the coordinator to load", || {
        such_that(call(), |it| !it.contains(&loading))
    })
}

/// CVE-2018-17196 and others were APIs that nobody had given a check.
#[test]
fn every_advertised_api_has_an_authorization_rule() {
    let rules: BTreeSet<i16> = rules().iter().map(|rule| rule.key.wire()).collect();
    let scratch = Scratch::new("acl-apis");
    let broker = Node::dev(scratch.path()).start();
    let advertised = Caller::new(broker.address(), "client")
        .call(&m::api_versions::Request::default(), 0)
        .api_keys;
    assert!(advertised.len() >= rules.len());
    let keys = advertised
        .iter()
        .map(|api| ApiKey::from_wire(api.api_key).unwrap());
    let missing: Vec<ApiKey> = keys
        .filter(|key| !OPEN.contains(key) && !rules.contains(&key.wire()))
        .collect();
    assert_eq!(missing, []);
}

#[test]
fn the_right_to_describe_the_cluster_shows_its_clients_but_no_config() {
    let configs = |caller: &mut Caller, keys: &[&str]| {
        let resources = vec![m::describe_configs::Resource {
            resource_type: m::describe_configs::RESOURCE_BROKER,
            resource_name: "1".to_owned(),
            configuration_keys: Some(keys.iter().map(|&it| it.to_owned()).collect()),
        }];
        let request = msg!(describe_configs::Request { resources });
        let result = caller.call(&request, 4).results.remove(0);
        (result.error_code, !result.configs.is_empty())
    };
    let refused = (CLUSTER.1.code(), false);
    let (with, without) = (Scratch::new("acl-clients"), Scratch::new("acl-no-clients"));
    let (_broker, mut caller) = restricted(with.path(), &[(CLUSTER, DESCRIBE)]);
    assert_eq!(configs(&mut caller, &["riverrun.clients"]), (0, true));
    assert_eq!(
        configs(&mut caller, &["riverrun.clients", "node.id"]),
        refused
    );
    let resources = vec![msg!(incremental_alter_configs::Resource {
        resource_type: m::describe_configs::RESOURCE_BROKER_LOGGER,
        resource_name: "1".to_owned()
    })];
    let altered = caller.call(&msg!(incremental_alter_configs::Request { resources }), 1);
    assert_eq!(altered.responses[0].error_code, refused.0);
    let (_broker, mut caller) = restricted(without.path(), &[(TOPIC, DESCRIBE)]);
    assert_eq!(configs(&mut caller, &["riverrun.clients"]), refused);
}

#[test]
fn a_client_without_acls_is_refused_and_cannot_tell_what_exists() {
    let (scratch, empty) = (Scratch::new("acl-none"), Scratch::new("acl-empty"));
    let (_broker, mut caller) = restricted(scratch.path(), &[]);
    let other = Node::dev(empty.path()).set(AUTHORIZER).start();
    let mut of_empty = Caller::new(other.address(), "client");
    for Rule { key, needs, call } in rules() {
        let response = call(&mut caller);
        assert_eq!(refusals(&response), [needs[0].0.1], "{key}: {response}");
        if key != ApiKey::Metadata {
            assert_eq!(response, call(&mut of_empty), "{key}");
        }
    }
    let named = metadata(TOPIC.2, true);
    assert_eq!(
        caller.call(&named, 12).topics,
        of_empty.call(&named, 12).topics
    );
    let all = msg!(metadata::Request {
        topics: None,
        include_cluster_authorized_operations: true
    });
    let all = caller.call(&all, 10);
    assert_eq!((all.topics, all.cluster_authorized_operations), (vec![], 0));
    assert_eq!(
        caller
            .call(&m::describe_topic_partitions::Request::default(), 0)
            .topics,
        []
    );
    let groups = loaded(|| format!("{:?}", caller.call(&m::list_groups::Request::default(), 4)));
    assert!(groups.contains("error_code: 0, groups: []"), "{groups}");
}

#[test]
fn each_api_needs_exactly_the_permissions_of_its_rule() {
    let scratch = Scratch::new("acl-rules");
    let (_broker, mut caller) = restricted(scratch.path(), &[(CLUSTER, ALTER)]);
    for Rule {
        key,
        mut needs,
        call,
    } in rules()
    {
        needs.retain(|it| ![(CLUSTER, ALTER), (CLUSTER, DESCRIBE)].contains(it));
        for &permission in &needs {
            // Describe is implied by most other operations, and must not stand in for them.
            let weaker = Some((permission.0, DESCRIBE)).filter(|it| *it != permission);
            weaker.inspect(|&it| grant(&mut caller, it));
            let response = loaded(|| call(&mut caller));
            assert_eq!(refusals(&response), [permission.0.1], "{key}: {response}");
            weaker.inspect(|&it| revoke(&mut caller, it));
            grant(&mut caller, permission);
        }
        let response = loaded(|| call(&mut caller));
        assert_eq!(refusals(&response), [], "{key}: {response}");
        for permission in needs {
            revoke(&mut caller, permission);
        }
    }
}

#[test]
fn creating_or_promoting_a_mirror_also_needs_cluster_action() {
    let scratch = Scratch::new("acl-mirror");
    let permissions = [(CLUSTER, ALTER), (CLUSTER, CREATE), (TOPIC, ALTER_CONFIGS)];
    let (_broker, mut caller) = restricted(scratch.path(), &permissions);
    let request = mirror_creation("copy", &[]);
    let promotion = msg!(incremental_alter_configs::Request {
        resources: vec![m::incremental_alter_configs::Resource {
            resource_type: 2,
            resource_name: TOPIC.2.to_owned(),
            configs: vec![msg!(incremental_alter_configs::Change {
                name: types::mirror::SOURCE_KEY.to_owned(),
                value: Some(" ".to_owned())
            })],
        }]
    });
    let refused = caller.call(&promotion, 1).responses[0].error_code;
    assert_eq!(refused, CLUSTER.1.code());
    assert_eq!(
        caller.call(&request, 7).topics[0].error_code,
        CLUSTER.1.code()
    );
    grant(&mut caller, (CLUSTER, CLUSTER_ACTION));
    assert_eq!(caller.call(&request, 7).topics[0].error_code, 0);
    assert_eq!(caller.call(&promotion, 1).responses[0].error_code, 0);
}

#[test]
fn cluster_action_may_empty_the_cleanup_policy_of_a_mirror_and_alter_nothing_else() {
    let scratch = Scratch::new("acl-cleanup");
    let permissions = [
        (CLUSTER, ALTER),
        (CLUSTER, CREATE),
        (CLUSTER, CLUSTER_ACTION),
    ];
    let (_broker, mut caller) = restricted(scratch.path(), &permissions);
    let created = caller.call(&mirror_creation("copy", &[]), 7);
    assert_eq!(created.topics[0].error_code, 0);
    let request = |topic: &str, policy: &str, source: &str| {
        let settings = [
            ("cleanup.policy", policy),
            (types::mirror::SOURCE_KEY, source),
        ];
        let configs = settings.map(|(name, value)| m::incremental_alter_configs::Change {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        });
        let resources = vec![m::incremental_alter_configs::Resource {
            resource_type: 2,
            resource_name: topic.to_owned(),
            configs: configs.into(),
        }];
        msg!(incremental_alter_configs::Request { resources })
    };
    for (alter, want) in [
        (request("copy", "", SOURCE), 0),
        (request("copy", "compact", SOURCE), TOPIC.1.code()),
        (request("copy", "", " "), TOPIC.1.code()),
        (
            request(TOPIC.2, "", SOURCE),
            ErrorCode::InvalidConfig.code(),
        ),
    ] {
        assert_eq!(caller.call(&alter, 1).responses[0].error_code, want);
    }
    revoke(&mut caller, (CLUSTER, CLUSTER_ACTION));
    let response = caller.call(&request("copy", "", SOURCE), 1);
    assert_eq!(response.responses[0].error_code, TOPIC.1.code());
}

#[test]
fn only_the_type_of_a_config_resource_is_checked_before_the_permission() {
    let scratch = Scratch::new("acl-order");
    let (_broker, mut caller) = restricted(scratch.path(), &[(TOPIC, DESCRIBE)]);
    for (resource_type, name, want) in [(99, "1", 42), (4, "9", 31), (4, "1", 31)] {
        let resources = vec![msg!(alter_configs::Resource {
            resource_type,
            resource_name: name.to_owned()
        })];
        let response = caller.call(&msg!(alter_configs::Request { resources }), 2);
        assert_eq!(response.responses[0].error_code, want, "{name}");
    }
}

#[test]
fn a_share_session_needs_read_on_each_topic() {
    let scratch = Scratch::new("acl-share");
    let (_broker, mut caller) = restricted(scratch.path(), &[(GROUP, READ), (TOPIC, DESCRIBE)]);
    let topic_id = caller.call(&metadata(TOPIC.2, false), 12).topics[0].topic_id;
    let mut fetch = msg!(share_fetch::Request {
        group_id: Some(group()),
        member_id: Some("member".to_owned()),
        max_records: 1,
        topics: vec![m::share_fetch::Topic {
            topic_id,
            partitions: one()
        }]
    });
    let fetched = &caller.call(&fetch, 2).responses[0].partitions[0];
    assert_eq!(fetched.error_code, TOPIC.1.code());
    fetch.topics[0].partitions[0].acknowledgement_batches = one();
    let mut acknowledge = msg!(share_acknowledge::Request {
        group_id: fetch.group_id,
        member_id: fetch.member_id,
        share_session_epoch: 1,
        topics: fetch.topics
    });
    let acknowledged = &caller.call(&acknowledge, 2).responses[0].partitions[0];
    // The batch has no type, and its form is checked before the permission.
    assert_eq!(acknowledged.error_code, ErrorCode::InvalidRequest.code());
    let batch = &mut acknowledge.topics[0].partitions[0].acknowledgement_batches[0];
    batch.acknowledge_types = vec![m::share_acknowledge::ACCEPT];
    acknowledge.share_session_epoch = 2;
    let acknowledged = &caller.call(&acknowledge, 2).responses[0].partitions[0];
    assert_eq!(acknowledged.error_code, TOPIC.1.code());
}

#[test]
fn a_transactional_commit_by_topic_id_needs_read_on_the_topic() {
    let scratch = Scratch::new("acl-txn-topic-id");
    let permissions = [(ID, WRITE), (GROUP, READ), (TOPIC, DESCRIBE)];
    let (_broker, mut caller) = restricted(scratch.path(), &permissions);
    let topic_id = caller.call(&metadata(TOPIC.2, false), 12).topics[0].topic_id;
    let commit = msg!(txn_offset_commit::Request {
        transactional_id: ID.2.to_owned(),
        group_id: group(),
        topics: vec![msg!(txn_offset_commit::Topic {
            topic_id,
            partitions: one()
        })]
    });
    let committed = &caller.call(&commit, 6).topics[0].partitions[0];
    assert_eq!(committed.error_code, TOPIC.1.code());
}

#[test]
fn a_refused_reset_creates_no_share_group_and_shows_only_describable_ids() {
    let scratch = Scratch::new("acl-reset");
    let workers = (GROUP.0, GROUP.1, "workers");
    let permissions = [(CLUSTER, ALTER), (workers, READ), (TOPIC, DESCRIBE)];
    let (_broker, mut caller) = restricted(scratch.path(), &permissions);
    let topic_id = caller.call(&metadata(TOPIC.2, false), 12).topics[0].topic_id;
    let describe = msg!(share_group_describe::Request {
        group_ids: vec![workers.2.to_owned()]
    });
    loaded(|| format!("{:?}", caller.call(&describe, 1)));
    let reset = m::alter_share_group_offsets::Request {
        group_id: workers.2.to_owned(),
        topics: vec![m::alter_share_group_offsets::Topic {
            topic_name: TOPIC.2.to_owned(),
            partitions: one(),
            ..Default::default()
        }],
    };
    let refused = |caller: &mut Caller| {
        let topic = &caller.call(&reset, 0).responses[0];
        (topic.topic_id, topic.partitions[0].error_code)
    };
    assert_eq!(refused(&mut caller), (topic_id, TOPIC.1.code()));
    revoke(&mut caller, (TOPIC, DESCRIBE));
    assert_eq!(refused(&mut caller), (TopicId::ZERO, TOPIC.1.code()));
    let described = &caller.call(&describe, 1).groups[0];
    assert_eq!(described.error_code, ErrorCode::GroupIdNotFound.code());
}

#[test]
fn a_description_of_a_group_omits_forbidden_topics_that_are_not_assigned() {
    let scratch = Scratch::new("acl-subscription");
    let workers = (GROUP.0, GROUP.1, "workers");
    let planned = (TOPIC.0, TOPIC.1, "planned");
    let permissions = [(CLUSTER, ALTER), (workers, READ), (planned, DESCRIBE)];
    let (_broker, mut caller) = restricted(scratch.path(), &permissions);
    let describe = msg!(share_group_describe::Request {
        group_ids: vec![workers.2.to_owned()]
    });
    loaded(|| format!("{:?}", caller.call(&describe, 1)));
    let join = msg!(share_group_heartbeat::Request {
        group_id: workers.2.to_owned(),
        member_id: "a".to_owned(),
        subscribed_topic_names: Some(vec![planned.2.to_owned()]),
    });
    assert_eq!(caller.call(&join, 1).error_code, 0);
    let names = |caller: &mut Caller| {
        let member = &caller.call(&describe, 1).groups[0].members[0];
        member.subscribed_topic_names.join(",")
    };
    assert_eq!(names(&mut caller), planned.2);
    revoke(&mut caller, (planned, DESCRIBE));
    assert_eq!(names(&mut caller), "");
}

#[test]
fn a_forbidden_topic_id_does_not_reveal_its_name() {
    let scratch = Scratch::new("acl-ids");
    let (_broker, mut caller) = restricted(scratch.path(), &[(CLUSTER, ALTER), (TOPIC, DESCRIBE)]);
    let topic_id = caller.call(&metadata(TOPIC.2, false), 12).topics[0].topic_id;
    revoke(&mut caller, (TOPIC, DESCRIBE));
    let by_id = msg!(metadata::Request {
        topics: Some(vec![m::metadata::RequestTopic {
            topic_id,
            name: None
        }])
    });
    let deletion = msg!(delete_topics::Request {
        topics: vec![m::delete_topics::Topic {
            topic_id,
            name: None
        }]
    });
    let responses = format!(
        "{:?} {:?}",
        caller.call(&by_id, 12),
        caller.call(&deletion, 6)
    );
    assert_eq!(
        responses.matches("error_code: 29").count(),
        2,
        "{responses}"
    );
    assert!(!responses.contains(TOPIC.2), "{responses}");
    assert_eq!(
        caller.call(&metadata(TOPIC.2, false), 12).topics[0].topic_id,
        TopicId::ZERO
    );
}

#[test]
fn automatic_creation_needs_create_and_idempotence_needs_any_write() {
    let scratch = Scratch::new("acl-implied");
    let new = (TOPIC.0, TOPIC.1, "new");
    let (_broker, mut caller) = restricted(scratch.path(), &[(CLUSTER, ALTER), (new, WRITE)]);
    let code = |caller: &mut Caller, creates| {
        caller.call(&metadata("new", creates), 12).topics[0].error_code
    };
    assert_eq!(code(&mut caller, true), TOPIC.1.code());
    assert_eq!(
        code(&mut caller, false),
        ErrorCode::UnknownTopicOrPartition.code()
    );
    grant(&mut caller, (CLUSTER, CREATE));
    assert_eq!(code(&mut caller, true), 0);
    assert_eq!(
        caller
            .call(&m::init_producer_id::Request::default(), 4)
            .error_code,
        0
    );
    let request = m::metadata::Request {
        include_topic_authorized_operations: true,
        ..metadata("new", false)
    };
    let operations = caller.call(&request, 12).topics[0].topic_authorized_operations;
    assert_eq!(operations, 1 << WRITE | 1 << DESCRIBE);
}

/// In CVE-2018-1288, a client could act as a replica.
#[test]
fn a_fetch_with_a_replica_id_needs_cluster_action() {
    let scratch = Scratch::new("acl-replica");
    let (_broker, mut caller) = restricted(scratch.path(), &[(CLUSTER, ALTER), (TOPIC, READ)]);
    let request = m::fetch::Request {
        replica_id: 2,
        ..fetch_request(TOPIC.2, 1)
    };
    let code =
        |caller: &mut Caller| caller.call(&request, 12).responses[0].partitions[0].error_code;
    assert_eq!(code(&mut caller), TOPIC.1.code());
    grant(&mut caller, (CLUSTER, CLUSTER_ACTION));
    assert_eq!(code(&mut caller), 0);
}

#[test]
fn a_waiting_fetch_and_its_session_lose_a_revoked_permission() {
    let scratch = Scratch::new("acl-revoked");
    let (broker, mut admin) = restricted(
        scratch.path(),
        &[(CLUSTER, ALTER), (TOPIC, READ), (TOPIC, WRITE)],
    );
    let mut consumer = Caller::new(broker.address(), "consumer");
    let first = m::fetch::Request {
        session_epoch: 0,
        ..fetch_request(TOPIC.2, 1)
    };
    let session_id = consumer.call(&first, 12).session_id;
    assert_ne!(session_id, 0);
    let waiting = msg!(fetch::Request {
        session_id,
        session_epoch: 1,
        max_wait_ms: 600_000,
        min_bytes: 1,
        max_bytes: 1
    });
    consumer.send(&waiting, 12);
    revoke(&mut admin, (TOPIC, READ));
    admin.call(&produce_request(TOPIC.2, b"secret"), 9);
    let response = consumer.receive::<m::fetch::Request>(12);
    assert_eq!(
        response.responses[0].partitions[0].error_code,
        TOPIC.1.code()
    );
}

#[test]
fn refusals_beyond_ten_a_second_are_only_counted() {
    let mut nodes = Nodes::reserve("acl-flood", 1);
    nodes.spawn(1, &[AUTHORIZER, "cores=1"].map(str::to_owned));
    nodes.await_log(1, " ready");
    let mut caller = Caller::new(nodes.client_port(1).address(), "client");
    let groups = (0..500)
        .map(|number| format!("g{number}\nforged"))
        .collect();
    caller.call(&msg!(describe_groups::Request { groups }), 5);
    let first = nodes.await_log(1, "audit: request denied");
    assert!(
        first.contains("Group:g0") && first.contains("forged"),
        "{first}"
    );
    let counted = nodes.await_log(1, "more requests were denied");
    assert!(counted.contains("count=490"), "{counted}");
}
