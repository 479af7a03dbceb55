//! Probes the other brokers, and keeps the node's measure of each. Runs on shard 0.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::NodeConfig;
use replica::{
    LINK_TEST_SIZE, LinkCondition, LinkMonitor, LinkSample, Load, PEER_TICK, PeerLatency,
    PeerMonitor, UNREACHABLE_AFTER, Work, join_limit,
};
use runtime::{Queue, Task};
use types::{ByteCount, Monotonic, NodeId};
use wire::cluster::calls::{Heartbeat, Probe, SlowPeer};

use super::driver::ControllerDriver;
use crate::mutants::{Mutant, is_on};
use crate::rpc::{CallError, Dialer, RpcClient};
use crate::shard::NodeHealth;

/// The size of a large probe, which exceeds a jumbo frame.
const LARGE_PROBE_SIZE: usize = 10 * 1024;

static PADDING: [u8; LARGE_PROBE_SIZE] = [0; LARGE_PROBE_SIZE];

/// A peer counts as barred for this long after a shard has said so, because the ticks of the two
/// are not aligned.
const BARRED_FOR: Duration = Duration::from_secs(1);

struct Peer {
    monitor: Rc<RefCell<PeerMonitor>>,
    barred_at: Option<Monotonic>,
    probe: Option<Task<()>>,
}

pub(super) struct Probes {
    /// These connections carry nothing else, so a probe that is stuck delays no other call.
    calls: Rc<RpcClient>,
    health: Arc<NodeHealth>,
    latency_max: Duration,
    disk_limit: Option<ByteCount>,
    peers: RefCell<BTreeMap<NodeId, Peer>>,
    link: Rc<RefCell<LinkMonitor>>,
    link_test: RefCell<Option<Task<()>>>,
}

impl Probes {
    pub(super) fn new(dialer: Rc<Dialer>, health: Arc<NodeHealth>, config: &NodeConfig) -> Self {
        Self {
            calls: Rc::new(RpcClient::new(dialer)),
            health,
            latency_max: config.replica_latency_max,
            disk_limit: config.disk_bytes_per_second,
            peers: RefCell::default(),
            link: Rc::default(),
            link_test: RefCell::default(),
        }
    }

    /// Never returns.
    pub(super) async fn run(&self, controller: &ControllerDriver) {
        loop {
            runtime::sleep(PEER_TICK).await;
            let own = self.calls.dialer().identity().node;
            let brokers: BTreeMap<NodeId, bool> = {
                let image = controller.image();
                let brokers = image.brokers();
                let brokers = brokers.filter(|(_, it)| !it.is_dedicated_controller());
                brokers.map(|(node, it)| (node, it.is_active())).collect()
            };
            let (work, mut peers) = (self.health.take_peer_work(), self.peers.borrow_mut());
            peers.retain(|node, _| brokers.contains_key(node));
            let others = brokers.iter().filter(|it| *it.0 != own);
            let mut link = LinkSample::default();
            for (&node, &is_active) in others.filter(|_| brokers.contains_key(&own)) {
                let peer = peers.entry(node).or_insert_with(|| self.new_peer());
                let work = work.get(&node).copied().unwrap_or_default();
                self.tick(node, peer, is_active.then_some(work));
                if is_active {
                    link.add(peer.monitor.borrow().large_probe(), work.progress);
                }
            }
            self.compare_loads(&peers);
            self.publish(&peers);
            let active = peers.keys().filter(|it| brokers[*it]);
            self.watch_link(link, active.copied());
        }
    }

    /// The leaders look at the result only for an overdue follower, so a change visits no partition.
    fn compare_loads(&self, peers: &BTreeMap<NodeId, Peer>) {
        let mut monitors: Vec<_> = peers.values().map(|it| it.monitor.borrow_mut()).collect();
        let mut loads: Vec<&mut Load> = monitors.iter_mut().map(|it| &mut it.load).collect();
        let now = runtime::now();
        Load::compare(&mut loads, self.disk_limit, now);
        let busy = peers.keys().zip(loads).filter(|it| it.1.is_busy(now));
        self.health.set_busy_peers(busy.map(|it| *it.0).collect());
    }

    fn watch_link(&self, mut sample: LinkSample, mut active: impl Iterator<Item = NodeId>) {
        sample.has_waiting_followers = self.health.take_waiting_followers();
        sample.consumed = self.health.take_consumed();
        let now = runtime::now();
        let is_test_due = self.link.borrow_mut().tick(sample, now);
        if is_test_due && let Some((from, to)) = active.next().zip(active.next()) {
            let (dialer, link) = (Rc::clone(self.calls.dialer()), Rc::clone(&self.link));
            let test = runtime::spawn(Queue::Latency, async move {
                if let Some(time) = request_test(dialer, from, to).await {
                    link.borrow_mut().tested(time);
                }
            });
            self.link_test.replace(Some(test));
        }
        let condition = self.link.borrow().condition(now);
        if condition == LinkCondition::Slow && self.health.link() != condition {
            tracing::warn!(
                "handing over: this node's link is too slow for its followers, and theirs is much faster"
            );
        }
        self.health.set_link(condition);
    }

