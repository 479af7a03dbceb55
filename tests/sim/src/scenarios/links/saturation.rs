//! The runs in which load fills links or disks, or a follower only seems to be slow.

use std::ops::Range;

use types::{ByteCount, NodeId};

use super::client::TOPIC;
use super::run::{MS, Run, SECOND, check, count_changes, set_config};
use crate::checkers::Checked;
use crate::harness::driver::{Driver as _, PROGRESS};
use crate::harness::fault::Fault;
use crate::harness::injection::{Direction, Injection};

type Execute = fn(&mut Run) -> Checked;

/// The seeds take turns among these runs, each with its number of nodes.
pub(super) const KINDS: [(i32, Execute); 7] = [
    (3, busy_links),
    (3, busy_disks),
    (4, slow_among_busy),
    (3, large_batches),
    (3, paused_leader),
    (3, last_follower),
    (3, slow_leader),
];

const LEADER: NodeId = NodeId(1);
const RECORD_SIZE: usize = 30_000;
const FAST: ByteCount = ByteCount::mib(1_024);

/// Starts three nodes, and creates partitions of which [`LEADER`] leads all unless they are spread.
fn start(run: &mut Run, is_spread: bool) -> Checked<Range<i32>> {
    // An older protocol has no streams, which measure the load.
    run.cluster.use_latest_version();
    run.start(|_| Vec::new())?;
    let first = |index: i32| if is_spread { index } else { 0 };
    let replicas = |index| (0..3).map(|it| 1 + (first(index) + it) % 3).collect();
    let replicas: Vec<Vec<i32>> = (0..run.rng.pick(&[3, 6])).map(replicas).collect();
    run.create(TOPIC, &replicas)
}

/// Starts producers that each have one record in flight, and pause for up to `pause_ms`.
fn flood(run: &mut Run, partitions: Range<i32>, count: usize, pause_ms: u64) {
    for (partition, number) in partitions.cycle().zip(0..count) {
        let (client, pause_ms) = (
            run.client(&format!("producer {number}")),
            run.rng.between(0, pause_ms),
        );
        run.cluster
            .spawn(client.produce(partition..partition + 1, RECORD_SIZE, pause_ms));
    }
}

fn limit_link(run: &Run, ends: [i32; 2], bandwidth: ByteCount) {
    run.cluster
        .trace(&format!("the link {ends:?} has {bandwidth:?} per second"));
    let ends = ends.map(|it| run.cluster.host(NodeId(it)));
    run.simulation().set_bandwidth(ends, bandwidth);
}

fn limit_links(run: &Run, bandwidth: ByteCount) {
    for ends in [[1, 2], [1, 3], [2, 3]] {
        limit_link(run, ends, bandwidth);
    }
}

/// Lets time pass, in which no ISR and no leader may change.
fn check_calm(run: &Run, seconds: u32) -> Checked {
    let changes = count_changes(run, seconds * SECOND, |it| it.partition_epoch)?;
    check(changes == 0, "false alarm", || {
        format!(
            "a partition has changed {changes} times, to {:?}",
            run.partitions(TOPIC)
        )
    })
}

/// One follower gets somewhat less of the leader's link, so the backlog waits before it.
fn busy_links(run: &mut Run) -> Checked {
    let is_spread = run.rng.percent(30);
    let partitions = start(run, is_spread)?;
    limit_links(run, ByteCount::kib(1_024));
    let share = ByteCount::kib(run.rng.pick(&[500, 700, 950]));
    limit_link(run, [1, 3], share);
    let count = run.rng.pick(&[20, 40]);
    flood(run, partitions, count, 600);
    check_calm(run, 20)?;
    limit_links(run, FAST);
    Ok(())
}

fn busy_disks(run: &mut Run) -> Checked {
    let is_spread = run.rng.percent(50);
    let partitions = start(run, is_spread)?;
    let cap = |node| {
        run.cluster.inject(Injection {
            bandwidth: ByteCount::mib(2),
            ..run.cluster.draw(node, Fault::CappedDisk)
        })
    };
    let capped: Vec<_> = run.cluster.ids().into_iter().map(cap).collect();
    let count = run.rng.pick(&[6, 20]);
    flood(run, partitions, count, 100);
    check_calm(run, 20)?;
    for injected in capped {
        run.cluster.heal(injected);
    }
    Ok(())
}

/// The load is no excuse for a follower that gets a small part of what the other one can take. Nor
/// is the low rate of a node that gets only small writes.
fn slow_among_busy(run: &mut Run) -> Checked {
    run.cluster.use_latest_version();
    run.start(|_| Vec::new())?;
    let mut replicas = vec![vec![1, 2, 3]; 3];
    replicas.push(vec![1, 2, 4]);
    run.create(TOPIC, &replicas)?;
    let client = run.client("producer of small writes");
    run.cluster.spawn(client.produce(3..4, 100, 20));
    limit_links(run, ByteCount::mib(8));
    flood(run, 0..3, 12, 600);
    check_calm(run, 3)?;
    let bandwidth = ByteCount::kib(run.rng.pick(&[200, 300]));
    limit_link(run, [1, 3], bandwidth);
    let has_left = |run: &Run| {
        run.partitions(TOPIC)
            .iter()
            .all(|it| it.isr().all(|node| node != NodeId(3)))
    };
    run.until(8 * SECOND, has_left)?;
    check(has_left(run), PROGRESS, || {
        "the slow follower stays".to_owned()
    })?;
    limit_links(run, FAST);
    Ok(())
}

