//! Tests of how commands exit: without arguments, with an unreachable broker, and on signals.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};

use super::fixture::{Fixture, error_line, signal, stderr, wait_for_exit};
use crate::support::messages::message_lines;
use crate::support::{Broker, Scratch};

/// Returns an address on which nothing listens while the sockets are open. The port of a closed
/// listener could go to another test, or stay open in a process that another test is starting.
fn refusing_address() -> (String, (TcpListener, TcpStream)) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (client.local_addr().unwrap().to_string(), (listener, client))
}

#[test]
fn an_unreachable_broker_gives_an_error_with_a_hint() {
    let (address, _sockets) = refusing_address();
    for args in ["topic list", "produce t", "consume t"] {
        let output = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(args.split_whitespace())
            .args(["-b", &address])
            .stdin(Stdio::null())
            .output()
            .unwrap();
        assert_eq!(
            error_line(&output),
            format!(
                "riverrun: cannot connect to {address}: connection refused; \
                 is a broker running there? start one: riverrun dev\n"
            )
        );
    }
}

#[test]
fn without_a_command_the_help_is_shown() {
    for args in [&[][..], &["topic"]] {
        let output = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(args)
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
    assert_eq!(wait_for_exit(child).code(), Some(1));
    let mut message = String::new();
    stderr.read_to_string(&mut message).unwrap();
    assert!(message.contains("stopped at once"), "{message}");
    // The next start recovers, and then shuts down cleanly.
    let (status, _) = Broker::start(scratch.path()).terminate();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn a_signal_ends_a_produce_whose_broker_is_gone() {
    let fixture = Fixture::new("cli-produce-gone");
    fixture.run_ok("topic create t");
    let header = format!("padding={}", "x".repeat(1000));
    let mut child = fixture
        .command("produce t")
        .args(["-H", &header])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(b"one\n").unwrap();
    assert_eq!(fixture.run_ok("consume t -n 1"), "one\n");
    let address = fixture.broker.bootstrap();
    fixture.broker.kill();
    // With the header on every record, this overflows the producer's buffer.
    stdin.write_all(&b"\n".repeat(60_000)).unwrap();
    let mut lines = message_lines(child.stderr.take().expect("stderr is piped"));
    let message = lines.next().unwrap();
    let want = format!("cannot connect to {address}: connection refused; still trying");
    assert!(message.contains(&want), "{message}");
    signal(&child, "-INT");
    assert_eq!(wait_for_exit(child).code(), Some(130));
    let message = lines.last().unwrap();
    // The first record may or may not have been acknowledged before the broker died.
    let written = ["0 records", "1 record"];
    let reports_count = |count: &str| message.contains(&format!("interrupted; {count} written, "));
    assert!(
        written.into_iter().any(reports_count) && message.contains(" may have been written"),
        "{message}"
    );
}

#[test]
fn an_unreachable_advertised_address_is_named_in_the_error() {
    let (nowhere, _sockets) = refusing_address();
    let scratch = Scratch::new("cli-advertised");
    let setting = format!("advertised={nowhere}");
    let broker = Broker::start_with(scratch.path(), &["--set", &setting]);
    for args in ["produce t", "consume t", "topic describe t"] {
        let output = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(args.split_whitespace())
            .args(["-b", &broker.bootstrap()])
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let message = error_line(&output);
        let want = format!("cannot connect to {nowhere}: connection refused");
        assert!(
            message.contains(&want) && message.contains("node 1"),
            "{args}: {message}"
        );
    }
}

#[test]
fn a_signal_ends_commands_that_wait_for_a_hung_broker() {
    // This listener accepts connections but never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    for args in [
        "consume t",
        "consume t --group g",
        "produce t",
        "topic list",
    ] {
        let child = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(args.split_whitespace())
            .args(["-b", &address])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        // The command installs its signal handlers before it connects.
        let (_connection, _) = silent.accept().unwrap();
        let started = std::time::Instant::now();
        signal(&child, "-TERM");
        let status = wait_for_exit(child);
        let was_terminated = status.code() == Some(143) || status.signal() == Some(15);
        assert!(was_terminated, "{args}: {status}");
        let took = started.elapsed();
        assert!(took.as_secs() < 5, "{args}: {took:?}");
    }
}

#[test]
fn a_command_says_that_it_is_waiting_only_after_two_seconds() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let started = std::time::Instant::now();
    let mut child = Command::new(env!("CARGO_BIN_EXE_riverrun"))
        .args(["topic", "list", "-b", &address])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stderr.take().expect("stderr is piped")).lines();
    let (notice, waited) = (lines.next().unwrap().unwrap(), started.elapsed());
    signal(&child, "-TERM");
    wait_for_exit(child);
    let want = format!("riverrun: waiting for {address}: ");
    assert!(notice.starts_with(&want), "{notice}");
    assert!(waited.as_secs() >= 2, "{waited:?}");
}

#[test]
fn a_signal_ends_a_consume_that_is_blocked_on_its_output() {
    let fixture = Fixture::new("cli-unread");
    fixture.produce("t", &b"line\n".repeat(200_000));
    let mut child = fixture.command("consume t").spawn().unwrap();
    let mut stdout = child.stdout.take().expect("stdout is piped");
    stdout.read_exact(&mut [0]).unwrap();
    signal(&child, "-TERM");
    assert_eq!(wait_for_exit(child).code(), Some(143));
}

#[test]
fn a_member_that_is_still_joining_leaves_on_sigint() {
    let fixture = Fixture::new("cli-joining");
    fixture.run_ok("topic create t");
    let child = fixture.command("consume t --group g").spawn().unwrap();
    let members = || {
        let described = fixture.run("group describe g -o json").stdout;
        let described: serde_json::Value = serde_json::from_slice(&described).unwrap_or_default();
        described["members"].as_array().map_or(0, Vec::len)
    };
    while members() == 0 {}
    signal(&child, "-INT");
    assert_eq!(wait_for_exit(child).code(), Some(0));
    assert_eq!(members(), 0);
}

#[test]
fn a_produce_ends_when_its_topic_is_deleted() {
    let scratch = Scratch::new("cli-produce-deleted");
    let setting = ["--set", "auto.create.topics.enable=false"];
    let broker = Broker::start_with(scratch.path(), &setting);
    let address = broker.bootstrap();
    let command = |args: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
        command.args(args.split_whitespace()).args(["-b", &address]);
        command.stdin(Stdio::piped()).stderr(Stdio::piped());
        command.stdout(Stdio::piped());
        command
    };
    let run = |args: &str| command(args).output().unwrap();
    assert!(run("topic create t").status.success());
    let mut child = command("produce t").spawn().unwrap();
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(b"one\n").unwrap();
    assert_eq!(run("consume t -n 1").stdout, b"one\n");
    assert!(run("topic delete t").status.success());
    stdin.write_all(b"two\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let want = "there is no topic t; see: riverrun topic list; 1 record written, 1 more may have been written";
    assert_eq!(stderr(&output), format!("riverrun: {want}\n"));
}
