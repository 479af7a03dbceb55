//! A transactional producer. It retries on a new connection after a timeout, as real clients do.
//!
//! An error that is fatal for a real client is a violation, unless a fault of the run justifies it.

use std::collections::BTreeSet;
use std::time::Duration;

use transaction::{
    Claim, Producer, Protocol, Request, Response, TransactionError, TransactionalId,
};
use types::{Monotonic, TransactionResult};

use super::coordinators::NODES;
use super::invariants::{History, Outline, Violation};
use super::network::{Attempt, Batch, Caller, Event, Network, Outcome, Refusal};
use super::partition::Partition;
use crate::support::partition;

pub(super) const PARTITIONS: usize = 3;
pub(super) const TRANSACTION_TIMEOUT_MS: u16 = 700;
const REQUEST_TIMEOUT_MS: u64 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doing {
    Init,
    /// Adds or writes to the partition with this index in the transaction's list.
    Add(usize),
    Write(usize),
    End(TransactionResult),
    /// Commits from another process, with version 1, as Flink does after a restart.
    Resume,
    Nothing,
}

pub(super) struct Client {
    id: TransactionalId,
    attempt: Attempt,
    writes: Protocol,
    ends: Protocol,
    producer: Option<Producer>,
    /// The request that initialized the producer.
    initialized_by: Attempt,
    /// The time at which the client learned its epoch.
    granted_ms: u64,
    doing: Doing,
    transaction: usize,
    /// The sequence of the oldest unacknowledged batch for each partition.
    sequences: [u32; PARTITIONS],
    /// The sequence after the last batch of the current write.
    pipeline_end: u32,
    /// The batches of the current attempt that were acknowledged ahead of an earlier one.
    acknowledged: BTreeSet<u32>,
    /// Whether the last batch for each partition was abandoned or may have been overtaken, which may
    /// have left a gap in the sequences.
    may_have_gap: [bool; PARTITIONS],
    /// A partition that new transactions do not use.
    pub(super) avoids: Option<usize>,
    connections: [Option<Monotonic>; NODES],
    /// The node that has not responded to the current attempt.
    awaited: Option<usize>,
}

impl Client {
    pub(super) fn start(net: &mut Network, client: usize, id: TransactionalId) -> Self {
        use Protocol::{V1, V2};
        let (writes, ends) =
            net.rng
                .choose(&[(V1, V1), (V1, V1), (V2, V2), (V2, V2), (V1, V2), (V2, V1)]);
        let attempt = Attempt { client, number: 0 };
        net.soon(Event::Wake(attempt));
        // A standby instance has connected long before it takes over.
        let opened = net.rng.percent(50).then(|| net.rng.between(0, net.now_ms));
        let opened = opened.map(|it| Monotonic::from_start(Duration::from_millis(it)));
        Self {
            id,
            attempt,
            writes,
            ends,
            producer: None,
            doing: Doing::Init,
            initialized_by: attempt,
            granted_ms: 0,
            transaction: 0,
            sequences: [0; PARTITIONS],
            pipeline_end: 0,
            acknowledged: BTreeSet::new(),
            may_have_gap: [false; PARTITIONS],
            avoids: None,
            connections: [opened; NODES],
            awaited: None,
        }
    }

    pub(super) fn is_current(&self, attempt: Attempt) -> bool {
        self.attempt == attempt && self.is_running()
    }

    pub(super) fn is_running(&self) -> bool {
        self.doing != Doing::Nothing
    }

    pub(super) fn id(&self) -> &TransactionalId {
        &self.id
    }

    pub(super) fn is_connected(&self, node: usize, connection: Monotonic) -> bool {
        self.connections[node] == Some(connection)
    }

    /// Returns whether a batch has the current epoch, but the client no longer waits for it.
    pub(super) fn has_passed(&self, batch: &Batch) -> bool {
        let is_awaited = matches!(self.doing, Doing::Write(_))
            && batch.transaction == self.transaction
            && batch.sequence >= self.sequences[batch.partition];
        !is_awaited && self.producer == Some(batch.identity().0)
    }

