//! The `compare` subcommand, with load and count scenarios.

use crate::support::Lab;

const LOAD: &[&str] = &["--scenarios", "produce"];

#[test]
fn a_broker_that_costs_more_is_worse() {
    let lab = Lab::new("worse");
    lab.commit("110");
    let told = lab.compare("HEAD~1", "HEAD", &[LOAD, &["--format", "json"]].concat());
    assert_eq!(told.code, Some(1), "{told:?}");
    let scenario = told.scenario();
    assert_eq!(scenario["verdict"], "worse");
    assert_eq!(scenario["cost"]["pairs"], 10);
    let ratio = scenario["cost"]["ratio"].as_f64().unwrap();
    assert!((ratio - 1.1).abs() < 1e-9, "{ratio}");
    // The reverse comparison is an improvement, which exits with 0.
    let told = lab.compare("HEAD", "HEAD~1", LOAD);
    assert!(
        told.code == Some(0) && told.stdout.contains("better"),
        "{told:?}"
    );
}

#[test]
fn a_cost_that_is_allowed_is_told_and_no_failure() {
    let lab = Lab::new("allowed");
    lab.commit("110");
    let told = lab.compare("HEAD~1", "HEAD", &[LOAD, &["--allow", "12"]].concat());
    assert!(
        told.code == Some(0) && told.stdout.contains("worse"),
        "{told:?}"
    );
    let told = lab.compare("HEAD~1", "HEAD", &[LOAD, &["--allow", "8"]].concat());
    assert_eq!(told.code, Some(1), "{told:?}");
}

#[test]
fn a_revision_is_the_same_as_itself() {
    let lab = Lab::new("same");
    let told = lab.compare("HEAD", "HEAD", LOAD);
    assert!(
        told.code == Some(0) && told.stdout.contains("same"),
        "{told:?}"
    );
    // The revision is built only once.
    assert_eq!(told.stderr.matches("building").count(), 1, "{told:?}");
}

#[test]
fn too_few_pairs_are_inconclusive() {
    let lab = Lab::new("few");
    lab.commit("200");
    let told = lab.compare("HEAD~1", "HEAD", &[LOAD, &["--pairs", "4"]].concat());
    assert!(
        told.code == Some(0) && told.stdout.contains("inconclusive"),
        "{told:?}"
    );
}

#[test]
fn a_working_copy_is_judged_as_it_is_and_left_as_it_was() {
    let lab = Lab::new("working copy");
    lab.write("cost", "50");
    lab.write("a new file", "");
    let before = lab.git(["status", "--porcelain"]);
    let told = lab.compare("HEAD", ".", LOAD);
    assert!(told.stdout.contains("better"), "{told:?}");
    assert_eq!(lab.git(["status", "--porcelain"]), before);
    assert_eq!(lab.git(["worktree", "list"]).lines().count(), 1);
    // A further edit is picked up too.
    lab.write("cost", "200");
    let told = lab.compare("HEAD", ".", LOAD);
    assert!(told.stdout.contains("worse"), "{told:?}");
}
