//! The open metadata log: buffered writes, group sync, and replacement with a snapshot.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use runtime::{File, OpenMode, Semaphore, is_disk_full, join_all};
use types::quorum::{Entry, HardState, LogContent};
use types::size::{block_ceil, block_floor};
use types::{ByteCount, VoterId};

use super::content::{ENTRY_OVERHEAD, End, read_file, write_file, write_unit};
use super::earlier::{self, log_path};
use super::tail::{self, Ending, Tail};
use crate::disk::{Layout, REGISTERED_NAME, RESERVE_NAME, Reserve, Salvaged, confirm_damage, fs};
use crate::error::{Error, Offline};
use crate::recovery::with_spare_journals;

/// The maximum size of the log, for both writing and reading.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(1024);

/// Space is preallocated in steps of this size. The same amount is held in reserve, so that topics
/// can be deleted on a full disk.
const ALLOCATION_STEP: u64 = 256 * 1024;

/// The size of one write when a whole log is written.
const PIECE_SIZE: ByteCount = ByteCount::mib(1);

/// A write that is not synced yet.
struct Pending {
    number: u64,
    hard_state: HardState,
    entries: Vec<Entry>,
}

struct State {
    file: Rc<File>,
    end: End,
    /// The checksum of the file up to its end.
    crc: u32,
    allocated: u64,
    pending: VecDeque<Pending>,
    /// The number of writes so far.
    written: u64,
    /// Whether the tail file has a copy of the last block, without which it must not be written.
    is_copied: bool,
    has_failed: bool,
}

/// This node's copy of the cluster metadata log.
///
/// Writes are buffered in memory until the next sync, which writes all of them at once. After a
/// crash the log contains a prefix of the writes that includes every synced one.
pub struct MetadataLog {
    directory: PathBuf,
    path: PathBuf,
    tail: Tail,
    reserve: Reserve,
    /// Serializes operations on the file.
    lock: Semaphore,
    state: RefCell<State>,
}

