//! A transactional producer. It retries on a new connection after a timeout, as real clients do.

use transaction::{
    Claim, Producer, Protocol, Request, Response, TransactionError, TransactionalId,
};
use types::{Monotonic, TransactionResult};

use super::coordinators::NODES;
use super::invariants::{History, Outline, Violation};
use super::network::{Attempt, Batch, Caller, Event, Network, Outcome};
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
    doing: Doing,
    transaction: usize,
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
        Self {
            id,
            attempt,
            writes,
            ends,
            producer: None,
            doing: Doing::Init,
            transaction: 0,
            connections: [None; NODES],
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
        let partition = self.outline(history).partitions[index];
        let batch = Batch {
            attempt: self.attempt,
            claim: Claim {
                id: self.id.clone(),
                producer: by.id,
                epoch: by.epoch,
                protocol: self.writes,
            },
            transaction: self.transaction,
        };
        net.send(Event::Produce(partition, batch));
        if net.rng.percent(8) {
            if self.ends == Protocol::V1 {
                self.outline(history).abandoned = Some(partition);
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

    pub(super) fn receive(
        &mut self,
        net: &mut Network,
        history: &mut History,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        use TransactionError::{Concurrent, NotAvailable, NotCoordinator, OlderConnection};
        if outcome != Err(OlderConnection) {
            self.awaited = None;
        }
        let next = match (self.doing, outcome) {
            (same, Err(Concurrent | NotAvailable | NotCoordinator | OlderConnection)) => same,
            (Doing::Init | Doing::Resume, Err(_)) => Doing::Nothing,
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
                if doing == Doing::Init || self.ends == Protocol::V2 {
                    history.granted(self.attempt.client, producer)?;
                    self.producer = Some(producer);
                }
                self.begin(net, history)
            }
            other => unreachable!("{other:?}"),
        };
        self.next(net, next);
        Ok(())
    }

    fn begin(&mut self, net: &mut Network, history: &mut History) -> Doing {
        let count = 1 + net.rng.below(PARTITIONS);
        self.transaction = history.transactions.len();
        history.transactions.push(Outline {
            partitions: net.rng.draw(&(0..PARTITIONS).collect::<Vec<_>>(), count),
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
