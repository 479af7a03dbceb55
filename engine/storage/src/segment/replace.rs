//! Replaces segments with a compacted file, or removes all of them when a log is reset.
//!
//! ```text
//!   00000000000000000000.log     00000000000000000000.7.compacted    before
//!   00000000000000000100.log
//!   00000000000000000000.log                                         after
//! ```
//!
//! The change is journaled first, so the next start completes it after a crash.

use std::io;
use std::path::Path;

use types::Offset;

use crate::disk::{
    aborted_name, any_segment_of, compacted_name, fs, index_name, is_compacted_name, segment_name,
};
use crate::shared::Shared;

/// Renames the compacted file `number` to `segment`, removes the following segments up to `next`,
/// and syncs the directory. This is idempotent. A replay has no `store` yet.
pub(crate) async fn swap_in(
    store: Option<&Shared>,
    directory: &Path,
    segment: Offset,
    next: Offset,
    number: u64,
) -> io::Result<()> {
    let new = directory.join(compacted_name(segment, number));
    if watched(store, runtime::exists(&new)).await? {
        // These describe the old file, and must not reappear next to the new one after a crash.
        for name in [index_name(segment), aborted_name(segment)] {
            watched(store, fs::remove_if_there(&directory.join(name))).await?;
        }
        watched(store, fs::sync_if_there(directory)).await?;
        let path = directory.join(segment_name(segment));
        fs::unless_missing(watched(store, runtime::rename(&new, &path)).await)?;
    }
    let is_merged = |name: &str| any_segment_of(name).is_some_and(|it| segment < it && it < next);
    remove_durably(store, directory, is_merged).await
}

/// Removes all segments, indexes and compacted files from a log's directory, and syncs it. This is
/// idempotent. A replay has no `store` yet.
pub(crate) async fn remove_segments(store: Option<&Shared>, directory: &Path) -> io::Result<()> {
    let matches = |name: &str| any_segment_of(name).is_some() || is_compacted_name(name);
    remove_durably(store, directory, matches).await
}

async fn remove_durably(
    store: Option<&Shared>,
    directory: &Path,
    matches: impl Fn(&str) -> bool,
) -> io::Result<()> {
    for entry in watched(store, fs::list_if_there(directory)).await? {
        if matches(&entry.name) {
            watched(store, fs::remove_if_there(&directory.join(&entry.name))).await?;
        }
    }
    watched(store, fs::sync_if_there(directory)).await
}

/// Lets the store notice a hang, because its checkpoints wait for the change. Each operation counts
/// as progress, so that many slow ones do not look like one that hangs.
async fn watched<T>(store: Option<&Shared>, operation: impl Future<Output = T>) -> T {
    let operation = Box::pin(operation);
    match store {
        Some(shared) => shared.writes.in_background(operation).await,
        None => operation.await,
    }
}
