//! `cold` measures how reads of uncached history affect the latency of a tail consumer.
//!
//! A producer sends single records at a fixed rate and a consumer reads them at the tail. In half
//! of the rounds, other consumers repeatedly read a large history topic. Rounds run in the order A
//! B B A, so that drift in the machine's speed affects both sides equally. The history is evicted
//! from the page cache before each pass, and the broker's disk reads confirm that it was cold.

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::Serialize;

use crate::args::{self, TopicOptions};
use crate::cache::{self, Dirty};
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::latency::{Latencies, Percentiles};
use crate::load::Reader;
use crate::measured::Threshold;
use crate::observed::Observed;
use crate::pacer::Slip;
use crate::presets::{self, Load};
use crate::report::Header;
use crate::run::with_topic;
use crate::statistics::Ratio;
use crate::tally::Volume;
use crate::threads;
use crate::topic::Topic;
use crate::units::mib;
use crate::usage::{Usage, Work};
use crate::verification::Verification;
use crate::workload::Acks;

/// The warm-up time of each round. History readers start when it ends.
const WARM_UP: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
    rounds: Vec<Round>,
    /// Latencies of all rounds without history readers.
    quiet: Percentiles,
    /// Latencies of all rounds with history readers.
    disturbed: Percentiles,
    /// The ratio of the tail's p99 latency with readers to that without, over pairs of rounds.
    p99_ratio: Ratio,
    /// The same ratio for the median latency.
    p50_ratio: Ratio,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    requirements: Vec<Threshold>,
    verification: Verification,
}

#[derive(Debug, Serialize)]
struct Round {
    side: Side,
    /// Latency from due time to delivery to the tail consumer.
    end_to_end: Percentiles,
    slip: Slip,
    /// Bytes of history read.
    history_bytes: u64,
    #[serde(flatten)]
    observed: Observed,
    verification: Verification,
    #[serde(flatten)]
    usage: Usage,
}

pub(crate) fn run(options: &args::Cold) -> Result<(), Error> {
    let history = TopicOptions {
        topic: options.history_topic.clone(),
        ..TopicOptions::default()
    };
    let target = &options.target;
    let mut report = with_topic(target, &history, "history", |history| {
        let filled = fill(options, history)?;
        with_topic(target, &TopicOptions::default(), "tail", |tail| {
            measure(options, history, tail, &filled)
        })
    })?;
    let ratio = report.p99_ratio.median;
    report
        .requirements
        .extend(options.ratio_max.map(|bound| Threshold {
            requirement: format!("--ratio-max {bound}"),
            met: ratio <= bound,
            measured: format!("{ratio:.3}"),
        }));
    target.print(&report)
}

/// Fills the history topic if it is empty.
fn fill(options: &args::Cold, history: &Topic) -> Result<Verification, Error> {
    let mut connection = Connection::open(&options.target.broker)?;
    let ranges = history.offset_ranges(&mut connection)?;
    if ranges.iter().any(|it| it.start < it.end) {
        return Ok(Verification::default());
    }
    presets::fill(&options.target, history, options.history)
}

/// Whether the history is read during a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Side {
    Quiet,
    Disturbed,
}

impl Side {
    const BOTH: [Self; 2] = [Self::Quiet, Self::Disturbed];
    const REVERSED: [Self; 2] = [Self::Disturbed, Self::Quiet];
}

fn measure(
    options: &args::Cold,
    history: &Topic,
    tail: &Topic,
    filled: &Verification,
) -> Result<Report, Error> {
    let mut rounds = Vec::new();
    let (mut quiet, mut disturbed) = (Latencies::new(), Latencies::new());
    let orders = [Side::BOTH, Side::REVERSED].into_iter().cycle();
    for side in orders.take(options.pairs.get()).flatten() {
        let (round, latencies) = match side {
            Side::Quiet => quiet_round(options, tail)?,
            Side::Disturbed => disturbed_round(options, history, tail)?,
        };
        match side {
            Side::Quiet => quiet.merge(&latencies),
            Side::Disturbed => disturbed.merge(&latencies),
        }
        rounds.push(round);
    }
    Ok(Report {
        header: options.target.header("cold", options)?,
        requirements: Vec::new(),
        quiet: quiet.percentiles(),
        disturbed: disturbed.percentiles(),
        p99_ratio: ratio(&rounds, |latency| latency.p99_us)?,
        p50_ratio: ratio(&rounds, |latency| latency.p50_us)?,
        verification: Verification::sum(rounds.iter().map(|it| &it.verification).chain([filled])),
        rounds,
    })
}

