//! The error type of commands, and messages on standard error.

use std::error::Error;
use std::io::{self, Write as _};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::table::plain;

/// The longest that one write to standard error may block.
const UNREAD_TIME_MAX: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 500_000_000,
};

/// The largest write that cannot block on a writable pipe (`PIPE_BUF` in pipe(7)).
const PIECE_SIZE: usize = 4096;

/// The error of a command. Format it with [`broker::causes::with_causes`].
pub(crate) type Failure = Box<dyn Error>;

#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output")]
pub(crate) struct OutputFailed(#[from] io::Error);

/// Prints a message to standard error. Write errors are ignored, because they cannot be reported
/// anywhere.
pub(crate) fn complain(text: &str) {
    let _unread = write_in_time(complaint(text).as_bytes());
}

/// Formats a message for standard error, with the program name and a trailing newline.
pub(crate) fn complaint(text: &str) -> String {
    let lines: Vec<_> = text.lines().map(plain).collect();
    format!("riverrun: {}\n", lines.join("\n"))
}

fn write_in_time(text: &[u8]) -> io::Result<()> {
    let stderr = io::stderr();
    for piece in text.chunks(PIECE_SIZE) {
        let mut looked_at = [PollFd::new(&stderr, PollFlags::OUT)];
        if poll(&mut looked_at, Some(&UNREAD_TIME_MAX))? == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        (&stderr).write_all(piece)?;
    }
    Ok(())
}

/// Returns whether the error is a broken pipe on standard output, as in
/// `riverrun consume t | head`. That counts as success.
pub(crate) fn is_output_unwanted(error: &(dyn Error + 'static)) -> bool {
    error
        .downcast_ref::<OutputFailed>()
        .is_some_and(|OutputFailed(cause)| cause.kind() == io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_the_end_of_our_own_output_is_quiet() {
        let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
        assert!(is_output_unwanted(&OutputFailed(gone())));
        assert!(!is_output_unwanted(&gone()));
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert!(!is_output_unwanted(&OutputFailed(full)));
    }
}
