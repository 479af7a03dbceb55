//! Verdicts, and the reports that compare two clusters.

use crate::broker::Cluster;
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
    let (output, both) = cluster.serve(|| results(&dir, &command));
    assert_has_result(&output);
    assert_eq!([&both[0]["label"], &both[1]["label"]], ["A", "B"]);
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