impl fmt::Debug for MetadataLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetadataLog")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl MetadataLog {
    /// Opens the log and returns its content, all of which is durable.
    ///
    /// If the directory has no log, or one from an earlier release, this creates the log of a
    /// quorum bootstrapped by `founder`. Fails if the log is damaged or has a newer format.
    pub async fn open(layout: &Layout, founder: VoterId) -> Result<(Self, LogContent), Error> {
        Self::open_or(layout, founder, LogContent::founded_by(founder)).await
    }

    /// Like [`MetadataLog::open`], but a directory without a log gets an empty one, for a member
    /// that has yet to join a quorum.
    pub async fn open_to_join(
        layout: &Layout,
        member: VoterId,
    ) -> Result<(Self, LogContent), Error> {
        Self::open_or(layout, member, LogContent::default()).await
    }

    /// Reads the log in a data directory without changing any file. Returns `None` if there is no
    /// log in the current format.
    pub async fn read(data_dir: &Path) -> Result<Option<LogContent>, Error> {
        let layout = Layout::new(data_dir.to_path_buf(), 0);
        let path = log_path(&layout.metadata(), 0);
        let stored = Box::pin(read_stored(&layout, &path)).await?;
        let found = read_file(&stored.bytes).map_err(|error| error.in_file(&path))?;
        Ok(found.map(|(content, _)| content))
    }

    /// Returns whether `metadata/` exists, but has no log or only zeros. Errors are left to the opening.
    pub async fn is_missing(data_dir: &Path) -> bool {
        let layout = Layout::new(data_dir.to_path_buf(), 0);
        if earlier::exists(&layout.metadata()).await.unwrap_or(true) {
            return false;
        }
        let path = log_path(&layout.metadata(), 0);
        let stored = Box::pin(read_stored(&layout, &path)).await;
        stored.is_ok_and(|it| it.bytes.iter().all(|&byte| byte == 0))
    }

    /// Returns whether the log has a file. With only zeros in it, even [`Self::open_to_join`] founds a quorum.
    pub async fn has_file(data_dir: &Path) -> bool {
        let layout = Layout::new(data_dir.to_path_buf(), 0);
        let path = log_path(&layout.metadata(), 0);
        fs::exists(&path).await.unwrap_or(false)
    }

    async fn open_or(
        layout: &Layout,
        member: VoterId,
        new: LogContent,
    ) -> Result<(Self, LogContent), Error> {
        let begin = async || Self::begin(layout, member, new.clone()).await;
        let (log, content) = with_spare_journals(layout.path(), begin).await?;
        let keep = async || {
            let kept = log.reserve.acquire().await;
            kept.map_err(Error::io("reservation", &log.directory))
        };
        match with_spare_journals(layout.path(), keep).await {
            // Continue without a reserve.
            Err(error) if error.is_disk_full() => {}
            kept => kept?,
        }
        Ok((log, content))
    }

    async fn begin(
        layout: &Layout,
        member: VoterId,
        new: LogContent,
    ) -> Result<(Self, LogContent), Error> {
        let directory = layout.metadata();
        fs::create_dir_all(&directory).await?;
        // Earlier releases look for this name, and reject the file by its version.
        let path = log_path(&directory, 0);
        let stored = Box::pin(confirm_damage(async || read_stored(layout, &path).await)).await?;
        let found = read_file(&stored.bytes).map_err(|error| error.in_file(&path))?;
        let (content, file, end, crc) = if let Some((content, end)) = found {
            let opened = Box::pin(reopen(&path, &stored, &content, end)).await;
            let (file, end, crc) = opened.map_err(Error::io("opening", &path))?;
            (content, file, end, crc)
        } else {
            let left = earlier::read(&directory, member, FILE_SIZE_MAX).await?;
            let content = left.unwrap_or(new);
            let begun = swap_in(&path, &content).await;
            let (file, end, crc) = begun.map_err(Error::io("creation", &path))?;
            (content, file, end, crc)
        };
        let tail = Tail::open(&directory).await;
        let tail = tail.map_err(Error::io("opening", &directory))?;
        // Always sync, because a run that was killed may have left directory entries that are not
        // durable yet.
        for directory in [directory.as_path(), layout.path()] {
            fs::sync_dir(directory).await?;
        }
        // The truncation may write the last block.
        let copied = tail.reset(Ending::at(&end, crc)).await;
        copied.map_err(Error::io("write", &directory))?;
        let truncated = fs::truncate_file(&file, end.position).await;
        truncated.map_err(Error::io("opening", &path))?;
        earlier::remove(&directory, &path).await?;
        let reserve = Reserve::new(directory.join(RESERVE_NAME), ByteCount(ALLOCATION_STEP));
        let log = Self {
            directory,
            path,
            tail,
            reserve,
            lock: Semaphore::new(1),
            state: RefCell::new(State {
                file: Rc::new(file),
                allocated: block_ceil(end.position),
                end,
                crc,
                pending: VecDeque::new(),
                written: 0,
                is_copied: true,
                has_failed: false,
            }),
        };
        Ok((log, content))
    }

    /// Returns the size of the log, excluding its snapshot.
    pub fn size(&self) -> ByteCount {
        let state = self.state.borrow();
        ByteCount(state.end.position - state.end.start)
    }

    /// Reads the file back, and returns whether it still has what was written. If not, the next
    /// start would fail, and [`MetadataLog::replace`] repairs it. Writes go on meanwhile.
    pub async fn is_intact(&self) -> bool {
        let file = Rc::clone(&self.state.borrow().file);
        let end = self.state.borrow().end.position;
        let expected = self.state.borrow().crc;
        let mut crc = 0;
        for position in (0..end).step_by(PIECE_SIZE.as_usize()) {
            let size = PIECE_SIZE.min(ByteCount(end - position));
            let Ok(piece) = file.read_at(position, size.as_usize()).await else {
                return false;
            };
            crc = crc32c::crc32c_append(crc, &piece);
        }
        crc == expected
    }

    /// Preallocates space for an entry of this size, so that a full disk is detected before the
    /// entry is proposed.
    ///
    /// Fails if the disk is full, the log has reached its maximum size, or an earlier write has
    /// failed.
    pub async fn preallocate(&self, size: ByteCount) -> Result<(), Error> {
        let _lock = self.lock.acquire(1).await;
        // Allow for another unit before it that only advances the commit index.
        let overhead = ByteCount::from(2 * ENTRY_OVERHEAD);
        self.allocate(ByteCount(size.0 + overhead.0)).await
    }

    /// Buffers a write. The entries replace those with the same or a higher index. The write is
    /// durable after the next [`MetadataLog::sync`] that starts after this call.
    pub fn write(&self, hard_state: HardState, entries: Vec<Entry>) {
        let mut state = self.state.borrow_mut();
        state.written += 1;
        let number = state.written;
        state.pending.push_back(Pending {
            number,
            hard_state,
            entries,
        });
    }

    /// Makes all earlier writes durable with one write to the log and a concurrent one to its copy.
    ///
    /// If the disk is full, the writes stay buffered for the next sync. After any other error, all
    /// further operations fail with [`Error::Offline`].
    pub async fn sync(&self) -> Result<(), Error> {
        let _lock = self.lock.acquire(1).await;
        let (units, written) = self.state.borrow().encode_pending();
        if units.is_empty() {
            return Ok(());
        }
        self.allocate(ByteCount::of(&units)).await?;
        let bytes = [&self.state.borrow().end.partial[..], &units].concat();
        let ending = Ending {
            position: block_floor(self.state.borrow().end.position),
            bytes: &bytes,
            log_crc: crc32c::crc32c_append(self.state.borrow().crc, &units),
        };
        let mut synced = self.write_ending(ending).await;
        if synced.as_ref().is_err_and(is_disk_full) {
            self.release_reserve().await?;
            synced = self.write_ending(ending).await;
        }
        if let Err(error) = synced {
            // A write that failed on a full disk is simply overwritten. After any other error the
            // end of the file is unknown, and a failed sync is never retried.
            self.state.borrow_mut().has_failed |= !is_disk_full(&error);
            return Err(Error::io("write", &self.path)(error));
        }
        self.state.borrow_mut().advance(ending, written);
        if let Err(error) = self.reserve.try_acquire().await {
            tracing::warn!(%error, "cannot reserve disk space for the metadata log");
        }
        Ok(())
    }

    /// Writes the next unit to the log and to the tail file. If both fail, a full disk is reported
    /// only if it is the cause of both.
    async fn write_ending(&self, ending: Ending<'_>) -> io::Result<()> {
        self.copy_last_block().await?;
        let file = Rc::clone(&self.state.borrow().file);
        let unit = self.state.borrow().end.next_unit;
        let write = async |is_copy| {
            if is_copy {
                return self.tail.write(unit, ending).await;
            }
            let written = file.write_at_synced(fs::padded(ending.bytes), ending.position);
            written.await.map(drop)
        };
        let outcomes = join_all(vec![write(false), write(true)]).await;
        let errors = outcomes.into_iter().filter_map(Result::err);
        errors.min_by_key(is_disk_full).map_or(Ok(()), Err)
    }

    /// Copies the last block of a file that has replaced the log, unless that is already done.
    async fn copy_last_block(&self) -> io::Result<()> {
        let (end, crc) = {
            let state = self.state.borrow();
            if state.is_copied {
                return Ok(());
            }
            (state.end.clone(), state.crc)
        };
        self.tail.reset(Ending::at(&end, crc)).await?;
        self.state.borrow_mut().is_copied = true;
        Ok(())
    }

    /// Ensures that `size` bytes are allocated after the end.
    async fn allocate(&self, size: ByteCount) -> Result<(), Error> {
        let (file, end, allocated) = {
            let state = self.state.borrow();
            if state.has_failed {
                return Err(Offline::Failed.into());
            }
            let end = state.end.position + size.0;
            (Rc::clone(&state.file), end, state.allocated)
        };
        if end > FILE_SIZE_MAX.0 {
            let full = io::ErrorKind::FileTooLarge.into();
            return Err(Error::io("allocation", &self.path)(full));
        }
        if end > allocated {
            let least = block_ceil(end - allocated);
            let mut length = least.max(ALLOCATION_STEP);
            let mut taken = file.allocate(allocated, length).await;
            if taken.as_ref().is_err_and(is_disk_full) {
                // Move most of the reserve into the file, or the stores would take the part that
                // this entry does not use.
                self.release_reserve().await?;
                length = least.max(ALLOCATION_STEP / 4 * 3);
                taken = file.allocate(allocated, length).await;
            }
            if taken.as_ref().is_err_and(is_disk_full) {
                length = least;
                taken = file.allocate(allocated, length).await;
            }
            taken.map_err(Error::io("allocation", &self.path))?;
            self.state.borrow_mut().allocated = allocated + length;
        }
        Ok(())
    }

    async fn release_reserve(&self) -> Result<(), Error> {
        let released = self.reserve.release().await;
        released
            .map(drop)
            .map_err(Error::io("release of the reserve", &self.directory))
    }

    /// Durably replaces all earlier writes with `content`: a snapshot and the entries after it.
    ///
    /// Fails like [`MetadataLog::sync`]. If the disk is full, the log is unchanged.
    pub async fn replace(&self, content: &LogContent) -> Result<(), Error> {
        let written = self.state.borrow().written;
        let _lock = self.lock.acquire(1).await;
        if self.state.borrow().has_failed {
            return Err(Offline::Failed.into());
        }
        let begun = swap_in(&self.path, content).await;
        let (file, end, crc) = begun.map_err(Error::io("replacement", &self.path))?;
        {
            let mut state = self.state.borrow_mut();
            state.file = Rc::new(file);
            state.allocated = block_ceil(end.position);
            state.end = end;
            state.crc = crc;
            state.is_copied = false;
            state.pending.retain(|write| write.number > written);
        }
        let synced = runtime::sync_dir(&self.directory).await;
        synced.map_err(|error| {
            // After a power failure, the name could refer to either file.
            self.state.borrow_mut().has_failed = true;
            Error::io("sync", &self.directory)(error)
        })?;
        // The copies of the old file should go at once. After a failure, the next sync tries again.
        let _retried = self.copy_last_block().await;
        Ok(())
    }
}

