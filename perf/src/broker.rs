//! The broker processes of one run. They start with empty data directories and are stopped
//! afterwards.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use crate::builds::Build;
use crate::cache::TempDir;
use crate::config::Load;
use crate::error::Error;
use crate::process::{Interrupt, Process, now, run, tail};
use crate::template::fill;

/// The time limit for a setup command, and for the brokers to start listening.
const START_TIMEOUT: Duration = Duration::from_mins(2);

/// The delay between connection attempts while the brokers start.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One broker, or several that form a cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    processes: Vec<Process>,
    /// Declared after `processes`, so that the data is removed after the brokers have stopped.
    nodes: Vec<Node>,
    _ports: Ports,
}

/// The directories, address and placeholder values of one broker.
#[derive(Debug)]
struct Node {
    /// Holds the broker's output, its files and its data directory.
    home: TempDir,
    data: PathBuf,
    address: SocketAddr,
    values: Vec<(&'static str, String)>,
}

/// A description of a broker's failure, including the last lines of its output.
#[derive(Debug)]
pub(crate) struct BrokerFailure(pub(crate) String);

impl Cluster {
    /// Sets up and starts the brokers, and waits until all of them listen.
    pub(crate) fn start(
        load: &Load,
        build: &Build,
        runs: &Path,
        interrupt: &Interrupt,
    ) -> Result<Result<Self, BrokerFailure>, Error> {
        let ports =
            Ports::reserve(2 * load.nodes()).map_err(Error::file(Path::new("127.0.0.1")))?;
        let mut cluster = Self {
            processes: Vec::new(),
            nodes: Node::create_all(&ports.addresses, build, runs)?,
            _ports: ports,
        };
        for node in &cluster.nodes {
            if let Err(failure) = node.set_up(load, interrupt)? {
                return Ok(Err(failure));
            }
        }
        for node in &cluster.nodes {
            let process = Process::start(&mut node.command(load, &load.start), node.home.path())?;
            cluster.processes.push(process);
        }
        let end = now() + START_TIMEOUT;
        let addresses: Vec<_> = cluster.nodes.iter().map(|it| it.address).collect();
        for address in addresses {
            while TcpStream::connect(address).is_err() {
                let problem = match cluster.exited(POLL_INTERVAL, interrupt)? {
                    Some(status) => format!("the broker exited with {status}"),
                    None if now() > end => {
                        let seconds = START_TIMEOUT.as_secs();
                        format!("nothing is listening on {address} after {seconds} s")
                    }
                    None => continue,
                };
                return Ok(Err(cluster.failure(&problem)));
            }
        }
        Ok(Ok(cluster))
    }

    /// Waits up to `limit` for each broker, and returns the status of the first that has exited.
    pub(crate) fn exited(
        &mut self,
        limit: Duration,
        interrupt: &Interrupt,
    ) -> Result<Option<ExitStatus>, Error> {
        for process in &mut self.processes {
            if let Some(status) = process.wait(limit, interrupt)? {
                return Ok(Some(status));
            }
        }
        Ok(None)
    }

    /// Returns the brokers' addresses, separated by commas.
    pub(crate) fn addresses(&self) -> String {
        let addresses: Vec<_> = self.nodes.iter().map(|it| it.address.to_string()).collect();
        addresses.join(",")
    }

    /// Returns the PIDs to measure, separated by commas. The listening processes come first. A
    /// start script follows, because its other children may do the work.
    pub(crate) fn pids(&self) -> String {
        let ports = self.nodes.iter().map(|it| it.address.port());
        let started = self.processes.iter().map(Process::id);
        let mut pids = Vec::new();
        for pid in ports.filter_map(listener).chain(started) {
            if !pids.contains(&pid) {
                pids.push(pid);
            }
        }
        let pids: Vec<_> = pids.iter().map(u32::to_string).collect();
        pids.join(",")
    }

    /// Substitutes the first broker's placeholders into an argument of the load generator.
    pub(crate) fn fill(&self, argument: &str) -> String {
        self.nodes[0].fill(argument)
    }

    /// Combines `problem` with the last lines of each broker's output.
    pub(crate) fn failure(&self, problem: &str) -> BrokerFailure {
        let mut parts = vec![problem.to_owned()];
        for node in &self.nodes {
            let read = |file| fs::read(node.home.path().join(file)).unwrap_or_default();
            let output = [read("stdout"), read("stderr")].concat();
            parts.push(tail(&String::from_utf8_lossy(&output)));
        }
        BrokerFailure(parts.join("\n").trim_end().to_owned())
    }

    /// Stops the brokers. Those of a cluster are killed, because the last nodes of a cluster would otherwise wait for a
    /// quorum to hand over to.
    pub(crate) fn stop(mut self) -> Result<(), Error> {
        if self.processes.len() > 1 {
            return self
                .processes
                .iter_mut()
                .try_for_each(|it| it.reap().map(drop));
        }
        self.processes
            .iter_mut()
            .try_for_each(|it| it.stop().map(drop))
    }
}

impl Node {
    /// Creates one node for every two addresses.
    fn create_all(
        addresses: &[SocketAddr],
        build: &Build,
        runs: &Path,
    ) -> Result<Vec<Self>, Error> {
        let (clients, peers) = addresses.split_at(addresses.len() / 2);
        let voters = peers
            .iter()
            .zip(1..)
            .map(|(it, id): (_, u32)| format!("{id}@{it}"));
        let voters = voters.collect::<Vec<_>>().join(",");
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let mut nodes = Vec::new();
        for (index, (&address, peer)) in clients.iter().zip(peers).enumerate() {
            let home = TempDir::new(runs)?;
            let data = home.path().join("data");
            fs::create_dir(&data).map_err(Error::file(&data))?;
            let values = vec![
                ("binary", text(&build.binary)),
                ("build", text(&build.dir)),
                ("data", text(&data)),
                ("home", text(home.path())),
                ("listen", address.to_string()),
                ("port", address.port().to_string()),
                ("node", (index + 1).to_string()),
                ("peer", peer.to_string()),
                ("voters", voters.clone()),
            ];
            nodes.push(Self {
                home,
                data,
                address,
                values,
            });
        }
        Ok(nodes)
    }

