//! Limits on in-flight requests, memory, time and the number of connections.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use runtime::yield_if_due;
use server::{AcceptorMetrics, ConnectionBounds, ServerOptions};
use types::ByteCount;

use crate::support::{Client, Host, LIMIT, framed, header, request, within};

/// Long enough for the server to finish all the work that it can do without further input.
const SETTLED: Duration = Duration::from_millis(50);

runtime::both_backends!(
    a_connection_is_read_no_further_than_its_window,
    |_dir| async move {
        let options = ServerOptions {
            requests_max: 8,
            ..ServerOptions::default()
        };
        let host = Host::start(options);
        let mut client = host.client().await;
        let burst: Vec<_> = (0..50)
            .map(|correlation| request(correlation, b"l\x01"))
            .collect();
        client.send(&burst).await;
        within(host.service.calls.wait_until(|&calls| calls == 8)).await;
        runtime::sleep(SETTLED).await;
        assert_eq!(host.service.calls.get(), 8);
        host.assert_serves_others().await;
        host.service.open(1);
        for correlation in 0..50 {
            assert_eq!(client.response().await.0, correlation);
        }
    }
);

/// Returns a Produce request of `size` bytes for the fake service.
pub(crate) fn produce(correlation: i32, command: &[u8], size: usize) -> Bytes {
    let mut body = command.to_vec();
    body.resize(size, 0);
    framed(&header(0, 3, correlation), &body)
}

/// Returns a 16 KiB request whose response is sent when gate 1 opens.
fn held_request(correlation: i32) -> Bytes {
    produce(correlation, b"l\x01", 16 * 1024)
}

runtime::both_backends!(
    reading_stops_while_the_memory_budget_is_exhausted,
    |_dir| async move {
        // Produce frames get 256 KiB across all connections, which fits 15 of these requests.
        let memory_max = ByteCount::kib(512);
        let host = Host::start(ServerOptions {
            memory_max,
            ..ServerOptions::default()
        });
        let mut clients = Vec::new();
        for _ in 0..5 {
            let mut client = host.client().await;
            let burst: Vec<_> = (0..10).map(held_request).collect();
            client.send(&burst).await;
            clients.push(client);
        }
        within(host.service.calls.wait_until(|&calls| calls == 15)).await;
        runtime::sleep(SETTLED).await;
        assert_eq!(host.service.calls.get(), 15);
        assert!(host.server.metrics().memory_held <= memory_max);
        host.assert_serves_others().await;
        let mut other = host.client().await;
        other.send(&[request(1, &[b'n'; 8 * 1024])]).await;
        assert_eq!(other.response().await.0, 1, "Metadata does not wait");
        host.service.open(1);
        for client in &mut clients {
            for correlation in 0..10 {
                assert_eq!(client.response().await.0, correlation);
            }
        }
        host.assert_memory_released().await;
    }
);

runtime::both_backends!(
    producers_that_wait_for_a_slow_disk_delay_no_other,
    |_dir| async move {
        // Produce frames get 2 MiB, which fits 8 of these requests.
        const SIZE: usize = 250 * 1024;
        let host = Host::start(ServerOptions {
            memory_max: ByteCount::mib(4),
            ..ServerOptions::default()
        });
        let mut stalled = Vec::new();
        for _ in 0..12 {
            let mut client = host.client().await;
            client.send(&[produce(1, b"w\x01", 100)]).await;
            stalled.push(client);
        }
        within(host.service.calls.wait_until(|&calls| calls == 12)).await;
        // This is the time that the disk takes.
        runtime::sleep(Duration::from_millis(500)).await;
        host.service.open(1);
        let again = stalled.iter_mut().map(async |client| {
            assert_eq!(client.response().await.0, 1);
            client.send(&[produce(2, b"w\x02", SIZE)]).await;
            assert_eq!(client.response().await.0, 2);
        });
        let other = async {
            within(host.service.calls.wait_until(|&calls| calls >= 16)).await;
            runtime::sleep(SETTLED).await;
            let mut client = host.client().await;
            client.send(&[produce(3, b"n", SIZE)]).await;
            assert_eq!(client.response().await.0, 3);
            host.service.open(2);
            std::future::pending::<()>().await;
        };
        runtime::race(runtime::join_all(again.collect()), Box::pin(other)).await;
        host.assert_memory_released().await;
    }
);

