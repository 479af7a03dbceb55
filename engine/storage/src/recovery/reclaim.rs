//! Reclaims space for startup, and for the last step of shutdown, on a full disk.
//!
//! A node that cannot start cannot delete anything either. Each write at startup is therefore
//! retried after releasing, in turn:
//!
//! 1. the reserves, which no store holds yet;
//! 2. the journal files that no replay needs, except for one per shard to start its new ring. The
//!    ring grows again when there is space.

use std::path::Path;

use runtime::is_disk_full;
use types::ShardId;

use super::files::{find_spare_files, list_journals};
use crate::disk::{Layout, RESERVE_NAME, fs, release_file};
use crate::error::Error;

/// The kinds of space that can be reclaimed, in order.
#[derive(Clone, Copy, Debug)]
enum Reclaimable<'a> {
    Reserves,
    /// Those of the given shards, or of all.
    SpareJournals(Option<&'a [ShardId]>),
}

/// Runs one step of startup, and on a full disk reclaims space and retries. Only the first shard
/// may call this, and only while no journal is open.
pub(crate) async fn with_reclaim<T>(
    root: &Path,
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let kinds = [Reclaimable::Reserves, Reclaimable::SpareJournals(None)];
    run_with_reclaim(root, &kinds, step).await
}

/// Like [`with_reclaim`], but releases only the reserves, so any shard may call it at any point
/// during startup.
pub(crate) async fn with_reserves<T>(
    root: &Path,
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    run_with_reclaim(root, &[Reclaimable::Reserves], step).await
}

/// Like [`with_reclaim`], for any shard that alone reads these journals.
pub(super) async fn with_reclaim_of<T>(
    root: &Path,
    journals: &[ShardId],
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let kinds = [
        Reclaimable::Reserves,
        Reclaimable::SpareJournals(Some(journals)),
    ];
    run_with_reclaim(root, &kinds, step).await
}

async fn run_with_reclaim<T>(
    root: &Path,
    kinds: &[Reclaimable<'_>],
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    for kind in kinds {
        match step().await {
            Err(error) if error.is_disk_full() => {
                tracing::warn!(directory = %root.display(), %error, room = ?kind, "the disk is full: releasing reserved space");
                match kind {
                    Reclaimable::Reserves => release_reserves(root).await?,
                    Reclaimable::SpareJournals(of) => remove_spare_journals(root, *of).await?,
                }
            }
            done => return done,
        }
    }
    step().await
}

async fn release_reserves(root: &Path) -> Result<(), Error> {
    for entry in fs::list_dir(root).await? {
        if entry.is_dir() {
            let reserve = root.join(entry.name).join(RESERVE_NAME);
            match release_file(&reserve).await {
                Err(error) if !is_disk_full(&error) => {
                    return Err(Error::io("release", reserve)(error));
                }
                Ok(()) | Err(_) => {}
            }
        }
    }
    Ok(())
}

async fn remove_spare_journals(root: &Path, of: Option<&[ShardId]>) -> Result<(), Error> {
    let layout = Layout::new(root.to_path_buf(), 0);
    for shard in list_journals(&layout).await? {
        if of.is_some_and(|it| !it.contains(&shard)) {
            continue;
        }
        let mut spare = find_spare_files(&layout, shard).await?;
        spare.sort_by_key(|file| file.size);
        spare.pop();
        for file in spare {
            fs::remove_file(&file.path).await?;
            // The last close frees the blocks in the background, which is too late for the retry.
            if let Err(error) = file.file.set_len(0).await
                && !is_disk_full(&error)
            {
                return Err(Error::io("truncation", &file.path)(error));
            }
        }
    }
    Ok(())
}
