//! The checks of a node's files with secrets, certificates and users.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;

use crate::support::logins::Secured;
use crate::support::riverrun;

#[test]
fn a_node_warns_about_secret_files_that_other_users_can_read() {
    let mut node = Secured::reserve("nodes-files", 1);
    node.encrypt();
    let secret = node.write("secret", &"a".repeat(64));
    node.set(&[&format!("cluster.secret.file={secret}")]);
    let path = |name| node.files.path().join(name);
    for (name, mode) in [("node.pem", 0o644), ("secret", 0o640), ("users", 0o604)] {
        set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
    }
    node.spawn_with(1, &[]);
    for name in ["node.pem", "users"] {
        let line = node.await_log(1, "other users can read");
        assert!(line.ends_with(name), "{line}");
    }
}

/// Runs a command on a configuration file, and returns its output in JSON.
fn report(node: &Secured, command: &[&str], toml: &str) -> serde_json::Value {
    let file = node.write("checked.toml", toml);
    let output = riverrun("")
        .args(command)
        .args([&file, "--output", "json"])
        .output()
        .unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

#[test]
fn doctor_warns_about_secret_files_that_other_users_can_read() {
    let node = Secured::reserve("nodes-doctor", 1);
    let (secret, users) = (node.write("secret", "a"), node.write("users", "a:b"));
    set_permissions(&secret, Permissions::from_mode(0o640)).unwrap();
    set_permissions(&users, Permissions::from_mode(0o604)).unwrap();
    let toml = format!(
        "data.dir='{}'\ncluster.secret.file='{secret}'\nsasl.scram.bootstrap.file='{users}'",
        node.data(1).display()
    );
    let report = report(&node, &["doctor", "--config"], &toml);
    let checks = report["checks"].as_array().unwrap().iter();
    let checks: Vec<_> = checks
        .filter(|it| it["name"] == "file permissions")
        .collect();
    assert_eq!(checks.len(), 1, "{report}");
    assert!(checks[0]["ok"] == true && checks[0]["warning"] == true);
    assert!(checks[0]["detail"].as_str().unwrap().ends_with(&users));
}

#[test]
fn a_node_and_config_check_warn_about_files_that_may_admit_too_many() {
    let mut node = Secured::reserve("nodes-warnings", 1);
    node.encrypt();
    let read = |name| std::fs::read_to_string(node.files.path().join(name)).unwrap();
    let keys = node.write("chain.pem", &(read("node.pem") + &read("ca.pem")));
    let authority = node.write("trusted.pem", &read("ca.pem"));
    let secret = "a".repeat(64);
    let labelled = node.write("labelled", &format!("the-secret-of-production\n{secret}"));
    let secret = node.write("secret", &secret);
    let users = node.write("first", "admin:b");
    let settings = |trusted: &str, secret: &str, users: &str| {
        [
            format!("ssl.truststore.location={trusted}"),
            "listener.name.sasl_ssl.ssl.client.auth=required".to_owned(),
            format!("cluster.secret.file={secret}"),
            format!("sasl.scram.bootstrap.file={users}"),
        ]
    };
    let warnings = |own: [String; 4]| {
        let all = [&node.settings_of(1)[..], &own].concat();
        let mut command = vec!["config", "check"];
        command.extend(all.iter().flat_map(|it| ["--set", it]));
        report(&node, &command, "node.id=1\nquorum.voters='1@127.0.0.1:1'")["warnings"].to_string()
    };
    assert_eq!(warnings(settings(&authority, &secret, &users)), "[]");
    let unreplaced = node.write("unreplaced", "admin:${PASSWORD}");
    let found = warnings(settings(&keys, &labelled, &unreplaced));
    let wanted = ["has two lines", "the trust store has a private key"];
    for want in wanted.into_iter().chain(["line 1 has a placeholder"]) {
        assert!(found.contains(want), "{found}");
    }
    let own = settings(&keys, &labelled, &users);
    node.spawn_with(1, &own.each_ref().map(String::as_str));
    for want in wanted {
        node.await_log(1, want);
    }
}

#[test]
fn a_placeholder_among_the_first_users_stops_the_start() {
    let mut node = Secured::reserve("nodes-placeholder", 1);
    node.write("users", "admin:${env:ADMIN_PASSWORD}\n");
    node.spawn_with(1, &[]);
    node.nodes.await_failure(1, "line 1 has a placeholder");
}
