//! The main loop of a simulation run, which drives the nodes and clients and executes their
//! outputs.

use std::collections::{BTreeMap, BTreeSet};

use quorum::{Member, Output, ReadId, Role, TICK, WriteId};
use types::VoterId;
use types::quorum::{EntryId, LogContent, Membership};

use crate::simulation::disk::Disk;
use crate::simulation::invariants::{Invariants, State};
use crate::simulation::network::{Event, MILLISECOND, Network, SECOND};
use crate::support::{founded_by, voter, voters};

/// The number of applied entries between snapshots.
const SNAPSHOT_ENTRIES: u64 = 40;

/// The state of a running node.
pub(crate) struct Process {
    pub(crate) member: Member,
    disk: Disk,
    state: State,
    /// The index of the last snapshot.
    snapshot: u64,
    is_syncing: bool,
    /// The latest write that is waiting for a sync.
    wants_sync: Option<WriteId>,
    /// A leader's snapshot that is being written.
    installing: Option<(WriteId, LogContent)>,
    decided: Option<EntryId>,
    /// The highest acknowledged index at the time that each read started.
    reads: BTreeMap<ReadId, u64>,
    /// Every member that this process has seen in a membership.
    known: BTreeSet<VoterId>,
}

#[derive(Default)]
pub(crate) struct Node {
    pub(crate) process: Option<Process>,
    /// The content of the disk while the node is down.
    log: LogContent,
    /// The number of times that the node has started.
    generation: u32,
    pub(crate) stalled_until: u64,
}

pub(crate) struct SimRun {
    seed: u64,
    pub(crate) network: Network,
    pub(crate) nodes: BTreeMap<VoterId, Node>,
    pub(crate) invariants: Invariants,
    pub(crate) voter_count: usize,
    pub(crate) next_node: u64,
}

impl Drop for SimRun {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}, {} voters", self.seed, self.voter_count);
        }
    }
}

impl SimRun {
    pub(crate) fn new(seed: u64, voter_count: u64) -> Self {
        let members = Membership {
            voters: voters(1..=voter_count),
            learners: voters(voter_count + 1..=voter_count + 2),
            ..Membership::default()
        };
        let mut sim = Self {
            seed,
            network: Network::new(seed),
            nodes: BTreeMap::new(),
            invariants: Invariants::default(),
            voter_count: members.voters.len(),
            next_node: 100,
        };
        for &id in members.voters.union(&members.learners) {
            let node = Node {
                log: founded_by(members.clone()),
                ..Node::default()
            };
            sim.nodes.insert(id, node);
            sim.network.at(0, Event::Start(id));
        }
        sim.network.at(0, Event::Clients);
        sim
    }

    /// Runs with fault injection, and then checks that the quorum recovers.
    pub(crate) fn run(&mut self) {
        self.run_until(SECOND / 2);
        self.network.after(0, Event::Faults);
        self.network.after(0, Event::Operator);
        self.run_until(5 * SECOND);
        self.heal();
    }

    pub(crate) fn run_until(&mut self, end: u64) {
        while let Some(event) = self.network.next(end) {
            self.handle(event);
        }
    }

    fn heal(&mut self) {
        self.network.heal();
        for (&id, node) in &mut self.nodes {
            node.stalled_until = 0;
            self.network.after(0, Event::Start(id));
        }
        let (healed, before) = (self.network.now, self.invariants.acknowledged);
        loop {
            self.run_until(self.network.now + 10 * MILLISECOND);
            let leader = self
                .leader()
                .and_then(|id| self.nodes[&id].process.as_ref());
            let members = leader.map(|process| process.member.membership());
            let is_caught_up = |&id: &VoterId| {
                let process = self.nodes[&id].process.as_ref();
                process.is_some_and(|process| process.state.applied > before)
            };
            let all_caught_up = |members: &Membership| {
                members.outgoing.is_empty()
                    && members.voters.union(&members.learners).all(is_caught_up)
            };
            if self.invariants.acknowledged > before && members.is_some_and(all_caught_up) {
                return;
            }
            assert!(
                self.network.now < healed + 10 * SECOND,
                "no progress after healing"
            );
        }
    }

