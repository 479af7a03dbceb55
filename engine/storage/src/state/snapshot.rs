//! Snapshots of a log's leader epochs and producer state, which save scanning the whole log when it
//! is loaded.
//!
//! A snapshot is a 32-byte header followed by an rkyv archive (docs/formats/snapshot.md). Two files
//! are written alternately and are not synced, because a torn one is ignored and only costs a
//! longer scan. A snapshot never covers records that are not durable, and a truncation invalidates
//! it.

use std::collections::VecDeque;

use rkyv::rancor;
use rkyv::util::AlignedVec;
use types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::epochs::Epochs;
use crate::format::checksum;
use crate::producers::{ProducerBatch, ProducerState, Producers};
use crate::transactions::{StoredTransactions, Transactions};

/// The version for a log that has never had a transaction, which earlier releases can read.
const VERSION_PLAIN: u32 = 1;
const VERSION_TRANSACTIONS: u32 = 2;
/// The version for a log whose producer state has skipped a gap in the offsets.
const VERSION_GAP: u32 = 3;

const MAGIC: [u8; 8] = *b"rrsnap\n\0";

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHeader {
    magic: [u8; 8],
    version: U32,
    length: U32,
    sequence: U64,
    reserved: U32,
    crc: U32,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct Body {
    truncations: u32,
    segment: i64,
    position: u64,
    next: i64,
    epochs: Vec<EpochBody>,
    producers: Vec<ProducerBody>,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct BodyWithTransactions {
    body: Body,
    transactions: StoredTransactions,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct BodyWithGap {
    body: Body,
    transactions: Option<StoredTransactions>,
    gap_end: i64,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct EpochBody {
    epoch: i32,
    start: i64,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct ProducerBody {
    id: i64,
    epoch: i16,
    seen: i64,
    batches: Vec<BatchBody>,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct BatchBody {
    first_sequence: i32,
    last_sequence: i32,
    first: i64,
    next: i64,
    timestamp: i64,
}

/// A log's leader epochs and producer state at one offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// Incremented for each snapshot of the log. Of two valid snapshots, the one with the higher
    /// number is newer.
    pub(crate) sequence: u64,
    /// The log's truncation count when the snapshot was taken.
    pub(crate) truncations: u32,
    /// The active segment.
    pub(crate) segment: Offset,
    /// The length of the active segment, in bytes.
    pub(crate) position: u64,
    /// The log end offset.
    pub(crate) next: Offset,
    /// The epochs of all batches below `next`.
    pub(crate) epochs: Epochs,
    /// The producers of all batches below `next`.
    pub(crate) producers: Producers,
    pub(crate) transactions: Transactions,
}

impl Snapshot {
    /// Keeps what a log that starts empty at `first` needs to know about the batches before it.
    ///
    /// No transaction stays open. Each was decided before its batches were tiered, and one whose
    /// marker is lost would hold back the last stable offset forever.
    pub(crate) fn move_to(&mut self, first: Offset) {
        if self.next < first {
            // The batches in between may have had other epochs and later sequences.
            self.epochs = Epochs::default();
            self.producers.record_gap(first);
        }
        self.epochs.drop_empty(first);
        self.producers.truncate(first);
        let old = std::mem::take(&mut self.transactions);
        if old.first().is_some() {
            self.transactions.inherit(&old, first, first);
        }
        (self.segment, self.position, self.next) = (first, 0, first);
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let body = self.body();
        let transactions = StoredTransactions::of(&self.transactions);
        let (version, archive) = match (transactions, self.producers.gap_end()) {
            (transactions, Some(gap_end)) => {
                let all = BodyWithGap {
                    body,
                    transactions,
                    gap_end: gap_end.get(),
                };
                (VERSION_GAP, rkyv::to_bytes::<rancor::Error>(&all))
            }
            (None, None) => (VERSION_PLAIN, rkyv::to_bytes::<rancor::Error>(&body)),
            (Some(transactions), None) => {
                let both = BodyWithTransactions { body, transactions };
                (VERSION_TRANSACTIONS, rkyv::to_bytes::<rancor::Error>(&both))
            }
        };
        let archive = archive.expect("an archive of plain numbers in memory cannot fail");
        let mut raw = RawHeader::new_zeroed();
        raw.magic = MAGIC;
        raw.version = version.into();
        raw.length = u32::try_from(archive.len())
            .expect("the producers of a log are bounded")
            .into();
        raw.sequence = self.sequence.into();
        raw.crc = checksum(0, &raw, &archive);
        [raw.as_bytes(), &archive].concat()
    }

    /// Decodes a snapshot. Returns `None` if it is torn, damaged or has another version.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (raw, rest) = RawHeader::read_from_prefix(bytes).ok()?;
        let archive = rest.get(..usize::try_from(raw.length.get()).ok()?)?;
        if raw.magic != MAGIC || raw.crc != checksum(0, &raw, archive) {
            return None;
        }
        let mut aligned = AlignedVec::<16>::with_capacity(archive.len());
        aligned.extend_from_slice(archive);
        let (body, transactions) = match raw.version.get() {
            VERSION_PLAIN => {
                let body = rkyv::from_bytes::<Body, rancor::Error>(&aligned).ok()?;
                (body, Transactions::default())
            }
            VERSION_TRANSACTIONS => {
                let both =
                    rkyv::from_bytes::<BodyWithTransactions, rancor::Error>(&aligned).ok()?;
                (both.body, both.transactions.restore()?)
            }
            VERSION_GAP => {
                let all = rkyv::from_bytes::<BodyWithGap, rancor::Error>(&aligned).ok()?;
                let transactions = match all.transactions {
                    Some(stored) => stored.restore()?,
                    None => Transactions::default(),
                };
                let mut snapshot = Self::from_body(raw.sequence.get(), &all.body, transactions)?;
                snapshot.producers.record_gap(Offset::new(all.gap_end)?);
                return Some(snapshot);
            }
            _ => return None,
        };
        Self::from_body(raw.sequence.get(), &body, transactions)
    }

    fn body(&self) -> Body {
        let epoch = |(epoch, start): (LeaderEpoch, Offset)| EpochBody {
            epoch: epoch.get(),
            start: start.get(),
        };
        let batch = |batch: &ProducerBatch| BatchBody {
            first_sequence: batch.first_sequence.get(),
            last_sequence: batch.last_sequence.get(),
            first: batch.first.get(),
            next: batch.next.get(),
            timestamp: batch.timestamp.0,
        };
        let producer = |(id, state): (ProducerId, &ProducerState)| ProducerBody {
            id: id.0,
            epoch: state.epoch.0,
            seen: state.seen.0,
            batches: state.batches.iter().map(batch).collect(),
        };
        Body {
            truncations: self.truncations,
            segment: self.segment.get(),
            position: self.position,
            next: self.next.get(),
            epochs: self.epochs.iter().map(epoch).collect(),
            producers: self.producers.iter().map(producer).collect(),
        }
    }

    fn from_body(sequence: u64, body: &Body, transactions: Transactions) -> Option<Self> {
        let mut epochs = Epochs::default();
        for entry in &body.epochs {
            epochs.record(LeaderEpoch::new(entry.epoch)?, Offset::new(entry.start)?);
        }
        let mut producers = Producers::default();
        for producer in &body.producers {
            let batches = producer.batches.iter().map(batch_from_body);
            let state = ProducerState {
                epoch: ProducerEpoch(producer.epoch),
                seen: TimestampMs(producer.seen),
                batches: batches.collect::<Option<VecDeque<_>>>()?,
            };
            producers.restore(ProducerId(producer.id), state);
        }
        Some(Self {
            sequence,
            truncations: body.truncations,
            segment: Offset::new(body.segment)?,
            position: body.position,
            next: Offset::new(body.next)?,
            epochs,
            producers,
            transactions,
        })
    }
}

fn batch_from_body(batch: &BatchBody) -> Option<ProducerBatch> {
    Some(ProducerBatch {
        first_sequence: Sequence::new(batch.first_sequence)?,
        last_sequence: Sequence::new(batch.last_sequence)?,
        first: Offset::new(batch.first)?,
        next: Offset::new(batch.next)?,
        timestamp: TimestampMs(batch.timestamp),
    })
}

#[cfg(test)]
mod tests {
    use record::Producer;

    use super::*;

    fn snapshot() -> Snapshot {
        let mut epochs = Epochs::default();
        epochs.record(LeaderEpoch::ZERO, Offset::ZERO);
        let mut producers = Producers::default();
        let producer = Producer {
            id: ProducerId(5),
            epoch: ProducerEpoch(1),
            base_sequence: Sequence::ZERO,
        };
        let batch = ProducerBatch {
            first_sequence: Sequence::ZERO,
            last_sequence: Sequence::ZERO.after(2),
            first: Offset::new(7).unwrap(),
            next: Offset::new(10).unwrap(),
            timestamp: TimestampMs(1_000),
        };
        producers.record(&producer, batch, TimestampMs(2_000));
        Snapshot {
            sequence: 3,
            truncations: 1,
            segment: Offset::ZERO,
            position: 500,
            next: Offset::new(10).unwrap(),
            epochs,
            producers,
            transactions: Transactions::default(),
        }
    }

    fn with_transactions() -> Snapshot {
        use types::{EpochOffset, Marker, TransactionResult};

        use crate::transactions::Event;

        let data = |id| Event::Data(ProducerId(id), ProducerEpoch(1));
        let abort = Event::Marker(Marker {
            producer: ProducerId(5),
            epoch: ProducerEpoch(1),
            result: TransactionResult::Abort,
            decision: Some(EpochOffset {
                epoch: LeaderEpoch::ZERO.next(),
                offset: Offset::ZERO.advance(77),
            }),
        });
        let mut snapshot = snapshot();
        for (event, at) in [data(5), abort, data(6), data(5), abort]
            .into_iter()
            .zip(1..)
        {
            let (offset, high_watermark) = (Offset::ZERO.advance(at), Offset::ZERO.advance(3));
            let transactions = &mut snapshot.transactions;
            transactions.record(event, offset, TimestampMs(9), high_watermark);
        }
        snapshot
    }

    #[test]
    fn the_golden_snapshot_with_transactions_is_read() {
        let bytes = crate::golden::golden("snapshot_v2.bin", &with_transactions().to_bytes());
        assert_eq!(Snapshot::from_bytes(&bytes), Some(with_transactions()));
    }

    #[test]
    fn the_golden_snapshot_with_a_gap_is_read() {
        let [plain, golden] = [snapshot(), with_transactions()].map(|mut snapshot| {
            snapshot.producers.record_gap(Offset::ZERO.advance(7));
            snapshot
        });
        let bytes = crate::golden::golden("snapshot_v3.bin", &golden.to_bytes());
        assert_eq!(Snapshot::from_bytes(&bytes), Some(golden));
        assert_eq!(Snapshot::from_bytes(&plain.to_bytes()), Some(plain));
    }

    #[test]
    fn a_snapshot_is_read_back() {
        let bytes = snapshot().to_bytes();
        let mut padded = bytes.clone();
        padded.resize(4096, 0);
        assert_eq!(Snapshot::from_bytes(&bytes), Some(snapshot()));
        assert_eq!(Snapshot::from_bytes(&padded), Some(snapshot()));
    }

    #[test]
    fn the_golden_snapshot_is_read() {
        let golden_bytes = crate::golden::golden("snapshot_v1.bin", &snapshot().to_bytes());
        assert_eq!(Snapshot::from_bytes(&golden_bytes), Some(snapshot()));
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_rejected() {
        let mut bytes = with_transactions().to_bytes();
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Snapshot::from_bytes(&bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert_eq!(Snapshot::from_bytes(&bytes[..length]), None);
        }
    }
}
