//! The checks of a node's files with secrets, certificates and users.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;

use crate::support::acls::AUTHORIZER;
use crate::support::logins::Secured;
use crate::support::{Node, riverrun};

#[test]
fn secret_files_that_other_users_can_read_stop_only_a_new_cluster() {
    let mut node = Secured::reserve("nodes-files", 1);
    node.encrypt();
    let secret = node.write("secret", &"a".repeat(64));
    node.set(&[&format!("cluster.secret.file={secret}")]);
    let files = node.files.path().to_owned();
    let path = |name| files.join(name);
    for (name, mode) in [("node.pem", 0o644), ("secret", 0o640), ("users", 0o604)] {
        set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
    }
    for name in ["node.pem", "users"] {
        node.spawn_with(1, &[]);
        let line = node.nodes.await_failure(1, "a new cluster does not start");
        assert!(line.ends_with(name), "{line}");
        set_permissions(path(name), Permissions::from_mode(0o600)).unwrap();
    }
    node.start_all();
    node.nodes.stop(1);
    for name in ["node.pem", "users"] {
        set_permissions(path(name), Permissions::from_mode(0o644)).unwrap();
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
fn doctor_and_serve_refuse_a_new_standalone_node_whose_secrets_other_users_can_read() {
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
    assert!(checks[0]["ok"] == false && checks[0].to_string().contains(&users));
    let file = node.write("node.toml", &toml);
    let output = riverrun("serve --config").arg(file).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && error.contains(&users),
        "{error}"
    );
}

#[test]
fn a_node_that_has_lost_a_protection_starts_only_if_a_setting_turns_it_off() {
    let mut files = Secured::reserve("nodes-lost", 1);
    files.encrypt();
    let path = |name| files.files.path().join(name).display().to_string();
    let keystore = format!("ssl.keystore.location={}", path("node.pem"));
    let truststore = format!("ssl.truststore.location={}", path("ca.pem"));
    let tls = ["listen=SSL://127.0.0.1:0", &keystore, &truststore];
    let data = format!("data.dir={}", files.data(1).display());
    let node = |settings: &[&str]| Node::serve().set(&data).set("cores=1").settings(settings);
    let runs = |settings: &[&str]| {
        let node = node(settings).spawn();
        node.await_log(" ready");
        assert!(node.terminate().0.success());
    };
    let refusal = |settings: &[&str]| {
        let mut command = vec!["config", "check", "--set", &data];
        command.extend(settings.iter().flat_map(|it| ["--set", it]));
        let warnings = report(&files, &command, "")["warnings"].to_string();
        assert!(warnings.contains("would not start here"), "{warnings}");
        let mut node = node(settings).spawn();
        let line = node.await_log("this node last ran with");
        assert!(!node.await_exit().success());
        line
    };
    let (required, no_acls) = ("ssl.client.auth=required", "authorizer.class.name=");
    runs(&[&tls[..], &[required, AUTHORIZER]].concat());
    assert!(refusal(&[&tls[..], &[required]].concat()).contains("an authorizer"));
    assert!(refusal(&[&tls[..], &[no_acls]].concat()).contains("client certificates"));
    assert!(refusal(&["listen=127.0.0.1:0", no_acls]).contains("TLS or SASL"));
    runs(&[&tls[..], &[no_acls, "ssl.client.auth=none"]].concat());
    runs(&["listen=PLAINTEXT://127.0.0.1:0"]);
    runs(&["listen=127.0.0.1:0"]);
}

#[test]
fn a_node_and_config_check_warn_about_files_that_may_admit_too_many() {
    let mut node = Secured::reserve("nodes-warnings", 1);
    node.encrypt();
    let read = |name| std::fs::read_to_string(node.files.path().join(name)).unwrap();
    let keys = node.write("chain.pem", &(read("node.pem") + &read("ca.pem")));
    let authority = node.write("trusted.pem", &read("ca.pem"));
    let secret = "a".repeat(64);
    let labelled = node.write(
        "labelled",
        &format!("the-secret-of-the-production-cluster\n{secret}"),
    );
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
