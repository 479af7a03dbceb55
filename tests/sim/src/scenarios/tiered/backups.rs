//! Starts the cluster from backups, lets it serve clients for a while, and recovers its quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use broker::node::StartError;
use controller::Image;
use runtime::sim::{Crash, DiskImage};
use tier::{CLAIMS, ClaimName, TierName};
use types::{ByteCount, NodeId};

use super::ledger::{COPIES, Found, OBJECTS, decode};
use super::operator::ENABLE;
use super::run::Run;
use super::state::PARTITIONS;
use crate::checkers::{Checked, fail};
use crate::harness::driver::{Driver, PROGRESS};

/// A tiered topic that only the lost history has.
const LOST_TOPIC: &str = "lost";

/// The effect of the recovery on one partition.
struct Adopted {
    index: i32,
    /// The end of the lost history's objects.
    end: i64,
    /// The offsets whose deletion the operator has repeated.
    trimmed: Range<i64>,
}

impl Run {
    /// The cluster may have one voter afterwards.
    pub(super) fn restore_backups(&mut self) -> Checked {
        self.heal()?;
        self.cluster.trace("the nodes are backed up");
        let revision = self.state.image.borrow().revision();
        let backups: Vec<DiskImage> = self
            .cluster
            .nodes()
            .map(|(_, it)| it.host.copy_disk())
            .collect();
        let backed_up_at = self.simulation().now();
        let lost_tier = self.run_lost_history(revision)?;
        self.begin_loss()?;
        self.cluster.crash_all(Crash::Process);
        for ((_, broker), backup) in self.cluster.nodes().zip(&backups) {
            broker.host.restore_disk(backup);
        }
        self.state.bucket.calm(self.simulation().now());
        self.plant_object(lost_tier);
        let earlier: Vec<_> =
            (self.cluster.ids().into_iter().map(|it| self.copies_of(it))).collect();
        if self.rng.percent(70) {
            // Only a clock that is restored too lets both histories use the same epochs.
            let age = self.simulation().now().since(backed_up_at);
            let age_ms = i64::try_from(age.as_millis()).expect("a run is short");
            let back_ms = self.rng.clone().fork().pick(&[0, age_ms, age_ms]);
            self.step_clocks(-back_ms);
            self.serve_without_recovery()?;
            self.step_clocks(back_ms);
        }
        self.recover()?;
        let mut adopted = Vec::new();
        for index in PARTITIONS {
            adopted.push(self.repeat_deletion(index)?);
        }
        self.end_loss()?;
        self.settle()?;
        self.cluster.crash_all(Crash::Process);
        let mut copied = BTreeSet::new();
        for (node, earlier) in self.cluster.ids().into_iter().zip(earlier) {
            let found = self.read_files(node, &self.copies_of(node) - &earlier)?;
            for partition in &adopted {
                self.check_copy_is_small(node, partition, &found)?;
            }
            copied.extend(found.iter().filter_map(|it| it.content));
        }
        for partition in &adopted {
            self.check_nothing_vanished(partition, &copied)?;
        }
        self.heal()?;
        self.state.is_open.set(true);
        Ok(())
    }

    fn step_clocks(&self, by_ms: i64) {
        for (_, broker) in self.cluster.nodes() {
            broker.host.step_wall_clock(by_ms);
        }
    }

    /// Goes on until the claim exposes a backup at `revision`. Returns a tier that it lacks.
    fn run_lost_history(&mut self, revision: u64) -> Checked<TierName> {
        if self.rng.percent(70) {
            // The backups begin with a restart too, so both histories can use the same epochs.
            self.cluster.crash_all(Crash::Process);
            self.heal()?;
        }
        self.create(LOST_TOPIC, 1, &[(ENABLE, "true")])?;
        self.wait(300, 2_000)?;
        if self.rng.percent(40) {
            self.delete_records()?;
        }
        if self.rng.percent(15) {
            let index = self.rng.pick(&PARTITIONS);
            self.close()?;
            self.delete_all_records(index)?;
        }
        self.close()?;
        self.state.bucket.calm(self.simulation().now());
        self.expect("the claim is not renewed", |run| {
            let prefix = run.state.bucket.name(CLAIMS).unwrap_or_default();
            let names = run.state.bucket.names(&prefix);
            let mut claims = names.iter().map(|it| ClaimName::parse(&it[prefix.len()..]));
            claims.all(|it| it.is_some_and(|it| it.number > revision))
        })?;
        let image = self.state.image.borrow();
        let topic = image.topic_named(LOST_TOPIC).expect("it was created").id;
        let id = image.tier_id(topic).expect("it is tiered");
        Ok(TierName { id, topic })
    }

    /// Lets the restored cluster use the offsets and IDs of the lost history again.
    fn serve_without_recovery(&mut self) -> Checked {
        self.cluster.trace("the backups start without a recovery");
        let changes = self.state.bucket.changes.get();
        self.state.ledger.borrow_mut().is_forked = true;
        self.begin_history();
        self.heal()?;
        self.create("other", 4, &[])?;
        self.state.is_open.set(true);
        let most_ms = self.rng.pick(&[500, 5_000]);
        self.wait(most_ms / 2, most_ms)?;
        self.close()?;
        self.cluster.crash_all(Crash::Process);
        self.state.ledger.borrow_mut().is_forked = false;
        if self.state.bucket.changes.get() > changes {
            let what = "a cluster with an old claim changes the store";
            return fail(OBJECTS, what.to_owned());
        }
        Ok(())
    }

