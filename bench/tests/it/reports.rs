//! Verdicts, and the reports that compare two clusters.

use std::collections::BTreeSet;

use crate::broker::{Cluster, Fault};
use crate::{TempDir, assert_has_result, bench, number, results};

const SHORT: &str = "latency --rate 200 --duration 1 --warm-up 0";

fn sides(cluster: &Cluster) -> String {
    let address = cluster.address(0);
    format!("-b {address} --label A --peer {address} --peer-label B")
}

#[test]
fn a_late_generator_gives_doubtful_figures_and_a_remedy() {
    let dir = TempDir::new("doubtful");
    let cluster = Cluster::new(1);
    let files = format!("--json {} --markdown {}", dir.path("json"), dir.path("md"));
    let command = format!(
        "versus {SHORT} {} --pairs 1 --slip-max 0us {files}",
        sides(&cluster)
    );
    let output = cluster.serve(|| bench(&dir, &command.split(' ').collect::<Vec<_>>()));
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let result = dir.result("json");
    assert_eq!(result["ratios"], serde_json::json!({}));
    assert_eq!(
        number(&result, "/doubtful_ratios/end_to_end_p99_us/ratio/pairs"),
        1
    );
    for text in [String::from_utf8(output.stdout).unwrap(), dir.read("md")] {
        let first = text.lines().next().unwrap();
        assert!(
            first.contains("Doubtful") && first.contains("times as fast as"),
            "{text}"
        );
        assert!(text.contains("- B: It may not be warmed up"), "{text}");
        assert!(
            text.contains("median end-to-end latency") && text.contains("chrt"),
            "{text}"
        );
    }
}

#[test]
fn a_sweep_with_a_peer_has_a_result_for_each_cluster_and_one_verdict() {
    let dir = TempDir::new("sweeps");
    let cluster = Cluster::new(1);
    let command = format!("sweep {SHORT} {} --rates 100 --json", sides(&cluster));
    let (output, mut both) = cluster.serve(|| results(&dir, &command));
    assert_has_result(&output);
    assert_eq!([&both[0]["label"], &both[1]["label"]], ["A", "B"]);
    // On a busy machine, the mock may not keep up.
    for side in &mut both {
        side["points"][0]["seconds"] = 1.into();
        for field in [
            "catch_up_s",
            "queue_growth_records",
            "backlog_growth_records",
        ] {
            side["points"][0][field] = 0.into();
        }
    }
    let pretty = dir.write("pretty.json", &serde_json::to_string_pretty(&both).unwrap());
    let verdict = String::from_utf8(bench(&dir, &["report", &pretty]).stdout).unwrap();
    assert_eq!(verdict.lines().count(), 1, "{verdict}");
    assert!(
        verdict.ends_with("in one run of latency at 100 records/s.\n"),
        "{verdict}"
    );
}

#[test]
fn the_series_shows_the_consumers_fall_behind_and_catch_up() {
    let dir = TempDir::new("series");
    let cluster = Cluster::new(1);
    // The consumers of two subscriptions pause for three seconds.
    let load = format!("{SHORT} --subscriptions 2 --backlog 120kB");
    let command = format!("run {load} --json -b {}", cluster.address(0));
    let result = &cluster.serve(|| results(&dir, &command)).1[0];
    let series = result["series"].as_array().unwrap();
    let backlogs: Vec<_> = series
        .iter()
        .map(|it| number(it, "/backlog_records"))
        .collect();
    assert!(
        backlogs.iter().any(|it| *it > 400) && backlogs.last() == Some(&0),
        "{backlogs:?}"
    );
    let consumed: f64 = series
        .iter()
        .map(|it| it["consumed_per_second"].as_f64().unwrap())
        .sum();
    assert_eq!(
        consumed.to_string(),
        (2 * number(result, "/records")).to_string()
    );
}

#[test]
fn each_command_adds_one_entry_to_otavas_history() {
    let dir = TempDir::new("otava");
    let cluster = Cluster::new(1);
    let command = |file: &str| {
        format!(
            "run {SHORT} --slip-max 1m --json -b {} --otava {file}",
            cluster.address(0)
        )
    };
    let files = [
        dir.path("history"),
        dir.path("history"),
        dir.write("other", "{}"),
    ];
    let codes = cluster.serve(|| files.map(|it| results(&dir, &command(&it)).0.status.code()));
    assert_eq!(codes, [0, 0, 1].map(Some));
    assert_eq!(dir.result("history").as_array().unwrap().len(), 2);
    assert_eq!(dir.read("other"), "{}");
}

#[test]
fn producer_perf_sends_the_lines_of_a_payload_file() {
    let dir = TempDir::new("lines");
    let file = dir.write("lines", "the first of two lines\nshort\n");
    let cluster = Cluster::new(1);
    let load = format!("--topic t --num-records 5000 --throughput -1 --payload-file {file}");
    let command = format!(
        "producer-perf {load} --json --bootstrap-server {} --producer-props acks=1",
        cluster.address(0)
    );
    let (output, printed) = cluster.serve(|| results(&dir, &command));
    assert!(output.status.success(), "{output:?}");
    assert_eq!(number(&printed[0], "/verification/checked"), 5000);
    assert_eq!(number(&printed[0], "/verification/unnumbered"), 0);
    let mean = number(&printed[0], "/payload_bytes") / 5000;
    assert!((12..15).contains(&mean), "{mean}");
    let batch = cluster.first_batch("t");
    assert!(batch.len() <= 16_384, "{}", batch.len());
    let batch = record::Batch::parse(&batch).unwrap();
    let values = record::Records::new(batch.header(), batch.body());
    let values: BTreeSet<_> = values.map(|it| it.unwrap().value.unwrap()).collect();
    assert_eq!(
        values,
        BTreeSet::from([&b"short"[..], b"the first of two lines"])
    );
}

