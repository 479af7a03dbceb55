//! The broker process of one run. It starts with an empty data directory and is stopped afterwards.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::builds::Build;
use crate::clock;
use crate::config::Load;
use crate::error::Error;
use crate::folder::Temporary;
use crate::interrupt::Interrupt;
use crate::listener::listener;
use crate::process::{Process, tail};
use crate::template::fill;

/// The time limit for a broker to start listening.
const START_MAX: Duration = Duration::from_mins(2);

/// The delay between connection attempts while the broker starts.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct Broker {
    process: Process,
    pub(crate) address: SocketAddr,
    /// Holds the broker's output and data. Declared after `process`, so that it is removed after
    /// the broker has stopped.
    folder: Temporary,
}

/// A description of a broker's failure, including the last lines of its output.
#[derive(Debug)]
pub(crate) struct Broken(pub(crate) String);

impl Broker {
    /// Starts a broker and waits until it listens.
    pub(crate) fn start(
        load: &Load,
        build: &Build,
        runs: &Path,
        interrupt: &Interrupt,
    ) -> Result<Result<Self, Broken>, Error> {
        let folder = Temporary::new(runs)?;
        let data = folder.path().join("data");
        std::fs::create_dir(&data).map_err(Error::file(&data))?;
        let address = free_address().map_err(Error::file(Path::new("127.0.0.1")))?;
        let process = Process::start(&mut command(load, build, &data, address), folder.path())?;
        let mut broker = Self {
            process,
            address,
            folder,
        };
        let end = clock::now() + START_MAX;
        while TcpStream::connect(address).is_err() {
            let ended = broker.process.wait(LOOK_AGAIN, interrupt)?;
            let problem = match ended {
                Some(status) => format!("the broker ended with {status}"),
                None if clock::now() > end => {
                    format!(
                        "nobody listens on {address} after {} s",
                        START_MAX.as_secs()
                    )
                }
                None => continue,
            };
            return Ok(Err(broker.broken(&problem)));
        }
        Ok(Ok(broker))
    }

    /// Returns the PID to measure. This is the listening process, which may be a child of a start
    /// script.
    pub(crate) fn process(&self) -> u32 {
        listener(self.address.port()).unwrap_or_else(|| self.process.id())
    }

    /// Combines `problem` with the last lines of the broker's output.
    pub(crate) fn broken(&self, problem: &str) -> Broken {
        let read = |file| std::fs::read(self.folder.path().join(file)).unwrap_or_default();
        let written = [read("stdout"), read("stderr")].concat();
        let written = tail(&String::from_utf8_lossy(&written));
        Broken(format!("{problem}\n{written}").trim_end().to_owned())
    }

    pub(crate) fn end(mut self) -> Result<(), Error> {
        self.process.end().map(drop)
    }
}

fn command(load: &Load, build: &Build, data: &Path, address: SocketAddr) -> Command {
    let values = [
        ("binary", build.binary.to_string_lossy().into_owned()),
        ("build", build.folder.to_string_lossy().into_owned()),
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
