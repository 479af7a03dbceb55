//! Buffered standard output, and command results as text or JSON.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::time::Duration;

use broker::causes::with_causes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use serde_json::Value;

use crate::args::OutputFormat;
use crate::failure::{Failure, OutputError, print_stderr};
use crate::table::{controls_terminal, escape_control};

/// Large enough that a stream of short records costs few system calls.
const BUFFER_SIZE: usize = 256 * 1024;

/// Block-buffered standard output. The caller must flush it.
#[derive(Debug)]
pub(crate) struct Stdout(BufWriter<File>);

impl Stdout {
    /// Duplicates the descriptor to bypass the standard library's line buffering.
    pub(crate) fn open() -> Result<Self, OutputError> {
        let descriptor = io::stdout().as_fd().try_clone_to_owned()?;
        Ok(Self(BufWriter::with_capacity(
            BUFFER_SIZE,
            descriptor.into(),
        )))
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), OutputError> {
        Ok(self.0.write_all(bytes)?)
    }

    /// Writes [`harmless`] text and a newline.
    pub(crate) fn line(&mut self, text: impl fmt::Display) -> Result<(), OutputError> {
        Ok(writeln!(self.0, "{}", harmless(&text.to_string()))?)
    }

    pub(crate) fn json(&mut self, value: &impl serde::Serialize) -> Result<(), OutputError> {
        let mut serializer = serde_json::Serializer::with_formatter(&mut self.0, HarmlessJson);
        Ok(value.serialize(&mut serializer).map_err(io::Error::from)?)
    }

    /// Fails with a broken pipe if the reader is gone. Otherwise this would be noticed only at the
    /// next write.
    pub(crate) fn check_reader(&self) -> Result<(), OutputError> {
        Ok(check_reader(self.0.get_ref().as_fd())?)
    }

    /// Waits up to `wait`, and returns whether a write would begin or fail at once.
    pub(crate) fn is_writable(&self, wait: Duration) -> bool {
        let mut fds = [PollFd::new(self.0.get_ref(), PollFlags::OUT)];
        let wait = Timespec::try_from(wait).unwrap_or_default();
        !matches!(poll(&mut fds, Some(&wait)), Ok(0) | Err(Errno::INTR))
    }

    pub(crate) fn flush(&mut self) -> Result<(), OutputError> {
        Ok(self.0.flush()?)
    }
}

/// Also escapes the characters that JSON allows in a string, but that control a terminal.
struct HarmlessJson;

impl serde_json::ser::Formatter for HarmlessJson {
    fn write_string_fragment<W>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()>
    where
        W: ?Sized + io::Write,
    {
        if fragment.is_ascii() && !fragment.contains('\x7f') {
            return writer.write_all(fragment.as_bytes());
        }
        writer.write_all(harmless(fragment).as_bytes())
    }
}

/// Checks without blocking whether the other end of a pipe or terminal is closed. Always succeeds
/// for a file.
fn check_reader(descriptor: BorrowedFd<'_>) -> io::Result<()> {
    // `POLLERR` and `POLLHUP` are reported even if no events are requested.
    let mut fds = [PollFd::from_borrowed_fd(descriptor, PollFlags::empty())];
    poll(&mut fds, Some(&Timespec::default()))?;
    let gone = PollFlags::ERR | PollFlags::HUP;
    match fds {
        [it] if it.revents().intersects(gone) => Err(io::ErrorKind::BrokenPipe.into()),
        _ => Ok(()),
    }
}

/// The result of a command in both output formats.
#[derive(Debug)]
pub(crate) struct Report {
    /// Complete lines, including the final newline.
    pub(crate) text: String,
    pub(crate) json: Value,
}

impl Report {
    /// Reports the rows of a table, or says `if_empty` if there are none.
    pub(crate) fn list(table: &impl fmt::Display, rows: Vec<Value>, if_empty: &str) -> Self {
        let text = match rows[..] {
            [] => format!("{if_empty}\n"),
            _ => table.to_string(),
        };
        let json = rows.into();
        Self { text, json }
    }

    pub(crate) fn print(&self, format: OutputFormat) -> Result<(), OutputError> {
        match format {
            OutputFormat::Text => print(&self.text),
            OutputFormat::Json => print(format!("{}\n", self.json)),
        }
    }
}

/// Runs an action for each name and prints its report, so JSON output has a line per name. A
/// failure does not stop the remaining names, and all failures are reported at the end.
pub(crate) fn for_each(
    names: &[String],
    format: OutputFormat,
    mut action: impl FnMut(&str) -> Result<Report, Failure>,
) -> Result<(), Failure> {
    let (mut seen, mut failures, mut printed) = (BTreeSet::new(), Vec::new(), Ok(()));
    for name in names.iter().filter(|name| seen.insert(*name)) {
        match action(name) {
            // A closed pipe must not leave the work half done with exit code 0.
            Ok(report) => printed = printed.and_then(|()| report.print(format)),
            Err(failure) => failures.push(with_causes(failure.as_ref())),
        }
    }
    let Some(last) = failures.pop() else {
        return Ok(printed?);
    };
    for failure in &failures {
        print_stderr(failure);
    }
    Err(last.into())
}

/// Writes [`harmless`] text to standard output, and flushes it.
pub(crate) fn print(text: impl AsRef<str>) -> Result<(), OutputError> {
    let mut stdout = Stdout::open()?;
    stdout.write(harmless(text.as_ref()).as_bytes())?;
    stdout.flush()
}

/// Escapes what could control a terminal, in a syntax that leaves the meaning of JSON unchanged.
/// Line feeds and tabs are kept, so a name in a line of text still needs [`line()`].
fn harmless(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for it in text.chars() {
        if controls_terminal(it) && !matches!(it, '\n' | '\t') {
            write!(escaped, "\\u{:04x}", u32::from(it)).ok();
        } else {
            escaped.push(it);
        }
    }
    escaped
}

/// Makes one complete line of a text with names or values that others have chosen.
pub(crate) fn line(text: &str) -> String {
    format!("{}\n", escape_control(text))
}

/// Formats a count with its noun, such as `1 topic` or `2 topics`.
pub(crate) fn counted(count: impl fmt::Display, noun: &str) -> String {
    match (count.to_string(), noun.strip_suffix('y')) {
        (count, _) if count == "1" => format!("1 {noun}"),
        (count, Some(stem)) => format!("{count} {stem}ies"),
        (count, None) if noun.ends_with("ch") => format!("{count} {noun}es"),
        (count, None) => format!("{count} {noun}s"),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn output_cannot_control_the_terminal_and_json_keeps_its_meaning() {
        let name = "ä\u{1b}[2J\r\u{9b}\u{202e}\n";
        assert_eq!(harmless(name), "ä\\u001b[2J\\u000d\\u009b\\u202e\n");
        let json = harmless(&Value::from(name).to_string());
        assert!(!json.contains(controls_terminal));
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), name);
    }

    #[test]
    fn a_closed_pipe_is_detected_without_writing() {
        let (reader, writer) = io::pipe().unwrap();
        assert!(check_reader(writer.as_fd()).is_ok());
        drop(reader);
        let gone = check_reader(writer.as_fd()).unwrap_err();
        assert_eq!(gone.kind(), io::ErrorKind::BrokenPipe);
        let file = File::open("/proc/self/stat").unwrap();
        assert!(check_reader(file.as_fd()).is_ok());
    }
}
