//! Creates the topics of a workload, runs it, and deletes the topics afterwards.

use std::cell::{Cell, RefCell};
use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use client::admin::NewTopic;
use client::properties::Properties;
use types::ErrorCode;

use crate::args::LoadOptions;
use crate::description::Description;
use crate::error::Error;
use crate::floor::{self, Floor};
use crate::identity::Software;
use crate::incidents::INCIDENTS;
use crate::load::{Barrier, Cluster, Job, Payload, Second};
use crate::measured::Measured;
use crate::output::{Heading, Probed, ProgressLine, Row, RunResult};
use crate::pacer::SLIP_MAX;
use crate::topic::{self, Topic};
use crate::topic_configs::TopicConfigs;
use crate::usage::Probe;
use crate::verification::{self, Verification};
use crate::workload::{Driver, Rate, Role, Workload};
use crate::{capacity, clock, interrupt, security};

const DEFAULT_BROKER: &str = "127.0.0.1:9092";

/// The time limit for reaching a cluster that may be changing its leaders.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// The search for the highest rate tries each rate for this long, as the OpenMessaging Benchmark
/// does.
const PROBE_SECONDS: NonZeroU32 = NonZeroU32::new(3).unwrap();

/// A rate is sustainable if the records of the last second wait no longer than this, beyond the
/// linger time. A higher rate builds a queue that grows from second to second.
const QUEUEING_MAX: Duration = Duration::from_millis(100);

/// A workload, and the cluster to run it on.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) options: LoadOptions,
    pub(crate) workload: Workload,
    /// The client properties, which hold the security settings.
    pub(crate) properties: Properties,
}

impl Plan {
    /// Returns one plan for each cluster. With two, each has a label that tells it from the other.
    pub(crate) fn for_clusters(
        workload: &Workload,
        clusters: &[LoadOptions],
    ) -> Result<Vec<Self>, Error> {
        let plans = clusters
            .iter()
            .map(|it| Self::with_one_driver(workload.clone(), it));
        let mut plans = plans.collect::<Result<Vec<_>, _>>()?;
        Self::name_sides(&mut plans)?;
        Ok(plans)
    }

    /// Labels the plans of two clusters with their software, or else with their addresses.
    pub(crate) fn name_sides(plans: &mut [Self]) -> Result<(), Error> {
        let [own, peer] = plans else { return Ok(()) };
        let name = |plan: &Self| match &plan.options.label {
            Some(label) => Ok(label.clone()),
            None => plan.connect().map(|it| it.1.name),
        };
        let mut names = [name(own)?, name(peer)?];
        if names[0] == names[1] && own.broker() != peer.broker() {
            names = [&own, &peer].map(|it| format!("{} at {}", names[0], it.broker()));
        } else if names[0] == names[1] {
            names[1].push_str(" (peer)");
        }
        [own.options.label, peer.options.label] = names.map(Some);
        Ok(())
    }

    /// Switches to this cluster's security settings, and waits for its brokers.
    pub(super) fn connect(&self) -> Result<(Cluster, Software), Error> {
        security::set(&self.properties)?;
        let cluster = Cluster::new(self.broker());
        if let Some(count) = self.options.wait_for_brokers {
            cluster.wait_for_brokers(count)?;
        }
        let software = Software::find(&mut cluster.connect()?, &self.options.pid);
        Ok((cluster, software))
    }

    fn with_one_driver(workload: Workload, options: &LoadOptions) -> Result<Self, Error> {
        if options.driver.len() > 1 {
            return Err(Error::Usage("only `run` accepts several driver files"));
        }
        let driver = options
            .driver
            .first()
            .map(|it| Driver::load(it))
            .transpose()?;
        let plan = Self::new(workload, driver.as_ref(), options)?;
        if plan.workload.role == Role::Consumer {
            return Err(Error::Usage("only `run` accepts the consumer role"));
        }
        Ok(plan)
    }

