//! Tests for heartbeats, lease expiry and controlled shutdown.

use std::time::Duration;

use controller::request::{BrokerStep, Registration};
use controller::{BrokerLeases, DecideError, Heartbeat, HeartbeatReply, Request};
use types::{Monotonic, NodeId};

use crate::cluster::cluster;
use crate::support::{Harness, registration};

const LEASE: Duration = Duration::from_millis(1_500);

fn at(ms: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(ms))
}

/// Builds the heartbeat of a broker that has caught up and is ready.
fn heartbeat(harness: &Harness, node: i32) -> Heartbeat {
    Heartbeat {
        node: NodeId(node),
        epoch: harness.epoch(node),
        revision: harness.image().revision(),
        wants_fence: false,
        cannot_persist: false,
        wants_shutdown: false,
        session_timeout: None,
    }
}

/// Processes a heartbeat the way the controller driver does.
fn send_heartbeat(
    harness: &mut Harness,
    brokers: &mut BrokerLeases,
    ms: u64,
    heartbeat: &Heartbeat,
) -> HeartbeatReply {
    if let Some(request) = brokers
        .on_heartbeat(harness.image(), at(ms), heartbeat)
        .unwrap()
    {
        harness.commit(&request).unwrap();
    }
    brokers.respond(harness.image(), heartbeat)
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
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(10_000));
    assert_eq!(brokers.deadline(harness.image()), Some(at(11_500)));
    for (ms, node) in [(10_500, 1), (10_900, 3), (11_000, 1)] {
        let heartbeat = heartbeat(&harness, node);
        send_heartbeat(&mut harness, &mut brokers, ms, &heartbeat);
    }
    assert!(
        brokers
            .fence_expired(harness.image(), at(11_499))
            .is_empty()
    );
    let expired = brokers.fence_expired(harness.image(), at(11_500));
    assert_eq!(fenced(&expired), [2]);
    harness.commit(&expired[0]).unwrap();
    assert_eq!(harness.summary(0), "1@0 1i 2o 3i");
    assert_eq!(brokers.deadline(harness.image()), Some(at(12_400)));
    assert_eq!(
        fenced(&brokers.fence_expired(harness.image(), at(12_500))),
        [1, 3]
    );
    // The broker resumes its heartbeats and is unfenced.
    let heartbeat = heartbeat(&harness, 2);
    let reply = send_heartbeat(&mut harness, &mut brokers, 12_500, &heartbeat);
    assert!(!reply.is_fenced);
    assert_eq!(
        fenced(&brokers.fence_expired(harness.image(), at(12_600))),
        [1, 3]
    );
}

