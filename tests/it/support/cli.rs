//! Helpers that run CLI commands against a broker.

use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;

use super::messages::messages;
use super::process::{Lines, output_with_input, signal, wait_for_exit};
use super::{Node, Port, Scratch, riverrun};

/// A broker to run commands against.
pub(crate) struct Fixture {
    pub(crate) scratch: Scratch,
    pub(crate) broker: Node,
}

impl Fixture {
    pub(crate) fn new(name: &str) -> Self {
        Self::at(&Port::reserve(), name)
    }

    pub(crate) fn at(port: &Port, name: &str) -> Self {
        let scratch = Scratch::new(name);
        let data = scratch.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let broker = Node::dev(&data).port(port).start();
        Self { scratch, broker }
    }

    /// Splits `args` at whitespace and appends the broker's address.
    pub(crate) fn command(&self, args: &str) -> Command {
        let mut command = riverrun(args);
        command
            .args(["-b", &self.broker.bootstrap()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    pub(crate) fn run(&self, args: &str) -> Output {
        self.command(args).output().expect("the built binary runs")
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) fn run_ok(&self, args: &str) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args}: {}", stderr(&output));
        String::from_utf8(output.stdout).expect("it prints UTF-8")
    }

    pub(crate) fn json(&self, args: &str) -> Value {
        serde_json::from_str(&self.run_ok(args)).expect("one document")
    }

    /// Runs a command that must fail with a one-line error, and returns that line.
    pub(crate) fn run_failing(&self, args: &str) -> String {
        error_line(&self.run(args))
    }

    /// Runs a command with `input` on its standard input.
    pub(crate) fn run_with_input(&self, args: &str, input: &[u8]) -> Output {
        output_with_input(&mut self.command(args), input)
    }

    pub(crate) fn produce(&self, args: &str, input: &[u8]) {
        let output = self.run_with_input(&format!("produce {args}"), input);
        assert!(output.status.success(), "{args}: {}", stderr(&output));
    }

    /// Returns the current contents of a topic.
    pub(crate) fn consumed(&self, args: &str) -> Vec<u8> {
        let output = self.run(&format!("consume --exit {args}"));
        assert!(output.status.success(), "{args}: {}", stderr(&output));
        output.stdout
    }

    /// Returns the current contents of a topic as JSON records.
    pub(crate) fn records(&self, args: &str) -> Vec<Value> {
        let text = String::from_utf8(self.consumed(&format!("{args} -f json"))).unwrap();
        let records = text.lines().map(serde_json::from_str);
        records.collect::<Result<_, _>>().unwrap()
    }
}

pub(crate) fn stderr(output: &Output) -> String {
    messages(&output.stderr)
}

pub(crate) fn error_line(output: &Output) -> String {
    let message = stderr(output);
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert_eq!(message.lines().count(), 1, "{message}");
    message
}

/// A running `consume` command that waits for new records.
pub(crate) struct Consumer {
    pub(crate) child: Child,
    lines: Lines,
}

/// Starts consuming a topic, which must exist.
pub(crate) fn spawn_consumer(fixture: &Fixture, args: &str) -> Consumer {
    let mut child = fixture.command(&format!("consume {args}")).spawn().unwrap();
    let lines = Lines::follow("consume", child.stdout.take().expect("stdout is piped"));
    Consumer { child, lines }
}

impl Consumer {
    pub(crate) fn line(&mut self) -> String {
        self.lines.await_next()
    }

    /// Sends SIGINT, and asserts that the command exits cleanly without further output.
    pub(crate) fn interrupt(self) {
        signal(self.child.id(), "-INT");
        assert_eq!(wait_for_exit(self.child).code(), Some(0));
        assert_eq!(self.lines.await_end(), [""; 0]);
    }
}

pub(crate) fn export(bootstrap: &str, command_config: Option<&str>) -> String {
    let mut command = riverrun(&format!("export -b {bootstrap}"));
    command.args(command_config.map(|it| format!("--command-config={it}")));
    let output = command.output().unwrap();
    stderr(&output) + str::from_utf8(&output.stdout).unwrap()
}