    /// Allows for a new leader that knows neither the producer nor the batches that the previous one
    /// has `received`. The rest of the current write can then overtake those (decision 0055).
    pub(super) fn leader_changed(
        &mut self,
        history: &History,
        partition: &Partition,
        received: &BTreeSet<usize>,
    ) {
        let index = partition.leader.partition;
        if let (Doing::Write(at), Some(producer)) = (self.doing, self.producer)
            && history.transactions[self.transaction].partitions[at] == index
            && self.pipeline_end > self.sequences[index] + 1
            && received.contains(&self.transaction)
            && partition.has_forgotten(producer.id)
        {
            self.may_have_gap[index] = true;
        }
    }

    pub(super) fn vanish(&mut self) {
        self.doing = Doing::Nothing;
    }

    /// Sends the current request. `node` is where the client believes the coordinator to be.
    pub(super) fn send(&mut self, net: &mut Network, history: &mut History, node: usize) {
        if let Some(silent) = self.awaited.take() {
            self.connections[silent] = None;
        }
        self.attempt.number += 1;
        net.after(REQUEST_TIMEOUT_MS, Event::Wake(self.attempt));
        let (id, now) = (self.id.clone(), net.now().monotonic);
        let connection = *self.connections[node].get_or_insert(now);
        let request = match (self.doing, self.producer) {
            (Doing::Init, producer) => Request::Init {
                id,
                timeout_ms: TRANSACTION_TIMEOUT_MS.into(),
                producer,
            },
            (Doing::Add(index), Some(producer)) => Request::Add {
                id,
                producer,
                partitions: vec![partition(self.outline(history).partitions[index])],
                connection,
            },
            (Doing::Write(index), Some(producer)) => {
                return self.write(net, history, index, producer);
            }
            (Doing::End(_) | Doing::Resume, Some(producer)) => {
                let (result, protocol) = match self.doing {
                    Doing::End(result) => (result, self.ends),
                    _ => (TransactionResult::Commit, Protocol::V1),
                };
                self.outline(history).is_commit_sent |= result == TransactionResult::Commit;
                Request::End {
                    id,
                    producer,
                    result,
                    protocol,
                    connection,
                    is_awaited: false,
                }
            }
            other => unreachable!("{other:?}"),
        };
        self.awaited = Some(node);
        net.send(Event::Request(node, request, Caller::Client(self.attempt)));
        if self.doing == Doing::End(TransactionResult::Commit) && net.rng.percent(3) {
            self.connections = [None; NODES];
            self.next(net, Doing::Resume);
        }
    }

    fn write(&mut self, net: &mut Network, history: &mut History, index: usize, by: Producer) {
        let outline = self.outline(history);
        let partition = outline.partitions[index];
        let sequence = self.sequences[partition];
        if !outline.batches.contains(&(partition, sequence)) {
            self.pipeline_end = sequence + net.rng.choose(&[1, 1, 2, 3]);
            let sequences = sequence..self.pipeline_end;
            outline.batches.extend(sequences.map(|it| (partition, it)));
        }
        self.acknowledged.clear();
        let batch = Batch {
            attempt: self.attempt,
            claim: Claim {
                id: self.id.clone(),
                producer: by.id,
                epoch: by.epoch,
                protocol: self.writes,
            },
            transaction: self.transaction,
            partition,
            sequence,
            end: self.pipeline_end,
        };
        net.send(Event::Produce(batch));
        if net.rng.percent(8) {
            if self.ends == Protocol::V1 {
                self.outline(history).abandoned = Some(partition);
                self.sequences[partition] = self.pipeline_end;
                self.may_have_gap[partition] = true;
            }
            self.abort(net);
        }
    }

    fn abort(&mut self, net: &mut Network) {
        // Without an addition, version 1 would take the previous transaction's end for this one's.
        let may_be_empty = self.doing == Doing::Write(0) && self.writes == Protocol::V2;
        if may_be_empty && self.ends == Protocol::V1 {
            return self.next(net, Doing::Init);
        }
        self.next(net, Doing::End(TransactionResult::Abort));
    }

