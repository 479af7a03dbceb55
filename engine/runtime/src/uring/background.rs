//! A shard's low-priority thread, for computations that would delay its requests.
//!
//! The kernel preempts this thread whenever the shard has work, which the shard's own scheduler
//! cannot do in the middle of a signature. The thread inherits the shard's affinity, so it takes no
//! time from other pinned shards.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::thread;

use super::poller::Registration;
use super::{context, sys};

/// A job whose caller has stopped waiting is freed at once, even if it is still queued.
type Jobs = mpsc::Sender<Weak<dyn Run>>;

thread_local! {
    /// The thread starts with the first job, and ends when the shard's thread drops this sender.
    static JOBS: RefCell<Option<Jobs>> = const { RefCell::new(None) };
}

trait Run: Send + Sync {
    fn run(&self);
}

struct Job<F, T> {
    work: Mutex<Option<F>>,
    result: mpsc::SyncSender<thread::Result<T>>,
    /// An eventfd that becomes readable once the result has been sent.
    done: OwnedFd,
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

/// Runs `work` on the low-priority thread, or on the shard if descriptors or threads have run out.
pub(crate) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let Ok((jobs, done, registration)) = prepare() else {
        return work();
    };
    let (result, receiver) = mpsc::sync_channel(1);
    let work = Mutex::new(Some(work));
    let job: Arc<dyn Run> = Arc::new(Job { work, result, done });
    jobs.send(Arc::downgrade(&job))
        .expect("the thread runs as long as it has a sender");
    loop {
        poll_fn(|context| registration.poll_readable(context)).await;
        registration.read_blocked();
        if let Ok(result) = receiver.try_recv() {
            return result.unwrap_or_else(|panic| resume_unwind(panic));
        }
    }
}

fn prepare() -> io::Result<(Jobs, OwnedFd, Registration)> {
    let done = sys::event_fd(0, libc::EFD_NONBLOCK)?;
    let registration = context::with(|context| Registration::new(&context.poller, &done))?;
    let jobs = JOBS.with_borrow_mut(|jobs| match jobs {
        Some(jobs) => Ok(jobs.clone()),
        None => start().map(|started| jobs.insert(started).clone()),
    });
    Ok((jobs?, done, registration))
}

fn start() -> io::Result<Jobs> {
    let (jobs, queued) = mpsc::channel::<Weak<dyn Run>>();
    let builder = thread::Builder::new().name("background".to_owned());
    builder.spawn(move || {
        if let Err(error) = sys::lower_priority() {
            tracing::debug!(%error, "the priority of a background thread could not be lowered");
        }
        for job in queued.iter().filter_map(|job| job.upgrade()) {
            job.run();
        }
    })?;
    Ok(jobs)
}