impl State {
    /// Encodes the pending writes as one unit, and returns it with the number of the last write.
    ///
    /// With several units, a power failure could persist only the later ones, and the log would
    /// appear damaged.
    fn encode_pending(&self) -> (Vec<u8>, u64) {
        let unit = self.pending.back().map(|last| {
            let entries = self.pending.iter().flat_map(|write| &write.entries);
            let End {
                secret, next_unit, ..
            } = self.end;
            write_unit(secret, next_unit, &last.hard_state, entries)
        });
        (unit.unwrap_or_default(), self.written)
    }

    /// Advances the end past a unit that was written.
    fn advance(&mut self, ending: Ending<'_>, written: u64) {
        let (floor, bytes) = (ending.position, ending.bytes);
        self.pending.retain(|write| write.number > written);
        self.crc = ending.log_crc;
        let end = &mut self.end;
        end.next_unit += 1;
        end.position = floor + ByteCount::of(bytes).0;
        let kept = ByteCount(block_floor(end.position) - floor).as_usize();
        end.partial = bytes.get(kept..).map_or_else(Vec::new, <[u8]>::to_vec);
    }
}

/// The files as a start finds them.
#[derive(Default)]
struct Stored {
    /// The log, which is empty if it does not exist.
    bytes: Vec<u8>,
    /// The blocks of `bytes` that come from the tail file.
    repaired: Vec<Range<u64>>,
    copies: Vec<u8>,
}

