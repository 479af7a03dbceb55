//! Invalid usage, and names that would be dangerous in a shell.

use crate::support::Fixture;

#[test]
fn a_configuration_error_is_reported_with_its_line() {
    let fixture = Fixture::new("configuration");
    fixture.write(
        "perf.toml",
        "[build.all]\ncommand = [\"make\"]\nkept = []\n",
    );
    let outcome = fixture.compare("HEAD", "HEAD", &[]);
    assert_eq!(outcome.code, Some(2));
    let line = outcome.stderr.contains("line 3") && outcome.stderr.contains("`kept`");
    assert!(line, "{outcome:?}");
}

#[test]
fn an_unknown_scenario_or_revision_is_refused() {
    let fixture = Fixture::new("unknown");
    let outcome = fixture.compare("HEAD", "HEAD", &["--scenarios", "sleep"]);
    assert!(
        outcome.code == Some(2) && outcome.stderr.contains("no scenario \"sleep\""),
        "{outcome:?}"
    );
    for name in ["nowhere", "", "HEAD..HEAD", "HEAD:cost"] {
        let outcome = fixture.compare("HEAD", name, &[]);
        assert!(
            outcome.code == Some(2) && outcome.stderr.contains("not a revision"),
            "{outcome:?}"
        );
    }
    let mut command = fixture.command("compare");
    command.args(["--base=--output=pwned", "--head=HEAD"]);
    assert_eq!(command.output().unwrap().status.code(), Some(2));
    assert!(!fixture.repository().join("pwned").exists());
}

#[test]
fn branch_and_file_names_are_not_run_by_a_shell() {
    let fixture = Fixture::new("hostile $(touch pwned); `touch pwned`");
    let branch = "$(touch${IFS}pwned);touch${IFS}pwned";
    fixture.write("a file; touch pwned", "");
    fixture.write("$(touch pwned)", "");
    fixture.commit("100");
    fixture.git(["branch", branch]);
    let outcome = fixture.compare(branch, "HEAD", &[]);
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    let found = find(&fixture.dir, "pwned");
    assert_eq!(found, Vec::<std::path::PathBuf>::new());
}

/// Recursively finds the files with exactly this name.
fn find(dir: &std::path::Path, name: &str) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(find(&path, name));
        } else if path.file_name().is_some_and(|it| it == name) {
            found.push(path);
        }
    }
    found
}

#[test]
fn the_output_of_a_failed_program_is_quoted_without_secrets_and_escapes() {
    let fixture = Fixture::new("secret");
    let failing = r#"setup = [["sh", "-c", "printf 'no login with %s \\033[2J' $DB_PASSWORD; exit 1", "hunter3"]]
environment = { DB_PASSWORD = "hunter2","#;
    fixture.write(
        "perf.toml",
        &Fixture::config().replace("environment = {", failing),
    );
    fixture.commit("100");
    let outcome = fixture.gate(&[]);
    let text = format!("{}{}", outcome.stdout, outcome.stderr);
    assert!(text.contains("no login with [hidden] \\u001b[2J"), "{text}");
    assert!(
        !text.contains("hunter") && !text.contains('\u{1b}'),
        "{text}"
    );
}
