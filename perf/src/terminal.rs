//! The only way to standard output and standard error. Results and messages quote files, commits
//! and brokers, so everything is escaped here. Clippy denies the printing macros in both programs.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::Path;

use crate::secrets;

/// Like `eprintln!`, through [`log_line`].
#[macro_export]
macro_rules! log {
    ($($argument:tt)*) => {
        $crate::terminal::log_line(&format!($($argument)*))
    };
}

/// Writes to standard output. A reader such as `head` may have seen enough, which is no error,
/// because result files must still be written.
pub fn print(text: &str) -> io::Result<()> {
    match io::stdout().write_all(escaped(text).as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Writes a report to a file, which may be a terminal or be shown on one later.
pub fn write_file(path: &Path, text: &str) -> io::Result<()> {
    std::fs::write(path, escaped(text))
}

/// Writes exactly one line to standard error.
pub fn log_line(text: &str) {
    log_lines(&one_line(&secrets::hide(text)));
}

/// Writes a message with several lines to standard error.
pub fn log_lines(text: &str) {
    // A closed terminal must not abort a measurement.
    drop(writeln!(io::stderr(), "{}", escaped(&secrets::hide(text))));
}

/// Escapes what could control a terminal, in a syntax that leaves the meaning of JSON unchanged.
/// Line feeds and tabs are kept.
pub fn escaped(text: &str) -> String {
    escaped_except(text, &['\n', '\t'])
}

/// Like [`escaped`], for a text that must not start a line of its own.
pub fn one_line(text: &str) -> String {
    escaped_except(text, &[])
}

fn escaped_except(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for it in text.chars() {
        if controls_terminal(it) && !kept.contains(&it) {
            write!(escaped, "\\u{:04x}", u32::from(it)).expect("writing to a String cannot fail");
        } else {
            escaped.push(it);
        }
    }
    escaped
}

/// Returns whether a character is a command to a terminal, ends a line or reorders the text.
fn controls_terminal(it: char) -> bool {
    it.is_control()
        || matches!(it, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_control_a_terminal_and_json_keeps_its_meaning() {
        let text = "ä\\\u{1b}[2J\r\u{9b}\u{202e}\n";
        assert_eq!(escaped(text), "ä\\\\u001b[2J\\u000d\\u009b\\u202e\n");
        assert_eq!(one_line("a\nb"), "a\\u000ab");
        let json = escaped(&serde_json::to_string(text).unwrap());
        assert!(!json.contains(controls_terminal));
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
