//! The entry point through which a test creates and drives a simulated system.

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use types::{Monotonic, ShardId};

use super::context::{Context, count, on_hardware};
use super::executor::{Event, MAIN, Owner, TaskId, Turn};
use super::faults::NetworkPlan;
use super::hardware::{Hardware, Work};
use super::mesh::Mesh;
use super::node::{Crash, NodeHandle};
use super::world::{Host, World};
use crate::mesh::MeshBackend;

/// The maximum number of turns per call, which catches livelocks.
const TURNS_MAX: u64 = 50_000_000;

/// The timeout of [`Simulation::join`] and [`Simulation::block_on`], in virtual time.
const TIMEOUT: Duration = Duration::from_hours(30 * 24);

/// The reason that a simulation stopped before its condition became true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReached {
    /// The virtual time limit was reached.
    #[error("the virtual time limit was reached")]
    TimedOut,
    /// No task is ready and no event is scheduled, so no progress is possible.
    #[error("every task is blocked")]
    Idle,
}

/// A seeded simulation of hosts, disks, a network and a clock, driven by the thread that owns it.
///
/// 1. The same seed and the same calls produce the same run. See [`Simulation::trace_hash`].
/// 2. Time only passes inside the methods that drive the simulation.
/// 3. A panic in a task propagates out of the driving method, and the seed is printed.
pub struct Simulation {
    seed: u64,
    world: Rc<World>,
    /// The host on which the test's own futures run.
    client: Rc<Host>,
}

impl Simulation {
    /// Creates a simulation with no nodes.
    pub fn new(seed: u64) -> Self {
        crate::frame::free_spare();
        let world = Rc::new(World::new(seed));
        let client = world.add_host("client");
        Self {
            seed,
            world,
            client,
        }
    }

    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Creates a node with an empty disk, and runs `main` on each of its shards.
    pub fn spawn_node<Q, R, M, F>(&self, name: &str, shards: u16, main: M) -> NodeHandle
    where
        Q: Send + 'static,
        R: Send + 'static,
        M: Fn(crate::Mesh<Q, R>) -> F + 'static,
        F: Future<Output = ()> + 'static,
    {
        assert!(shards > 0, "a node has at least one shard");
        let host = self.world.add_host(name);
        host.shards.set(shards);
        let node = NodeHandle { host };
        self.start(&node, main);
        node
    }

    /// Stops a node immediately, dropping its tasks and resetting its connections. The kind of
    /// crash determines what survives on disk.
    pub fn crash(&self, node: &NodeHandle, crash: Crash) {
        stop(&self.world, |owner| owner.host == node.id());
        node.host.running.set(0);
        if crash == Crash::Power {
            node.host.power_failures.update(|count| count + 1);
        }
        self.world.executor.draw(|rng| match crash {
            Crash::Process => node.host.disk.fail_process(rng),
            Crash::Power => node.host.disk.fail_power(rng),
        });
    }

    /// Restarts a node on its existing disk.
    ///
    /// Panics if the node is still running.
    pub fn restart<Q, R, M, F>(&self, node: &NodeHandle, main: M)
    where
        Q: Send + 'static,
        R: Send + 'static,
        M: Fn(crate::Mesh<Q, R>) -> F + 'static,
        F: Future<Output = ()> + 'static,
    {
        assert!(!node.is_running(), "{} is running", node.name());
        self.start(node, main);
    }

    /// Replaces the network's plan.
    pub fn set_network(&self, plan: NetworkPlan) {
        self.world.network.set_plan(plan);
    }

    /// From now on, `hardware` decides how long disks and links take, instead of their plans.
    /// Computations take no time, as if each shard had an infinitely fast core.
    ///
    /// Panics if it is called twice.
    pub fn set_hardware(&self, hardware: Rc<dyn Hardware>) {
        let is_first = self.world.hardware.set(hardware).is_ok();
        assert!(is_first, "the hardware is set once");
        let executor = &self.world.executor;
        executor.free_since.set(Some(executor.now()));
    }