    fn new_peer(&self) -> Peer {
        let monitor = PeerMonitor::new(self.latency_max, runtime::now());
        Peer {
            monitor: Rc::new(RefCell::new(monitor)),
            barred_at: None,
            probe: None,
        }
    }

    /// `work` is `None` if the peer is not active.
    fn tick(&self, node: NodeId, peer: &mut Peer, work: Option<Work>) {
        let (mut monitor, now) = (peer.monitor.borrow_mut(), runtime::now());
        let Some(work) = work else {
            peer.probe = None;
            self.calls.disconnect(node);
            return monitor.suspend(now);
        };
        if work.is_barred {
            peer.barred_at = Some(now);
        }
        let due = monitor.tick(work, now);
        drop(monitor);
        if let Some(due) = due {
            let is_large = due.is_large && !is_on(Mutant::ProbesStaySmall);
            let (calls, monitor) = (Rc::clone(&self.calls), Rc::clone(&peer.monitor));
            peer.probe = Some(runtime::spawn(Queue::Latency, async move {
                let response = probe(&calls, node, is_large).await;
                let (mut monitor, now) = (monitor.borrow_mut(), runtime::now());
                monitor.probed(response.map(|it| it.0), now);
                if let Some((_, written)) = response {
                    monitor.load.set_written(written, now);
                }
            }));
        }
    }

    /// Tells the shards of a change that can matter, because they then visit all of their leaders.
    fn publish(&self, peers: &BTreeMap<NodeId, Peer>) {
        let latencies = || (peers.iter()).map(|(&node, it)| (node, it.monitor.borrow().latency()));
        let limit = join_limit(self.latency_max);
        // A low latency matters only if a high one is compared with it.
        let has_slow = latencies().any(|it| it.1.lasting > limit);
        let floor = if has_slow { limit / 4 } else { limit };
        let latencies = latencies().map(|(node, it)| (node, it.above(floor)));
        let latencies: BTreeMap<_, _> = latencies
            .filter(|it| it.1 != PeerLatency::default() && !is_on(Mutant::PeerLatencyIgnored))
            .collect();
        let known = self.health.peer_latencies();
        let differs = |(new, old): (&PeerLatency, &PeerLatency)| new.differs_from(*old);
        if !latencies.keys().eq(known.keys()) || latencies.values().zip(known.values()).any(differs)
        {
            self.health.set_peer_latencies(Arc::new(latencies));
        }
    }

    /// Adds the peers with which this node makes no or slow progress to a heartbeat.
    pub(super) fn complete(&self, heartbeat: &mut Heartbeat) {
        for (node, peer) in &*self.peers.borrow() {
            let monitor = peer.monitor.borrow();
            let is_barred =
                (peer.barred_at).is_some_and(|at| runtime::now().since(at) < BARRED_FOR);
            if monitor.is_unreachable() {
                heartbeat.unreachable.push(node.0);
            } else if is_barred && monitor.peak() > join_limit(self.latency_max) {
                heartbeat.slow_peers.push(SlowPeer {
                    node_id: node.0,
                    is_distant: monitor.link() > self.latency_max,
                    latency_ms: i32::try_from(monitor.peak().as_millis()).unwrap_or(i32::MAX),
                });
            }
        }
    }
}

/// Returns the time at which the probe was sent and the bytes that the node has written to its disks,
/// if it has had a response.
async fn probe(calls: &RpcClient, node: NodeId, is_large: bool) -> Option<(Monotonic, ByteCount)> {
    calls.caller(node).await.ok()?;
    let request = Probe {
        padding: Bytes::from_static(if is_large { &PADDING } else { &[] }),
        ..Probe::default()
    };
    let sent = runtime::now();
    let written = match calls.call(node, &request, UNREACHABLE_AFTER).await {
        Ok(response) => u64::try_from(response.written_bytes).unwrap_or(0),
        Err(CallError::Refused { .. }) => 0,
        Err(_) => return None,
    };
    Some((sent, ByteCount(written)))
}

/// Asks one broker to test its link to another. The call has its own connection, so that it delays
/// no probe.
async fn request_test(dialer: Rc<Dialer>, from: NodeId, to: NodeId) -> Option<Duration> {
    let request = Probe {
        test_targets: vec![to.0],
        ..Probe::default()
    };
    let calls = RpcClient::new(dialer);
    let response = calls.call(from, &request, 3 * UNREACHABLE_AFTER).await;
    let time_us = u64::try_from(response.ok()?.test_time_us).ok()?;
    (time_us > 0).then(|| Duration::from_micros(time_us))
}

/// Returns the time that it takes to send [`LINK_TEST_SIZE`] to a broker.
pub(super) async fn test_link(dialer: &Rc<Dialer>, node: NodeId) -> Option<Duration> {
    let calls = RpcClient::new(Rc::clone(dialer));
    calls.caller(node).await.ok()?;
    let request = Probe {
        padding: vec![0; LINK_TEST_SIZE].into(),
        ..Probe::default()
    };
    let sent = runtime::now();
    calls.call(node, &request, UNREACHABLE_AFTER).await.ok()?;
    Some(runtime::now().since(sent))
}
