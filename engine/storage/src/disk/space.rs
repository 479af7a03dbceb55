//! The owner of a store's disk space: whatever the store has accepted, it can replay on a full disk.
//!
//! Accepted batches are in the journal, whose space is preallocated, but they still need space in
//! their segments. That is the store's *debt*. Its reserve file always covers the debt and the files
//! that a start writes: [`Space::admit`] accepts no batch beyond that, and nothing shrinks the file
//! below it. `coverage` has the arithmetic.
//!
//! The disk counts as full once the reserve cannot grow or another allocation fails. The spare part
//! of the reserve is then released, and the tails are written out into that space, which lowers the
//! debt and makes more of the reserve spare. If another program takes the space instead, the
//! write-outs wait, and the debt stays covered. Appends resume once the whole reserve fits again.
//!
//! Use [`Space::retry_while_full`] for required work that can wait, [`Space::try_with_reserve`] for
//! deletions and snapshots, and the `reclaim` module during a start. An exhausted quota counts as a
//! full disk.

use std::cell::Cell;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use runtime::{DiskSpace, File, Semaphore, Synced, Watch, WriteBuffer, is_disk_full};
use types::{ByteCount, Monotonic};

use super::coverage::{Coverage, Priority};
use super::reserve::Reserve;
use crate::mutants::{self, Mutant};

/// The interval between retries on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The reserve shrinks to what the highest debt within this time has needed.
const SHRINK_INTERVAL: Duration = Duration::from_secs(30);

/// How much free space a data directory has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceLevel {
    Ample,
    /// Less than 5% of the disk is free.
    Low,
    /// A shard that has released its reserve could not allocate it again.
    Full,
}

impl SpaceLevel {
    /// Classifies a file system on which each shard reserves `reserve` bytes.
    pub fn of(space: DiskSpace, reserve: ByteCount) -> Self {
        if space.free < reserve {
            Self::Full
        } else if space.is_low() {
            Self::Low
        } else {
            Self::Ample
        }
    }
}

/// Returns the segment size at which the active segments of `logs` logs take half of the free space.
pub fn active_segment_share(space: DiskSpace, logs: usize) -> ByteCount {
    ByteCount(space.free.0 / (2 * ByteCount::from(logs).0))
}

/// The reason why a batch is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Uncovered {
    /// The reserve must grow first.
    Growing,
    Full,
}

/// A refused batch that the reserve should make room for.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    size: u64,
    since: Monotonic,
}

/// One store's reserve, debt and disk-full state.
#[derive(Debug)]
pub(crate) struct Space {
    reserve: Reserve,
    /// A mutex for resizing the reserve.
    resizing: Semaphore,
    coverage: Cell<Coverage>,
    wanted: Cell<Option<Wanted>>,
    /// The highest debt since the reserve could last shrink.
    debt_max: Cell<u64>,
    shrink_at: Cell<Monotonic>,
    resume_at: Cell<Monotonic>,
    /// Whether [`Space::adjust`] has work to do.
    is_due: Watch<bool>,
    /// Until this is set, the reserve file belongs to the start of the node, and covers no batch.
    is_claimed: Watch<bool>,
    is_full: Watch<bool>,
    /// The number of tasks waiting in [`Space::retry_while_full`].
    waiting: Cell<usize>,
}

/// Counts as one task waiting for space until it is dropped.
struct Waiting<'a>(&'a Cell<usize>);

