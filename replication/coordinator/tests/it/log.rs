//! A model of the coordinator's log that keeps both the full and the compacted record sequence.

use std::collections::BTreeMap;

use coordinator::{Action, Coordinator, Now, Record, RecordBytes, Settings};

#[derive(Default)]
pub(crate) struct Log {
    whole: Vec<RecordBytes>,
    /// The records that have survived compaction, by offset.
    left: BTreeMap<usize, RecordBytes>,
    /// The end of the previous compaction. Tombstones below it no longer hide any value and can be
    /// removed.
    settled: usize,
}

impl Log {
    pub(crate) fn push(&mut self, record: RecordBytes) {
        self.left.insert(self.whole.len(), record.clone());
        self.whole.push(record);
    }

    pub(crate) fn len(&self) -> usize {
        self.whole.len()
    }

    /// Returns the records of the uncompacted log from `offset` on.
    pub(crate) fn records_from(&self, offset: usize) -> Vec<Record> {
        self.whole[offset..].iter().map(decode).collect()
    }

    /// Compacts the log below `end` using the keys below `mapped`. The two can differ because a
    /// pass may stop early.
    pub(crate) fn compact(&mut self, end: usize, mapped: usize) {
        assert!(end <= mapped && mapped <= self.len());
        let below = self.left.range(..mapped);
        let last: BTreeMap<_, _> = below.map(|(&at, it)| (it.key.clone(), at)).collect();
        let settled = self.settled;
        self.left.retain(|&at, record| {
            let is_last = last.get(&record.key) == Some(&at);
            at >= end || (is_last && (record.value.is_some() || at >= settled))
        });
        self.settled = settled.max(end);
    }

    /// Replays the compacted log into a new coordinator.
    ///
    /// Panics if replaying the full log gives a different state.
    pub(crate) fn load(&self, settings: &Settings) -> Coordinator {
        let whole = replay(settings, self.whole.iter());
        let loaded = replay(settings, self.left.values());
        assert_eq!(loaded.logged(), whole.logged());
        loaded
    }
}

/// Activates all groups after replay.
pub(crate) fn finish_load(coordinator: &mut Coordinator, now: Now) -> Vec<Action> {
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
