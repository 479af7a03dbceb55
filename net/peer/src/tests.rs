//! Handshakes and RPCs between two nodes, on both runtime backends.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use runtime::{Accepted, Chunk, ChunkWriter, FrameReader, Listener, Pacer, Queue, Records};
use types::{ByteCount, NodeId, ShardId};
use wire::cluster::{Challenge, Hello, Proof, decode, encode};

use crate::{
    Admitted, Caller, Connected, Error, Identity, Lane, Policy, Purpose, Secret, Service, dial,
    queue_frame,
};

async fn admit(accepted: Accepted, own: &Identity, secret: &Secret) -> Result<Admitted, Error> {
    crate::admit(
        accepted,
        own,
        secret,
        Policy::default(),
        &Pacer::new(),
        |_| {},
    )
    .await
}

fn node(node: i32, cluster: u8) -> Identity {
    Identity {
        node: NodeId(node),
        cluster: (cluster > 0).then_some([cluster; 16]),
        shards: 2,
        known_peer: None,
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
    // A dialer with two lines tries each of them, and then the whole file.
    let attempts = if dialer_secret.lines().count() == 2 {
        3
    } else {
        1
    };
    let admitted = runtime::spawn(Queue::Latency, async move {
        let mut admitted = Err(Error::SecretMismatch);
        for _ in 0..attempts {
            if matches!(admitted, Err(Error::SecretMismatch)) {
                let accepted = listener.accept().await.expect("the dialer connects");
                admitted = admit(accepted, &listening, &secret).await;
            }
        }
        admitted
    });
    let (dialer_secret, policy) = (Secret::new(dialer_secret), Policy::default());
    let connected = dial(
        address,
        &dialer,
        &dialer_secret,
        policy,
        Purpose::Calls,
        ShardId(1),
    )
    .await;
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

runtime::both_backends!(nodes_connect_if_they_have_a_secret_in_common, |_| async {
    let [old, new, other] = ["a", "b", "c"].map(|it| it.repeat(32));
    let (before, after) = (format!("{old}\n{new}"), format!("{new}\r\n{old}"));
    for (one, another, want) in [
        (&old, &before, true),
        (&before, &after, true),
        (&after, &new, true),
        (&before, &new, true),
        (&old, &new, false),
        (&before, &other, false),
    ] {
        for (dialer, listener) in [(one, another), (another, one)] {
            let ends = handshake((node(1, 7), dialer), (node(2, 7), listener)).await;
            assert_eq!((ends.0.is_ok(), ends.1.is_ok()), (want, want), "{ends:?}");
        }
    }
});

runtime::both_backends!(a_part_of_a_wrapped_secret_is_not_accepted, |_| async {
    let line = "a".repeat(64);
    for (part, file) in [
        ("production", format!("production\n{line}")),
        ("Aw==", format!("{line}\nAw==")),
        (
            "# the secret of the cluster",
            format!("# the secret of the cluster\n{line}"),
        ),
        (
            "-----END PRIVATE KEY-----",
            format!("{line}\n{line}\n-----END PRIVATE KEY-----"),
        ),
    ] {
        for (dialer, want) in [(part, false), (&*file, true)] {
            let (_, admitted) = handshake((node(1, 7), dialer), (node(2, 7), &file)).await;
            assert_eq!(admitted.is_ok(), want, "{dialer}");
        }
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

runtime::both_backends!(health_checks_and_proxies_are_recognized, |_| async {
    for sent in [&b""[..], b"PROXY UNKNOWN\r\n"] {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let connection = runtime::connect(listener.local_addr()).await;
        let (_reader, mut writer) = connection.unwrap().split();
        writer.queue(Chunk::Memory(Bytes::from_static(sent)));
        writer.close().await.unwrap();
        let accepted = listener.accept().await.unwrap();
        match admit(accepted, &node(1, 0), &Secret::new("secret")).await {
            Err(Error::Io(error)) if sent.is_empty() => {
                assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
            }
            other => assert!(matches!(other, Err(Error::ProxyHeader)), "{other:?}"),
        }
    }
});

type Halves = (FrameReader, ChunkWriter);
type Ends = (Result<Connected, Error>, Result<Admitted, Error>);

/// Connects two nodes with the same secret through `relay`, which gets its connections to the
/// dialer and to the listener.
async fn relayed<F: Future<Output = ()> + 'static>(
    policies: [Policy; 2],
    purpose: Purpose,
    relay: impl FnOnce(Halves, Halves) -> F + 'static,
) -> Ends {
    let bind = || Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port is free");
    let (front, back) = (bind(), bind());
    let (address, target) = (front.local_addr(), back.local_addr());
    let _relay = runtime::spawn(Queue::Latency, async move {
        let dialer = front.accept().await.and_then(Accepted::into_connection);
        let listener = runtime::connect(target).await.expect("it listens");
        relay(dialer.expect("it connects").split(), listener.split()).await;
    });
    let admitted = runtime::spawn(Queue::Latency, async move {
        let accepted = back.accept().await.expect("the relay connects");
        let (own, secret) = (node(2, 7), Secret::new("s"));
        crate::admit(accepted, &own, &secret, policies[1], &Pacer::new(), |_| {}).await
    });
    let (own, secret) = (node(1, 7), Secret::new("s"));
    let connected = dial(address, &own, &secret, policies[0], purpose, ShardId(0)).await;
    (connected, admitted.await)
}

/// Copies bytes in both directions, and keeps both connections open.
async fn pass_on(mut one: Halves, mut other: Halves) {
    let copy = async |from: &mut FrameReader, to: &mut ChunkWriter| {
        while let Ok(Some(bytes)) = from.bytes().await {
            to.queue(Chunk::Memory(bytes));
            let _closed = to.flush().await;
        }
    };
    let both = [
        copy(&mut one.0, &mut other.1),
        copy(&mut other.0, &mut one.1),
    ];
    runtime::join_all(both.into()).await;
}

async fn receive(from: &mut Halves) -> Bytes {
    let frame = from.0.frame(ByteCount::kib(4)).await;
    frame.ok().flatten().expect("the node sends a frame")
}

async fn send(to: &mut Halves, frame: Bytes) {
    queue_frame(&mut to.1, [Chunk::Memory(frame)]);
    to.1.flush().await.expect("the node reads");
}

const PLAIN: Policy = Policy {
    requires_encryption: false,
    encrypts_records: false,
    version_max: wire::cluster::VERSION_MAX,
};
const STRICT: Policy = Policy {
    requires_encryption: true,
    encrypts_records: true,
    ..PLAIN
};

runtime::both_backends!(only_records_can_go_unencrypted, |_| async {
    for (policies, purpose, want) in [
        ([PLAIN, PLAIN], Purpose::Quorum, true),
        ([PLAIN, PLAIN], Purpose::Calls, true),
        ([PLAIN, PLAIN], Purpose::Replication, false),
        ([STRICT, PLAIN], Purpose::Replication, true),
        ([PLAIN, STRICT], Purpose::Replication, true),
    ] {
        let (connected, admitted) = relayed(policies, purpose, pass_on).await;
        for end in [
            connected.unwrap(),
            admitted.unwrap().into_connected().unwrap(),
        ] {
            assert_eq!(end.reader.peer_credential().is_some(), want, "{purpose:?}");
        }
    }
});

runtime::both_backends!(a_relay_that_decrypts_is_detected, |_| async {
    let relay = |mut dialer: Halves, mut listener: Halves| async move {
        send(&mut listener, receive(&mut dialer).await).await;
        send(&mut dialer, receive(&mut listener).await).await;
        let key = tls::NodeKey::generate().unwrap();
        for (end, real) in [(&mut dialer, key.server()), (&mut listener, key.client())] {
            let cipher = runtime::simulated_cipher([9; 32]).unwrap_or_else(|| real.unwrap());
            runtime::handshake(&mut end.0, &mut end.1, cipher)
                .await
                .unwrap();
        }
        pass_on(dialer, listener).await;
    };
    let ends = relayed([PLAIN, PLAIN], Purpose::Calls, relay).await;
    let mismatch = matches!(
        ends,
        (Err(Error::SecretMismatch), Err(Error::SecretMismatch))
    );
    assert!(mismatch, "{ends:?}");
});

runtime::both_backends!(a_relay_cannot_force_the_unencrypted_version, |_| async {
    let relay = |mut dialer: Halves, mut listener: Halves| async move {
        let (mut hello, _) = decode::<Hello>(&receive(&mut dialer).await, 0).unwrap();
        hello.version_max = 0;
        send(&mut listener, encode(&hello, 0).unwrap().into_bytes()).await;
        pass_on(dialer, listener).await;
    };
    let ends = relayed([PLAIN, PLAIN], Purpose::Calls, relay).await;
    let mismatch = matches!(
        ends,
        (Err(Error::SecretMismatch), Err(Error::SecretMismatch))
    );
    assert!(mismatch, "{ends:?}");
    let (_, admitted) = relayed([PLAIN, STRICT], Purpose::Calls, relay).await;
    assert!(matches!(admitted, Err(Error::NoCommonVersion { .. })));
});

runtime::both_backends!(a_stranger_gets_no_proof, |_| async {
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let mut stranger = runtime::connect(listener.local_addr())
        .await
        .unwrap()
        .split();
    let _admitting = runtime::spawn(Queue::Latency, async move {
        let admitted = admit(
            listener.accept().await.unwrap(),
            &node(1, 0),
            &Secret::new("s"),
        )
        .await;
        assert!(matches!(admitted, Err(Error::SecretMismatch)));
    });
    let hello = Hello {
        version_max: 1,
        purpose: 2,
        ..Hello::default()
    };
    send(&mut stranger, encode(&hello, 0).unwrap().into_bytes()).await;
    decode::<Challenge>(&receive(&mut stranger).await, 0).unwrap();
    send(
        &mut stranger,
        encode(&Proof::default(), 0).unwrap().into_bytes(),
    )
    .await;
    let (received, _) = decode::<Proof>(&receive(&mut stranger).await, 0).unwrap();
    assert!(received.proof.is_empty());
});

proptest::proptest! {
    #[test]
    fn no_bytes_are_admitted_without_the_secret(
        version_max in 0..4_i16,
        purpose in 0..4_i8,
        frames in proptest::collection::vec(proptest::collection::vec(0..40_u8, 0..40), 0..3),
    ) {
        runtime::sim::Simulation::new(1).block_on(async move {
            let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
            let mut stranger = runtime::connect(listener.local_addr()).await.unwrap().split();
            let hello = Hello { version_max, purpose, ..Hello::default() };
            send(&mut stranger, encode(&hello, 0).unwrap().into_bytes()).await;
            for frame in frames {
                send(&mut stranger, frame.into()).await;
            }
            let accepted = listener.accept().await.unwrap();
            assert!(admit(accepted, &node(1, 0), &Secret::new("s")).await.is_err());
        });
    }
}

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
        let serving = runtime::spawn(Queue::Latency, crate::serve_calls(serving, Rc::new(Echo)));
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
        assert_eq!(caller.call(Bytes::new()).await, Err(crate::Lost));
        assert!(caller.is_lost());
    }
);

/// Responds only to empty requests.
struct Selective;

impl Service for Selective {
    async fn call(&self, _: &Identity, _: i16, request: Bytes) -> Vec<Chunk> {
        if !request.is_empty() {
            std::future::pending::<()>().await;
        }
        Vec::new()
    }
}

#[test]
fn abandoned_calls_in_one_lane_do_not_block_the_other() {
    runtime::sim::Simulation::new(1).block_on(Box::pin(async {
        let (connected, admitted) = handshake((node(1, 7), "s"), (node(2, 7), "s")).await;
        let caller = Caller::new(connected.unwrap());
        let serving = admitted.unwrap().into_connected().unwrap();
        let serving = crate::serve_calls(serving, Rc::new(Selective));
        let _serving = runtime::spawn(Queue::Latency, serving);
        let call = |lane, body| {
            let call = caller.call_in(lane, Bytes::from_static(body));
            runtime::timeout(std::time::Duration::from_secs(1), call)
        };
        for _ in 0..1_100 {
            assert!(call(Lane::First, b"wait".as_slice()).await.is_err());
            assert!(matches!(call(Lane::Second, &[]).await, Ok(Ok(_))));
        }
    }));
}

runtime::both_backends!(a_refusal_frame_carries_its_reason, |_| async {
    let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port is free");
    let address = listener.local_addr();
    let refusing = runtime::spawn(Queue::Latency, async move {
        let accepted = listener.accept().await.and_then(Accepted::into_connection);
        let mut halves = accepted.expect("the dialer connects").split();
        receive(&mut halves).await;
        let frame = crate::refusal_frame(NodeId(2), "why".to_owned());
        halves.1.queue(Chunk::Memory(frame.into()));
        halves.1.flush().await.expect("the dialer waits");
        halves
    });
    let (own, secret, policy) = (node(1, 7), Secret::new("s"), Policy::default());
    let dialed = dial(address, &own, &secret, policy, Purpose::Quorum, ShardId(0)).await;
    assert!(matches!(dialed, Err(Error::Refused { reason }) if reason == "why"));
    drop(refusing.await);
});

/// Occupies the thread that computes its handshake, until its channel is closed.
struct Stuck(std::sync::mpsc::Receiver<()>, Arc<AtomicBool>);

impl runtime::Cipher for Stuck {
    fn decrypt(&mut self, _: &mut Records, _: &mut dyn FnMut(&[u8])) -> std::io::Result<()> {
        self.1.store(true, Ordering::Relaxed);
        self.0.recv().map_err(std::io::Error::other)
    }

    fn encrypt(&mut self, _: &mut Records, _: &[u8]) -> std::io::Result<()> {
        Ok(())
    }

    fn close(&mut self, _: &mut Records) -> std::io::Result<()> {
        Ok(())
    }

    fn is_handshaking(&self) -> bool {
        true
    }

    fn is_closed_by_peer(&self) -> bool {
        false
    }

    fn peer_credential(&self) -> Option<&[u8]> {
        None
    }
}

#[test]
fn nodes_connect_while_the_thread_for_client_handshakes_does_not_run() {
    let test = |_: runtime::Mesh<(), ()>| async {
        let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let client = runtime::connect(listener.local_addr()).await.unwrap();
        let (_release, released) = std::sync::mpsc::channel();
        let is_stuck = Arc::new(AtomicBool::new(false));
        let cipher = Box::new(Stuck(released, Arc::clone(&is_stuck)));
        let _client = runtime::spawn(Queue::Latency, async move {
            let ((mut reader, mut writer), pacer) = (client.split(), Pacer::new());
            let pacing = runtime::Pacing::InBackground(&pacer);
            runtime::paced_handshake(&mut reader, &mut writer, cipher, pacing, |_| {}).await
        });
        while !is_stuck.load(Ordering::Relaxed) {
            runtime::sleep(std::time::Duration::from_millis(1)).await;
        }
        let (connected, admitted) = handshake((node(1, 7), "s"), (node(2, 7), "s")).await;
        assert_eq!(connected.unwrap().peer, node(2, 7));
        assert_eq!(admitted.unwrap().peer, node(1, 7));
    };
    runtime::launch(&runtime::testing::launch_options(), test).unwrap();
}
