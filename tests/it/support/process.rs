//! Runs the built binary, and watches its processes.

use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use super::wait::wait_for;

/// Returns a command that runs the built binary with `args`, which are split at whitespace.
pub(crate) fn riverrun(args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
    command.args(args.split_whitespace());
    command
}

/// Returns a command that runs the words of `wrapper`, followed by those of `command`.
pub(crate) fn under(wrapper: &[&str], command: Command) -> Command {
    let Some((program, args)) = wrapper.split_first() else {
        return command;
    };
    let mut outer = Command::new(program);
    outer.args(args).arg(command.get_program());
    outer.args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer
}

/// Runs a command with `input` on its standard input.
pub(crate) fn output_with_input(command: &mut Command, input: &[u8]) -> Output {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().expect("stdin is piped");
    // A command that fails may exit without reading all of its input.
    let _closed_early = stdin.write_all(input);
    drop(stdin);
    child.wait_with_output().unwrap()
}

/// Sends a signal such as `-TERM`. After `-STOP`, waits until the shards of a node have stopped.
pub(crate) fn signal(pid: u32, name: &str) {
    // A small container has no program `kill`, but every shell has the command.
    let script = format!("kill {name} {pid}");
    let sent = Command::new("sh").args(["-c", &script]).status().unwrap();
    assert!(sent.success(), "{script}");
    if name == "-STOP" {
        // The other threads run on until the one that gets the signal has been scheduled.
        wait_for("the shards to stop", || are_shards_stopped(pid));
    }
}

fn are_shards_stopped(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let stats = threads.filter_map(|it| std::fs::read_to_string(it.ok()?.path().join("stat")).ok());
    stats
        .filter(|it| it.contains("(shard-"))
        .all(|it| it.contains(") T "))
}

/// Waits for a process to exit. One that does not is killed when the test fails.
#[track_caller]
pub(crate) fn wait_for_exit(child: Child) -> ExitStatus {
    Process(child).await_exit()
}

/// A process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    #[track_caller]
    pub(crate) fn await_exit(&mut self) -> ExitStatus {
        wait_for("the process to exit", || self.0.try_wait().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _already_exited = self.0.kill();
        let _already_reaped = self.0.wait();
    }
}

/// The lines that a process has printed to a pipe. A thread reads them as they arrive.
pub(crate) struct Lines {
    name: String,
    seen: Arc<Mutex<Vec<String>>>,
    /// The index of the first line that no wait has passed.
    next: Cell<usize>,
    reader: JoinHandle<()>,
}

impl Lines {
    pub(crate) fn follow(name: &str, pipe: impl Read + Send + 'static) -> Self {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&seen);
        let prefix = name.to_owned();
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line).into_owned();
                // The test harness shows this output if the test fails.
                eprintln!("{prefix}: {line}");
                shared.lock().unwrap().push(line);
            }
        });
        Self {
            name: name.to_owned(),
            seen,
            next: Cell::new(0),
            reader,
        }
    }

    /// Waits for a line that satisfies the predicate, and returns it. Later waits do not see the
    /// lines up to it. Panics if the pipe closes first.
    #[track_caller]
    pub(crate) fn await_line(&self, what: &str, predicate: impl Fn(&str) -> bool) -> String {
        let what = format!("{} to print {what}", self.name);
        let found = wait_for(&what, || {
            let is_closed = self.reader.is_finished();
            let seen = self.seen.lock().unwrap();
            while let Some(line) = seen.get(self.next.get()) {
                self.next.set(self.next.get() + 1);
                if predicate(line) {
                    return Ok(Some(line.clone()));
                }
            }
            is_closed
                .then_some(None)
                .ok_or_else(|| seen.last().cloned())
        });
        found.unwrap_or_else(|| panic!("the pipe closed during the wait for {what}"))
    }

    #[track_caller]
    pub(crate) fn await_next(&self) -> String {
        self.await_line("a line", |_| true)
    }

    /// Waits until every process has closed the pipe, and returns the lines that no wait has
    /// passed.
    #[track_caller]
    pub(crate) fn await_end(&self) -> Vec<String> {
        wait_for("the pipe to close", || self.reader.is_finished());
        self.seen.lock().unwrap()[self.next.get()..].to_vec()
    }

    /// Returns all lines that have arrived so far.
    pub(crate) fn text(&self) -> String {
        self.seen.lock().unwrap().join("\n")
    }
}
