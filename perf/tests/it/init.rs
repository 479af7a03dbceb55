//! The `init` subcommand.

use std::fs;

use crate::support::Fixture;

#[test]
fn init_writes_a_valid_file_and_never_replaces_one() {
    let fixture = Fixture::new("init");
    let file = fixture.repository().join("perf.toml");
    assert_eq!(fixture.run(&["init"]).code, Some(2));
    assert_eq!(fs::read_to_string(&file).unwrap(), Fixture::config());
    fs::remove_file(&file).unwrap();
    fixture.write("go.mod", "");
    assert_eq!(fixture.run(&["init"]).code, Some(0));
    // The stubs stand in for the commands that a user edits.
    fixture.program("go", "#!/bin/sh\ncp cost broker; chmod +x broker\n");
    // A load reads the broker as its cost, and a count runs it as a script.
    fixture.program("100", "#!/bin/sh\necho 100\n");
    let counted = fixture.compare("HEAD", ".", &["--kind", "count"]);
    assert!(counted.stdout.contains("\nwork  same"), "{counted:?}");
    let config = Fixture::config().replace("/kept", "/broker");
    let is_start = |line: &&str| line.starts_with("start") || line.starts_with("environment");
    let start: Vec<_> = config.lines().filter(is_start).collect();
    let text = fs::read_to_string(&file).unwrap();
    let example = text.lines().find(is_start).unwrap();
    fixture.write("perf.toml", &text.replace(example, &start.join("\n")));
    let outcome = fixture.compare("HEAD", ".", &[]);
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    for row in ["\nlatency     same", "\nthroughput  same"] {
        assert!(outcome.stdout.contains(row), "{outcome:?}");
    }
}