    /// Applies the driver and then the command line to a workload, and checks the result.
    pub(crate) fn new(
        mut workload: Workload,
        driver: Option<&Driver>,
        options: &LoadOptions,
    ) -> Result<Self, Error> {
        let mut properties = Properties::default();
        if let Some(driver) = driver {
            driver.apply(&mut workload)?;
            properties = driver.producer.clone();
        }
        for (name, value) in security::read(options.command_config.as_deref())?.iter() {
            properties.set(name, value);
        }
        options.overrides.apply(&mut workload)?;
        workload.settle();
        if workload.role != Role::Both && options.topic.is_none() {
            return Err(Error::Usage(
                "a role needs the --topic that producers and consumers share",
            ));
        }
        workload.check()?;
        Payload::of(&workload)?;
        workload.note_differences();
        Ok(Self {
            options: options.clone(),
            workload,
            properties,
        })
    }

    fn topic_names(&self) -> Vec<String> {
        // Runs that start in the same millisecond must not delete each other's topics.
        let (process, suffix) = (std::process::id(), &self.options.topic_suffix);
        let fresh = || format!("bench-run-{}-{process}{suffix}", clock::wall().0);
        let base = self.options.topic.clone().unwrap_or_else(fresh);
        match self.workload.topics.get() {
            1 => vec![base],
            count => (0..count).map(|index| format!("{base}-{index}")).collect(),
        }
    }

    pub(crate) fn broker(&self) -> &str {
        let configured = self.properties.get("bootstrap.servers");
        self.options
            .broker
            .as_deref()
            .or(configured)
            .unwrap_or(DEFAULT_BROKER)
    }
}

/// A cluster on which the workload's topics are ready. Dropping it deletes them, unless `--topic`
/// named them.
#[derive(Debug)]
pub(crate) struct Testbed<'a> {
    options: &'a LoadOptions,
    cluster: Cluster,
    pub(crate) software: Software,
    topics: Vec<Topic>,
    /// Those of the first topic.
    configs: TopicConfigs,
    /// The names of the topics to delete.
    temporary: Vec<String>,
    /// The baseline for results. It is only set if the brokers are on this machine.
    floor: Option<Floor>,
    /// The sum over all runs, including those that no result shows.
    verification: RefCell<Verification>,
    /// Set once a run has left records that may still arrive during a later one.
    has_stragglers: Cell<bool>,
    /// Set if runs must start together with other parts.
    pub(super) barrier: Option<&'a RefCell<Barrier>>,
}

/// A callback that receives the counts of each second during a run.
pub(crate) type ProgressCallback<'a> = &'a mut dyn FnMut(&Second) -> Result<(), Error>;

impl<'a> Testbed<'a> {
    /// Creates the workload's topics. Topics that already exist are reused.
    pub(crate) fn create(plan: &'a Plan) -> Result<Self, Error> {
        let partitions = i32::try_from(plan.workload.partitions.get()).unwrap_or(i32::MAX);
        let replicas = i16::try_from(plan.workload.replication_factor.get()).unwrap_or(i16::MAX);
        Self::create_with_size(plan, Some(partitions), Some(replicas))
    }

    /// Like [`Self::create`], but with the broker's default partition count and replication factor.
    pub(crate) fn create_with_defaults(plan: &'a Plan) -> Result<Self, Error> {
        Self::create_with_size(plan, None, None)
    }

