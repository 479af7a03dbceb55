//! A closed loop of producers, a leader and two followers, and the rules for busy nodes and stalls.

use std::collections::VecDeque;
use std::time::Duration;

use replica::{
    Circumstances, Fetch, Leader, LinkCondition, LinkMonitor, LinkSample, Load, PeerLatency,
    PeerMonitor, Progress, Removal, StallWatch, StreamWindow, Work,
};
use types::{ByteCount, NodeId};

use crate::leader::{fetched, leader, proposed};
use crate::support::{Committed, at, broker, fetch, log, offset};

const MS: Duration = Duration::from_millis(1);
const FRAME_SIZE: u64 = 4 << 20;

/// A follower's speed.
#[derive(Clone, Copy)]
struct Speed {
    /// Bytes per millisecond.
    rate: u64,
    /// Whether its disk has that rate, and not its link. Frames then wait after they are sent.
    is_disk_bound: bool,
    sync_ms: u64,
    /// The bytes per millisecond that its disk writes while it confirms nothing.
    checkpoint: Option<u64>,
}

const fn speed(rate: u64) -> Speed {
    Speed {
        rate,
        is_disk_bound: false,
        sync_ms: 2,
        checkpoint: None,
    }
}

struct Peer {
    monitor: PeerMonitor,
    work: Work,
    window: StreamWindow,
    sent_end: i64,
    link_free_at: u64,
    disk_free_at: u64,
    /// The time at which each frame is confirmed, and its end.
    frames: VecDeque<(u64, i64)>,
    written: u64,
    /// The start and the end of the probe in flight.
    probe: Option<(u64, u64)>,
}

struct Loop {
    committed: Committed,
    leader: Leader,
    peers: [Peer; 2],
    now: u64,
    end: i64,
    batch_size: u64,
    /// The limit on the batches in flight, and the least time between two.
    depth: i64,
    interval_ms: u64,
    /// The stated bandwidth of the leader's disk.
    limit: Option<ByteCount>,
}

impl Loop {
    fn new(batch_size: u64, depth: i64, interval_ms: u64) -> Self {
        let committed = Committed::new(3, 3, 2);
        let mut leader = leader(&committed);
        fetched(&mut leader, 1, 100, 100, 0);
        fetched(&mut leader, 2, 100, 100, 0);
        let peers = [(); 2].map(|()| Peer {
            monitor: PeerMonitor::new(250 * MS, at(0)),
            work: Work::default(),
            window: StreamWindow::new(ByteCount::mib(16)),
            sent_end: 100,
            link_free_at: 0,
            disk_free_at: 0,
            frames: VecDeque::new(),
            written: 0,
            probe: None,
        });
        let mut this = Self {
            committed,
            leader,
            peers,
            now: 0,
            end: 100,
            batch_size,
            depth: 0,
            interval_ms,
            limit: None,
        };
        this.run(2_000, [speed(1_000); 2]);
        Self { depth, ..this }
    }

    /// Returns the time after which the leader proposes to remove a follower.
    fn run(&mut self, ms: u64, speeds: [Speed; 2]) -> Option<u64> {
        (1..=ms).find(|_| {
            self.now += 1;
            let in_flight = self.end - self.leader.high_watermark().get();
            if in_flight < self.depth && self.now.is_multiple_of(self.interval_ms) {
                self.end += 1;
                self.leader
                    .update_log(log(self.end, self.end), at(self.now));
            }
            for (index, speed) in speeds.into_iter().enumerate() {
                self.replicate(index, speed);
            }
            if self.now.is_multiple_of(250) {
                self.tick();
            }
            self.poll()
        })
    }