    /// Returns a node that considers itself the leader.
    pub(crate) fn leader(&self) -> Option<VoterId> {
        let leads = |node: &Node| {
            let process = node.process.as_ref();
            process.is_some_and(|process| process.member.role() == Role::Leader)
        };
        let mut leaders = self.nodes.iter().filter(|(_, node)| leads(node));
        leaders.next().map(|(&id, _)| id)
    }

    fn handle(&mut self, event: Event) {
        let target = match &event {
            Event::Deliver { to: id, .. }
            | Event::Tick(id, _)
            | Event::Synced(id, ..)
            | Event::Refused(id, _) => Some(*id),
            Event::Start(_) | Event::Clients | Event::Operator | Event::Faults => None,
        };
        let node = target.and_then(|id| self.nodes.get(&id));
        let (generation, stalled_until) =
            node.map_or((0, 0), |node| (node.generation, node.stalled_until));
        if stalled_until > self.network.now {
            return self.network.at(stalled_until, event);
        }
        match event {
            Event::Deliver { from, to, message } => self.input(to, |process| {
                process.member.receive(from, &message).unwrap();
            }),
            Event::Tick(id, of) if of == generation => {
                let tick = u64::try_from(TICK.as_micros()).unwrap();
                self.network.after(tick, event);
                self.input(id, |process| process.member.tick());
            }
            Event::Synced(id, of, units, write_id) if of == generation => {
                self.input(id, |process| process.synced(units, write_id));
            }
            Event::Tick(..) | Event::Synced(..) => {}
            Event::Refused(id, down) => {
                self.input(id, |process| process.member.on_connection_refused(down));
            }
            Event::Start(id) => self.start(id),
            Event::Clients => self.clients(),
            Event::Operator => self.operate(),
            Event::Faults => self.inject_faults(),
        }
    }

    pub(crate) fn input(&mut self, id: VoterId, input: impl FnOnce(&mut Process)) {
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let Some(process) = &mut node.process else {
            return;
        };
        input(process);
        let (mut last, mut removed) = (None, Vec::new());
        for output in process.member.outputs() {
            match output {
                Output::Write(write) => {
                    last = write.needs_sync.then_some(write.write_id).max(last);
                    process.disk.write(write);
                }
                Output::Install(write_id, content) => {
                    process.disk.replace(content.clone());
                    process.installing = Some((write_id, content));
                    self.invariants.installs += 1;
                    last = Some(write_id);
                }
                Output::Send(to, message) => self.network.send(id, to, message),
                Output::Commit(entry, data) => {
                    process.state.apply(entry, &data);
                    self.invariants.applied(id, process.state);
                    if process.decided == Some(entry) {
                        self.invariants.acknowledge(entry.index);
                    }
                }
                Output::Read {
                    id: read,
                    is_confirmed,
                } => {
                    let started_at = process.reads.remove(&read).unwrap();
                    if is_confirmed {
                        self.invariants.read(process.state, started_at);
                    }
                }
                Output::Members(members) => {
                    let is_removed = |member: &VoterId| !members.contains(*member);
                    removed.extend(process.known.extract_if(.., is_removed));
                }
            }
        }
        let members = process.member.membership();
        process
            .known
            .extend(members.voters.union(&members.learners));
        if process.member.role() == Role::Leader {
            self.invariants.leads(id, process.member.status().term);
        }
        process.snapshot_if_due();
        process.wants_sync = last.max(process.wants_sync);
        process.sync(id, node.generation, &mut self.network);
        // Shut down removed members as soon as the leader releases them.
        let is_worst_moment = !removed.is_empty() && self.network.rng.percent(30);
        for id in removed {
            self.invariants.removals += u64::from(self.nodes.remove(&id).is_some());
        }
        if is_worst_moment {
            self.power_loss(id, 100 * MILLISECOND);
        }
    }

