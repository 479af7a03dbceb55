//! The objects of one tiered partition: their names, footers and directories.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use object_store::{Error, Listing, Range};
use runtime::Watch;
use storage::{FOOTER_READ_SIZE, Footer, FooterError, NewObject};
use tier::{Commit, Directory, Entry, Key, Object, Tier, TierName};
use types::{Monotonic, Offset, TimestampMs, TopicPartition};

use super::cache::Index;
use super::error::RemoteError;
use super::service::{Pages, Remote};
use crate::mutants::{Mutant, is_on};

/// An object whose downloads have failed for this long is reported, and is bypassed if others work.
const UNREADABLE_AFTER: Duration = Duration::from_secs(2);

/// The time for which a replica tries to get its producers from such an object.
const STATE_WAIT_MAX: Duration = Duration::from_secs(15);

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
    /// The latest offset whose object is lost, or else one whose downloads keep failing.
    pub(super) damage: RefCell<Option<(Offset, RemoteError)>>,
    /// The latest directory that has replaced a lost one.
    rebuilt: RefCell<Option<Rc<Directory>>>,
    /// A head that keeps failing, and the time since which another object has worked.
    refused_since: Cell<Option<(Key, Monotonic)>>,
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
            refused_since: Cell::new(None),
        }
    }

    pub(crate) fn name(&self, key: Key) -> String {
        format!("{}{key}", self.prefix)
    }

    /// Returns whether the last download from an object has failed. The next one may take long.
    pub(crate) fn is_failing(&self, key: Key) -> bool {
        (self.remote.store()).is_ok_and(|it| it.is_failing(&self.name(key)))
    }

    /// Returns whether the downloads from an object keep failing, possibly with all others.
    pub(super) fn is_unreadable(&self, key: Key) -> bool {
        (self.remote.store()).is_ok_and(|it| it.failing_for(&self.name(key)) >= UNREADABLE_AFTER)
            && !is_on(Mutant::UnreadableObjectAwaited)
    }

    /// Downloads a range of an object, and reports the object if that keeps failing.
    pub(super) async fn get(&self, key: Key, range: Range) -> Result<Bytes, RemoteError> {
        let name = self.name(key);
        let got = self.remote.get(&name, range).await;
        if let Err(RemoteError::Unavailable(Error::Failed { cause, text })) = &got
            && self.is_unreadable(key)
            && self.lost_offset().is_none()
        {
            let text = format!("object {name} cannot be read: {text}; {}", cause.hint());
            self.report(key, RemoteError::Unavailable(Error::failed(*cause, text)));
        }
        got
    }

    /// Makes an object the partition's fault, until its last record can be read.
    pub(super) fn report(&self, key: Key, error: RemoteError) {
        if let Some(last) = Offset::new(key.end.get() - 1) {
            self.damage.replace(Some((last, error)));
        }
    }

    /// Returns an offset of the partition whose object is known to be missing or damaged.
    pub(crate) fn lost_offset(&self) -> Option<Offset> {
        let damage = self.damage.borrow();
        let (offset, error) = damage.as_ref()?;
        (error.is_lost() && *offset >= self.tier.get().start_or_zero()).then_some(*offset)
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
        let (parts, crc) = content.finish(&name, object.commit.start, &object.directory.to_bytes());
        let footer = parts.last().cloned().unwrap_or_default();
        self.remote.put(&name, parts, Some(crc)).await?;
        let decoded = self.decode(object.key, &footer);
        (decoded.map(drop)).map_err(|error| RemoteError::damaged(&name, error))
    }

    /// Returns an object's footer, from the cache if possible.
    pub(crate) async fn index(&self, key: Key) -> Result<Index, RemoteError> {
        let cached = self.remote.footers.borrow().get(self.id, key);
        if let Some(index) = cached {
            return Ok(index);
        }
        self.download_index(key).await
    }

    /// Downloads an object's footer, and once more if it fails its checksum.
    pub(super) async fn download_index(&self, key: Key) -> Result<Index, RemoteError> {
        let (name, mut size, mut retries) = (self.name(key), FOOTER_READ_SIZE, 1);
        loop {
            let suffix = self.get(key, Range::Last(size)).await?;
            match self.decode(key, &suffix) {
                Ok(index) => return Ok(index),
                Err(FooterError::Short(needed)) if needed > size => size = needed,
                Err(_) if retries > 0 => retries -= 1,
                Err(error) => return Err(RemoteError::damaged(&name, error)),
            }
        }
    }

    fn decode(&self, key: Key, suffix: &[u8]) -> Result<Index, FooterError> {
        let mut footer = Footer::decode(&self.name(key), suffix)?;
        // Concurrent downloads of a footer then share one copy.
        let cached = self.remote.footers.borrow().get(self.id, key);
        if let Some(index) = cached {
            return Ok(index);
        }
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

    /// Returns the directory of a page. If its footer is lost or unreadable, that of the object
    /// before it serves instead, so that only the records of one object are affected.
    pub(crate) async fn directory(&self, page: Entry) -> Result<Rc<Directory>, RemoteError> {
        let rebuilt = || {
            self.rebuilt
                .borrow()
                .clone()
                .filter(|it| it.key() == page.key)
        };
        if let Some(rebuilt) = rebuilt().filter(|_| self.is_failing(page.key)) {
            return Ok(rebuilt);
        }
        match self.index(page.key).await {
            Err(error) if error.is_lost() || self.is_unreadable(page.key) => match rebuilt() {
                Some(rebuilt) => Ok(rebuilt),
                None => Box::pin(self.rebuild(page)).await,
            },
            found => found.map(|it| it.directory),
        }
    }

    async fn rebuild(&self, page: Entry) -> Result<Rc<Directory>, RemoteError> {
        let previous = self.predecessor(page.key).await?;
        // The failure may have been that of the whole store, which has just returned.
        let error = match self.index(page.key).await {
            Ok(index) => return Ok(index.directory),
            Err(error) => error,
        };
        let page_length = self.remote.config.remote.page_length;
        let rebuilt = (self.tier.get()).rebuild_directory(page, previous.as_deref(), page_length);
        let rebuilt = Rc::new(rebuilt.ok_or_else(|| error.clone())?);
        let last = rebuilt.entries_from(Offset::ZERO).last();
        if error.is_lost() && last.is_some_and(|it| it.key == page.key) {
            self.report(page.key, error);
        }
        self.rebuilt.replace(Some(Rc::clone(&rebuilt)));
        Ok(rebuilt)
    }

    /// Downloads the directory of the object before `key`, which also shows that the store works.
    async fn predecessor(&self, key: Key) -> Result<Option<Rc<Directory>>, RemoteError> {
        let mut pages = self.list();
        while let Some(keys) = pages.next_page(Key::parse).await? {
            if let Some(previous) = keys.into_iter().find(|&it| key.follows(it)) {
                return Ok(Some(self.download_index(previous).await?.directory));
            }
        }
        Ok(None)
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
            let bytes = self.get(key, Range::At { position, size }).await?;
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
    /// it, or keeps refusing only that object, the replica does without instead of waiting forever.
    pub(crate) async fn state_at_end(&self, tier: Tier) -> Result<Bytes, RemoteError> {
        let Some(head) = tier.live_head() else {
            return Ok(Bytes::new());
        };
        let is_refused = Box::pin(self.is_refused(head.key)).await;
        match self.state(head.key).await {
            Err(error)
                if (error.is_lost() || (is_refused && self.is_unreadable(head.key)))
                    && self.remote.accepts_uploads()
                    && self.tier.get().head == tier.head =>
            {
                tracing::warn!(partition = %self.partition, %error, "a replica starts without the producers of its tiered records");
                Ok(Bytes::new())
            }
            state => state,
        }
    }

    /// Returns whether an object has kept failing while another has worked in every call.
    async fn is_refused(&self, key: Key) -> bool {
        if !self.is_unreadable(key) || !self.serves_other_than(key).await {
            self.refused_since.set(None);
            return false;
        }
        let known = self.refused_since.get().filter(|it| it.0 == key);
        let since = known.map_or_else(runtime::now, |it| it.1);
        self.refused_since.set(Some((key, since)));
        runtime::now().since(since) >= STATE_WAIT_MAX
    }

    async fn serves_other_than(&self, key: Key) -> bool {
        match self.predecessor(key).await {
            Ok(Some(_)) => true,
            Ok(None) => self.remote.check_downloads().await.is_ok(),
            Err(_) => false,
        }
    }
}

/// Converts directories to the form that [`Tier`] takes.
pub(crate) fn borrowed(directories: &[Rc<Directory>]) -> Vec<&Directory> {
    directories.iter().map(|it| &**it).collect()
}
