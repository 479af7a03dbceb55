//! Tests of membership and address changes, lost metadata logs, and readiness.

use serde_json::Value;
use wire::messages::find_coordinator;

use crate::support::admin::get;
use crate::support::nodes::Nodes;
use crate::support::scratch::copy_directory;
use crate::support::{Caller, Node, Port, equal, such_that, wait_for};

const THREE_VOTERS: [(i64, &str); 3] = [(1, "voter"), (2, "voter"), (3, "voter")];

fn controller(nodes: &Nodes) -> usize {
    let quorum: Value = serde_json::from_str(&nodes.run_ok("cluster quorum -o json", b"")).unwrap();
    usize::try_from(quorum["controller"].as_u64().unwrap()).unwrap()
}

/// Starts a non-voting broker, and returns its client port and its cluster port.
fn start_broker(nodes: &mut Nodes, id: usize) -> (Port, Port) {
    let ports = (Port::reserve(), Port::reserve());
    let settings = [
        format!("listen={}", ports.0.address()),
        format!("cluster.listen={}", ports.1.address()),
    ];
    nodes.spawn(id, &settings);
    nodes.await_log(id, " ready");
    ports
}

#[test]
fn a_voter_with_an_older_or_missing_metadata_log_catches_up_and_keeps_its_logs() {
    let mut nodes = Nodes::start("membership-restored", 3);
    let id = controller(&nodes) % 3 + 1;
    let (metadata, copy) = (nodes.data(id).join("metadata"), nodes.data(9));
    nodes.stop(id);
    copy_directory(&metadata, &copy);
    nodes.spawn(id, &[]);
    nodes.await_log(id, " ready");
    nodes.run_ok("topic create t -p 1", b"");
    nodes.run_ok("produce t", b"kept\n");
    for has_copy in [true, false] {
        nodes.await_health();
        nodes.stop(id);
        std::fs::remove_dir_all(&metadata).unwrap();
        if has_copy {
            copy_directory(&copy, &metadata);
        } else {
            std::fs::create_dir(&metadata).unwrap();
        }
        let log = fail_to_start_alone(&nodes, id);
        assert!(log.contains("belongs to a cluster"), "{log}");
        assert_eq!(log.contains("has no metadata"), !has_copy, "{log}");
        nodes.spawn(id, &[]);
        nodes.await_log(id, " ready");
        assert!(!nodes.data(id).join("unknown").exists());
    }
    nodes.await_health();
}

#[test]
fn a_member_that_is_started_alone_exits_with_the_reason() {
    for count in [1, 3] {
        let mut nodes = Nodes::start("membership-alone", count);
        nodes.run_ok("topic create t -p 1 -r 1", b"");
        nodes.run_ok("produce t", b"1\n");
        (1..=count).for_each(|id| nodes.kill(id));
        for id in 1..=count {
            let log = fail_to_start_alone(&nodes, id);
            assert!(log.contains("belongs to a cluster: set"), "{log}");
        }
        nodes.start_all();
        assert_eq!(nodes.run_ok("consume t -n 1", b""), "1\n");
    }
}

/// Starts a member without its cluster settings, and returns the log of its failure.
fn fail_to_start_alone(nodes: &Nodes, id: usize) -> String {
    let settings = [
        format!("node.id={id}"),
        format!("data.dir={}", nodes.data(id).display()),
        "listen=127.0.0.1:0".to_owned(),
        "cores=1".to_owned(),
    ];
    Node::serve().settings(&settings).fail()
}

#[test]
fn a_broker_joins_and_changes_its_address_under_a_controller_that_is_not_listed() {
    let mut nodes = Nodes::start("membership-addresses", 3);
    let _four = start_broker(&mut nodes, 4);
    nodes.run_ok("cluster quorum --add 4", b"");
    for id in 1..=3 {
        nodes.run_ok(&format!("cluster quorum --remove {id}"), b"");
    }
    wait_for("node 4 to lead", || equal(&controller(&nodes), &4));
    let _before = start_broker(&mut nodes, 5);
    nodes.stop(5);
    let _after = start_broker(&mut nodes, 5);
    nodes.await_health();
}

#[test]
fn removed_brokers_leave_the_quorum_and_a_listed_one_gets_its_vote_back() {
    let mut nodes = Nodes::start("membership-removed", 3);
    let _four = start_broker(&mut nodes, 4);
    for id in [3, 4] {
        nodes.stop(id);
        nodes.run_ok(&format!("cluster remove {id}"), b"");
    }
    nodes.await_roles(&THREE_VOTERS[..2]);
    nodes.spawn(3, &[]);
    nodes.await_roles(&THREE_VOTERS);
}

