//! Roles, appends and fetches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller::Record;
use controller::image::{Partition, ReplicaState};
use controller::record::PartitionChanged;
use replica::{
    Durability, EpochEnd, Fetch, FetchTimeouts, Follower, LeaderMarks, Relation, Step, TierMarks,
};
use types::{Monotonic, Offset};

use super::log::{Batch, at};
use super::world::{Leader, Role, World, index_of, node_id};
use crate::cluster::P0;

const TIMEOUTS: FetchTimeouts = FetchTimeouts {
    response: Duration::from_secs(1),
    initial_backoff: Duration::from_millis(2),
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Election {
    Clean,
    Unclean,
}

pub(super) fn isr(partition: &Partition) -> BTreeSet<usize> {
    partition.isr().map(index_of).collect()
}

impl World {
    /// Every backoff ends between two actions.
    fn now(&self) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(self.clock.into()))
    }

    pub(super) fn change_partition(
        &mut self,
        leader: usize,
        isr: &BTreeSet<usize>,
        election: Option<Election>,
    ) {
        let mut partition = self.partition().clone();
        partition.leader = Some(node_id(leader));
        partition.partition_epoch = partition.partition_epoch.next();
        if election.is_some() {
            let first = self.harness.image().first_leader_epoch();
            partition.leader_epoch = partition.leader_epoch.next().max(first);
        }
        if election == Some(Election::Unclean) {
            partition.unclean_epoch = Some(partition.leader_epoch);
            self.truth.acknowledged = None;
        }
        for replica in &mut partition.replicas {
            replica.state = if isr.contains(&index_of(replica.node)) {
                ReplicaState::InSync
            } else {
                ReplicaState::OutOfSync
            };
        }
        let record = Record::PartitionsChanged(vec![PartitionChanged { id: P0, partition }]);
        self.harness.controller.apply(&record).unwrap();
        self.publish();
    }

    pub(super) fn apply(&mut self, index: usize) {
        let (last, next) = (self.images.len() - 1, self.nodes[index].position + 1);
        let is_slow = !self.is_healing && self.rng.percent(50);
        self.move_to(index, if is_slow { next.min(last) } else { last });
    }

    pub(super) fn catch_up(&mut self, index: usize) {
        self.move_to(index, self.images.len() - 1);
    }

    fn move_to(&mut self, index: usize, position: usize) {
        self.nodes[index].position = position;
        let (image, tier, now) = (self.image_of(index), self.tier_of(index), self.now());
        let own = image.partition(P0).unwrap();
        let is_in_sync = isr(own).contains(&index);
        let last_batch = tier.live_head().and_then(|it| it.last_batch);
        let partition = replica::Partition {
            leader: own.leader,
            leader_epoch: own.leader_epoch,
            partition_epoch: own.partition_epoch,
            min_isr: 1,
            durability: Durability::Synced,
            unclean_epoch: own.unclean_epoch,
            is_electable: is_in_sync,
            is_eligible: is_in_sync,
            replicas: &[],
            tier: Some(TierMarks {
                end: tier.end(),
                last_epoch: last_batch.map(|it| it.epoch),
            }),
        };
        let leads = own.leader == Some(node_id(index));
        let node = &mut self.nodes[index];
        match &mut node.role {
            Role::Leader(leader) if leader.epoch == own.leader_epoch => {}
            _ if leads || !tier.is_verified => node.role = Role::Waiting,
            Role::Follower(follower) => follower.update_metadata(&partition, now),
            Role::Waiting | Role::Leader(_) => {
                let (log, high_watermark) = (node.log.marks(), at(node.log.high_watermark));
                let follower = Follower::new(&partition, log, high_watermark, TIMEOUTS, now);
                node.role = Role::Follower(Box::new(follower));
            }
        }
    }

    pub(super) fn take_lead(&mut self, index: usize) {
        let (image, tier, is_sole) = (self.image_of(index), self.tier_of(index), self.is_sole());
        let partition = image.partition(P0).unwrap();
        if partition.leader != Some(node_id(index)) || self.leader(index).is_some() {
            return;
        }
        if !tier.is_verified {
            self.adopt(index, partition.leader_epoch);
            return;
        }
        let node = &mut self.nodes[index];
        if !tier.matches(&node.log.compared_with(&tier, is_sole)) {
            let Some(log) = self.store.restarted_log(&tier) else {
                return;
            };
            node.log = log;
            self.counts.restarts += 1;
        }
        node.log.reached = Some(partition.leader_epoch);
        node.role = Role::Leader(Leader {
            epoch: partition.leader_epoch,
            epoch_start: node.log.end,
            reports: BTreeMap::new(),
            is_swept: false,
        });
    }

    pub(super) fn produce(&mut self, index: usize) {
        let Some(epoch) = self.leader(index).map(|it| it.epoch) else {
            return;
        };
        for _ in 0..=self.rng.below(3) {
            self.clock += 1;
            let log = &mut self.nodes[index].log;
            log.append(Batch {
                epoch,
                value: self.clock,
                previous: log.last,
                timestamp: self.clock.into(),
            });
        }
    }

    /// Advances a leader's high watermark.
    pub(super) fn advance(&mut self, index: usize) {
        let Some(leader) = self.leader(index) else {
            return;
        };
        let mut followers = isr(self.image_of(index).partition(P0).unwrap());
        followers.remove(&index);
        let ends = followers.iter().map(|it| leader.reports.get(it));
        let ends = ends.map(|end| end.copied().unwrap_or(0));
        let end = ends.fold(self.nodes[index].log.end, i64::min);
        let log = &mut self.nodes[index].log;
        let committed = log.high_watermark..end.max(log.high_watermark);
        log.high_watermark = committed.end;
        if let Some(acknowledged) = &mut self.truth.acknowledged {
            acknowledged.extend(log.batches.range(committed));
        }
    }

    pub(super) fn change_isr(&mut self, index: usize) {
        let other = self.rng.below(self.nodes.len());
        if !self.is_current(index) || other == index {
            return;
        }
        let (leader, log) = (self.leader(index).unwrap(), &self.nodes[index].log);
        let needed = log.high_watermark.max(leader.epoch_start);
        let may_join = leader.reports.get(&other).is_some_and(|&it| it >= needed);
        let mut members = isr(self.partition());
        let has_changed = if self.rng.percent(30) {
            members.remove(&other)
        } else {
            may_join && members.insert(other)
        };
        if has_changed {
            self.change_partition(index, &members, None);
            self.catch_up(index);
        }
    }

    pub(super) fn fetch(&mut self, index: usize) {
        match std::mem::take(&mut self.nodes[index].role) {
            Role::Follower(mut follower) => {
                self.follow(index, &mut follower);
                self.nodes[index].log.high_watermark = follower.high_watermark().get();
                self.nodes[index].role = Role::Follower(follower);
            }
            role @ (Role::Waiting | Role::Leader(_)) => self.nodes[index].role = role,
        }
    }

    fn follow(&mut self, index: usize, follower: &mut Follower) {
        let now = self.now();
        follower.update_log(self.nodes[index].log.marks());
        let (Some(fetch), Some(leader)) = (follower.poll(now), follower.leader()) else {
            return;
        };
        let leader = index_of(leader);
        let Some((relation, marks)) = self.respond(leader, index, &fetch) else {
            follower.fetch_failed(&fetch, now);
            return;
        };
        let step = match relation {
            Relation::Matches => follower.matched(&fetch, &marks, now),
            Relation::StartsLater => follower.out_of_range(&fetch, &marks, now),
            Relation::Conflicts => unreachable!("no fetch has a checksum"),
            Relation::Diverges(theirs) => {
                let ours = self.nodes[index].log.end_of(theirs.epoch).end;
                let step = follower.diverged(&fetch, &marks, theirs, ours, now);
                step.unwrap_or_else(|halted| panic!("a follower stops: {halted}"))
            }
        };
        let Some(step) = step else {
            return;
        };
        self.execute(index, step, leader);
        let log = &mut self.nodes[index].log;
        follower.step_completed(log.marks(), now);
        let inherited = follower.inherited_state();
        assert_eq!(inherited.log_start, at(log.start));
        log.reached = log.reached.max(inherited.epoch.map(|it| it.epoch));
    }

    fn respond(
        &mut self,
        index: usize,
        from: usize,
        fetch: &Fetch,
    ) -> Option<(Relation, LeaderMarks)> {
        let node = &mut self.nodes[index];
        let (Role::Leader(leader), log) = (&mut node.role, &node.log) else {
            return None;
        };
        if leader.epoch != fetch.leader_epoch {
            return None;
        }
        let own = EpochEnd {
            epoch: leader.epoch,
            end: at(log.end),
        };
        let known = fetch.last_epoch.map_or(own, |epoch| log.end_of(epoch));
        let is_same = fetch.last_epoch.is_none_or(|epoch| epoch == known.epoch);
        let relation = if fetch.offset < at(log.start) {
            Relation::StartsLater
        } else if is_same && fetch.offset <= known.end {
            leader.reports.insert(from, fetch.persisted_end.get());
            Relation::Matches
        } else {
            Relation::Diverges(known)
        };
        let marks = LeaderMarks {
            epoch_start: at(leader.epoch_start),
            high_watermark: at(log.high_watermark),
            log_start: at(log.start),
            tombstones_removed_to: Offset::ZERO,
        };
        Some((relation, marks))
    }

    fn execute(&mut self, index: usize, step: Step, leader: usize) {
        match step {
            Step::Append => {
                let offered = self.nodes[leader]
                    .log
                    .batches
                    .range(self.nodes[index].log.end..);
                let batches: Vec<Batch> = offered.take(self.rng.below(8)).map(|it| *it.1).collect();
                for batch in batches {
                    self.nodes[index].log.append(batch);
                }
                self.nodes[index].followed = self.leader(leader).map(|it| it.epoch);
            }
            Step::Truncate { to, .. } => self.nodes[index].log.truncate(to.get()),
            Step::Restart { at, .. } => {
                let tier = self.tier_of(index);
                assert_eq!(at, tier.end());
                let is_available = self.is_healing || self.rng.percent(90);
                if let Some(log) = self.store.restarted_log(&tier).filter(|_| is_available) {
                    self.nodes[index].log = log;
                    self.counts.restarts += 1;
                }
            }
        }
    }
}
