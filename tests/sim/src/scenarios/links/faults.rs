//! The choice of a run, and the kinds other than saturation.

use client::admin::{self, ConfigResource};
use controller::image::Partition;
use types::NodeId;

use super::client::{TOPIC, TRANSACTIONAL_TOPIC};
use super::run::{MS, Run, SECOND, check, count_changes, set_config};
use super::saturation;
use crate::checkers::Checked;
use crate::harness::cluster::Cluster;
use crate::harness::driver::{Driver as _, PROGRESS};
use crate::harness::fault::Fault;
use crate::harness::injection::{Direction, Injected, Injection};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

const MOVED_TOPIC: &str = "m";
const SLOW_NODE: NodeId = NodeId(4);

/// Executes a run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let (nodes, execute): (i32, fn(&mut Run) -> Checked) = match seed % 4 {
        0 => (4, slow_follower),
        1 => (rng.pick(&[3, 3, 4, 5]), broken_links),
        2 if seed % 8 == 6 => {
            let turn = usize::try_from(seed / 8).unwrap_or_default();
            saturation::KINDS[turn % saturation::KINDS.len()]
        }
        2 => (rng.pick(&[3, 4, 4, 9]), throttle),
        _ => (3, slow_quorum),
    };
    let mut run = Run {
        cluster: Cluster::with_seed(seed, nodes, &rng),
        rng,
        clients: Vec::new(),
    };
    let checked = execute(&mut run).and_then(|()| run.check_records());
    let mut outcome = run.cluster.outcome(checked, verbosity);
    let counts = run.clients.iter().map(|it| it.1.borrow().operations.len());
    outcome.tally.acknowledged = u64::try_from(counts.sum::<usize>()).unwrap_or(0);
    outcome
}

fn reassign(run: &mut Run, topic: &str, targets: impl Iterator<Item = Vec<i32>>) -> Checked {
    let target = |(nodes, index): (Vec<i32>, i32)| {
        let nodes = nodes.into_iter().map(NodeId).collect();
        ((topic.to_owned(), index), Some(nodes))
    };
    let request = admin::reassign(&targets.zip(0..).map(target).collect(), 10 * SECOND);
    run.call(&request).map(drop)
}

fn has_victim(partition: &Partition) -> bool {
    partition.isr().any(|it| it == SLOW_NODE)
}

/// Checks that the slow node is in no ISR, and that only it has a fault.
fn check_removal(run: &Run) -> Checked {
    let kept = run
        .partitions(TOPIC)
        .iter()
        .filter(|it| has_victim(it))
        .count();
    check(kept == 0, PROGRESS, || {
        format!("the follower is in {kept} ISRs")
    })?;
    let faults = run.witness().node_faults();
    let is_named = matches!(&faults[..], [only] if only.node_id == SLOW_NODE.0);
    check(is_named, "report", || {
        format!("the known faults are {faults:?}")
    })
}

fn slow_follower(run: &mut Run) -> Checked {
    let victim = SLOW_NODE;
    run.start(|_| Vec::new())?;
    let count = run.rng.pick(&[1, 3, 30, 100]);
    let mut replicas: Vec<_> = (0..count)
        .map(|it| vec![1 + it % 3, 1 + (it + 1) % 3, 4])
        .collect();
    let is_disk = run.rng.percent(25);
    if !is_disk && count > 1 && run.rng.percent(50) {
        replicas.push(vec![4, 1, 2]);
    }
    let partitions = run.create(TOPIC, &replicas)?;
    run.create(MOVED_TOPIC, &[vec![1, 2, 3]])?;
    // A slow disk shows only in writes, of which each leader needs a few.
    let pause_ms = run.rng.pick(if is_disk {
        &[10, 50]
    } else {
        &[20, 100, 700, 4_000]
    });
    let client = run.client("producer");
    run.cluster.spawn(client.produce(partitions, 100, pause_ms));
    run.wait(1_000, 3_000)?;

    let latency = MS
        * run
            .rng
            .pick(&[100, 200, 235, 250, 265, 300, 400, 600, 600, 1_200]);
    let direction = Direction::draw(&mut run.rng);
    let fault = if is_disk {
        Fault::SlowSyncs
    } else {
        Fault::SlowLinks
    };
    let injection = Injection {
        sync_time: 600 * MS,
        links: direction.links(victim, &run.cluster.others(victim)),
        link_delay: if direction == Direction::Both {
            latency / 2
        } else {
            latency
        },
        ..run.cluster.draw(victim, fault)
    };
    run.cluster.trace(&format!(
        "{count} partitions, pauses of {pause_ms} ms, {latency:?}"
    ));
    let (began, injected) = (run.simulation().now(), run.cluster.inject(injection));
    let mut changes = count_changes(run, SECOND, has_victim)?;
    if !is_disk {
        reassign(run, MOVED_TOPIC, std::iter::once(vec![1, 2, 4]))?;
    }
    changes += count_changes(run, 30 * SECOND, has_victim)?;
    check(changes <= 2, "flapping", || {
        format!("an ISR has changed {changes} times")
    })?;
    let moved = &run.partitions(MOVED_TOPIC)[0];
    check(moved.isr().count() == 3, "reassignment", || {
        format!("it has left {moved:?}")
    })?;
    if is_disk || latency >= 300 * MS {
        run.check_progress(
            began.after(5 * SECOND),
            200 * MS,
            MS * u32::try_from(pause_ms).unwrap_or(0),
        )?;
        check_removal(run)?;
    } else if latency <= 200 * MS {
        check(changes == 0, "false alarm", || {
            "the follower has left an ISR".to_owned()
        })?;
    }
    run.cluster.heal(injected);
    Ok(())
}

