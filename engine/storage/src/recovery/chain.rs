//! Reads a journal: finds the chain of valid heads and chunks, and distinguishes a torn tail from
//! damage.
//!
//! An unreadable block reads as zeros. It is damage only if it may hide a part of the chain.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use bytes::{Buf, Bytes, BytesMut};
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount, ShardId};

use super::Shutdown;
use crate::disk::{Salvaged, root_of};
use crate::error::{DecodeError, Error};
use crate::format::{Frame, LogEnd, Run, Sequence};
use crate::journal::{
    CHUNK_HEADER_SIZE, ChunkHeader, HEADERS_SIZE, Head, JournalFile, announced_head_size,
    chunk_alignment, first_chunk, next_positions, read_chunk_header, read_frames, read_head,
};
use crate::mutants::{self, Mutant};

/// The number of bytes examined at a time when searching for chunks after a missing one.
const SEARCHED_SIZE: u64 = 64 * 1024;

/// A frame and its payload.
#[derive(Clone, Debug)]
pub(crate) struct ReadFrame {
    pub(crate) frame: Frame,
    pub(crate) payload: Bytes,
}

/// The content of a journal.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    /// The newest head.
    pub(crate) head: Head,
    /// The counter of the oldest head that is part of the chain.
    pub(crate) live_from: u64,
    /// The ends of the logs before the first frame in `older`.
    pub(crate) oldest_ends: Vec<LogEnd>,
    /// The frames after the newest head, in order.
    pub(crate) newest: Vec<ReadFrame>,
    /// The frames before the newest head that may not be in the segments yet, in order.
    pub(crate) older: Vec<ReadFrame>,
    /// Whether `oldest_ends` and `older` have been read.
    pub(crate) is_complete: bool,
    /// The sequence number of the last chunk, or of the newest head if none follows it.
    pub(crate) last: Sequence,
    /// The newest file, and the position after its last valid chunk.
    path: PathBuf,
    pub(crate) end: u64,
    /// The counter of the chunk after that position, if a part of it is there.
    torn: Option<u64>,
}

impl Chain {
    /// Returns whether the chain lacks no chunk, but ends in a sealed file (rule 8).
    pub(super) fn lacks_next_file(&self, shard: ShardId) -> bool {
        self.head.synced.get(usize::from(shard.0)) == Some(&self.last.next().counter)
    }

    /// Logs a last chunk that is invalid. Even if a copy has replaced it, its write may have had
    /// later chunks without one.
    pub(super) fn warn_if_torn(&self) {
        if let Some(chunk) = self.torn {
            tracing::warn!(path = %self.path.display(), position = self.end, chunk, "dropping the journal's last write: either a crash has interrupted it, or it is damaged and its acknowledged records may be lost");
        }
    }

    /// Returns the error for damage in the newest file.
    pub(super) fn damaged(&self, shard: ShardId, position: u64) -> Error {
        Error::JournalDamaged {
            shard,
            path: self.path.clone(),
            position,
        }
    }
}

struct FileChunks {
    frames: Vec<ReadFrame>,
    /// The sequence number of the last valid chunk, or of the head if there is none.
    last: Sequence,
    /// The highest `live_from` in the file.
    live_from: u64,
    /// The position after the last valid chunk.
    end: u64,
    /// Whether an unreadable block is where another chunk would be.
    may_continue: bool,
    /// Whether the file has lost its end. Its last block never has a part of a head or frame.
    is_truncated: bool,
    /// The counter of the next chunk, if only its header is valid.
    torn: Option<u64>,
    /// Whether an invalid header is where the next chunk would be.
    has_bad_header: bool,
}

/// The files of one run's journal.
struct Files {
    /// The files with a head of this run, in order.
    begun: Vec<(Head, JournalFile)>,
    /// The files whose head is torn or damaged.
    headless: Vec<JournalFile>,
    /// The files that this run has not used.
    unused: Vec<JournalFile>,
}

