//! A line on the terminal that says how a run goes. Nothing appears where nobody watches.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};

use super::result::Row;
use crate::latency::Micros;

/// A progress line on standard error. It is only shown on a terminal.
#[derive(Debug)]
pub(crate) struct Live {
    is_watched: bool,
    seconds: u64,
}

impl Live {
    /// Shows the warm-up message for a run that then measures for `seconds`.
    pub(crate) fn new(warm_up: u64, seconds: u64) -> Self {
        let live = Self {
            is_watched: io::stderr().is_terminal(),
            seconds,
        };
        live.write(&format!("{warm_up} s of warm-up"));
        live
    }

    /// Replaces the line with the figures of one second.
    pub(crate) fn show(&self, row: &Row) {
        let second = row.second + 1;
        let mut line = match second.checked_sub(self.seconds) {
            None | Some(0) => format!("{second:>4} of {} s", self.seconds),
            Some(late) => format!("{late} s after the end"),
        };
        let (records, mib) = (row.records_per_second, row.mib_per_second);
        write!(line, "  {records:.0} records/s  {mib:.1} MiB/s").expect("text grows");
        for (name, latency) in [("answers", row.latency), ("end to end", row.end_to_end)] {
            if let Some(latency) = latency {
                let (p50, p99) = (Micros(latency.p50_us), Micros(latency.p99_us));
                write!(line, "  {name} p50 {p50} p99 {p99}").expect("text grows");
            }
        }
        self.write(&line);
    }

    fn write(&self, line: &str) {
        if self.is_watched {
            // A closed terminal must not abort the measurement.
            drop(write!(io::stderr(), "\r\x1b[K{line}"));
        }
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.write("");
    }
}