    fn create_with_size(
        plan: &'a Plan,
        partitions: Option<i32>,
        replication: Option<i16>,
    ) -> Result<Self, Error> {
        let Plan {
            options, workload, ..
        } = plan;
        let floor = if floor::is_local(plan.broker()) {
            Floor::find(options.floor.as_deref())?
        } else {
            None
        };
        Probe {
            brokers: &options.pid,
        }
        .sample()?;
        let (cluster, software) = plan.connect()?;
        let mut connection = cluster.connect()?;
        interrupt::listen()?;
        let mut testbed = Self {
            options,
            cluster,
            software,
            topics: Vec::new(),
            configs: TopicConfigs::default(),
            temporary: Vec::new(),
            floor,
            verification: RefCell::default(),
            has_stragglers: Cell::new(false),
            barrier: None,
        };
        let names = plan.topic_names();
        for name in &names {
            interrupt::check()?;
            let new = NewTopic {
                name: name.clone(),
                partitions,
                replication,
                configs: workload.topic_config.clone(),
            };
            topic::create(&mut connection, new)?;
            testbed
                .temporary
                .extend(options.topic.is_none().then(|| name.clone()));
        }
        let (topics, topology) = testbed.cluster.wait_for_topics(&mut connection, &names)?;
        if topics
            .iter()
            .any(|it| it.partitions != topics[0].partitions)
        {
            return Err(Error::Usage(
                "the topics exist with different numbers of partitions",
            ));
        }
        testbed.configs = TopicConfigs::fetch(&mut connection, &names[0]);
        testbed.topics = topics;
        for topic in &mut testbed.topics {
            topic.is_temporary = options.topic.is_none();
        }
        testbed.cluster.add_brokers(&topology);
        Ok(testbed)
    }

    pub(crate) fn verification(&self) -> Verification {
        self.verification.borrow().clone()
    }

    /// Starts a result that describes this cluster.
    pub(crate) fn heading(&self, work: &'static str, workload: &Workload) -> Heading {
        let topic = Description::new(
            &self.topics[0],
            &self.configs,
            &self.software,
            workload.acks,
        );
        let effective = self.effective(workload, &topic);
        let software = Some(self.software.clone());
        let mut heading = Heading::new(work, self.options.label.as_ref(), effective, software);
        heading.topic = Some(topic);
        heading.peer = self.options.is_peer;
        heading
    }

    /// Returns the workload with the settings that its topic really has, and a note for each one
    /// that differs.
    fn effective(&self, workload: &Workload, topic: &Description) -> Workload {
        let mut it = workload.clone();
        let mut differences = Vec::new();
        it.partitions = NonZeroU32::new(topic.partitions.unsigned_abs()).unwrap_or(it.partitions);
        if it.partitions != workload.partitions {
            differences.push(format!(
                "partitions {}, not {}",
                it.partitions, workload.partitions
            ));
        }
        let replicas = u16::try_from(topic.replication_factor).ok();
        let replicas = replicas
            .and_then(NonZeroU16::new)
            .unwrap_or(it.replication_factor);
        if replicas != it.replication_factor {
            differences.push(format!(
                "replicas {replicas}, not {}",
                it.replication_factor
            ));
            it.replication_factor = replicas;
        }
        // A new topic has the configs, although the broker may spell their values differently.
        for (name, wanted) in it
            .topic_config
            .iter_mut()
            .filter(|_| self.options.topic.is_some())
        {
            if let Some(real) = self.configs.get(name).filter(|it| it != wanted) {
                differences.push(format!("{name}={real}, not {wanted}"));
                real.clone_into(wanted);
            }
        }
        let name = &self.topics[0].name;
        let notes = differences
            .iter()
            .map(|it| format!("the topic {name} has {it}"));
        it.notes.extend(notes);
        it
    }

