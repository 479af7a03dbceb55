//! The broker under test, and temporary topics that it leads.

use std::num::{NonZeroU32, NonZeroUsize};
use std::slice;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::admin::{self, NewTopic};
use client::blocking;
use types::ByteCount;
use wire::messages::create_topics::Assignment;

use crate::args::Neighbours;
use crate::connection::{Connection, RESPONSE_TIMEOUT, client_options};
use crate::error::Error;
use crate::load::{Cluster, Job, Outcome, Second};
use crate::topic::{self, Topic};
use crate::units::Size;
use crate::usage::Probe;
use crate::verification::Verification;
use crate::workload::{Rate, Workload};
use crate::{clock, interrupt};

/// The time limit for a change that the cluster makes in the background.
const WAIT_MAX: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The number of records of [`bulk`] in a megabyte.
pub(super) const RECORDS_PER_MB: u32 = 1000;

pub(super) struct Site<'a> {
    pub(super) options: &'a Neighbours,
    /// The IDs of all brokers, starting with the one under test.
    pub(super) nodes: Vec<i32>,
    cluster: Cluster,
    names: AtomicU64,
    verification: Mutex<Verification>,
}

/// A topic that is deleted on drop.
pub(super) struct Temporary<'a> {
    pub(super) topic: Topic,
    deletion: Deletion<'a>,
}

struct Deletion<'a> {
    cluster: &'a Cluster,
    name: Option<String>,
}

/// The end of a load, and whether its records are read back.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Probe,
    Neighbour,
    Fill { records: u64 },
}

impl<'a> Site<'a> {
    pub(super) fn connect(options: &'a Neighbours) -> Result<Self, Error> {
        let address = &options.target.broker;
        let mut cluster = Cluster::new(address);
        let topology = cluster.topology(&mut Connection::open(address)?, &[])?;
        let mut nodes: Vec<_> = topology.nodes.keys().copied().collect();
        if nodes.len() == 1 {
            cluster = Cluster::direct(address);
        } else {
            let own = topology.nodes.values().position(|it| it == address);
            nodes.rotate_left(own.ok_or(Error::Usage(
                "--broker must be the address that one of the brokers advertises",
            ))?);
            cluster.add_brokers(&topology);
        }
        Ok(Self {
            options,
            nodes,
            cluster,
            names: AtomicU64::new(0),
            verification: Mutex::default(),
        })
    }

    pub(super) fn connection(&self) -> Result<Connection, Error> {
        Connection::open(&self.options.target.broker)
    }

    pub(super) fn connection_to(&self, node: i32) -> Result<Connection, Error> {
        let topology = self.cluster.topology(&mut self.cluster.connect()?, &[])?;
        let missing = || Error::Invalid(format!("node {node} has left the cluster"));
        Connection::open(topology.nodes.get(&node).ok_or_else(missing)?)
    }

    pub(super) fn client(&self) -> Result<blocking::Cluster, Error> {
        Ok(blocking::Cluster::connect(
            &[&self.options.target.broker],
            client_options(),
        )?)
    }

    /// Returns the sum over all loads so far.
    pub(super) fn verification(&self) -> MutexGuard<'_, Verification> {
        self.verification
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a new name for a topic or a group.
    pub(super) fn name(&self) -> String {
        let number = self.names.fetch_add(1, Ordering::Relaxed);
        format!("bench-neighbours-{}-{number}", clock::wall().0)
    }