    /// Returns the number of open connections to a port of a node.
    pub fn connections(&self, node: &NodeHandle, port: u16) -> usize {
        self.world.network.connections(node.id(), port)
    }

    /// Adds a fixed latency in each direction between two nodes.
    pub fn set_latency(&self, ends: [&NodeHandle; 2], latency: Duration) {
        let [near, far] = ends.map(NodeHandle::id);
        self.world.network.set_delay(near, far, latency);
        self.world.network.set_delay(far, near, latency);
    }

    /// Limits the bytes per second in each direction between two nodes.
    pub fn set_bandwidth(&self, ends: [&NodeHandle; 2], per_second: types::ByteCount) {
        let [near, far] = ends.map(NodeHandle::id);
        self.world.network.set_bandwidth(near, far, per_second);
        self.world.network.set_bandwidth(far, near, per_second);
    }

    /// Resets every connection to or from the node, and returns how many there were.
    pub fn reset_connections(&self, node: &NodeHandle) -> usize {
        self.world.network.reset_all(node.id())
    }

    /// Blocks traffic from one node to another, leaving the reverse direction unaffected. As with
    /// TCP retransmission, data sent in the meantime arrives once the link is restored.
    pub fn cut_link(&self, from: &NodeHandle, to: &NodeHandle) {
        let now = self.world.executor.now();
        self.world.network.cut(from.id(), to.id(), now);
    }

    /// Ends the connections between two nodes, as their dead peer timeout does during a cut.
    pub fn expire_link(&self, one: &NodeHandle, other: &NodeHandle) {
        self.world.network.expire_between(one.id(), other.id());
    }

    /// Drops the large packets from one node to another, as a wrong MTU does. A connection stalls
    /// at its first large write.
    pub fn narrow_link(&self, from: &NodeHandle, to: &NodeHandle) {
        self.world.network.narrow(from.id(), to.id());
    }

    /// Delays the traffic from one node to another by this much more than usual.
    pub fn slow_link(&self, from: &NodeHandle, to: &NodeHandle, delay: Duration) {
        self.world.network.set_slowdown(from.id(), to.id(), delay);
    }

    /// Undoes [`Simulation::cut_link`] and [`Simulation::narrow_link`].
    pub fn restore_link(&self, from: &NodeHandle, to: &NodeHandle) {
        let now = self.world.executor.now();
        self.world.network.restore(from.id(), to.id(), now);
    }

    /// Blocks all traffic of the connections to one port of a node, like a firewall that drops
    /// packets. The node's other ports and its outgoing connections are unaffected.
    pub fn block_port(&self, node: &NodeHandle, port: u16) {
        let now = self.world.executor.now();
        self.world.network.block(node.id(), port, now);
    }

    /// Undoes [`Simulation::block_port`].
    pub fn unblock_port(&self, node: &NodeHandle, port: u16) {
        let now = self.world.executor.now();
        self.world.network.unblock(node.id(), port, now);
    }

    /// Stops polling a node's tasks. Its disk, the network and all clocks keep running.
    pub fn pause(&self, node: &NodeHandle) {
        node.host.is_paused.set(true);
    }

    /// Stops polling the tasks of one shard, as if one of them never yielded.
    pub fn pause_shard(&self, node: &NodeHandle, shard: ShardId) {
        node.host.paused_shard.set(Some(shard));
    }

    /// Undoes [`Simulation::pause`] and [`Simulation::pause_shard`].
    pub fn resume(&self, node: &NodeHandle) {
        node.host.is_paused.set(false);
        node.host.paused_shard.set(None);
        for task in node.host.deferred.take() {
            self.world.executor.wake(task);
        }
    }

    /// Returns the virtual time.
    pub fn now(&self) -> Monotonic {
        Monotonic::from_start(self.world.executor.now())
    }

