//! Runs one seed: a period with faults, a quiet period, and the final checks.

use transaction::{Request, Resolution, Response, TransactionError, TransactionalId};

use super::client::{Client, PARTITIONS, TRANSACTION_TIMEOUT_MS};
use super::coordinators::Coordinators;
use super::invariants::{History, Violation};
use super::network::{Batch, Caller, Event, Leader, Network, Outcome};
use super::partition::Partition;
use crate::support::partition;

const FAULTY_MS: u64 = 4_000;

/// The time for the last delayed messages, a retried append, a timeout and its Complete record.
const QUIET_MS: u64 = 3_500 + TRANSACTION_TIMEOUT_MS as u64;

struct World {
    net: Network,
    ids: Vec<TransactionalId>,
    coordinators: Coordinators,
    partitions: Vec<Partition>,
    clients: Vec<Client>,
    history: History,
    /// Whether every event is printed.
    is_traced: bool,
}

/// Returns the number of committed transactions.
pub(super) fn run(seed: u64, is_traced: bool) -> Result<usize, Violation> {
    let mut net = Network::new(seed);
    let ids: Vec<TransactionalId> = ["a", "b"].map(|it| it.parse().unwrap()).into();
    let near_last_epoch = |id: &TransactionalId| {
        let left = i16::try_from(net.rng.below(4)).unwrap();
        net.rng.percent(40).then(|| (id.clone(), 32_765 - left))
    };
    let known: Vec<_> = ids.iter().filter_map(near_last_epoch).collect();
    let mut world = World {
        net,
        ids,
        coordinators: Coordinators::new(&known),
        partitions: (0..PARTITIONS).map(Partition::new).collect(),
        clients: Vec::new(),
        history: History::default(),
        is_traced,
    };
    world.elect_coordinator();
    world.net.after(0, Event::Fault);
    world.run_until(FAULTY_MS)?;
    world.net.is_reliable = true;
    world.clients.iter_mut().for_each(Client::vanish);
    world.run_until(FAULTY_MS + QUIET_MS)?;
    world.check()
}

