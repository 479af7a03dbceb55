//! A connection releases its resources however it ends.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Listener, Queue};
use server::{IncomingConnection, Server, ServerOptions};
use types::ByteCount;

use crate::support::{Client, Host, request, within};

runtime::both_backends!(
    requests_sent_before_a_half_close_get_responses,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        let burst: Vec<_> = (0..20)
            .map(|correlation| request(correlation, b"l\x01"))
            .collect();
        client.send(&burst).await;
        client.finish().await;
        within(host.service.calls.wait_until(|&calls| calls == 20)).await;
        host.service.open(1);
        for correlation in 0..20 {
            assert_eq!(client.response().await.0, correlation);
        }
        client.assert_closed().await;
        assert_eq!(host.ends(1).await, [Ok(())]);
    }
);

runtime::both_backends!(
    an_end_is_reported_once_and_before_the_last_response,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        let burst = [request(0, b"e"), request(1, b"l\x01")];
        client.send(&burst).await;
        client.finish().await;
        let reported = &host.service.reported_ends;
        within(reported.wait_until(|&count| count == 1)).await;
        host.service.open(1);
        assert_eq!(client.response().await.0, 1);
        assert_eq!(host.ends(1).await, [Ok(())]);
        assert_eq!(reported.get(), 1);
    }
);

runtime::both_backends!(a_half_closed_connection_times_out, |_dir| async move {
    let write_timeout = Duration::from_millis(200);
    let host = Host::start(ServerOptions {
        write_timeout,
        ..ServerOptions::default()
    });
    let mut client = host.client().await;
    client.send(&[request(0, b"l\x01")]).await;
    client.finish().await;
    client.assert_closed().await;
    assert_eq!(host.ends(1).await, [Err("half_closed")]);
    assert_eq!(
        host.service.in_flight.get(),
        0,
        "the waiting reply was dropped"
    );
});
runtime::both_backends!(
    abandoned_requests_are_dropped_while_others_wait_for_memory,
    |_dir| async move {
        // Frames get 256 KiB, which is enough for one of these requests.
        let large = |command: &[u8]| [command, &vec![0; 200 << 10]].concat();
        let host = Host::start(ServerOptions {
            memory_max: ByteCount::kib(512),
            write_timeout: Duration::from_hours(1),
            ..ServerOptions::default()
        });
        let mut leaving = host.client().await;
        leaving.send(&[request(0, &large(b"l\x01"))]).await;
        within(host.service.calls.wait_until(|&calls| calls == 1)).await;

        // A request is queued for memory once it has been read. The server runs on this thread, so
        // each round trip of another client gives it a turn to read more.
        let (mut waiting, mut other) = (host.client().await, host.client().await);
        waiting.send(&[request(1, &large(b"n"))]).await;
        for number in 0..200 {
            other.send(&[request(number, b"n")]).await;
            assert_eq!(other.response().await.0, number);
        }

        leaving.finish().await;
        leaving.assert_closed().await;
        assert_eq!(host.ends(1).await, [Err("half_closed")]);
        assert_eq!(waiting.response().await.0, 1);
    }
);

runtime::both_backends!(
    a_refusal_closes_the_connection_after_earlier_responses,
    |_dir| async move {
        for refusing in [&b"c"[..], b"C\x02"] {
            let host = Host::start(ServerOptions::default());
            let mut client = host.client().await;
            let burst = [
                request(0, b"l\x01"),
                request(1, refusing),
                request(2, b"nno"),
            ];
            client.send(&burst).await;
            host.service.open(2);
            runtime::sleep(Duration::from_millis(10)).await;
            host.service.open(1);
            assert_eq!(client.response().await.0, 0);
            client.assert_closed().await;
            assert_eq!(host.ends(1).await, [Err("refused")]);
        }
    }
);

runtime::both_backends!(a_client_that_disconnects_leaks_nothing, |_dir| async move {
    let host = Host::start(ServerOptions::default());
    let mut client = host.client().await;
    let burst: Vec<_> = (0..20)
        .map(|correlation| request(correlation, b"l\x01"))
        .collect();
    client.send(&burst).await;
    within(host.service.calls.wait_until(|&calls| calls == 20)).await;
    drop(client);
    host.service.open(1);
    host.ends(1).await;
    host.assert_memory_released().await;
    assert_eq!(host.server.metrics().connections, 0);
    assert_eq!(host.service.in_flight.get(), 0);
});

runtime::both_backends!(
    shutdown_completes_requests_already_read_and_reads_no_more,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        let mut idle = host.client().await;
        idle.send(&[request(0, b"n")]).await;
        idle.response().await;
        client.send(&[request(0, b"l\x01read")]).await;
        within(host.service.calls.wait_until(|&calls| calls == 2)).await;
        let server = Rc::clone(&host.server);
        let stopping = runtime::spawn(Queue::Latency, async move {
            server
                .shutdown(runtime::testing::time_limit(Duration::from_secs(10)))
                .await;
        });
        idle.assert_closed().await;
        client.send(&[request(1, b"nunread")]).await;
        host.service.open(1);
        assert_eq!(client.response().await, (0, Bytes::from("read")));
        client.assert_closed().await;
        within(stopping).await;
        assert_eq!(host.service.calls.get(), 2);
        assert_eq!(host.ends(2).await, [Ok(()), Ok(())]);
        host.client().await.assert_closed().await;
    }
);

runtime::both_backends!(
    shutdown_aborts_connections_after_the_grace_period,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut later = host.client().await;
        let mut waiting = host.client().await;
        later.send(&[request(0, b"l\x01")]).await;
        waiting.send(&[request(0, b"w\x01")]).await;
        within(host.service.calls.wait_until(|&calls| calls == 2)).await;
        within(host.server.shutdown(Duration::from_millis(50))).await;
        later.assert_closed().await;
        waiting.assert_closed().await;
        assert_eq!(host.ends(2).await, [Err("shutdown"), Err("shutdown")]);
        assert_eq!(host.service.in_flight.get(), 0);
        host.assert_memory_released().await;
    }
);

runtime::both_backends!(
    dropping_the_future_of_a_connection_aborts_it,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut client = Client::connect(listener.local_addr()).await;
        let accepted = within(listener.accept()).await.unwrap();
        let server: Rc<Server<_>> = Rc::clone(&host.server);
        let serving = runtime::spawn(Queue::Latency, async move {
            server.serve(IncomingConnection::new(accepted)).await
        });
        client
            .send(&[request(0, b"nserved"), request(1, b"l\x01never")])
            .await;
        assert_eq!(client.response().await.0, 0);
        within(host.service.calls.wait_until(|&calls| calls == 2)).await;
        assert_eq!(host.server.metrics().connections, 1);
        drop(serving);
        client.assert_closed().await;
        assert_eq!(host.server.metrics().connections, 0);
        host.assert_memory_released().await;
        assert_eq!(host.service.in_flight.get(), 0);
    }
);
