//! Reads what is left of logs whose journal cannot be replayed.
//!
//! Unlike a replay, this continues past damage, and so may miss a truncation. Its results are for
//! operators, and never become part of a log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use record::{BATCH_HEADER_SIZE, Batch, BatchHeader, Batches, check_stored};
use types::limits::BATCH_SIZE_MAX;
use types::{ByteCount, Incarnation, Offset};

use super::files::{is_guard, list_journals, read_spool};
use crate::disk::{Layout, LossyReader, fs, journal_index, root_of, segment_name, segment_of};
use crate::error::Error;
use crate::format::{Entry, Frame, LogEnd, Run};
use crate::journal::{
    CHUNK_HEADER_SIZE, ChunkCopy, HEADERS_SIZE, Head, NO_LOG, announced_head_size, chunk_alignment,
    read_chunk_header, read_copies, read_frames, read_head,
};
use crate::log_id::LogId;
use crate::mutants::{self, Mutant};
use crate::spool::Record;

/// No segment spans this many offsets. The limit spares a search for the next batch most checksums.
const SEGMENT_OFFSETS_MAX: i64 = 1 << 40;

/// Receives a frame with the counter of its chunk and its payload.
type VisitFrame<'a> = &'a mut dyn FnMut(u64, Frame, &[u8]);

/// A log as far as its old files show it. Damage may hide later records.
#[derive(Clone, Copy, Debug)]
pub struct OldLog {
    /// `None` if the log has no directory, because all its records are in the journal.
    pub id: Option<LogId>,
    pub end: LogEnd,
}

/// The logs and journals in a folder from before a rebuild, or in a stopped node's data directory.
#[derive(Debug)]
pub struct OldFiles {
    layout: Layout,
    run: Option<Run>,
    /// The files that may have chunks of that run, oldest first, with the counters of their heads.
    journals: Vec<(u64, PathBuf)>,
    logs: BTreeMap<Incarnation, OldLog>,
    /// The records in the spools that reach beyond the journals.
    spooled: Vec<Record>,
}

impl OldFiles {
    /// Finds the logs, which reads all journals.
    pub async fn open(folder: &Path) -> Result<Self, Error> {
        let mut files = Self {
            layout: Layout::new(folder.to_path_buf(), 0),
            run: None,
            journals: Vec::new(),
            logs: BTreeMap::new(),
            spooled: Vec::new(),
        };
        let mut ends = Box::pin(files.read_heads()).await?;
        let mut apply = |counter: u64, frame: Frame, _: &[u8]| {
            let empty = (0, LogEnd::empty(frame.incarnation));
            let (latest, end) = ends.entry(frame.incarnation).or_insert(empty);
            if counter >= *latest {
                *latest = counter;
                end.apply(&frame.entry);
            }
        };
        Box::pin(files.visit_frames(&mut apply)).await?;
        for record in Box::pin(files.read_spools()).await? {
            let empty = (0, LogEnd::empty(record.incarnation));
            let (_, end) = ends.entry(record.incarnation).or_insert(empty);
            // Damage may hide the batches before it, and also the last truncation.
            if record.truncations >= end.truncations && record.extent.next > end.next {
                end.truncations = record.truncations;
                end.apply(&Entry::Data(record.extent));
                files.spooled.push(record);
            }
        }
        for name in names_in(&files.layout.logs()).await? {
            if let Some(id) = LogId::from_directory_name(&name) {
                let log = id.incarnation;
                let end = ends
                    .remove(&log)
                    .map_or_else(|| LogEnd::empty(log), |it| it.1);
                files.logs.insert(log, OldLog { id: Some(id), end });
            }
        }
        for (_, end) in ends.into_values().filter(|it| it.1.has_files()) {
            files.logs.insert(end.incarnation, OldLog { id: None, end });
        }
        Ok(files)
    }

    async fn read_spools(&self) -> Result<Vec<Record>, Error> {
        let mut records = Vec::new();
        if let Some(run) = self.run {
            for shard in list_journals(&self.layout).await? {
                records.extend(read_spool(&self.layout, shard, run).await?.0);
            }
        }
        Ok(records)
    }

    pub fn logs(&self) -> impl Iterator<Item = OldLog> {
        self.logs.values().copied()
    }

