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

use crate::fs_util::{list_if_there, remove_if_there, sync_if_there, unless_missing};
use crate::layout::{
    aborted_name, any_segment_of, compacted_name, index_name, is_compacted_name, segment_name,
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
        remove_if_there(&directory.join(index_name(segment))).await?;
        remove_if_there(&directory.join(aborted_name(segment))).await?;
        sync_if_there(directory).await?;
        unless_missing(runtime::rename(&new, &directory.join(segment_name(segment))).await)?;
    }
    for entry in list_if_there(directory).await? {
        if any_segment_of(&entry.name).is_some_and(|base| segment < base && base < next) {
            remove_if_there(&directory.join(&entry.name)).await?;
        }
    }
    sync_if_there(directory).await
}

/// Removes all segments, indexes and compacted files from a log's directory, and syncs it. This is
/// idempotent.
pub(crate) async fn remove_segments(directory: &Path) -> io::Result<()> {
    let listed = match runtime::list_dir(directory).await {
        // The log was never written out.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    for entry in listed {
        if any_segment_of(&entry.name).is_some() || is_compacted_name(&entry.name) {
            remove_if_there(&directory.join(&entry.name)).await?;
        }
    }
    sync_if_there(directory).await
}