impl<'a> Waiting<'a> {
    fn new(count: &'a Cell<usize>) -> Self {
        count.set(count.get() + 1);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl Space {
    pub(crate) fn new(reserve: PathBuf, size: ByteCount, usual_size: ByteCount) -> Self {
        Self {
            reserve: Reserve::new(reserve, size),
            resizing: Semaphore::new(1),
            coverage: Cell::new(Coverage::new(size, usual_size)),
            wanted: Cell::new(None),
            debt_max: Cell::new(0),
            shrink_at: Cell::new(Monotonic::ZERO),
            resume_at: Cell::new(Monotonic::ZERO),
            is_due: Watch::new(false),
            is_claimed: Watch::new(false),
            is_full: Watch::new(false),
            waiting: Cell::new(0),
        }
    }

    /// Returns whether ordinary appends are being rejected for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// Checks that the reserve covers `size` more bytes of debt. If not, it is asked to grow.
    pub(crate) fn admit(&self, size: u64, priority: Priority) -> Result<(), Uncovered> {
        if self.is_full() {
            let is_covered = self.coverage.get().to_admit(size, priority) <= self.reserve.held();
            if !self.is_claimed.get() {
                self.wake();
            }
            let is_accepted = is_covered && priority != Priority::Ordinary;
            return is_accepted.then_some(()).ok_or(Uncovered::Full);
        }
        // The larger size counts only once the file has it, or a full disk would release nothing.
        let raised = self.coverage.get().for_append(size);
        if raised.to_admit(size, priority) <= self.reserve.held() {
            self.coverage.set(raised);
            return Ok(());
        }
        let known = self.wanted.get();
        self.wanted.set(Some(Wanted {
            size: size.max(self.wanted_size()),
            since: known.map_or_else(runtime::now, |it| it.since),
        }));
        self.wake();
        Err(Uncovered::Growing)
    }

    /// Adds the debt of a batch that [`Self::admit`] has accepted.
    pub(crate) fn charge(&self, size: u64) {
        if size > 0 {
            self.set_coverage(|it| it.debt += size);
            self.debt_max
                .update(|max| max.max(self.coverage.get().debt));
        }
    }

    /// Removes the debt of batches that are in their segments, or that no replay needs.
    pub(crate) fn settle(&self, size: u64) {
        self.set_coverage(|it| it.debt -= size);
    }

    /// Records the size of the table with the ends of the store's logs.
    pub(crate) fn set_table_size(&self, size: u64) {
        self.set_coverage(|it| it.table = size);
    }

    fn set_coverage(&self, change: impl FnOnce(&mut Coverage)) {
        let mut coverage = self.coverage.get();
        change(&mut coverage);
        self.coverage.set(coverage);
        if self.reserve.held() < coverage.growth_threshold()
            && self.is_claimed.get()
            && !self.is_full()
        {
            self.wake();
        }
    }

    fn wake(&self) {
        if !self.is_due.get() {
            self.is_due.set(true);
        }
    }

    fn wanted_coverage(&self) -> Coverage {
        (self.coverage.get()).for_append(self.wanted_size())
    }

    fn wanted_size(&self) -> u64 {
        self.wanted.get().map_or(0, |it| it.size)
    }

    /// Returns the time since which an append has been waiting for the reserve, without any progress.
    pub(crate) fn growing_since(&self) -> Option<Monotonic> {
        self.wanted
            .get()
            .filter(|_| !self.is_full())
            .map(|it| it.since.max(self.reserve.zeroed_at()))
    }

    /// Returns the limit on one write to a segment. On a full disk, it must fit into the released space.
    pub(crate) fn write_size_max(&self) -> u64 {
        if self.is_full() {
            self.coverage.get().headroom()
        } else {
            u64::MAX
        }
    }

    /// Returns the free space that a start must leave when it creates a journal.
    pub(crate) fn needed_by_start(&self) -> u64 {
        let coverage = self.coverage.get();
        coverage.replay() + coverage.headroom()
    }

    /// Returns how much of the free space a compaction or repair may take for its new file.
    ///
    /// It leaves as much as the reserve, so that it does not cause appends to be rejected. If they are
    /// rejected anyway, it may take everything, because compaction may be the only way to free space.
    pub(crate) fn room_for_rewrite(&self, space: DiskSpace) -> ByteCount {
        let for_others = if self.is_full() {
            0
        } else {
            self.reserve.size()
        };
        ByteCount(space.free.0.saturating_sub(for_others))
    }

    /// Takes over the reserve file, and waits until it has its size or the disk counts as full.
    pub(crate) async fn claim(&self) {
        self.wake();
        self.until_claimed().await;
    }

    pub(crate) async fn until_claimed(&self) {
        self.is_claimed.wait_until(|it| *it).await;
    }

    /// Waits until the reserve needs another size, and gives it that size as far as the disk allows.
    /// One task must call this in a loop.
    pub(crate) async fn adjust(&self) -> io::Result<()> {
        self.until_due().await;
        let _resizing = self.resizing.acquire(1).await;
        self.is_due.set(false);
        let is_first = !self.is_claimed.get();
        if is_first {
            self.reserve.adopt().await?;
        }
        if !self.is_full() {
            if self.grow(is_first).await? {
                self.shrink_if_unused().await?;
            } else {
                self.mark_full();
            }
        } else if self.waiting.get() == 0 && runtime::now() >= self.resume_at.get() {
            let began = runtime::now();
            if self.grow(true).await? {
                tracing::info!("the disk has free space again: accepting writes");
                self.is_full.set(false);
            } else if self.reserve.zeroed_at() > began {
                // The attempt has filled the disk with zeros, which must not happen most of the time.
                let pause = (runtime::now().since(began) * 20).min(SHRINK_INTERVAL);
                self.resume_at.set(runtime::now().after(pause));
            }
        }
        if self.is_full() {
            self.release_spare().await?;
            self.refill().await?;
            if is_first {
                // The next start needs whatever this one has left.
                self.reserve
                    .grow_towards(self.coverage.get().replay())
                    .await?;
            }
        } else if self
            .wanted_coverage()
            .to_admit(self.wanted_size(), Priority::Ordinary)
            <= self.reserve.held()
        {
            self.wanted.set(None);
        } else {
            self.wake();
        }
        if is_first {
            self.is_claimed.set(true);
        }
        Ok(())
    }

    async fn until_due(&self) {
        let due = self.is_due.wait_until(|it| *it);
        if self.is_full() && self.is_claimed.get() {
            runtime::race(due, runtime::sleep(RETRY_INTERVAL)).await;
        } else if self.reserve.held() > self.reserve.size() {
            runtime::race(due, runtime::sleep_until(self.shrink_at.get())).await;
        } else {
            due.await;
        }
    }

    /// Makes room for ordinary appends. Returns `false` if the disk lacks the space.
    async fn grow(&self, leaves_headroom: bool) -> io::Result<bool> {
        let mut coverage = self.wanted_coverage();
        coverage.debt += self.wanted_size();
        if self.reserve.held() >= coverage.growth_threshold() {
            return Ok(true);
        }
        let headroom = if leaves_headroom {
            coverage.headroom()
        } else {
            0
        };
        self.reserve.grow(coverage.target(), headroom).await
    }

    async fn shrink_if_unused(&self) -> io::Result<()> {
        let now = runtime::now();
        if now < self.shrink_at.get() {
            return Ok(());
        }
        self.shrink_at.set(now.after(SHRINK_INTERVAL));
        let mut coverage = self.wanted_coverage();
        coverage.debt = self.debt_max.replace(coverage.debt) + self.wanted_size();
        self.reserve.shrink(coverage.target()).await
    }

    async fn release_spare(&self) -> io::Result<()> {
        let mut coverage = self.coverage.get();
        if mutants::is_on(Mutant::FullDiskReleasesDebt) {
            coverage.debt = 0;
        }
        self.reserve.shrink(coverage.kept_when_full()).await
    }

    /// Restores what a start or the ends of transactions have used. It takes small steps, because the
    /// other shards need their share of the free space too.
    async fn refill(&self) -> io::Result<()> {
        let coverage = self.coverage.get();
        let next = coverage.refilled(self.reserve.held());
        if !self.reserve.grow(next, coverage.headroom()).await? {
            self.reserve.grow(coverage.replay(), 0).await?;
        }
        Ok(())
    }

    fn mark_full(&self) {
        if !self.is_full.get() {
            tracing::warn!("the disk is full: refusing writes until space is free");
            tracing::debug!(coverage = ?self.coverage.get(), reserve = ?self.reserve, "the reserve of the full disk");
            self.resume_at.set(runtime::now().after(RETRY_INTERVAL));
            self.is_full.set(true);
            if self.is_claimed.get() {
                self.wake();
            }
        }
    }

    /// Marks the disk as full and releases the spare part of the reserve. Returns whether that has freed
    /// any space.
    pub(crate) async fn report_full(&self) -> io::Result<bool> {
        let before = self.reserve.releases();
        self.mark_full();
        let _resizing = self.resizing.acquire(1).await;
        // Appends may have resumed during the wait.
        self.mark_full();
        self.release_spare().await?;
        Ok(self.reserve.releases() > before)
    }

    /// Runs `work`, and retries while the disk is full, releasing spare space first.
    ///
    /// Returns any other error immediately, and the disk-full error once `should_abort` returns
    /// true.
    pub(crate) async fn retry_while_full<T>(
        &self,
        should_abort: impl Fn() -> bool,
        work: impl AsyncFn() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut waiting = None;
        loop {
            let releases = self.reserve.releases();
            let error = match work().await {
                Err(error) if is_disk_full(&error) => error,
                other => return other,
            };
            Box::pin(self.report_full()).await?;
            // Another task may have released the space.
            let is_released = self.reserve.releases() > releases;
            // The first retry is immediate even without a reserve, because the work may allocate
            // less once the disk is marked as full.
            if is_released || waiting.is_none() {
                waiting.get_or_insert_with(|| Waiting::new(&self.waiting));
                continue;
            }
            if should_abort() {
                return Err(error);
            }
            runtime::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Writes a buffer, retrying like [`Space::retry_while_full`].
    ///
    /// Even an overwrite can need space on a copy-on-write file system.
    pub(crate) async fn write(
        &self,
        should_abort: impl Fn() -> bool,
        file: &File,
        buffer: impl Into<WriteBuffer>,
        position: u64,
        synced: Synced,
    ) -> io::Result<()> {
        let waiting = Cell::new(Some(buffer.into()));
        let write = async || {
            let buffer = waiting.take().expect("a failed write returns its buffer");
            let written = file.try_write_at(buffer, position, synced).await;
            written.map_err(|(buffer, error)| {
                waiting.set(Some(buffer));
                error
            })
        };
        self.retry_while_full(should_abort, write).await
    }

    /// Runs optional work. If the disk is full, releases spare space and retries once.
    pub(crate) async fn try_with_reserve<T>(
        &self,
        work: impl AsyncFn() -> io::Result<T>,
    ) -> io::Result<T> {
        match work().await {
            Err(error) if is_disk_full(&error) => {
                Box::pin(self.report_full()).await?;
                work().await
            }
            other => other,
        }
    }

    /// Waits for the first change of [`Self::is_full`] after this call.
    pub(crate) fn changed(&self) -> impl Future<Output = bool> {
        self.is_full.changed()
    }

    /// Waits until appends are accepted again.
    pub(crate) async fn until_not_full(&self) {
        self.is_full.wait_until(|is_full| !is_full).await;
    }

    /// Waits until the disk is full.
    pub(crate) async fn until_full(&self) {
        self.is_full.wait_until(|is_full| *is_full).await;
    }
}
