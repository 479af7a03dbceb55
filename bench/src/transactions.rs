//! `transactions` is a closed loop in which each producer commits one transaction after the other.

use std::fmt;
use std::time::Duration;

use client::blocking::{Cluster, ClusterOptions, Producer, TransactionOptions};
use client::producer::{ProducerOptions, TransactionProtocol};
use record::NewRecord;
use serde::Serialize;
use types::TransactionResult;

use crate::connection::client_options;
use crate::description::Description;
use crate::error::Error;
use crate::latency::Percentiles;
use crate::load::{Layout, SentAs, Singles};
use crate::report::{Header, Since};
use crate::run::{sampled, with_topic};
use crate::tally::{Counts, Volume, Window};
use crate::topic::Topic;
use crate::units::as_f64;
use crate::usage::{Usage, Work};
use crate::verification::Verification;
use crate::workload::Acks;
use crate::{args, clock, interrupt};

/// The delay of Kafka's Java producer after `CONCURRENT_TRANSACTIONS`.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
    topic: Description,
    /// The time from the end of the warm-up to the last commit.
    seconds: f64,
    commits: u64,
    commits_per_second: f64,
    records_per_second: f64,
    latency_since: Since,
    /// The time from a transaction's first record to the response to its commit.
    latency: Percentiles,
    verification: Verification,
    /// Resource usage, where each transaction counts as one request.
    #[serde(flatten)]
    usage: Usage,
}

pub(crate) fn run(options: &args::Transactions) -> Result<(), Error> {
    let args::Run { target, topic, .. } = &options.run;
    interrupt::listen()?;
    let report = with_topic(target, topic, "transactions", |topic| {
        measure(options, topic)
    })?;
    target.print(&report)
}

fn measure(options: &args::Transactions, topic: &Topic) -> Result<Report, Error> {
    let producers = (0..options.producers.get()).map(|number| connect(options, topic, number));
    let producers = producers.collect::<Result<Vec<_>, _>>()?;
    let size = options.record_size.as_usize();
    let singles = Singles::new(
        &options.run.target,
        topic,
        producers.len(),
        size,
        Layout::numbered(size),
    )?;
    let (probe, length) = (options.run.target.probe(), &options.run.length);
    let window = Window::new(clock::now(), length.warm_up(), length.measured());
    let commit =
        |(number, producer)| commit_until_end(number, producer, options, topic, &singles, &window);
    let (per_thread, first, last) =
        sampled(probe, &window, producers.into_iter().enumerate(), commit)?;
    let (counts, elapsed) = Counts::sum(&window, &per_thread);
    if counts.requests == 0 {
        interrupt::check()?;
        return Err(Error::NothingMeasured);
    }
    let seconds = elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
    let work = Work {
        requests: counts.requests,
        bytes: 0,
        payload_bytes: 0,
    };
    Ok(Report {
        header: options.run.target.header("transactions", options)?,
        topic: Description::fetch(&options.run.target.broker, topic, Acks::All)?,
        seconds,
        commits: counts.requests,
        commits_per_second: as_f64(counts.requests) / seconds,
        records_per_second: as_f64(counts.volume.records) / seconds,
        latency_since: Since::Sent,
        latency: counts.latencies.percentiles(),
        verification: singles.verify(SentAs::Committed),
        usage: Usage::between(&first, &last, work),
    })
}

fn connect(options: &args::Transactions, topic: &Topic, number: usize) -> Result<Producer, Error> {
    let cluster = ClusterOptions {
        retry_backoff: RETRY_BACKOFF,
        ..client_options()
    };
    let cluster = Cluster::connect(&[&options.run.target.broker], cluster)?;
    let producer = ProducerOptions {
        retry_backoff: RETRY_BACKOFF,
        ..ProducerOptions::default()
    };
    let transactions = TransactionOptions {
        id: format!("{}-{number}", topic.name),
        timeout: TRANSACTION_TIMEOUT,
        protocol_max: if options.protocol == 1 {
            TransactionProtocol::V1
        } else {
            TransactionProtocol::V2
        },
    };
    Ok(Producer::transactional(cluster, producer, &transactions)?)
}

fn commit_until_end(
    number: usize,
    mut producer: Producer,
    options: &args::Transactions,
    topic: &Topic,
    singles: &Singles<'_>,
    window: &Window,
) -> Result<Counts, Error> {
    let mut value = singles.value();
    let records = options.records.get();
    let volume = Volume {
        batches: 0,
        records: records.into(),
        bytes: 0,
        payload_bytes: 0,
    };
    let mut partitions = (0..topic.partitions).cycle();
    let mut counts = Counts::new();
    while clock::now() < window.end && !interrupt::is_set() {
        let began = clock::now();
        for (_, partition) in (0..records).zip(&mut partitions) {
            let timestamp = singles.stamp(number, partition, began, &mut value);
            let record = NewRecord {
                timestamp,
                key: None,
                value: Some(&value),
                headers: &[],
            };
            let to = (topic.name.as_str(), Some(partition));
            while producer.offer_record(to, &record)?.is_none() {
                producer.poll(RETRY_BACKOFF)?;
            }
        }
        producer.end_transaction(TransactionResult::Commit)?;
        counts.count(window, volume, began, clock::now());
        // The commit has checked the outcomes.
        while producer.next_outcome().is_some() {}
    }
    Ok(counts)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.header)?;
        writeln!(
            f,
            ": {:.0} commits/s, {:.0} records/s; {} commits in {:.2} s",
            self.commits_per_second, self.records_per_second, self.commits, self.seconds
        )?;
        writeln!(f, "  latency    {} (since the first record)", self.latency)?;
        writeln!(f, "  topic      {}", self.topic)?;
        writeln!(f, "  checked    {}", self.verification)?;
        write!(f, "{}", self.usage)
    }
}