    /// Gives a log a directory, whose name shows its partition after the metadata has forgotten it.
    pub async fn name_log(&self, id: LogId) -> Result<(), Error> {
        fs::create_dir_all(&self.layout.log(&id)).await?;
        fs::sync_dir(&self.layout.logs()).await
    }

    /// Finds the last run and its files. Returns each log's newest row, with its head's counter.
    async fn read_heads(&mut self) -> Result<BTreeMap<Incarnation, (u64, LogEnd)>, Error> {
        let mut paths = Vec::new();
        if fs::exists(&self.layout.ends()).await? {
            paths.push(self.layout.ends());
        }
        for shard in list_journals(&self.layout).await? {
            let directory = self.layout.journal(shard);
            let mut names = names_in(&directory).await?;
            names.retain(|it| journal_index(it).is_some() && !is_guard(it));
            paths.extend(names.iter().map(|it| directory.join(it)));
        }
        let mut heads: Vec<(Head, PathBuf)> = Vec::new();
        let mut headless = Vec::new();
        for path in paths {
            let mut reader = self.reader(&path).await?;
            let size = announced_head_size(reader.at(0, HEADERS_SIZE).await?);
            match read_head(reader.at(0, size.unwrap_or(HEADERS_SIZE)).await?) {
                Ok(head) => heads.push((head, path)),
                Err(_) => headless.push((0, path)),
            }
        }
        heads.retain(|(head, path)| head.sequence.counter > 0 || *path == self.layout.ends());
        heads.sort_by_key(|(head, _)| (head.sequence.run.generation, head.sequence.counter));
        self.run = heads.last().map(|it| it.0.sequence.run);
        heads.retain(|it| Some(it.0.sequence.run) == self.run);
        let mut ends = BTreeMap::new();
        for (head, path) in heads {
            let counter = head.sequence.counter;
            ends.extend(head.ends.iter().map(|it| (it.incarnation, (counter, *it))));
            self.journals.push((counter, path));
        }
        self.journals.extend(headless);
        Ok(ends)
    }

    /// Visits the frames of all intact chunks. Copies, and the chunks of a file without a head, may
    /// be repeated or out of order.
    async fn visit_frames(&self, visit: VisitFrame<'_>) -> Result<(), Error> {
        let Some(run) = self.run else {
            return Ok(());
        };
        let mut copies = BTreeMap::new();
        for (head, path) in &self.journals {
            let mut latest = *head;
            let mut reader = self.reader(path).await?;
            let mut position = 0;
            while position < reader.size() {
                let bytes = reader.at(position, CHUNK_HEADER_SIZE as u64).await?;
                // A lower counter is from an earlier use of the file, whose truncations may be gone.
                if let Some(header) = read_chunk_header(run, bytes)
                    && header.sequence.counter > latest
                {
                    latest = header.sequence.counter;
                    let chunk = reader.at(position, header.length.into()).await?;
                    for (frame, payload) in read_frames(&header, chunk).into_iter().flatten() {
                        if frame.incarnation == NO_LOG {
                            let held = read_copies(run, &frame, &Bytes::copy_from_slice(payload));
                            let held = held.into_iter().flatten().filter(|it| self.is_recent(it));
                            copies.extend(
                                held.map(|it| ((it.header.owner, it.header.counter), it.frames)),
                            );
                        } else {
                            visit(header.sequence.counter, frame, payload);
                        }
                    }
                }
                position += chunk_alignment(run);
            }
        }
        for ((_, counter), frames) in copies {
            for (frame, payload) in frames {
                visit(counter, frame, &payload);
            }
        }
        Ok(())
    }

    /// Returns whether a copy follows its owner's newest head. An older one may predate a truncation.
    fn is_recent(&self, copy: &ChunkCopy) -> bool {
        let directory = self.layout.journal(copy.header.owner);
        let mut later = self.journals.iter().filter(|it| it.0 > copy.header.counter);
        !later.any(|it| it.1.starts_with(&directory))
    }

    /// Visits the intact batches of a log in order, until `visit` returns `false`. They begin at or
    /// before `from`. Those in the journal are read into memory.
    pub async fn read(
        &self,
        log: OldLog,
        from: Offset,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), Error> {
        if self.journals.is_empty() {
            return Box::pin(self.read_backup(log, visit)).await;
        }
        let segments = self.segments(log, from).await?;
        Box::pin(self.read_files(log, segments, visit)).await
    }

