//! A comparison that could not have found a regression does not pass, and prints no figure that its
//! runs do not support.

use serde_json::{Value, json};

use crate::support::{Fixture, Outcome, result};

fn slow() -> Value {
    result(&[("/latency/p50_us", json!(3700))])
}

#[test]
fn discarded_runs_do_not_pass_unless_that_is_allowed() {
    let late = result(&[("/valid", json!(false))]);
    let fixture = Fixture::with_results("all discarded", &late, &late);
    let sentence = "Not measured: in produce, no pair of runs was valid.";
    assert_eq!(fixture.gate(&[]).summary(), (3, sentence));
    let allowed = fixture.gate(&["--allow-unmeasured"]);
    let accepted = "Passed: nothing was compared; --allow-unmeasured accepts that in produce, no \
                    pair of runs was valid.";
    assert_eq!(allowed.summary(), (0, accepted));
    let mut calibrate = fixture.command("calibrate");
    let calibration = Outcome::of(&calibrate.args(["--kind", "load"]).output().unwrap());
    assert_eq!(calibration.summary(), (3, sentence));
}

#[test]
fn too_few_pairs_have_no_verdict_and_no_interval() {
    let fixture = Fixture::with_results("few", &result(&[]), &slow());
    let text = fixture.gate(&["--pairs", "4"]);
    let sentence = "Not measured: in produce, a verdict needs 10 valid pairs of runs, not 4.";
    assert_eq!(text.summary(), (3, sentence));
    assert!(!text.stdout.contains("% to ") && !text.stdout.contains("noise"));
    let scenario = fixture
        .gate(&["--pairs", "4", "--format", "json"])
        .scenario();
    assert_eq!(scenario["verdict"], "unmeasured");
    for figure in [&scenario["cost"], &scenario["told"][0]] {
        assert_eq!(
            ["low", "high", "visible"].map(|it| figure.get(it)),
            [None; 3]
        );
    }
}

#[test]
fn pairs_that_suffice_for_the_cost_alone_can_fail_but_not_pass() {
    let fixture = Fixture::with_results("cost alone", &result(&[]), &slow());
    assert_eq!(fixture.gate(&["--pairs", "8"]).code, Some(3));
    fixture.commit(&result(&[("/broker/cpu_s_per_gib", json!(5))]).to_string());
    assert_eq!(fixture.gate(&["--pairs", "8"]).code, Some(1));
    assert_eq!(
        fixture.gate(&["--pairs", "8", "--allow", "30"]).code,
        Some(3)
    );
}

#[test]
fn a_base_that_does_not_build_or_run_does_not_pass() {
    let fixture = Fixture::new("broken base");
    let build = "[\"sh\", \"-c\", \"! grep -q broken cost && cp cost kept\"]";
    let config = Fixture::config().replace("[\"cp\", \"cost\", \"kept\"]", build);
    fixture.write("perf.toml", &config);
    for base in ["broken", "{\"fails\": true}"] {
        fixture.commit(base);
        fixture.commit("100");
        let sentence = "Not measured: in produce, the base does not build or run.";
        assert_eq!(fixture.gate(&[]).summary(), (3, sentence));
    }
}

#[test]
fn a_cost_below_the_resolution_of_the_clock_is_not_printed() {
    let short = result(&[("/broker/cpu_s", json!(0.02))]);
    let fixture = Fixture::with_results("resolution", &short, &short);
    let outcome = fixture.gate(&["--format", "json"]);
    let scenario = outcome.scenario();
    assert_eq!((outcome.code, scenario.get("cost")), (Some(3), None));
    let reason = scenario["unmeasured"].as_str().unwrap();
    assert!(
        reason.contains("too short for CPU time per GiB"),
        "{reason}"
    );
}

#[test]
fn a_start_script_is_measured_together_with_the_listening_process() {
    let fixture = Fixture::new("script");
    let script = r#"start = ["sh", "-c", "\"$0\" \"$@\"; true", "#;
    fixture.write("perf.toml", &Fixture::config().replace("start = [", script));
    fixture.commit("100");
    // The last argument lists the PIDs. The generator succeeds if the second is the first's parent.
    let generator = "#!/bin/sh\nfor pids; do :; done\n\
                     grep -q \"^PPid:.${pids#*,}$\" /proc/${pids%,*}/status && echo";
    fixture.program("generator", &format!("{generator} '{}'\n", result(&[])));
    assert_eq!(
        fixture.gate(&[]).summary(),
        (0, "Passed: no regression was found.")
    );
}

