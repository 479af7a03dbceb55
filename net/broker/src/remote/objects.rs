//! The objects of one tiered partition: their names, footers and directories.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use object_store::{Listing, Range};
use runtime::Watch;
use storage::{FOOTER_READ_SIZE, Footer, FooterError, NewObject};
use tier::{Commit, Directory, Entry, Key, Object, Tier, TierName};
use types::{Offset, TimestampMs, TopicPartition};

use super::cache::Index;
use super::error::RemoteError;
use super::service::{Pages, Remote};

/// The objects of one tier of one local replica.
pub(crate) struct Objects {
    pub(crate) remote: Rc<Remote>,
    /// The committed tier, as this shard's image has it.
    pub(crate) tier: Cell<Tier>,
    pub(super) partition: TopicPartition,
    /// Identifies these objects in the cache.
    pub(super) id: u64,
    prefix: String,
    /// Set whenever a download ends.
    pub(super) arrived: Watch<()>,
    /// Whether a read has found no block since `on_arrival` was last called.
    pub(super) is_awaited: Cell<bool>,
    pub(super) on_arrival: Box<dyn Fn()>,
    /// The latest offset that could not be downloaded although the store works.
    pub(super) damage: RefCell<Option<(Offset, RemoteError)>>,
    /// The latest directory that has replaced a lost one.
    rebuilt: RefCell<Option<Rc<Directory>>>,
}

impl Objects {
    /// `on_arrival` is called when a read that has returned nothing should be repeated.
    pub(crate) fn new(
        remote: &Rc<Remote>,
        partition: TopicPartition,
        tier: Tier,
        on_arrival: Box<dyn Fn()>,
    ) -> Self {
        let (id, topic) = (tier.id, partition.topic);
        Self {
            remote: Rc::clone(remote),
            tier: Cell::new(tier),
            partition,
            id: remote.created.replace(remote.created.get() + 1),
            prefix: remote.name(&TierName { id, topic }.prefix(partition.partition)),
            arrived: Watch::new(()),
            is_awaited: Cell::new(false),
            on_arrival,
            damage: RefCell::new(None),
            rebuilt: RefCell::new(None),
        }
    }

    pub(crate) fn name(&self, key: Key) -> String {
        format!("{}{key}", self.prefix)
    }

    /// Returns whether the last download from an object has failed. The next one may take long.
    pub(crate) fn is_failing(&self, key: Key) -> bool {
        (self.remote.store()).is_ok_and(|it| it.is_failing(&self.name(key)))
    }

