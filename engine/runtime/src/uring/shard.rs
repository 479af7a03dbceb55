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
//! If one shard fails to start, none runs. In builds where panics unwind, a panic stops its shard
//! and the launcher returns immediately, leaving the other shards in an unknown state.

use std::any::Any;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use glommio::{
    CpuSet, Latency, LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement, Shares,
};
use types::ShardId;

use super::arena::Arena;
use super::cold_limits::ColdLimits;
use super::context::{self, ShardContext, Signals};
use super::disk::{DiskRing, RING_WORKERS_MAX};
use super::file_threads::FileThreads;
use super::io_polls::IoPolls;
use super::mesh::{self, Doorbell, Port};
use super::poller::Poller;
use super::pump_waker::PumpWaker;
use super::reactor::Reactor;
use super::task::TaskFuture;
use super::timers::Timers;
use super::turn::Turn;
use super::watchdog::{CHECK_INTERVAL, Heartbeat, Watchdog};
use super::{preflight, pump, sys};
use crate::backend;
use crate::contract::{LaunchError, LaunchOptions, Pinning};
use crate::descriptors::Shortages;
use crate::mesh::{Mesh, MeshBackend};

/// The period of glommio's preemption timer, which must never fire. If it expires between two
/// executor steps, a wake-up is lost and the shard sleeps with runnable tasks. This was observed
/// with 1 ms, and with 100 ms under CPU throttling.
const PREEMPT_NEVER: Duration = Duration::from_hours(1);

/// The helper threads of a shard for computations. With two, one long job does not block the rest.
const POOL_THREADS: usize = 2;

