//! Sends input lines to a topic and tracks their outcomes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use broker::causes::with_causes;
use client::Error;
use client::blocking::Producer;
use record::{Header, NewRecord};
use types::{ByteCount, ErrorCode, Monotonic, TimestampMs, TransactionResult};

use super::blocks::{Blocks, IDLE_WAIT, NextBlock};
use super::course::{Course, Decision, Ending, Event, Mode, Step, Stop};
use super::parser::{LineParser, lines};
use super::written::{LineNumbers, Rejected, Tally, Written};
use crate::args::RecordFormat;
use crate::connect::{check_faults, describe_error, partitions_of, refusal_code, topic_error};
use crate::failure::Failure;
use crate::interrupt::{Interrupt, Stopped};
use crate::progress::Progress;

/// The time to wait for input while responses are outstanding.
const BUSY_WAIT: Duration = Duration::from_millis(1);

/// The maximum number of blocks with records in flight. At the limit, the session only polls for
/// responses and signals.
const BLOCKS_IN_FLIGHT_MAX: usize = 64;

/// A notice is printed if no response arrives for this long.
const NOTICE_DELAY: Duration = Duration::from_secs(5);

/// The time to wait for a deleted topic to be recreated.
const TOPIC_MISSING_TIME_MAX: Duration = Duration::from_secs(3);

/// The topic no longer accepts records, for a reason unrelated to the input.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct TopicUnavailable(String);