#[test]
fn a_broker_removed_while_paused_keeps_serving_until_it_registers_again() {
    let mut nodes = Nodes::start("membership-returned", 3);
    let (clients, _nodes) = start_broker(&mut nodes, 4);
    let mut caller = Caller::new(clients.address(), "producer");
    nodes.signal(4, "-STOP");
    wait_for("the removal of broker 4", || {
        such_that(nodes.run("cluster remove 4", b""), |it| it.status.success())
    });
    nodes.signal(4, "-CONT");
    let request = find_coordinator::Request {
        key: "payments".to_owned(),
        key_type: 1,
        ..Default::default()
    };
    std::thread::scope(|scope| {
        let bootstrap = nodes.client_port(1).address();
        let registered = scope.spawn(move || {
            let mut caller = Caller::new(bootstrap, "observer");
            let request = wire::messages::metadata::Request::default();
            wait_for("broker 4 to be back", || {
                equal(&caller.call(&request, 7).brokers.len(), &4)
            });
        });
        while !registered.is_finished() {
            let code = caller.call(&request, 1).error_code;
            let unavailable = types::ErrorCode::CoordinatorNotAvailable.code();
            assert!([0, unavailable].contains(&code), "{code}");
        }
    });
}

#[test]
fn a_node_is_not_ready_while_it_lags_or_is_isolated() {
    let mut nodes = Nodes::start("membership-readiness", 3);
    nodes.run_ok("topic create t -p 1", b"");
    let leader = usize::try_from(nodes.partition("t")["leader"].as_u64().unwrap()).unwrap();
    let id = leader % 3 + 1;
    nodes.stop(id);
    // The leader serves old records to this follower at one byte a second.
    nodes.run_ok(
        "config set --topic t leader.replication.throttled.replicas=*",
        b"",
    );
    nodes.run_ok(
        "config set --brokers leader.replication.throttled.rate=1",
        b"",
    );
    let line = "x".repeat(100_000) + "\n";
    nodes.run_ok("produce t", line.repeat(100).as_bytes());
    nodes.stop(leader);
    nodes.spawn(leader, &[]);
    let admin = Port::reserve();
    nodes.spawn(id, &[format!("admin.listen={}", admin.address())]);
    nodes.await_log(id, " ready");
    let await_page = |status, text: &str| {
        wait_for(&format!("the page {text:?}"), || {
            such_that(get(admin.address(), "/readyz"), |it| {
                it.0 == status && it.1.starts_with(text)
            })
        });
    };
    await_page(503, "replicas that are not in sync: 1");
    nodes.run_ok(
        "config unset --brokers leader.replication.throttled.rate",
        b"",
    );
    await_page(200, "ready");

    let others = || (1..=3).filter(|&other| other != id);
    others().for_each(|other| nodes.signal(other, "-STOP"));
    await_page(503, "no metadata from the controller");
    others().for_each(|other| nodes.signal(other, "-CONT"));
    await_page(200, "ready");
}

#[test]
fn a_recovery_from_an_outdated_voter_keeps_the_records_of_the_other_brokers() {
    let mut nodes = Nodes::start("membership-recovery", 3);
    let _ports = [4, 5].map(|id| start_broker(&mut nodes, id));
    nodes.run_ok("topic create shared -p 1 -r 5", b"");
    nodes.run_ok("produce shared", b"before\n");
    nodes.kill(1);
    nodes.await_partition("shared", |it| it["in_sync"].as_array().unwrap().len() == 4);
    nodes.run_ok("produce shared", b"after\n");
    nodes.run_ok("topic create late -p 1 -r 4", b"");
    nodes.run_ok("produce late", b"unknown to node 1\n");
    let epoch = nodes.partition("shared")["leader_epoch"].as_i64().unwrap();
    for id in [2, 3, 5] {
        nodes.kill(id);
    }

    let mut recover = nodes.command("recover-quorum", 1, &[]);
    let recovered = recover.arg("--accept-data-loss").output().unwrap();
    assert!(recovered.status.success(), "{recovered:?}");
    nodes.spawn(1, &[]);
    nodes.await_log(1, " ready");
    nodes.run_ok("topic create new -p 8 -r 1", b"");
    // Broker 4 has been running throughout, and broker 5 starts now.
    nodes.await_log(4, " ready");
    let _five = start_broker(&mut nodes, 5);
    for id in [4, 5] {
        let kept = std::fs::read_dir(nodes.data(id).join("unknown")).unwrap();
        let kept: Vec<_> = kept.map(|it| it.unwrap().path()).collect();
        assert_eq!(kept.len(), 1);
        let segment = std::fs::read(kept[0].join("00000000000000000000.log")).unwrap();
        assert!(segment.windows(17).any(|it| it == b"unknown to node 1"));
    }
    nodes.await_partition("shared", |it| it["in_sync"].as_array().unwrap().len() == 3);
    assert!(nodes.partition("shared")["leader_epoch"].as_i64().unwrap() > epoch);
    let read = nodes.run_ok("consume shared --offset beginning --exit", b"");
    assert_eq!(read, "before\nafter\n");
}
