//! Elections, crashes, lost disks, backups, recoveries, and other topics that come and go.

use std::collections::BTreeSet;
use std::rc::Rc;

use controller::request::TopicReference;
use controller::{RecoveryTime, Request, snapshot};
use tier::TierName;
use types::TimestampMs;

use super::replication::{Election, isr};
use super::world::{Message, Node, Role, World, node_id};
use crate::cluster::P0;
use crate::support::{id, topic};
use crate::tiers::tiered;

/// A time after the origin of [`RecoveryTime`].
const START_MS: i64 = 1_800_000_000_000;

/// The wall-clock time of one action, in which a recovery's counters pass those of the one before.
const ACTION_MS: i64 = 50_000_000;

impl World {
    pub(super) fn elect(&mut self, index: usize) {
        if !self.is_sole() {
            let mut members = isr(self.partition());
            let leader = self.rng.pick_of(members.iter().copied()).unwrap();
            members.retain(|&it| it != index || it == leader);
            self.change_partition(leader, &members, Some(Election::Clean));
        }
    }

    pub(super) fn elect_unclean(&mut self, index: usize) {
        if !isr(self.partition()).contains(&index) {
            self.change_partition(index, &[index].into(), Some(Election::Unclean));
        }
    }

    pub(super) fn crash(&mut self, index: usize) {
        if self.is_sole() {
            self.harness.restart(1);
            self.publish();
        } else if self.partition().leader == Some(node_id(index)) {
            self.elect(index);
        }
        if self.rng.percent(70) {
            self.nodes[index].log.forget_epochs();
        }
        self.start(index);
    }

    fn start(&mut self, index: usize) {
        let log = std::mem::take(&mut self.nodes[index].log);
        self.nodes[index] = Node {
            log,
            ..Node::default()
        };
        self.catch_up(index);
    }

    pub(super) fn replace_disk(&mut self, index: usize) {
        let positions = self.nodes.iter().map(|it| it.position);
        let mut images = self.images[positions.min().unwrap()..].iter();
        if images.any(|it| isr(it.partition(P0).unwrap()).contains(&index)) {
            return;
        }
        self.nodes[index] = Node::default();
        self.catch_up(index);
        for node in &mut self.nodes {
            if let Role::Leader(leader) = &mut node.role {
                leader.reports.remove(&index);
            }
        }
    }

    /// Copies the disk of a sole replica, or restores it while the metadata is kept. Keeping the
    /// replaced log as the next backup lets two histories of one epoch take turns.
    pub(super) fn swap_disk(&mut self, index: usize) {
        if !self.is_sole() {
            return;
        }
        let copy = (self.images.clone(), self.nodes[index].log.clone());
        if let Some((_, log)) = self.backup.replace(copy).filter(|_| self.rng.percent(50)) {
            // A restore takes longer than any request.
            self.in_flight.retain(|it| !matches!(it, Message::Put(..)));
            self.nodes[index].log = log;
            self.truth.acknowledged = None;
            self.crash(index);
        }
    }

    /// Starts a standalone node from a backup that is at least two claims old.
    pub(super) fn restore_backup(&mut self, index: usize) {
        let Some((images, log)) = self.backup.clone() else {
            return;
        };
        let (claim, claims) = (images.last().unwrap().claim(), &self.store.claims);
        if claims.is_empty() || claims.iter().any(|it| it.number <= claim.name.number) {
            return;
        }
        let image = images.last().unwrap().as_ref().clone();
        self.harness.controller.restore(image);
        (self.images, self.nodes[index].log, self.is_restored) = (images, log, true);
        self.lose_history();
        self.crash(index);
    }

    /// Recovers the quorum from any image of the past.
    pub(super) fn recover(&mut self, _: usize) {
        self.clock += 1;
        let count = 1 + self.rng.below(self.images.len());
        self.images.truncate(count);
        let time = RecoveryTime::new(TimestampMs(START_MS + ACTION_MS * i64::from(self.clock)));
        let image = self.images[count - 1].as_ref().clone();
        let image = image.recovered(&BTreeSet::new(), time);
        let image = snapshot::decode(&snapshot::encode(&image)).unwrap();
        self.images.push(Rc::new(image.clone()));
        self.harness.controller.restore(image);
        self.is_restored = false;
        self.lose_history();
        let all = 0..self.nodes.len();
        if !self.is_sole() {
            let position = |&it: &usize| self.nodes[it].log.marks().position();
            let leader = all.clone().max_by_key(position).unwrap();
            self.change_partition(leader, &[leader].into(), Some(Election::Unclean));
        }
        for index in all {
            self.start(index);
        }
    }

    /// Drops the requests to the old controller. Those to the store may still arrive.
    fn lose_history(&mut self) {
        self.truth.acknowledged = None;
        self.in_flight.retain_mut(|message| match message {
            Message::Put(_, _, commit) => {
                *commit = None;
                true
            }
            Message::Delete(_) | Message::DeleteTier(_) => true,
            Message::Commit(_) | Message::Claim(..) => false,
        });
    }

    /// Creates another tiered topic that has objects at once, or deletes one.
    pub(super) fn change_topics(&mut self, _: usize) {
        let number = u8::try_from(self.rng.between(2, 5)).unwrap();
        let name = |world: &Self| {
            let topic = id(number);
            let id = world.harness.image().tier_id(topic)?;
            Some(TierName { id, topic })
        };
        if let Some(name) = name(self) {
            let request = Request::DeleteTopics(vec![TopicReference::Id(name.topic)]);
            self.harness.commit(&request).unwrap();
            self.truth.kept.remove(&name);
        } else {
            let new = tiered(topic(number, &format!("other{number}")));
            self.harness.create(new).unwrap();
            let name = name(self).unwrap();
            self.store.others.insert(name);
            self.truth.kept.insert(name);
        }
        self.publish();
    }
}