    /// Handles the response for one batch of the current attempt.
    pub(super) fn produced(
        &mut self,
        net: &mut Network,
        history: &mut History,
        sequence: u32,
        result: Result<(), Refusal>,
    ) -> Result<(), Violation> {
        let Doing::Write(index) = self.doing else {
            unreachable!("{:?}", self.doing);
        };
        let partition = history.transactions[self.transaction].partitions[index];
        let oldest = &mut self.sequences[partition];
        match result {
            Ok(()) => {
                self.acknowledged.insert(sequence);
                while self.acknowledged.remove(oldest) {
                    *oldest += 1;
                }
                if *oldest < self.pipeline_end {
                    return Ok(());
                }
                self.may_have_gap[partition] = false;
                self.receive(net, history, Ok(Response::Added))
            }
            // The batch is repeated together with the oldest one.
            Err(_) if sequence != *oldest => Ok(()),
            Err(Refusal::Unconfirmed(error)) => self.receive(net, history, Err(error)),
            Err(Refusal::OutOfOrder) => {
                if !self.may_have_gap[partition] {
                    return Err(format!("{:?} is out of order", self.attempt));
                }
                self.next(net, Doing::Init);
                Ok(())
            }
        }
    }

    pub(super) fn receive(
        &mut self,
        net: &mut Network,
        history: &mut History,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        self.awaited = None;
        let next = match (self.doing, outcome) {
            (same, Err(error)) if error.is_temporary() => same,
            (_, Err(TransactionError::OlderConnection)) => {
                return Err(format!("the connection of {:?} is closed", self.attempt));
            }
            (Doing::Resume, Err(_)) => Doing::Nothing,
            (_, Err(error)) if !self.may_be_fenced(net, history) => {
                return Err(format!("{:?} fails with {error:?}", self.attempt));
            }
            (Doing::Init, Err(_)) => Doing::Nothing,
            (_, Err(_)) => Doing::Init,
            (Doing::Add(index), Ok(_)) => Doing::Write(index),
            (Doing::Write(index), Ok(_)) => {
                if index + 1 < self.outline(history).partitions.len() {
                    self.first_step(index + 1)
                } else if net.rng.percent(70) {
                    Doing::End(TransactionResult::Commit)
                } else {
                    Doing::End(TransactionResult::Abort)
                }
            }
            (Doing::Resume, Ok(_)) => {
                self.outline(history).is_commit_acknowledged = true;
                Doing::Nothing
            }
            (doing, Ok(Response::Producer(producer))) => {
                if doing == Doing::End(TransactionResult::Commit) {
                    self.outline(history).is_commit_acknowledged = true;
                }
                if doing == Doing::Init {
                    self.initialized_by = self.attempt;
                }
                if doing == Doing::Init || self.ends == Protocol::V2 {
                    history.granted(self.attempt.client, producer)?;
                    (self.producer, self.granted_ms) = (Some(producer), net.now_ms);
                    (self.sequences, self.may_have_gap) = ([0; PARTITIONS], [false; PARTITIONS]);
                }
                self.begin(net, history)
            }
            other => unreachable!("{other:?}"),
        };
        self.next(net, next);
        Ok(())
    }

    /// Returns whether another InitProducerId, an operator or a timeout can have ended the epoch.
    fn may_be_fenced(&self, net: &Network, history: &History) -> bool {
        self.producer.is_some_and(|producer| {
            let begun_ms = self.granted_ms.max(history.unblocked_ms(producer));
            history.last_init[&self.id] != self.initialized_by
                || history.aborted.contains(&producer)
                || net.now_ms >= begun_ms + u64::from(TRANSACTION_TIMEOUT_MS)
        })
    }

    fn begin(&mut self, net: &mut Network, history: &mut History) -> Doing {
        if net.rng.percent(2) {
            return Doing::Init;
        }
        let usable: Vec<_> = (0..PARTITIONS)
            .filter(|&it| Some(it) != self.avoids)
            .collect();
        let count = 1 + net.rng.below(usable.len());
        self.transaction = history.transactions.len();
        history.transactions.push(Outline {
            partitions: net.rng.draw(&usable, count),
            ..Outline::default()
        });
        self.first_step(0)
    }

    fn first_step(&self, index: usize) -> Doing {
        match self.writes {
            Protocol::V1 => Doing::Add(index),
            Protocol::V2 => Doing::Write(index),
        }
    }

    /// Ignores responses to the current attempt, and continues at once or after a long pause.
    fn next(&mut self, net: &mut Network, doing: Doing) {
        self.doing = doing;
        self.attempt.number += 1;
        let pause = if net.rng.permille(4) { 900 } else { 1 };
        net.after(pause, Event::Wake(self.attempt));
    }

    fn outline<'a>(&self, history: &'a mut History) -> &'a mut Outline {
        &mut history.transactions[self.transaction]
    }
}
