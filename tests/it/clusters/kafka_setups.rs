//! Tests that the environments of Compose files for Kafka's images form the intended cluster, and
//! that the directory of `dev --nodes` can be moved.

use std::path::Path;

use serde_json::Value;

use crate::support::process::output_with_input;
use crate::support::{Node, Port, Scratch, riverrun, such_that, wait_for};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Image {
    Apache,
    Confluent,
    Bitnami,
}

const BOTH: &str = "broker,controller";

/// Repeats a client command until it succeeds with an output that `is_done` accepts.
fn await_output(args: &str, broker: &str, is_done: impl Fn(&str) -> bool) -> String {
    let output = wait_for(args, || {
        let output = riverrun(args).args(["-b", broker]).output().unwrap();
        such_that(output, |it| {
            it.status.success() && is_done(&String::from_utf8_lossy(&it.stdout))
        })
    });
    String::from_utf8(output.stdout).unwrap()
}

fn produce(broker: &str, line: &str) {
    let mut command = riverrun(&format!("produce t -b {broker}"));
    let output = output_with_input(&mut command, format!("{line}\n").as_bytes());
    assert!(output.status.success(), "{output:?}");
}

/// Returns the variables of one node. `ports` are for clients, brokers and controllers.
fn environment(
    image: Image,
    (id, roles): (usize, &str),
    ports: &[Port; 3],
    voters: &str,
) -> Vec<(String, String)> {
    let [host, inside, controller] = ports.each_ref().map(Port::address);
    let (host_name, inside_name) = match image {
        Image::Apache | Image::Confluent => ("PLAINTEXT_HOST", "PLAINTEXT"),
        Image::Bitnami => ("EXTERNAL", "INTERNAL"),
    };
    let clients = format!("{host_name}://{host},{inside_name}://{inside}");
    let listeners = match roles {
        "broker" => clients.clone(),
        "controller" => format!("CONTROLLER://{controller}"),
        _ => format!("{clients},CONTROLLER://{controller}"),
    };
    let protocols = format!("CONTROLLER:PLAINTEXT,{host_name}:PLAINTEXT,{inside_name}:PLAINTEXT");
    let mut settings = vec![
        ("NODE_ID", id.to_string()),
        ("PROCESS_ROLES", roles.to_owned()),
        ("LISTENERS", listeners),
        ("CONTROLLER_LISTENER_NAMES", "CONTROLLER".to_owned()),
        ("CONTROLLER_QUORUM_VOTERS", voters.to_owned()),
        ("INTER_BROKER_LISTENER_NAME", inside_name.to_owned()),
        ("GROUP_INITIAL_REBALANCE_DELAY_MS", "0".to_owned()),
    ];
    if roles != "controller" {
        settings.extend([
            ("ADVERTISED_LISTENERS", clients),
            ("LISTENER_SECURITY_PROTOCOL_MAP", protocols),
        ]);
    }
    let (prefix, others): (_, &[(&str, &str)]) = match image {
        Image::Apache => ("KAFKA_", &[("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1")]),
        Image::Confluent => (
            "KAFKA_",
            &[
                ("CLUSTER_ID", "MkU3OEVBNTcwNTJENDM2Qk"),
                ("KAFKA_JMX_PORT", "9101"),
            ],
        ),
        Image::Bitnami => (
            "KAFKA_CFG_",
            &[
                ("KAFKA_KRAFT_CLUSTER_ID", "abcdefghijklmnopqrstuv"),
                ("ALLOW_PLAINTEXT_LISTENER", "yes"),
            ],
        ),
    };
    let settings = settings
        .into_iter()
        .map(|(name, value)| (format!("{prefix}{name}"), value));
    let others = others
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()));
    settings.chain(others).collect()
}

