//! Tests for heartbeats, lease expiry and controlled shutdown.

use std::time::Duration;

use controller::request::{BrokerStep, Registration};
use controller::{Brokers, DecideError, Heartbeat, HeartbeatReply, Request};
use types::{Monotonic, NodeId};

use crate::cluster::cluster;
use crate::support::{Machine, registration};

const LEASE: Duration = Duration::from_millis(1_500);

fn at(ms: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(ms))
}

/// Builds the heartbeat of a broker that has caught up and is ready.
fn heartbeat(machine: &Machine, node: i32) -> Heartbeat {
    Heartbeat {
        node: NodeId(node),
        epoch: machine.epoch(node),
        revision: machine.image().revision(),
        wants_fence: false,
        wants_shutdown: false,
        session_timeout: None,
    }
}

/// Processes a heartbeat the way the controller driver does.
fn beat(
    machine: &mut Machine,
    brokers: &mut Brokers,
    ms: u64,
    heartbeat: &Heartbeat,
) -> HeartbeatReply {
    if let Some(request) = brokers.hear(machine.image(), at(ms), heartbeat).unwrap() {
        machine.commit(&request).unwrap();
    }
    brokers.answer(machine.image(), heartbeat)
}

fn fenced(requests: &[Request]) -> Vec<i32> {
    let node = |request: &Request| match request {
        Request::ChangeBroker {
            node,
            step: BrokerStep::Fence,
            ..
        } => node.0,
        other => unreachable!("{other:?}"),
    };
    requests.iter().map(node).collect()
}

#[test]
fn a_broker_is_fenced_when_its_lease_ends() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    let mut brokers = Brokers::new(LEASE, machine.image(), at(10_000));
    assert_eq!(brokers.deadline(machine.image()), Some(at(11_500)));
    for (ms, node) in [(10_500, 1), (10_900, 3), (11_000, 1)] {
        let heartbeat = heartbeat(&machine, node);
        beat(&mut machine, &mut brokers, ms, &heartbeat);
    }
    assert!(brokers.silent(machine.image(), at(11_499)).is_empty());
    let silent = brokers.silent(machine.image(), at(11_500));
    assert_eq!(fenced(&silent), [2]);
    machine.commit(&silent[0]).unwrap();
    assert_eq!(machine.shown(0), "1@0 1i 2o 3i");
    assert_eq!(brokers.deadline(machine.image()), Some(at(12_400)));
    assert_eq!(fenced(&brokers.silent(machine.image(), at(12_500))), [1, 3]);
    // The broker resumes its heartbeats and is unfenced.
    let heartbeat = heartbeat(&machine, 2);
    let reply = beat(&mut machine, &mut brokers, 12_500, &heartbeat);
    assert!(!reply.is_fenced);
    assert_eq!(fenced(&brokers.silent(machine.image(), at(12_600))), [1, 3]);
}

#[test]
fn a_broker_takes_part_once_it_knows_its_registration() {
    let mut machine = cluster(2, &[&[1, 2], &[2]]);
    let mut brokers = Brokers::new(LEASE, machine.image(), at(0));
    let before = machine.image().revision();
    let again = Registration {
        is_fenced: true,
        ..registration(2)
    };
    machine.register(again).unwrap();
    let early = Heartbeat {
        revision: before,
        ..heartbeat(&machine, 2)
    };
    let reply = beat(&mut machine, &mut brokers, 10, &early);
    let waits = HeartbeatReply {
        is_caught_up: false,
        is_fenced: true,
        should_shut_down: false,
    };
    assert_eq!(reply, waits);
    let unready = Heartbeat {
        wants_fence: true,
        ..heartbeat(&machine, 2)
    };
    let reply = beat(&mut machine, &mut brokers, 20, &unready);
    assert!(reply.is_caught_up && reply.is_fenced);
    let ready = heartbeat(&machine, 2);
    assert!(!beat(&mut machine, &mut brokers, 30, &ready).is_fenced);
    assert_eq!(machine.shown(1), "2@2 2i");
}

