//! The time of each request is split into phases. These tests use the simulator's clock.

use std::time::Duration;

use runtime::Phase;
use runtime::testing::on_sim;
use server::ServerOptions;
use wire::api::ApiKey;

use crate::support::{Host, request};

/// Returns the phases that have taken any time, rounded to seconds.
async fn seconds(host: &Host) -> Vec<(Phase, u64)> {
    host.assert_memory_released().await;
    let metrics = host.server.metrics();
    let phases = metrics.apis[&ApiKey::Metadata].phases.iter();
    let rounded = phases.map(|it| (it.sum() + Duration::from_millis(500)).as_secs());
    let all = Phase::ALL.into_iter().zip(rounded);
    all.filter(|it| it.1 > 0).collect()
}

#[test]
fn a_request_shares_the_wait_of_the_one_before_it() {
    on_sim("shared-wait", |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        client.send(&[request(1, b"da"), request(2, b"nb")]).await;
        client.response().await;
        client.response().await;
        assert_eq!(seconds(&host).await, [(Phase::Disk, 2)]);
        client.send(&[request(3, b"nc")]).await;
        client.response().await;
        assert_eq!(seconds(&host).await, [(Phase::Disk, 2)]);
    });
}

#[test]
fn a_slow_frame_waits_for_the_socket_and_an_idle_connection_does_not() {
    on_sim("slow-frame", |_dir| async move {
        let host = Host::start(ServerOptions::default());
        let mut client = host.client().await;
        let frame = request(1, b"da");
        for piece in [frame.slice(..8), frame.slice(8..)] {
            runtime::sleep(Duration::from_secs(3)).await;
            client.send(&[piece]).await;
        }
        client.response().await;
        assert_eq!(seconds(&host).await, [(Phase::Disk, 1), (Phase::Socket, 3)]);
    });
}
