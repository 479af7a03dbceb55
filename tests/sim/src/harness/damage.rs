//! Damages the disk of a node while its process is down.

use std::io;
use std::path::{Path, PathBuf};

use runtime::{AlignedBuffer, File, OpenMode};
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount, TopicId};

use crate::rng::Rng;
use crate::scenarios::node::script::FIRST_DIRECTORY;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskDamage {
    /// The disk is replaced with an empty one.
    Replaced,
    /// A byte is changed or a block is zeroed in one of the topic's segments.
    Corrupted,
}

pub(crate) async fn apply(damage: DiskDamage, topic: TopicId, mut rng: Rng) -> io::Result<()> {
    let data = Path::new(FIRST_DIRECTORY);
    if damage == DiskDamage::Replaced {
        runtime::remove_dir_all(data).await?;
        return runtime::sync_dir(Path::new("/")).await;
    }
    let segments = segments(&data.join("logs"), topic).await?;
    if segments.is_empty() {
        return Ok(());
    }
    let path = &segments[rng.index(segments.len())];
    let file = File::open(path, OpenMode::Existing).await?;
    let size = file.size().await?;
    if size > 0 {
        let mut position = rng.between(0, size - 1);
        if rng.percent(50) {
            let bytes = runtime::read_file(path, ByteCount(size)).await?;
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

async fn segments(logs: &Path, topic: TopicId) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for log in runtime::list_dir(logs).await? {
        let id = storage::LogId::from_directory_name(&log.name);
        if id.is_some_and(|id| id.partition.topic == topic) {
            let directory = logs.join(&log.name);
            let files = runtime::list_dir(&directory).await?;
            let paths = files.iter().map(|file| directory.join(&file.name));
            found.extend(paths.filter(|path| path.extension().is_some_and(|it| it == "log")));
        }
    }
    Ok(found)
}
