//! The last marker of each producer, which fences older epochs and identifies repeated markers.

use std::collections::{BTreeMap, BTreeSet};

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

/// The last markers of one log. Each producer that is not pinned appears once in `idle`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Markers {
    by_producer: BTreeMap<ProducerId, LastMarker>,
    /// The eviction order, by the offset of the marker.
    idle: BTreeMap<Offset, ProducerId>,
    /// The producers with an open transaction, which are never evicted.
    pinned: BTreeSet<ProducerId>,
}

impl Markers {
    pub(crate) fn get(&self, producer: ProducerId) -> Option<LastMarker> {
        self.by_producer.get(&producer).copied()
    }

    /// Replaces or removes a producer's last marker.
    pub(crate) fn set(&mut self, producer: ProducerId, marker: Option<LastMarker>) {
        if let Some(old) = self.by_producer.remove(&producer) {
            self.idle.remove(&old.offset);
        }
        if let Some(marker) = marker {
            self.by_producer.insert(producer, marker);
            if !self.pinned.contains(&producer) {
                self.idle.insert(marker.offset, producer);
            }
        }
    }

    /// Protects a producer's marker from eviction, or ends the protection.
    pub(crate) fn set_pinned(&mut self, producer: ProducerId, is_pinned: bool) {
        let offset = self.get(producer).map(|marker| marker.offset);
        if is_pinned {
            self.pinned.insert(producer);
            if let Some(offset) = offset {
                self.idle.remove(&offset);
            }
        } else {
            self.pinned.remove(&producer);
            self.idle.extend(offset.map(|offset| (offset, producer)));
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.by_producer.len()
    }

    /// Returns the number of markers in the eviction order.
    pub(crate) fn evictable(&self) -> usize {
        self.idle.len()
    }

    /// Returns the oldest marker of a producer that is not pinned.
    pub(crate) fn oldest_idle(&self) -> Option<(ProducerId, LastMarker)> {
        let (_, &producer) = self.idle.first_key_value()?;
        Some((producer, self.get(producer)?))
    }

    /// Iterates over the markers, oldest first. This sorts them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ProducerId, LastMarker)> {
        let mut all: Vec<_> = self.by_producer.iter().map(|(&id, &it)| (id, it)).collect();
        all.sort_unstable_by_key(|(_, marker)| marker.offset);
        all.into_iter()
    }
}
