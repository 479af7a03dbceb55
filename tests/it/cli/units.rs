//! Quantities that people read in two ways, in every command that takes one.

use std::process::Output;

use crate::support::cli::{Fixture, stderr};

const MONTHS: [&str; 2] = ["6m (minutes)", "180d (months)"];
const BITS: [&str; 2] = ["8MB (bytes)", "1MB (bits)"];
const DATE: [&str; 2] = ["2100-01-01T00:00:00Z", "your time zone"];

fn assert_mentions(fixture: &Fixture, args: &str, wanted: [&str; 2]) -> Output {
    let output = fixture
        .command(args)
        .env("TZ", "Asia/Tokyo")
        .output()
        .unwrap();
    let message = stderr(&output);
    assert!(
        wanted.iter().all(|it| message.contains(it)),
        "{args}: {message}"
    );
    output
}

#[test]
fn a_command_that_could_delete_records_refuses_an_ambiguous_quantity() {
    let fixture = Fixture::new("units-refused");
    fixture.produce("t", b"kept\n");
    let before = fixture.run_ok("export");
    for (args, wanted) in [
        ("topic create u -c retention.ms=6M", MONTHS),
        ("topic alter t -c retention.bytes=8Mb", BITS),
        ("config set --topic t retention.ms=1.000d", ["1d", "1000d"]),
        ("config set --topic t retention.ms=1y", ["units", "365d"]),
        ("config set --brokers log.retention.ms=6M", MONTHS),
        ("topic trim t --execute --before @-6M", MONTHS),
        (
            "topic trim t --execute --before @20260131120000",
            ["in the future", "or end"],
        ),
        ("topic trim t --execute --before 2100-01-01", DATE),
        (
            "topic trim t --execute --before @1767225600000000",
            ["end", "1767225600000 (micro"],
        ),
    ] {
        assert!(!assert_mentions(&fixture, args, wanted).status.success());
    }
    assert_eq!(fixture.run_ok("export"), before);
    assert_eq!(fixture.consumed("t"), b"kept\n");
}

#[test]
fn other_commands_keep_its_meaning_and_warn() {
    let fixture = Fixture::new("units-warned");
    fixture.produce("t", b"new\n");
    for (args, wanted, printed) in [
        ("consume t --exit -o @-6M", MONTHS, "new"),
        ("consume t --exit -o :2100-01-01", DATE, "new"),
        (
            "group reset g --topic t --by-duration 6M",
            MONTHS,
            "--execute",
        ),
        (
            "topic alter t -c max.message.bytes=8Mb",
            BITS,
            "8000000 (8MB)",
        ),
        (
            "quota set --user u producer_byte_rate=8Mb",
            BITS,
            "8000000 (8MB)",
        ),
    ] {
        let output = assert_mentions(&fixture, args, wanted);
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && text.contains(printed),
            "{output:?}"
        );
    }
}