#[test]
fn a_stall_or_a_missed_threshold_fails_a_report_and_overload_does_not() {
    let dir = TempDir::new("stall");
    for (longest_ms, met, code, start) in [
        (
            11_000,
            true,
            1,
            "A partition stalled for 11 s. A fell behind",
        ),
        (
            50,
            true,
            0,
            "A fell behind at 10 records/s. 7 records were not acknowledged in time.\n",
        ),
        (50, false, 4, "The requirement"),
    ] {
        let run = serde_json::json!({
            "work": "run",
            "label": "A",
            "records_per_second": 10,
            "unanswered_records": 7,
            "end_to_end": {"count": 10, "p50_us": 1},
            "outage": {"longest_ms": longest_ms},
            "requirements": [{"requirement": "r", "met": met, "measured": "m"}],
        });
        let output = bench(&dir, &["report", &dir.write("json", &run.to_string())]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(output.stdout.starts_with(start.as_bytes()), "{output:?}");
    }
}

#[test]
fn sides_that_cannot_be_compared_have_no_ratio_in_any_format() {
    let dir = TempDir::new("no-ratio");
    let run = serde_json::json!({"records_per_second": 10, "unread_records": 7});
    let row =
        serde_json::json!({"a": {"median": 937}, "b": {"median": 100}, "ratio": {"median": 9.37}});
    let versus = serde_json::json!({
        "work": "versus",
        "ratios": {"records_per_second": row},
        "a": {"name": "A"},
        "b": {"name": "B", "runs": [run]},
    });
    let saved = dir.write("saved", &versus.to_string());
    for format in ["--json", "--markdown", "--html"] {
        bench(&dir, &["report", &saved, format, &dir.path("out")]);
        let text = dir.read("out");
        assert!(
            text.contains("cannot be compared") && !text.contains("9.37"),
            "{text}"
        );
    }
    let run = dir.write("run", &run.to_string());
    let command = format!("compare {run} {run} --field /records_per_second --json");
    assert_eq!(results(&dir, &command).1[0].get("ratio"), None);
}

#[test]
fn a_closed_connection_is_in_every_format() {
    let dir = TempDir::new("closed");
    let cluster = Cluster::new(1);
    cluster.fail_after(20, Fault::Disconnect);
    let files = ["markdown", "html", "csv"].map(|it| format!("--{it} {}", dir.path(it)));
    let command = format!(
        "run {SHORT} -b {} --json {}",
        cluster.address(0),
        files.join(" ")
    );
    let (output, printed) = cluster.serve(|| results(&dir, &command));
    assert_has_result(&output);
    for text in [
        printed[0]["verdict"].to_string(),
        dir.read("markdown"),
        dir.read("html"),
    ] {
        assert!(text.contains("1 connections were closed"), "{text}");
    }
    assert!(dir.read("csv").contains("closed_connections"));
}

#[test]
fn producer_perf_summarizes_the_steady_state_and_invents_no_metric() {
    let dir = TempDir::new("steady-state");
    let cluster = Cluster::new(1);
    let command = format!(
        "producer-perf --topic t --num-records 50 --warmup-records 20 --record-size 100 \
         --throughput 500 --slip-max 1m --print-metrics --bootstrap-server {} --producer-props acks=1",
        cluster.address(0)
    );
    let output = cluster.serve(|| bench(&dir, &command.split(' ').collect::<Vec<_>>()));
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("50 records sent, "), "{text}");
    assert!(text.contains("\n30 steady state records sent, "), "{text}");
    assert!(
        text.contains("request-total") && !text.contains("request-latency"),
        "{text}"
    );
}

#[test]
fn a_histogram_log_starts_when_the_warm_up_ends() {
    let dir = TempDir::new("base-time");
    let cluster = Cluster::new(1);
    let created = std::fs::metadata(dir.write("log", ""))
        .unwrap()
        .modified()
        .unwrap();
    let created = created
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap()
        .as_secs_f64();
    let load = "latency --rate 50 --warm-up 1 --duration 1 --json";
    let command = format!(
        "run {load} -b {} --hlog {}",
        cluster.address(0),
        dir.path("log")
    );
    let result = &cluster.serve(|| results(&dir, &command)).1[0];
    let ended = result["at_ms"].as_f64().unwrap() / 1e3;
    let log = dir.read("log");
    let mut words = log.split_whitespace().skip_while(|it| *it != "#[BaseTime:");
    let base: f64 = words.nth(1).unwrap().parse().unwrap();
    assert!(
        (created + 0.9..ended).contains(&base),
        "{created} to {ended}: {log}"
    );
}
