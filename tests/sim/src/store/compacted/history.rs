//! Everything that the leader has appended, and what a `read_committed` consumer may make of it.

use std::collections::BTreeMap;

use types::{Offset, ProducerId, TransactionResult};

/// A record as a consumer sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Keyed {
    pub(super) key: u64,
    pub(super) is_tombstone: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Records(Option<ProducerId>, Vec<Keyed>),
    Marker(ProducerId, TransactionResult),
}

/// The batches by their first offset.
#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<Offset, Content>);

impl History {
    pub(super) fn append(&mut self, first: Offset, content: Content) {
        self.0.insert(first, content);
    }

    pub(super) fn truncate(&mut self, end: Offset) {
        self.0.split_off(&end);
    }

    /// Returns the first offset of the batch that contains `offset`.
    pub(super) fn batch_of(&self, offset: Offset) -> Offset {
        let batch = self.0.range(..=offset).next_back();
        batch.map_or(Offset::ZERO, |(&first, _)| first)
    }

    /// Returns the first offset of each transaction that is open at `end`.
    pub(super) fn open_at(&self, end: Offset) -> BTreeMap<ProducerId, Offset> {
        let mut open = BTreeMap::new();
        for (&first, content) in self.0.range(..end) {
            match *content {
                Content::Records(Some(producer), _) => drop(open.entry(producer).or_insert(first)),
                Content::Marker(producer, _) => drop(open.remove(&producer)),
                Content::Records(None, _) => {}
            }
        }
        open
    }

    /// Returns the records below `end` that are in no transaction, or in one that committed there.
    fn visible(&self, end: Offset) -> BTreeMap<Offset, Keyed> {
        let (mut visible, mut results) = (BTreeMap::new(), BTreeMap::new());
        for (&first, content) in self.0.range(..end).rev() {
            match content {
                Content::Marker(producer, result) => drop(results.insert(*producer, *result)),
                Content::Records(producer, records) => {
                    let commit = Some(&TransactionResult::Commit);
                    if producer.is_none_or(|it| results.get(&it) == commit) {
                        visible.extend((0..).zip(records).map(|(n, it)| (first.advance(n), *it)));
                    }
                }
            }
        }
        visible
    }

    /// Checks that a consumer has seen only records that are committed below `committed`.
    pub(super) fn check_seen(
        &self,
        seen: &[(Offset, Keyed)],
        committed: Offset,
    ) -> Result<(), String> {
        let visible = self.visible(committed);
        match seen.iter().find(|(at, it)| visible.get(at) != Some(it)) {
            Some((at, it)) => Err(format!("shows {it:?} at {at}, which is not committed")),
            None => Ok(()),
        }
    }

    /// Checks that a consumer of the offsets from `from` to `until` has the latest state of every
    /// key that was last written there.
    pub(super) fn check_keys(
        &self,
        seen: &[(Offset, Keyed)],
        (from, until): (Offset, Offset),
        committed: Offset,
    ) -> Result<(), String> {
        let by_key = |(at, it): (Offset, Keyed)| (it.key, (at, it.is_tombstone));
        let value = |&(at, is_tombstone): &(Offset, bool)| (!is_tombstone).then_some(at);
        let got: BTreeMap<_, _> = seen.iter().copied().map(by_key).collect();
        let latest: BTreeMap<_, _> = self.visible(committed).into_iter().map(by_key).collect();
        for (key, last) in latest {
            let (got, want) = (got.get(&key).and_then(value), value(&last));
            if (from..until).contains(&last.0) && got != want {
                let at = last.0;
                return Err(format!(
                    "has key {key} with the value from {got:?}, but its record at {at} leaves {want:?}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aborted_record_a_lost_value_and_a_returning_key_are_violations() {
        let at = |offset| Offset::ZERO.advance(offset);
        let record = |key, is_tombstone| Keyed { key, is_tombstone };
        let (value, tombstone, other) = (record(1, false), record(1, true), record(2, false));
        let mut history = History::default();
        history.append(at(0), Content::Records(None, vec![value, other, tombstone]));
        history.append(at(3), Content::Records(Some(ProducerId(7)), vec![value]));
        history.append(
            at(4),
            Content::Marker(ProducerId(7), TransactionResult::Abort),
        );
        assert!(history.check_seen(&[(at(0), value)], at(5)).is_ok());
        assert!(history.check_seen(&[(at(3), value)], at(5)).is_err());
        let check = |seen: &[_]| history.check_keys(seen, (at(0), at(5)), at(5));
        assert!(check(&[(at(1), other)]).is_ok());
        assert!(check(&[]).is_err());
        assert!(check(&[(at(0), value), (at(1), other)]).is_err());
    }
}
