//! Finds the journals of a data directory and their files.

use std::path::PathBuf;

use runtime::{File, OpenMode};
use types::ShardId;

use super::chain;
use super::ends;
use crate::disk::{Layout, fs, journal_index};
use crate::error::Error;
use crate::journal::JournalFile;

/// Lists the shards that have a journal directory.
pub(crate) async fn list_journals(layout: &Layout) -> Result<Vec<ShardId>, Error> {
    let listed = fs::list_dir(layout.path()).await?;
    let shard = |entry: runtime::DirEntry| {
        let digits = entry.name.strip_prefix("shard-")?;
        digits.parse().ok().map(ShardId)
    };
    Ok(listed.into_iter().filter_map(shard).collect())
}

/// Opens the files of a shard's journal.
pub(crate) async fn find_files(layout: &Layout, shard: ShardId) -> Result<Vec<JournalFile>, Error> {
    let directory = layout.journal(shard);
    let listed = fs::list_if_there(&directory).await;
    let listed = listed.map_err(Error::io("listing", &directory))?;
    let found = listed.iter().filter_map(|entry| {
        let index = journal_index(&entry.name)?;
        Some(open(index, directory.join(&entry.name)))
    });
    let opened = runtime::join_all(found.collect()).await;
    opened.into_iter().collect()
}

async fn open(index: u64, path: PathBuf) -> Result<JournalFile, Error> {
    let opened = async {
        let file = File::open(&path, OpenMode::Existing).await?;
        let size = file.size().await?;
        Ok((file, size))
    };
    let (file, size) = opened.await.map_err(Error::io("opening", &path))?;
    Ok(JournalFile {
        index,
        file,
        path,
        size,
    })
}

/// Returns the files of a shard's journal that no replay needs, which can be deleted when the disk
/// is full.
pub(crate) async fn find_spare_files(
    layout: &Layout,
    shard: ShardId,
) -> Result<Vec<JournalFile>, Error> {
    let Some(written) = ends::read(layout).await? else {
        return Ok(Vec::new());
    };
    // If a power failure undid that file, the previous run would need its journal again.
    fs::sync_dir(layout.path()).await?;
    let files = find_files(layout, shard).await?;
    chain::find_spare(shard, files, written.sequence.run).await
}
