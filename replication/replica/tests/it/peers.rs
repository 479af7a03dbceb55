//! Tests for the measure of other nodes, and for what a leader makes of it.

use std::time::Duration;

use replica::{Durability, PeerLatency, PeerMonitor, Sample, Work};

use crate::leader::{fetched, leader, proposed};
use crate::support::{Committed, at, log};

const MS: Duration = Duration::from_millis(1);

/// A monitor with a clock and a link.
struct Watched {
    monitor: PeerMonitor,
    now: u64,
    /// The start and the end of the probe in flight, and whether it gets a response.
    probe: Option<(u64, u64, bool)>,
}

impl Watched {
    fn new() -> Self {
        let mut watched = Self {
            monitor: PeerMonitor::new(250 * MS, at(0)),
            now: 0,
            probe: None,
        };
        watched.run(5_000, |_| Some(1), |_| None);
        watched
    }

    /// `link` gives the round trip of a probe that is large or not, and `work` the sample of a tick.
    fn run(
        &mut self,
        ms: u64,
        link: impl Fn(bool) -> Option<u64>,
        work: impl Fn(u64) -> Option<Sample>,
    ) {
        for _ in 0..ms {
            self.now += 1;
            if let Some((began, _, is_ok)) = self.probe.take_if(|it| it.1 <= self.now) {
                self.monitor
                    .probed(is_ok.then_some(at(began)), at(self.now));
            }
            if self.now.is_multiple_of(250) {
                let mut seen = Work::default();
                if let Some(sample) = work(self.now) {
                    seen.add(sample);
                }
                if let Some(probe) = self.monitor.tick(seen, at(self.now)) {
                    let took = link(probe.is_large);
                    self.probe = Some((self.now, self.now + took.unwrap_or(3_000), took.is_some()));
                }
            }
        }
    }

    /// Returns the seconds on a fast link until the node may join again.
    fn good_period(&mut self) -> u64 {
        let began = self.now;
        while self.monitor.latency().recent > 225 * MS {
            self.run(250, |_| Some(1), |_| None);
        }
        (self.now - began) / 1_000
    }
}

fn slow(now: u64, ms: u32) -> Option<Sample> {
    let began = at(now.checked_sub(ms.into())?);
    let latency = ms * MS;
    Some(Sample::Slow { latency, began })
}

#[test]
fn a_slow_link_shows_without_writes_but_one_slow_probe_does_not() {
    let mut it = Watched::new();
    it.run(500, |_| Some(1_900), |_| None);
    for _ in 0..20 {
        it.run(250, |_| Some(1), |_| None);
        assert_eq!(it.monitor.latency().lasting, MS);
    }
    it.run(3_000, |_| Some(600), |_| None);
    assert_eq!(it.monitor.latency().lasting, 600 * MS);
    assert!(!it.monitor.is_unreachable());
}

#[test]
fn the_good_period_doubles_up_to_a_minute_and_is_forgiven() {
    let mut it = Watched::new();
    let mut relapse = |pause| {
        it.run(pause, |_| Some(1), |_| None);
        it.run(4_000, |_| Some(400), |_| None);
        it.good_period()
    };
    let periods = [0, 0, 0, 0, 0, 0, 0, 601_000].map(&mut relapse);
    assert_eq!(periods, [2, 4, 8, 16, 32, 60, 60, 2]);
}

#[test]
fn slow_samples_count_only_if_they_continue_without_a_fast_one() {
    let lasting = |work: fn(u64) -> Option<Sample>| {
        let mut it = Watched::new();
        it.run(4_000, |_| Some(1), work);
        it.monitor.latency().lasting
    };
    assert_eq!(
        lasting(|now| slow(now, 600).filter(|_| now % 1_500 == 0)),
        600 * MS
    );
    assert_eq!(
        lasting(|now| slow(now, 600)
            .filter(|_| now % 1_000 > 0)
            .or(Some(Sample::Fast))),
        MS
    );
    // All of these began in one stall.
    assert_eq!(
        lasting(|now| slow(now, u32::try_from(now).ok()? - 4_000)),
        MS
    );
    assert_eq!(lasting(|_| Some(Sample::Behind)), MS);
}

#[test]
fn a_removed_node_stays_out_while_its_replicas_are_slow() {
    let mut it = Watched::new();
    it.run(2_000, |_| Some(1), |now| slow(now, 600));
    it.run(30_000, |_| Some(1), |_| Some(Sample::Behind));
    assert_eq!(it.monitor.latency().recent, 600 * MS);
    it.run(2_250, |_| Some(1), |_| Some(Sample::Fast));
    assert_eq!(it.monitor.latency().recent, MS);
}

#[test]
fn a_link_that_drops_large_packets_stays_unreachable() {
    let mut it = Watched::new();
    let small_only = |is_large: bool| (!is_large).then_some(1);
    it.run(5_000, small_only, |_| None);
    for _ in 0..100 {
        assert!(it.monitor.is_unreachable());
        it.run(250, small_only, |_| None);
    }
    it.run(3_500, |_| Some(1), |_| None);
    assert!(!it.monitor.is_unreachable());
}

#[test]
fn a_stall_of_this_node_is_not_blamed_on_the_other() {
    let mut monitor = PeerMonitor::new(250 * MS, at(0));
    for round in 1..10 {
        let now = at(round * 5_000);
        monitor.probed(Some(at(round * 5_000 - 5_000)), now);
        assert!(monitor.tick(Work::default(), now).is_some());
        assert_eq!(monitor.latency(), PeerLatency::default());
    }
}

