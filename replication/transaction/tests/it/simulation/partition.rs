//! A partition's log and its leader.

use std::collections::{BTreeMap, BTreeSet};

use transaction::{
    Admission, Confirmation, Confirmations, Producer, ProducerView, Response, TransactionError,
};
use types::{Marker, ProducerId, TransactionResult};

use super::invariants::Violation;
use super::network::{Batch, Caller, Delivery, Event, Leader, Network, Outcome};

enum Item {
    Batch(Producer, usize),
    Marker(Marker),
}

pub(super) struct Partition {
    pub(super) leader: Leader,
    log: Vec<Item>,
    high_watermark: usize,
    confirmations: Confirmations,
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
            log: Vec::new(),
            high_watermark: 0,
            confirmations: Confirmations::default(),
            waiting: Vec::new(),
        }
    }

    /// Elects a leader, which has some of the uncommitted records.
    pub(super) fn fail_over(&mut self, net: &mut Network) {
        let kept = net.rng.below(self.log.len() - self.high_watermark + 1);
        self.log.truncate(self.high_watermark + kept);
        self.leader.epoch += 1;
        self.confirmations = Confirmations::default();
        self.waiting.clear();
    }

    fn view(&self, id: ProducerId) -> ProducerView {
        let mut view = ProducerView::default();
        for item in &self.log {
            match *item {
                Item::Batch(producer, _) if producer.id == id => {
                    view.epoch = view.epoch.max(Some(producer.epoch));
                    view.open.get_or_insert(producer.epoch);
                }
                Item::Marker(marker) if marker.producer == id => {
                    view.epoch = view.epoch.max(Some(marker.epoch));
                    view.open = None;
                    view.last_decision = view.last_decision.max(marker.decision);
                }
                _ => {}
            }
        }
        view
    }

    /// Appends a batch or rejects it. Returns `false` if it needs a confirmation.
    pub(super) fn produce(&mut self, net: &mut Network, batch: &Batch) -> bool {
        let producer = Producer::new(batch.claim.producer.0, batch.claim.epoch.0);
        let view = self.view(producer.id);
        let protocol = batch.claim.protocol;
        if !self.confirmations.admits_batch(producer, protocol, view) {
            return false;
        }
        if view.epoch > Some(producer.epoch) {
            net.send(produced(batch, Err(TransactionError::Fenced)));
            return true;
        }
        // This stands in for the check of sequence numbers.
        let is_same = |item: &Item| matches!(item, Item::Batch(_, it) if *it == batch.transaction);
        if !self.log.iter().any(is_same) {
            self.log.push(Item::Batch(producer, batch.transaction));
        }
        self.send_when_committed(net, produced(batch, Ok(Response::Added)));
        true
    }

    pub(super) fn confirmed(
        &mut self,
        net: &mut Network,
        batch: &Batch,
        confirmation: Result<Confirmation, TransactionError>,
    ) -> Result<(), Violation> {
        let view = self.view(batch.claim.producer);
        let offer = |it| self.confirmations.offer(&batch.claim, it, view);
        let error = match confirmation.map(offer) {
            Ok(Admission::Confirmed) => {
                assert!(self.produce(net, batch), "a confirmation admits its batch");
                return Ok(());
            }
            Ok(Admission::AppendFirst(marker)) => {
                return Err(format!("a confirmation came before {marker:?}"));
            }
            Ok(Admission::Fenced) => TransactionError::Fenced,
            Ok(Admission::Stale) => TransactionError::NotAvailable,
            Err(error) => error,
        };
        net.send(produced(batch, Err(error)));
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
        let mut open = BTreeMap::new();
        for (index, item) in self.log.iter().enumerate() {
            match item {
                Item::Batch(producer, _) => {
                    open.entry(producer.id).or_insert((*producer, index));
                }
                Item::Marker(marker) => {
                    open.remove(&marker.producer);
                }
            }
        }
        open.into_values().collect()
    }

    /// Returns the transactions whose batch a `read_committed` consumer sees.
    pub(super) fn visible(&self) -> BTreeSet<usize> {
        let mut pending: BTreeMap<ProducerId, Vec<usize>> = BTreeMap::new();
        let mut visible = BTreeSet::new();
        for item in &self.log[..self.high_watermark] {
            match item {
                Item::Batch(producer, it) => pending.entry(producer.id).or_default().push(*it),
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

fn produced(batch: &Batch, outcome: Outcome) -> Event {
    Event::Response(Caller::Client(batch.attempt), outcome)
}