    /// Merges the files of a backup, which overlap if ranges were copied before the whole log.
    async fn read_backup(
        &self,
        log: OldLog,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), Error> {
        let mut segments = self.segments(log, Offset::ZERO).await?;
        // A batch waits here for as long as a later file may have an earlier one.
        let mut held: BTreeMap<Offset, Vec<Vec<u8>>> = BTreeMap::new();
        let mut wants_more = true;
        while let Some(file) = segments.pop_first() {
            let next_file = segments.keys().next().copied();
            let mut merge = |bytes: &[u8]| {
                let Ok(header) = BatchHeader::read(bytes) else {
                    return true;
                };
                let first = header.base_offset();
                let versions = held.entry(first).or_default();
                if !versions.iter().any(|it| covers(it, bytes)) {
                    versions.retain(|it| !covers(bytes, it));
                    versions.push(bytes.to_vec());
                }
                let later = held.split_off(&next_file.map_or(first, |it| it.min(first)));
                let ready = std::mem::replace(&mut held, later);
                wants_more = ready.into_values().flatten().all(|it| visit(&it));
                wants_more
            };
            // Each file is read alone, because the next one's name does not show where it ends.
            Box::pin(self.read_files(log, BTreeMap::from([file]), &mut merge)).await?;
            if !wants_more {
                return Ok(());
            }
        }
        held.into_values().flatten().all(|it| visit(&it));
        Ok(())
    }

    async fn read_files(
        &self,
        log: OldLog,
        segments: BTreeMap<Offset, PathBuf>,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), Error> {
        let journaled = Box::pin(self.journaled(log.end.incarnation)).await?;
        let mut pending = journaled.iter().peekable();
        for (&segment, path) in &segments {
            let mut reader = self.reader(path).await?;
            let mut position = 0;
            // The end of the batch before this position, unless that batch is damaged.
            let mut previous = Some(segment);
            while position < reader.size() {
                let Some(batch) = batch_at(&mut reader, segment, position).await? else {
                    position += 1;
                    previous = None;
                    continue;
                };
                let mut first = batch.header().base_offset();
                let count = batch.header().last_offset_delta().unsigned_abs() + 1;
                let mut batch = batch.bytes().to_vec();
                position += ByteCount::of(&batch).0;
                // No checksum covers a base offset, so a batch must fit between its neighbors.
                if let Some(expected) = previous.filter(|&it| it != first) {
                    let later = expected.advance(count)..;
                    let end = first.advance(count);
                    let following = batch_at(&mut reader, segment, position).await?;
                    let following = following.map(|it| it.header().base_offset());
                    let is_followed = following.is_some_and(|it| it >= end);
                    let next_file = segments.range(later.clone()).next().map(|it| *it.0);
                    // The journal does not show a gap if it has lost the compaction with its end.
                    let is_gap = is_followed
                        || segments.contains_key(&end)
                        || (journaled.get(&expected)).is_some_and(|it| !is_same(it, &batch));
                    // The journal may still have batches from within a gap.
                    let in_journal = journaled.range(later.clone()).next();
                    let precedes_journal =
                        !is_gap && in_journal.is_some() && !journaled.contains_key(&expected);
                    let has_no_gaps = !log.end.has_gaps && !is_gap;
                    let bounds = [
                        following,
                        next_file.filter(|_| !is_followed),
                        in_journal.filter(|_| has_no_gaps).map(|it| *it.0),
                        (has_no_gaps || precedes_journal).then_some(log.end.end()),
                    ];
                    let overlaps = |it: Offset| later.contains(&it) && it < end;
                    if first < expected || bounds.into_iter().flatten().any(overlaps) {
                        first = expected;
                        if let Some(field) = batch.first_chunk_mut() {
                            *field = first.get().to_be_bytes();
                        }
                    }
                }
                previous = Some(first.advance(count));
                while let Some((_, bytes)) = pending.next_if(|it| *it.0 <= first) {
                    if !visit(bytes) {
                        return Ok(());
                    }
                }
                if !journaled.contains_key(&first) && !visit(&batch) {
                    return Ok(());
                }
            }
        }
        pending.all(|(_, bytes)| visit(bytes));
        Ok(())
    }

