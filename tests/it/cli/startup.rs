//! Nodes that create topics as they start, and `riverrun dev` as the broker of a test.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::fixture::{signal, stderr, wait_for_exit};
use crate::support::{Port, Scratch};

const RIVERRUN: &str = env!("CARGO_BIN_EXE_riverrun");
const DEV: &str = "dev --ephemeral --listen 127.0.0.1:0 --cores 1 --exit-with-parent -o json";

fn export(bootstrap: &str, command_config: Option<&str>) -> String {
    let mut command = Command::new(RIVERRUN);
    command.args(["export", "-b", bootstrap]);
    command.args(command_config.map(|it| format!("--command-config={it}")));
    let output = command.output().unwrap();
    stderr(&output) + str::from_utf8(&output.stdout).unwrap()
}

#[test]
fn dev_reports_when_its_topics_exist_and_ends_with_its_parent() {
    for options in ["", "--secure", "--nodes 2"] {
        let scratch = Scratch::new("dev-parent");
        let script = format!("\"$0\" {DEV} --apply tests/fixtures/kafka.toml {options} & wait");
        let mut command = Command::new("sh");
        command
            .args(["-c", &script, RIVERRUN])
            .env("TMPDIR", scratch.path());
        let mut parent = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(parent.stdout.take().unwrap());
        let mut line = String::new();
        stdout.read_line(&mut line).unwrap();
        let ready: Value = serde_json::from_str(&line).unwrap();
        let file = export(
            ready["bootstrap"].as_str().unwrap(),
            ready["command_config"].as_str(),
        );
        let had_data = Path::new(ready["data"].as_str().unwrap()).is_dir();
        parent.kill().unwrap();
        parent.wait().unwrap();
        // The pipe closes when the last process has ended.
        assert_eq!(stdout.read_to_string(&mut line).unwrap(), 0);
        assert!(had_data && scratch.path().read_dir().unwrap().next().is_none());
        assert!(file.contains("\"orders\"\npartitions = 6"), "{file}");
        assert_eq!(file.contains("User:billing"), options == "--secure");
    }
}

#[test]
fn a_node_whose_file_is_refused_stops_without_reporting_readiness() {
    let scratch = Scratch::new("dev-refused");
    let path = scratch.path().join("kafka.toml");
    std::fs::write(&path, "[[topics]]\nname = 'a'\nreplicas = 3\nconfigs.x = 1").unwrap();
    let mut command = Command::new(RIVERRUN);
    command.args(DEV.split(' ')).env("RIVERRUN_APPLY", path);
    let output = command.env("TMPDIR", scratch.path()).output().unwrap();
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
        let mut node = Command::new(RIVERRUN)
            .args(["serve", "--set", "cores=1"])
            .env("RIVERRUN_DATA_DIR", scratch.path().join("data"))
            .env("RIVERRUN_LISTEN", port.address().to_string())
            .env("RIVERRUN_ADVERTISED", unreachable.address().to_string())
            .env("RIVERRUN_READY_FILE", &ready_file)
            .env("KAFKA_CREATE_TOPICS", topics)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(node.stderr.take().unwrap()).lines();
        let before = lines.by_ref().map(Result::unwrap);
        let log: String = before.take_while(|it| !it.ends_with(" ready")).collect();
        let was_ready = ready_file.exists();
        let file = export(&port.address().to_string(), None);
        signal(&node, "-TERM");
        assert!(wait_for_exit(node).success(), "{log}");
        assert!(was_ready && !ready_file.exists());
        assert_eq!(log.contains("ERROR"), topics == "not valid", "{log}");
        assert!(
            file.contains("partitions = 2") && file.contains("compact"),
            "{file}"
        );
    }
}
