//! Tests in which a voter loses metadata, and of clusters with dedicated controllers.

use std::path::Path;

use serde_json::{Value, json};

use crate::replication::start;
use crate::support::nodes::Nodes;
use crate::support::scratch::copy_directory;
use crate::support::{equal, wait_for};

fn back_up(data: &Path) {
    copy_directory(data, &data.with_extension("copy"));
}

fn restore(data: &Path) {
    std::fs::remove_dir_all(data).unwrap();
    std::fs::rename(data.with_extension("copy"), data).unwrap();
}

fn remove_metadata(data: &Path) {
    for file in std::fs::read_dir(data.join("metadata")).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
}

fn consume(nodes: &Nodes, topic: &str) -> String {
    nodes.run_ok(&format!("consume {topic} --offset beginning --exit"), b"")
}

/// Lets nodes 1 and 3 commit a topic with a record while node 2 is down. Then restores node 1 and
/// starts it with node 2.
fn restart_without_the_latest_voter(nodes: &mut Nodes) {
    nodes.stop(2);
    nodes.run_ok("topic create new --replication 2", b"");
    nodes.run_ok("produce new", b"acknowledged\n");
    nodes.kill(1);
    nodes.kill(3);
    restore(&nodes.data(1));
    nodes.spawn(1, &[]);
    nodes.spawn(2, &[]);
}

#[test]
fn a_copy_of_a_stopped_voter_waits_for_the_voter_with_the_latest_metadata() {
    let mut nodes = start("rollbacks-stopped", &[2, 1, 3], "min.insync.replicas=2");
    nodes.stop(1);
    back_up(&nodes.data(1));
    nodes.spawn(1, &[]);
    nodes.await_log(1, " ready");
    nodes.await_health();
    restart_without_the_latest_voter(&mut nodes);
    // Further starts do not make the copy look current.
    for _ in 0..2 {
        nodes.await_log(1, "listening");
        nodes.kill(1);
        nodes.spawn(1, &[]);
    }
    nodes.await_log(2, "its data directory is an older copy");
    nodes.await_log(2, "waiting for a majority of the voters");
    nodes.spawn(3, &[]);
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_health();
    assert_eq!(consume(&nodes, "new"), "acknowledged\n");
}

#[test]
fn a_fork_by_a_snapshot_of_a_running_voter_stops_the_node_that_has_the_undone_changes() {
    let mut nodes = start("rollbacks-running", &[2, 1, 3], "min.insync.replicas=2");
    nodes.signal(1, "-STOP");
    back_up(&nodes.data(1));
    nodes.signal(1, "-CONT");
    nodes.await_health();
    restart_without_the_latest_voter(&mut nodes);
    (1..=2).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_partition("t", |it| it["leader_epoch"].as_i64() >= Some(1_024));
    // Node 2 had left the ISR and node 1 may be a copy, so the partition waits for node 3.
    nodes.spawn(3, &[]);
    let error = nodes.await_failure(3, "lacks metadata that this node has committed");
    assert!(
        error.contains("keep this node's data directories"),
        "{error}"
    );

    remove_metadata(&nodes.data(3));
    nodes.spawn(3, &[]);
    nodes.await_log(3, " ready");
    nodes.await_partition("t", |it| it["leader"].is_number());
    assert_eq!(consume(&nodes, "t"), "first\n");
    let set_aside = std::fs::read_dir(nodes.data(3).join("unknown")).unwrap();
    assert_eq!(set_aside.count(), 1, "the log of the undone topic is kept");
}

