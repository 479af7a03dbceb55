//! The simulation's clock, network and event loop.

use std::collections::BTreeMap;
use std::time::Duration;

use replica::Durability;
use types::Monotonic;

use crate::simulation::controller::Controller;
use crate::simulation::disk::Disk;
use crate::simulation::messages::{Event, Message};
use crate::simulation::nodes::{NODES_MAX, Nodes};
use crate::simulation::process::Process;
use crate::simulation::promises::Promises;
use chance::Chance;

pub(crate) const CONTROLLER: usize = NODES_MAX;
pub(crate) const CLIENT: usize = NODES_MAX + 1;
const HOSTS: usize = NODES_MAX + 2;

/// The length of the fault injection phase.
pub(crate) const TROUBLE_MS: u64 = 20_000;
/// The time allowed for the cluster to recover after the faults end.
const HEALING_MS: u64 = 10_000;

/// The parameters of a run other than its seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) replicas: usize,
    pub(crate) durability: Durability,
}

/// A machine that runs one broker.
pub(crate) struct Node {
    pub(crate) disk: Disk,
    /// A disk that was removed and may be put back.
    pub(crate) shelf: Option<Disk>,
    pub(crate) process: Process,
    pub(crate) is_up: bool,
    /// Incremented when a process exits, so that its remaining events are ignored.
    pub(crate) life: u64,
    /// Incremented on each reboot.
    pub(crate) boot: u64,
    pub(crate) paused_until: u64,
    /// The extra latency of every sync.
    pub(crate) slow_ms: u64,
}

/// The fault rates of one run.
pub(crate) struct Weather {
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

impl Weather {
    fn draw(chance: &mut Chance) -> Self {
        let loses = chance.permille(500);
        Self {
            loss_permille: if loses { chance.between(0, 100) } else { 0 },
            repeat_permille: chance.between(0, 200),
            delay_ms: chance.between(1, 15),
            late_permille: [3, 3, 30, 100][chance.below(4)],
            calm_ms: [300, 700, 1_500, 1_500][chance.below(4)],
            is_harsh: chance.permille(500),
        }
    }
}

pub(crate) struct World {
    kind: Kind,
    pub(crate) count: usize,
    pub(crate) now_ms: u64,
    pub(crate) chance: Chance,
    pub(crate) weather: Weather,
    pub(crate) nodes: Vec<Node>,
    pub(crate) controller: Controller,
    pub(crate) promises: Promises,
    /// Whether messages are dropped, indexed by sender and then receiver.
    pub(crate) is_cut: [[bool; HOSTS]; HOSTS],
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    /// The number of records that clients have sent.
    produced: u64,
    produced_before_healing: u64,
    is_served: bool,
    pub(crate) acknowledged: u64,
    /// The trace of the run, if tracing is enabled.
    story: Option<Vec<String>>,
}

impl World {
    pub(crate) fn new(seed: u64, kind: Kind, is_told: bool) -> Self {
        let mut chance = Chance::new(seed);
        let weather = Weather::draw(&mut chance);
        let count = kind.replicas;
        let controller = Controller::new(count, chance.between(350, 1_500));
        let slow_ms = if chance.permille(300) {
            chance.between(5, 200)
        } else {
            0
        };
        let node = |index| Node {
            disk: Disk::blank(controller.directories[index], 1),
            shelf: None,
            process: Process::default(),
            is_up: false,
            life: 0,
            boot: 1,
            paused_until: 0,
            slow_ms,
        };
        Self {
            kind,
            count,
            now_ms: 0,
            chance,
            weather,
            nodes: (0..count).map(node).collect(),
            controller,
            promises: Promises::new(count),
            is_cut: [[false; HOSTS]; HOSTS],
            events: BTreeMap::new(),
            event_count: 0,
            produced: 0,
            produced_before_healing: u64::MAX,
            is_served: false,
            acknowledged: 0,
            story: is_told.then(Vec::new),
        }
    }

    /// Injects faults and then lets the cluster recover. Panics if an invariant is violated.
    pub(crate) fn live(&mut self) {
        for node in 0..self.count {
            self.start(node);
        }
        self.after(1, Event::Produce);
        self.after(25, Event::Fence);
        self.after(500, Event::Trouble);
        self.after(TROUBLE_MS, Event::Heal);
        while let Some(((at, _), event)) = self.events.pop_first() {
            if at > TROUBLE_MS + HEALING_MS {
                break;
            }
            self.now_ms = at;
            self.happen(event);
            if self.promises.is_over() {
                return;
            }
        }
        assert!(
            self.is_served,
            "offline: nothing was acknowledged after healing"
        );
        self.check_that_all_is_whole();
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
        let index = self.chance.below(nodes.count());
        nodes.iter().nth(index).unwrap()
    }

