//! Checks a piece of a segment as it is on disk, whatever earlier reads have found.

use types::{LeaderEpoch, Offset};

use super::open::{open_at, version};
use super::scan::ScanError;
use crate::disk::retry_bad_blocks;
use crate::error::ReadError;
use crate::index::Boundary;
use crate::shared::{Shared, health};
use crate::state::{LogCore, SegmentPosition};

/// A piece ends once it has this many bytes or batches.
const PIECE_SIZE_MAX: u64 = 1024 * 1024;
pub(crate) const PIECE_BATCHES_MAX: usize = 2048;

/// The result of checking consecutive offsets of a log.
#[derive(Debug)]
pub struct VerifiedPiece {
    /// The first offset that was checked.
    pub first: Offset,
    /// The offset at which to continue. It equals `first` only at the end of the log.
    pub next: Offset,
    /// The intact batches that have records.
    pub batches: Vec<BatchSummary>,
    /// The offset from which the rest of the piece cannot be read, and the reason.
    pub damage: Option<(Offset, ReadError)>,
    /// The number of bytes that were checked on disk.
    pub size: u64,
}

impl VerifiedPiece {
    /// Returns whether the piece was skipped after an error that is not damage, so that no repair
    /// starts and a later attempt may succeed.
    pub fn has_io_error(&self) -> bool {
        matches!(self.damage, Some((_, ReadError::Io(_))))
    }

    pub(crate) fn empty(first: Offset, next: Offset) -> Self {
        Self {
            first,
            next,
            batches: Vec::new(),
            damage: None,
            size: 0,
        }
    }
}

/// The fields by which the replicas of a batch are compared. Together they cover all its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSummary {
    pub first: Offset,
    pub next: Offset,
    pub epoch: LeaderEpoch,
    /// `None` if compaction has rewritten the batch, which each replica does on its own.
    pub crc: Option<u32>,
}

/// Checks the batches from `from` on, for which [`super::is_on_disk`] must be true. The result is
/// valid only if the log's [`version`] has not changed meanwhile.
pub(crate) async fn verify_piece(
    shared: &Shared,
    core: &LogCore,
    from: Offset,
) -> Result<VerifiedPiece, ReadError> {
    let before = version(core);
    let open = open_at(shared, core, from).await?;
    retry_bad_blocks(&open.file.file);
    let index = &open.index;
    let entry = index.floor(from).await?;
    let cursor = core.state.borrow().segments.cursor(from);
    let cursor = cursor.filter(|at| at.segment == index.segment && version(core) == before);
    let start = cursor.map_or_else(|| entry.boundary(), |at| Boundary::new(from, at.position));
    let mut scanner = open.walk(start, entry.epoch);
    let mut piece = VerifiedPiece::empty(from, from);
    let mut intact = start.position..start.position;
    while intact.end - intact.start < PIECE_SIZE_MAX && piece.batches.len() < PIECE_BATCHES_MAX {
        match scanner.next().await {
            Ok(Some(found)) if found.next <= from => {
                intact = scanner.position()..scanner.position();
            }
            Ok(Some(found)) => {
                intact.end = scanner.position();
                piece.next = found.next;
                piece
                    .batches
                    .extend((!found.is_empty).then_some(BatchSummary {
                        first: found.first,
                        next: found.next,
                        epoch: found.epoch,
                        crc: found.original_crc,
                    }));
            }
            Ok(None) => {
                piece.next = index.end.offset;
                break;
            }
            Err(ScanError::Damaged { position }) => {
                let known = index.first_after(position).await?;
                let hole = scanner.skip_hole(index.segment, known).await?;
                // Earlier damage belongs to the previous piece, or to deleted records.
                if hole.next > from {
                    piece.damage = Some((piece.next, hole.error()));
                    piece.next = hole.next;
                    break;
                }
                intact = scanner.position()..scanner.position();
            }
            Err(error) => return Err(error.in_segment(index.segment)),
        }
    }
    piece.size = scanner.position().saturating_sub(start.position);
    // The size is known only now, so the wait delays the next piece.
    shared.admit_background(piece.size).await;
    if version(core) != before {
        return Ok(piece);
    }
    if from == core.state.borrow().offsets.start() {
        // Earlier damage is in deleted records, which no check reads again.
        intact.start = 0;
    }
    health::clear_intact(core, index.segment, &intact);
    // With a sparse index, each piece would scan the earlier ones again. Otherwise the few cursors
    // are left to consumers.
    let is_sparse = core.state.borrow().config.index_interval.0 > PIECE_SIZE_MAX / 8;
    if is_sparse && piece.damage.is_none() && piece.next < index.end.offset {
        let at = SegmentPosition::new(index.segment, scanner.position());
        core.state.borrow_mut().segments.save_cursor(piece.next, at);
    }
    Ok(piece)
}
