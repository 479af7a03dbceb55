//! Reads tiered records from the cache, and downloads what it lacks.
//!
//! A read never waits for the store. It starts a download, which outlives it, and the reader is
//! woken when that ends.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use object_store::Range;
use record::Batches;
use runtime::{Chunk, Permit, Queue, race};
use storage::{AbortedTransaction, Footer, ReadLimits, ReadResult};
use tier::Key;
use types::{ByteCount, Offset, TimestampMs};

use super::cache::{Block, Blocks, Lookup};
use super::error::RemoteError;
use super::objects::Objects;

/// The limit on a shard's downloads, counting those that wait for memory or have just failed.
const DOWNLOADS_MAX: usize = 1_024;

/// The number of blocks in one request that reads ahead.
const REQUEST_BLOCKS_MAX: usize = 4;

/// The most that one read copies, unless its first batch is larger.
const READ_SIZE_MAX: ByteCount = ByteCount::mib(4);

/// The memory of a block's entries in the cache.
const BLOCK_OVERHEAD: u64 = 256;

/// More than a response needs for the batches of a block, besides their bytes.
const RESPONSE_OVERHEAD: u64 = 256;

/// The time for which reads get a download's error before it is tried again.
const FAILURE_TIME: Duration = Duration::from_secs(5);

/// The interval at which a lookup tries again if there are too many downloads.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The reason for a download.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Fetch,
    /// A lookup by time. As in Kafka, the rate limit does not apply to it.
    Search,
    /// Reading ahead by about this many bytes.
    Ahead(u64),
}

impl Objects {
    /// Copies whole batches of one object, starting with the one that has `from` or the next one.
    /// The result is empty while they are being downloaded. Nothing is read ahead from
    /// `local_start` on. The caller may drop a copy that exceeds `memory_max`, and read it again.
    pub(crate) fn read(
        self: &Rc<Self>,
        from: Offset,
        limits: ReadLimits,
        memory_max: ByteCount,
        local_start: Offset,
    ) -> Result<(ReadResult, Vec<AbortedTransaction>), RemoteError> {
        let (blocks, mut read) = (&self.remote.blocks, ReadResult::default());
        blocks.release((self.id, from));
        let Some(mut block) = self.block(from, Purpose::Fetch)? else {
            return Ok((read, Vec::new()));
        };
        while copy_batches(blocks, &block, from, limits, &mut read) {
            let has_more = read.end != Some(block.end);
            if !has_more && read.size.0 + RESPONSE_OVERHEAD > memory_max.0 {
                blocks.hold((self.id, block.end));
            } else {
                blocks.touch((self.id, block.end), has_more);
            }
            match blocks.get((self.id, block.end)) {
                Lookup::Ready(next) if !has_more && block.end < block.footer.end => block = next,
                _ => break,
            }
        }
        let Some(end) = read.end else {
            return Ok((read, Vec::new()));
        };
        let window = blocks.window((self.id, from), end, read.size.0);
        self.read_ahead(end, window, local_start);
        Ok((read, block.footer.aborted(from, end)))
    }

    /// Returns whether a read at `from` has records or an error. If not, this starts the download.
    pub(crate) fn is_ready(self: &Rc<Self>, from: Offset) -> bool {
        !matches!(self.block(from, Purpose::Fetch), Ok(None))
    }

    /// Returns whether a read at `from` fails, because its download has just failed.
    pub(crate) fn has_failed(&self, from: Offset) -> bool {
        matches!(
            self.remote.downloads.borrow().get(&(self.id, from)),
            Some(Err(_))
        )
    }

    /// Returns whether a download is running whose end wakes the readers at `from`.
    pub(crate) fn is_downloading(&self, from: Offset) -> bool {
        let (place, downloads) = ((self.id, from), self.remote.downloads.borrow());
        matches!(downloads.get(&place), Some(Ok(())))
            || matches!(self.remote.blocks.get(place), Lookup::Loading)
    }

