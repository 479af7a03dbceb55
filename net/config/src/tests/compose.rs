//! Tests of Kafka's cluster settings, as files and as the variables of container images.

use crate::{ConfigText, NodeConfig};

/// A broker of a cluster with dedicated controllers.
const BROKER: &str = "\
node.id=4
process.roles=broker
controller.quorum.voters=1@c1:9093,2@c2:9093,3@c3:9093
controller.listener.names=CONTROLLER
listeners=IN_SIDE://:19092,HOST://:9092
advertised.listeners=IN_SIDE://b4:19092,HOST://localhost:29092
inter.broker.listener.name=IN_SIDE
listener.security.protocol.map=CONTROLLER:PLAINTEXT,IN_SIDE:PLAINTEXT,HOST:PLAINTEXT
";

fn load(text: ConfigText<'_>, variables: &str) -> Result<NodeConfig, String> {
    let pairs = variables.split('\n').filter_map(|it| it.split_once('='));
    let pairs = pairs.chain([("HOSTNAME", "box")]);
    let pairs: Vec<_> = pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let loaded = NodeConfig::load::<&str>(text, &pairs, &[]);
    loaded
        .map(|(config, _)| config)
        .map_err(|it| it.to_string())
}

fn file(text: &str) -> Result<NodeConfig, String> {
    load(ConfigText::Properties(text.as_bytes()), "")
}

/// Rewrites each line of [`BROKER`].
fn lines(line: impl Fn(&str, &str) -> String) -> String {
    let pairs = BROKER.lines().filter_map(|it| it.split_once('='));
    pairs.map(|(name, value)| line(name, value)).collect()
}

#[test]
fn a_broker_gets_a_port_for_other_nodes_beside_its_inter_broker_listener() {
    let config = file(BROKER).unwrap();
    for (key, want) in [
        ("listen", "IN_SIDE://0.0.0.0:19092,HOST://0.0.0.0:9092"),
        ("quorum.voters", "1@c1:9093,2@c2:9093,3@c3:9093"),
        ("cluster.listen", "0.0.0.0:20092"),
        ("cluster.advertised", "b4:20092"),
    ] {
        assert_eq!(config.given(key), Some(want), "{key}");
    }
    assert!(
        config
            .missing_secret_warning()
            .unwrap()
            .contains("0.0.0.0:20092")
    );
}

#[test]
fn files_and_variables_mean_the_same_however_they_were_saved() {
    // Security settings also record where and how they were written.
    let meaning = |config: Result<NodeConfig, String>| {
        let config = config.unwrap();
        let given: Vec<_> = config.all_given().collect();
        format!("{given:?} {:?}", config.security.listeners())
    };
    let want = meaning(file(BROKER));
    for text in [
        format!("\u{feff}{}", BROKER.replace('\n', "\r\n")),
        BROKER.replace('\n', " \r").replace(',', ", \\\n\t"),
        lines(|name, value| format!("\t{}\t=\t\"{value}\"\n", name.to_uppercase())),
        lines(|name, value| format!("\u{feff}{name}: {}\n", value.to_lowercase())),
    ] {
        assert_eq!(meaning(file(&text)), want, "{text:?}");
    }
    let upper = |name: &str| name.to_uppercase().replace('.', "_");
    for variables in [
        lines(|name, value| format!("KAFKA_{}={value}\n", upper(name))),
        lines(|name, value| format!("\u{feff}KAFKA_CFG_{}='{value}'\r\n", upper(name))),
        lines(|name, value| format!("export kafka_{} = {value}\n", name.replace('.', "_"))),
    ] {
        let others = "KAFKA_PORT=tcp://10.0.0.1:9092\nRIVERRUN_FALLBACK_LISTEN=0.0.0.0:1\n";
        assert_eq!(
            meaning(load(ConfigText::None, &format!("{others}{variables}"))),
            want,
            "{variables:?}"
        );
    }
}

#[test]
fn addresses_have_the_defaults_of_kafka_and_its_images() {
    let combined = "controller.quorum.voters=1@box:9093\ncontroller.listener.names=C\n\
                    listeners=PLAINTEXT://:9092,C://:9093";
    for (text, key, want) in [
        ("", "listen", "0.0.0.0:9092"),
        ("host.name=127.0.0.1", "listen", "127.0.0.1:9092"),
        ("host.name=::1\nport=7", "listen", "[::1]:7"),
        ("port=7\nadvertised.host.name=a", "advertised", "a:7"),
        (combined, "advertised", "box:9092"),
        (combined, "quorum.voters", "1@box:9093"),
    ] {
        assert_eq!(file(text).unwrap().given(key), Some(want), "{text}");
    }
    let listen = |variables| load(ConfigText::None, variables).unwrap().listen[0].to_string();
    assert_eq!(
        listen("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:7"),
        "0.0.0.0:7"
    );
    assert_eq!(listen("KAFKA_NUM_PARTITIONS=2"), "127.0.0.1:9092");
    assert_eq!(listen("RIVERRUN_FALLBACK_LISTEN=0.0.0.0:1"), "0.0.0.0:1");
}

#[test]
fn settings_that_would_split_or_expose_a_cluster_are_refused() {
    let secured = BROKER.replace("CONTROLLER:PLAINTEXT", "CONTROLLER:SSL");
    let other = "controller.listener.names=C\nlisteners=PLAINTEXT://:1,C://:9093\n\
                 controller.quorum.bootstrap.servers=another:9093";
    for (text, want) in [
        (&*secured, "set cluster.secret.file"),
        (
            &BROKER.replace("node.id=4", "node.id=1"),
            "process.roles does not have controller",
        ),
        (
            &BROKER.replace("=broker", "=controller"),
            "IN_SIDE is for clients",
        ),
        ("process.roles=broker", "use controller.quorum.voters"),
        (other, "needs the IDs of the voters"),
        (
            "zookeeper.connect=z\nbroker.id=2",
            "broker.id suggests several brokers",
        ),
    ] {
        let error = file(text).unwrap_err();
        assert!(error.contains(want), "{text}: {error}");
    }
    let text = ConfigText::Properties(secured.as_bytes());
    let config = load(text, "RIVERRUN_CLUSTER_SECRET_FILE=/s").unwrap();
    assert!(config.cluster_secret_required && config.missing_secret_warning().is_none());
}