    /// Returns a log's batches in the journal by their base offsets, except for truncated ones.
    async fn journaled(&self, log: Incarnation) -> Result<BTreeMap<Offset, Vec<u8>>, Error> {
        let mut chunks: BTreeMap<u64, Vec<(Offset, Vec<u8>)>> = BTreeMap::new();
        let mut collect = |counter: u64, frame: Frame, payload: &[u8]| {
            let first = match frame.entry {
                Entry::Data(extent) | Entry::Direct { extent, .. } => extent.first,
                Entry::Truncate { next, .. } => next,
                Entry::Begin { .. } => Offset::ZERO,
                _ => return,
            };
            if frame.incarnation == log && !mutants::is_on(Mutant::SalvageSkipsJournal) {
                let writes = chunks.entry(counter).or_default();
                match writes.last_mut() {
                    // This is the second part of a frame that was split.
                    Some((at, bytes)) if *at == first && !payload.is_empty() => {
                        bytes.extend_from_slice(payload);
                    }
                    _ => writes.push((first, payload.to_vec())),
                }
            }
        };
        self.visit_frames(&mut collect).await?;
        let spooled = self.spooled.iter().filter(|it| it.incarnation == log);
        let spooled = spooled.map(|it| (it.extent.first, it.batches.to_vec()));
        let mut batches = BTreeMap::new();
        for (first, bytes) in chunks.into_values().flatten().chain(spooled) {
            let _replaced = batches.split_off(&first);
            for batch in Batches::new(&bytes).flatten() {
                batches.insert(batch.header().base_offset(), batch.bytes().to_vec());
            }
        }
        Ok(batches)
    }

    /// Lists the segments of a log, beginning with the one that has `from`.
    async fn segments(
        &self,
        log: OldLog,
        from: Offset,
    ) -> Result<BTreeMap<Offset, PathBuf>, Error> {
        let mut segments = BTreeMap::new();
        if let Some(directory) = log.id.map(|it| self.layout.log(&it)) {
            let names = names_in(&directory).await?;
            let found = names.iter().filter_map(|it| segment_of(it));
            segments.extend(found.map(|it| (it, directory.join(segment_name(it)))));
        }
        let first = segments.range(..=from).next_back().map_or(from, |it| *it.0);
        Ok(segments.split_off(&first))
    }

    async fn reader(&self, path: &Path) -> Result<LossyReader, Error> {
        LossyReader::open(root_of(self.layout.path()), path).await
    }
}

async fn batch_at(
    reader: &mut LossyReader,
    segment: Offset,
    position: u64,
) -> Result<Option<Batch<'_>>, Error> {
    let bytes = reader.at(position, BATCH_HEADER_SIZE as u64).await?;
    let Ok(header) = BatchHeader::read(bytes) else {
        return Ok(None);
    };
    let size = ByteCount::from(header.total_size());
    let distance = header.base_offset().get() - segment.get();
    if size > BATCH_SIZE_MAX || !(0..SEGMENT_OFFSETS_MAX).contains(&distance) {
        return Ok(None);
    }
    let batch = Batch::parse(reader.at(position, size.0).await?).ok();
    Ok(batch.filter(|it| check_stored(*it).is_ok()))
}

/// Returns whether two batches differ at most in their base offsets.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.get(size_of::<i64>()..) == other.get(size_of::<i64>()..)
}

/// Returns whether a batch makes another at its offset redundant. Compaction must explain any
/// difference, because a damaged base offset can put an unrelated batch there.
fn covers(one: &[u8], other: &[u8]) -> bool {
    let (Ok(full), Ok(part)) = (BatchHeader::read(one), BatchHeader::read(other)) else {
        return false;
    };
    let is_alike = full.leader_epoch() == part.leader_epoch()
        && full.last_offset_delta() == part.last_offset_delta();
    let is_stamped = full.record_count() == part.record_count()
        && full.max_timestamp() == part.max_timestamp()
        && full.delete_horizon() != part.delete_horizon();
    one == other || (is_alike && (is_stamped || full.record_count() > part.record_count()))
}

async fn names_in(directory: &Path) -> Result<Vec<String>, Error> {
    let listed = fs::list_dir(directory).await?;
    Ok(listed.into_iter().map(|it| it.name).collect())
}
