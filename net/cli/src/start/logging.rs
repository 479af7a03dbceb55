//! Logging to standard error, as text or JSON.
//!
//! A dedicated thread does the writing, so a slow reader cannot stall a shard. Lines that cannot be
//! written or do not fit in the queue are dropped and counted. The count is logged after the next
//! successful write. Audit lines have their own room in the queue, and those for changes always
//! fit: the node watches their size, and makes further changes wait.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use broker::node::{AUDIT_CHANGE_FIELD, LogLevels, Loggers};
use config::{LogFormat, NodeConfig};
use rustix::event::{PollFd, PollFlags, poll};
use tracing::Metadata;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};
use tracing_subscriber::prelude::*;
use tracing_subscriber::reload;
use types::ByteCount;

use crate::table::escape_control;

/// A guard that flushes the log when dropped.
pub(super) struct Logging {
    pub(super) writer: LogWriter,
    pub(super) loggers: Arc<Loggers>,
}

impl Logging {
    /// Installs the subscriber and the panic hook. Must be called only once per process. Fails if
    /// the writer thread cannot be spawned.
    pub(super) fn start(config: &NodeConfig) -> io::Result<Self> {
        let log = LogWriter::open()?;
        let (root, modules) = (config.log_level, Vec::new());
        let (levels, handle) = reload::Layer::new(filter(&LogLevels { root, modules }));
        let registry = tracing_subscriber::registry().with(levels);
        let format = tracing_subscriber::fmt::layer()
            .with_ansi(is_coloured())
            .log_internal_errors(false)
            .with_writer(log.clone());
        match config.log_format {
            LogFormat::Human => {
                let format = format.with_target(false).fmt_fields(EscapedFields);
                registry.with(format).init();
            }
            LogFormat::Json => registry.with(format.json()).init(),
        }
        log_panics(log.clone());
        let apply = move |levels| {
            if let Err(error) = handle.reload(filter(&levels)) {
                tracing::error!(%error, "cannot change the log level");
            }
        };
        Ok(Self {
            writer: log,
            loggers: Arc::new(Loggers::new(root, apply)),
        })
    }
}

/// No level hides the audit log.
fn filter(levels: &LogLevels) -> Targets {
    let level = |name: &str| name.parse().unwrap_or(LevelFilter::INFO);
    let modules = levels
        .modules
        .iter()
        .map(|&(path, name)| (path, level(name)));
    Targets::new()
        .with_default(level(levels.root))
        .with_targets(modules)
        .with_target("audit", LevelFilter::INFO)
}

impl Drop for Logging {
    fn drop(&mut self) {
        self.writer.flush();
    }
}

/// Keeps a message and its fields on one line, because they may quote clients and other services.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'a>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        if !thread::panicking() {
            return writer.write_str(&escape_control(&text));
        }
        // A backtrace keeps its lines.
        let lines: Vec<_> = text.lines().map(escape_control).collect();
        writer.write_str(&lines.join("\n"))
    }
}

/// Sends panics to the log, because the default hook could block on standard error.
fn log_panics(log: LogWriter) {
    std::panic::set_hook(Box::new(move |panic| {
        let trace = Backtrace::capture();
        if trace.status() == BacktraceStatus::Captured {
            tracing::error!("{panic}\n{trace}");
        } else {
            tracing::error!("{panic}");
        }
        log.flush();
    }));
}

/// Colour is used on a terminal, unless `NO_COLOR` is set (no-color.org).
fn is_coloured() -> bool {
    let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    io::stderr().is_terminal() && !is_disabled
}

/// The maximum total size of queued ordinary lines.
const QUEUE_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// The maximum total size of queued audit lines for logins and refusals.
const AUDIT_QUEUE_SIZE_MAX: ByteCount = ByteCount::mib(8);

/// The time between two attempts to write the line for a change to a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The further time that a process which is exiting waits for the lines for changes.
const CHANGES_FLUSH_TIME_MAX: Duration = Duration::from_secs(10);

