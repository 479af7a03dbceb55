//! Sends input lines to a topic and tracks their outcomes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use broker::causes::with_causes;
use client::Error;
use client::blocking::Producer;
use record::{Header, NewRecord};
use types::{ByteCount, ErrorCode, Monotonic, TimestampMs};

use super::blocks::{Arrived, Blocks, IDLE_WAIT};
use super::form::{Form, lines};
use super::written::{Lines, Tally, Written};
use crate::args::RecordFormat;
use crate::connect::{check_faults, missing, places_of, trouble};
use crate::failure::Failure;
use crate::interrupt::{Interrupt, Stopped};
use crate::progress::Progress;

/// The time to wait for input while responses are outstanding.
const BUSY_WAIT: Duration = Duration::from_millis(1);

/// The maximum number of blocks with records in flight. At the limit, the session only polls for
/// responses and signals.
const BLOCKS_UNDER_WAY_MAX: usize = 64;

/// A notice is printed if no response arrives for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The time to wait for responses after a signal. The command must exit within two seconds.
const INTERRUPTED_WAIT_MAX: Duration = Duration::from_millis(1500);

/// The time to wait for a deleted topic to be recreated.
const ABSENCE_MAX: Duration = Duration::from_secs(3);

/// The topic no longer accepts records, for a reason unrelated to the input.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Lost(String);