/// Reads the newest of the files that `run` wrote. Returns `None` if it never started the journal.
///
/// Fails with [`Error::JournalDamaged`] if data that had been synced is missing.
pub(crate) async fn read_newest(
    shard: ShardId,
    files: Vec<JournalFile>,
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
    // Data that a killed process wrote is readable, but can still be lost in a power failure. If
    // this replay applied a chunk that the next one does not find, the segments would be ahead of
    // the journal.
    let synced = newest_file.file.sync_data().await;
    synced.map_err(Error::io("sync", &newest_file.path))?;
    let newest = read_chunks(&head, &newest_file).await;
    let newest = newest.map_err(Error::io("read", &newest_file.path))?;
    let missing = newest.last.next();
    // Nothing follows a closing head, so the search for damage can be skipped. A clean shutdown
    // writes no such head if no file is free, or if other shards still need the journal's copies.
    let ends_with_head = newest.last == head.sequence;
    // Only the first and the closing head of a run need no earlier file. The `clean` marker has no say,
    // because a full disk can prevent it.
    let is_closing_head = head.live_from == head.sequence.counter && head.live_from > 1;
    let is_closed = ends_with_head && is_closing_head;
    if !is_closed {
        let is_hole =
            has_later_synced_chunk(&mut Window::new(&newest_file), newest.end, missing).await;
        // A clean shutdown syncs every chunk, so none can be torn.
        let has_bad_chunk = last == Shutdown::Clean && newest.torn.is_some();
        let may_lack_chunks = newest.may_continue || newest.is_truncated || has_bad_chunk;
        if is_hole.map_err(Error::io("read", &newest_file.path))? || may_lack_chunks {
            return Err(damaged(shard, &newest_file, newest.end));
        }
        check_headless(shard, &headless, missing).await?;
    }
    Ok(Some(Chain {
        oldest_ends: head.ends.clone(),
        live_from: newest.live_from,
        is_complete: newest.live_from == head.sequence.counter,
        head,
        newest: newest.frames,
        older: Vec::new(),
        last: newest.last,
        path: newest_file.path,
        end: newest.end,
        torn: (newest.torn).or_else(|| newest.has_bad_header.then_some(missing.counter)),
    }))
}

/// Completes a chain with the files before its newest one. Fails like [`read_newest`].
pub(super) async fn read_older(
    shard: ShardId,
    files: Vec<JournalFile>,
    chain: &mut Chain,
) -> Result<(), Error> {
    let newest = chain.head.sequence;
    let mut needed = sort(files, newest.run).await?.begun;
    // Files before the newest `live_from` may already have been overwritten (rule 3).
    needed.retain(|(head, _)| (chain.live_from..newest.counter).contains(&head.sequence.counter));
    let mut expected = Sequence {
        counter: chain.live_from,
        ..newest
    };
    // Everything before the newest head was synced before that head was written, so any gap there
    // is damage.
    let mut gap = chain.damaged(shard, 0);
    for (head, file) in &needed {
        if head.sequence != expected {
            return Err(gap);
        }
        let chunks = read_chunks(head, file).await;
        let chunks = chunks.map_err(Error::io("read", &file.path))?;
        chain.older.extend(chunks.frames);
        expected = chunks.last.next();
        gap = damaged(shard, file, chunks.end);
    }
    if newest != expected {
        return Err(gap);
    }
    if let Some((oldest, _)) = needed.into_iter().next() {
        chain.oldest_ends = oldest.ends;
    }
    chain.is_complete = true;
    Ok(())
}

