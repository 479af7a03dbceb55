//! Malformed input does not crash the broker, exhaust its memory or starve other clients.

use crate::support::raw::{Raw, api_versions, assert_still_serves, request};
use crate::support::{Node, Scratch};

#[test]
fn a_truncated_frame_closes_only_its_connection() {
    let scratch = Scratch::new("cut");
    let mut broker = Node::dev(scratch.path()).start();
    let mut frame = Vec::new();
    let request = api_versions(3);
    frame.extend(u32::try_from(request.len()).unwrap().to_be_bytes());
    frame.extend(&request);
    for end in 0..frame.len() {
        let mut client = Raw::connect(broker.address());
        client.send(&frame[..end]);
        client.finish();
        assert!(client.is_closed(), "truncated after {end} bytes");
    }
    assert_still_serves(&mut broker);
}

#[test]
fn invalid_frame_lengths_are_rejected_before_allocation() {
    let scratch = Scratch::new("lengths");
    let mut broker = Node::dev(scratch.path()).start();
    let before = broker.memory_kib();
    let mut clients = Vec::new();
    for length in [-1, i32::MIN, i32::MAX, 101 * 1024 * 1024] {
        let mut client = Raw::connect(broker.address());
        client.send(&i32::to_be_bytes(length));
        assert!(client.is_closed(), "length {length}");
    }
    // The broker must not allocate the announced length before the bytes arrive.
    for _ in 0..200 {
        let mut client = Raw::connect(broker.address());
        client.send(&i32::to_be_bytes(100 * 1024 * 1024));
        client.send(&[0; 64]);
        clients.push(client);
    }
    assert_still_serves(&mut broker);
    let after = broker.memory_kib();
    assert!(
        after < before + 64 * 1024,
        "memory went from {before} KiB to {after} KiB"
    );
}

#[test]
fn unknown_keys_and_versions_end_the_connection() {
    let scratch = Scratch::new("unknown");
    let mut broker = Node::dev(scratch.path()).start();
    for (key, version) in [
        (-1, 0),
        (4, 0),
        (24, 4),
        (999, 0),
        (3, 99),
        (3, -1),
        (0, 14),
    ] {
        let mut client = Raw::connect(broker.address());
        client.send_frame(&request(key, version, 1, &[0; 16]));
        assert!(client.is_closed(), "key {key} version {version}");
    }
    // A future version of ApiVersions gets a version 0 response that lists the supported versions.
    let mut client = Raw::connect(broker.address());
    client.send_frame(&request(18, 99, 5, &[]));
    let response = client.frame().expect("a response");
    assert_eq!(response[4..6], 35_i16.to_be_bytes(), "UNSUPPORTED_VERSION");
    assert_still_serves(&mut broker);
}

/// Waits for a log line that contains all of `words`, and returns it.
fn logged(broker: &Node, words: &[&str]) -> String {
    let has_all = |line: &str| words.iter().all(|word| line.contains(word));
    broker.log().await_line(&format!("{words:?}"), has_all)
}

#[test]
fn a_warning_explains_why_a_connection_was_closed() {
    let scratch = Scratch::new("warnings");

    // Each shard has its own limit on warnings.
    let mut broker = Node::dev(scratch.path()).cores(2).start();
    let named = |key: i16, version: i16, body: &[u8]| {
        let mut bytes = request(key, version, 77, &[]);
        bytes.truncate(8);
        bytes.extend(b"\0\x06tester");
        bytes.extend(body);
        bytes
    };
    // The first frame has a 16-byte header, followed by an array length without any elements.
    for (frame, words) in [
        (
            named(3, 1, &[0x7f, 0xff, 0xff, 0xff]),
            &["Metadata version 1, correlation id 77", "at byte 20"][..],
        ),
        (named(999, 5, &[]), &["API 999 version 5", "not supported"]),
        (named(0, 99, &[]), &["Produce version 99", "not supported"]),
    ] {
        let mut client = Raw::connect(broker.address());
        let address = client.local_addr().to_string();
        client.send_frame(&frame);
        assert!(client.is_closed(), "{words:?}");
        let line = logged(&broker, &[words, &["WARN", &address]].concat());
        assert!(line.contains("tester"), "{line}");
    }
    let mut client = Raw::connect(broker.address());
    client.send(b"GET / HTTP/1.1\r\n\r\n");
    assert!(client.is_closed());
    logged(&broker, &["WARN", "limit of 100 MiB", "HTTP"]);
    // A port scanner must not flood the log.
    for _ in 0..500 {
        let mut client = Raw::connect(broker.address());
        client.send(&[0xff; 4]);
        assert!(client.is_closed());
    }
    assert_still_serves(&mut broker);
    let (_, text) = broker.terminate();
    assert!(text.lines().count() < 100, "{text}");
}

#[test]
fn the_broker_survives_a_connection_storm() {
    let scratch = Scratch::new("storm");
    let mut broker = Node::dev(scratch.path()).start();
    for _ in 0..20 {
        let clients: Vec<Raw> = (0..100).map(|_| Raw::connect(broker.address())).collect();
        drop(clients);
    }
    assert_still_serves(&mut broker);
}

#[test]
fn idle_connections_cost_little() {
    // This process holds the client sockets, and shares a limit of 1,024 descriptors with the other
    // tests.
    const CONNECTIONS: u64 = 500;
    // The first connections fill the broker's pools, so they are not measured.
    const WARM_UP: u64 = 50;
    let scratch = Scratch::new("idle");
    let mut broker = Node::dev(scratch.path()).start();
    assert_still_serves(&mut broker);
    let mut clients = Vec::new();
    let mut before = 0;
    for correlation in 0..CONNECTIONS + WARM_UP {
        if correlation == WARM_UP {
            before = broker.memory_kib();
        }
        let mut client = Raw::connect(broker.address());
        client.send_frame(&api_versions(i32::try_from(correlation).unwrap()));
        client.frame().expect("served once, then idle");
        clients.push(client);
    }
    let after = broker.memory_kib();
    let each = after.saturating_sub(before) * 1024 / CONNECTIONS;
    assert!(each <= 16 * 1024, "{each} bytes for an idle connection");
    assert_still_serves(&mut broker);
}

#[test]
fn decompression_bombs_are_refused() {
    let scratch = Scratch::new("bomb");
    let mut broker = Node::dev(scratch.path()).start();
    let before = broker.memory_kib();
    crate::support::bomb::send_each_codec(&broker.bootstrap());
    assert_still_serves(&mut broker);
    let after = broker.memory_kib();
    assert!(
        after < before + 96 * 1024,
        "memory went from {before} KiB to {after} KiB"
    );
}

#[test]
fn slow_senders_do_not_hold_up_others() {
    let scratch = Scratch::new("slow");
    let mut broker = Node::dev(scratch.path()).start();
    let mut slow: Vec<Raw> = (0..50).map(|_| Raw::connect(broker.address())).collect();
    let request = api_versions(9);
    let mut frame = u32::try_from(request.len()).unwrap().to_be_bytes().to_vec();
    frame.extend(&request);
    for byte in &frame {
        for client in &mut slow {
            client.send(std::slice::from_ref(byte));
        }
        assert_still_serves(&mut broker);
    }
    for mut client in slow {
        assert!(
            client.frame().is_some(),
            "a slow client is served in the end"
        );
    }
}
