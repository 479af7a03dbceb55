//! Listeners that require the PROXY protocol, and those that get a header unexpectedly.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use tls::{Authority, ClientTls, Settings};
use types::ErrorCode;
use wire::messages::{create_acls, describe_acls, metadata};

use crate::support::acls::{AUTHORIZER, CLUSTER, DESCRIBE};
use crate::support::admin::get;
use crate::support::raw::{Raw, api_versions};
use crate::support::{Caller, DEADLINE, Node, NodeBuilder, Port, Scratch, such_that, wait_for};

const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// Returns a header of version 1 for the client 192.0.2.`host`.
fn text(host: u8) -> Vec<u8> {
    format!("PROXY TCP4 192.0.2.{host} 198.51.100.1 50000 19092\r\n").into_bytes()
}

/// Returns the same header in version 2, with a TLV.
fn binary(host: u8) -> Vec<u8> {
    let addresses = [192, 0, 2, host, 198, 51, 100, 1, 0xc3, 0x50, 0x4a, 0x94];
    [
        V2_SIGNATURE,
        &[0x21, 0x11, 0, 17],
        &addresses,
        &[4, 0, 2, 0, 0],
    ]
    .concat()
}

fn local() -> Vec<u8> {
    [V2_SIGNATURE, &[0x20, 0, 0, 0]].concat()
}

fn proxied(scratch: &Scratch) -> NodeBuilder {
    Node::dev(scratch.path()).set("proxy.protocol.sources=127.0.0.0/8")
}

fn caller(address: SocketAddr, header: &[u8]) -> Caller {
    let mut caller = Caller::new(address, "client");
    caller.send_raw(header);
    caller
}

/// Returns the broker's address as a client gets it, or `None` if the connection is closed.
fn broker(caller: &mut Caller) -> Option<String> {
    let response = caller.try_call(&metadata::Request::default(), 9)?;
    Some(format!(
        "{}:{}",
        response.brokers[0].host, response.brokers[0].port
    ))
}

#[test]
fn the_addresses_of_the_header_replace_those_of_the_socket() {
    let scratch = Scratch::new("proxy-addresses");
    let node = proxied(&scratch).cores(2).admin().start();
    for header in [text(1), binary(1)] {
        let mut client = caller(node.address(), &header);
        assert_eq!(broker(&mut client).unwrap(), "198.51.100.1:19092");
        // A client cannot choose another address with a header of its own.
        client.send_raw(&text(2));
        let line = node.await_log("PROXY protocol header that this listener does not expect");
        assert!(line.contains("client=192.0.2.1:50000"), "{line}");
    }
    for header in [local(), b"PROXY UNKNOWN\r\n".to_vec()] {
        let mut check = caller(node.address(), &header);
        assert_eq!(broker(&mut check), Some(node.bootstrap()));
    }
    let (status, page) = get(node.admin(), "/api/topics");
    assert_eq!(status, 200, "the console needs no header: {page}");
}

#[test]
fn the_limit_per_address_counts_clients_and_not_their_proxy() {
    let scratch = Scratch::new("proxy-limit");
    let node = proxied(&scratch)
        .set("connections.per.address.max=1")
        .start();
    let mut clients = [text(1), binary(2)].map(|it| caller(node.address(), &it));
    assert!(clients.iter_mut().all(|it| broker(it).is_some()));
    assert_eq!(broker(&mut caller(node.address(), &binary(1))), None);
    let line = node.await_log("connections.per.address.max");
    assert!(line.contains("192.0.2.1:50000"), "{line}");
    drop(clients);
    wait_for("a free place", || {
        broker(&mut caller(node.address(), &text(1)))
    });
}