impl World {
    fn run_until(&mut self, end_ms: u64) -> Result<(), Violation> {
        while let Some(event) = self.net.next_before(end_ms) {
            let at = self.net.now_ms;
            if self.is_traced {
                println!("{at} {event:?}");
            }
            self.handle(event)
                .map_err(|it| format!("at {at} ms, {it}"))?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        let (net, coordinators) = (&mut self.net, &mut self.coordinators);
        match event {
            Event::Wake(attempt) => {
                let client = &mut self.clients[attempt.client];
                if client.is_current(attempt) {
                    let node = coordinators.find(net);
                    client.send(net, &mut self.history, node);
                }
            }
            Event::Request(node, request, by) => coordinators.request(net, node, request, by),
            Event::Response(caller, outcome) => return self.respond(caller, outcome),
            Event::Produce(partition, batch) => self.produce(partition, batch),
            Event::CommitRecord(epoch) => coordinators.commit_record(net, epoch),
            Event::Allocated(epoch) => coordinators.allocated(net, epoch),
            Event::Timer(epoch) => coordinators.timer(net, epoch),
            Event::Resign(epoch) => coordinators.resign(epoch),
            Event::SendMarker(delivery) => coordinators.send_marker(net, delivery),
            Event::Marker(leader, delivery) => {
                if let Some(partition) = led_by(&mut self.partitions, leader) {
                    partition.marker(net, delivery);
                }
            }
            Event::Marked(delivery) => coordinators.marked(net, &delivery),
            Event::Replicated(leader, end) => {
                if let Some(partition) = led_by(&mut self.partitions, leader) {
                    partition.replicated(net, end);
                }
            }
            Event::Fault if net.is_reliable => {}
            Event::Fault => self.fault(),
        }
        Ok(())
    }

    fn produce(&mut self, index: usize, batch: Batch) {
        if !self.partitions[index].produce(&mut self.net, &batch) {
            let request = Request::Confirm {
                claim: batch.claim.clone(),
                partitions: vec![partition(index)],
            };
            let caller = Caller::Confirming(self.partitions[index].leader, batch);
            self.call_coordinator(request, caller);
        }
    }

    fn call_coordinator(&mut self, request: Request, by: Caller) {
        let node = self.coordinators.find(&mut self.net);
        self.net.send_internal(Event::Request(node, request, by));
    }

    fn respond(&mut self, caller: Caller, outcome: Outcome) -> Result<(), Violation> {
        match caller {
            Caller::Client(attempt) if self.clients[attempt.client].is_current(attempt) => {
                self.clients[attempt.client].receive(&mut self.net, &mut self.history, outcome)
            }
            Caller::Client(_) => Ok(()),
            Caller::Confirming(leader, batch) => {
                let confirmation = outcome.and_then(|response| match response {
                    Response::Confirmed(all) => all[0].ok_or(TransactionError::NotAdded),
                    other => unreachable!("{other:?}"),
                });
                let partition = led_by(&mut self.partitions, leader);
                partition.map_or(Ok(()), |it| {
                    it.confirmed(&mut self.net, &batch, confirmation)
                })
            }
            Caller::Resolving(leader, producer, first) => {
                let is_unknown = outcome == Ok(Response::Resolved(Resolution::Unknown));
                let partition = led_by(&mut self.partitions, leader);
                if is_unknown && partition.is_some_and(|it| it.open().contains(&(producer, first)))
                {
                    return Err(format!(
                        "no coordinator has the transaction of {producer:?}"
                    ));
                }
                Ok(())
            }
        }
    }

    fn fault(&mut self) {
        let index = self.net.rng.below(PARTITIONS);
        match self.net.rng.below(100) {
            0..12 => self.elect_coordinator(),
            12..35 => {
                self.partitions[index].fail_over(&mut self.net);
                let leader = self.partitions[index].leader;
                self.coordinators.leader_changed(leader);
            }
            35..37 => {
                // The ID's running instance becomes a zombie.
                let id = self.net.rng.choose(&self.ids);
                self.start_client(id);
            }
            37..39 => {
                let running = self.clients.iter_mut().rfind(|it| it.is_running());
                running.into_iter().for_each(Client::vanish);
            }
            _ => self.resolve(index),
        }
        for id in self.ids.clone() {
            let has_client = self
                .clients
                .iter()
                .any(|it| it.is_running() && *it.id() == id);
            if !has_client && self.net.rng.percent(30) {
                self.start_client(id);
            }
        }
        let pause = self.net.rng.between(1, 60);
        self.net.after(pause, Event::Fault);
    }

    fn elect_coordinator(&mut self) {
        let epochs = self.partitions.iter().map(|it| it.leader.epoch).collect();
        self.coordinators.fail_over(&mut self.net, epochs);
    }

    fn start_client(&mut self, id: TransactionalId) {
        let client = Client::start(&mut self.net, self.clients.len(), id);
        self.clients.push(client);
    }

    /// Asks about a partition's open transactions, sometimes as an operator who aborts them.
    fn resolve(&mut self, index: usize) {
        for (producer, first) in self.partitions[index].open() {
            let request = Request::Resolve {
                producer,
                partition: partition(index),
                aborts: self.net.rng.percent(3),
            };
            let caller = Caller::Resolving(self.partitions[index].leader, producer, first);
            self.call_coordinator(request, caller);
        }
    }

    fn check(&self) -> Result<usize, Violation> {
        let mut open = self.partitions.iter().flat_map(Partition::open);
        if let Some((producer, _)) = open.next() {
            return Err(format!("the transaction of {producer:?} hangs"));
        }
        if !self.coordinators.is_settled() {
            return Err("a transaction is not complete after its timeout".to_owned());
        }
        let visible: Vec<_> = self.partitions.iter().map(Partition::visible).collect();
        self.history.check(&visible)
    }
}

/// Returns the partition if it is still in the given leader epoch.
fn led_by(partitions: &mut [Partition], leader: Leader) -> Option<&mut Partition> {
    Some(&mut partitions[leader.partition]).filter(|it| it.leader.epoch == leader.epoch)
}
