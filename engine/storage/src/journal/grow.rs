//! Creates journal files in the background as the load requires, and deletes those that have become
//! too small.

use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::{AlignedBuffer, File, OpenMode};
use types::size::block_ceil;
use types::{ByteCount, Monotonic};

use super::head::{HEADERS_SIZE, Head};
use super::ring::{Journal, JournalFile};
use super::round::small_file_room;
use crate::config::{StoreOptions, largest_next};
use crate::disk::{fs, journal_name};
use crate::format::Sequence;
use crate::shared::Shared;

/// The size of one write, in bytes.
const PIECE_SIZE: u64 = 1024 * 1024;

/// A ring with very large heads may have this many files even if that exceeds its size limit.
const FILES_MIN: u64 = 4;

/// The pause after an optional file did not fit. Each attempt may fill the disk for a moment.
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// Creates files whenever the ring should grow. Returns only if a write or sync fails.
pub(crate) async fn run_growth(shared: &Shared, journal: &Rc<Journal>) -> io::Result<Infallible> {
    let mut retry_at: Option<Monotonic> = None;
    loop {
        delete_undersized(journal).await?;
        let changed = journal.changed.changed();
        let (size, wanted, needed) = journal.sizes();
        let next = next_file_size(&shared.options, size, needed);
        let may_grow = size < shared.options.journal_size_max.0.max(FILES_MIN * next);
        let too_small =
            may_grow && !journal.has_free() && needed > largest_next(&shared.options, size);
        let stuck = too_small || !journal.has_other();
        let is_paused = retry_at.is_some_and(|it| runtime::now() < it || shared.space.is_full());
        if (size >= wanted || is_paused) && !stuck {
            changed.await;
            continue;
        }

        let index = journal.take_index();
        let path = shared
            .layout
            .journal(shared.shard)
            .join(journal_name(index));
        let mut made = make_file(shared, &path, index, next).await;
        // Retention needs the journal to free any space, so a smaller file is better than none.
        let least = block_ceil(needed + small_file_room(shared.options.journal_file_size) / 2);
        if stuck && least < next && made.as_ref().is_err_and(runtime::is_disk_full) {
            fs::remove_if_there(&path).await?;
            made = make_file(shared, &path, index, least).await;
        }
        match made {
            Ok(file) => journal.add_file(file),
            Err(error) if runtime::is_disk_full(&error) => {
                // The existing ring keeps working, it just wraps around sooner.
                journal.stop_wanting();
                fs::remove_if_there(&path).await?;
                delete_undersized(journal).await?;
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

/// Deletes undersized files. The directory is not synced, because a file that reappears after a
/// crash is simply deleted again.
async fn delete_undersized(journal: &Journal) -> io::Result<()> {
    while let Some(path) = journal.take_undersized() {
        fs::remove_if_there(&path).await?;
    }
    Ok(())
}

/// Returns the size of the next file. If the usual size is too small, a quarter is added to the
/// needed size, so that the next new log does not outgrow the file.
fn next_file_size(options: &StoreOptions, ring_size: u64, needed: u64) -> u64 {
    let usual = largest_next(options, ring_size);
    if needed <= usual {
        usual
    } else {
        block_ceil(needed + needed / 4)
    }
}

/// Creates a journal file. It is filled with zeros rather than just preallocated, so that
/// overwriting it changes no file system metadata.
///
/// The file starts with a head that marks it as unused, so a file without a valid head always
/// indicates a torn write or damage.
pub(crate) async fn make_file(
    shared: &Shared,
    path: &Path,
    index: u64,
    size: u64,
) -> io::Result<JournalFile> {
    let file = File::open(path, OpenMode::Create).await?;
    file.allocate(0, size).await?;
    let mut position = 0;
    while position < size {
        let length = PIECE_SIZE.min(size - position);
        let zeros = AlignedBuffer::zeroed(ByteCount(length).as_usize());
        // A round may be waiting for this file.
        shared.add_journal_write(runtime::now(), length);
        file.write_at(zeros, position).await?;
        position += length;
        runtime::yield_if_due().await;
    }
    let unused = Head {
        sequence: Sequence {
            run: shared.layout.run(),
            counter: 0,
        },
        live_from: 0,
        ends: Vec::new(),
    };
    let mut buffer = AlignedBuffer::zeroed(ByteCount(HEADERS_SIZE).as_usize());
    unused.write(&mut buffer);
    file.write_at(buffer, 0).await?;
    file.sync_data().await?;
    let directory = path
        .parent()
        .expect("a journal file is in its shard's directory");
    runtime::sync_dir(directory).await?;
    Ok(JournalFile {
        index,
        file,
        path: path.to_owned(),
        size,
    })
}
