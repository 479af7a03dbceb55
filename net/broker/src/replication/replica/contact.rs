//! Decides whether a replica refuses clients because another node may have taken over unnoticed.
//!
//! While a node's metadata is current, it learns of every new leader. Without that, a leader relies
//! on its followers, which stop fetching once they know of a new one. An idle partition has no
//! traffic, so the leader responds to parked fetches to make them fetch again.

use std::rc::Rc;
use std::time::Duration;

use controller::image::ReplicaState;
use types::Monotonic;

use super::{Machine, ReplicaDriver};
use crate::mutants::{Mutant, is_on};
use crate::shard::Standing;

/// The last contact of a leader with any follower, or of a follower with its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    at: Monotonic,
    /// The first check since then that found the silence too long.
    probed_at: Option<Monotonic>,
}

impl Contact {
    pub(super) fn at(at: Monotonic) -> Self {
        let probed_at = None;
        Self { at, probed_at }
    }

    /// Returns whether a probe is due, and records it.
    fn probe(&mut self, timeout: Duration, now: Monotonic) -> bool {
        let is_due = self.probed_at.is_none() && now.since(self.at) >= timeout / 4;
        if is_due {
            self.probed_at = Some(now);
        }
        is_due
    }

    /// Returns whether the silence has lasted for `timeout`, and a probe has had its time.
    fn is_lost(self, timeout: Duration, now: Monotonic) -> bool {
        let is_unanswered = |at| now.since(at) >= timeout / 2;
        now.since(self.at) >= timeout && self.probed_at.is_some_and(is_unanswered)
    }
}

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
            contact.probed_at = None;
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

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn contact_is_lost_a_timeout_after_the_last_message() {
        let mut contact = Contact::at(at(0));
        let probes = [499, 500, 750].map(|ms| contact.probe(TIMEOUT, at(ms)));
        assert_eq!(probes, [false, true, false]);
        assert!(!contact.is_lost(TIMEOUT, at(1_999)) && contact.is_lost(TIMEOUT, at(2_000)));
    }

    #[test]
    fn the_followers_of_an_idle_partition_get_time_to_respond() {
        let mut contact = Contact::at(at(0));
        assert!(!contact.is_lost(TIMEOUT, at(50_000)));
        assert!(contact.probe(TIMEOUT, at(50_000)));
        assert!(!contact.is_lost(TIMEOUT, at(50_999)) && contact.is_lost(TIMEOUT, at(51_000)));
    }
}