#[test]
fn a_partition_moves_past_the_epochs_of_a_node_whose_changes_were_undone() {
    let mut nodes = start("rollbacks-epochs", &[3], "min.insync.replicas=1");
    let epoch = |nodes: &Nodes| nodes.partition("t")["leader_epoch"].as_i64().unwrap();
    nodes.signal(1, "-STOP");
    back_up(&nodes.data(1));
    nodes.signal(1, "-CONT");
    nodes.kill(2);
    // Each start without node 2 skips epochs, so this history gets further than the next one.
    for _ in 0..3 {
        nodes.kill(1);
        nodes.kill(3);
        nodes.spawn(1, &[]);
        nodes.spawn(3, &[]);
        nodes.await_log(1, " ready");
        nodes.await_log(3, " ready");
    }
    nodes.run_ok("produce t", b"second\n");
    let undone = epoch(&nodes);
    nodes.kill(1);
    nodes.kill(3);
    restore(&nodes.data(1));
    (1..=2).for_each(|id| nodes.spawn(id, &[]));
    (1..=2).for_each(|id| drop(nodes.await_log(id, " ready")));
    assert!(epoch(&nodes) < undone);

    remove_metadata(&nodes.data(3));
    nodes.spawn(3, &[]);
    nodes.await_log(3, " ready");
    nodes.run_ok("produce t", b"third\n");
    assert!(epoch(&nodes) > undone);
    assert_eq!(consume(&nodes, "t"), "first\nsecond\nthird\n");
}

/// Starts a node of a cluster whose first `voters` nodes are listed. Nodes up to `dedicated` are not
/// brokers.
fn spawn(nodes: &mut Nodes, id: usize, (voters, dedicated): (usize, usize), own: &[&str]) {
    let mut settings = settings(nodes, id, voters);
    settings.extend((id <= dedicated).then(|| "process.roles=controller".to_owned()));
    settings.extend(own.iter().map(ToString::to_string));
    nodes.spawn(id, &settings);
}

fn settings(nodes: &Nodes, id: usize, voters: usize) -> Vec<String> {
    let all = nodes.voters();
    let all: Vec<&str> = all.split(',').collect();
    let (_, address) = all[id - 1].split_once('@').unwrap();
    vec![
        format!("quorum.voters={}", all[..voters].join(",")),
        format!("cluster.listen={address}"),
        "default.replication.factor=1".to_owned(),
    ]
}

#[test]
fn the_only_controller_stops_after_losing_metadata_and_is_recovered_from_a_broker() {
    let mut nodes = Nodes::reserve("rollbacks-sole", 3);
    (1..=3).for_each(|id| spawn(&mut nodes, id, (1, 1), &[]));
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.stop(1);
    back_up(&nodes.data(1));
    spawn(&mut nodes, 1, (1, 1), &[]);
    nodes.run_ok("topic create new --replication 2", b"");
    nodes.run_ok("produce new", b"acknowledged\n");
    nodes.await_health();

    nodes.kill(1);
    restore(&nodes.data(1));
    spawn(&mut nodes, 1, (1, 1), &[]);
    let error = nodes.await_failure(1, "this controller lacks metadata");
    assert!(error.contains("riverrun recover-quorum"), "{error}");
    std::fs::remove_dir_all(nodes.data(1)).unwrap();
    spawn(&mut nodes, 1, (1, 1), &[]);
    let error = nodes.await_failure(1, "has started a new cluster");
    assert!(error.contains("riverrun recover-quorum"), "{error}");

    nodes.kill(2);
    let mut recovery = nodes.command("recover-quorum", 2, &settings(&nodes, 2, 1));
    assert!(
        recovery
            .arg("--accept-data-loss")
            .status()
            .unwrap()
            .success()
    );
    spawn(&mut nodes, 2, (1, 1), &[]);
    std::fs::remove_dir_all(nodes.data(1)).unwrap();
    spawn(&mut nodes, 1, (2, 1), &[]);
    (1..=3).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.await_roles(&[(1, "voter"), (2, "voter"), (3, "observer")]);
    nodes.stop(1);
    spawn(&mut nodes, 1, (1, 1), &[]);
    nodes.await_roles(&[(1, "voter"), (2, "observer"), (3, "observer")]);
    nodes.await_health();
    assert_eq!(consume(&nodes, "new"), "acknowledged\n");
}

