//! Keeps the journal files that have records of an offline log, without stopping the other logs.
//!
//! Such a file cannot be checkpointed, so it leaves the ring unchanged. Before that, a note called
//! `kept-K` tells the next replay which logs still need `journal-K`. The next run uses the file
//! again. See docs/formats/journal.md.

use std::io;
use std::rc::Rc;

use types::ByteCount;

use super::head::{Head, head_size, refused_head};
use super::ring::Journal;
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

/// Takes the oldest live file out of the ring. All logs but the `failed` ones must be checkpointed.
pub(super) async fn keep_oldest(
    shared: &Shared,
    journal: &Journal,
    failed: &[Rc<LogCore>],
) -> io::Result<()> {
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
    };
    let mut bytes = vec![0; ByteCount(head_size(failed.len())).as_usize()];
    note.write(&mut bytes);
    let path = shared
        .layout
        .journal(shared.shard)
        .join(format!("{PREFIX}{index}"));
    let write = async || {
        runtime::write_file_durably(&path.with_file_name(GUARD_NAME), &refused_head()).await?;
        runtime::write_file_durably(&path, &bytes).await
    };
    shared
        .space
        .retry_while_full(|| shared.is_closing(), write)
        .await?;
    journal.remove_oldest();
    Ok(())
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
