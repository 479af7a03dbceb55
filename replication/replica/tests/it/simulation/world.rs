//! The simulation's clock, network and event loop.

use std::collections::BTreeMap;
use std::time::Duration;

use replica::Durability;
use rng::Rng;
use types::Monotonic;

use crate::simulation::controller::Controller;
use crate::simulation::disk::Disk;
use crate::simulation::invariants::Invariants;
use crate::simulation::messages::{Event, Message, NODES_MAX, Nodes};
use crate::simulation::process::Process;

pub(crate) const CONTROLLER: usize = NODES_MAX;
pub(crate) const CLIENT: usize = NODES_MAX + 1;
const HOSTS: usize = NODES_MAX + 2;

/// The length of the fault injection phase.
pub(crate) const FAULTS_MS: u64 = 20_000;
/// The time allowed for the cluster to recover after the faults end.
const RECOVERY_MS: u64 = 10_000;

/// The parameters of a run other than its seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) replicas: usize,
    pub(crate) durability: Durability,
    /// Whether leaders send a new high watermark without completing the parked fetch.
    pub(crate) keeps_fetches: bool,
    /// Whether most fetches stay open after a response with records.
    pub(crate) streams: bool,
    /// Whether responses get false gaps, and disks get records from another history.
    pub(crate) alters_records: bool,
}

/// A machine that runs one broker.
pub(crate) struct Node {
    pub(crate) disk: Disk,
    /// A disk that was removed and may be put back.
    pub(crate) spare_disk: Option<Disk>,
    pub(crate) process: Process,
    pub(crate) is_up: bool,
    /// Incremented when a process exits, so that its remaining events are ignored.
    pub(crate) generation: u64,
    /// Incremented on each reboot.
    pub(crate) boot: u64,
    pub(crate) paused_until: u64,
    /// The extra latency of every sync.
    pub(crate) slow_ms: u64,
}

/// The fault rates of one run.
pub(crate) struct FaultProfile {
    pub(crate) loss_permille: u64,
    repeat_permille: u64,
    delay_ms: u64,
    /// The share of messages that are delayed by seconds.
    pub(crate) late_permille: u64,
    /// The maximum interval between two faults.
    pub(crate) calm_ms: u64,
    /// Whether half or more of the replicas may have lost data at the same time.
    pub(crate) is_harsh: bool,
}

impl FaultProfile {
    fn draw(rng: &mut Rng) -> Self {
        let loses = rng.permille(500);
        Self {
            loss_permille: if loses { rng.between(0, 100) } else { 0 },
            repeat_permille: rng.between(0, 200),
            delay_ms: rng.between(1, 15),
            late_permille: [3, 3, 30, 100][rng.below(4)],
            calm_ms: [300, 700, 1_500, 1_500][rng.below(4)],
            is_harsh: rng.permille(500),
        }
    }
}

pub(crate) struct World {
    pub(crate) kind: Kind,
    pub(crate) count: usize,
    pub(crate) now_ms: u64,
    pub(crate) rng: Rng,
    pub(crate) profile: FaultProfile,
    pub(crate) nodes: Vec<Node>,
    pub(crate) controller: Controller,
    pub(crate) invariants: Invariants,
    /// Whether messages are dropped, indexed by sender and then receiver.
    pub(crate) is_blocked: [[bool; HOSTS]; HOSTS],
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    /// The number of records that clients have sent.
    produced: u64,
    produced_before_healing: u64,
    is_served: bool,
    pub(crate) acknowledged: u64,
    /// The trace of the run, if tracing is enabled.
    trace: Option<Vec<String>>,
}