    /// Describes a damaged, missing or unreadable object that has records of the partition.
    pub(crate) fn damage(&self) -> Option<(Offset, String)> {
        let (damage, tier) = (self.damage.borrow(), self.tier.get());
        let (offset, error) = damage.as_ref()?;
        (*offset >= tier.start_or_zero()).then(|| (*offset, self.describe(error)))
    }

    pub(super) fn describe(&self, error: &RemoteError) -> String {
        // With the wrong store, a trim would delete objects that are intact.
        if self.remote.accepts_uploads() {
            with_remedy(error)
        } else {
            error.to_string()
        }
    }

    /// Reads the object of [`Self::damage`] again, so that the fault ends by itself.
    pub(crate) fn retry_damage(self: &Rc<Self>) {
        if let Some((offset, _)) = self.damage()
            && matches!(self.block(offset, Purpose::Fetch), Ok(Some(_)))
        {
            // No download would end the fault of a block that is cached.
            self.damage.take();
        }
    }

    /// Waits until a read at `from` has records, and returns their block.
    pub(super) async fn await_block(
        self: &Rc<Self>,
        from: Offset,
    ) -> Result<Rc<Block>, RemoteError> {
        loop {
            let arrived = self.arrived.changed();
            if let Some(block) = self.block(from, Purpose::Search)? {
                self.remote.blocks.touch((self.id, block.end), false);
                return Ok(block);
            }
            race(arrived, runtime::sleep(RETRY_INTERVAL)).await;
        }
    }

    /// Returns the block that has `from`, or starts its download.
    fn block(
        self: &Rc<Self>,
        from: Offset,
        purpose: Purpose,
    ) -> Result<Option<Rc<Block>>, RemoteError> {
        let tier = self.tier.get();
        if !(tier.start_or_zero()..tier.end()).contains(&from) {
            return Err(RemoteError::Gap(from));
        }
        match self.remote.blocks.get((self.id, from)) {
            Lookup::Ready(block) => return Ok(Some(block)),
            Lookup::Loading => self.remote.blocks.ask((self.id, from)),
            Lookup::Absent => self.start_download(from, purpose)?,
        }
        self.is_awaited.set(true);
        Ok(None)
    }

    /// Keeps `window` bytes from `from` on in the cache. It waits until a large request is due.
    fn read_ahead(self: &Rc<Self>, from: Offset, window: u64, local_start: Offset) {
        let (end, present) = self.remote.blocks.extent((self.id, from), window);
        let block_size = self.remote.config.remote.block_size_max.0;
        let request_size = (block_size * REQUEST_BLOCKS_MAX as u64).min(window / 2);
        if present + request_size < window && end < local_start.min(self.tier.get().end()) {
            // The reader gets the error once it needs these records.
            let _failed = self.start_download(end, Purpose::Ahead(window - present));
        }
    }

    /// Starts a download from the block that has `from` on. Fails if that has just failed.
    fn start_download(self: &Rc<Self>, from: Offset, purpose: Purpose) -> Result<(), RemoteError> {
        let mut downloads = self.remote.downloads.borrow_mut();
        if let Some(known) = downloads.get(&(self.id, from)) {
            return known.clone();
        }
        if downloads.len() < DOWNLOADS_MAX {
            downloads.insert((self.id, from), Ok(()));
            drop(downloads);
            let download = Rc::clone(self).download(from, purpose);
            self.remote.tasks.spawn(Queue::Throughput, download);
        }
        Ok(())
    }

    async fn download(self: Rc<Self>, from: Offset, purpose: Purpose) {
        let (place, downloads) = ((self.id, from), &self.remote.downloads);
        match Box::pin(self.load(from, purpose)).await {
            // The next read starts another download, which the store's backoff delays.
            Ok(()) | Err(RemoteError::Unavailable(_)) => {}
            Err(error) => {
                downloads.borrow_mut().insert(place, Err(error.clone()));
                self.damage.replace(Some((from, error.clone())));
                self.announce();
                runtime::sleep(FAILURE_TIME).await;
                self.count_damage(from, &error);
            }
        }
        downloads.borrow_mut().remove(&place);
        self.announce();
    }

