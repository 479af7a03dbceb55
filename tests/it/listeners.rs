//! Listeners: their advertised addresses, address families and health checks.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

use wire::messages::metadata;

use crate::support::admin::get;
use crate::support::raw::Raw;
use crate::support::{Caller, Node, Port, Scratch, riverrun, wait_for};

fn advertised_brokers(address: SocketAddr) -> Vec<(String, i32)> {
    let response = Caller::new(address, "client").call(&metadata::Request::default(), 9);
    let brokers = response.brokers.into_iter();
    brokers.map(|broker| (broker.host, broker.port)).collect()
}

#[test]
fn a_client_gets_the_advertised_address_of_its_listener() {
    let scratch = Scratch::new("listeners");
    let outside = Port::reserve();
    let listen = format!("listen=in://127.0.0.1:0,out://{}", outside.address());
    let set = [
        "--set",
        &listen,
        "--set",
        "advertised=out://broker.example:9999",
    ];
    let broker = Node::dev(scratch.path()).args(&set).start();
    let inside = broker.address();
    assert_eq!(
        advertised_brokers(inside),
        [(inside.ip().to_string(), inside.port().into())]
    );
    assert_eq!(
        advertised_brokers(outside.address()),
        [("broker.example".to_owned(), 9999)]
    );
}

fn has_ipv6() -> bool {
    let found = TcpListener::bind("[::1]:0").is_ok();
    if !found {
        eprintln!("skipped: the loopback interface has no IPv6 address");
    }
    found
}

fn at(host: &str, port: u16) -> SocketAddr {
    SocketAddr::new(host.parse().unwrap(), port)
}

#[test]
fn a_wildcard_accepts_both_families_and_shows_ipv4_as_ipv4() {
    for wildcard in ["0.0.0.0", "[::]"] {
        let scratch = Scratch::new("wildcard");
        let node = Node::dev(scratch.path()).set(&format!("listen={wildcard}:0"));
        let node = node.start();
        assert!(node.bootstrap().starts_with(wildcard));
        let port = node.address().port();
        for host in ["127.0.0.1"].into_iter().chain(has_ipv6().then_some("::1")) {
            let address = at(host, port);
            assert_eq!(
                advertised_brokers(address),
                [(host.to_owned(), port.into())]
            );
            let mut client = Raw::connect(address);
            client.send(b"GET ");
            node.await_log(&format!("client={}", client.local_addr()));
        }
    }
}

#[test]
fn two_families_share_a_port() {
    if !has_ipv6() {
        return;
    }
    for (four, six) in [("127.0.0.1", "::1"), ("0.0.0.0", "::"), ("127.0.0.1", "::")] {
        let (scratch, reserved) = (Scratch::new("families"), Port::reserve());
        let port = reserved.address().port();
        let _node = Node::dev(scratch.path())
            .set(&format!("listen=four://{four}:{port},six://[{six}]:{port}"))
            .set("advertised=four://four:4,six://six:6")
            .start();
        assert_eq!(
            advertised_brokers(at("127.0.0.1", port)),
            [("four".to_owned(), 4)]
        );
        assert_eq!(advertised_brokers(at("::1", port)), [("six".to_owned(), 6)]);
    }
}

#[test]
fn a_described_ipv6_address_has_brackets() {
    if !has_ipv6() {
        return;
    }
    let scratch = Scratch::new("brackets");
    let node = Node::dev(scratch.path()).settings(&["listen=[::1]:0", "admin.listen=[::1]:0"]);
    let node = node.start();
    let mut describe = riverrun("cluster");
    let output = describe
        .args(["describe", "-b", &node.bootstrap()])
        .output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    for address in [node.address(), node.admin()] {
        assert!(
            text.contains(&format!(" {address} ")),
            "{address} in {text}"
        );
    }
}

#[test]
fn the_default_health_checks_of_load_balancers_pass() {
    let scratch = Scratch::new("health-checks");
    let node = Node::dev(scratch.path()).admin().start();
    wait_for("readiness", || get(node.admin(), "/readyz").0 == 200);
    let respond = |request: &str| {
        let mut stream = TcpStream::connect(node.admin()).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    for check in [
        "OPTIONS /",
        "OPTIONS /readyz",
        "OPTIONS /livez",
        "HEAD /healthz",
    ] {
        let response = respond(&format!("{check} HTTP/1.0\r\n\r\n"));
        assert!(response.starts_with("HTTP/1.1 200 "), "{check}: {response}");
    }
    assert!(respond("PROXY UNKNOWN\r\n").contains("no PROXY protocol header"));
    node.await_log("no PROXY protocol header");
}