async fn read_stored(layout: &Layout, path: &Path) -> Result<Stored, Error> {
    let read = Salvaged::read_file(layout.path(), path, FILE_SIZE_MAX).await;
    let read = fs::unless_missing(read.map(Some)).map_err(Error::io("read", path))?;
    let Some(mut read) = read else {
        return Ok(Stored::default());
    };
    let directory = layout.metadata();
    let copies = tail::read(layout.path(), &directory).await;
    let copies = copies.map_err(Error::io("read", &directory))?;
    let repaired = tail::repair(&mut read, &copies);
    // Zeros are a valid log only in the releases without clusters. A member of a cluster would
    // become the only voter of a new quorum.
    let is_erased = read.bytes.iter().all(|&byte| byte == 0)
        && fs::exists(&layout.path().join(REGISTERED_NAME)).await?;
    let unreadable = read.unreadable.first().copied();
    match unreadable
        .filter(|&block| !ends_before(&read.bytes, block))
        .or_else(|| is_erased.then_some(0))
    {
        Some(position) => Err(Error::Damaged {
            path: path.into(),
            position,
        }),
        None => Ok(Stored {
            bytes: read.bytes,
            repaired,
            copies,
        }),
    }
}

/// Returns whether zeros follow the last unit up to `position`, so that no unit reaches that far.
fn ends_before(bytes: &[u8], position: u64) -> bool {
    let Ok(Some((_, end))) = read_file(bytes) else {
        return false;
    };
    let gap = bytes.get(ByteCount(end.position).as_usize()..ByteCount(position).as_usize());
    gap.is_some_and(|it| !it.is_empty() && it.iter().all(|&byte| byte == 0))
}

