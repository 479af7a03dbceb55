//! Tests of the rules for slow and hung disks.

use std::time::Duration;

use replica::{DiskCondition, DiskMonitor, DiskSample, Peers};
use types::{ByteCount, Monotonic};

const FOREVER: u64 = u64::MAX / 2;

/// A journal that writes without a pause.
struct Disk {
    monitor: DiskMonitor,
    now_ms: u64,
    sample: DiskSample,
    peers: Peers,
    /// The bytes per second that other shards write.
    load: u64,
}

impl Disk {
    fn with_followers(latency_ms: Option<u64>) -> Self {
        Self {
            monitor: DiskMonitor::new(Monotonic::ZERO),
            now_ms: 0,
            sample: DiskSample::default(),
            peers: Peers {
                follower_latency: latency_ms.map(Duration::from_millis),
                is_lagging: false,
            },
            load: 0,
        }
    }

    fn observe(&mut self, after_ms: u64) -> bool {
        self.now_ms += after_ms;
        let now = Monotonic::from_start(Duration::from_millis(self.now_ms));
        self.monitor.observe(self.sample, now, || self.peers)
    }

    /// Runs writes of `write_ms` each for up to `seconds`, and returns the time in milliseconds
    /// after which the leaders hand over.
    fn run(&mut self, write_ms: u64, seconds: u64) -> Option<u64> {
        // The first write began just before the call, and ends any earlier one.
        let syncs_before = self.sample.syncs + 1;
        (250..=seconds * 1_000).step_by(250).find(|&ms| {
            let syncs = syncs_before + (ms - 10) / write_ms;
            self.sample = DiskSample {
                pending: Duration::from_millis((ms - 10) % write_ms),
                progress: self.sample.progress + syncs - self.sample.syncs + self.load,
                written: ByteCount(self.sample.written.0 + self.load / 4),
                syncs,
            };
            self.observe(250)
        })
    }
}

#[test]
fn a_hung_leader_hands_over_after_two_seconds_every_time() {
    let mut disk = Disk::with_followers(Some(5));
    for _ in 0..3 {
        assert_eq!(disk.run(1, 1), None);
        assert_eq!(disk.monitor.condition(), DiskCondition::Healthy);
        assert_eq!(disk.run(FOREVER, 60), Some(2_250));
        assert_eq!(disk.monitor.condition(), DiskCondition::Hung);
    }
}

#[test]
fn a_hung_disk_without_a_waiting_leader_hands_over_later() {
    assert_eq!(Disk::with_followers(None).run(FOREVER, 60), Some(4_250));
}

#[test]
fn a_slow_leader_hands_over_after_five_seconds() {
    let mut disk = Disk::with_followers(Some(14));
    assert_eq!(disk.run(1_000, 60), Some(5_500));
    assert_eq!(disk.monitor.condition(), DiskCondition::Slow);
    assert_eq!(disk.run(1, 1), None);
    assert_eq!(disk.monitor.condition(), DiskCondition::Healthy);
}

#[test]
fn a_write_just_below_the_hang_limit_does_not_delay_the_handover() {
    for later_ms in [2_100, 4_000, 6_000] {
        let mut disk = Disk::with_followers(Some(14));
        assert_eq!(disk.run(FOREVER, 2), None);
        assert_eq!(
            disk.run(later_ms, 60),
            Some(3_500),
            "{later_ms} ms per write"
        );
        assert_eq!(disk.monitor.condition(), DiskCondition::Slow);
    }
}

#[test]
fn no_leader_hands_over_if_all_disks_are_slow() {
    for write_ms in [300, 1_000, 3_000, 10_000] {
        let mut disk = Disk::with_followers(Some(write_ms));
        assert_eq!(disk.run(write_ms, 600), None, "{write_ms} ms per write");
        assert_eq!(disk.monitor.condition(), DiskCondition::Healthy);
    }
}

#[test]
fn a_fast_write_ends_a_streak_of_slow_ones() {
    let mut disk = Disk::with_followers(Some(14));
    for _ in 0..100 {
        assert_eq!(disk.run(1_000, 4), None);
        assert_eq!(disk.run(50, 1), None);
    }
}

#[test]
fn a_saturated_disk_needs_more_evidence() {
    let saturated = |follower_ms| Disk {
        load: 6_000_000,
        ..Disk::with_followers(Some(follower_ms))
    };
    assert_eq!(saturated(400).run(3_000, 600), None);
    assert_eq!(saturated(5).run(1_000, 600), Some(30_500));
}

#[test]
fn a_slow_follower_is_reported_and_has_nothing_to_hand_over() {
    let mut disk = Disk::with_followers(None);
    assert_eq!(disk.run(1_000, 20), None);
    assert_eq!(disk.monitor.condition(), DiskCondition::Healthy);
    disk.peers.is_lagging = true;
    assert_eq!(disk.run(1_000, 20), None);
    assert_eq!(disk.monitor.condition(), DiskCondition::Slow);
}

#[test]
fn a_pause_of_the_process_is_not_a_hang() {
    let mut disk = Disk::with_followers(Some(5));
    disk.sample.pending = Duration::from_millis(1);
    assert!(!disk.observe(250));
    disk.sample.pending = Duration::from_secs(61);
    assert!(!disk.observe(60_999));
    assert_eq!(disk.monitor.condition(), DiskCondition::Healthy);
}

#[test]
fn a_read_that_waits_for_five_seconds_is_hung_but_a_pause_of_the_process_is_not() {
    let mut monitor = DiskMonitor::new(Monotonic::ZERO);
    let mut observe = |pending_ms: u64, now_ms: u64| {
        let now = Monotonic::from_start(Duration::from_millis(now_ms));
        monitor.observe_reads(Duration::from_millis(pending_ms), now);
        monitor.condition()
    };
    for ms in (250..5_000).step_by(250) {
        assert_eq!(observe(ms, ms), DiskCondition::Healthy);
    }
    assert_eq!(observe(5_000, 5_000), DiskCondition::CannotRead);
    assert_eq!(observe(0, 5_250), DiskCondition::CannotRead);
    assert_eq!(observe(0, 8_000), DiskCondition::Healthy);
    assert_eq!(observe(60_000, 68_000), DiskCondition::Healthy);
}
