//! A full disk: the space kept back for it, and the way out again.
//!
//! What was accepted stands in the journal, whose space was taken beforehand; only the room for new
//! segments can be missing. Then appends are refused, the reserve is given back to the disk so that
//! what was accepted can be written out, and appends are taken again once the reserve can be
//! restored. Reads and deletions go on all the while.
//!
//! Whoever meets a full disk says so here: [`Space::find_room`] for what must be done and may wait,
//! [`Space::try_with_reserve`] for what may be left out, `start_room` before any store is open. A quota
//! that is spent is a full disk.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::{AlignedBuffer, File, OpenMode, Synced, Watch, is_disk_full};
use types::ByteCount;
use types::size::block_ceil;

/// How long to wait before looking at a full disk again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A file whose only use is the room that it takes.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    size: u64,
    is_kept: Cell<bool>,
}

impl Reserve {
    /// Names the file that keeps `size` bytes back.
    pub(crate) fn new(path: PathBuf, size: ByteCount) -> Self {
        Self {
            path,
            size: block_ceil(size.0),
            is_kept: Cell::new(false),
        }
    }

    /// Takes the space, unless it is kept already.
    pub(crate) async fn take(&self) -> io::Result<()> {
        if self.size > 0 && !self.is_kept.get() {
            let file = File::open(&self.path, OpenMode::Create).await?;
            match file.allocate(0, self.size).await {
                // An earlier run has left it, and XFS needs free space even for a range that is allocated.
                Err(error) if is_disk_full(&error) && file.size().await? > 0 => {
                    file.set_len(0).await?;
                    file.allocate(0, self.size).await?;
                }
                allocated => allocated?,
            }
            file.close().await?;
            self.is_kept.set(true);
        }
        Ok(())
    }

    /// Takes the space if there is room for it; returns whether it is kept.
    ///
    /// *Errors*: those that do not mean a full disk.
    pub(crate) async fn keep(&self) -> io::Result<bool> {
        match self.take().await {
            Err(error) if is_disk_full(&error) => Ok(false),
            taken => taken.map(|()| true),
        }
    }

    /// Gives the space back to the disk; returns whether there was any.
    pub(crate) async fn give_back(&self) -> io::Result<bool> {
        if !self.is_kept.get() {
            return Ok(false);
        }
        match empty(&self.path).await {
            // Not every file system frees space without taking some first. It is tried again.
            Err(error) if is_disk_full(&error) => Ok(false),
            emptied => {
                emptied?;
                self.is_kept.set(false);
                Ok(true)
            }
        }
    }
}

/// Gives back what a reserve takes, whoever kept it.
pub(crate) async fn empty(reserve: &Path) -> io::Result<()> {
    let file = match File::open(reserve, OpenMode::Existing).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    file.set_len(0).await?;
    file.close().await
}

/// The space of one shard's part of the disk.
#[derive(Debug)]
pub(crate) struct Space {
    reserve: Reserve,
    is_full: Watch<bool>,
    /// How many wait for room in [`Space::find_room`].
    waiting: Cell<usize>,
}

/// One who waits for room, until it is dropped.
struct Waiting<'a>(&'a Cell<usize>);

impl<'a> Waiting<'a> {
    fn new(count: &'a Cell<usize>) -> Self {
        count.set(count.get() + 1);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl Space {
    /// Names the file that keeps `size` bytes back.
    pub(crate) fn new(reserve: PathBuf, size: ByteCount) -> Self {
        Self {
            reserve: Reserve::new(reserve, size),
            is_full: Watch::new(false),
            waiting: Cell::new(0),
        }
    }

    /// Returns whether appends are refused for want of space.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// Takes the reserve at start; a disk without room for it counts as full.
    ///
    /// *Errors*: those that do not mean a full disk.
    pub(crate) async fn keep_reserve(&self) -> io::Result<()> {
        if !self.reserve.keep().await? {
            self.refuse_appends();
        }
        Ok(())
    }

    fn refuse_appends(&self) {
        if !self.is_full.get() {
            tracing::warn!("the disk is full: refusing writes until space is free");
            self.is_full.set(true);
        }
    }

    /// Notes that the disk had no room, and gives the reserve back to it; returns whether there was one.
    ///
    /// *Errors*: those of giving it back.
    pub(crate) async fn report_full(&self) -> io::Result<bool> {
        self.refuse_appends();
        self.reserve.give_back().await
    }

    /// Does what has to be done, as soon as there is room for it: the reserve is given back first.
    ///
    /// *Errors*: what does not mean a full disk; a full disk too once `gives_up` says so.
    pub(crate) async fn find_room<T>(
        &self,
        gives_up: impl Fn() -> bool,
        work: impl AsyncFn() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut waiting = None;
        loop {
            let error = match work().await {
                Err(error) if is_disk_full(&error) => error,
                other => return other,
            };
            let is_given_back = self.report_full().await?;
            // At once the first time, too: work that knows of a full disk may do with less.
            if is_given_back || waiting.is_none() {
                waiting.get_or_insert_with(|| Waiting::new(&self.waiting));
                continue;
            }
            if gives_up() {
                return Err(error);
            }
            runtime::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Writes a buffer as soon as there is room for it, as [`Space::find_room`].
    ///
    /// Bytes that are written over can need room too: not every file system leaves them in their place.
    pub(crate) async fn write(
        &self,
        gives_up: impl Fn() -> bool,
        file: &File,
        buffer: AlignedBuffer,
        position: u64,
        synced: Synced,
    ) -> io::Result<()> {
        let waiting = Cell::new(Some(buffer));
        let write = async || {
            let buffer = waiting.take().expect("what was not written was given back");
            let written = file.try_write_at(buffer, position, synced).await;
            written.map_err(|(buffer, error)| {
                waiting.set(Some(buffer));
                error
            })
        };
        self.find_room(gives_up, write).await
    }

    /// Does what can be left out; tries it again if the disk was full and had a reserve to give back.
    pub(crate) async fn try_with_reserve<T>(
        &self,
        work: impl AsyncFn() -> io::Result<T>,
    ) -> io::Result<T> {
        match work().await {
            Err(error) if is_disk_full(&error) && self.report_full().await? => work().await,
            other => other,
        }
    }

    /// Waits until appends are taken.
    pub(crate) async fn has_room(&self) {
        self.is_full.wait_until(|is_full| !is_full).await;
    }

    /// Waits until appends are refused.
    pub(crate) async fn until_full(&self) {
        self.is_full.wait_until(|is_full| *is_full).await;
    }

    /// Restores the reserve whenever the disk was full and has room again; never returns.
    pub(crate) async fn watch(&self) -> io::Result<std::convert::Infallible> {
        loop {
            self.until_full().await;
            runtime::sleep(RETRY_INTERVAL).await;
            if self.waiting.get() == 0 && self.reserve.keep().await? {
                tracing::info!("the disk has free space again: accepting writes");
                self.is_full.set(false);
            }
        }
    }
}
