//! Adds, promotes, replaces and removes members, and moves the leadership.

use quorum::Change;
use types::VoterId;

use crate::simulation::life::{Life, newcomer};
use crate::simulation::network::{Event, MILLISECOND, SECOND};

impl Life {
    pub(crate) fn operate(&mut self) {
        let pause = self.network.chance.within(50 * MILLISECOND..SECOND / 2);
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
        let voter = self.network.chance.pick_of(members.voters.iter().copied());
        let learner = self.network.chance.pick_of(ready);
        let count = members.voters.len();
        let (few, many) = (self.voter_count.div_ceil(2), self.voter_count + 2);
        let changes = match (self.network.chance.within(0..6), voter, learner) {
            (0, Some(voter), _) => {
                return self.input(leader, |process| process.member.hand_over(voter));
            }
            (1, _, Some(learner)) if count < many => vec![Change::AddVoter(learner)],
            (2, Some(voter), Some(learner)) => {
                vec![Change::AddVoter(learner), Change::Remove(voter)]
            }
            (3, Some(voter), Some(learner)) => {
                vec![Change::AddVoter(learner), Change::AddLearner(voter)]
            }
            (4, Some(voter), _) if count > few => vec![Change::Remove(voter)],
            _ if members.learners.len() < 3 => vec![Change::AddLearner(newcomer(self))],
            _ => return,
        };
        self.input(leader, |process| {
            // If the change is rejected, the operator tries another one later.
            let _changed = process.member.change(&changes);
        });
    }
}
