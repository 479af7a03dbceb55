//! Checks a log against its disk, for the scrubber and for the comparison of replicas.

use record::BatchHeader;
use types::Offset;

use super::handle::Log;
use crate::disk::ReadKind;
use crate::error::ReadError;
use crate::segment::{
    BatchSummary, PIECE_BATCHES_MAX, VerifiedPiece, end_on_disk, is_on_disk, length_at, segment_of,
    verify_piece, version,
};
use crate::shared::health;
use crate::state::LogState;

impl Log {
    /// Checks about 1 MiB of batches, starting at `from` or at the log start offset if that is
    /// higher. They are read with direct I/O, unless they have not reached their segment yet.
    ///
    /// Damage is recorded as the log's fault, which starts a repair. Fails only if the log is
    /// offline or cannot be loaded.
    pub async fn verify(&self, from: Offset) -> Result<VerifiedPiece, ReadError> {
        let (shared, core) = (&self.shared, &self.core);
        loop {
            core.check_online()?;
            self.load().await?;
            let before = version(core);
            let length = length_at(&core.state.borrow(), from);
            let _buffers = shared.reads.reserve(ReadKind::Scan, length).await;
            let from = from.max(core.state.borrow().offsets.start());
            if !is_on_disk(&core.state.borrow(), from) {
                core.check_online()?;
                return Ok(of_tail(&core.state.borrow(), from));
            }
            let piece = Box::pin(verify_piece(shared, core, from)).await;
            core.check_online()?;
            // A file that was truncated, replaced or deleted meanwhile only looks damaged.
            if version(core) != before || self.is_deleted(from) {
                continue;
            }
            let piece = piece.unwrap_or_else(|error| {
                let state = core.state.borrow();
                let next = end_on_disk(&state, segment_of(&state, from)).offset;
                VerifiedPiece {
                    damage: Some((from, error)),
                    ..VerifiedPiece::empty(from, next)
                }
            });
            self.record_verified(&piece);
            return Ok(piece);
        }
    }

    fn record_verified(&self, piece: &VerifiedPiece) {
        if let Some((_, error)) = &piece.damage {
            health::record_read_error(&self.shared, &self.core, error);
        }
        let is_resolved = |at| (piece.first..piece.next).contains(&at) || self.is_deleted(at);
        if piece.has_io_error() {
            self.unverified.set(Some(piece.first));
        } else if self.unverified.get().is_none_or(is_resolved) {
            // A read of another segment says nothing about the one that has failed.
            self.unverified.set(None);
            health::clear_read_fault(&self.core);
        }
    }

    /// Returns an offset from which this replica has certainly compacted nothing.
    pub fn uncompacted_start(&self) -> Offset {
        let state = self.core.state.borrow();
        if state.config.compaction.is_some() && state.staged_end.has_gaps {
            state.written_at.segment
        } else {
            Offset::ZERO
        }
    }

    /// Returns the size of the segments that have offsets from `from` on, in bytes.
    pub(crate) async fn size_on_disk_from(&self, from: Offset) -> Result<u64, ReadError> {
        self.load().await?;
        let state = self.core.state.borrow();
        let closed = state.segments.closed().range(segment_of(&state, from)..);
        Ok(closed.map(|(_, length)| length).sum::<u64>() + state.written_at.position)
    }
}

fn of_tail(state: &LogState, from: Offset) -> VerifiedPiece {
    let mut piece = VerifiedPiece::empty(from, state.offsets.end().max(from));
    for batch in state.tail.from(from) {
        if piece.batches.len() == PIECE_BATCHES_MAX {
            piece.next = batch.first;
            break;
        }
        let header = BatchHeader::read(&batch.bytes).expect("the tail has validated batches");
        if header.record_count() > 0 {
            piece.batches.push(BatchSummary {
                first: batch.first,
                next: batch.next,
                epoch: batch.epoch,
                crc: header.original_crc(),
            });
        }
    }
    piece
}