    fn replicate(&mut self, index: usize, speed: Speed) {
        let (peer, now) = (&mut self.peers[index], self.now);
        if peer.link_free_at <= now && peer.sent_end < self.end {
            let count = (self.end - peer.sent_end).unsigned_abs();
            let count = count.min(FRAME_SIZE / self.batch_size);
            let size = ByteCount(count * self.batch_size);
            peer.sent_end += count.cast_signed();
            peer.disk_free_at = peer.disk_free_at.max(now) + size.0 / speed.rate;
            if !speed.is_disk_bound {
                peer.link_free_at = peer.disk_free_at;
            }
            (peer.frames).push_back((peer.disk_free_at + speed.sync_ms, peer.sent_end));
            let end = offset(peer.sent_end);
            peer.window.sent(end, size, end, None, at(now));
            peer.work.progress.frame_sent(size);
        }
        if let Some((began, _)) = peer.probe.take_if(|it| it.1 <= now) {
            peer.monitor.probed(Some(at(began)), at(now));
            (peer.monitor.load).set_written(ByteCount(peer.written), at(now));
        }
        if let Some(rate) = speed.checkpoint {
            peer.written += rate;
        } else if let Some((_, end)) = peer.frames.pop_front_if(|it| it.0 <= now) {
            (peer.window).persisted(offset(end), &mut peer.work.progress, at(now));
            let report = Fetch {
                wants_records: false,
                last_epoch: None,
                ..fetch(end, end)
            };
            let from = broker(1 + i32::try_from(index).unwrap());
            (self.leader.fetched(from, &report, None, None, at(now))).unwrap();
        }
    }

    fn tick(&mut self) {
        let now = self.now;
        for (peer, replica) in self.peers.iter_mut().zip(&mut self.committed.replicas[1..]) {
            if (peer.monitor.tick(std::mem::take(&mut peer.work), at(now))).is_some() {
                // The probe waits behind the frame that is on the link.
                peer.probe = Some((now, peer.link_free_at.max(now) + 1));
            }
            replica.latency = peer.monitor.latency();
        }
        let mut loads = self.peers.each_mut().map(|it| &mut it.monitor.load);
        Load::compare(&mut loads, self.limit, at(now));
        (self.leader).update_metadata(&self.committed.partition(), at(now));
    }

    fn poll(&mut self) -> bool {
        let (peers, now) = (&mut self.peers, at(self.now));
        let index = |node: NodeId| usize::try_from(node.0 - 1).unwrap();
        let known = |node| Circumstances {
            is_busy: peers[index(node)].monitor.load.is_busy(now),
            ..Circumstances::default()
        };
        let has_proposal = self.leader.poll(&known, now).is_some();
        (self.leader).take_samples(|node, sample| peers[index(node)].work.add(sample));
        has_proposal
    }
}

#[test]
pub(crate) fn a_backlog_removes_no_follower_of_a_similar_speed() {
    // These are the batch size, the batches in flight, and the faster follower's bytes per ms.
    for (size, depth, rate) in [
        (200_000, 12, 4_000),
        (20_000, 30, 500),
        (1_000_000, 64, 60_000),
    ] {
        for percent in [95, 70, 40] {
            let mut it = Loop::new(size, depth, size / rate);
            let speeds = [speed(rate), speed(rate * percent / 100)];
            assert_eq!(it.run(60_000, speeds), None, "{size} bytes, {percent} %");
        }
    }
}

#[test]
pub(crate) fn a_slow_follower_of_a_saturated_cluster_leaves_within_seconds() {
    let slow_syncs = Speed {
        sync_ms: 600,
        ..speed(60_000)
    };
    for (slow, ms_max) in [
        (speed(120), 5_500),
        (speed(4_000), 7_000),
        (slow_syncs, 7_000),
    ] {
        let mut it = Loop::new(200_000, 12, 1);
        assert_eq!(it.run(10_000, [speed(60_000); 2]), None);
        let left = it.run(30_000, [speed(60_000), slow]);
        assert!(left.is_some_and(|it| it <= ms_max), "{left:?}");
    }
}

#[test]
pub(crate) fn nodes_that_take_turns_at_a_backlog_stay() {
    let [burst, sustained] = [40_000, 6_000].map(|rate| Speed {
        is_disk_bound: true,
        ..speed(rate)
    });
    let mut it = Loop::new(200_000, 12, 1);
    assert_eq!(it.run(10_000, [burst; 2]), None);
    assert_eq!(it.run(3_500, [sustained, burst]), None);
    assert_eq!(it.run(50_000, [burst, sustained]), None);
    assert!(it.run(20_000, [burst, sustained]).is_some());
}

#[test]
fn a_first_checkpoint_is_not_compared_with_the_bursts_of_the_others() {
    let mut it = Loop::new(200_000, 12, 1);
    assert_eq!(it.run(10_000, [speed(40_000); 2]), None);
    let stalled = Speed {
        checkpoint: Some(4_000),
        ..speed(40_000)
    };
    assert_eq!(it.run(9_000, [speed(40_000), stalled]), None);
}

