//! Replaces segments with a compacted file, or removes all of them when a log is reset.
//!
//! ```text
//!   00000000000000000000.log     00000000000000000000.7.compacted    before
//!   00000000000000000100.log
//!   00000000000000000000.log                                         after: the new file has the first name
//! ```
//!
//! The change is journaled first, so the next start completes it after a crash.

use std::io;
use std::path::Path;

use types::Offset;

use crate::layout::{any_segment_of, compacted_name, index_name, segment_name};
use crate::names::{list_if_there, remove_if_there, sync_if_there, unless_missing};

/// Renames the compacted file `number` to `segment`, removes the following segments up to `next`,
/// and syncs the directory. This is idempotent.
pub(crate) async fn put_in_place(
    directory: &Path,
    segment: Offset,
    next: Offset,
    number: u64,
) -> io::Result<()> {
    let new = directory.join(compacted_name(segment, number));
    if runtime::exists(&new).await? {
        // The index describes the old file, and must not reappear next to the new one after a
        // crash.
        remove_if_there(&directory.join(index_name(segment))).await?;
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
