//! `queue` runs the workers of one share group, either on a backlog or on records that are produced
//! at a fixed rate.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use client::blocking::{Admin, Cluster, Producer, ShareConsumer, ShareOptions};
use client::producer::{Outcome, ProducerOptions};
use client::share::{Delivery, Verdict};
use record::NewRecord;
use serde::Serialize;
use types::{ByteCount, CollectMap, Monotonic, Offset};

use crate::args::{self, AcquireMode};
use crate::connection::{Connection, client_options};
use crate::deliveries::Deliveries;
use crate::description::Description;
use crate::error::Error;
use crate::latency::Percentiles;
use crate::load::{Layout, SentAs, Singles};
use crate::report::{Header, Since};
use crate::run::{sampled, with_topic};
use crate::tally::{Counts, Window};
use crate::topic::Topic;
use crate::units::{self, as_f64};
use crate::usage::{Usage, Work};
use crate::verification::Verification;
use crate::workload::Acks;
use crate::{clock, interrupt};

/// The longest wait of a fetch. The last acknowledgements of a backlog are confirmed only after it.
const FETCH_WAIT: Duration = Duration::from_millis(100);

/// The time allowed for all workers to get their partitions.
const JOIN_TIMEOUT: Duration = Duration::from_mins(1);

/// Records are lost if the group delivers none of them for this long. By default, no lock lasts
/// longer than a minute.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(70);

/// With a rate, workers wait this long after the end of the run for the records that were due.
const LATE_WAIT: Duration = Duration::from_secs(10);

/// The number of records in a fetch after the measurement.
const DRAIN_RECORDS: i32 = 10_000;

/// The default of Kafka's Java producer.
const BATCH_SIZE: ByteCount = ByteCount::kib(16);

/// A value must have room for its due time.
const DUE_SIZE: usize = 8;

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
    topic: Description,
    /// The time from the end of the warm-up to the last acknowledgement, or to the end of the run
    /// if that is later and no backlog was drained.
    seconds: f64,
    /// The records whose acceptance the broker has confirmed.
    records: u64,
    records_per_second: f64,
    /// The fetches that returned records.
    fetches: u64,
    /// The size of the fetched batches, divided by `records`.
    bytes_per_record: f64,
    latency_since: Since,
    /// With a rate, the time until a record's first delivery. Otherwise the time of a fetch.
    latency: Percentiles,
    /// With a rate, the records that are not in `latency` because no worker got them in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    unread_records: Option<u64>,
    verification: Verification,
    /// Resource usage, where each record counts as one request.
    #[serde(flatten)]
    usage: Usage,
}

/// The state that the threads of a run share.
struct Load<'a> {
    options: &'a args::Queue,
    topic: &'a Topic,
    window: Window,
    accepted: AtomicU64,
    arrivals: Arrivals,
    singles: &'a Singles<'a>,
}

/// The progress of the records that are produced at a fixed rate.
#[derive(Default)]
struct Arrivals {
    /// Set once the producer has finished.
    produced: OnceLock<u64>,
    delivered: AtomicU64,
}

impl Arrivals {
    fn unread(&self) -> Option<u64> {
        let produced = self.produced.get()?;
        Some(produced.saturating_sub(self.delivered.load(Ordering::Relaxed)))
    }

    /// Returns whether workers must go on, so that a stall at the `end` of the run counts in full.
    fn are_awaited(&self, now: Monotonic, end: Monotonic) -> bool {
        now < end || (self.unread() != Some(0) && now < end.after(LATE_WAIT))
    }
}

pub(crate) fn run(options: &args::Queue) -> Result<(), Error> {
    let args::Run { target, topic, .. } = &options.run;
    if options.record_size.as_usize() < DUE_SIZE {
        return Err(Error::Usage("--record-size must be at least 8 bytes"));
    }
    interrupt::listen()?;
    let report = with_topic(target, topic, "queue", |topic| {
        let group = format!("bench-queue-{}", clock::wall().0);
        let report = measure(options, topic, &group);
        // After a failure, the group may still have members.
        let deleted = Admin::new(&mut connect(options)?).delete_group(&group);
        report.and_then(|report| Ok(deleted.map(|()| report)?))
    })?;
    target.print(&report)
}

