//! Finds the segments on a node's disk, and damages them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use runtime::sim::{DiskImage, NodeHandle};
use runtime::{AlignedBuffer, File, OpenMode};
use storage::LogId;
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount, NodeId, Offset};

use crate::rng::Rng;

/// A segment file on a node's disk.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) log: LogId,
    pub(crate) base_offset: i64,
    pub(crate) path: PathBuf,
    pub(crate) size: u64,
}

/// Lists the segments in one subdirectory of every data directory, such as `logs`. They are sorted
/// by log and base offset.
pub(crate) fn segments(host: &NodeHandle, folder: &str) -> Vec<Segment> {
    let segment = |(path, size): (PathBuf, u64)| {
        let names: Vec<&str> = path.to_str()?.split('/').collect();
        let ["", _, parent, log, file] = names[..] else {
            return None;
        };
        Some(Segment {
            log: LogId::from_directory_name(log).filter(|_| parent == folder)?,
            base_offset: file.strip_suffix(".log")?.parse().ok()?,
            path,
            size,
        })
    };
    let mut segments: Vec<Segment> = host.files().into_iter().filter_map(segment).collect();
    segments.sort_by_key(|it| (it.log, it.base_offset));
    segments
}

/// Removes a file or a directory from a node that is down.
pub(crate) fn delete(host: &NodeHandle, path: &Path) {
    let mut image = host.copy_disk();
    image.replace_directory(path, &DiskImage::default());
    host.restore_disk(&image);
}

/// Changes a byte or zeroes a block of a segment on the caller's host.
pub(super) async fn corrupt(path: PathBuf, mut rng: Rng) -> io::Result<()> {
    let file = File::open(&path, OpenMode::Existing).await?;
    let size = file.size().await?;
    if size > 0 {
        let mut position = rng.between(0, size - 1);
        if rng.percent(50) {
            let bytes = runtime::read_file(&path, ByteCount(size)).await?;
            position = in_header(&bytes, &mut rng).unwrap_or(position);
        }
        let (start, length) = (block_floor(position), ByteCount(BLOCK_SIZE).as_usize());
        let before = file.read_at(start, length).await?;
        let mut block = AlignedBuffer::zeroed(length);
        block[..before.len()].copy_from_slice(&before);
        block[ByteCount(position - start).as_usize()] ^= 0x5A;
        if rng.percent(25) {
            block.fill(0);
        }
        file.write_at(block, start).await?;
        file.set_len(size).await?;
        file.sync_data().await?;
    }
    file.close().await
}

/// Picks a byte among the offset and length fields of a batch header. Favors the last batch, which
/// may be uncommitted.
fn in_header(segment: &[u8], rng: &mut Rng) -> Option<u64> {
    let mut batches = record::Batches::new(segment);
    let starts = std::iter::from_fn(|| {
        let start = batches.position();
        batches.next()?.ok().map(|_| start)
    });
    let starts: Vec<usize> = starts.collect();
    let (last, any) = (*starts.last()?, rng.pick(&starts));
    let start = ByteCount::from(rng.pick(&[last, any])).0;
    // These bytes span the fields from the base offset to the last offset delta.
    Some(start + rng.between(0, 26))
}

/// A batch on a node's disk.
#[derive(Clone, Debug)]
pub(super) struct StoredBatch {
    pub(super) node: NodeId,
    pub(super) segment: Segment,
    pub(super) bytes: Range<u64>,
    pub(super) end: Offset,
}

/// Changes bytes all over one block of a file, as far as the file exists and has them.
pub(crate) fn garble(host: &NodeHandle, path: &Path, block: u64) {
    let file = host.files().into_iter().find(|it| it.0 == path);
    let end = file.map_or(0, |(_, size)| size).min(block + BLOCK_SIZE);
    for position in (block..end).step_by(29) {
        // A second flip would undo the first.
        if !host.is_damaged(path, position..position + 1) {
            host.corrupt(path, position);
        }
    }
}