    fn begin_history(&self) {
        self.state.image.replace(Image::empty());
        self.state.history.update(|count| count + 1);
    }

    /// The objects of an undone deletion may be gone, so the operator repeats it.
    fn repeat_deletion(&mut self, index: i32) -> Checked<Adopted> {
        let tier = self.state.tier(index).expect("the topic is tiered");
        let (start, end) = {
            let mut ledger = self.state.ledger.borrow_mut();
            let log = ledger.log(index);
            (log.start.min(tier.end().get()), log.lossy_from.unwrap_or(0))
        };
        self.delete_below(index, start)?;
        self.state.ledger.borrow_mut().log(index).start = start;
        Ok(Adopted {
            index,
            end,
            trimmed: tier.start_or_zero().get()..start,
        })
    }

    /// Lists the files with the records that a node has set aside.
    fn copies_of(&self, node: NodeId) -> BTreeSet<PathBuf> {
        let paths = self.cluster.host(node).files().into_iter().map(|it| it.0);
        let is_copy = |path: &PathBuf| {
            path.iter().any(|it| it == "removed") && path.extension().is_some_and(|it| it == "log")
        };
        paths.filter(is_copy).collect()
    }

    /// Decodes files of a node that is not running.
    fn read_files(&self, node: NodeId, paths: BTreeSet<PathBuf>) -> Checked<Vec<Found>> {
        let bytes = self.cluster.run_tool(node, async move {
            let mut bytes = Vec::<u8>::new();
            for path in paths {
                let content = runtime::read_file(&path, ByteCount::mib(64)).await;
                bytes.extend(content.expect("the disk is healthy"));
            }
            bytes
        });
        let found = decode(&bytes, None);
        found.or_else(|what| fail(COPIES, format!("a copy on node {node}: {what}")))
    }

    /// Checks that a node has copied the records of at most one adopted object.
    fn check_copy_is_small(&self, node: NodeId, partition: &Adopted, found: &[Found]) -> Checked {
        let index = partition.index;
        let tier = self.state.tier(index).expect("it is settled");
        let live = self.state.reach(index, tier.start_or_zero())?;
        let mut ledger = self.state.ledger.borrow_mut();
        let (log, offsets) = (ledger.log(index), tier.start_or_zero().get()..partition.end);
        let objects: BTreeSet<usize> = (found.iter())
            .filter(|it| offsets.contains(&it.offset))
            .filter(|it| log.entries.get(&it.offset) == Some(&it.content))
            .map(|copy| live.partition_point(|it| it.entry.key.end.get() <= copy.offset))
            .collect();
        if objects.len() > 1 {
            let what = format!("node {node} has copied the objects {objects:?} of {index}");
            return fail(COPIES, what);
        }
        Ok(())
    }

    /// Checks that each record that the restored cluster has acknowledged is in the log or copied.
    fn check_nothing_vanished(&self, partition: &Adopted, copied: &BTreeSet<usize>) -> Checked {
        let mut ledger = self.state.ledger.borrow_mut();
        let log = ledger.log(partition.index);
        let acknowledged: BTreeMap<usize, i64> = std::mem::take(&mut log.forked);
        for (number, offset) in acknowledged {
            let is_kept = log.entries.get(&offset) == Some(&Some(number));
            if !is_kept && !copied.contains(&number) && !partition.trimmed.contains(&offset) {
                let index = partition.index;
                let what = format!("record {number} at {offset} of {index} is gone without a copy");
                return fail(COPIES, what);
            }
        }
        Ok(())
    }

    /// Nothing is inspected until all nodes have the recovered metadata.
    fn recover(&self) -> Checked {
        (self.cluster.recover_quorum(NodeId(1))).or_else(|what| fail(PROGRESS, what))?;
        let deadline = self.simulation().now().after(Self::PATIENCE);
        let restarts = StartError::QuorumRecovered.to_string();
        self.cluster.start_all();
        while !self.has_one_history() {
            for node in self.cluster.ids() {
                if let Some(reason) = self
                    .cluster
                    .node(node)
                    .failure()
                    .filter(|it| *it != restarts)
                {
                    return fail(PROGRESS, format!("node {node} has exited: {reason}"));
                }
                self.cluster.start(node);
            }
            if self.simulation().now() > deadline {
                return fail(
                    PROGRESS,
                    "the nodes do not agree after a recovery".to_owned(),
                );
            }
            self.simulation().run_for(Duration::from_millis(20));
        }
        self.begin_history();
        self.heal()
    }

    fn has_one_history(&self) -> bool {
        let shards = self.cluster.shards();
        self.cluster.is_ready() && shards.iter().all(|it| *it.image() == *shards[0].image())
    }
}
