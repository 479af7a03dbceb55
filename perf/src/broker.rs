//! The broker process of one run. It starts with an empty data directory and is stopped afterwards.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::builds::Build;
use crate::cache::TempDir;
use crate::config::Load;
use crate::error::Error;
use crate::process::{Interrupt, Process, now, tail};
use crate::template::fill;

/// The time limit for a broker to start listening.
const START_TIMEOUT: Duration = Duration::from_mins(2);

/// The delay between connection attempts while the broker starts.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct Broker {
    process: Process,
    pub(crate) address: SocketAddr,
    /// Holds the broker's output and data. Declared after `process`, so that it is removed after
    /// the broker has stopped.
    dir: TempDir,
}

/// A description of a broker's failure, including the last lines of its output.
#[derive(Debug)]
pub(crate) struct BrokerFailure(pub(crate) String);

impl Broker {
    /// Starts a broker and waits until it listens.
    pub(crate) fn start(
        load: &Load,
        build: &Build,
        runs: &Path,
        interrupt: &Interrupt,
    ) -> Result<Result<Self, BrokerFailure>, Error> {
        let dir = TempDir::new(runs)?;
        let data = dir.path().join("data");
        fs::create_dir(&data).map_err(Error::file(&data))?;
        let address = free_address().map_err(Error::file(Path::new("127.0.0.1")))?;
        let process = Process::start(&mut command(load, build, &data, address), dir.path())?;
        let mut broker = Self {
            process,
            address,
            dir,
        };
        let end = now() + START_TIMEOUT;
        while TcpStream::connect(address).is_err() {
            let ended = broker.process.wait(POLL_INTERVAL, interrupt)?;
            let problem = match ended {
                Some(status) => format!("the broker exited with {status}"),
                None if now() > end => {
                    format!(
                        "nothing is listening on {address} after {} s",
                        START_TIMEOUT.as_secs()
                    )
                }
                None => continue,
            };
            return Ok(Err(broker.failure(&problem)));
        }
        Ok(Ok(broker))
    }

    /// Returns the PID to measure. This is the listening process, which may be a child of a start
    /// script.
    pub(crate) fn process(&self) -> u32 {
        listener(self.address.port()).unwrap_or_else(|| self.process.id())
    }

    /// Combines `problem` with the last lines of the broker's output.
    pub(crate) fn failure(&self, problem: &str) -> BrokerFailure {
        let read = |file| fs::read(self.dir.path().join(file)).unwrap_or_default();
        let output = [read("stdout"), read("stderr")].concat();
        let output = tail(&String::from_utf8_lossy(&output));
        BrokerFailure(format!("{problem}\n{output}").trim_end().to_owned())
    }

    pub(crate) fn stop(mut self) -> Result<(), Error> {
        self.process.stop().map(drop)
    }
}

fn command(load: &Load, build: &Build, data: &Path, address: SocketAddr) -> Command {
    let values = [
        ("binary", build.binary.to_string_lossy().into_owned()),
        ("build", build.dir.to_string_lossy().into_owned()),
        ("data", data.to_string_lossy().into_owned()),
        ("listen", address.to_string()),
        ("port", address.port().to_string()),
    ];
    let values: Vec<(&str, &str)> = values.iter().map(|(name, it)| (*name, &**it)).collect();
    let mut arguments = load.start.iter().map(|argument| fill(argument, &values));
    let mut command = Command::new(arguments.next().unwrap_or_default());
    let environment = load.environment.iter();
    command
        .args(arguments)
        .envs(environment.map(|(name, value)| (name, fill(value, &values))))
        .current_dir(data);
    command
}

/// Returns a loopback address with a port that the kernel has just reported as free.
fn free_address() -> std::io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()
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
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_listening_process_is_found() {
        let listening = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listening.local_addr().unwrap().port();
        assert_eq!(listener(port), Some(std::process::id()));
        drop(listening);
        assert_ne!(listener(port), Some(std::process::id()));
    }
}
