//! Starts one executor per core, monitors them, and shuts them down in order.
//!
//! ```text
//!   launcher thread                      shard threads
//!   block signals, register membarrier
//!   spawn ──────────────────────────────► create the executor
//!   wait until all are Ready   ◄───────── Ready | Failed
//!   open the gates ─────────────────────► main(mesh)
//!   run the watchdog every second         …
//!   wait until all have Ended  ◄───────── Ended | Panicked
//! ```
//!
//! If one shard fails to start, none runs, so the launcher can start them again without io_uring.
//! In builds where panics unwind, a panic stops its shard and the launcher returns immediately,
//! leaving the other shards in an unknown state.

use std::any::Any;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;

use types::ShardId;

use super::arena::Arena;
use super::cold_limits::ColdLimits;
use super::context::{self, ShardContext, Signals};
use super::disk::{Disk, Driver};
use super::disk_ring::DiskRing;
use super::disk_threads::DiskThreads;
use super::executor::{Executor, OFFLOAD_THREADS, TaskQueue};
use super::file_threads::{FileThreads, Pool};
use super::io_polls::IoPolls;
use super::mesh::{self, Doorbell, Port};
use super::poller::Poller;
use super::priority::Priority;
use super::pump_waker::PumpWaker;
use super::reactor::Reactor;
use super::ring_probe::{self, Refusal};
use super::task::TaskFuture;
use super::timers::Timers;
use super::turn::Turn;
use super::watchdog::{CHECK_INTERVAL, Heartbeat, Watchdog};
use super::{preflight, pump, sys};
use crate::backend;
use crate::clock_jumps::WallClock;
use crate::contract::{IoBackend, LaunchError, LaunchOptions};
use crate::descriptors::Shortages;
use crate::mesh::{Mesh, MeshBackend};

/// A status message from a shard's thread to the launcher.
enum Event {
    Ready,
    /// The kernel has not created the shard's rings.
    Refused(io::Error),
    Failed(io::Error),
    Ended,
    Panicked(String),
}

/// The reason why the shards did not run to their end.
enum Failure {
    /// io_uring cannot be used. No shard has run.
    Refused(Refusal),
    Other(LaunchError),
}

/// The launcher's state for one shard.
struct Launched {
    heartbeat: Arc<Heartbeat>,
    watchdog: Watchdog,
    gate: Option<Sender<()>>,
}

/// The arguments passed to a shard's thread.
struct Start<Q: Send + 'static, R: Send + 'static> {
    shard: ShardId,
    options: LaunchOptions,
    backend: IoBackend,
    heartbeat: Arc<Heartbeat>,
    port: Port<Q, R>,
    events: Sender<(ShardId, Event)>,
    gate: Receiver<()>,
}

/// Starts the shards and blocks until all have stopped. See [`crate::launch`].
pub(crate) fn launch<Q, R, M, F>(options: &LaunchOptions, main: M) -> Result<(), LaunchError>
where
    Q: Send + 'static,
    R: Send + 'static,
    M: Fn(Mesh<Q, R>) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    preflight::raise_limits();
    sys::register_memory_barrier();
    sys::block_signals().map_err(cannot_start)?;
    let mut backend = options.io_backend.unwrap_or(IoBackend::Uring);
    loop {
        match run(options, backend, &main) {
            Ok(()) => return Ok(()),
            Err(Failure::Other(error)) => return Err(error),
            Err(Failure::Refused(refusal)) if options.io_backend.is_some() => {
                let message = format!("{}; {}", refusal.what, refusal.fix);
                let source = io::Error::new(io::ErrorKind::Unsupported, message);
                return Err(cannot_start(source));
            }
            Err(Failure::Refused(refusal)) => {
                tracing::warn!("{}", refusal.fallback_notice());
                backend = IoBackend::Threads;
            }
        }
    }
}

fn cannot_start(source: io::Error) -> LaunchError {
    let shard = ShardId(0);
    LaunchError::Start { shard, source }
}

