//! What a connection may do before, during and after authentication.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sasl::Credentials;
use sasl::scram::{Credential, Hash};
use wire::cluster::{Hello, Proof, VERSION_MAX, VERSION_MIN, encode};
use wire::messages::{api_versions, fetch, metadata, sasl_authenticate, sasl_handshake};

use crate::support::logins::{PASSWORD, Secured, handshake, is_served, log_in, plain, scram};
use crate::support::raw::Raw;
use crate::support::requests::{create_topic, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch, raw, wait_for};

#[test]
fn nothing_is_served_before_a_successful_login() {
    let node = Secured::start("login-order", &[]);
    let mut caller = node.caller();
    let versions = caller.call(&api_versions::Request::default(), 0);
    assert_eq!(versions.error_code, 0);
    assert!(!is_served(&mut caller));

    let mut caller = node.caller();
    assert_eq!(handshake(&mut caller, "PLAIN").error_code, 0);
    assert!(!is_served(&mut caller));

    let mut caller = node.caller();
    let refused = handshake(&mut caller, "GSSAPI");
    assert_eq!(refused.error_code, 33);
    assert_eq!(
        refused.mechanisms,
        ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
    );
    assert!(!is_served(&mut caller));

    for (password, code) in [("wrong", 58), ("alice", 0)] {
        // The request is already in the socket when the password is checked.
        let mut caller = node.caller();
        let mechanism = "PLAIN".to_owned();
        let auth_bytes = format!("\0alice\0{PASSWORD}{password}").into();
        caller.send(&sasl_handshake::Request { mechanism }, 1);
        caller.send(&sasl_authenticate::Request { auth_bytes }, 1);
        caller.send(&metadata::Request::default(), 9);
        caller.receive::<sasl_handshake::Request>(1);
        let verdict = caller.receive::<sasl_authenticate::Request>(1);
        assert_eq!(verdict.error_code, code);
        let served = caller.try_receive::<metadata::Request>(9);
        assert_eq!(served.is_some(), code == 0);
    }
    let line = node.await_log(1, "the password is wrong");
    assert!(
        line.contains("User:alice") && !line.contains(PASSWORD),
        "{line}"
    );

    // The class of CVE-2022-34917: the announced size alone closes the connection.
    let mut raw = Raw::connect(node.address(1));
    raw.send(&65_537_i32.to_be_bytes());
    assert!(raw.is_closed());
    node.await_log(1, "65537 bytes");

    // After version 0 of the handshake, tokens are bare frames.
    let mut raw = Raw::connect(node.address(1));
    raw.send_frame(&raw::request(17, 0, 1, b"\0\x05PLAIN"));
    assert_eq!(raw.frame().unwrap()[..6], [0, 0, 0, 1, 0, 0]);
    raw.send_frame(format!("\0bob\0{PASSWORD}bob").as_bytes());
    assert!(raw.frame().unwrap().is_empty());
    raw.send_frame(&raw::request(3, 0, 2, &[0; 4]));
    assert_eq!(raw.frame().unwrap()[..4], [0, 0, 0, 2]);
}

#[test]
fn a_listener_without_sasl_refuses_the_handshake_and_stays_open() {
    let scratch = Scratch::new("login-none");
    let broker = Node::dev(scratch.path()).start();
    let mut caller = Caller::new(broker.address(), "logins");
    assert_eq!(handshake(&mut caller, "PLAIN").error_code, 34);
    assert!(is_served(&mut caller));
}

#[test]
fn failures_look_alike_and_are_slowed_down() {
    let node = Secured::start("login-failures", &[]);
    for hash in Hash::ALL {
        let attempt = |user, password| log_in(&mut node.caller(), &scram(hash, user, password));
        assert_eq!(attempt("admin", "admin"), Ok(0));
        let started = Instant::now();
        let wrong = attempt("admin", "wrong").unwrap_err();
        assert!(started.elapsed() >= Duration::from_millis(100));
        assert_eq!(wrong.0, 58);
        assert_eq!(attempt("nobody", "wrong"), Err(wrong));
    }
    let wrong = scram(Hash::Sha256, "admin", "wrong");
    assert_eq!(at_once(&node, 16, &wrong), 0);
    let started = Instant::now();
    assert_eq!(at_once(&node, 6, &wrong), 0);
    assert!(started.elapsed() >= Duration::from_millis(500));
}