/// Checks that the only known fault names an end of the broken links.
fn check_report(run: &Run, victim: NodeId, others: &[NodeId], fault: Fault) -> Checked {
    let faults = run.witness().node_faults();
    let is_involved = |node: &i32| *node == victim.0 || others.contains(&NodeId(*node));
    let is_named = matches!(&faults[..], [only] if is_involved(&only.node_id) && only.peers.iter().all(is_involved));
    // A node that is cut off from the controller is fenced, which one narrow link must not cause.
    let may_be_fenced = fault == Fault::Partition || others.len() > 1;
    let is_named = is_named && (may_be_fenced || faults[0].cause == "broken_link");
    check(is_named, "report", || {
        format!("the known faults are {faults:?}")
    })
}

fn broken_links(run: &mut Run) -> Checked {
    run.start(|_| Vec::new())?;
    let ids = run.cluster.ids();
    let count = i32::try_from(ids.len()).expect("there are few nodes");
    let replicas = |first: i32| (first..first + 3).map(|it| 1 + it % count).collect();
    let replicas: Vec<Vec<i32>> = (0..count).map(replicas).collect();
    let partitions = run.create(TOPIC, &replicas)?;
    run.create(TRANSACTIONAL_TOPIC, &replicas)?;
    if run.rng.percent(30) {
        // The changes of these make the controller's entries and the leaders' proposals large.
        let idle: Vec<_> = replicas.iter().cycle().take(120).cloned().collect();
        run.create("idle", &idle)?;
    }
    let size = run.rng.pick(&[100, 4_000, 4_000]);
    for (nodes, partition) in replicas.iter().zip(0..) {
        let client = run.client(&format!("producer of partition {partition}"));
        run.cluster
            .spawn(client.produce(partition..partition + 1, size, 200));
        let rack = run.rng.pick(&nodes[1..]).to_string();
        let client = run.client(&format!("consumer of partition {partition} in rack {rack}"));
        run.cluster.spawn(client.consume(partition, rack));
    }
    for id in ["a", "b"] {
        let client = run.client(&format!("transactional producer {id}"));
        run.cluster
            .spawn(client.transact(id.to_owned(), partitions.clone()));
    }
    run.wait(3_000, 5_000)?;

    let victim = run.rng.pick(&ids);
    let mut others = run.cluster.others(victim);
    if run.rng.percent(70) {
        others = vec![run.rng.pick(&others)];
    }
    let fault = run.rng.pick(&[Fault::Partition, Fault::SmallPackets]);
    let injection = Injection {
        links: Direction::draw(&mut run.rng).links(victim, &others),
        ..run.cluster.draw(victim, fault)
    };
    run.cluster
        .trace(&format!("the controller is {:?}", run.controller()));
    let (began, injected) = (run.simulation().now(), run.cluster.inject(injection));
    count_changes(run, 15 * SECOND, |it| it.leader_epoch)?;
    let moves = count_changes(run, 15 * SECOND, |it| it.leader_epoch)?;
    check(moves == 0, "flapping", || {
        format!("a leader has moved {moves} more times")
    })?;
    run.check_progress(began.after(15 * SECOND), SECOND, 200 * MS)?;
    check_report(run, victim, &others, fault)?;
    run.cluster.heal(injected);
    Ok(())
}

