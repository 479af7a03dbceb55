//! Writes batches to the spool, acknowledges them, and passes them on to the journal when they are due.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::time::Duration;

use runtime::{AlignedBuffer, File, Gather, OpenMode, Synced};
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount, Monotonic, Offset};

use super::SPOOL_NAME;
use super::record::NewRecord;
use crate::disk::fs;
use crate::journal::{Journal, refused_head, remove_guard};
use crate::mutants::{self, Mutant};
use crate::shared::{Shared, Taken};
use crate::state::{LogCore, TailBatch};

/// A write takes no further batch once it has this size.
const WRITE_SIZE_MAX: u64 = 1024 * 1024;

/// An unused spool is emptied after this time, which is before Linux would write its pages to the disk.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// A spool that stays in use erases its records after this time.
const AGE_MAX: Duration = Duration::from_mins(1);

/// The pause after the disk had no space for the spool. Batches wait for their sync meanwhile.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The interval at which a closing store looks whether the spool is still needed.
const CLOSING_INTERVAL: Duration = Duration::from_millis(1);

struct Writer<'a> {
    shared: &'a Shared,
    file: Option<File>,
    /// The position after the last write, and the bytes before it in its block.
    end: u64,
    block: Vec<u8>,
    /// The time at which the file is emptied, unless it is used again.
    idle_at: Option<Monotonic>,
    /// The time at which the areas with records are retired. `idle_at` wakes the writer for that.
    old_at: Option<Monotonic>,
}

/// Serves the spool until the store closes. Fails if a write or sync does.
pub(crate) async fn run_spool(shared: &Shared, journal: &Journal) -> io::Result<()> {
    let spool = &shared.queues.spool;
    // A replay applies the spool only to a journal that has begun.
    while journal.live_size() == 0 {
        if shared.is_closing() {
            return Ok(());
        }
        journal.changed.changed().await;
    }
    spool.pause_until(Monotonic::ZERO);
    let mut writer = Writer {
        shared,
        file: None,
        end: 0,
        block: Vec::new(),
        idle_at: None,
        old_at: None,
    };
    while shared.check_online().is_ok() {
        let now = runtime::now();
        shared.queues.release_due(now);
        if let Some(file) = writer.file.as_ref().filter(|_| spool.needs_sync.take()) {
            // No later write may tear the last block of what is synced now.
            spool.forget_position();
            shared.writes.spooling(file.sync_data()).await?;
            continue;
        }
        if writer.old_at.take_if(|it| *it <= now).is_some() {
            spool.areas.borrow_mut().retire();
        }
        let retired = spool.areas.borrow_mut().take_retired();
        let has_erased = retired.is_some();
        if let Some(range) = retired {
            Box::pin(writer.erase(range)).await?;
        }
        if shared.is_closing() {
            // The rounds have all batches. A log that fails meanwhile is still in the list.
            if spool.next_due().is_none() {
                break;
            }
            runtime::sleep(CLOSING_INTERVAL).await;
        } else if spool.has_work() {
            writer.write_next().await?;
            runtime::yield_briefly_if_due().await;
        } else if has_erased {
            runtime::yield_briefly_if_due().await;
        } else if writer.idle_at.take_if(|it| *it <= now).is_some() {
            Box::pin(writer.empty()).await?;
        } else if let Some(due) = spool.next_due().or(writer.idle_at) {
            runtime::race(spool.woken(), runtime::sleep_until(due)).await;
        } else {
            spool.woken().await;
        }
    }
    Ok(())
}

/// Removes the spool of a store whose batches are all durable, and whose writer has returned.
pub(crate) async fn remove_spool(shared: &Shared) -> io::Result<()> {
    if !shared.queues.spool.has_file.get() {
        return Ok(());
    }
    remove_guard(shared, SPOOL_NAME).await
}

