//! Tests of `mirror verify` and `mirror access`. The copies are written by hand, so that they can
//! be wrong.

use std::fmt::Write as _;

use serde_json::json;

use crate::support::acls::{AUTHORIZER, SUPER_USER};
use crate::support::cli::{Fixture, error_line, stderr};
use crate::support::{Node, Scratch};

/// Writes a record for each word to partition 0, with a fixed timestamp.
fn write(fixture: &Fixture, topic: &str, values: &str) {
    let mut lines = String::new();
    for value in values.split(' ') {
        let record = json!({"key": "k", "value": value, "timestamp": 1_767_225_600_000_i64});
        writeln!(lines, "{record}").unwrap();
    }
    fixture.produce(&format!("{topic} -p 0 -f json"), lines.as_bytes());
}

#[test]
fn verify_names_the_first_difference_of_each_topic() {
    let (source, target) = (Fixture::new("verify-source"), Fixture::new("verify-target"));
    source
        .run_ok("topic create changed equal missing short --partitions 2 --config retention.ms=-1");
    target.run_ok("topic create changed equal short own --partitions 2 --config retention.ms=-1");
    for (topic, copy) in [("changed", "a x c"), ("equal", "a b c"), ("short", "a b")] {
        write(&source, topic, "a b c");
        write(&target, topic, copy);
    }
    source.run_ok("topic trim equal --partitions 0 --before 1 --execute");
    let verify = format!("mirror verify --source {}", source.broker.bootstrap());
    assert_eq!(
        target.json(&format!("{verify} --topics eq.* -o json")),
        json!({"topic": "equal", "partitions": 2, "records": 2, "equal": true, "reason": null})
    );
    let output = target.run(&verify);
    let error = error_line(&output);
    assert!(
        error.contains("3 topics differ; the first is changed"),
        "{error}"
    );
    assert_eq!(
        String::from_utf8(output.stdout).unwrap(),
        "topic    partitions  records  result\n\
         changed           2        0  partition 0: the records at offset 1 have different values\n\
         equal             2        2  equal\n\
         missing           2        0  there is no copy yet; see: riverrun mirror status\n\
         short             2        2  partition 0: the copy ends at offset 2, before the source's end at 3\n"
    );
    let error = target.run_failing(&format!("{verify} --topics eq"));
    assert!(error.contains("no topic matches"), "{error}");
    let error = source.run_failing(&verify);
    assert!(error.contains("the same cluster ID"), "{error}");
}

fn with_authorizer(name: &str) -> Fixture {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path())
        .set(AUTHORIZER)
        .set(SUPER_USER)
        .start();
    Fixture { scratch, broker }
}

#[test]
fn access_adds_only_with_execute_and_removes_only_with_prune() {
    let (source, target) = (
        with_authorizer("access-source"),
        with_authorizer("access-target"),
    );
    source.run_ok("acl add --principal alice --operation read --topic a --prefixed");
    source.run_ok("acl add --principal alice --operation read --topic ab --deny --host 192.0.2.1");
    source.run_ok("quota set --user alice producer_byte_rate=1000");
    assert!(
        source
            .run_with_input("user add alice", b"secret")
            .status
            .success()
    );
    let added = target.run_with_input("user add bob", b"secret");
    assert!(added.status.success());
    target.run_ok("acl add --principal bob --operation write --topic b");
    target.run_ok("quota set --default-client-id consumer_byte_rate=5000");
    let rules =
        |it: &Fixture| ["acl", "quota"].map(|kind| it.json(&format!("{kind} list -o json")));
    let access = format!("mirror access --source {}", source.broker.bootstrap());
    let before = rules(&target);

    let preview = target.run_ok(&format!("{access} --prune"));
    for want in [
        "to add: Deny User:alice",
        "to remove: Allow User:bob",
        "missing user: alice",
        "extra user: bob",
    ] {
        assert!(preview.contains(want), "{preview}");
    }
    assert_eq!(rules(&target), before);
    let added = target.run_ok(&format!("{access} --execute"));
    assert!(added.contains("has more than the source's"), "{added}");
    assert_eq!(
        rules(&target).map(|it| it.as_array().unwrap().len()),
        [3, 2]
    );
    target.run_ok(&format!("{access} --execute --prune"));
    assert_eq!(rules(&target), rules(&source));

    source.run_ok("acl add --principal Group:guests --operation read --topic a --deny");
    let refused = target.run(&format!("{access} --execute"));
    assert!(stderr(&refused).contains("would allow what the source denies"));
    assert_ne!(rules(&target), rules(&source));
    target.run_ok(&format!("{access} --execute --force"));
    assert_eq!(rules(&target), rules(&source));
}
