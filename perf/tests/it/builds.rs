//! Each side is what a clean checkout builds with today's tools.

use std::fs;

use crate::support::{Fixture, Outcome};

/// Creates a repository that builds with a shell command, and has further keys in its recipe.
fn building(name: &str, script: &str, keys: &str) -> Fixture {
    let fixture = Fixture::new(name);
    let command = format!("[\"sh\", \"-c\", '{script}']\n{keys}");
    let config = Fixture::config().replace(r#"["cp", "cost", "kept"]"#, &command);
    fixture.write("perf.toml", &config);
    fixture
}

fn compare(fixture: &Fixture, flags: &str) -> Outcome {
    let mut command = fixture.command("compare");
    command.args(["--base=HEAD~1", "--head=HEAD", "--kind=count", "--pairs=1"]);
    Outcome::of(&command.env("FLAGS", flags).output().unwrap())
}

#[test]
fn the_head_does_not_inherit_the_objects_of_the_base() {
    let script = "test -e object || cp cost object; cp object kept";
    let fixture = building("objects", script, "");
    fixture.commit("300");
    let outcome = compare(&fixture, "");
    assert!(outcome.stdout.contains("(100 -> 300)"), "{outcome:?}");
}

#[test]
fn the_base_does_not_find_the_settings_of_the_head_in_a_parent_directory() {
    let script = "cp settings kept || cp ../../../settings kept || cp cost kept";
    let fixture = building("parents", script, "");
    fixture.write("settings", "300");
    fixture.commit("100");
    let outcome = compare(&fixture, "");
    assert!(outcome.stdout.contains("(100 -> 300)"), "{outcome:?}");
}

#[test]
fn a_program_cannot_use_files_that_were_not_kept() {
    let script = r#"touch kept; echo "cat \"$PWD/cost\"" > work.sh"#;
    let fixture = building("not kept", script, "");
    fixture.commit("300");
    let outcome = compare(&fixture, "");
    assert!(
        outcome.code == Some(2) && outcome.stderr.contains("/cost"),
        "{outcome:?}"
    );
}

#[test]
fn a_build_is_reused_only_with_the_same_inputs_and_environment() {
    for (keys, repeated) in [("", 2), (r#"inputs = [["compiler"]]"#, 0)] {
        let fixture = building("inputs", "cp cost kept", keys);
        fixture.commit("100");
        let builds = |version: u8, flags| {
            fixture.program("compiler", &format!("#!/bin/sh\necho {version}\n"));
            let outcome = compare(&fixture, flags);
            assert_eq!(outcome.code, Some(0), "{outcome:?}");
            outcome.stderr.matches("building").count()
        };
        assert_eq!(builds(1, "-O2"), 2);
        assert_eq!(builds(1, "-O2"), repeated);
        assert_eq!(builds(2, "-O2"), 2);
        assert_eq!(builds(2, "-O0"), 2);
    }
}

#[test]
fn inputs_that_cannot_be_described_fail_the_build() {
    let fixture = building("no inputs", "cp cost kept", r#"inputs = [["false"]]"#);
    fixture.commit("100");
    let outcome = compare(&fixture, "");
    assert!(
        outcome.code == Some(2) && outcome.stderr.contains("`inputs`"),
        "{outcome:?}"
    );
}

#[test]
fn a_full_cache_keeps_the_base() {
    let fixture = building("full cache", "cp cost kept", r#"inputs = [["uname"]]"#);
    fixture.commit("100");
    assert_eq!(compare(&fixture, "").code, Some(0));
    let builds = fixture.repository().join("target/perf/builds");
    for other in 0..11 {
        fs::create_dir(builds.join(other.to_string())).unwrap();
    }
    fixture.commit("200");
    assert_eq!(compare(&fixture, "").code, Some(1));
    assert_eq!(fs::read_dir(builds).unwrap().count(), 12);
}

#[test]
fn one_kept_file_never_replaces_another() {
    let fixture = Fixture::new("same names");
    fs::create_dir(fixture.repository().join("client")).unwrap();
    fixture.write("client/kept", "100");
    let config = Fixture::config().replace("\"work.sh\"]", "\"work.sh\", \"client/kept\"]");
    fixture.write("perf.toml", &config);
    fixture.commit("100");
    fixture.commit("300");
    let outcome = compare(&fixture, "");
    assert!(
        outcome.code == Some(2) && outcome.stderr.contains("another file with this name"),
        "{outcome:?}"
    );
}
