//! The `compare` subcommand, with load and count scenarios.

use serde_json::json;

use crate::support::{Fixture, Outcome, result};

const LOAD: &[&str] = &["--scenarios", "produce"];

#[test]
fn a_broker_that_costs_more_is_worse() {
    let fixture = Fixture::new("worse");
    fixture.commit("110");
    let outcome = fixture.compare("HEAD~1", "HEAD", &[LOAD, &["--format", "json"]].concat());
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    let scenario = outcome.scenario();
    assert_eq!(scenario["verdict"], "worse");
    assert_eq!(scenario["cost"]["pairs"], 10);
    let ratio = scenario["cost"]["ratio"].as_f64().unwrap();
    assert!((ratio - 1.1).abs() < 1e-9, "{ratio}");
    // The reverse comparison is an improvement, which exits with 0.
    let outcome = fixture.compare("HEAD", "HEAD~1", LOAD);
    assert!(
        outcome.code == Some(0) && outcome.stdout.contains("better"),
        "{outcome:?}"
    );
}

#[test]
fn an_allowed_regression_is_reported_but_exits_with_0() {
    let fixture = Fixture::new("allowed");
    fixture.commit("110");
    let outcome = fixture.compare("HEAD~1", "HEAD", &[LOAD, &["--allow", "12"]].concat());
    assert!(
        outcome.code == Some(0) && outcome.stdout.contains("worse"),
        "{outcome:?}"
    );
    let outcome = fixture.compare("HEAD~1", "HEAD", &[LOAD, &["--allow", "8"]].concat());
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
}

#[test]
fn a_revision_is_the_same_as_itself() {
    let fixture = Fixture::new("same");
    let outcome = fixture.compare("HEAD", "HEAD", LOAD);
    assert!(
        outcome.code == Some(0) && outcome.stdout.contains("same"),
        "{outcome:?}"
    );
    // The revision is built only once.
    assert_eq!(outcome.stderr.matches("building").count(), 1, "{outcome:?}");
}

#[test]
fn an_allowance_is_a_percentage() {
    let fixture = Fixture::new("percentage");
    fixture.commit("110");
    let sentence = "Passed: --allow accepts that CPU time per GiB in produce is 10.0 % higher \
                    (100 s -> 110 s); records were not checked in 1 scenario.";
    assert_eq!(fixture.gate(&["--allow", "12%"]).summary(), (0, sentence));
    for invalid in ["--allow=NaN", "--allow=inf", "--allow=-1", "--allow=%"] {
        assert_eq!(fixture.gate(&[invalid]).code, Some(2), "{invalid}");
    }
}

/// Compares runs whose p99 latency rises from 1 ms to 45 ms.
fn stalled(name: &str, since: &str, samples: u64) -> Outcome {
    let run = |p99_us: u64| {
        let latency = json!({"count": samples, "p50_us": 100, "p99_us": p99_us});
        result(&[("/latency_since", json!(since)), ("/latency", latency)])
    };
    Fixture::with_results(name, &run(1000), &run(45_000)).gate(&[])
}

#[test]
fn p99_decides_in_an_open_loop_with_enough_samples() {
    let sentence = "Failed: p99 latency in produce is 45.0 times as high (1.00 ms -> 45.0 ms).";
    assert_eq!(stalled("open", "due", 100).summary(), (1, sentence));
    let passed = (0, "Passed: no regression was found.");
    assert_eq!(stalled("closed", "sent", 100).summary(), passed);
    let short = stalled("short", "due", 99);
    assert_eq!(short.summary(), passed);
    let says_so = short.stdout.contains("p99 latency does not decide");
    assert!(says_so && !short.stdout.contains("45.0 ms"), "{short:?}");
}

#[test]
fn the_report_names_the_revision_of_the_generator() {
    let fixture = Fixture::new("generator");
    let stub = fixture.dir.join("bin/generator").canonicalize().unwrap();
    std::fs::copy(&stub, fixture.repository().join("bench")).unwrap();
    let config = Fixture::config().replace("\"kept\", ", "\"kept\", \"bench\", ");
    let generator = "[generator]\nbuild = \"all\"\nprogram = \"bench\"\n";
    fixture.write("perf.toml", &(config + generator));
    fixture.commit("100");
    fixture.commit("50");
    let installed = format!("\nload  {}\n", stub.display());
    assert!(fixture.gate(&[]).stdout.contains(&installed));
    let built = fixture.run(&["compare", "--base", "HEAD~1", "--head", "HEAD"]);
    let head = fixture.git(["rev-parse", "--short=12", "HEAD"]);
    let line = format!("\nload  bench of {head}");
    assert!(built.stdout.contains(&line), "{built:?}");
}

