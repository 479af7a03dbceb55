//! Muting a connection pauses reading and has no other effect.

use std::time::Duration;

use bytes::Bytes;
use server::ServerOptions;
use types::ByteCount;

use crate::support::{Host, LIMIT, request, within};

/// Long enough for the server to finish all the work that it can do without further input.
const SETTLED: Duration = Duration::from_millis(50);

/// Returns a request that mutes its connection for `time`. `how` is the command, `m` or `M`.
fn muting(correlation: i32, how: u8, time: Duration) -> Bytes {
    let mut body = vec![how];
    let time = u16::try_from(time.as_millis()).unwrap();
    body.extend_from_slice(&time.to_be_bytes());
    request(correlation, &body)
}

runtime::both_backends!(
    the_response_is_sent_immediately_and_later_requests_wait,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        let time = Duration::from_millis(400);
        let begun = runtime::now();
        client
            .send(&[muting(0, b'm', time), request(1, b"n"), request(2, b"n")])
            .await;
        assert_eq!(client.response().await.0, 0);
        // On a stalled machine, the mute may already be over by the time of these checks.
        let is_over = || runtime::now().since(begun) >= time;
        let calls = host.service.calls.get();
        assert!(calls == 1 || is_over(), "{calls} calls");
        host.assert_serves_others().await;
        let memory = host.server.metrics().memory_held;
        assert!(
            memory == ByteCount::ZERO || is_over(),
            "unread requests must hold no memory: {memory}"
        );
        for correlation in [1, 2] {
            assert_eq!(client.response().await.0, correlation);
        }
        assert!(runtime::now().since(begun) >= time);
    }
);

runtime::both_backends!(
    pending_responses_are_sent_during_the_mute,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        let burst = [
            request(0, b"l\x01owed"),
            muting(1, b'm', Duration::from_mins(1)),
            request(2, b"nunread"),
        ];
        client.send(&burst).await;
        within(host.service.calls.wait_until(|&calls| calls == 2)).await;
        host.service.open(1);
        assert_eq!(client.response().await, (0, Bytes::from("owed")));
        assert_eq!(client.response().await.0, 1);
        runtime::sleep(SETTLED).await;
        assert_eq!(host.service.calls.get(), 2);
    }
);

runtime::both_backends!(
    a_mute_from_a_deferred_reply_stops_the_next_request,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        client
            .send(&[muting(0, b'M', Duration::from_mins(1))])
            .await;
        within(host.service.calls.wait_until(|&calls| calls == 1)).await;
        // Let the reading half start waiting for the next frame before the mute begins.
        runtime::sleep(SETTLED).await;
        host.service.open(1);
        assert_eq!(client.response().await.0, 0);
        client.send(&[request(1, b"nunread")]).await;
        runtime::sleep(SETTLED).await;
        assert_eq!(host.service.calls.get(), 1);
        host.assert_memory_released().await;
    }
);

runtime::both_backends!(
    a_muted_connection_is_not_idle_and_resumes_afterwards,
    |_dir| async move {
        let host = Host::start(ServerOptions {
            idle_timeout: LIMIT,
            ..ServerOptions::default()
        });
        let mut client = host.client().await;
        let time = LIMIT * 3 / 2;
        let begun = runtime::now();
        client.send(&[muting(0, b'm', time)]).await;
        assert_eq!(client.response().await.0, 0);
        runtime::sleep_until(begun.after(time)).await;
        client.send(&[request(1, b"n")]).await;
        assert_eq!(client.response().await.0, 1);
        client.assert_closed().await;
        assert_eq!(host.ends(1).await, [Err("idle")]);
    }
);

runtime::both_backends!(
    a_disconnect_during_the_mute_is_detected_immediately,
    |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        client
            .send(&[muting(0, b'm', Duration::from_mins(1))])
            .await;
        assert_eq!(client.response().await.0, 0);
        drop(client);
        host.ends(1).await;
    }
);

runtime::both_backends!(shutdown_does_not_wait_for_the_mute, |_dir| async move {
    let host = Host::start(ServerOptions::default());
    let mut client = host.client().await;
    let forever = Duration::from_millis(u16::MAX.into());
    client
        .send(&[muting(0, b'm', forever), request(1, b"nread")])
        .await;
    assert_eq!(client.response().await.0, 0);
    runtime::sleep(SETTLED).await;
    let grace_period = runtime::testing::time_limit(Duration::from_secs(10));
    let begun = runtime::now();
    within(host.server.shutdown(grace_period)).await;
    assert!(runtime::now().since(begun) < grace_period.min(forever / 2));
    assert_eq!(client.response().await.0, 1);
    client.assert_closed().await;
    assert_eq!(host.ends(1).await, [Ok(())]);
    assert_eq!(host.service.calls.get(), 2);
});