impl World {
    pub(crate) fn new(seed: u64, kind: Kind, is_traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let profile = FaultProfile::draw(&mut rng);
        let count = kind.replicas;
        let controller = Controller::new(count, rng.between(350, 1_500));
        let slow_ms = if rng.permille(300) {
            rng.between(5, 200)
        } else {
            0
        };
        let node = |index| Node {
            disk: Disk::blank(controller.directories[index], 1),
            spare_disk: None,
            process: Process::default(),
            is_up: false,
            generation: 0,
            boot: 1,
            paused_until: 0,
            slow_ms,
        };
        Self {
            kind,
            count,
            now_ms: 0,
            rng,
            profile,
            nodes: (0..count).map(node).collect(),
            controller,
            invariants: Invariants::new(count),
            is_blocked: [[false; HOSTS]; HOSTS],
            events: BTreeMap::new(),
            event_count: 0,
            produced: 0,
            produced_before_healing: u64::MAX,
            is_served: false,
            acknowledged: 0,
            trace: is_traced.then(Vec::new),
        }
    }

    /// Injects faults and then lets the cluster recover. Panics if an invariant is violated.
    pub(crate) fn run(&mut self) {
        for node in 0..self.count {
            self.start(node);
        }
        self.after(1, Event::Produce);
        self.after(25, Event::Fence);
        self.after(500, Event::InjectedFault);
        self.after(FAULTS_MS, Event::Heal);
        while let Some(((at, _), event)) = self.events.pop_first() {
            if at > FAULTS_MS + RECOVERY_MS {
                break;
            }
            self.now_ms = at;
            self.handle(event);
            if self.invariants.is_over() {
                return;
            }
        }
        assert!(
            self.is_served,
            "offline: nothing was acknowledged after healing"
        );
        self.check_recovered();
    }

