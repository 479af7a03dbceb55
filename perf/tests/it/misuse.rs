//! Invalid usage, and names that would be dangerous in a shell.

use crate::support::Lab;

#[test]
fn a_mistake_in_the_configuration_is_told_with_its_line() {
    let lab = Lab::new("configuration");
    lab.write(
        "perf.toml",
        "[build.all]\ncommand = [\"make\"]\nkept = []\n",
    );
    let told = lab.compare("HEAD", "HEAD", &[]);
    assert_eq!(told.code, Some(2));
    let line = told.stderr.contains("line 3") && told.stderr.contains("`kept`");
    assert!(line, "{told:?}");
}

#[test]
fn an_unknown_scenario_or_revision_is_refused() {
    let lab = Lab::new("unknown");
    let told = lab.compare("HEAD", "HEAD", &["--scenarios", "sleep"]);
    assert!(
        told.code == Some(2) && told.stderr.contains("no scenario \"sleep\""),
        "{told:?}"
    );
    for name in ["nowhere", "", "HEAD..HEAD", "HEAD:cost"] {
        let told = lab.compare("HEAD", name, &[]);
        assert!(
            told.code == Some(2) && told.stderr.contains("not a revision"),
            "{told:?}"
        );
    }
    let mut command = lab.command("compare");
    command.args(["--base=--output=pwned", "--head=HEAD"]);
    assert_eq!(command.output().unwrap().status.code(), Some(2));
    assert!(!lab.repository().join("pwned").exists());
}

#[test]
fn names_of_branches_and_files_are_no_commands() {
    let lab = Lab::new("hostile $(touch pwned); `touch pwned`");
    let branch = "$(touch${IFS}pwned);touch${IFS}pwned";
    lab.write("a file; touch pwned", "");
    lab.write("$(touch pwned)", "");
    lab.commit("100");
    lab.git(["branch", branch]);
    let told = lab.compare(branch, "HEAD", &[]);
    assert_eq!(told.code, Some(0), "{told:?}");
    let found = find(&lab.folder, "pwned");
    assert_eq!(found, Vec::<std::path::PathBuf>::new());
}

/// Recursively finds the files with exactly this name.
fn find(folder: &std::path::Path, name: &str) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(find(&path, name));
        } else if path.file_name().is_some_and(|it| it == name) {
            found.push(path);
        }
    }
    found
}