runtime::both_backends!(
    large_frames_do_not_take_the_memory_of_small_ones,
    |_dir| async move {
        let memory_max = ByteCount::mib(8);
        let host = Host::start(ServerOptions {
            memory_max,
            ..ServerOptions::default()
        });
        let mut clients = Vec::new();
        for _ in 0..3 {
            let mut client = host.client().await;
            // Send only the length. The first such frame exhausts the account for large frames.
            client
                .send(&[Bytes::copy_from_slice(&(90_i32 << 20).to_be_bytes())])
                .await;
            clients.push(client);
        }
        within(async {
            while host.server.metrics().memory_held == ByteCount::ZERO {
                runtime::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
        runtime::sleep(SETTLED).await;
        assert_eq!(host.server.metrics().memory_held, ByteCount::mib(90));
        host.assert_serves_others().await;
    }
);

runtime::both_backends!(
    slow_senders_delay_no_other_and_are_served_in_the_end,
    |_dir| async move {
        // Produce frames get 2 MiB, which fits 8 of these requests.
        const SIZE: usize = 250 * 1024;
        let memory_max = ByteCount::mib(4);
        let host = Host::start(ServerOptions {
            memory_max,
            pressure_timeout: Duration::from_mins(1),
            ..ServerOptions::default()
        });
        let whole = produce(1, b"l\x01", SIZE);
        let mut slow = Vec::new();
        for _ in 0..20 {
            let mut client = host.client().await;
            client.send(&[whole.slice(..1000)]).await;
            slow.push(client);
        }
        let mut fast = host.client().await;
        fast.send(&[produce(2, b"n", SIZE)]).await;
        assert_eq!(fast.response().await.0, 2);
        assert!(host.server.metrics().memory_held <= memory_max);
        host.service.open(1);
        let finish = slow.iter_mut().map(async |client| {
            client.send(&[whole.slice(1000..)]).await;
            assert_eq!(client.response().await.0, 1);
        });
        runtime::join_all(finish.collect()).await;
        host.assert_memory_released().await;
    }
);

runtime::both_backends!(
    stalled_frames_of_any_size_delay_no_other_and_keep_their_connections,
    |_dir| async move {
        for size in [16 << 10, 250 << 10, 2100 << 10] {
            let host = Host::start(ServerOptions {
                memory_max: ByteCount::from(4 * size),
                frame_timeout: Duration::from_mins(10),
                pressure_timeout: Duration::from_mins(10),
                ..ServerOptions::default()
            });
            let whole = produce(1, b"n", size);
            let last = whole.len() - 1;
            // Together they have sent more than the whole pool.
            let mut stalled = Vec::new();
            for _ in 0..6 {
                let mut client = host.client().await;
                client.send(&[whole.slice(..last)]).await;
                stalled.push(client);
            }
            let mut fast = host.client().await;
            fast.send(&[produce(2, b"n", size)]).await;
            assert_eq!(fast.response().await.0, 2);
            for client in stalled.iter_mut().rev() {
                client.send(&[whole.slice(last..)]).await;
                assert_eq!(client.response().await.0, 1);
            }
            host.assert_memory_released().await;
        }
    }
);

runtime::both_backends!(
    a_steady_slow_sender_gives_way_long_before_it_would_finish,
    |_dir| async move {
        const SIZE: usize = 250 * 1024;
        const START: usize = 60 * 1024;
        const PIECE: usize = 4 * 1024;
        let host = Host::start(ServerOptions {
            memory_max: ByteCount::mib(1),
            ..ServerOptions::default()
        });
        // They would fill the account for Produce frames, and are too fast to be closed.
        let whole = produce(1, b"n", SIZE);
        let mut slow = Vec::new();
        for _ in 0..3 {
            let mut client = host.client().await;
            client.send(&[whole.slice(..START)]).await;
            slow.push(client);
        }
        let trickle = async {
            for start in (START..SIZE - PIECE).step_by(PIECE) {
                runtime::sleep(Duration::from_millis(100)).await;
                for client in &mut slow {
                    client.send(&[whole.slice(start..start + PIECE)]).await;
                }
            }
        };
        let mut fast = host.client().await;
        let served = async {
            fast.send(&[produce(2, b"n", SIZE)]).await;
            fast.response().await.0
        };
        let first = Box::pin(runtime::race(served, trickle)).await;
        assert!(matches!(first, runtime::Either::Left(2)));
    }
);

runtime::both_backends!(
    a_stalled_frame_that_no_socket_holds_is_closed_for_others,
    |_dir| async move {
        let host = Host::start(ServerOptions {
            memory_max: ByteCount::mib(1),
            frame_timeout: Duration::from_mins(10),
            pressure_timeout: Duration::from_secs(1),
            ..ServerOptions::default()
        });
        assert_passes_a_stalled_large_frame(&host).await;
    }
);

/// The simulated clock keeps a busy machine from making the second sender slow too.
#[test]
fn a_fast_frame_that_no_socket_holds_passes_a_slow_one() {
    // The frames exceed the pool, exceed a quarter of it, and fit.
    for pool in [1, 8, 20] {
        runtime::sim::Simulation::new(1).block_on(async move {
            let host = Host::start(ServerOptions {
                memory_max: ByteCount::mib(pool),
                frame_timeout: Duration::from_mins(10),
                pressure_timeout: Duration::from_mins(10),
                ..ServerOptions::default()
            });
            assert_passes_a_stalled_large_frame(&host).await;
        });
    }
}

async fn assert_passes_a_stalled_large_frame(host: &Host) {
    let whole = produce(2, b"n", 4 << 20);
    let mut stalled = host.client().await;
    stalled.send(&[whole.slice(..1000)]).await;
    host.assert_serves_others().await;
    let mut fast = host.client().await;
    within(Box::pin(fast.send(&[whole]))).await;
    assert_eq!(fast.response().await.0, 2);
}

runtime::both_backends!(an_idle_connection_is_closed, |_dir| async move {
    let host = Host::start(ServerOptions {
        idle_timeout: LIMIT,
        ..ServerOptions::default()
    });
    let mut idle = host.client().await;
    let mut busy = host.client().await;
    busy.send(&[request(0, b"l\x01")]).await; // Not idle: a response is pending.
    idle.assert_closed().await;
    assert_eq!(host.ends(1).await, [Err("idle")]);
    host.service.open(1);
    assert_eq!(busy.response().await.0, 0);
    assert_eq!(host.server.metrics().broken["idle"], 1);
});

runtime::both_backends!(
    a_frame_that_does_not_arrive_in_time_ends_the_connection,
    |_dir| async move {
        let frame_timeout = Duration::from_millis(200);
        let host = Host::start(ServerOptions {
            frame_timeout,
            ..ServerOptions::default()
        });
        let mut slow = host.client().await;
        slow.send(&[request(0, b"n"), request(1, b"nnever").slice(..12)])
            .await;
        assert_eq!(slow.response().await.0, 0);
        slow.assert_closed().await;
        assert_eq!(host.ends(1).await, [Err("slow_writer")]);
        host.assert_memory_released().await;
    }
);

/// Returns a request for a response of `size` bytes.
fn big_request(correlation: i32, size: u32) -> Bytes {
    let mut body = b"b".to_vec();
    body.put_u32(size);
    request(correlation, &body)
}

runtime::both_backends!(
    a_client_that_does_not_read_is_closed_and_blocks_no_other,
    |_dir| async move {
        let host = Host::start(ServerOptions {
            write_timeout: LIMIT,
            ..ServerOptions::default()
        });
        let mut stalled = host.client().await;
        stalled.send(&[big_request(0, 20 << 20)]).await;
        host.assert_serves_others().await;
        assert!(host.server.metrics().memory_held >= ByteCount::mib(20));
        assert_eq!(host.ends(2).await[1], Err("slow_reader"));
        host.assert_memory_released().await;
        host.assert_serves_others().await;
    }
);

runtime::both_backends!(
    a_client_that_reads_slowly_gets_its_whole_response,
    |_dir| async move {
        const SIZE: usize = 24 << 20;
        let host = Host::start(ServerOptions {
            write_timeout: LIMIT,
            ..ServerOptions::default()
        });
        let mut slow = host.client().await;
        slow.send(&[big_request(0, u32::try_from(SIZE).unwrap())])
            .await;
        // Read 64 KiB every twelfth of the timeout, so that one 1 MiB piece takes longer than the
        // timeout.
        let mut read = 0;
        for _ in 0..48 {
            runtime::sleep(LIMIT / 12).await;
            let until = read + (64 << 10);
            while read < until {
                read += slow.some_bytes().await.len();
            }
        }
        while read < SIZE {
            read += slow.some_bytes().await.len();
        }
        assert_eq!(host.ends.get().len(), 0);
    }
);

runtime::both_backends!(
    a_client_that_sends_slowly_gets_a_response,
    |_dir| async move {
        let host = Host::start(ServerOptions {
            frame_timeout: LIMIT,
            ..ServerOptions::default()
        });
        let mut slow = host.client().await;
        let whole = request(4, b"nslowly");
        for at in 0..whole.len() {
            slow.send(&[whole.slice(at..=at)]).await;
            runtime::sleep(LIMIT / 8).await;
        }
        assert_eq!(slow.response().await, (4, Bytes::from("slowly")));
    }
);

runtime::both_backends!(
    a_large_unread_response_blocks_no_other_client,
    |_dir| async move {
        let host = Host::start(ServerOptions {
            memory_max: ByteCount::mib(64), // 16 MiB for responses.
            ..ServerOptions::default()
        });
        let mut stalled = host.client().await;
        stalled.send(&[big_request(0, 40 << 20)]).await;
        within(host.service.calls.wait_until(|&calls| calls == 1)).await;
        host.assert_serves_others().await;
        assert!(host.server.metrics().memory_held >= ByteCount::mib(40));
    }
);

runtime::both_backends!(
    unread_responses_block_reading_until_their_connection_is_aborted,
    |_dir| async move {
        let options = ServerOptions {
            memory_max: ByteCount::mib(16), // 4 MiB for responses.
            pressure_timeout: Duration::from_millis(300),
            ..ServerOptions::default()
        };
        let host = Host::start(options);
        let mut stalled = host.client().await;
        stalled
            .send(&[big_request(0, 30 << 20), big_request(1, 30 << 20)])
            .await;
        within(host.service.calls.wait_until(|&calls| calls >= 1)).await;
        let mut other = host.client().await;
        other.send(&[produce(5, b"n", 4096)]).await;
        assert_eq!(other.response().await.0, 5);
        assert_eq!(host.ends(1).await, [Err("slow_reader")]);
        assert_eq!(
            host.service.calls.get(),
            2,
            "the second big response was never built"
        );
    }
);

runtime::both_backends!(a_large_response_is_delivered_intact, |_dir| async move {
    let host = Host::start(ServerOptions::default());
    let mut client = host.client().await;
    let size = 5_000_001;
    client
        .send(&[big_request(0, size), request(1, b"nnext")])
        .await;
    let (correlation, body) = client.response().await;
    assert_eq!(
        (correlation, body.len()),
        (0, usize::try_from(size).unwrap())
    );
    assert!(body.iter().all(|&byte| byte == 7));
    assert_eq!(client.response().await, (1, Bytes::from("next")));
});

runtime::both_backends!(
    connections_beyond_the_bounds_are_closed_at_once,
    |_dir| async move {
        let bounds = ConnectionBounds {
            total_max: 10,
            per_address_max: 2,
        };
        let host = Host::bounded(ServerOptions::default(), bounds);
        let mut first = host.client().await;
        let mut second = host.client().await;
        for client in [&mut first, &mut second] {
            client.send(&[request(0, b"n")]).await;
            assert_eq!(client.response().await.0, 0);
        }
        host.client().await.assert_closed().await;
        let metrics = host.acceptor.metrics();
        assert_eq!(
            metrics,
            AcceptorMetrics {
                open: 2,
                refused_total: 0,
                refused_address: 1
            }
        );
        drop(first);
        host.ends(1).await;
        host.assert_serves_others().await;
    }
);

runtime::both_backends!(
    a_connection_that_never_pauses_does_not_starve_others,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut flood = host.client().await;
        let address = host.address;
        let flooding = runtime::spawn(runtime::Queue::Latency, async move {
            let burst: Vec<_> = (0..500)
                .map(|correlation| request(correlation, b"n"))
                .collect();
            loop {
                flood.send(&burst).await;
                for correlation in 0..500 {
                    assert_eq!(flood.response().await.0, correlation);
                }
                yield_if_due().await;
            }
        });
        let mut client = Client::connect(address).await;
        for correlation in 0..20 {
            client.send(&[request(correlation, b"n")]).await;
            assert_eq!(client.response().await.0, correlation);
        }
        drop(flooding);
    }
);