/// Runs the shards on one backend. Only io_uring can be refused.
fn run<Q, R, M, F>(options: &LaunchOptions, backend: IoBackend, main: &M) -> Result<(), Failure>
where
    Q: Send + 'static,
    R: Send + 'static,
    M: Fn(Mesh<Q, R>) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    if backend == IoBackend::Uring {
        ring_probe::probe().map_err(Failure::Refused)?;
    }
    let fabric = mesh::fabric(options.cpus.len());
    let (ports, doorbells) = fabric.map_err(|error| Failure::Other(cannot_start(error)))?;
    let (events, received) = mpsc::channel();
    let mut shards = Vec::new();
    for (shard, port) in (0..).map(ShardId).zip(ports) {
        let (gate, opened) = mpsc::channel();
        let heartbeat = Arc::new(Heartbeat::default());
        shards.push(Launched {
            heartbeat: Arc::clone(&heartbeat),
            watchdog: Watchdog::default(),
            gate: Some(gate),
        });
        let start = Start {
            shard,
            options: options.clone(),
            backend,
            heartbeat,
            port,
            events: events.clone(),
            gate: opened,
        };
        let main = main.clone();
        thread::Builder::new()
            .name(format!("shard-{shard}"))
            .spawn(move || run_shard(start, main))
            .map_err(|source| Failure::Other(LaunchError::Start { shard, source }))?;
    }
    drop(events);
    wait(&received, &mut shards, &doorbells)
}

