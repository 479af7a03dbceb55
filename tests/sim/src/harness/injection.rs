//! Injects a fault into a cluster, and ends it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::{
    Crash, DiskError, DiskFault, DiskImage, DiskPlan, NetworkPlan, NodeHandle, Operation,
    Simulation,
};
use types::{ByteCount, NodeId, ShardId};

use super::cluster::Cluster;
use super::damage;
use super::fault::{Class, Fault};
use super::selection::Faults;
use super::settings::{FIRST_DIRECTORY, SECOND_DIRECTORY};
use crate::rng::Rng;

/// The directory that stands for a whole disk.
pub(crate) const WHOLE_DISK: &str = "/";

/// Every disk operation that can fail.
const OPERATIONS: &[Operation] = &[
    Operation::Open,
    Operation::Read,
    Operation::Write,
    Operation::Sync,
    Operation::Resize,
    Operation::Name,
    Operation::SyncDir,
];

/// A fault for one node, with the details that a scenario may want to choose itself. Each fault
/// ignores those of the others.
#[derive(Clone, Debug)]
pub(crate) struct Injection {
    pub(crate) node: NodeId,
    pub(crate) fault: Fault,
    /// The longest time for which the fault should last.
    pub(crate) time_max_ms: u64,
    /// The part of the disk that hangs, is slow or keeps failing.
    pub(crate) directory: &'static str,
    /// The time that a slow sync or read takes.
    pub(crate) sync_time: Duration,
    /// The bytes that a capped disk writes per second.
    pub(crate) bandwidth: ByteCount,
    /// The shard that freezes.
    pub(crate) shard: ShardId,
    /// The links that are cut, slow or narrow, each in one direction. Clients still reach every node.
    pub(crate) links: Vec<(NodeId, NodeId)>,
    /// The delay of each slow link.
    pub(crate) link_delay: Duration,
    pub(crate) clock_step_ms: i64,
    /// The segment to damage. `None` draws one when the node is down.
    pub(crate) segment: Option<PathBuf>,
    /// The other nodes that have a damaged start at the same time.
    pub(crate) companions: Vec<NodeId>,
}

impl Injection {
    /// Returns whether the process may exit with an error, because the disk with its metadata fails.
    pub(crate) fn may_fail_node(&self) -> bool {
        self.fault.fails_disk() && !self.fails_second_directory()
    }

    /// Returns whether the node must go on with its first directory.
    pub(crate) fn fails_second_directory(&self) -> bool {
        self.fault == Fault::FailingDisk && self.directory == SECOND_DIRECTORY
    }
}

/// An active fault.
#[derive(Debug)]
#[must_use = "a fault lasts until it is healed"]
pub(crate) struct Injected {
    pub(crate) injection: Injection,
    /// The nodes that the fault has taken down.
    pub(crate) down: Vec<NodeId>,
}

/// The directions in which links are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Out,
    In,
    Both,
}

impl Direction {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        rng.pick(&[Self::Out, Self::In, Self::Both])
    }

    /// Returns the links between a node and some others in this direction.
    pub(crate) fn links(self, node: NodeId, others: &[NodeId]) -> Vec<(NodeId, NodeId)> {
        let outgoing = others.iter().filter(|_| self != Self::In);
        let incoming = others.iter().filter(|_| self != Self::Out);
        let outgoing = outgoing.map(|&it| (node, it));
        outgoing.chain(incoming.map(|&it| (it, node))).collect()
    }
}

impl Cluster {
    /// Draws one of a scenario's faults that this cluster can have.
    pub(crate) fn draw_fault<P>(&self, faults: &Faults<P>, plan: &P, rng: &mut Rng) -> Fault {
        faults.draw(plan, rng, |it| self.can_have(it))
    }

    pub(crate) fn can_have(&self, fault: Fault) -> bool {
        let lacks_peer = fault.needs_peer() && self.nodes().count() == 1;
        self.is_rebuilding.update(|it| it && !self.is_healthy());
        let lacks_copy = self.has_lost_data.get() || self.is_rebuilding.get();
        if fault == Fault::WrongClock && !self.can_outvote_clock() {
            return false;
        }
        !(lacks_peer || (fault.is_damage() && (lacks_copy || self.has_decay())))
    }

