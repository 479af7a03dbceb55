//! A partition's log and its leader.

use std::collections::{BTreeMap, BTreeSet};

use transaction::{
    Admission, Confirmation, Confirmations, FirstBatch, Producer, ProducerView, RefusedSequences,
    TransactionError,
};
use types::{Marker, ProducerId, Sequence, TransactionResult};

use super::invariants::Violation;
use super::network::{Batch, Delivery, Event, Leader, Network, Refusal};

enum Item {
    Batch {
        producer: Producer,
        transaction: usize,
        sequence: u32,
    },
    Marker(Marker),
}

impl Item {
    fn producer(&self) -> ProducerId {
        match self {
            Self::Batch { producer, .. } => producer.id,
            Self::Marker(marker) => marker.producer,
        }
    }
}

pub(super) struct Partition {
    pub(super) leader: Leader,
    pub(super) is_online: bool,
    /// Everything that was written, including what the leader has deleted or forgotten.
    log: Vec<Item>,
    high_watermark: usize,
    /// The index at which the leader's replica starts.
    start: usize,
    /// The index below which the leader has forgotten each producer.
    evicted: BTreeMap<ProducerId, usize>,
    confirmations: Confirmations,
    refused: RefusedSequences,
    /// The batches that wait for a confirmation, by the number of its request.
    unconfirmed: BTreeMap<u64, Batch>,
    requests: u64,
    /// The transactions of which this leader has received a batch.
    pub(super) received: BTreeSet<usize>,
    /// The responses that are sent once the log is committed up to their index.
    waiting: Vec<(usize, Event)>,
}

impl Partition {
    pub(super) fn new(partition: usize) -> Self {
        Self {
            leader: Leader {
                partition,
                epoch: 0,
            },
            is_online: true,
            log: Vec::new(),
            high_watermark: 0,
            start: 0,
            evicted: BTreeMap::new(),
            confirmations: Confirmations::default(),
            refused: RefusedSequences::default(),
            unconfirmed: BTreeMap::new(),
            requests: 0,
            received: BTreeSet::new(),
            waiting: Vec::new(),
        }
    }

    /// Elects a leader, which has some of the uncommitted records. It may be a new replica that was
    /// copied after retention, or after DeleteRecords, which can pass an open transaction.
    pub(super) fn fail_over(&mut self, net: &mut Network) {
        let mut kept = net.rng.below(self.log.len() - self.high_watermark + 1);
        match net.rng.below(10) {
            0..3 => {
                let firsts = open_in(&self.log[..self.high_watermark]).into_iter();
                let stable = firsts.map(|it| it.1).min().unwrap_or(self.high_watermark);
                self.start = self.start.max(stable.saturating_sub(net.rng.below(2)));
            }
            3 => (self.start, kept) = (self.high_watermark, 0),
            _ => {}
        }
        self.log.truncate(self.high_watermark + kept);
        self.evicted.clear();
        self.leader.epoch += 1;
        self.confirmations = Confirmations::default();
        self.refused = RefusedSequences::default();
        self.unconfirmed.clear();
        self.waiting.clear();
    }

    /// Forgets the producers without an open transaction, as expiry and eviction do.
    pub(super) fn evict(&mut self) {
        let open = self.open();
        let known: BTreeSet<ProducerId> = self.log.iter().map(Item::producer).collect();
        for id in known {
            if open.iter().all(|(producer, _)| producer.id != id) {
                self.evicted.insert(id, self.log.len());
            }
        }
    }

    /// Iterates over what the leader remembers of a producer.
    fn remembered(&self, id: ProducerId) -> impl Iterator<Item = &Item> {
        let from = self.evicted.get(&id).map_or(0, |&it| it).max(self.start);
        self.log[from..]
            .iter()
            .filter(move |it| it.producer() == id)
    }

    /// Returns whether the leader has forgotten all batches of a producer that had some.
    pub(super) fn has_forgotten(&self, id: ProducerId) -> bool {
        let is_own = |it: &Item| matches!(it, Item::Batch { producer, .. } if producer.id == id);
        self.view(id).last_batch.is_none() && self.log.iter().any(is_own)
    }

    fn view(&self, id: ProducerId) -> ProducerView {
        let mut view = ProducerView::default();
        for item in self.remembered(id) {
            match *item {
                Item::Batch {
                    producer, sequence, ..
                } => {
                    view.epoch = view.epoch.max(Some(producer.epoch));
                    view.open.get_or_insert(producer.epoch);
                    view.last_batch = Some((producer.epoch, Sequence::ZERO.after(sequence)));
                }
                Item::Marker(marker) => {
                    view.epoch = view.epoch.max(Some(marker.epoch));
                    view.open = None;
                    view.last_decision = view.last_decision.max(marker.decision);
                }
            }
        }
        view
    }

    /// Appends a batch or refuses it. If it needs a confirmation, returns the request's number.
    pub(super) fn produce(&mut self, net: &mut Network, batch: Batch) -> Option<u64> {
        let (producer, _) = batch.identity();
        self.received.insert(batch.transaction);
        if self
            .confirmations
            .admits_batch(producer, batch.claim.protocol)
        {
            let result = self.append(&batch);
            self.finish(net, batch, result);
            return None;
        }
        self.confirmations.begin_request(producer.id);
        self.requests += 1;
        self.unconfirmed.insert(self.requests, batch);
        Some(self.requests)
    }