/// Returns the proposal of an idle leader whose followers have these lasting and recent latencies.
fn judge(
    mut committed: Committed,
    latencies: &[(u32, u32)],
    leaving: &[usize],
) -> Option<Vec<i32>> {
    for (replica, &(lasting, recent)) in committed.replicas[1..].iter_mut().zip(latencies) {
        let (lasting, recent) = (lasting * MS, recent * MS);
        replica.latency = PeerLatency {
            lasting,
            recent,
            is_unreachable: false,
        };
    }
    for &index in leaving {
        committed.replicas[index].is_leaving = true;
    }
    let mut leader = leader(&committed);
    for replica in &committed.replicas[1..] {
        fetched(&mut leader, replica.broker.node.0, 100, 100, 1);
    }
    proposed(&mut leader, 1)
}

#[test]
fn a_slow_node_leaves_an_idle_isr_that_can_spare_it() {
    let of = |min_isr, latencies| judge(Committed::new(3, 3, min_isr), latencies, &[]);
    assert_eq!(of(2, &[(0, 0), (260, 260)]), Some(vec![0, 1]));
    assert_eq!(of(2, &[(0, 0), (240, 2_000)]), None);
    assert_eq!(of(3, &[(0, 0), (600, 600)]), None);
    assert_eq!(
        of(1, &[(0, 400), (600, 600)]),
        None,
        "the leader is the distant one"
    );
}

#[test]
fn a_node_joins_only_well_below_the_limit_or_if_it_is_needed() {
    let of = |min_isr, latencies| judge(Committed::new(3, 2, min_isr), latencies, &[]);
    assert_eq!(of(2, &[(0, 0), (220, 220)]), Some(vec![0, 1, 2]));
    assert_eq!(of(2, &[(0, 0), (0, 240)]), None);
    assert_eq!(of(2, &[(0, 900), (600, 600)]), None);
    assert_eq!(of(2, &[(400, 400), (400, 400)]), Some(vec![0, 1, 2]));
    assert_eq!(of(3, &[(0, 0), (600, 600)]), Some(vec![0, 1, 2]));
}

#[test]
fn a_reassignment_completes_only_with_replicas_that_can_stay() {
    let (near, far) = ((0, 0), (400, 400));
    assert_eq!(
        judge(Committed::new(4, 3, 2), &[near, near, far], &[2]),
        None
    );
    assert_eq!(
        judge(Committed::new(4, 3, 2), &[near, near, far], &[0]),
        None
    );
    let moved = judge(Committed::new(4, 2, 1), &[near, far, far], &[0, 1]);
    assert_eq!(
        moved,
        Some(vec![0, 1, 2, 3]),
        "the new replicas are equally distant"
    );
    let needed = judge(Committed::new(3, 2, 2), &[near, far], &[1]);
    assert_eq!(needed, Some(vec![0, 1, 2]));
    // The distant replica has joined while the others were down.
    let returned = judge(Committed::new(4, 2, 2), &[far, near, near], &[3]);
    assert_eq!(returned, Some(vec![0, 2, 3]));
}

#[test]
pub(crate) fn a_busy_distant_follower_leaves_once() {
    for round_trip in [260, 300, 400, 500] {
        let mut committed = Committed::new(3, 3, 2);
        let mut leader = leader(&committed);
        let end_at = |ms: u64| 100 + i64::try_from(ms / 100).unwrap();
        let mut changes = Vec::new();
        fetched(&mut leader, 2, 100, 100, 0);
        for now in (0..60_000).step_by(10) {
            let end = end_at(now);
            leader.update_log(log(end, end), at(now));
            fetched(&mut leader, 1, end, end, now);
            if let Some(sent) = now.checked_sub(round_trip) {
                let report = replica::Fetch {
                    wants_records: false,
                    last_epoch: None,
                    ..crate::support::fetch(end_at(sent), end_at(sent))
                };
                let from = crate::support::broker(2);
                leader.fetched(from, &report, None, None, at(now)).unwrap();
            }
            if let Some(isr) = proposed(&mut leader, now) {
                leader.update_metadata(&committed.next(&isr).partition(), at(now));
                changes.push(isr);
            }
        }
        assert_eq!(changes, [[0, 1]], "{round_trip} ms");
    }
}

#[test]
fn rare_slow_writes_keep_a_node_out_in_between() {
    let mut it = Watched::new();
    it.run(
        16_000,
        |_| Some(150),
        |now| slow(now, 360).filter(|_| now % 10_000 == 0),
    );
    for _ in 0..240 {
        assert_eq!(it.monitor.latency().recent, 360 * MS);
        it.run(
            250,
            |_| Some(150),
            |now| (now % 10_000 == 0).then_some(Sample::Behind),
        );
    }
}

#[test]
fn only_synced_partitions_give_samples() {
    for (durability, count) in [(Durability::Synced, 1), (Durability::Written, 0)] {
        let committed = Committed {
            durability,
            ..Committed::new(3, 3, 2)
        };
        let mut leader = leader(&committed);
        fetched(&mut leader, 1, 100, 100, 1);
        fetched(&mut leader, 2, 100, 100, 1);
        leader.update_log(log(101, 101), at(10));
        fetched(&mut leader, 2, 101, 101, 11);
        leader.take_samples(|_, _| ());
        fetched(&mut leader, 1, 101, 101, 900);
        let mut samples = Vec::new();
        leader.take_samples(|_, sample| samples.push(sample));
        assert_eq!(samples, vec![slow(900, 890).unwrap(); count]);
    }
}
