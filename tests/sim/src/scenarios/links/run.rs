//! Starts the cluster and the clients of a run, and judges what the clients noticed.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use broker::shard::Shard;
use client::admin::{self, ConfigChange, ConfigResource};
use controller::image;
use runtime::sim::Simulation;
use types::{Monotonic, NodeId};
use wire::Call;
use wire::messages::create_topics;

use super::client::{Client, TOPIC, Trace};
use crate::checkers::{Checked, fail};
use crate::harness::clients::admin::Admin;
use crate::harness::cluster::Cluster;
use crate::harness::driver::{Driver, PROGRESS};
use crate::harness::settings::{Directories, draw_config};
use crate::rng::Rng;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const MS: Duration = Duration::from_millis(1);

pub(super) struct Run {
    pub(super) cluster: Cluster,
    pub(super) rng: Rng,
    /// The name and the trace of each client.
    pub(super) clients: Vec<(String, Rc<RefCell<Trace>>)>,
}

impl Driver for Run {
    /// This exceeds the longest good period of a slow node.
    const PATIENCE: Duration = Duration::from_secs(90);
    const POLL_INTERVAL: Duration = Duration::from_millis(100);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        format!("the failures of nodes are {:?}", self.cluster.failures())
    }
}

impl Run {
    /// Starts the nodes, each in its own rack. `own` draws further settings for each.
    pub(super) fn start(&mut self, own: fn(&mut Rng) -> Vec<String>) -> Checked {
        let shards = self.rng.pick(&[1, 2]);
        for (node, broker) in self.cluster.nodes() {
            let mut settings = self.cluster.membership(node, &self.cluster.ids()[..3]);
            settings.push(format!("rack={node}"));
            settings.push("min.insync.replicas=2".to_owned());
            settings.extend(own(&mut self.rng));
            let mut config = draw_config(Directories::One, &settings, &mut self.rng);
            // A small window would limit a throttled copy too.
            config.replication_window = None;
            broker.configure(config);
            broker.start(self.cluster.widen(shards).min(4));
        }
        self.expect("not all voters join", |it| {
            (it.controller())
                .and_then(|node| it.cluster.node(node).controller())
                .is_some_and(|it| it.status().voters.len() == 3)
        })?;
        self.heal()
    }

    pub(super) fn heal(&self) -> Checked {
        self.expect("the cluster does not become healthy", |it| {
            let has_faults = |shard: &Rc<Shard>| !shard.node_faults().is_empty();
            it.cluster.is_healthy() && !it.cluster.shards().iter().any(has_faults)
        })
    }

    pub(super) fn controller(&self) -> Option<NodeId> {
        let mut nodes = self.cluster.nodes();
        let found =
            nodes.find(|(_, it)| it.is_ready() && it.controller().is_some_and(|it| it.leads()));
        found.map(|it| it.0)
    }

    /// Returns a shard of the controller, or else of any running node.
    pub(super) fn witness(&self) -> Rc<Shard> {
        let shards = self
            .controller()
            .and_then(|it| self.cluster.node(it).shards());
        Rc::clone(&shards.unwrap_or_else(|| self.cluster.shards())[0])
    }

    pub(super) fn partitions(&self, topic: &str) -> Vec<image::Partition> {
        let witness = self.witness();
        let image = witness.image();
        let topic = image.topic_named(topic).into_iter();
        topic.flat_map(|it| &it.partitions).cloned().collect()
    }

    pub(super) fn call<C: Call>(&mut self, request: &C) -> Checked<C::Response> {
        let mut admin = Admin::new(&self.cluster.context, self.rng.fork());
        self.finish("an operator's request", admin.call(request))
    }

