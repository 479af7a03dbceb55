//! The size, the restarts and the end of `riverrun dev --ephemeral`.

use std::path::Path;
use std::process::Output;

use serde_json::Value;

use crate::support::cli::{error_line, stderr};
use crate::support::process::signal;
use crate::support::{Node, Scratch, riverrun};

/// Starts a supervisor, and returns it with its report of readiness.
fn start(scratch: &Scratch, options: &[&str]) -> (Node, Value) {
    let dev = Node::ephemeral(scratch.path()).args(options).spawn();
    let ready = serde_json::from_str(&dev.output().await_next()).unwrap();
    (dev, ready)
}

fn data(ready: &Value) -> &Path {
    Path::new(ready["data"].as_str().unwrap())
}

fn pid(ready: &Value, index: usize) -> u32 {
    let pid = ready["nodes"][index]["pid"].as_u64();
    pid.unwrap().try_into().unwrap()
}

fn restart(ready: &Value, node: &str) -> Output {
    let mut command = riverrun(&format!("dev -o json --restart-node {node} --data"));
    command.arg(data(ready)).output().unwrap()
}

fn end(mut dev: Node, name: &str) {
    dev.signal(name);
    assert_eq!(dev.await_exit().success(), name == "-TERM");
    // The nodes share the pipe, so it closes when the last one has ended.
    assert_eq!(dev.output().await_end(), [""; 0]);
}

fn size(path: &Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|it| size(&it.path())).sum(),
        Err(_) => path.metadata().map_or(0, |it| it.len()),
    }
}

#[test]
fn a_node_of_a_small_cluster_restarts_at_its_address() {
    let scratch = Scratch::new("ephemeral-restart");
    let (dev, ready) = start(&scratch, &["--nodes", "3"]);
    signal(pid(&ready, 1), "-KILL");
    let output = restart(&ready, "2");
    assert!(output.status.success(), "{}", stderr(&output));
    let node: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_ne!(node["pid"], ready["nodes"][1]["pid"]);
    let address = ready["nodes"][1]["address"].as_str().unwrap();
    std::net::TcpStream::connect(address).unwrap();
    assert!(error_line(&restart(&ready, "4")).contains("no such node"));
    assert!(size(data(&ready)) < 21 << 20, "{}", size(data(&ready)));
    signal(pid(&ready, 0), "-STOP");
    end(dev, "-TERM");
    assert_eq!(scratch.path().read_dir().unwrap().count(), 0);
}

#[test]
fn a_killed_supervisor_leaves_no_node_and_the_next_fixture_deletes_only_its_data() {
    let scratch = Scratch::new("ephemeral-killed");
    let (bystander, kept) = start(&scratch, &[]);
    let (killed, ready) = start(&scratch, &["--nodes", "2"]);
    let abandoned = data(&ready).to_owned();
    signal(pid(&ready, 0), "-STOP");
    end(killed, "-KILL");
    // An exiting process may close the pipe before it releases its lock.
    std::fs::File::open(&abandoned).unwrap().lock().unwrap();
    let (next, _) = start(&scratch, &[]);
    assert!(!abandoned.exists());
    assert!((1..7 << 20).contains(&size(data(&kept))));
    end(next, "-TERM");
    end(bystander, "-TERM");
}
