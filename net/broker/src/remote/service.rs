//! The state that the tiered partitions of a shard share: the store, its limits and the cache.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{NodeConfig, Pool, RemoteRates, remote_rates};
use controller::Image;
use object_store::{Cause, Listing, Range, Store};
use runtime::{LogRateLimiter, Semaphore, Sender, TaskGroup, Watch, oneshot};
use storage::ObjectLimits;
use tier::{CLAIMS, Commit};
use types::{ByteCount, Monotonic, TopicPartition};

use super::cache::{Blocks, Footers, Place};
use super::error::RemoteError;

/// The number of full objects that fit in each half of the pool.
const OBJECTS_PER_HALF: u64 = 4;

/// The number of commits in one request to the controller.
const COMMITS_MAX: usize = 1_000;

/// A throttled request looks this often whether the rate has changed.
const RATE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The result of the node's latest check of the cluster's claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimStatus {
    Unknown,
    /// The same, because the requests to the store keep failing.
    Unreachable,
    /// The store has the claim from before this node's start, as a copy of the store would.
    Inherited,
    /// The same, and the controller should have renewed it by now.
    Stale,
    Found,
    Missing,
}

/// A commit, and the sender that learns whether the controller has responded to it.
type Queued = ((TopicPartition, Commit), Sender<bool>);

pub(crate) struct Remote {
    pub(super) config: Arc<NodeConfig>,
    pub(super) image: Rc<RefCell<Image>>,
    shards: u16,
    /// Unset if the feature is disabled.
    store: OnceCell<Store>,
    cluster_id: OnceCell<String>,
    pub(crate) claim: Cell<ClaimStatus>,
    /// Half of the pool.
    pub(crate) uploads: Semaphore,
    /// Limits the shard to one sweep at a time.
    pub(crate) sweeps: Semaphore,
    /// The number of downloads that have found a damaged or missing object.
    pub(crate) damaged_reads: Cell<u64>,
    pub(super) damage_warnings: LogRateLimiter,
    pub(super) blocks: Blocks,
    pub(super) footers: RefCell<Footers>,
    /// The downloads that are running or have just failed, by the offset that they were started
    /// for.
    pub(super) downloads: RefCell<BTreeMap<Place, Result<(), RemoteError>>>,
    /// The number of [`super::Objects`] so far.
    pub(super) created: Cell<u64>,
    pub(crate) tasks: TaskGroup,
    commits: RefCell<Vec<Queued>>,
    has_commits: Watch<()>,
    copies: Throttle,
    fetches: Throttle,
}

impl Remote {
    pub(crate) fn new(config: &Arc<NodeConfig>, image: &Rc<RefCell<Image>>, shards: u16) -> Self {
        let half = config.pool_size(Pool::Remote, shards).0 / 2;
        let half = half.min(OBJECTS_PER_HALF * config.remote.object_size_max.0);
        Self {
            config: Arc::clone(config),
            image: Rc::clone(image),
            shards,
            store: OnceCell::new(),
            cluster_id: OnceCell::new(),
            claim: Cell::new(ClaimStatus::Unknown),
            uploads: Semaphore::new(half),
            sweeps: Semaphore::new(1),
            damaged_reads: Cell::new(0),
            damage_warnings: LogRateLimiter::default(),
            blocks: Blocks::new(half - half / 8),
            footers: RefCell::default(),
            downloads: RefCell::default(),
            created: Cell::new(0),
            tasks: TaskGroup::new(),
            commits: RefCell::default(),
            has_commits: Watch::new(()),
            copies: Throttle::new(),
            fetches: Throttle::new(),
        }
    }

    /// Replaces the configured store. Panics after [`Self::open`].
    pub(crate) fn set_store(&self, store: Store) {
        assert!(self.store.set(store).is_ok(), "a shard has one store");
    }

    /// Prepares the configured store, without any I/O.
    pub(crate) fn open(&self, cluster_id: &str) {
        self.cluster_id.get_or_init(|| cluster_id.to_owned());
        if let Some(settings) = self.config.remote_store() {
            self.store.get_or_init(|| Store::open(&settings));
        }
    }

    pub(crate) fn store(&self) -> Result<&Store, RemoteError> {
        self.store.get().ok_or(RemoteError::Disabled)
    }

    /// Returns whether this node may delete objects, and evict tiered records.
    pub(crate) fn is_claimed(&self) -> bool {
        !matches!(
            self.claim.get(),
            ClaimStatus::Unknown | ClaimStatus::Unreachable | ClaimStatus::Missing
        )
    }

    /// Returns whether the store is known to be the controller's, and not a copy of it.
    pub(crate) fn accepts_uploads(&self) -> bool {
        self.claim.get() == ClaimStatus::Found
    }

    /// Returns the store's name for something below the cluster's prefix.
    pub(crate) fn name(&self, relative: &str) -> String {
        let cluster_id = self.cluster_id.get().expect("the shard is open");
        format!("{cluster_id}/{relative}")
    }

    pub(crate) fn object_limits(&self) -> ObjectLimits {
        ObjectLimits {
            size_max: ByteCount(self.uploads.capacity() / OBJECTS_PER_HALF),
            block_size_max: self.config.remote.block_size_max,
        }
    }

