//! One partition of `__transaction_state`, and the drivers of its current and former leaders.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use transaction::{
    Action, Coordinator, Phase, Producer, Record, Request, RequestId, Settings, TransactionError,
    TransactionalId,
};
use types::{ByteCount, EpochOffset, Monotonic, ProducerId};

use super::network::{Caller, Delivery, Event, Leader, Network};
use crate::support::{location, partition};

pub(super) const NODES: usize = 3;
const MARKER_RETRY_MS: u64 = 60;

const SETTINGS: Settings = Settings {
    timeout_max: Duration::from_secs(1),
    id_expiration: Duration::from_millis(2_500),
    ids_max: 100,
    memory_max: ByteCount::mib(1),
    restore: None,
};

struct Driver {
    node: usize,
    coordinator: Coordinator,
    /// The records in the order of the log, and whether the coordinator awaits their commit.
    uncommitted: VecDeque<(Record, bool)>,
    callers: BTreeMap<RequestId, (Caller, Request)>,
    /// The markers that are not acknowledged yet, by producer, decision and partition.
    sending: BTreeSet<(ProducerId, Option<EpochOffset>, usize)>,
    timer: Option<Monotonic>,
    /// The partitions' leader epochs. A replaced coordinator learns of no later ones, because the
    /// metadata log has its replacement first.
    leader_epochs: Vec<u32>,
}

pub(super) struct Coordinators {
    log: Vec<(Record, EpochOffset)>,
    /// The drivers by their leader epochs.
    drivers: BTreeMap<i32, Driver>,
    epoch: i32,
    next_number: u64,
}

impl Coordinators {
    /// Starts with the given IDs at the given epochs, or with unknown IDs.
    pub(super) fn new(known: &[(TransactionalId, i16)]) -> Self {
        let mut this = Self {
            log: Vec::new(),
            drivers: BTreeMap::new(),
            epoch: 0,
            next_number: 100,
        };
        for ((id, epoch), producer) in known.iter().zip(0..) {
            this.commit(&crate::support::empty(id, Producer::new(producer, *epoch)));
        }
        this
    }

    /// Returns the current coordinator's node, or sometimes what stale metadata would name.
    pub(super) fn find(&self, net: &mut Network) -> usize {
        let stale = net.rng.pick_of(self.drivers.values().map(|it| it.node));
        let stale = stale.filter(|_| net.rng.percent(60));
        stale.unwrap_or_else(|| self.drivers[&self.epoch].node)
    }

    pub(super) fn is_current(&self, node: usize) -> bool {
        self.drivers[&self.epoch].node == node
    }

    fn commit(&mut self, record: &Record) -> EpochOffset {
        let at = location(self.epoch, self.log.len());
        let decoded = Record::decode(&record.key(), record.value().as_deref());
        self.log.push((decoded.unwrap(), at));
        at
    }

    /// Elects a coordinator. It inherits some of the uncommitted records.
    pub(super) fn fail_over(&mut self, net: &mut Network, leader_epochs: Vec<u32>) {
        if let Some(old) = self.drivers.get_mut(&self.epoch) {
            let mut inherited = std::mem::take(&mut old.uncommitted);
            inherited.truncate(net.rng.below(inherited.len() + 1));
            let delay = net.rng.choose(&[0, 0, 100, 600]);
            net.after(delay, Event::Resign(self.epoch));
            for (record, _) in inherited {
                self.commit(&record);
            }
        }
        self.epoch += 1;
        let mut coordinator = Coordinator::new(SETTINGS);
        let is_compacted = net.rng.percent(50);
        for (index, (record, at)) in self.log.iter().enumerate() {
            let later = &self.log[index + 1..];
            if !is_compacted || later.iter().all(|(it, _)| it.id != record.id) {
                coordinator.replay(record.clone(), *at);
            }
        }
        let actions = std::iter::from_fn(|| coordinator.activate(net.now()));
        let actions = actions.flatten().collect();
        let node = net.rng.below(NODES);
        self.drivers.retain(|_, driver| driver.node != node);
        let driver = Driver {
            node,
            coordinator,
            uncommitted: VecDeque::new(),
            callers: BTreeMap::new(),
            sending: BTreeSet::new(),
            timer: None,
            leader_epochs,
        };
        self.drivers.insert(self.epoch, driver);
        self.execute(net, self.epoch, actions);
    }

    pub(super) fn leader_changed(&mut self, leader: Leader) {
        let driver = self.drivers.get_mut(&self.epoch).unwrap();
        driver.leader_epochs[leader.partition] = leader.epoch;
    }

    pub(super) fn resign(&mut self, epoch: i32) {
        self.drivers.remove(&epoch);
    }

    pub(super) fn request(&mut self, net: &mut Network, node: usize, request: Request, by: Caller) {
        let Some((&epoch, driver)) = self.drivers.iter_mut().find(|(_, it)| it.node == node) else {
            return net.send(Event::Response(by, Err(TransactionError::NotCoordinator)));
        };
        self.next_number += 1;
        let request_id = RequestId(self.next_number);
        driver.callers.insert(request_id, (by, request.clone()));
        let actions = driver.coordinator.request(net.now(), request_id, request);
        self.execute(net, epoch, actions);
    }