#[test]
fn a_broker_is_unfenced_once_it_has_applied_its_registration() {
    let mut harness = cluster(2, &[&[1, 2], &[2]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let before = harness.image().revision();
    let again = Registration {
        is_fenced: true,
        ..registration(2)
    };
    harness.register(again).unwrap();
    let early = Heartbeat {
        revision: before,
        ..heartbeat(&harness, 2)
    };
    let reply = send_heartbeat(&mut harness, &mut brokers, 10, &early);
    let waits = HeartbeatReply {
        is_caught_up: false,
        is_fenced: true,
        should_shut_down: false,
    };
    assert_eq!(reply, waits);
    let unready = Heartbeat {
        wants_fence: true,
        ..heartbeat(&harness, 2)
    };
    let reply = send_heartbeat(&mut harness, &mut brokers, 20, &unready);
    assert!(reply.is_caught_up && reply.is_fenced);
    let ready = heartbeat(&harness, 2);
    assert!(!send_heartbeat(&mut harness, &mut brokers, 30, &ready).is_fenced);
    assert_eq!(harness.summary(1), "2@2 2i");
}

#[test]
fn controlled_shutdown_waits_until_all_brokers_see_the_new_leaders() {
    let mut harness = cluster(3, &[&[1, 2]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let stopping = |harness: &Harness| Heartbeat {
        wants_shutdown: true,
        ..heartbeat(harness, 1)
    };
    let (early, first) = (heartbeat(&harness, 2), stopping(&harness));
    send_heartbeat(&mut harness, &mut brokers, 10, &early);
    assert!(!send_heartbeat(&mut harness, &mut brokers, 20, &first).should_shut_down);
    assert_eq!(harness.summary(0), "2@1 1o 2i");
    let second = stopping(&harness);
    assert!(!send_heartbeat(&mut harness, &mut brokers, 30, &second).should_shut_down);
    let known = heartbeat(&harness, 2);
    send_heartbeat(&mut harness, &mut brokers, 40, &known);
    assert!(!send_heartbeat(&mut harness, &mut brokers, 50, &second).should_shut_down);
    let known = heartbeat(&harness, 3);
    send_heartbeat(&mut harness, &mut brokers, 60, &known);
    assert!(send_heartbeat(&mut harness, &mut brokers, 70, &second).should_shut_down);
    assert!(harness.image().broker(NodeId(1)).unwrap().is_fenced);
}

#[test]
fn stale_and_unregistered_heartbeats_are_rejected() {
    let mut harness = cluster(2, &[&[1, 2]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let former = heartbeat(&harness, 1);
    harness.restart(1);
    let (node, current) = (NodeId(1), Some(harness.epoch(1)));
    let stale = DecideError::StaleBrokerEpoch { node, current };
    assert_eq!(
        brokers.on_heartbeat(harness.image(), at(1), &former),
        Err(stale)
    );
    let node = NodeId(9);
    let unregistered = Heartbeat { node, ..former };
    let unknown = DecideError::BrokerNotRegistered { node };
    assert_eq!(
        brokers.on_heartbeat(harness.image(), at(1), &unregistered),
        Err(unknown)
    );
    // The lease of the new registration begins when the controller sees it.
    assert!(brokers.fence_expired(harness.image(), at(1_000)).is_empty());
    assert_eq!(
        fenced(&brokers.fence_expired(harness.image(), at(1_500))),
        [2]
    );
}

#[test]
fn each_broker_uses_its_own_session_timeout() {
    let mut harness = cluster(3, &[]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    for (node, timeout_ms) in [(1, None), (2, Some(30_000)), (3, Some(500))] {
        let heartbeat = Heartbeat {
            session_timeout: timeout_ms.map(Duration::from_millis),
            ..heartbeat(&harness, node)
        };
        send_heartbeat(&mut harness, &mut brokers, 100, &heartbeat);
    }
    assert_eq!(brokers.deadline(harness.image()), Some(at(600)));
    assert_eq!(
        fenced(&brokers.fence_expired(harness.image(), at(600))),
        [3]
    );
    assert_eq!(
        fenced(&brokers.fence_expired(harness.image(), at(30_099))),
        [1, 3]
    );
    assert_eq!(
        fenced(&brokers.fence_expired(harness.image(), at(30_100))),
        [1, 2, 3]
    );
}

#[test]
fn a_restarting_broker_waits_until_the_others_report_or_are_fenced() {
    let mut harness = cluster(4, &[&[1, 2, 3]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let running = heartbeat(&harness, 4);
    send_heartbeat(&mut harness, &mut brokers, 1_000, &running);
    for node in [2, 3] {
        let others = brokers.on_restart(harness.image(), at(1_000), NodeId(node));
        assert_eq!(others, None);
    }
    assert_eq!(
        fenced(&brokers.fence_expired(harness.image(), at(1_500))),
        [1]
    );
    harness.fence(&[1]);
    let others = brokers.on_restart(harness.image(), at(1_500), NodeId(2));
    assert_eq!(others, Some([NodeId(3)].into()));
}

#[test]
fn a_controller_stall_extends_leases_by_twice_its_length() {
    let harness = cluster(3, &[]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    brokers.allow_for_stall(Duration::from_secs(3), at(3_000));
    assert_eq!(brokers.deadline(harness.image()), Some(at(7_500)));
    // Time before a stall still counts against the lease, so short stalls do not keep a dead broker
    // alive.
    brokers.allow_for_stall(Duration::from_millis(300), at(7_400));
    assert_eq!(brokers.deadline(harness.image()), Some(at(8_100)));
    brokers.allow_for_stall(Duration::from_mins(1), at(68_000));
    assert_eq!(brokers.deadline(harness.image()), Some(at(74_500)));
}

/// Repeats a heartbeat every 100 ms from `from_ms` on, and returns the time at which `is_done`
/// accepts the response. Gives up after a minute.
fn repeat_until(
    (harness, brokers): (&mut Harness, &mut BrokerLeases),
    from_ms: u64,
    heartbeat: &Heartbeat,
    is_done: fn(HeartbeatReply) -> bool,
) -> Option<u64> {
    let mut times = (from_ms..from_ms + 60_000).step_by(100);
    times.find(|&ms| is_done(send_heartbeat(harness, brokers, ms, heartbeat)))
}

/// Builds the heartbeat of a broker that lacks the last record.
fn behind(harness: &Harness, node: i32) -> Heartbeat {
    Heartbeat {
        revision: harness.image().revision() - 1,
        ..heartbeat(harness, node)
    }
}

#[test]
fn a_broker_that_applies_no_metadata_is_fenced_until_it_does() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let stuck = heartbeat(&harness, 1);
    let unready = Heartbeat {
        wants_fence: true,
        ..heartbeat(&harness, 3)
    };
    assert!(send_heartbeat(&mut harness, &mut brokers, 0, &unready).is_fenced);
    let fenced_at = repeat_until((&mut harness, &mut brokers), 0, &stuck, |it| it.is_fenced);
    assert_eq!(fenced_at, Some(10_000));
    let state = (&mut harness, &mut brokers);
    assert_eq!(
        repeat_until(state, 10_100, &stuck, |it| !it.is_fenced),
        None
    );
    let current = heartbeat(&harness, 1);
    assert!(!send_heartbeat(&mut harness, &mut brokers, 80_000, &current).is_fenced);
}

#[test]
fn a_broker_with_a_hung_disk_is_fenced_only_once_it_is_behind() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let hung = |heartbeat| Heartbeat {
        cannot_persist: true,
        ..heartbeat
    };
    let (current, stuck) = (hung(heartbeat(&harness, 1)), hung(behind(&harness, 2)));
    let mut fenced_at =
        |it| repeat_until((&mut harness, &mut brokers), 0, it, |reply| reply.is_fenced);
    assert_eq!(fenced_at(&current), None);
    assert_eq!(fenced_at(&stuck), Some(100));
    let caught_up = hung(heartbeat(&harness, 2));
    assert!(send_heartbeat(&mut harness, &mut brokers, 200, &caught_up).is_fenced);
}

#[test]
fn a_pause_of_the_controller_does_not_make_a_broker_look_broken() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let queued = behind(&harness, 1);
    for ms in [0, 60_000] {
        assert!(!send_heartbeat(&mut harness, &mut brokers, ms, &queued).is_fenced);
    }
    brokers.allow_for_stall(Duration::from_secs(3), at(60_000));
    let busy = Heartbeat {
        wants_fence: true,
        ..heartbeat(&harness, 2)
    };
    let state = (&mut harness, &mut brokers);
    let fenced_at = repeat_until(state, 60_000, &busy, |it| it.is_fenced);
    assert_eq!(fenced_at, Some(63_000));
}

#[test]
fn controlled_shutdown_does_not_wait_for_a_broker_that_applies_no_metadata() {
    let mut harness = cluster(2, &[&[1, 2]]);
    let mut brokers = BrokerLeases::new(LEASE, harness.image(), at(0));
    let stuck = heartbeat(&harness, 2);
    let stopping = Heartbeat {
        wants_shutdown: true,
        ..heartbeat(&harness, 1)
    };
    let stopped_at = (0..5_000).step_by(100).find(|&ms| {
        let reply = send_heartbeat(&mut harness, &mut brokers, ms, &stopping);
        send_heartbeat(&mut harness, &mut brokers, ms, &stuck);
        reply.should_shut_down
    });
    assert_eq!(stopped_at, Some(1_600));
}
