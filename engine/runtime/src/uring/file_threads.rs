//! The helper threads for blocking file operations.
//!
//! A thread that is blocked on a hung disk cannot be interrupted, so each data directory has its
//! own threads and queue. One more pool serves all other paths. Threads start on demand, and
//! all but the last of a pool end when they are idle.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use std::thread;
use std::time::Duration;

use types::Monotonic;

use super::priority::Priority;
use super::reclaim::Reclaimer;
use super::{clock, sys};
use crate::oneshot::{Sender, oneshot};
use crate::pending::Pending;
use crate::watch::Watch;

/// The threads of one pool. With two, one slow job such as a directory sync does not block the
/// rest.
const THREADS_MAX: usize = 2;

/// A thread ends after this long without a job.
const IDLE_MAX: Duration = Duration::from_secs(30);

type Job = Box<dyn FnOnce() + Send>;

/// The threads that one shard has for one directory and one kind of work.
pub(super) struct Pool {
    /// The name of the threads.
    name: &'static str,
    threads_max: usize,
    priority: Priority,
    /// `None` for the pool that serves all other paths.
    directory: Option<PathBuf>,
    state: Mutex<PoolState>,
    has_job: Condvar,
    has_long_job: AtomicBool,
    /// The start of each read in the directory, also of those that need no thread.
    reads: Pending<Monotonic>,
    pub(super) reclaimer: Arc<Reclaimer>,
}

/// The right to occupy one thread of a pool for a long time, which leaves the other one free.
pub(super) struct LongJob(Arc<Pool>);

impl LongJob {
    /// Returns `None` if a shard already has this right.
    pub(super) fn try_begin(pool: &Arc<Pool>) -> Option<Self> {
        let is_taken = pool.has_long_job.swap(true, Ordering::Acquire);
        (!is_taken).then(|| Self(Arc::clone(pool)))
    }
}

impl Drop for LongJob {
    fn drop(&mut self) {
        self.0.has_long_job.store(false, Ordering::Release);
    }
}

#[derive(Default)]
struct PoolState {
    /// The queued jobs, each with its caller's number if it has a caller.
    jobs: VecDeque<(Option<Caller>, Job)>,
    threads: usize,
    idle: usize,
    has_warned: bool,
}

/// Identifies a waiting future by the address of its shard's [`Finished`] and its number there.
type Caller = (usize, u64);

/// A shard's pools, and its tasks that are waiting for a job.
pub(super) struct FileThreads {
    directories: RefCell<Vec<Arc<Pool>>>,
    others: Arc<Pool>,
    waiting: RefCell<BTreeMap<u64, Sender<()>>>,
    /// The flags that other threads set by reporting their numbers.
    signals: RefCell<BTreeMap<u64, Weak<Watch<bool>>>>,
    next_number: Cell<u64>,
    finished: Arc<Finished>,
}

/// The jobs that have finished since the shard last collected them.
struct Finished {
    numbers: Mutex<Vec<u64>>,
    /// Lets the pump skip the lock.
    has_any: AtomicBool,
    eventfd: OwnedFd,
}

impl FileThreads {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            directories: RefCell::default(),
            others: Pool::new("files", None, THREADS_MAX, Priority::Files),
            waiting: RefCell::default(),
            signals: RefCell::default(),
            next_number: Cell::new(0),
            finished: Arc::new(Finished {
                numbers: Mutex::default(),
                has_any: AtomicBool::new(false),
                eventfd: sys::event_fd(0, libc::EFD_NONBLOCK)?,
            }),
        })
    }

    /// Returns the eventfd to register with epoll, which signals that a job has finished.
    pub(super) fn eventfd(&self) -> BorrowedFd<'_> {
        self.finished.eventfd.as_fd()
    }

    /// Gives a directory its own pool, unless it has one.
    pub(super) fn add_directory(&self, path: &Path) {
        let mut directories = self.directories.borrow_mut();
        if directories.iter().all(|it| it.directory() != Some(path)) {
            directories.push(Pool::new("files", Some(path), THREADS_MAX, Priority::Files));
        }
    }

    pub(super) fn directory_count(&self) -> usize {
        self.directories.borrow().len()
    }

    /// Returns whether no job is queued or running.
    pub(super) fn is_idle(&self) -> bool {
        let directories = self.directories.borrow();
        directories.iter().chain([&self.others]).all(|pool| {
            let state = lock(&pool.state);
            state.jobs.is_empty() && state.idle == state.threads
        })
    }

    /// Returns the pool of the innermost directory that contains `path`.
    pub(super) fn pool_of(&self, path: &Path) -> Arc<Pool> {
        let directories = self.directories.borrow();
        let contains = |pool: &&Arc<Pool>| pool.directory().is_some_and(|it| path.starts_with(it));
        let candidates = directories.iter().filter(contains);
        let innermost = candidates.max_by_key(|pool| pool.directory());
        Arc::clone(innermost.unwrap_or(&self.others))
    }

    /// Runs `work` on a pool, which may be another shard's, and returns its result.
    ///
    /// Dropping the future cancels a job that has not started, so requests that give up on a hung
    /// disk leave nothing in its queue.
    pub(super) async fn run<T: Send + 'static>(
        self: Rc<Self>,
        pool: &Arc<Pool>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let (done, is_done) = oneshot();
        self.waiting.borrow_mut().insert(number, done);
        let result = Arc::new(Mutex::new(None));
        let (slot, finished) = (Arc::clone(&result), Arc::clone(&self.finished));
        let job = move || {
            // A panic would leave the caller waiting forever, so it is resumed there.
            let outcome = catch_unwind(AssertUnwindSafe(work));
            *lock(&slot) = Some(outcome);
            drop(slot);
            finished.add(number);
        };
        let caller = (Arc::as_ptr(&self.finished).addr(), number);
        let _cancel = CancelOnDrop {
            threads: &self,
            pool,
            caller,
        };
        pool.submit(Some(caller), Box::new(job));
        is_done.await.expect("only this future removes its sender");
        let outcome = lock(&result).take().expect("the job has finished");
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Returns a waker with which any thread can have the shard set a flag.
    pub(super) fn waker_for(&self, flag: &Rc<Watch<bool>>) -> Waker {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let mut signals = self.signals.borrow_mut();
        signals.retain(|_, flag| flag.strong_count() > 0);
        signals.insert(number, Rc::downgrade(flag));
        let finished = Arc::clone(&self.finished);
        Waker::from(Arc::new(Signal { finished, number }))
    }

    /// Wakes the tasks whose jobs have finished, and returns their number.
    pub(super) fn collect(&self) -> usize {
        let has_any = &self.finished.has_any;
        if !has_any.load(Ordering::Acquire) {
            return 0;
        }
        let numbers = {
            let mut numbers = lock(&self.finished.numbers);
            has_any.store(false, Ordering::Release);
            std::mem::take(&mut *numbers)
        };
        for number in &numbers {
            let done = self.waiting.borrow_mut().remove(number);
            // The caller may have stopped waiting.
            done.map(|done| done.send(()).ok());
            if let Some(flag) = self.signals.borrow().get(number).and_then(Weak::upgrade) {
                flag.set(true);
            }
        }
        numbers.len()
    }
}

