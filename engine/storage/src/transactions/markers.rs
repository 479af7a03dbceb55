//! The last marker of each producer, which fences older epochs and identifies repeated markers.

use std::collections::BTreeMap;

use types::{EpochOffset, Offset, ProducerEpoch, ProducerId, TimestampMs};

/// The combined effect of a producer's markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastMarker {
    pub(crate) offset: Offset,
    /// The highest epoch of the producer's markers and of the transactions that they ended.
    pub(crate) epoch: ProducerEpoch,
    /// The latest decision of the producer's markers.
    pub(crate) decision: Option<EpochOffset>,
    /// Whether the log had a batch of the producer in `epoch`. Only snapshots need this.
    pub(crate) has_batches: bool,
    /// The time of the append by this node's clock, or the marker's timestamp after recovery.
    pub(crate) seen: TimestampMs,
}

/// The last markers of one log. Each producer appears once in `by_offset`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Markers {
    by_producer: BTreeMap<ProducerId, LastMarker>,
    by_offset: BTreeMap<Offset, ProducerId>,
}

impl Markers {
    pub(crate) fn get(&self, producer: ProducerId) -> Option<LastMarker> {
        self.by_producer.get(&producer).copied()
    }

    /// Replaces or removes a producer's last marker.
    pub(crate) fn set(&mut self, producer: ProducerId, marker: Option<LastMarker>) {
        if let Some(old) = self.by_producer.remove(&producer) {
            self.by_offset.remove(&old.offset);
        }
        if let Some(marker) = marker {
            self.by_producer.insert(producer, marker);
            self.by_offset.insert(marker.offset, producer);
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.by_producer.len()
    }

    /// Iterates over the markers, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ProducerId, LastMarker)> {
        let producers = self.by_offset.values();
        producers.filter_map(|&producer| Some((producer, self.get(producer)?)))
    }
}
