//! Tests of nodes without io_uring, and of data directories and clusters that mix both backends.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::admin::get;
use crate::support::librdkafka::{Producer, read_partition};
use crate::support::nodes::Nodes;
use crate::support::{Broker, Scratch};

const EPERM: i32 = 1;
const ENOSYS: i32 = 38;

/// Returns a command that runs the binary under a seccomp filter that fails the calls of io_uring.
fn confined(scratch: &Scratch, error: i32) -> Command {
    let calls = ["io_uring_setup", "io_uring_enter", "io_uring_register"];
    let rule = json!({ "names": calls, "action": "SCMP_ACT_ERRNO", "errnoRet": error });
    let profile = scratch.path().join("seccomp.json");
    let content = json!({ "defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule] });
    std::fs::write(&profile, content.to_string()).unwrap();
    let confine = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/container/confine");
    let mut command = Command::new(confine);
    command.arg(profile).arg(env!("CARGO_BIN_EXE_riverrun"));
    command.env_remove("RIVERRUN_IO_BACKEND");
    command
}

fn assert_backend(broker: &Broker, name: &str) {
    let (_, page) = get(broker.admin(), "/metrics");
    let mut samples = page.lines();
    let sample = samples.find(|it| it.starts_with("riverrun_io_backend_info"));
    let want = format!("riverrun_io_backend_info{{backend=\"{name}\"}} 1");
    assert_eq!(sample, Some(want.as_str()));
}

/// Appends small and large records, and checks that the partition holds these and all earlier ones.
fn append_and_check(broker: &Broker, values: &mut Vec<Vec<u8>>) {
    let producer = Producer::new(&broker.bootstrap(), &[]);
    for len in [10, 700_000, 3_000] {
        let value = vec![u8::try_from(values.len()).unwrap(); len];
        producer.send("mixed", 0, values.len(), &value);
        values.push(value);
    }
    assert!(producer.flush().iter().all(|it| it.position.is_some()));
    let read = read_partition(&broker.bootstrap(), "mixed", 0);
    assert!(read.iter().map(|it| &it.value).eq(values.iter()));
}

#[test]
fn a_node_serves_records_under_a_filter_that_refuses_io_uring() {
    let scratch = Scratch::new("confined");
    let (data, mut values) = (scratch.path().join("data"), Vec::new());
    // Docker and containerd return the first error, and Podman the second.
    for error in [EPERM, ENOSYS] {
        let arguments = ["--admin", "127.0.0.1:0"];
        let broker = Broker::start_command(confined(&scratch, error), &data, &arguments);
        assert_backend(&broker, "threads");
        append_and_check(&broker, &mut values);
        broker.kill();
    }
}

#[test]
fn a_refusal_is_logged_once_and_stops_only_a_node_that_requires_io_uring() {
    let scratch = Scratch::new("refusal");
    let serve = |backend: &str| {
        let mut command = confined(&scratch, EPERM);
        command.args(["serve", "--set", "listen=127.0.0.1:0", "--set", "cores=2"]);
        command.env("RIVERRUN_DATA_DIR", scratch.path().join("data"));
        command.env("RIVERRUN_IO_BACKEND", backend);
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let lines = lines.map(Result::unwrap);
        let mut lines: Vec<_> = lines.take_while(|it| !it.ends_with(" ready")).collect();
        child.kill().unwrap();
        lines.retain(|it| it.contains("io_uring"));
        (child.wait().unwrap().code(), lines)
    };
    for (backend, want) in [("auto", None), ("uring", Some(1))] {
        let (code, lines) = serve(backend);
        assert_eq!((code, lines.len()), (want, 1), "{lines:?}");
        let (reason, remedy) = ("io_uring_setup failed", "seccomp profile");
        assert!(lines[0].contains(reason) && lines[0].contains(remedy));
    }
    assert_eq!(serve("threads"), (None, Vec::new()));
}

#[test]
fn doctor_names_the_backend_and_warns_of_a_refusal() {
    let scratch = Scratch::new("doctor-confined");
    let mut command = confined(&scratch, EPERM);
    command.args(["doctor", "--output", "json", "--data"]);
    let output = command.arg(scratch.path().join("data")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let checks = report["checks"].as_array().unwrap();
    let check = |name: &str| checks.iter().find(|it| it["name"] == name).unwrap();
    assert_eq!(check("io_uring")["warning"], true);
    assert_eq!(check("I/O backend")["detail"], "threads");
    assert_eq!(report["measured"].as_array().map(Vec::len), Some(2));
}

#[test]
fn each_backend_opens_the_data_of_the_other_after_a_crash_and_after_a_stop() {
    let (scratch, mut values) = (Scratch::new("mixed-directory"), Vec::new());
    let backends = ["uring", "threads", "uring", "threads", "uring"];
    for (round, backend) in backends.into_iter().enumerate() {
        let setting = format!("io.backend={backend}");
        let arguments = ["--admin", "127.0.0.1:0", "--set", &setting];
        let broker = Broker::start_with(scratch.path(), &arguments);
        assert_backend(&broker, backend);
        append_and_check(&broker, &mut values);
        if round < 2 {
            broker.kill();
        } else {
            assert!(broker.terminate().0.success());
        }
    }
}

#[test]
fn a_cluster_can_mix_the_backends_and_switch_node_by_node() {
    let on = |backend: &str| [format!("io.backend={backend}")];
    let mut nodes = Nodes::reserve("mixed-cluster", 3);
    for (id, backend) in [(1, "uring"), (2, "threads"), (3, "threads")] {
        nodes.spawn(id, &on(backend));
    }
    for id in 1..=3 {
        nodes.await_log(id, " ready");
    }
    nodes.await_health();
    nodes.run_ok("topic create mixed --partitions 1 --replication 3", b"");
    let mut written = String::new();
    for (id, backend) in [(1, "threads"), (2, "uring"), (3, "uring")] {
        let line = format!("before node {id} switches\n");
        nodes.run_ok("produce mixed", line.as_bytes());
        written.push_str(&line);
        nodes.stop(id);
        let read = nodes.run_ok("consume mixed --offset beginning --exit", b"");
        assert_eq!(read, written);
        nodes.spawn(id, &on(backend));
        nodes.await_log(id, " ready");
        nodes.await_health();
    }
}
