//! Reads the journal files that the last run has kept for its offline logs (`journal::kept`).

use std::collections::BTreeMap;
use std::path::Path;

use types::limits::CLUSTER_PARTITIONS_MAX;
use types::{ByteCount, ShardId};

use super::chain::{Chain, head_of, read_kept};
use super::files;
use super::known_logs::KnownLogs;
use crate::disk::{Layout, Salvaged, fs, journal_name};
use crate::error::Error;
use crate::journal::{Head, head_size, kept_index, read_head};

/// Puts the frames of the offline logs in front of a chain, unless those logs are deleted.
pub(super) async fn prepend(
    layout: &Layout,
    shard: ShardId,
    known: &KnownLogs,
    chain: &mut Chain,
) -> Result<(), Error> {
    for (index, note) in notes(layout, shard, chain).await?.into_values().rev() {
        if note
            .ends
            .iter()
            .all(|end| known.find(end.incarnation).is_none())
        {
            continue;
        }
        let path = layout.journal(shard).join(journal_name(index));
        let (head, mut frames) = read_kept(shard, &files::open(index, path).await?, &note).await?;
        let is_kept = |log| note.ends.iter().any(|end| end.incarnation == log);
        frames.retain(|read| is_kept(read.frame.incarnation));
        chain.older.splice(..0, frames);
        chain.oldest_ends.retain(|end| !is_kept(end.incarnation));
        chain
            .oldest_ends
            .extend(head.ends.into_iter().filter(|end| is_kept(end.incarnation)));
    }
    Ok(())
}

/// Returns the notes about files that precede the chain, with their indexes, by their first counter.
async fn notes(
    layout: &Layout,
    shard: ShardId,
    chain: &Chain,
) -> Result<BTreeMap<u64, (u64, Head)>, Error> {
    let directory = layout.journal(shard);
    let size_max = ByteCount(head_size(CLUSTER_PARTITIONS_MAX));
    let mut notes = BTreeMap::new();
    for entry in fs::list_dir(&directory).await? {
        let Some(index) = kept_index(&entry.name) else {
            continue;
        };
        let path = directory.join(&entry.name);
        let read = Salvaged::read_file(layout.path(), &path, size_max).await;
        let bytes = read.map_err(Error::io("read", &path))?.bytes;
        let note = match read_head(&bytes) {
            Ok(note) => note,
            Err(error) if may_be_kept(&directory, index, chain).await? => {
                return Err(error.in_file(path));
            }
            Err(_) => continue,
        };
        if note.sequence.run == chain.head.sequence.run && note.live_from < chain.live_from {
            notes.insert(note.live_from, (index, note));
        }
    }
    Ok(notes)
}

/// Returns `false` if the head of a journal file shows that the replay needs no note about it.
async fn may_be_kept(directory: &Path, index: u64, chain: &Chain) -> Result<bool, Error> {
    let file = files::open(index, directory.join(journal_name(index))).await?;
    let head = head_of(&file)
        .await
        .map_err(Error::io("read", &file.path))?;
    Ok(head.ok().is_none_or(|it| {
        it.sequence.run == chain.head.sequence.run
            && (1..chain.live_from).contains(&it.sequence.counter)
    }))
}

/// Durably removes the guards and notes of earlier runs. A damaged note would not show its run.
pub(super) async fn remove_notes(layout: &Layout, shard: ShardId) -> Result<(), Error> {
    let directory = layout.journal(shard);
    let is_note = |name: &str| files::is_guard(name) || kept_index(name).is_some();
    if !fs::list_dir(&directory)
        .await?
        .iter()
        .any(|it| is_note(&it.name))
    {
        return Ok(());
    }
    let removed = fs::remove_matching(&directory, is_note).await;
    removed.map_err(Error::io("removal", &directory))?;
    fs::sync_dir(&directory).await
}