/// Returns the files of a journal that no replay of `run` needs. A file that may be damaged counts
/// as needed.
pub(crate) async fn find_spare(
    shard: ShardId,
    files: Vec<JournalFile>,
    run: Run,
) -> Result<Vec<JournalFile>, Error> {
    let sorted = sort(files, run).await?;
    let mut spare = sorted.unused;
    let mut live_from = 0;
    if let Some((head, newest)) = sorted.begun.last() {
        // If a power failure undid this head or its chunks, the journal would need the older files.
        let synced = newest.file.sync_data().await;
        synced.map_err(Error::io("sync", &newest.path))?;
        let chunks = read_chunks(head, newest).await;
        live_from = chunks.map_err(Error::io("read", &newest.path))?.live_from;
    }
    let counter = live_from.max(1);
    let missing = Sequence { run, counter };
    // Without a secret, the check recognizes only the chunks that closely follow `missing`.
    for file in sorted.headless.into_iter().filter(|_| run.secret.is_some()) {
        match check_headless(shard, std::slice::from_ref(&file), missing).await {
            Ok(()) => spare.push(file),
            Err(Error::JournalDamaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let is_obsolete = |(head, _): &(Head, JournalFile)| head.sequence.counter < live_from;
    let obsolete = sorted.begun.into_iter().filter(is_obsolete);
    spare.extend(obsolete.map(|(_, file)| file));
    Ok(spare)
}

/// Reads a file that has left the ring, which must have everything that its `note` announces.
pub(super) async fn read_kept(
    shard: ShardId,
    file: &JournalFile,
    note: &Head,
) -> Result<(Head, Vec<ReadFrame>), Error> {
    let head = head_of(file).await.map_err(Error::io("read", &file.path))?;
    let head = head.ok().filter(|it| it.sequence.counter == note.live_from);
    let head = head.ok_or_else(|| damaged(shard, file, 0))?;
    let chunks = read_chunks(&head, file)
        .await
        .map_err(Error::io("read", &file.path))?;
    if chunks.last != note.sequence {
        return Err(damaged(shard, file, chunks.end));
    }
    Ok((head, chunks.frames))
}

/// Classifies the files by their heads.
async fn sort(files: Vec<JournalFile>, run: Run) -> Result<Files, Error> {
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
            // The file is from an earlier run, or has never been used.
            Ok(_) => sorted.unused.push(file),
            Err(DecodeError::Damaged { .. }) => sorted.headless.push(file),
            Err(newer) => return Err(newer.in_file(file.path)),
        }
    }
    sorted.begun.sort_by_key(|(head, _)| head.sequence.counter);
    Ok(sorted)
}

pub(super) async fn head_of(found: &JournalFile) -> io::Result<Result<Head, DecodeError>> {
    let start = read_range(found, 0..HEADERS_SIZE).await?.bytes;
    let announced = announced_head_size(&start).filter(|&size| size <= found.size);
    match announced {
        Some(size) if size > HEADERS_SIZE => {
            let bytes = read_range(found, 0..size).await?.bytes;
            Ok(read_head(&bytes))
        }
        _ => Ok(read_head(&start)),
    }
}

async fn read_range(found: &JournalFile, range: Range<u64>) -> io::Result<Salvaged> {
    Salvaged::read(root_of(&found.path), &found.file, range).await
}

fn damaged(shard: ShardId, file: &JournalFile, position: u64) -> Error {
    Error::JournalDamaged {
        shard,
        path: file.path.clone(),
        position,
    }
}

/// Checks the files without a valid head. A crash can tear the newest head before any chunk follows
/// it. If a chunk does follow, the head had been synced and the journal is damaged.
///
/// Unreadable blocks can hide such a chunk only if they have also taken its head. A head that is
/// readable but invalid is torn, or its file was never finished. If separate faults have destroyed
/// both its copies and every chunk, the seal or `ends` reports the file as lost (rule 8), unless a
/// full disk or a release up to 0.6.0 has left no seal.
async fn check_headless(
    shard: ShardId,
    files: &[JournalFile],
    missing: Sequence,
) -> Result<(), Error> {
    if mutants::is_on(Mutant::DamagedHeadPassedOver) {
        return Ok(());
    }
    for file in files {
        let mut window = Window::new(file);
        let headers = window.at(0, HEADERS_SIZE).await;
        let headers = headers.map_err(Error::io("read", &file.path))?;
        // Version 1 has only one copy of a head, so a single flipped bit can destroy it.
        let has_one_copy = missing.run.secret.is_none();
        let announced = headers.and_then(announced_head_size);
        let head_end = announced.filter(|_| !has_one_copy).unwrap_or(HEADERS_SIZE);
        let is_damaged = has_later_synced_chunk(&mut window, 0, missing).await;
        let may_hide_head = has_one_copy || window.is_unreadable(0..head_end);
        let may_hide_chunk = may_hide_head && window.is_unreadable(head_end..file.size);
        if is_damaged.map_err(Error::io("read", &file.path))? || may_hide_chunk {
            return Err(damaged(shard, file, 0));
        }
    }
    Ok(())
}

/// Reads the chunks that follow a file's head. They stay in memory until their last frame has been
/// redone.
async fn read_chunks(head: &Head, file: &JournalFile) -> io::Result<FileChunks> {
    let mut window = Window::new(file);
    // A part of a block counts only if it can show that no chunk begins there.
    let is_in_last_block = |end: u64| {
        head.sequence.run.secret.is_some() && block_ceil(end) + CHUNK_HEADER_SIZE as u64 > file.size
    };
    let mut chunks = FileChunks {
        frames: Vec::new(),
        last: head.sequence,
        live_from: head.live_from,
        end: first_chunk(head),
        may_continue: false,
        is_truncated: is_in_last_block(first_chunk(head)),
        torn: None,
        has_bad_header: false,
    };
    while let Some((position, header)) = next_chunk(&mut chunks, &mut window).await? {
        let end = position + u64::from(header.length);
        chunks.is_truncated |= header.frame_count > 0 && is_in_last_block(end);
        let Some(chunk) = window.at(position, header.length.into()).await? else {
            chunks.torn = Some(header.sequence.counter);
            break;
        };
        let chunk = Bytes::copy_from_slice(chunk);
        let Some(frames) = read_frames(&header, &chunk) else {
            chunks.torn = Some(header.sequence.counter);
            break;
        };
        let owned = |(frame, payload): (Frame, &[u8])| ReadFrame {
            frame,
            payload: chunk.slice_ref(payload),
        };
        chunks.frames.extend(frames.into_iter().map(owned));
        chunks.last = header.sequence;
        chunks.live_from = chunks.live_from.max(header.live_from);
        chunks.end = end;
        runtime::yield_if_due().await;
    }
    chunks.may_continue = window.is_unreadable(chunks.end..window.examined);
    Ok(chunks)
}

/// Finds the next chunk.
///
/// A chunk with any other sequence number is left over from the file's previous use (rule 1).
async fn next_chunk(
    chunks: &mut FileChunks,
    window: &mut Window<'_>,
) -> io::Result<Option<(u64, ChunkHeader)>> {
    for position in next_positions(chunks.end) {
        let Some(bytes) = window.at(position, CHUNK_HEADER_SIZE as u64).await? else {
            continue;
        };
        let header = read_chunk_header(chunks.last.run, bytes);
        chunks.has_bad_header |=
            header.is_none() && ChunkHeader::resembles(chunks.last.next(), bytes);
        let header = header.filter(|header| {
            header.sequence == chunks.last.next() || mutants::is_on(Mutant::StaleFrameAccepted)
        });
        if let Some(header) = header {
            chunks.has_bad_header = false;
            return Ok(Some((position, header)));
        }
    }
    Ok(None)
}

/// Searches from position `from` for a chunk that proves that the head or chunk `missing` had been
/// synced.
///
/// Each chunk records the last counter that was synced when it was built. If that is at least
/// `missing`, the missing data may have been acknowledged.
async fn has_later_synced_chunk(
    window: &mut Window<'_>,
    from: u64,
    missing: Sequence,
) -> io::Result<bool> {
    let file = window.found;
    let run = missing.run;
    let alignment = chunk_alignment(run);
    let mut position = from.next_multiple_of(alignment);
    while position < file.size {
        let length = SEARCHED_SIZE.min(file.size - position);
        let Some(bytes) = window.at(position, length).await? else {
            break;
        };
        let positions = bytes.chunks(ByteCount(alignment).as_usize());
        for (at, bytes) in (position..)
            .step_by(ByteCount(alignment).as_usize())
            .zip(positions)
        {
            let header = read_chunk_header(run, bytes).filter(|header| {
                header.sequence.counter > missing.counter
                    && header.durable_through >= missing.counter
            });
            if header.is_some_and(|header| is_authentic(&header, missing, at - from)) {
                return Ok(true);
            }
        }
        position += length;
        runtime::yield_if_due().await;
    }
    Ok(false)
}

/// Returns whether a chunk found `distance` bytes after a missing one is unlikely to be forged by a
/// client.
///
/// Version 1 has no secret, but each of its chunks takes at least one block.
fn is_authentic(header: &ChunkHeader, missing: Sequence, distance: u64) -> bool {
    missing.run.secret.is_some()
        || header.sequence.counter - missing.counter <= distance / BLOCK_SIZE
}

/// The size of one read, in bytes.
const READ_SIZE: u64 = 256 * 1024;

/// The maximum number of concurrent reads. Read-ahead starts with one, because most files have few
/// chunks.
const READS_MAX: u64 = 4;

/// A sliding window over a file that is read sequentially, with read-ahead.
struct Window<'a> {
    found: &'a JournalFile,
    /// The file position of `bytes`.
    start: u64,
    bytes: BytesMut,
    /// The number of concurrent reads for the next refill.
    reads: u64,
    /// The end of the last range that was returned.
    examined: u64,
    /// The positions of the unreadable blocks so far, including those of the read-ahead.
    unreadable: Vec<u64>,
}

