//! The course of a rollback run: rounds of writes, each followed by a backup, a fault or a rollback.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, DiskImage, Simulation};
use types::{BLOCK_SIZE, ByteCount, Incarnation, LeaderEpoch, NodeId, TopicId};

use super::client::{self, Caller, Ledger, Producer};
use crate::checkers::{Checked, fail};
use crate::harness::cluster::Cluster;
use crate::harness::damage::garble;
use crate::harness::driver::{Driver, PROGRESS};
use crate::harness::settings::{
    Directories, FIRST_DIRECTORY, METADATA_LOG, METADATA_TAIL, SECOND_DIRECTORY, draw_config,
};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;
use crate::scenarios::node::script::FAULTS;
use crate::scenarios::restores::TOPIC;

const NODE: NodeId = NodeId(1);

const METADATA: &str = "/data/metadata";

const UNIQUENESS: &str = "unique counters";

/// The time that a restore takes. In it, the clock passes the epochs of a run's quick restarts.
const RESTORE_TIME: Duration = Duration::from_mins(1);

struct Backup {
    /// The disks of all nodes.
    disks: Vec<DiskImage>,
    is_archive: bool,
    /// The transactional producers as they were then.
    producers: Vec<Producer>,
}

struct Run {
    cluster: Rc<Cluster>,
    ledger: Rc<Ledger>,
    rng: Rng,
    directories: Directories,
    backups: Vec<Backup>,
    producers: Vec<Producer>,
    identities: BTreeSet<(i64, i16)>,
    incarnations: BTreeMap<Incarnation, TopicId>,
    /// The leader epochs that the topic's partitions have had.
    epochs: BTreeSet<LeaderEpoch>,
    acknowledged: u64,
}

