//! The `compare` subcommand, with load and count scenarios.

use crate::support::Fixture;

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
fn too_few_pairs_are_inconclusive() {
    let fixture = Fixture::new("few");
    fixture.commit("200");
    let outcome = fixture.compare("HEAD~1", "HEAD", &[LOAD, &["--pairs", "4"]].concat());
    assert!(
        outcome.code == Some(0) && outcome.stdout.contains("inconclusive"),
        "{outcome:?}"
    );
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
fn a_scenario_that_only_the_head_can_run_is_new() {
    let fixture = Fixture::new("new");
    // The first commit lacks the script that the scenario runs.
    fixture.write(
        "perf.toml",
        &Fixture::config().replace("{build}/work.sh", "{build}/work.sh2"),
    );
    let config = Fixture::config().replace("\"work.sh\"", "\"work.sh\", \"new.sh\"");
    fixture.write(
        "perf.toml",
        &config.replace("{build}/work.sh", "{build}/new.sh"),
    );
    fixture.write("new.sh", "echo 5");
    fixture.commit("100");
    let outcome = fixture.compare("HEAD~1", "HEAD", COUNT);
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    let scenario = outcome.scenario();
    assert_eq!(scenario["verdict"], "new");
    assert!(scenario["notes"][0].as_str().unwrap().contains("new.sh"));
    // It is an error if the head cannot run a scenario that the base can.
    let outcome = fixture.compare("HEAD", "HEAD~1", COUNT);
    assert_eq!(outcome.code, Some(2), "{outcome:?}");
}
