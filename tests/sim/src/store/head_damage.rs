//! Corrupts journal heads at rest. Startup must either recover everything or report the damage.
//!
//! The damage lasts for one replay and is undone before the stores open, so that the run can
//! continue.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};

use runtime::{AlignedBuffer, File, OpenMode};
use types::ByteCount;

use crate::rng::Rng;

/// The size of a head with as few logs as a run has: two header blocks and two table blocks.
pub(super) const HEAD_SIZE: usize = 4 * 4096;

/// A corrupted head and its original bytes.
struct Corrupted {
    path: PathBuf,
    before: Vec<u8>,
}

/// Remembers the corrupted head, so that it can be restored even after a crash.
#[derive(Default)]
pub(super) struct HeadDamage(RefCell<Option<Corrupted>>);

impl HeadDamage {
    /// Corrupts one block or all blocks of the newest head in a random shard's journal.
    pub(super) async fn corrupt(&self, directory: &Path, rng: &mut Rng) -> io::Result<()> {
        if !runtime::exists(directory).await? {
            return Ok(());
        }
        let mut shards = runtime::list_dir(directory).await?;
        shards.retain(|entry| entry.name.starts_with("shard-"));
        if shards.is_empty() {
            return Ok(());
        }
        let shard = directory.join(&shards[rng.index(shards.len())].name);
        let Some((path, before)) = newest_head(&shard).await? else {
            return Ok(());
        };
        let mut after = before.clone();
        let whole = rng.percent(70);
        let start = if whole { 0 } else { rng.index(4) * 4096 };
        let end = if whole { HEAD_SIZE } else { start + 4096 };
        after[start..end].iter_mut().for_each(|byte| *byte ^= 0x5A);
        *self.0.borrow_mut() = Some(Corrupted {
            path: path.clone(),
            before,
        });
        write(&path, &after).await
    }

    pub(super) fn is_present(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Restores the corrupted head, if there is one.
    pub(super) async fn restore(&self) -> io::Result<()> {
        let Some((path, before)) = self.corrupted() else {
            return Ok(());
        };
        // A power failure removes a file whose name a killed process had not synced.
        if runtime::exists(&path).await? {
            write(&path, &before).await?;
        }
        self.0.take();
        Ok(())
    }

    fn corrupted(&self) -> Option<(PathBuf, Vec<u8>)> {
        let corrupted = self.0.borrow();
        let corrupted = corrupted.as_ref();
        corrupted.map(|it| (it.path.clone(), it.before.clone()))
    }
}

/// Returns the path and the head of a shard's newest journal file.
pub(super) async fn newest_head(shard: &Path) -> io::Result<Option<(PathBuf, Vec<u8>)>> {
    let mut newest = None;
    for entry in runtime::list_dir(shard).await? {
        if !entry.name.starts_with("journal-") {
            continue;
        }
        let path = shard.join(&entry.name);
        let file = File::open(&path, OpenMode::Existing).await?;
        let head = file.read_at(0, HEAD_SIZE).await?.to_vec();
        if head.len() < HEAD_SIZE {
            continue;
        }
        // Order the files by generation, then by their number within it.
        let order = (number(&head[16..20]), number(&head[24..32]));
        newest = newest.max(Some((order, path, head)));
    }
    Ok(newest.map(|(_, path, head)| (path, head)))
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
