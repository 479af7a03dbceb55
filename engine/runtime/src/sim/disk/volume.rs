//! A host's disk, which persists across process restarts.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use types::Monotonic;

use super::content::Survival;
use super::inode::{Inode, Space};
use super::namespace::{Namespace, NodeId};
use crate::pending::Pending;
use crate::sim::faults::{DiskError, DiskPlan, FileSystem, Operation, SpaceLimit};
use crate::sim::rng::Rng;

/// Linux error numbers, from errno(3).
const EIO: i32 = 5;

const ENOSPC: i32 = 28;

const EDQUOT: i32 = 122;

const EMFILE: i32 = 24;

/// The completion of an operation, with its kind and the path that it concerns.
type Held = (Operation, PathBuf, Box<dyn FnOnce()>);

pub(crate) struct Disk {
    pub(crate) names: RefCell<Namespace>,
    pub(crate) space: Arc<Mutex<Space>>,
    plan: RefCell<DiskPlan>,
    pub(crate) file_system: Cell<FileSystem>,
    /// The lock files that are currently held.
    pub(crate) locks: RefCell<BTreeSet<NodeId>>,
    /// The number of operations submitted so far.
    operations: Cell<u64>,
    /// The number of crashes so far. Operations on handles from an earlier generation fail.
    generation: Cell<u64>,
    /// The time at which a disk with limits has served all writes submitted so far.
    free_at: Cell<Monotonic>,
    /// The directories that hang, each with the only kind of operation that does, or `None` for all.
    hung: RefCell<BTreeMap<PathBuf, Option<Operation>>>,
    /// The operations that wait for a hung directory, in the order in which they were due.
    held: RefCell<Vec<Held>>,
    /// The path and the start of each read.
    pub(crate) reads: Pending<(PathBuf, Monotonic)>,
}

impl Disk {
    pub(crate) fn new() -> Self {
        let plan = DiskPlan::default();
        Self {
            names: RefCell::default(),
            space: Arc::new(Mutex::new(Space::new(plan.capacity.0))),
            plan: RefCell::new(plan),
            file_system: Cell::default(),
            locks: RefCell::default(),
            generation: Cell::new(0),
            operations: Cell::new(0),
            free_at: Cell::new(Monotonic::ZERO),
            hung: RefCell::default(),
            held: RefCell::default(),
            reads: Pending::new(),
        }
    }

    pub(crate) fn operations(&self) -> u64 {
        self.operations.get()
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.get()
    }

    pub(crate) fn used(&self) -> types::ByteCount {
        let space = self.lock_space().disk_space();
        types::ByteCount(space.total.0 - space.free.0)
    }

    pub(crate) fn set_plan(&self, plan: DiskPlan) {
        self.lock_space().set_capacity(plan.capacity.0);
        self.plan.replace(plan);
    }

    pub(crate) fn hang(&self, directory: &Path, only: Option<Operation>) {
        self.hung.borrow_mut().insert(directory.to_owned(), only);
    }

    /// Ends the hang of a directory, and completes the operations that have waited for it.
    pub(crate) fn resume(&self, directory: &Path) {
        self.hung.borrow_mut().remove(directory);
        for (operation, path, complete) in self.held.take() {
            self.complete_unless_hung(operation, path, complete);
        }
    }

    /// Completes an operation that is due, or holds it while its directory hangs.
    pub(crate) fn complete_unless_hung(
        &self,
        operation: Operation,
        path: PathBuf,
        complete: Box<dyn FnOnce()>,
    ) {
        let is_hung = self.hung.borrow().iter().any(|(directory, only)| {
            path.starts_with(directory) && only.is_none_or(|it| it == operation)
        });
        if is_hung {
            self.held.borrow_mut().push((operation, path, complete));
        } else {
            complete();
        }
    }

    /// Drops the held operations, whose process has ended.
    pub(crate) fn drop_held(&self) {
        drop(self.held.take());
    }

    pub(crate) fn limit_descriptors(&self, count: Option<u64>) {
        self.lock_space().limit_descriptors(count);
    }

    /// Fails with `EMFILE` if the open file limit is reached.
    pub(crate) fn check_descriptors(&self) -> io::Result<()> {
        if self.lock_space().may_open() {
            Ok(())
        } else {
            Err(io::Error::from_raw_os_error(EMFILE))
        }
    }

    fn lock_space(&self) -> MutexGuard<'_, Space> {
        self.space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts an operation, and returns its latency and injected failure, if any.
    pub(crate) fn begin(
        &self,
        operation: Operation,
        path: &Path,
        rng: &mut Rng,
    ) -> (Duration, Option<Failure>) {
        self.operations.set(self.operations.get() + 1);
        let mut plan = self.plan.borrow_mut();
        let delay = plan.delay(operation, rng);
        match plan.next_fault(operation, path) {
            Some(DiskError::Delay(more)) => (delay + more, None),
            Some(DiskError::Io) => (delay, Some(Failure::Io)),
            Some(DiskError::Short) => (delay, Some(Failure::Short)),
            Some(DiskError::Full) => (delay, Some(plan.space_limit.failure())),
            None => (delay, None),
        }
    }

    /// Queues a write of `size` bytes behind the earlier ones, and returns its additional delay.
    pub(crate) fn throttle(&self, now: Monotonic, size: u64) -> Duration {
        let service_time = self.plan.borrow().service_time(size);
        if service_time.is_zero() {
            return Duration::ZERO;
        }
        self.free_at.update(|at| at.max(now).after(service_time));
        self.free_at.get().since(now)
    }

    /// Returns the failure for an operation that runs out of space.
    pub(crate) fn full(&self) -> Failure {
        self.plan.borrow().space_limit.failure()
    }

    /// Creates an empty file that is not in any directory yet.
    pub(crate) fn new_file(&self) -> Inode {
        Inode::new(&self.space)
    }

    /// Simulates a power failure.
    pub(crate) fn fail_power(&self, rng: &mut Rng) {
        let survival = Survival::draw(rng);
        self.next_generation();
        let mut names = self.names.borrow_mut();
        names.fail_power(rng, survival);
        for inode in names.files() {
            inode.lock().content.fail_power(rng, survival);
            inode.trim();
        }
    }

    /// Simulates a process crash, after which the machine keeps running.
    pub(crate) fn fail_process(&self, rng: &mut Rng) {
        self.next_generation();
        for inode in self.names.borrow().files() {
            inode.lock().content.fail_process(rng);
        }
    }

    fn next_generation(&self) {
        self.generation.set(self.generation.get() + 1);
        self.locks.borrow_mut().clear();
        self.drop_held();
        self.free_at.set(Monotonic::ZERO);
    }
}

/// The failure that a submitted operation will report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Io,
    Short,
    Full,
    QuotaExceeded,
}

impl Failure {
    /// Returns whether the disk or the quota is full.
    pub(crate) fn is_full(self) -> bool {
        matches!(self, Self::Full | Self::QuotaExceeded)
    }
}

impl SpaceLimit {
    fn failure(self) -> Failure {
        match self {
            Self::Disk => Failure::Full,
            Self::Quota => Failure::QuotaExceeded,
        }
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        match failure {
            // Only writes can be short. Other operations fail with `EIO` instead.
            Failure::Io | Failure::Short => Self::from_raw_os_error(EIO),
            Failure::Full => Self::from_raw_os_error(ENOSPC),
            Failure::QuotaExceeded => Self::from_raw_os_error(EDQUOT),
        }
    }
}
