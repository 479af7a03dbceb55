//! Tests of the process: error messages, exit codes, signals and locks.

use std::process::Output;

use crate::support::messages::count_lines;
use crate::support::raw::{Raw, api_versions};
use crate::support::{Node, Port, Scratch, riverrun};

fn run(arguments: &[&str]) -> Output {
    riverrun("")
        .args(arguments)
        .output()
        .expect("the built binary runs")
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("messages are UTF-8")
}

#[test]
fn a_port_in_use_is_reported_with_its_owner_and_a_hint() {
    let (first, second) = (Scratch::new("port-a"), Scratch::new("port-b"));
    let broker = Node::dev(first.path()).start();
    let data = second.path().to_str().unwrap();
    let output = run(&["dev", "--listen", &broker.bootstrap(), "--data", data]);
    assert_eq!(output.status.code(), Some(1));
    let message = stderr(&output);
    let owner = format!("riverrun (process {})", broker.pid());
    assert!(message.contains(&owner), "{message}");
    assert!(message.contains("--listen"), "{message}");
    assert_eq!(count_lines(message.trim()), 1, "{message}");
}

#[test]
fn a_data_directory_belongs_to_one_process() {
    let scratch = Scratch::new("lock");
    let broker = Node::dev(scratch.path()).start();
    let data = scratch.path().to_str().unwrap();
    let output = run(&["dev", "--listen", "127.0.0.1:0", "--data", data]);
    assert_eq!(output.status.code(), Some(1));
    let message = stderr(&output);
    assert!(
        message.contains(&format!("in use by process {}", broker.pid())),
        "{message}"
    );
}

