//! Reads what commands print to standard error.

use std::io::{BufRead as _, BufReader, Read};

/// Returns whether a command printed this line only because a response was late. On a busy machine,
/// any command can do that.
fn is_delay_notice(line: &str) -> bool {
    let line = line.trim_end();
    line.ends_with(": a starting node responds once a majority of the voters is running")
        || line == "riverrun: the broker is not responding; still trying"
}

/// Returns the text without its delay notices.
pub(crate) fn messages(stderr: &[u8]) -> String {
    let text = str::from_utf8(stderr).expect("messages are UTF-8");
    let lines = text.split_inclusive('\n');
    lines.filter(|it| !is_delay_notice(it)).collect()
}

/// Returns the lines of a running command as they arrive, without its delay notices.
pub(crate) fn message_lines(stderr: impl Read) -> impl Iterator<Item = String> {
    let lines = BufReader::new(stderr).lines().map(Result::unwrap);
    lines.filter(|it| !is_delay_notice(it))
}

/// Counts the lines of a node's log, without the warning that it gives wherever io_uring is refused.
pub(crate) fn count_lines(log: &str) -> usize {
    let is_fallback = |line: &&str| line.contains("WARN using epoll and disk threads");
    log.lines().filter(|it| !is_fallback(it)).count()
}
