//! Records on their way to standard output.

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

/// How often signals are looked at while there are no records.
pub(super) const IDLE_WAIT: Duration = Duration::from_millis(100);

/// Prints records as it was asked to, and counts them.
pub(super) struct Printer<'a> {
    args: &'a Consume,
    stdout: Stdout,
    count: u64,
    progress: Progress,
    silence: Silence<'a>,
}

impl<'a> Printer<'a> {
    /// Begins with nothing printed.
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

    /// Returns how many records were printed.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns whether as many were printed as were asked for.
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

    /// Hands over everything that was printed.
    pub(super) fn flush(&mut self) -> Result<(), OutputFailed> {
        self.stdout.flush()
    }

    /// Notes that records have arrived, and advances the progress bar by `count`.
    pub(super) fn note_records(&mut self, now: Monotonic, count: u64) {
        self.silence.broken(now);
        self.progress.advance(now, count);
    }

    /// Checks, while no records arrive, that the reader of the output, the cluster and the topic still exist.
    pub(super) fn check_idle(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        self.stdout.check_reader()?;
        self.silence.check(cluster, &self.progress)
    }
}

/// How often the cluster is asked whether it and the topic are still there while there are no
/// records.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a cluster that is gone is waited for if the end of the topic is wanted.
const ABSENCE_MAX: Duration = Duration::from_secs(30);

/// A silence that is listened to.
struct Silence<'a> {
    args: &'a Consume,
    /// When a record came, or the cluster answered that all is well.
    heard: Monotonic,
    /// Since when the cluster is gone.
    gone_since: Option<Monotonic>,
}

impl<'a> Silence<'a> {
    /// Begins to listen.
    pub(super) fn new(args: &'a Consume, now: Monotonic) -> Self {
        Self {
            args,
            heard: now,
            gone_since: None,
        }
    }

    /// Notes that there is none.
    pub(super) fn broken(&mut self, now: Monotonic) {
        self.heard = now;
    }

    /// Looks, now and then, whether cluster and topic are still there.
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