    pub(crate) fn now(&self) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(self.now_ms))
    }

    pub(crate) fn is_os(&self) -> bool {
        self.durability() == Durability::Written
    }

    pub(crate) fn durability(&self) -> Durability {
        self.kind.durability
    }

    pub(crate) fn after(&mut self, delay_ms: u64, event: Event) {
        self.event_count += 1;
        let at = self.now_ms + delay_ms;
        self.events.insert((at, self.event_count), event);
    }

    pub(crate) fn pick(&mut self, nodes: Nodes) -> usize {
        let index = self.rng.below(nodes.count());
        nodes.iter().nth(index).unwrap()
    }

    pub(crate) fn log(&mut self, line: impl Fn() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>6} {}", self.now_ms, line()));
        }
    }

    /// Returns the last lines of the trace.
    pub(crate) fn trace(&self) -> String {
        let lines = self.trace.iter().flatten();
        let skipped = lines.clone().count().saturating_sub(TRACE_LINES);
        lines.skip(skipped).cloned().collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn send(&mut self, from: usize, to: usize, message: Message) {
        if self.is_blocked[from][to] || self.rng.permille(self.profile.loss_permille) {
            return;
        }
        let is_repeated = self.rng.permille(self.profile.repeat_permille);
        let message = Box::new(message);
        let copy = is_repeated.then(|| message.clone());
        for message in copy.into_iter().chain([message]) {
            let mut delay = self.rng.between(1, 1 + self.profile.delay_ms);
            if self.rng.permille(20) {
                delay += self.rng.between(0, 400);
            }
            if self.rng.permille(self.profile.late_permille) {
                delay += self.rng.between(0, 4_000);
            }
            self.after(delay, Event::Deliver { from, to, message });
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, message } => self.deliver(from, to, message),
            Event::Wake { node, generation } if self.is_running(node, generation) => {
                self.wake(node);
            }
            Event::Synced {
                node, generation, ..
            } if self.is_running(node, generation) => self.on_synced(event),
            Event::Truncated { node, generation } if self.is_running(node, generation) => {
                self.on_truncated(node);
            }
            Event::Recovered { node, generation } if self.is_running(node, generation) => {
                self.recover(node);
            }
            Event::Start { node, generation } => {
                if self.nodes[node].generation == generation && !self.nodes[node].is_up {
                    self.start(node);
                }
            }
            Event::Wake { .. }
            | Event::Synced { .. }
            | Event::Truncated { .. }
            | Event::Recovered { .. } => {}
            Event::MinimumInFile { node, min_isr } => {
                self.nodes[node].process.min_in_file = min_isr;
            }
            Event::Produce => self.produce(),
            Event::Fence => {
                self.fence();
                self.after(25, Event::Fence);
            }
            Event::InjectedFault => {
                if self.now_ms < FAULTS_MS {
                    self.inject_fault();
                    let calm = self.rng.between(20, self.profile.calm_ms);
                    self.after(calm, Event::InjectedFault);
                }
            }
            Event::RackPowerFails => {
                if self.now_ms < FAULTS_MS {
                    self.crash_rack(true);
                }
            }
            Event::Heal => {
                self.produced_before_healing = self.produced;
                self.heal();
            }
        }
    }

    fn is_running(&self, node: usize, generation: u64) -> bool {
        self.nodes[node].generation == generation && self.nodes[node].is_up
    }

    /// Delivers a message, or postpones it if the receiver is paused.
    fn deliver(&mut self, from: usize, to: usize, message: Box<Message>) {
        if to == CLIENT {
            return self.on_produced(&message);
        }
        if to == CONTROLLER {
            return self.deliver_to_controller(from, *message);
        }
        let node = &self.nodes[to];
        if !node.is_up {
            return;
        }
        if node.paused_until > self.now_ms {
            let delay = node.paused_until - self.now_ms;
            return self.after(delay, Event::Deliver { from, to, message });
        }
        let generation = node.generation;
        self.log(|| format!("{from} to {to}: {message:?}"));
        match *message {
            Message::Produce { value } => self.on_produce(to, value),
            Message::Fetch(sent) => self.on_fetch(to, sent),
            Message::Fetched {
                sent,
                response,
                records,
            } if sent.generation == generation => {
                self.on_fetched(to, &sent.fetch, &response, &records);
            }
            Message::FetchRefused(sent) if sent.generation == generation => {
                self.on_fetch_refused(to, &sent.fetch);
            }
            Message::HighWatermark(sent, high_watermark) if sent.generation == generation => {
                self.on_high_watermark(to, &sent.fetch, high_watermark);
            }
            Message::Fetched { .. } | Message::HighWatermark(..) | Message::FetchRefused(_) => {}
            Message::RegisterRefused { refused, current } => {
                self.on_register_refused(to, refused, current);
            }
            Message::Registered { accepted, metadata } => {
                self.on_registered(to, accepted, metadata);
            }
            Message::StaleBrokerEpoch { broker_epoch } => {
                if self.nodes[to].process.broker_epoch == Some(broker_epoch) {
                    self.stop(to, 10);
                }
            }
            Message::Committed(metadata) => self.apply_metadata(to, metadata),
            other => panic!("{other:?} is not for a broker"),
        }
    }

    fn deliver_to_controller(&mut self, from: usize, message: Message) {
        match message {
            Message::Register(registration) => self.on_register(from, registration),
            Message::Heartbeat {
                broker_epoch,
                leader_epoch,
                log,
            } => self.on_heartbeat(from, broker_epoch, leader_epoch, log),
            Message::Alter(proposal) => self.on_alter(from, &proposal),
            other => panic!("{other:?} is not for the controller"),
        }
    }

    /// Sends a record, usually to the current leader.
    fn produce(&mut self) {
        self.produced += 1;
        let value = self.produced;
        let to = if self.rng.permille(150) {
            Some(self.rng.below(self.count))
        } else {
            self.controller.metadata.leader
        };
        if let Some(to) = to {
            self.send(CLIENT, to, Message::Produce { value });
        }
        let pause = self.rng.between(4, 30);
        self.after(pause, Event::Produce);
    }

    fn on_produced(&mut self, message: &Message) {
        let Message::Produced { value } = message else {
            panic!("{message:?} is not for a client")
        };
        self.acknowledged += 1;
        self.is_served |= *value > self.produced_before_healing;
    }
}

/// The number of trace lines to print for a failed run.
const TRACE_LINES: usize = 300;
