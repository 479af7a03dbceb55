//! What is said when a command fails.

use std::error::Error;
use std::io::{self, Write as _};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::table::plain;

/// How long who reads standard error may let a command wait.
const UNREAD_TIME_MAX: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 500_000_000,
};

/// What a pipe takes without waiting if it takes anything.
///
/// *Source*: pipe(7), `PIPE_BUF`.
const PIECE_SIZE: usize = 4096;

/// Why a command failed; [`broker::causes::with_causes`] makes it readable.
pub(crate) type Failure = Box<dyn Error>;

/// Standard output does not take what is written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output")]
pub(crate) struct OutputFailed(#[from] io::Error);

/// Says something on standard error. If nobody reads that either, there is nobody to tell.
pub(crate) fn complain(text: &str) {
    let _unread = write_in_time(complaint(text).as_bytes());
}

/// Writes down what is said on standard error, with its newline.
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

/// Returns whether the command ended because nobody reads its output any more, as in
/// `riverrun consume t | head`: the reader has what it wanted.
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
