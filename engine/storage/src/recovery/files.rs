//! Finds the journals of a data directory and their files.

use std::path::PathBuf;

use runtime::{File, OpenMode};
use types::ShardId;

use crate::disk::{Layout, fs, journal_index};
use crate::error::Error;
use crate::journal::{GUARD_NAME, JournalFile, OFFER_GUARD_NAME};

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
        let index = journal_index(&entry.name).filter(|_| !is_guard(&entry.name))?;
        Some(open(index, directory.join(&entry.name)))
    });
    let opened = runtime::join_all(found.collect()).await;
    opened.into_iter().collect()
}

/// Returns whether a file exists only so that earlier releases refuse its journal.
pub(super) fn is_guard(name: &str) -> bool {
    [GUARD_NAME, OFFER_GUARD_NAME].contains(&name)
}

pub(super) async fn open(index: u64, path: PathBuf) -> Result<JournalFile, Error> {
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
