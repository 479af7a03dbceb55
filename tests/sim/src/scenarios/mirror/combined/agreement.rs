//! Compares what the replicas of a partition show, also after the loss of a marker.

use std::time::Duration;

use client::admin::PartitionKey;
use mirror::Side;
use runtime::sim::Crash;
use types::NodeId;

use super::disks::MIN_ISR;
use super::features::Feature;
use super::operator::LOCAL_RETENTION;
use super::run::{AGREEMENT, Combined, RECOVERY, RETRY_PAUSE, watched};
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver;
use crate::scenarios::mirror::audit::{only_verify_can_tell, visible};
use crate::scenarios::mirror::logs::Content;
use crate::scenarios::mirror::plan::{COMPACTED, PLAIN, TRIMMED};
use crate::scenarios::mirror::reader::{self, Contents};
use crate::scenarios::mirror::run::Run;
use crate::scenarios::mirror::writer::{Kind, Writer};

/// A transaction with this many large records has its marker in its second object.
const TRANSACTION_LENGTH: usize = 5;

impl Combined {
    /// Reads a whole partition from a node, or else from its leader.
    pub(super) fn read_replica(
        &mut self,
        side: Side,
        key: &PartitionKey,
        node: Option<NodeId>,
    ) -> Checked<Contents> {
        let mut caller = self.caller(side);
        caller.state.replica = node;
        // An unclean election can undo a deletion that another replica has applied.
        let is_undone = side == Side::Source
            && key.0 == TRIMMED
            && self.state.ledger.borrow().lossy.contains(TRIMMED);
        let replica = node
            .filter(|_| is_undone)
            .and_then(|it| self.replica(side, key, it));
        let start_min = replica.map_or(0, |it| it.start_offset().get());
        self.finish(&format!("reading {key:?} from {node:?} of {side}"), async {
            loop {
                if let Some(contents) =
                    Box::pin(reader::read_all(&mut caller, key, start_min)).await
                {
                    return contents;
                }
                runtime::sleep(RETRY_PAUSE).await;
            }
        })
    }

    /// Checks the replicas of an idle partition, and returns what the first one shows.
    pub(super) fn compare_replicas(&mut self, side: Side, key: &PartitionKey) -> Checked<Contents> {
        let mut all = self.read_replicas(side, key)?;
        let is_compacted = key.0 == COMPACTED && self.state.plan.has_compaction;
        let start = all.iter().map(|it| it.start).max().unwrap_or(0);
        let stable = all.iter().map(|it| it.last_stable).min().unwrap_or(0);
        let may_differ = is_compacted
            && side != Side::Source
            && only_verify_can_tell(&self.state.ledger.borrow(), &key.0);
        let wanted = visible(&all[0], start..stable, is_compacted);
        for contents in all.iter().filter(|_| !may_differ) {
            let found = visible(contents, start..stable, is_compacted);
            let mut places = wanted.keys().chain(found.keys());
            if let Some(place) = places.find(|&it| wanted.get(it) != found.get(it)) {
                return fail(
                    AGREEMENT,
                    format!(
                        "the replicas of {key:?} on {side} show {:?} and {:?}",
                        wanted.get(place),
                        found.get(place)
                    ),
                );
            }
            if side == Side::Source && !is_compacted {
                self.check_replicated(key, contents)?;
            }
        }
        Ok(all.swap_remove(0))
    }

    /// Reads all replicas, until none ends before the leader or is less stable.
    fn read_replicas(&mut self, side: Side, key: &PartitionKey) -> Checked<Vec<Contents>> {
        let deadline = self.simulation().now().after(Run::PATIENCE);
        loop {
            let leader = self.state.site(side).leadership(key).map(|it| it.0);
            let mut nodes = self.state.site(side).replicas(key);
            nodes.sort_by_key(|&it| Some(it) != leader);
            let all = nodes
                .iter()
                .map(|&it| self.read_replica(side, key, Some(it)));
            let all = all.collect::<Checked<Vec<Contents>>>()?;
            if all
                .iter()
                .all(|it| it.end == all[0].end && it.last_stable >= all[0].last_stable)
            {
                return Ok(all);
            }
            if self.simulation().now() > deadline {
                let ends: Vec<_> = all.iter().map(|it| (it.last_stable, it.end)).collect();
                return fail(
                    AGREEMENT,
                    format!(
                        "{nodes:?} of {side} have the last stable and end offsets {ends:?} in {key:?}"
                    ),
                );
            }
            self.wait(2_000, 2_000)?;
        }
    }

