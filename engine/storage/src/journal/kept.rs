//! Keeps the journal files that have records of an offline log, without stopping the other logs.
//!
//! Such a file cannot be checkpointed, so it leaves the ring unchanged. Before that, a note called
//! `kept-K` tells the next replay which logs still need `journal-K`. The file returns to the ring
//! when those logs are deleted, or with the next run. See docs/formats/journal.md.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use types::{ByteCount, Incarnation};

use super::head::{Head, head_size, refused_head};
use super::ring::{Journal, JournalFile};
use crate::disk::fs;
use crate::format::Sequence;
use crate::shared::Shared;
use crate::state::LogCore;

const PREFIX: &str = "kept-";

/// A file that accompanies the notes. Releases up to 0.6.0 would ignore those and lose the records,
/// but they take this for a journal file of a newer format, and refuse the directory.
pub(crate) const GUARD_NAME: &str = "journal-4294967295";

/// Parses the index of the journal file from the name of its note.
pub(crate) fn kept_index(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// A file that has left the ring.
pub(super) struct Kept {
    file: Rc<JournalFile>,
    note: PathBuf,
    /// The offline logs that need it.
    logs: Vec<Incarnation>,
}

/// Takes the oldest live file out of the ring. All logs but the `failed` ones must be checkpointed.
pub(super) async fn keep_oldest(
    shared: &Shared,
    journal: &Journal,
    failed: &[Rc<LogCore>],
) -> io::Result<Kept> {
    let (index, counters) = journal.oldest();
    let mut ends = Vec::with_capacity(failed.len());
    for core in failed {
        core.has_kept_frames.set(true);
        ends.push(core.state.borrow().row());
    }
    ends.sort_by_key(|end| end.incarnation);
    let note = Head {
        sequence: Sequence {
            run: shared.layout.run(),
            counter: *counters.end(),
        },
        live_from: *counters.start(),
        ends,
        synced: Vec::new(),
    };
    let mut bytes = vec![0; ByteCount(head_size(failed.len())).as_usize()];
    note.write(&mut bytes);
    let path = shared
        .layout
        .journal(shared.shard)
        .join(format!("{PREFIX}{index}"));
    let write = async || {
        write_file(shared, &path.with_file_name(GUARD_NAME), &refused_head()).await?;
        write_file(shared, &path, &bytes).await
    };
    shared
        .space
        .retry_while_full(|| shared.is_closing(), write)
        .await?;
    Ok(Kept {
        file: journal.remove_oldest(),
        note: path,
        logs: failed.iter().map(|it| it.id.incarnation).collect(),
    })
}

/// Returns the files to the ring whose logs have all been deleted.
pub(super) async fn release_unneeded(
    shared: &Shared,
    journal: &Journal,
    kept: &mut Vec<Kept>,
) -> io::Result<()> {
    let is_unneeded = |it: &Kept| it.logs.iter().all(|&log| shared.logs.get(log).is_none());
    while let Some(position) = kept.iter().position(is_unneeded) {
        let Kept { file, note, .. } = kept.remove(position);
        let directory = shared.layout.journal(shared.shard);
        let remove = async || -> io::Result<()> {
            remove_file(shared, &note).await?;
            if kept.is_empty() {
                remove_file(shared, &directory.join(GUARD_NAME)).await?;
            }
            Ok(())
        };
        shared
            .space
            .retry_while_full(|| shared.is_closing(), remove)
            .await?;
        let synced = Box::pin(runtime::sync_dir(&directory));
        shared.writes.on_journal_file(synced).await?;
        journal.take_back(file);
    }
    Ok(())
}

async fn write_file(shared: &Shared, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let written = Box::pin(runtime::write_file_durably(path, bytes));
    shared.writes.on_journal_file(written).await
}

async fn remove_file(shared: &Shared, path: &Path) -> io::Result<()> {
    let removed = Box::pin(fs::remove_if_there(path));
    shared.writes.on_journal_file(removed).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::journal_index;
    use crate::error::DecodeError;
    use crate::journal::read_head;

    #[test]
    fn the_guard_looks_like_a_journal_file_of_a_newer_format() {
        assert!(journal_index(GUARD_NAME).is_some());
        assert!(matches!(
            read_head(&refused_head()),
            Err(DecodeError::NewerFormat { found: 3, .. })
        ));
    }
}
