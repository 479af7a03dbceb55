//! Tracks the records of a repair run, and which of them a `read_committed` consumer must find.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use record::Producer;
use types::NodeId;

use crate::checkers::{Checked, fail};
use crate::harness::caller::Client;
use crate::harness::context::ClientContext;
use crate::rng::Rng;
use crate::scenarios::restores::TOPIC;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Compaction {
    #[default]
    Off,
    KeepsTombstones,
    /// Markers are removed like tombstones.
    RemovesTombstones,
}

/// The features that the run's topic uses.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shape {
    pub(super) compaction: Compaction,
    pub(super) has_transactions: bool,
}

impl Shape {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        use Compaction::{KeepsTombstones, Off, RemovesTombstones};
        Self {
            compaction: rng.pick(&[Off, Off, KeepsTombstones, RemovesTombstones]),
            has_transactions: rng.percent(35),
        }
    }
}

/// A record. A marker has neither a key nor a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// Only a compacted topic has keys.
    pub(super) key: Option<u8>,
    /// The beginning of the value.
    pub(super) value: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Entry {
    pub(super) content: Content,
    /// The offset of the marker, if the record is in a transaction.
    pub(super) marker: Option<i64>,
    pub(super) is_aborted: bool,
}

/// A record that a replica has served.
#[derive(Clone, Copy, Debug)]
pub(super) struct Served {
    pub(super) content: Content,
    pub(super) is_visible: bool,
}

pub(super) struct Ledger {
    pub(super) context: Rc<ClientContext>,
    /// The topic that the operator verifies and recovers.
    pub(super) topic: &'static str,
    pub(super) shape: Shape,
    /// The acknowledged records and their markers, by offset.
    pub(super) entries: RefCell<BTreeMap<i64, Entry>>,
    /// The offsets whose loss the operator has accepted.
    pub(super) listed: RefCell<BTreeSet<i64>>,
    /// The offsets, including gaps, that each replica could not read at its last verification.
    pub(super) unreadable: RefCell<BTreeMap<NodeId, BTreeSet<i64>>>,
    /// The offsets at which a recovery may have taken the batches of a replica that has removed other
    /// tombstones, after a warning to the operator.
    pub(super) mixed: RefCell<BTreeSet<i64>>,
    /// The latest instance of the transactional producer.
    pub(super) producer: Cell<Option<Producer>>,
    /// The `acks` of the next writes.
    pub(super) acks: Cell<i16>,
}

impl Client for Ledger {
    fn context(&self) -> &ClientContext {
        &self.context
    }
}

impl Ledger {
    pub(super) fn new(context: &Rc<ClientContext>, shape: Shape) -> Self {
        Self {
            context: Rc::clone(context),
            topic: TOPIC,
            shape,
            entries: RefCell::default(),
            listed: RefCell::default(),
            unreadable: RefCell::default(),
            mixed: RefCell::default(),
            producer: Cell::new(None),
            acks: Cell::new(-1),
        }
    }

    pub(super) fn offsets(&self) -> BTreeSet<i64> {
        self.entries.borrow().keys().copied().collect()
    }

    pub(super) fn end(&self) -> i64 {
        self.offsets().last().map_or(0, |it| it + 1)
    }

    /// Forgets the records that an unclean election abandons. Returns the offsets that they replaced.
    pub(super) fn abandon(&self, from: i64) -> BTreeSet<i64> {
        let mut entries = self.entries.borrow_mut();
        let abandoned = entries.split_off(&from);
        let is_replaced = |key| abandoned.values().any(|it| it.content.key == Some(key));
        let replaced = entries
            .iter()
            .filter(|it| it.1.content.key.is_some_and(is_replaced));
        replaced.map(|it| *it.0).collect()
    }

    pub(super) fn has_value(&self, offset: i64) -> bool {
        self.entries.borrow()[&offset].content.value.is_some()
    }

    /// Checks what a consumer has read. Returns the offsets whose absence compaction does not explain.
    pub(super) fn judge(&self, reader: &str, log: &BTreeMap<i64, Served>) -> Checked<Vec<i64>> {
        let entries = self.entries.borrow();
        let mixed = self.mixed.borrow();
        // A record can outlive its tombstone or marker only if a recovery has replaced one of them.
        let may_mix = |record: i64, end: i64| mixed.contains(&record) || mixed.contains(&end);
        // A transaction that has lost its marker may have either result.
        let is_decided = |offset: i64, entry: &Entry| {
            entry.marker.is_none_or(|at| {
                !self.listed.borrow().contains(&at)
                    && (!may_mix(offset, at) || log.contains_key(&at))
            })
        };
        let mut missing = Vec::new();
        for (&offset, entry) in entries.iter() {
            let Content { key, value } = entry.content;
            if let Some(served) = log.get(&offset) {
                let is_visible = !entry.is_aborted && entry.content != Content::default();
                if served.content != entry.content
                    || (is_decided(offset, entry) && served.is_visible != is_visible)
                {
                    let what = format!("{reader} has {served:?} at {offset} for {entry:?}");
                    return fail("acknowledged", what);
                }
                continue;
            }
            let replaces = |(&at, it): (&i64, &Entry)| {
                it.content.key == key && !(it.is_aborted && is_decided(at, it))
            };
            let is_obsolete = entry.is_aborted
                || !is_decided(offset, entry)
                || entries.range(offset + 1..).any(replaces);
            let is_needed = if key.is_some() && is_obsolete {
                false
            } else if value.is_some() || self.shape.compaction != Compaction::RemovesTombstones {
                true
            } else {
                // A tombstone or a marker must stay for as long as a record that it applies to.
                let applies = |(at, it): (&i64, &Served)| match key {
                    Some(_) => it.is_visible && it.content.key == key && it.content.value.is_some(),
                    None => entries.get(at).is_some_and(|it| it.marker == Some(offset)),
                };
                log.range(..offset)
                    .any(|it| applies(it) && !may_mix(*it.0, offset))
            };
            missing.extend(is_needed.then_some(offset));
        }
        Ok(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_explains_neither_a_missing_latest_value_nor_a_deleted_key_that_returns() {
        let shape = Shape {
            compaction: Compaction::RemovesTombstones,
            has_transactions: false,
        };
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 9092));
        let ledger = Ledger::new(&Rc::new(ClientContext::for_cluster(vec![address])), shape);
        for (offset, key, value) in [
            (0, 1, Some(1)),
            (1, 1, None),
            (2, 2, Some(2)),
            (3, 2, Some(3)),
        ] {
            let key = Some(key);
            ledger
                .entries
                .borrow_mut()
                .entry(offset)
                .or_default()
                .content = Content { key, value };
        }
        let missing = |offsets: &[i64]| {
            let served = |at| Served {
                content: ledger.entries.borrow()[&at].content,
                is_visible: true,
            };
            let log = offsets.iter().map(|&at| (at, served(at))).collect();
            ledger.judge("a consumer", &log).unwrap()
        };
        assert!(missing(&[3]).is_empty() && missing(&[0, 1, 2, 3]).is_empty());
        assert_eq!(missing(&[0, 3]), [1]);
        assert_eq!(missing(&[2]), [3]);
        ledger.mixed.borrow_mut().extend([2, 3]);
        assert_eq!(missing(&[0, 2]), [1, 3]);
        ledger.mixed.borrow_mut().insert(0);
        assert!(missing(&[0, 3]).is_empty());
    }
}
