//! The hosts of a tiered run, and the passing of time, during which every observation is judged.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use broker::partition::Partition;
use controller::Image;
use runtime::sim::Simulation;
use storage::FaultKind;
use types::{NodeId, Offset};

use super::caller::Caller;
use super::ledger::{DELETIONS, RECORDS};
use super::state::{PARTITIONS, Plan, State};
use crate::checkers::{Checked, fail};
use crate::harness::broker::created_partition;
use crate::harness::bucket::Bucket;
use crate::harness::cluster::Cluster;
use crate::harness::driver::{Driver, PROGRESS};
use crate::harness::settings::{Directories, draw_config};
use crate::rng::Rng;

/// The size of a shard's pool, in objects.
const POOL_OBJECTS: u64 = 8;

pub(super) struct Run {
    pub(super) cluster: Rc<Cluster>,
    pub(super) state: Rc<State>,
    pub(super) rng: Rng,
    /// The objects of tiers that the metadata does not know, which must stay in the bucket.
    pub(super) foreign: BTreeSet<String>,
}

impl Driver for Run {
    /// This allows for several pauses of the store's backoff.
    const PATIENCE: Duration = Duration::from_mins(1);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Checks the tiers, the bucket and the replicas, and then what clients have seen.
    fn inspect(&self) -> Checked {
        let state = &self.state;
        state.bucket.advance(self.simulation().now());
        if let Some(failure) = self.cluster.failures().pop() {
            return fail(PROGRESS, failure);
        }
        let shards = self.cluster.nodes().flat_map(|(_, node)| {
            let shards = node.shards().into_iter().flatten();
            shards.map(move |shard| (node, shard))
        });
        for (node, shard) in shards {
            if shard.image().revision() > state.image.borrow().revision() {
                state.image.replace(shard.image().clone());
            }
            // Unless its disk fails, this would be a read that has met a deletion.
            let mut faults = shard
                .partitions()
                .into_iter()
                .filter_map(|it| it.log().fault());
            if let Some(fault) = faults.find(|it| it.kind == FaultKind::Unreadable)
                && !node.may_fail()
            {
                return fail(RECORDS, fault.text.to_string());
            }
            let used = shard.remote_memory();
            if used.0 > POOL_OBJECTS * state.plan.tuning.object_size {
                return fail("memory", format!("a shard's pool holds {used}"));
            }
        }
        for index in PARTITIONS {
            let is_forked = state.ledger.borrow().is_forked;
            let tier = state.tier(index).filter(|_| !is_forked);
            let Some(tier) = tier.filter(|it| it.is_verified && it.start.is_some()) else {
                continue;
            };
            state.check_tier(index, tier)?;
            let start = self
                .local_starts(&self.cluster.ids(), index)
                .into_iter()
                .max();
            let mut ledger = state.ledger.borrow_mut();
            let log = ledger.log(index);
            // A log may start above a new tier's end because of what it deleted for an earlier one.
            let limit = tier.end().get().max(log.start);
            if start.is_some_and(|it| it.get() > limit) && log.lossy_from.is_none() {
                let what = format!("a replica starts at {start:?}, above the end of {tier:?}");
                return fail(DELETIONS, what);
            }
        }
        let mut observations = state.observations.take().into_iter();
        observations.try_for_each(|(index, it)| state.ledger.borrow_mut().judge(index, it))
    }

    fn diagnose(&self) -> String {
        format!(
            "the tiers are {:?}",
            PARTITIONS.map(|it| self.state.tier(it))
        )
    }
}

impl Run {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let plan = Plan::draw(&mut rng);
        let bucket = Rc::new(Bucket::new(plan.tuning.conditions, rng.fork()));
        let cluster = Cluster::with_seed(seed, plan.nodes, &rng);
        for (node, broker) in cluster.nodes() {
            let mut settings = cluster.membership_with_two_replicas(node);
            settings.push("log.retention.check.interval.ms=200".to_owned());
            settings.extend(plan.tuning.settings());
            let mut config = draw_config(Directories::One, &settings, &mut rng);
            plan.tuning.apply(&mut config);
            broker.configure(config);
            cluster.set_store(node, &bucket);
        }
        let state = State {
            context: Rc::clone(&cluster.context),
            plan,
            bucket,
            image: RefCell::new(Image::empty()),
            history: Cell::new(0),
            ledger: RefCell::default(),
            observations: RefCell::default(),
            is_open: Cell::new(false),
            busy: Cell::new(0),
        };
        Self {
            cluster: Rc::new(cluster),
            state: Rc::new(state),
            rng,
            foreign: BTreeSet::new(),
        }
    }

    pub(super) fn caller(&mut self) -> Caller {
        Caller::new(&self.state, self.rng.fork())
    }

    pub(super) fn replicas(&self, index: i32) -> Vec<Rc<Partition>> {
        let (shards, id) = (self.cluster.shards(), self.state.id(index));
        shards
            .iter()
            .filter_map(|it| created_partition(it, id?))
            .collect()
    }

    /// Returns the local start offsets of a partition on those of `nodes` that are ready.
    pub(super) fn local_starts(&self, nodes: &[NodeId], index: i32) -> Vec<Offset> {
        let shards = nodes
            .iter()
            .filter_map(|&it| self.cluster.node(it).shards());
        let id = self.state.id(index);
        let replicas = shards
            .flatten()
            .filter_map(|it| created_partition(&it, id?));
        replicas.map(|it| it.log().positions().start).collect()
    }

    /// Starts every node, and waits until all have the same metadata and all replicas are in sync.
    pub(super) fn heal(&self) -> Checked {
        self.cluster.start_all();
        self.expect("the cluster does not heal", |it| {
            it.cluster.is_healthy_with(&it.state.image.borrow())
        })
    }

    /// Waits until the writers and readers have finished their work.
    pub(super) fn close(&self) -> Checked {
        self.state.is_open.set(false);
        self.expect("clients do not finish", |it| it.state.busy.get() == 0)
    }

    /// Stops the clients, and waits until every record is stable on every replica, and is tiered.
    pub(super) fn settle(&self) -> Checked {
        self.close()?;
        self.heal()?;
        let is_tiered = |run: &Self, index| {
            let tier = run.state.tier(index).filter(|it| it.start.is_some());
            run.replicas(index).iter().all(|replica| {
                let (log, end) = (replica.log(), replica.log().positions().end);
                tier.is_some_and(|it| it.end() == end)
                    && replica.high_watermark() == end
                    && log.transactional_last_stable().is_none_or(|it| it == end)
            })
        };
        self.expect("some records are not tiered", |run| {
            PARTITIONS.into_iter().all(|it| is_tiered(run, it))
        })
    }
}