#[test]
fn a_broker_stops_once_all_others_know_who_leads_instead() {
    let mut machine = cluster(3, &[&[1, 2]]);
    let mut brokers = Brokers::new(LEASE, machine.image(), at(0));
    let stopping = |machine: &Machine| Heartbeat {
        wants_shutdown: true,
        ..heartbeat(machine, 1)
    };
    let (early, first) = (heartbeat(&machine, 2), stopping(&machine));
    beat(&mut machine, &mut brokers, 10, &early);
    assert!(!beat(&mut machine, &mut brokers, 20, &first).should_shut_down);
    assert_eq!(machine.shown(0), "2@1 1o 2i");
    let second = stopping(&machine);
    assert!(!beat(&mut machine, &mut brokers, 30, &second).should_shut_down);
    let known = heartbeat(&machine, 2);
    beat(&mut machine, &mut brokers, 40, &known);
    assert!(!beat(&mut machine, &mut brokers, 50, &second).should_shut_down);
    let known = heartbeat(&machine, 3);
    beat(&mut machine, &mut brokers, 60, &known);
    assert!(beat(&mut machine, &mut brokers, 70, &second).should_shut_down);
    assert!(machine.image().broker(NodeId(1)).unwrap().is_fenced);
}

#[test]
fn a_broker_that_must_register_again_is_told_so() {
    let mut machine = cluster(2, &[&[1, 2]]);
    let mut brokers = Brokers::new(LEASE, machine.image(), at(0));
    let former = heartbeat(&machine, 1);
    machine.restart(1);
    let (node, present) = (NodeId(1), Some(machine.epoch(1)));
    let stale = DecideError::StaleBrokerEpoch { node, present };
    assert_eq!(brokers.hear(machine.image(), at(1), &former), Err(stale));
    let node = NodeId(9);
    let stranger = Heartbeat { node, ..former };
    let unknown = DecideError::BrokerNotRegistered { node };
    assert_eq!(
        brokers.hear(machine.image(), at(1), &stranger),
        Err(unknown)
    );
    // The lease of the new registration begins when the controller sees it.
    assert!(brokers.silent(machine.image(), at(1_000)).is_empty());
    assert_eq!(fenced(&brokers.silent(machine.image(), at(1_500))), [2]);
}

#[test]
fn each_broker_has_the_lease_that_it_states() {
    let mut machine = cluster(3, &[]);
    let mut brokers = Brokers::new(LEASE, machine.image(), at(0));
    for (node, timeout_ms) in [(1, None), (2, Some(30_000)), (3, Some(500))] {
        let heartbeat = Heartbeat {
            session_timeout: timeout_ms.map(Duration::from_millis),
            ..heartbeat(&machine, node)
        };
        beat(&mut machine, &mut brokers, 100, &heartbeat);
    }
    assert_eq!(brokers.deadline(machine.image()), Some(at(600)));
    assert_eq!(fenced(&brokers.silent(machine.image(), at(600))), [3]);
    assert_eq!(fenced(&brokers.silent(machine.image(), at(30_099))), [1, 3]);
    assert_eq!(
        fenced(&brokers.silent(machine.image(), at(30_100))),
        [1, 2, 3]
    );
}

#[test]
fn a_broker_that_restarts_with_the_controller_waits_until_the_fate_of_the_others_is_known() {
    let mut machine = cluster(4, &[&[1, 2, 3]]);
    let mut brokers = Brokers::new(LEASE, machine.image(), at(0));
    let running = heartbeat(&machine, 4);
    beat(&mut machine, &mut brokers, 1_000, &running);
    for node in [2, 3] {
        let others = brokers.hear_restart(machine.image(), at(1_000), NodeId(node));
        assert_eq!(others, None);
    }
    assert_eq!(fenced(&brokers.silent(machine.image(), at(1_500))), [1]);
    machine.fence(&[1]);
    let others = brokers.hear_restart(machine.image(), at(1_500), NodeId(2));
    assert_eq!(others, Some([NodeId(3)].into()));
}

#[test]
fn after_a_stall_of_the_controller_brokers_get_as_much_time_again() {
    let machine = cluster(3, &[]);
    let mut brokers = Brokers::new(LEASE, machine.image(), at(0));
    brokers.allow_for_stall(Duration::from_secs(3), at(3_000));
    assert_eq!(brokers.deadline(machine.image()), Some(at(7_500)));
    // Time before a stall still counts against the lease, so short stalls do not keep a dead broker
    // alive.
    brokers.allow_for_stall(Duration::from_millis(300), at(7_400));
    assert_eq!(brokers.deadline(machine.image()), Some(at(8_100)));
    brokers.allow_for_stall(Duration::from_mins(1), at(68_000));
    assert_eq!(brokers.deadline(machine.image()), Some(at(74_500)));
}
