//! Tests of where `consume` starts, when it waits and how it exits.

use std::io::{Read as _, Write as _};
use std::process::Stdio;

use crate::support::admin::get;
use crate::support::cli::{Fixture, error_line, spawn_consumer, stderr};
use crate::support::messages::message_lines;
use crate::support::process::wait_for_exit;
use crate::support::{Node, Port, Scratch, riverrun};

#[test]
fn produce_sends_each_line_without_waiting_for_the_next() {
    let fixture = Fixture::new("cli-typed");
    fixture.run_ok("topic create t");
    let mut producing = fixture
        .command("produce t")
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = producing.stdin.take().expect("stdin is piped");
    stdin.write_all(b"first\n").unwrap();
    let mut consumer = spawn_consumer(&fixture, "t");
    assert_eq!(consumer.line(), "first");
    stdin.write_all(b"second\n").unwrap();
    assert_eq!(consumer.line(), "second");
    drop(stdin);
    assert!(wait_for_exit(producing).success());
    consumer.interrupt();
}

#[test]
fn consume_follows_new_records_and_exits_cleanly_on_sigint() {
    let fixture = Fixture::new("cli-follow");
    fixture.produce("t", b"old\n");
    let mut all = spawn_consumer(&fixture, "t");
    assert_eq!(all.line(), "old");
    fixture.produce("t", b"new\n");
    assert_eq!(all.line(), "new");
    all.interrupt();
}

#[test]
fn a_closed_pipe_ends_consume_without_an_error() {
    let fixture = Fixture::new("cli-pipe");
    fixture.produce("t", &b"a line that fills the pipe\n".repeat(100_000));
    let mut child = fixture.command("consume t").spawn().unwrap();
    let mut first = [0; 6];
    let mut stdout = child.stdout.take().expect("stdout is piped");
    stdout.read_exact(&mut first).unwrap();
    assert_eq!(&first, b"a line");
    drop(stdout);
    let stderr = child.stderr.take().expect("stderr is piped");
    assert_eq!(wait_for_exit(child).code(), Some(0));
    assert_eq!(message_lines(stderr).next(), None);
}

#[test]
fn a_closed_pipe_ends_an_idle_consume() {
    let fixture = Fixture::new("cli-pipe-idle");
    fixture.produce("t", b"one\n");
    for args in ["consume t", "consume t --group g"] {
        let mut child = fixture.command(args).spawn().unwrap();
        let mut line = [0; 4];
        let mut stdout = child.stdout.take().expect("stdout is piped");
        stdout.read_exact(&mut line).unwrap();
        assert_eq!(&line, b"one\n");
        drop(stdout);
        assert_eq!(wait_for_exit(child).code(), Some(0), "{args}");
    }
    let described = fixture.json("group describe g -o json");
    assert_eq!(described["state"], "Empty");
    assert_eq!(fixture.json("group lag g -o json")["lag"], 0);
}

