//! Tests of how commands exit: without arguments, with an unreachable broker, and on signals.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use crate::support::cli::{Fixture, error_line, stderr};
use crate::support::messages::message_lines;
use crate::support::process::{signal, wait_for_exit};
use crate::support::wait::wait_for_quick;
use crate::support::{Node, Port, Scratch, riverrun, wait_for};

/// Returns an address on which nothing listens while its port is reserved. The port of a client's
/// socket would not do, because a command could get the same one and connect to itself.
fn refusing_address() -> (String, Port) {
    let port = Port::reserve();
    // A process that another test is starting may still hold a copy of the listener.
    wait_for("the port to refuse connections", || {
        TcpStream::connect(port.address()).is_err()
    });
    (port.address().to_string(), port)
}

#[test]
fn an_unreachable_broker_gives_an_error_with_a_hint() {
    let (address, _port) = refusing_address();
    for args in ["topic list", "produce t", "consume t"] {
        let output = riverrun(args)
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
        let output = riverrun("").args(args).output().unwrap();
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
    let node = Node::dev(scratch.path()).start();
    // Both signals are pending when the process resumes, so the second arrives before the shutdown
    // can finish.
    for name in ["-STOP", "-TERM", "-INT", "-CONT"] {
        node.signal(name);
    }
    let (status, message) = node.finish();
    assert_eq!(status.code(), Some(1));
    assert!(message.contains("stopped at once"), "{message}");
    // The next start recovers, and then shuts down cleanly.
    let (status, _) = Node::dev(scratch.path()).start().terminate();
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
    signal(child.id(), "-INT");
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
    let (nowhere, _port) = refusing_address();
    let scratch = Scratch::new("cli-advertised");
    let setting = format!("advertised={nowhere}");
    let broker = Node::dev(scratch.path()).set(&setting).start();
    for args in ["produce t", "consume t", "topic describe t"] {
        let output = riverrun(args)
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
    for args in [
        "consume t",
        "consume t --group g",
        "produce t",
        "topic list",
    ] {
        wait_for_quick(&format!("{args} to end"), Duration::from_secs(5), || {
            time_to_terminate(args)
        });
    }
}

fn time_to_terminate(args: &str) -> Duration {
    // This listener accepts connections but never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let child = riverrun(args)
        .args(["-b", &address])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // The command installs its signal handlers before it connects.
    let (_connection, _) = silent.accept().unwrap();
    let started = std::time::Instant::now();
    signal(child.id(), "-TERM");
    let status = wait_for_exit(child);
    let was_terminated = status.code() == Some(143) || status.signal() == Some(15);
    assert!(was_terminated, "{args}: {status}");
    started.elapsed()
}

#[test]
fn a_command_says_that_it_is_waiting_only_after_two_seconds() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let started = std::time::Instant::now();
    let mut child = riverrun("topic list -b")
        .args([&address])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stderr.take().expect("stderr is piped")).lines();
    let (notice, waited) = (lines.next().unwrap().unwrap(), started.elapsed());
    signal(child.id(), "-TERM");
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
    signal(child.id(), "-TERM");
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
    wait_for("the member to join", || members() > 0);
    signal(child.id(), "-INT");
    assert_eq!(wait_for_exit(child).code(), Some(0));
    assert_eq!(members(), 0);
}

#[test]
fn a_produce_ends_when_its_topic_is_deleted() {
    let scratch = Scratch::new("cli-produce-deleted");
    let broker = Node::dev(scratch.path())
        .set("auto.create.topics.enable=false")
        .start();
    let address = broker.bootstrap();
    let command = |args: &str| {
        let mut command = riverrun(args);
        command.args(["-b", &address]);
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
