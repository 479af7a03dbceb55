//! Creates journal files in the background as the load requires, and deletes those that have become
//! too small.

use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::{AlignedBuffer, File, OpenMode};
use types::size::block_ceil;
use types::{ByteCount, Monotonic};

use super::encode::small_file_room;
use super::head::{HEADERS_SIZE, Head};
use super::ring::{Journal, JournalFile};
use crate::config::{StoreOptions, largest_next};
use crate::disk::{fs, journal_name};
use crate::scheduling::{Pass, Patience};
use crate::shared::Shared;
use crate::sizing::{
    RingLoad, first_file_size, has_space_for_extra, idle_ring_size, ring_size, used_ring_size,
};

/// The size of one write, in bytes.
pub(super) const PIECE_SIZE: u64 = 1024 * 1024;

/// A ring with very large heads may have this many files even if that exceeds its size limit.
pub(crate) const FILES_MIN: u64 = 4;

/// A ring grows only this far ahead of its rounds, because filling a file takes bandwidth.
const SPARE_FILES_MAX: usize = 2;

/// The pause after an optional file did not fit. Each attempt may fill the disk for a moment.
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// Creates files whenever the ring should grow. Returns only if a write or sync fails.
pub(crate) async fn run_growth(shared: &Shared, journal: &Rc<Journal>) -> io::Result<Infallible> {
    let mut retry_at: Option<Monotonic> = None;
    loop {
        delete_undersized(shared, journal).await?;
        let changed = journal.changed.changed();
        let (size, wanted, needed) = journal.sizes();
        let next = next_file_size(&shared.options, size, needed);
        let may_grow = size < shared.options.ring_size_max().max(FILES_MIN * next);
        let too_small =
            may_grow && !journal.has_free() && needed > largest_next(&shared.options, size);
        let stuck = too_small || !journal.has_other();
        let is_paused = shared.space.is_full() || retry_at.is_some_and(|it| runtime::now() < it);
        let is_ahead =
            size >= used_ring_size(&shared.options) && journal.free_count() >= SPARE_FILES_MAX;
        if (size >= wanted || is_paused || is_ahead) && !stuck {
            changed.await;
            continue;
        }
        if !stuck && !has_space(shared, size).await {
            journal.stop_wanting();
            continue;
        }

        let index = journal.take_index();
        let path = shared
            .layout
            .journal(shared.shard)
            .join(journal_name(index));
        let is_urgent = || !journal.has_free() && (stuck || journal.patience() < Patience::FULL);
        let mut made = make_file(shared, &path, index, next, is_urgent).await;
        // Retention needs the journal to free any space, so a smaller file is better than none.
        let least = block_ceil(needed + small_file_room(shared.options.journal_file_size) / 2);
        if stuck && least < next && made.as_ref().is_err_and(runtime::is_disk_full) {
            fs::remove_if_there(&path).await?;
            made = make_file(shared, &path, index, least, is_urgent).await;
        }
        match made {
            Ok(file) => journal.add_file(file),
            Err(error) if runtime::is_disk_full(&error) => {
                // The existing ring keeps working, it just wraps around sooner.
                journal.stop_wanting();
                fs::remove_if_there(&path).await?;
                delete_undersized(shared, journal).await?;
                if !stuck {
                    retry_at = Some(runtime::now().after(RETRY_AFTER));
                    continue;
                }
                if !shared.space.report_full().await? {
                    // A ring that has no usable file stalls until space is freed, or it needs less.
                    runtime::race(shared.space.until_not_full(), changed).await;
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Sizes the ring for its load, after a round has filled a file. `stalled_size` is the size of the
/// ring if that round has to wait for a free file, and otherwise zero.
pub(super) fn want_size(shared: &Shared, journal: &Journal, stalled_size: u64) {
    if shared.space.is_full() {
        // The ring cannot grow, and a larger goal would put off its checkpoints.
        return;
    }
    let load = RingLoad {
        active_logs: journal.active_logs(),
        stalled_size,
        bytes_per_second: shared.layout.budget().peak_bytes_per_second(),
    };
    journal.want(ring_size(&shared.options, load));
}

async fn has_space(shared: &Shared, ring_size: u64) -> bool {
    let options = &shared.options;
    if ring_size < options.journal_size_max.0.max(used_ring_size(options)) {
        return true;
    }
    let space = Box::pin(runtime::disk_space(shared.layout.path()));
    let space = shared.writes.on_journal_file(space).await;
    space.is_ok_and(|it| has_space_for_extra(options, ring_size, it))
}

/// Deletes undersized files. The directory is not synced, because a file that reappears after a
/// crash is simply deleted again.
async fn delete_undersized(shared: &Shared, journal: &Journal) -> io::Result<()> {
    while let Some(path) = journal.take_undersized() {
        let removed = Box::pin(fs::remove_if_there(&path));
        shared.writes.on_journal_file(removed).await?;
    }
    Ok(())
}

/// Returns the size of the next file. If the usual size is too small, a quarter is added to the
/// needed size, so that the next new log does not outgrow the file.
fn next_file_size(options: &StoreOptions, ring_size: u64, needed: u64) -> u64 {
    let usual = if ring_size < idle_ring_size(options) {
        block_ceil(first_file_size(options))
    } else {
        largest_next(options, ring_size)
    };
    if needed <= usual {
        usual
    } else {
        block_ceil(needed + needed / 4)
    }
}

/// Creates a journal file. It is filled with zeros rather than just preallocated, so that
/// overwriting it changes no file system metadata.
///
/// The file starts with a head that marks it as unused, so that recovery need not search it for
/// chunks. While a round may soon be waiting for it, it does not wait for the disk's budget.
pub(crate) async fn make_file(
    shared: &Shared,
    path: &Path,
    index: u64,
    size: u64,
    is_urgent: impl Fn() -> bool,
) -> io::Result<JournalFile> {
    let writes = &shared.writes;
    let open = Box::pin(File::open(path, OpenMode::Create));
    let file = writes.on_journal_file(open).await?;
    // Without `fallocate`, the zeros below allocate the file, at the pace that the budget allows.
    writes.on_journal_file(file.try_allocate(0, size)).await?;
    let unused = Head::unused(shared.layout.run());
    let mut position = 0;
    while position < size {
        let length = shared.lazy_piece_size(PIECE_SIZE).min(size - position);
        // A stop can interrupt the filling, and later runs keep the file as it is.
        let head = (position == 0).then_some(&unused);
        let range = position..position + length;
        if is_urgent() {
            shared.add_journal_write(runtime::now(), length);
            fill(shared, &file, range, head).await?;
        } else {
            let piece = async {
                shared.admit(length).await;
                fill(shared, &file, range, head).await
            };
            shared.lazily(length, piece).await?;
        }
        position += length;
        runtime::yield_if_due().await;
    }
    let mut buffer = AlignedBuffer::zeroed(ByteCount(HEADERS_SIZE).as_usize());
    unused.write(&mut buffer);
    writes.on_journal_file(file.write_at(buffer, 0)).await?;
    writes.on_journal_file(file.sync_data()).await?;
    let directory = path
        .parent()
        .expect("a journal file is in its shard's directory");
    let synced = Box::pin(runtime::sync_dir(directory));
    writes.on_journal_file(synced).await?;
    Ok(JournalFile::new(index, file, path.to_owned(), size))
}

/// Writes zeros, which may begin with a head.
pub(super) async fn fill(
    shared: &Shared,
    file: &File,
    range: Range<u64>,
    head: Option<&Head>,
) -> io::Result<()> {
    let length = range.end - range.start;
    let write = shared.layout.budget().begin_write(runtime::now());
    let mut piece = AlignedBuffer::zeroed(ByteCount(length).as_usize());
    if let Some(head) = head {
        head.write(&mut piece);
    }
    (shared
        .writes
        .on_journal_file(file.write_at(piece, range.start)))
    .await?;
    (shared.layout.budget()).end_write(write, runtime::now(), Pass::Fill, length);
    shared.count(|counters| counters.other_written_bytes += length);
    Ok(())
}
