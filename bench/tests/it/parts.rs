//! Runs that are split into parts, and their merged results.

use std::process::Output;

use serde_json::{Value, json};

use crate::broker::{Cluster, Fault};
use crate::{TempDir, assert_has_result, bench, number, results};

/// Runs one part for each of `options` at the same time.
fn run<const N: usize>(
    dir: &TempDir,
    cluster: &Cluster,
    options: [&str; N],
) -> [(Output, Vec<Value>); N] {
    let load = "latency --rate 300 --partitions 3 --duration 1 --warm-up 0 --run-id test --json";
    let commands = options.map(|it| format!("run {load} -b {} {it}", cluster.address(0)));
    cluster.serve(|| {
        std::thread::scope(|scope| {
            let threads = commands.map(|it| scope.spawn(move || results(dir, &it)));
            threads.map(|it| it.join().unwrap())
        })
    })
}

fn report(dir: &TempDir, parts: &[&Value]) -> (Output, Vec<Value>) {
    let file = dir.write("parts.json", &json!(parts).to_string());
    results(dir, &format!("report {file} --json"))
}

#[test]
fn a_report_merges_exactly_the_parts_of_one_run() {
    let dir = TempDir::new("parts");
    let cluster = Cluster::new(2);
    let options = [
        "--part 1/2 --require records==300",
        "--part 2/2 --require records==300",
    ];
    let [one, two] = run(&dir, &cluster, options).map(|(output, mut printed)| {
        assert_has_result(&output);
        printed.remove(0)
    });
    assert_eq!(cluster.topic_count(), 0);
    assert_eq!([&one["records"], &two["records"]], [100, 200]);
    let (output, merged) = report(&dir, &[&two, &one]);
    assert_has_result(&output);
    for count in [
        "/records",
        "/latency/count",
        "/end_to_end/count",
        "/verification/checked",
        "/workload/rate",
    ] {
        assert_eq!(number(&merged[0], count), 300, "{count}");
    }
    assert_eq!(merged[0]["topic"]["partitions"], 3);
    assert_eq!(merged[0]["requirements"][0]["met"], true);

    for parts in [&[&one][..], &[&one, &one], &[&one, &two, &two]] {
        assert_eq!(report(&dir, parts).0.status.code(), Some(1));
    }
    for (pointer, value, code) in [
        (
            "/part/checksum",
            json!(number(&one, "/part/checksum") ^ 1),
            1,
        ),
        ("/part/seconds/0/consumed/histogram", json!("HISTFAAA"), 1),
        ("/interrupted", json!(true), 1),
        ("/valid", json!(false), 3),
        ("/part/start_delay_ms", json!(5000), 3),
        ("/part/workload/require/0", json!("records > 300"), 4),
    ] {
        let mut changed = one.clone();
        *changed.pointer_mut(pointer).unwrap() = value;
        let output = report(&dir, &[&changed, &two]).0;
        assert_eq!(output.status.code(), Some(code), "{pointer}: {output:?}");
    }
}

#[test]
fn a_violation_in_one_part_fails_the_report() {
    let dir = TempDir::new("wrong-part");
    let cluster = Cluster::new(1);
    cluster.fail_after(20, Fault::Repeat);
    let [one, two] = run(&dir, &cluster, ["--part 1/2", "--part 2/2"]);
    let output = report(&dir, &[&one.1[0], &two.1[0]]).0;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        output
            .stdout
            .starts_with(b"{\"failure\":\"VIOLATION: 1 repeated"),
        "{output:?}"
    );
}

#[test]
fn a_part_refuses_the_options_that_it_cannot_honour() {
    let dir = TempDir::new("part-options");
    for option in ["--pid=1", "--topic=t", "--hlog=file"] {
        let output = bench(
            &dir,
            &[
                "run",
                "absent.toml",
                "--part=1/2",
                "--run-id=a",
                "--json",
                option,
            ],
        );
        assert_eq!(output.status.code(), Some(2), "{output:?}");
    }
}
