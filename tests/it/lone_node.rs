//! Responses of a single node without security to cluster administration requests.
//!
//! The expected codes and messages are those of a Kafka 4.3 broker for the same requests.

use types::ErrorCode;
use wire::messages::describe_configs::{
    RESOURCE_BROKER, RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP,
    RESOURCE_TOPIC,
};
use wire::messages::incremental_alter_configs::{OPERATION_APPEND, OPERATION_SET};
use wire::messages::{
    alter_partition_reassignments, alter_replica_log_dirs, alter_user_scram_credentials,
    api_versions, create_acls, create_topics, delete_acls, describe_acls, describe_configs,
    describe_log_dirs, describe_transactions, describe_user_scram_credentials, elect_leaders,
    incremental_alter_configs, list_partition_reassignments, list_transactions, unregister_broker,
    update_features,
};

use crate::support::librdkafka::Producer;
use crate::support::requests::{call, call_all_versions, call_latest};
use crate::support::{Node, Scratch};

/// Starts a broker with one topic, `known`, of two partitions.
fn broker(name: &str) -> (Scratch, Node) {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path()).start();
    let topic = create_topics::Topic {
        name: "known".to_owned(),
        num_partitions: 2,
        replication_factor: 1,
        ..create_topics::Topic::default()
    };
    let request = create_topics::Request {
        topics: vec![topic],
        ..create_topics::Request::default()
    };
    assert_eq!(call_latest(&broker, &request).topics[0].error_code, 0);
    (scratch, broker)
}

/// An error code and its message.
type Outcome = (i16, Option<String>);

fn error(code: ErrorCode, text: &str) -> Outcome {
    (code.code(), Some(text.to_owned()))
}

#[test]
fn no_leader_needs_to_be_elected() {
    let (_scratch, broker) = broker("elections");
    let topic = |name: &str, partitions| elect_leaders::Topic {
        topic: name.to_owned(),
        partitions,
    };
    let request = |election_type| elect_leaders::Request {
        election_type,
        topic_partitions: Some(vec![
            topic("known", vec![0, 7, -1]),
            topic("unknown", vec![0]),
            topic("", vec![0]),
        ]),
        ..elect_leaders::Request::default()
    };
    let partitions = |response: elect_leaders::Response| -> Vec<Outcome> {
        let topics = response.replica_election_results.into_iter();
        let partitions = topics.flat_map(|topic| topic.partition_result);
        partitions
            .map(|it| (it.error_code, it.error_message))
            .collect()
    };
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let want = [
        error(
            ErrorCode::ElectionNotNeeded,
            "Leader election not needed for topic partition.",
        ),
        error(unknown, "No such partition as known-7"),
        error(unknown, "No such partition as known--1"),
        error(unknown, "No such topic as unknown"),
        error(unknown, "No such topic as "),
    ];
    for kind in [
        elect_leaders::ELECTION_PREFERRED,
        elect_leaders::ELECTION_UNCLEAN,
    ] {
        for version in 1..=2 {
            let response = call(&broker, version, &request(kind));
            assert_eq!(response.error_code, 0);
            assert_eq!(partitions(response), want);
        }
    }
    assert_eq!(partitions(call(&broker, 0, &request(0))), want);

    let response = call_latest(&broker, &request(2));
    assert_eq!(response.error_code, ErrorCode::InvalidRequest.code());
    let refused = error(ErrorCode::InvalidRequest, "Unknown election type 2");
    assert!(partitions(response).iter().all(|it| *it == refused));

    let every = elect_leaders::Request::default();
    let response = call_latest(&broker, &every);
    assert_eq!(response.replica_election_results.len(), 1, "{response:?}");
    assert_eq!(partitions(response), [], "nothing changed");
    let unknown = elect_leaders::Request {
        election_type: 2,
        ..every
    };
    let response = call_latest(&broker, &unknown);
    assert_eq!(response.error_code, ErrorCode::InvalidRequest.code());
    assert!(response.replica_election_results.is_empty(), "{response:?}");
}

