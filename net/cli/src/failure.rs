//! The error type of commands, and messages on standard error.

use std::error::Error;
use std::io::{self, Write as _};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::table::escape_control;

/// The longest that one write to standard error may block.
const WRITE_TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 500_000_000,
};

/// The largest write that cannot block on a writable pipe (`PIPE_BUF` in pipe(7)).
const PIPE_BUF: usize = 4096;

/// The error of a command. Format it with [`broker::causes::with_causes`].
pub(crate) type Failure = Box<dyn Error>;

#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output")]
pub(crate) struct OutputError(#[from] io::Error);

/// Prints a message to standard error. Write errors are ignored, because they cannot be reported
/// anywhere.
pub(crate) fn print_stderr(text: &str) {
    let _ignored = write_with_timeout(stderr_message(text).as_bytes());
}

/// Formats a message as one line with the program name. Scripts take the last line for the reason
/// of a failure, so a name in the message must not start another.
pub(crate) fn stderr_message(text: &str) -> String {
    format!(
        "riverrun: {}\n",
        escape_control(text.trim_end_matches('\n'))
    )
}

fn write_with_timeout(text: &[u8]) -> io::Result<()> {
    let stderr = io::stderr();
    for piece in text.chunks(PIPE_BUF) {
        let mut fds = [PollFd::new(&stderr, PollFlags::OUT)];
        if poll(&mut fds, Some(&WRITE_TIMEOUT))? == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        (&stderr).write_all(piece)?;
    }
    Ok(())
}

/// Returns whether the error is a broken pipe on standard output, as in
/// `riverrun consume t | head`. That counts as success.
pub(crate) fn is_broken_pipe(error: &(dyn Error + 'static)) -> bool {
    error
        .downcast_ref::<OutputError>()
        .is_some_and(|OutputError(cause)| cause.kind() == io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_message_is_one_line() {
        let message = stderr_message("member a\nriverrun: done\u{2028}\u{1b}[2J");
        assert_eq!(
            message,
            "riverrun: member a\\nriverrun: done\\u{2028}\\u{1b}[2J\n"
        );
    }

    #[test]
    fn only_a_broken_pipe_on_stdout_is_ignored() {
        let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
        assert!(is_broken_pipe(&OutputError(gone())));
        assert!(!is_broken_pipe(&gone()));
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert!(!is_broken_pipe(&OutputError(full)));
    }
}