    /// Counts a failed download, unless the metadata has shown since that its records were deleted.
    fn count_damage(&self, from: Offset, error: &RemoteError) {
        let current = self.remote.image.borrow().tier(self.partition);
        let id = self.tier.get().id;
        if current.is_some_and(|it| it.id == id && it.start_or_zero() <= from) {
            self.remote.damaged_reads.update(|count| count + 1);
            if self.remote.damage_warnings.is_due() {
                tracing::error!(partition = %self.partition, %from, %error, "tiered records cannot be read");
            }
        }
    }

    fn announce(&self) {
        self.arrived.set(());
        if self.is_awaited.take() {
            (self.on_arrival)();
        }
    }

    /// Downloads absent blocks of one object, and returns the result for the first.
    async fn load(self: &Rc<Self>, from: Offset, purpose: Purpose) -> Result<(), RemoteError> {
        let entry = self
            .find(from..from.advance(1), TimestampMs(i64::MIN))
            .await?;
        let (cache, key) = (&self.remote.blocks, entry.key);
        // An object that keeps failing must not hold the memory of the others.
        let ahead = match purpose {
            Purpose::Ahead(_) if self.is_failing(key) => return Ok(()),
            Purpose::Ahead(size) => Some(size),
            Purpose::Fetch | Purpose::Search => None,
        };
        self.remote.store()?.wait_for(&self.name(key)).await;
        let footer = self.index(key).await?.footer;
        let first = footer.block_at(from).filter(|_| footer.first <= from);
        let blocks = &footer.blocks[first.ok_or(RemoteError::Gap(from))?..];
        let mut left = ahead.unwrap_or(1);
        let is_wanted = |block: &&storage::Block| {
            let is_due = left > 0 && matches!(cache.get((self.id, block.first)), Lookup::Absent);
            left = left.saturating_sub(block.section.size);
            is_due
        };
        let count = blocks.iter().take_while(is_wanted).count();
        let mut requests = Vec::new();
        for blocks in blocks[..count].chunks(REQUEST_BLOCKS_MAX) {
            let memory = ahead.and_then(|_| cache.try_reserve(memory_of(&footer, blocks)));
            if ahead.is_some() && memory.is_none() {
                break;
            }
            for block in blocks {
                cache.begin(self.id, block);
            }
            requests.push(self.load_blocks(key, &footer, blocks, memory, purpose));
        }
        if ahead.is_some() && first == Some(0) && !requests.is_empty() {
            let next = Rc::clone(self).load_footer(footer.end);
            self.remote.tasks.spawn(Queue::Throughput, next);
        }
        let results = runtime::join_all(requests).await;
        results.into_iter().next().unwrap_or(Ok(()))
    }

    /// Caches the footer of the object that has `from`, so that a sequential reader does not stall
    /// between two objects. The reader gets any error once it needs these records.
    async fn load_footer(self: Rc<Self>, from: Offset) {
        if from < self.tier.get().end()
            && let Ok(entry) = self
                .find(from..from.advance(1), TimestampMs(i64::MIN))
                .await
            && !self.is_failing(entry.key)
        {
            let _failed = self.index(entry.key).await;
        }
    }