/// The timeout of [`LogWriter::flush`].
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// Non-blocking standard error. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct LogWriter(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    lost: Arc<AtomicU64>,
    /// The size of the queued lines of [`Class::Change`], including one that is being written.
    backlog: Arc<AtomicU64>,
}

/// The kinds of lines, which differ in when they are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Ordinary,
    Audit,
    Change,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<(Class, Vec<u8>)>,
    ordinary_size: ByteCount,
    audit_size: ByteCount,
    /// Whether the writer thread is waiting for a line.
    is_idle: bool,
}

impl State {
    /// Returns the size of the queued lines of a class and its limit, if it has one.
    fn account(&mut self, class: Class) -> Option<(&mut ByteCount, ByteCount)> {
        match class {
            Class::Ordinary => Some((&mut self.ordinary_size, QUEUE_SIZE_MAX)),
            Class::Audit => Some((&mut self.audit_size, AUDIT_QUEUE_SIZE_MAX)),
            Class::Change => None,
        }
    }
}

impl LogWriter {
    /// Spawns the writer thread.
    pub(super) fn open() -> io::Result<Self> {
        // Bypass the standard library's lock, which a blocked write would hold indefinitely.
        let output = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        Self::writing_to(output)
    }

    fn writing_to(output: File) -> io::Result<Self> {
        let log = Self(Arc::new(Shared {
            state: Mutex::default(),
            changed: Condvar::new(),
            lost: Arc::default(),
            backlog: Arc::default(),
        }));
        let writing = log.clone();
        let builder = thread::Builder::new().name("console".to_owned());
        builder.spawn(move || {
            // The shards handle signals. One delivered to this thread would stop or end the
            // process.
            if let Err(error) = runtime::block_signals() {
                tracing::warn!(%error, "the thread that writes the log may be interrupted");
            }
            writing.write_all_lines(output);
        })?;
        Ok(log)
    }

    /// Returns the shared counter of dropped lines.
    pub(super) fn lost(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.lost)
    }

    /// Returns the shared size of the lines for changes that have not been written yet.
    pub(super) fn audit_backlog(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.backlog)
    }

    /// Queues a line, which must end in a newline. Drops it if the queue is full.
    pub(super) fn push(&self, line: Vec<u8>) {
        self.push_as(Class::Ordinary, line);
    }

    fn push_as(&self, class: Class, line: Vec<u8>) {
        let (mut state, size) = (self.state(), ByteCount::of(&line).0);
        match state.account(class) {
            Some((queued, limit)) if queued.0 + size > limit.0 => return self.count_lost(),
            Some((queued, _)) => queued.0 += size,
            None => _ = self.0.backlog.fetch_add(size, Ordering::Relaxed),
        }
        state.queue.push_back((class, line));
        drop(state);
        self.0.changed.notify_all();
    }

    /// Waits until the queue is empty, with a timeout so that the process can always exit.
    pub(super) fn flush(&self) {
        let is_busy = |state: &mut State| !state.is_idle || !state.queue.is_empty();
        let changed = &self.0.changed;
        let has_changes = |_: &mut State| self.0.backlog.load(Ordering::Relaxed) > 0;
        drop(changed.wait_timeout_while(self.state(), CHANGES_FLUSH_TIME_MAX, has_changes));
        // Lines that are still queued after the timeout are lost on exit.
        let _waited = changed.wait_timeout_while(self.state(), FLUSH_TIME_MAX, is_busy);
    }

    fn write_all_lines(&self, mut output: File) {
        let mut reported = 0;
        let mut is_torn = false;
        loop {
            let (class, line) = self.next_line();
            let mut written = write_line(&mut output, &line, &mut is_torn);
            if class == Class::Change {
                while (written.as_ref()).is_err_and(|it| it.kind() == io::ErrorKind::StorageFull) {
                    thread::park_timeout(RETRY_INTERVAL);
                    written = write_line(&mut output, &line, &mut is_torn);
                }
                (self.0.backlog).fetch_sub(ByteCount::of(&line).0, Ordering::Relaxed);
            }
            if written.is_err() {
                self.count_lost();
                continue;
            }
            let lost = self.0.lost.load(Ordering::Relaxed);
            if lost > reported {
                reported = lost;
                tracing::error!(
                    lost,
                    "log lines were lost: standard error was blocked, or its disk was full"
                );
            }
        }
    }

    fn next_line(&self) -> (Class, Vec<u8>) {
        let mut state = self.state();
        loop {
            if let Some((class, line)) = state.queue.pop_front() {
                if let Some((queued, _)) = state.account(class) {
                    queued.0 -= ByteCount::of(&line).0;
                }
                state.is_idle = false;
                return (class, line);
            }
            state.is_idle = true;
            self.0.changed.notify_all();
            let waited = self.0.changed.wait(state);
            state = waited.unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn count_lost(&self) {
        self.0.lost.fetch_add(1, Ordering::Relaxed);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let state = self.0.state.lock();
        state.unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter(self, Class::Ordinary)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> LineWriter<'a> {
        let class = match (event.target(), event.fields().field(AUDIT_CHANGE_FIELD)) {
            ("audit", Some(_)) => Class::Change,
            ("audit", None) => Class::Audit,
            _ => Class::Ordinary,
        };
        LineWriter(self, class)
    }
}

/// Queues the line of one event.
pub(super) struct LineWriter<'a>(&'a LogWriter, Class);

