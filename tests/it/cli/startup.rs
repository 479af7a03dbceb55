//! Nodes that create topics as they start.

use crate::support::cli::{export, stderr};
use crate::support::{Node, Port, Scratch};

#[test]
fn a_node_whose_file_is_refused_stops_without_reporting_readiness() {
    let scratch = Scratch::new("dev-refused");
    let path = scratch.path().join("kafka.toml");
    std::fs::write(&path, "[[topics]]\nname = 'a'\nreplicas = 3\nconfigs.x = 1").unwrap();
    let node = Node::ephemeral(scratch.path())
        .cores(1)
        .env("RIVERRUN_APPLY", path);
    let output = node.into_command().output().unwrap();
    let log = stderr(&output);
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    assert!(log.lines().last().unwrap().contains("line 4: "), "{log}");
    assert!(!log.contains("RIVERRUN_APPLY"), "{log}");
}

#[test]
fn the_variable_creates_missing_topics_whatever_the_node_advertises() {
    let scratch = Scratch::new("create-topics");
    let [port, unreachable] = [Port::reserve(), Port::reserve()];
    let ready_file = scratch.path().join("ready");
    for topics in ["a:2:1:compact", "a:5:1", "not valid"] {
        let node = Node::serve()
            .cores(1)
            .env("RIVERRUN_DATA_DIR", scratch.path().join("data"))
            .env("RIVERRUN_LISTEN", port.address().to_string())
            .env("RIVERRUN_ADVERTISED", unreachable.address().to_string())
            .env("RIVERRUN_READY_FILE", &ready_file)
            .env("KAFKA_CREATE_TOPICS", topics)
            .start();
        let log = node.log().text();
        let was_ready = ready_file.exists();
        let file = export(&port.address().to_string(), None);
        assert!(node.terminate().0.success(), "{log}");
        assert!(was_ready && !ready_file.exists());
        assert_eq!(log.contains("ERROR"), topics == "not valid", "{log}");
        assert!(
            file.contains("partitions = 2") && file.contains("compact"),
            "{file}"
        );
    }
}
