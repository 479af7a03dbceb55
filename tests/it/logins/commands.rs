//! The command line and the client library against a secured cluster.

use std::time::{Duration, Instant};

use client::blocking::{Cluster, ClusterOptions};
use client::properties::Properties;
use client::security::Security;
use sasl::scram::Hash;

use crate::support::logins::{PASSWORD, Secured, is_served, log_in, scram};
use crate::support::wait_for;

/// Also covers the class of CVE-2024-27309, in which removing one entry dropped others.
#[test]
fn users_are_added_and_removed_and_a_deleted_first_user_never_returns() {
    let mut node = Secured::start("login-users", &[]);
    let alice = node.login("alice", "PLAIN");
    let mut session = node.caller();
    assert!(log_in(&mut session, &scram(Hash::Sha512, "admin", "admin")).is_ok());
    for user in ["carol", "dave"] {
        let password = format!("{PASSWORD}{user}\r\n");
        node.run_ok(&format!("user add {user} {alice}"), password.as_bytes());
    }
    node.run_ok(&format!("user remove admin {alice}"), b"");
    node.run_ok(
        &format!("user remove dave --mechanism SCRAM-SHA-256 {alice}"),
        b"",
    );
    assert!(!is_served(&mut session));
    assert!(
        !node
            .run(&format!("user remove admin {alice}"), b"")
            .status
            .success()
    );

    node.nodes.kill(1);
    node.start_all();
    let listed = node.run_ok(
        &format!("user list {}", node.login("dave", "SCRAM-SHA-512")),
        b"",
    );
    let rows = listed.lines().skip(1);
    let rows: Vec<Vec<_>> = rows.map(|it| it.split_whitespace().collect()).collect();
    let want = [
        ["carol", "SCRAM-SHA-256", "4096"],
        ["carol", "SCRAM-SHA-512", "4096"],
        ["dave", "SCRAM-SHA-512", "4096"],
    ];
    assert_eq!(rows, want);
    for (login, want) in [
        (
            node.login("admin", "SCRAM-SHA-512"),
            "SASL_AUTHENTICATION_FAILED",
        ),
        (
            node.login("dave", "SCRAM-SHA-256"),
            "SASL_AUTHENTICATION_FAILED",
        ),
        (String::new(), "--command-config"),
    ] {
        let output = node.run(&format!("topic list {login}"), b"");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            stderr.contains(want) && !stderr.contains(PASSWORD),
            "{stderr}"
        );
    }
}

#[test]
fn the_client_authenticates_again_before_its_session_ends() {
    let node = Secured::start("login-client", &["connections.max.reauth.ms=1500"]);
    let properties = Properties::parse(&node.properties("admin", "SCRAM-SHA-256"));
    // A busy machine can delay a request beyond the end of its session, but not in every attempt.
    wait_for("a client to outlast two sessions", || {
        let options = ClusterOptions {
            security: Security::from_properties(&properties).unwrap(),
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::connect(&[&node.bootstrap()], options)?;
        let started = Instant::now();
        while started.elapsed() < Duration::from_millis(3_200) {
            // A request is never retried, so an expired session would fail it.
            cluster.refresh(None, false)?;
            cluster.pause();
        }
        Ok::<_, client::Error>(())
    });
}

#[test]
fn a_session_ends_with_its_password_but_the_change_gets_its_response() {
    let node = Secured::start("login-withdrawn", &[]);
    // The command changes the other mechanism first, although this one is first in its list.
    let admin = node.login("admin", "SCRAM-SHA-256");
    let session = |user| {
        let mut caller = node.caller();
        log_in(&mut caller, &scram(Hash::Sha512, user, user)).unwrap();
        caller
    };
    node.run_ok(
        &format!("user add dave {admin}"),
        format!("{PASSWORD}dave").as_bytes(),
    );
    let [mut own, mut dave] = ["admin", "dave"].map(session);
    node.run_ok(&format!("user remove dave {admin}"), b"");
    assert!(!is_served(&mut dave) && is_served(&mut own));
    node.await_log(1, "password has been changed or removed");
    node.run_ok(&format!("user add admin {admin}"), b"another password");
    assert!(!is_served(&mut own));
}
