//! A mirror with three replicas.

use record::Batches;
use types::TransactionResult::Abort;
use types::{ErrorCode, TopicId};
use wire::messages::mirror_append::{ANY_END, Partition};

use crate::support::mirror::{
    Mirror, TOPIC, check, marker, mirror_creation, part, plain, transactional,
};
use crate::support::nodes::Nodes;
use crate::support::requests::fetch_request;
use crate::support::{equal, wait_for};

/// Waits for a leader other than `former`, and connects to it.
fn leader(nodes: &Nodes, id: TopicId, former: usize) -> (usize, Mirror) {
    nodes.await_partition(TOPIC, |it| it["leader"].is_u64() && it["leader"] != former);
    let node = nodes.partition(TOPIC)["leader"].as_u64().unwrap();
    let node = usize::try_from(node).unwrap();
    let mut mirror = Mirror::at(nodes.client_port(node).address(), id);
    wait_for("the leader to serve the mirror", || mirror.offsets());
    (node, mirror)
}

#[test]
fn gaps_transactions_and_the_log_start_survive_leader_changes() {
    let mut nodes = Nodes::start("mirror-cluster", 3);
    nodes.await_health();
    let mut creation = mirror_creation(TOPIC, &[("min.insync.replicas", "2")]);
    creation.topics[0].replication_factor = 3;
    let id = Mirror::create_with(nodes.client_port(1).address(), &creation).id;
    let (first, mut mirror) = leader(&nodes, id, 0);
    let mut follower = Mirror::at(nodes.client_port(first % 3 + 1).address(), id);
    wait_for("the follower to refuse", || {
        equal(
            &follower.append(0, &[plain(0, 1)]),
            &Err(ErrorCode::NotLeaderOrFollower),
        )
    });
    let far = 1 << 40;
    let appended = mirror.call(Partition {
        log_start_offset: far + 1,
        ..part(0, &[plain(far, 3), transactional(far + 10, 1)])
    });
    assert_eq!(check(appended.error_code), Ok(()));

    nodes.stop(first);
    let (second, mut mirror) = leader(&nodes, id, first);
    assert_eq!(mirror.offsets(), Ok([far + 1, far + 10, far + 11]));
    let stale = mirror.call(Partition {
        current_leader_epoch: 0,
        ..part(far + 11, &[plain(far + 11, 1)])
    });
    assert_eq!(check(stale.error_code), Err(ErrorCode::FencedLeaderEpoch));
    let batches = [marker(far + 20, 1, Abort), plain(far + 30, 1)];
    assert_eq!(mirror.append(far + 11, &batches), Ok(far + 31));
    // An empty batch shows every replica where the epoch began.
    let stored = mirror.fetch(far + 11);
    let filler = *Batches::new(&stored).next().unwrap().unwrap().header();
    assert_eq!(
        (filler.base_offset().get(), filler.record_count()),
        (far + 11, 0)
    );

    // A replica that has missed the gap, and the new log start inside a batch, takes over.
    let raised = mirror.call(Partition {
        log_start_offset: far + 41,
        ..part(far + 31, &[plain(far + 40, 2), plain(far + 50, 1)])
    });
    assert_eq!(raised.log_start_offset, far + 41);
    nodes.spawn(first, &[]);
    nodes.await_health();
    let reassign = format!("topic reassign {TOPIC} --brokers {first} --replication 1");
    nodes.run_ok(&reassign, b"");
    nodes.await_partition(TOPIC, |it| it["leader"] == first);
    let (_, mut mirror) = leader(&nodes, id, second);
    assert_eq!(mirror.offsets(), Ok([far + 41, far + 51, far + 51]));
    assert_eq!(mirror.produce("early"), Err(ErrorCode::PolicyViolation));
    mirror.promote();
    assert_eq!(mirror.produce("new"), Ok(far + 51));
    assert_eq!(mirror.visible(), [far + 41, far + 50, far + 51]);
}

#[test]
fn an_append_is_not_acknowledged_before_it_is_committed() {
    let nodes = Nodes::start("mirror-commit", 3);
    nodes.await_health();
    let mut creation = mirror_creation(TOPIC, &[("min.insync.replicas", "3")]);
    creation.topics[0].replication_factor = 3;
    let id = Mirror::create_with(nodes.client_port(1).address(), &creation).id;
    let (node, mut mirror) = leader(&nodes, id, 0);
    assert_eq!(mirror.append(0, &[plain(0, 2)]), Ok(2));
    let follower = node % 3 + 1;
    nodes.signal(follower, "-STOP");
    let mut request = mirror.request(vec![Partition {
        log_start_offset: 1,
        ..part(2, &[plain(5, 1)])
    }]);
    request.timeout_ms = 0;
    let code = mirror.caller.call(&request, 0).topics[0].partitions[0].error_code;
    nodes.signal(follower, "-CONT");
    let unknown = [
        ErrorCode::RequestTimedOut,
        ErrorCode::NotEnoughReplicasAfterAppend,
    ];
    assert!(unknown.map(Err).contains(&check(code)), "{code}");
    let (_, mut mirror) = leader(&nodes, id, 0);
    assert_eq!(mirror.offsets(), Ok([0, 6, 6]));
    let retried = mirror.append(2, &[plain(5, 1)]);
    assert_eq!(retried, Err(ErrorCode::OffsetOutOfRange));
}

/// Followers with full disks look like these two cases to their leader.
#[test]
fn the_log_start_rises_while_nothing_can_be_committed() {
    let mut nodes = Nodes::start("mirror-stalled", 3);
    nodes.await_health();
    let mut creation = mirror_creation(TOPIC, &[("min.insync.replicas", "3")]);
    creation.topics[0].replication_factor = 3;
    let id = Mirror::create_with(nodes.client_port(1).address(), &creation).id;
    let (node, mut mirror) = leader(&nodes, id, 0);
    assert_eq!(mirror.append(0, &[plain(0, 4)]), Ok(4));
    let attempt = |mirror: &mut Mirror, log_start_offset: i64, partition: Partition| {
        let mut request = mirror.request(vec![Partition {
            log_start_offset,
            ..partition
        }]);
        request.timeout_ms = 0;
        check(mirror.caller.call(&request, 0).topics[0].partitions[0].error_code)
    };
    let start = |mirror: &mut Mirror| {
        let mut request = fetch_request(TOPIC, 1);
        request.topics[0].partitions[0].fetch_offset = 4;
        mirror.caller.call(&request, 12).responses[0].partitions[0].log_start_offset
    };
    let follower = node % 3 + 1;
    nodes.signal(follower, "-STOP");
    assert!(attempt(&mut mirror, -1, part(4, &[plain(4, 2)])).is_err());
    nodes.kill(follower);
    // Without a commit, a probe fails, but its log start counts.
    assert!(attempt(&mut mirror, 1, part(ANY_END, &[])).is_err());
    assert_eq!(start(&mut mirror), 1);

    // This batch overlaps the log, so no attempt stores it.
    let refused = Err(ErrorCode::NotEnoughReplicas);
    wait_for("too few replicas", || {
        equal(&attempt(&mut mirror, 2, part(6, &[plain(0, 1)])), &refused)
    });
    assert_eq!(start(&mut mirror), 2);
    assert!(attempt(&mut mirror, 6, part(ANY_END, &[])).is_err());
    assert_eq!(start(&mut mirror), 4);
}
