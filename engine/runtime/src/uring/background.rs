//! A shard's low-priority threads, for computations and blocking calls that would delay its requests.
//!
//! The kernel preempts these threads whenever the shard has work, which the shard's own scheduler
//! cannot do in the middle of a signature. They inherit the shard's affinity, so they take no
//! time from other pinned shards.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::thread;

use super::poller::Registration;
use super::priority::Priority;
use super::{context, sys};

/// The threads end once this is dropped and their jobs are done.
pub(crate) struct BackgroundThreads {
    name: &'static str,
    count_max: usize,
    count: Cell<usize>,
    /// A job whose caller has stopped waiting is freed at once, even if it is still queued.
    jobs: mpsc::Sender<Weak<dyn Run>>,
    queued: Arc<Mutex<mpsc::Receiver<Weak<dyn Run>>>>,
    /// Each job has a clone, including one that still runs although its caller has stopped waiting.
    unfinished: Arc<()>,
}

thread_local! {
    static FOR_COMPUTATIONS: Rc<BackgroundThreads> = Rc::new(BackgroundThreads::new("background", 1));
}

trait Run: Send + Sync {
    fn run(&self);
}

struct Job<F, T> {
    work: Mutex<Option<F>>,
    result: mpsc::SyncSender<thread::Result<T>>,
    /// An eventfd that becomes readable once the result has been sent.
    done: OwnedFd,
    _unfinished: Arc<()>,
}

impl<F: FnOnce() -> T + Send, T: Send> Run for Job<F, T> {
    fn run(&self) {
        let mut work = self.work.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(work) = work.take() {
            // The caller may have stopped waiting.
            self.result.send(catch_unwind(AssertUnwindSafe(work))).ok();
            sys::event_add(self.done.as_fd(), 1).expect("a new eventfd can be incremented");
        }
    }
}

impl BackgroundThreads {
    pub(crate) fn new(name: &'static str, count_max: usize) -> Self {
        let (jobs, queued) = mpsc::channel();
        Self {
            name,
            count_max,
            count: Cell::new(0),
            jobs,
            queued: Arc::new(Mutex::new(queued)),
            unfinished: Arc::new(()),
        }
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        Ok(self.submit(self.prepare()?, work).await)
    }

    /// Creates a job's eventfd, and starts a thread if all are busy.
    fn prepare(&self) -> io::Result<(OwnedFd, Registration)> {
        let done = sys::event_fd(0, libc::EFD_NONBLOCK)?;
        let registration = context::with(|context| Registration::new(&context.poller, &done))?;
        if self.count.get() < Arc::strong_count(&self.unfinished).min(self.count_max) {
            let queued = Arc::clone(&self.queued);
            let builder = thread::Builder::new().name(self.name.to_owned());
            builder.spawn(move || serve(&queued))?;
            self.count.update(|count| count + 1);
        }
        Ok((done, registration))
    }

    async fn submit<T: Send + 'static>(
        &self,
        (done, registration): (OwnedFd, Registration),
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let (result, receiver) = mpsc::sync_channel(1);
        let job: Arc<dyn Run> = Arc::new(Job {
            work: Mutex::new(Some(work)),
            result,
            done,
            _unfinished: Arc::clone(&self.unfinished),
        });
        self.jobs
            .send(Arc::downgrade(&job))
            .expect("the pool has the receiver");
        loop {
            poll_fn(|context| registration.poll_readable(context)).await;
            registration.read_blocked();
            if let Ok(result) = receiver.try_recv() {
                return result.unwrap_or_else(|panic| resume_unwind(panic));
            }
        }
    }
}

/// Runs `work` on the low-priority thread, or on the shard if descriptors or threads have run out.
pub(crate) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let threads = FOR_COMPUTATIONS.with(Rc::clone);
    match threads.prepare() {
        Ok(prepared) => threads.submit(prepared, work).await,
        Err(_) => work(),
    }
}

fn serve(queued: &Mutex<mpsc::Receiver<Weak<dyn Run>>>) {
    Priority::Background.apply();
    // The lock is released before the job runs.
    let next = || {
        queued
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .recv()
            .ok()
    };
    for job in std::iter::from_fn(next).filter_map(|job| job.upgrade()) {
        job.run();
    }
}
