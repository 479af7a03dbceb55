//! The course of a queues run: that of a transactions run, with share groups and lost records.

use std::rc::Rc;
use std::time::Duration;

use runtime::sim::Crash;
use types::NodeId;
use wire::messages::elect_leaders;

use super::group::SETTINGS;
use super::workload::Queues;
use crate::checkers::Checked;
use crate::harness::bucket::Outage;
use crate::harness::driver::Driver;
use crate::harness::fault::{Class, Fault};
use crate::harness::selection::Faults;
use crate::harness::tuning::Tuning;
use crate::outcome::{Outcome, Verbosity};
use crate::rng::{Rng, mix};
use crate::scenarios::transactions::caller::Caller;
use crate::scenarios::transactions::plan::Plan;
use crate::scenarios::transactions::run::{AUDIT_TIMEOUT, Run, Variant};
use crate::scenarios::transactions::topics::{self, LOSSY_JOBS};

pub(crate) const FAULTS: Faults<Plan> = Faults {
    weights: &[
        (Fault::Kill, 25),
        (Fault::PowerFailure, 25),
        (Fault::Blackout, 25),
        (Fault::Stop, 50),
        (Fault::Pause, 25),
        (Fault::HungShard, 25),
        (Fault::HungDisk, 25),
        (Fault::SlowSyncs, 25),
        (Fault::SlowDisk, 25),
        (Fault::Reset, 25),
        (Fault::Partition, 25),
        (Fault::BlockedPort, 25),
        (Fault::FlippedBits, 15),
        (Fault::BadSectors, 15),
    ],
    exclusions: &[],
};

/// The longest time for a fault that leaves most of a node working.
const PARTIAL_TIME_MAX_MS: u64 = 7_000;

/// Executes a queues run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    execute(mix(seed), None, verbosity)
}

/// Executes a queues run with tiered topics.
pub(crate) fn run_with_tiers(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let tuning = if rng.percent(40) {
        Tuning::prompt(&mut rng)
    } else {
        Tuning::draw(&[16 << 10, 256 << 10], &mut rng)
    };
    execute(rng.next_u64(), Some(tuning), verbosity)
}

fn execute(seed: u64, tuning: Option<Tuning>, verbosity: Verbosity) -> Outcome {
    let variant = Variant {
        draw_plan: Plan::with_queues,
        settings: &SETTINGS,
        shard_counts: &[1, 2, 3],
        tuning,
        // Locks and waiting fetches are checked only after the aftermath of a fault.
        calm_max_ms: 4_500,
    };
    let mut run = Run::new(seed, &variant);
    let checked = work(&mut run);
    run.outcome(checked, verbosity)
}

fn work(run: &mut Run) -> Checked {
    run.start()?;
    let queues = Queues::draw(&run.shared, run.rng.fork());
    queues.start(&run.cluster);
    run.take_steps(interrupt_store, |run| step(run, &queues))?;
    run.conclude()?;
    run.finish_within(AUDIT_TIMEOUT, "the audit of the queues", queues.audit())?;
    let Some(bucket) = run.shared.bucket.get() else {
        return Ok(());
    };
    run.expect("a deleted topic leaves objects", |it| {
        let shards = it.cluster.node(NodeId(1)).shards();
        shards.is_some_and(|all| bucket.has_only_tiers_of(&all[0].image()))
    })
}

/// Sometimes makes the store unavailable for a while. That is not recorded as a fault, because it
/// excuses no error, and no delay of a producer or of an untiered partition.
fn interrupt_store(run: &mut Run) -> Checked {
    let shared = Rc::clone(&run.shared);
    let is_faulty = shared.plan.tuning.is_some_and(|it| !it.is_prompt);
    if let Some(bucket) = shared.bucket.get()
        && is_faulty
        && run.rng.percent(50)
    {
        let outage = Outage::draw(&run.cluster.ids(), &mut run.rng);
        run.cluster.trace(&format!("the store has an {outage:?}"));
        bucket.outage.set(Some(outage));
        run.wait(0, 3_000)?;
        bucket.outage.set(None);
        run.cluster.trace("the store is back");
    }
    Ok(())
}

fn step(run: &mut Run, queues: &Queues) -> Checked {
    if queues.unsynced_reject_count().is_some() && run.rng.percent(50) {
        lose_dead_letter(run, queues)?;
    }
    match run.rng.index(16) {
        0 | 1 => lose_write(run, queues),
        2 => elect_uncleanly(run),
        _ => {
            let mut injection = run.draw(&FAULTS);
            let fault = injection.fault;
            if fault == Fault::BlockedPort
                || (fault.class() == Class::Stall && fault != Fault::Pause)
            {
                injection.time_max_ms = PARTIAL_TIME_MAX_MS;
            }
            run.suffer(injection)
        }
    }
}

/// Lets the sole replica with `durability=os` lose power just after a write.
fn lose_write(run: &mut Run, queues: &Queues) -> Checked {
    let (before, node) = (queues.sole_job_count(), NodeId(run.shared.plan.sole_node()));
    let has_written = || queues.sole_job_count() > before;
    let _timed_out = (run.simulation()).run_until(Duration::from_secs(2), has_written);
    run.wait(0, 50)?;
    run.crash(node, Crash::Power);
    run.wait(0, 500)?;
    run.cluster.start(node);
    Ok(())
}

/// Lets all nodes lose power soon after a record was rejected, whose copy goes to an unsynced topic.
fn lose_dead_letter(run: &mut Run, queues: &Queues) -> Checked {
    let before = queues.unsynced_reject_count();
    let has_rejected = || queues.unsynced_reject_count() > before;
    let _timed_out = (run.simulation()).run_until(Duration::from_secs(2), has_rejected);
    run.wait(0, 200)?;
    let injection = run.cluster.draw(NodeId(1), Fault::Blackout);
    run.suffer(injection)?;
    run.heal()
}

/// Lets a node fall behind, and elects it for the partitions of [`LOSSY_JOBS`] that it shares with
/// another node, which is down by then.
fn elect_uncleanly(run: &mut Run) -> Checked {
    let stale = run.rng.pick(&run.cluster.ids());
    let others = run.cluster.others(stale);
    if others.is_empty() {
        return Ok(());
    }
    let leader = run.rng.pick(&others);
    run.crash(stale, Crash::Process);
    run.wait(2_000, 3_000)?;
    (run.cluster).trace(&format!("node {leader} makes way for node {stale}"));
    run.crash(leader, Crash::Process);
    run.cluster.start(stale);
    let request = elect_leaders::Request {
        election_type: 1,
        topic_partitions: Some(vec![elect_leaders::Topic {
            topic: LOSSY_JOBS.to_owned(),
            partitions: topics::partitions(LOSSY_JOBS).map(|it| it.1).collect(),
        }]),
        timeout_ms: 1_000,
    };
    let mut caller = Caller::draw(&run.shared, run.rng.fork());
    for _ in 0..6 {
        run.wait(500, 500)?;
        run.finish("an election", caller.call(stale, &request, i16::MAX))?;
    }
    run.cluster.start(leader);
    // A second election must not bring back the records that this one has lost.
    run.heal()
}
