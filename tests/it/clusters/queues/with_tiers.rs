//! Share groups on tiered topics whose leaders fail.

use types::ErrorCode;
use wire::messages::share_acknowledge::{ACCEPT, RELEASE};

use super::{cluster, elect_uncleanly};
use crate::support::Scratch;
use crate::support::queues::{
    GROUP, TOPIC, Worker, await_offsets, create_group, interrupt, produce, tier_settings,
};
use crate::support::tiered;

#[test]
fn local_records_pass_one_that_needs_the_store_since_an_unclean_election() {
    let store = Scratch::new("queue-overruled-store");
    let settings = tier_settings(&store);
    let (mut nodes, addresses, [leader, follower, _]) = cluster("queue-overruled", 2, &settings);
    let configs = "min.insync.replicas=1 remote.storage.enable=true retention.ms=-1";
    nodes.run_ok(&format!("config set --topic jobs {configs}"), b"");
    nodes.run_ok("produce jobs --transactional-id t", b"job\n");
    create_group(&addresses, GROUP, 1);
    // The marker has offset 1.
    await_offsets(&addresses, (0, 2));
    nodes.run_ok("produce jobs", b"job\n");
    let mut worker = Worker::new(&addresses, "a");
    assert_eq!(worker.take(2), [(0, 1), (2, 1)]);
    assert_eq!(
        worker.acknowledge(&[(0, RELEASE), (2, ACCEPT)]),
        ErrorCode::None
    );

    nodes.stop(follower);
    nodes.await_partition(TOPIC, |it| it["in_sync"].as_array().unwrap().len() == 1);
    // The records are tiered, but stay on the follower's disk.
    nodes.run_ok("config set --topic jobs local.retention.ms=1", b"");
    tiered::await_eviction(addresses[leader - 1], TOPIC);
    nodes.run_ok("config unset --topic jobs local.retention.ms", b"");
    nodes.kill(leader);
    nodes.spawn(follower, &settings);
    nodes.await_log(follower, " ready");
    elect_uncleanly(&addresses);
    produce(&addresses, 1);
    interrupt(&store);
    assert_eq!(Worker::new(&addresses, "b").take(1), [(3, 1)]);
}
