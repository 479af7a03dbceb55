//! Round trips of values, keys and headers through `produce` and `consume`, and errors for invalid
//! input.

use std::io::Write as _;

use crate::support::cli::{Fixture, error_line};
use crate::support::librdkafka::Producer;

/// Returns text with empty lines, long lines, invalid UTF-8, carriage returns and NUL bytes.
fn awkward_text() -> Vec<u8> {
    let mut text = b"\n\nfirst\r\n\0\n\xff\xfe\n".to_vec();
    for number in 0..20_000_u32 {
        let length = usize::try_from(number % 97).unwrap();
        writeln!(text, "{number} {}", "x".repeat(length)).unwrap();
    }
    text.extend(vec![b'y'; 600_000]);
    text.extend(b"\n\n");
    text
}

#[test]
fn a_file_comes_back_byte_for_byte() {
    let fixture = Fixture::new("cli-file");
    let text = awkward_text();
    let file = fixture.scratch.path().join("text");
    std::fs::write(&file, &text).unwrap();
    let file = file.to_str().unwrap();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let output = fixture.json(&format!("produce {codec} --from {file} -z {codec} -o json"));
        let lines = text.split(|&byte| byte == b'\n').count() - 1;
        assert_eq!(output["records"], lines, "{codec}");
        assert_eq!(output["bytes"], text.len());
        assert_eq!(output["partitions"][0]["last_offset"], lines - 1);
        assert!(
            fixture.consumed(codec) == text,
            "{codec}: other bytes came back"
        );
    }
}

#[test]
fn a_missing_last_newline_is_added_and_nothing_else() {
    let fixture = Fixture::new("cli-newline");
    fixture.produce("t", b"");
    fixture.produce("t", b"one\n\ntwo");
    assert_eq!(fixture.consumed("t"), b"one\n\ntwo\n");
}

#[test]
fn keys_choose_partitions_and_are_printed() {
    let fixture = Fixture::new("cli-keys");
    fixture.run_ok("topic create t --partitions 8");
    fixture.produce("t -K =>", b"a=>1\nb=>2\na=>3=>4\nno key\n");
    let records = fixture.records("t");
    let partitions_of = |key: &str| {
        let of_key = records.iter().filter(|record| record["key"] == key);
        let mut partitions: Vec<_> = of_key.map(|record| record["partition"].clone()).collect();
        partitions.dedup();
        partitions
    };
    assert_eq!(partitions_of("a").len(), 1, "{records:?}");
    assert!(
        records
            .iter()
            .any(|record| record["key"].is_null() && record["value"] == "no key")
    );
    let mut lines: Vec<_> = fixture
        .run_ok("consume t --exit -K :")
        .lines()
        .map(str::to_owned)
        .collect();
    lines.sort();
    assert_eq!(lines, [":no key", "a:1", "a:3=>4", "b:2"]);
}

#[test]
fn json_carries_keys_headers_nulls_and_bytes() {
    let fixture = Fixture::new("cli-json");
    let input = r#"{"key":"k","value":"v","headers":[{"key":"h","value":"1"},{"key":"h","value":null}],"timestamp":1767225600000}
{"key_base64":"/w==","value_base64":"AAH/"}
{"key":null}
{}
"#;
    fixture.produce("t -f json -H added=x=y", input.as_bytes());
    let records = fixture.records("t");
    let added = serde_json::json!({"key": "added", "value": "x=y"});
    assert_eq!(records[0]["key"], "k");
    assert_eq!(records[0]["timestamp"], 1_767_225_600_000_i64);
    let headers = serde_json::json!([{"key":"h","value":"1"}, {"key":"h","value":null}, added]);
    assert_eq!(records[0]["headers"], headers);
    assert_eq!(records[1]["key_base64"], "/w==");
    assert_eq!(records[1]["value_base64"], "AAH/");
    assert!(records[1].get("value").is_none());
    assert!(records[2]["key"].is_null() && records[2]["value"].is_null());
    assert_eq!(records[3]["headers"], serde_json::json!([added]));

    // The output can be produced again, and gives the same records apart from the topic name.
    let exported = fixture.consumed("t -f json");
    fixture.produce("copy -f json", &exported);
    let mut copies = fixture.records("copy");
    for copy in &mut copies {
        copy["topic"] = "t".into();
    }
    assert_eq!(copies, records);
}

#[test]
fn errors_name_the_invalid_line() {
    let fixture = Fixture::new("cli-line");
    fixture.run_ok("topic create t --config max.message.bytes=2000");
    let long = "x".repeat(3000);
    let output = error_line(
        &fixture.run_with_input("produce t", format!("one\ntwo\n{long}\nfour\n").as_bytes()),
    );
    for want in [
        "line 3:",
        "3000",
        "2000",
        "max.message.bytes",
        "2 records written",
    ] {
        assert!(output.contains(want), "{want} in {output}");
    }
    // Only the broker checks the size after compression, so send bytes that zstd cannot shrink
    // enough.
    let mut state = 1_u32;
    let mut noise = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(b'!' + u8::try_from((state >> 24) % 90).unwrap())
    };
    let incompressible: String = (0..4000).map(|_| noise()).collect();
    let input = format!("three\n{long}\n{incompressible}\nsix\n");
    let output = error_line(&fixture.run_with_input("produce t -z zstd", input.as_bytes()));
    for want in ["line 3:", "MESSAGE_TOO_LARGE", "max.message.bytes"] {
        assert!(output.contains(want), "{want} in {output}");
    }
    let text = String::from_utf8(fixture.consumed("t")).unwrap();
    assert!(
        text.starts_with(&format!("one\ntwo\nthree\n{long}\n")),
        "{text}"
    );
    assert!(!text.contains(&incompressible));

    let output =
        error_line(&fixture.run_with_input("produce t -f json", b"{\"value\":\"a\"}\nhello\n"));
    assert!(
        output.contains("line 2:") && output.contains("1 record written"),
        "{output}"
    );
}

