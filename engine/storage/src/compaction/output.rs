//! Writes the file that will replace a group of segments.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use runtime::{File, OpenMode};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount};

use crate::disk::fs;
use crate::mutants::{self, Mutant};
use crate::shared::Shared;

/// The size of one write, in bytes.
const PIECE_SIZE: usize = 1024 * 1024;

/// Free space is checked again after at most this many bytes, because the disk has other writers.
const UNCHECKED_SIZE_MAX: u64 = 4 * 1024 * 1024;

/// A file that is written sequentially.
///
/// Its size is not known in advance, so it grows as long as the disk has room for it.
pub(crate) struct Output {
    shared: Rc<Shared>,
    /// The file may grow to this size before the free space is checked again.
    allowed: u64,
    path: PathBuf,
    file: File,
    /// The bytes of the incomplete last block, which starts at `position`.
    partial: Vec<u8>,
    position: u64,
}

impl Output {
    pub(crate) async fn create(shared: &Rc<Shared>, path: PathBuf) -> io::Result<Self> {
        let file = File::open(&path, OpenMode::Create).await?;
        Ok(Self {
            shared: Rc::clone(shared),
            allowed: 0,
            path,
            file,
            partial: Vec::new(),
            position: 0,
        })
    }

    /// Appends `bytes` to the file.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let available = PIECE_SIZE - self.partial.len();
            let (piece, after) = rest.split_at(available.min(rest.len()));
            self.partial.extend_from_slice(piece);
            rest = after;
            let whole = block_floor(ByteCount::of(&self.partial).0);
            if whole > 0 {
                let left = self.partial.split_off(ByteCount(whole).as_usize());
                let blocks = std::mem::replace(&mut self.partial, left);
                self.write_blocks(&blocks).await?;
            }
            runtime::yield_if_due().await;
        }
        Ok(())
    }

    async fn write_blocks(&mut self, bytes: &[u8]) -> io::Result<()> {
        let size = block_ceil(ByteCount::of(bytes).0);
        self.shared.admit_background(size).await;
        self.check_free_space(size).await?;
        self.file.write_at(fs::padded(bytes), self.position).await?;
        self.position += block_floor(ByteCount::of(bytes).0);
        Ok(())
    }

    /// Fails unless the file may grow by `size` bytes.
    pub(crate) async fn check_free_space(&mut self, size: u64) -> io::Result<()> {
        if self.position + size <= self.allowed {
            return Ok(());
        }
        let Shared { layout, space, .. } = &*self.shared;
        let available = space
            .room_for_rewrite(runtime::disk_space(layout.path()).await?)
            .0;
        if available < size {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.allowed = self.position + available.min(UNCHECKED_SIZE_MAX);
        Ok(())
    }

    /// Writes the remaining bytes, sets the exact length and syncs the file. On an error, such as a
    /// full disk, the file is removed.
    pub(crate) async fn finish(mut self) -> io::Result<()> {
        match self.write_end().await {
            Ok(()) => self.file.close().await,
            Err(error) => {
                self.discard().await?;
                Err(error)
            }
        }
    }

    async fn write_end(&mut self) -> io::Result<()> {
        let length = self.position + ByteCount::of(&self.partial).0;
        if !self.partial.is_empty() {
            let last = std::mem::take(&mut self.partial);
            self.write_blocks(&last).await?;
        }
        self.file.set_len(length).await?;
        if !mutants::is_on(Mutant::CompactedBeforeSync) {
            self.file.sync_data().await?;
        }
        Ok(())
    }

    /// Removes the file, unless a reset of the log has already done so.
    pub(crate) async fn discard(self) -> io::Result<()> {
        self.file.close().await?;
        fs::remove_if_there(&self.path).await
    }
}

const _: () = assert!((PIECE_SIZE as u64).is_multiple_of(BLOCK_SIZE));
