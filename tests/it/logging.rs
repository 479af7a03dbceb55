//! A slow or missing reader of the log cannot stop a node.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use crate::support::admin::{get, sample};
use crate::support::process::output_with_input;
use crate::support::{Node, NodeBuilder, Port, Scratch, riverrun, wait_for};

fn serving(scratch: &Scratch, [client, admin]: &[Port; 2]) -> NodeBuilder {
    let data = format!("data.dir={}", scratch.path().join("data").display());
    Node::serve()
        .set(&data)
        .cores(1)
        .port(client)
        .admin_port(admin)
}

/// Produces a record and consumes it.
fn round_trip(node: &Node) {
    for args in ["produce t", "consume t --exit"] {
        let output = output_with_input(riverrun(args).args(["-b", &node.bootstrap()]), b"record\n");
        assert!(output.status.success(), "{output:?}");
    }
}

fn lost_lines(node: &Node) -> f64 {
    let (_, page) = get(node.admin(), "/metrics");
    sample(&page, "riverrun_log_lines_lost_total")
}

/// Stops the node, and returns its log unless that is redirected.
fn stop(node: Node) -> String {
    let (status, log) = node.terminate();
    assert_eq!(status.code(), Some(0));
    log
}

#[test]
fn a_node_survives_a_closed_log_pipe_and_reports_the_lost_lines() {
    let scratch = Scratch::new("log-gone");
    let pipe = scratch.path().join("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    // Opening a FIFO for both reading and writing does not block.
    let reader = File::options().read(true).write(true).open(&pipe).unwrap();
    let writer = File::options().write(true).open(&pipe).unwrap();
    let mut probe = writer.try_clone().unwrap();
    let ports = [Port::reserve(), Port::reserve()];
    let node = serving(&scratch, &ports).stderr(writer).start();
    drop(reader);
    // A process that another test is starting may still hold a copy of the reader.
    wait_for("the pipe to lose its last reader", || {
        probe.write(b"\n").is_err()
    });
    drop(probe);
    node.signal("-HUP");
    wait_for("a lost line", || lost_lines(&node) >= 1.0);
    round_trip(&node);
    let mut lines = BufReader::new(File::open(&pipe).unwrap()).lines();
    node.signal("-HUP");
    let mut next = || lines.next().unwrap().unwrap();
    // Skip the unread lines that are still in the pipe.
    while !next().contains("SIGHUP") {}
    // On a busy machine, the node may log other lines first.
    let warning = loop {
        let line = next();
        if line.contains("log lines were lost") {
            break line;
        }
    };
    let lost = format!("lost={}", lost_lines(&node));
    assert!(warning.contains(&lost), "{warning}, not {lost}");
    stop(node);
    assert!(scratch.path().join("data/clean").exists());
}

#[test]
fn a_node_does_not_wait_for_the_reader_of_its_log() {
    let scratch = Scratch::new("log-unread");
    let (_reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'x'; 1024]).is_ok() {}
    writer.set_nonblocking(false).unwrap();
    let ports = [Port::reserve(), Port::reserve()];
    let node = serving(&scratch, &ports)
        .stderr(OwnedFd::from(writer))
        .start();
    round_trip(&node);
    stop(node);
    assert!(scratch.path().join("data/clean").exists());
}

#[test]
fn sighup_is_logged_once() {
    let scratch = Scratch::new("sighup");
    let ports = [Port::reserve(), Port::reserve()];
    let node = serving(&scratch, &ports).start();
    node.signal("-HUP");
    round_trip(&node);
    let log = stop(node);
    assert_eq!(log.matches("SIGHUP").count(), 1, "{log}");
}