#[test]
fn an_interval_is_no_narrower_than_a_step_of_the_clock() {
    let short = result(&[("/broker/cpu_s", json!(0.25))]);
    let outcome = Fixture::with_results("step", &short, &short).gate(&[]);
    let has_width = outcome.stdout.contains("+0.00 % (-2.0 % to +2.0 %)");
    assert!(outcome.code == Some(0) && has_width, "{outcome:?}");
}

#[test]
fn a_figure_that_the_head_lacks_does_not_pass() {
    for (name, value) in [("zero", json!(0)), ("missing", Value::Null)] {
        let head = result(&[("/records_per_second", value)]);
        let fixture = Fixture::with_results(name, &result(&[]), &head);
        let sentence =
            "Not measured: in produce, record rate is zero or missing in 10 pairs of runs.";
        assert_eq!(fixture.gate(&[]).summary(), (3, sentence));
    }
}

#[test]
fn runs_that_could_hide_twice_the_cost_do_not_pass() {
    let sentence = "Not measured: in produce, the runs vary so much that CPU time per GiB could \
                    be twice as bad.";
    assert_eq!(
        noisy("noisy", "/broker/cpu_s_per_gib").summary(),
        (3, sentence)
    );
}

#[test]
fn a_steady_cost_does_not_excuse_runs_that_could_hide_half_the_rate() {
    let sentence = "Not measured: in produce, the runs vary so much that record rate could be \
                    twice as bad.";
    assert_eq!(
        noisy("noisy rate", "/records_per_second").summary(),
        (3, sentence)
    );
}

/// Compares runs in which a figure is nine times as high in the second run of every pair.
fn noisy(name: &str, figure: &str) -> Outcome {
    let fixture = Fixture::new(name);
    fixture.commit("100");
    let [low, high] = [1, 9].map(|it| result(&[(figure, json!(it))]));
    let script = format!(
        "#!/bin/sh\nif rm turn 2>/dev/null; then echo '{high}'; else : > turn; echo '{low}'; fi\n"
    );
    fixture.program("generator", &script);
    fixture.gate(&[])
}

#[test]
fn figures_that_leave_out_a_part_of_the_load_do_not_pass() {
    let fixture = Fixture::new("partial");
    fixture.commit("100");
    let with = |field: &str, value: Value| result(&[(field, value)]).to_string();
    let whole = with("/work", json!("run"));
    let mut dropped = result(&[]);
    dropped["verification"]["dropped"] = json!(7);
    for (printed, reason) in [
        (with("/unanswered_records", json!(7)), "unacknowledged"),
        (with("/unread_records", json!(7)), "unread"),
        (with("/failure", json!("NOT VERIFIED")), "not be verified"),
        (dropped.to_string(), "did not store"),
        (format!("{whole}\n{whole}"), "several results"),
    ] {
        fixture.program("generator", &format!("#!/bin/sh\necho '{printed}'\n"));
        let outcome = fixture.gate(&[]);
        let (code, sentence) = outcome.summary();
        assert!(code == 3 && sentence.contains(reason), "{outcome:?}");
    }
}

/// Compares a steady base with a head whose runs have these results in turn.
fn erratic(name: &str, base: &Value, head: &[Value]) -> Outcome {
    let fixture = Fixture::new(name);
    fixture.commit("head");
    let lines: Vec<_> = head.iter().cycle().take(80).map(Value::to_string).collect();
    fixture.write("results", &lines.join("\n"));
    let script = format!(
        "#!/bin/sh\nfor pid; do :; done\n\
         file=$(tr '\\0' '\\n' < /proc/$pid/environ | sed -n 's/^COST_FILE=//p')\n\
         grep -q head \"$file\" || {{ echo '{base}'; exit; }}\n\
         head -n 1 results; sed -i 1d results\n"
    );
    fixture.program("generator", &script);
    fixture.gate(&[])
}

#[test]
fn a_head_does_not_hide_behind_its_own_noise() {
    let (unclear, twice) = ("vary too much for a verdict.", "could be twice as bad.");
    for (figure, values, reason) in [
        ("/latency/p50_us", &[115, 190][..], unclear),
        ("/latency/p99_us", &[5000, 5000, 99], twice),
        ("/latency/p99_us", &[100, 10_000, 100, 10_000, 100], twice),
        ("/broker/cpu_s_per_gib", &[95, 112, 95, 112, 112], unclear),
    ] {
        let with =
            |value: &u32| result(&[("/latency_since", json!("due")), (figure, json!(value))]);
        let head: Vec<_> = values.iter().map(with).collect();
        let outcome = erratic("erratic", &with(&100), &head);
        let (code, sentence) = outcome.summary();
        assert!(code == 3 && sentence.ends_with(reason), "{outcome:?}");
    }
}

