//! Removing every segment of a log that begins anew.

use std::io;
use std::path::Path;

use crate::layout::{any_segment_of, is_compacted_name};
use crate::names::{remove_if_there, sync_if_there};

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
