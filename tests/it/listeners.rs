//! With several listeners, each client gets the advertised address of the listener that it used.

use wire::messages::metadata;

use crate::support::{Caller, Node, Port, Scratch};

fn advertised_brokers(address: std::net::SocketAddr) -> Vec<(String, i32)> {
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
