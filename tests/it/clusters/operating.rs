//! Tests of operator commands: `cluster drain`, `doctor`, `debug bundle` and `top`.

use serde_json::{Value, json};

use crate::support::bundle::read_bundle;
use crate::support::nodes::{Nodes, SECRET};
use crate::support::{Scratch, riverrun};

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Creates a topic and counts its replicas on node 3.
fn create_and_count_on_node_3(nodes: &Nodes, topic: &str) -> usize {
    nodes.run_ok(&format!("topic create {topic} -p 6 -r 2"), b"");
    on_node_3(nodes, topic)
}

fn on_node_3(nodes: &Nodes, topic: &str) -> usize {
    let report = parsed(&nodes.run_ok(&format!("topic describe {topic} -o json"), b""));
    let partitions = report["partitions"].as_array().unwrap();
    let has_replica = |it: &&Value| it["replicas"].as_array().unwrap().contains(&json!(3));
    partitions.iter().filter(has_replica).count()
}

#[test]
fn a_drained_broker_stays_empty_until_that_is_undone() {
    let mut nodes = Nodes::start("cluster-drain", 3);
    assert!(create_and_count_on_node_3(&nodes, "before") > 0);
    nodes.run_ok("cluster drain 3", b"");
    assert_eq!(on_node_3(&nodes, "before"), 0);
    nodes.stop(3);
    let drained = |nodes: &Nodes| {
        let report = parsed(&nodes.run_ok("cluster describe -o json", b""));
        report["brokers"][2]["drained"].clone()
    };
    assert_eq!(
        drained(&nodes),
        json!(null),
        "unknown while the broker is down"
    );
    nodes.spawn(3, &[]);
    nodes.await_health();
    assert_eq!(drained(&nodes), json!(true));
    assert_eq!(create_and_count_on_node_3(&nodes, "during"), 0);
    nodes.run_ok("cluster rebalance", b"");
    assert_eq!(on_node_3(&nodes, "before"), 0);
    nodes.run_ok("cluster drain 3 --undo", b"");
    assert_eq!(drained(&nodes), json!(false));
    assert!(create_and_count_on_node_3(&nodes, "after") > 0);
}

#[test]
fn doctor_reports_which_nodes_are_reachable() {
    let mut nodes = Nodes::start("cluster-doctor", 3);
    let scratch = Scratch::new("doctor-of-a-cluster");
    let path = |name: &str| scratch.path().join(name);
    std::fs::write(path("secret"), SECRET).unwrap();
    let (data, secret, voters) = (path("data"), path("secret"), nodes.voters());
    let config = format!(
        "data.dir = {data:?}\nquorum.voters = \"{voters}\"\ncluster.secret.file = {secret:?}\n"
    );
    std::fs::write(path("node.toml"), config).unwrap();
    let reachable = || {
        let output = riverrun("doctor -o json --config")
            .arg(path("node.toml"))
            .output()
            .unwrap();
        let report = parsed(std::str::from_utf8(&output.stdout).unwrap());
        let checks = report["checks"].as_array().unwrap().iter();
        let others = checks.filter(|it| it["name"] == "other nodes");
        let others: Vec<bool> = others.map(|it| it["ok"].as_bool().unwrap()).collect();
        (others, output.status.success())
    };
    assert_eq!(reachable(), (vec![true, true], true));
    nodes.kill(3);
    assert_eq!(reachable(), (vec![true, false], false));
    std::fs::write(path("secret"), "another secret\n").unwrap();
    assert_eq!(reachable(), (vec![false, false], false));
}

#[test]
fn a_debug_bundle_has_diagnostics_but_no_secret() {
    let nodes = Nodes::start("cluster-bundle", 3);
    let scratch = Scratch::new("bundle");
    let path = scratch.path().join("bundle.tar.gz");
    nodes.run_ok(&format!("debug bundle --out {}", path.display()), b"");
    let files = read_bundle(&path);
    for name in [
        "cluster.json",
        "topics.json",
        "machine/doctor.json",
        "missing.txt",
    ] {
        assert!(
            files.contains_key(&format!("riverrun-debug/{name}")),
            "{:?}",
            files.keys()
        );
    }
    let cluster = parsed(&files["riverrun-debug/cluster.json"]);
    assert_eq!(cluster["brokers"].as_array().unwrap().len(), 3);
    assert!(
        !files.values().any(|it| it.contains(SECRET)),
        "the bundle contains the cluster secret"
    );
}

#[test]
fn top_and_topic_describe_agree_on_the_shard_of_each_replica() {
    let mut nodes = Nodes::reserve("cluster-shards", 2);
    for id in [1, 2] {
        let cores = format!("cores={}", id + 1);
        let settings = [
            cores.as_str(),
            "shards.pinned=false",
            "admin.listen=127.0.0.1:0",
        ];
        nodes.spawn(id, &settings.map(str::to_owned));
    }
    for id in [1, 2] {
        nodes.await_log(id, " ready");
    }
    nodes.run_ok("topic create t -p 6 -r 2", b"");
    for partition in 0..6 {
        // Once this is acknowledged, both replicas exist.
        nodes.run_ok(&format!("produce t -p {partition}"), b"x\n");
    }
    let report = parsed(&nodes.run_ok("topic describe t --shards -o json", b""));
    let mut described = Vec::new();
    for row in report["shards"].as_array().unwrap() {
        assert!((0.0..=1.0).contains(&row["busy"].as_f64().unwrap()));
        let [led, followed] = ["leads", "follows"].map(|it| row[it].as_array().unwrap());
        for partition in report["partitions"].as_array().unwrap() {
            let is_here = partition["leader"] == row["node"] && partition["shard"] == row["shard"];
            assert_eq!(led.contains(&partition["partition"]), is_here, "{report}");
        }
        let place = |it| format!("t {it} {} {} 0 B 0 B", row["node"], row["shard"]);
        described.extend(led.iter().chain(followed).map(place));
    }
    assert_eq!(described.len(), 12, "{report}");
    let top = nodes.run_ok("top --once --interval 100ms --show partitions", b"");
    let words = top.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        described.iter().all(|it| words.contains(it)),
        "{described:?}\n{top}"
    );
}
