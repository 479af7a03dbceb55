//! Prints records to standard output, and checks the cluster while none arrive.

use std::time::Duration;

use client::blocking::Cluster;
use client::consumer::ConsumedRecord;
use types::Monotonic;

use super::args::Consume;
use crate::args::RecordFormat;
use crate::connect::{missing, trouble};
use crate::failure::{Failure, OutputFailed};
use crate::json_record::Printed;
use crate::offsets::is_final;
use crate::output::Stdout;
use crate::progress::Progress;

/// The interval between checks for signals while no records arrive.
pub(super) const IDLE_WAIT: Duration = Duration::from_millis(100);

/// Prints records in the requested format and counts them.
pub(super) struct Printer<'a> {
    args: &'a Consume,
    stdout: Stdout,
    count: u64,
    progress: Progress,
    silence: Silence<'a>,
}

impl<'a> Printer<'a> {
    pub(super) fn new(
        args: &'a Consume,
        stdout: Stdout,
        progress: Progress,
        now: Monotonic,
    ) -> Self {
        Self {
            args,
            stdout,
            count: 0,
            progress,
            silence: Silence::new(args, now),
        }
    }

    /// Returns the number of records printed.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns whether `--count` has been reached.
    pub(super) fn has_enough(&self) -> bool {
        self.args.count.is_some_and(|count| self.count >= count)
    }

    pub(super) fn print(&mut self, record: &ConsumedRecord) -> Result<(), OutputFailed> {
        match self.args.format {
            RecordFormat::Lines => {
                if let Some(separator) = &self.args.key_separator {
                    self.stdout
                        .write(record.key.as_deref().unwrap_or_default())?;
                    self.stdout.write(separator.as_bytes())?;
                }
                self.stdout
                    .write(record.value.as_deref().unwrap_or_default())?;
            }
            RecordFormat::Json => self.stdout.json(&Printed(record))?,
        }
        self.stdout.write(b"\n")?;
        self.count += 1;
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), OutputFailed> {
        self.stdout.flush()
    }

    /// Resets the idle timer and advances the progress bar by `count`.
    pub(super) fn note_records(&mut self, now: Monotonic, count: u64) {
        self.silence.broken(now);
        self.progress.advance(now, count);
    }

    /// Checks that the output's reader, the cluster and the topic still exist. Called while no
    /// records arrive.
    pub(super) fn check_idle(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        self.stdout.check_reader()?;
        self.silence.check(cluster, &self.progress)
    }
}

/// The interval between metadata requests while no records arrive.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// With `--exit`, the command fails once the cluster has been unreachable for this long.
const ABSENCE_MAX: Duration = Duration::from_secs(30);

/// Detects an unreachable cluster or a deleted topic while no records arrive.
struct Silence<'a> {
    args: &'a Consume,
    /// The time of the last record or check.
    heard: Monotonic,
    /// The time at which the cluster became unreachable.
    gone_since: Option<Monotonic>,
}

impl<'a> Silence<'a> {
    pub(super) fn new(args: &'a Consume, now: Monotonic) -> Self {
        Self {
            args,
            heard: now,
            gone_since: None,
        }
    }

    /// Restarts the idle timer.
    pub(super) fn broken(&mut self, now: Monotonic) {
        self.heard = now;
    }

    /// Checks the cluster and the topic, at most once per [`CHECK_INTERVAL`].
    pub(super) fn check(
        &mut self,
        cluster: &mut Cluster,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let now = cluster.now();
        if now.since(self.heard) < CHECK_INTERVAL {
            return Ok(());
        }
        self.heard = now;
        let topic = self.args.topic.as_str();
        match (cluster.refresh(Some(&[topic]), false), self.gone_since) {
            (Ok(()), gone) => {
                if gone.is_some() {
                    self.gone_since = None;
                    progress.note("the cluster responds again");
                }
                let refusal = cluster.metadata().refused.get(topic);
                match refusal.filter(|refusal| is_final(refusal)).cloned() {
                    Some(refusal) => {
                        let subject = topic.to_owned();
                        Err(missing(topic, client::Error::Refused { subject, refusal }))
                    }
                    None => Ok(()),
                }
            }
            (Err(error), Some(since)) if self.args.exit && now.since(since) > ABSENCE_MAX => {
                Err(trouble(&error).into())
            }
            (Err(_), Some(_)) => Ok(()),
            (Err(error), None) => {
                self.gone_since = Some(now);
                let trouble = trouble(&error);
                progress.note(&format!("{trouble}; still trying"));
                Ok(())
            }
        }
    }
}
