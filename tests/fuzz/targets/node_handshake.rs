//! Fuzzes the handshake on the port for other nodes. No input may be admitted.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use peer::{Identity, Policy, Secret};
use runtime::sim::Simulation;
use runtime::{Chunk, Listener, Pacer, Queue};
use types::NodeId;

fuzz_target!(|input: &[u8]| {
    let input = Bytes::copy_from_slice(input);
    Simulation::new(1).block_on(async move {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
        let connection = runtime::connect(listener.local_addr()).await;
        let (_reader, mut writer) = connection.expect("it listens").split();
        writer.queue(Chunk::Memory(input));
        let _sending = runtime::spawn(Queue::Latency, writer.close());
        let own = Identity {
            node: NodeId(1),
            cluster: None,
            shards: 2,
            known_peer: None,
        };
        let accepted = listener.accept().await.expect("the stranger connects");
        let (secret, pacer) = (Secret::new("secret"), Pacer::new());
        let admitted = peer::admit(accepted, &own, &secret, Policy::default(), &pacer, |_| {});
        assert!(admitted.await.is_err());
    });
});