    /// Returns whether most voters keep the right time if one more node starts with a wrong clock.
    /// Otherwise retention rightly pauses, which only the node scenario accepts.
    fn can_outvote_clock(&self) -> bool {
        let mut nodes = self.nodes().map(|it| it.1);
        nodes.all(|it| it.clock_errors.get() == [0; 2] && it.voter_count() >= 3)
    }

    /// Draws the details of a fault.
    pub(crate) fn draw(&self, node: NodeId, fault: Fault) -> Injection {
        let (broker, mut rng) = (self.node(node), self.fork_rng());
        let any_directory = rng.pick(&[WHOLE_DISK, FIRST_DIRECTORY, SECOND_DIRECTORY]);
        let directory = match fault {
            _ if broker.config().data_dirs.len() == 1 => WHOLE_DISK,
            Fault::FailingDisk => SECOND_DIRECTORY,
            _ => any_directory,
        };
        let shard = rng.index(broker.shard_count().max(1));
        Injection {
            node,
            fault,
            time_max_ms: fault.time_max_ms(),
            directory,
            sync_time: Duration::from_millis(rng.pick(&[200, 700, 3_000])),
            bandwidth: ByteCount::kib(rng.pick(&[256, 2_048])),
            shard: ShardId(u16::try_from(shard).expect("a node has few shards")),
            clock_step_ms: rng.pick(&[-1_000, 1_000]),
            links: draw_links(node, self.others(node), &mut rng),
            link_delay: Duration::from_millis(rng.pick(&[50, 130, 200, 300])),
            segment: None,
            companions: Vec::new(),
        }
    }

    /// Begins a fault. Time passes only for an interrupted stop, a damaged start and a tool that
    /// damages a file. After [`Fault::Stop`], the caller waits for the node to exit.
    pub(crate) fn inject(&self, injection: Injection) -> Injected {
        let Injection { node, fault, .. } = injection;
        self.trace_node(node, &format!("gets {}", describe(&injection)));
        let down = match fault.class() {
            Class::Exit => self.take_down(node, fault),
            Class::Damage if fault == Fault::DamagedStart => {
                self.start_damaged(node, &injection.companions)
            }
            Class::Damage => {
                self.crash(node, Crash::Process);
                self.damage(&injection);
                vec![node]
            }
            Class::Decay => {
                self.decay(node, fault);
                Vec::new()
            }
            Class::Stall | Class::Disk | Class::Network | Class::Clock => {
                self.degrade(&injection);
                Vec::new()
            }
        };
        let excuses = &self.node(node).excuses;
        excuses.update(|count| count + u32::from(injection.may_fail_node()));
        Injected { injection, down }
    }

    /// Ends a fault, and starts the nodes that it has left down.
    pub(crate) fn heal(&self, injected: Injected) {
        for node in self.lift(injected) {
            self.start(node);
        }
    }

    /// Like [`Self::heal`], but returns those nodes for the caller to start.
    pub(crate) fn lift(&self, injected: Injected) -> Vec<NodeId> {
        let Injected {
            injection,
            mut down,
        } = injected;
        let Injection { node, fault, .. } = injection;
        let (broker, host) = (self.node(node), self.host(node));
        self.trace_node(node, &format!("is rid of {fault:?}"));
        match fault {
            Fault::Pause | Fault::HungShard => self.simulation.resume(host),
            Fault::HungDisk | Fault::HungReads => {
                host.resume_directory(Path::new(injection.directory));
            }
            Fault::BadMetadata => {
                self.reread_metadata(node);
                down.push(node);
            }
            Fault::FewDescriptors => host.limit_descriptors(None),
            Fault::SlowSyncs
            | Fault::SlowReads
            | Fault::SlowDisk
            | Fault::CappedDisk
            | Fault::FullDisk
            | Fault::DiskError
            | Fault::FailingDisk => host.set_disk(DiskPlan::default()),
            Fault::FlakyNetwork => self.simulation.set_network(NetworkPlan::default()),
            Fault::Partition | Fault::SmallPackets => {
                self.for_links(&injection, Simulation::restore_link);
            }
            Fault::SlowLinks => self.slow_links(&injection, Duration::ZERO),
            Fault::BlockedPort => (self.simulation).unblock_port(host, broker.cluster_port.get()),
            Fault::ClockJump => host.step_wall_clock(-injection.clock_step_ms),
            // These are over at once, when the node starts, or when it has repaired its files.
            Fault::Reset
            | Fault::BadIndexes
            | Fault::BadHeads
            | Fault::DamagedStart
            | Fault::FlippedBits
            | Fault::BadSectors
            | Fault::Kill
            | Fault::WrongClock
            | Fault::PowerFailure
            | Fault::Blackout
            | Fault::Stop
            | Fault::InterruptedStop
            | Fault::ReplacedDisk
            | Fault::DamagedSegment
            | Fault::DeletedFiles => {}
        }
        (broker.excuses).update(|count| count - u32::from(injection.may_fail_node()));
        // A store that has failed stays offline until its operator restarts the node. A full disk
        // needs that only if it has made the start fail.
        let has_recovered = fault == Fault::FullDisk && broker.is_ready();
        if fault.fails_disk() && broker.is_started() && !has_recovered {
            self.crash(node, Crash::Process);
            down.push(node);
        }
        down
    }