impl Finished {
    fn add(&self, number: u64) {
        {
            let mut numbers = lock(&self.numbers);
            numbers.push(number);
            self.has_any.store(true, Ordering::Release);
        }
        sys::event_add(self.eventfd.as_fd(), 1).expect("the counter does not overflow");
    }
}

struct Signal {
    finished: Arc<Finished>,
    number: u64,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.finished.add(self.number);
    }
}

struct CancelOnDrop<'a> {
    threads: &'a FileThreads,
    pool: &'a Pool,
    caller: Caller,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let waiting = self.threads.waiting.borrow_mut().remove(&self.caller.1);
        if waiting.is_none() {
            return;
        }
        let mut state = lock(&self.pool.state);
        let index = state.jobs.iter().position(|it| it.0 == Some(self.caller));
        let job = index.and_then(|index| state.jobs.remove(index));
        // Dropping the job may close a file, which submits another.
        drop(state);
        drop(job);
    }
}

impl Pool {
    pub(super) fn new(
        name: &'static str,
        directory: Option<&Path>,
        threads_max: usize,
        priority: Priority,
    ) -> Arc<Self> {
        Arc::new(Self {
            name,
            threads_max,
            priority,
            directory: directory.map(Path::to_owned),
            state: Mutex::default(),
            has_job: Condvar::new(),
            has_long_job: AtomicBool::new(false),
            reads: Pending::new(),
            reclaimer: Arc::default(),
        })
    }

    pub(super) fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    /// Counts a read as pending until the result is dropped. Any thread may call this.
    pub(super) fn begin_read(&self) -> Arc<Monotonic> {
        self.reads.begin(clock::now())
    }

    pub(super) fn pending_read_age(&self) -> Duration {
        let oldest = self.reads.oldest(|_| true);
        oldest.map_or(Duration::ZERO, |it| clock::now().since(*it))
    }

    /// Runs `work` without waiting for it. Any thread may call this.
    pub(super) fn run_detached(self: &Arc<Self>, work: impl FnOnce() + Send + 'static) {
        self.submit(None, Box::new(work));
    }

    /// Queues a job. If the pool has no thread and cannot start one, the caller runs it.
    fn submit(self: &Arc<Self>, caller: Option<Caller>, job: Job) {
        let mut state = lock(&self.state);
        if state.jobs.len() >= state.idle && state.threads < self.threads_max {
            let pool = Arc::clone(self);
            let builder = thread::Builder::new().name(self.name.to_owned());
            match builder.spawn(move || pool.work()) {
                Ok(_) => state.threads += 1,
                Err(_) if state.threads > 0 => {}
                Err(error) => {
                    let has_warned = std::mem::replace(&mut state.has_warned, true);
                    drop(state);
                    if !has_warned {
                        tracing::warn!(
                            %error,
                            "no helper thread can be started, so a slow disk will block the \
                             shard; raise the limit on processes"
                        );
                    }
                    return job();
                }
            }
        }
        state.jobs.push_back((caller, job));
        drop(state);
        self.has_job.notify_one();
    }

    /// The body of a thread.
    fn work(self: &Arc<Self>) {
        // The thread has inherited the affinity of its shard, with which it must not compete.
        if let Err(error) = sys::unpin() {
            tracing::debug!(%error, "a helper thread stays on the core of its shard");
        }
        self.priority.apply();
        loop {
            let mut state = lock(&self.state);
            state.idle += 1;
            let waited = self
                .has_job
                .wait_timeout_while(state, IDLE_MAX, |state| state.jobs.is_empty());
            (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            state.idle -= 1;
            let Some((_, job)) = state.jobs.pop_front() else {
                // The process may be at its limit on threads when the next job arrives.
                if state.threads == 1 && Arc::strong_count(self) > 1 {
                    continue;
                }
                state.threads -= 1;
                return;
            };
            drop(state);
            job();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
