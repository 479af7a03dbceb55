//! A model of the coordinator's log that keeps both the full and the compacted record sequence.

use std::collections::BTreeMap;

use coordinator::{Action, Catalog, Coordinator, Now, Record, RecordBytes, Settings};

#[derive(Default)]
pub(crate) struct Log {
    full: Vec<RecordBytes>,
    /// The records that have survived compaction, by offset.
    compacted: BTreeMap<usize, RecordBytes>,
    /// The end of the previous compaction. Tombstones below it no longer hide any value and can be
    /// removed.
    compacted_to: usize,
}

impl Log {
    pub(crate) fn push(&mut self, record: RecordBytes) {
        self.compacted.insert(self.full.len(), record.clone());
        self.full.push(record);
    }

    pub(crate) fn len(&self) -> usize {
        self.full.len()
    }

    /// Returns the records of the uncompacted log from `offset` on.
    pub(crate) fn records_from(&self, offset: usize) -> Vec<Record> {
        self.full[offset..].iter().map(decode).collect()
    }

    /// Compacts the log below `end` using the keys below `mapped`. The two can differ because a
    /// pass may stop early.
    pub(crate) fn compact(&mut self, end: usize, mapped: usize) {
        assert!(end <= mapped && mapped <= self.len());
        let below = self.compacted.range(..mapped);
        let last: BTreeMap<_, _> = below.map(|(&at, it)| (it.key.clone(), at)).collect();
        let compacted_to = self.compacted_to;
        self.compacted.retain(|&at, record| {
            let is_last = last.get(&record.key) == Some(&at);
            at >= end || (is_last && (record.value.is_some() || at >= compacted_to))
        });
        self.compacted_to = compacted_to.max(end);
    }

    /// Replays the compacted log into a new coordinator.
    ///
    /// Panics if replaying the full log gives a different state.
    pub(crate) fn load(&self, settings: &Settings) -> Coordinator {
        let full = replay(settings, self.full.iter());
        let loaded = replay(settings, self.compacted.values());
        assert_eq!(loaded.persistent(), full.persistent());
        loaded
    }
}

/// Activates all groups after replay.
pub(crate) fn finish_load(coordinator: &mut Coordinator<impl Catalog>, now: Now) -> Vec<Action> {
    let actions = std::iter::from_fn(|| coordinator.load_next(now));
    actions.flatten().collect()
}

fn decode(bytes: &RecordBytes) -> Record {
    let record = Record::decode(Some(&bytes.key), bytes.value.as_deref());
    record.unwrap().unwrap()
}

fn replay<'a>(settings: &Settings, records: impl Iterator<Item = &'a RecordBytes>) -> Coordinator {
    let mut coordinator = Coordinator::new(settings.clone());
    records.for_each(|bytes| coordinator.apply(decode(bytes)));
    coordinator
}