impl Writer<'_> {
    /// Writes the next batches of the waiting logs, as far as the window allows.
    async fn write_next(&mut self) -> io::Result<()> {
        let (shared, queues) = (self.shared, &self.shared.queues);
        if self.file.is_none() {
            Box::pin(self.create()).await?;
        }
        let is_usable = self.file.is_some() && !shared.space.is_full();
        let (mut taken, mut records, mut size_max) = (Vec::new(), Vec::new(), 0);
        while size_max < WRITE_SIZE_MAX
            && let Some(core) = queues.spool.take()
        {
            match self.next_record(&core) {
                Some((record, next)) if is_usable && core.state.borrow().may_spool() => {
                    if let Some(admitted) = queues.admit_to_spool(core, next, record.size()) {
                        size_max += record.size_max();
                        taken.push(admitted);
                        records.push(record);
                    }
                }
                Some(_) => queues.hurry(&core),
                None => {}
            }
        }
        if records.is_empty() {
            return Ok(());
        }
        let Some(start) = queues.spool.find_space(size_max) else {
            queues.refuse(taken);
            return Ok(());
        };
        match self.write(start, &mut records, &taken).await {
            Ok(()) => queues.acknowledge(taken, start..self.end, runtime::now()),
            Err(error) if runtime::is_disk_full(&error) => {
                queues.spool.pause_until(runtime::now().after(RETRY_AFTER));
                queues.refuse(taken);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns a log's next unacknowledged batches, and the offset after them.
    fn next_record(&self, core: &LogCore) -> Option<(NewRecord, Offset)> {
        core.check_online().ok()?;
        let state = core.state.borrow();
        let from = state.offsets.acknowledged();
        let first = state.tail.from(from).next()?;
        let mut size = 0;
        let fits = |batch: &&TailBatch| {
            size += batch.size();
            (batch.segment, batch.epoch) == (first.segment, first.epoch)
                && size <= WRITE_SIZE_MAX.max(first.size())
        };
        let mut batches = VecDeque::new();
        let run = state.tail.from(from).take_while(fits);
        let run = run.inspect(|batch| batches.push_back(batch.bytes.clone()));
        let extent = state.extent_of(from, run)?;
        let record = NewRecord::new(self.shared.layout.run(), &state.staged_end, extent, batches);
        Some((record, extent.next))
    }

    async fn write(
        &mut self,
        start: u64,
        records: &mut [NewRecord],
        taken: &[Taken],
    ) -> io::Result<()> {
        if start != self.end {
            assert!(start.is_multiple_of(BLOCK_SIZE));
            self.block.clear();
        }
        let mut end = start;
        for record in records.iter_mut() {
            record.place(end);
            end += record.size();
        }
        self.note_records(&(start..end));
        let mut gather = Gather::with_capacity(1 + 5 * records.len());
        gather.copy(&self.block);
        for record in records {
            record.gather(&mut gather);
        }
        let buffer = gather.finish();
        let block = buffer.copy_last_block(ByteCount(end % BLOCK_SIZE).as_usize());
        if mutants::is_on(Mutant::AcknowledgeBeforeSpool) {
            taken.iter().for_each(Taken::acknowledge);
        }
        // After an error, the next write must not continue this one.
        self.shared.queues.spool.forget_position();
        let file = self.file.as_ref().expect("the spool is usable");
        let written = file.try_write_at(buffer, block_floor(start), Synced::Cached);
        (self.shared.writes.spooling(written).await).map_err(|(_, error)| error)?;
        (self.end, self.block) = (end, block);
        self.idle_at = Some(runtime::coarse_now().after(IDLE_TIME));
        (self.shared).count(|counters| counters.spooled_bytes += end - start);
        Ok(())
    }

    fn note_records(&mut self, range: &Range<u64>) {
        self.shared.queues.spool.areas.borrow_mut().fill(range);
        if self.old_at.is_none() && !mutants::is_on(Mutant::BusySpoolNotErased) {
            self.old_at = Some(runtime::coarse_now().after(AGE_MAX));
        }
    }

    async fn erase(&mut self, range: Range<u64>) -> io::Result<()> {
        let file = self.file.as_ref().expect("the spool has had records");
        let zeros = AlignedBuffer::zeroed(ByteCount(range.end - range.start).as_usize());
        let written = file.try_write_at(zeros.into(), range.start, Synced::Cached);
        let written = self.shared.writes.spooling(written).await;
        match written {
            Err((_, error)) if runtime::is_disk_full(&error) => self.note_records(&range),
            written => written.map_err(|(_, error)| error)?,
        }
        Ok(())
    }

    /// Creates the file durably, because an earlier release would take one without its header for an unused
    /// journal file. That takes several syncs, for which no batch waits.
    async fn create(&mut self) -> io::Result<()> {
        let (shared, queues) = (self.shared, &self.shared.queues);
        queues.spool.pause_until(Monotonic::MAX);
        while let Some(core) = queues.spool.take() {
            queues.hurry(&core);
        }
        queues.spool.has_file.set(true);
        let path = shared.layout.journal(shared.shard).join(SPOOL_NAME);
        let created = async {
            runtime::write_file_durably(&path, &fs::padded(&refused_head())).await?;
            File::open(&path, OpenMode::Existing).await
        };
        let pause = match created.await {
            Ok(file) => {
                self.file = Some(file);
                Duration::ZERO
            }
            Err(error) if runtime::is_disk_full(&error) => RETRY_AFTER,
            Err(error) => return Err(error),
        };
        queues.spool.pause_until(runtime::coarse_now().after(pause));
        Ok(())
    }

    /// Frees the file's space and pages, unless it has a batch that is not durable.
    async fn empty(&mut self) -> io::Result<()> {
        let spool = &self.shared.queues.spool;
        let Some(file) = self.file.as_ref().filter(|_| spool.is_unused()) else {
            self.idle_at = Some(runtime::coarse_now().after(IDLE_TIME));
            return Ok(());
        };
        spool.forget_position();
        match self.shared.writes.spooling(file.set_len(BLOCK_SIZE)).await {
            Ok(()) => {
                spool.areas.borrow_mut().clear();
                self.old_at = None;
            }
            Err(error) if runtime::is_disk_full(&error) => {
                self.idle_at = Some(runtime::coarse_now().after(IDLE_TIME));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