/// A status message from a shard's thread to the launcher.
enum Event {
    Ready,
    Failed(io::Error),
    Ended,
    Panicked(String),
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
    let fail = |source| LaunchError::Start {
        shard: ShardId(0),
        source,
    };
    preflight::raise_limits();
    preflight::executor_can_start().map_err(fail)?;
    sys::register_memory_barrier();
    sys::block_signals().map_err(fail)?;
    let (ports, doorbells) = mesh::fabric(options.cpus.len()).map_err(fail)?;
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
            heartbeat,
            port,
            events: events.clone(),
            gate: opened,
        };
        let main = main.clone();
        thread::Builder::new()
            .name(format!("shard-{shard}"))
            .spawn(move || run_shard(start, main))
            .map_err(|source| LaunchError::Start { shard, source })?;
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
) -> Result<(), LaunchError> {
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
            Ok((shard, Event::Failed(source))) => return Err(LaunchError::Start { shard, source }),
            Ok((shard, Event::Panicked(message))) => {
                return Err(LaunchError::Panicked { shard, message });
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
    M: Fn(Mesh<Q, R>) -> F,
    F: Future<Output = ()> + 'static,
{
    let Start {
        shard,
        options,
        heartbeat,
        port,
        events,
        gate,
    } = start;
    let report = |event| events.send((shard, event)).ok();
    // Notify the other shards however this thread exits.
    let _exit_guard = port.exit_guard();
    let executor = match executor(&options, shard) {
        Ok(executor) => executor,
        Err(error) => {
            report(Event::Failed(error));
            return;
        }
    };
    report(Event::Ready);
    if gate.recv().is_err() {
        return;
    }
    backend::replace(Some(backend::Kind::Uring));
    let run = AssertUnwindSafe(|| {
        executor.run(TaskFuture::new(async {
            let load = port.load();
            assemble(shard, heartbeat, &options)?.install();
            let mesh = context::with(|context| port.open(&context.poller))?;
            let serving = context::with(|context| pump::start(context, mesh.mailbox(), load));
            main(Mesh(MeshBackend::Uring(mesh.clone()))).await;
            mesh.close();
            context::with(|context| context.disk.drain());
            // These tasks never finish, so cancel them.
            drop(serving);
            Ok(())
        }))
    });
    let ended = catch_unwind(run);
    context::record_end();
    match ended {
        Ok(Ok(())) => report(Event::Ended),
        Ok(Err(error)) => report(Event::Failed(error)),
        Err(panic) => report(Event::Panicked(panic_message(panic.as_ref()))),
    };
}

/// Creates a shard's components. Must be called inside its running executor.
fn assemble(
    shard: ShardId,
    heartbeat: Arc<Heartbeat>,
    options: &LaunchOptions,
) -> io::Result<ShardContext> {
    // The order matches `Queue`. No queue requests low latency, because that would shorten the
    // preemption timer.
    let queues =
        [(1000, "latency"), (400, "throughput"), (100, "background")].map(|(shares, name)| {
            glommio::executor().create_task_queue(
                Shares::Static(shares),
                Latency::NotImportant,
                name,
            )
        });
    let pump = Rc::new(PumpWaker::default());
    let poller = Rc::new(Poller::new()?);
    let disk = Rc::new(DiskRing::new()?);
    poller.watch(disk.eventfd())?;
    let files = Rc::new(FileThreads::new()?);
    poller.watch(files.eventfd())?;
    let signals = (shard == ShardId(0)).then(|| Signals::open(&poller));
    Ok(ShardContext {
        queues,
        turn: Rc::new(Turn::new(Arc::clone(&heartbeat))),
        heartbeat,
        io_polls: Rc::new(IoPolls::new(Rc::clone(&pump))),
        timers: Rc::new(Timers::new(Rc::clone(&pump))),
        pump,
        signals: signals.transpose()?.map(Rc::new),
        poller,
        disk,
        files,
        arena: Rc::new(Arena::new()?),
        reactor: Rc::new(Reactor::new()?),
        cold: ColdLimits::new(),
        tcp_congestion: options.tcp_congestion.clone(),
        shortages: Rc::new(Shortages::new()),
    })
}

fn executor(options: &LaunchOptions, shard: ShardId) -> io::Result<LocalExecutor> {
    let placement = match options.pinning {
        Pinning::Unpinned => Placement::Unbound,
        Pinning::IfAllCores if options.cpus.len() < sys::affinity()?.len() => Placement::Unbound,
        Pinning::Pinned | Pinning::IfAllCores => {
            let cpu = options.cpus.get(usize::from(shard.0)).copied();
            let cpus = CpuSet::online()?.filter(|location| Some(location.cpu) == cpu);
            if cpus.is_empty() {
                let message = format!("core {cpu:?} is not online");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            Placement::Fenced(cpus)
        }
    };
    let executor = LocalExecutorBuilder::new(placement)
        .name("shard")
        .io_memory(options.io_memory.as_usize())
        .preempt_timer(PREEMPT_NEVER)
        // Helper threads may run on any of the process's cores, so that they do not compete with a
        // pinned shard.
        .blocking_thread_pool_placement(PoolPlacement::Unbound(POOL_THREADS))
        .make()?;
    raise_ring_workers();
    Ok(executor)
}

/// Raises the kernel's worker limit for this thread's rings.
///
/// glommio does not expose its ring descriptors, so this updates every ring in the process. That is
/// harmless, because all shards use the same value. Without `/proc`, the default limit stays and
/// syncs are slower.
fn raise_ring_workers() {
    for ring in ring_descriptors() {
        if let Err(error) = sys::ring_workers_max(ring, RING_WORKERS_MAX) {
            tracing::debug!(ring, %error, "the kernel's io_uring worker limit could not be set");
        }
    }
}

/// Lists the descriptors of io_uring instances in this process.
pub(super) fn ring_descriptors() -> Vec<i32> {
    let Ok(entries) = std::fs::read_dir("/proc/self/fd") else {
        return Vec::new();
    };
    entries
        .filter_map(Result::ok)
        .filter(|entry| {
            std::fs::read_link(entry.path())
                .is_ok_and(|target| target.as_os_str() == "anon_inode:[io_uring]")
        })
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect()
}

/// Extracts the message from a panic payload.
fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned());
    text.unwrap_or_else(|| String::from("no message"))
}