/// The state of one run of `riverrun produce`.
pub(super) struct Session<'a> {
    form: Form<'a>,
    interrupt: &'a Interrupt,
    producer: Producer,
    /// The headers that are added to every record.
    headers: Vec<Header<'a>>,
    progress: Progress,
    written: Written,
    pushed: u64,
    lines: Lines,
    /// Counters for the message that is printed on a forced exit.
    tally: Arc<Tally>,
    /// The number of input bytes consumed.
    bytes: ByteCount,
    /// For each block in flight, the value of `pushed` after its last record.
    under_way: VecDeque<u64>,
    heard: Monotonic,
    silence_told: bool,
    /// The time at which the topic was first found missing.
    gone_since: Option<Monotonic>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        form: Form<'a>,
        interrupt: &'a Interrupt,
        mut producer: Producer,
        progress: Progress,
    ) -> Self {
        let tally = Arc::new(Tally::default());
        let told = Arc::clone(&tally);
        interrupt.set_last_words(move || told.to_string());
        let heard = producer.cluster().now();
        Self {
            form,
            interrupt,
            headers: form.headers(),
            producer,
            progress,
            written: Written::default(),
            pushed: 0,
            lines: Lines::default(),
            tally,
            bytes: ByteCount::ZERO,
            under_way: VecDeque::new(),
            heard,
            silence_told: false,
            gone_since: None,
        }
    }

    /// Sends records until the input ends, an error occurs or a signal arrives. A rejected record
    /// also stops the loop, but is reported through [`Self::finish`] instead of as an error.
    pub(super) fn carry(&mut self, blocks: &Blocks) -> Result<(), Failure> {
        while self.written.refused.is_none() {
            self.check_wanted()?;
            if self.under_way.len() >= BLOCKS_UNDER_WAY_MAX {
                self.tend(IDLE_WAIT)?;
                continue;
            }
            let wait = if self.under_way.is_empty() {
                IDLE_WAIT
            } else {
                BUSY_WAIT
            };
            match blocks.next(wait).map_err(|fault| self.at_line(fault))? {
                Arrived::Block(block) => self.push(&block)?,
                Arrived::Nothing => {}
                Arrived::End => return Ok(()),
            }
            if !self.under_way.is_empty() {
                self.tend(Duration::ZERO)?;
            }
        }
        Ok(())
    }

    /// Waits for the outcome of every pushed record. After a signal, waits at most
    /// [`INTERRUPTED_WAIT_MAX`].
    pub(super) fn settle(&mut self) -> Result<(), Failure> {
        let mut give_up = None;
        while self.written.settled < self.pushed {
            if self.interrupt.is_asked() {
                let now = self.producer.cluster().now();
                if now >= *give_up.get_or_insert_with(|| now.after(INTERRUPTED_WAIT_MAX)) {
                    return Err(Stopped.into());
                }
            }
            self.tend(IDLE_WAIT)?;
        }
        Ok(())
    }

    /// Returns the number of records passed to the producer.
    pub(super) fn pushed(&self) -> u64 {
        self.pushed
    }

    /// Returns the 1-based line number of the first rejected record, or of the next record if none
    /// was rejected.
    pub(super) fn line_of_refused(&self) -> u64 {
        let refused = self.written.refused.as_ref();
        self.lines.of(refused.map_or(self.pushed, |it| it.record))
    }

    fn check_wanted(&self) -> Result<(), Stopped> {
        if self.interrupt.is_asked() {
            return Err(Stopped);
        }
        Ok(())
    }

    /// Clears the progress bar, and returns the results, the input size and the elapsed time.
    pub(super) fn finish(mut self, started: Monotonic) -> (Written, ByteCount, Duration) {
        let took = self.producer.cluster().now().since(started);
        (self.written, self.bytes, took)
    }

    /// Polls the producer and counts the outcomes.
    fn tend(&mut self, wait: Duration) -> Result<(), Failure> {
        self.producer.poll(wait)?;
        let now = self.producer.cluster().now();
        while let Some(outcome) = self.producer.next_outcome() {
            self.written.count(outcome);
            self.heard = now;
            self.silence_told = false;
        }
        let settled = self.written.settled;
        self.tally.note(self.written.records, settled);
        self.check_topic(now)?;
        while self
            .under_way
            .pop_front_if(|last| *last <= settled)
            .is_some()
        {}
        if !self.silence_told && now.since(self.heard) >= SILENCE_MAX && settled < self.pushed {
            self.silence_told = true;
            self.check_partitions()?;
            let trouble = trying(self.producer.last_error());
            self.progress.note(&trouble);
        }
        Ok(())
    }

    /// Fails if the topic has been missing for [`ABSENCE_MAX`].
    fn check_topic(&mut self, now: Monotonic) -> Result<(), Lost> {
        let topic = &self.form.args.topic;
        let refusal = self.producer.cluster().metadata().refused.get(topic);
        let unknown = Some(ErrorCode::UnknownTopicOrPartition);
        let Some(refusal) = refusal.filter(|refusal| refusal.known() == unknown) else {
            self.gone_since = None;
            return Ok(());
        };
        let since = *self.gone_since.get_or_insert(now);
        if now.since(since) < ABSENCE_MAX {
            return Ok(());
        }
        let (subject, refusal) = (topic.clone(), refusal.clone());
        let missing = missing(topic, Error::Refused { subject, refusal });
        Err(Lost(missing.to_string()))
    }

    /// Fails if a broker reports a fault for a partition that is not accepting records. Unlike a
    /// full disk, such a fault does not clear by itself.
    fn check_partitions(&mut self) -> Result<(), Lost> {
        let refused = matches!(
            self.producer.last_error(),
            Some(Error::Refused { refusal, .. })
                if refusal.known() == Some(ErrorCode::KafkaStorageError)
        );
        let topic = &self.form.args.topic;
        let cluster = self.producer.cluster();
        let mut places = places_of(cluster, topic);
        places.retain(|(_, index)| refused || cluster.metadata().leader(topic, *index).is_none());
        check_faults(cluster, &places).map_err(|fault| Lost(fault.to_string()))
    }

    fn push(&mut self, block: &[u8]) -> Result<(), Failure> {
        let now = self.producer.cluster().now();
        if self.under_way.is_empty() {
            self.heard = now;
        }
        let timestamp = self.producer.timestamp();
        for line in lines(block) {
            let pushed = match self.form.args.format {
                RecordFormat::Lines => self.push_line(line, timestamp),
                RecordFormat::Json => self.push_json(line, timestamp),
            };
            pushed.map_err(|cause| self.at_line(cause))?;
        }
        self.under_way.push_back(self.pushed);
        let size = ByteCount::of(block);
        self.bytes.0 += size.0;
        self.progress.advance(now, size.0);
        Ok(())
    }

    /// Prefixes an error with the current line number, unless it is a signal or a topic error,
    /// which are unrelated to the line.
    fn at_line(&self, cause: impl Into<Failure>) -> Failure {
        let cause = cause.into();
        if cause.is::<Stopped>() || cause.is::<Lost>() {
            return cause;
        }
        let cause = with_causes(cause.as_ref());
        format!("line {}: {cause}", self.lines.of(self.pushed)).into()
    }

    fn push_line(&mut self, line: &[u8], timestamp: TimestampMs) -> Result<(), Failure> {
        let (key, value) = self.form.plain(line)?;
        let headers = std::mem::take(&mut self.headers);
        let record = NewRecord {
            timestamp,
            key,
            value: Some(value),
            headers: &headers,
        };
        let sent = self.send(&record);
        self.headers = headers;
        sent
    }

    fn push_json(&mut self, line: &[u8], timestamp: TimestampMs) -> Result<(), Failure> {
        let Some(typed) = self.form.json(line)? else {
            self.lines.pass(self.pushed);
            return Ok(());
        };
        let own = typed.headers.iter().map(|(key, value)| Header {
            key,
            value: value.as_deref(),
        });
        let headers: Vec<Header<'_>> = own.chain(self.headers.iter().copied()).collect();
        let record = NewRecord {
            timestamp: typed.timestamp.map_or(timestamp, TimestampMs),
            key: typed.key.as_deref(),
            value: typed.value.as_deref(),
            headers: &headers,
        };
        self.send(&record)
    }

    /// Passes a record to the producer. Waits while its buffer is full, unless a signal arrives.
    fn send(&mut self, record: &NewRecord<'_>) -> Result<(), Failure> {
        let args = self.form.args;
        let place = (args.topic.as_str(), args.partition);
        while self.producer.offer_record(place, record)?.is_none() {
            self.check_wanted()?;
            self.tend(BUSY_WAIT)?;
        }
        self.pushed += 1;
        self.tally.note_pushed(self.pushed);
        Ok(())
    }
}

/// Formats the notice that records are still being retried.
fn trying(error: Option<&Error>) -> String {
    match error {
        None => "the broker does not respond; still trying".to_owned(),
        Some(Error::Refused { refusal, .. }) => {
            format!("the broker refused the records: {refusal}; still trying")
        }
        Some(error) => format!("{}; still trying", trouble(error)),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn records_that_are_not_written_have_a_reason() {
        assert_eq!(trying(None), "the broker does not respond; still trying");
        let refused = Error::Refused {
            subject: "t partition 0".into(),
            refusal: ErrorCode::KafkaStorageError.into(),
        };
        let told = trying(Some(&refused));
        assert!(
            told.starts_with("the broker refused the records: KAFKA_STORAGE_ERROR"),
            "{told}"
        );
        let unreachable = Error::Unreachable {
            address: "h:1".into(),
            source: std::io::ErrorKind::ConnectionRefused.into(),
        };
        assert_eq!(
            trying(Some(&unreachable)),
            "cannot connect to h:1: connection refused; still trying"
        );
    }
}
