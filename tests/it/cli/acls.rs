//! `riverrun acl`.

use crate::support::acls::{AUTHORIZER, SUPER_USER};
use crate::support::messages::messages;
use crate::support::{Node, Scratch, riverrun};

/// Runs `riverrun acl`, and returns its exit code and output.
fn acl(broker: &Node, args: &str) -> (i32, String) {
    let mut command = riverrun("acl");
    command
        .args(args.split(' '))
        .args(["-b", &broker.bootstrap()]);
    let output = command.output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap() + &messages(&output.stderr);
    (output.status.code().unwrap(), text)
}

#[test]
fn the_acl_command_adds_explains_lists_and_removes() {
    let scratch = Scratch::new("acl-command");
    let broker = Node::dev(scratch.path())
        .set(AUTHORIZER)
        .set(SUPER_USER)
        .start();
    let run = |args: &str| acl(&broker, args);
    let deny = "--principal * --operation read --topic orders.secret --deny --host 10.0.0.1";
    let test = "test --principal alice --operation";
    for (args, code, want) in [
        (
            "add --principal alice --operation read --topic orders. --group g --prefixed",
            0,
            "to Read Group:Prefixed:g",
        ),
        (
            &format!("add {deny}"),
            0,
            "added: Deny User:* from 10.0.0.1",
        ),
        (
            &format!("{test} describe --topic orders.eu"),
            0,
            "allowed: Allow User:alice from * to Read Topic:Prefixed:orders.",
        ),
        (
            &format!("{test} read --topic orders.secret --host 10.0.0.1"),
            1,
            "denied: Deny User:*",
        ),
        (
            &format!("{test} write --topic orders.eu"),
            1,
            "none allows User:alice to Write",
        ),
        (&format!("{test} alter --cluster"), 1, "has no ACLs"),
        (
            "test --principal ANONYMOUS --operation alter --cluster",
            0,
            "is in super.users",
        ),
        (
            "add --principal a --operation write --group g",
            1,
            "Write does not apply to a Group",
        ),
        (
            "add --principal a --operation read --topic t --host example.com",
            1,
            "must be an IP address",
        ),
        ("list --topic orders.secret", 0, "10.0.0.1"),
        (&format!("remove {deny}"), 0, "removed: Deny"),
        (&format!("remove {deny}"), 1, "there is no such ACL"),
    ] {
        let output = run(args);
        assert!(
            output.0 == code && output.1.contains(want),
            "{args}: {output:?}"
        );
    }
    let listed: serde_json::Value =
        serde_json::from_str(&run("list --topic orders.eu -o json").1).unwrap();
    let want = serde_json::json!([{
        "resource_type": "Topic", "pattern_type": "Prefixed", "name": "orders.",
        "principal": "User:alice", "host": "*", "operation": "Read", "permission": "Allow",
    }]);
    assert_eq!(listed, want);
}