fn measure(options: &args::Queue, topic: &Topic, group: &str) -> Result<Report, Error> {
    start_at_the_end(options, topic, group)?;
    let size = options.record_size.as_usize();
    let layout = options
        .rate
        .map_or_else(|| Layout::numbered(size), |_| Layout::timed(size));
    let singles = &Singles::new(&options.run.target, topic, 1, size, layout)?;
    let mut deliveries = Deliveries::default();
    if options.rate.is_none() {
        let backlog = (0..options.backlog).map(|_| clock::now());
        deliveries = produce(options, topic, singles, backlog)?;
    }
    let workers = join(options, topic, group)?.into_iter().map(Some);
    let roles: Vec<_> = workers.chain(options.rate.map(|_| None)).collect();
    let (probe, length) = (options.run.target.probe(), &options.run.length);
    let load = Load {
        options,
        topic,
        window: Window::new(clock::now(), length.warm_up(), length.measured()),
        accepted: AtomicU64::new(0),
        arrivals: Arrivals::default(),
        singles,
    };
    let (per_thread, first, last) = sampled(probe, &load.window, roles, |it| load.play(it))?;
    let (per_thread, delivered): (Vec<_>, Vec<_>) = per_thread.into_iter().unzip();
    for it in &delivered {
        deliveries.add(it);
    }
    let (counts, mut elapsed) = Counts::sum(&load.window, &per_thread);
    if !load.is_drained() && !interrupt::is_set() {
        elapsed = elapsed.max(length.measured());
    }
    let records = counts.volume.records;
    if records == 0 {
        interrupt::check()?;
        return Err(Error::Usage(
            "no record was accepted after the warm-up; is --backlog too small?",
        ));
    }
    let seconds = elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
    let work = Work {
        requests: records,
        bytes: 0,
        payload_bytes: 0,
    };
    Ok(Report {
        header: options.run.target.header("queue", options)?,
        topic: Description::fetch(&options.run.target.broker, topic, Acks::All)?,
        seconds,
        records,
        records_per_second: as_f64(records) / seconds,
        fetches: counts.requests,
        bytes_per_record: as_f64(counts.volume.bytes) / as_f64(records),
        latency_since: options.rate.map_or(Since::Sent, |_| Since::Due),
        latency: counts.latencies.percentiles(),
        unread_records: load.arrivals.unread(),
        verification: load.verify(group, deliveries)?,
        usage: Usage::between(&first, &last, work),
    })
}

fn connect(options: &args::Queue) -> Result<Cluster, Error> {
    Ok(Cluster::connect(
        &[&options.run.target.broker],
        client_options(),
    )?)
}

/// Creates the group, so that it gets exactly the records of this run.
fn start_at_the_end(options: &args::Queue, topic: &Topic, group: &str) -> Result<(), Error> {
    let ranges = topic.offset_ranges(&mut Connection::open(&options.run.target.broker)?)?;
    let ends = ranges.iter();
    let ends =
        ends.filter_map(|it| Some(((topic.name.clone(), it.partition), Offset::new(it.end)?)));
    let results =
        Admin::new(&mut connect(options)?).reset_share_offsets(group, &ends.collect_map())?;
    let refusal = results.into_values().find_map(Result::err);
    refusal.map_or(Ok(()), |it| Err(client::Error::refused(group, it).into()))
}

fn new_worker(options: &args::Queue, topic: &Topic, group: &str) -> Result<ShareConsumer, Error> {
    let share = ShareOptions {
        group: group.to_owned(),
        topics: vec![topic.name.clone()],
        is_batch_optimized: options.mode == AcquireMode::BatchOptimized,
        fetch_size: options.max_bytes.0,
    };
    Ok(ShareConsumer::new(connect(options)?, share)?)
}

fn join(options: &args::Queue, topic: &Topic, group: &str) -> Result<Vec<ShareConsumer>, Error> {
    let mut workers = Vec::new();
    for _ in 0..options.consumers.get() {
        workers.push(new_worker(options, topic, group)?);
    }
    let deadline = clock::now().after(JOIN_TIMEOUT);
    while clock::now() < deadline {
        let mut are_assigned = true;
        for worker in &mut workers {
            are_assigned &= worker.heartbeat()?;
        }
        if are_assigned || interrupt::is_set() {
            return Ok(workers);
        }
        clock::sleep(FETCH_WAIT);
    }
    let (what, limit) = ("joining the share group", JOIN_TIMEOUT);
    Err(client::Error::TimedOut { what, limit }.into())
}

