//! Tests of what users of kcat and rpk expect: relative offsets, format strings, several topics,
//! trimming and profiles.

use crate::support::cli::{Fixture, error_line, stderr};
use crate::support::riverrun;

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
        riverrun(args)
            .env("XDG_CONFIG_HOME", fixture.scratch.path())
            .output()
            .unwrap()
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

#[test]
fn reading_stops_at_an_offset_or_a_time_in_the_chosen_partitions_and_topics() {
    let fixture = Fixture::new("ranges");
    fixture.run_ok("topic create aa ab b -p 3 -c retention.ms=-1");
    let records = (1..=9).map(|it| format!(r#"{{"value":"{it}","timestamp":"2020-01-0{it}"}}"#));
    let records = records.collect::<Vec<_>>().join("\n");
    fixture.produce("aa --spread -f json", records.as_bytes());
    fixture.produce("ab", b"x");
    fixture.produce("b", b"y");
    for (args, want) in [
        ("aa -o 1:2", "456"),
        ("aa -o 1:1", ""),
        ("aa -p 0,2 -o :1", "13"),
        ("aa -p 0 -p 1 -o -2:-1", "45"),
        ("aa -p 0 -o 1:99", "47"),
        ("aa -o 2020-01-03:2020-01-08", "34567"),
        ("aa -o @2020-01-05:24h", "5"),
        ("aa -o s@1577923200000 -o e@1578096000000", "23"),
        ("^a{1,2} -o -1:end", "789x"),
        ("--regex b$ -e", "xy"),
        ("ab,b -e", "xy"),
    ] {
        let mut values = fixture
            .run_ok(&format!("consume -f %v {args}"))
            .into_bytes();
        values.sort_unstable();
        assert_eq!(values, want.as_bytes(), "{args}");
    }
    for (args, want) in [
        ("aa -p 0,3", "no partition 3: it has 3"),
        ("^c", "no topic matches"),
        ("^(", "unclosed group"),
        ("aa -g g -o :1", "cannot have an end"),
    ] {
        let message = fixture.run_failing(&format!("consume {args}"));
        assert!(message.contains(want), "{message}");
    }
}

#[test]
fn lines_can_have_a_fixed_key_and_be_tombstones() {
    let fixture = Fixture::new("tombstones");
    fixture.produce("t -k k -K : -Z -H a:1 -H b:c=2", b"v\n\nown:\n");
    assert_eq!(fixture.consumed("t -f %k/%V,"), b"k/1,k/-1,own/-1,");
    assert_eq!(fixture.consumed("t -n 1 -f %h"), b"a=1,b:c=2");
}

#[test]
fn lists_have_sizes_and_lags_and_group_commands_take_several_names() {
    let fixture = Fixture::new("lists");
    fixture.produce("t", ("x".repeat(1 << 19) + "\na\nb\n").as_bytes());
    for command in ["topic list", "topic describe t"] {
        let text = fixture.run_ok(command);
        assert!(text.contains("  512."), "{text}");
    }
    fixture.run_ok("group reset g -t t --to-offset 1 --execute");
    fixture.run_ok("group reset h -t t --to-latest --execute");
    let listed = fixture.json("group list -o json");
    assert_eq!([&listed[0]["lag"], &listed[1]["lag"]], [2, 0]);
    let text = fixture.run_ok("group lag g h");
    assert!(
        text.contains("g: Empty, 2 records") && text.contains("h: Empty, 0 records"),
        "{text}"
    );
    assert!(
        fixture
            .run_failing("group delete g x h")
            .contains("there is no group x")
    );
    assert!(fixture.run_ok("group list").starts_with("no groups"));
}

#[test]
fn an_address_may_name_its_listener_but_not_tls_that_is_off() {
    let fixture = Fixture::new("listener-names");
    let run = |listener: &str| {
        let address = format!("{listener}://{}", fixture.broker.bootstrap());
        riverrun("topic list -b").arg(address).output().unwrap()
    };
    assert!(run("PLAINTEXT").status.success());
    assert!(error_line(&run("sasl_ssl")).contains("security.protocol=SSL"));
}
