//! Runs the built binary as a broker with its own directory and port.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Instant;

use super::librdkafka::TIMEOUT;

/// A temporary directory that is removed on drop.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// Creates an empty directory under the build directory, which is on a real file system.
    pub(crate) fn new(name: &str) -> Self {
        let folder =
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
        // A killed run with the same process ID may have left the directory behind.
        let _absent = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).expect("the build folder is writable");
        Self(folder)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _best_effort = std::fs::remove_dir_all(&self.0);
    }
}

/// A port that stays reserved while brokers on it are stopped and started.
pub(crate) struct Port {
    address: SocketAddr,
    /// An open connection on the port. It keeps the kernel from assigning the port to a listener
    /// that binds to port 0.
    _sockets: [TcpStream; 2],
}

impl Port {
    pub(crate) fn reserve() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let connected = TcpStream::connect(address).expect("it listens");
        let (accepted, _) = listener.accept().expect("a connection is pending");
        Self {
            address,
            _sockets: [connected, accepted],
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// A running broker, which is killed on drop.
pub(crate) struct Broker {
    child: Child,
    stdout: BufReader<ChildStdout>,
    address: SocketAddr,
    admin: Option<SocketAddr>,
}

impl Broker {
    /// Starts `riverrun dev` on `data`, and waits until it prints its address.
    pub(crate) fn start(data: &Path) -> Self {
        Self::start_with(data, &[])
    }

    /// Like [`Self::start`], with extra arguments.
    pub(crate) fn start_with(data: &Path, arguments: &[&str]) -> Self {
        Self::listen("127.0.0.1:0", data, arguments)
    }

    /// Starts a broker on a reserved port.
    pub(crate) fn start_at(port: &Port, data: &Path, arguments: &[&str]) -> Self {
        Self::listen(&port.address().to_string(), data, arguments)
    }

    /// Starts a broker through `command`, which must run the built binary.
    pub(crate) fn start_command(command: Command, data: &Path, arguments: &[&str]) -> Self {
        Self::spawn(command, "127.0.0.1:0", data, arguments)
    }

    /// Starts a broker with a limit on open files.
    pub(crate) fn start_limited(data: &Path, open_files: u64, arguments: &[&str]) -> Self {
        Self::start_command(Self::command_limited(open_files), data, arguments)
    }

    /// Returns a command that runs the binary with a limit on open files.
    pub(crate) fn command_limited(open_files: u64) -> Command {
        let mut command = Command::new("sh");
        let limited = format!("ulimit -n {open_files} && exec \"$0\" \"$@\"");
        command.args(["-c", &limited, env!("CARGO_BIN_EXE_riverrun")]);
        command
    }

    fn listen(address: &str, data: &Path, arguments: &[&str]) -> Self {
        let command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
        Self::spawn(command, address, data, arguments)
    }

    fn spawn(mut command: Command, address: &str, data: &Path, arguments: &[&str]) -> Self {
        // The variable runs the suite with more shards than the machine has CPUs.
        let sets_cores = arguments.iter().any(|word| word.contains("cores"));
        let cores = std::env::var("RIVERRUN_TEST_CORES")
            .ok()
            .filter(|_| !sets_cores);
        let mut child = command
            .args(["dev", "--listen", address, "--data"])
            .arg(data)
            .args(cores.iter().flat_map(|cores| ["--cores", cores]))
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .expect("the built binary starts");
        let mut stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (mut address, mut admin) = (None, None);
        let mut line = String::new();
        while address.is_none() {
            line.clear();
            let length = stdout.read_line(&mut line).expect("stdout is readable");
            assert!(
                length > 0,
                "the broker ended before it listened: {:?}",
                child.wait()
            );
            if let Some(rest) = line.split("admin ").nth(1) {
                admin = rest.trim().trim_start_matches("http://").parse().ok();
            } else if let Some(rest) = line.split("listening on ").nth(1) {
                address = rest.trim().parse().ok();
            }
        }
        Self {
            child,
            stdout,
            address: address.expect("found above"),
            admin,
        }
    }

    /// The address for clients.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address for clients, as a string.
    pub(crate) fn bootstrap(&self) -> String {
        self.address.to_string()
    }

    /// The admin address. Panics unless the broker was started with `--admin`.
    pub(crate) fn admin(&self) -> SocketAddr {
        self.admin.expect("started with --admin")
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the broker with SIGKILL.
    pub(crate) fn kill(mut self) {
        self.child.kill().expect("the broker is still running");
        self.child.wait().expect("it was our child");
    }

    /// Sends SIGTERM, and returns the exit status and the rest of standard output.
    pub(crate) fn terminate(mut self) -> (ExitStatus, String) {
        signal_node(self.pid(), "-TERM");
        let status = self.child.wait().expect("it was our child");
        let mut rest = String::new();
        self.stdout
            .read_to_string(&mut rest)
            .expect("stdout is UTF-8");
        (status, rest)
    }

    pub(crate) fn is_alive(&mut self) -> bool {
        self.child.try_wait().expect("it is our child").is_none()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _already_exited = self.child.kill();
        let _already_reaped = self.child.wait();
    }
}

/// Sends a signal to a node's process. After `-STOP`, waits until its shards have stopped.
pub(crate) fn signal_node(pid: u32, name: &str) {
    let pid = pid.to_string();
    let sent = Command::new("kill").args([name, &pid]).status().unwrap();
    assert!(sent.success(), "{name} to {pid}");
    // The other threads run on until the one that gets the signal has been scheduled.
    let deadline = Instant::now() + TIMEOUT;
    while name == "-STOP" && !is_stopped(&pid) {
        assert!(Instant::now() < deadline, "process {pid} does not stop");
        std::thread::yield_now();
    }
}

/// Returns whether the shards of a process have stopped.
fn is_stopped(pid: &str) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let stats = threads.filter_map(|it| std::fs::read_to_string(it.ok()?.path().join("stat")).ok());
    stats
        .filter(|it| it.contains("(shard-"))
        .all(|it| it.contains(") T "))
}
