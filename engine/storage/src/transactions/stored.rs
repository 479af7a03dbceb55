//! The transaction state as version 2 of the snapshot stores it (docs/formats/snapshot.md).

use types::{EpochOffset, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use super::markers::LastMarker;
use super::summary::{Aborted, Doubt};
use super::tracker::{OpenTransaction, Transactions, Uncommitted};

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) struct StoredTransactions {
    first: i64,
    undoable_from: i64,
    open: Vec<StoredOpen>,
    markers: Vec<StoredMarker>,
    uncommitted: Vec<StoredUncommitted>,
    /// The producer, the first offset, the marker's offset and the lowest open offset.
    aborted: Vec<[i64; 4]>,
    doubts: Vec<StoredDoubt>,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredOpen {
    producer: i64,
    first: i64,
    epoch: i16,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredMarker {
    producer: i64,
    offset: i64,
    seen: i64,
    /// -1 if there is no decision, like `decision_epoch`.
    decision_offset: i64,
    decision_epoch: i32,
    epoch: i16,
    has_batches: bool,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredUncommitted {
    offset: i64,
    producer: i64,
    open_from: i64,
    ended: Option<StoredOpen>,
    previous: Option<StoredMarker>,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredDoubt {
    from: i64,
    until: i64,
    segment: i64,
    position: u64,
}

impl StoredTransactions {
    /// Returns `None` for a log that has never had a transaction.
    pub(crate) fn of(state: &Transactions) -> Option<Self> {
        let first = state.first?.get();
        let uncommitted = |it: &Uncommitted| StoredUncommitted {
            offset: it.offset.get(),
            producer: it.producer.0,
            open_from: it.open_from.get(),
            ended: it.ended.map(StoredOpen::of),
            previous: it
                .previous
                .map(|last| StoredMarker::of((it.producer, last))),
        };
        let aborted = |it: &Aborted| {
            let [first, marker, open] = [it.first, it.marker, it.open_from].map(Offset::get);
            [it.producer.0, first, marker, open]
        };
        let doubt = |it: &Doubt| StoredDoubt {
            from: it.from.get(),
            until: it.until.get(),
            segment: it.segment.get(),
            position: it.position,
        };
        Some(Self {
            first,
            undoable_from: state.undoable_from.get(),
            open: state.open().map(StoredOpen::of).collect(),
            markers: state.markers.iter().map(StoredMarker::of).collect(),
            uncommitted: state.uncommitted.iter().map(uncommitted).collect(),
            aborted: state.aborted.iter().map(aborted).collect(),
            doubts: state.doubts.iter().map(doubt).collect(),
        })
    }

    /// Returns `None` if an offset is negative.
    pub(crate) fn restore(&self) -> Option<Transactions> {
        let mut state = Transactions {
            first: Some(Offset::new(self.first)?),
            undoable_from: Offset::new(self.undoable_from)?,
            ..Transactions::default()
        };
        for open in &self.open {
            state.begin(open.restore()?);
        }
        for marker in &self.markers {
            let last = marker.restore()?;
            state.markers.set(ProducerId(marker.producer), Some(last));
        }
        for it in &self.uncommitted {
            state.uncommitted.push_back(Uncommitted {
                offset: Offset::new(it.offset)?,
                producer: ProducerId(it.producer),
                open_from: Offset::new(it.open_from)?,
                ended: it.ended.as_ref().and_then(StoredOpen::restore),
                previous: it.previous.as_ref().and_then(StoredMarker::restore),
            });
        }
        for &[producer, first, marker, open_from] in &self.aborted {
            state.aborted.push_back(Aborted {
                producer: ProducerId(producer),
                first: Offset::new(first)?,
                marker: Offset::new(marker)?,
                open_from: Offset::new(open_from)?,
            });
        }
        for doubt in &self.doubts {
            state.doubts.push(Doubt {
                from: Offset::new(doubt.from)?,
                until: Offset::new(doubt.until)?,
                segment: Offset::new(doubt.segment)?,
                position: doubt.position,
            });
        }
        Some(state)
    }
}

impl StoredOpen {
    fn of(open: OpenTransaction) -> Self {
        Self {
            producer: open.producer.0,
            first: open.first.get(),
            epoch: open.epoch.0,
        }
    }

    fn restore(&self) -> Option<OpenTransaction> {
        Some(OpenTransaction {
            producer: ProducerId(self.producer),
            epoch: ProducerEpoch(self.epoch),
            first: Offset::new(self.first)?,
        })
    }
}

impl StoredMarker {
    fn of((producer, last): (ProducerId, LastMarker)) -> Self {
        Self {
            producer: producer.0,
            offset: last.offset.get(),
            seen: last.seen.0,
            decision_offset: last.decision.map_or(-1, |it| it.offset.get()),
            decision_epoch: last.decision.map_or(-1, |it| it.epoch.get()),
            epoch: last.epoch.0,
            has_batches: last.has_batches,
        }
    }

    fn restore(&self) -> Option<LastMarker> {
        let decision = LeaderEpoch::new(self.decision_epoch).zip(Offset::new(self.decision_offset));
        Some(LastMarker {
            offset: Offset::new(self.offset)?,
            epoch: ProducerEpoch(self.epoch),
            decision: decision.map(|(epoch, offset)| EpochOffset { epoch, offset }),
            has_batches: self.has_batches,
            seen: TimestampMs(self.seen),
        })
    }
}