    /// Writes the scenario's files and runs its setup commands.
    fn set_up(
        &self,
        load: &Load,
        interrupt: &Interrupt,
    ) -> Result<Result<(), BrokerFailure>, Error> {
        for (name, text) in &load.files {
            let path = self.home.path().join(name);
            fs::write(&path, self.fill(text)).map_err(Error::file(&path))?;
            // The file may have a secret, which a broker refuses if every user can read it.
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
            fs::set_permissions(&path, mode).map_err(Error::file(&path))?;
        }
        for (number, words) in (1_usize..).zip(&load.setup) {
            let mut command = self.command(load, words);
            let finished = run(&mut command, self.home.path(), START_TIMEOUT, interrupt)?;
            if !finished.status.success() {
                // Any argument may be a password.
                let (program, status, output) = (&words[0], finished.status, finished.tail());
                let problem =
                    format!("setup command {number} (`{program}`) failed with {status}\n{output}");
                return Ok(Err(BrokerFailure(problem.trim_end().to_owned())));
            }
        }
        Ok(Ok(()))
    }

    fn fill(&self, text: &str) -> String {
        let values: Vec<_> = self
            .values
            .iter()
            .map(|(name, it)| (*name, &**it))
            .collect();
        fill(text, &values)
    }

    fn command(&self, load: &Load, words: &[String]) -> Command {
        let mut arguments = words.iter().map(|argument| self.fill(argument));
        let mut command = Command::new(arguments.next().unwrap_or_default());
        let environment = load.environment.iter();
        command
            .args(arguments)
            .envs(environment.map(|(name, value)| (name, self.fill(value))))
            .current_dir(&self.data);
        command
    }
}

/// Loopback addresses with free TCP ports, which no simultaneous run chooses.
#[derive(Debug, Default)]
struct Ports {
    addresses: Vec<SocketAddr>,
    /// A TCP port must be released before its broker can bind it, so the UDP port of the same number
    /// serves as the lock.
    locks: Vec<UdpSocket>,
}

impl Ports {
    fn reserve(count: usize) -> io::Result<Self> {
        let mut ports = Self::default();
        let mut retries = 1_000_u32;
        while ports.addresses.len() < count {
            // The kernel chooses among the ports that it does not prefer for outgoing connections.
            let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
            match UdpSocket::bind(address) {
                Ok(lock) => {
                    ports.addresses.push(address);
                    ports.locks.push(lock);
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && retries > 0 => {
                    retries -= 1;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(ports)
    }
}

/// The state of a listening socket in /proc/net/tcp.
const LISTENING: &str = "0A";

/// Returns the PID that listens on a local TCP port, or `None` if no process that is visible in
/// `/proc` does.
fn listener(port: u16) -> Option<u32> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    let sockets: Vec<String> = tables
        .into_iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| sockets(&table, port))
        .collect();
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut processes = processes.filter_map(|it| it.file_name().to_str()?.parse::<u32>().ok());
    processes.find(|process| holds(*process, &sockets))
}

/// Returns the `/proc/PID/fd` link targets of the sockets that listen on `port`.
fn sockets(table: &str, port: u16) -> Vec<String> {
    let port = format!("{port:04X}");
    let rows = table.lines().skip(1);
    let socket = |row: &str| {
        let mut fields = row.split_whitespace();
        let (_, local_port) = fields.nth(1)?.rsplit_once(':')?;
        let is_listening = fields.nth(1)? == LISTENING;
        let inode = fields.nth(5)?;
        (is_listening && local_port == port).then(|| format!("socket:[{inode}]"))
    };
    rows.filter_map(socket).collect()
}

fn holds(process: u32, sockets: &[String]) -> bool {
    let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else {
        return false;
    };
    let targets = descriptors
        .flatten()
        .filter_map(|it| fs::read_link(it.path()).ok());
    targets
        .into_iter()
        .any(|target| sockets.iter().any(|socket| target == Path::new(socket)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn simultaneous_runs_get_different_ports() {
        // Among 400 ports that are merely free, some would almost certainly be the same.
        let runs: Vec<_> = (0..200).map(|_| Ports::reserve(2).unwrap()).collect();
        let addresses: BTreeSet<_> = runs.iter().flat_map(|it| &it.addresses).collect();
        assert_eq!(addresses.len(), 400);
    }

    #[test]
    fn the_listening_process_is_found() {
        let listening = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listening.local_addr().unwrap().port();
        assert_eq!(listener(port), Some(std::process::id()));
        drop(listening);
        assert_ne!(listener(port), Some(std::process::id()));
    }
}
