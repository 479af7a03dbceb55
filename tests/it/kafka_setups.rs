//! Tests that the environments of Compose files for Kafka's images form the intended cluster, and
//! that the directory of `dev --nodes` can be moved.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use serde_json::Value;

use crate::support::librdkafka::TIMEOUT;
use crate::support::{Port, Scratch};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Image {
    Apache,
    Confluent,
    Bitnami,
}

const BOTH: &str = "broker,controller";

/// A process that is stopped with SIGTERM on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _exited = Command::new("kill").arg(self.0.id().to_string()).status();
        self.0.wait().unwrap();
    }
}

/// A node that is killed on drop, which is faster than a controlled shutdown.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _exited = self.0.kill();
        self.0.wait().unwrap();
    }
}

fn riverrun(args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
    command.args(args.split_whitespace());
    command
}

/// Repeats a client command until it succeeds with an output that `is_done` accepts.
fn eventually(args: &str, broker: &str, is_done: impl Fn(&str) -> bool) -> String {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let output = riverrun(args).args(["-b", broker]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        if output.status.success() && is_done(&text) {
            return text.into_owned();
        }
        assert!(Instant::now() < deadline, "{args}: {output:?}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}

fn produce(broker: &str, line: &str) {
    let mut command = riverrun(&format!("produce t -b {broker}"));
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    writeln!(child.stdin.take().unwrap(), "{line}").unwrap();
    assert!(child.wait().unwrap().success());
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
        let mut command =
            riverrun("serve --set cores=1 --set shards.pinned=false --set logging.level=error");
        command.envs(environment(
            image,
            (id, roles[id]),
            &ports[id],
            &voters.join(","),
        ));
        command.env(
            "RIVERRUN_FALLBACK_DATA_DIR",
            scratch.path().join(id.to_string()),
        );
        // The port that a broker derives for itself may be taken by another test.
        let port = (roles[id] == "broker").then(|| ports[id][2].address().to_string());
        command.envs(port.map(|address| ("RIVERRUN_CLUSTER_LISTEN", address)));
        Node(command.spawn().unwrap())
    };
    let _nodes: Vec<_> = (0..roles.len()).map(start).collect();
    let brokers: Vec<_> = with("broker").collect();
    let address = |id: usize| ports[id][0].address().to_string();
    let json = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    for &id in &brokers {
        eventually("cluster describe -o json", &address(id), |text| {
            let described = json(text);
            let listed = described["brokers"].as_array().unwrap().iter();
            listed
                .map(|it| it["id"].clone())
                .eq(brokers.iter().map(|&id| Value::from(id)))
        });
    }
    let (first, last) = (address(brokers[0]), address(brokers[brokers.len() - 1]));
    let create = format!("topic create t --if-not-exists -p 4 -r {}", brokers.len());
    eventually(&create, &first, |_| true);
    produce(&first, "one");
    eventually("consume t --exit", &last, |text| text == "one\n");
    let topic = json(&eventually("topic describe t -o json", &last, |_| true));
    for partition in topic["partitions"].as_array().unwrap() {
        let mut replicas: Vec<usize> =
            serde_json::from_value(partition["replicas"].clone()).unwrap();
        replicas.sort_unstable();
        assert_eq!(replicas, brokers, "{image:?}");
    }
    eventually("cluster health", &last, |_| true);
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

/// Starts a development cluster, and returns it with the addresses of its brokers.
fn dev_cluster(data: &Path) -> (Running, String) {
    let mut command = riverrun(
        "dev --nodes 2 --listen 127.0.0.1:0 --admin 127.0.0.1:0 --set logging.level=error",
    );
    let mut child = command
        .arg("--data")
        .arg(data)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let addresses =
        lines.find_map(|it| Some(it.unwrap().strip_prefix("listening on ")?.to_owned()));
    (Running(child), addresses.expect("the cluster starts"))
}

#[test]
fn a_development_cluster_can_be_moved() {
    let scratch = Scratch::new("dev-moved");
    let [before, after] = ["before", "after"].map(|name| scratch.path().join(name));
    let (cluster, brokers) = dev_cluster(&before);
    produce(&brokers, "kept");
    drop(cluster);
    std::fs::rename(&before, &after).unwrap();
    let (_cluster, brokers) = dev_cluster(&after);
    eventually("consume t --exit", &brokers, |text| text == "kept\n");
}
