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

use crate::failure::complain;

/// A process that is ended by a signal exits with this value plus the signal number.
const EXIT_CODE_BASE: u8 = 128;

/// The time allowed for a graceful stop. The process exits within two seconds even if a broker
/// hangs or the output is blocked.
const ENDING_TIME_MAX: Duration = Duration::from_millis(1800);

/// Produces the progress message that is printed on a forced exit.
type LastWords = Box<dyn Fn() -> String + Send + Sync>;

/// A signal requested a stop. Commands convert this to [`Interrupted`].
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Stopped;

/// Tracks whether SIGINT or SIGTERM has been received.
pub(crate) struct Interrupt {
    /// The number of the latest signal, or 0 if there was none.
    signal: Arc<AtomicUsize>,
    last_words: Arc<OnceLock<LastWords>>,
}

impl fmt::Debug for Interrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Interrupt").field(&self.signal).finish()
    }
}

/// A signal stopped a command before it finished.
#[derive(Debug, thiserror::Error)]
#[error("{told}")]
pub(crate) struct Interrupted {
    told: String,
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
        let asked = Arc::new(AtomicBool::new(false));
        let interrupt = Self {
            signal: Arc::new(AtomicUsize::new(0)),
            last_words: Arc::default(),
        };
        let (heard, told) = UnixStream::pair()?;
        for signal in [SIGINT, SIGTERM] {
            // The order matters: the first signal must test the flag before setting it.
            let exit_code = i32::from(EXIT_CODE_BASE) + signal;
            flag::register_conditional_shutdown(signal, exit_code, Arc::clone(&asked))?;
            flag::register(signal, Arc::clone(&asked))?;
            let number = usize::try_from(signal).map_err(io::Error::other)?;
            flag::register_usize(signal, Arc::clone(&interrupt.signal), number)?;
            low_level::pipe::register(signal, told.try_clone()?)?;
        }
        let late = Self {
            signal: Arc::clone(&interrupt.signal),
            last_words: Arc::clone(&interrupt.last_words),
        };
        let builder = thread::Builder::new().name("interrupt".to_owned());
        builder.spawn(move || late.end_in_time(heard))?;
        Ok(interrupt)
    }

    /// Returns whether a signal has been received.
    pub(crate) fn is_asked(&self) -> bool {
        self.signal.load(Ordering::Relaxed) != 0
    }

    /// Sets the message to print if the command does not stop in time. Panics if called twice.
    pub(crate) fn set_last_words(&self, words: impl Fn() -> String + Send + Sync + 'static) {
        let set = self.last_words.set(Box::new(words));
        assert!(set.is_ok(), "a command has its last words once");
    }

    /// Builds the error for an interrupted command. `message` describes the unfinished work.
    pub(crate) fn ended(&self, told: String) -> Interrupted {
        let signal = u8::try_from(self.signal.load(Ordering::Relaxed)).unwrap_or(0);
        Interrupted { told, signal }
    }

    /// Waits for the first signal, then exits the process after [`GRACE_PERIOD`].
    fn end_in_time(&self, mut heard: UnixStream) {
        let mut signal = [0];
        let first = heard.read_exact(&mut signal);
        let limited = first.and_then(|()| heard.set_read_timeout(Some(ENDING_TIME_MAX)));
        if limited.is_err() {
            return;
        }
        // This read only waits for the timeout, because a second signal exits the process.
        let _passed = heard.read_exact(&mut signal);
        let words = self.last_words.get();
        let told = words.map_or_else(|| "interrupted".to_owned(), |words| words());
        let interrupted = self.ended(told);
        complain(&interrupted.to_string());
        std::process::exit(interrupted.exit_code().into());
    }
}
