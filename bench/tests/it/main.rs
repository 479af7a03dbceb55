//! Runs the `riverrun-bench` binary against mock brokers.
//!
//! No test depends on the speed of the machine. If the generator is late, it exits with code 3 but
//! still writes its result.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers fail by panicking"
)]

mod broker;
mod description;
mod faults;
mod findings;
mod loads;
mod neighbours;
mod outputs;
mod parts;
mod presets;
mod proxy;
mod reports;
mod verification;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use base64::prelude::{BASE64_STANDARD, Engine};
use broker::Cluster;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

/// A temporary directory that is deleted on drop.
struct TempDir(PathBuf);

impl TempDir {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("bench-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().to_owned()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).unwrap()
    }

    fn result(&self, name: &str) -> Value {
        serde_json::from_str(&self.read(name)).unwrap()
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Runs the binary with its own home directory, so that it finds no cached `floor` result.
fn bench(dir: &TempDir, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_riverrun-bench"))
        .args(arguments)
        .env("HOME", &dir.0)
        .env_remove("XDG_CACHE_HOME")
        .output()
        .unwrap()
}

/// Asserts that the run produced a result, even if the machine was too slow for it to be valid.
fn assert_has_result(output: &Output) {
    let code = output.status.code();
    assert!(matches!(code, Some(0 | 3)), "{output:?}");
}

/// Runs a command whose arguments are separated by spaces, and parses each line of its output.
fn results(dir: &TempDir, command: &str) -> (Output, Vec<Value>) {
    let output = bench(dir, &command.split(' ').collect::<Vec<_>>());
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let results = lines.collect::<Result<_, _>>();
    let results = results.unwrap_or_else(|_| panic!("{output:?}"));
    (output, results)
}

fn number(result: &Value, pointer: &str) -> u64 {
    let value = result.pointer(pointer).and_then(Value::as_u64);
    value.unwrap_or_else(|| panic!("{pointer} in {result}"))
}

const WORKLOAD: &str = "rate = 2000\nrecord-size = 200\npartitions = 4\nproducers = 2\n\
    subscriptions = 1\nlinger-ms = 5\nwarm-up = 0\nduration = 2\n";

/// Writes a fake `floor` result that is valid for this machine.
fn floor(dir: &TempDir) -> String {
    let text = |path| fs::read_to_string(path).unwrap().trim().to_owned();
    let cpuinfo = text("/proc/cpuinfo");
    let processor = cpuinfo.lines().find(|it| it.starts_with("model name"));
    let processor = processor.and_then(|it| it.split_once(": "));
    let now = Command::new("date").arg("+%s").output().unwrap().stdout;
    let now: i64 = String::from_utf8(now).unwrap().trim().parse().unwrap();
    let latency = json!({"count": 1, "p50_us": 10.0, "p99_us": 1.0, "p999_us": 1.0, "max_us": 1.0});
    let floor = json!({
        "at_ms": now * 1000 - 1000,
        "machine": {
            "kernel": text("/proc/sys/kernel/osrelease"),
            "processor": processor.map_or("", |it| it.1),
            "cores": std::thread::available_parallelism().unwrap(),
            "boot_id": text("/proc/sys/kernel/random/boot_id"),
        },
        "round_trip": latency,
        "tcp_send_s_per_gib": 0.1,
        "tcp_receive_s_per_gib": 0.1,
        "sendfile_s_per_gib": 0.1,
        "crc32c_s_per_gib": 0.1,
        "direct_write_s_per_gib": 0.1,
        "direct_write_mib_per_second": 1.0,
        "synced_write": latency,
    });
    dir.write("floor.json", &floor.to_string())
}

#[test]
fn a_run_writes_the_documented_fields_and_all_file_formats() {
    let dir = TempDir::new("fields");
    let workload = dir.write("steady.toml", WORKLOAD);
    let cluster = Cluster::new(2);
    let pid = std::process::id().to_string();
    let output = cluster.serve(|| {
        let address = cluster.address(1);
        let options = ["--broker", &address, "--pid", &pid, "--label", "<b>"];
        let floor = floor(&dir);
        let (json, csv) = (dir.path("run.json"), dir.path("run.csv"));
        let (hlog, html) = (dir.path("run.hlog"), dir.path("run.html"));
        let outputs = ["--json", &json, "--csv", &csv, "--hlog", &hlog];
        let more = ["--html", &html, "--floor", &floor];
        std::thread::scope(|scope| {
            scope.spawn(|| spend_cpu_time(&cluster));
            bench(
                &dir,
                &[&["run", &workload][..], &options, &outputs, &more].concat(),
            )
        })
    });
    assert_has_result(&output);
    assert_eq!(cluster.topic_count(), 0, "the run's topic is deleted");
    let result = dir.result("run.json");
    assert_eq!(number(&result, "/records"), 4000);
    assert_eq!(number(&result, "/end_to_end/count"), 4000);
    assert_eq!(number(&result, "/unread_records"), 0);

    let page = fs::read_to_string(docs()).unwrap();
    let mut found = BTreeSet::new();
    fields(&result, "", &mut found);
    assert_eq!(found, documented(&page, "fields"), "fields of a result");

    // Responses that arrive long after the end add seconds to the series.
    let series = result["series"].as_array().unwrap();
    let rates = series.iter().map(|it| it["records_per_second"].as_f64());
    let total: f64 = rates.flatten().sum();
    assert!(series.len() >= 2, "{result}");
    assert!((total - 4000.0).abs() < 0.5, "{result}");
    assert_eq!(dir.read("run.csv").lines().count(), 1 + series.len());
    assert_eq!(logged(dir.read("run.hlog").as_bytes()), [4000, 4000]);
    assert!(!dir.read("run.html").contains("<b>"), "labels are escaped");
}

/// Makes the mock's process use enough CPU time during a run to have a cost per unit of work.
fn spend_cpu_time(cluster: &Cluster) {
    cluster.wait_for_records(1000);
    // The run cannot end meanwhile, however little of the CPU this thread gets.
    let is_short = || clock_gettime(ClockId::ThreadCPUTime).tv_nsec < 130_000_000;
    cluster.pause_for(|| while is_short() {});
}

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/benchmarking.md")
}

/// Returns the names in the first column of the tables between two `mark` comments. If a table's
/// header names objects, each of them has all of its fields.
fn documented(page: &str, mark: &str) -> BTreeSet<String> {
    let mark = format!("<!-- {mark} -->");
    let table = page.split(&mark).nth(1);
    let table = table.unwrap_or_else(|| panic!("a table between two {mark}"));
    let (mut objects, mut found) = (Vec::new(), BTreeSet::new());
    for cell in table.lines().filter_map(|line| line.split('|').nth(1)) {
        let names = cell.split('`').skip(1).step_by(2);
        if cell.starts_with(" field ") {
            objects = names.collect();
        } else if objects.is_empty() {
            found.extend(names.map(str::to_owned));
        } else {
            found.extend(
                names.flat_map(|name| objects.iter().map(move |it| format!("{it}.{name}"))),
            );
        }
    }
    found
}

/// Collects the paths of all leaf values. The workload, the configs and the curves each count as one field.
fn fields(value: &Value, path: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields_of) if !["workload", "topic.configs"].contains(&path) => {
            for (name, value) in fields_of {
                let dot = if path.is_empty() { "" } else { "." };
                fields(value, &format!("{path}{dot}{name}"), found);
            }
        }
        Value::Array(rows) if path == "series" => {
            for row in rows {
                fields(row, "series[]", found);
            }
        }
        _ => {
            found.insert(path.to_owned());
        }
    }
}

