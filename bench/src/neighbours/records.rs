//! The neighbours that write or read many records. Their work is in megabytes.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use perf::statistics::Random;
use record::Compression;
use types::ByteCount;
use wire::messages::list_offsets;

use super::probe::{self, Run};
use super::site::{self, RECORDS_PER_MB, Role, Site};
use crate::cache::{self, Dirty};
use crate::error::Error;
use crate::load::Reader;
use crate::topic::{OffsetRange, Topic};
use crate::units::{Size, as_f64};
use crate::workload::{Consumer, Lines, Rate, Workload};
use crate::{clock, interrupt, threads};

const CATCH_UP_MB_PER_SECOND: u32 = 100;
const TIERED_SEGMENT_MB: u32 = 16;

/// The most time that a producer allows for the probe's start.
const SPARE_SECONDS: u32 = 300;

pub(super) fn bulk_producer(site: &Site<'_>) -> Result<Run, Error> {
    let workload = site::bulk().at_rate(site.options.scaled(40 * RECORDS_PER_MB));
    let written = site.create(&workload)?;
    beside_producer(site, &written.topic, workload, |measure| Ok(measure()))
}

pub(super) fn gzip_producer(site: &Site<'_>) -> Result<Run, Error> {
    let mut random = Random(1);
    let line = |_| {
        let trace = random.bits();
        let order = random.below(1_000_000);
        format!(
            r#"{{"level":"info","service":"checkout","trace":"{trace:016x}","path":"/orders/{order:06}","code":200}}"#
        )
        .into_bytes()
    };
    let workload = Workload {
        rate: Rate::PerSecond(site.options.scaled(100_000)),
        lines: Lines::new((0..20_000).map(line).collect()).map(Arc::new),
        record_size: Size(ByteCount(99)),
        batch_size: Size(ByteCount(2_190_000)),
        compression: Compression::Gzip,
        // Compressing each batch would make the generator a neighbour too.
        distinct: false,
        ..site::bulk()
    };
    let written = site.create(&workload)?;
    beside_producer(site, &written.topic, workload, |measure| Ok(measure()))
}

pub(super) fn compaction(site: &Site<'_>) -> Result<Run, Error> {
    let segment_size = site.options.scaled(8 << 20).get().max(1 << 20).to_string();
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", &segment_size),
        ("min.cleanable.dirty.ratio", "0.1"),
    ];
    let workload = Workload {
        rate: Rate::PerSecond(site.options.scaled(80_000)),
        keys: site.options.scaled(100_000).get(),
        record_size: Size(ByteCount(125)),
        batch_size: Size(ByteCount::kib(16)),
        topic_config: configs.map(|it| (it.0.to_owned(), it.1.to_owned())).into(),
        ..site::bulk()
    };
    let written = site.filled(&workload, 2 * u64::from(workload.keys))?;
    beside_producer(site, &written.topic, workload, |measure| {
        let before = first_batch(site, &written.topic)?;
        let work = measure();
        if first_batch(site, &written.topic)? == before {
            return Err(Error::Usage(
                "nothing was compacted: raise --seconds, or lower log.cleaner.backoff.ms",
            ));
        }
        Ok(work)
    })
}

pub(super) fn catch_up(site: &Site<'_>) -> Result<Run, Error> {
    let history = site.history(backlog_mb(site))?;
    if let Some(directory) = &site.options.data {
        cache::evict(directory, Dirty::Write)?;
    }
    read_backlog(site, &history.topic)
}

