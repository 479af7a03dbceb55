//! Writes per-second latencies as an HdrHistogram log (format version 1.3, V2 encoding, as in
//! `HistogramLogWriter`).
//!
//! Values are in nanoseconds. Acknowledgement latencies have no tag, and consumer latencies have
//! the tag `end-to-end`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use types::Monotonic;

use crate::clock;
use crate::error::Error;
use crate::load::{INTERVAL, Second};

/// Converts each interval's maximum to milliseconds.
const MAX_DIVISOR: f64 = 1e6;

/// An open log file. It has no buffer, so it can be followed during the run.
#[derive(Debug)]
pub(crate) struct HistogramLog {
    path: PathBuf,
    file: File,
    has_header: bool,
}

impl HistogramLog {
    /// Creates the file.
    pub(crate) fn create(path: &Path) -> Result<Self, Error> {
        let file = File::create(path).map_err(Error::file("write", path))?;
        Ok(Self {
            path: path.to_owned(),
            file,
            has_header: false,
        })
    }

    /// Writes the header once. A reader adds each interval's timestamp to the time of `origin`.
    fn begin(&mut self, origin: Option<Monotonic>) -> Result<(), Error> {
        if std::mem::replace(&mut self.has_header, true) {
            return Ok(());
        }
        let elapsed = origin.map_or(Duration::ZERO, |it| clock::now().since(it));
        let now = Duration::from_millis(clock::wall().0.unsigned_abs());
        let start = now.saturating_sub(elapsed).as_secs_f64();
        self.write(&format!(
            "#[Logged by riverrun-bench {}]\n\
             #[Histogram log format version 1.3]\n\
             #[StartTime: {start:.3} (seconds since epoch)]\n\
             #[BaseTime: {start:.3} (seconds since epoch)]\n\
             \"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n",
            env!("CARGO_PKG_VERSION")
        ))
    }

    /// Appends the histograms of one second.
    pub(crate) fn add(&mut self, second: &Second) -> Result<(), Error> {
        self.begin(second.origin)?;
        let acked = second.acked.latencies.histogram();
        self.add_histogram(second.index, acked, None)?;
        let end_to_end = second.end_to_end.latencies.histogram();
        if !end_to_end.is_empty() {
            self.add_histogram(second.index, end_to_end, Tag::new("end-to-end"))?;
        }
        Ok(())
    }

    fn add_histogram(
        &mut self,
        second: u64,
        histogram: &Histogram<u64>,
        tag: Option<Tag<'_>>,
    ) -> Result<(), Error> {
        let failed = Error::file("write", &self.path);
        let mut text = Vec::new();
        let mut serializer = V2DeflateSerializer::new();
        let mut builder = IntervalLogWriterBuilder::new();
        builder.with_max_value_divisor(MAX_DIVISOR);
        let mut writer = builder
            .begin_log_with(&mut text, &mut serializer)
            .map_err(failed)?;
        writer
            .write_histogram(histogram, Duration::from_secs(second), INTERVAL, tag)
            .map_err(|error| failed(io::Error::other(error)))?;
        let text = String::from_utf8_lossy(&text);
        // The writer emits a new header each time, so keep only the last line, which is the
        // interval.
        let line = text.lines().last().unwrap_or_default();
        self.write(&format!("{line}\n"))
    }

    /// Puts a failure before the first line.
    pub(crate) fn finish(mut self, failure: Option<&str>) -> Result<(), Error> {
        self.begin(None)?;
        let failed = Error::file("write", &self.path);
        let Some(failure) = failure.filter(|_| self.path.is_file()) else {
            return Ok(());
        };
        let log = fs::read_to_string(&self.path).map_err(failed)?;
        perf::terminal::write_file(&self.path, &format!("#[{failure}]\n{log}")).map_err(failed)
    }

    fn write(&mut self, text: &str) -> Result<(), Error> {
        self.file
            .write_all(text.as_bytes())
            .map_err(Error::file("write", &self.path))
    }
}