    /// Creates a topic with the workload's partitions and configs, and at most its replicas.
    pub(super) fn create(&self, workload: &Workload) -> Result<Temporary<'_>, Error> {
        interrupt::check()?;
        let name = self.name();
        let partitions = i32::try_from(workload.partitions.get()).unwrap_or(i32::MAX);
        let replicas = self
            .nodes
            .len()
            .min(workload.replication_factor.get().into());
        let is_standalone = self.nodes.len() == 1;
        let mut new = NewTopic {
            name: name.clone(),
            partitions: is_standalone.then_some(partitions),
            replication: is_standalone.then_some(1),
            configs: workload.topic_config.clone(),
        };
        let in_sync = replicas.div_ceil(2).to_string();
        new.configs
            .insert("min.insync.replicas".to_owned(), in_sync);
        let mut request = admin::create_topics(&[new], RESPONSE_TIMEOUT);
        if !is_standalone {
            let assign = |partition_index| Assignment {
                partition_index,
                broker_ids: self.nodes[..replicas].to_vec(),
            };
            request.topics[0].assignments = (0..partitions).map(assign).collect();
        }
        let mut connection = self.connection()?;
        for (_, result) in admin::topics_created(connection.call(&request)?) {
            result.map_err(|it| client::Error::refused("a new topic", it))?;
        }
        let deletion = Deletion {
            cluster: &self.cluster,
            name: Some(name.clone()),
        };
        let (mut topics, _) = self.cluster.wait_for_topics(&mut connection, &[name])?;
        let mut topic = topics.remove(0);
        topic.is_temporary = true;
        Ok(Temporary { topic, deletion })
    }

    /// Creates a topic, and writes `records` of the workload as fast as possible.
    pub(super) fn filled(&self, workload: &Workload, records: u64) -> Result<Temporary<'_>, Error> {
        let it = self.create(workload)?;
        let workload = Workload {
            rate: Rate::Max,
            ..workload.clone()
        };
        let outcome = self.produce(&it.topic, &workload, Role::Fill { records }, |_| Ok(()))?;
        if outcome.acked.volume.records < records {
            return Err(Error::Usage("the topic could not be filled"));
        }
        Ok(it)
    }

    /// Creates a topic with one partition and this many megabytes.
    pub(super) fn history(&self, mb: NonZeroU32) -> Result<Temporary<'_>, Error> {
        self.filled(&bulk(), u64::from(mb.get()) * u64::from(RECORDS_PER_MB))
    }

    /// Creates a topic with one record in each partition, because an empty one may have no files.
    pub(super) fn wide(&self, partitions: NonZeroU32) -> Result<Temporary<'_>, Error> {
        let workload = Workload {
            partitions,
            batch_size: Size(ByteCount::ZERO),
            in_flight: NonZeroUsize::MIN.saturating_add(199),
            warm_up: 0,
            ..Workload::default()
        };
        self.filled(&workload, partitions.get().into())
    }

    pub(super) fn produce(
        &self,
        topic: &Topic,
        workload: &Workload,
        role: Role,
        on_second: impl FnMut(&Second) -> Result<(), Error>,
    ) -> Result<Outcome, Error> {
        let topics = slice::from_ref(topic);
        let job = Job {
            workload,
            records: match role {
                Role::Fill { records } => Some(records),
                Role::Probe | Role::Neighbour => None,
            },
            preset: None,
            barrier: None,
            cluster: &self.cluster,
            topics,
            topology: &self.cluster.topology(&mut self.connection()?, topics)?,
            probe: Probe { brokers: &[] },
            reads_back: matches!(role, Role::Probe) && !self.options.target.no_read_back,
            shares_topics: true,
        };
        let outcome = job.run(on_second)?;
        self.verification().add(&outcome.verification);
        interrupt::check()?;
        Ok(outcome)
    }
}

impl Temporary<'_> {
    pub(super) fn delete(mut self) -> Result<(), Error> {
        self.deletion.run()
    }
}

impl Deletion<'_> {
    fn run(&mut self) -> Result<(), Error> {
        if let Some(name) = &self.name {
            topic::delete(&mut self.cluster.connect()?, name)?;
        }
        self.name = None;
        Ok(())
    }
}

impl Drop for Deletion<'_> {
    fn drop(&mut self) {
        if let (Err(error), Some(name)) = (self.run(), &self.name) {
            perf::log!(
                "riverrun-bench: cannot delete the topic {name}: {}",
                error.line()
            );
        }
    }
}

/// Returns a workload of full batches of 1 MB.
pub(super) fn bulk() -> Workload {
    Workload {
        record_size: Size(ByteCount(1000)),
        batch_size: Size(ByteCount(1_010_000)),
        linger_ms: 1000,
        warm_up: 0,
        ..Workload::default()
    }
}

pub(super) fn wait_for(
    what: &str,
    mut condition: impl FnMut() -> Result<bool, Error>,
) -> Result<(), Error> {
    let deadline = clock::now().after(WAIT_MAX);
    while !condition()? {
        interrupt::check()?;
        if clock::now() >= deadline {
            return Err(Error::Invalid(format!("timed out waiting for {what}")));
        }
        clock::sleep(POLL_INTERVAL);
    }
    Ok(())
}
