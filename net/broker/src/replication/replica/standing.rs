//! Decides whether a replica refuses clients because another node may have taken over unnoticed.
//!
//! While a node's metadata is current, it learns of every new leader. Without that, a leader relies
//! on its followers, which stop fetching once they know of a new one. An idle partition has no
//! traffic, so the leader responds to parked fetches to make them fetch again.

use std::rc::Rc;
use std::time::Duration;

use controller::image::ReplicaState;

use super::{Machine, ReplicaDriver};
use crate::mutants::{Mutant, is_on};
use crate::shard::Standing;

impl ReplicaDriver {
    /// Applies the node's standing. `timeout` is the session timeout. Returns whether this node
    /// refuses a partition that it leads according to its metadata.
    pub(in super::super) fn check_contact(
        self: &Rc<Self>,
        standing: Standing,
        timeout: Duration,
    ) -> bool {
        let (now, mut contact) = (runtime::now(), self.contact.get());
        let leads = matches!(*self.machine.borrow(), Machine::Leader(_));
        if !standing.is_doubtful(timeout) {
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
        let is_isolated = standing.staleness >= timeout
            && contact.is_lost(timeout, now)
            && (!leads || self.can_be_replaced())
            && !is_on(Mutant::IsolatedLeaderServes);
        let is_cut_off = standing.is_withdrawn || is_isolated;
        if self.partition.is_cut_off() != is_cut_off {
            self.partition.set_cut_off(is_cut_off);
            self.follow();
        }
        self.partition.is_cut_off() && self.is_elected()
    }

    /// Returns whether the controller could elect another replica.
    fn can_be_replaced(&self) -> bool {
        let image = self.image.borrow();
        let replicas = image.partition(self.id()).into_iter();
        let mut replicas = replicas.flat_map(|it| &it.replicas);
        replicas.any(|it| it.node != self.node && it.state != ReplicaState::OutOfSync)
    }
}
