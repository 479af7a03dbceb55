//! Damages chosen records on a node whose only log is the run's, and says which others suffer too.

use std::ops::Range;
use std::path::PathBuf;

use record::{BATCH_HEADER_SIZE, Batches};
use runtime::sim::NodeHandle;
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount};

use crate::harness::damage;
use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    FlippedBit,
    BadSector,
    /// The node must be down.
    DeletedSegment,
}

struct Stored {
    offset: i64,
    path: PathBuf,
    bytes: Range<u64>,
}

/// Harms the record at an offset, if it is in a segment. Returns the offsets that are now unreadable.
pub(super) fn harm(host: &NodeHandle, offset: i64, harm: Harm, rng: &mut Rng) -> Vec<i64> {
    let all = stored(host);
    let Some(Stored { path, bytes, .. }) = all.iter().find(|it| it.offset == offset) else {
        return Vec::new();
    };
    let body = bytes.start + ByteCount::from(BATCH_HEADER_SIZE).0;
    // Compaction may have left only the header.
    let position = rng.between(body.min(bytes.end - 1), bytes.end - 1);
    let affected = match harm {
        Harm::FlippedBit => {
            host.flip_bits(path, position, 1 << rng.between(0, 7));
            bytes.clone()
        }
        Harm::BadSector => {
            host.make_unreadable(path, position..position + 1);
            block_floor(position)..block_floor(position) + BLOCK_SIZE
        }
        Harm::DeletedSegment => {
            damage::delete(host, path);
            0..u64::MAX
        }
    };
    let is_affected = |it: &&Stored| {
        it.path == *path && it.bytes.start < affected.end && affected.start < it.bytes.end
    };
    all.iter().filter(is_affected).map(|it| it.offset).collect()
}

/// Lists the base offsets of the batches in the segments.
pub(super) fn offsets(host: &NodeHandle) -> Vec<i64> {
    stored(host).iter().map(|it| it.offset).collect()
}

/// Returns whether the node has set damaged bytes aside.
pub(super) fn keeps_damage(host: &NodeHandle) -> bool {
    host.files().into_iter().any(|(path, _)| {
        path.extension()
            .is_some_and(|it| it == "damaged" || it == "unreadable")
    })
}

fn stored(host: &NodeHandle) -> Vec<Stored> {
    let mut all = Vec::new();
    for segment in damage::segments(host, "logs") {
        let content = host.content(&segment.path);
        let mut batches = Batches::new(&content);
        let mut start = 0;
        while let Some(Ok(batch)) = batches.next() {
            let end = ByteCount::from(batches.position()).0;
            all.push(Stored {
                offset: batch.header().base_offset().get(),
                path: segment.path.clone(),
                bytes: start..end,
            });
            start = end;
        }
    }
    all
}
