//! Runs one seed: a period with faults, a quiet one with a partition offline, another with all
//! partitions, and the final checks.

use transaction::{Request, Resolution, Response, TransactionError, TransactionalId};

use super::client::{Client, PARTITIONS, TRANSACTION_TIMEOUT_MS};
use super::coordinators::Coordinators;
use super::invariants::{History, Violation};
use super::network::{Attempt, Batch, Caller, Event, Leader, Network, Outcome};
use super::partition::Partition;
use crate::support::partition;

const FAULTY_MS: u64 = 4_000;

/// The time for the last delayed messages, a retried append, a timeout and its Complete record.
const QUIET_MS: u64 = 3_500 + TRANSACTION_TIMEOUT_MS as u64;

/// The time in which clients avoid a partition before its long outage.
const AVOIDING_MS: u64 = 60;

/// The time that a leader waits for a confirmation.
const CONFIRMATION_TIMEOUT_MS: u64 = 600;

struct World {
    net: Network,
    ids: Vec<TransactionalId>,
    coordinators: Coordinators,
    partitions: Vec<Partition>,
    clients: Vec<Client>,
    history: History,
    /// The chance in percent that a leader forgets its idle producers after each marker.
    forgetfulness: u64,
    /// The partition that stays offline until its outage has been checked.
    outage: Option<usize>,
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
        forgetfulness: net.rng.choose(&[0, 5, 50]),
        net,
        ids,
        coordinators: Coordinators::new(&known),
        partitions: (0..PARTITIONS).map(Partition::new).collect(),
        clients: Vec::new(),
        history: History::default(),
        outage: None,
        is_traced,
    };
    world.elect_coordinator();
    world.net.after(0, Event::Fault);
    world.run_until(FAULTY_MS)?;
    world.net.is_reliable = true;
    world.check_outage()?;
    world.run_until(world.net.now_ms + QUIET_MS)?;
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
        self.net.now_ms = end_ms;
        Ok(())
    }

    /// Takes a partition offline together with the coordinator. Every transaction that does not use
    /// it must finish meanwhile.
    fn check_outage(&mut self) -> Result<(), Violation> {
        let offline = self.net.rng.below(PARTITIONS);
        for client in &mut self.clients {
            client.avoids = Some(offline);
        }
        let avoiding_ms = self.net.rng.between(1, AVOIDING_MS);
        self.run_until(self.net.now_ms + avoiding_ms)?;
        self.outage = Some(offline);
        self.partitions[offline].is_online = false;
        self.elect_coordinator();
        self.run_until(self.net.now_ms + AVOIDING_MS)?;
        self.clients.iter_mut().for_each(Client::vanish);
        self.run_until(self.net.now_ms + QUIET_MS)?;
        self.check_finished()?;
        self.outage = None;
        self.elect_leader(offline);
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
            Event::Request(node, request, by) => {
                if let (Request::Init { id, .. }, Caller::Client(attempt)) = (&request, &by)
                    && coordinators.is_current(node)
                {
                    self.history.last_init.insert(id.clone(), *attempt);
                }
                coordinators.request(net, node, request, by);
            }
            Event::Doubted(node, request, attempt) => self.repeat_end(node, request, attempt),
            Event::Response(caller, outcome) => return self.respond(&caller, outcome),
            Event::Produce(batch) => self.produce(batch),
            Event::Produced(attempt, sequence, result) => {
                let client = &mut self.clients[attempt.client];
                if client.is_current(attempt) {
                    return client.produced(net, &mut self.history, sequence, result);
                }
            }
            Event::CommitRecord(epoch) => coordinators.commit_record(net, epoch),
            Event::Allocated(epoch) => coordinators.allocated(net, epoch),
            Event::Timer(epoch) => coordinators.timer(net, epoch),
            Event::Resign(epoch) => coordinators.resign(epoch),
            Event::SendMarker(delivery) => coordinators.send_marker(net, delivery),
            Event::Marker(leader, delivery) => {
                if let Some(partition) = led_by(&mut self.partitions, leader) {
                    (self.history).marker_arrived(&delivery.marker, leader.partition, net.now_ms);
                    partition.marker(net, delivery);
                    if net.rng.percent(self.forgetfulness) {
                        partition.evict();
                    }
                }
            }
            Event::Marked(delivery) => coordinators.marked(net, &delivery),
            Event::Replicated(leader, end) => {
                if let Some(partition) = led_by(&mut self.partitions, leader) {
                    partition.replicated(net, end);
                }
            }
            Event::Online(index) if self.outage == Some(index) => {}
            Event::Online(index) => self.elect_leader(index),
            Event::Fault if net.is_reliable => {}
            Event::Fault => self.fault(),
        }
        Ok(())
    }

    fn repeat_end(&mut self, node: usize, mut request: Request, attempt: Attempt) {
        if let Request::End {
            connection,
            is_awaited,
            ..
        } = &mut request
            && self.clients[attempt.client].is_connected(node, *connection)
        {
            *is_awaited = true;
            (self.coordinators).request(&mut self.net, node, request, Caller::Client(attempt));
        }
    }

    fn produce(&mut self, batch: Batch) {
        let index = batch.partition;
        if !self.partitions[index].is_online || self.is_undetectable_repeat(&batch) {
            return;
        }
        let claim = batch.claim.clone();
        if let Some(number) = self.partitions[index].produce(&mut self.net, batch) {
            let caller = Caller::Confirming(self.partitions[index].leader, number);
            let timeout = Event::Response(caller.clone(), Err(TransactionError::NotAvailable));
            self.net.after(CONFIRMATION_TIMEOUT_MS, timeout);
            let partitions = vec![partition(index)];
            self.call_coordinator(Request::Confirm { claim, partitions }, caller);
        }
    }

    /// Returns whether a batch was delayed until the leader had forgotten its sequences. No broker
    /// can tell that from the producer's next batch, so such a batch is lost instead.
    fn is_undetectable_repeat(&self, batch: &Batch) -> bool {
        self.clients[batch.attempt.client].has_passed(batch)
            && self.partitions[batch.partition].has_forgotten(batch.claim.producer)
    }

    fn call_coordinator(&mut self, request: Request, by: Caller) {
        let node = self.coordinators.find(&mut self.net);
        self.net.send_internal(Event::Request(node, request, by));
    }

    fn respond(&mut self, caller: &Caller, outcome: Outcome) -> Result<(), Violation> {
        match *caller {
            Caller::Client(attempt) if self.clients[attempt.client].is_current(attempt) => {
                self.clients[attempt.client].receive(&mut self.net, &mut self.history, outcome)
            }
            Caller::Client(_) => Ok(()),
            Caller::Confirming(leader, number) => {
                let confirmation = outcome.and_then(|response| match response {
                    Response::Confirmed(all) => all[0].ok_or(TransactionError::NotAdded),
                    other => unreachable!("{other:?}"),
                });
                let partition = &self.partitions[leader.partition];
                let Some(batch) = partition
                    .unconfirmed(number)
                    .filter(|_| partition.is_online)
                else {
                    return Ok(());
                };
                let is_lost = self.is_undetectable_repeat(batch);
                let partition = &mut self.partitions[leader.partition];
                if is_lost {
                    partition.discard(number);
                    return Ok(());
                }
                partition.confirmed(&mut self.net, number, confirmation)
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
            12..35 if self.partitions[index].is_online => self.elect_leader(index),
            35..37 => {
                // The ID's running instance becomes a zombie.
                let id = self.net.rng.choose(&self.ids);
                self.start_client(id);
            }
            37..39 => {
                let running = self.clients.iter_mut().rfind(|it| it.is_running());
                running.into_iter().for_each(Client::vanish);
            }
            39..49 => self.partitions[index].evict(),
            49 if self.net.rng.percent(50) => {
                // The outage is longer than a transaction's timeout.
                self.partitions[index].is_online = false;
                self.net.after(800, Event::Online(index));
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

    fn elect_leader(&mut self, index: usize) {
        let partition = &mut self.partitions[index];
        partition.is_online = true;
        let received = std::mem::take(&mut partition.received);
        partition.fail_over(&mut self.net);
        self.coordinators.leader_changed(partition.leader);
        for client in &mut self.clients {
            client.leader_changed(&self.history, partition, &received);
        }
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
            let aborts = self.net.rng.percent(3);
            self.history.aborted.extend(aborts.then_some(producer));
            let request = Request::Resolve {
                producer,
                partition: partition(index),
                aborts,
            };
            let caller = Caller::Resolving(self.partitions[index].leader, producer, first);
            self.call_coordinator(request, caller);
        }
    }

    fn check_finished(&self) -> Result<(), Violation> {
        let online = self.partitions.iter().filter(|it| it.is_online);
        if let Some((producer, _)) = online.flat_map(Partition::open).next() {
            return Err(format!("the transaction of {producer:?} hangs"));
        }
        match self.coordinators.unfinished(self.outage) {
            Some(id) => Err(format!("{id:?} is not complete after its timeout")),
            None => Ok(()),
        }
    }

    fn check(&self) -> Result<usize, Violation> {
        self.check_finished()?;
        let visible: Vec<_> = self.partitions.iter().map(Partition::visible).collect();
        self.history.check(&visible)
    }
}

/// Returns the partition if it is still in the given leader epoch.
fn led_by(partitions: &mut [Partition], leader: Leader) -> Option<&mut Partition> {
    Some(&mut partitions[leader.partition])
        .filter(|it| it.is_online && it.leader.epoch == leader.epoch)
}