#[test]
fn runs_continue_until_they_show_or_rule_out_a_regression() {
    let with = |cost: &u32| result(&[("/broker/cpu_s_per_gib", json!(cost))]);
    let gate = |first: &[u32], later: u32| {
        let costs = first.iter().chain([&later; 70]);
        let outcome = erratic("rounds", &with(&100), &costs.map(with).collect::<Vec<_>>());
        let pairs = [10, 20].into_iter();
        let mut pairs = pairs.filter(|it| outcome.stdout.contains(&format!("{it} pairs")));
        (outcome.code, pairs.next())
    };
    assert_eq!(gate(&[95, 95, 95], 111), (Some(1), Some(20)));
    assert_eq!(gate(&[115, 115, 115], 100), (Some(0), Some(20)));
    assert_eq!(gate(&[105, 105, 105], 100), (Some(0), Some(10)));
}

#[test]
fn instructions_that_rise_with_only_some_seeds_do_not_pass() {
    let fixture = Fixture::new("seeds");
    let config =
        Fixture::config().replace(r#""{build}/work.sh", "{binary}""#, r#""{binary}", "{run}""#);
    fixture.write("perf.toml", &config);
    fixture.commit("echo 100");
    fixture.commit("echo $((100 + $1 % 2 * 80))");
    for (pairs, allowed, code) in [("2", "5", 3), ("3", "5", 3), ("2", "90", 0)] {
        let outcome = fixture.compare(
            "HEAD~1",
            "HEAD",
            &["--kind", "count", "--pairs", pairs, "--allow", allowed],
        );
        assert_eq!(outcome.code, Some(code), "{outcome:?}");
    }
}

#[test]
fn records_that_the_head_left_unread_count_even_in_a_discarded_run() {
    let unread = result(&[("/valid", json!(false)), ("/unread_records", json!(7))]);
    let outcome = erratic("discarded unread", &result(&[]), &[unread, result(&[])]);
    assert_eq!(
        outcome.summary(),
        (3, "Not measured: in produce, a run left records unread.")
    );
}

#[test]
fn one_collapsed_run_among_good_ones_does_not_pass() {
    for (figure, value, finding) in [
        (
            "/broker/cpu_s_per_gib",
            40,
            "CPU time per GiB was up to 10.0",
        ),
        ("/records_per_second", 100, "record rate was up to 5.0"),
    ] {
        let mut head = vec![result(&[]); 80];
        head[3] = result(&[(figure, json!(value))]);
        let outcome = erratic("collapse", &result(&[]), &head);
        let (code, sentence) = outcome.summary();
        let finding = format!("1 of the head's 10 runs collapsed: {finding}");
        assert!(code == 3 && sentence.contains(&finding), "{outcome:?}");
    }
}

#[test]
fn a_head_does_not_pass_by_having_its_bad_runs_discarded() {
    let late = result(&[("/valid", json!(false))]);
    let outcome = erratic("one-sided", &result(&[]), &[late, result(&[])]);
    let sentence =
        "Not measured: in produce, the head had discarded runs in 10 pairs, and the base in 0.";
    assert_eq!(outcome.summary(), (3, sentence));
}

#[test]
fn a_busy_machine_gets_progress_and_a_remedy() {
    let busy = result(&[("/machine", json!({"other_cpu_s": 1, "capacity_s": 2}))]);
    let outcome = Fixture::with_results("busy", &busy, &busy).gate(&[]);
    let progress = "  pair 1 of 10\n    discarded a run of the base: other programs were busy\n";
    assert!(outcome.stderr.contains(progress), "{outcome:?}");
    let last = outcome.stdout.lines().last().unwrap();
    assert!(
        last.contains("--kind count") && last.contains("limits.other"),
        "{outcome:?}"
    );
}

#[test]
fn a_high_percentile_that_varies_in_both_directions_passes() {
    let with = |it| {
        result(&[
            ("/latency_since", json!("due")),
            ("/latency/p99_us", json!(it)),
        ])
    };
    let outcome = erratic("noisy tail", &with(100), &[40, 300, 130].map(with));
    assert!(
        outcome.code == Some(0) && outcome.stdout.contains("10 pairs"),
        "{outcome:?}"
    );
}

#[test]
fn a_head_that_stops_syncing_is_not_better() {
    let with = |it: &str| result(&[("/topic", json!({"durability": it}))]);
    let fixture = Fixture::with_results("durability", &with("synced"), &with("unsynced"));
    let sentence =
        "Not measured: in produce, the base has durability synced, and the head unsynced.";
    assert_eq!(fixture.gate(&[]).summary(), (3, sentence));
}

#[test]
fn a_head_with_fewer_checked_records_does_not_pass_and_exports_no_figure() {
    let mut partial = result(&[]);
    partial["verification"]["removed"] = json!(99);
    let fixture = Fixture::with_results("partly checked", &result(&[]), &partial);
    let file = fixture.dir.join("history.jsonl");
    let file = file.to_str().unwrap();
    let outcome = fixture.gate(&["--format", "bencher", "--append", file]);
    assert!(
        outcome.code == Some(3) && !outcome.stdout.contains("cpu"),
        "{outcome:?}"
    );
    assert!(!fixture.run(&["history", file]).stdout.contains("produce"));
    fixture.commit(&partial.to_string());
    assert_eq!(fixture.gate(&[]).code, Some(0));
}

fn finding(effect: &str) -> Value {
    let finding = json!({"kind": "some_kind", "effect": effect, "text": "it happened"});
    result(&[("/findings", json!([finding]))])
}

#[test]
fn a_finding_in_one_run_of_the_head_passes_only_if_it_is_harmless() {
    for (effect, code) in [("note", 0), ("overloaded", 3), ("of a later release", 3)] {
        let mut head = vec![result(&[]); 80];
        head[3] = finding(effect);
        let outcome = erratic("one finding", &result(&[]), &head);
        assert_eq!(outcome.code, Some(code), "{outcome:?}");
        assert_eq!(outcome.summary().1.contains("it happened"), code == 3);
    }
}

#[test]
fn requests_that_only_the_head_fails_are_worse_whatever_is_allowed() {
    let fixture = Fixture::with_results("failed requests", &result(&[]), &finding("disturbed"));
    let sentence =
        "Failed: in produce, it happened (with the head in 10 pairs, with the base in 0).";
    let outcome = fixture.gate(&["--allow", "1000", "--allow-unmeasured"]);
    assert_eq!(outcome.summary(), (1, sentence));
    // Each of these heads is the next base, and their generator has no findings.
    for (resent, code) in [(2, 1), (3, 0), (30, 3)] {
        fixture.commit(&result(&[("/resent_batches", json!(resent))]).to_string());
        let outcome = fixture.gate(&[]);
        assert!(
            outcome.code == Some(code) && outcome.stdout.contains("resent"),
            "{outcome:?}"
        );
    }
}

#[test]
fn a_rare_fault_of_the_base_does_not_excuse_a_frequent_one() {
    let incidents = |count: u32| {
        [
            json!({"errors": [{"count": 1}, {"count": count}]}),
            json!({"closed_connections": count}),
            json!({"throttled_responses": count}),
        ]
        .map(|it| {
            let mut run = finding("disturbed");
            run["incidents"] = it;
            run
        })
    };
    for (base, head) in incidents(1).iter().zip(&incidents(500)) {
        let outcome = Fixture::with_results("frequent", base, head).gate(&[]);
        let (code, sentence) = outcome.summary();
        assert!(
            code == 3 && sentence.contains("the head had 50"),
            "{outcome:?}"
        );
    }
}

#[test]
fn a_head_with_weaker_configs_does_not_pass_although_its_durability_is_unknown() {
    for (name, base, head) in [
        ("durability", "group", "os"),
        ("min.insync.replicas", "2", "1"),
    ] {
        let with = |it: &str| {
            result(&[(
                "/topic",
                json!({"durability": "unknown", "configs": {name: it}}),
            )])
        };
        let fixture = Fixture::with_results("configs", &with(base), &with(head));
        let sentence =
            format!("Not measured: in produce, the base has {name} {base}, and the head {head}.");
        assert_eq!(fixture.gate(&[]).summary(), (3, sentence.as_str()));
    }
}

#[test]
fn a_fault_of_the_head_counts_in_the_preparation() {
    let clean = result(&[]);
    let fixture = Fixture::with_results("prepared", &clean, &finding("disturbed"));
    let prepared = "prepare = [[\"fill\"]]\nload = [";
    fixture.write(
        "perf.toml",
        &Fixture::config().replace("load = [", prepared),
    );
    let bin = fixture.dir.join("bin");
    std::fs::rename(bin.join("generator"), bin.join("fill")).unwrap();
    let script = format!("#!/bin/sh\n[ $1 = fill ] && exec fill \"$@\"\necho '{clean}'\n");
    fixture.program("generator", &script);
    let outcome = fixture.gate(&[]);
    let (code, sentence) = outcome.summary();
    assert!(
        code == 1 && sentence.contains("it happened during `prepare`"),
        "{outcome:?}"
    );
}