pub(super) fn tiered_catch_up(site: &Site<'_>) -> Result<Run, Error> {
    let configs = [
        ("remote.storage.enable", "true"),
        ("segment.bytes", &(TIERED_SEGMENT_MB << 20).to_string()),
        ("local.retention.ms", "1"),
    ];
    let workload = Workload {
        topic_config: configs.map(|it| (it.0.to_owned(), it.1.to_owned())).into(),
        ..site::bulk()
    };
    // The last segments may stay on the disk.
    let spare = u64::from(2 * TIERED_SEGMENT_MB * RECORDS_PER_MB);
    let history = site.filled(&workload, backlog_end(site).unsigned_abs() + spare)?;
    let mut connection = site.connection()?;
    site::wait_for("local retention to delete the backlog", || {
        let local = history
            .topic
            .offsets(&mut connection, &[0], list_offsets::EARLIEST_LOCAL)?;
        Ok(local[0].1 >= backlog_end(site))
    })?;
    read_backlog(site, &history.topic)
}

/// Runs the probe beside a producer, which starts earlier and ends later because it needs time to
/// encode its batches. `work` gets a function that measures the producer for `--seconds`.
fn beside_producer(
    site: &Site<'_>,
    topic: &Topic,
    mut workload: Workload,
    work: impl FnOnce(&dyn Fn() -> f64) -> Result<f64, Error> + Send,
) -> Result<Run, Error> {
    let seconds = site.options.seconds;
    workload.duration = NonZeroU32::from(seconds).saturating_add(SPARE_SECONDS);
    let (sender, volumes) = mpsc::channel();
    let produce = |sender: mpsc::Sender<u64>| {
        probe::give_way();
        let outcome = site.produce(topic, &workload, Role::Neighbour, |second| {
            let sent = sender.send(second.acked.volume.payload_bytes);
            sent.map_err(|_| Error::Interrupted)
        });
        match outcome {
            Err(Error::Interrupted) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(Error::Usage("the producer ended before the probe")),
        }
    };
    let probe = move || {
        volumes.recv().map_err(|_| Error::NothingMeasured)?;
        probe::beside(site, move |window| {
            volumes.try_iter().for_each(drop);
            work(&|| {
                let bytes = volumes.iter().take(seconds.get().into()).sum();
                if !interrupt::is_set() {
                    clock::sleep_until(window.end);
                }
                as_f64(bytes) / 1e6
            })
        })
    };
    // The producer's error explains that of the probe, so it takes precedence.
    threads::run([sender], produce, || Ok(probe()))?.1
}

/// Returns the offset of the first batch that still has records.
fn first_batch(site: &Site<'_>, topic: &Topic) -> Result<Option<i64>, Error> {
    let mut connection = site.connection()?;
    let ranges = topic.offset_ranges(&mut connection)?;
    let mut reader = Reader::new(connection, topic, Consumer::default(), ranges);
    let mut first = None;
    while first.is_none() && !reader.is_drained() {
        reader.fetch(|_, batch| {
            if batch.header().record_count() > 0 {
                first.get_or_insert_with(|| batch.header().base_offset().get());
            }
            Ok(())
        })?;
    }
    Ok(first)
}

fn backlog_mb(site: &Site<'_>) -> NonZeroU32 {
    let rate = site.options.scaled(CATCH_UP_MB_PER_SECOND);
    rate.saturating_mul(site.options.seconds.into())
}

fn backlog_end(site: &Site<'_>) -> i64 {
    i64::from(backlog_mb(site).get()) * i64::from(RECORDS_PER_MB)
}

/// Reads one batch with each fetch, and none of them twice, because it would then be cached.
fn read_backlog(site: &Site<'_>, topic: &Topic) -> Result<Run, Error> {
    let range = OffsetRange {
        partition: 0,
        start: 0,
        end: backlog_end(site),
    };
    let mut reader = Reader::new(site.connection()?, topic, Consumer::default(), vec![range]);
    let interval = Duration::from_secs(1) / site.options.scaled(CATCH_UP_MB_PER_SECOND).get();
    let fetch = || {
        if reader.is_drained() {
            return Ok(0.0);
        }
        Ok(as_f64(reader.fetch(|_, _| Ok(()))?.records) / f64::from(RECORDS_PER_MB))
    };
    probe::beside(site, |window| probe::paced(window, interval, fetch))
}
