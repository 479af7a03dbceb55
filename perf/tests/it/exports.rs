//! Results for other tools, and the charts of a history.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Fixture, result};

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn bencher_gets_the_figures_of_a_correct_head_only() {
    let head = result(&[("/broker/cpu_s_per_gib", json!(5))]);
    let fixture = Fixture::with_results("bencher", &result(&[]), &head);
    let measures = json!({
        "broker-cpu-s-per-gib": {"value": 5.0},
        "latency-p50-us": {"value": 100.0},
        "records-per-second": {"value": 500.0},
        "lost-records": {"value": 0},
        "repeated-records": {"value": 0},
        "reordered-records": {"value": 0},
        "changed-records": {"value": 0},
    });
    let zero = fixture.gate(&["--format", "bencher"]);
    assert_eq!(zero.code, Some(1));
    assert_eq!(parsed(&zero.stdout), json!({"produce": measures}));
    let one = fixture.gate(&["--format", "bencher-v1"]);
    assert_eq!(
        parsed(&one.stdout),
        json!({"produce": [{"measures": measures}]})
    );
    fixture.commit(&result(&[("/verification/lost", json!(7))]).to_string());
    let wrong = fixture.gate(&["--format", "bencher"]);
    assert!(wrong.code == Some(4) && wrong.stderr.contains("the head lost 7 records"));
    let measures = &parsed(&wrong.stdout)["produce"];
    assert_eq!(measures["lost-records"]["value"], 7);
    assert_eq!(measures.get("latency-p50-us"), None);
}

#[test]
fn a_history_has_only_measured_results_with_their_dates_and_directions() {
    let head = result(&[("/latency/p50_us", json!(300))]);
    let fixture = Fixture::with_results("otava", &result(&[]), &head);
    let path = |name: &str| fixture.dir.join(name).to_str().unwrap().to_owned();
    let read = |name: &str| fs::read_to_string(path(name)).unwrap();
    let mut first = parsed(&fixture.gate(&["--format", "json"]).stdout);
    first["time"] = json!(1_700_000_000);
    let file = path("history.jsonl");
    fs::write(&file, format!("{first}\n")).unwrap();
    assert_eq!(
        fixture.gate(&["--append", &file, "--pairs", "2"]).code,
        Some(3)
    );
    fixture.commit(&result(&[("/verification/lost", json!(7))]).to_string());
    assert_eq!(fixture.gate(&["--append", &file]).code, Some(4));
    let outcome = fixture.run(&[
        "history",
        &file,
        "--otava",
        &path("out"),
        "--html",
        &path("page"),
    ]);
    let [base, head, wrong] = ["HEAD~2", "HEAD~1", "HEAD"].map(|it| {
        fixture
            .git(["rev-parse", "--short=12", it])
            .trim()
            .to_owned()
    });
    let violation = format!("{wrong}: Failed: the head lost 7 records in produce.");
    assert_eq!(outcome.summary(), (0, &*violation));
    let rows = format!(
        "time,commit,latency-p50-us\n2023-11-14T22:13:20Z,{base},100\n2023-11-14T22:13:20Z,{head},300\n"
    );
    assert_eq!(read("out/produce.latency-p50-us.csv"), rows);
    let tests = &parsed(&read("out/otava.yaml"))["tests"];
    for (metric, direction) in [("latency-p50-us", -1), ("records-per-second", 1)] {
        let metrics = &tests[format!("produce.{metric}")]["metrics"];
        assert_eq!(metrics[metric]["direction"], direction);
    }
    let page = read("page");
    for label in ["100 us", "200 us", "300 us", "2023-11-14"] {
        assert!(page.contains(&format!(">{label}</text>")), "{label}");
    }
    assert!(page.contains(&violation));
}
