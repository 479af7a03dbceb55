//! Tests that output has no secrets or control characters, and that saved results can be read.

use serde_json::json;

use crate::broker::Cluster;
use crate::{TempDir, bench, results};

/// Returns what `report` prints and writes for a result.
fn reports(dir: &TempDir, result: &str) -> Vec<String> {
    let saved = dir.write("saved", &format!("{result}\n{result}"));
    let mut texts = Vec::new();
    for format in ["--json", "--markdown", "--csv", "--html", "--bencher"] {
        let output = bench(dir, &["report", &saved, format, &dir.path("out")]);
        texts.push(dir.read("out"));
        texts.extend([output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap()));
    }
    texts
}

#[test]
fn results_of_releases_keep_their_verdicts() {
    let dir = TempDir::new("released");
    for (saved, verdict) in [
        (
            include_str!("saved/0.6.0.json"),
            "riverrun handled 297 records/s with a p99 end-to-end latency of 211.55 ms. The version \
             that saved this run did not record errors or throttling.",
        ),
        (
            include_str!("saved/0.7.0.json"),
            "riverrun fell behind at 129 records/s with a p99 end-to-end latency of 1.38 s. The \
             broker could not keep up, and finished 1.3 s late.",
        ),
    ] {
        let file = dir.write("saved", saved);
        let output = bench(&dir, &["report", &file]);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            String::from_utf8(output.stdout).unwrap(),
            format!("{verdict}\n")
        );
        let printed = results(&dir, &format!("report {file} --json")).1;
        assert_eq!(printed[0]["verdict"], verdict);
    }
}

#[test]
fn a_password_is_in_no_result_and_no_error() {
    let dir = TempDir::new("password");
    let cluster = Cluster::new(1);
    let start = format!(
        "producer-perf --topic t --num-records 5 --record-size 10 --throughput -1 --json \
         --bootstrap-server {}",
        cluster.address(0)
    );
    let outputs = cluster.serve(|| {
        [
            ("--producer-props acks=1 sasl.password=hunter2", 0),
            ("--producer-props sasl.password hunter2", 1),
            ("--producer-props acks=1,sasl.password=hunter2", 1),
            ("sasl.password=hunter2", 2),
        ]
        .map(|(end, code)| (results(&dir, &format!("{start} {end}")).0, code))
    });
    for (output, code) in &outputs {
        assert_eq!(output.status.code(), Some(*code), "{output:?}");
        let text = String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap();
        assert!(!text.contains("hunter2"), "{text}");
    }
    let result = String::from_utf8_lossy(&outputs[0].0.stdout);
    assert!(
        result.contains("acks=1 'sasl.password=[hidden]'"),
        "{result}"
    );
}

#[test]
fn a_report_has_neither_the_password_nor_the_control_characters_of_a_saved_result() {
    let dir = TempDir::new("saved-text");
    let text = "nightly\u{1b}[2J\u{9b}\u{202e}";
    let run = json!({
        "work": "run",
        "label": text,
        "cluster": {"name": text, "version": text},
        "command": "riverrun-bench producer-perf --producer-props 'sasl.jaas.config=M password=\"hunter2\";'",
        "records_per_second": 10,
        "unread_records": 1,
    });
    let sweep = json!({"work": "sweep", "points": [run]});
    for result in [run, sweep] {
        let texts = reports(&dir, &result.to_string()).concat();
        assert!(texts.contains("nightly\\u001b[2J\\u009b\\u202e") && texts.contains("[hidden]"));
        assert!(!texts.contains("hunter2") && !texts.contains(['\u{1b}', '\u{9b}', '\u{202e}']));
    }
}

#[test]
fn the_help_names_every_built_in_workload() {
    let help = bench(&TempDir::new("help"), &["run", "--help"]).stdout;
    let help = String::from_utf8(help).unwrap();
    let line = help.lines().find(|it| it.contains("Built-in")).unwrap();
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/workloads")).unwrap() {
        let path = file.unwrap().path();
        assert!(
            line.contains(path.file_stem().unwrap().to_str().unwrap()),
            "{path:?}"
        );
    }
}
