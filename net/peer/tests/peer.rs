//! Handshakes and RPCs between two nodes, on both runtime backends.

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use peer::{Admitted, Caller, Connected, Error, Identity, Purpose, Secret, Service, admit, dial};
use runtime::{Chunk, Listener, Queue};
use types::{NodeId, ShardId};

fn node(node: i32, cluster: u8) -> Identity {
    Identity {
        node: NodeId(node),
        cluster: (cluster > 0).then_some([cluster; 16]),
        shards: 2,
    }
}

/// Connects one node to another and returns the result on each side.
async fn handshake(
    (dialer, dialer_secret): (Identity, &str),
    (listening, secret): (Identity, &str),
) -> (Result<Connected, Error>, Result<Admitted, Error>) {
    let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0)));
    let listener = listener.expect("a port is free");
    let address = listener.local_addr();
    let secret = Secret::new(secret);
    let admitted = runtime::spawn(Queue::Latency, async move {
        let accepted = listener.accept().await.expect("the dialer connects");
        admit(accepted, &listening, &secret).await
    });
    let dialer_secret = Secret::new(dialer_secret);
    let connected = dial(address, &dialer, &dialer_secret, Purpose::Calls, ShardId(1)).await;
    (connected, admitted.await)
}

runtime::both_backends!(nodes_of_one_cluster_authenticate_each_other, |_| async {
    for (one, other) in [(7, 7), (0, 7), (7, 0), (0, 0)] {
        let (connected, admitted) =
            handshake((node(1, one), "secret"), (node(2, other), "secret")).await;
        let (connected, admitted) = (connected.unwrap(), admitted.unwrap());
        assert_eq!(connected.peer, node(2, other));
        assert_eq!(admitted.peer, node(1, one));
        assert_eq!(
            (admitted.purpose, admitted.shard),
            (Purpose::Calls, ShardId(1))
        );
    }
});

runtime::both_backends!(both_sides_report_why_the_handshake_failed, |_| async {
    let cases = [
        (
            node(1, 7),
            "secret",
            node(2, 7),
            "another",
            "the shared secrets differ (cluster.secret.file)",
        ),
        (
            node(1, 7),
            "secret",
            node(2, 8),
            "secret",
            "belongs to another cluster",
        ),
        (
            node(2, 7),
            "secret",
            node(2, 7),
            "secret",
            "both nodes have the same ID, 2 (node.id)",
        ),
    ];
    for (one, dialer_secret, other, secret, reason) in cases {
        let (connected, admitted) = handshake((one, dialer_secret), (other, secret)).await;
        let connected = connected.unwrap_err().to_string();
        assert!(connected.contains(reason), "{connected}");
        let admitted = admitted.unwrap_err().to_string();
        assert!(admitted.contains(reason), "{admitted}");
    }
});

runtime::both_backends!(other_protocols_are_rejected, |_| async {
    for sent in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0, 0, 0, 2, 9, 9],
        &[0xFF; 64],
    ] {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr();
        let stranger = runtime::spawn(Queue::Latency, async move {
            let connection = runtime::connect(address).await;
            let (reader, mut writer) = connection.unwrap().split();
            writer.queue(Chunk::Memory(Bytes::from_static(sent)));
            writer.flush().await.unwrap();
            reader
        });
        let accepted = listener.accept().await.unwrap();
        let admitted = admit(accepted, &node(1, 0), &Secret::new("secret")).await;
        assert!(matches!(admitted, Err(Error::NotAPeer)), "{admitted:?}");
        drop(stranger);
    }
});

/// An echo service that responds to shorter requests sooner.
struct Echo;

impl Service for Echo {
    async fn call(&self, from: &Identity, _: i16, request: Bytes) -> Vec<Chunk> {
        runtime::sleep(std::time::Duration::from_millis(request.len() as u64)).await;
        let caller_id = Bytes::copy_from_slice(&from.node.0.to_be_bytes());
        vec![Chunk::Memory(caller_id), Chunk::Memory(request)]
    }
}

runtime::both_backends!(
    responses_arrive_in_any_order_until_the_connection_closes,
    |_| async {
        let (connected, admitted) = handshake((node(1, 7), "s"), (node(2, 7), "s")).await;
        let caller = Caller::new(connected.unwrap());
        let serving = admitted.unwrap().into_connected().unwrap();
        let serving = runtime::spawn(Queue::Latency, peer::serve_calls(serving, Rc::new(Echo)));
        let (long, short) = (Bytes::from(vec![1; 30]), Bytes::from(vec![2; 3]));
        let long = async { (caller.call(long).await.unwrap().len(), runtime::now()) };
        let short = async { (caller.call(short).await.unwrap().len(), runtime::now()) };
        let mut responses = runtime::join_all::<std::pin::Pin<Box<dyn Future<Output = _>>>>(vec![
            Box::pin(long),
            Box::pin(short),
        ])
        .await;
        responses.sort_by_key(|&(_, at)| at);
        assert_eq!(
            responses.iter().map(|&(size, _)| size).collect::<Vec<_>>(),
            [7, 34]
        );
        drop(serving);
        assert_eq!(caller.call(Bytes::new()).await, Err(peer::Lost));
        assert!(caller.is_lost());
    }
);
