//! Tests for the moves away from broken links.

use std::time::Duration;

use controller::BrokenLinks;
use controller::Request;
use controller::request::{BrokerStep, ConfigOperation, ConfigResource, Election, NewTopic};
use types::{Monotonic, NodeId};

use crate::cluster::{cluster, partition};
use crate::support::{Harness, topic};

struct Watched {
    harness: Harness,
    links: BrokenLinks,
    now: Monotonic,
    unfit: Vec<NodeId>,
    /// A broker that sends no heartbeats.
    paused: Option<i32>,
}

impl Watched {
    fn new(count: i32, min_isr: &str, assignments: &[&[i32]]) -> Self {
        let mut harness = cluster(count, assignments);
        let set = ConfigOperation::Set(min_isr.to_owned());
        (harness.edit(ConfigResource::AllBrokers, "min.insync.replicas", set)).unwrap();
        Self {
            harness,
            links: BrokenLinks::default(),
            now: Monotonic::ZERO,
            unfit: Vec::new(),
            paused: None,
        }
    }

    /// Lets the first broker of each pair report the second, and returns the number of requests.
    fn run(&mut self, seconds: u32, broken: &[(i32, i32)]) -> usize {
        let mut count = 0;
        for _ in 0..4 * seconds {
            self.now = self.now.after(Duration::from_millis(250));
            for (node, _) in
                (self.harness.image().brokers()).filter(|it| Some(it.0.0) != self.paused)
            {
                let own = broken.iter().filter(|it| it.0 == node.0);
                self.links
                    .report(node, own.map(|it| NodeId(it.1)).collect(), self.now);
            }
            self.links.update(self.harness.image(), self.now);
            for request in self.links.poll(self.harness.image(), &self.unfit, self.now) {
                self.harness.commit(&request).unwrap();
                count += 1;
            }
        }
        count
    }

    fn leaders(&self) -> Vec<i32> {
        let count = u8::try_from(self.harness.image().topics().count()).unwrap();
        let leader = |it| self.harness.partition(partition(it)).leader.unwrap().0;
        (0..count).map(leader).collect()
    }
}

const RING: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];

#[test]
fn leaders_leave_the_node_that_the_reports_have_in_common() {
    let mut it = Watched::new(3, "2", RING);
    assert_eq!(
        it.run(2, &[(1, 2)]),
        0,
        "the other brokers get time to report"
    );
    assert_eq!(it.run(60, &[(1, 2), (3, 2)]), 1);
    assert_eq!(it.leaders(), [1, 3, 3]);
    let avoided: Vec<_> = it.links.avoided().collect();
    assert_eq!(avoided, [(NodeId(2), [NodeId(1), NodeId(3)].into())]);
    assert_eq!(it.run(1, &[]), 0);
    assert!(it.links.affected().is_empty());
}

#[test]
fn the_reports_of_one_node_cost_only_that_node_its_partitions() {
    for reports in [&[(1, 2)][..], &[(1, 2), (1, 3)], &[(1, 1), (1, 2), (1, 9)]] {
        for min_isr in ["1", "2", "3"] {
            let mut it = Watched::new(3, min_isr, RING);
            it.run(60, reports);
            assert_eq!(it.leaders()[1..], [2, 3], "{reports:?}");
        }
    }
}

#[test]
fn one_end_of_a_cut_link_hands_over_to_the_node_that_reaches_both() {
    let mut it = Watched::new(3, "2", &[&[1, 2, 3], &[2, 1, 3], &[2, 1, 3]]);
    assert_eq!(it.run(60, &[(1, 2), (2, 1)]), 1);
    assert_eq!(it.leaders(), [3, 2, 2]);
    let mut it = Watched::new(3, "3", RING);
    it.run(60, &[(1, 2), (2, 1)]);
    assert_eq!(it.leaders(), [3, 3, 3], "no other leader can commit");
}

#[test]
fn coordinators_leave_both_ends() {
    let mut it = Watched::new(3, "2", &[&[1], &[2]]);
    for (number, replicas) in [(3, [1, 2, 3]), (4, [2, 1, 3])] {
        let new = NewTopic {
            assignments: vec![(0, replicas.map(NodeId).into())],
            ..topic(number, &format!("__state{number}"))
        };
        it.harness.create(new).unwrap();
    }
    it.run(60, &[(1, 2), (2, 1)]);
    assert_eq!(it.leaders(), [1, 2, 3, 3]);
}

#[test]
fn nothing_moves_if_that_cannot_help() {
    let all = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];
    assert_eq!(Watched::new(3, "2", RING).run(60, &all), 0);
    let pair = &[&[1, 2][..], &[2, 1]];
    assert_eq!(Watched::new(3, "2", pair).run(60, &all[..2]), 0);
    let mut it = Watched::new(3, "2", RING);
    it.unfit = vec![NodeId(2), NodeId(3)];
    assert_eq!(it.run(60, &[(1, 2)]), 0);
}

#[test]
fn a_paused_broker_is_not_blamed_when_it_resumes() {
    let mut it = Watched::new(3, "2", RING);
    it.paused = Some(2);
    assert_eq!(it.run(8, &[(1, 2), (3, 2)]), 0);
    it.paused = None;
    assert_eq!(it.run(2, &[(1, 2), (3, 2)]) + it.run(10, &[]), 0);
}

#[test]
fn a_partition_that_keeps_coming_back_moves_ever_more_rarely() {
    let mut it = Watched::new(3, "2", RING);
    let back = Request::ElectLeaders {
        election: Election::Preferred,
        partitions: None,
    };
    let mut moves = 0;
    for _ in 0..600 {
        moves += it.run(1, &[(1, 2)]);
        it.harness.commit(&back).unwrap();
    }
    assert_eq!(moves, 9);
}

#[test]
fn a_working_partition_does_not_move_to_a_leader_that_needs_a_replica_outside_the_isr() {
    let mut it = Watched::new(3, "2", &[&[1, 2, 3]]);
    it.harness.step(3, BrokerStep::Fence);
    it.harness.step(3, BrokerStep::Unfence);
    assert_eq!(it.run(60, &[(2, 1), (3, 1)]), 0);
    assert_eq!(
        it.run(60, &[(1, 2), (2, 1), (3, 1)]),
        1,
        "it no longer works"
    );
}

#[test]
fn a_distant_leader_hands_over_if_two_near_replicas_are_in_sync() {
    let mut it = Watched::new(3, "1", &[&[1, 2, 3], &[1, 2], &[2, 3, 1]]);
    it.links.set_distant(&[NodeId(1)], it.now);
    assert_eq!(it.run(60, &[]), 1);
    assert_eq!(it.leaders(), [2, 1, 2]);
}

#[test]
fn only_its_own_report_makes_a_controller_give_way() {
    let (mut it, voters) = (Watched::new(3, "2", RING), [1, 2, 3].map(NodeId));
    it.run(1, &[(1, 2)]);
    let better = voters.map(|node| it.links.better_than(node, &voters, it.now));
    assert_eq!(better, [Some(NodeId(3)), None, None]);
}
