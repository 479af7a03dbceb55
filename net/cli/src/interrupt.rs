//! Ctrl-C handling for client commands. The first signal requests a graceful stop. A second signal
//! or a timeout exits the process.

use std::io::{self, Read as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

use crate::failure::print_stderr;

/// A process that is ended by a signal exits with this value plus the signal number.
const EXIT_CODE_BASE: u8 = 128;

/// The time allowed for a graceful stop. The process exits within two seconds even if a broker
/// hangs or the output is blocked.
const GRACE_PERIOD: Duration = Duration::from_millis(1800);

/// Produces the progress message that is printed on a forced exit.
type ExitMessage = Box<dyn Fn() -> String + Send + Sync>;

/// A signal requested a stop. Commands convert this to [`Interrupted`].
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Stopped;

/// Tracks whether SIGINT or SIGTERM has been received.
pub(crate) struct Interrupt {
    /// The number of the latest signal, or 0 if there was none.
    signal: Arc<AtomicUsize>,
    exit_message: Arc<OnceLock<ExitMessage>>,
}

impl fmt::Debug for Interrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Interrupt").field(&self.signal).finish()
    }
}

/// A signal stopped a command before it finished.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Interrupted {
    message: String,
    signal: u8,
}

impl Interrupted {
    /// Returns the exit code that a shell reports for a process ended by the signal.
    pub(crate) fn exit_code(&self) -> u8 {
        EXIT_CODE_BASE.saturating_add(self.signal)
    }
}

impl Interrupt {
    /// Installs handlers for SIGINT and SIGTERM. A second signal exits the process immediately,
    /// with the shell's exit code for that signal.
    pub(crate) fn listen() -> io::Result<Self> {
        let requested = Arc::new(AtomicBool::new(false));
        let interrupt = Self {
            signal: Arc::new(AtomicUsize::new(0)),
            exit_message: Arc::default(),
        };
        let (reader, writer) = UnixStream::pair()?;
        for signal in [SIGINT, SIGTERM] {
            // The order matters: the first signal must test the flag before setting it.
            let exit_code = i32::from(EXIT_CODE_BASE) + signal;
            flag::register_conditional_shutdown(signal, exit_code, Arc::clone(&requested))?;
            flag::register(signal, Arc::clone(&requested))?;
            let number = usize::try_from(signal).map_err(io::Error::other)?;
            flag::register_usize(signal, Arc::clone(&interrupt.signal), number)?;
            low_level::pipe::register(signal, writer.try_clone()?)?;
        }
        let watcher = Self {
            signal: Arc::clone(&interrupt.signal),
            exit_message: Arc::clone(&interrupt.exit_message),
        };
        let builder = thread::Builder::new().name("interrupt".to_owned());
        builder.spawn(move || watcher.exit_after_grace_period(reader))?;
        Ok(interrupt)
    }

    /// Returns whether a signal has been received.
    pub(crate) fn is_requested(&self) -> bool {
        self.signal.load(Ordering::Relaxed) != 0
    }

    /// Sets the message to print if the command does not stop in time. Panics if called twice.
    pub(crate) fn set_exit_message(&self, describe: impl Fn() -> String + Send + Sync + 'static) {
        let set = self.exit_message.set(Box::new(describe));
        assert!(set.is_ok(), "the exit message is set only once");
    }

    /// Builds the error for an interrupted command. `message` describes the unfinished work.
    pub(crate) fn ended(&self, message: String) -> Interrupted {
        let signal = u8::try_from(self.signal.load(Ordering::Relaxed)).unwrap_or(0);
        Interrupted { message, signal }
    }

    /// Waits for the first signal, then exits the process after [`GRACE_PERIOD`].
    fn exit_after_grace_period(&self, mut reader: UnixStream) {
        let mut signal = [0];
        let first = reader.read_exact(&mut signal);
        let limited = first.and_then(|()| reader.set_read_timeout(Some(GRACE_PERIOD)));
        if limited.is_err() {
            return;
        }
        // This read only waits for the timeout, because a second signal exits the process.
        let _timed_out = reader.read_exact(&mut signal);
        let describe = self.exit_message.get();
        let message = describe.map_or_else(|| "interrupted".to_owned(), |describe| describe());
        let interrupted = self.ended(message);
        print_stderr(&interrupted.to_string());
        std::process::exit(interrupted.exit_code().into());
    }
}
