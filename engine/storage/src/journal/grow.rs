//! Making journal files in the background as the load needs them, and deleting those that have become too small.

use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::rc::Rc;

use runtime::{AlignedBuffer, File, OpenMode};
use types::ByteCount;
use types::size::block_ceil;

use super::head::{HEADERS_SIZE, Head};
use super::ring::{Journal, JournalFile};
use crate::config::{StoreOptions, largest_next};
use crate::layout::journal_name;
use crate::names::remove_if_there;
use crate::run::{Run, Sequence};
use crate::shared::Shared;

/// How much is written at a time.
const PIECE_SIZE: u64 = 1024 * 1024;

/// A ring of very large heads may have this many files, even beyond its limit.
const FILES_MIN: u64 = 4;

/// Makes files whenever more are wanted than there are; ends with the first failed write or sync.
pub(crate) async fn run_growth(shared: &Shared, journal: &Rc<Journal>) -> io::Result<Infallible> {
    loop {
        delete_unfit(journal).await?;
        let (size, wanted, needed) = journal.sizes();
        let next = next_file_size(&shared.options, size, needed);
        let may_grow = size < shared.options.journal_size_max.0.max(FILES_MIN * next);
        let too_small =
            may_grow && !journal.has_free() && needed > largest_next(&shared.options, size);
        let stuck = too_small || !journal.has_other();
        if size >= wanted && !stuck {
            journal.changed.changed().await;
            continue;
        }

        let path = shared.layout.journal(shared.shard);
        let path = path.join(journal_name(journal.take_index()));
        match make_file(&path, next, shared.layout.run()).await {
            Ok(file) => journal.add_file(file),
            Err(error) if runtime::is_disk_full(&error) => {
                // The ring that there is goes on working, only in smaller laps.
                journal.stop_wanting();
                remove_if_there(&path).await?;
                delete_unfit(journal).await?;
                shared.space.report_full().await?;
                // One without a file that is of use stands still until then.
                shared.space.has_room().await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// A file that returns after a crash is free and too small again, so the directory is not synced.
async fn delete_unfit(journal: &Journal) -> io::Result<()> {
    while let Some(path) = journal.take_unfit() {
        remove_if_there(&path).await?;
    }
    Ok(())
}

/// A file that only just fits would be too small after the next new log, so it gets a quarter more.
fn next_file_size(options: &StoreOptions, ring_size: u64, needed: u64) -> u64 {
    let usual = largest_next(options, ring_size);
    if needed <= usual {
        usual
    } else {
        block_ceil(needed + needed / 4)
    }
}

/// Makes a file of zeros: written, not only reserved, so that overwriting it changes no metadata.
///
/// It begins with a head that says that nothing follows: where none is whole, something was lost.
pub(crate) async fn make_file(path: &Path, size: u64, run: Run) -> io::Result<JournalFile> {
    let file = File::open(path, OpenMode::Create).await?;
    file.allocate(0, size).await?;
    let mut position = 0;
    while position < size {
        let length = PIECE_SIZE.min(size - position);
        let zeros = AlignedBuffer::zeroed(ByteCount(length).as_usize());
        file.write_at(zeros, position).await?;
        position += length;
        runtime::yield_if_due().await;
    }
    let unused = Head {
        sequence: Sequence { run, counter: 0 },
        live_from: 0,
        ends: Vec::new(),
    };
    let mut buffer = AlignedBuffer::zeroed(ByteCount(HEADERS_SIZE).as_usize());
    unused.write(&mut buffer);
    file.write_at(buffer, 0).await?;
    file.sync_data().await?;
    let directory = path
        .parent()
        .expect("a journal file lies in its shard's directory");
    runtime::sync_dir(directory).await?;
    Ok(JournalFile {
        file,
        path: path.to_owned(),
        size,
    })
}