/// Opens the gates once all shards are ready, then runs the watchdog until all have stopped or one
/// has failed.
fn wait(
    received: &Receiver<(ShardId, Event)>,
    shards: &mut [Launched],
    doorbells: &[Doorbell],
) -> Result<(), Failure> {
    let mut starting = shards.len();
    loop {
        match received.recv_timeout(CHECK_INTERVAL) {
            Ok((_, Event::Ready)) => {
                starting -= 1;
                if starting == 0 {
                    for shard in &mut *shards {
                        // A thread that has exited has already reported why.
                        shard.gate.take().map(|gate| gate.send(()).ok());
                    }
                }
            }
            Ok((_, Event::Refused(error))) => {
                return Err(Failure::Refused(Refusal::of("creating the rings", &error)));
            }
            Ok((shard, Event::Failed(source))) => {
                return Err(Failure::Other(LaunchError::Start { shard, source }));
            }
            Ok((shard, Event::Panicked(message))) => {
                return Err(Failure::Other(LaunchError::Panicked { shard, message }));
            }
            Ok((_, Event::Ended)) => {}
            Err(RecvTimeoutError::Timeout) if starting > 0 => {}
            Err(RecvTimeoutError::Timeout) => {
                for ((id, shard), doorbell) in (0..).zip(&mut *shards).zip(doorbells) {
                    if !doorbell.is_gone() {
                        let heartbeat = &shard.heartbeat;
                        shard.watchdog.check(ShardId(id), heartbeat, doorbell);
                    }
                }
            }
            // Every thread has dropped its sender, so all shards have stopped.
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

/// The body of a shard's thread.
fn run_shard<Q, R, M, F>(start: Start<Q, R>, main: M)
where
    Q: Send + 'static,
    R: Send + 'static,
    M: Fn(Mesh<Q, R>) -> F + 'static,
    F: Future<Output = ()> + 'static,
{
    let Start {
        shard,
        options,
        backend,
        heartbeat,
        port,
        events,
        gate,
    } = start;
    let report = |event| events.send((shard, event)).ok();
    // Notify the other shards however this thread exits.
    let _exit_guard = port.exit_guard();
    let prepared = catch_unwind(AssertUnwindSafe(|| prepare(&options, shard, backend)));
    let panicked = |panic: Box<_>| Err(Event::Panicked(panic_message(&*panic)));
    let (executor, driver) = match prepared.unwrap_or_else(panicked) {
        Ok(prepared) => prepared,
        Err(event) => {
            report(event);
            return;
        }
    };
    Priority::Shard.apply();
    report(Event::Ready);
    if gate.recv().is_err() {
        return;
    }
    backend::replace(Some(backend::Kind::Uring));
    let run = AssertUnwindSafe(|| {
        executor.run(Box::pin(TaskFuture::new("main", true, async move {
            let load = port.load();
            assemble(shard, heartbeat, &options, driver)?.install();
            let mesh = context::with(|context| port.open(&context.poller))?;
            let poll_time = options.poll_time;
            let serving = context::with(|it| pump::start(it, mesh.mailbox(), load, poll_time));
            main(Mesh(MeshBackend::Uring(mesh.clone()))).await;
            mesh.close();
            context::with(|context| context.disk.drain());
            // These tasks never finish, so cancel them.
            drop(serving);
            Ok(())
        })))
    });
    let ended = catch_unwind(run);
    context::record_end();
    if context::may_have_offloaded_work() {
        // glommio's threads panic if their executor is gone, which would abort a clean stop.
        #[expect(clippy::mem_forget, reason = "the process is about to exit")]
        std::mem::forget(executor);
    }
    match ended {
        Ok(Ok(())) => report(Event::Ended),
        Ok(Err(error)) => report(Event::Failed(error)),
        Err(panic) => report(Event::Panicked(panic_message(panic.as_ref()))),
    };
}

/// Creates what differs between the backends, or returns the event that reports the failure.
fn prepare(
    options: &LaunchOptions,
    shard: ShardId,
    backend: IoBackend,
) -> Result<(Executor, Driver), Event> {
    let core = core_of(options, shard).map_err(Event::Failed)?;
    match backend {
        IoBackend::Uring => {
            // The probe's one ring may have fitted into a limit that these exceed.
            let executor = Executor::glommio(core).map_err(Event::Refused)?;
            let ring = DiskRing::new().map_err(Event::Refused)?;
            Ok((executor, Driver::Ring(Box::new(ring))))
        }
        IoBackend::Threads => {
            let executor = Executor::plain(core).map_err(Event::Failed)?;
            let threads = DiskThreads::new().map_err(Event::Failed)?;
            Ok((executor, Driver::Threads(threads)))
        }
    }
}

/// Returns the core to which a shard is pinned, if any.
fn core_of(options: &LaunchOptions, shard: ShardId) -> io::Result<Option<usize>> {
    let mask = sys::affinity()?;
    let is_pinned = options.pinning.applies(options.cpus.len(), mask.len());
    let core = options.cpus.get(shard.index()).copied();
    Ok(core.filter(|_| is_pinned))
}

/// Creates a shard's components. Must be called inside its running executor.
fn assemble(
    shard: ShardId,
    heartbeat: Arc<Heartbeat>,
    options: &LaunchOptions,
    driver: Driver,
) -> io::Result<ShardContext> {
    let (backend, queues, reactor) = match driver {
        Driver::Ring(_) => {
            let reactor = Rc::new(Reactor::new()?);
            (IoBackend::Uring, TaskQueue::of_glommio(), Some(reactor))
        }
        Driver::Threads(_) => (IoBackend::Threads, TaskQueue::of_plain(), None),
    };
    let pump = Rc::new(PumpWaker::default());
    let poller = Rc::new(Poller::new()?);
    let disk = Rc::new(Disk::new(driver));
    poller.watch(disk.eventfd())?;
    let files = Rc::new(FileThreads::new()?);
    poller.watch(files.eventfd())?;
    let signals = (shard == ShardId(0)).then(|| Signals::open(&poller));
    Ok(ShardContext {
        backend,
        queues,
        turn: Rc::new(Turn::new(Arc::clone(&heartbeat), backend)),
        heartbeat,
        io_polls: Rc::new(IoPolls::new(Rc::clone(&pump))),
        timers: Rc::new(Timers::new(Rc::clone(&pump))),
        pump,
        signals: signals.transpose()?.map(Rc::new),
        poller,
        disk,
        files,
        arena: Rc::new(Arena::new()?),
        reactor,
        offload: Pool::new("offload", None, OFFLOAD_THREADS, Priority::Offload),
        cold: ColdLimits::new(),
        tcp_congestion: options.tcp_congestion.clone(),
        shortages: Rc::new(Shortages::new()),
        wall_clock: WallClock::new(super::clock::origin(), shard == ShardId(0)),
    })
}

/// Extracts the message from a panic payload.
fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned());
    text.unwrap_or_else(|| String::from("no message"))
}
