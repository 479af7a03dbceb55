//! Ctrl-C and SIGTERM: whoever waits for a process hears of them at once.
//!
//! Processes that this program starts are in groups of their own, so a terminal's Ctrl-C does not reach
//! them. [`crate::process`] ends them.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

use crate::error::Error;

/// Records SIGINT and SIGTERM, and wakes any wait for a child process.
///
/// Children run in their own process groups, so Ctrl-C in a terminal does not reach them. They are
/// stopped when their [`Process`] is dropped.
pub(crate) struct Interrupt {
    /// The most recent signal, or 0 if there has been none.
    signal: Arc<AtomicUsize>,
    heard: UnixStream,
}

impl Interrupt {
    /// Installs the signal handlers.
    pub(crate) fn listen() -> io::Result<Self> {
        let signal = Arc::new(AtomicUsize::new(0));
        let (heard, told) = UnixStream::pair()?;
        for number in [SIGINT, SIGTERM] {
            let value = usize::try_from(number).map_err(io::Error::other)?;
            // Register the flag first, so that it is already set when a waiter wakes up.
            flag::register_usize(number, Arc::clone(&signal), value)?;
            low_level::pipe::register(number, told.try_clone()?)?;
        }
        Ok(Self { signal, heard })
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
        self.heard.as_fd()
    }
}
