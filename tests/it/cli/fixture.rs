//! Helpers that run CLI commands against a broker.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;

use serde_json::Value;

use crate::support::librdkafka::TIMEOUT;
use crate::support::messages::messages;
use crate::support::{Broker, Port, Scratch};

/// A broker to run commands against.
pub(super) struct Fixture {
    pub(super) scratch: Scratch,
    pub(super) broker: Broker,
}

impl Fixture {
    pub(super) fn new(name: &str) -> Self {
        Self::at(&Port::reserve(), name)
    }

    pub(super) fn at(port: &Port, name: &str) -> Self {
        let scratch = Scratch::new(name);
        let data = scratch.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let broker = Broker::start_at(port, &data, &[]);
        Self { scratch, broker }
    }

    /// Splits `args` at whitespace and appends the broker's address.
    pub(super) fn command(&self, args: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
        command
            .args(args.split_whitespace())
            .args(["-b", &self.broker.bootstrap()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    pub(super) fn run(&self, args: &str) -> Output {
        self.command(args).output().expect("the built binary runs")
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(super) fn run_ok(&self, args: &str) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args}: {}", stderr(&output));
        String::from_utf8(output.stdout).expect("it prints UTF-8")
    }

    pub(super) fn json(&self, args: &str) -> Value {
        serde_json::from_str(&self.run_ok(args)).expect("one document")
    }

    /// Runs a command that must fail with a one-line error, and returns that line.
    pub(super) fn run_failing(&self, args: &str) -> String {
        error_line(&self.run(args))
    }

    /// Runs a command with `input` on its standard input.
    pub(super) fn run_with_input(&self, args: &str, input: &[u8]) -> Output {
        let mut child = self.command(args).stdin(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().expect("stdin is piped");
        // A command that fails may exit without reading all of its input.
        let _closed_early = stdin.write_all(input);
        drop(stdin);
        child.wait_with_output().unwrap()
    }

    pub(super) fn produce(&self, args: &str, input: &[u8]) {
        let output = self.run_with_input(&format!("produce {args}"), input);
        assert!(output.status.success(), "{args}: {}", stderr(&output));
    }

    /// Returns the current contents of a topic.
    pub(super) fn consumed(&self, args: &str) -> Vec<u8> {
        let output = self.run(&format!("consume --exit {args}"));
        assert!(output.status.success(), "{args}: {}", stderr(&output));
        output.stdout
    }

    /// Returns the current contents of a topic as JSON records.
    pub(super) fn records(&self, args: &str) -> Vec<Value> {
        let text = String::from_utf8(self.consumed(&format!("{args} -f json"))).unwrap();
        let records = text.lines().map(serde_json::from_str);
        records.collect::<Result<_, _>>().unwrap()
    }
}

pub(super) fn stderr(output: &Output) -> String {
    messages(&output.stderr)
}

pub(super) fn error_line(output: &Output) -> String {
    let message = stderr(output);
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert_eq!(message.lines().count(), 1, "{message}");
    message
}

pub(super) fn signal(child: &Child, name: &str) {
    let pid = child.id().to_string();
    let sent = Command::new("kill").args([name, &pid]).status().unwrap();
    assert!(sent.success(), "{name} to {pid}");
}

/// Waits for a process to exit, and fails the test after a timeout.
pub(super) fn wait_for_exit(mut child: Child) -> ExitStatus {
    let (sender, receiver) = mpsc::channel();
    let pid = child.id().to_string();
    let waiter = std::thread::Builder::new().spawn(move || sender.send(child.wait().unwrap()));
    let Ok(status) = receiver.recv_timeout(TIMEOUT) else {
        let _already_exited = Command::new("kill").args(["-KILL", &pid]).status();
        panic!("process {pid} does not end");
    };
    waiter.unwrap().join().unwrap().unwrap();
    status
}

/// A running `consume` command that waits for new records.
pub(super) struct Consumer {
    pub(super) child: Child,
    lines: mpsc::Receiver<String>,
}

/// Starts consuming a topic, which must exist.
pub(super) fn spawn_consumer(fixture: &Fixture, args: &str) -> Consumer {
    let mut child = fixture.command(&format!("consume {args}")).spawn().unwrap();
    let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
    let (sender, lines) = mpsc::channel();
    let reader = std::thread::Builder::new();
    let forward = move || {
        stdout
            .lines()
            .try_for_each(|line| sender.send(line.unwrap()))
    };
    reader.spawn(forward).expect("a thread can be had");
    Consumer { child, lines }
}

impl Consumer {
    pub(super) fn line(&mut self) -> String {
        self.lines.recv_timeout(TIMEOUT).expect("a line comes")
    }

    /// Sends SIGINT, and asserts that the command exits cleanly without further output.
    pub(super) fn interrupt(self) {
        signal(&self.child, "-INT");
        assert_eq!(wait_for_exit(self.child).code(), Some(0));
        assert_eq!(self.lines.recv(), Err(mpsc::RecvError));
    }
}