/// Otherwise a guesser would not need to wait for the results of its wrong passwords.
#[test]
fn a_correct_login_waits_behind_the_failures_of_its_address() {
    let limit = "connection.failed.authentication.max.per.minute=1";
    let node = Secured::start("login-waiting", &[limit]);
    let mut callers: Vec<_> = (0..8).map(|_| node.caller()).collect();
    for caller in &mut callers {
        assert_eq!(handshake(caller, "PLAIN").error_code, 0);
    }
    let started = Instant::now();
    for caller in &mut callers {
        let auth_bytes = "\0alice\0wrong".into();
        caller.send(&sasl_authenticate::Request { auth_bytes }, 2);
    }
    for _ in &callers {
        node.await_log(1, "authentication failed");
    }
    // The first failure starts the limit, and the last may not have been counted yet.
    assert!(log_in(&mut node.caller(), &plain("alice")).is_ok());
    assert!(started.elapsed() >= Duration::from_millis(500));
}

/// Returns how many of `count` simultaneous logins succeed. Each must get a verdict.
fn at_once(node: &Secured, count: usize, credentials: &Credentials) -> usize {
    let address = node.address(1);
    std::thread::scope(|scope| {
        let attempt = move || log_in(&mut Caller::new(address, "logins"), credentials);
        let attempts: Vec<_> = (0..count).map(|_| scope.spawn(attempt)).collect();
        let results = attempts.into_iter().map(|it| it.join().unwrap());
        results.flatten().count()
    })
}

#[test]
fn failures_from_a_shared_address_do_not_lock_out_correct_logins() {
    let wrong = Credentials::Plain {
        user: "alice".to_owned(),
        password: types::Secret::new("wrong"),
    };
    // Without a limit, even more failures than could wait at once all get their verdict.
    for (limit, failures) in [(1, 3), (0, 100)] {
        let setting = format!("connection.failed.authentication.max.per.minute={limit}");
        let node = Secured::start("login-shared", &[&setting]);
        assert_eq!(at_once(&node, failures, &wrong), 0);
        assert_eq!(at_once(&node, 150, &plain("alice")), 150);
    }
}

#[test]
fn queued_and_waiting_fetches_get_no_records_after_the_session_has_ended() {
    let node = Secured::start("login-fetches", &["connections.max.reauth.ms=2000"]);
    let session = || {
        let mut caller = node.caller();
        assert!(log_in(&mut caller, &plain("alice")).is_ok());
        caller
    };
    create_topic(&mut session(), "t", 1);
    let waiting = fetch::Request {
        max_wait_ms: 600_000,
        min_bytes: 1 << 19,
        ..fetch_request("t", 1 << 20)
    };
    let mut reader = session();
    for _ in 0..3 {
        reader.send(&waiting, 12);
    }
    // The last read finds this record, and cannot tell when it was written.
    session().call(&produce_request("t", b"record"), 9);
    let last = reader.receive::<fetch::Request>(12);
    let partition = &last.responses[0].partitions[0];
    assert_eq!((partition.error_code, partition.high_watermark), (0, 1));
    assert_eq!(partition.records.as_ref().map_or(0, bytes::Bytes::len), 0);
    assert_eq!(reader.try_receive::<fetch::Request>(12), None);
    node.await_log(1, "session expired while the request was queued");
}

#[test]
fn the_salt_of_an_unknown_user_is_stable_and_cannot_be_computed_by_clients() {
    let challenge = |node: &Secured| {
        let mut caller = node.caller();
        assert_eq!(handshake(&mut caller, "SCRAM-SHA-256").error_code, 0);
        let auth_bytes = "n,,n=nobody,r=nonce".into();
        let response = caller.call(&sasl_authenticate::Request { auth_bytes }, 2);
        let text = String::from_utf8(response.auth_bytes.to_vec()).unwrap();
        let salt = text.split(',').find_map(|it| it.strip_prefix("s="));
        BASE64_STANDARD.decode(salt.unwrap()).unwrap()
    };
    let mut node = Secured::reserve("login-salts", 1);
    let secret = node.write("secret", &"0123456789abcdef".repeat(2));
    node.set(&[&format!("cluster.secret.file={secret}")]);
    node.start_all();
    let salt = challenge(&node);
    assert_eq!(challenge(&node), salt);
    let mut caller = node.caller();
    assert_eq!(log_in(&mut caller, &plain("alice")), Ok(0));
    let cluster = caller.call(&metadata::Request::default(), 9).cluster_id;
    let guessed = Credential::invented(Hash::Sha256, cluster.unwrap().as_bytes(), "nobody");
    assert_ne!(guessed.salt, salt);
}