#[test]
fn consume_starts_at_the_requested_offset_or_time() {
    let fixture = Fixture::new("cli-start");
    let stamped = |number: i64| {
        let time = 1_767_225_600_000 + number * 1000;
        format!("{{\"value\":\"{number}\",\"timestamp\":{time}}}\n")
    };
    let input: String = (0..10).map(stamped).collect();
    fixture.produce("t -f json", input.as_bytes());
    for (args, first) in [
        ("beginning", 0),
        ("7", 7),
        ("2026-01-01T00:00:03Z", 3),
        ("2026-01-01T01:00:02.500+01:00", 3),
        ("@1767225608000", 8),
        ("end", 10),
        ("10", 10),
        ("2027-01-01T00:00:00Z", 10),
    ] {
        let got = String::from_utf8(fixture.consumed(&format!("t -o {args}"))).unwrap();
        let got: Vec<i64> = got.lines().map(|line| line.parse().unwrap()).collect();
        assert_eq!(got, (first..10).collect::<Vec<_>>(), "{args}");
    }
    assert_eq!(fixture.consumed("t -o 2 -n 3"), b"2\n3\n4\n");
    assert_eq!(fixture.consumed("t -n 0"), b"");
    let output = fixture.run_failing("consume t -o 11");
    assert!(
        output.contains("from 0 to 10") && output.contains("11"),
        "{output}"
    );
    let output = fixture.run("consume t -o yesterday");
    assert_eq!(output.status.code(), Some(2));
    assert!(
        stderr(&output).contains("2026-01-31T12:00:00Z"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn count_ends_a_consumer_that_would_wait() {
    let fixture = Fixture::new("cli-count");
    fixture.produce("t", b"one\ntwo\nthree\n");
    assert_eq!(fixture.run_ok("consume t -n 2"), "one\ntwo\n");
}

#[test]
fn every_partition_is_read_to_its_end() {
    let fixture = Fixture::new("cli-partitions");
    fixture.run_ok("topic create t --partitions 4");
    // Partition 3 stays empty.
    for partition in 0..3 {
        let lines: Vec<_> = (0..1000)
            .map(|number| format!("{partition} {number}"))
            .collect();
        fixture.produce(&format!("t -p {partition}"), lines.join("\n").as_bytes());
    }
    let all = String::from_utf8(fixture.consumed("t")).unwrap();
    for partition in 0..3 {
        let start = format!("{partition} ");
        let own = all.lines().filter_map(|line| line.strip_prefix(&start));
        let numbers: Vec<u32> = own.map(|number| number.parse().unwrap()).collect();
        assert!(
            numbers.iter().copied().eq(0..1000),
            "partition {partition} in order"
        );
    }
    assert_eq!(all.lines().count(), 3000);
    assert_eq!(fixture.consumed("t -p 3"), b"");
    let output = fixture.run_failing("consume t -p 4");
    assert!(output.contains("no partition 4"), "{output}");
    let output = error_line(&fixture.run_with_input("produce t -p 4", b"x\n"));
    assert!(output.contains("no partition 4"), "{output}");
}

#[test]
fn deleting_a_topic_ends_its_consumers() {
    let fixture = Fixture::new("cli-deleted");
    fixture.produce("t", b"one\n");
    let mut consumer = spawn_consumer(&fixture, "t");
    assert_eq!(consumer.line(), "one");
    fixture.run_ok("topic delete t");
    let mut stderr = consumer.child.stderr.take().expect("stderr is piped");
    assert_eq!(wait_for_exit(consumer.child).code(), Some(1));
    let mut message = String::new();
    stderr.read_to_string(&mut message).unwrap();
    assert!(message.contains("there is no topic t"), "{message}");
}

#[test]
fn a_consumer_outlives_a_restart_of_its_broker() {
    let port = Port::reserve();
    let fixture = Fixture::at(&port, "cli-restart");
    fixture.produce("t", b"before\n");
    let mut consumer = spawn_consumer(&fixture, "t");
    assert_eq!(consumer.line(), "before");
    let Fixture { scratch, broker } = fixture;
    broker.kill();
    let broker = Node::dev(&scratch.path().join("data")).port(&port).start();
    let fixture = Fixture { scratch, broker };
    fixture.produce("t", b"after\n");
    assert_eq!(consumer.line(), "after");
    consumer.interrupt();
}

#[test]
fn consume_looks_up_all_topics_together() {
    let scratch = Scratch::new("cli-many-topics");
    let broker = Node::dev(scratch.path()).admin().start();
    let run = |args: &str| {
        let mut command = riverrun(&format!("{args} -b {}", broker.address()));
        let output = command.stdin(Stdio::null()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let lookups = || -> u64 {
        let (_, page) = get(broker.admin(), "/metrics");
        let lines = page
            .lines()
            .filter(|it| it.starts_with("riverrun_requests_total{"));
        let lines =
            lines.filter(|it| it.contains("\"Metadata\"") || it.contains("\"ListOffsets\""));
        lines
            .map(|it| it.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    };
    let topics: Vec<_> = (0..60).map(|it| format!("tenant-{it}")).collect();
    run(&format!("topic create {}", topics.join(" ")));
    run("group reset g --topic tenant-0 --to-earliest --execute");
    for args in ["--exit", "-o :2999-01-01T00:00Z", "--group g --exit"] {
        let before = lookups();
        run(&format!("consume ^tenant- {args}"));
        let count = lookups() - before;
        assert!(count < 30, "{args}: {count}");
    }
}
