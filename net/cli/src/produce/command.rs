//! Opens the input and the producer, runs a session and reports the result.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::Path;
use std::time::Duration;

use broker::causes::with_causes;
use client::admin::Config;
use client::blocking::{Admin, Cluster, Producer, TransactionOptions};
use client::producer::{ProducerOptions, TransactionProtocol};
use record::Compression;
use serde_json::json;
use types::{ByteCount, ErrorCode, Monotonic};

use super::args::{Codec, Produce};
use super::blocks::Blocks;
use super::parser::LineParser;
use super::session::Session;
use super::written::{Rejected, Summary, Written};
use crate::args::{OutputFormat, RecordFormat};
use crate::connect::{connect, partitions_of, reach_topic};
use crate::duration;
use crate::failure::Failure;
use crate::interrupt::{Interrupt, Stopped};
use crate::output::{Stdout, counted};
use crate::progress::{Progress, Unit};

pub(crate) fn run(args: &Produce) -> Result<(), Failure> {
    if args.keep_partitions && matches!(args.format, RecordFormat::Lines) {
        return Err("--keep-partitions needs --format json".into());
    }
    let interrupt = Interrupt::listen()?;
    let input = Input::open(args.from.as_deref())?;
    let mut cluster = connect(&args.bootstrap)?;
    reach_topic(&mut cluster, &args.topic, true)?;
    check_partition(&cluster, args)?;
    // Without the configs, all checks are left to the broker.
    let configs = Admin::new(&mut cluster).topic_configs(&args.topic);
    let configs = configs.unwrap_or_default();
    let batch_size_max = number(&configs, "max.message.bytes").map(ByteCount);
    let started = cluster.now();
    let progress = input.progress(started);
    let defaults = ProducerOptions::default();
    let options = ProducerOptions {
        compression: compression(args.compression),
        batch_size: defaults
            .batch_size
            .min(batch_size_max.unwrap_or(defaults.batch_size)),
        ..defaults
    };
    let parser = LineParser {
        args,
        batch_size_max,
        partition_count: partitions_of(&cluster, &args.topic).len(),
    };
    validate_file(&input, parser, &interrupt)?;
    let producer = producer(cluster, options, args)?;
    let mut session = Session::new(parser, &interrupt, producer, progress);

    let blocks = Blocks::read(input.source)?;
    let ending = session.run(&blocks);
    session.end_transaction(ending)?;
    let result = session.result(ending);
    let pushed = session.pushed();
    let describe = |(rejected, line)| rejection_message(rejected, line, &args.topic, &configs);
    let failures: Vec<String> = session.failures().map(describe).collect();
    let (written, bytes, elapsed) = session.finish(started);
    let summary = Summary {
        pushed,
        written: written.records,
        certain: written.certain(),
    };
    let summary = match args.transactional_id {
        Some(_) => "the transaction was not committed".to_owned(),
        None => summary.to_string(),
    };
    if !failures.is_empty() {
        return Err(format!("{}; {summary}", failures.join("; ")).into());
    }
    let Err(error) = result else {
        return report(args, &written, bytes, elapsed);
    };
    let message = format!("{}; {summary}", with_causes(error.as_ref()));
    if error.is::<Stopped>() {
        return Err(interrupt.ended(message).into());
    }
    Err(message.into())
}

fn producer(
    cluster: Cluster,
    options: ProducerOptions,
    args: &Produce,
) -> Result<Producer, Failure> {
    let Some(id) = &args.transactional_id else {
        return Ok(Producer::new(cluster, options));
    };
    let transactions = TransactionOptions {
        id: id.clone(),
        timeout: args.transaction_timeout,
        protocol_max: TransactionProtocol::V2,
    };
    Ok(Producer::transactional(cluster, options, &transactions)?)
}

/// Validates a whole input file before anything is sent.
fn validate_file(
    input: &Input<'_>,
    parser: LineParser<'_>,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let Some(file) = input.reopen()? else {
        return Ok(());
    };
    let checked = parser.check_all(&Blocks::read(file)?, interrupt);
    checked.map_err(|cause| {
        if cause.is::<Stopped>() {
            let message = "interrupted; nothing was written".to_owned();
            interrupt.ended(message).into()
        } else {
            cause
        }
    })
}

struct Input<'a> {
    source: Box<dyn Read + Send>,
    /// The path and size, if the input is a regular file.
    file: Option<(&'a Path, u64)>,
    /// Whether the input is a terminal.
    is_terminal: bool,
}

impl<'a> Input<'a> {
    fn open(from: Option<&'a Path>) -> Result<Self, Failure> {
        let Some(path) = from else {
            let stdin = io::stdin();
            return Ok(Self {
                is_terminal: stdin.is_terminal(),
                source: Box::new(stdin),
                file: None,
            });
        };
        let unreadable = |error| format!("cannot read {}: {error}", path.display());
        let file = File::open(path).map_err(unreadable)?;
        let metadata = file.metadata().map_err(unreadable)?;
        if metadata.is_dir() {
            return Err(format!("cannot read {}: it is a directory", path.display()).into());
        }
        Ok(Self {
            source: Box::new(file),
            file: metadata.is_file().then_some((path, metadata.len())),
            is_terminal: false,
        })
    }

