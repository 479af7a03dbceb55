//! The one builder for nodes, and the running node.

use std::ffi::OsStr;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use super::admin::get;
use super::port::Port;
use super::process::{Lines, Process, riverrun, signal, under};
use super::wait::{such_that, wait_for};

/// A running node, which is killed on drop.
pub(crate) struct Node {
    process: Process,
    output: Lines,
    /// `None` if the test has redirected standard error.
    log: Option<Lines>,
    bootstrap: Option<String>,
    admin: Option<SocketAddr>,
}

/// Describes a node. Of two values for one setting, the later one applies.
#[must_use]
pub(crate) struct NodeBuilder {
    command: Command,
    is_dev: bool,
    name: String,
    client: Option<SocketAddr>,
    admin: Option<SocketAddr>,
    stderr: Option<Stdio>,
}

impl Node {
    /// Describes `riverrun dev` on `data`. It listens on a free port unless it is given one.
    pub(crate) fn dev(data: &Path) -> NodeBuilder {
        let mut builder = NodeBuilder::new("dev");
        builder.command.arg("--data").arg(data);
        builder
    }

    /// Describes `riverrun dev --ephemeral` with its data below `parent`. Its first line of output
    /// is the JSON document that reports its readiness.
    pub(crate) fn ephemeral(parent: &Path) -> NodeBuilder {
        let options = ["--ephemeral", "--exit-with-parent", "-o", "json"];
        NodeBuilder::new("dev").args(&options).env("TMPDIR", parent)
    }

    /// Describes `riverrun serve` without any setting.
    pub(crate) fn serve() -> NodeBuilder {
        NodeBuilder::new("serve")
    }

    /// The address for clients.
    pub(crate) fn address(&self) -> SocketAddr {
        self.bootstrap().parse().expect("one node has one address")
    }

    /// The address for clients, as a string. `dev --nodes` has several, separated by commas.
    pub(crate) fn bootstrap(&self) -> String {
        self.bootstrap.clone().expect("the node's port is known")
    }

    pub(crate) fn admin(&self) -> SocketAddr {
        self.admin.expect("the node has an admin port")
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.0.id()
    }

    /// The node's standard output.
    pub(crate) fn output(&self) -> &Lines {
        &self.output
    }

    /// The node's standard error.
    pub(crate) fn log(&self) -> &Lines {
        self.log.as_ref().expect("the log is not redirected")
    }

    /// Waits for a line that contains `text` in the log, and returns it. Later calls do not see the
    /// lines up to it.
    #[track_caller]
    pub(crate) fn await_log(&self, text: &str) -> String {
        let what = format!("{text:?}");
        self.log().await_line(&what, |it| it.contains(text))
    }

    /// Returns the node's anonymous resident memory. File-backed pages are excluded because they
    /// vary with the machine's load.
    pub(crate) fn memory_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let size = status.lines().find_map(|it| it.strip_prefix("RssAnon:"));
        let kib = size.and_then(|it| it.split_whitespace().next()?.parse().ok());
        kib.expect("a running process has memory")
    }

    pub(crate) fn is_alive(&mut self) -> bool {
        self.process.0.try_wait().unwrap().is_none()
    }

    pub(crate) fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    #[track_caller]
    pub(crate) fn await_exit(&mut self) -> ExitStatus {
        self.process.await_exit()
    }

    /// Kills the node with SIGKILL.
    pub(crate) fn kill(mut self) {
        self.process.0.kill().unwrap();
        self.process.0.wait().unwrap();
    }

    /// Sends SIGTERM, and returns the exit status and the whole log.
    #[track_caller]
    pub(crate) fn terminate(self) -> (ExitStatus, String) {
        self.signal("-TERM");
        self.finish()
    }

    /// Waits for the node to exit, and returns the exit status and the whole log.
    #[track_caller]
    pub(crate) fn finish(mut self) -> (ExitStatus, String) {
        let status = self.await_exit();
        let log = self.log.map(|log| {
            log.await_end();
            log.text()
        });
        (status, log.unwrap_or_default())
    }

    /// Reads the addresses that `riverrun dev` prints.
    fn await_banner(&mut self) {
        loop {
            let line = self.output.await_next();
            if let Some(rest) = line.split("admin ").nth(1) {
                self.admin = rest.trim().trim_start_matches("http://").parse().ok();
            } else if let Some(rest) = line.split("listening on ").nth(1) {
                self.bootstrap = Some(rest.trim().to_owned());
                return;
            }
        }
    }

    fn await_readiness(&self) {
        if let Some(log) = &self.log {
            log.await_line("that it is ready", |it| it.ends_with(" ready"));
            return;
        }
        wait_for("the admin port", || TcpStream::connect(self.admin()));
        wait_for("the node to be ready", || {
            such_that(get(self.admin(), "/readyz"), |(status, _)| *status == 200)
        });
    }
}