#[test]
fn reassignments_are_validated_as_in_kafka() {
    let (_scratch, broker) = broker("reassignments");
    let move_to = |topic: &str, partition_index, replicas| {
        let partition = alter_partition_reassignments::Partition {
            partition_index,
            replicas,
        };
        let request = alter_partition_reassignments::Request {
            topics: vec![alter_partition_reassignments::Topic {
                name: topic.to_owned(),
                partitions: vec![partition],
            }],
            ..alter_partition_reassignments::Request::default()
        };
        let mut responses = call_all_versions(&broker, |_| request.clone());
        let (_, mut response) = responses.pop().unwrap();
        for (version, earlier) in responses {
            assert_eq!(earlier.responses, response.responses, "version {version}");
        }
        assert_eq!((response.error_code, response.error_message), (0, None));
        let result = response.responses[0].partitions.remove(0);
        (result.error_code, result.error_message)
    };
    let refused = |text: &str| {
        let text = format!("The manual partition assignment includes {text}");
        error(ErrorCode::InvalidReplicaAssignment, &text)
    };
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let cases = [
        (("known", 0, Some(vec![1])), (0, None)),
        (("known", 0, None), (85, None)),
        (
            ("known", 7, None),
            error(unknown, "Unable to find partition known:7."),
        ),
        (
            ("unknown", 0, Some(vec![1])),
            error(unknown, "Unable to find a topic named unknown."),
        ),
        (
            ("known", 0, Some(Vec::new())),
            refused("an empty replica list."),
        ),
        (
            ("known", 0, Some(vec![1, 1])),
            refused("the broker 1 more than once."),
        ),
        (
            ("known", 0, Some(vec![1, 9])),
            refused("broker 9, but no such broker is registered."),
        ),
        (
            ("known", 0, Some(vec![1, -1])),
            refused("broker -1, but no such broker is registered."),
        ),
    ];
    for ((topic, partition, replicas), want) in cases {
        assert_eq!(move_to(topic, partition, replicas), want);
    }
    let all = list_partition_reassignments::Request::default();
    let response = call_latest(&broker, &all);
    assert_eq!((response.error_code, response.topics), (0, Vec::new()));
}

/// Builds a request from tuples of feature name, level and upgrade type.
fn feature_updates(updates: &[(&str, i16, i8)]) -> update_features::Request {
    let update = |&(feature, level, upgrade_type): &(&str, i16, i8)| update_features::Update {
        feature: feature.to_owned(),
        max_version_level: level,
        upgrade_type,
        ..update_features::Update::default()
    };
    update_features::Request {
        feature_updates: updates.iter().map(update).collect(),
        ..update_features::Request::default()
    }
}

#[test]
fn feature_levels_are_reported() {
    let (_scratch, broker) = broker("features");
    let software = |_| api_versions::Request {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    };
    for (version, response) in call_all_versions(&broker, software) {
        if version < 3 {
            continue;
        }
        let [supported, groups, shares, transactions] = response.supported_features.as_slice()
        else {
            panic!("{response:?}");
        };
        assert_eq!(supported.name, "metadata.version");
        assert_eq!(
            (groups.name.as_str(), groups.min_version),
            ("group.version", 1)
        );
        assert_eq!(
            (shares.name.as_str(), shares.max_version),
            ("share.version", 2)
        );
        assert_eq!(
            (transactions.name.as_str(), transactions.max_version),
            ("transaction.version", 2)
        );
        // Below version 4, clients reject the whole response if a minimum level is 0 (KAFKA-17492).
        assert!(supported.min_version > 0);
        let [finalized, _, _, _] = response.finalized_features.as_slice() else {
            panic!("{response:?}");
        };
        assert_eq!(finalized.name, "metadata.version");
        assert_eq!(finalized.max_version_level, supported.max_version);
        assert!(response.finalized_features_epoch > 0);
    }
}

