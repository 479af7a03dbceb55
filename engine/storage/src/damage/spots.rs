//! Determines the extent of damage by reading only its surroundings.

use std::ops::Range;

use record::{BATCH_HEADER_SIZE, BatchHeader};
use types::size::{block_ceil, block_floor};
use types::{ByteCount, LeaderEpoch, Offset};

use super::error::RepairError;
use crate::compaction::Segment;
use crate::disk::read_prefix;
use crate::error::ReadError;
use crate::index::Boundary;
use crate::log::Log;
use crate::segment::{OpenSegment, ScanError, Scanner, WALK_PIECE_SIZE, open_at};

/// Consecutive damaged batches, between intact ones or the ends of their segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spot {
    pub(super) offsets: Range<Offset>,
    pub(super) positions: Range<u64>,
    /// The checksum in the header, if the damage is a single batch. One batch's checksum would say
    /// nothing about a tombstone in the next.
    pub(super) former: Option<u32>,
}

impl Spot {
    /// Moves a scanner past the damage at which it has stopped.
    pub(super) async fn skip(
        open: &OpenSegment<'_>,
        scanner: &mut Scanner<'_>,
    ) -> Result<Self, ReadError> {
        let segment = open.index.segment;
        let first = scanner.next_offset();
        let position = scanner.position();
        let header = read_prefix(&open.file.file, position, BATCH_HEADER_SIZE).await?;
        let header = BatchHeader::read(&header).ok().copied();
        loop {
            let known = open.index.first_after(scanner.position()).await?;
            scanner.skip_hole(segment, known).await?;
            let continues = scanner.is_at_damage().await;
            if !continues.map_err(|it| it.in_segment(segment))? {
                break;
            }
        }
        let size = ByteCount(scanner.position() - position).as_usize();
        Ok(Self {
            offsets: first..scanner.next_offset(),
            positions: position..scanner.position(),
            former: header
                .filter(|it| it.total_size() == size)
                .map(|it| it.crc()),
        })
    }

    pub(super) fn size(&self) -> u64 {
        self.positions.end - self.positions.start
    }

    /// The spot at the end of a truncated file has no bytes.
    pub(super) fn contains(&self, position: u64) -> bool {
        position == self.positions.start || self.positions.contains(&position)
    }
}

/// Opens a closed segment, unless it has been replaced or deleted.
pub(super) async fn open_unchanged(
    log: &Log,
    segment: Segment,
) -> Result<OpenSegment<'_>, RepairError> {
    let open = Box::pin(open_at(&log.shared, &log.core, segment.base)).await?;
    if (open.index.segment, open.index.end) == (segment.base, segment.end()) {
        Ok(open)
    } else {
        Err(RepairError::Changed)
    }
}

/// Lists the damage at the `known` positions, and any other that shares a block with it.
pub(super) async fn survey(open: &OpenSegment<'_>, known: &[u64]) -> Result<Vec<Spot>, ReadError> {
    let mut all: Vec<Spot> = Vec::new();
    for &position in known {
        if !all.iter().any(|it| it.contains(position)) {
            let mut found = Box::pin(spots_around(open, position)).await?;
            found.retain(|it| !all.contains(it));
            all.append(&mut found);
        }
    }
    Ok(all)
}

async fn spots_around(open: &OpenSegment<'_>, position: u64) -> Result<Vec<Spot>, ReadError> {
    let index = &open.index;
    let mut lowest = position.min(index.end.position.saturating_sub(1));
    'earlier: loop {
        let entry = index.floor_by_position(block_floor(lowest)).await?;
        let scanner = match entry.position {
            0 => open.walk(Boundary::new(index.segment, 0), LeaderEpoch::ZERO),
            _ => open.walk(entry.boundary(), entry.epoch),
        };
        let mut scanner = scanner.with_piece_size(WALK_PIECE_SIZE);
        let mut until = block_ceil(position + 1);
        let mut spots = Vec::new();
        while scanner.position() < until {
            match scanner.next().await {
                Ok(Some(_)) => {}
                Ok(None) => {
                    let offsets = scanner.next_offset()..index.end.offset;
                    if !index.continuity.reaches(offsets.start, offsets.end) {
                        spots.push(Spot {
                            offsets,
                            positions: scanner.position()..scanner.position(),
                            former: None,
                        });
                    }
                    break;
                }
                Err(ScanError::Io(error)) => return Err(error.into()),
                Err(ScanError::Damaged { position }) => {
                    if entry.position > 0 && block_floor(position) <= entry.position {
                        // The damage may begin before the scan.
                        lowest = entry.position - 1;
                        continue 'earlier;
                    }
                    spots.push(Spot::skip(open, &mut scanner).await?);
                    until = until.max(block_ceil(scanner.position()));
                }
            }
        }
        return Ok(spots);
    }
}