#[test]
fn acls_and_the_audit_log_use_the_address_of_the_client() {
    let scratch = Scratch::new("proxy-acls");
    let settings = [AUTHORIZER, "allow.everyone.if.no.acl.found=true"];
    let node = proxied(&scratch).settings(&settings).start();
    let creations = vec![create_acls::Creation {
        resource_type: CLUSTER.0,
        resource_name: CLUSTER.2.to_owned(),
        resource_pattern_type: 3,
        principal: "User:ANONYMOUS".to_owned(),
        host: "192.0.2.1".to_owned(),
        operation: DESCRIBE,
        permission_type: 3,
    }];
    let created = caller(node.address(), &text(9)).call(&create_acls::Request { creations }, 3);
    assert_eq!(created.results[0].error_code, 0);
    let any = describe_acls::Request {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let describe = |header: &[u8]| caller(node.address(), header).call(&any, 3).error_code;
    let denied = ErrorCode::ClusterAuthorizationFailed.code();
    wait_for("the ACL", || describe(&binary(2)) == denied);
    node.await_log("192.0.2.2");
    assert_eq!(describe(&local()), denied);
    assert_eq!(describe(&binary(1)), 0);
    assert_eq!(describe(b"PROXY TCP6 ::ffff:192.0.2.1 ::1 1 1\r\n"), 0);
}

#[test]
fn a_refusal_names_its_cause_and_a_health_check_is_not_logged() {
    let scratch = Scratch::new("proxy-refusals");
    let [trusting, other] = [(); 2].map(|()| Port::reserve());
    let (trusting, other) = (trusting.address(), other.address());
    let node = Node::dev(scratch.path())
        .set(&format!("listen=127.0.0.1:0,a://{trusting},b://{other}"))
        .set("proxy.protocol.sources=a://127.0.0.1,b://192.0.2.0/24")
        .admin()
        .start();
    for (address, check) in [(trusting, vec![]), (trusting, local()), (other, vec![])] {
        let mut client = Raw::connect(address);
        client.send(&check);
        client.finish();
        assert!(client.is_closed());
    }
    let request = [&10_i32.to_be_bytes()[..], &api_versions(1)].concat();
    let cases = [
        (node.address(), text(1), "does not expect"),
        (node.address(), binary(1), "does not expect"),
        (other, text(1), "header, but its address is not in"),
        (other, binary(1), "header, but its address is not in"),
        (other, vec![], "connect through the load balancer"),
        (trusting, vec![], "does not begin with a PROXY protocol"),
        (
            trusting,
            b"PROXY TCP4 a b 1 2\r\n".to_vec(),
            "invalid address",
        ),
        (
            trusting,
            [V2_SIGNATURE, &[0x21, 0x11, 255, 255]].concat(),
            "exceeds the limit of 4096",
        ),
        (
            trusting,
            [V2_SIGNATURE, &[0x21, 0x11, 1, 0]].concat(),
            "ended within",
        ),
    ];
    for (address, header, want) in &cases {
        let mut client = Raw::connect(*address);
        client.send(&[&header[..], &request].concat());
        client.finish();
        assert!(client.is_closed(), "{want}");
        let line = node.await_log("connection was closed");
        assert!(line.contains(want), "{want}: {line}");
        assert!(line.contains(&client.local_addr().to_string()), "{line}");
    }
    let counted = "riverrun_connections_broken_total{reason=\"proxy_source\"} 3";
    wait_for("the metric", || {
        such_that(get(node.admin(), "/metrics").1, |it| it.contains(counted))
    });
}

#[test]
fn the_header_precedes_tls() {
    let (scratch, plain) = (Scratch::new("proxy-tls"), Port::reserve());
    let authority = Authority::new("Test CA").unwrap();
    let own = authority.issue("CN=node", &["127.0.0.1"]).unwrap();
    let keystore = scratch.path().join("node.pem");
    crate::support::write_private(&keystore, own.keystore_pem().expose());
    let secured = Port::reserve();
    let node = Node::dev(&scratch.path().join("data"))
        .set(&format!(
            "listen=PLAINTEXT://127.0.0.1:0,out://{},SSL://{}",
            secured.address(),
            plain.address()
        ))
        .set("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUT:SSL,SSL:SSL")
        .set(&format!("ssl.keystore.location={}", keystore.display()))
        .set("proxy.protocol.sources=out://127.0.0.1")
        .start();
    let trusted = authority.certificate_pem();
    let lookup = |key: &str| (key == "ssl.truststore.certificates").then_some(&*trusted);
    let tls = ClientTls::new(&Settings::from_properties(lookup).unwrap()).unwrap();
    let mut socket = TcpStream::connect(secured.address()).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.write_all(&binary(1)).unwrap();
    let mut stream = tls.connect("127.0.0.1", socket).unwrap();
    stream
        .write_all(&[&10_i32.to_be_bytes()[..], &api_versions(7)].concat())
        .unwrap();
    let mut start = [0; 8];
    stream.read_exact(&mut start).unwrap();
    assert_eq!(start[4..], 7_i32.to_be_bytes());

    let mut unexpected = Raw::connect(plain.address());
    unexpected.send(&binary(1));
    unexpected.finish();
    node.await_log("PROXY protocol header that this listener does not expect");
}