#[test]
fn feature_levels_cannot_be_changed() {
    let (_scratch, broker) = broker("features-fixed");
    let set = |feature: &str, level, upgrade_type| {
        let request = feature_updates(&[(feature, level, upgrade_type)]);
        let old = call(&broker, 1, &request);
        let response = call(&broker, 2, &request);
        assert_eq!(old.error_code, response.error_code);
        assert_eq!(old.results.len(), usize::from(response.error_code == 0));
        (response.error_code, response.error_message)
    };
    assert_eq!(set("metadata.version", 33, 1), (0, None));
    let refusals = [
        (
            ("metadata.version", 29, 2),
            "Local controller 1 only supports versions 33-33",
        ),
        (
            ("streams.version", 1, 1),
            "Streams groups are not supported.",
        ),
        (
            ("no.such.version", 1, 1),
            "Local controller 1 does not support this feature.",
        ),
        (
            ("streams.version", 0, 2),
            "Feature streams.version not found.",
        ),
        (("", -1, 1), "A feature version cannot be less than 0."),
        (
            ("group.version", 1, 9),
            "The controller does not support the given upgrade type.",
        ),
    ];
    for ((feature, level, kind), reason) in refusals {
        let text = format!(
            "The update failed for all features since the following feature had an error: \
             Invalid update version {level} for feature {feature}. {reason}"
        );
        let want = error(ErrorCode::InvalidUpdateVersion, &text);
        assert_eq!(set(feature, level, kind), want);
    }
}

#[test]
fn the_last_update_of_a_repeated_feature_wins() {
    let (_scratch, broker) = broker("features-twice");
    let refused = ErrorCode::InvalidUpdateVersion.code();
    for (last, want) in [(33, 0), (28, refused)] {
        let name = "metadata.version";
        let request = feature_updates(&[(name, 29, 1), (name, last, 1)]);
        assert_eq!(call_latest(&broker, &request).error_code, want);
    }
}

#[test]
fn acl_requests_return_security_disabled() {
    let (_scratch, broker) = broker("acls");
    let disabled = ErrorCode::SecurityDisabled;
    for (_, response) in call_all_versions(&broker, |_| describe_acls::Request::default()) {
        let want = error(disabled, "No Authorizer is configured on the broker");
        assert_eq!((response.error_code, response.error_message), want);
    }
    let want = error(disabled, "No Authorizer is configured.");
    let creations = create_acls::Request {
        creations: vec![create_acls::Creation::default(); 2],
    };
    for (_, response) in call_all_versions(&broker, |_| creations.clone()) {
        assert_eq!(response.results.len(), 2);
        for result in response.results {
            assert_eq!((result.error_code, result.error_message), want);
        }
    }
    let deletions = delete_acls::Request {
        filters: vec![delete_acls::Filter::default(); 2],
    };
    for (_, response) in call_all_versions(&broker, |_| deletions.clone()) {
        assert_eq!(response.filter_results.len(), 2);
        for result in response.filter_results {
            assert_eq!((result.error_code, result.error_message), want);
        }
    }
    let nothing = create_acls::Request::default();
    assert_eq!(call_latest(&broker, &nothing).results, []);
}

#[test]
fn invalid_requests_for_scram_credentials_get_the_errors_of_kafka() {
    let (_scratch, broker) = broker("scram");
    let described = |users: Option<&[&str]>| -> Vec<(String, Outcome)> {
        let user = |name: &&str| describe_user_scram_credentials::User {
            name: (*name).to_owned(),
        };
        let request = describe_user_scram_credentials::Request {
            users: users.map(|users| users.iter().map(user).collect()),
        };
        let response = call_latest(&broker, &request);
        assert_eq!(response.error_code, 0);
        let results = response.results.into_iter();
        let results = results.map(|it| (it.user, (it.error_code, it.error_message)));
        results.collect()
    };
    assert_eq!(described(None), []);
    assert_eq!(described(Some(&[])), []);
    let absent = "Attempt to describe a user credential that does not exist: b";
    let twice = "Cannot describe SCRAM credentials for the same user twice in a single request: a";
    let want = [
        ("a".to_owned(), error(ErrorCode::DuplicateResource, twice)),
        ("b".to_owned(), error(ErrorCode::ResourceNotFound, absent)),
    ];
    assert_eq!(described(Some(&["a", "b", "a"])), want);

    let deletion = |name: &str, mechanism| alter_user_scram_credentials::Deletion {
        name: name.to_owned(),
        mechanism,
    };
    let upsertion = |name: &str, iterations| alter_user_scram_credentials::Upsertion {
        name: name.to_owned(),
        mechanism: 1,
        iterations,
        ..alter_user_scram_credentials::Upsertion::default()
    };
    let request = alter_user_scram_credentials::Request {
        deletions: vec![deletion("", 1), deletion("gone", 2), deletion("odd", 7)],
        upsertions: vec![
            upsertion("few", 4_095),
            upsertion("many", 16_385),
            upsertion("fine", 4_096),
            upsertion("twice", 4_096),
            upsertion("twice", 4_095),
            upsertion("few", 4_096),
        ],
    };
    let response = call_latest(&broker, &request);
    let users = response
        .results
        .iter()
        .map(|it| (it.user.as_str(), it.error_code));
    let want = [
        ("", 93),
        ("few", 93),
        ("fine", 0),
        ("gone", 91),
        ("many", 93),
        ("odd", 33),
        ("twice", 92),
    ];
    assert_eq!(users.collect::<Vec<_>>(), want);
}