    /// Checks the epoch and the sequence as a log does.
    fn append(&mut self, batch: &Batch) -> Result<(), Refusal> {
        let (producer, _) = batch.identity();
        let view = self.view(producer.id);
        if view.epoch > Some(producer.epoch) {
            return Err(Refusal::Unconfirmed(TransactionError::Fenced));
        }
        let first = self
            .refused
            .check(batch.identity(), batch.claim.protocol, view);
        if first == FirstBatch::MustBeRepeated {
            return Err(Refusal::Unconfirmed(TransactionError::NotAvailable));
        }
        let of_epoch = |item: &Item| match *item {
            Item::Batch {
                producer: by,
                sequence,
                ..
            } if by == producer => Some(sequence),
            _ => None,
        };
        let known: Vec<u32> = self.remembered(producer.id).filter_map(of_epoch).collect();
        if known.contains(&batch.sequence) {
            return Ok(());
        }
        let is_any = view.last_batch.is_none() && first == FirstBatch::Accepted;
        if !is_any && batch.sequence != known.last().map_or(0, |last| last + 1) {
            return Err(Refusal::OutOfOrder);
        }
        self.log.push(Item::Batch {
            producer,
            transaction: batch.transaction,
            sequence: batch.sequence,
        });
        Ok(())
    }

    /// Responds to a batch, and turns to the one behind it.
    fn finish(&mut self, net: &mut Network, mut batch: Batch, result: Result<(), Refusal>) {
        let response = Event::Produced(batch.attempt, batch.sequence, result);
        match result {
            Ok(()) => {
                self.refused.appended(batch.identity().0);
                self.send_when_committed(net, response);
            }
            Err(Refusal::Unconfirmed(error)) if !error.is_temporary() => net.send(response),
            Err(_) => {
                let view = self.view(batch.claim.producer);
                self.refused.refused(batch.identity(), view);
                net.send(response);
            }
        }
        batch.sequence += 1;
        if batch.sequence < batch.end {
            net.after(0, Event::Produce(batch));
        }
    }

    pub(super) fn unconfirmed(&self, request: u64) -> Option<&Batch> {
        self.unconfirmed.get(&request)
    }

    /// Drops a batch that waits for a confirmation.
    pub(super) fn discard(&mut self, request: u64) -> Batch {
        let batch = self.unconfirmed.remove(&request).unwrap();
        self.confirmations.end_request(batch.claim.producer);
        batch
    }

    pub(super) fn confirmed(
        &mut self,
        net: &mut Network,
        request: u64,
        confirmation: Result<Confirmation, TransactionError>,
    ) -> Result<(), Violation> {
        let claim = &self.unconfirmed[&request].claim;
        let view = self.view(claim.producer);
        let admission = confirmation.map(|it| self.confirmations.offer(claim, it, view));
        let batch = self.discard(request);
        let error = match admission {
            Ok(Admission::Confirmed) => {
                assert_eq!(self.produce(net, batch), None, "the batch is confirmed");
                return Ok(());
            }
            Ok(Admission::AbortFirst(marker)) => {
                return Err(format!("a confirmation came before {marker:?}"));
            }
            Ok(Admission::Fenced) => TransactionError::Fenced,
            Ok(Admission::Stale | Admission::Full) => TransactionError::NotAvailable,
            Err(error) => error,
        };
        self.finish(net, batch, Err(Refusal::Unconfirmed(error)));
        Ok(())
    }

    pub(super) fn marker(&mut self, net: &mut Network, delivery: Delivery) {
        let marker = delivery.marker;
        let view = self.view(marker.producer);
        if self.confirmations.admits_marker(&marker, view) {
            self.log.push(Item::Marker(marker));
            self.confirmations.marker_appended(&marker);
        } else if !Confirmations::repeated_marker_waits() {
            return net.send(Event::Marked(delivery));
        }
        self.send_when_committed(net, Event::Marked(delivery));
    }

    fn send_when_committed(&mut self, net: &mut Network, response: Event) {
        self.waiting.push((self.log.len(), response));
        net.soon(Event::Replicated(self.leader, self.log.len()));
    }

    pub(super) fn replicated(&mut self, net: &mut Network, end: usize) {
        self.high_watermark = self.high_watermark.max(end);
        for (_, response) in self.waiting.extract_if(.., |(index, _)| *index <= end) {
            net.send(response);
        }
    }

    /// Returns the producers with an open transaction, and the index of its first batch.
    pub(super) fn open(&self) -> Vec<(Producer, usize)> {
        open_in(&self.log)
    }

    /// Returns the transaction and sequence of each batch that a `read_committed` consumer sees.
    pub(super) fn visible(&self) -> BTreeSet<(usize, u32)> {
        let mut pending: BTreeMap<ProducerId, Vec<(usize, u32)>> = BTreeMap::new();
        let mut visible = BTreeSet::new();
        for item in &self.log[..self.high_watermark] {
            match *item {
                Item::Batch {
                    producer,
                    transaction,
                    sequence,
                } => (pending.entry(producer.id).or_default()).push((transaction, sequence)),
                Item::Marker(marker) => {
                    let ended = pending.remove(&marker.producer).unwrap_or_default();
                    if marker.result == TransactionResult::Commit {
                        visible.extend(ended);
                    }
                }
            }
        }
        visible
    }
}

fn open_in(log: &[Item]) -> Vec<(Producer, usize)> {
    let mut open = BTreeMap::new();
    for (index, item) in log.iter().enumerate() {
        match item {
            Item::Batch { producer, .. } => {
                open.entry(producer.id).or_insert((*producer, index));
            }
            Item::Marker(marker) => {
                open.remove(&marker.producer);
            }
        }
    }
    open.into_values().collect()
}
