//! What the audit log records, also while nobody reads it.

use std::io::{BufRead as _, BufReader};

use sasl::oauth::basic_authorization;
use types::ErrorCode;
use wire::messages as m;

use crate::support::Caller;
use crate::support::acls::{AUTHORIZER, SUPER_USER};
use crate::support::logins::{PASSWORD, Secured, assert_line, log_in, plain};
use crate::support::nodes::Nodes;
use crate::support::requests::{await_coordinators, commit, create_topic, creation, metadata};

#[test]
fn logins_console_reads_and_deletions_of_groups_have_lines() {
    let node = Secured::start(
        "audit-lines",
        &[
            "offsets.topic.num.partitions=1",
            "offsets.topic.replication.factor=1",
        ],
    );
    let mut alice = node.caller();
    log_in(&mut alice, &plain("alice")).unwrap();
    assert_line(
        &node,
        1,
        &["authentication succeeded", "User:alice", "PLAIN"],
    );

    create_topic(&mut alice, "orders", 2);
    assert_line(&node, 1, &["created topic orders", "partitions=2"]);
    let bob = basic_authorization("bob", &format!("{PASSWORD}bob"));
    assert_eq!(
        node.get("/api/records?topic=orders&partition=1", Some(&bob))
            .0,
        200
    );
    assert_line(&node, 1, &["authentication succeeded", "User:bob", "ADMIN"]);
    assert_line(
        &node,
        1,
        &["read records of partition 1", "User:bob", "Topic:orders"],
    );
    assert_eq!(
        node.get("/api/search?topic=orders&key=k", Some(&bob)).0,
        200
    );
    assert_line(&node, 1, &["searched records", "User:bob", "Topic:orders"]);

    await_coordinators(&mut alice);
    let group = "g".repeat(600);
    for partition in 0..2 {
        commit(&mut alice, &group, "orders", partition, 0);
    }
    let offsets = m::offset_delete::Request {
        group_id: group.clone(),
        topics: vec![m::offset_delete::Topic {
            name: "orders".to_owned(),
            partitions: vec![m::offset_delete::Partition { partition_index: 1 }],
        }],
    };
    assert_eq!(alice.call(&offsets, 0).error_code, 0);
    assert_line(
        &node,
        1,
        &[
            "deleted the offsets",
            "User:alice",
            &format!("{group} for orders-1"),
        ],
    );
    let groups_names = vec![group.clone()];
    let deleted = alice.call(&m::delete_groups::Request { groups_names }, 2);
    assert_eq!(deleted.results[0].error_code, 0);
    assert_line(
        &node,
        1,
        &["deleted group", "User:alice", &format!("Group:{group}")],
    );
}

#[test]
fn changes_wait_for_a_stalled_reader_and_none_loses_its_line() {
    const COUNT: usize = 1_300;
    let nodes = Nodes::reserve("audit-stalled", 1);
    // An unoptimized node on a busy machine can take longer than its lease to format the lines.
    let settings = [AUTHORIZER, SUPER_USER, "broker.session.timeout.ms=60000"];
    let (reader, writer) = std::io::pipe().unwrap();
    let _node = nodes
        .builder("serve", 1)
        .settings(&settings)
        .stderr(writer)
        .spawn();
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert!(lines.any(|it| it.contains(" ready")));

    // Together, the lines are larger than the pipe and the queue.
    let name = |number| format!("{}-{number}", "t".repeat(900));
    let acl = |number| m::create_acls::Creation {
        resource_type: 2,
        resource_name: name(number),
        resource_pattern_type: 3,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
    };
    let creations = (0..COUNT).map(acl).collect();
    let mut caller = Caller::new(nodes.client_port(1).address(), "client");
    let results = caller
        .call(&m::create_acls::Request { creations }, 3)
        .results;
    assert!(results.iter().all(|it| it.error_code == 0));

    let mut request = creation("later");
    request.timeout_ms = 100;
    let refused = caller.call(&request, 4).topics.remove(0);
    assert_eq!(refused.error_code, ErrorCode::RequestTimedOut.code());
    assert!(refused.error_message.unwrap().contains("audit log"));
    assert_ne!(
        caller.call(&metadata("later", true), 12).topics[0].error_code,
        0
    );

    request.timeout_ms = 600_000;
    caller.send(&request, 4);
    let before = lines.take_while(|it| !it.contains("created topic later"));
    let created: Vec<_> = before.filter(|it| it.contains("created ACL")).collect();
    assert_eq!(created.len(), COUNT);
    assert!((created.iter().enumerate()).all(|(number, it)| it.contains(&name(number))));
    assert_eq!(
        caller.receive::<m::create_topics::Request>(4).topics[0].error_code,
        0
    );
}
