//! Child processes, their time limits, and signal handling.
//!
//! 1. Each child leads its own process group, and the whole group is killed when the child exits.
//! 2. A wait for a child ends early on SIGINT or SIGTERM ([`Interrupt`]).
//! 3. Dropping a [`Process`] stops it, first with SIGTERM and then with SIGKILL.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

use crate::error::Error;

/// The grace period between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of output lines to include in an error.
const TAIL_LINES: usize = 12;

/// A running process and its group.
#[derive(Debug)]
pub(crate) struct Process {
    name: String,
    child: Child,
    ended: OwnedFd,
    group: Pid,
    status: Option<ExitStatus>,
}

/// The status and output of a process that exited on its own.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Finished {
    /// Returns the last lines of standard error, or of standard output if the former is empty.
    pub(crate) fn tail(&self) -> String {
        let written = if self.stderr.trim().is_empty() {
            &self.stdout
        } else {
            &self.stderr
        };
        tail(written)
    }
}

/// Returns the last lines of a program's output without secrets, because reports quote them.
pub(crate) fn tail(text: &str) -> String {
    let text = perf::secrets::hide(text);
    let lines: Vec<&str> = text.trim_end().lines().collect();
    let from = lines.len().saturating_sub(TAIL_LINES);
    lines[from..].join("\n")
}

