//! Signal handling.

use std::io;

use crate::contract::Signal;

/// Waits for the next signal. Signals are only delivered to shard 0, and each only once.
pub async fn next_signal() -> Signal {
    ambient!(next_signal().await)
}

/// Blocks signals on this thread and on threads that it starts later. This covers the signals that
/// [`next_signal`] returns, and those raised by writing to a terminal or beyond the file size
/// limit.
///
/// [`crate::launch`] also does this. Threads that start earlier need this call, because a signal
/// that is delivered to one of them would terminate the process.
///
/// Never fails on Linux.
pub fn hold_signals() -> io::Result<()> {
    #[cfg(feature = "uring")]
    return crate::uring::hold_signals();
    #[cfg(not(feature = "uring"))]
    Ok(())
}