    fn take_down(&self, node: NodeId, fault: Fault) -> Vec<NodeId> {
        let mut down = vec![node];
        match fault {
            Fault::Kill => self.crash(node, Crash::Process),
            Fault::WrongClock => {
                self.crash(node, Crash::Process);
                let error_ms = self.fork_rng().pick(&[-30, 8, 30]) * 86_400_000;
                // A standalone node has to believe its clock until it has saved one.
                let files = self.host(node).files();
                if self.can_outvote_clock() || files.iter().any(|it| it.0.ends_with("clock")) {
                    let errors = &self.node(node).clock_errors;
                    errors.update(|[current, _]| [current, error_ms]);
                }
            }
            Fault::PowerFailure => self.crash(node, Crash::Power),
            Fault::Blackout => {
                let others = self.others(node).into_iter();
                down.extend(others.filter(|&it| self.node(it).is_started()));
                down.sort_unstable();
                for &node in &down {
                    self.crash(node, Crash::Power);
                }
            }
            Fault::Stop => self.node(node).request_stop(),
            Fault::InterruptedStop => {
                self.node(node).request_stop();
                let time_us = self.fork_rng().between(0, 20_000);
                self.simulation.run_for(Duration::from_micros(time_us));
                self.crash(node, Crash::Power);
            }
            _ => unreachable!("{fault:?} has no effect"),
        }
        down
    }

    fn degrade(&self, injection: &Injection) {
        let (broker, host) = (self.node(injection.node), self.host(injection.node));
        match injection.fault {
            Fault::Pause => self.simulation.pause(host),
            Fault::HungShard => self.simulation.pause_shard(host, injection.shard),
            Fault::HungDisk => host.hang_directory(Path::new(injection.directory)),
            Fault::HungReads => host.hang_reads(Path::new(injection.directory)),
            Fault::FewDescriptors => host.limit_descriptors(Some(self.fork_rng().pick(&[0, 1, 4]))),
            Fault::Reset => drop(self.simulation.reset_connections(host)),
            Fault::FlakyNetwork => self.simulation.set_network(NetworkPlan {
                reset_per_ten_thousand: 100,
                ..NetworkPlan::default()
            }),
            Fault::Partition => self.for_links(injection, Simulation::cut_link),
            Fault::SmallPackets => self.for_links(injection, Simulation::narrow_link),
            Fault::SlowLinks => self.slow_links(injection, injection.link_delay),
            Fault::BlockedPort => self.simulation.block_port(host, broker.cluster_port.get()),
            Fault::ClockJump => host.step_wall_clock(injection.clock_step_ms),
            _ => host.set_disk(self.draw_disk(injection)),
        }
    }

    fn for_links(
        &self,
        injection: &Injection,
        change: impl Fn(&Simulation, &NodeHandle, &NodeHandle),
    ) {
        for &(from, to) in &injection.links {
            change(&self.simulation, self.host(from), self.host(to));
        }
    }

    fn slow_links(&self, injection: &Injection, delay: Duration) {
        self.for_links(injection, |it, from, to| it.slow_link(from, to, delay));
    }