#[test]
fn consume_reads_records_from_librdkafka() {
    let fixture = Fixture::new("cli-others");
    let producer = Producer::new(&fixture.broker.bootstrap(), &[("compression.type", "zstd")]);
    for number in 0..1000 {
        producer.send("t", 0, number, number.to_string().as_bytes());
    }
    producer.flush();
    let text = String::from_utf8(fixture.consumed("t")).unwrap();
    let numbers = text.lines().map(|line| line.parse::<usize>().unwrap());
    assert!(numbers.eq(0..1000), "{text}");
}

#[test]
fn json_input_may_have_blank_lines_crlf_and_byte_order_marks() {
    let fixture = Fixture::new("cli-json-lines");
    let file = fixture.scratch.path().join("lines");
    for (index, text) in [
        "{\"value\":\"a\"}\n{\"value\":\"b\"}\n\n",
        "\u{feff}{\"value\":\"a\"}\r\n\r\n{\"value\":\"b\"}\r\n",
        "\n{\"value\":\"a\"}\n \t\n\u{feff}{\"value\":\"b\"}",
    ]
    .into_iter()
    .enumerate()
    {
        fixture.produce(&format!("fed{index} -f json"), text.as_bytes());
        assert_eq!(fixture.consumed(&format!("fed{index}")), b"a\nb\n");
        std::fs::write(&file, text).unwrap();
        let from = file.to_str().unwrap();
        fixture.run_ok(&format!("produce read{index} -f json --from {from}"));
        assert_eq!(fixture.consumed(&format!("read{index}")), b"a\nb\n");
    }
}

#[test]
fn a_file_is_validated_before_any_record_is_sent() {
    let fixture = Fixture::new("cli-checked");
    let file = fixture.scratch.path().join("lines");
    let now = "{\"value\":\"a\"}\n".repeat(50_000);
    std::fs::write(&file, format!("\n{now}{{\"timestamp\":1767225600}}\n")).unwrap();
    let args = format!("produce t -f json --from {}", file.to_str().unwrap());
    let output = fixture.run_failing(&args);
    for want in ["line 50002: ", "use 1767225600000", "nothing was written"] {
        assert!(output.contains(want), "{want} in {output}");
    }
    assert_eq!(fixture.consumed("t"), b"");
    // Standard input cannot be validated in advance.
    let output =
        error_line(&fixture.run_with_input("produce t -f json", b"\n{}\n\n{\"timestamp\":1}\n"));
    assert!(
        output.contains("line 4: ") && output.contains("1 record written"),
        "{output}"
    );
}

#[test]
fn a_copy_can_keep_the_partition_of_each_record() {
    let fixture = Fixture::new("cli-keep-partitions");
    fixture.run_ok("topic create t copy -p 3");
    fixture.run_ok("topic create small -p 2");
    for partition in 0..3 {
        fixture.produce(
            &format!("t -k same -p {partition}"),
            format!("{partition}\n").as_bytes(),
        );
    }
    let records = fixture.consumed("t -f json");
    fixture.produce("copy -f json --keep-partitions", &records);
    for partition in 0..3 {
        let copied = fixture.consumed(&format!("copy -p {partition}"));
        assert_eq!(copied, format!("{partition}\n").as_bytes());
    }
    for (args, input, want) in [
        (
            "small -f json",
            r#"{"partition":2}"#,
            "small has no partition 2: it has 2",
        ),
        (
            "small -f json",
            r#"{"partition":-1}"#,
            "must be a whole number from 0",
        ),
        ("small", "line", "needs --format json"),
    ] {
        let command = format!("produce {args} --keep-partitions");
        let line = error_line(&fixture.run_with_input(&command, input.as_bytes()));
        assert!(line.contains(want), "{line}");
    }
}

#[test]
fn a_rejected_timestamp_is_reported_with_the_range_and_its_configs() {
    let fixture = Fixture::new("cli-timestamp-range");
    fixture.run_ok("topic create t -c message.timestamp.before.max.ms=2d");
    for (time, want) in [
        (
            "2999-01-01 00:00Z",
            "the latest that message.timestamp.after.max.ms allows",
        ),
        (
            "2001-01-01 00:00Z",
            "the earliest that message.timestamp.before.max.ms allows",
        ),
    ] {
        let input = format!(r#"{{"timestamp":"{time}"}}"#);
        let line = error_line(&fixture.run_with_input("produce t -f json", input.as_bytes()));
        for want in ["1 record rejected", want, "2d 0h before", "1h 0m after"] {
            assert!(line.contains(want), "{line}");
        }
    }
}
