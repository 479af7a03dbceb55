//! Injects network, disk and power faults and stalls, and simulates an operator who changes the
//! membership.

use std::collections::BTreeMap;

use quorum::Change;
use types::VoterId;

use crate::simulation::network::{Event, FAST_SYNC, MILLISECOND, SECOND};
use crate::simulation::run::{SimRun, new_member};

impl SimRun {
    /// Replaces the current faults with a new random set.
    pub(crate) fn inject_faults(&mut self) {
        let ids: Vec<VoterId> = self.nodes.keys().copied().collect();
        let network = &mut self.network;
        network.blocked.clear();
        let sides: BTreeMap<VoterId, u64> =
            ids.iter().map(|&id| (id, network.rng.bits() % 2)).collect();
        let kind = network.rng.within(0..10);
        for (&from, &to) in ids
            .iter()
            .flat_map(|from| ids.iter().map(move |to| (from, to)))
        {
            let is_blocked = match kind {
                // A symmetric partition, a one-way partition, or random link failures.
                0..3 => sides[&from] != sides[&to],
                3 => sides[&from] < sides[&to],
                4 => network.rng.percent(30),
                _ => false,
            };
            if is_blocked {
                network.blocked.insert((from, to));
            }
        }
        network.loss_percent = network.rng.pick_of([0, 0, 2, 20]).unwrap();
        let is_slow = network.rng.percent(20);
        network.sync = if is_slow {
            500..300 * MILLISECOND
        } else {
            FAST_SYNC
        };
        let hits_all = network.rng.percent(5);
        for id in ids {
            let time = self.network.rng.within(MILLISECOND..2 * SECOND);
            match self.network.rng.within(0..100) {
                _ if hits_all => self.power_loss(id, time / 4),
                0..15 => {
                    self.power_loss(id, time);
                    self.refuse_connections(id);
                }
                15..25 => {
                    let until = self.network.now + time / 4;
                    self.nodes.get_mut(&id).unwrap().stalled_until = until;
                }
                _ => {}
            }
        }
        let pause = self.network.rng.within(50 * MILLISECOND..SECOND);
        self.network.after(pause, Event::Faults);
    }

    /// In half of all cases, notifies the other members that a host refuses connections.
    fn refuse_connections(&mut self, down: VoterId) {
        if self.network.rng.percent(50) {
            for &id in self.nodes.keys().filter(|&&id| id != down) {
                let delay = self.network.rng.within(MILLISECOND..6 * MILLISECOND);
                self.network.after(delay, Event::Refused(id, down));
            }
        }
    }

    /// Adds, promotes, replaces or removes a member, or transfers the leadership.
    pub(crate) fn operate(&mut self) {
        let pause = self.network.rng.within(50 * MILLISECOND..SECOND / 2);
        self.network.after(pause, Event::Operator);
        let Some(leader) = self.leader() else {
            return;
        };
        let process = self.nodes[&leader].process.as_ref().unwrap();
        let (members, status) = (process.member.membership().clone(), process.member.status());
        let ready: Vec<VoterId> = status
            .observers
            .iter()
            .filter(|observer| observer.caught_up.is_some_and(|ago| ago < 10))
            .map(|observer| observer.id)
            .collect();
        let voter = self.network.rng.pick_of(members.voters.iter().copied());
        let learner = self.network.rng.pick_of(ready);
        let count = members.voters.len();
        let (few, many) = (self.voter_count.div_ceil(2), self.voter_count + 2);
        let changes = match (self.network.rng.within(0..6), voter, learner) {
            (0, Some(voter), _) => {
                return self.input(leader, |process| process.member.transfer_leadership(voter));
            }
            (1, _, Some(learner)) if count < many => vec![Change::AddVoter(learner)],
            (2, Some(voter), Some(learner)) => {
                vec![Change::AddVoter(learner), Change::Remove(voter)]
            }
            (3, Some(voter), Some(learner)) => {
                vec![Change::AddVoter(learner), Change::AddLearner(voter)]
            }
            (4, Some(voter), _) if count > few => vec![Change::Remove(voter)],
            _ if members.learners.len() < 3 => vec![Change::AddLearner(new_member(self))],
            _ => return,
        };
        self.input(leader, |process| {
            // If the change is rejected, the operator tries another one later.
            let _changed = process.member.change(&changes);
        });
    }
}