/// Counts the untagged and the end-to-end samples in a histogram log.
fn logged(log: &[u8]) -> [u64; 2] {
    let mut counts = [0; 2];
    for entry in IntervalLogIterator::new(log) {
        if let LogEntry::Interval(interval) = entry.unwrap() {
            let histogram = interval.encoded_histogram();
            let bytes = BASE64_STANDARD.decode(histogram).unwrap();
            let read: Histogram<u64> = Deserializer::new().deserialize(&mut &bytes[..]).unwrap();
            counts[usize::from(interval.tag().is_some())] += read.len();
        }
    }
    counts
}

#[test]
fn every_key_of_a_workload_is_documented() {
    let dir = TempDir::new("keys");
    let workload = dir.write("short.toml", "rate = \"max\"\nwarm-up = 0\nduration = 1\n");
    let cluster = Cluster::new(1);
    let output = cluster.serve(|| {
        let address = cluster.address(0);
        bench(&dir, &["run", &workload, "-b", &address, "--json", "-"])
    });
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    let keys = result["workload"].as_object().unwrap().keys();
    let keys: BTreeSet<String> = keys.map(|it| it.replace('_', "-")).collect();
    let page = fs::read_to_string(docs()).unwrap();
    assert_eq!(keys, documented(&page, "workload"));
}

