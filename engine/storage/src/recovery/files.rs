//! Finds the journals of a data directory and their files.

use std::path::PathBuf;

use runtime::{File, OpenMode};
use types::{BLOCK_SIZE, ByteCount, ShardId};

use crate::disk::{Layout, Salvaged, fs, journal_index};
use crate::error::Error;
use crate::format::Run;
use crate::journal::{GUARD_NAME, JournalFile, OFFER_GUARD_NAME};
use crate::spool::{Record, SPOOL_NAME, read_records};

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

/// No spool is larger.
const SPOOL_SIZE_MAX: ByteCount = ByteCount::mib(128);

/// Returns the records of a run in a shard's spool, and the position of the first block that may hide another.
pub(super) async fn read_spool(
    layout: &Layout,
    shard: ShardId,
    run: Run,
) -> Result<(Vec<Record>, Option<u64>), Error> {
    let path = layout.journal(shard).join(SPOOL_NAME);
    if !fs::exists(&path).await? {
        return Ok((Vec::new(), None));
    }
    let read = Salvaged::read_file(layout.path(), &path, SPOOL_SIZE_MAX).await;
    let Salvaged { bytes, unreadable } = read.map_err(Error::io("read", &path))?;
    let unreadable = unreadable.into_iter().find(|&it| it >= BLOCK_SIZE);
    Ok((read_records(run, &bytes.into()), unreadable))
}

/// Returns whether a file has the name of a journal file only so that earlier releases refuse it.
pub(super) fn is_guard(name: &str) -> bool {
    [GUARD_NAME, OFFER_GUARD_NAME, SPOOL_NAME].contains(&name)
}

pub(super) async fn open(index: u64, path: PathBuf) -> Result<JournalFile, Error> {
    let opened = async {
        let file = File::open(&path, OpenMode::Existing).await?;
        let size = file.size().await?;
        Ok((file, size))
    };
    let (file, size) = opened.await.map_err(Error::io("opening", &path))?;
    Ok(JournalFile::new(index, file, path, size))
}