    /// Creates a topic with the given replicas, and returns its partitions.
    pub(super) fn create(&mut self, name: &str, replicas: &[Vec<i32>]) -> Checked<Range<i32>> {
        let assign = |(nodes, partition_index): (&Vec<i32>, i32)| create_topics::Assignment {
            partition_index,
            broker_ids: nodes.clone(),
        };
        self.call(&create_topics::Request {
            topics: vec![create_topics::Topic {
                name: name.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: replicas.iter().zip(0..).map(assign).collect(),
                configs: Vec::new(),
            }],
            timeout_ms: 5_000,
            validate_only: false,
        })?;
        self.expect("the topic is missing", |it| !it.partitions(name).is_empty())?;
        self.heal()?;
        Ok(0..i32::try_from(replicas.len()).expect("there are few partitions"))
    }

    pub(super) fn client(&mut self, name: &str) -> Client {
        let client = Client::new(&self.cluster.context, self.rng.fork());
        self.clients
            .push((name.to_owned(), Rc::clone(&client.trace)));
        client
    }

    /// Checks that every client has completed an operation since `from`, and has waited for at most
    /// `limit` since then. No client waits longer than `idle` by itself.
    pub(super) fn check_progress(
        &self,
        from: Monotonic,
        limit: Duration,
        idle: Duration,
    ) -> Checked {
        let now = self.simulation().now();
        for (name, trace) in &self.clients {
            let trace = trace.borrow();
            let since = || trace.operations.iter().filter(|it| it.end > from);
            let longest = since().map(|it| it.end.since(it.start.max(from))).max();
            let last = since().next_back().map_or(from, |it| it.end);
            let wait = longest
                .unwrap_or(Duration::MAX)
                .max(now.since(last).saturating_sub(idle));
            if wait > limit {
                return fail(PROGRESS, format!("the {name} has waited for {wait:?}"));
            }
        }
        Ok(())
    }

    /// Checks that a consumer finds every record that a client has written or read.
    pub(super) fn check_records(&mut self) -> Checked {
        self.heal()?;
        self.cluster.context.finish();
        let read: Rc<RefCell<Trace>> = Rc::default();
        for (_, partition) in self.partitions(TOPIC).iter().zip(0..) {
            let mut client = Client::new(&self.cluster.context, self.rng.fork());
            client.trace = Rc::clone(&read);
            self.cluster.spawn(client.consume(partition, String::new()));
        }
        let missing = |run: &Self| {
            run.clients.iter().find_map(|(_, trace)| {
                let (trace, read) = (trace.borrow(), read.borrow());
                let mut records = trace.records.iter();
                records
                    .find(|it| read.records.get(it.0) != Some(it.1))
                    .map(|it| *it.0)
            })
        };
        self.until(Duration::from_secs(10), |it| missing(it).is_none())?;
        missing(self).map_or(Ok(()), |(partition, offset)| {
            fail(
                "acknowledged",
                format!("offset {offset} of partition {partition} is lost"),
            )
        })
    }
}

pub(super) fn check(holds: bool, checker: &'static str, what: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { fail(checker, what()) }
}

/// Lets time pass, and counts the most changes of a value of one partition.
pub(super) fn count_changes<T: PartialEq>(
    run: &Run,
    time: Duration,
    value: fn(&image::Partition) -> T,
) -> Checked<usize> {
    let values = |run: &Run| run.partitions(TOPIC).iter().map(value).collect::<Vec<T>>();
    let mut known = values(run);
    let mut counts = vec![0; known.len()];
    run.until(time, |run| {
        for ((count, known), new) in counts.iter_mut().zip(&mut known).zip(values(run)) {
            *count += usize::from(std::mem::replace(known, new) != *known);
        }
        false
    })?;
    Ok(counts.into_iter().max().unwrap_or(0))
}

pub(super) fn set_config(
    run: &mut Run,
    resource: &ConfigResource,
    name: String,
    value: String,
) -> Checked {
    let value = Some(value);
    run.call(&admin::alter_configs(
        resource,
        &[ConfigChange { name, value }],
    ))
    .map(drop)
}
