//! Frames that wait in their sockets. Tests that depend on a sender's rate use the simulated clock.

use std::time::Duration;

use runtime::sim::Simulation;
use server::ServerOptions;
use types::ByteCount;

use crate::bounds::produce;
use crate::support::{Host, LIMIT};

/// Returns options under which no sender times out.
fn patient(memory_max: ByteCount) -> ServerOptions {
    ServerOptions {
        memory_max,
        frame_timeout: Duration::from_mins(10),
        pressure_timeout: Duration::from_mins(10),
        ..ServerOptions::default()
    }
}

async fn assert_serves(host: &Host, size: usize) {
    let mut fast = host.client().await;
    fast.send(&[produce(2, b"n", size)]).await;
    assert_eq!(fast.response().await.0, 2);
}

runtime::both_backends!(
    stalled_encrypted_frames_delay_no_other_and_keep_their_connections,
    |_dir| async move {
        for size in [16 << 10, 250 << 10, 2100 << 10] {
            let host = Host::encrypted(patient(ByteCount::from(4 * size)));
            let whole = produce(1, b"n", size);
            let sent = size - size / 100;
            let mut stalled = Vec::new();
            for _ in 0..6 {
                let mut client = host.client().await;
                client.send(&[whole.slice(..sent)]).await;
                stalled.push(client);
            }
            Box::pin(assert_serves(&host, size)).await;
            for client in stalled.iter_mut().rev() {
                client.send(&[whole.slice(sent..)]).await;
                assert_eq!(client.response().await.0, 1);
            }
            host.assert_memory_released().await;
        }
    }
);

#[test]
fn a_frame_that_trickles_once_it_counts_as_complete_is_closed_for_others() {
    // The cipher's overhead hides the missing end of the first size, and no socket holds the second.
    for (size, senders) in [(500 << 10, 3), (4 << 20, 2)] {
        Simulation::new(1).block_on(Box::pin(async move {
            let host = Host::encrypted(ServerOptions {
                pressure_timeout: 2 * LIMIT,
                ..patient(ByteCount::mib(2))
            });
            let whole = produce(1, b"n", size);
            let mut tasks = Vec::new();
            for _ in 0..senders {
                let mut client = host.client().await;
                client.send(&[whole.slice(..size - 100)]).await;
                let rest = whole.slice(size - 100..);
                let trickling = async move { client.trickle(rest).await };
                tasks.push(runtime::spawn(runtime::Queue::Latency, trickling));
            }
            runtime::sleep(LIMIT).await;
            Box::pin(assert_serves(&host, size)).await;
            assert!(host.ends(2).await.contains(&Err("slow_writer")));
            drop(tasks);
        }));
    }
}

#[test]
fn the_sockets_of_slow_senders_stop_growing_and_a_fast_sender_still_passes() {
    const SIZE: usize = 2_000_000;
    Simulation::new(1).block_on(Box::pin(async {
        let host = Host::start(patient(ByteCount::mib(8)));
        let whole = produce(1, b"n", SIZE);
        let mut slow = Vec::new();
        let mut held = 0;
        for _ in 0..12 {
            let mut client = host.client().await;
            client.send(&[whole.slice(..1000)]).await;
            runtime::sleep(LIMIT).await;
            let most = [whole.slice(1000..SIZE)];
            let sent = runtime::timeout(LIMIT, Box::pin(client.send(&most))).await;
            held += usize::from(sent.is_ok());
            slow.push(client);
        }
        assert_eq!(held, 9, "one is in the pool, and eight fit into 16 MiB");
        Box::pin(assert_serves(&host, SIZE)).await;
    }));
}

#[test]
fn fast_frames_that_exceed_the_pool_take_turns() {
    Simulation::new(1).block_on(Box::pin(async {
        let host = Host::start(patient(ByteCount::mib(1)));
        let mut first = host.client().await;
        first.send(&[produce(1, b"w\x01", 4 << 20)]).await;
        let mut second = Box::pin(assert_serves(&host, 4 << 20));
        assert!(runtime::timeout(2 * LIMIT, &mut second).await.is_err());
        host.service.open(1);
        // The response is a slice of the request, and holds its memory.
        assert_eq!(first.response().await.0, 1);
        second.await;
    }));
}

#[test]
fn a_sender_that_has_paused_once_passes_slow_ones_with_its_next_frame() {
    const SMALL: usize = 2_000_000;
    const LARGE: usize = 4 << 20;
    Simulation::new(1).block_on(Box::pin(async {
        let host = Host::start(patient(ByteCount::mib(20)));
        let mut clients = Vec::new();
        for size in [SMALL, LARGE, SMALL] {
            let mut client = host.client().await;
            client.send(&[produce(1, b"n", size).slice(..1000)]).await;
            runtime::sleep(LIMIT).await;
            clients.push(client);
        }
        let paused = clients.last_mut().unwrap();
        paused.send(&[produce(1, b"n", SMALL).slice(1000..)]).await;
        assert_eq!(paused.response().await.0, 1);
        paused.send(&[produce(2, b"n", LARGE)]).await;
        assert_eq!(paused.response().await.0, 2);
    }));
}
