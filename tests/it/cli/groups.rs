//! Tests of `consume --group`, `consume --share-group` and the `group` commands.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::Caller;
use crate::support::cli::{Fixture, spawn_consumer, stderr};
use crate::support::requests::commit;

/// Creates a topic with two partitions of ten records each.
fn two_partitions(name: &str) -> Fixture {
    let fixture = Fixture::new(name);
    fixture.run_ok("topic create t -p 2");
    for partition in 0..2 {
        let lines: Vec<_> = (0..10)
            .map(|number| format!("{partition} {number}\n"))
            .collect();
        fixture.produce(&format!("t -p {partition}"), lines.concat().as_bytes());
    }
    fixture
}

fn committed(fixture: &Fixture, group: &str) -> Vec<Value> {
    let output = fixture.json(&format!("group lag {group} -o json"));
    let partitions = output["partitions"].as_array().cloned().unwrap_or_default();
    partitions
        .into_iter()
        .map(|row| row["committed"].clone())
        .collect()
}

#[test]
fn a_group_resumes_at_its_committed_offsets() {
    let fixture = two_partitions("cli-group-resume");
    let first = String::from_utf8(fixture.consumed("t --group g -n 7")).unwrap();
    assert_eq!(first.lines().count(), 7, "{first}");
    let rest = String::from_utf8(fixture.consumed("t --group g")).unwrap();
    assert_eq!(rest.lines().count(), 13, "{rest}");
    assert_eq!(committed(&fixture, "g"), [10, 10]);
    assert_eq!(fixture.consumed("t --group g"), b"");
    assert_eq!(fixture.consumed("t --group late -o end"), b"");
    let output = fixture.run_failing("consume t --group g -o 5");
    assert!(output.contains("riverrun group reset g"), "{output}");
    assert_eq!(
        fixture.run("consume t --group g -p 1").status.code(),
        Some(2)
    );
}

#[test]
fn ctrl_c_commits_what_was_printed_and_leaves() {
    let fixture = two_partitions("cli-group-ctrl-c");
    let mut consumer = spawn_consumer(&fixture, "t --group g");
    for _ in 0..20 {
        consumer.line();
    }
    consumer.interrupt();
    assert_eq!(committed(&fixture, "g"), [10, 10]);
    assert_eq!(fixture.json("group describe g -o json")["state"], "Empty");
}

#[test]
fn an_active_group_lists_its_members_and_cannot_be_reset_or_deleted() {
    let fixture = two_partitions("cli-group-active");
    let mut consumer = spawn_consumer(&fixture, "t --group g");
    consumer.line();
    let described = fixture.json("group describe g -o json");
    let member = &described["members"][0];
    assert_eq!(member["client_id"], "riverrun");
    assert_eq!(member["partitions"].as_array().map(Vec::len), Some(2));
    let id = member["id"].as_str().expect("a member has an id");
    for args in [
        "group reset g --all-topics --to-earliest",
        "group reset g --topic t --to-earliest --execute",
        "group delete g",
    ] {
        let output = fixture.run_failing(args);
        let named = output.contains("riverrun at 127.0.0.1") && output.contains(id);
        assert!(named, "{args}: {output}");
    }
    for _ in 1..20 {
        consumer.line();
    }
    consumer.interrupt();
    assert_eq!(fixture.run_ok("group delete g"), "deleted g\n");
    for args in ["group describe g", "group lag g", "group delete g"] {
        let output = fixture.run_failing(args);
        assert!(output.contains("there is no group g"), "{args}: {output}");
    }
}

#[test]
fn the_lag_names_the_partitions_without_an_offset() {
    let fixture = Fixture::new("cli-group-omitted");
    fixture.run_ok("topic create t -p 3");
    fixture.produce("t -p 0", b"a\nb\n");
    fixture.produce("t -p 1", b"c\nd\ne\n");
    fixture.run_ok("group reset g --topic t:0 --to-offset 1 --execute");
    let text = fixture.run_ok("group lag g");
    assert!(text.contains("1 record to read"), "{text}");
    assert!(text.contains("omits 1 partition with 3 records"), "{text}");
}

/// Checks the lost records and the distance beyond the end in every command that shows them.
fn assert_outside(fixture: &Fixture, group: &str, want: [u64; 2]) {
    let listed = fixture.json("group list -o json");
    let listed = listed
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["group"] == group);
    for output in [
        &fixture.json(&format!("group lag {group} -o json")),
        &fixture.json(&format!("group describe {group} -o json")),
        listed.unwrap(),
    ] {
        let found = ["lost_records", "beyond_end_records"].map(|it| output[it].as_u64());
        assert_eq!(found, want.map(Some), "{output}");
    }
}

