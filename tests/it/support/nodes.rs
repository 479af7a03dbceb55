//! Runs a cluster with one process of the built binary per node.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::broker::signal_node;
use super::librdkafka::TIMEOUT;
use super::{Port, Scratch};

/// A running node and its log lines.
struct Node {
    child: Child,
    log: Receiver<String>,
}

/// The cluster's shared secret.
pub(crate) const SECRET: &str = "a shared secret";

/// Nodes 1 to N of a cluster. Running nodes are killed on drop.
pub(crate) struct Nodes {
    scratch: Scratch,
    /// The client port and the cluster port of each node.
    ports: Vec<(Port, Port)>,
    running: BTreeMap<usize, Node>,
}

impl Nodes {
    /// Reserves ports for `count` nodes without starting them.
    pub(crate) fn reserve(name: &str, count: usize) -> Self {
        let scratch = Scratch::new(name);
        std::fs::write(scratch.path().join("secret"), format!("{SECRET}\n")).unwrap();
        std::fs::write(scratch.path().join("node.toml"), "cores = 1\n").unwrap();
        let ports = (0..count).map(|_| (Port::reserve(), Port::reserve()));
        Self {
            scratch,
            ports: ports.collect(),
            running: BTreeMap::new(),
        }
    }

    /// Starts `count` nodes and waits until all are ready.
    pub(crate) fn start(name: &str, count: usize) -> Self {
        let mut nodes = Self::reserve(name, count);
        nodes.start_all();
        nodes
    }

    pub(crate) fn start_all(&mut self) {
        for id in 1..=self.ports.len() {
            self.spawn(id, &[]);
        }
        for id in 1..=self.ports.len() {
            self.await_log(id, " ready");
        }
    }

    /// Returns a node's data directory.
    pub(crate) fn data(&self, id: usize) -> PathBuf {
        self.scratch.path().join(id.to_string())
    }

    pub(crate) fn client_port(&self, id: usize) -> &Port {
        &self.ports[id - 1].0
    }

    /// Returns the value of `quorum.voters`.
    pub(crate) fn voters(&self) -> String {
        let voter =
            |(at, (_, port)): (usize, &(Port, Port))| format!("{}@{}", at + 1, port.address());
        let voters: Vec<String> = self.ports.iter().enumerate().map(voter).collect();
        voters.join(",")
    }

    /// Starts a node. `settings` override the common ones.
    pub(crate) fn spawn(&mut self, id: usize, settings: &[String]) {
        let mut command = self.command("serve", id, settings);
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let stderr = child.stderr.take().expect("it is piped");
        let (sender, log) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                // The test harness shows this output if the test fails.
                eprintln!("node {id}: {line}");
                let _test_is_over = sender.send(line);
            }
        });
        self.running.insert(id, Node { child, log });
    }

    /// Returns the subcommand `name` with a node's configuration.
    pub(crate) fn command(&self, name: &str, id: usize, settings: &[String]) -> Command {
        let data = self.data(id);
        let secret = self.scratch.path().join("secret");
        let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
        command.arg(name).arg("--config");
        command.arg(self.scratch.path().join("node.toml"));
        // A node without a reserved port listens on any free one.
        let client = self.ports.get(id - 1).map(|(client, _)| client.address());
        let client = client.unwrap_or_else(|| ([127, 0, 0, 1], 0).into());
        let usual = [
            format!("node.id={id}"),
            format!("data.dir={}", data.display()),
            format!("listen={client}"),
            format!("quorum.voters={}", self.voters()),
            format!("cluster.secret.file={}", secret.display()),
            "default.replication.factor=3".to_owned(),
        ];
        for setting in usual.iter().chain(settings) {
            command.args(["--set", setting]);
        }
        command
    }

    /// Waits for a line that contains `text` in a node's log, and returns it. Later calls do not
    /// see the lines before it.
    pub(crate) fn await_log(&self, id: usize, text: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.running[&id].log.recv_timeout(left);
            let line = line.unwrap_or_else(|_| panic!("node {id} did not log {text:?}"));
            if line.contains(text) {
                return line;
            }
        }
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, id: usize) {
        let mut node = self.running.remove(&id).expect("it runs");
        node.child.kill().unwrap();
        node.child.wait().unwrap();
    }

    /// Shuts a node down cleanly and waits for it to exit.
    pub(crate) fn stop(&mut self, id: usize) {
        self.signal(id, "-TERM");
        let mut node = self.running.remove(&id).expect("it runs");
        assert!(node.child.wait().unwrap().success());
    }

    /// Waits for a node to exit with an error whose text contains `text`, and returns that line.
    pub(crate) fn await_failure(&mut self, id: usize, text: &str) -> String {
        let line = self.await_log(id, text);
        let mut node = self.running.remove(&id).expect("it runs");
        assert!(!node.child.wait().unwrap().success());
        line
    }

    pub(crate) fn signal(&self, id: usize, name: &str) {
        signal_node(self.running[&id].child.id(), name);
    }

    /// Returns the client addresses of all nodes, separated by commas.
    pub(crate) fn bootstrap(&self) -> String {
        let clients = self.ports.iter().map(|(client, _)| client.address());
        let addresses: Vec<String> = clients.map(|it| it.to_string()).collect();
        addresses.join(",")
    }

    /// Runs a command against the cluster.
    pub(crate) fn run(&self, args: &str, input: &[u8]) -> Output {
        let mut child = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(args.split_whitespace())
            .args(["-b", &self.bootstrap()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdin = child.stdin.take().expect("it is piped");
        // A command that fails may exit without reading all of its input.
        let _closed_early = stdin.write_all(input);
        drop(stdin);
        child.wait_with_output().unwrap()
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) fn run_ok(&self, args: &str, input: &[u8]) -> String {
        let output = self.run(args, input);
        assert!(output.status.success(), "{args}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns partition 0 from the output of `topic describe`.
    pub(crate) fn partition(&self, topic: &str) -> Value {
        let output = self.run_ok(&format!("topic describe {topic} -o json"), b"");
        let output: Value = serde_json::from_str(&output).unwrap();
        output["partitions"][0].clone()
    }

    /// Waits until the description of partition 0 satisfies the predicate.
    pub(crate) fn await_partition(&self, topic: &str, predicate: impl Fn(&Value) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let partition = self.partition(topic);
            if predicate(&partition) {
                return;
            }
            assert!(Instant::now() < deadline, "{partition}");
        }
    }

    /// Waits until the controller quorum has exactly these nodes and roles. The leader counts as a
    /// voter.
    pub(crate) fn await_roles(&self, wanted: &[(i64, &str)]) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.run_ok("cluster quorum -o json", b"");
            let output: Value = serde_json::from_str(&output).unwrap();
            let members = output["members"].as_array().unwrap();
            let mut roles: Vec<_> = (members.iter())
                .map(|it| (it["node"].as_i64().unwrap(), it["role"].as_str().unwrap()))
                .collect();
            roles.sort_unstable();
            if roles == wanted {
                return;
            }
            assert!(Instant::now() < deadline, "{output}");
        }
    }

    /// Waits until all brokers are up and all replicas are in sync.
    pub(crate) fn await_health(&self) {
        self.await_health_within(TIMEOUT);
    }

    pub(crate) fn await_health_within(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        loop {
            let health = self.run("cluster health", b"");
            if health.status.success() {
                return;
            }
            assert!(Instant::now() < deadline, "{health:?}");
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in self.running.values_mut() {
            let _already_exited = node.child.kill();
            let _already_reaped = node.child.wait();
        }
    }
}
