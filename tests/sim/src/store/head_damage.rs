//! Corrupts journal heads at rest. Startup must either recover everything or report the damage.
//!
//! The damage lasts for one replay and is undone before the stores open, so that the run can
//! continue.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};

use crc32c::crc32c;
use runtime::{AlignedBuffer, File, OpenMode};
use types::ByteCount;

use crate::rng::Rng;

/// The size of a head with as few logs as a run has: two header blocks and two table blocks.
pub(super) const HEAD_SIZE: usize = 4 * 4096;

/// A corrupted head and its original bytes.
#[derive(Clone)]
struct Corrupted {
    path: PathBuf,
    before: Vec<u8>,
}

/// Remembers the changed heads, so that they can be restored even after a crash.
#[derive(Default)]
pub(super) struct HeadDamage(RefCell<Vec<Corrupted>>);

impl HeadDamage {
    /// Corrupts one block or all blocks of the newest head in a random shard's journal. The file
    /// before it may lack its seal, as after a full disk.
    pub(super) async fn corrupt(&self, directory: &Path, rng: &mut Rng) -> io::Result<()> {
        if !runtime::exists(directory).await? {
            return Ok(());
        }
        let mut shards = runtime::list_dir(directory).await?;
        shards.retain(|entry| entry.name.starts_with("shard-"));
        if shards.is_empty() {
            return Ok(());
        }
        let name = &shards[rng.index(shards.len())].name;
        let mut heads = sorted_heads(&directory.join(name)).await?;
        let Some((path, before)) = heads.pop() else {
            return Ok(());
        };
        let mut after = before.clone();
        let whole = rng.percent(70);
        let start = if whole { 0 } else { rng.index(4) * 4096 };
        let end = if whole { HEAD_SIZE } else { start + 4096 };
        after[start..end].iter_mut().for_each(|byte| *byte ^= 0x5A);
        self.change(Corrupted { path, before }, &after).await?;
        if let Some((path, before)) = heads.pop().filter(|_| whole && rng.percent(50)) {
            let shard = name["shard-".len()..].parse().expect("a shard's folder");
            let after = unsealed(&before, shard);
            self.change(Corrupted { path, before }, &after).await?;
        }
        Ok(())
    }

    async fn change(&self, head: Corrupted, bytes: &[u8]) -> io::Result<()> {
        let path = head.path.clone();
        self.0.borrow_mut().push(head);
        write(&path, bytes).await
    }

    pub(super) fn is_present(&self) -> bool {
        !self.0.borrow().is_empty()
    }

    /// Restores the changed heads.
    pub(super) async fn restore(&self) -> io::Result<()> {
        let changed = self.0.borrow().clone();
        for Corrupted { path, before } in changed.into_iter().rev() {
            // A power failure removes a file whose name a killed process had not synced.
            if runtime::exists(&path).await? {
                write(&path, &before).await?;
            }
        }
        self.0.take();
        Ok(())
    }
}

/// Returns a head whose headers lack the synced counter of their own shard (docs/formats/journal.md).
fn unsealed(head: &[u8], shard: usize) -> Vec<u8> {
    let mut after = head.to_vec();
    for (old, new) in head.chunks(4096).zip(after.chunks_mut(4096)).take(2) {
        let count = ByteCount(number(&old[80..84])).as_usize();
        if shard >= count || 96 + 8 * count > old.len() {
            continue;
        }
        new[96 + 8 * shard..][..8].fill(0);
        // A CRC is linear, so it can be corrected without its seed, and a wrong one stays wrong.
        for (covered, at) in [(96..96 + 8 * count, 84), (0..92, 92)] {
            let change = crc32c(&old[covered.clone()]) ^ crc32c(&new[covered]);
            let bytes = new[at..].iter_mut().zip(change.to_le_bytes());
            bytes.for_each(|(byte, change)| *byte ^= change);
        }
    }
    after
}

/// Returns the path and the head of a shard's newest journal file.
pub(super) async fn newest_head(shard: &Path) -> io::Result<Option<(PathBuf, Vec<u8>)>> {
    Ok(sorted_heads(shard).await?.pop())
}

/// Returns the paths and the heads of a shard's journal files, the oldest first.
async fn sorted_heads(shard: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut heads = Vec::new();
    for entry in runtime::list_dir(shard).await? {
        if !entry.name.starts_with("journal-") {
            continue;
        }
        let path = shard.join(&entry.name);
        let file = File::open(&path, OpenMode::Existing).await?;
        let head = file.read_at(0, HEAD_SIZE).await?.to_vec();
        if head.len() == HEAD_SIZE {
            heads.push((path, head));
        }
    }
    // Order the files by generation, then by their number within it.
    heads.sort_by_key(|(path, it)| (number(&it[16..20]), number(&it[24..32]), path.clone()));
    Ok(heads)
}

pub(super) fn number(bytes: &[u8]) -> u64 {
    let digits = bytes.iter().rev();
    digits.fold(0, |number, &byte| (number << 8) | u64::from(byte))
}

async fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = File::open(path, OpenMode::Existing).await?;
    let buffer = AlignedBuffer::filled(bytes.len(), |buffer| {
        buffer.copy_from_slice(bytes);
        bytes.len()
    });
    assert!(ByteCount::of(bytes).0.is_multiple_of(types::BLOCK_SIZE));
    file.write_at_synced(buffer, 0).await?;
    file.close().await
}
