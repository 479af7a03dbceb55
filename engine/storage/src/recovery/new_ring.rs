//! Starts the journal of a new run.
//!
//! A shard that the last run did not have needs a file for that. On a nearly full disk, it starts
//! with two small ones, which are enough for deletions and markers, or else with none. The ring
//! gets its usual files once the disk has space.

use std::convert::Infallible;
use std::io;

use runtime::{Either, File, OpenMode};
use types::BLOCK_SIZE;
use types::limits::SHARDS_MAX;
use types::size::{block_ceil, block_floor};

use super::chain::head_of;
use super::files::find_files;
use super::kept;
use super::reclaim::{release_reserves, with_reserves};
use crate::disk::{fs, journal_name};
use crate::error::Error;
use crate::journal::{
    FILES_MIN, HEADERS_SIZE, Journal, JournalFile, Remains, chunk_size_max, head_size, is_erased,
    make_file, small_file_room,
};
use crate::shared::Shared;
use crate::sizing::{first_file_size, idle_ring_size};

/// Returns whether the journals of some shards could take the space that others need to restart.
pub(crate) async fn is_space_short(shared: &Shared) -> bool {
    let needed = u64::from(SHARDS_MAX) * shared.options.journal_file_size.0;
    shared.layout.run().generation > 1 && has_less_free(shared, needed).await
}

async fn has_less_free(shared: &Shared, size: u64) -> bool {
    let space = runtime::disk_space(shared.layout.path()).await;
    // A file system without a size limit reports no blocks at all.
    space.is_ok_and(|it| it.total.0 > 0 && it.free.0 < size)
}

/// Builds this run's ring from the existing files, and writes its first head if it has a file.
///
/// The files' content is obsolete, because the run has already persisted the end of every log.
pub(crate) async fn open_ring(shared: &Shared, is_space_short: bool) -> Result<Journal, Error> {
    let layout = &shared.layout;
    let find = async || {
        kept::remove_notes(layout, shared.shard).await?;
        find_files(layout, shared.shard).await
    };
    let mut found = with_reserves(layout.path(), find).await?;
    for file in &mut found {
        // Without `fallocate`, a crash can leave a new file with any size.
        file.size = block_floor(file.size);
    }
    let overhead = head_size(shared.logs.count()) + BLOCK_SIZE;
    let fits = |file: &JournalFile, room: u64| file.size >= overhead + room;
    let mut room = chunk_size_max(shared.options.journal_file_size);
    let next_unused = next_index(&found);
    Box::pin(shrink(shared, &mut found, overhead + room, is_space_short)).await?;
    runtime::join_all(found.iter().map(find_remains).collect()).await;
    let next_index = |found: &[JournalFile]| next_index(found).max(next_unused);
    if !is_space_short && !found.iter().any(|it| fits(it, room)) {
        let size = first_file_size(&shared.options).max(overhead + room);
        found.extend(create(shared, next_index(&found), size, 0).await?);
    }
    if !found.iter().any(|it| fits(it, room)) {
        room = small_file_room(shared.options.journal_file_size);
        let left = shared.space.needed_by_start() + 2 * size_of_ends(shared).await;
        for _ in found.iter().filter(|it| fits(it, room)).count()..2 {
            found.extend(create(shared, next_index(&found), overhead + room, left).await?);
        }
    }
    let next_index = next_index(&found);
    let first = found.iter().position(|it| fits(it, room));
    let first = first.map(|position| found.remove(position));
    let journal = Journal::new(layout.run(), first, found, next_index);
    // On a copy-on-write file system, the head waits for space, and the store has no reserve yet.
    let release = async {
        shared.space.until_full().await;
        release_reserves(layout.path()).await?;
        std::future::pending::<Result<Infallible, Error>>().await
    };
    let begun = match runtime::race(journal.begin_file(shared, room), release).await {
        Either::Left(begun) => begun,
        Either::Right(Err(error)) => return Err(error),
    };
    if begun.map_err(Error::io("write of the head", layout.journal(shared.shard)))? {
        let (_, counter) = journal.current();
        layout.exchange(|it| it.record_written(shared.shard, counter));
    } else {
        tracing::warn!(shard = %shared.shard, directory = %layout.path().display(), "the disk is full: this shard has no journal until space is free or `cores` is lowered");
    }
    journal.want(idle_ring_size(&shared.options));
    Ok(journal)
}

/// Marks a file of an earlier run for erasure, unless it is known to have no record.
async fn find_remains(file: &JournalFile) {
    let is_known = match Box::pin(head_of(file)).await {
        Ok(Ok(head)) => is_erased(file, &head).await,
        _ => file.size < HEADERS_SIZE,
    };
    if !is_known {
        (file.remains).replace(Remains::unknown(file.size, runtime::now()));
    }
}

/// Deletes the largest files of a ring that has grown under a higher limit. A usable file has `needed` bytes.
async fn shrink(
    shared: &Shared,
    files: &mut Vec<JournalFile>,
    needed: u64,
    is_space_short: bool,
) -> Result<(), Error> {
    let options = &shared.options;
    // Growth makes files of this size for a large head, even beyond the limit.
    let file_size_max = block_ceil((options.journal_file_size_max.0).max(needed + needed / 4));
    let size_max = options.ring_size_max().max(FILES_MIN * file_size_max);
    let size_of = |files: &[JournalFile]| files.iter().map(|it| it.size).sum::<u64>();
    if size_of(files) <= size_max {
        return Ok(());
    }
    // Without space for new files, the ring must keep two of the old ones.
    while files.len() > if is_space_short { 2 } else { 0 } {
        let largest = files.iter().enumerate().max_by_key(|(_, it)| it.size);
        let (position, largest) = largest.expect("there is a file");
        // The last file that a ring adds may take it beyond its limit.
        if size_of(files) - largest.size < size_max && largest.size <= file_size_max {
            break;
        }
        let file = files.remove(position);
        // The directory is not synced, because a file that reappears is deleted again.
        let remove = async || fs::remove_file(&file.path).await;
        with_reserves(shared.layout.path(), remove).await?;
    }
    Ok(())
}

fn next_index(files: &[JournalFile]) -> u64 {
    files.iter().map(|file| file.index + 1).max().unwrap_or(0)
}

async fn size_of_ends(shared: &Shared) -> u64 {
    match File::open(&shared.layout.ends(), OpenMode::Existing).await {
        Ok(file) => file.size().await.unwrap_or(0),
        Err(_) => 0,
    }
}

/// Creates a file of `size` bytes. Returns `None` if that would leave less than `left` bytes free.
async fn create(
    shared: &Shared,
    index: u64,
    size: u64,
    left: u64,
) -> Result<Option<JournalFile>, Error> {
    let path = shared
        .layout
        .journal(shared.shard)
        .join(journal_name(index));
    let make = async || -> io::Result<JournalFile> {
        if left > 0 && has_less_free(shared, size + left).await {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let made = make_file(shared, &path, index, block_ceil(size), || true).await?;
        // Other shards create their files at the same time.
        if left > 0 && has_less_free(shared, left).await {
            made.file.set_len(0).await?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(made)
    };
    let step = async || make().await.map_err(Error::io("creation", &path));
    match with_reserves(shared.layout.path(), step).await {
        Err(error) if error.is_disk_full() => {
            fs::remove_if_there(&path)
                .await
                .map_err(Error::io("removal", &path))?;
            Ok(None)
        }
        made => made.map(Some),
    }
}