    /// Returns a hash of every poll, event and disk operation so far. Identical runs have the same
    /// hash.
    pub fn trace_hash(&self) -> u64 {
        self.world.executor.trace_hash()
    }

    /// Runs the simulation for a duration of virtual time.
    pub fn run_for(&self, duration: Duration) {
        let end = self.world.executor.now() + duration;
        // Both reaching the limit and going idle are expected here.
        let _ended = self.drive(end, || false).err();
        self.world.executor.advance_to(end);
    }

    /// Runs until `condition` is true, checking it after every turn.
    pub fn run_until(
        &self,
        limit: Duration,
        condition: impl FnMut() -> bool,
    ) -> Result<(), NotReached> {
        self.drive(self.world.executor.now() + limit, condition)
    }

    /// Runs until `main` has returned on every shard of a node.
    ///
    /// Panics on a deadlock, or after 30 days of virtual time.
    pub fn join(&self, node: &NodeHandle) {
        let ended = self.run_until(TIMEOUT, || !node.is_running());
        let name = node.name();
        assert!(ended.is_ok(), "{name} did not stop: {ended:?}");
    }

    /// Runs a future to completion on a separate client host.
    ///
    /// Panics like [`Simulation::join`].
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        let owner = Owner {
            host: self.client.id,
            shard: ShardId(0),
        };
        let mut future = pin!(future);
        let waker = self.world.executor.waker(MAIN);
        waker.wake_by_ref();
        let limit = self.world.executor.now() + TIMEOUT;
        for _ in 0..TURNS_MAX {
            match self.world.executor.next_turn(limit) {
                Some(Turn::Poll(MAIN)) => {
                    let _entered = Context::new(&self.world, owner).enter();
                    let polled = future.as_mut().poll(&mut TaskContext::from_waker(&waker));
                    if let Poll::Ready(output) = polled {
                        return output;
                    }
                }
                Some(turn) => self.execute(turn),
                None => break,
            }
        }
        let reason = self.stop_reason();
        unreachable!("seed {}: the future did not complete: {reason}", self.seed)
    }

    fn start<Q, R, M, F>(&self, node: &NodeHandle, main: M)
    where
        Q: Send + 'static,
        R: Send + 'static,
        M: Fn(crate::Mesh<Q, R>) -> F + 'static,
        F: Future<Output = ()> + 'static,
    {
        let host = &node.host;
        // The previous process may have left tasks that were not cancelled yet, and unhandled
        // signals.
        stop(&self.world, |owner| owner.host == host.id);
        host.is_paused.set(false);
        host.paused_shard.set(None);
        host.deferred.take();
        host.signals.replace(Host::new_signal_queue());
        let shards = host.shards.get();
        let generation = host.starts.get() + 1;
        host.starts.set(generation);
        let now = self.world.executor.now();
        let wall = super::clock::wall_clock_of(host, now);
        host.wall_clock.reset(Monotonic::from_start(now), wall);
        host.running.set(shards);
        for end in Mesh::<Q, R>::ends(shards) {
            let owner = Owner {
                host: host.id,
                shard: end.id(),
            };
            let _entered = Context::new(&self.world, owner).enter();
            let body = main(crate::Mesh(MeshBackend::Sim(end)));
            let (ending, world) = (Rc::clone(host), Rc::clone(&self.world));
            let task = async move {
                body.await;
                ending.running.set(ending.running.get() - 1);
                // When `main` returns, the shard's remaining tasks are cancelled.
                let stopping = Rc::clone(&world);
                let end = move || {
                    if ending.starts.get() == generation {
                        stop(&stopping, |other| other == owner);
                    }
                };
                let end = Event::Run(Box::new(end));
                world.executor.schedule(Duration::ZERO, end);
            };
            self.world.executor.add(owner, Box::pin(task));
        }
    }

    fn drive(
        &self,
        limit: Duration,
        mut condition: impl FnMut() -> bool,
    ) -> Result<(), NotReached> {
        for _ in 0..TURNS_MAX {
            if condition() {
                return Ok(());
            }
            match self.world.executor.next_turn(limit) {
                Some(turn) => self.execute(turn),
                None => return Err(self.stop_reason()),
            }
        }
        unreachable!("seed {}: still running after {TURNS_MAX} turns", self.seed)
    }

    fn stop_reason(&self) -> NotReached {
        if self.world.executor.is_idle() {
            NotReached::Idle
        } else {
            NotReached::TimedOut
        }
    }

    /// Executes one turn.
    fn execute(&self, turn: Turn) {
        match turn {
            Turn::Fire(Event::Wake(waker)) => waker.wake(),
            Turn::Fire(Event::Run(work)) => work(),
            Turn::Poll(task) => self.poll(task),
        }
        if !self.world.executor.has_ready_tasks() {
            self.world.report_idle();
        }
    }

    fn poll(&self, task: TaskId) {
        let executor = &self.world.executor;
        let Some((owner, waker, mut future)) = executor.take(task) else {
            return;
        };
        let host = self.world.host(owner.host);
        if host.is_paused.get() || host.paused_shard.get() == Some(owner.shard) {
            host.deferred.borrow_mut().push(task);
            drop(executor.put_back(task, future));
            return;
        }
        host.has_run.set(true);
        let _entered = Context::new(&self.world, owner).enter();
        if let Some(pause) = on_hardware(|hardware, caller| hardware.pause_time(caller)) {
            if !pause.is_zero() {
                executor.schedule(pause, Event::Wake(waker));
                drop(executor.put_back(task, future));
                return;
            }
            count(Work::Poll);
        }
        let polled = future.as_mut().poll(&mut TaskContext::from_waker(&waker));
        match polled {
            Poll::Ready(()) => drop(executor.remove(task)),
            Poll::Pending => {
                // If the task cancelled itself during the poll, its future is dropped here.
                drop(executor.put_back(task, future));
            }
        }
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Simulation(seed {}, {:?})",
            self.seed, self.world.executor
        )
    }
}

