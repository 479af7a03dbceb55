//! Tells a copy of a data directory, such as a restored backup, from the files that the last run
//! has left.
//!
//! Each run replaces a file with one that contains its own birth time. A copy has the content, but
//! another birth time. The snapshot of a volume keeps both, so it looks like the original.

use std::io;
use std::num::NonZeroU64;
use std::path::Path;

use runtime::{AlignedBuffer, File, OpenMode};
use types::ByteCount;

use super::data_dir::DataDir;

const NAME: &str = "origin";
const NEW_NAME: &str = "origin.new";

/// The file is written with direct I/O.
const SIZE: ByteCount = ByteCount::kib(4);

impl DataDir {
    /// Returns whether the files were copied since the last call of [`Self::adopt`], or an operator
    /// has said so by emptying the file.
    pub async fn is_copy(&self) -> bool {
        let path = self.layout().path().join(NAME);
        let Ok(content) = runtime::read_file(&path, SIZE).await else {
            return false;
        };
        let &[recorded, inverted, ..] = content.as_chunks::<8>().0 else {
            return content.is_empty();
        };
        let recorded = NonZeroU64::new(u64::from_le_bytes(recorded));
        let recorded = recorded.filter(|it| it.get() == !u64::from_le_bytes(inverted));
        let born = runtime::birth_time(&path).await.ok().flatten();
        recorded.is_some() && born.is_some() && born != recorded
    }

    /// Makes these files the original. Call this at each start, once the metadata knows of a copy.
    ///
    /// The new file also exposes an earlier one that is written over it in place.
    pub async fn adopt(&self) {
        let root = self.layout().path();
        let Err(error) = replace(root).await else {
            return;
        };
        let (directory, error): (_, &dyn std::error::Error) = (root.display(), &error);
        tracing::debug!(%directory, error, "the origin of the directory was not recorded");
        // Otherwise each start on a full disk would count as another restore.
        if self.is_copy().await {
            let _failed = runtime::remove_file(&root.join(NAME)).await;
        }
    }
}

async fn replace(root: &Path) -> io::Result<()> {
    let new = root.join(NEW_NAME);
    let file = File::open(&new, OpenMode::Create).await?;
    let born = runtime::birth_time(&new).await?.map_or(0, NonZeroU64::get);
    let mut block = AlignedBuffer::zeroed(SIZE.as_usize());
    for (field, value) in block.as_chunks_mut::<8>().0.iter_mut().zip([born, !born]) {
        *field = value.to_le_bytes();
    }
    file.write_at(block, 0).await?;
    file.sync_data().await?;
    file.close().await?;
    runtime::rename(&new, &root.join(NAME)).await?;
    runtime::sync_dir(root).await
}