#[test]
pub(crate) fn a_stated_bandwidth_bounds_what_is_expected() {
    for (checkpoint, stays) in [(1_200, true), (600, false)] {
        let mut it = Loop::new(200_000, 12, 1);
        it.limit = Some(ByteCount(16_000_000));
        assert_eq!(it.run(100, [speed(40_000); 2]), None);
        let stalled = Speed {
            checkpoint: Some(checkpoint),
            ..speed(40_000)
        };
        assert_eq!(it.run(9_000, [speed(40_000), stalled]).is_none(), stays);
    }
}

#[test]
pub(crate) fn a_trickle_to_other_nodes_hides_no_slow_follower() {
    let mut loads: [Load; 4] = Default::default();
    for ms in (1_000..20_000).step_by(1_000) {
        // These are the bytes that each node confirms, and the milliseconds that it takes.
        let work = [(100_000, 800), (100_000, 5), (8_000, 500), (8_000, 500)];
        for (load, (size, took)) in loads.iter_mut().zip(work) {
            let mut progress = Progress::default();
            progress.frame_sent(ByteCount(size));
            progress.confirm(ByteCount(size), at(ms - took), at(ms));
            load.add(progress, at(ms));
        }
        Load::compare(&mut loads.each_mut(), None, at(ms));
        assert!(!loads[0].is_busy(at(ms)), "at {ms} ms");
    }
}

#[test]
fn a_steady_trickle_is_no_backlog() {
    let mut it = Loop::new(500, 10_000, 1);
    assert_eq!(it.run(10_000, [speed(60_000); 2]), None);
    let slow = Speed {
        sync_ms: 600,
        ..speed(60_000)
    };
    let left = it.run(30_000, [speed(60_000), slow]);
    assert!(left.is_some_and(|it| it <= 2_000), "{left:?}");
}

#[test]
pub(crate) fn a_checkpoint_removes_no_follower_but_a_disk_that_writes_nothing_does() {
    let stalled = |rate| {
        let mut it = Loop::new(20_000, 7, 1);
        assert_eq!(it.run(10_000, [speed(4_000); 2]), None);
        let stalled = Speed {
            checkpoint: Some(rate),
            ..speed(4_000)
        };
        it.run(30_000, [speed(4_000), stalled]).unwrap() / 1_000
    };
    assert_eq!([stalled(8_000), stalled(0)], [20, 4]);
}

/// Returns a leader whose followers are caught up, and which appends at 1,000 ms.
fn appending(committed: &Committed) -> Leader {
    let mut leader = leader(committed);
    for replica in &committed.replicas[1..] {
        fetched(&mut leader, replica.broker.node.0, 100, 100, 1);
    }
    leader.update_log(log(110, 110), at(1_000));
    leader
}

#[test]
pub(crate) fn the_last_follower_leaves_only_for_more_than_being_slow() {
    let mut committed = Committed::new(2, 2, 1);
    let mut leader = appending(&committed);
    assert_eq!(proposed(&mut leader, 30_000), None);
    assert_eq!(proposed(&mut leader, 31_000), Some(vec![0]));
    let removal = leader.proposed_removal(NodeId(1));
    assert_eq!(removal, Some(Removal::Lagging(30_000 * MS)));

    let mut leader = appending(&committed);
    let full = |_| Circumstances {
        has_full_disk: true,
        ..Circumstances::default()
    };
    assert!(leader.poll(&full, at(2_250)).is_some());
    let removal = leader.proposed_removal(NodeId(1));
    assert_eq!(removal, Some(Removal::FailedDisk(1_250 * MS)));

    for (is_unreachable, removal) in [(false, None), (true, Some(Removal::Unreachable))] {
        committed.replicas[1].latency = PeerLatency {
            lasting: 3_000 * MS,
            recent: 3_000 * MS,
            is_unreachable,
        };
        let mut leader = appending(&committed);
        proposed(&mut leader, 1_001);
        assert_eq!(leader.proposed_removal(NodeId(1)), removal);
        // It also joins a leader that is alone.
        let mut leader = crate::leader::leader(committed.clone().next(&[0]));
        fetched(&mut leader, 1, 100, 100, 1);
        assert_eq!(proposed(&mut leader, 1).is_none(), is_unreachable);
    }
}

#[test]
pub(crate) fn a_follower_without_a_comparison_gives_no_slow_sample() {
    for committed in [Committed::new(2, 2, 1), Committed::new(3, 2, 2)] {
        let mut leader = appending(&committed);
        fetched(&mut leader, 1, 110, 110, 1_400);
        let mut samples = Vec::new();
        leader.take_samples(|_, sample| samples.push(sample));
        assert_eq!(samples, []);
    }
}

