//! Overwrites the records that no replay needs, so that deleted ones leave the data directory (rule 9).
//!
//! The journal does not know which records are deleted. It erases all of them at a certain age
//! (`remains`), and at a clean shutdown. Zeros never reach a block that a replay needs, so a power
//! failure may interrupt them anywhere.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use runtime::AlignedBuffer;
use types::{BLOCK_SIZE, ByteCount, Monotonic};

use super::grow::{PIECE_SIZE, fill};
use super::head::{HEADERS_SIZE, Head, head_size};
use super::remains::Erasure;
use super::ring::{Journal, JournalFile};
use crate::disk::fs;
use crate::format::Run;
use crate::mutants::{self, Mutant};
use crate::shared::Shared;

/// The pause after a file system that copies on write had no space for the zeros.
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// After this time, a closing store deletes its other files instead of erasing them. The next run then
/// has to create them again.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(1);

/// Erases what is due until the store closes. Fails if a write or sync does.
///
/// The task must be awaited, because a cancelled write could still overwrite the closing head.
pub(crate) async fn run_erasures(shared: &Shared, journal: &Journal) -> io::Result<()> {
    let is_over = || shared.is_closing() || shared.check_online().is_err();
    let mut retry_at = Monotonic::ZERO;
    while !is_over() && !mutants::is_on(Mutant::QuietJournalNotErased) {
        let changed = journal.changed.changed();
        let Some((file, erasure)) = next_erasure(journal) else {
            changed.await;
            continue;
        };
        let due = erasure.due.max(retry_at);
        if due > runtime::now() {
            drop(file);
            runtime::race(changed, runtime::sleep_until(due)).await;
            continue;
        }
        match Box::pin(erase(shared, &file, &erasure, is_over)).await {
            Err(error) if runtime::is_disk_full(&error) => {
                retry_at = runtime::now().after(RETRY_AFTER);
            }
            erased => erased?,
        }
    }
    Ok(())
}

fn next_erasure(journal: &Journal) -> Option<(Rc<JournalFile>, Erasure)> {
    let mut all = Vec::new();
    for file in journal.free_files() {
        let whole = file.remains.borrow().with_records();
        all.extend(whole.map(|it| (file, it)));
    }
    for file in journal.free_files().into_iter().chain(journal.full_files()) {
        let remains = *file.remains.borrow();
        let part = if mutants::is_on(Mutant::NeededJournalErased) {
            remains.used(Monotonic::ZERO)
        } else {
            remains.after_use()
        };
        all.extend(part.map(|it| (file, it)));
    }
    all.into_iter().min_by_key(|(_, it)| it.due)
}

/// Leaves no record in a journal that ends with a closing head. No other task may use it.
pub(super) async fn erase_closed(shared: &Shared, journal: &Journal) -> io::Result<()> {
    if mutants::is_on(Mutant::ClosedJournalNotErased) {
        return Ok(());
    }
    let deadline = runtime::now().after(CLOSING_TIME_MAX);
    let (last, end) = journal.end_use();
    let rest = last.remains.borrow().after_use();
    if let Some(erasure) = rest {
        Box::pin(erase(shared, &last, &erasure, || false)).await?;
    }
    let marked = (last.file).write_at_synced(erased_mark(shared.layout.run()), end);
    shared.writes.on_journal_file(marked).await?;
    let mut files = journal.free_files();
    files.sort_by_key(|it| std::cmp::Reverse(it.size));
    let largest = files.first().map(Rc::clone);
    let mut has_deleted = false;
    for (rank, file) in files.into_iter().enumerate() {
        let Some(erasure) = file.remains.borrow().used(deadline) else {
            continue;
        };
        // A ring needs two files, and a full disk may never have space for the others again.
        if rank == 0 || runtime::now() < deadline || shared.space.is_full() {
            Box::pin(erase(shared, &file, &erasure, || false)).await?;
        } else {
            fs::remove_if_there(&file.path).await?;
            has_deleted = true;
        }
    }
    if has_deleted {
        runtime::sync_dir(&shared.layout.journal(shared.shard)).await?;
    }
    match largest {
        Some(other) => Box::pin(copy_start(shared, &last, &other, end + BLOCK_SIZE)).await,
        None => Ok(()),
    }
}

/// Copies the closing head and its mark to an erased file. They are now the only record of where the logs
/// end, and the loss of one file must not stop the next start.
async fn copy_start(
    shared: &Shared,
    from: &JournalFile,
    to: &JournalFile,
    size: u64,
) -> io::Result<()> {
    let read = from.file.read_at(0, ByteCount(size).as_usize()).await;
    // The journal is complete without the copy.
    let Some(bytes) = read.ok().filter(|_| size <= to.size) else {
        return Ok(());
    };
    let written = to.file.write_at_synced(fs::padded(&bytes), 0);
    shared.writes.on_journal_file(written).await
}

/// Returns whether the file of an earlier run with this head is known to have no record.
pub(crate) async fn is_erased(file: &JournalFile, head: &Head) -> bool {
    if head.sequence.counter == 0 {
        return true;
    }
    if head.live_from != head.sequence.counter || head.sequence.run.secret.is_none() {
        return false;
    }
    let mark = erased_mark(head.sequence.run);
    let found = file.file.read_at(head_size(head.ends.len()), mark.len());
    found.await.is_ok_and(|it| it[..] == mark[..])
}

/// Returns the block that follows a closing head once the rest of its file is zero.
fn erased_mark(run: Run) -> AlignedBuffer {
    fs::padded(
        unused_head(run)
            .split_at(ByteCount(BLOCK_SIZE).as_usize())
            .0,
    )
}

fn unused_head(run: Run) -> AlignedBuffer {
    let mut buffer = AlignedBuffer::zeroed(ByteCount(HEADERS_SIZE).as_usize());
    Head::unused(run).write(&mut buffer);
    buffer
}

/// Writes and syncs the zeros, unless `is_over` or the next use of the file ends that.
async fn erase(
    shared: &Shared,
    file: &JournalFile,
    erasure: &Erasure,
    is_over: impl Fn() -> bool,
) -> io::Result<()> {
    let may_write = || file.remains.borrow().allows(erasure) && !is_over();
    let mut position = erasure.range.start;
    while position < erasure.range.end && may_write() {
        let length = (shared.lazy_piece_size(PIECE_SIZE)).min(erasure.range.end - position);
        let piece = async {
            shared.admit(length).await;
            let zeros = fill(shared, &file.file, position..position + length, None);
            exclusively(file, may_write, zeros).await
        };
        shared.lazily(length, Box::pin(piece)).await?;
        position += length;
    }
    let synced = shared.writes.on_journal_file(file.file.sync_data());
    exclusively(file, may_write, synced).await?;
    // Only now may the file look unused, because the next run does not erase such a file.
    if erasure.includes_head() {
        let written = (file.file).write_at_synced(unused_head(shared.layout.run()), 0);
        exclusively(file, may_write, shared.writes.on_journal_file(written)).await?;
    }
    if may_write() {
        file.remains.borrow_mut().complete(erasure);
    }
    Ok(())
}

/// Runs an operation that must overlap neither the file's seal nor its next head, if it is still wanted.
async fn exclusively(
    file: &JournalFile,
    is_wanted: impl Fn() -> bool,
    operation: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    file.until_idle().await;
    if !is_wanted() {
        return Ok(());
    }
    file.is_busy.set(true);
    let result = operation.await;
    file.is_busy.set(false);
    result
}
