//! Putting what compaction left of some segments in their place.
//!
//! ```text
//!   00000000000000000000.log     00000000000000000000.7.compacted    before: all are there
//!   00000000000000000100.log
//!   00000000000000000000.log                                         after: the new file has the first name
//! ```
//!
//! The journal says beforehand that it is so. A crash on the way leaves what the next start finishes.

use std::io;
use std::path::Path;

use types::Offset;

use crate::layout::{any_segment_of, compacted_name, index_name, segment_name};
use crate::names::{list_if_there, remove_if_there, sync_if_there, unless_missing};

/// Gives the file of a number the name of a segment, and removes those behind it up to `next`; synced.
///
/// Done again, it does what is left to do.
pub(crate) async fn put_in_place(
    directory: &Path,
    segment: Offset,
    next: Offset,
    number: u64,
) -> io::Result<()> {
    let new = directory.join(compacted_name(segment, number));
    if runtime::exists(&new).await? {
        // It says where the batches of the old file stand, and must not come back beside the new one.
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
