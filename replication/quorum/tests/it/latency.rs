//! Tests for elections over a high-latency network, on slow disks and with unequal timeouts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorum::{Member, Output, Role, Write, WriteId};
use types::VoterId;
use types::quorum::Membership;

use crate::support::{founded_by, voters};

#[derive(Default)]
struct Network {
    members: BTreeMap<VoterId, Member>,
    /// The arrival time, sender, receiver and bytes of each message.
    in_flight: VecDeque<(u64, VoterId, VoterId, Vec<u8>)>,
    now: u64,
    /// The ticks that a message and a sync take.
    latency: u64,
    sync_time: u64,
    /// The end of each member's running sync, with the write that it covers.
    syncing: BTreeMap<VoterId, (u64, WriteId)>,
    unsynced: BTreeMap<VoterId, WriteId>,
    /// The members that reach only each other.
    isolated: BTreeSet<VoterId>,
    /// Whether each read that has ended was confirmed.
    reads: Vec<bool>,
}

impl Network {
    fn new(ids: std::ops::Range<u64>) -> Self {
        let membership = Membership {
            voters: voters(ids),
            ..Membership::default()
        };
        let open = |&id: &VoterId| (id, Member::open(id, founded_by(membership.clone())));
        Self {
            members: membership.voters.iter().map(open).collect(),
            latency: 1,
            ..Self::default()
        }
    }

    fn leaders(&self) -> Vec<VoterId> {
        let leading = self.members.iter().filter(|it| it.1.role() == Role::Leader);
        leading.map(|it| *it.0).collect()
    }

    /// Removes the leader, and returns the ticks until the next one has committed an entry.
    fn fail_over(&mut self, is_refused: bool) -> u64 {
        let (dead, began) = (self.leaders()[0], self.now);
        self.members.remove(&dead);
        for member in self.members.values_mut().filter(|_| is_refused) {
            member.on_connection_refused(dead);
        }
        let has_committed = |it: &Member| it.status().high_watermark == it.last_index();
        while !(self.leaders().iter()).any(|it| has_committed(&self.members[it])) {
            assert!(self.now < began + 4_000, "no leader is elected");
            self.tick();
        }
        self.now - began
    }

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
            let member = self.members.get_mut(&id).unwrap();
            if let Some(&(_, write_id)) = self.syncing.get(&id).filter(|it| it.0 <= self.now) {
                self.syncing.remove(&id);
                member.persisted(write_id);
            }
            member.tick();
            self.execute_outputs(id);
        }
    }

    fn execute_outputs(&mut self, id: VoterId) {
        let member = self.members.get_mut(&id).unwrap();
        let mut outputs = VecDeque::from(member.outputs());
        while let Some(output) = outputs.pop_front() {
            match output {
                Output::Write(Write { write_id, .. }) if self.sync_time > 0 => {
                    self.unsynced.insert(id, write_id);
                }
                Output::Write(Write { write_id, .. }) => {
                    member.persisted(write_id);
                    outputs.extend(member.outputs());
                }
                Output::Send(to, message)
                    if self.isolated.contains(&id) == self.isolated.contains(&to) =>
                {
                    let due = self.now + self.latency;
                    self.in_flight.push_back((due, id, to, message));
                }
                Output::Read { is_confirmed, .. } => self.reads.push(is_confirmed),
                _ => {}
            }
        }
        if !self.syncing.contains_key(&id)
            && let Some(write_id) = self.unsynced.remove(&id)
        {
            self.syncing
                .insert(id, (self.now + self.sync_time, write_id));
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
        let mut network = Network::new(first..first + 3);
        network.latency = 4;
        let dead = network.elect().unwrap();
        network.members.remove(&dead);
        network.in_flight.clear();
        for member in network.members.values_mut() {
            member.on_connection_refused(dead);
        }
        assert!(network.elect().is_some(), "voters from {first}");
    }
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn distant_voters_and_slow_disks_elect_a_lasting_leader_within_15_seconds() {
    for (latency, sync_time) in [(8, 0), (1, 24), (12, 0), (1, 12)] {
        for (first, count) in (1..120).step_by(3).zip([3, 3, 3, 5].into_iter().cycle()) {
            let mut network = Network::new(first..first + count);
            network.elect().unwrap();
            (network.latency, network.sync_time) = (latency, sync_time);
            (0..3).for_each(|_| _ = network.elect());
            let ticks = network.fail_over(first % 2 == 0);
            assert!(
                ticks <= 560,
                "{ticks} for {latency}, {sync_time} and {first}"
            );
            let leader = network.leaders()[0];
            for _ in 0..800 {
                let _busy = network.members.get_mut(&leader).unwrap().propose(vec![1]);
                network.tick();
                assert_eq!(
                    network.leaders(),
                    [leader],
                    "{latency}, {sync_time} and {first}"
                );
            }
        }
    }
}

#[test]
fn distant_voters_confirm_a_read() {
    // The round trips take 0.4 and 1.4 seconds.
    for latency in [8, 28] {
        let mut network = Network::new(1..4);
        network.elect().unwrap();
        network.latency = latency;
        (0..12).for_each(|_| _ = network.elect());
        let leader = network.leaders()[0];
        network.members.get_mut(&leader).unwrap().read().unwrap();
        network.elect();
        assert_eq!(network.reads, [true], "with a latency of {latency}");
    }
}

#[test]
fn a_long_time_without_a_majority_does_not_delay_the_next_election() {
    let mut network = Network::new(1..4);
    network.elect().unwrap();
    let away = network.members.split_off(voters(2..3).first().unwrap());
    (0..6).for_each(|_| _ = network.elect());
    network.members.extend(away);
    (0..60).for_each(|_| network.tick());
    assert_eq!(network.leaders().len(), 1);
}

#[test]
fn a_replaced_leader_with_a_long_timeout_and_its_follower_are_in_doubt() {
    let mut network = Network::new(1..6);
    let old = network.elect().unwrap();
    let follower = *network.members.keys().find(|&&it| it != old).unwrap();
    for id in [old, follower] {
        let member = network.members.get_mut(&id).unwrap();
        member.set_election_timeout(Duration::from_secs(30));
    }
    assert_eq!(network.elect(), Some(old));
    assert!(!network.members.values().any(Member::is_in_doubt));
    network.isolated = [old, follower].into();
    (0..30).for_each(|_| network.tick());
    for _ in 0..400 {
        assert!(
            [old, follower]
                .iter()
                .all(|it| network.members[it].is_in_doubt())
        );
        network.tick();
    }
    assert_eq!(network.leaders().len(), 2);
}
