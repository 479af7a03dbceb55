//! Ctrl-C at a client command: the first asks it to end, the second ends it, and so does time.

use std::io::{self, Read as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, thread};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

use crate::failure::complain;

/// What is added to a signal's number for the exit code of a process that it ended.
const EXIT_CODE_BASE: u8 = 128;

/// How long a command may take to end by itself: whatever it waits for, a broker that hangs or a reader
/// that does not read, it is gone within two seconds.
const ENDING_TIME_MAX: Duration = Duration::from_millis(1800);

/// Says how far a command has come.
type LastWords = Box<dyn Fn() -> String + Send + Sync>;

/// The user wants no more.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Stopped;

/// Whether somebody asked the process to end.
pub(crate) struct Interrupt {
    /// The latest signal; 0 before the first.
    signal: Arc<AtomicUsize>,
    last_words: Arc<OnceLock<LastWords>>,
}

impl fmt::Debug for Interrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Interrupt").field(&self.signal).finish()
    }
}

/// A signal ended a command before it was done.
#[derive(Debug, thiserror::Error)]
#[error("{told}")]
pub(crate) struct Interrupted {
    told: String,
    signal: u8,
}

impl Interrupted {
    /// Returns the exit code that a shell gives to a process ended by the signal.
    pub(crate) fn exit_code(&self) -> u8 {
        EXIT_CODE_BASE.saturating_add(self.signal)
    }
}

impl Interrupt {
    /// Listens for SIGINT and SIGTERM from here on; a second one ends the process at once, with
    /// the exit code that a shell gives to a process ended by that signal.
    pub(crate) fn listen() -> io::Result<Self> {
        let asked = Arc::new(AtomicBool::new(false));
        let interrupt = Self {
            signal: Arc::new(AtomicUsize::new(0)),
            last_words: Arc::default(),
        };
        let (heard, told) = UnixStream::pair()?;
        for signal in [SIGINT, SIGTERM] {
            // In this order: the first signal finds the flag down, then raises it.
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

    /// Returns whether a signal came.
    pub(crate) fn is_asked(&self) -> bool {
        self.signal.load(Ordering::Relaxed) != 0
    }

    /// Sets what is said of a command that does not end by itself.
    ///
    /// *Panics*: if it was set before.
    pub(crate) fn set_last_words(&self, words: impl Fn() -> String + Send + Sync + 'static) {
        let set = self.last_words.set(Box::new(words));
        assert!(set.is_ok(), "a command has its last words once");
    }

    /// Says what was left undone when a signal came.
    pub(crate) fn ended(&self, told: String) -> Interrupted {
        let signal = u8::try_from(self.signal.load(Ordering::Relaxed)).unwrap_or(0);
        Interrupted { told, signal }
    }

    /// Waits for the first signal, and ends the process when the time after it is over.
    fn end_in_time(&self, mut heard: UnixStream) {
        let mut signal = [0];
        let first = heard.read_exact(&mut signal);
        let limited = first.and_then(|()| heard.set_read_timeout(Some(ENDING_TIME_MAX)));
        if limited.is_err() {
            return;
        }
        // Nothing comes: a second signal has ended the process.
        let _passed = heard.read_exact(&mut signal);
        let words = self.last_words.get();
        let told = words.map_or_else(|| "interrupted".to_owned(), |words| words());
        let interrupted = self.ended(told);
        complain(&interrupted.to_string());
        std::process::exit(interrupted.exit_code().into());
    }
}