    fn draw_disk(&self, injection: &Injection) -> DiskPlan {
        let (mut disk, mut rng) = (DiskPlan::default(), self.fork_rng());
        let lasting = |operation, after, error| DiskFault {
            path_contains: injection.directory.to_owned(),
            times: u64::MAX,
            ..DiskFault::once(operation, after, error)
        };
        match injection.fault {
            Fault::SlowSyncs => {
                let slow = |it| lasting(it, 0, DiskError::Delay(injection.sync_time));
                disk.faults = vec![slow(Operation::Sync), slow(Operation::SyncDir)];
            }
            Fault::SlowReads => {
                let delay = DiskError::Delay(injection.sync_time);
                disk.faults = vec![lasting(Operation::Read, 0, delay)];
            }
            Fault::SlowDisk => {
                disk.latency = (Duration::from_micros(200), Duration::from_millis(5));
                disk.sync_latency = (Duration::from_millis(1), Duration::from_millis(30));
                disk.slow_permille = 50;
            }
            Fault::CappedDisk => disk.bandwidth = Some(injection.bandwidth),
            Fault::FullDisk => {
                // Most scenarios write so little that only a disk that is almost full fills up.
                let files = self.host(injection.node).files();
                let used: u64 = files.iter().map(|it| it.1).sum();
                let capacities = [
                    used + rng.between(0, 300 << 10),
                    rng.between(100, 20_000) << 10,
                ];
                disk.capacity = ByteCount(rng.pick(&capacities));
            }
            Fault::DiskError => {
                let operation = rng.pick(&[Operation::Write, Operation::Sync, Operation::Write]);
                let error = rng.pick(&[DiskError::Io, DiskError::Io, DiskError::Short]);
                let after_max = rng.pick(&[40, 400]);
                disk.faults = vec![DiskFault::once(operation, rng.between(0, after_max), error)];
            }
            Fault::FailingDisk => {
                let (operation, after) = (rng.pick(OPERATIONS), rng.pick(&[0, 0, 5, 20, 100, 400]));
                disk.faults = vec![lasting(operation, after, DiskError::Io)];
            }
            fault => unreachable!("{fault:?} has no effect"),
        }
        if let Some(fault) = disk.faults.first() {
            self.trace_node(injection.node, &format!("has {fault:?}"));
        }
        disk
    }

    /// Destroys data on a node that is down.
    fn damage(&self, injection: &Injection) {
        let Injection { node, fault, .. } = *injection;
        let (host, mut rng) = (self.host(node), self.fork_rng());
        self.has_lost_data.set(true);
        if fault == Fault::ReplacedDisk {
            return host.restore_disk(&DiskImage::default());
        }
        let mut segments = damage::segments(host, "logs");
        segments.retain(|it| it.size > 0 || fault == Fault::DeletedFiles);
        let any = (!segments.is_empty()).then(|| segments[rng.index(segments.len())].path.clone());
        let Some(path) = injection.segment.clone().or(any) else {
            return;
        };
        self.context.has_damage.set(true);
        match fault {
            Fault::DamagedSegment => {
                self.trace_node(node, &format!("has damage in {}", path.display()));
                let corrupted = self.run_tool(node, Box::pin(damage::corrupt(path, rng)));
                corrupted.expect("the disk works");
            }
            Fault::DeletedFiles => {
                let path = path.parent().filter(|_| rng.percent(40)).unwrap_or(&path);
                self.trace_node(node, &format!("loses {}", path.display()));
                damage::delete(host, path);
            }
            _ => unreachable!("{fault:?} has no effect"),
        }
    }
}

/// Draws a cut between a node and one or all of the others, or else a random set of their links.
fn draw_links(node: NodeId, mut others: Vec<NodeId>, rng: &mut Rng) -> Vec<(NodeId, NodeId)> {
    if rng.percent(30) {
        let mut links = Direction::Both.links(node, &others);
        links.retain(|_| rng.percent(70));
        return links;
    }
    if !others.is_empty() && rng.percent(35) {
        others = vec![rng.pick(&others)];
    }
    Direction::draw(rng).links(node, &others)
}

/// Describes a fault with the details that it uses.
fn describe(injection: &Injection) -> String {
    let Injection {
        fault, directory, ..
    } = injection;
    match fault {
        Fault::HungShard => format!("{fault:?} {}", injection.shard.0),
        Fault::HungDisk | Fault::HungReads => format!("{fault:?} in {directory}"),
        Fault::Partition | Fault::SmallPackets | Fault::SlowLinks => {
            format!("{fault:?} of {:?}", injection.links)
        }
        Fault::ClockJump => format!("{fault:?} by {} ms", injection.clock_step_ms),
        _ => format!("{fault:?}"),
    }
}
