//! The log as it runs: writes in order, a sync for all of them, and another snapshot.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use runtime::{AlignedBuffer, File, OpenMode, Semaphore, is_disk_full};
use types::quorum::{Entry, HardState, LogContent};
use types::size::{block_ceil, block_floor};
use types::{ByteCount, VoterId};

use super::content::{ENTRY_OVERHEAD, End, read_file, write_file, write_unit};
use super::earlier::{self, fault_at, log_path};
use crate::cut::cut_file;
use crate::error::{Error, Offline};
use crate::layout::{Layout, RESERVE_NAME};
use crate::recovery::with_room;
use crate::space::Reserve;

/// The largest log that is written, and read.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(1024);

/// Space is taken in steps of this, and as much is kept back: topics can be deleted on a full disk.
const ALLOCATION_STEP: u64 = 256 * 1024;

/// A whole log is written in pieces of this.
const PIECE_SIZE: ByteCount = ByteCount::mib(1);

/// A write that no sync has covered.
struct Pending {
    number: u64,
    hard_state: HardState,
    entries: Vec<Entry>,
}

struct State {
    file: Rc<File>,
    end: End,
    allocated: u64,
    pending: VecDeque<Pending>,
    /// How many writes there were.
    written: u64,
    has_failed: bool,
}

/// The log of the cluster's metadata on this node.
///
/// Writes wait in memory for the next sync, which puts all of them into the file at once. After a crash
/// the log holds everything up to some write, and at least what was synced.
pub struct MetadataLog {
    directory: PathBuf,
    path: PathBuf,
    reserve: Reserve,
    /// One operation on the file at a time.
    turn: Semaphore,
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
    /// Opens the log and reads all of it. A directory without one, or with that of an earlier release,
    /// gets the log of a quorum that this member founded.
    ///
    /// All that was read is durable.
    ///
    /// *Errors*: [`Error::Damaged`], [`Error::NewerFormat`], [`Error::Io`].
    pub async fn open(layout: &Layout, founder: VoterId) -> Result<(Self, LogContent), Error> {
        Self::open_or(layout, founder, LogContent::founded_by(founder)).await
    }

    /// The same, but a directory without a log gets that of a member that has not joined a quorum yet.
    pub async fn open_to_join(
        layout: &Layout,
        member: VoterId,
    ) -> Result<(Self, LogContent), Error> {
        Self::open_or(layout, member, LogContent::default()).await
    }

