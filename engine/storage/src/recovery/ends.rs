//! The `ends` file, which holds the end of every log after a run has replayed all journals.
//!
//! A log may move to another shard between runs, and each shard starts its new journal
//! independently. A crash during startup could thus leave one journal that no longer lists the log,
//! and another that does not list it yet. The run therefore writes this file first, which makes all
//! journals of earlier runs obsolete.
//!
//! The file is a journal head without chunks. Its run identifies the valid journals, and its
//! counter is zero. Once the stores are open, it also lists their journals, so that a lost one does not
//! pass for one that the run never began. A clean shutdown adds where they end. See
//! docs/formats/journal.md.

use std::io;
use std::path::Path;

use runtime::{File, OpenMode};
use types::limits::CLUSTER_PARTITIONS_MAX;
use types::{BLOCK_SIZE, ByteCount};

use crate::disk::{Layout, Salvaged, fs};
use crate::error::{DecodeError, Error};
use crate::format::{LogEnd, Sequence};
use crate::journal::{Head, announced_head_size, head_size, read_head};

/// Durably writes the end of every log.
pub(crate) async fn write(layout: &Layout, ends: Vec<LogEnd>) -> Result<(), Error> {
    let head = Head {
        sequence: Sequence {
            run: layout.run(),
            counter: 0,
        },
        live_from: 0,
        ends,
        synced: Vec::new(),
    };
    fs::write_file_durably(&layout.ends(), &encode(&head)).await
}

/// Durably records how far each journal of this run is synced. This needs no free space, unless the
/// file system copies on write.
pub(crate) async fn record_journals(layout: &Layout) -> Result<(), Error> {
    let found = read_with_bytes(layout).await?;
    let found = found.filter(|(it, _)| it.sequence.run == layout.run());
    let (mut head, bytes) = found.ok_or_else(|| missing(layout))?;
    head.synced = layout.exchange(|it| it.written());
    let path = layout.ends();
    let written = overwrite_headers(&path, &encode(&head), write_order(&bytes)).await;
    written.map_err(Error::io("write", &path))
}

/// Returns the positions of a file's headers. A damaged one comes first, because a crash could
/// otherwise tear the only intact one.
fn write_order(bytes: &[u8]) -> [u64; 2] {
    let second = bytes.chunks(ByteCount(BLOCK_SIZE).as_usize()).nth(1);
    if second.and_then(announced_head_size).is_some() {
        [0, BLOCK_SIZE]
    } else {
        [BLOCK_SIZE, 0]
    }
}

/// Writes one header block after the other, so that a crash can tear only one.
async fn overwrite_headers(path: &Path, head: &[u8], order: [u64; 2]) -> io::Result<()> {
    let (block, _) = head.split_at(ByteCount(BLOCK_SIZE).as_usize());
    let file = File::open(path, OpenMode::Existing).await?;
    for position in order {
        file.write_at_synced(fs::padded(block), position).await?;
    }
    file.close().await
}

fn encode(head: &Head) -> Vec<u8> {
    let size = ByteCount(head_size(head.ends.len())).as_usize();
    let mut bytes = vec![0; size];
    head.write(&mut bytes);
    bytes
}

/// Reads the file. Only the journals of its run have newer data. Returns `None` if no run has written it yet.
pub(crate) async fn read(layout: &Layout) -> Result<Option<Head>, Error> {
    Ok(read_with_bytes(layout).await?.map(|(head, _)| head))
}

async fn read_with_bytes(layout: &Layout) -> Result<Option<(Head, Vec<u8>)>, Error> {
    let path = layout.ends();
    if !fs::exists(&path).await? {
        return Ok(None);
    }
    let size_max = ByteCount(head_size(CLUSTER_PARTITIONS_MAX));
    let read = Salvaged::read_file(layout.path(), &path, size_max).await;
    let bytes = read.map_err(Error::io("read", &path))?.bytes;
    let head = read_head(&bytes).map_err(|error| error.in_file(path))?;
    Ok(Some((head, bytes)))
}

/// Returns the error for a lost `ends` file.
pub(super) fn missing(layout: &Layout) -> Error {
    DecodeError::INVALID.in_file(layout.ends())
}