#[test]
fn a_leader_change_loses_no_records() {
    let dir = TempDir::new("moves");
    let workload = dir.write("moves.toml", WORKLOAD);
    let cluster = Cluster::new(3);
    cluster.move_leaders_after(50);
    let output = cluster.serve(|| {
        let (address, json) = (cluster.address(0), dir.path("run.json"));
        bench(&dir, &["run", &workload, "-b", &address, "--json", &json])
    });
    assert_has_result(&output);
    let result = dir.result("run.json");
    assert_eq!(number(&result, "/records"), 4000);
    assert_eq!(number(&result, "/latency/count"), 4000);
    assert_eq!(number(&result, "/end_to_end/count"), 4000);
    assert!(number(&result, "/resent_batches") > 0, "{result}");
    assert_eq!(number(&result, "/outage/leader_changes"), 4);
    assert_eq!(
        number(&result, "/lost_records") + number(&result, "/duplicated_records"),
        0
    );
}

#[test]
fn producer_perf_sends_num_records_and_prints_kafkas_summary() {
    let dir = TempDir::new("perf");
    let cluster = Cluster::new(1);
    let outputs = cluster.serve(|| {
        let servers = format!("bootstrap.servers={}", cluster.address(0));
        ["-1", "20000"].map(|throughput| {
            let count = ["--topic", "t", "--num-records", "10007"];
            let load = ["--record-size", "100", "--throughput", throughput];
            let more = ["--producer-props", &servers, "acks=1", "--print-metrics"];
            bench(
                &dir,
                &[&["producer-perf"][..], &count, &load, &more].concat(),
            )
        })
    });
    for output in outputs {
        assert_has_result(&output);
        let text = String::from_utf8(output.stdout).unwrap();
        let total = text.lines().find(|line| line.ends_with("99.9th."));
        let total = total.unwrap_or_else(|| panic!("{text}"));
        assert!(total.starts_with("10007 records sent, "), "{total}");
        assert!(
            text.contains("producer-metrics:record-send-total:"),
            "{text}"
        );
    }
}

#[test]
fn report_combines_results_of_several_subcommands() {
    let dir = TempDir::new("page");
    let workload = dir.write("short.toml", "rate = 500\nwarm-up = 0\nduration = 1\n");
    let cluster = Cluster::new(1);
    let (sweep, versus) = cluster.serve(|| {
        let address = cluster.address(0);
        let sweep = dir.path("sweep.json");
        let options = ["-b", &address, "--rates", "200,400", "--json", &sweep];
        let swept = bench(&dir, &[&["sweep", &workload][..], &options].concat());
        let versus = dir.path("versus.json");
        let options = ["-b", &address, "--peer", &address, "--json", &versus];
        let csv = dir.path("versus.csv");
        let more = ["--pairs", "1", "--csv", &csv];
        let arguments = [&["versus", &workload][..], &options, &more].concat();
        (swept, bench(&dir, &arguments))
    });
    assert_has_result(&sweep);
    assert_has_result(&versus);
    assert_eq!(dir.read("versus.csv").lines().count(), 1 + 2);
    let sweep = dir.result("sweep.json");
    assert_eq!(sweep["points"].as_array().unwrap().len(), 2);
    assert_eq!(number(&sweep, "/points/1/records"), 400);
    let results = [dir.path("sweep.json"), dir.path("versus.json")];
    let html = dir.path("page.html");
    let report = bench(&dir, &["report", &results[0], &results[1], "--html", &html]);
    assert!(report.status.success(), "{report:?}");
    assert!(dir.read("page.html").contains("\"work\":\"versus\""));
}

#[test]
fn invalid_input_produces_a_one_line_error() {
    let dir = TempDir::new("wrong");
    let bad = dir.write("bad.toml", "rate = 0\n");
    let good = dir.write("good.toml", "rate = 1\n");
    let text = dir.write("text.json", "no result\n");
    let html = dir.path("x.html");
    for (arguments, word) in [
        (vec!["run", &bad], "line 1"),
        (vec!["run", "/nowhere.toml"], "/nowhere.toml"),
        (vec!["run", &good, "--floor", &text], "JSON"),
        (vec!["report", &text, "--html", &html], "line 1"),
        (vec!["sweep", &good, "--rate", "max"], "max"),
        (
            vec![
                "producer-perf",
                "--topic=t",
                "--num-records=1",
                "--throughput=-1",
                "--payload-file=x",
            ],
            "--payload-file",
        ),
    ] {
        let output = bench(&dir, &arguments);
        let line = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {line}");
        assert_eq!(line.lines().count(), 1, "{line}");
        assert!(line.contains(word), "{line}");
    }
}
