//! Writes per-second latencies as an HdrHistogram log (format version 1.3, V2 encoding, as in
//! `HistogramLogWriter`).
//!
//! Values are in nanoseconds. Acknowledgement latencies have no tag, and consumer latencies have
//! the tag `end-to-end`.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};

use crate::clock;
use crate::error::Error;
use crate::load::{INTERVAL, Second};

/// Converts each interval's maximum to milliseconds.
const MAX_DIVISOR: f64 = 1e6;

/// An open log file.
#[derive(Debug)]
pub(crate) struct HistogramLog {
    path: PathBuf,
    file: BufWriter<File>,
}

impl HistogramLog {
    /// Creates the file and writes its header.
    pub(crate) fn create(path: &Path) -> Result<Self, Error> {
        let file = File::create(path).map_err(Error::file("write", path))?;
        let mut log = Self {
            path: path.to_owned(),
            file: BufWriter::new(file),
        };
        let millis = clock::wall().0;
        let now = format!("{}.{:03}", millis / 1000, millis % 1000);
        log.write(&format!(
            "#[Logged by riverrun-bench {}]\n\
             #[Histogram log format version 1.3]\n\
             #[StartTime: {now} (seconds since epoch)]\n\
             #[BaseTime: {now} (seconds since epoch)]\n\
             \"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n",
            env!("CARGO_PKG_VERSION")
        ))?;
        Ok(log)
    }

    /// Appends the histograms of one second.
    pub(crate) fn add(&mut self, second: &Second) -> Result<(), Error> {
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

    /// Flushes the file, and puts a failure before its first line.
    pub(crate) fn finish(mut self, failure: Option<&str>) -> Result<(), Error> {
        let failed = Error::file("write", &self.path);
        self.file.flush().map_err(failed)?;
        let Some(failure) = failure.filter(|_| self.path.is_file()) else {
            return Ok(());
        };
        let log = fs::read_to_string(&self.path).map_err(failed)?;
        fs::write(&self.path, format!("#[{failure}]\n{log}")).map_err(failed)
    }

    fn write(&mut self, text: &str) -> Result<(), Error> {
        self.file
            .write_all(text.as_bytes())
            .map_err(Error::file("write", &self.path))
    }
}