impl Process {
    /// Spawns a program with its output redirected to the files `stdout` and `stderr` in `dir`.
    pub(crate) fn start(command: &mut Command, dir: &Path) -> Result<Self, Error> {
        let name = command.get_program().to_string_lossy().into_owned();
        let failed = |source| Error::Start {
            program: name.clone(),
            source,
        };
        let output = |file: &str| File::create(dir.join(file)).map_err(failed);
        command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(output("stdout")?)
            .stderr(output("stderr")?);
        let mut child = command.spawn().map_err(failed)?;
        let group = Pid::from_child(&child);
        let ended = match pidfd_open(group, PidfdFlags::empty()) {
            Ok(ended) => ended,
            Err(error) => {
                child.kill().and_then(|()| child.wait()).map_err(failed)?;
                return Err(failed(error.into()));
            }
        };
        Ok(Self {
            name,
            child,
            ended,
            group,
            status: None,
        })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits up to `limit` for the process to exit, and returns `None` if it is still running.
    ///
    /// Fails with [`Error::Interrupted`] if a signal arrives.
    pub(crate) fn wait(
        &mut self,
        limit: Duration,
        interrupt: &Interrupt,
    ) -> Result<Option<ExitStatus>, Error> {
        interrupt.check()?;
        let mut watched = [
            PollFd::new(&self.ended, PollFlags::IN),
            PollFd::from_borrowed_fd(interrupt.as_fd(), PollFlags::IN),
        ];
        let ready = poll_for(&mut watched, limit);
        interrupt.check()?;
        if ready.map_err(|source| self.io_error(source))? {
            return self.reap().map(Some);
        }
        Ok(None)
    }

    /// Sends SIGTERM, followed by SIGKILL. Returns whether the process exited within the grace
    /// period.
    pub(crate) fn stop(&mut self) -> Result<bool, Error> {
        if self.status.is_some() {
            return Ok(true);
        }
        // The group may already be gone.
        let _gone = kill_process_group(self.group, Signal::TERM).err();
        let mut watched = [PollFd::new(&self.ended, PollFlags::IN)];
        let ended = poll_for(&mut watched, STOP_TIMEOUT).map_err(|source| self.io_error(source))?;
        self.reap()?;
        Ok(ended)
    }

    /// Kills the rest of the process group and reaps the leader.
    pub(crate) fn reap(&mut self) -> Result<ExitStatus, Error> {
        if let Some(status) = self.status {
            return Ok(status);
        }
        // Kill before waiting: the group ID cannot be reused until the leader has been reaped.
        let _gone = kill_process_group(self.group, Signal::KILL).err();
        let status = self.child.wait().map_err(|source| self.io_error(source))?;
        self.status = Some(status);
        Ok(status)
    }

    fn io_error(&self, source: io::Error) -> Error {
        Error::Start {
            program: self.name.clone(),
            source,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            perf::log!("riverrun-perf: {}", error.line());
        }
    }
}

/// Runs a program to completion.
///
/// Fails with [`Error::Timeout`] after `limit`. A nonzero exit status is not an error.
pub(crate) fn run(
    command: &mut Command,
    dir: &Path,
    limit: Duration,
    interrupt: &Interrupt,
) -> Result<Finished, Error> {
    let mut process = Process::start(command, dir)?;
    let Some(status) = process.wait(limit, interrupt)? else {
        return Err(Error::Timeout {
            program: process.name.clone(),
            seconds: limit.as_secs(),
        });
    };
    let text = |file: &str| -> Result<String, Error> {
        let bytes = fs::read(dir.join(file)).map_err(Error::file(dir))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    Ok(Finished {
        status,
        stdout: text("stdout")?,
        stderr: text("stderr")?,
    })
}

/// Waits until a descriptor is ready. Returns `false` on timeout.
fn poll_for(watched: &mut [PollFd<'_>], limit: Duration) -> io::Result<bool> {
    let end = now() + limit;
    loop {
        let left = end.saturating_duration_since(now());
        let timeout = Timespec {
            tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: left.subsec_nanos().into(),
        };
        match poll(watched, Some(&timeout)) {
            Ok(ready) => return Ok(ready > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads the monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "child processes have real timeouts"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the wall-clock time since the Unix epoch.
#[expect(
    clippy::disallowed_methods,
    reason = "history files record the real date"
)]
pub(crate) fn unix_time() -> Duration {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default()
}

/// Records SIGINT and SIGTERM, and wakes any wait for a child process.
///
/// Children run in their own process groups, so Ctrl-C in a terminal does not reach them. They are
/// stopped when their [`Process`] is dropped.
pub(crate) struct Interrupt {
    /// The most recent signal, or 0 if there has been none.
    signal: Arc<AtomicUsize>,
    receiver: UnixStream,
}

impl Interrupt {
    /// Installs the signal handlers.
    pub(crate) fn listen() -> io::Result<Self> {
        let signal = Arc::new(AtomicUsize::new(0));
        let (receiver, sender) = UnixStream::pair()?;
        for number in [SIGINT, SIGTERM] {
            let value = usize::try_from(number).map_err(io::Error::other)?;
            // Register the flag first, so that it is already set when a waiter wakes up.
            flag::register_usize(number, Arc::clone(&signal), value)?;
            low_level::pipe::register(number, sender.try_clone()?)?;
        }
        Ok(Self { signal, receiver })
    }

    /// Fails if a signal has been received.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match u8::try_from(self.signal.load(Ordering::Relaxed)) {
            Ok(0) => Ok(()),
            signal => Err(Error::Interrupted {
                signal: signal.unwrap_or(u8::MAX),
            }),
        }
    }

    /// Returns a descriptor that becomes readable when the first signal arrives.
    pub(crate) fn as_fd(&self) -> BorrowedFd<'_> {
        self.receiver.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::TempDir;

    fn shell(line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", line]);
        command
    }

    #[test]
    fn output_and_exit_status_are_captured() {
        let dir = TempDir::new(&std::env::temp_dir()).unwrap();
        let interrupt = Interrupt::listen().unwrap();
        let limit = Duration::from_mins(1);
        let mut command = shell("echo out; echo err >&2; exit 3");
        let finished = run(&mut command, dir.path(), limit, &interrupt).unwrap();
        assert_eq!(finished.status.code(), Some(3));
        assert_eq!((&*finished.stdout, &*finished.tail()), ("out\n", "err"));
    }

    #[test]
    fn dropping_a_process_stops_its_whole_group() {
        let dir = TempDir::new(&std::env::temp_dir()).unwrap();
        let interrupt = Interrupt::listen().unwrap();
        // The shell writes its child's PID to a file and waits for the child.
        let mut command = shell("sleep 600 & echo $! > child; wait");
        command.current_dir(dir.path());
        let mut process = Process::start(&mut command, dir.path()).unwrap();
        let child = dir.path().join("child");
        let child: i32 = loop {
            let text = fs::read_to_string(&child).unwrap_or_default();
            if let Ok(id) = text.trim().parse() {
                break id;
            }
            let waited = process.wait(Duration::from_millis(5), &interrupt);
            assert!(waited.unwrap().is_none(), "the shell waits for its child");
        };
        let child = pidfd_open(Pid::from_raw(child).unwrap(), PidfdFlags::empty()).unwrap();
        drop(process);
        // The child would sleep for ten minutes if it had not been signalled.
        let mut watched = [PollFd::new(&child, PollFlags::IN)];
        assert!(poll_for(&mut watched, STOP_TIMEOUT).unwrap());
    }

    #[test]
    fn a_program_is_stopped_at_its_time_limit() {
        let dir = TempDir::new(&std::env::temp_dir()).unwrap();
        let interrupt = Interrupt::listen().unwrap();
        let limit = Duration::from_millis(20);
        let ended = run(&mut shell("exec sleep 600"), dir.path(), limit, &interrupt);
        assert!(matches!(ended, Err(Error::Timeout { .. })));
    }
}
