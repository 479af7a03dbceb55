//! The cluster secret, and nodes whose security settings differ.

use sasl::scram::Hash;
use types::ErrorCode;
use wire::cluster::{Challenge, Hello, VERSION_MIN, decode, encode};
use wire::messages as m;

use crate::support::acls::AUTHORIZER;
use crate::support::logins::{PASSWORD, Secured, is_served, log_in, plain, scram};
use crate::support::nodes::Nodes;
use crate::support::raw::Raw;
use crate::support::requests::{creation, metadata, msg};
use crate::support::{Caller, Port, wait_for};

fn let_bob_read() -> m::create_acls::Request {
    m::create_acls::Request {
        creations: vec![m::create_acls::Creation {
            resource_type: 2,
            resource_name: "a".to_owned(),
            principal: "User:bob".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
            ..Default::default()
        }],
    }
}

#[test]
fn a_broker_without_an_authorizer_cannot_vouch_for_its_clients() {
    let (mut cluster, port) = (Secured::reserve("nodes-lax", 2), Port::reserve());
    let voters = cluster.voters();
    let first = voters.split(',').next().unwrap();
    cluster.set(&[
        &format!("quorum.voters={first}"),
        "default.replication.factor=1",
    ]);
    // A new node would not join without the authorizer, so node 1 gets that afterwards.
    cluster.spawn_with(1, &[]);
    let listen = format!("cluster.listen={}", port.address());
    cluster.spawn_with(2, &["process.roles=broker", &listen]);
    cluster.await_log(2, " ready");
    // The first users exist once a login succeeds.
    log_in(
        &mut cluster.caller(),
        &scram(Hash::Sha256, "admin", "admin"),
    )
    .unwrap();
    cluster.nodes.stop(1);
    cluster.spawn_with(1, &[AUTHORIZER, "super.users=User:admin"]);
    cluster.await_log(1, " ready");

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
    let add = format!("acl add --principal bob --operation read --topic a {login}");
    let refused = String::from_utf8(cluster.run(&add, b"").stderr).unwrap();
    assert!(refused.contains("node 2 has no authorizer"), "{refused}");
    // Only a node that is fenced at that time can meet the first ACL while it runs.
    cluster.signal(2, "-STOP");
    let mut operator = cluster.caller();
    log_in(&mut operator, &scram(Hash::Sha256, "admin", "admin")).unwrap();
    wait_for("node 2 to be fenced", || {
        operator.call(&let_bob_read(), 1).results[0].error_code == 0
    });
    cluster.signal(2, "-CONT");
    cluster.await_log(2, "the cluster has ACLs, but this node has no authorizer");
    wait_for("the session to end", || !is_served(&mut bob));
    let header = sasl::oauth::basic_authorization("bob", &format!("{PASSWORD}bob"));
    for path in ["/metrics", "/api/records?topic=a"] {
        let (status, page) = cluster.get_from(2, "", path, Some(&header));
        assert!(status == 403 && page.contains("no authorizer"), "{page}");
    }
    cluster.nodes.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).unwrap();
    cluster.spawn_with(2, &["process.roles=broker", &listen]);
    cluster
        .nodes
        .await_failure(2, "set authorizer.class.name and super.users");
}

#[test]
fn a_short_secret_founds_no_cluster_but_keeps_an_existing_one_running() {
    let mut cluster = Secured::reserve("nodes-short", 1);
    let file = cluster.write("secret", "short");
    cluster.set(&[&format!("cluster.secret.file={file}")]);
    cluster.spawn_with(1, &[]);
    cluster
        .nodes
        .await_failure(1, "a new cluster does not start");
    cluster.write("secret", &"a".repeat(64));
    cluster.start_all();
    cluster.nodes.stop(1);
    cluster.write("secret", "short");
    cluster.spawn_with(1, &[]);
    cluster.await_log(1, "the cluster secret has fewer than 32 characters");
    cluster.await_log(1, " ready");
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
        nodes.await_log(1, "waiting for");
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
