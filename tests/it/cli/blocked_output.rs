//! Tests of a group's member whose standard output is blocked.

use std::io::Read as _;
use std::process::ChildStdout;
use std::time::Duration;

use serde_json::Value;
use types::ErrorCode;
use wire::messages::leave_group;

use crate::support::cli::Fixture;
use crate::support::process::{Lines, Process};
use crate::support::{Caller, Node, Scratch, such_that, wait_for};

/// Creates the topic `t` with more records than a pipe holds, and returns their lines.
fn fill(fixture: &Fixture, count: usize, size: usize) -> Vec<String> {
    let lines: Vec<String> = (0..count).map(|it| format!("{it:0size$}")).collect();
    fixture.run_ok("topic create t -p 1");
    fixture.produce("t", lines.join("\n").as_bytes());
    lines
}

/// A command that has begun to print, and whose output nobody reads.
struct Blocked {
    process: Process,
    stdout: ChildStdout,
    stderr: Lines,
    printed: Vec<u8>,
}

impl Blocked {
    fn start(fixture: &Fixture, args: &str) -> Self {
        let command = format!("consume t --exit {args}");
        let mut child = fixture.command(&command).spawn().unwrap();
        let mut stdout = child.stdout.take().expect("stdout is piped");
        let stderr = Lines::follow("consume", child.stderr.take().expect("stderr is piped"));
        let mut printed = vec![0];
        stdout.read_exact(&mut printed).unwrap();
        Self {
            process: Process(child),
            stdout,
            stderr,
            printed,
        }
    }

    /// Reads the rest, and returns all lines. There must be no further warning.
    fn finish(mut self) -> Vec<String> {
        self.stdout.read_to_end(&mut self.printed).unwrap();
        assert!(self.process.await_exit().success());
        assert_eq!(self.stderr.await_end(), [""; 0]);
        let text = String::from_utf8(self.printed).unwrap();
        text.lines().map(str::to_owned).collect()
    }
}

/// Waits until the blocked member has committed, and returns the offset.
fn await_commit(fixture: &Fixture) -> usize {
    let mut caller = Caller::new(fixture.broker.address(), "test");
    let version = client::admin::NAMES_VERSION_MAX;
    let request = client::admin::offsets_of_group("g", version);
    wait_for("a commit", || {
        let offsets = client::admin::committed_offsets(caller.call(&request, version)).ok()?;
        let (_, committed) = offsets.into_iter().next()?;
        usize::try_from(committed.ok()?.offset.get()).ok()
    })
}

fn members(fixture: &Fixture) -> Vec<Value> {
    let mut described = fixture.json("group describe g -o json");
    serde_json::from_value(described["members"].take()).unwrap()
}

#[test]
fn a_blocked_member_commits_what_it_has_written_and_repeats_nothing_after_a_rebalance() {
    let fixture = Fixture::new("cli-blocked-group");
    let lines = fill(&fixture, 2_000, 100);
    let first = Blocked::start(&fixture, "--group g");
    let committed = await_commit(&fixture);
    assert!(committed < lines.len());
    // This needs a rebalance, in which the blocked member must take part.
    let second = String::from_utf8(fixture.consumed("t --group g")).unwrap();
    let mut printed = first.finish();
    assert!(printed.len() >= committed);
    printed.extend(second.lines().map(str::to_owned));
    printed.sort();
    assert_eq!(printed, lines);
}

#[test]
fn a_member_that_is_removed_in_the_middle_of_a_record_warns_and_skips_nothing() {
    let fixture = Fixture::new("cli-blocked-removed");
    let lines = fill(&fixture, 3, 50_000);
    let mut blocked = Blocked::start(&fixture, "--group g");
    assert_eq!(await_commit(&fixture), 1);
    let id = members(&fixture)[0]["id"].clone();
    let request = leave_group::Request {
        group_id: "g".to_owned(),
        member_id: id.as_str().unwrap().to_owned(),
        ..Default::default()
    };
    let response = Caller::new(fixture.broker.address(), "test").call(&request, 2);
    assert_eq!(response.error_code, ErrorCode::None.code());
    wait_for("the member to join again", || {
        such_that(members(&fixture), |it| it.len() == 1 && it[0]["id"] != id)
    });
    blocked.stdout.read_to_end(&mut blocked.printed).unwrap();
    (blocked.stderr).await_line("a warning", |it| it.contains("has removed this member"));
    let mut printed = blocked.finish();
    printed.dedup();
    assert_eq!(printed, lines);
}

#[test]
fn a_blocked_worker_keeps_its_locks() {
    let scratch = Scratch::new("cli-blocked-queue");
    let broker = Node::dev(scratch.path())
        .set("group.share.min.record.lock.duration.ms=3000")
        .set("group.share.record.lock.duration.ms=3000")
        .start();
    let fixture = Fixture { scratch, broker };
    let lines = fill(&fixture, 400, 1_000);
    fixture.run_ok("config set --group g share.auto.offset.reset=earliest");
    let blocked = Blocked::start(&fixture, "--share-group g");
    // The locks would end in this time.
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(blocked.finish(), lines);
}