    /// Opens the input a second time, if it is a regular file.
    fn reopen(&self) -> io::Result<Option<File>> {
        self.file.map(|(path, _)| File::open(path)).transpose()
    }

    fn progress(&self, now: Monotonic) -> Progress {
        if self.is_terminal {
            Progress::silent(now)
        } else {
            Progress::start(Unit::Bytes, self.file.map(|(_, size)| size), now)
        }
    }
}

fn check_partition(cluster: &Cluster, args: &Produce) -> Result<(), Failure> {
    let metadata = cluster.metadata();
    match args.partition {
        Some(wanted) if metadata.partition(&args.topic, wanted).is_none() => {
            let (topic, partition) = (args.topic.clone(), wanted);
            Err(client::Error::NoPartition { topic, partition }.into())
        }
        _ => Ok(()),
    }
}

fn number(configs: &[Config], name: &str) -> Option<u64> {
    let config = configs.iter().find(|it| it.name == name)?;
    config.value.as_ref()?.parse().ok()
}

fn compression(codec: Codec) -> Compression {
    match codec {
        Codec::None => Compression::None,
        Codec::Gzip => Compression::Gzip,
        Codec::Snappy => Compression::Snappy,
        Codec::Lz4 => Compression::Lz4,
        Codec::Zstd => Compression::Zstd,
    }
}

/// Formats the error for a rejected line, with a hint where there is one.
fn rejection_message(rejected: &Rejected, line: u64, topic: &str, configs: &[Config]) -> String {
    let refusal = &rejected.refusal;
    let hint = match refusal.known() {
        Some(ErrorCode::MessageTooLarge) if !rejected.is_ambiguous => {
            format!("; to allow more: riverrun topic alter {topic} --config max.message.bytes=N")
        }
        Some(ErrorCode::InvalidTimestamp) if !rejected.is_ambiguous => {
            timestamp_hint(topic, configs)
        }
        Some(ErrorCode::Network) if rejected.is_ambiguous => {
            "; the broker did not respond, so the record may have been written".to_owned()
        }
        _ if rejected.is_ambiguous => "; the record may have been written".to_owned(),
        _ => String::new(),
    };
    format!("line {line}: {refusal}{hint}")
}

fn timestamp_hint(topic: &str, configs: &[Config]) -> String {
    let limit = |side: &str| {
        let key = format!("message.timestamp.{side}.max.ms");
        // The largest value means that there is no limit.
        let limit = number(configs, &key).filter(|&it| it < i64::MAX.unsigned_abs())?;
        let limit = duration::format(Duration::from_millis(limit));
        Some(format!("{limit} {side} the broker's time ({key})"))
    };
    let limits: Vec<_> = ["before", "after"].into_iter().filter_map(limit).collect();
    let range = if limits.is_empty() {
        String::new()
    } else {
        format!("; {topic} accepts up to {}", limits.join(" and "))
    };
    format!(
        "{range}; correct the timestamps or this machine's clock, or raise the limit with \
         riverrun config set --topic {topic}"
    )
}

fn report(
    args: &Produce,
    written: &Written,
    bytes: ByteCount,
    elapsed: Duration,
) -> Result<(), Failure> {
    let mut stdout = Stdout::open()?;
    match args.output {
        OutputFormat::Text => {
            let location = match (
                written.partitions.len(),
                written.partitions.first_key_value(),
            ) {
                (1, Some((partition, span))) => match (span.first, span.last) {
                    (Some(first), Some(last)) if first == last => {
                        format!(", partition {partition}, offset {first}")
                    }
                    (Some(first), Some(last)) => {
                        format!(", partition {partition}, offsets {first} to {last}")
                    }
                    _ => format!(", partition {partition}"),
                },
                (0, _) => String::new(),
                (count, _) => format!(", {count} partitions"),
            };
            stdout.line(format_args!(
                "{} written to {}{location}",
                counted(written.records, "record"),
                args.topic
            ))?;
        }
        OutputFormat::Json => {
            let partition = |(partition, span): (&i32, &super::written::Span)| {
                json!({
                    "partition": partition,
                    "records": span.records,
                    "first_offset": span.first,
                    "last_offset": span.last,
                })
            };
            stdout.line(json!({
                "topic": args.topic,
                "records": written.records,
                "bytes": bytes.0,
                "milliseconds": u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
                "partitions": written.partitions.iter().map(partition).collect::<Vec<_>>(),
            }))?;
        }
    }
    Ok(stdout.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_may_have_been_written_is_reported_as_such() {
        use ErrorCode::{MessageTooLarge, Network, NotEnoughReplicas};
        for code in [MessageTooLarge, NotEnoughReplicas, Network] {
            for is_ambiguous in [false, true] {
                let rejected = Rejected {
                    record: 0,
                    refusal: code.into(),
                    is_ambiguous,
                };
                let message = rejection_message(&rejected, 1, "t", &[]);
                assert_eq!(message.ends_with("may have been written"), is_ambiguous);
            }
        }
    }
}
