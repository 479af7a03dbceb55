//! The terminal that `top` draws on: its size, and single key presses.

use std::io::{self, IsTerminal as _};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};

/// The bytes that end the command: q, Q, Ctrl-C and Ctrl-D.
const QUIT: &[u8] = b"qQ\x03\x04";

/// Returns the columns and rows of standard output, or `None` if it is not a terminal.
pub(super) fn size() -> Option<(usize, usize)> {
    let size = termios::tcgetwinsize(io::stdout()).ok()?;
    // A serial line reports no size.
    let or = |count, default| {
        if count == 0 {
            default
        } else {
            usize::from(count)
        }
    };
    Some((or(size.ws_col, 80), or(size.ws_row, 24)))
}

/// Reads keys without waiting for Enter, and restores the terminal when dropped.
pub(super) struct Keyboard(Termios);

impl Keyboard {
    /// Returns `None` if standard input is not a terminal that this process may configure.
    pub(super) fn open() -> Option<Self> {
        let stdin = io::stdin();
        // A background job would be stopped for changing the terminal.
        if !stdin.is_terminal() || termios::tcgetpgrp(&stdin).ok()? != rustix::process::getpgrp() {
            return None;
        }
        let saved = termios::tcgetattr(&stdin).ok()?;
        let mut modes = saved.clone();
        // Ctrl-C arrives as a key, because a repeated signal exits without restoring the terminal.
        modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        termios::tcsetattr(&stdin, OptionalActions::Now, &modes).ok()?;
        Some(Self(saved))
    }

    /// Returns whether the user has pressed a key that quits.
    #[expect(
        clippy::unused_self,
        reason = "keys arrive singly only while it exists"
    )]
    pub(super) fn wants_to_quit(&self) -> bool {
        let stdin = io::stdin();
        let timeout = Timespec::default();
        if poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&timeout)) != Ok(1) {
            return false;
        }
        let mut keys = [0; 64];
        match rustix::io::read(&stdin, &mut keys) {
            Ok(0) | Err(_) => true,
            Ok(count) => keys.iter().take(count).any(|key| QUIT.contains(key)),
        }
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _gone = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