#[test]
fn a_new_node_has_no_transaction_coordinator() {
    let (_scratch, broker) = broker("transactions");
    let states = ["Ongoing", "nope", "ongoing", "", "nope"];
    let request = |_| list_transactions::Request {
        state_filters: states.map(str::to_owned).to_vec(),
        ..list_transactions::Request::default()
    };
    for (_, response) in call_all_versions(&broker, request) {
        assert_eq!(
            (response.error_code, response.transaction_states),
            (0, Vec::new())
        );
        assert_eq!(response.unknown_state_filters, ["", "nope", "ongoing"]);
    }
    let request = describe_transactions::Request {
        transactional_ids: vec!["a".to_owned(), String::new()],
    };
    let response = call_latest(&broker, &request);
    let reported = response.transaction_states.iter();
    let reported = reported.map(|it| (it.transactional_id.as_str(), it.error_code));
    assert_eq!(reported.collect::<Vec<_>>(), [("a", 16), ("", 42)]);
}

#[test]
fn the_broker_stays_registered() {
    let (_scratch, broker) = broker("unregistering");
    let unregister = |broker_id| {
        let response = call_latest(&broker, &unregister_broker::Request { broker_id });
        (response.error_code, response.error_message)
    };
    for id in [9, -1, i32::MAX] {
        let text = format!("Broker ID {id} is not currently registered");
        assert_eq!(
            unregister(id),
            error(ErrorCode::BrokerIdNotRegistered, &text)
        );
    }
    assert_eq!(unregister(1).0, ErrorCode::InvalidRequest.code());
}

#[test]
fn describe_log_dirs_reports_the_data_directory() {
    let (scratch, broker) = broker("log-dirs");
    let own = scratch.path().to_str().unwrap();
    let every = describe_log_dirs::Request::default();
    for (version, response) in call_all_versions(&broker, |_| every.clone()) {
        let [dir] = response.results.as_slice() else {
            panic!("{response:?}");
        };
        assert_eq!((dir.error_code, dir.log_dir.as_str()), (0, own));
        if version >= 4 {
            assert!(dir.total_bytes > dir.usable_bytes && dir.usable_bytes > 0);
        }
        let [topic] = dir.topics.as_slice() else {
            panic!("{dir:?}");
        };
        assert_eq!((topic.name.as_str(), topic.partitions.len()), ("known", 2));
    }
    let move_to = |path: &str, topic: &str, partition| {
        let dir = alter_replica_log_dirs::LogDir {
            path: path.to_owned(),
            topics: vec![alter_replica_log_dirs::Topic {
                name: topic.to_owned(),
                partitions: vec![partition],
            }],
        };
        let request = alter_replica_log_dirs::Request { dirs: vec![dir] };
        call_latest(&broker, &request).results[0].partitions[0].error_code
    };
    assert_eq!(move_to(own, "known", 1), 0);
    assert_eq!(move_to(own, "known", 2), 3);
    assert_eq!(move_to(own, "unknown", 0), 3);
    assert_eq!(move_to("/nowhere", "known", 0), 57);
    assert_eq!(move_to("/nowhere", "unknown", 0), 57);
    assert_eq!(move_to(&format!("{own}/"), "known", 0), 57);
}

#[test]
fn min_isr_is_capped_at_the_replication_factor() {
    let (_scratch, broker) = broker("min-insync");
    let wanted = create_topics::Config {
        name: "min.insync.replicas".to_owned(),
        value: Some("3".to_owned()),
    };
    let topic = create_topics::Topic {
        name: "careful".to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![wanted],
        ..create_topics::Topic::default()
    };
    let request = create_topics::Request {
        topics: vec![topic],
        ..create_topics::Request::default()
    };
    assert_eq!(call_latest(&broker, &request).topics[0].error_code, 0);
    let producer = Producer::new(&broker.bootstrap(), &[("acks", "all"), ("retries", "0")]);
    producer.send("careful", 0, 0, b"record");
    let [report] = &producer.flush()[..] else {
        panic!("one record, one report")
    };
    assert!(report.position.is_some(), "{report:?}");
}

