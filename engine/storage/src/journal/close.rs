//! Ends a journal at a clean shutdown, with the proof that its last write was not torn, and erases it.
//!
//! The `clean` marker is not enough for that proof, because it does not say where the journal ends.

use runtime::Synced;

use super::encode::empty_chunk;
use super::erase::erase_closed;
use super::ring::{Journal, JournalFile, Slot};
use super::round::release_copies;
use crate::error::Offline;
use crate::shared::Shared;

/// Writes a closing head and erases all records, or else writes an empty chunk. All data must be in synced
/// segments, and no other task may use the journal.
pub(crate) async fn close_journal(shared: &Shared, journal: &Journal) -> Result<(), Offline> {
    // Otherwise the next start replays the journal, and finds the copies there.
    let may_empty = release_copies(shared).await;
    if may_empty && !journal.has_free() {
        journal.retire_full();
        if let Some(slot) = journal.allocate_last_block() {
            if !write_empty(shared, &journal.current().0, &slot).await? {
                return Ok(());
            }
            journal.mark_synced(slot.sequence.counter);
        }
    }
    // Once its files are retired, the ring no longer knows where it ends.
    let fallback = journal.closing_slot();
    if may_empty {
        journal.retire_all();
        let begun = journal.begin_file(shared, 0).await;
        if begun.map_err(|error| shared.fail("journal head", &error))? {
            return erase(shared, journal).await;
        }
    }
    if let Some((current, slot)) = fallback {
        write_empty(shared, &current, &slot).await?;
    }
    Ok(())
}

/// Returns `false` if the disk is full. Every record is durable, so that is no reason to fail the shutdown.
async fn write_empty(shared: &Shared, current: &JournalFile, slot: &Slot) -> Result<bool, Offline> {
    let buffer = empty_chunk(slot).buffer;
    let file = &current.file;
    match file.try_write_at(buffer, slot.position, Synced::Yes).await {
        Ok(()) => Ok(true),
        Err((_, error)) if runtime::is_disk_full(&error) => {
            tracing::warn!(path = %current.path.display(), %error, "the disk is full: a later start may not notice damage in the journal's last write");
            Ok(false)
        }
        Err((_, error)) => Err(shared.fail("journal write or sync", &error)),
    }
}

async fn erase(shared: &Shared, journal: &Journal) -> Result<(), Offline> {
    match Box::pin(erase_closed(shared, journal)).await {
        Err(error) if runtime::is_disk_full(&error) => {
            let directory = shared.layout.journal(shared.shard);
            tracing::warn!(directory = %directory.display(), %error, "the disk is full: deleted records may stay in the journal until the next run");
            Ok(())
        }
        erased => erased.map_err(|error| shared.fail("erasing the journal", &error)),
    }
}
