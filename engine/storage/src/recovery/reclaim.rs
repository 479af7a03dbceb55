//! Releases reserved space for a start, and for the last step of a shutdown, on a full disk.
//!
//! The last run has left reserves that cover everything a start must write (`disk::space`). They
//! belong to the start until the stores claim them ([`crate::ShardStore::claim_reserve`]). Only a
//! directory without such reserves must also give up journal files (`spare`).

use std::path::Path;

use types::ShardId;

use super::files::list_journals;
use super::spare;
use crate::disk::{Layout, RESERVE_NAME, shrink_file};
use crate::error::Error;

/// The space to release before the next attempt.
#[derive(Clone, Copy, Debug)]
enum Release<'a> {
    /// Up to this many bytes of each shard's reserve.
    Shards(u64),
    /// The unused journal files of these shards, or of all.
    SpareJournals(Option<&'a [ShardId]>),
    /// The reserve of the metadata log. It comes last, because deleting a topic needs it.
    Metadata,
}

const ALL_OF_SHARDS: Release<'static> = Release::Shards(u64::MAX);

const IN_STEPS: [Release<'static>; 4] = [
    Release::Shards(16 * 1024),
    Release::Shards(256 * 1024),
    Release::Shards(2048 * 1024),
    ALL_OF_SHARDS,
];

/// Runs one step of a start, and retries it on a full disk. It releases little at first, because the
/// node may still wait for its cluster before the replay, while other programs take any free space.
///
/// No other shard may release reserves meanwhile.
pub(crate) async fn with_reclaim<T>(
    root: &Path,
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    run(root, &[&IN_STEPS[..], &[Release::Metadata]].concat(), step).await
}

/// Like [`with_reclaim`], for a step during which no journal is open.
pub(crate) async fn with_spare_journals<T>(
    root: &Path,
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let last = [Release::SpareJournals(None), Release::Metadata];
    run(root, &[&IN_STEPS[..], &last].concat(), step).await
}

/// Like [`with_reclaim`], but releases whole reserves, which several shards can do at once. No
/// other shard may read the given journals.
pub(super) async fn with_all_reserves<T>(
    root: &Path,
    journals: &[ShardId],
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    // The failing allocation of another shard can hold the released space for a moment.
    run(
        root,
        &[
            ALL_OF_SHARDS,
            ALL_OF_SHARDS,
            Release::SpareJournals(Some(journals)),
            Release::Metadata,
        ],
        step,
    )
    .await
}

/// Like [`with_all_reserves`], but releases only those of the shards.
pub(crate) async fn with_reserves<T>(
    root: &Path,
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    run(root, &[ALL_OF_SHARDS, ALL_OF_SHARDS], step).await
}

/// Releases the reserves of all shards.
pub(super) async fn release_reserves(root: &Path) -> Result<(), Error> {
    release(root, ALL_OF_SHARDS).await
}

async fn run<T>(
    root: &Path,
    releases: &[Release<'_>],
    step: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    for &next in releases {
        match step().await {
            Err(error) if error.is_disk_full() => {
                tracing::warn!(directory = %root.display(), %error, "the disk is full: releasing reserved space");
                release(root, next).await?;
            }
            done => return done,
        }
    }
    step().await
}

async fn release(root: &Path, what: Release<'_>) -> Result<(), Error> {
    let layout = Layout::new(root.to_path_buf(), 0);
    let (paths, released) = match what {
        Release::Shards(size) => {
            let shards = list_journals(&layout).await?.into_iter();
            (shards.map(|it| layout.reserve(it)).collect(), size)
        }
        Release::SpareJournals(of) => {
            let all = list_journals(&layout).await?;
            for &shard in of.unwrap_or(&all) {
                Box::pin(spare::remove(&layout, shard)).await?;
            }
            return Ok(());
        }
        Release::Metadata => (vec![layout.metadata().join(RESERVE_NAME)], u64::MAX),
    };
    for path in paths {
        let shrunk = shrink_file(&path, |size| size.saturating_sub(released)).await;
        shrunk.map_err(Error::io("release", path))?;
    }
    Ok(())
}
