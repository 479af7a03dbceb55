//! Runs a cluster with one process of the built binary per node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;

use super::process::output_with_input;
use super::{Node, NodeBuilder, Port, Scratch, equal, riverrun, such_that, wait_for};

/// The cluster's shared secret.
pub(crate) const SECRET: &str = "the secret that the nodes of a test share";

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
        super::write_private(scratch.path().join("secret"), &format!("{SECRET}\n"));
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
        let node = self.builder("serve", id).settings(settings).spawn();
        self.running.insert(id, node);
    }

    /// Returns the subcommand `name` with a node's configuration.
    pub(crate) fn command(&self, name: &str, id: usize, settings: &[String]) -> Command {
        self.builder(name, id).settings(settings).into_command()
    }

    /// Describes a subcommand with a node's configuration.
    pub(crate) fn builder(&self, subcommand: &str, id: usize) -> NodeBuilder {
        let file = |name: &str| self.scratch.path().join(name).display().to_string();
        let builder = NodeBuilder::new(subcommand)
            .name(&format!("node {id}"))
            .args(&["--config", &file("node.toml")])
            .set(&format!("node.id={id}"))
            .set(&format!("data.dir={}", self.data(id).display()))
            .set(&format!("quorum.voters={}", self.voters()))
            .set(&format!("cluster.secret.file={}", file("secret")))
            .set("default.replication.factor=3");
        match self.ports.get(id - 1) {
            Some((client, _)) => builder.port(client),
            None => builder.set("listen=127.0.0.1:0"),
        }
    }

    /// Waits for a line that contains `text` in a node's log, and returns it. Later calls do not
    /// see the lines before it.
    #[track_caller]
    pub(crate) fn await_log(&self, id: usize, text: &str) -> String {
        self.running[&id].await_log(text)
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, id: usize) {
        self.running.remove(&id).expect("it runs").kill();
    }

    /// Shuts a node down cleanly and waits for it to exit.
    pub(crate) fn stop(&mut self, id: usize) {
        let node = self.running.remove(&id).expect("it runs");
        assert!(node.terminate().0.success());
    }

    /// Waits for a node to exit with an error whose text contains `text`, and returns that line.
    pub(crate) fn await_failure(&mut self, id: usize, text: &str) -> String {
        let line = self.await_log(id, text);
        let mut node = self.running.remove(&id).expect("it runs");
        assert!(!node.await_exit().success());
        line
    }

    pub(crate) fn signal(&self, id: usize, name: &str) {
        self.running[&id].signal(name);
    }

    /// Returns the client addresses of all nodes, separated by commas.
    pub(crate) fn bootstrap(&self) -> String {
        let clients = self.ports.iter().map(|(client, _)| client.address());
        let addresses: Vec<String> = clients.map(|it| it.to_string()).collect();
        addresses.join(",")
    }

    /// Runs a command against the cluster.
    pub(crate) fn run(&self, args: &str, input: &[u8]) -> Output {
        output_with_input(riverrun(args).args(["-b", &self.bootstrap()]), input)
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
    #[track_caller]
    pub(crate) fn await_partition(&self, topic: &str, predicate: impl Fn(&Value) -> bool) {
        wait_for(&format!("a state of {topic}-0"), || {
            such_that(self.partition(topic), &predicate)
        });
    }

    /// Waits until the controller quorum has exactly these nodes and roles. The leader counts as a
    /// voter.
    #[track_caller]
    pub(crate) fn await_roles(&self, wanted: &[(i64, &str)]) {
        wait_for("the roles in the quorum", || {
            let output = self.run_ok("cluster quorum -o json", b"");
            let output: Value = serde_json::from_str(&output).unwrap();
            let members = output["members"].as_array().unwrap();
            let mut roles: Vec<_> = (members.iter())
                .map(|it| (it["node"].as_i64().unwrap(), it["role"].as_str().unwrap()))
                .collect();
            roles.sort_unstable();
            equal(&roles, wanted)
        });
    }

    /// Waits until all brokers are up and all replicas are in sync.
    #[track_caller]
    pub(crate) fn await_health(&self) {
        wait_for("a healthy cluster", || {
            such_that(self.run("cluster health", b""), |it| it.status.success())
        });
    }

    /// Waits until `cluster health` fails with a problem that contains `text`.
    #[track_caller]
    pub(crate) fn await_problem(&self, text: &str) {
        let health = wait_for(&format!("the problem {text:?}"), || {
            such_that(self.run("cluster health", b""), |it| {
                !it.status.success() && String::from_utf8_lossy(&it.stdout).contains(text)
            })
        });
        assert_eq!(health.status.code(), Some(1));
    }
}