    pub(super) fn footers_size_max(&self) -> u64 {
        self.uploads.capacity() / 8
    }

    /// Returns the memory that is charged to the pool.
    pub(crate) fn memory(&self) -> ByteCount {
        let uploads = self.uploads.capacity() - self.uploads.available();
        ByteCount(uploads + self.blocks.size() + self.footers.borrow().size)
    }

    pub(crate) fn drop_idle_blocks(&self) {
        self.blocks.drop_idle();
    }

    pub(crate) async fn put(
        &self,
        name: &str,
        parts: Vec<Bytes>,
        crc: Option<u32>,
    ) -> Result<(), RemoteError> {
        let put = self.store()?.put(name, parts, crc).await;
        put.map_err(RemoteError::Unavailable)
    }

    pub(super) async fn get(&self, name: &str, range: Range) -> Result<Bytes, RemoteError> {
        let got = self.store()?.get(name, range).await;
        got.map_err(|error| match error.cause() {
            None => RemoteError::Missing(name.to_owned()),
            Some(Cause::Archived) => RemoteError::damaged(name, error),
            Some(_) => RemoteError::Unavailable(error),
        })
    }

    /// Downloads the claim. A listing would also succeed while the store refuses all downloads.
    pub(crate) async fn check_downloads(&self) -> Result<(), RemoteError> {
        let claim = self.image.borrow().claim().name;
        let name = self.name(&format!("{CLAIMS}{claim}"));
        self.get(&name, Range::Last(1)).await.map(drop)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), RemoteError> {
        let deleted = self.store()?.delete(name).await;
        deleted.map_err(RemoteError::Unavailable)
    }

    pub(crate) fn list<'a>(&'a self, prefix: &'a str, listing: Listing) -> Pages<'a> {
        Pages {
            remote: self,
            prefix,
            listing,
            token: None,
            is_complete: false,
        }
    }

    /// Waits until the limit on uploads allows `size` more bytes.
    pub(super) async fn throttle_copy(&self, size: u64) {
        self.copies.admit(size, || self.rate(|it| it.copy)).await;
    }

    pub(super) async fn throttle_fetch(&self, size: u64) {
        self.fetches.admit(size, || self.rate(|it| it.fetch)).await;
    }

    fn rate(&self, select: fn(RemoteRates) -> Option<u64>) -> Option<u64> {
        let of_node = select(remote_rates(&self.config, &self.image.borrow()))?;
        Some((of_node / u64::from(self.shards)).max(1))
    }

    /// Sends a commit with the shard's next batch. Returns whether the controller has responded, in
    /// which case the image shows the outcome. Otherwise the commit may still take effect.
    pub(super) async fn commit(&self, partition: TopicPartition, commit: Commit) -> bool {
        let (sender, receiver) = oneshot();
        (self.commits.borrow_mut()).push(((partition, commit), sender));
        self.has_commits.set(());
        receiver.await == Ok(true)
    }

    /// Waits for commits, and takes a batch of them.
    pub(crate) async fn take_commits(&self) -> Vec<Queued> {
        let has_commits = |(): &()| !self.commits.borrow().is_empty();
        self.has_commits.wait_until(has_commits).await;
        let mut commits = self.commits.borrow_mut();
        let count = commits.len().min(COMMITS_MAX);
        commits.drain(..count).collect()
    }
}

/// A listing in progress.
pub(crate) struct Pages<'a> {
    remote: &'a Remote,
    prefix: &'a str,
    listing: Listing,
    token: Option<String>,
    is_complete: bool,
}

impl Pages<'_> {
    /// Returns those names of the next page that `parse` accepts, or `None` after the last page.
    /// `parse` gets them without the prefix.
    pub(crate) async fn next_page<T>(
        &mut self,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Option<Vec<T>>, RemoteError> {
        if self.is_complete {
            return Ok(None);
        }
        let (store, token) = (self.remote.store()?, self.token.clone());
        let page = store.list(self.prefix, self.listing, token).await;
        let page = page.map_err(RemoteError::Unavailable)?;
        self.is_complete = page.next.is_none();
        self.token = page.next;
        let parse = |name: &String| parse(name.strip_prefix(self.prefix)?);
        Ok(Some(page.names.iter().filter_map(parse).collect()))
    }
}

/// Spaces requests so that their bytes stay within a rate that may change at any time.
struct Throttle {
    next_in_line: Semaphore,
    /// The start and the size of the previous request.
    previous: Cell<(Monotonic, u64)>,
}

impl Throttle {
    fn new() -> Self {
        Self {
            next_in_line: Semaphore::new(1),
            previous: Cell::new((Monotonic::ZERO, 0)),
        }
    }

    async fn admit(&self, size: u64, rate: impl Fn() -> Option<u64>) {
        let _next = self.next_in_line.acquire(1).await;
        let (began, previous) = self.previous.get();
        while let Some(rate) = rate() {
            let due = began.after(Duration::from_micros(previous * 1_000_000 / rate));
            let left = due.since(runtime::now());
            if left.is_zero() {
                break;
            }
            runtime::sleep(left.min(RATE_CHECK_INTERVAL)).await;
        }
        self.previous.set((runtime::now(), size));
    }
}