/// The state of one run of `riverrun produce`.
pub(super) struct Session<'a> {
    parser: LineParser<'a>,
    interrupt: &'a Interrupt,
    producer: Producer,
    course: Course,
    /// The first error in reading the input or in polling the producer.
    error: Option<Failure>,
    /// The headers that are added to every record.
    headers: Vec<Header<'a>>,
    progress: Progress,
    written: Written,
    pushed: u64,
    /// The partition that `--spread` uses next.
    turn: usize,
    lines: LineNumbers,
    /// Counters for the message that is printed on a forced exit.
    tally: Arc<Tally>,
    /// The number of input bytes consumed.
    bytes: ByteCount,
    /// For each block in flight, the value of `pushed` after its last record.
    in_flight: VecDeque<u64>,
    last_activity: Monotonic,
    notice_shown: bool,
    /// The time at which the topic was first found missing.
    missing_since: Option<Monotonic>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        parser: LineParser<'a>,
        interrupt: &'a Interrupt,
        mut producer: Producer,
        progress: Progress,
    ) -> Self {
        let tally = Arc::new(Tally::new(parser.args.transactional_id.is_some()));
        let shared = Arc::clone(&tally);
        interrupt.set_exit_message(move || shared.to_string());
        let last_activity = producer.cluster().now();
        Self {
            parser,
            interrupt,
            headers: parser.headers(),
            producer,
            course: Course::new(match parser.args.transactional_id {
                Some(_) => Mode::Transactional,
                None => Mode::Plain,
            }),
            error: None,
            progress,
            written: Written::default(),
            pushed: 0,
            turn: 0,
            lines: LineNumbers::default(),
            tally,
            bytes: ByteCount::ZERO,
            in_flight: VecDeque::new(),
            last_activity,
            notice_shown: false,
            missing_since: None,
        }
    }

    /// Sends records and waits for their outcomes, for as long as the course says.
    pub(super) fn run(&mut self, blocks: &Blocks) -> Ending {
        loop {
            if self.written.rejected.is_some() {
                self.course.handle(Event::Rejection);
            }
            if self.interrupt.is_requested() {
                self.course.handle(Event::Signal);
            }
            let now = self.producer.cluster().now();
            let result = match self.course.step(now, self.pushed - self.written.settled) {
                Step::Read => self.read(blocks),
                Step::Drain => self.poll(IDLE_WAIT),
                Step::End(ending) => return ending,
            };
            match result {
                Ok(()) => {}
                Err(error) if error.is::<Stopped>() => self.course.handle(Event::Signal),
                Err(error) => {
                    self.course.handle(Event::Error);
                    self.error.get_or_insert(error);
                }
            }
        }
    }

    /// Sends the next block of the input, if there is room for it and it arrives soon.
    fn read(&mut self, blocks: &Blocks) -> Result<(), Failure> {
        if self.in_flight.len() >= BLOCKS_IN_FLIGHT_MAX {
            return self.poll(IDLE_WAIT);
        }
        let wait = if self.in_flight.is_empty() {
            IDLE_WAIT
        } else {
            BUSY_WAIT
        };
        let next = blocks.next(wait);
        // Ctrl-C also ends the program that writes to the pipe, so the input may be cut short.
        self.check_interrupt()?;
        match next.map_err(|fault| self.at_line(fault))? {
            NextBlock::Block(block) => self.push(&block)?,
            NextBlock::Nothing => {}
            NextBlock::End => {
                self.course.handle(Event::EndOfInput);
                return Ok(());
            }
        }
        if !self.in_flight.is_empty() {
            self.poll(Duration::ZERO)?;
        }
        Ok(())
    }

    /// Commits or aborts the transaction, if there is one. Fails if a commit is not confirmed.
    pub(super) fn end_transaction(&mut self, ending: Ending) -> Result<(), Failure> {
        match ending.decision {
            None => {}
            Some(Decision::Commit) => {
                self.tally.set_committing();
                let committed = self.producer.end_transaction(TransactionResult::Commit);
                committed.map_err(|error| {
                    format!("the commit was not confirmed: {}", describe_error(&error))
                })?;
                self.tally.set_committed();
            }
            // An open transaction blocks read-committed consumers until its timeout. After a signal,
            // the grace period limits the wait for an unresponsive broker.
            Some(Decision::Abort) => drop(self.producer.abandon_transaction()),
        }
        Ok(())
    }

    /// Returns the signal or the error that has stopped the session. A rejected record is reported
    /// through [`Self::failures`] instead.
    pub(super) fn result(&mut self, ending: Ending) -> Result<(), Failure> {
        match ending.stop {
            Some(Stop::Signal) => Err(Stopped.into()),
            Some(Stop::Error | Stop::Rejection) | None => self.error.take().map_or(Ok(()), Err),
        }
    }

    /// Returns the number of records passed to the producer.
    pub(super) fn pushed(&self) -> u64 {
        self.pushed
    }

    /// Returns the failures to report, each with its 1-based line number.
    pub(super) fn failures(&self) -> impl Iterator<Item = (&Rejected, u64)> {
        let failures = self.written.failures();
        failures.map(|it| (it, self.lines.of(it.record)))
    }

    fn check_interrupt(&self) -> Result<(), Stopped> {
        if self.interrupt.is_requested() {
            return Err(Stopped);
        }
        Ok(())
    }

    /// Clears the progress bar, and returns the results, the input size and the elapsed time.
    pub(super) fn finish(mut self, started: Monotonic) -> (Written, ByteCount, Duration) {
        let elapsed = self.producer.cluster().now().since(started);
        (self.written, self.bytes, elapsed)
    }

    /// Polls the producer and counts the outcomes.
    fn poll(&mut self, wait: Duration) -> Result<(), Failure> {
        self.producer.poll(wait)?;
        let now = self.producer.cluster().now();
        while let Some(outcome) = self.producer.next_outcome() {
            self.written.count(outcome);
            self.last_activity = now;
            self.notice_shown = false;
        }
        let settled = self.written.settled;
        self.tally.set_outcomes(&self.written);
        self.check_topic(now)?;
        while self
            .in_flight
            .pop_front_if(|last| *last <= settled)
            .is_some()
        {}
        if !self.notice_shown
            && now.since(self.last_activity) >= NOTICE_DELAY
            && settled < self.pushed
        {
            self.notice_shown = true;
            self.check_partitions()?;
            let notice = retry_notice(self.producer.last_error());
            self.progress.note(&notice);
        }
        Ok(())
    }

    /// Fails if the topic has been missing for [`TOPIC_MISSING_TIME_MAX`].
    fn check_topic(&mut self, now: Monotonic) -> Result<(), TopicUnavailable> {
        let topic = &self.parser.args.topic;
        let refusal = self.producer.cluster().metadata().refused.get(topic);
        let unknown = Some(ErrorCode::UnknownTopicOrPartition);
        let Some(refusal) = refusal.filter(|refusal| refusal.known() == unknown) else {
            self.missing_since = None;
            return Ok(());
        };
        let since = *self.missing_since.get_or_insert(now);
        if now.since(since) < TOPIC_MISSING_TIME_MAX {
            return Ok(());
        }
        let error = topic_error(topic, Error::refused(topic, refusal.clone()));
        Err(TopicUnavailable(error.to_string()))
    }

    /// Fails if a broker reports a fault for a partition that is not accepting records. Unlike a
    /// full disk, such a fault does not clear by itself.
    fn check_partitions(&mut self) -> Result<(), TopicUnavailable> {
        let code = self.producer.last_error().and_then(refusal_code);
        let refused = code == Some(ErrorCode::KafkaStorageError);
        let topic = &self.parser.args.topic;
        let cluster = self.producer.cluster();
        let mut keys = partitions_of(cluster, topic);
        keys.retain(|(_, index)| refused || cluster.metadata().leader(topic, *index).is_none());
        check_faults(cluster, &keys).map_err(|fault| TopicUnavailable(fault.to_string()))
    }

    fn push(&mut self, block: &[u8]) -> Result<(), Failure> {
        let now = self.producer.cluster().now();
        if self.in_flight.is_empty() {
            self.last_activity = now;
        }
        let timestamp = self.producer.timestamp();
        for line in lines(block) {
            let pushed = match self.parser.args.format {
                RecordFormat::Lines => self.push_line(line, timestamp),
                RecordFormat::Json => self.push_json(line, timestamp),
            };
            pushed.map_err(|cause| self.at_line(cause))?;
        }
        self.in_flight.push_back(self.pushed);
        let size = ByteCount::of(block);
        self.bytes.0 += size.0;
        self.progress.advance(now, size.0);
        Ok(())
    }

    /// Prefixes an error with the current line number, unless it is a signal or a topic error,
    /// which are unrelated to the line.
    fn at_line(&self, cause: impl Into<Failure>) -> Failure {
        let cause = cause.into();
        if cause.is::<Stopped>() || cause.is::<TopicUnavailable>() {
            return cause;
        }
        let cause = with_causes(cause.as_ref());
        format!("line {}: {cause}", self.lines.of(self.pushed)).into()
    }

    fn push_line(&mut self, line: &[u8], timestamp: TimestampMs) -> Result<(), Failure> {
        let (key, value) = self.parser.plain(line)?;
        let headers = std::mem::take(&mut self.headers);
        let record = NewRecord {
            timestamp,
            key,
            value: Some(value),
            headers: &headers,
        };
        let sent = self.send(&record, None);
        self.headers = headers;
        sent
    }

    fn push_json(&mut self, line: &[u8], timestamp: TimestampMs) -> Result<(), Failure> {
        let Some(typed) = self.parser.json(line)? else {
            self.lines.skip(self.pushed);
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
        self.send(&record, self.parser.kept_partition(&typed)?)
    }

    /// Passes a record to the producer. Waits while its buffer is full, unless a signal arrives.
    fn send(&mut self, record: &NewRecord<'_>, kept: Option<i32>) -> Result<(), Failure> {
        let args = self.parser.args;
        let record = NewRecord {
            key: record
                .key
                .or_else(|| args.key.as_deref().map(str::as_bytes)),
            value: record.value.filter(|it| !(args.tombstone && it.is_empty())),
            ..*record
        };
        let partition = if args.spread && record.key.is_none() && kept.is_none() {
            self.next_partition()
        } else {
            kept.or(args.partition)
        };
        let destination = (args.topic.as_str(), partition);
        while self.producer.offer_record(destination, &record)?.is_none() {
            self.check_interrupt()?;
            self.poll(BUSY_WAIT)?;
        }
        self.pushed += 1;
        self.tally.set_pushed(self.pushed);
        Ok(())
    }

    fn next_partition(&mut self) -> Option<i32> {
        let topics = &self.producer.cluster().metadata().topics;
        let partitions = &topics.get(&self.parser.args.topic)?.partitions;
        let turn = self.turn.checked_rem(partitions.len())?;
        self.turn = turn + 1;
        Some(partitions[turn].index)
    }
}

/// Formats the notice that records are still being retried.
fn retry_notice(error: Option<&Error>) -> String {
    match error {
        None => "the broker is not responding; still trying".to_owned(),
        Some(Error::Refused { refusal, .. }) => {
            format!("the broker rejected the records: {refusal}; still trying")
        }
        Some(error) => format!("{}; still trying", describe_error(error)),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_retry_notice_names_the_cause() {
        assert_eq!(
            retry_notice(None),
            "the broker is not responding; still trying"
        );
        let refused = Error::Refused {
            subject: "t partition 0".into(),
            refusal: ErrorCode::KafkaStorageError.into(),
        };
        let message = retry_notice(Some(&refused));
        assert!(
            message.starts_with("the broker rejected the records: KAFKA_STORAGE_ERROR"),
            "{message}"
        );
        let unreachable = Error::Unreachable {
            address: "h:1".into(),
            source: std::io::ErrorKind::ConnectionRefused.into(),
        };
        assert_eq!(
            retry_notice(Some(&unreachable)),
            "cannot connect to h:1: connection refused; still trying"
        );
    }
}