    async fn open_or(
        layout: &Layout,
        member: VoterId,
        new: LogContent,
    ) -> Result<(Self, LogContent), Error> {
        let begin = async || Self::begin(layout, member, new.clone()).await;
        let (log, content) = with_room(layout.path(), begin).await?;
        let keep = async || {
            let kept = log.reserve.take().await;
            kept.map_err(Error::io("reservation", &log.directory))
        };
        match with_room(layout.path(), keep).await {
            // It goes on with what room there is.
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
        runtime::create_dir_all(&directory)
            .await
            .map_err(Error::io("creation", &directory))?;
        // Earlier releases look for this name, and refuse the file by its version.
        let path = log_path(&directory, 0);
        let found = match runtime::read_file(&path, FILE_SIZE_MAX).await {
            Ok(bytes) => read_file(&bytes).map_err(|fault| fault_at(fault, &path))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(Error::io("read", path)(error)),
        };
        let (content, file, end) = if let Some((content, end)) = found {
            let file = open_at_end(&path, end.position).await;
            (content, file.map_err(Error::io("opening", &path))?, end)
        } else {
            let left = earlier::read(&directory, member, FILE_SIZE_MAX).await?;
            let content = left.unwrap_or(new);
            let begun = put_in_place(&path, &content).await;
            let (file, end) = begun.map_err(Error::io("creation", &path))?;
            (content, file, end)
        };
        // A run that was killed may have left names that are not durable yet, too.
        for directory in [directory.as_path(), layout.path()] {
            let synced = runtime::sync_dir(directory).await;
            synced.map_err(Error::io("sync", directory))?;
        }
        earlier::remove(&directory, &path).await?;
        let reserve = Reserve::new(directory.join(RESERVE_NAME), ByteCount(ALLOCATION_STEP));
        let log = Self {
            directory,
            path,
            reserve,
            turn: Semaphore::new(1),
            state: RefCell::new(State {
                file: Rc::new(file),
                allocated: block_ceil(end.position),
                end,
                pending: VecDeque::new(),
                written: 0,
                has_failed: false,
            }),
        };
        Ok((log, content))
    }

    /// Returns how large the log is without its snapshot.
    pub fn size(&self) -> ByteCount {
        let state = self.state.borrow();
        ByteCount(state.end.position - state.end.start)
    }

    /// Makes sure that an entry of this size finds room, so that it need not be begun on a full disk.
    ///
    /// *Errors*: [`Error::Io`] for a full disk, or a log as large as one is read; [`Error::Offline`].
    pub async fn make_room(&self, size: ByteCount) -> Result<(), Error> {
        let _turn = self.turn.acquire(1).await;
        // Another unit may stand before it, which says that earlier entries are committed.
        let overhead = ByteCount::from(2 * ENTRY_OVERHEAD);
        self.allocate(ByteCount(size.0 + overhead.0)).await
    }

    /// Writes behind all that was written before: the entries replace those of the same and of higher
    /// indexes. Durable after a [`MetadataLog::sync`] that begins later.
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

    /// Makes everything durable that was written until now, with one write to the disk.
    ///
    /// *Errors*: [`Error::Io`]. On a full disk the writes stay, for the next sync; after any other error
    /// nothing is written any more, and [`Error::Offline`] follows.
    pub async fn sync(&self) -> Result<(), Error> {
        let _turn = self.turn.acquire(1).await;
        let (units, written) = self.state.borrow().encode_pending();
        if units.is_empty() {
            return Ok(());
        }
        self.allocate(ByteCount::of(&units)).await?;
        let (file, bytes, floor) = {
            let state = self.state.borrow();
            let bytes = [&state.end.partial[..], &units].concat();
            (
                Rc::clone(&state.file),
                bytes,
                block_floor(state.end.position),
            )
        };
        let mut synced = file.write_at_synced(padded(&bytes), floor).await;
        if synced.as_ref().is_err_and(is_disk_full) {
            self.give_reserve_back().await?;
            synced = file.write_at_synced(padded(&bytes), floor).await;
        }
        if let Err(error) = synced {
            // What a full disk refused is written over. Of any other error nothing is known: not where the
            // file ends, and a failed sync is never retried.
            self.state.borrow_mut().has_failed |= !is_disk_full(&error);
            return Err(Error::io("write", &self.path)(error));
        }
        self.state.borrow_mut().advance(&bytes, floor, written);
        if let Err(error) = self.reserve.keep().await {
            tracing::warn!(%error, "cannot reserve disk space for the metadata log");
        }
        Ok(())
    }

    /// Takes space for so many bytes behind the end.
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
                // Most of the reserve moves into the file, or the stores would take what this entry leaves of it.
                self.give_reserve_back().await?;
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

    async fn give_reserve_back(&self) -> Result<(), Error> {
        let given = self.reserve.give_back().await;
        given
            .map(drop)
            .map_err(Error::io("giving back the reserve", &self.directory))
    }

    /// Puts a snapshot, with what is behind it, in place of all that was written before this call, durably.
    ///
    /// *Errors*: as [`MetadataLog::sync`]; on a full disk the log goes on as it was.
    pub async fn replace(&self, content: &LogContent) -> Result<(), Error> {
        let written = self.state.borrow().written;
        let _turn = self.turn.acquire(1).await;
        if self.state.borrow().has_failed {
            return Err(Offline::Failed.into());
        }
        let begun = put_in_place(&self.path, content).await;
        let (file, end) = begun.map_err(Error::io("replacement", &self.path))?;
        {
            let mut state = self.state.borrow_mut();
            state.file = Rc::new(file);
            state.allocated = block_ceil(end.position);
            state.end = end;
            state.pending.retain(|write| write.number > written);
        }
        let synced = runtime::sync_dir(&self.directory).await;
        synced.map_err(|error| {
            // Either file may have the name after a power loss.
            self.state.borrow_mut().has_failed = true;
            Error::io("sync", &self.directory)(error)
        })
    }
}

impl State {
    /// Returns the pending writes as one unit, and the number of the last of them.
    ///
    /// Of several units a power failure could leave the later ones, and the log would count as damaged.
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

    /// Moves the end behind what was written at `floor`.
    fn advance(&mut self, bytes: &[u8], floor: u64, written: u64) {
        self.pending.retain(|write| write.number > written);
        let end = &mut self.end;
        end.next_unit += 1;
        end.position = floor + ByteCount::of(bytes).0;
        let kept = ByteCount(block_floor(end.position) - floor).as_usize();
        end.partial = bytes.get(kept..).map_or_else(Vec::new, <[u8]>::to_vec);
    }
}

/// Writes a whole log and gives it the name of the one before. The name is not durable yet; where it fails,
/// the one before keeps it.
async fn put_in_place(path: &Path, content: &LogContent) -> io::Result<(File, End)> {
    let (bytes, end) = write_file(runtime::random_bytes(), content);
    if ByteCount::of(&bytes) > FILE_SIZE_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let temporary = path.with_extension("new");
    let written = async {
        let file = File::open(&temporary, OpenMode::Create).await?;
        file.set_len(0).await?;
        let pieces = bytes.chunks(PIECE_SIZE.as_usize());
        for (piece, place) in pieces.zip(0..) {
            file.write_at(padded(piece), place * PIECE_SIZE.0).await?;
        }
        file.sync_data().await?;
        runtime::rename(&temporary, path).await?;
        Ok((file, end))
    };
    let written = written.await;
    if written.is_err() {
        // On a full disk it would take the room that others wait for.
        let _left_behind = runtime::remove_file(&temporary).await;
    }
    written
}

/// Opens a log and makes sure that nothing stands behind its end, and that it is durable up to there.
async fn open_at_end(path: &Path, end: u64) -> io::Result<File> {
    let file = File::open(path, OpenMode::Existing).await?;
    cut_file(&file, end).await?;
    Ok(file)
}

fn padded(bytes: &[u8]) -> AlignedBuffer {
    let size = ByteCount(block_ceil(ByteCount::of(bytes).0)).as_usize();
    AlignedBuffer::filled(size, |buffer| {
        let place = buffer.get_mut(..bytes.len());
        let place = place.expect("the buffer was made for these bytes");
        place.copy_from_slice(bytes);
        bytes.len()
    })
}
