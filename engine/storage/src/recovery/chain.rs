//! Reading a journal: which chunks, in which order.

use std::io;

use bytes::Bytes;
use types::{BLOCK_SIZE, ByteCount, ShardId};

use super::Shutdown;
use super::window::Window;
use crate::error::Error;
use crate::frame::Frame;
use crate::journal::{
    CHUNK_HEADER_SIZE, ChunkHeader, FoundFile, HEADERS_SIZE, Head, JOURNAL_VERSION, NoHead,
    announced_head_size, chunk_alignment, first_chunk, next_places, read_chunk_header, read_frames,
    read_head,
};
use crate::log_end::LogEnd;
use crate::mutants::{self, Mutant};
use crate::run::{Run, Sequence};

/// How much is looked through at a time for chunks behind a hole.
const SEARCHED_SIZE: u64 = 64 * 1024;

/// A frame and its payload.
#[derive(Clone, Debug)]
pub(crate) struct ReadFrame {
    pub(crate) frame: Frame,
    pub(crate) payload: Bytes,
}

/// What a journal says.
#[derive(Debug)]
pub(crate) struct Chain {
    /// The newest head.
    pub(crate) head: Head,
    /// Where the logs ended before the first of `older`.
    pub(crate) oldest_ends: Vec<LogEnd>,
    /// The frames behind the newest head, in order.
    pub(crate) newest: Vec<ReadFrame>,
    /// The frames before it that may not be in the segments, in order.
    pub(crate) older: Vec<ReadFrame>,
}

struct FileChunks {
    frames: Vec<ReadFrame>,
    /// The last that continues the head.
    last: Sequence,
    /// The largest one announced.
    live_from: u64,
    /// Where the next one would be.
    end: u64,
}

/// The files of one run's journal.
struct Files {
    /// Those with a head of the run, in order.
    begun: Vec<(Head, FoundFile)>,
    /// Those whose head nobody can read: a crash tore it, or it is damaged.
    headless: Vec<FoundFile>,
    /// Those that the run has not used.
    unused: Vec<FoundFile>,
}

/// Reads what the files of a journal say of one run; `None` if it did not begin this journal.
///
/// *Errors*: [`Error::JournalDamaged`] for a hole below what was synced; [`Error::NewerFormat`];
/// [`Error::Io`].
pub(crate) async fn read_chain(
    shard: ShardId,
    files: Vec<FoundFile>,
    run: Run,
    last: Shutdown,
) -> Result<Option<Chain>, Error> {
    let Files {
        mut begun,
        headless,
        unused: _,
    } = sort(files, run).await?;
    let Some((head, newest_file)) = begun.pop() else {
        check_headless(shard, &headless, Sequence { run, counter: 1 }).await?;
        return Ok(None);
    };
    // What a killed process wrote can be read and still be lost with the power: a replay that acts
    // on a chunk which the next replay does not find would leave the segments ahead of the journal.
    let synced = newest_file.file.sync_data().await;
    synced.map_err(Error::io("sync", &newest_file.path))?;
    let newest = read_chunks(&head, &newest_file).await;
    let newest = newest.map_err(Error::io("read", &newest_file.path))?;
    let missing = newest.last.next();
    // A journal that was closed ends with a head. Finding it takes two faults to be wrong: that head
    // would be gone without a trace, and the first chunk behind the one before it.
    let is_closed = last == Shutdown::Clean && headless.is_empty() && newest.last == head.sequence;
    if !is_closed {
        let is_hole = is_synced_behind(&newest_file, newest.end, missing).await;
        if is_hole.map_err(Error::io("read", &newest_file.path))? {
            return Err(damaged(shard, &newest_file, newest.end));
        }
        check_headless(shard, &headless, missing).await?;
    }
    // Rule 4 of recycling: what is before the newest word on it may be overwritten already.
    let live_from = newest.live_from;
    let mut older = Vec::new();
    let mut expected = Sequence {
        counter: live_from,
        ..head.sequence
    };
    let is_needed = |found: &(Head, FoundFile)| found.0.sequence.counter >= live_from;
    let needed: Vec<(Head, FoundFile)> = begun.into_iter().filter(is_needed).collect();
    let mut last_file = &newest_file;
    let mut last_end = 0;
    for (head, file) in &needed {
        if head.sequence != expected {
            return Err(damaged(shard, last_file, last_end));
        }
        let chunks = read_chunks(head, file).await;
        let chunks = chunks.map_err(Error::io("read", &file.path))?;
        older.extend(chunks.frames);
        expected = chunks.last.next();
        (last_file, last_end) = (file, chunks.end);
    }
    // Everything before the newest head was synced before it was written: no hole is legal there.
    if head.sequence != expected {
        return Err(damaged(shard, last_file, last_end));
    }
    let oldest = needed.first().map_or(&head, |(head, _)| head);
    Ok(Some(Chain {
        oldest_ends: oldest.ends.clone(),
        head,
        newest: newest.frames,
        older,
    }))
}

