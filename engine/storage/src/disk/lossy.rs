//! Reads a file from front to back for a search, with zeros in place of its unreadable blocks.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf, BytesMut};
use runtime::{File, OpenMode, is_unreadable};
use types::{BLOCK_SIZE, ByteCount};

use super::fs;
use super::unreadable::check_disk;
use crate::error::Error;

const READ_SIZE: u64 = 256 * 1024;

pub(crate) struct LossyReader {
    root: PathBuf,
    file: File,
    size: u64,
    /// The file position of `bytes`.
    start: u64,
    bytes: BytesMut,
}

impl LossyReader {
    /// If `root` is a data directory, reads fail during an outage of its disk.
    pub(crate) async fn open(root: &Path, path: &Path) -> Result<Self, Error> {
        let opened = File::open(path, OpenMode::ReadOnly).await;
        let file = opened.map_err(Error::io("opening", path))?;
        Ok(Self {
            root: root.to_path_buf(),
            size: file.size().await.map_err(Error::io("opening", path))?,
            file,
            start: 0,
            bytes: BytesMut::new(),
        })
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns `length` bytes, or fewer at the end of the file. Panics if `position` is beyond that
    /// end, or before the position of an earlier call.
    pub(crate) async fn at(&mut self, position: u64, length: u64) -> Result<&[u8], Error> {
        let end = self.size.min(position.saturating_add(length));
        while self.end() < end {
            let filled = Box::pin(self.refill()).await;
            filled.map_err(Error::io("read", self.file.path()))?;
        }
        self.bytes
            .advance(ByteCount(position - self.start).as_usize());
        self.start = position;
        Ok(self.bytes.split_at(ByteCount(end - position).as_usize()).0)
    }

    fn end(&self) -> u64 {
        self.start + ByteCount::of(&self.bytes).0
    }

    async fn refill(&mut self) -> io::Result<()> {
        let end = self.size.min(self.end() + READ_SIZE);
        let mut step = READ_SIZE;
        while self.end() < end {
            let len = ByteCount(step.min(end - self.end())).as_usize();
            let filled = self.bytes.len() + len;
            match self.file.read_at(self.end(), len).await {
                Ok(read) => self.bytes.extend_from_slice(&read),
                Err(error) if !is_unreadable(&error) => return Err(error),
                Err(_) if step > BLOCK_SIZE => {
                    step = BLOCK_SIZE;
                    continue;
                }
                Err(_) => fs::unless_missing(check_disk(&self.root).await)?,
            }
            self.bytes.resize(filled, 0);
        }
        Ok(())
    }
}
