//! Tests of how commands exit: without arguments, with an unreachable broker, and on signals.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};

use super::bench::{Bench, ended, refusal, signal, stderr};
use crate::support::{Broker, Scratch};

#[test]
fn a_broker_that_is_not_there_is_named_with_what_to_do() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = free.local_addr().unwrap().to_string();
    drop(free);
    for typed in ["topic list", "produce t", "consume t"] {
        let output = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(typed.split_whitespace())
            .args(["-b", &address])
            .stdin(Stdio::null())
            .output()
            .unwrap();
        assert_eq!(
            refusal(&output),
            format!(
                "riverrun: cannot connect to {address}: connection refused; \
                 is a broker running there? start one: riverrun dev\n"
            )
        );
    }
}

#[test]
fn without_a_command_the_help_is_shown() {
    for typed in [&[][..], &["topic"]] {
        let output = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(typed)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert!(
            stderr(&output).contains("Usage: riverrun"),
            "{}",
            stderr(&output)
        );
    }
}

#[test]
fn a_second_signal_ends_a_node_at_once() {
    let scratch = Scratch::new("cli-signals");
    let mut child = Command::new(env!("CARGO_BIN_EXE_riverrun"))
        .args(["dev", "--listen", "127.0.0.1:0", "--data"])
        .arg(scratch.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    while !line.starts_with("listening on ") {
        line.clear();
        assert!(stdout.read_line(&mut line).unwrap() > 0, "it ended early");
    }
    // Both signals are pending when the process resumes, so the second arrives before the shutdown
    // can finish.
    signal(&child, "-STOP");
    signal(&child, "-TERM");
    signal(&child, "-INT");
    signal(&child, "-CONT");
    let mut stderr = child.stderr.take().expect("stderr is piped");
    assert_eq!(ended(child).code(), Some(1));
    let mut message = String::new();
    stderr.read_to_string(&mut message).unwrap();
    assert!(message.contains("stopped at once"), "{message}");
    // The next start recovers, and then shuts down cleanly.
    let (status, _) = Broker::start(scratch.path()).terminate();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn a_signal_ends_a_produce_whose_broker_is_gone() {
    let bench = Bench::new("cli-produce-gone");
    bench.printed("topic create t");
    let header = format!("padding={}", "x".repeat(1000));
    let mut child = bench
        .command("produce t")
        .args(["-H", &header])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let mut typing = child.stdin.take().expect("stdin is piped");
    typing.write_all(b"one\n").unwrap();
    assert_eq!(bench.printed("consume t -n 1"), "one\n");
    let address = bench.broker.bootstrap();
    bench.broker.kill();
    // With the header on every record, this overflows the producer's buffer.
    typing.write_all(&b"\n".repeat(60_000)).unwrap();
    let mut stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
    let mut told = String::new();
    stderr.read_line(&mut told).unwrap();
    let want = format!("cannot connect to {address}: connection refused; still trying");
    assert!(told.contains(&want), "{told}");
    signal(&child, "-INT");
    assert_eq!(ended(child).code(), Some(130));
    let mut told = String::new();
    stderr.read_to_string(&mut told).unwrap();
    // The first record may or may not have been acknowledged before the broker died.
    let written = ["0 records", "1 record"];
    let is_told = |count: &str| told.contains(&format!("interrupted; {count} written, "));
    assert!(
        written.into_iter().any(is_told) && told.contains(" not acknowledged"),
        "{told}"
    );
}

#[test]
fn an_advertised_address_that_nobody_reaches_is_named() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let nowhere = free.local_addr().unwrap().to_string();
    drop(free);
    let scratch = Scratch::new("cli-advertised");
    let setting = format!("advertised={nowhere}");
    let broker = Broker::start_with(scratch.path(), &["--set", &setting]);
    for typed in ["produce t", "consume t", "topic describe t"] {
        let output = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(typed.split_whitespace())
            .args(["-b", &broker.bootstrap()])
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let told = refusal(&output);
        let want = format!("cannot connect to {nowhere}: connection refused");
        assert!(
            told.contains(&want) && told.contains("node 1"),
            "{typed}: {told}"
        );
    }
}

#[test]
fn a_signal_ends_what_waits_for_a_broker_that_hangs() {
    // This listener accepts connections but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    for typed in [
        "consume t",
        "consume t --group g",
        "produce t",
        "topic list",
    ] {
        let child = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(typed.split_whitespace())
            .args(["-b", &address])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        // The command installs its signal handlers before it connects.
        let (_connection, _) = silent.accept().unwrap();
        let started = std::time::Instant::now();
        signal(&child, "-TERM");
        let status = ended(child);
        let is_ended = status.code() == Some(143) || status.signal() == Some(15);
        assert!(is_ended, "{typed}: {status}");
        let took = started.elapsed();
        assert!(took.as_secs() < 5, "{typed}: {took:?}");
    }
}

#[test]
fn a_signal_ends_a_consume_that_nobody_reads() {
    let bench = Bench::new("cli-unread");
    bench.produce("t", &b"line\n".repeat(200_000));
    let mut child = bench.command("consume t").spawn().unwrap();
    let mut stdout = child.stdout.take().expect("stdout is piped");
    stdout.read_exact(&mut [0]).unwrap();
    signal(&child, "-TERM");
    assert_eq!(ended(child).code(), Some(143));
}

#[test]
fn a_member_that_still_joins_leaves_when_it_is_asked_to_end() {
    let bench = Bench::new("cli-joining");
    bench.printed("topic create t");
    let child = bench.command("consume t --group g").spawn().unwrap();
    let members = || {
        let described = bench.run("group describe g -o json").stdout;
        let described: serde_json::Value = serde_json::from_slice(&described).unwrap_or_default();
        described["members"].as_array().map_or(0, Vec::len)
    };
    while members() == 0 {}
    signal(&child, "-INT");
    assert_eq!(ended(child).code(), Some(0));
    assert_eq!(members(), 0);
}

#[test]
fn a_produce_ends_when_its_topic_is_deleted() {
    let scratch = Scratch::new("cli-deleted");
    let setting = ["--set", "auto.create.topics.enable=false"];
    let broker = Broker::start_with(scratch.path(), &setting);
    let address = broker.bootstrap();
    let command = |typed: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
        command
            .args(typed.split_whitespace())
            .args(["-b", &address]);
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        command.stdout(Stdio::piped());
        command
    };
    let run = |typed: &str| command(typed).output().unwrap();
    assert!(run("topic create t").status.success());
    let mut child = command("produce t").spawn().unwrap();
    let mut typing = child.stdin.take().expect("stdin is piped");
    typing.write_all(b"one\n").unwrap();
    assert_eq!(run("consume t -n 1").stdout, b"one\n");
    assert!(run("topic delete t").status.success());
    typing.write_all(b"two\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let want =
        "there is no topic t; see: riverrun topic list; 1 record written, 1 not acknowledged";
    assert_eq!(stderr(&output), format!("riverrun: {want}\n"));
}