/// Returns the files of a journal that no replay of the run needs.
///
/// *Errors*: as [`read_chain`]. A file that may be damaged is needed.
pub(crate) async fn find_spare(
    shard: ShardId,
    files: Vec<FoundFile>,
    run: Run,
) -> Result<Vec<FoundFile>, Error> {
    let sorted = sort(files, run).await?;
    let mut spare = sorted.unused;
    let newest = sorted.begun.last().map(|(head, _)| head);
    let missing = newest.map_or(Sequence { run, counter: 1 }, |head| head.sequence);
    let live_from = newest.map_or(0, |head| head.live_from);
    for file in sorted.headless {
        match check_headless(shard, std::slice::from_ref(&file), missing).await {
            Ok(()) => spare.push(file),
            Err(Error::JournalDamaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let is_past = |(head, _): &(Head, FoundFile)| head.sequence.counter < live_from;
    let past = sorted.begun.into_iter().filter(is_past);
    spare.extend(past.map(|(_, file)| file));
    Ok(spare)
}

/// Sorts the files by their heads.
async fn sort(files: Vec<FoundFile>, run: Run) -> Result<Files, Error> {
    let mut sorted = Files {
        begun: Vec::new(),
        headless: Vec::new(),
        unused: Vec::new(),
    };
    let heads = runtime::join_all(files.iter().map(head_of).collect()).await;
    for (file, head) in files.into_iter().zip(heads) {
        match head.map_err(Error::io("read", &file.path))? {
            Ok(head) if head.sequence.run == run && head.sequence.counter > 0 => {
                sorted.begun.push((head, file));
            }
            // An earlier run's, or none was written since the file was made.
            Ok(_) => sorted.unused.push(file),
            Err(NoHead::Invalid) => sorted.headless.push(file),
            Err(NoHead::NewerFormat { found }) => {
                return Err(Error::NewerFormat {
                    path: file.path,
                    found,
                    supported: JOURNAL_VERSION,
                });
            }
        }
    }
    sorted.begun.sort_by_key(|(head, _)| head.sequence.counter);
    Ok(sorted)
}

async fn head_of(found: &FoundFile) -> io::Result<Result<Head, NoHead>> {
    let file = &found.file;
    let start = file.read_at(0, ByteCount(HEADERS_SIZE).as_usize()).await?;
    let announced = announced_head_size(&start).filter(|&size| size <= found.size);
    match announced {
        Some(size) if size > HEADERS_SIZE => {
            let bytes = file.read_at(0, ByteCount(size).as_usize()).await?;
            Ok(read_head(&bytes))
        }
        _ => Ok(read_head(&start)),
    }
}

fn damaged(shard: ShardId, file: &FoundFile, position: u64) -> Error {
    Error::JournalDamaged {
        shard,
        path: file.path.clone(),
        position,
    }
}

/// Looks into files without a head: a crash may tear the newest one before anything is placed behind
/// it. If something was, the head had been synced, and what follows it is lost.
async fn check_headless(
    shard: ShardId,
    files: &[FoundFile],
    missing: Sequence,
) -> Result<(), Error> {
    if mutants::is_on(Mutant::DamagedHeadPassedOver) {
        return Ok(());
    }
    for file in files {
        let is_damaged = is_synced_behind(file, 0, missing).await;
        if is_damaged.map_err(Error::io("read", &file.path))? {
            return Err(damaged(shard, file, 0));
        }
    }
    Ok(())
}

/// Reads the chunks of one file that continue its head.
///
/// *Cost*: the chunks in memory, until the last frame of them is redone.
async fn read_chunks(head: &Head, file: &FoundFile) -> io::Result<FileChunks> {
    let mut window = Window::new(file);
    let mut chunks = FileChunks {
        frames: Vec::new(),
        last: head.sequence,
        live_from: head.live_from,
        end: first_chunk(head),
    };
    while let Some((position, header)) = next_chunk(&chunks, &mut window).await? {
        let Some(chunk) = window.at(position, header.length.into()).await? else {
            break;
        };
        let chunk = Bytes::copy_from_slice(chunk);
        let Some(frames) = read_frames(&header, &chunk) else {
            break;
        };
        let owned = |(frame, payload): (Frame, &[u8])| ReadFrame {
            frame,
            payload: chunk.slice_ref(payload),
        };
        chunks.frames.extend(frames.into_iter().map(owned));
        chunks.last = header.sequence;
        chunks.live_from = chunks.live_from.max(header.live_from);
        chunks.end = position + u64::from(header.length);
        runtime::yield_if_due().await;
    }
    Ok(chunks)
}

/// Finds the chunk that continues those before it.
///
/// Rule 1: anything but the next number is what an earlier lap left.
async fn next_chunk(
    chunks: &FileChunks,
    window: &mut Window<'_>,
) -> io::Result<Option<(u64, ChunkHeader)>> {
    for position in next_places(chunks.end) {
        let Some(bytes) = window.at(position, CHUNK_HEADER_SIZE as u64).await? else {
            continue;
        };
        let header = read_chunk_header(chunks.last.run, bytes).filter(|header| {
            header.sequence == chunks.last.next() || mutants::is_on(Mutant::StaleFrameAccepted)
        });
        if let Some(header) = header {
            return Ok(Some((position, header)));
        }
    }
    Ok(None)
}

/// Looks from a place on, where a head or chunk is missing, for a chunk that proves that it was there.
///
/// A chunk says what was synced when it was placed. If that is at or behind the missing one, that was
/// synced, and may have been acknowledged.
async fn is_synced_behind(file: &FoundFile, from: u64, missing: Sequence) -> io::Result<bool> {
    let mut window = Window::new(file);
    let run = missing.run;
    let alignment = chunk_alignment(run);
    let mut position = from.next_multiple_of(alignment);
    while position < file.size {
        let length = SEARCHED_SIZE.min(file.size - position);
        let Some(bytes) = window.at(position, length).await? else {
            break;
        };
        let places = bytes.chunks(ByteCount(alignment).as_usize());
        for (place, bytes) in (position..)
            .step_by(ByteCount(alignment).as_usize())
            .zip(places)
        {
            let header = read_chunk_header(run, bytes).filter(|header| {
                header.sequence.counter > missing.counter
                    && header.durable_through >= missing.counter
            });
            if header.is_some_and(|header| is_credible(&header, missing, place - from)) {
                return Ok(true);
            }
        }
        position += length;
        runtime::yield_if_due().await;
    }
    Ok(false)
}

/// Returns whether a chunk so far behind a missing one is no client's invention.
///
/// Version 1 had no secret, but each of its chunks took a block at least.
fn is_credible(header: &ChunkHeader, missing: Sequence, distance: u64) -> bool {
    missing.run.secret.is_some()
        || header.sequence.counter - missing.counter <= distance / BLOCK_SIZE
}

#[cfg(test)]
mod tests {
    use runtime::{AlignedBuffer, File, OpenMode};
    use types::{Incarnation, LeaderEpoch, Offset};

    use super::*;
    use crate::frame::Entry;

    const FILE_SIZE: usize = 64 * 1024;

    /// The bytes of a journal file with a head and chunks at given places, one epoch in each.
    fn file(run: Run, places: &[usize]) -> Vec<u8> {
        let mut bytes = vec![0; FILE_SIZE];
        let mut sequence = Sequence { run, counter: 1 };
        let head = Head {
            sequence,
            live_from: 1,
            ends: Vec::new(),
        };
        head.write(&mut bytes);
        for &place in places {
            sequence = sequence.next();
            let chunk = &mut bytes[place..];
            let frame = Frame {
                incarnation: Incarnation(sequence.counter),
                entry: Entry::Epoch {
                    epoch: LeaderEpoch::ZERO,
                    first: Offset::ZERO,
                },
            };
            let behind = frame.write(
                sequence,
                std::iter::empty(),
                &mut chunk[CHUNK_HEADER_SIZE..],
            );
            let length = FILE_SIZE - place - behind.len();
            let header = ChunkHeader {
                sequence,
                length: u32::try_from(length).unwrap(),
                frame_count: 1,
                live_from: 1,
                durable_through: sequence.counter - 1,
            };
            header.write(chunk);
        }
        bytes
    }

    async fn read(
        path: &std::path::Path,
        run: Run,
        last: Shutdown,
        bytes: &[u8],
    ) -> Result<Option<Chain>, Error> {
        let file = File::open(path, OpenMode::Create).await.unwrap();
        let buffer = AlignedBuffer::filled(bytes.len(), |buffer| {
            buffer.copy_from_slice(bytes);
            bytes.len()
        });
        file.write_at(buffer, 0).await.unwrap();
        let found = FoundFile {
            index: 0,
            path: path.into(),
            file,
            size: ByteCount::of(bytes).0,
        };
        read_chain(ShardId(0), vec![found], run, last).await
    }

    fn whose(chain: Result<Option<Chain>, Error>) -> Vec<u64> {
        let frames = chain.unwrap().unwrap().newest;
        frames.iter().map(|read| read.frame.incarnation.0).collect()
    }

    runtime::both_arms!(
        a_chunk_follows_at_once_or_at_the_next_block,
        |dir| async move {
            let path = dir.join("journal-0");
            let run = Run::begin(1);
            // Each takes 144 bytes.
            let places = [
                8_192,
                8_192 + 192,
                8_192 + 384,
                12_288,
                16_384,
                16_384 + 192,
            ];
            let chain = read(&path, run, Shutdown::Unclean, &file(run, &places)).await;
            assert_eq!(whose(chain), [2, 3, 4, 5, 6, 7]);
            // The last is at neither place, and says that the one before it was synced.
            let places = [8_192, 12_288, 12_288 + 256];
            let chain = read(&path, run, Shutdown::Unclean, &file(run, &places)).await;
            assert_eq!(whose(chain), [2, 3]);
            let places = [8_192, 12_288 + 64, 12_288 + 256];
            let chain = read(&path, run, Shutdown::Unclean, &file(run, &places)).await;
            assert!(matches!(chain, Err(Error::JournalDamaged { .. })));
            // A clean stop does not excuse it: what was closed ends with a head.
            let chain = read(&path, run, Shutdown::Clean, &file(run, &places)).await;
            assert!(matches!(chain, Err(Error::JournalDamaged { .. })));
            assert!(matches!(
                read(&path, Run::begin(1), Shutdown::Unclean, &file(run, &places)).await,
                Ok(None)
            ));
        }
    );
}