#[test]
fn the_only_controller_with_an_empty_disk_stops_although_it_has_a_topic() {
    let mut nodes = Nodes::reserve("rollbacks-used", 2);
    (1..=2).for_each(|id| spawn(&mut nodes, id, (1, 0), &[]));
    (1..=2).for_each(|id| drop(nodes.await_log(id, " ready")));
    nodes.kill(2);
    nodes.kill(1);
    std::fs::remove_dir_all(nodes.data(1)).unwrap();
    spawn(&mut nodes, 1, (1, 0), &[]);
    nodes.await_log(1, " ready");
    nodes.run_ok("topic create accidental", b"");
    spawn(&mut nodes, 2, (1, 0), &[]);
    nodes.await_failure(1, "has started a new cluster");
}

#[test]
fn a_cluster_keeps_running_when_a_broker_of_another_one_dials_it_by_mistake() {
    let mut own = Nodes::start("rollbacks-own", 1);
    own.run_ok("topic create kept --replication 1", b"");
    let mut other = Nodes::reserve("rollbacks-other", 2);
    (1..=2).for_each(|id| spawn(&mut other, id, (1, 0), &[]));
    (1..=2).for_each(|id| drop(other.await_log(id, " ready")));
    other.stop(2);
    let mistake = format!("quorum.voters={}", own.voters());
    spawn(&mut other, 2, (1, 0), &[&mistake]);
    own.await_log(1, "belongs to another cluster");
    other.await_log(2, " ready");
    own.run_ok("topic create later --replication 1", b"");
    own.stop(1);
}

#[test]
fn a_frozen_controller_skips_epochs_when_it_resumes_beside_a_restored_voter() {
    let mut nodes = Nodes::start("rollbacks-frozen", 3);
    nodes.await_health();
    let quorum = nodes.run_ok("cluster quorum -o json", b"");
    let quorum: Value = serde_json::from_str(&quorum).unwrap();
    let frozen = usize::try_from(quorum["controller"].as_u64().unwrap()).unwrap();
    let restored = frozen % 3 + 1;
    let other = restored % 3 + 1;
    nodes.signal(restored, "-STOP");
    back_up(&nodes.data(restored));
    // No election follows, so the controller finds no later term in its sockets when it resumes.
    nodes.signal(frozen, "-STOP");
    nodes.kill(restored);
    nodes.kill(other);
    restore(&nodes.data(restored));
    nodes.spawn(restored, &[]);
    nodes.await_log(restored, "waiting for a majority of the voters");
    nodes.signal(frozen, "-CONT");
    nodes.await_log(restored, " ready");
    nodes.run_ok("topic create new --replication 2", b"");
    assert!(nodes.partition("new")["leader_epoch"].as_i64() >= Some(1_024));
}

fn problems(nodes: &Nodes) -> Value {
    let output = nodes.run("cluster health -o json", b"");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    serde_json::from_slice::<Value>(&output.stdout).unwrap()["problems"].take()
}

#[test]
fn health_names_dedicated_controllers_and_nodes_warn_about_settings_without_effect() {
    let mut nodes = Nodes::reserve("rollbacks-health", 4);
    spawn(&mut nodes, 1, (3, 3), &["log.retention.ms=-1"]);
    (2..=3).for_each(|id| spawn(&mut nodes, id, (3, 3), &[]));
    nodes.await_log(1, "no effect on a dedicated controller");
    let own = [
        "min.insync.replicas=1",
        "auto.leader.rebalance.enable=false",
        "features.auto.finalize=false",
    ];
    spawn(&mut nodes, 4, (3, 3), &own);
    nodes.await_log(4, "features.auto.finalize=false is not set on node");
    assert!(
        nodes
            .await_log(4, "not a voter")
            .contains("auto.leader.rebalance.enable")
    );
    nodes.await_log(
        4,
        "min.insync.replicas of the configuration file has no effect",
    );
    nodes.await_roles(&[(1, "voter"), (2, "voter"), (3, "voter"), (4, "observer")]);
    nodes.await_health();

    nodes.stop(3);
    let found = problems(&nodes);
    assert_eq!(
        (&found[0]["kind"], &found[0]["voter"]),
        (&json!("voter_behind"), &json!(3))
    );
    nodes.kill(2);
    wait_for("the loss of the controller", || {
        equal(&problems(&nodes)[0]["voters"], &json!([1, 2, 3]))
    });
}