/// Pairs the n-th disturbed round with the n-th quiet round, which is adjacent in time.
fn ratio(rounds: &[Round], figure: fn(&Percentiles) -> f64) -> Result<Ratio, Error> {
    let figures = |side| {
        let rounds = rounds.iter().filter(move |round| round.side == side);
        rounds.map(|round| figure(&round.end_to_end))
    };
    let pairs: Vec<_> = figures(Side::Disturbed).zip(figures(Side::Quiet)).collect();
    Ratio::of(&pairs).ok_or(Error::NoRatio)
}

fn quiet_round(options: &args::Cold, tail: &Topic) -> Result<(Round, Latencies), Error> {
    let duration = Duration::from_secs(options.seconds.into());
    let round = Load::open(&options.pace, Acks::All, true)?.run(
        &options.target,
        tail,
        WARM_UP,
        duration,
    )?;
    let summary = Round {
        side: Side::Quiet,
        end_to_end: round.end_to_end.latencies.percentiles(),
        slip: round.slips.slip(),
        history_bytes: 0,
        observed: round.observed,
        verification: round.verification,
        usage: Usage::between(&round.first, &round.last, Work::default()),
    };
    Ok((summary, round.end_to_end.latencies))
}

fn disturbed_round(
    options: &args::Cold,
    history: &Topic,
    tail: &Topic,
) -> Result<(Round, Latencies), Error> {
    let mut readers = Vec::new();
    for _ in 0..options.readers.get() {
        let mut connection = Connection::open(&options.target.broker)?;
        let ranges = history.offset_ranges(&mut connection)?;
        readers.push(Reader::new(
            connection,
            history,
            options.sizes.consumer(),
            ranges,
        ));
    }
    if let Some(directory) = &options.data {
        cache::evict(directory, Dirty::Write)?;
    }
    let stop = AtomicBool::new(false);
    let (volumes, (mut round, latencies)) = threads::run(
        readers,
        |reader| read_until(reader, options.data.as_deref(), &stop),
        || {
            let round = quiet_round(options, tail);
            stop.store(true, Ordering::Relaxed);
            round
        },
    )?;
    round.side = Side::Disturbed;
    round.history_bytes = volumes.iter().map(|volume| volume.bytes).sum();
    Ok((round, latencies))
}

/// Reads the history repeatedly until `stop` is set, evicting it from the page cache between
/// passes.
fn read_until(mut reader: Reader, data: Option<&Path>, stop: &AtomicBool) -> Result<Volume, Error> {
    let mut volume = Volume::default();
    clock::sleep(WARM_UP);
    while !stop.load(Ordering::Relaxed) {
        volume.add(reader.fetch(|_, _| Ok(()))?);
        if reader.is_drained() {
            if let Some(directory) = data {
                cache::evict(directory, Dirty::Keep)?;
            }
            reader.rewind();
        }
    }
    Ok(volume)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for round in &self.rounds {
            writeln!(
                f,
                "{:9}  {}; history {:.0} MiB{}",
                match round.side {
                    Side::Quiet => "quiet",
                    Side::Disturbed => "disturbed",
                },
                round.end_to_end,
                mib(round.history_bytes),
                if round.slip.valid {
                    ""
                } else {
                    "; the generator was late: INVALID"
                }
            )?;
            writeln!(f, "{}", round.usage)?;
        }
        writeln!(f, "tail, all quiet rounds      {}", self.quiet)?;
        writeln!(f, "tail, all disturbed rounds  {}", self.disturbed)?;
        write!(
            f,
            "cold: p99 at the tail with readers / without: {}; p50: {:.2}",
            self.p99_ratio, self.p50_ratio.median
        )
    }
}
