//! The `bisect` and `history` subcommands.

use serde_json::json;

use crate::support::{Fixture, Outcome, result};

#[test]
fn bisect_finds_the_commit_that_raised_the_cost() {
    let fixture = Fixture::new("bisect");
    for cost in ["100", "100", "103", "103", "103", "103"] {
        fixture.commit(cost);
    }
    // The third of these commits is the first with the higher cost.
    let culprit = fixture.git(["rev-parse", "HEAD~3"]);
    let mut command = fixture.command("bisect");
    command.args(["--good", "HEAD~6", "--scenarios", "work"]);
    let outcome = Outcome::of(&command.output().unwrap());
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    let first = outcome.stdout.lines().next().unwrap();
    assert_eq!(
        first,
        format!("the first commit with the change is {}", culprit.trim())
    );
}

#[test]
fn bisect_fails_if_the_cost_did_not_change() {
    let fixture = Fixture::new("bisect nothing");
    fixture.commit("100");
    let mut command = fixture.command("bisect");
    command.args(["--good", "HEAD~1", "--scenarios", "work"]);
    let outcome = Outcome::of(&command.output().unwrap());
    assert!(
        outcome.code == Some(2) && outcome.stderr.contains("work is same"),
        "{outcome:?}"
    );
}

#[test]
fn history_shows_the_commit_that_changed_the_cost() {
    let fixture = Fixture::new("history");
    let file = fixture.dir.join("history.jsonl");
    for cost in ["100", "100", "90", "90"] {
        fixture.commit(cost);
        let append = ["--scenarios", "work", "--append", file.to_str().unwrap()];
        assert_eq!(fixture.compare("HEAD~1", "HEAD", &append).code, Some(0));
    }
    let page = fixture.dir.join("history.html");
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_riverrun-perf"));
    command.arg("history").arg(&file).arg("--html").arg(&page);
    let outcome = Outcome::of(&command.output().unwrap());
    let culprit = fixture.git(["rev-parse", "--short=12", "HEAD~1"]);
    let want = format!(
        "work: 5 results\n  -10.0 % with {} cost 90\n",
        culprit.trim()
    );
    assert_eq!(outcome.stdout, want, "{outcome:?}");
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("cost 90") && !page.contains("src=") && !page.contains("href="));
}

#[test]
fn bisect_has_the_exit_code_for_wrong_records() {
    let lossy = result(&[("/verification/lost", json!(1))]);
    let fixture = Fixture::with_results("bisect wrong", &result(&[]), &lossy);
    let mut command = fixture.command("bisect");
    command.args(["--good", "HEAD~1", "--scenarios", "produce"]);
    assert_eq!(command.output().unwrap().status.code(), Some(4));
}

#[test]
fn history_does_not_blame_a_commit_that_was_measured_as_the_same() {
    let fixture = Fixture::new("history gap");
    let file = fixture.dir.join("history.jsonl");
    let append = ["--scenarios", "work", "--append", file.to_str().unwrap()];
    for push in [&["100"][..], &["200", "200"], &["200"]] {
        for cost in push {
            fixture.commit(cost);
        }
        assert_eq!(fixture.compare("HEAD~1", "HEAD", &append).code, Some(0));
    }
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_riverrun-perf"));
    command
        .arg("history")
        .arg(&file)
        .arg("--otava")
        .arg(&fixture.dir);
    let outcome = Outcome::of(&command.output().unwrap());
    let [good, bad] = ["HEAD~3", "HEAD~2"].map(|it| fixture.git(["rev-parse", "--short=12", it]));
    let [good, bad] = [good.trim(), bad.trim()];
    let change = outcome.stdout.lines().nth(1).unwrap();
    assert!(
        change.ends_with(&format!(" % between {good} and {bad}")),
        "{outcome:?}"
    );
    let rows = std::fs::read_to_string(fixture.dir.join("work.instructions.csv")).unwrap();
    let first = rows.lines().find(|it| it.ends_with(",200")).unwrap();
    assert!(first.contains(bad), "{rows}");
}