#[test]
fn deleted_records_are_lost_until_the_group_skips_them() {
    let fixture = two_partitions("cli-group-lost");
    fixture.run_ok("group reset g --topic t --to-offset 3 --execute");
    assert!(!fixture.run_ok("group lag g").contains("lost"));
    fixture.run_ok("topic trim t --before 8 --execute");
    assert_outside(&fixture, "g", [10, 0]);
    let text = fixture.run_ok("group lag g");
    let first = text.lines().next().unwrap();
    assert!(
        first.contains("4 records to read") && first.ends_with(", 10 lost"),
        "{text}"
    );
    assert!(
        fixture
            .run_ok("group describe g")
            .contains("has lost 10 records")
    );
    assert!(fixture.run_ok("group list").ends_with("4    10\n"));

    // No record follows the reset, which must be committed all the same.
    fixture.run_ok("topic trim t --before 10 --execute");
    let warnings = stderr(&fixture.run("consume t --group g --exit"));
    for partition in 0..2 {
        let want =
            format!("t partition {partition}: skipped 7 records, because offset 3 was deleted");
        assert!(warnings.contains(&want), "{warnings}");
    }
    assert_outside(&fixture, "g", [0, 0]);
    assert_eq!(stderr(&fixture.run("consume t --group g --exit")), "");
}

#[test]
fn a_share_group_loses_the_deleted_records_that_it_has_not_finished() {
    let fixture = Fixture::new("cli-share-lost");
    fixture.produce("t", "job\n".repeat(10).as_bytes());
    fixture.run_ok("config set --group q share.auto.offset.reset=earliest");
    fixture.run_ok("consume t --share-group q -n 2");
    fixture.run_ok("topic trim t --before 7 --execute");
    assert_outside(&fixture, "q", [5, 0]);
    let output = fixture.run("consume t --share-group q --exit");
    assert!(
        stderr(&output).contains("t partition 0: skipped 5 records"),
        "{output:?}"
    );
    assert_eq!(output.stdout, b"job\njob\njob\n");
    assert_outside(&fixture, "q", [0, 0]);
}

#[test]
fn an_offset_beyond_the_end_is_pointed_out() {
    let fixture = two_partitions("cli-group-beyond");
    fixture.run_ok("group reset g --topic t --to-latest --execute");
    commit(
        &mut Caller::new(fixture.broker.address(), "client"),
        "g",
        "t",
        1,
        14,
    );
    assert_outside(&fixture, "g", [0, 4]);
    let text = fixture.run_ok("group lag g");
    assert!(
        text.starts_with("g: Empty, 0 records to read, 4 beyond the end\n"),
        "{text}"
    );
    let warnings = stderr(&fixture.run("consume t --group g --exit"));
    let want = "t partition 1: offset 14 is beyond the end of the log; continuing at offset 0";
    assert!(warnings.contains(want), "{warnings}");
    assert_eq!(committed(&fixture, "g"), [10, 10]);
}

#[test]
fn lag_is_reported_in_records_and_seconds() {
    let fixture = Fixture::new("cli-group-lag");
    // One record per second, starting on 2026-01-01.
    let stamped = |number: i64| {
        let time = 1_767_225_600_000 + number * 1000;
        format!("{{\"value\":\"{number}\",\"timestamp\":{time}}}\n")
    };
    let input: String = (0..10).map(stamped).collect();
    fixture.produce("t -f json", input.as_bytes());
    fixture.run_ok("group reset g --topic t --to-offset 4 --execute");
    let output = fixture.json("group lag g -o json");
    assert_eq!(
        (&output["lag"], &output["state"]),
        (&json!(6), &json!("Empty"))
    );
    let earlier = output["lag_seconds"]
        .as_f64()
        .expect("there is something to read");
    fixture.run_ok("group reset g --topic t --to-offset 7 --execute");
    let later = fixture.json("group lag g -o json")["lag_seconds"].as_f64();
    // Offset 4 is three seconds older than offset 7. The test's own run time, assumed to be under
    // an hour, reduces the difference.
    let difference = earlier - later.expect("there is something to read");
    assert!(difference > -3600.0 && difference <= 3.0, "{difference}");

    fixture.run_ok("group reset g --topic t --to-latest --execute");
    let output = fixture.json("group lag g -o json");
    assert_eq!(
        (&output["lag"], &output["lag_seconds"]),
        (&json!(0), &json!(0.0))
    );
    let listed = fixture.json("group list -o json");
    assert_eq!(
        (&listed[0]["group"], &listed[0]["state"]),
        (&json!("g"), &json!("Empty"))
    );
}