impl Drop for Simulation {
    /// Drops the remaining tasks and events, which hold reference cycles to the world.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("simulation seed: {}", self.seed);
        }
        stop(&self.world, |_| true);
        while let Some(event) = self.world.executor.remove_event() {
            drop(event);
        }
        for host in self.world.hosts() {
            host.disk.drop_held();
        }
    }
}

/// Drops the tasks of all matching owners, each in its own context. It repeats because a drop can
/// spawn new tasks.
fn stop(world: &Rc<World>, matches: impl Fn(Owner) -> bool) {
    loop {
        let removed = world.executor.remove_all(&matches);
        if removed.is_empty() {
            return;
        }
        for (owner, future) in removed {
            let _entered = Context::new(world, owner).enter();
            drop(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{AlignedBuffer, File, OpenMode, Queue, sleep, spawn};

    #[test]
    fn dropping_a_running_simulation_frees_everything() {
        let simulation = Simulation::new(9);
        let main = |_mesh: crate::Mesh<(), ()>| async {
            let file = File::open(Path::new("/f"), OpenMode::Create).await;
            let file = file.expect("the disk is healthy");
            loop {
                let buffer = AlignedBuffer::zeroed(4096);
                let task = spawn(Queue::Background, sleep(Duration::from_secs(1)));
                let written = file.write_at(buffer, 0).await;
                written.expect("the disk is healthy");
                task.detach();
            }
        };
        let node = simulation.spawn_node("node", 2, main);
        let world = Rc::downgrade(&simulation.world);
        for _ in 0..100 {
            let reached = simulation.run_until(Duration::from_micros(777), || false);
            assert_eq!(reached, Err(NotReached::TimedOut));
        }
        assert!(node.is_running());
        drop(simulation);
        assert_eq!(world.strong_count(), 0);
    }
}