#[test]
fn the_working_copy_is_measured_without_being_modified() {
    let fixture = Fixture::new("working copy");
    fixture.write("cost", "50");
    fixture.write("a new file", "");
    let before = fixture.git(["status", "--porcelain"]);
    let outcome = fixture.compare("HEAD", ".", LOAD);
    assert!(outcome.stdout.contains("better"), "{outcome:?}");
    assert_eq!(fixture.git(["status", "--porcelain"]), before);
    assert_eq!(fixture.git(["worktree", "list"]).lines().count(), 1);
    // A further edit is picked up too.
    fixture.write("cost", "200");
    let outcome = fixture.compare("HEAD", ".", LOAD);
    assert!(outcome.stdout.contains("worse"), "{outcome:?}");
}

const COUNT: &[&str] = &["--scenarios", "work", "--format", "json"];

#[test]
fn three_percent_more_instructions_are_worse_and_the_function_is_named() {
    let fixture = Fixture::new("instructions");
    fixture.commit("103");
    let outcome = fixture.compare("HEAD~1", "HEAD", COUNT);
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    let scenario = outcome.scenario();
    assert_eq!(scenario["verdict"], "worse");
    assert_eq!(scenario["functions"][0]["function"], "work");
}

#[test]
fn the_instructions_of_child_processes_count() {
    let fixture = Fixture::new("children");
    fixture.commit("100 100");
    fixture.commit("100 900");
    let outcome = fixture.compare("HEAD~1", "HEAD", COUNT);
    let cost = &outcome.scenario()["cost"];
    assert_eq!([&cost["base"], &cost["head"]], [200.0, 1000.0]);
    assert_eq!(outcome.code, Some(1));
    fixture.commit("100 killed");
    let outcome = fixture.compare("HEAD~1", "HEAD", COUNT);
    let says_so = outcome.stderr.contains("a child process was killed");
    assert!(outcome.code == Some(2) && says_so, "{outcome:?}");
}

#[test]
fn a_scenario_that_the_head_adds_and_the_base_cannot_run_is_new() {
    let fixture = Fixture::new("new");
    let added = "[count.added]\nrun = [\"grep\", \"-x\", \"99\", \"{binary}\"]\n";
    fixture.write("perf.toml", &(Fixture::config() + added));
    fixture.commit("99");
    let outcome = fixture.compare("HEAD~1", "HEAD", &["--kind", "count"]);
    let is_new = outcome.stdout.contains("added  new at head");
    assert!(outcome.code == Some(0) && is_new, "{outcome:?}");
    // On its own, it compares nothing.
    let alone = ["--scenarios", "added", "--format", "json"];
    let outcome = fixture.compare("HEAD~1", "HEAD", &alone);
    assert_eq!(outcome.code, Some(3), "{outcome:?}");
    assert_eq!(outcome.scenario()["verdict"], "new");
    // It is an error if the head cannot run a scenario that the base can.
    let outcome = fixture.compare("HEAD", "HEAD~1", &alone);
    assert_eq!(outcome.code, Some(2), "{outcome:?}");
}

#[test]
fn a_head_does_not_inherit_the_artifact_of_the_base() {
    let fixture = Fixture::new("stale");
    let build = r#"["sh", "-c", "grep -q 200 cost || cp cost kept"]"#;
    fixture.write(
        "perf.toml",
        &Fixture::config().replace(r#"["cp", "cost", "kept"]"#, build),
    );
    fixture.commit("200");
    let outcome = fixture.compare("HEAD~1", "HEAD", &["--kind", "count"]);
    assert!(
        outcome.code == Some(2) && outcome.stderr.contains("did not produce kept"),
        "{outcome:?}"
    );
}

#[test]
fn the_working_copy_has_the_tracked_files_that_are_ignored() {
    let fixture = Fixture::new("ignored");
    fixture.write(".gitignore", "cost\ntarget\n");
    fixture.write("cost", "200");
    let outcome = fixture.compare("HEAD", ".", &["--kind", "count"]);
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
}
