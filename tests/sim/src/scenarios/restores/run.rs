//! The course of a restore run: ordinary faults, a forked log, and a restored voter.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use record::Batches;
use runtime::sim::{Crash, DiskImage, NodeHandle, Simulation};
use types::{ByteCount, NodeId};

use super::client::{Caller, Ledger, TOPIC, audit, create, write};
use crate::checkers::Checked;
use crate::harness::cluster::Cluster;
use crate::harness::damage;
use crate::harness::driver::Driver;
use crate::harness::fault::Fault;
use crate::harness::settings::{Directories, draw_config};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

/// The time in which a ready node's replica would rejoin the ISR.
const REJOIN_TIME: Duration = Duration::from_secs(2);

/// The time in which two starting voters would give up on the third and elect a partition's leader.
const ELECTION_TIME: Duration = Duration::from_secs(12);

struct Run {
    cluster: Rc<Cluster>,
    ledger: Rc<Ledger>,
    rng: Rng,
}

/// Executes a restore run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let cluster = Rc::new(Cluster::with_seed(seed, 3, &rng));
    for (node, broker) in cluster.nodes() {
        let mut settings = cluster.membership(node, &cluster.ids());
        settings.push("min.insync.replicas=2".to_owned());
        broker.configure(draw_config(Directories::One, &settings, &mut rng));
    }
    let ledger = Rc::new(Ledger {
        context: Rc::clone(&cluster.context),
        values: RefCell::default(),
    });
    let mut run = Run {
        cluster,
        ledger,
        rng,
    };
    let checked = run.execute();
    let mut outcome = run.cluster.outcome(checked, verbosity);
    let acknowledged = run.ledger.values.borrow().len();
    outcome.tally.acknowledged = u64::try_from(acknowledged).unwrap_or(u64::MAX);
    outcome
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_secs(30);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        format!("the failures of nodes are {:?}", self.cluster.failures())
    }
}

impl Run {
    fn execute(&mut self) -> Checked {
        let cluster = Rc::clone(&self.cluster);
        self.heal()?;
        let caller = self.caller();
        self.finish("creating the topic", create(caller))?;
        for _ in 0..self.rng.between(0, 2) {
            self.write()?;
            let node = self.rng.pick(&cluster.ids());
            let fault = self
                .rng
                .pick(&[Fault::Kill, Fault::PowerFailure, Fault::Stop]);
            self.disturb(&cluster, cluster.draw(node, fault))?;
            self.heal()?;
        }
        self.fork_log()?;
        self.restore_voter()
    }

    /// Gives a replica the last batch that another leader in the same epoch would have written.
    fn fork_log(&mut self) -> Checked {
        self.write()?;
        self.heal()?;
        let node = self.rng.pick(&self.cluster.ids());
        self.cluster.node(node).request_stop();
        self.cluster.node(node).wait_stopped()?;
        self.cluster
            .trace(&format!("node {node} gets another last batch"));
        replace_last_batch(self.cluster.host(node));
        if self.rng.percent(50) {
            self.write()?;
        }
        self.cluster.start(node);
        self.cluster.node(node).wait_ready()?;
        let has_rejoined = self.until(REJOIN_TIME, |it| it.is_in_sync(node))?;
        self.audit()?;
        if !has_rejoined {
            // A replica stops rather than remove a committed record, and then needs a new disk.
            self.cluster.crash(node, Crash::Process);
            self.cluster.host(node).restore_disk(&DiskImage::default());
        }
        self.heal()
    }

    /// Lets two voters undo the change that has removed one of them from the ISR.
    fn restore_voter(&mut self) -> Checked {
        let restored = self.rng.pick(&self.cluster.ids());
        let lagging = self.rng.pick(&self.cluster.others(restored));
        self.write()?;
        self.audit()?;
        let copy = self.cluster.host(restored).copy_disk();
        self.write()?;
        let crash = self.rng.pick(&[Crash::Process, Crash::Power]);
        self.cluster.crash(lagging, crash);
        self.write()?;
        self.cluster.crash_all(crash);
        self.cluster.trace(&format!("node {restored} is restored"));
        self.cluster.host(restored).restore_disk(&copy);
        self.cluster.start(restored);
        self.cluster.start(lagging);
        self.until(ELECTION_TIME, |it| it.is_in_sync(lagging))?;
        self.audit()
    }

    fn heal(&self) -> Checked {
        self.cluster.start_all();
        self.expect("the cluster does not heal", |run| {
            let mut controllers = run.cluster.nodes().filter_map(|(_, it)| it.controller());
            run.cluster.is_healthy() && controllers.all(|it| it.status().voters.len() == 3)
        })
    }

    /// Returns whether a node is ready, and is in the ISR by its own metadata.
    fn is_in_sync(&self, node: NodeId) -> bool {
        let shards = self.cluster.node(node).shards().unwrap_or_default();
        shards.first().is_some_and(|shard| {
            let image = shard.image();
            let topic = image.topic_named(TOPIC);
            topic.is_some_and(|it| it.partitions[0].isr().any(|member| member == node))
        })
    }

    fn caller(&mut self) -> Caller {
        Caller::new(&self.ledger, self.rng.fork())
    }

    fn write(&mut self) -> Checked {
        let caller = self.caller();
        self.finish("a write", write(caller))
    }

    fn audit(&mut self) -> Checked {
        for node in self.cluster.ids() {
            if self.is_in_sync(node) {
                let caller = self.caller();
                self.finish("the audit", audit(caller, node))??;
            }
        }
        Ok(())
    }
}

/// Changes the last value in the only log of a stopped node, and gives its batch a valid checksum.
fn replace_last_batch(host: &NodeHandle) {
    let mut segments = damage::segments(host, "logs").into_iter();
    let segment = segments
        .rfind(|it| it.size > 0)
        .expect("the log has records");
    let original = host.content(&segment.path);
    let mut batches = Batches::new(&original);
    let mut last = 0..0;
    while let Some(Ok(_)) = batches.next() {
        last = last.end..batches.position();
    }
    let header = record::BatchHeader::read(&original[last.start..]);
    let timestamp = header.expect("the segment has a batch").max_timestamp();
    let mut forked = original.clone();
    // Only the number of headers follows the value.
    forked[last.end - 2] ^= 1;
    record::stamp_max_timestamp(&mut forked[last.clone()], timestamp);
    for position in last.filter(|&it| original[it] != forked[it]) {
        let mask = original[position] ^ forked[position];
        host.flip_bits(&segment.path, ByteCount::from(position).0, mask);
    }
}
