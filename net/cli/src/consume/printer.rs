//! Prints records to standard output, and checks the cluster while none arrive.

use std::time::Duration;

use client::blocking::{Cluster, Retries};
use client::consumer::ConsumedRecord;
use types::Monotonic;

use super::args::Consume;
use super::format::Format;
use super::registry::Registry;
use crate::connect::{describe_error, topic_error};
use crate::failure::{Failure, OutputError};
use crate::json_record::JsonRecord;
use crate::offsets::is_final;
use crate::output::Stdout;
use crate::progress::Progress;

/// The interval between checks for signals while no records arrive.
pub(super) const IDLE_WAIT: Duration = Duration::from_millis(100);

/// Prints records in the requested format and counts them.
pub(super) struct Printer<'a> {
    args: &'a Consume,
    stdout: Stdout,
    registry: Option<Registry<'a>>,
    /// The buffer in which a format string is rendered.
    rendered: Vec<u8>,
    count: u64,
    progress: Progress,
    idle: IdleCheck<'a>,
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
            registry: (args.schema_registry.as_deref())
                .map(|url| Registry::new(url, &args.decode, &args.bootstrap)),
            rendered: Vec::new(),
            count: 0,
            progress,
            idle: IdleCheck::new(args, now),
        }
    }

    /// Returns the number of records printed.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns whether `--count` has been reached.
    pub(super) fn is_count_reached(&self) -> bool {
        self.args.count.is_some_and(|count| self.count >= count)
    }

    pub(super) fn print(&mut self, record: &ConsumedRecord) -> Result<(), Failure> {
        let decoded = self
            .registry
            .as_mut()
            .map(|it| it.decode(record))
            .transpose()?;
        let record = decoded.as_ref().unwrap_or(record);
        match &self.args.format {
            Format::Lines => {
                if let Some(separator) = &self.args.key_separator {
                    self.stdout
                        .write(record.key.as_deref().unwrap_or_default())?;
                    self.stdout.write(separator.as_bytes())?;
                }
                self.stdout
                    .write(record.value.as_deref().unwrap_or_default())?;
                self.stdout.write(b"\n")?;
            }
            Format::Json => {
                self.stdout.json(&JsonRecord(record))?;
                self.stdout.write(b"\n")?;
            }
            Format::Template(template) => {
                self.rendered.clear();
                template.render(record, &mut self.rendered);
                self.stdout.write(&self.rendered)?;
            }
        }
        self.count += 1;
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), OutputError> {
        self.stdout.flush()
    }

    /// Waits up to [`IDLE_WAIT`], and returns whether the output takes more.
    pub(super) fn is_ready(&self) -> bool {
        self.stdout.is_writable(IDLE_WAIT)
    }

    /// Prints a message to standard error.
    pub(super) fn note(&self, text: &str) {
        self.progress.note(text);
    }

    /// Resets the idle timer and advances the progress bar by `count`.
    pub(super) fn on_records(&mut self, now: Monotonic, count: u64) {
        self.idle.reset(now);
        self.progress.advance(now, count);
    }

    /// Checks that the output's reader, the cluster and the topic still exist. Called while no
    /// records arrive.
    pub(super) fn check_idle(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        self.stdout.check_reader()?;
        self.idle.check(cluster, &self.progress)
    }
}

/// The interval between metadata requests while no records arrive.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// With `--exit`, the command fails once the cluster has been unreachable for this long.
const UNREACHABLE_TIME_MAX: Duration = Duration::from_secs(30);

/// Detects an unreachable cluster or a deleted topic while no records arrive.
struct IdleCheck<'a> {
    args: &'a Consume,
    /// The time of the last record or check.
    last_activity: Monotonic,
    /// The time at which the cluster became unreachable.
    unreachable_since: Option<Monotonic>,
}

impl<'a> IdleCheck<'a> {
    pub(super) fn new(args: &'a Consume, now: Monotonic) -> Self {
        Self {
            args,
            last_activity: now,
            unreachable_since: None,
        }
    }

    /// Restarts the idle timer.
    pub(super) fn reset(&mut self, now: Monotonic) {
        self.last_activity = now;
    }

    /// Checks the cluster and the topic, at most once per [`CHECK_INTERVAL`].
    pub(super) fn check(
        &mut self,
        cluster: &mut Cluster,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let now = cluster.now();
        if now.since(self.last_activity) < CHECK_INTERVAL {
            return Ok(());
        }
        self.last_activity = now;
        let topics: Vec<&str> = self.args.topics.iter().map(String::as_str).collect();
        // The user should learn at once that the cluster is down.
        let refreshed = cluster.with_retries(Retries::Once, |it| it.refresh(Some(&topics), false));
        match (refreshed, self.unreachable_since) {
            (Ok(()), gone) => {
                if gone.is_some() {
                    self.unreachable_since = None;
                    progress.note("the cluster is reachable again");
                }
                for topic in topics {
                    let refusal = cluster.metadata().refused.get(topic);
                    if let Some(refusal) = refusal.filter(|refusal| is_final(refusal)).cloned() {
                        return Err(topic_error(topic, client::Error::refused(topic, refusal)));
                    }
                }
                Ok(())
            }
            (Err(error), Some(since))
                if self.args.exit && now.since(since) > UNREACHABLE_TIME_MAX =>
            {
                Err(describe_error(&error).into())
            }
            (Err(_), Some(_)) => Ok(()),
            (Err(error), None) => {
                self.unreachable_since = Some(now);
                let reason = describe_error(&error);
                progress.note(&format!("{reason}; still trying"));
                Ok(())
            }
        }
    }
}