impl<'a> Window<'a> {
    fn new(found: &'a JournalFile) -> Self {
        Self {
            found,
            start: 0,
            bytes: BytesMut::new(),
            reads: 1,
            examined: 0,
            unreadable: Vec::new(),
        }
    }

    /// Returns `length` bytes at `position`, or `None` if the file is too short, and discards
    /// everything before `position`.
    ///
    /// Panics if `position` has already been discarded.
    async fn at(&mut self, position: u64, length: u64) -> io::Result<Option<&[u8]>> {
        let end = position.saturating_add(length);
        if end > self.found.size {
            return Ok(None);
        }
        assert!(self.start <= position, "a window only moves forward");
        if position < self.end() {
            self.bytes
                .advance(ByteCount(position - self.start).as_usize());
        } else {
            self.bytes.clear();
        }
        self.start = position;
        self.examined = end;
        while self.end() < end {
            self.refill().await?;
        }
        Ok(self.bytes.get(..ByteCount(length).as_usize()))
    }

    fn is_unreadable(&self, range: Range<u64>) -> bool {
        let overlaps = |&block: &u64| block.max(range.start) < range.end.min(block + BLOCK_SIZE);
        self.unreadable.iter().any(overlaps)
    }

    fn end(&self) -> u64 {
        self.start + ByteCount::from(self.bytes.len()).0
    }