/// Starts a node for each of `roles`, and checks that exactly the brokers are listed and used.
fn forms_one_cluster(image: Image, roles: &[&str]) {
    let scratch = Scratch::new(&format!("compose-{image:?}-{}", roles.len()));
    let ports: Vec<[Port; 3]> = roles
        .iter()
        .map(|_| [(); 3].map(|()| Port::reserve()))
        .collect();
    let with = |role| (0..roles.len()).filter(move |&id| roles[id].contains(role));
    let voters: Vec<_> = with("controller")
        .map(|id| format!("{id}@{}", ports[id][2].address()))
        .collect();
    let start = |id: usize| {
        let mut node = Node::serve()
            .name(&format!("node {id}"))
            .cores(1)
            .set("shards.pinned=false")
            .set("logging.level=error")
            .env(
                "RIVERRUN_FALLBACK_DATA_DIR",
                scratch.path().join(id.to_string()),
            );
        for (name, value) in environment(image, (id, roles[id]), &ports[id], &voters.join(",")) {
            node = node.env(&name, value);
        }
        // The port that a broker derives for itself may be taken by another test.
        if roles[id] == "broker" {
            node = node.env(
                "RIVERRUN_CLUSTER_LISTEN",
                ports[id][2].address().to_string(),
            );
        }
        node.spawn()
    };
    let _nodes: Vec<_> = (0..roles.len()).map(start).collect();
    let brokers: Vec<_> = with("broker").collect();
    let address = |id: usize| ports[id][0].address().to_string();
    let json = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    for &id in &brokers {
        await_output("cluster describe -o json", &address(id), |text| {
            let described = json(text);
            let listed = described["brokers"].as_array().unwrap().iter();
            listed
                .map(|it| it["id"].clone())
                .eq(brokers.iter().map(|&id| Value::from(id)))
        });
    }
    let (first, last) = (address(brokers[0]), address(brokers[brokers.len() - 1]));
    let create = format!("topic create t --if-not-exists -p 4 -r {}", brokers.len());
    await_output(&create, &first, |_| true);
    produce(&first, "one");
    await_output("consume t --exit", &last, |text| text == "one\n");
    let topic = json(&await_output("topic describe t -o json", &last, |_| true));
    for partition in topic["partitions"].as_array().unwrap() {
        let mut replicas: Vec<usize> =
            serde_json::from_value(partition["replicas"].clone()).unwrap();
        replicas.sort_unstable();
        assert_eq!(replicas, brokers, "{image:?}");
    }
    await_output("cluster health", &last, |_| true);
}

/// The images differ only in how settings are named, so the short run gives each layout one image.
fn images(one: Image) -> Vec<Image> {
    match std::env::var_os("RIVERRUN_FULL") {
        Some(_) => vec![Image::Apache, Image::Confluent, Image::Bitnami],
        None => vec![one],
    }
}

#[test]
fn one_node_runs() {
    for image in images(Image::Confluent) {
        forms_one_cluster(image, &[BOTH]);
    }
}

#[test]
fn three_combined_nodes_form_a_cluster() {
    for image in images(Image::Bitnami) {
        forms_one_cluster(image, &[BOTH; 3]);
    }
}

#[test]
fn dedicated_controllers_are_not_brokers() {
    for image in images(Image::Apache) {
        forms_one_cluster(
            image,
            &["controller", "controller", "controller", "broker", "broker"],
        );
    }
}

fn dev_cluster(data: &Path) -> Node {
    Node::dev(data)
        .args(&["--nodes", "2"])
        .admin()
        .set("logging.level=error")
        .start()
}

#[test]
fn a_development_cluster_can_be_moved() {
    let scratch = Scratch::new("dev-moved");
    let [before, after] = ["before", "after"].map(|name| scratch.path().join(name));
    let cluster = dev_cluster(&before);
    produce(&cluster.bootstrap(), "kept");
    cluster.terminate();
    std::fs::rename(&before, &after).unwrap();
    let cluster = dev_cluster(&after);
    await_output("consume t --exit", &cluster.bootstrap(), |text| {
        text == "kept\n"
    });
    cluster.terminate();
}
