//! Tests of what users of kcat and rpk expect: relative offsets, format strings, several topics,
//! trimming and profiles.

use std::process::Command;

use super::fixture::{Fixture, error_line, stderr};

#[test]
fn several_topics_are_created_read_and_deleted_together() {
    let fixture = Fixture::new("several-topics");
    fixture.run_ok("topic create a b");
    fixture.produce(r"a -K \t", b"k0\tv0\nk1\tv1\nk2\tv2\n");
    fixture.produce("b", b"p\n");
    let sorted = |args: &str| {
        let text = String::from_utf8(fixture.consumed(args)).unwrap();
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        lines.join(" ")
    };
    assert_eq!(
        sorted(r"a b -o -2 -f %t:%o:%k:%v\n"),
        "a:1:k1:v1 a:2:k2:v2 b:0::p"
    );
    assert_eq!(sorted(r"a -o +2 -K \x2c"), "k2,v2");

    assert!(fixture.run_failing("topic create a c").contains("a: "));
    assert_eq!(
        fixture.run_ok("topic create c --if-not-exists"),
        "c already exists\n"
    );
    assert!(
        fixture
            .run_failing("topic delete x a")
            .contains("there is no topic x")
    );
    assert_eq!(
        fixture.run_ok("topic delete a b --if-exists"),
        "a does not exist\ndeleted b\n"
    );
}

#[test]
fn trimming_deletes_only_what_was_previewed_and_confirmed() {
    let fixture = Fixture::new("trim");
    fixture.run_ok("topic create t -p 2");
    let records =
        (1..=4).map(|it| format!(r#"{{"value":"{it}","timestamp":"2100-01-0{it}T00:00:00Z"}}"#));
    fixture.run_ok("topic alter t -c message.timestamp.after.max.ms=9223372036854775807");
    fixture.produce(
        "t -p 0 -f json",
        records.collect::<Vec<_>>().join("\n").as_bytes(),
    );
    fixture.produce("t -p 1", b"other\n");
    assert!(
        fixture
            .run_ok("topic trim t --before end")
            .contains("these 5 offsets")
    );
    let refused = fixture.run_failing("topic trim t --before 2 --execute");
    assert!(
        refused.contains("partition 1 ends at offset 1"),
        "{refused}"
    );
    assert_eq!(fixture.consumed("t -p 0"), b"1\n2\n3\n4\n");
    for (before, left) in [
        ("1", "2\n3\n4\n"),
        ("2100-01-03T00:00:00Z", "3\n4\n"),
        ("-1", "4\n"),
        ("end", ""),
    ] {
        fixture.run_ok(&format!("topic trim t -p 0 --before {before} --execute"));
        assert_eq!(fixture.consumed("t -p 0"), left.as_bytes(), "{before}");
    }
    assert_eq!(fixture.consumed("t"), b"other\n");
}

#[test]
fn a_profile_replaces_the_bootstrap_option() {
    let fixture = Fixture::new("profiles");
    let run = |args: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
        let command = command.env("XDG_CONFIG_HOME", fixture.scratch.path());
        command.args(args.split_whitespace()).output().unwrap()
    };
    let run_ok = |args: &str| {
        let output = run(args);
        assert!(output.status.success(), "{args}: {}", stderr(&output));
        String::from_utf8(output.stdout).unwrap()
    };
    let address = fixture.broker.bootstrap();
    run_ok(&format!("profile set local -b {address}"));
    run_ok("topic create t --profile local");
    run_ok("profile use local");
    assert!(run_ok("topic describe t").starts_with("t: 1 partition"));
    assert!(run_ok("profile list").contains(&format!("*  local    {address}")));
    assert!(error_line(&run("topic list --profile other")).contains("there is no profile other"));

    // An explicit address does not use the current profile, even if that is damaged.
    let path = fixture
        .scratch
        .path()
        .join("riverrun/profiles/local.properties");
    std::fs::write(path, "broker.list=x").unwrap();
    assert!(error_line(&run("topic list")).contains("line 1: unknown key broker.list"));
    run_ok(&format!("topic list -b {address}"));
    run_ok("profile delete local");
    assert!(run_ok("profile list").starts_with("no profiles"));
}