    pub(crate) fn list(&self) -> Pages<'_> {
        self.remote.list(&self.prefix, Listing::Keys)
    }

    /// Returns whether the controller has responded. If so, [`Self::tier`] shows the outcome.
    pub(crate) async fn commit(&self, commit: Commit) -> bool {
        self.remote.commit(self.partition, commit).await
    }

    /// Uploads an object, and keeps its footer, which the next upload needs.
    pub(crate) async fn put(
        &self,
        mut content: NewObject,
        object: &Object,
    ) -> Result<(), RemoteError> {
        self.remote.throttle_copy(content.size().0).await;
        content.last_batch = (object.last_batch).map(|it| storage::LastBatch {
            epoch: it.epoch,
            crc: it.crc,
        });
        let name = self.name(object.key);
        let parts = content.finish(&name, object.commit.start, &object.directory.to_bytes());
        let footer = parts.last().cloned().unwrap_or_default();
        self.remote.put(&name, parts).await?;
        let decoded = self.decode(object.key, &footer);
        (decoded.map(drop)).map_err(|error| RemoteError::damaged(&name, error))
    }

    /// Returns an object's footer. One that fails its checksum is downloaded once more.
    pub(crate) async fn index(&self, key: Key) -> Result<Index, RemoteError> {
        let cached = self.remote.footers.borrow().get(self.id, key);
        if let Some(index) = cached {
            return Ok(index);
        }
        let (name, mut size, mut retries) = (self.name(key), FOOTER_READ_SIZE, 1);
        loop {
            let suffix = self.remote.get(&name, Range::Last(size)).await?;
            match self.decode(key, &suffix) {
                Ok(index) => return Ok(index),
                Err(FooterError::Short(needed)) if needed > size => size = needed,
                Err(_) if retries > 0 => retries -= 1,
                Err(error) => return Err(RemoteError::damaged(&name, error)),
            }
        }
    }

    fn decode(&self, key: Key, suffix: &[u8]) -> Result<Index, FooterError> {
        // Concurrent downloads of a footer then share one copy.
        let cached = self.remote.footers.borrow().get(self.id, key);
        if let Some(index) = cached {
            return Ok(index);
        }
        let mut footer = Footer::decode(&self.name(key), suffix)?;
        let directory = Directory::from_bytes(key, &std::mem::take(&mut footer.directory));
        let directory = directory.ok().filter(|_| footer.end == key.end);
        let index = Index {
            directory: Rc::new(directory.ok_or(FooterError::Damaged)?),
            footer: Rc::new(footer),
        };
        let size_max = self.remote.footers_size_max();
        (self.remote.footers.borrow_mut()).insert(self.id, &index, size_max);
        Ok(index)
    }

    /// Returns the directory of a page. If its footer is lost, that of the object before it serves
    /// instead, so that only the records of one object are lost.
    pub(crate) async fn directory(&self, page: Entry) -> Result<Rc<Directory>, RemoteError> {
        let error = match self.index(page.key).await {
            Err(error) if error.is_lost() => error,
            found => return found.map(|it| it.directory),
        };
        let rebuilt = self.rebuilt.borrow().clone();
        if let Some(rebuilt) = rebuilt.filter(|it| it.key() == page.key) {
            return Ok(rebuilt);
        }
        let (mut pages, mut previous) = (self.list(), None);
        while previous.is_none()
            && let Some(keys) = pages.next_page(Key::parse).await?
        {
            if let Some(key) = keys.into_iter().find(|&it| page.key.follows(it)) {
                previous = Some(self.index(key).await?.directory);
            }
        }
        let page_length = self.remote.config.remote.page_length;
        let rebuilt = (self.tier.get()).rebuild_directory(page, previous.as_deref(), page_length);
        let rebuilt = Rc::new(rebuilt.ok_or(error)?);
        self.rebuilt.replace(Some(Rc::clone(&rebuilt)));
        Ok(rebuilt)
    }

    /// Loads the directories with which [`Tier::entries`] starts with a single object.
    pub(crate) async fn first_directories(
        &self,
        tier: &Tier,
    ) -> Result<Vec<Rc<Directory>>, RemoteError> {
        let mut loaded = Vec::new();
        loop {
            let first = tier.entries(&borrowed(&loaded)).first().copied();
            match first.filter(|it| it.is_page) {
                Some(page) => loaded.push(self.directory(page).await?),
                None => return Ok(loaded),
            }
        }
    }

    /// Finds the first object that overlaps `offsets` and has `timestamp` or a later one. If the
    /// result is a page instead, there is no such object up to that page's end.
    pub(super) async fn find(
        &self,
        offsets: std::ops::Range<Offset>,
        timestamp: TimestampMs,
    ) -> Result<Entry, RemoteError> {
        let from = offsets.start;
        let mut entry = self.tier.get().root().ok_or(RemoteError::Gap(from))?;
        while entry.is_page {
            let directory = self.directory(entry).await?;
            let mut entries = directory.entries_from(from).iter();
            let last = entries.find(|it| it.key.end >= offsets.end);
            match directory.find(from, timestamp) {
                Some(next) if last.is_none_or(|it| next.key.end <= it.key.end) => entry = next,
                _ => break,
            }
        }
        Ok(entry)
    }

    /// Downloads the epochs and producers at the end of an object.
    pub(crate) async fn state(&self, key: Key) -> Result<Bytes, RemoteError> {
        let (name, section) = (self.name(key), self.index(key).await?.footer.state);
        let (position, size) = (section.position, section.size);
        if size == 0 {
            return Ok(Bytes::new());
        }
        for _ in 0..2 {
            let bytes = self.remote.get(&name, Range::At { position, size }).await?;
            let verify = move || section.is_intact(&bytes).then_some(bytes);
            if let Some(bytes) = runtime::in_background(verify).await {
                return Ok(bytes);
            }
        }
        Err(RemoteError::damaged(
            &name,
            "its state has a wrong checksum",
        ))
    }

    /// Returns the state for a log that restarts at the end of `tier`. If the right store has lost
    /// it, the replica does without: waiting would not bring it back.
    pub(crate) async fn state_at_end(&self, tier: Tier) -> Result<Bytes, RemoteError> {
        let Some(head) = tier.live_head() else {
            return Ok(Bytes::new());
        };
        match self.state(head.key).await {
            Err(error)
                if error.is_lost()
                    && self.remote.accepts_uploads()
                    && self.tier.get().head == tier.head =>
            {
                tracing::warn!(partition = %self.partition, %error, "a replica starts without the producers of its tiered records");
                Ok(Bytes::new())
            }
            state => state,
        }
    }
}

/// Converts directories to the form that [`Tier`] takes.
pub(crate) fn borrowed(directories: &[Rc<Directory>]) -> Vec<&Directory> {
    directories.iter().map(|it| &**it).collect()
}