/// Executes a rollback run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed).fork();
    let count = rng.pick(&[1, 1, 1, 1, 1, 3]);
    let cluster = Rc::new(Cluster::with_seed(seed, count, &rng));
    let voters = if count > 1 { cluster.ids() } else { Vec::new() };
    let directories = Directories::draw(&mut rng);
    for (node, broker) in cluster.nodes() {
        let settings = cluster.membership(node, &voters);
        broker.configure(draw_config(directories, &settings, &mut rng));
    }
    let ledger = Rc::new(Ledger {
        context: Rc::clone(&cluster.context),
        values: RefCell::default(),
        topics: RefCell::default(),
        offsets: RefCell::default(),
    });
    let mut run = Run {
        cluster,
        ledger,
        rng,
        directories,
        backups: Vec::new(),
        producers: Vec::new(),
        identities: BTreeSet::new(),
        incarnations: BTreeMap::new(),
        epochs: BTreeSet::new(),
        acknowledged: 0,
    };
    let checked = run.execute();
    let mut outcome = run.cluster.outcome(checked, verbosity);
    outcome.tally.acknowledged = run.acknowledged;
    outcome
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_mins(2);
    const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
        self.heal()?;
        self.create(TOPIC)?;
        let is_standalone = self.is_standalone();
        if is_standalone && self.rng.percent(20) {
            // A recovery puts all counters far ahead.
            self.stop()?;
            (self.cluster.recover_quorum(NODE)).or_else(|what| fail(PROGRESS, what))?;
            self.heal()?;
        }
        if self.rng.percent(50) {
            self.work(u32::MAX - 1)?;
        }
        self.back_up()?;
        for round in 0..if is_standalone { 8 } else { 3 } {
            self.work(round)?;
            match self.rng.between(1, 10) {
                1..=2 => self.back_up()?,
                3..=4 if is_standalone => self.disturb_node()?,
                5..=6 if is_standalone => self.interrupt_write(round)?,
                7 if is_standalone => {
                    if !self.damage_metadata()? {
                        return Ok(());
                    }
                }
                _ => self.restore()?,
            }
            self.audit()?;
        }
        self.work(u32::MAX)
    }

    fn is_standalone(&self) -> bool {
        self.cluster.ids() == [NODE]
    }

    /// Starts new producers, and lets them write beside the earlier ones.
    fn work(&mut self, round: u32) -> Checked {
        self.create(&format!("topic-{round}"))?;
        for is_transactional in [false, true] {
            let caller = self.caller();
            let start = client::start(caller, is_transactional);
            let Some(producer) = self.finish("a producer's start", start)? else {
                continue;
            };
            self.cluster.trace(&format!("{producer:?} starts"));
            if !self.identities.insert((producer.id, producer.epoch)) {
                return fail(UNIQUENESS, format!("{producer:?} is issued again"));
            }
            self.producers.push(producer);
        }
        let before = self.ledger.values.borrow().len();
        for producer in std::mem::take(&mut self.producers) {
            let caller = self.caller();
            let producer = self.finish("a write", client::write(caller, producer))?;
            self.producers.extend(producer);
        }
        self.acknowledged += ByteCount::from(self.ledger.values.borrow().len() - before).0;
        let caller = self.caller();
        self.finish("an offset commit", client::commit_offsets(caller))?;
        self.audit()?;
        self.note_counters()
    }

    fn note_counters(&mut self) -> Checked {
        let shards = self.cluster.shards();
        let image = shards[0].image();
        for topic in image.topics() {
            for replica in topic.partitions.iter().flat_map(|it| &it.replicas) {
                let incarnation = replica.incarnation;
                if *self.incarnations.entry(incarnation).or_insert(topic.id) != topic.id {
                    return fail(UNIQUENESS, format!("{incarnation:?} is issued again"));
                }
            }
        }
        let epochs = self.current_epochs();
        self.epochs.extend(epochs);
        Ok(())
    }

    fn current_epochs(&self) -> Vec<LeaderEpoch> {
        let shards = self.cluster.shards();
        let image = shards[0].image();
        let topic = image.topic_named(TOPIC).into_iter();
        let partitions = topic.flat_map(|it| &it.partitions);
        partitions.map(|it| it.leader_epoch).collect()
    }

    /// Copies the disks of stopped nodes, or takes a snapshot of running ones.
    fn back_up(&mut self) -> Checked {
        if self.rng.percent(50) {
            self.stop()?;
        }
        self.cluster.trace("a backup is taken");
        let disks = self.cluster.nodes().map(|(_, it)| it.host.copy_disk());
        let is_archive = self.rng.percent(60);
        let disks = disks.map(|it| if is_archive { it.into_archive() } else { it });
        let producers = self.producers.iter().filter(|it| it.is_transactional);
        self.backups.push(Backup {
            disks: disks.collect(),
            is_archive,
            producers: producers.cloned().collect(),
        });
        self.heal()
    }

    fn restore(&mut self) -> Checked {
        if self.rng.percent(50) {
            self.stop()?;
        }
        self.cluster.crash_all(Crash::Process);
        let number = self.rng.index(self.backups.len());
        let parts = ["/", METADATA, FIRST_DIRECTORY, SECOND_DIRECTORY];
        let part = if self.is_standalone() {
            self.rng.pick(&parts)
        } else {
            "/"
        };
        (self.cluster).trace(&format!("{part} is restored from backup {number}"));
        for ((_, broker), backup) in self.cluster.nodes().zip(&self.backups[number].disks) {
            let mut disk = broker.host.copy_disk();
            disk.replace_directory(Path::new(part), backup);
            broker.host.restore_disk(&disk);
        }
        self.ledger.topics.take();
        self.ledger.offsets.take();
        if part != METADATA {
            self.ledger.values.take();
        }
        self.simulation().run_for(RESTORE_TIME);
        self.heal()?;
        let highest = self.epochs.last().copied().filter(|_| self.is_standalone());
        let is_old = |it: &LeaderEpoch| self.epochs.contains(it) || Some(*it) < highest;
        if let Some(epoch) = self.current_epochs().into_iter().find(is_old) {
            let what = format!("leader epoch {epoch} follows a restore");
            return fail(UNIQUENESS, what);
        }
        let has_logs = match part {
            METADATA => false,
            SECOND_DIRECTORY => self.directories == Directories::Two,
            _ => true,
        };
        if has_logs && self.backups[number].is_archive {
            self.check_fencing(number)?;
            self.check_lowered_offsets()?;
        }
        Ok(())
    }

    /// Lets the transactional producers continue, both as they are and as they were at the backup.
    fn check_fencing(&mut self, backup: usize) -> Checked {
        let running = self.producers.iter().filter(|it| it.is_transactional);
        let all: Vec<_> = running
            .chain(&self.backups[backup].producers)
            .cloned()
            .collect();
        for producer in all {
            let caller = self.caller();
            if let Some(producer) = self.finish("a write", client::write(caller, producer))? {
                return fail("fencing", format!("{producer:?} commits after a restore"));
            }
        }
        Ok(())
    }

    /// Writes new records, which may pass the offsets that were committed before the restore.
    fn check_lowered_offsets(&mut self) -> Checked {
        let caller = self.caller();
        let mut producer = self.finish("a producer's start", client::start(caller, false))?;
        for _ in 0..self.rng.between(2, 12) {
            let (Some(writer), caller) = (producer, self.caller()) else {
                break;
            };
            producer = self.finish("a write", client::write(caller, writer))?;
        }
        let offsets = self.fetch_offsets()?.unwrap_or_default();
        for &(partition, offset) in self.ledger.values.borrow().keys() {
            if offsets.get(&partition) > Some(&offset) {
                let what = format!("{offsets:?} skips offset {offset} of partition {partition}");
                return fail("offsets", what);
            }
        }
        Ok(())
    }

    fn fetch_offsets(&mut self) -> Checked<Option<BTreeMap<i32, i64>>> {
        let caller = self.caller();
        self.finish("fetching the offsets", client::fetch_offsets(caller))
    }

    /// Garbles the last block of the metadata log, and maybe its copies. Returns whether the node
    /// starts, which it must if they are intact.
    fn damage_metadata(&mut self) -> Checked<bool> {
        self.cluster.crash(NODE, Crash::Process);
        let (host, log) = (self.cluster.host(NODE), Path::new(METADATA_LOG));
        let end = host.content(log).iter().rposition(|&byte| byte != 0);
        let end = ByteCount::from(end.expect("the log has a head")).0;
        garble(host, log, end - end % BLOCK_SIZE);
        let loses_copies = self.rng.percent(50);
        (self.cluster).trace(&format!(
            "the metadata is damaged; its copies: {loses_copies}"
        ));
        if loses_copies {
            for block in 0..8 {
                garble(host, Path::new(METADATA_TAIL), block * BLOCK_SIZE);
            }
            self.ledger.topics.take();
            self.ledger.offsets.take();
            self.ledger.values.take();
        }
        self.cluster.start(NODE);
        match self.cluster.node(NODE).wait_ready() {
            Err(error) if loses_copies && error.to_string().contains(METADATA_LOG) => Ok(false),
            started => Ok(started.map(|()| true)?),
        }
    }

    /// Cuts the power while the metadata log is being written.
    fn interrupt_write(&mut self, round: u32) -> Checked {
        let caller = self.caller();
        let creation = client::create(caller, format!("interrupted-{round}"));
        let client = self.cluster.spawn(creation);
        let host = self.cluster.host(NODE);
        let is_writing = || !host.unsettled_blocks(Path::new(METADATA_LOG)).is_empty();
        let _exists = (self.simulation()).run_until(Duration::from_secs(1), is_writing);
        self.cluster.crash(NODE, Crash::Power);
        self.simulation().crash(&client, Crash::Process);
        self.heal()
    }

    /// Injects a fault of the node runs while a topic is created.
    fn disturb_node(&mut self) -> Checked {
        let cluster = Rc::clone(&self.cluster);
        let fault = cluster.draw_fault(&FAULTS, &(), &mut self.rng);
        let creation = client::create(self.caller(), format!("during-{}", self.rng.next_u64()));
        let client = cluster.spawn(creation);
        self.disturb(&cluster, cluster.draw(NODE, fault))?;
        self.simulation().crash(&client, Crash::Process);
        // A failed disk stays offline until the next start.
        cluster.crash(NODE, Crash::Process);
        self.heal()
    }

    fn stop(&self) -> Checked {
        for (_, broker) in self.cluster.nodes() {
            broker.request_stop();
        }
        for (_, broker) in self.cluster.nodes() {
            broker.wait_stopped()?;
        }
        Ok(())
    }

    fn heal(&self) -> Checked {
        self.cluster.start_all();
        for (_, broker) in self.cluster.nodes() {
            broker.wait_ready()?;
        }
        self.expect("the nodes do not heal", |run| {
            let count = run.cluster.ids().len();
            let mut controllers = run.cluster.nodes().filter_map(|(_, it)| it.controller());
            run.cluster.is_healthy() && controllers.all(|it| it.status().voters.len() == count)
        })
    }

    fn caller(&mut self) -> Caller {
        Caller::new(&self.ledger, self.rng.fork())
    }

    fn create(&mut self, topic: &str) -> Checked {
        let caller = self.caller();
        self.finish("creating a topic", client::create(caller, topic.to_owned()))
    }

    fn audit(&mut self) -> Checked {
        let caller = self.caller();
        self.finish("the audit", client::audit(caller))??;
        let committed = self.ledger.offsets.borrow().clone();
        if committed.is_empty() {
            return Ok(());
        }
        let found = self.fetch_offsets()?.unwrap_or_default();
        if committed.iter().any(|(at, it)| found.get(at) != Some(it)) {
            return fail("offsets", format!("{committed:?} has become {found:?}"));
        }
        Ok(())
    }
}