/// Produces one record for each due time, and waits until all are acknowledged.
fn produce(
    options: &args::Queue,
    topic: &Topic,
    singles: &Singles<'_>,
    times: impl Iterator<Item = Monotonic>,
) -> Result<Deliveries, Error> {
    let mut batching = ProducerOptions {
        batch_size: BATCH_SIZE,
        ..ProducerOptions::default()
    };
    if options.rate.is_some() {
        batching.linger = Duration::ZERO;
    }
    let producer = &mut Producer::new(connect(options)?, batching);
    let mut value = singles.value();
    let mut pending = 0;
    let mut deliveries = Deliveries::default();
    for (due, partition) in times.zip((0..topic.partitions).cycle()) {
        if interrupt::is_set() {
            break;
        }
        while clock::now() < due {
            producer.poll(due.since(clock::now()))?;
        }
        let timestamp = singles.stamp(0, partition, due, &mut value);
        let record = NewRecord {
            timestamp,
            key: None,
            value: Some(&value),
            headers: &[],
        };
        while (producer.offer_record((&topic.name, Some(partition)), &record)?).is_none() {
            producer.poll(FETCH_WAIT)?;
        }
        if options.rate.is_some() {
            producer.poll(Duration::ZERO)?;
        }
        pending = pending + 1 - take_outcomes(producer, &mut deliveries)?;
    }
    while pending > 0 {
        producer.poll(FETCH_WAIT)?;
        pending -= take_outcomes(producer, &mut deliveries)?;
    }
    Ok(deliveries)
}

/// Returns the number of records that were acknowledged since the last call.
fn take_outcomes(producer: &mut Producer, deliveries: &mut Deliveries) -> Result<usize, Error> {
    let outcomes = std::iter::from_fn(|| producer.next_outcome());
    let counts = outcomes.map(|outcome| match outcome {
        Outcome::Delivered {
            partition,
            base_offset,
            records,
            ..
        } => {
            deliveries.produce(partition, base_offset, units::count(records.len()));
            Ok(records.len())
        }
        Outcome::Failed { topic, refusal, .. } => {
            Err(client::Error::refused(&*topic, refusal).into())
        }
    });
    counts.sum()
}