    /// Runs the workload, after searching for its rate if it asks for that.
    pub(crate) fn measure(
        &self,
        workload: &Workload,
        on_second: ProgressCallback<'_>,
    ) -> Result<RunResult, Error> {
        let (true, Rate::PerSecond(first)) = (workload.search, workload.rate) else {
            return self.run(workload, None, on_second);
        };
        let mut search = Vec::new();
        let mut warm_up = workload.warm_up;
        let highest = capacity::search(first, |rate| {
            let probe = Workload {
                duration: workload.duration.min(PROBE_SECONDS),
                warm_up: std::mem::take(&mut warm_up),
                backlog: Workload::default().backlog,
                ..workload.at_rate(rate)
            };
            let held = is_sustained(&self.run(&probe, None, &mut |_| Ok(()))?);
            interrupt::check()?;
            perf::log!(
                "riverrun-bench: {rate} records/s {}",
                if held { "held" } else { "failed" }
            );
            search.push(Probed {
                rate: rate.get(),
                held,
            });
            Ok(held)
        })?;
        if highest.is_none() {
            verification::check(self.verification().failure())?;
        }
        let highest = highest.ok_or(Error::Usage(
            "the cluster sustains none of the rates that were tried",
        ))?;
        let found = Workload {
            rate: Rate::PerSecond(highest),
            ..workload.clone()
        };
        let result = self.run(&found, None, on_second)?;
        Ok(RunResult {
            search,
            verification: self.verification(),
            ..result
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
        interrupt::check()?;
        let topology = self
            .cluster
            .retry(RETRY_TIMEOUT, |it| self.cluster.topology(it, &self.topics))?;
        let job = Job {
            workload,
            records,
            preset: None,
            barrier: self.barrier,
            cluster: &self.cluster,
            topics: &self.topics,
            topology: &topology,
            probe: Probe {
                brokers: &self.options.pid,
            },
            reads_back: !self.options.no_read_back,
            shares_topics: self.has_stragglers.get(),
        };
        // Only `producer-perf` sets `records`, and it prints its own progress lines.
        let live = records
            .is_none()
            .then(|| ProgressLine::new(workload.warm_up.into(), workload.duration.get().into()));
        let mut series = Vec::new();
        // An earlier run that failed has left its incidents.
        INCIDENTS.take();
        let outcome = job.run(|second| {
            let row = Row::of(second);
            if let Some(live) = &live {
                live.show(&row);
            }
            series.push(row);
            on_second(second)
        })?;
        let Verification {
            unchecked, dropped, ..
        } = outcome.verification;
        let in_doubt = outcome.observed.unanswered_records + outcome.observed.resent_batches;
        if in_doubt + unchecked + dropped > 0 {
            self.has_stragglers.set(true);
        }
        self.verification.borrow_mut().add(&outcome.verification);
        let slip_max = self.options.slip_max.map_or(SLIP_MAX, |it| it.0);
        let mut result = RunResult::new(self.heading("run", workload), &outcome, series, slip_max);
        result.observed.unsent_records =
            records.map(|it| it.saturating_sub(result.throughput.records));
        let p50_us = result.latency.as_ref().map(|latency| latency.p50_us);
        let broker = result.usage.broker.as_ref();
        if broker.is_none() && !self.options.pid.is_empty() {
            result
                .heading
                .notes
                .push("a process in --pid exited, so the brokers' CPU time is unknown".to_owned());
        }
        let cpu_s_per_gib = broker.and_then(|broker| broker.cpu_s_per_gib);
        result.floor = self
            .floor
            .as_ref()
            .map(|floor| floor.distance(p50_us, cpu_s_per_gib));
        if !workload.require.is_empty() {
            let measured = Measured::from_result(&result);
            result.requirements = workload
                .require
                .iter()
                .map(|it| it.assess(&measured))
                .collect();
        }
        Ok(result)
    }
}

impl Drop for Testbed<'_> {
    fn drop(&mut self) {
        if self.temporary.is_empty() {
            return;
        }
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        let deleted = self.cluster.retry(RETRY_TIMEOUT, |connection| {
            while let Some(name) = self.temporary.last() {
                match topic::delete(connection, name) {
                    Err(Error::Rejected { code, .. }) if code == unknown => {}
                    result => result?,
                }
                self.temporary.pop();
            }
            Ok(())
        });
        if let (Err(error), Some(name)) = (deleted, self.temporary.last()) {
            perf::log!(
                "riverrun-bench: cannot delete the topic {name}: {}",
                error.line()
            );
        }
    }
}

fn is_sustained(result: &RunResult) -> bool {
    let workload = &result.heading.workload;
    let wait = workload.linger() + QUEUEING_MAX;
    let limit_us = wait.as_secs_f64() * 1e6;
    let is_prompt = |row: &Row| {
        [row.latency, row.end_to_end]
            .iter()
            .flatten()
            .all(|it| it.p50_us <= limit_us)
    };
    let is_on_time = result.seconds <= (workload.duration() + wait).as_secs_f64();
    result.findings().is_sustained() && is_on_time && result.series.last().is_some_and(is_prompt)
}