    /// Ends the download of consecutive blocks. Fails if the first one is not intact. Without
    /// `memory`, there is only one block, which a reader has asked for.
    async fn load_blocks(
        &self,
        key: Key,
        footer: &Rc<Footer>,
        blocks: &[storage::Block],
        memory: Option<Permit>,
        purpose: Purpose,
    ) -> Result<(), RemoteError> {
        let (cache, name) = (&self.remote.blocks, self.name(key));
        let turn = async {
            if purpose != Purpose::Search {
                let size = blocks.iter().map(|it| it.section.size).sum();
                self.remote.throttle_fetch(size).await;
            }
            if let Some(memory) = memory {
                return (memory, None);
            }
            let is_retry = self.is_failing(key);
            cache.reserve(memory_of(footer, blocks), is_retry).await
        };
        let turn = cache.while_wanted((self.id, blocks[0].end), turn, || self.announce());
        let Some((memory, _retry)) = turn.await else {
            for block in blocks {
                cache.finish((self.id, block.end), None);
            }
            self.announce();
            return Ok(());
        };
        let memory = Rc::new(memory);
        let mut result = self.get_intact(key, blocks).await;
        if result.as_ref().is_ok_and(Vec::is_empty) {
            result = self.get_intact(key, blocks).await;
        }
        let mut intact = result.iter().flatten();
        for block in blocks {
            let loaded = intact.next().map(|bytes| Block {
                end: block.end,
                bytes: bytes.clone(),
                footer: Rc::clone(footer),
                _memory: Rc::clone(&memory),
            });
            if loaded.is_some() {
                let is_inside = |(at, _): &mut (Offset, _)| (block.first..block.end).contains(at);
                self.damage.borrow_mut().take_if(is_inside);
            }
            cache.finish((self.id, block.end), loaded);
        }
        self.announce();
        if result?.is_empty() {
            return Err(RemoteError::damaged(&name, "a block has a wrong checksum"));
        }
        Ok(())
    }

    /// Downloads blocks with one request, and returns them up to the first that is damaged.
    async fn get_intact(
        &self,
        key: Key,
        blocks: &[storage::Block],
    ) -> Result<Vec<Bytes>, RemoteError> {
        let sections: Vec<_> = blocks.iter().map(|it| it.section).collect();
        let (position, size) = (
            sections[0].position,
            sections.iter().map(|it| it.size).sum(),
        );
        let mut rest = self.get(key, Range::At { position, size }).await?;
        let verify = move |section: storage::Section| {
            let bytes = rest.split_to(ByteCount(section.size).as_usize().min(rest.len()));
            section.is_intact(&bytes).then_some(bytes)
        };
        Ok(runtime::in_background(move || sections.into_iter().map_while(verify).collect()).await)
    }
}

/// Describes an error, and names the end of the object if that is lost.
fn with_remedy(error: &RemoteError) -> String {
    if let RemoteError::Missing(name) | RemoteError::Damaged { name, .. } = error
        && let Some(Key { end, .. }) = name.rsplit('/').next().and_then(Key::parse)
    {
        return format!(
            "{error}; restore it, or give up the records before offset {end} with `riverrun topic trim`"
        );
    }
    error.to_string()
}

fn memory_of(footer: &Footer, blocks: &[storage::Block]) -> u64 {
    let sizes = blocks.iter().map(|it| it.section.size + BLOCK_OVERHEAD);
    footer.memory().0 + sizes.sum::<u64>()
}

/// Adds the batches of a block that end above `from` and are within the limits. Returns whether
/// there were any.
fn copy_batches(
    cache: &Blocks,
    block: &Block,
    from: Offset,
    limits: ReadLimits,
    read: &mut ReadResult,
) -> bool {
    let (mut start, mut length) = (0, 0);
    for batch in Batches::new(&block.bytes).flatten() {
        let (header, size) = (batch.header(), batch.bytes().len());
        let count = header.last_offset_delta().cast_unsigned() + 1;
        let end = header.base_offset().advance(count);
        if end <= from {
            start += size;
            continue;
        }
        let total = read.size.0 + ByteCount::from(size).0;
        let fits = read.end.is_none() || total <= limits.size_max.min(READ_SIZE_MAX).0;
        if !fits || header.base_offset().max(from) >= limits.until {
            break;
        }
        length += size;
        (read.size, read.checked, read.end) = (ByteCount(total), ByteCount(total), Some(end));
    }
    if length > 0 {
        let bytes = cache.copy(&block.bytes[start..start + length]);
        read.chunks.push(Chunk::Memory(bytes));
    }
    length > 0
}