    /// Extends the window with several concurrent reads.
    async fn refill(&mut self) -> io::Result<()> {
        let (found, from) = (self.found, self.end());
        let piece = |index: u64| {
            let position = from + index * READ_SIZE;
            let length = READ_SIZE.min(found.size - position);
            async move {
                let read = read_range(found, position..position + length).await?;
                if ByteCount::of(&read.bytes).0 == length {
                    Ok(read)
                } else {
                    // The file has shrunk since it was opened.
                    Err(io::Error::from(io::ErrorKind::UnexpectedEof))
                }
            }
        };
        let pieces = (found.size - from).div_ceil(READ_SIZE).min(self.reads);
        self.reads = (self.reads * 2).min(READS_MAX);
        for read in runtime::join_all((0..pieces).map(piece).collect()).await {
            let read = read?;
            self.bytes.extend_from_slice(&read.bytes);
            self.unreadable.extend(read.unreadable);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use runtime::{AlignedBuffer, File, OpenMode};
    use types::{Incarnation, LeaderEpoch, Offset};

    use super::*;
    use crate::format::Entry;

    const FILE_SIZE: usize = 64 * 1024;

    /// Builds a journal file with a head and with chunks at the given positions, each containing
    /// one epoch frame.
    fn file(run: Run, positions: &[usize]) -> Vec<u8> {
        let mut bytes = vec![0; FILE_SIZE];
        let mut sequence = Sequence { run, counter: 1 };
        let head = Head {
            sequence,
            live_from: 1,
            ends: Vec::new(),
            synced: Vec::new(),
        };
        head.write(&mut bytes);
        for &at in positions {
            sequence = sequence.next();
            let chunk = &mut bytes[at..];
            let frame = Frame {
                incarnation: Incarnation(sequence.counter),
                entry: Entry::Epoch {
                    epoch: LeaderEpoch::ZERO,
                    first: Offset::ZERO,
                },
            };
            let after = frame.write(
                sequence,
                std::iter::empty(),
                &mut chunk[CHUNK_HEADER_SIZE..],
            );
            let length = FILE_SIZE - at - after.len();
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
        let found = JournalFile::new(0, file, path.into(), ByteCount::of(bytes).0);
        read_newest(ShardId(0), vec![found], run, last).await
    }

    #[test]
    fn a_file_without_a_head_is_spare_only_if_a_secret_rules_out_damage() {
        runtime::testing::on_sim("headless", |dir| async move {
            let path = dir.join("journal-0");
            runtime::write_file_durably(&path, &[0; 8_192])
                .await
                .unwrap();
            let version_1 = Run {
                generation: 1,
                secret: None,
            };
            for (run, count) in [(Run::begin(1), 1), (version_1, 0)] {
                let file = crate::recovery::files::open(0, path.clone()).await.unwrap();
                let spare = find_spare(ShardId(0), vec![file], run).await.unwrap();
                assert_eq!(spare.len(), count);
            }
        });
    }

    #[test]
    fn a_last_chunk_with_invalid_frames_is_noticed() {
        runtime::testing::on_sim("torn", |dir| async move {
            let path = dir.join("journal-0");
            let run = Run::begin(1);
            for (mask, torn) in [(0, None), (1, Some(3))] {
                let mut bytes = file(run, &[8_192, 12_288]);
                bytes[12_288 + CHUNK_HEADER_SIZE + 8] ^= mask;
                let chain = read(&path, run, Shutdown::Unclean, &bytes).await;
                assert_eq!(chain.unwrap().unwrap().torn, torn);
            }
        });
    }

    #[test]
    fn a_last_chunk_with_any_damaged_byte_in_its_header_is_noticed() {
        runtime::testing::on_sim("header", |dir| async move {
            let path = dir.join("journal-0");
            let run = Run::begin(1);
            for at in 0..CHUNK_HEADER_SIZE {
                let mut bytes = file(run, &[8_192, 12_288]);
                bytes[12_288 + at] ^= 1;
                let chain = read(&path, run, Shutdown::Unclean, &bytes).await;
                assert_eq!(chain.unwrap().unwrap().torn, Some(3), "byte {at}");
            }
        });
    }

    #[test]
    fn a_file_that_ends_within_a_chunk_header_is_damaged() {
        runtime::testing::on_sim("cut", |dir| async move {
            let path = dir.join("journal-0");
            let run = Run::begin(1);
            // The last of these chunks ends 16 bytes into its block.
            let mut positions: Vec<usize> = (0..43).map(|it| 8_192 + 192 * it).collect();
            positions.push(20_480);
            let bytes = file(run, &positions);
            runtime::write_file_durably(&path, &bytes[..20_480 + 32])
                .await
                .unwrap();
            let cut = crate::recovery::files::open(0, path).await.unwrap();
            let chain = read_newest(ShardId(0), vec![cut], run, Shutdown::Unclean).await;
            assert!(matches!(chain, Err(Error::JournalDamaged { .. })));
        });
    }

    fn incarnations(chain: Result<Option<Chain>, Error>) -> Vec<u64> {
        let frames = chain.unwrap().unwrap().newest;
        frames.iter().map(|read| read.frame.incarnation.0).collect()
    }

    runtime::both_backends!(
        a_chunk_follows_directly_or_at_the_next_block,
        |dir| async move {
            let path = dir.join("journal-0");
            let run = Run::begin(1);
            // Each chunk takes 144 bytes.
            let positions = [
                8_192,
                8_192 + 192,
                8_192 + 384,
                12_288,
                16_384,
                16_384 + 192,
            ];
            let chain = read(&path, run, Shutdown::Unclean, &file(run, &positions)).await;
            assert_eq!(incarnations(chain), [2, 3, 4, 5, 6, 7]);
            // The last chunk is at neither valid position, and records that the previous one was
            // synced.
            let positions = [8_192, 12_288, 12_288 + 256];
            let chain = read(&path, run, Shutdown::Unclean, &file(run, &positions)).await;
            assert_eq!(incarnations(chain), [2, 3]);
            let positions = [8_192, 12_288 + 64, 12_288 + 256];
            let chain = read(&path, run, Shutdown::Unclean, &file(run, &positions)).await;
            assert!(matches!(chain, Err(Error::JournalDamaged { .. })));
            // The same holds after a clean shutdown, because a closed journal ends with a head.
            let chain = read(&path, run, Shutdown::Clean, &file(run, &positions)).await;
            assert!(matches!(chain, Err(Error::JournalDamaged { .. })));
            assert!(matches!(
                read(
                    &path,
                    Run::begin(1),
                    Shutdown::Unclean,
                    &file(run, &positions)
                )
                .await,
                Ok(None)
            ));
        }
    );
}