#[test]
fn a_reset_is_a_dry_run_without_execute() {
    let fixture = two_partitions("cli-group-reset");
    let text = fixture.run_ok("group reset g --topic t --to-offset 3");
    assert!(
        text.ends_with("nothing was changed; add --execute to apply\n"),
        "{text}"
    );
    assert!(
        fixture
            .run_failing("group lag g")
            .contains("there is no group g")
    );
    assert!(
        fixture
            .run_failing("group reset g --all-topics --to-latest")
            .contains("--topic")
    );

    for (args, want) in [
        ("--topic t --to-offset 3", [3, 3]),
        ("--topic t:1 --to-latest", [3, 10]),
        ("--all-topics --shift-by 2", [5, 10]),
        ("--all-topics --shift-by -4", [1, 6]),
        ("--topic t:0 --to-datetime 2000-01-01T00:00:00Z", [0, 6]),
        ("--topic t:0 --to-timestamp 9999999999999", [10, 6]),
        ("--topic t --by-duration 1d", [0, 0]),
        ("--topic t --to-offset 99", [10, 10]),
        ("--all-topics --to-earliest", [0, 0]),
    ] {
        let output = fixture.json(&format!("group reset g {args} --execute -o json"));
        assert_eq!(output["executed"], true);
        assert_eq!(committed(&fixture, "g"), want, "{args}");
    }
    for (args, want) in [
        ("--topic nope --to-latest", "there is no topic nope"),
        ("--topic t:2 --to-latest", "no partition 2"),
    ] {
        let output = fixture.run_failing(&format!("group reset g {args}"));
        assert!(output.contains(want), "{args}: {output}");
    }
    assert_eq!(
        fixture.run("group reset g --topic t").status.code(),
        Some(2)
    );
}

#[test]
fn a_share_group_takes_each_record_once_and_can_be_reset() {
    let fixture = two_partitions("cli-share-group");
    fixture.run_ok("config set --group q share.auto.offset.reset=earliest");
    let take = |args: &str| fixture.run_ok(&format!("consume t --share-group q {args}"));
    // More runs than delivery attempts, so a record that is acquired without need would be lost.
    let mut printed: String = (0..6).map(|_| take("-n 1")).collect();
    assert_eq!(fixture.json("group lag q -o json")["lag"], 14);
    printed += &take("--exit");
    let lines: BTreeSet<&str> = printed.lines().collect();
    assert_eq!((lines.len(), printed.lines().count()), (20, 20));
    assert_eq!(committed(&fixture, "q"), [10, 10]);
    fixture.run_ok("group reset q --topic t:1 --shift-by -2 --execute");
    assert_eq!(take("--exit"), "1 8\n1 9\n");
    assert_eq!(fixture.consumed("t --share-group late"), b"");
    fixture.run_ok("group delete q");
    fixture.consumed("t --group g");
    let output = fixture.run_failing("consume t --share-group g");
    assert!(output.contains("g is not a share group"), "{output}");
}

#[test]
fn an_active_share_group_lists_its_members_and_cannot_be_reset() {
    let fixture = two_partitions("cli-share-group-active");
    fixture.run_ok("config set --group q share.auto.offset.reset=earliest");
    let mut consumer = spawn_consumer(&fixture, "t --share-group q");
    for _ in 0..20 {
        consumer.line();
    }
    let described = fixture.json("group describe q -o json");
    assert_eq!(
        (&described["type"], &described["protocol"]),
        (&json!("share"), &json!("simple"))
    );
    assert_eq!(
        described["members"][0]["partitions"]
            .as_array()
            .map(Vec::len),
        Some(2)
    );
    let output = fixture.run_failing("group reset q --all-topics --to-earliest");
    assert!(output.contains("riverrun at 127.0.0.1"), "{output}");
    consumer.interrupt();
    let lag = fixture.json("group lag q -o json");
    assert_eq!((&lag["state"], &lag["lag"]), (&json!("Empty"), &json!(0)));
}