impl NodeBuilder {
    /// Describes any subcommand that takes the configuration of a node.
    pub(super) fn new(subcommand: &str) -> Self {
        Self {
            command: riverrun(subcommand),
            is_dev: subcommand == "dev",
            name: "node".to_owned(),
            client: None,
            admin: None,
            stderr: None,
        }
    }

    /// Sets the name under which the output of a failed test shows the node's lines.
    pub(crate) fn name(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self
    }

    pub(crate) fn args(mut self, args: &[&str]) -> Self {
        self.command.args(args);
        self
    }

    /// Adds a setting of the form `key=value`.
    pub(crate) fn set(self, setting: &str) -> Self {
        self.args(&["--set", setting])
    }

    pub(crate) fn settings(self, settings: &[impl AsRef<str>]) -> Self {
        (settings.iter()).fold(self, |builder, it| builder.set(it.as_ref()))
    }

    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    pub(crate) fn env_remove(mut self, name: &str) -> Self {
        self.command.env_remove(name);
        self
    }

    pub(crate) fn cores(self, count: usize) -> Self {
        if self.is_dev {
            self.args(&["--cores", &count.to_string()])
        } else {
            self.set(&format!("cores={count}"))
        }
    }

    /// Makes the node serve clients on a reserved port.
    pub(crate) fn port(mut self, port: &Port) -> Self {
        self.client = Some(port.address());
        if self.is_dev {
            self
        } else {
            self.set(&format!("listen={}", port.address()))
        }
    }

    /// Gives `riverrun dev` an admin port on a free port, which it reports.
    pub(crate) fn admin(self) -> Self {
        self.args(&["--admin", "127.0.0.1:0"])
    }

    /// Gives the node an admin port on a reserved port.
    pub(crate) fn admin_port(mut self, port: &Port) -> Self {
        self.admin = Some(port.address());
        self.set(&format!("admin.listen={}", port.address()))
    }

    /// Runs the node through another program, which gets the node's command as its last arguments.
    pub(crate) fn under(mut self, wrapper: &[&str]) -> Self {
        self.command = under(wrapper, self.command);
        self
    }

    pub(crate) fn open_files_max(self, limit: u64) -> Self {
        let script = format!("ulimit -n {limit} && exec \"$0\" \"$@\"");
        self.under(&["sh", "-c", &script])
    }

    /// Redirects the node's log, which the node's methods then cannot read.
    pub(crate) fn stderr(mut self, stderr: impl Into<Stdio>) -> Self {
        self.stderr = Some(stderr.into());
        self
    }

    /// Returns the command, for a test that runs it by itself.
    pub(crate) fn into_command(mut self) -> Command {
        if self.is_dev {
            let any = SocketAddr::from(([127, 0, 0, 1], 0));
            let address = self.client.unwrap_or(any).to_string();
            self.command.args(["--listen", &address]);
        }
        self.command
    }

    /// Starts the process without waiting for anything.
    pub(crate) fn spawn(mut self) -> Node {
        let name = self.name.clone();
        let bootstrap = self.client.map(|it| it.to_string());
        let admin = self.admin;
        let stderr = self.stderr.take().unwrap_or_else(Stdio::piped);
        let mut command = self.into_command();
        command.stdout(Stdio::piped()).stderr(stderr);
        let mut child = command.spawn().expect("the built binary starts");
        Node {
            output: Lines::follow(&name, child.stdout.take().expect("stdout is piped")),
            log: child.stderr.take().map(|it| Lines::follow(&name, it)),
            process: Process(child),
            bootstrap,
            admin,
        }
    }

    /// Starts the node, and waits until `dev` listens or `serve` is ready. With a redirected log,
    /// `serve` needs an admin port for that.
    pub(crate) fn start(self) -> Node {
        if !self.is_dev {
            let node = self.spawn();
            node.await_readiness();
            return node;
        }
        // The variable runs the suite with more shards than the machine has CPUs.
        let cores = std::env::var("RIVERRUN_TEST_CORES").ok();
        let sets_cores = (self.command.get_args())
            .any(|it| it == "--cores" || it.to_string_lossy().starts_with("cores="));
        let mut node = match cores.filter(|_| !sets_cores) {
            Some(cores) => self.args(&["--cores", &cores]).spawn(),
            None => self.spawn(),
        };
        node.await_banner();
        node
    }

    /// Runs a node that must exit with code 1, and returns its log.
    #[track_caller]
    pub(crate) fn fail(self) -> String {
        let (status, log) = self.spawn().finish();
        assert_eq!(status.code(), Some(1), "{log}");
        log
    }
}