    fn start(&mut self, id: VoterId) {
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        if node.process.is_none() {
            node.generation += 1;
            let mut process = Process::new(id, std::mem::take(&mut node.log));
            // In half of all runs, term IDs begin at some restart, as they do after an upgrade.
            if self.seed % 2 == 1 && (node.generation > 1 || self.seed % 4 == 1) {
                process.member.enable_term_ids();
            }
            node.process = Some(process);
            let phase = self.network.rng.within(0..25 * MILLISECOND);
            self.network.after(phase, Event::Tick(id, node.generation));
            self.input(id, |_| ());
        }
    }

    /// Cuts a node's power and schedules its restart.
    pub(crate) fn power_loss(&mut self, id: VoterId, down_for: u64) {
        let node = self.nodes.get_mut(&id).unwrap();
        if let Some(mut process) = node.process.take() {
            node.log = process.disk.power_loss(&mut self.network.rng);
            self.network.after(down_for, Event::Start(id));
        }
    }

    /// Submits a proposal, and sometimes a read, to every node. Only leaders accept them.
    fn clients(&mut self) {
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            if self.nodes[&id].stalled_until > self.network.now {
                continue;
            }
            let bits = self.network.rng.bits();
            let acknowledged = self.invariants.acknowledged;
            self.input(id, |process| process.submit(bits, acknowledged));
        }
        self.network.after(3 * MILLISECOND, Event::Clients);
    }
}

impl Process {
    fn new(id: VoterId, log: LogContent) -> Self {
        Self {
            state: State::decode(log.snapshot.last, &log.snapshot.state),
            snapshot: log.snapshot.last.index,
            disk: Disk::new(log.clone()),
            member: Member::open(id, log),
            is_syncing: false,
            wants_sync: None,
            installing: None,
            decided: None,
            reads: BTreeMap::new(),
            known: BTreeSet::new(),
        }
    }

    /// Proposes one decision at a time, based on the applied state, and sometimes starts a read.
    fn submit(&mut self, bits: u64, acknowledged: u64) {
        let (applied, term) = (self.state.applied, self.member.status().term);
        let is_free = |decided: EntryId| decided.index <= applied || decided.term != term;
        if self.decided.is_none_or(is_free) {
            let data = [self.state.last_decision, bits].map(u64::to_le_bytes);
            if let Ok(decided) = self.member.propose(data.concat()) {
                self.decided = Some(decided);
            }
        }
        if bits.is_multiple_of(5)
            && let Ok(read) = self.member.read()
        {
            self.reads.insert(read, acknowledged);
        }
    }

    fn synced(&mut self, units: usize, write_id: WriteId) {
        self.is_syncing = false;
        self.disk.sync(units);
        if let Some((_, content)) = self.installing.take_if(|(written, _)| *written <= write_id) {
            let snapshot = content.snapshot;
            self.state = State::decode(snapshot.last, &snapshot.state);
            self.snapshot = snapshot.last.index;
        }
        self.member.persisted(write_id);
    }

    fn snapshot_if_due(&mut self) {
        let is_due = self.state.applied >= self.snapshot + SNAPSHOT_ENTRIES;
        if self.installing.is_none() && (is_due || self.member.is_snapshot_wanted()) {
            let content = self.member.snapshot(self.state.encode());
            assert_eq!(content.snapshot.last.index, self.state.applied);
            self.snapshot = self.state.applied;
            self.disk.replace(content);
        }
    }

    /// Starts a sync if one is needed and none is in progress.
    fn sync(&mut self, id: VoterId, generation: u32, network: &mut Network) {
        if !self.is_syncing
            && let Some(write_id) = self.wants_sync.take()
        {
            self.is_syncing = true;
            let time = network.rng.within(network.sync.clone());
            let event = Event::Synced(id, generation, self.disk.unsynced(), write_id);
            network.after(time, event);
        }
    }
}

/// Starts an empty node with an ID that has never been a member.
pub(crate) fn new_member(sim: &mut SimRun) -> VoterId {
    sim.next_node += 1;
    let id = voter(sim.next_node);
    sim.nodes.insert(id, Node::default());
    sim.network.after(0, Event::Start(id));
    id
}