fn throttle(run: &mut Run) -> Checked {
    const RATE: usize = 40_000;
    const RECORD_SIZE: usize = 2_000;
    const SECONDS: u32 = 10;
    run.start(|_| Vec::new())?;
    let target = i32::try_from(run.cluster.ids().len()).expect("there are few nodes");
    let leaders = run.rng.pick(&[1, target - 1, target - 1]);
    let replicas = (0..leaders * run.rng.pick(&[1, 3, 8])).map(|it| vec![1 + it % leaders]);
    let replicas: Vec<Vec<i32>> = replicas.collect();
    let partitions = run.create(TOPIC, &replicas)?;
    let side = if leaders == 1 {
        run.rng.pick(&["leader", "follower"])
    } else {
        "follower"
    };
    let topic = ConfigResource::Topic(TOPIC.to_owned());
    set_config(
        run,
        &topic,
        format!("{side}.replication.throttled.replicas"),
        "*".to_owned(),
    )?;
    let rate = format!("{side}.replication.throttled.rate");
    set_config(run, &ConfigResource::Brokers, rate, RATE.to_string())?;
    let mut client = run.client("producer");
    run.finish("filling the topic", async {
        for (partition, number) in partitions.cycle().zip(0..320) {
            client.write(partition, number, RECORD_SIZE).await;
        }
    })?;

    run.cluster.trace(&format!(
        "{leaders} leaders, {} partitions, the {side}'s rate",
        replicas.len()
    ));
    reassign(run, TOPIC, replicas.iter().map(|it| vec![it[0], target]))?;
    run.simulation().run_for(SECONDS * SECOND);
    let shards = run
        .cluster
        .node(NodeId(target))
        .shards()
        .unwrap_or_default();
    let logs = shards.iter().flat_map(|it| it.partitions());
    let records: i64 = logs.map(|it| it.log().positions().end.get()).sum();
    // A batch of one record has about 70 bytes of headers.
    let received = usize::try_from(records).unwrap_or(0) * (RECORD_SIZE + 70);
    let percent = 100 * received / (RATE * usize::try_from(SECONDS).unwrap_or(1));
    check((80..=120).contains(&percent), "throttle", || {
        format!("the node has received {percent} % of the rate")
    })
}

fn slow_quorum(run: &mut Run) -> Checked {
    run.start(|rng| {
        vec![format!(
            "quorum.election.timeout.ms={}",
            rng.pick(&[325, 325, 325, 1_000])
        )]
    })?;
    let partitions = run.create(TOPIC, &[vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]])?;
    for partition in partitions {
        let client = run.client(&format!("producer of partition {partition}"));
        run.cluster
            .spawn(client.produce(partition..partition + 1, 100, 200));
    }
    let fault = run.rng.pick(&[Fault::SlowLinks, Fault::SlowSyncs]);
    let inject = |node| {
        run.cluster.inject(Injection {
            sync_time: 600 * MS,
            links: Direction::Out.links(node, &run.cluster.others(node)),
            link_delay: 200 * MS,
            ..run.cluster.draw(node, fault)
        })
    };
    let injected: Vec<Injected> = run.cluster.ids().into_iter().map(inject).collect();
    run.wait(15_000, 16_000)?;
    run.expect("the slow cluster does not settle", |it| {
        it.controller().is_some() && it.cluster.is_healthy()
    })?;

    let (controller, began) = (
        run.controller().expect("there is one"),
        run.simulation().now(),
    );
    let killed = run
        .cluster
        .inject(run.cluster.draw(controller, Fault::Kill));
    run.simulation().run_for(25 * SECOND);
    run.check_progress(began.after(15 * SECOND), 3 * SECOND, 200 * MS)?;
    let restarted = run.cluster.node(controller);
    run.cluster.heal(killed);
    run.expect("the node does not return", |_| restarted.is_ready())?;
    for injected in injected {
        run.cluster.heal(injected);
    }
    Ok(())
}
