//! Tests of nodes without io_uring, and of data directories that both backends use in turn.

use runtime::testing::{has_io_uring, without_io_uring};
use serde_json::Value;

use crate::support::admin::get;
use crate::support::librdkafka::{Producer, read_partition};
use crate::support::{Node, Scratch, riverrun};

const EPERM: i32 = 1;
const ENOSYS: i32 = 38;

fn assert_backend(broker: &Node, name: &str) {
    let (_, page) = get(broker.admin(), "/metrics");
    let mut samples = page.lines();
    let sample = samples.find(|it| it.starts_with("riverrun_io_backend_info"));
    let want = format!("riverrun_io_backend_info{{backend=\"{name}\"}} 1");
    assert_eq!(sample, Some(want.as_str()));
}

/// Appends small and large records, and checks that the partition holds these and all earlier ones.
fn append_and_check(broker: &Node, values: &mut Vec<Vec<u8>>) {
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
        let node = Node::dev(&data).admin().env_remove("RIVERRUN_IO_BACKEND");
        let broker = without_io_uring(error, || node.start());
        assert_backend(&broker, "threads");
        append_and_check(&broker, &mut values);
        broker.kill();
    }
}

#[test]
fn a_refusal_is_logged_once_and_stops_only_a_node_that_requires_io_uring() {
    let scratch = Scratch::new("refusal");
    let serve = |backend: &str| {
        let node = Node::serve()
            .set("listen=127.0.0.1:0")
            .cores(2)
            .env("RIVERRUN_DATA_DIR", scratch.path().join("data"))
            .env("RIVERRUN_IO_BACKEND", backend);
        let node = without_io_uring(EPERM, || node.spawn());
        if backend != "uring" {
            node.await_log(" ready");
            node.signal("-KILL");
        }
        let (status, log) = node.finish();
        let lines = log.lines().filter(|it| it.contains("io_uring"));
        (status.code(), lines.map(str::to_owned).collect::<Vec<_>>())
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
    let mut command = riverrun("doctor --output json --data");
    command
        .arg(scratch.path().join("data"))
        .env_remove("RIVERRUN_IO_BACKEND");
    let output = without_io_uring(EPERM, || command.output().unwrap());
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
    if !has_io_uring() {
        return;
    }
    let (scratch, mut values) = (Scratch::new("mixed-directory"), Vec::new());
    let backends = ["uring", "threads", "uring", "threads", "uring"];
    for (round, backend) in backends.into_iter().enumerate() {
        let setting = format!("io.backend={backend}");
        let broker = Node::dev(scratch.path()).admin().set(&setting).start();
        assert_backend(&broker, backend);
        append_and_check(&broker, &mut values);
        if round < 2 {
            broker.kill();
        } else {
            assert!(broker.terminate().0.success());
        }
    }
}