    pub(super) fn commit_record(&mut self, net: &mut Network, epoch: i32) {
        if epoch != self.epoch {
            return;
        }
        let driver = self.drivers.get_mut(&epoch).unwrap();
        let (record, is_awaited) = driver.uncommitted.pop_front().unwrap();
        if !is_awaited {
            self.commit(&record);
            return;
        }
        let at = (net.is_reliable || !net.rng.percent(2)).then(|| self.commit(&record));
        let now = net.now();
        self.step(net, epoch, |coordinator| match at {
            Some(at) => coordinator.committed(now, &record.id, at),
            None => coordinator.append_failed(now, &record.id),
        });
    }

    pub(super) fn allocated(&mut self, net: &mut Network, epoch: i32) {
        self.next_number += 1;
        let (now, id) = (net.now(), ProducerId(self.next_number.cast_signed()));
        self.step(net, epoch, |it| it.producer_id_allocated(now, id));
    }

    pub(super) fn timer(&mut self, net: &mut Network, epoch: i32) {
        let now = net.now();
        if let Some(driver) = self.drivers.get_mut(&epoch)
            && driver.timer.take_if(|at| *at <= now.monotonic).is_some()
        {
            self.step(net, epoch, |it| it.expire(now));
        }
    }

    pub(super) fn send_marker(&mut self, net: &mut Network, delivery: Delivery) {
        let key = delivery.key();
        let driver = self.drivers.get(&delivery.coordinator);
        if let Some(driver) = driver.filter(|it| it.sending.contains(&key)) {
            let leader = Leader {
                partition: delivery.partition,
                epoch: driver.leader_epochs[delivery.partition],
            };
            net.send_internal(Event::Marker(leader, delivery.clone()));
            net.after(MARKER_RETRY_MS, Event::SendMarker(delivery));
        }
    }

    pub(super) fn marked(&mut self, net: &mut Network, delivery: &Delivery) {
        if let Some(driver) = self.drivers.get_mut(&delivery.coordinator) {
            let key = delivery.key();
            driver.sending.remove(&key);
        }
        let (now, marked) = (net.now(), [partition(delivery.partition)]);
        self.step(net, delivery.coordinator, |it| {
            it.markers_committed(now, &delivery.id, &delivery.marker, &marked)
        });
    }

    /// Returns an ID whose transaction has not finished, although it does not use `offline`.
    pub(super) fn unfinished(&self, offline: Option<usize>) -> Option<&TransactionalId> {
        // Each ID's phase, and whether its latest Ongoing record names the offline partition.
        let mut latest = BTreeMap::new();
        for (record, _) in &self.log {
            let (phase, is_blocked) = latest.entry(&record.id).or_insert((None, false));
            *phase = record.state.as_ref().map(|it| it.phase);
            match &record.state {
                Some(state) if state.phase == Phase::Ongoing => {
                    *is_blocked =
                        offline.is_some_and(|it| state.partitions.contains(&partition(it)));
                }
                _ => *is_blocked &= *phase == Some(Phase::Prepare),
            }
        }
        latest.into_iter().find_map(|(id, state)| {
            matches!(
                state,
                (Some(Phase::Ongoing), _) | (Some(Phase::Prepare), false)
            )
            .then_some(id)
        })
    }

    fn step(
        &mut self,
        net: &mut Network,
        epoch: i32,
        step: impl FnOnce(&mut Coordinator) -> Vec<Action>,
    ) {
        if let Some(driver) = self.drivers.get_mut(&epoch) {
            let actions = step(&mut driver.coordinator);
            self.execute(net, epoch, actions);
        }
    }

    fn execute(&mut self, net: &mut Network, epoch: i32, actions: Vec<Action>) {
        let driver = self.drivers.get_mut(&epoch).unwrap();
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                Action::Append(record) => {
                    driver.uncommitted.push_back((record, true));
                    net.soon(Event::CommitRecord(epoch));
                }
                Action::AppendComplete(record) => {
                    let at = location(epoch, self.log.len() + driver.uncommitted.len());
                    actions.extend(driver.coordinator.committed(net.now(), &record.id, at));
                    driver.uncommitted.push_back((record, false));
                    net.soon(Event::CommitRecord(epoch));
                }
                Action::WriteMarkers {
                    id,
                    marker,
                    partitions,
                } => {
                    for partition in partitions.iter().map(|it| it.index.index()) {
                        let delivery = Delivery {
                            coordinator: epoch,
                            id: id.clone(),
                            marker,
                            partition,
                        };
                        driver.sending.insert(delivery.key());
                        net.soon(Event::SendMarker(delivery));
                    }
                }
                Action::AllocateProducerId => net.soon(Event::Allocated(epoch)),
                Action::Reply {
                    request_id,
                    mut response,
                    needs_leadership_check,
                } => {
                    if needs_leadership_check && epoch != self.epoch {
                        response = Err(TransactionError::NotCoordinator);
                    }
                    let (caller, request) = driver.callers.remove(&request_id).expect("one reply");
                    match (caller, response) {
                        (Caller::Client(attempt), Err(TransactionError::DoubtfulConnection)) => {
                            net.after(5, Event::Doubted(driver.node, request, attempt));
                        }
                        (caller, response) => net.send(Event::Response(caller, response)),
                    }
                }
            }
        }
        if let Some(deadline) = driver.coordinator.deadline()
            && driver.timer.is_none_or(|armed| deadline < armed)
        {
            driver.timer = Some(deadline);
            let delay = deadline.since(net.now().monotonic).as_millis();
            net.after(delay.try_into().unwrap(), Event::Timer(epoch));
        }
    }
}