/// A partition with one follower gets batches that take long on any link, and the others are idle.
fn large_batches(run: &mut Run) -> Checked {
    run.cluster.use_latest_version();
    run.start(|_| Vec::new())?;
    run.create(TOPIC, &[vec![1, 2]])?;
    run.create("idle", &[vec![1, 2, 3]])?;
    let before = run.partitions("idle");
    let size = run.rng.pick(&[100_000_usize, 200_000]);
    limit_links(run, ByteCount::from(size * 5 / 2));
    let client = run.client("producer");
    run.cluster.spawn(client.produce(0..1, size, 2_500));
    check_calm(run, 20)?;
    let after = run.partitions("idle");
    check(after == before, "false alarm", || {
        format!("an idle partition has become {after:?}")
    })?;
    limit_links(run, FAST);
    Ok(())
}

/// The pauses are too short for a failover, and begin while one follower has yet to confirm.
fn paused_leader(run: &mut Run) -> Checked {
    run.cluster.use_latest_version();
    run.start(|_| vec!["broker.session.timeout.ms=5000".to_owned()])?;
    let controller = run.controller();
    let mut nodes = run.cluster.ids();
    nodes.sort_by_key(|&it| Some(it) == controller);
    let partitions = run.create(TOPIC, &vec![nodes.iter().map(|it| it.0).collect(); 3])?;
    let ends = [nodes[0], nodes[1]].map(|it| run.cluster.host(it));
    run.simulation().set_latency(ends, 20 * MS);
    for partition in partitions {
        let client = run.client(&format!("producer of partition {partition}"));
        run.cluster
            .spawn(client.produce(partition..partition + 1, 100, 10));
    }
    let epochs =
        |run: &Run| Vec::from_iter(run.partitions(TOPIC).iter().map(|it| it.partition_epoch));
    let before = epochs(run);
    for _ in 0..4 {
        run.wait(1_500, 2_500)?;
        let paused = run.cluster.inject(run.cluster.draw(nodes[0], Fault::Pause));
        run.wait(1_300, 1_700)?;
        run.cluster.heal(paused);
    }
    run.wait(1_000, 1_001)?;
    check(epochs(run) == before, "false alarm", || {
        "a pause has changed an ISR".to_owned()
    })?;
    // With so little load, late followers do not show that the leader's link lacks bandwidth.
    let injected = run.cluster.inject(Injection {
        links: Direction::Both.links(nodes[0], &nodes[1..]),
        link_delay: 200 * MS,
        ..run.cluster.draw(nodes[0], Fault::SlowLinks)
    });
    let moves = count_changes(run, 12 * SECOND, |it| it.leader_epoch)?;
    run.cluster.heal(injected);
    check(moves == 0, "false alarm", || {
        "a leader with a light load has moved".to_owned()
    })
}

/// With `min.insync.replicas=1`, the only follower is slow but works.
fn last_follower(run: &mut Run) -> Checked {
    run.start(|_| Vec::new())?;
    let partitions = run.create(TOPIC, &[vec![1, 2]])?;
    let topic = client::admin::ConfigResource::Topic(TOPIC.to_owned());
    set_config(
        run,
        &topic,
        "min.insync.replicas".to_owned(),
        "1".to_owned(),
    )?;
    let client = run.client("producer");
    run.cluster.spawn(client.produce(partitions, 100, 20));
    let fault = run.rng.pick(&[Fault::SlowLinks, Fault::SlowSyncs]);
    let injected = run.cluster.inject(Injection {
        sync_time: 400 * MS,
        links: Direction::Both.links(NodeId(2), &[LEADER]),
        link_delay: 200 * MS,
        ..run.cluster.draw(NodeId(2), fault)
    });
    check_calm(run, 12)?;
    run.cluster.heal(injected);
    Ok(())
}

/// Either the leader has 1 Mbit/s for both followers together, or every node has.
fn slow_leader(run: &mut Run) -> Checked {
    let is_alone = run.rng.percent(50);
    let partitions = start(run, false)?;
    limit_links(run, ByteCount::kib(60));
    if is_alone {
        limit_link(run, [2, 3], FAST);
    }
    flood(run, partitions, 2, 10);
    if is_alone {
        let has_moved = |run: &Run| {
            run.partitions(TOPIC)
                .iter()
                .all(|it| it.leader != Some(LEADER))
        };
        run.until(12 * SECOND, has_moved)?;
        check(has_moved(run), PROGRESS, || {
            "the leaders stay behind a slow link".to_owned()
        })?;
        let moves = count_changes(run, 10 * SECOND, |it| it.leader_epoch)?;
        check(moves == 0, "flapping", || {
            format!("a leader has moved {moves} more times")
        })?;
    } else {
        check_calm(run, 20)?;
    }
    limit_links(run, FAST);
    Ok(())
}
