//! The state of a combined run, and the probes that its episodes share.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;
use std::time::Duration;

use broker::partition::Partition;
use client::admin::PartitionKey;
use config::NodeConfig;
use mirror::Side;
use types::{ByteCount, NodeId};

use super::features::{Feature, Features};
use crate::checkers::{Checked, Violation, fail};
use crate::harness::broker::created_partition;
use crate::harness::bucket::Bucket;
use crate::harness::driver::Driver;
use crate::rng::Rng;
use crate::scenarios::mirror::plan::PLAIN;
use crate::scenarios::mirror::run::Run;
use crate::scenarios::mirror::writer::{Kind, Writer};

/// The checkers, by the name that their violations have.
pub(super) const EVIDENCE: &str = "evidence";
pub(super) const RECOVERY: &str = "recovery";
pub(super) const ISOLATION: &str = "isolation";
pub(super) const AGREEMENT: &str = "agreement";

pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the partition that the episodes watch. Nothing deletes its records.
pub(super) fn watched() -> PartitionKey {
    (PLAIN.to_owned(), 0)
}

pub(super) struct Combined {
    run: Run,
    pub(super) features: Features,
    pub(super) buckets: BTreeMap<Side, Rc<Bucket>>,
    /// The episodes and audits that have begun.
    stages: Vec<String>,
}

impl Deref for Combined {
    type Target = Run;

    fn deref(&self) -> &Run {
        &self.run
    }
}

impl DerefMut for Combined {
    fn deref_mut(&mut self) -> &mut Run {
        &mut self.run
    }
}

impl Combined {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed).fork();
        let features = Features::draw(&mut rng);
        let plan = features.plan(&mut rng);
        let mut combined = Self {
            run: Run::with_plan(seed, plan, &features.settings(), rng.fork()),
            features,
            buckets: BTreeMap::new(),
            stages: Vec::new(),
        };
        let tuning = combined.features.tuning;
        for side in Side::BOTH {
            let bucket = Rc::new(Bucket::new(tuning.conditions, rng.fork()));
            combined.reconfigure(side, |config| {
                tuning.apply(config);
                // With more, the few records of a run would fill no disk.
                config.tail_memory_max = ByteCount::kib(256);
            });
            if !combined.features.tiered_sides().is_empty() {
                for node in combined.cluster(side).ids() {
                    combined.cluster(side).set_store(node, &bucket);
                }
            }
            combined.buckets.insert(side, bucket);
        }
        combined
    }

    /// Changes the configuration for the next start of each node.
    pub(super) fn reconfigure(&self, side: Side, change: impl Fn(&mut NodeConfig)) {
        for (_, broker) in self.cluster(side).nodes() {
            let mut config = NodeConfig::clone(&broker.config());
            change(&mut config);
            broker.configure(config);
        }
    }

    pub(super) fn enter(&mut self, stage: &str) {
        self.trace(&format!("{stage} begins"));
        let now = self.simulation().now().since_start();
        self.stages.push(format!("{stage} at {now:.1?}"));
    }

    /// Adds the course of the run to a violation, and the state of every replica to the history.
    pub(super) fn explain(&self, mut violation: Violation) -> Violation {
        for side in Side::BOTH {
            for (node, broker) in self.cluster(side).nodes() {
                for shard in broker.shards().unwrap_or_default() {
                    for replica in shard.partitions() {
                        let id = replica.id();
                        // Some faults depend on the clock, which only a task can read.
                        let fault = self.simulation().block_on(async { replica.fault() });
                        let image = shard.image();
                        self.trace(&format!(
                            "{side:?} {node} ends with {}-{}: {:?} {fault:?} {:?} {:?} {:?}",
                            shard.topic_name(id.topic),
                            id.partition.get(),
                            replica.role(),
                            replica.log().positions(),
                            image.tier(id),
                            image.partition(id),
                        ));
                    }
                }
            }
        }
        violation.what = format!("{}, after {}", violation.what, self.stages.join(", "));
        violation
    }

    pub(super) fn require(
        &self,
        checker: &'static str,
        failure: &str,
        condition: impl Fn() -> bool,
    ) -> Checked {
        if self.until(Run::PATIENCE, |_| condition())? {
            return Ok(());
        }
        fail(checker, failure.to_owned())
    }

    /// Returns a node's replica of a partition, if the node is ready.
    pub(super) fn replica(
        &self,
        side: Side,
        key: &PartitionKey,
        node: NodeId,
    ) -> Option<Rc<Partition>> {
        let id = self.state.site(side).id(key)?;
        let shards = self.cluster(side).node(node).shards()?;
        shards.iter().find_map(|it| created_partition(it, id))
    }

    pub(super) fn local_starts(&self, side: Side) -> Vec<i64> {
        let nodes = self.state.site(side).replicas(&watched()).into_iter();
        let replicas = nodes.filter_map(|it| self.replica(side, &watched(), it));
        replicas
            .map(|it| it.log().positions().start.get())
            .collect()
    }

    pub(super) fn tiered_end(&self, side: Side) -> i64 {
        let tier = self.state.site(side).tier(&watched());
        tier.map_or(0, |it| it.end().get())
    }

    pub(super) fn has_committed(&self, side: Side, key: &PartitionKey, offset: i64) -> bool {
        let log = self.state.site(side).log(key);
        log.is_some_and(|it| self.state.ledger.borrow().bounds(it).high_watermark > offset)
    }

    /// Writes a batch to the source, however often that fails, and returns its last offset.
    pub(super) fn write(&mut self, key: &PartitionKey) -> Checked<i64> {
        let mut writer = Writer::new(self.caller(Side::Source), Kind::Plain, None);
        self.finish(&format!("a write to {key:?}"), async {
            while Box::pin(writer.write(key, None)).await.is_none() {
                runtime::sleep(RETRY_PAUSE).await;
            }
        })?;
        Ok(writer.notes.outputs[key])
    }

    /// Checks that a new record of the watched partition reaches a cluster and its tier.
    pub(super) fn probe(&mut self, side: Side, checker: &'static str) -> Checked {
        let key = watched();
        let offset = self.write(&key)?;
        let failure = format!("offset {offset} of {key:?} does not reach {side}");
        self.require(checker, &failure, || self.has_committed(side, &key, offset))?;
        let is_tiered = self.features.has(Feature::Tiering(side));
        self.require(checker, &format!("{failure}'s tier"), || {
            !is_tiered || self.tiered_end(side) > offset
        })
    }
}