#[test]
pub(crate) fn a_stall_of_the_leader_is_not_the_latency_of_its_follower() {
    let removal = |stall_ms: u64, timer_runs_first: bool| {
        let mut leader = appending(&Committed::new(3, 3, 2));
        fetched(&mut leader, 1, 110, 110, 1_001);
        let mut stalls = StallWatch::default();
        stalls.timer_set(250 * MS, at(1_000));
        let resumed = 1_002 + stall_ms;
        (resumed..resumed + 5_000).find(|&ms| {
            if timer_runs_first || ms > resumed {
                stalls.timer_fired(at(ms));
            }
            let known = |_| Circumstances {
                stall: stalls.latest(at(ms)),
                ..Circumstances::default()
            };
            leader.poll(&known, at(ms)).is_some()
        })
    };
    assert_eq!(removal(0, true), Some(2_250));
    assert_eq!(removal(1_400, true), Some(3_402));
    assert_eq!(removal(1_400, false), Some(3_652));
    assert_eq!(removal(40_000, true), Some(42_002));
}

/// Returns the seconds after which a leader hands over. Each of its two followers gets `rate` bytes
/// per second in frames of `frame` bytes, and the test between them takes `test_ms`.
fn handover(rate: u64, frame: u64, test_ms: u32) -> Option<u64> {
    handover_beside(ByteCount(0), rate, frame, test_ms)
}

/// Like [`handover`], while consumers read `consumed` in each tick.
fn handover_beside(consumed: ByteCount, rate: u64, frame: u64, test_ms: u32) -> Option<u64> {
    let mut monitor = LinkMonitor::default();
    let mut confirmed = 0;
    let found = (250..=300_000).step_by(250).find(|&ms| {
        let mut progress = Progress::default();
        let due = ms * rate / 1_000 / frame * frame;
        if ms == 250 || due > confirmed {
            progress.frame_sent(ByteCount(frame));
            progress.confirm(ByteCount(due - confirmed), at(0), at(ms));
            confirmed = due;
        }
        let mut sample = LinkSample::default();
        sample.has_waiting_followers = true;
        sample.consumed = consumed;
        sample.add(300 * MS, progress);
        sample.add(300 * MS, progress);
        if monitor.tick(sample, at(ms)) {
            monitor.tested(test_ms * MS);
        }
        monitor.condition(at(ms)) == LinkCondition::Slow
    });
    found.map(|it| it / 1_000)
}

#[test]
pub(crate) fn a_leader_hands_over_only_if_other_links_are_much_faster() {
    assert_eq!(handover(60_000, 50_000, 20), Some(3));
    assert_eq!(handover(60_000, 2_400_000, 20), Some(6));
    // All nodes have 1, 10 or 50 Mbit/s.
    assert_eq!(handover(60_000, 50_000, 770), None);
    assert_eq!(handover(600_000, FRAME_SIZE, 77), None);
    assert_eq!(handover(3_000_000, FRAME_SIZE, 15), None);
    // Consumers take most of the link.
    assert_eq!(handover(200_000, 50_000, 1), None);
    assert_eq!(handover_beside(ByteCount::mib(1), 60_000, 50_000, 1), None);
    // The followers are late with a few small writes.
    assert_eq!(handover(1_000, 200, 1), None);
}

#[test]
pub(crate) fn probes_that_wait_behind_a_backlog_show_no_distance() {
    let mut monitor = PeerMonitor::new(250 * MS, at(0));
    let mut probe: Option<u64> = None;
    for ms in (250..20_000).step_by(250) {
        if let Some(sent) = probe.take_if(|it| *it + 500 <= ms) {
            monitor.probed(Some(at(sent)), at(if sent < 3_000 { sent + 1 } else { ms }));
        }
        let mut work = Work::default();
        if (3_000..10_000).contains(&ms) {
            work.progress
                .confirm(ByteCount::mib(1), at(ms - 250), at(ms));
        }
        probe = monitor.tick(work, at(ms)).map(|_| ms).or(probe);
        Load::compare(&mut [&mut monitor.load], None, at(ms));
        assert!(ms > 10_000 || monitor.link() <= MS, "at {ms} ms");
    }
    assert_eq!(monitor.link(), 500 * MS);
}