#[test]
fn a_stranger_on_the_port_for_nodes_cannot_fill_the_log() {
    let node = Secured::start("login-nodes-log", &[]);
    let address = node.voters().split_once('@').unwrap().1.parse().unwrap();
    for node_id in 100..200 {
        let hello = Hello {
            version_min: i16::MAX,
            version_max: i16::MAX,
            node_id,
            ..Default::default()
        };
        let mut raw = Raw::connect(address);
        raw.send_frame(&encode(&hello, VERSION_MIN).unwrap().into_bytes());
        while raw.frame().is_some() {}
    }
    log_in(&mut node.caller(), &plain("bob")).unwrap();
    let log = std::iter::repeat_with(|| node.await_log(1, ""));
    let before_login = log.take_while(|it| !it.contains("User:bob"));
    let refusals = before_login.filter(|it| it.contains("refused another node"));
    // A slow run may span two minutes.
    assert!((1..=20).contains(&refusals.count()));
}

#[test]
fn guesses_of_the_cluster_secret_are_slowed_down() {
    let node = Secured::start("login-nodes", &[]);
    let address = node.voters().split_once('@').unwrap().1.parse().unwrap();
    // A replication connection does not need TLS.
    let hello = Hello {
        version_min: VERSION_MAX,
        version_max: VERSION_MAX,
        node_id: 9,
        purpose: 2,
        ..Default::default()
    };
    let guess = || {
        let mut raw = Raw::connect(address);
        raw.send_frame(&encode(&hello, VERSION_MIN).unwrap().into_bytes());
        raw.send_frame(&encode(&Proof::default(), VERSION_MIN).unwrap().into_bytes());
        let verdict = std::iter::from_fn(|| raw.frame()).last().unwrap();
        assert!(String::from_utf8_lossy(&verdict).contains("the shared secrets differ"));
    };
    let started = Instant::now();
    for _ in 0..30 {
        guess();
    }
    assert!(started.elapsed() >= Duration::from_millis(700));
}

#[test]
fn a_quota_for_a_user_applies_only_to_that_principal() {
    let node = Secured::start("login-quotas", &[]);
    let [mut alice, mut bob] = ["alice", "bob"].map(|user| {
        let mut caller = node.caller();
        assert_eq!(log_in(&mut caller, &plain(user)), Ok(0));
        caller
    });
    create_topic(&mut bob, "t", 1);
    let login = node.login("bob", "PLAIN");
    node.run_ok(
        &format!("quota set --user alice producer_byte_rate=10000 {login}"),
        b"",
    );
    let request = produce_request("t", &vec![7; 200_000]);
    assert_eq!(bob.call(&request, 9).throttle_time_ms, 0);
    assert!(alice.call(&request, 9).throttle_time_ms > 0);
}

/// The class of Pulsar's CVE-2023-31007, in which a session outlived its credential.
#[test]
fn a_session_ends_unless_the_same_user_authenticates_again() {
    let node = Secured::start("login-renewal", &["connections.max.reauth.ms=1500"]);
    let session = || {
        let mut caller = node.caller();
        assert_eq!(log_in(&mut caller, &plain("alice")), Ok(1_500));
        caller
    };
    let (mut idle, started, mut busy) = (session(), Instant::now(), session());

    let changed = log_in(&mut session(), &plain("bob")).unwrap_err();
    assert!(
        changed.0 == 58 && changed.1.contains("principals"),
        "{changed:?}"
    );
    let changed = log_in(&mut session(), &scram(Hash::Sha256, "admin", "admin")).unwrap_err();
    assert!(
        changed.0 == 58 && changed.1.contains("mechanism"),
        "{changed:?}"
    );

    wait_for("the session to end", || !is_served(&mut busy));
    assert!(started.elapsed() >= Duration::from_millis(1_500));
    let renewed = Instant::now();
    assert_eq!(log_in(&mut idle, &plain("alice")), Ok(1_500));
    // A connection may authenticate once a second, which a busy machine can take for these steps.
    let outcome = (
        handshake(&mut idle, "PLAIN").error_code,
        is_served(&mut idle),
    );
    assert!(
        outcome == (34, true) || renewed.elapsed() >= Duration::from_secs(1),
        "{outcome:?}"
    );
}