impl Load<'_> {
    /// With a rate, the thread that has no worker produces.
    fn play(&self, worker: Option<ShareConsumer>) -> Result<(Counts, Deliveries), Error> {
        if let Some(worker) = worker {
            return self.work(worker);
        }
        let rate = self.options.rate.map_or(1, NonZeroU32::get);
        // The first time is taken once the producer has connected.
        let mut start = None;
        let due =
            |it| (*start.get_or_insert_with(clock::now)).after(Duration::from_secs(it) / rate);
        let times = (0..).map(due).take_while(|it| *it < self.window.end);
        let mut count = 0;
        let produced = produce(
            self.options,
            self.topic,
            self.singles,
            times.inspect(|_| count += 1),
        );
        // After a failure, the workers have nothing to wait for.
        self.arrivals
            .produced
            .get_or_init(|| produced.as_ref().map_or(0, |_| count));
        Ok((Counts::new(), produced?))
    }

    fn is_drained(&self) -> bool {
        self.options.rate.is_none() && self.accepted.load(Ordering::Relaxed) >= self.options.backlog
    }

    fn has_work(&self, now: Monotonic) -> bool {
        match self.options.rate {
            Some(_) => self.arrivals.are_awaited(now, self.window.end),
            None => now < self.window.end && !self.is_drained(),
        }
    }

    fn work(&self, mut worker: ShareConsumer) -> Result<(Counts, Deliveries), Error> {
        let (options, mut counts) = (self.options, Counts::new());
        let mut delivered = Deliveries::default();
        while self.has_work(clock::now()) && !interrupt::is_set() {
            let (sent_at, before) = (clock::now(), worker.totals());
            let deliveries = worker.poll(options.max_records, FETCH_WAIT)?;
            worker.take_ack_failure().map_or(Ok(()), Err)?;
            let (now, after) = (clock::now(), worker.totals());
            let accepted = after.accepted - before.accepted;
            self.accepted.fetch_add(accepted, Ordering::Relaxed);
            if now >= self.window.start && (accepted > 0 || !deliveries.is_empty()) {
                counts.requests += u64::from(!deliveries.is_empty());
                counts.volume.records += accepted;
                counts.volume.bytes += after.bytes - before.bytes;
                counts.last = now;
                if options.rate.is_none() && !deliveries.is_empty() {
                    counts.latencies.record(now.since(sent_at));
                }
            }
            if options.rate.is_some() {
                let first = deliveries.iter().filter(|it| it.count == 1);
                let mut arrived = 0;
                for due in first.filter_map(|it| self.read(it)?.0) {
                    arrived += 1;
                    if now >= self.window.start {
                        counts.latencies.record(now.since(due));
                    }
                }
                self.arrivals
                    .delivered
                    .fetch_add(arrived, Ordering::Relaxed);
            }
            for delivery in &deliveries {
                if let Some(time) = options.work {
                    clock::sleep(time.0);
                }
                let verdict = self.verdict(delivery);
                worker.acknowledge(delivery, verdict);
                self.note(delivery, verdict, &mut delivered);
            }
        }
        worker.close()?;
        Ok((counts, delivered))
    }

    fn note(&self, delivery: &Delivery, verdict: Verdict, deliveries: &mut Deliveries) {
        let is_same = self
            .read(delivery)
            .map_or(!self.topic.is_temporary, |it| it.1);
        deliveries.changed += u64::from(!is_same);
        if verdict == Verdict::Accept {
            let record = &delivery.record;
            deliveries.accept(record.partition, record.offset.get().unsigned_abs());
        }
    }

    /// Checks the log, and that the group delivers each of its records.
    fn verify(&self, group: &str, mut deliveries: Deliveries) -> Result<Verification, Error> {
        let outstanding = self.drain(group, &mut deliveries)?;
        let mut it = self.singles.verify(SentAs::Acknowledged);
        deliveries.judge(&mut it);
        if self.options.run.target.no_read_back || interrupt::is_set() {
            it.unchecked = it.unchecked.max(outstanding);
        } else {
            it.lost = it.lost.max(outstanding);
        }
        Ok(it)
    }

    /// Accepts what the workers have left, and returns the number of records that did not arrive.
    fn drain(&self, group: &str, deliveries: &mut Deliveries) -> Result<u64, Error> {
        let target = &self.options.run.target;
        let mut connection = Connection::open(&target.broker)?;
        let mut count = |it: &Deliveries| {
            self.topic
                .offset_ranges(&mut connection)
                .map(|logs| it.outstanding(&logs))
        };
        let mut outstanding = count(deliveries)?;
        if outstanding == 0 || target.no_read_back {
            return Ok(outstanding);
        }
        let mut worker = new_worker(self.options, self.topic, group)?;
        let mut deadline = clock::now().after(DELIVERY_TIMEOUT);
        while outstanding > 0 && clock::now() < deadline && !interrupt::is_set() {
            for delivery in &worker.poll(DRAIN_RECORDS, FETCH_WAIT)? {
                worker.acknowledge(delivery, Verdict::Accept);
                self.note(delivery, Verdict::Accept, deliveries);
            }
            worker.take_ack_failure().map_or(Ok(()), Err)?;
            let left = count(deliveries)?;
            if left < outstanding {
                outstanding = left;
                deadline = clock::now().after(DELIVERY_TIMEOUT);
            }
        }
        worker.close()?;
        Ok(outstanding)
    }

    /// Returns the due time of a record of this run, and whether its value is unchanged.
    fn read(&self, delivery: &Delivery) -> Option<(Option<Monotonic>, bool)> {
        let record = &delivery.record;
        self.singles.read(record.partition, record.value.as_ref()?)
    }

    /// Releases only first deliveries, so that no record is given up.
    fn verdict(&self, delivery: &Delivery) -> Verdict {
        // The factor spreads the released records over each hundred.
        let rank = delivery.record.offset.get() % 100 * 37 % 100;
        if delivery.count == 1 && rank < i64::from(self.options.release_percent) {
            Verdict::Release
        } else {
            Verdict::Accept
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.header)?;
        writeln!(
            f,
            ": {:.0} records/s, {:.0} bytes fetched per record; {} records in {} fetches and {:.2} s",
            self.records_per_second,
            self.bytes_per_record,
            self.records,
            self.fetches,
            self.seconds
        )?;
        writeln!(f, "  latency    {} ({})", self.latency, self.latency_since)?;
        if let Some(unread) = self.unread_records.filter(|it| *it > 0) {
            writeln!(
                f,
                "  unread     {unread} records, which the latency leaves out"
            )?;
        }
        writeln!(f, "  topic      {}", self.topic)?;
        writeln!(f, "  checked    {}", self.verification)?;
        write!(f, "{}", self.usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_outlast_the_run_until_every_record_has_arrived() {
        let at = |seconds| Monotonic::from_start(Duration::from_secs(seconds));
        let awaited = |it: &Arrivals| [2, 6, 13].map(|now| it.are_awaited(at(now), at(3)));
        let arrivals = Arrivals::default();
        arrivals.delivered.store(200, Ordering::Relaxed);
        assert_eq!(awaited(&arrivals), [true, true, false]);
        arrivals.produced.set(600).unwrap();
        assert_eq!(awaited(&arrivals), [true, true, false]);
        assert_eq!(arrivals.unread(), Some(400));
        arrivals.delivered.store(600, Ordering::Relaxed);
        assert_eq!(awaited(&arrivals), [true, false, false]);
    }
}
