//! The `bisect` and `history` subcommands.

use crate::support::{Lab, Told};

#[test]
fn the_commit_that_made_work_dearer_is_found_beside_one_that_does_not_build() {
    let lab = Lab::new("bisect");
    for cost in ["100", "100", "103", "103", "103", "103"] {
        lab.commit(cost);
    }
    // The third of these commits is the first with the higher cost.
    let guilty = lab.git(["rev-parse", "HEAD~3"]);
    let mut command = lab.command("bisect");
    command.args(["--good", "HEAD~6", "--scenarios", "work"]);
    let told = Told::of(&command.output().unwrap());
    assert_eq!(told.code, Some(0), "{told:?}");
    let first = told.stdout.lines().next().unwrap();
    assert_eq!(
        first,
        format!("the first commit with the change is {}", guilty.trim())
    );
}

#[test]
fn without_a_change_there_is_nothing_to_search() {
    let lab = Lab::new("bisect nothing");
    lab.commit("100");
    let mut command = lab.command("bisect");
    command.args(["--good", "HEAD~1", "--scenarios", "work"]);
    let told = Told::of(&command.output().unwrap());
    assert!(
        told.code == Some(2) && told.stderr.contains("work is same"),
        "{told:?}"
    );
}

#[test]
fn a_history_tells_which_commit_changed_the_cost() {
    let lab = Lab::new("history");
    let file = lab.folder.join("history.jsonl");
    for cost in ["100", "100", "90", "90"] {
        lab.commit(cost);
        let append = ["--scenarios", "work", "--append", file.to_str().unwrap()];
        assert_eq!(lab.compare("HEAD~1", "HEAD", &append).code, Some(0));
    }
    let page = lab.folder.join("history.html");
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_riverrun-perf"));
    command.arg("history").arg(&file).arg("--html").arg(&page);
    let told = Told::of(&command.output().unwrap());
    let guilty = lab.git(["rev-parse", "--short=12", "HEAD~1"]);
    let want = format!(
        "work: 5 results\n  -10.0 % with {} cost 90\n",
        guilty.trim()
    );
    assert_eq!(told.stdout, want, "{told:?}");
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("cost 90") && !page.contains("src=") && !page.contains("href="));
}