#[test]
fn sigterm_ends_with_zero_and_a_clean_marker() {
    let scratch = Scratch::new("sigterm");
    let broker = Node::dev(scratch.path()).start();
    let (status, _) = broker.terminate();
    assert_eq!(status.code(), Some(0));
    // The next start also succeeds and exits cleanly.
    let (status, _) = Node::dev(scratch.path()).start().terminate();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn a_stopping_node_refuses_a_client_that_reconnects() {
    let (scratch, port) = (Scratch::new("reconnect"), Port::reserve());
    let broker = Node::dev(scratch.path()).port(&port).start();
    let mut client = Raw::connect(port.address());
    client.send_frame(&api_versions(1));
    assert!(client.frame().is_some());
    std::thread::scope(|scope| {
        // The node lingers, because the client keeps its half of the connection open.
        scope.spawn(|| assert_eq!(broker.terminate().0.code(), Some(0)));
        assert!(client.is_closed());
        assert!(Raw::try_connect(port.address()).is_none());
    });
}

#[test]
fn an_unknown_key_is_refused_with_the_nearest_name() {
    let scratch = Scratch::new("key");
    let data = scratch.path().to_str().unwrap();
    let output = run(&["dev", "--data", data, "--set", "num.partition=3"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        stderr(&output).contains("did you mean num.partitions?"),
        "{}",
        stderr(&output)
    );

    let file = scratch.path().join("node.toml");
    std::fs::write(&file, "node.id = 1\nlisten.on = \"127.0.0.1:0\"\n").unwrap();
    let output = run(&["serve", "--config", file.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("line 2"), "{}", stderr(&output));
}

#[test]
fn a_required_mount_is_checked_before_the_directory_is_created() {
    let scratch = Scratch::new("mount");
    let data = scratch.path().join("a/b");
    let file = scratch.path().join("node.toml");
    let toml = format!("data.dir = {data:?}\ndata.mount.required = true\n");
    std::fs::write(&file, toml).unwrap();
    let output = run(&["serve", "--config", file.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1));
    let message = stderr(&output);
    assert!(message.contains(data.to_str().unwrap()), "{message}");
    assert!(!scratch.path().join("a").exists());
}

#[test]
fn serve_and_doctor_refuse_a_new_data_directory_in_memory() {
    let data = format!("/dev/shm/riverrun-in-memory-{}", std::process::id());
    let setting = format!("data.dir={data}");
    let served = run(&["serve", "--set", &setting]);
    assert_eq!(served.status.code(), Some(1));
    assert!(stderr(&served).contains("in memory"), "{}", stderr(&served));
    let checked = run(&["doctor", "--no-sync-rate", "--data", &data]);
    assert_eq!(checked.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&checked.stdout).contains("in memory"));
    assert!(!std::path::Path::new(&data).exists());
}

#[test]
fn a_node_without_its_metadata_starts_only_after_a_recovery() {
    let scratch = Scratch::new("emptied");
    let (status, _) = Node::dev(scratch.path()).start().terminate();
    assert_eq!(status.code(), Some(0));
    let data = scratch.path().to_str().unwrap();
    let setting = format!("data.dir={data}");
    std::fs::write(scratch.path().join("metadata/log-00000000000000000000"), "").unwrap();
    let served = run(&["serve", "--set", &setting]);
    assert_eq!(served.status.code(), Some(1));
    let message = stderr(&served);
    assert!(message.contains("has no metadata"), "{message}");
    let checked = run(&["doctor", "--no-sync-rate", "--data", data]);
    assert_eq!(checked.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&checked.stdout).contains("has no metadata"));
    let recovered = run(&["recover-quorum", "--accept-data-loss", "--set", &setting]);
    let printed = String::from_utf8_lossy(&recovered.stdout);
    assert!(printed.contains("without topics"), "{recovered:?}");
    let (status, _) = Node::dev(scratch.path()).start().terminate();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn config_explain_describes_a_key() {
    let output = run(&["config", "explain", "journal.max.bytes"]);
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains("67108864") && text.contains("bytes"),
        "{text}"
    );
    assert_eq!(
        run(&["config", "explain", "nonsense"]).status.code(),
        Some(1)
    );
}

#[test]
fn completions_and_manual_pages_follow_the_command_line() {
    for shell in ["bash", "zsh", "fish"] {
        let output = run(&["generate", "completions", shell]);
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        let script = String::from_utf8(output.stdout).unwrap();
        assert!(script.contains("recover-quorum"), "{script}");
        assert!(!script.contains("generate"), "it is hidden: {script}");
    }
    let scratch = Scratch::new("manual");
    let folder = scratch.path().join("man1");
    let output = run(&["generate", "man", folder.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let page = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap();
    assert!(page("riverrun.1").contains("riverrun\\-serve(1)"));
    assert!(page("riverrun-serve.1").contains("Set a configuration key; overrides the file"));
    assert!(page("riverrun-topic-create.1").contains("The number of partitions"));
    assert!(!folder.join("riverrun-generate.1").exists());
}

#[test]
fn doctor_runs_checks_and_measurements() {
    let scratch = Scratch::new("doctor");
    let data = scratch.path().to_str().unwrap();
    let data = format!("{data}/a,{data}/b");
    let output = run(&["doctor", "--data", &data, "--output", "json"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let text = String::from_utf8(output.stdout).unwrap();
    for wanted in [
        "io_uring",
        "write and sync 4 KiB",
        "fallocate",
        "file operations",
        "sync time",
        "sync rate",
        "NUMA nodes",
        "disk interrupts",
        "loopback round trip",
        "p99_us",
    ] {
        assert!(text.contains(wanted), "{wanted} in {text}");
    }
    assert_eq!(text.matches("direct I/O").count(), 2, "one each: {text}");
    let left = std::fs::read_dir(scratch.path()).unwrap().count();
    assert_eq!(left, 0, "it leaves nothing behind");
}

#[test]
fn doctor_can_skip_the_search_for_the_sync_rate() {
    let scratch = Scratch::new("doctor-no-rate");
    let data = scratch.path().to_str().unwrap();
    let output = run(&["doctor", "--data", data, "--no-sync-rate"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("sync time"), "{text}");
    assert!(!text.contains("sync rate"), "{text}");
}

#[test]
fn doctor_reports_both_passed_and_failed_checks() {
    let scratch = Scratch::new("doctor-failure");
    let data = scratch.path().join("a/b");
    let data = format!("/proc/riverrun/a,{}", data.display());
    let output = run(&["doctor", "--data", &data, "--output", "json"]);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("cannot run a node yet"));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let checks = report["checks"].as_array().unwrap();
    let failed = checks
        .iter()
        .find(|check| check["name"] == "data directory");
    let failed = failed.expect("the unusable directory is reported");
    assert_eq!(failed["ok"], false);
    assert!(failed["fix"].is_string(), "{failed}");
    assert!(checks.iter().any(|check| check["name"] == "direct I/O"));
    assert_eq!(
        report["measured"].as_array().map(Vec::len),
        Some(2),
        "{report}"
    );
    assert!(!scratch.path().join("a").exists());
}

#[test]
fn listen_errors_name_the_option() {
    let scratch = Scratch::new("listen-refused");
    let data = scratch.path().join("data");
    let data = data.to_str().unwrap();
    let held = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = held.local_addr().unwrap().to_string();
    let file = scratch.path().join("node.toml");
    let text = format!("listen = \"{taken}\"\ndata.dir = \"{data}-two,/proc\"\n");
    std::fs::write(&file, text).unwrap();
    let file = file.to_str().unwrap();
    let dev = ["dev", "--data", data, "--listen", "127.0.0.1:0"];
    for (command, more, want) in [
        (
            &dev[..],
            ["--admin", &taken],
            "another address: --admin 127.0.0.1:",
        ),
        (
            &dev[..3],
            ["--listen", &taken],
            "another address: --listen 127.0.0.1:",
        ),
        (
            &["serve"],
            ["--config", file],
            "another address: --set listen=127.0.0.1:",
        ),
        (
            &dev[..],
            ["--set", "tcp.congestion=nope"],
            "tcp.congestion = nope: ",
        ),
    ] {
        let output = run(&[command, &more].concat());
        assert_eq!(output.status.code(), Some(1));
        let report = stderr(&output);
        assert!(report.contains(want), "{want} in {report}");
        // Only the config file has a second, unusable directory, which causes a warning.
        assert_eq!(
            command == ["serve"],
            report.contains("cannot be used"),
            "{report}"
        );
        assert!(
            !report.contains('\u{1b}'),
            "no colours in a file: {report:?}"
        );
    }
    drop(held);
}

#[test]
fn data_of_a_newer_release_is_refused_and_left_alone() {
    let scratch = Scratch::new("newer");
    Node::dev(scratch.path()).start().terminate();
    let meta = scratch.path().join("meta");
    let mut bytes = std::fs::read(&meta).unwrap();
    let before = bytes.clone();
    // The version follows the 8-byte magic (docs/formats/data_directory.md).
    bytes[8] = 0xff;
    std::fs::write(&meta, &bytes).unwrap();
    let data = scratch.path().to_str().unwrap();
    let output = run(&["dev", "--listen", "127.0.0.1:0", "--data", data]);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        stderr(&output).contains("format version"),
        "{}",
        stderr(&output)
    );
    assert_eq!(std::fs::read(&meta).unwrap(), bytes, "nothing was written");
    std::fs::write(&meta, &before).unwrap();
    Node::dev(scratch.path()).start().terminate();
}
