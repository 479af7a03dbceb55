//! Deletes unused journal files for the start of a disk that has filled under release 0.6.0 or
//! earlier. Those releases gave up their whole reserve, and relied on this to start again.

use runtime::is_disk_full;
use types::ShardId;

use super::files::find_files;
use super::{chain, ends};
use crate::disk::{Layout, fs};
use crate::error::Error;
use crate::journal::GUARD_NAME;

/// Deletes the files that no replay needs. One stays for the new ring, unless the replay leaves it
/// two others. No other task may have the journal open.
pub(super) async fn remove(layout: &Layout, shard: ShardId) -> Result<(), Error> {
    // A file that is kept for an offline log would look unused.
    if fs::exists(&layout.journal(shard).join(GUARD_NAME)).await? {
        return Ok(());
    }
    let Some(written) = ends::read(layout).await? else {
        return Ok(());
    };
    // If a power failure undid that file, the previous run would need its journal again.
    fs::sync_dir(layout.path()).await?;
    let files = find_files(layout, shard).await?;
    let count = files.len();
    let mut spare = chain::find_spare(shard, files, written.sequence.run).await?;
    spare.sort_by_key(|file| file.size);
    if count - spare.len() < 2 {
        spare.pop();
    }
    for file in spare {
        fs::remove_file(&file.path).await?;
        // The last close frees the blocks in the background, which is too late for the retry.
        if let Err(error) = file.file.set_len(0).await
            && !is_disk_full(&error)
        {
            return Err(Error::io("truncation", &file.path)(error));
        }
    }
    Ok(())
}
