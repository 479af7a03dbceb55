//! Tests for elections over a high-latency network.

use std::collections::{BTreeMap, VecDeque};

use quorum::{Member, Output, Role, Write};
use types::VoterId;
use types::quorum::Membership;

use crate::support::{founded_by, voters};

/// A one-way latency of 100 ms.
const LATENCY_TICKS: u64 = 4;

#[derive(Default)]
struct Network {
    members: BTreeMap<VoterId, Member>,
    /// The arrival time, sender, receiver and bytes of each message.
    in_flight: VecDeque<(u64, VoterId, VoterId, Vec<u8>)>,
    now: u64,
}

impl Network {
    fn tick(&mut self) {
        self.now += 1;
        while let Some((_, from, to, message)) = self.in_flight.pop_front_if(|it| it.0 <= self.now)
        {
            if let Some(member) = self.members.get_mut(&to) {
                member.receive(from, &message).unwrap();
                self.execute_outputs(to);
            }
        }
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            self.members.get_mut(&id).unwrap().tick();
            self.execute_outputs(id);
        }
    }

    fn execute_outputs(&mut self, id: VoterId) {
        let member = self.members.get_mut(&id).unwrap();
        let mut outputs = VecDeque::from(member.outputs());
        while let Some(output) = outputs.pop_front() {
            match output {
                Output::Write(Write { write_id, .. }) => {
                    member.persisted(write_id);
                    outputs.extend(member.outputs());
                }
                Output::Send(to, message) => {
                    let due = self.now + LATENCY_TICKS;
                    self.in_flight.push_back((due, id, to, message));
                }
                _ => {}
            }
        }
    }

    /// Runs for 10 seconds and returns the resulting leader.
    fn elect(&mut self) -> Option<VoterId> {
        (0..400).for_each(|_| self.tick());
        let mut members = self.members.iter();
        members.find_map(|(&id, it)| (it.role() == Role::Leader).then_some(id))
    }
}

#[test]
fn a_dead_leader_is_replaced_though_a_round_trip_is_longer_than_an_early_election() {
    for first in (1..60).step_by(3) {
        let membership = Membership {
            voters: voters(first..first + 3),
            ..Membership::default()
        };
        let mut network = Network::default();
        for &id in &membership.voters {
            let member = Member::open(id, founded_by(membership.clone()));
            network.members.insert(id, member);
        }
        let dead = network.elect().unwrap();
        network.members.remove(&dead);
        network.in_flight.clear();
        for member in network.members.values_mut() {
            member.on_connection_refused(dead);
        }
        assert!(network.elect().is_some(), "voters from {first}");
    }
}