/// Writes a whole log to a temporary file and renames it to `path`. The caller must sync the
/// directory. On an error the old file stays in place.
async fn swap_in(path: &Path, content: &LogContent) -> io::Result<(File, End, u32)> {
    let (bytes, end) = write_file(runtime::random_bytes(), content);
    if ByteCount::of(&bytes) > FILE_SIZE_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let temporary = path.with_extension("new");
    let written = async {
        let file = File::open(&temporary, OpenMode::Create).await?;
        file.set_len(0).await?;
        let pieces = bytes.chunks(PIECE_SIZE.as_usize());
        for (piece, index) in pieces.zip(0..) {
            file.write_at(fs::padded(piece), index * PIECE_SIZE.0)
                .await?;
        }
        file.sync_data().await?;
        runtime::rename(&temporary, path).await?;
        let crc = crc_up_to(&bytes, &end);
        Ok((file, end, crc))
    };
    let written = written.await;
    if written.is_err() {
        // On a full disk, the temporary file would hold space that other writers are waiting for.
        let _ignored = runtime::remove_file(&temporary).await;
    }
    written
}

fn crc_up_to(bytes: &[u8], end: &End) -> u32 {
    let used = bytes.get(..ByteCount(end.position).as_usize());
    crc32c::crc32c(used.unwrap_or(bytes))
}

/// Opens a log, and makes all of its content durable. The caller must sync the directory.
async fn reopen(
    path: &Path,
    stored: &Stored,
    content: &LogContent,
    end: End,
) -> io::Result<(File, End, u32)> {
    let bytes = &stored.bytes;
    let used = bytes.get(..ByteCount(end.position).as_usize());
    let unsettled = tail::last_full_blocks(used.unwrap_or(bytes), &stored.copies);
    if unsettled.is_none() {
        match swap_in(path, content).await {
            // The node must start, so that topics can be deleted.
            Err(error) if is_disk_full(&error) => {}
            swapped => return swapped,
        }
    }
    let file = File::open(path, OpenMode::Existing).await?;
    for range in &stored.repaired {
        tracing::info!(
            position = range.start,
            "the end of the metadata log is incomplete or damaged, and is restored from its copy"
        );
    }
    let ranges = stored.repaired.iter().chain(&unsettled);
    for range in ranges.filter(|it| !it.is_empty()) {
        let (_, rest) = bytes.split_at(ByteCount(range.start).as_usize());
        let blocks = rest.get(..ByteCount(range.end - range.start).as_usize());
        let blocks = fs::padded(blocks.unwrap_or(rest));
        file.write_at(blocks, range.start).await?;
    }
    file.sync_data().await?;
    let crc = crc_up_to(bytes, &end);
    Ok((file, end, crc))
}
