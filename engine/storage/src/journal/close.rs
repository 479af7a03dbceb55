//! Ends a journal at a clean shutdown, with the proof that its last write was not torn.
//!
//! The `clean` marker is not enough for that, because it does not say where the journal ends.

use runtime::Synced;

use super::encode::empty_chunk;
use super::ring::Journal;
use super::round::release_copies;
use crate::error::Offline;
use crate::shared::Shared;

/// Writes a closing head, or else an empty chunk. All data must be in synced segments, and no other
/// task may use the journal.
pub(crate) async fn close_journal(shared: &Shared, journal: &Journal) -> Result<(), Offline> {
    // Once its files are retired, the ring no longer knows where it ends.
    let fallback = journal.closing_slot();
    // Otherwise the next start replays the journal, and finds the copies there.
    if release_copies(shared).await {
        journal.retire_all();
        let begun = journal.begin_file(shared, 0).await;
        if begun.map_err(|error| shared.fail("journal head", &error))? {
            return Ok(());
        }
    }
    let Some((current, slot)) = fallback else {
        return Ok(());
    };
    let buffer = empty_chunk(&slot).buffer;
    let file = &current.file;
    match file.try_write_at(buffer, slot.position, Synced::Yes).await {
        Ok(()) => Ok(()),
        // Every record is durable, so this is no reason to fail the shutdown.
        Err((_, error)) if runtime::is_disk_full(&error) => {
            tracing::warn!(path = %current.path.display(), %error, "the disk is full: a later start may not notice damage in the journal's last write");
            Ok(())
        }
        Err((_, error)) => Err(shared.fail("journal write or sync", &error)),
    }
}
