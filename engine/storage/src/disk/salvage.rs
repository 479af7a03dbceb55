//! Reads past the unreadable blocks of a file whose format can tell whether they are needed.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use runtime::{File, OpenMode, is_unreadable};
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount};

use super::unreadable::unless_unreadable_in;
use crate::error::Error;
use crate::mutants::{self, Mutant};

const CONFIRMATION_PAUSE: Duration = Duration::from_millis(250);

/// Repeats a read that has found damage, so that an error that passes does not cost a rebuild.
pub(crate) async fn confirm_damage<T>(
    read: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    match read().await {
        Err(error) if error.is_damage() => {}
        done => return done,
    }
    runtime::sleep(CONFIRMATION_PAUSE).await;
    read().await
}

/// Bytes of a file, with zeros in place of those that cannot be read.
#[derive(Debug, Default)]
pub(crate) struct Salvaged {
    pub(crate) bytes: Vec<u8>,
    /// The positions of the unreadable blocks, in order.
    pub(crate) unreadable: Vec<u64>,
}

impl Salvaged {
    /// Reads a range of a file in the data directory `root`. Fails if the whole disk is unreadable.
    pub(crate) async fn read(root: &Path, file: &File, range: Range<u64>) -> io::Result<Self> {
        let mut salvaged = Self::default();
        let len = ByteCount(range.end - range.start).as_usize();
        match file.read_at(range.start, len).await {
            Ok(bytes) => salvaged.bytes.extend_from_slice(&bytes),
            Err(error) if is_unreadable(&error) && !mutants::is_on(Mutant::BadSectorStopsStart) => {
                Box::pin(salvaged.read_blocks(root, file, range)).await?;
            }
            Err(error) => return Err(error),
        }
        Ok(salvaged)
    }

    /// Like [`Self::read`], for a whole file.
    pub(crate) async fn read_file(
        root: &Path,
        path: &Path,
        size_max: ByteCount,
    ) -> io::Result<Self> {
        let mut salvaged = Self::default();
        match runtime::read_file(path, size_max).await {
            Ok(bytes) => salvaged.bytes = bytes,
            Err(error) if is_unreadable(&error) => {
                let file = File::open(path, OpenMode::ReadOnly).await?;
                let size = file.size().await?.min(size_max.0);
                Box::pin(salvaged.read_blocks(root, &file, 0..size)).await?;
            }
            Err(error) => return Err(error),
        }
        Ok(salvaged)
    }

    async fn read_blocks(&mut self, root: &Path, file: &File, range: Range<u64>) -> io::Result<()> {
        let mut position = range.start;
        while position < range.end {
            let block = block_floor(position);
            let end = range.end.min(block + BLOCK_SIZE);
            let len = ByteCount(end - position).as_usize();
            let read = async || file.read_at(position, len).await;
            if let Some(bytes) = unless_unreadable_in(root, read).await? {
                self.bytes.extend_from_slice(&bytes);
            } else {
                self.bytes.resize(self.bytes.len() + len, 0);
                self.unreadable.push(block);
            }
            position = end;
        }
        if let Some(&position) = self.unreadable.first() {
            tracing::warn!(path = %file.path().display(), position, "the disk cannot read a block");
        }
        Ok(())
    }
}
