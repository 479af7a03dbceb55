//! Reads a range with direct I/O into memory that any shard can send without a copy.

use std::io;

use bytes::Bytes;
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount};

use super::cold_limits::{COLD_READ_SIZE, LARGE_READ_SIZE};
use super::context;
use super::direct::DirectFile;
use super::task::spawn;
use crate::contract::Queue;
use crate::oneshot::oneshot;

/// The size of one read while the process writes. It leaves room for a second reader.
const BUSY_READ_SIZE: u64 = LARGE_READ_SIZE / 2;

/// A smaller result is copied, because it would keep up to three blocks of padding alive.
const SHARED_SIZE_MIN: usize = 64 * 1024;

/// Reads `len` bytes, or fewer at the end of the file, within the directory's limit on reads.
pub(super) async fn read(file: &DirectFile, position: u64, len: usize) -> io::Result<Bytes> {
    let start = block_floor(position);
    let end = block_ceil(position + ByteCount::from(len).0);
    let block = ByteCount(BLOCK_SIZE).as_usize();
    let mut buffer = Vec::<u8>::with_capacity(ByteCount(end - start).as_usize() + block);
    let padding = buffer.as_ptr().addr().wrapping_neg() % block;
    buffer.resize(padding, 0);
    let is_quiet = end - start > BUSY_READ_SIZE && context::with(|it| it.cold.is_quiet());
    let step = if is_quiet {
        LARGE_READ_SIZE
    } else {
        BUSY_READ_SIZE
    };
    let limits = context::with(|context| context.cold.of(file.directory()));
    let mut next = start;
    while next < end {
        // The block that an unaligned range adds is not worth a read of its own.
        let size = (end - next).min(step + BLOCK_SIZE);
        let permits = size.min(step).div_ceil(COLD_READ_SIZE);
        let permit = limits.in_flight.acquire(permits).await;
        let count = ByteCount(size).as_usize();
        let expected = buffer.len() + count;
        // A read cannot be cancelled, so it keeps its permit if the caller gives up.
        let (done, result) = oneshot();
        let file = file.clone();
        let reading = async move {
            let _permit = permit;
            done.send(file.read_more(buffer, next, count).await).ok();
        };
        spawn(Queue::Throughput, reading).detach();
        buffer = result.await.expect("a detached task runs to its end")?;
        if buffer.len() < expected {
            break;
        }
        next += size;
    }
    let skip = padding + ByteCount(position - start).as_usize();
    let wanted = skip.min(buffer.len())..(skip + len).min(buffer.len());
    let bytes = Bytes::from(buffer).slice(wanted);
    Ok(if len < SHARED_SIZE_MIN {
        Bytes::copy_from_slice(&bytes)
    } else {
        bytes
    })
}