#[test]
fn invalid_values_get_different_errors_for_brokers_and_topics() {
    let (_scratch, broker) = broker("bad-values");
    let change = |operation, name: &str| incremental_alter_configs::Change {
        name: name.to_owned(),
        config_operation: operation,
        value: Some("-1".to_owned()),
    };
    let refusal = |kind, name: &str, configs| {
        let resource = incremental_alter_configs::Resource {
            resource_type: kind,
            resource_name: name.to_owned(),
            configs,
        };
        let request = incremental_alter_configs::Request {
            resources: vec![resource],
            ..incremental_alter_configs::Request::default()
        };
        call_latest(&broker, &request).responses[0].error_code
    };
    let (request, config) = (ErrorCode::InvalidRequest, ErrorCode::InvalidConfig);
    let bad = || change(OPERATION_SET, "message.max.bytes");
    for name in ["1", ""] {
        assert_eq!(refusal(RESOURCE_BROKER, name, vec![bad()]), request.code());
        let no_list = change(OPERATION_APPEND, "log.retention.bytes");
        assert_eq!(
            refusal(RESOURCE_BROKER, name, vec![bad(), no_list]),
            config.code()
        );
    }
    let bad = change(OPERATION_SET, "max.message.bytes");
    assert_eq!(refusal(RESOURCE_TOPIC, "known", vec![bad]), config.code());
}

#[test]
fn other_resource_types_describe_their_defaults() {
    let (_scratch, broker) = broker("lone-resources");
    let describe = |resource_type, name: &str| {
        let resource = describe_configs::Resource {
            resource_type,
            resource_name: name.to_owned(),
            configuration_keys: None,
        };
        let request = describe_configs::Request {
            resources: vec![resource],
            ..describe_configs::Request::default()
        };
        let result = call_latest(&broker, &request).results.remove(0);
        let configs = result.configs.into_iter();
        let configs = configs.map(|config| (config.name, config.value.unwrap_or_default()));
        (result.error_code, configs.collect::<Vec<_>>())
    };
    assert_eq!(describe(RESOURCE_CLIENT_METRICS, "any"), (0, vec![]));
    let (code, defaults) = describe(RESOURCE_GROUP, "any");
    let timeout = ("consumer.session.timeout.ms".to_owned(), "45000".to_owned());
    assert_eq!((code, defaults.len()), (0, 27));
    assert!(defaults.contains(&timeout), "{defaults:?}");
    for kind in [RESOURCE_GROUP, RESOURCE_CLIENT_METRICS] {
        assert_ne!(describe(kind, "").0, 0, "{kind}");
    }
    let level = ("root".to_owned(), "INFO".to_owned());
    let (code, loggers) = describe(RESOURCE_BROKER_LOGGER, "1");
    assert_eq!((code, &loggers[0]), (0, &level));
    assert_ne!(describe(RESOURCE_BROKER_LOGGER, "2").0, 0);
}

#[test]
fn disabled_deletions_get_kafkas_error_codes() {
    let scratch = Scratch::new("no-deletions");
    let broker = Node::dev(scratch.path())
        .set("delete.topic.enable=false")
        .start();
    let mut caller = crate::support::Caller::new(broker.address(), "client");
    crate::support::requests::create_topic(&mut caller, "ledger", 1);
    let request = wire::messages::delete_topics::Request {
        topic_names: ["ledger", "missing"].map(str::to_owned).into(),
        ..Default::default()
    };
    for (version, code) in [(2, 42), (3, 73), (5, 73)] {
        let results = caller.call(&request, version).responses;
        assert_eq!(
            results.iter().map(|it| it.error_code).collect::<Vec<_>>(),
            [code; 2]
        );
    }
    let listed = caller.call(&crate::support::requests::metadata("ledger", false), 12);
    assert_eq!(listed.topics[0].error_code, 0);
}