    /// Checks that the source shows each acknowledged record with its transaction's result.
    fn check_replicated(&self, key: &PartitionKey, contents: &Contents) -> Checked {
        let ledger = self.state.ledger.borrow();
        if ledger.lossy.contains(&key.0) {
            return Ok(());
        }
        let start = if key.0 == PLAIN { 0 } else { contents.start };
        let places = (key.clone(), start)..(key.clone(), i64::MAX);
        for (&(_, offset), &wanted) in ledger.replicated.range(places) {
            let transaction = ledger.written[wanted].transaction;
            let may_show = transaction.is_none_or(|it| ledger.may_commit[it]);
            let must_show = offset < contents.last_stable
                && transaction.is_none_or(|it| ledger.committed.contains(&it));
            let found = contents.entries.get(&offset);
            let is_right = found.is_some_and(|it| {
                matches!(it.entry.content, Content::Record { number, .. } if number == wanted)
                    && (it.is_committed == may_show || it.is_committed == must_show)
            });
            if !is_right {
                return fail(
                    AGREEMENT,
                    format!(
                        "{key:?} has {found:?} at {offset} for record {wanted} of transaction {transaction:?}"
                    ),
                );
            }
        }
        Ok(())
    }

    /// Tiers the first part of a transaction, and elects a follower that lacks its marker. The
    /// producer's next transaction, if any, has the opposite result. A mirror follows all this,
    /// misses some of it, or begins afterwards.
    pub(super) fn lose_marker(&mut self) -> Checked {
        let key = watched();
        let retention = self.rng.percent(30).then_some("1");
        self.set(Side::Source, LOCAL_RETENTION, retention)?;
        self.set(Side::Source, MIN_ISR, None)?;
        self.probe(Side::Source, RECOVERY)?;
        let has_mirror = self.features.has(Feature::Mirroring);
        let is_followed = has_mirror && self.rng.percent(70);
        if is_followed {
            self.resume_mirror()?;
        } else if has_mirror {
            self.delete_copy()?;
        }
        let leader = self.state.source.leadership(&key).map(|it| it.0);
        let mut nodes = self.state.source.replicas(&key);
        nodes.sort_by_key(|&it| Some(it) != leader);
        let commits = self.rng.percent(50);
        let mut writer = self.new_instance()?;
        let Some(first) = self.transact(&mut writer, commits, Some(nodes[1]))? else {
            return Ok(());
        };
        let is_tiered = self.until(Duration::from_secs(5), |_| {
            self.tiered_end(Side::Source) > first
        })?;
        let tiered_end = self.tiered_end(Side::Source);
        self.cluster(Side::Source).crash(nodes[0], Crash::Process);
        self.cluster(Side::Source).start(nodes[1]);
        self.elect_uncleanly(&[watched()])?;
        self.heal(Side::Source)?;
        if is_followed && self.rng.percent(50) {
            self.start_copier(0);
        }
        if self.rng.percent(80) {
            // Only the running instance keeps its producer ID, but it may have been fenced.
            let is_running = !self.rng.clone().fork().percent(30);
            if !is_running || self.transact(&mut writer, !commits, None)?.is_none() {
                writer = self.new_instance()?;
                self.transact(&mut writer, !commits, None)?;
            }
        }
        self.wait(0, 1_000)?;
        let contents = self.compare_replicas(Side::Source, &key)?;
        let found = contents.entries.get(&first);
        if is_tiered
            && first < contents.last_stable
            && found.is_none_or(|it| it.is_committed != commits)
        {
            return fail(
                AGREEMENT,
                format!("the tiered offset {first} has lost its result: {found:?}"),
            );
        }
        if has_mirror {
            self.audit_results(&contents, tiered_end)?;
        }
        Ok(())
    }

    fn new_instance(&mut self) -> Checked<Writer> {
        let kind = Kind::Transactional("large");
        let mut writer = Writer::new(self.caller(Side::Source), kind, None);
        self.finish("an initialization", async {
            while writer.initialize().await.is_none() {
                runtime::sleep(RETRY_PAUSE).await;
            }
        })?;
        Ok(writer)
    }

    /// Writes a transaction, during which `victim` is killed, and usually the copier. Returns its
    /// first offset if its result is certain.
    fn transact(
        &mut self,
        writer: &mut Writer,
        commits: bool,
        victim: Option<NodeId>,
    ) -> Checked<Option<i64>> {
        let key = watched();
        writer.notes.is_large = victim.is_some();
        let copied = self.rng.index(TRANSACTION_LENGTH);
        let mirrored = self.rng.index(TRANSACTION_LENGTH + 1);
        let transaction = writer.next_transaction();
        let mut first = None;
        for index in 0..TRANSACTION_LENGTH {
            if self
                .finish("a write", writer.write(&key, transaction))?
                .is_some()
            {
                first.get_or_insert_with(|| writer.notes.outputs[&key]);
            }
            if let Some(node) = victim.filter(|_| index == copied) {
                self.cluster(Side::Source).crash(node, Crash::Process);
            }
            if victim.is_some() && index == mirrored {
                self.kill_copier(0);
            }
        }
        self.finish("the end of a transaction", async {
            for _ in 0..20 {
                if writer.decide(transaction?, commits).await.is_some() {
                    return first;
                }
                runtime::sleep(RETRY_PAUSE).await;
            }
            first.filter(|_| !commits)
        })
    }
}
