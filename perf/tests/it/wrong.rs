//! A broker that loses, repeats, reorders or changes records never passes, however fast it is.

use serde_json::{Value, json};

use crate::support::{Fixture, Outcome, result};

const LOST: &str = "Failed: the head lost 7 records in produce.";

/// Returns a result that costs half as much, and has seven records of this kind.
fn fast_and(kind: &str) -> Value {
    result(&[
        ("/broker/cpu_s_per_gib", json!(2)),
        (&format!("/verification/{kind}"), json!(7)),
        ("/fails", json!(true)),
    ])
}

#[test]
fn each_kind_of_violation_fails_whatever_is_allowed() {
    for kind in ["lost", "repeated", "reordered", "changed"] {
        let fixture = Fixture::with_results(kind, &result(&[]), &fast_and(kind));
        let outcome = fixture.gate(&["--allow", "1000", "--allow-unmeasured"]);
        let sentence = format!("Failed: the head {kind} 7 records in produce.");
        assert_eq!(outcome.summary(), (4, &*sentence));
        assert!(!outcome.stdout.contains('%'), "{outcome:?}");
    }
}

#[test]
fn a_violation_comes_first_in_every_format() {
    let fixture = Fixture::with_results("formats", &result(&[]), &fast_and("lost"));
    let markdown = fixture.gate(&["--format", "markdown"]);
    assert_eq!(markdown.summary(), (4, &*format!("**{LOST}**")));
    let json = fixture.gate(&["--format", "json"]);
    let start = format!("{{\"summary\":\"{LOST}\",\"outcome\":\"wrong\"");
    assert!(json.stdout.starts_with(&start), "{json:?}");
    let scenario = json.scenario();
    assert_eq!(scenario["verdict"], "wrong");
    assert_eq!(scenario["verification"]["lost"], 7);
    assert_eq!(scenario.get("cost"), None);
    let calibration = Outcome::of(
        &fixture
            .command("calibrate")
            .args(["--kind", "load"])
            .output()
            .unwrap(),
    );
    assert_eq!(calibration.code, Some(4), "{calibration:?}");
}

#[test]
fn a_violation_counts_in_a_run_that_is_discarded() {
    let late = result(&[("/verification/lost", json!(7)), ("/valid", json!(false))]);
    let fixture = Fixture::with_results("discarded", &result(&[]), &late);
    assert_eq!(fixture.gate(&[]).summary(), (4, LOST));
}

#[test]
fn a_violation_counts_in_the_preparation() {
    let fixture = Fixture::new("preparation");
    let prepared = "prepare = [[\"fill\"]]\nload = [";
    fixture.write(
        "perf.toml",
        &Fixture::config().replace("load = [", prepared),
    );
    fixture.commit("100");
    let (wrong, right) = (fast_and("lost"), result(&[]));
    let script =
        format!("#!/bin/sh\nif [ $1 = fill ]; then echo '{wrong}'; else echo '{right}'; fi\n");
    fixture.program("generator", &script);
    assert_eq!(fixture.gate(&[]).summary(), (4, LOST));
}

#[test]
fn a_wrong_base_is_no_baseline_and_no_excuse() {
    let fixture = Fixture::with_results("wrong base", &fast_and("lost"), &result(&[]));
    let sentence = "Not measured: the base lost 7 records in produce.";
    assert_eq!(fixture.gate(&[]).summary(), (3, sentence));
    assert_eq!(fixture.gate(&["--allow-unmeasured"]).code, Some(0));
    fixture.commit(&fast_and("lost").to_string());
    let both = fixture.compare("HEAD~2", "HEAD", &["--kind", "load", "--allow-unmeasured"]);
    assert_eq!(both.summary(), (4, LOST));
}

#[test]
fn an_older_generator_has_not_checked_but_its_losses_count() {
    let older = |lost: u64| {
        result(&[
            ("/verification", Value::Null),
            ("/lost_records", json!(lost)),
        ])
    };
    let fixture = Fixture::with_results("older", &older(0), &older(0));
    let sentence = "Passed: no regression was found; records were not checked in 1 scenario.";
    assert_eq!(fixture.gate(&[]).summary(), (0, sentence));
    fixture.commit(&older(7).to_string());
    assert_eq!(fixture.gate(&[]).summary(), (4, LOST));
}

#[test]
fn a_head_that_escapes_the_check_does_not_pass() {
    let unchecked = result(&[("/verification/checked", json!(0))]);
    let fixture = Fixture::with_results("escapes", &result(&[]), &unchecked);
    let sentence = "Not measured: in produce, no record could be checked in 10 runs of the head.";
    assert_eq!(fixture.gate(&[]).summary(), (3, sentence));
}

#[test]
fn a_broker_that_dies_during_a_run_is_an_error() {
    let fixture = Fixture::new("dies");
    fixture.commit("100");
    // The last argument is the broker's PID. It is a zombie once all of its threads have ended.
    let script = format!(
        "#!/bin/sh\nfor pid; do :; done\nkill -KILL $pid\n\
         until grep -q zombie /proc/$pid/status && [ \"$(ls /proc/$pid/task)\" = $pid ]; do :; done\n\
         echo '{}'\n",
        result(&[])
    );
    fixture.program("generator", &script);
    let outcome = fixture.gate(&[]);
    let says_so = outcome.stderr.contains("a broker exited during the run");
    assert!(outcome.code == Some(2) && says_so, "{outcome:?}");
}
