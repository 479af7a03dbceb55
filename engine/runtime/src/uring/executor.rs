//! The executor of a shard: glommio's, or a plain one that needs no io_uring.
//!
//! The pump polls all I/O, sleeps, and makes the queues take turns. The plain executor therefore
//! only has to run the tasks of one queue after another.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use async_task::Runnable;
use glommio::{
    CpuSet, Latency, LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement, Shares,
    TaskQueueHandle,
};

use super::{disk_ring, sys};

/// The period of glommio's preemption timer, which must never fire. If it expires between two
/// executor steps, a wake-up is lost and the shard sleeps with runnable tasks. This was observed
/// with 1 ms, and with 100 ms under CPU throttling.
const PREEMPT_NEVER: Duration = Duration::from_hours(1);

/// The helper threads of a shard for computations. With two, one long job does not block the rest.
pub(super) const OFFLOAD_THREADS: usize = 2;

/// The number of queues: one for each [`crate::Queue`], and a last one for the shard's main task.
pub(super) const QUEUES: usize = 4;

/// Held from the creation of glommio's rings until their buffers are unpinned. Several shards'
/// buffers could use up the locked memory that a ring needs, and glommio panics if they vanish too
/// early.
static CREATING_RINGS: Mutex<()> = Mutex::new(());

thread_local! {
    /// The runnable tasks in each queue of the plain executor.
    static RUNNABLE: [RefCell<VecDeque<Runnable>>; QUEUES] = Default::default();
}

/// An executor for the thread that created it.
pub(super) enum Executor {
    Glommio(LocalExecutor),
    Plain,
}

impl Executor {
    /// Creates glommio's executor with its rings, and pins the thread if a core is given.
    pub(super) fn glommio(core: Option<usize>) -> io::Result<Self> {
        let placement = match core {
            None => Placement::Unbound,
            Some(core) => {
                let cpus = CpuSet::online()?.filter(|location| location.cpu == core);
                if cpus.is_empty() {
                    let message = format!("core {core} is not online");
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
                }
                Placement::Fenced(cpus)
            }
        };
        let _creating = CREATING_RINGS
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let executor = LocalExecutorBuilder::new(placement)
            .name("shard")
            // No disk operation uses these rings. glommio raises this to 64 KiB.
            .io_memory(0)
            .preempt_timer(PREEMPT_NEVER)
            // Helper threads may run on any of the process's cores, so that they do not compete
            // with a pinned shard.
            .blocking_thread_pool_placement(PoolPlacement::Unbound(OFFLOAD_THREADS))
            .make()?;
        disk_ring::adjust_glommio_rings();
        Ok(Self::Glommio(executor))
    }

    /// Creates the plain executor, and pins the thread if a core is given.
    pub(super) fn plain(core: Option<usize>) -> io::Result<Self> {
        if let Some(core) = core {
            sys::pin(core).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot pin to core {core}: {error}"))
            })?;
        }
        Ok(Self::Plain)
    }

    /// Runs tasks until `main` has finished and no other task is runnable. `main` must start the
    /// pump before it first waits, and stop it before it returns.
    pub(super) fn run<T: 'static>(&self, main: Pin<Box<dyn Future<Output = T>>>) -> T {
        match self {
            Self::Glommio(executor) => executor.run(main),
            Self::Plain => run_plain(main),
        }
    }
}

fn run_plain<T: 'static>(main: Pin<Box<dyn Future<Output = T>>>) -> T {
    let main = pin!(spawn_plain(QUEUES - 1, main));
    RUNNABLE.with(|queues| {
        let is_runnable = |queue: &RefCell<VecDeque<_>>| !queue.borrow().is_empty();
        while queues.iter().any(is_runnable) {
            for queue in queues {
                let next = || queue.borrow_mut().pop_front();
                while let Some(task) = next() {
                    task.run();
                }
            }
        }
    });
    match main.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("the pump or one of its barrier tasks is always runnable"),
    }
}

/// Takes a boxed future, so that each kind of task is only compiled for glommio.
fn spawn_plain<T: 'static>(
    queue: usize,
    future: Pin<Box<dyn Future<Output = T>>>,
) -> async_task::Task<T> {
    let (runnable, task) = async_task::spawn_local(future, move |it| schedule(queue, it));
    runnable.schedule();
    task
}

/// Queues a task that was woken. Only the shard's thread wakes its tasks, because other threads
/// signal the pump.
fn schedule(queue: usize, task: Runnable) {
    // A task that is woken while the thread exits is dropped.
    RUNNABLE
        .try_with(|queues| queues[queue].borrow_mut().push_back(task))
        .ok();
}

/// A queue of the current thread's executor.
#[derive(Clone, Copy)]
pub(super) enum TaskQueue {
    Glommio(TaskQueueHandle),
    Plain(usize),
}

impl TaskQueue {
    /// Creates the queues of glommio's executor, which must be running.
    pub(super) fn of_glommio() -> [Self; QUEUES] {
        // No queue requests low latency, because that would shorten the preemption timer.
        let create = |shares, name| {
            let shares = Shares::Static(shares);
            glommio::executor().create_task_queue(shares, Latency::NotImportant, name)
        };
        let queues = [
            create(1000, "latency"),
            create(400, "throughput"),
            create(100, "background"),
            TaskQueueHandle::default(),
        ];
        queues.map(Self::Glommio)
    }

    pub(super) fn of_plain() -> [Self; QUEUES] {
        std::array::from_fn(Self::Plain)
    }

    /// Spawns a task, which first runs after the caller has yielded.
    pub(super) fn spawn<F>(self, future: F) -> Task<F::Output>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        match self {
            Self::Glommio(queue) => Task::Glommio(
                glommio::spawn_local_into(future, queue)
                    .expect("a shard has its queues as long as its executor runs"),
            ),
            Self::Plain(queue) => Task::Plain(spawn_plain(queue, Box::pin(future))),
        }
    }
}

/// A spawned task. Dropping it cancels the task.
pub(super) enum Task<T> {
    Glommio(glommio::Task<T>),
    Plain(async_task::Task<T>),
}

impl<T> Task<T> {
    pub(super) fn detach(self) {
        match self {
            Self::Glommio(task) => drop(task.detach()),
            Self::Plain(task) => task.detach(),
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match &mut *self {
            Self::Glommio(task) => Pin::new(task).poll(context),
            Self::Plain(task) => Pin::new(task).poll(context),
        }
    }
}
