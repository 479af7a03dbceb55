//! The cluster secret, and nodes whose security settings differ.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use sasl::scram::Hash;
use types::ErrorCode;
use wire::cluster::{Challenge, Hello, VERSION_MIN, decode, encode};
use wire::messages as m;

use super::fixture::{Secured, log_in, plain, scram};
use crate::authorization::AUTHORIZER;
use crate::authorization_rules::{creation, metadata, msg};
use crate::support::nodes::Nodes;
use crate::support::raw::Raw;
use crate::support::{Caller, Port};

#[test]
fn a_broker_without_an_authorizer_cannot_vouch_for_its_clients() {
    let (mut cluster, port) = (Secured::reserve("nodes-lax", 2), Port::reserve());
    let voters = cluster.voters();
    let first = voters.split(',').next().unwrap();
    cluster.set(&[
        &format!("quorum.voters={first}"),
        "default.replication.factor=1",
    ]);
    cluster.spawn_with(1, &[AUTHORIZER, "super.users=User:admin"]);
    let listen = format!("cluster.listen={}", port.address());
    cluster.spawn_with(2, &["process.roles=broker", &listen]);
    cluster.await_log(2, " ready");

    let [mut bob, mut admin] = [plain("bob"), scram(Hash::Sha256, "admin", "admin")].map(|login| {
        let mut caller = Caller::new(cluster.address(2), "client");
        log_in(&mut caller, &login).unwrap();
        caller
    });
    let deletion = msg!(alter_user_scram_credentials::Request {
        deletions: vec![m::alter_user_scram_credentials::Deletion {
            name: "admin".to_owned(),
            mechanism: Hash::Sha256.code()
        }]
    });
    let code = bob.call(&deletion, 0).results[0].error_code;
    assert_eq!(code, ErrorCode::ClusterAuthorizationFailed.code());
    cluster.await_log(1, "use the same authorizer.class.name");
    let forbidden = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!(bob.call(&creation("a"), 4).topics[0].error_code, forbidden);
    assert_eq!(
        bob.call(&metadata("a", true), 12).topics[0].error_code,
        forbidden
    );
    assert_eq!(admin.call(&creation("a"), 4).topics[0].error_code, 0);

    let login = cluster.login("admin", "SCRAM-SHA-256");
    cluster.run_ok(
        &format!("acl add --principal bob --operation read --topic a {login}"),
        b"",
    );
    cluster.await_log(2, "the cluster has ACLs, but this node has no authorizer");
}

#[test]
fn the_cluster_secret_is_replaced_by_rolling_restarts() {
    let mut cluster = Secured::reserve("nodes-rotation", 2);
    let [old, new] = ["a", "b"].map(|it| it.repeat(64));
    let file = cluster.write("secret", &old);
    cluster.set(&[&format!("cluster.secret.file={file}")]);
    cluster.start_all();
    // With two voters, a node becomes ready only if it can talk to the other one.
    for secrets in [format!("{old}\n{new}\n"), format!("{new}\n{old}\n"), new] {
        cluster.write("secret", &secrets);
        for id in 1..=2 {
            cluster.nodes.kill(id);
            cluster.spawn_with(id, &[]);
            cluster.await_log(id, " ready");
        }
    }
}

/// In version 0, the listener would send its proof before the peer has shown anything.
#[test]
fn a_node_that_waits_for_its_quorum_refuses_the_unencrypted_version() {
    let is_refused = |nodes: &Nodes| {
        let voters = nodes.voters();
        let address = voters.split([',', '@']).nth(1).unwrap().parse().unwrap();
        nodes.await_log(1, "the cluster secret has fewer than 32 characters");
        let hello = Hello {
            node_id: 9,
            ..Hello::default()
        };
        let mut raw = Raw::connect(address);
        raw.send_frame(&encode(&hello, VERSION_MIN).unwrap().into_bytes());
        let (challenge, _) =
            decode::<Challenge>(&raw.frame().unwrap().into(), VERSION_MIN).unwrap();
        challenge.refusal.is_some() && raw.frame().is_none()
    };
    let mut new = Nodes::reserve("nodes-new", 2);
    new.spawn(1, &[AUTHORIZER.to_owned()]);
    assert!(is_refused(&new));

    let mut restarted = Nodes::start("nodes-restarted", 2);
    restarted.kill(1);
    restarted.kill(2);
    restarted.spawn(1, &[]);
    assert!(is_refused(&restarted));
}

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
    let mut riverrun = Command::new(env!("CARGO_BIN_EXE_riverrun"));
    let output = riverrun.args(command).args([&file, "--output", "json"]);
    let output = output.output().unwrap();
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