    pub(crate) fn log(&mut self, line: impl Fn() -> String) {
        if let Some(story) = &mut self.story {
            story.push(format!("{:>6} {}", self.now_ms, line()));
        }
    }

    /// Returns the last lines of the trace.
    pub(crate) fn story(&self) -> String {
        let lines = self.story.iter().flatten();
        let skipped = lines.clone().count().saturating_sub(STORY_LINES);
        lines.skip(skipped).cloned().collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn send(&mut self, from: usize, to: usize, message: Message) {
        if self.is_cut[from][to] || self.chance.permille(self.weather.loss_permille) {
            return;
        }
        let is_repeated = self.chance.permille(self.weather.repeat_permille);
        let message = Box::new(message);
        let copy = is_repeated.then(|| message.clone());
        for message in copy.into_iter().chain([message]) {
            let mut delay = self.chance.between(1, 1 + self.weather.delay_ms);
            if self.chance.permille(20) {
                delay += self.chance.between(0, 400);
            }
            if self.chance.permille(self.weather.late_permille) {
                delay += self.chance.between(0, 4_000);
            }
            self.after(delay, Event::Deliver { from, to, message });
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, message } => self.deliver(from, to, message),
            Event::Wake { node, life } if self.lives(node, life) => self.wake(node),
            Event::Synced { node, life, .. } if self.lives(node, life) => self.on_synced(event),
            Event::Reshaped { node, life } if self.lives(node, life) => self.on_reshaped(node),
            Event::Recovered { node, life } if self.lives(node, life) => self.recover(node),
            Event::Start { node, life } => {
                if self.nodes[node].life == life && !self.nodes[node].is_up {
                    self.start(node);
                }
            }
            Event::Wake { .. }
            | Event::Synced { .. }
            | Event::Reshaped { .. }
            | Event::Recovered { .. } => {}
            Event::MinimumInFile { node, min_isr } => {
                self.nodes[node].process.min_in_file = min_isr;
            }
            Event::Produce => self.produce(),
            Event::Fence => {
                self.fence();
                self.after(25, Event::Fence);
            }
            Event::Trouble => {
                if self.now_ms < TROUBLE_MS {
                    self.trouble();
                    let calm = self.chance.between(20, self.weather.calm_ms);
                    self.after(calm, Event::Trouble);
                }
            }
            Event::RackPowerFails => {
                if self.now_ms < TROUBLE_MS {
                    self.crash_rack(true);
                }
            }
            Event::Heal => {
                self.produced_before_healing = self.produced;
                self.heal();
            }
        }
    }

    fn lives(&self, node: usize, life: u64) -> bool {
        self.nodes[node].life == life && self.nodes[node].is_up
    }

    /// Delivers a message, or postpones it if the receiver is paused.
    fn deliver(&mut self, from: usize, to: usize, message: Box<Message>) {
        if to == CLIENT {
            return self.on_produced(&message);
        }
        if to == CONTROLLER {
            return self.ask_controller(from, *message);
        }
        let node = &self.nodes[to];
        if !node.is_up {
            return;
        }
        if node.paused_until > self.now_ms {
            let delay = node.paused_until - self.now_ms;
            return self.after(delay, Event::Deliver { from, to, message });
        }
        let life = node.life;
        self.log(|| format!("{from} to {to}: {message:?}"));
        match *message {
            Message::Produce { value } => self.on_produce(to, value),
            Message::Fetch(asked) => self.on_fetch(to, asked),
            Message::Fetched {
                asked,
                answer,
                records,
            } if asked.life == life => self.on_fetched(to, &asked.fetch, &answer, &records),
            Message::FetchRefused(asked) if asked.life == life => {
                self.on_fetch_refused(to, &asked.fetch);
            }
            Message::Fetched { .. } | Message::FetchRefused(_) => {}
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
            Message::Committed(metadata) => self.learn(to, metadata),
            other => panic!("{other:?} is not for a broker"),
        }
    }

    fn ask_controller(&mut self, from: usize, message: Message) {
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
        let to = if self.chance.permille(150) {
            Some(self.chance.below(self.count))
        } else {
            self.controller.metadata.leader
        };
        if let Some(to) = to {
            self.send(CLIENT, to, Message::Produce { value });
        }
        let pause = self.chance.between(4, 30);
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
const STORY_LINES: usize = 300;
