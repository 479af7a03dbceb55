//! Searches an index file one block at a time, so that a lookup does not have to read the whole
//! index.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use runtime::{File, OpenMode};
use types::{BLOCK_SIZE, ByteCount, Incarnation, Offset};

use super::cache::{Entries, IndexCache, PAGE_ENTRIES, Part, Summary, page_length};
use super::entry::{Boundary, ENTRY_SIZE, Entry, IndexKey};

/// The maximum number of pages to read at once for a sequential reader.
const READ_AHEAD_MAX: u64 = 32;

const _: () = assert!(PAGE_ENTRIES * ENTRY_SIZE as u64 == BLOCK_SIZE);

/// The reason why a search failed.
#[derive(Debug)]
pub(crate) enum Miss {
    /// The file is missing, incomplete or damaged.
    Unusable,
    /// The log was truncated or compacted since the search began.
    Replaced,
    Io(io::Error),
}

impl From<io::Error> for Miss {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Unusable,
            _ if runtime::is_unreadable(&error) => Self::Unusable,
            _ => Self::Io(error),
        }
    }
}

/// The last entry that satisfies a condition, and the first one that does not.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Around {
    pub(crate) last: Option<Entry>,
    pub(crate) next: Option<Entry>,
}

impl Around {
    pub(crate) fn of(entries: &[Entry], condition: impl Fn(&Entry) -> bool) -> Self {
        let (satisfying, others) = entries.split_at(entries.partition_point(condition));
        Self {
            last: satisfying.last().copied(),
            next: others.first().copied(),
        }
    }
}

/// The index file of one segment.
pub(crate) struct IndexFile<'a> {
    pub(crate) cache: &'a IndexCache,
    pub(crate) incarnation: Incarnation,
    pub(crate) segment: Offset,
    /// Builds the path lazily, because most searches hit the cache.
    pub(crate) path: &'a dyn Fn() -> PathBuf,
    /// Returns whether the segment is still the one that the caller opened.
    pub(crate) is_current: &'a dyn Fn() -> bool,
}

impl IndexFile<'_> {
    /// Returns the key, the number of entries and the last entry of a closed segment that ends at
    /// `end`.
    pub(crate) async fn summary(&self, end: Boundary) -> Result<(IndexKey, u64, Entry), Miss> {
        let cached = self.cache.summary(self.incarnation, self.segment);
        let summary = match cached {
            Some(summary) => summary,
            None => Box::pin(self.read_summary()).await?,
        };
        if summary.last.boundary() != end {
            return Err(Miss::Unusable);
        }
        if cached.is_none() {
            self.cache.put_summary(self.incarnation, summary);
        }
        Ok((summary.key, summary.count, summary.last))
    }

    async fn read_summary(&self) -> Result<Summary, Miss> {
        let _permit = self.cache.reads.acquire(1).await;
        let file = File::open(&(self.path)(), OpenMode::Existing).await?;
        let page = file.size().await?.saturating_sub(1) / BLOCK_SIZE;
        let size = ByteCount(BLOCK_SIZE).as_usize();
        let mut block = file.read_at(0, size).await?;
        let key = IndexKey::of_file(self.segment, &block);
        if page > 0 {
            block = file.read_at(page * BLOCK_SIZE, size).await?;
        }
        file.close().await?;
        self.check_current()?;
        let key = key.ok_or(Miss::Unusable)?;
        let entries = decode(key, page, &block);
        let last = *entries.last().ok_or(Miss::Unusable)?;
        let before = (page * PAGE_ENTRIES).saturating_sub(1);
        let count = before + ByteCount::from(entries.len()).0;
        Ok(Summary { key, count, last })
    }

    /// Searches the first `count` entries for the point at which `condition` becomes false.
    pub(crate) async fn search(
        &self,
        key: IndexKey,
        count: u64,
        condition: &impl Fn(&Entry) -> bool,
    ) -> Result<Around, Miss> {
        self.check_current()?;
        let (mut low, mut high, mut next) = (0, count / PAGE_ENTRIES, None);
        while low < high {
            let middle = (low + high).div_ceil(2);
            let first = self.first_of(key, count, middle).await?;
            if condition(&first) {
                low = middle;
            } else {
                (high, next) = (middle - 1, Some(first));
            }
        }
        let entries = match self.cached_page(count, low) {
            Some(entries) => entries,
            None => Box::pin(self.read_page(key, count, low)).await?,
        };
        let (entries, _) = entries.split_at(page_length(low, count));
        let around = Around::of(entries, condition);
        Ok(Around {
            next: around.next.or(next),
            ..around
        })
    }

    async fn first_of(&self, key: IndexKey, count: u64, page: u64) -> Result<Entry, Miss> {
        let part = self.part(Part::First(page));
        if let Some(first) = self.cache.entries(part).and_then(|it| it.first().copied()) {
            return Ok(first);
        }
        let entries = match self.cached_page(count, page) {
            Some(entries) => entries,
            None => Box::pin(self.read_page(key, count, page)).await?,
        };
        let first = *entries.first().ok_or(Miss::Unusable)?;
        self.cache.put_entries(part, Rc::new(vec![first]));
        Ok(first)
    }

    /// Returns a cached page, unless it is the last page of a growing index and was cached when it
    /// was shorter.
    fn cached_page(&self, count: u64, page: u64) -> Option<Entries> {
        let entries = self.cache.entries(self.part(Part::Page(page)))?;
        (entries.len() >= page_length(page, count)).then_some(entries)
    }

    /// Reads a page, and reads ahead by as many pages as are cached directly before it. Read-ahead
    /// thus grows for a sequential reader, and stays small while pages are evicted quickly.
    async fn read_page(&self, key: IndexKey, count: u64, page: u64) -> Result<Entries, Miss> {
        let _permit = self.cache.reads.acquire(1).await;
        self.check_current()?;
        if let Some(entries) = self.cached_page(count, page) {
            return Ok(entries);
        }
        let is_cached = |page: &u64| self.cache.contains(self.part(Part::Page(*page)));
        let before = (page.saturating_sub(READ_AHEAD_MAX - 1)..page).rev();
        let ahead = ByteCount::from(before.take_while(is_cached).count()).0;
        let last = (page + ahead).min(count / PAGE_ENTRIES);
        let size = ByteCount((last + 1 - page) * BLOCK_SIZE).as_usize();
        let file = File::open(&(self.path)(), OpenMode::Existing).await?;
        let bytes = file.read_at(page * BLOCK_SIZE, size).await?;
        file.close().await?;
        self.check_current()?;
        let mut wanted = None;
        for (page, block) in (page..).zip(bytes.chunks(ByteCount(BLOCK_SIZE).as_usize())) {
            let (mut entries, length) = (decode(key, page, block), page_length(page, count));
            if entries.len() < length {
                break;
            }
            // Any further entries may be left over from before a crash.
            entries.truncate(length);
            entries.shrink_to_fit();
            let entries = Rc::new(entries);
            wanted.get_or_insert_with(|| Rc::clone(&entries));
            self.cache.put_entries(self.part(Part::Page(page)), entries);
        }
        wanted.ok_or(Miss::Unusable)
    }

    fn part(&self, part: Part) -> (Incarnation, Offset, Part) {
        (self.incarnation, self.segment, part)
    }

    fn check_current(&self) -> Result<(), Miss> {
        (self.is_current)().then_some(()).ok_or(Miss::Replaced)
    }
}

fn decode(key: IndexKey, page: u64, block: &[u8]) -> Vec<Entry> {
    if page == 0 {
        key.read(block).unwrap_or_default()
    } else {
        key.read_entries(block)
    }
}
