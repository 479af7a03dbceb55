//! `riverrun apply` and `riverrun export`.

use std::fs;

use serde_json::Value;

use crate::support::acls::{AUTHORIZER, SUPER_USER};
use crate::support::cli::{Fixture, error_line, stderr};
use crate::support::nodes::Nodes;
use crate::support::{Node, Scratch};

const EXAMPLE: &str = include_str!("../../fixtures/kafka.toml");

fn secured(name: &str) -> Fixture {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path())
        .set(AUTHORIZER)
        .set(SUPER_USER)
        .start();
    Fixture { scratch, broker }
}

fn apply(fixture: &Fixture, options: &str, file: &str) -> String {
    let output = fixture.run_with_input(&format!("apply - {options}"), file.as_bytes());
    assert!(output.status.success(), "{}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that the command fails with this reason and changes nothing.
fn assert_refused(fixture: &Fixture, options: &str, file: &str, want: &str) {
    let before = fixture.run_ok("export");
    let output = fixture.run_with_input(&format!("apply - {options}"), file.as_bytes());
    assert!(error_line(&output).contains(want), "{}", stderr(&output));
    assert_eq!(fixture.run_ok("export"), before);
}

#[test]
fn a_file_is_applied_once_and_only_flags_remove_what_it_does_not_list() {
    let fixture = secured("apply-once");
    let empty = fixture.run_ok("export");
    assert!(apply(&fixture, "--dry-run", EXAMPLE).ends_with("would make 6 changes\n"));
    assert_refused(&fixture, "--check", EXAMPLE, "the cluster differs");
    assert!(apply(&fixture, "", EXAMPLE).ends_with("made 6 changes\n"));
    assert_eq!(apply(&fixture, "", EXAMPLE), "nothing to change\n");
    let full = fixture.run_ok("export");
    assert!(full.contains("\"retention.ms\" = \"30d\""), "{full}");

    assert!(apply(&fixture, "", &empty).contains("not in the file: topic orders\n"));
    assert_refused(&fixture, "--check --prune", &empty, "the cluster differs");
    assert!(apply(&fixture, "--prune --delete-topics", "quotas = []").ends_with("made 1 change\n"));
    assert!(apply(&fixture, "--prune", &empty).contains("made 3 changes;"));
    apply(&fixture, "--delete-topics", &empty);
    assert_eq!(fixture.run_ok("export"), empty);
    apply(&fixture, "", &full);
    assert_eq!(apply(&fixture, "--check", EXAMPLE), "nothing to change\n");
}

#[test]
fn a_refused_line_stops_every_change() {
    let fixture = Fixture::new("apply-refused");
    let file = |name: &str, rest: &str| {
        format!("[[topics]]\nname = 'a'\n[[topics]]\nname = '{name}'\n{rest}")
    };
    fixture.run_ok("topic create old -p 2");
    for (name, rest, want) in [
        ("new", "configs.retension.ms = 1", "line 5: INVALID_CONFIG"),
        ("new", "replicas = 2", "line 5: INVALID_REPLICATION_FACTOR"),
        (
            "new",
            "[[quotas]]\nip = '::1'\nproducer_byte_rate = 1",
            "line 5: ",
        ),
        (
            "old",
            "configs.retention.ms = 'x'",
            "line 5: INVALID_CONFIG",
        ),
        ("old", "configs.retention.ms = '1d'", "--reduce-retention"),
        ("old", "partitions = 1", "line 5: old has 2 partitions"),
        ("old", "replicas = 2", "line 5: the replication factor"),
    ] {
        assert_refused(&fixture, "", &file(name, rest), want);
    }
    assert_refused(&fixture, "", EXAMPLE, "ACLs are off");

    // Removing a line restores the default of 7 days, which may be less or more.
    apply(&fixture, "", &file("old", "configs.retention.ms = '8d'"));
    assert_refused(&fixture, "", &file("old", ""), "--reduce-retention");
    apply(
        &fixture,
        "--reduce-retention",
        &file("old", "configs.retention.ms = '1d'"),
    );
    assert!(apply(&fixture, "", &file("old", "partitions = 3")).ends_with("made 2 changes\n"));
}

#[test]
fn a_topic_is_deleted_under_its_acls_and_only_if_they_can_be_pruned() {
    let scratch = Scratch::new("apply-restricted");
    let open = "allow.everyone.if.no.acl.found=true";
    let broker = Node::dev(scratch.path()).set(AUTHORIZER).set(open).start();
    let fixture = Fixture { scratch, broker };
    let flags = "--prune --delete-topics";
    let others = "[[acls]]\nprincipal = 'b'\ntopic = '*'\noperations = 'read'\n";
    let own = "[[acls]]\nprincipal = 'ANONYMOUS'\n";
    let with = format!("[[topics]]\nname = 't'\n{others}{own}topic = 't'\noperations = 'all'\n");
    let without = format!("topics = []\n{others}");
    // Without an ACL, the cluster would allow deleting every topic.
    let admin = format!("{own}cluster = true\noperations = 'alter'");
    apply(&fixture, "", &format!("{with}{admin}"));
    let output = apply(&fixture, flags, &format!("{without}{admin}"));
    assert!(output.ends_with("made 2 changes\n"));
    assert!(apply(&fixture, "--prune", "acls = []").contains("loses its last ACL"));

    let reader = format!("{with}{own}cluster = true\noperations = ['Describe', 'DescribeConfigs']");
    apply(&fixture, "", &reader);
    assert_refused(&fixture, flags, &without, "CLUSTER_AUTHORIZATION_FAILED");
}

#[test]
fn json_has_every_refusal_and_warning() {
    let fixture = Fixture::new("apply-json");
    fixture.run_ok("topic create old -c min.insync.replicas=2 -c cleanup.policy=compact");
    let assert_lists = |file: &str, field: &str, wanted: &[&str]| {
        let output = fixture.run_with_input("apply - -o json", file.as_bytes());
        assert_eq!(output.status.success(), field == "warnings");
        let document: Value = serde_json::from_slice(&output.stdout).unwrap();
        let list = document[field].as_array().unwrap();
        assert_eq!(list.len(), wanted.len(), "{document}");
        for want in wanted {
            let is_listed = list.iter().any(|it| it.as_str().unwrap().contains(want));
            assert!(is_listed, "{want}: {document}");
        }
    };
    let old = "[[topics]]\nname = 'old'\nconfigs.cleanup.policy = 'compact'\n";
    let wrong = "configs = { retension.ms = 1, retention.bytes = '10Gi' }\n\
        name = 'new'\nreplicas = 2\n";
    assert_lists(
        &format!("{old}configs.log.retention.hours = 48\n[[topics]]\n{wrong}"),
        "refused",
        &[
            "write retention.ms = \"2d\"",
            "retension.ms",
            "as in 10GiB",
            "line 8: INVALID_REPL",
        ],
    );
    assert_lists(
        "[[topics]]\n[[acls]]",
        "refused",
        &["needs a name", "an ACL needs"],
    );
    assert_lists(
        &format!("{old}partitions = 2\nconfigs.durability = 'os'"),
        "warnings",
        &[
            "durability = os",
            "min.insync.replicas",
            "compaction keeps their old values",
        ],
    );
}

#[test]
fn a_folder_removes_only_what_is_within_its_prefixes() {
    let fixture = secured("apply-folder");
    let rights = |name: &str| {
        format!(
            "[[acls]]\nprincipal = 'p'\ntopic = '{name}'\noperations = 'read'\n\
             [[quotas]]\nuser = '{name}'\nproducer_byte_rate = '1MiB'\n"
        )
    };
    apply(&fixture, "", &["a.old", "b.old"].map(rights).concat());
    fixture.run_ok("topic create a.old a.tmp.1 a.1-changelog a.2-changelog b.old c.old");
    let folder = Scratch::new("apply-files");
    let write = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    write(
        "a.toml",
        "prefix = 'a.'\nexclude = 'a.tmp.'\ntopics = []\nacls = []\nquotas = []",
    );
    write("b/b.toml", "prefix = 'b.'\ntopics = [{ name = 'b.new' }]");
    write("shared.toml", "topics = [{ name = 'shared' }]");
    write("..data/shared.toml", "topics = [{ name = 'shared' }]");
    write("topics.md", "Our topics");
    let command = format!("apply {} --prune --delete-topics", folder.path().display());
    let result = fixture.json(&format!(
        "{command} --delete-internal a.1-changelog -o json"
    ));
    assert_eq!(result["unlisted"].to_string(), r#"["topic a.2-changelog"]"#);
    let left = fixture.run_ok("export");
    let names: Vec<_> = left
        .lines()
        .filter_map(|it| it.strip_prefix("name = "))
        .collect();
    assert_eq!(
        names.join(" "),
        r#""a.2-changelog" "a.tmp.1" "b.new" "c.old" "shared""#
    );
    assert_eq!(
        ["a.old", "b.old"].map(|it| left.matches(it).count()),
        [0, 2]
    );

    let part = fixture.run_ok("export --prefix b.");
    assert!(!part.contains("c.old"), "{part}");
    assert_eq!(
        apply(&fixture, "--prune --delete-topics", &part),
        "nothing to change\n"
    );
    assert_refused(&fixture, "--prefix a.", &part, "outside the prefix a.");
    write("twice.toml", "topics = [{ name = 'b.new' }]");
    let error = fixture.run_failing(&command);
    assert!(error.contains("twice.toml: line 1") && error.contains("b.toml: line 2"));
}

#[test]
fn an_exclusion_that_would_protect_nothing_is_refused_in_json_too() {
    let fixture = Fixture::new("apply-exclusion");
    for text in ["a.*", "a.,b.", "a. b.", "a.;b.", "$KEEP", "{{keep}}"] {
        let mut command = fixture.command("apply - -o json");
        let output = command.args(["--exclude", text]).output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        let document: Value = serde_json::from_slice(&output.stdout).unwrap();
        let reason = document["refused"][0].as_str().unwrap();
        assert!(reason.contains("is not a prefix"), "{text}: {reason}");
    }
}

#[test]
fn an_unreachable_cluster_is_not_a_difference() {
    let stopped = Nodes::reserve("apply-unreachable", 1);
    let output = stopped.run("apply - --check", b"topics = []");
    assert_eq!(output.status.code(), Some(3));
}

#[test]
fn a_closed_pipe_is_not_success() {
    let fixture = secured("apply-pipe");
    for options in ["", "--check", "--check -o json"] {
        let mut command = fixture.command(&format!("apply tests/fixtures/kafka.toml {options}"));
        // Unlike a closed pipe, this cannot be kept open by a child of another test.
        let (closed, _) = std::os::unix::net::UnixStream::pair().unwrap();
        closed.shutdown(std::net::Shutdown::Write).unwrap();
        let output = command.stdout(std::os::fd::OwnedFd::from(closed)).output();
        error_line(&output.unwrap());
    }
}

#[test]
fn the_manual_shows_the_files_that_are_tested() {
    let read = |path: &str| fs::read_to_string(path).unwrap();
    assert!(read("docs/apply.md").contains(EXAMPLE));
    for name in ["conftest.py", "test_failover.py", "Riverrun.java"] {
        let fixture = read(&format!("tests/fixtures/{name}"));
        assert!(
            read("docs/integration-tests.md").contains(&fixture),
            "{name}"
        );
    }
}
