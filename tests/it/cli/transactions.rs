//! Tests of `txn`, `produce --transactional-id` and `consume --isolation`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

use serde_json::json;

use crate::support::cli::{Fixture, error_line, spawn_consumer, stderr};
use crate::support::process::{signal, wait_for_exit};

const COMMITTED: &str = "orders --isolation read-committed";

#[test]
fn an_open_transaction_can_be_found_and_aborted() {
    let fixture = Fixture::new("cli-txn");
    fixture.run_ok("topic create orders --partitions 1");
    assert_eq!(fixture.run_ok("txn list"), "no transactional IDs\n");
    let mut committed = spawn_consumer(&fixture, COMMITTED);
    let mut uncommitted = spawn_consumer(&fixture, "orders");
    fixture.produce("orders --transactional-id whole", b"a\nb\n");
    assert_eq!([committed.line(), committed.line()], ["a", "b"]);

    let mut command = fixture.command("produce orders --transactional-id stuck");
    let mut stuck = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = stuck.stdin.take().unwrap();
    input.write_all(b"open\n").unwrap();
    assert_eq!([(); 3].map(|()| uncommitted.line()), ["a", "b", "open"]);
    fixture.produce("orders", b"behind\n");
    assert_eq!(fixture.consumed(COMMITTED), b"a\nb\n");

    let described = fixture.json("txn describe stuck -o json");
    assert_eq!(described["state"], "Ongoing");
    assert_eq!(
        described["partitions"],
        json!([{ "topic": "orders", "partition": 0 }])
    );
    let open = json!([{
        "partition": 0,
        "first_offset": 3,
        "producer_id": described["producer_id"],
        "transactional_id": "stuck",
    }]);
    assert_eq!(fixture.json("txn list --topic orders -o json"), open);
    let listed = fixture.run_ok("txn list --open");
    assert!(
        listed.contains("stuck") && !listed.contains("whole"),
        "{listed}"
    );

    fixture.run_ok("txn abort stuck");
    assert_eq!(committed.line(), "behind");
    drop(input);
    let refused = error_line(&stuck.wait_with_output().unwrap());
    assert!(
        refused.contains("the commit was not confirmed"),
        "{refused}"
    );
    assert_eq!(fixture.consumed(COMMITTED), b"a\nb\nbehind\n");
    assert!(
        fixture
            .run_failing("txn abort whole")
            .contains("no transaction to abort")
    );
    assert!(
        fixture
            .run_failing("txn describe other")
            .contains("does not exist")
    );
    committed.interrupt();
    assert_eq!(uncommitted.line(), "behind");
    uncommitted.interrupt();
}

/// Starts a `produce` whose transaction has one record and outlasts the test unless it is ended.
fn open_transaction(fixture: &Fixture) -> Child {
    fixture.run_ok("topic create orders --partitions 1");
    let mut command = fixture.command("produce orders --transactional-id import");
    command.args(["--transaction-timeout", "600s"]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.as_mut().unwrap().write_all(b"a\n").unwrap();
    assert_eq!(fixture.run_ok("consume orders -n 1"), "a\n");
    child
}

fn assert_is_aborted(fixture: &Fixture) {
    fixture.produce("orders", b"behind\n");
    let mut committed = spawn_consumer(fixture, &format!("{COMMITTED} -n 1"));
    assert_eq!(committed.line(), "behind");
    assert!(wait_for_exit(committed.child).success());
}

#[test]
fn an_input_that_ends_after_a_signal_is_aborted() {
    let fixture = Fixture::new("cli-txn-signal");
    let mut child = open_transaction(&fixture);
    signal(child.id(), "-INT");
    drop(child.stdin.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{}", stderr(&output));
    assert_is_aborted(&fixture);
}

#[test]
fn a_signal_between_the_end_of_the_input_and_the_commit_prevents_it() {
    let fixture = Fixture::new("cli-txn-late-signal");
    let started = std::time::Instant::now();
    let mut child = open_transaction(&fixture);
    fixture.broker.signal("-STOP");
    child.stdin.take().unwrap().write_all(b"b\n").unwrap();
    // The notice shows that the command is waiting for its last acknowledgement.
    let mut messages = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(messages.any(|it| it.unwrap().contains("still trying")));
    assert!(started.elapsed().as_secs() >= 5, "the notice came early");
    signal(child.id(), "-INT");
    fixture.broker.signal("-CONT");
    assert_eq!(wait_for_exit(child).code(), Some(130));
    assert_eq!(fixture.consumed(COMMITTED), b"");
}

#[test]
fn a_signal_aborts_a_transaction_whose_records_are_throttled() {
    let fixture = Fixture::new("cli-txn-throttled");
    fixture.run_ok("quota set --client-id riverrun producer_byte_rate=1");
    let mut child = open_transaction(&fixture);
    // The first record has muted the connection, so this one gets no response.
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"b\n").unwrap();
    let mut messages = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(messages.any(|it| it.unwrap().contains("still trying")));
    signal(child.id(), "-INT");
    assert_eq!(wait_for_exit(child).code(), Some(130));
    assert_eq!(
        messages.last().unwrap().unwrap(),
        "riverrun: interrupted; the transaction was not committed"
    );
    fixture.run_ok("quota unset --client-id riverrun producer_byte_rate");
    assert_is_aborted(&fixture);
}

#[test]
fn a_signal_to_a_fenced_producer_spares_its_successor() {
    let fixture = Fixture::new("cli-txn-fenced");
    let fenced = open_transaction(&fixture);
    let mut command = fixture.command("produce orders --transactional-id import");
    let mut successor = command.stdin(Stdio::piped()).spawn().unwrap();
    successor.stdin.as_mut().unwrap().write_all(b"b\n").unwrap();
    assert_eq!(fixture.run_ok("consume orders -n 2"), "a\nb\n");
    signal(fenced.id(), "-INT");
    assert_eq!(wait_for_exit(fenced).code(), Some(130));
    let output = successor.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(fixture.run_ok(&format!("consume {COMMITTED} -n 1")), "b\n");
}

#[test]
fn a_bad_line_aborts_the_transaction() {
    let fixture = Fixture::new("cli-txn-bad-line");
    fixture.run_ok("topic create orders --partitions 1");
    let args = "produce orders --transactional-id import -f json";
    let failed = error_line(&fixture.run_with_input(args, b"{\"value\":\"a\"}\nnonsense\n"));
    assert!(
        failed.contains("the transaction was not committed"),
        "{failed}"
    );
    assert_eq!(fixture.consumed(COMMITTED), b"");
    fixture.produce("orders --transactional-id import", b"");
}
