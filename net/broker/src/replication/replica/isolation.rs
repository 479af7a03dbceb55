//! Decides whether a replica refuses clients because another node may have taken over unnoticed.
//!
//! While a node's metadata is current, it learns of every new leader. Without that, a leader relies
//! on its followers, which stop fetching once they know of a new one. An idle partition has no
//! traffic, so the leader responds to parked fetches to make them fetch again.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use controller::image::ReplicaState;
use types::NodeId;

use super::{Machine, ReplicaDriver};
use crate::mutants::{Mutant, is_on};
use crate::shard::ControllerContact;

impl ReplicaDriver {
    /// Applies `controller`, where `timeout` is the session timeout. Returns whether this node
    /// refuses a partition that it leads according to its metadata.
    pub(in super::super) fn check_contact(
        self: &Rc<Self>,
        controller: ControllerContact,
        timeout: Duration,
    ) -> bool {
        let (now, mut contact) = (runtime::now(), self.contact.get());
        let leads = matches!(*self.machine.borrow(), Machine::Leader(_));
        let is_doubtful = controller.is_doubtful(timeout);
        self.is_metadata_doubtful.set(is_doubtful);
        if !is_doubtful {
            contact.forget_probe();
        } else if contact.probe(timeout, now) && !is_on(Mutant::FollowersNotProbed) {
            if leads {
                self.sent_marks.borrow_mut().clear();
                self.drive();
            } else {
                // A follower that waits for its disk would otherwise look as if it had left.
                self.interruptions.update(|count| *count += 1);
            }
        }
        self.contact.set(contact);
        let is_isolated = controller.staleness >= timeout
            && contact.is_lost(timeout, now)
            && (!leads || self.can_be_replaced())
            && !is_on(Mutant::IsolatedLeaderServes);
        let is_cut_off = controller.is_withdrawn || is_isolated || self.has_successor();
        if self.partition.is_cut_off() != is_cut_off {
            self.partition.set_cut_off(is_cut_off);
            self.follow();
        }
        self.partition.is_cut_off() && self.is_elected()
    }

    /// Records that the controller has processed this leader's resignation in `revision`. It has
    /// changed nothing if there is no other in-sync replica.
    pub(in super::super) fn handed_over(&self, revision: u64) {
        let image = self.image.borrow();
        let partition = image.partition(self.id());
        let moved = partition.filter(|it| it.leader == Some(self.node) && it.isr().count() > 1);
        self.resigned
            .set(moved.map(|it| (it.leader_epoch, revision)));
    }

    /// Returns whether another replica leads, which the local metadata does not show yet.
    fn has_successor(&self) -> bool {
        let image = self.image.borrow();
        let current = image.partition(self.id()).map(|it| it.leader_epoch);
        let is_pending = |(epoch, revision)| current == Some(epoch) && image.revision() < revision;
        self.resigned.get().is_some_and(is_pending)
    }

    /// Returns whether this leader should hand over because all of its in-sync followers are among
    /// the `disconnected` brokers. A single follower is as likely to be at fault as the leader.
    pub(in super::super) fn lacks_followers(
        &self,
        disconnected: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> bool {
        let Machine::Leader(leader) = &*self.machine.borrow() else {
            return false;
        };
        let (image, now) = (self.image.borrow(), runtime::now());
        let replicas = image.partition(self.id()).into_iter();
        let followers = (replicas.flat_map(|it| &it.replicas))
            .filter(|it| it.node != self.node && it.state == ReplicaState::InSync);
        followers.clone().count() >= 2
            && followers.clone().all(|it| disconnected.contains(&it.node))
            && self.contact.get().silence(now) >= timeout
            && self.handover.borrow_mut().begin(leader.epoch(), now)
    }

    /// Returns whether the driver needs periodic checks in its present role.
    pub(super) fn update_watch(&self) -> bool {
        let is_outside = self
            .state_of(self.node)
            .is_some_and(|it| it.1 != ReplicaState::InSync);
        let (may_be_stranded, has_barred) = match &*self.machine.borrow() {
            Machine::Follower(it) => (is_outside && it.leader().is_some(), false),
            Machine::Leader(it) => (false, it.barred().next().is_some()),
            Machine::Waiting => (false, false),
        };
        if !may_be_stranded {
            self.partition.set_stranded(false);
        }
        may_be_stranded || has_barred
    }

    /// Makes a follower outside the ISR send its consumers away while it hears nothing from its leader.
    pub(in super::super) fn check_leader(&self, timeout: Duration) {
        let is_stranded = matches!(*self.machine.borrow(), Machine::Follower(_))
            && self.contact.get().silence(runtime::now()) >= timeout
            && !is_on(Mutant::StrandedFollowerServes);
        self.partition.set_stranded(is_stranded);
    }

    pub(in super::super) fn for_each_barred(&self, visit: impl FnMut(NodeId)) {
        if let Machine::Leader(leader) = &*self.machine.borrow() {
            leader.barred().for_each(visit);
        }
    }

    /// Returns whether the controller could elect another replica.
    fn can_be_replaced(&self) -> bool {
        let image = self.image.borrow();
        let replicas = image.partition(self.id()).into_iter();
        let mut replicas = replicas.flat_map(|it| &it.replicas);
        replicas.any(|it| it.node != self.node && it.state != ReplicaState::OutOfSync)
    }
}
