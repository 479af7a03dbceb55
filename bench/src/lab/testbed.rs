//! Creates the topics of a workload, runs it, and deletes the topics afterwards.

use std::path::Path;

use crate::args::LoadOptions;
use crate::clock;
use crate::error::Error;
use crate::floor::{self, Floor};
use crate::load::{self, Cluster, Job, Second, Topology};
use crate::output::{ProgressLine, Row, RunResult};
use crate::topic::{Topic, TopicSpec};
use crate::usage::Probe;
use crate::workload::{self, Workload};

/// A cluster on which the workload's topics are ready.
#[derive(Debug)]
pub(crate) struct Testbed<'a> {
    options: &'a LoadOptions,
    cluster: Cluster,
    topics: Vec<Topic>,
    /// The baseline for results. It is only set if the brokers are on this machine.
    floor: Option<Floor>,
}

/// The source of a new topic's partition count and replication factor.
#[derive(Clone, Copy, Debug)]
enum TopicSize {
    Workload,
    /// The broker's defaults.
    Defaults,
}

/// A callback that receives the counts of each second during a run.
pub(crate) type ProgressCallback<'a> = &'a mut dyn FnMut(&Second) -> Result<(), Error>;

impl<'a> Testbed<'a> {
    /// Creates the workload's topics. Topics that already exist are reused.
    pub(crate) fn create(options: &'a LoadOptions, workload: &Workload) -> Result<Self, Error> {
        Self::create_with_size(options, workload, TopicSize::Workload)
    }

    /// Like [`Self::create`], but with the broker's default partition count and replication factor.
    pub(crate) fn create_with_defaults(
        options: &'a LoadOptions,
        workload: &Workload,
    ) -> Result<Self, Error> {
        Self::create_with_size(options, workload, TopicSize::Defaults)
    }

    fn create_with_size(
        options: &'a LoadOptions,
        workload: &Workload,
        size: TopicSize,
    ) -> Result<Self, Error> {
        let floor = if floor::is_local(&options.broker) {
            Floor::find(options.floor.as_deref())?
        } else {
            None
        };
        let cluster = Cluster::new(&options.broker);
        let mut connection = cluster.connect()?;
        let base = match &options.topic {
            Some(name) => name.clone(),
            None => format!("bench-run-{}", clock::wall().0),
        };
        let count = workload.topics.get();
        let name = |index| match count {
            1 => base.clone(),
            _ => format!("{base}-{index}"),
        };
        let names: Vec<String> = (0..count).map(name).collect();
        let configs: Vec<_> = workload.topic_config.clone().into_iter().collect();
        let (partitions, replicas) = match size {
            TopicSize::Workload => (
                i32::try_from(workload.partitions.get()).unwrap_or(i32::MAX),
                i16::try_from(workload.replication_factor.get()).unwrap_or(i16::MAX),
            ),
            TopicSize::Defaults => (-1, -1),
        };
        let specs = names.iter().map(|name| TopicSpec {
            name,
            partitions,
            replicas,
            configs: &configs,
        });
        let specs: Vec<_> = specs.collect();
        let (topics, _) = load::ensure(&mut connection, &specs)?;
        Ok(Self {
            options,
            cluster,
            topics,
            floor,
        })
    }

    /// Runs the workload once. If `records` is set, the run ends after that many records instead of
    /// after its duration.
    pub(crate) fn run(
        &self,
        workload: &Workload,
        records: Option<u64>,
        on_second: ProgressCallback<'_>,
    ) -> Result<RunResult, Error> {
        let topology = Topology::fetch(&mut self.cluster.connect()?, &self.topics)?;
        let job = Job {
            workload,
            records,
            cluster: &self.cluster,
            topics: &self.topics,
            topology: &topology,
            probe: Probe {
                brokers: &self.options.pid,
            },
        };
        // Only `producer-perf` sets `records`, and it prints its own progress lines.
        let live = records
            .is_none()
            .then(|| ProgressLine::new(workload.warm_up.into(), workload.duration.get().into()));
        let mut series = Vec::new();
        let outcome = job.run(|second| {
            let row = Row::of(second);
            if let Some(live) = &live {
                live.show(&row);
            }
            series.push(row);
            on_second(second)
        })?;
        let label = self.options.label.as_ref();
        let mut result = RunResult::new(workload, label, &outcome, series);
        let p50_us = result.latency.as_ref().map(|latency| latency.p50_us);
        let broker = result.usage.broker.as_ref();
        let cpu_s_per_gib = broker.and_then(|broker| broker.cpu_s_per_gib);
        let floor = self.floor.as_ref();
        result.floor = floor.map(|floor| floor.distance(p50_us, cpu_s_per_gib));
        Ok(result)
    }

    /// Deletes the topics, unless `--topic` named them.
    pub(crate) fn clean_up(self) -> Result<(), Error> {
        if self.options.topic.is_none() {
            let mut connection = self.cluster.connect()?;
            for topic in &self.topics {
                topic.delete(&mut connection)?;
            }
        }
        Ok(())
    }
}

/// Loads a workload, warns about ignored keys, and applies the command-line overrides.
pub(crate) fn workload(path: &Path, options: &LoadOptions) -> Result<Workload, Error> {
    let (mut workload, ignored) = workload::load(path)?;
    for line in ignored {
        eprintln!("riverrun-bench: {line}");
    }
    apply_overrides(options, &mut workload);
    Ok(workload)
}

/// Applies the command-line overrides to a workload.
pub(crate) fn apply_overrides(options: &LoadOptions, workload: &mut Workload) {
    if let Some(rate) = options.rate {
        workload.rate = rate;
    }
    if let Some(seconds) = options.seconds.and_then(std::num::NonZeroU32::new) {
        workload.duration = seconds;
    }
    if let Some(warm_up) = options.warm_up {
        workload.warm_up = warm_up;
    }
}

/// Fails if the generator was late so often that the result does not describe the broker.
pub(crate) fn check(result: &RunResult) -> Result<(), Error> {
    match result.slip {
        Some(slip) if !slip.valid => Err(Error::Slipped {
            late_percent: slip.late_percent,
        }),
        _ => Ok(()),
    }
}