/// Each `write` must be one complete line, which is how `tracing` calls it.
impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.push_as(self.1, line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a line, preceded by a newline if the previous line was only partly written.
fn write_line(output: &mut File, line: &[u8], is_torn: &mut bool) -> io::Result<()> {
    if *is_torn {
        output.write_all(b"\n")?;
        *is_torn = false;
    }
    let mut left = line;
    while !left.is_empty() {
        match output.write(left) {
            Ok(length) => left = left.get(length..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Another process that shares the descriptor may have made it non-blocking.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                poll(&mut [PollFd::new(output, PollFlags::OUT)], None)?;
            }
            Err(error) => {
                *is_torn = left.len() < line.len();
                return Err(error);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, PipeReader};
    use std::os::fd::OwnedFd;

    use super::*;

    fn piped() -> (LogWriter, PipeReader) {
        let (reader, writer) = io::pipe().unwrap();
        let log = LogWriter::writing_to(OwnedFd::from(writer).into());
        (log.unwrap(), reader)
    }

    fn lost(log: &LogWriter) -> u64 {
        log.lost().load(Ordering::Relaxed)
    }

    #[test]
    fn a_field_cannot_add_a_line_or_control_the_terminal() {
        let (reader, writer) = io::pipe().unwrap();
        let builder = tracing_subscriber::fmt().with_writer(Mutex::new(writer));
        let subscriber = builder.with_ansi(false).fmt_fields(EscapedFields).finish();
        let name = "a\nINFO b\u{202e}";
        tracing::subscriber::with_default(subscriber, || tracing::warn!(%name, "left {name}"));
        let text = io::read_to_string(reader).unwrap();
        let want = " left a\\nINFO b\\u{202e} name=a\\nINFO b\\u{202e}\n";
        assert!(text.ends_with(want), "{text}");
    }

    #[test]
    fn lines_written_to_a_closed_pipe_are_counted_as_lost() {
        let (log, reader) = piped();
        drop(reader);
        for _ in 0..3 {
            log.push(b"line\n".to_vec());
        }
        log.flush();
        assert_eq!(lost(&log), 3);
    }

    #[test]
    fn a_stalled_reader_does_not_block_logging() {
        let (log, reader) = piped();
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let count = 2 * QUEUE_SIZE_MAX.0 / 1024;
        for _ in 0..count {
            log.push(line.clone());
        }
        assert!(lost(&log) > 0);
        // Every line that fitted in the queue arrives intact.
        let kept = count - lost(&log);
        let mut lines = BufReader::new(reader).lines();
        for _ in 0..kept {
            assert_eq!(lines.next().unwrap().unwrap().len(), 1023);
        }
        log.push(b"later\n".to_vec());
        assert_eq!(lines.next().unwrap().unwrap(), "later");
    }
}
