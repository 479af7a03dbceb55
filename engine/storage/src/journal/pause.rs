//! Asks for a chunk without records once the rounds pause (rule 10).
//!
//! Only a later chunk proves that the last one was synced, and so tells damage from a torn write. It also
//! frees the checkpointed files. A task of its own keeps the timer out of the rounds.

use std::time::Duration;

use types::Monotonic;

use super::ring::{Journal, Upkeep};
use crate::mutants::{self, Mutant};
use crate::shared::Shared;

/// The time without a round after which the chunk is written.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns whether the chunk is still due, although rounds may have run since its request.
pub(super) fn is_chunk_due(journal: &Journal) -> bool {
    journal.needs_chunk.get() && due_at(journal) <= runtime::now()
}

fn due_at(journal: &Journal) -> Monotonic {
    journal.written_at.get().after(PAUSE)
}

/// Runs until the store goes offline.
pub(crate) async fn watch_pauses(shared: &Shared, journal: &Journal) {
    while shared.check_online().is_ok() && !mutants::is_on(Mutant::LastWriteNotProven) {
        journal.needs_chunk.wait_until(|it| *it).await;
        let now = runtime::now();
        let mut due = due_at(journal);
        if due <= now {
            journal.request(Upkeep::Chunk);
            shared.queues.pending.wake();
            // A full disk or a full ring can prevent the write.
            due = now.after(PAUSE);
        }
        runtime::sleep_until(due).await;
    }
}
