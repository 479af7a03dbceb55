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

/// Renames the compacted file `number` to `segment`, removes the following segments up to `next`,
/// and syncs the directory. This is idempotent.
pub(crate) async fn swap_in(
    directory: &Path,
    segment: Offset,
    next: Offset,
    number: u64,
) -> io::Result<()> {
    let new = directory.join(compacted_name(segment, number));
    if runtime::exists(&new).await? {
        // These describe the old file, and must not reappear next to the new one after a crash.
        fs::remove_if_there(&directory.join(index_name(segment))).await?;
        fs::remove_if_there(&directory.join(aborted_name(segment))).await?;
        fs::sync_if_there(directory).await?;
        fs::unless_missing(runtime::rename(&new, &directory.join(segment_name(segment))).await)?;
    }
    let is_merged = |base| segment < base && base < next;
    fs::remove_matching(directory, |name| {
        any_segment_of(name).is_some_and(is_merged)
    })
    .await?;
    fs::sync_if_there(directory).await
}

/// Removes all segments, indexes and compacted files from a log's directory, and syncs it. This is
/// idempotent.
pub(crate) async fn remove_segments(directory: &Path) -> io::Result<()> {
    let matches = |name: &str| any_segment_of(name).is_some() || is_compacted_name(name);
    fs::remove_matching(directory, matches).await?;
    fs::sync_if_there(directory).await
}
