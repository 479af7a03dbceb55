//! Runs the pacer and the limit on syncs against models of disks.

use std::time::Duration;

use runtime::sim::{PausingHost, Throttle};
use types::Monotonic;

use super::budget::DiskBudget;
use super::limits::{Resource, Settings};
use super::pace::Round;

const MS: Duration = Duration::from_millis(1);

const SYNC: Duration = Duration::from_micros(150);

/// A modelled disk, which returns the end of a round that begins at a given time.
trait Disk: FnMut(Monotonic) -> Monotonic {}
impl<F: FnMut(Monotonic) -> Monotonic> Disk for F {}

fn steady(round_time: Duration) -> impl Disk {
    move |began: Monotonic| began.after(round_time)
}

fn capped(rounds_per_second: u64) -> impl Disk {
    let mut throttle = Throttle::slices(rounds_per_second);
    move |began: Monotonic| began.after(throttle.admit(began, 1) + SYNC)
}

/// Models a token bucket for a second of rounds. Once empty, it is looked at again after `retry`.
fn token_bucket(rounds_per_second: u64, retry: Duration) -> impl Disk {
    let mut throttle = Throttle::bucket(rounds_per_second, MS * 1000);
    move |began: Monotonic| match throttle.admit(began, 1) {
        Duration::ZERO => began.after(SYNC),
        wait => began.after(wait.max(retry) + SYNC),
    }
}

/// The host's rate depends on the second.
fn pausing_host(rate: fn(u64) -> u32) -> impl Disk {
    let mut host = PausingHost::default();
    let mut random = random(7);
    move |began: Monotonic| {
        host.sync(began, rate(began.since_start().as_secs()), &mut random);
        began.after(host.pause_time(began) + SYNC)
    }
}

/// Adds stalls of 10 ms at random times, whatever the rate.
fn noisy(mean_gap_us: u64, mut disk: impl Disk) -> impl Disk {
    let mut next = Monotonic::ZERO;
    let mut random = random(11);
    move |began: Monotonic| {
        if began < next {
            return disk(began);
        }
        next = began.after(Duration::from_micros(random() % (2 * mean_gap_us)));
        disk(began.after(MS * 10))
    }
}

fn random(mut state: u64) -> impl FnMut() -> u64 {
    move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    }
}

fn round(began: Monotonic, ended: Monotonic, carried: u64) -> Round {
    Round {
        due: None,
        began,
        ended,
        size: 100,
        carried,
        arrived: 0,
        awake: Duration::ZERO,
        asleep: MS,
        is_awaited: true,
        cpu_wait: Duration::ZERO,
    }
}

fn with_syncs(syncs: Option<u64>) -> DiskBudget {
    let mut budget = DiskBudget::default();
    budget.configure(Settings {
        syncs,
        ..Settings::default()
    });
    budget
}

fn record(budget: &mut DiskBudget, round: Round) {
    let write = budget.begin_round(round.began, 4096);
    budget.end_round(write, round);
}

/// The result of a load.
#[derive(Default)]
struct Outcome {
    rounds: u64,
    /// The start times of the rounds that lingered.
    delayed: Vec<Monotonic>,
    /// The latencies of the appends, in ascending order.
    latencies: Vec<Duration>,
    /// The arrival times of the appends that took over 5 ms.
    slow: Vec<Monotonic>,
}

impl Outcome {
    /// Returns the slow appends from a second on, in ten thousand of all appends.
    fn slow_from(&self, second: u64) -> usize {
        let slow = self.slow.iter().filter(|&&it| it >= at(second * 1_000_000));
        slow.count() * 10_000 / self.latencies.len()
    }

    fn quantile(&self, share: usize) -> Duration {
        self.latencies[(self.latencies.len() - 1) * share / 100]
    }
}

fn at(us: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_micros(us))
}

/// Simulates appends that arrive at fixed times, independently of responses.
fn open_loop(arrivals: &[Monotonic], disk: impl Disk) -> Outcome {
    open_loop_at(0, arrivals, disk)
}

/// Does the same on a shard that is awake for a percentage of the time.
fn open_loop_at(busy: u32, arrivals: &[Monotonic], mut disk: impl Disk) -> Outcome {
    let mut budget = with_syncs(None);
    let mut outcome = Outcome::default();
    let mut next = 0;
    let mut free = Monotonic::ZERO;
    while next < arrivals.len() {
        let arrived_by =
            |now: Monotonic| next + arrivals[next..].iter().take_while(|&&at| at <= now).count();
        let mut began = free.max(arrivals[next]);
        if let Some(linger) = budget.linger(began, (arrived_by(began) - next) as u64) {
            let complete = next.saturating_add(usize::try_from(linger.count).unwrap() - 1);
            let complete = arrivals.get(complete).copied().unwrap_or(linger.until);
            began = linger.until.min(complete).max(began);
            outcome.delayed.push(began);
        }
        let carried = arrived_by(began) - next;
        let ended = disk(began);
        for &arrival in &arrivals[next..next + carried] {
            outcome.latencies.push(ended.since(arrival));
            outcome
                .slow
                .extend((ended.since(arrival) > MS * 5).then_some(arrival));
        }
        let round = Round {
            arrived: (arrived_by(ended) - next - carried) as u64,
            awake: ended.since(free) * busy / 100,
            asleep: ended.since(free) * (100 - busy) / 100,
            ..round(began, ended, carried as u64)
        };
        record(&mut budget, round);
        next += carried;
        outcome.rounds += 1;
        free = ended;
    }
    outcome.latencies.sort_unstable();
    outcome
}

/// Returns arrival times that are uniformly distributed over some seconds, from a fixed seed.
fn arrivals(rate: u64, seconds: std::ops::Range<u64>) -> Vec<Monotonic> {
    let mut random = random(0x9E37_79B9_7F4A_7C15);
    let length = seconds.end - seconds.start;
    let mut times: Vec<_> = (0..rate * length)
        .map(|_| at(seconds.start * 1_000_000 + random() % (length * 1_000_000)))
        .collect();
    times.sort_unstable();
    times
}

#[test]
fn a_journal_with_idle_time_never_lingers() {
    let quiet = open_loop(&arrivals(1_000, 0..1), steady(SYNC));
    assert_eq!((quiet.delayed.len(), quiet.quantile(50)), (0, SYNC));
    for round_time in [SYNC / 5, SYNC, SYNC * 2] {
        let outcome = open_loop(&arrivals(5_000, 0..1), steady(round_time));
        assert_eq!(outcome.delayed.len(), 0, "{round_time:?}");
        // An append waits for at most the round in flight and its own.
        assert!(outcome.quantile(100) <= round_time * 2);
    }
}

#[test]
fn rounds_become_fewer_as_idle_time_runs_out() {
    let rounds = [15_000, 30_000, 50_000].map(|rate| {
        let outcome = open_loop(&arrivals(rate, 0..1), steady(SYNC));
        assert!(outcome.quantile(99) < SYNC * 6, "{rate}");
        outcome.rounds
    });
    assert!(rounds[0] > 5_000 && rounds[2] < 2_200, "{rounds:?}");
    assert!(rounds[0] > rounds[1] && rounds[1] > rounds[2], "{rounds:?}");
}

#[test]
fn a_busy_shard_lingers_for_up_to_two_milliseconds() {
    let (many, few) = (arrivals(40_000, 0..1), arrivals(5_000, 0..1));
    let rounds = [50, 100].map(|busy| open_loop_at(busy, &many, steady(SYNC * 2)).rounds);
    assert!((1_000..1_250).contains(&rounds[0]), "{rounds:?}");
    assert!((500..700).contains(&rounds[1]), "{rounds:?}");
    assert_eq!(open_loop_at(100, &few, steady(SYNC * 2)).delayed.len(), 0);
}

#[test]
fn a_shard_that_delays_its_rounds_lingers_at_a_lower_rate() {
    let arrivals = arrivals(15_000, 0..1);
    let waits_for_shard = Duration::from_micros(250);
    let outcome = open_loop(&arrivals, steady(SYNC + waits_for_shard));
    assert!(outcome.rounds < 1_300, "{}", outcome.rounds);
}

#[test]
fn lingering_ends_with_the_load() {
    let arrivals = [arrivals(50_000, 0..1), arrivals(5_000, 1..2)].concat();
    let outcome = open_loop(&arrivals, steady(SYNC));
    assert!(*outcome.delayed.last().unwrap() < at(1_050_000));
}

#[test]
fn rounds_do_not_linger_on_a_slow_disk() {
    let outcome = open_loop(&arrivals(5_000, 0..1), steady(Duration::from_millis(5)));
    assert_eq!(outcome.delayed.len(), 0);
}

/// Checks that the p99.9 is below 5 ms after a time, with random and with evenly spaced arrivals.
fn check_tail<D: Disk>(disk: impl Fn() -> D, found_in: u64, p50_max: Duration) {
    for rate in [2_000, 8_000] {
        let even = (0..rate * 30).map(|it| at(it * 1_000_000 / rate)).collect();
        for arrivals in [arrivals(rate, 0..30), even] {
            let outcome = open_loop(&arrivals, disk());
            let slow = outcome.slow_from(found_in);
            let p50 = outcome.quantile(50);
            assert!(slow <= 10 && p50 <= p50_max, "{rate}: {slow} {p50:?}");
        }
    }
}

#[test]
fn a_capped_disk_is_kept_below_its_cap() {
    // A round may count as two operations, a write and a cache flush.
    for cap in [500, 1_000, 3_000] {
        check_tail(|| capped(cap), 1, MS * 2);
    }
}

#[test]
fn a_token_bucket_that_only_slows_rounds_needs_no_limit() {
    check_tail(|| token_bucket(1_000, Duration::ZERO), 0, MS * 2);
}

#[test]
fn a_token_bucket_that_stalls_is_emptied_only_by_probes() {
    let outcome = open_loop(&arrivals(4_000, 0..80), token_bucket(1_000, MS * 100));
    assert!(outcome.slow_from(2) <= 30, "{}", outcome.slow_from(2));
}

#[test]
fn a_host_that_pauses_the_machine_is_kept_below_its_limit() {
    check_tail(|| pausing_host(|_| 1_600), 2, MS);
}

#[test]
fn a_limit_that_moves_is_followed() {
    let host =
        pausing_host(|second| [2_500, 1_300, 2_000][usize::try_from(second / 30 % 3).unwrap()]);
    let outcome = open_loop(&arrivals(4_000, 0..90), host);
    assert!(outcome.slow_from(2) <= 10, "{}", outcome.slow_from(2));
}

#[test]
fn a_limit_is_found_among_stalls_with_another_cause() {
    let arrivals = arrivals(8_000, 0..30);
    let least = open_loop(&arrivals, noisy(500_000, steady(SYNC))).slow_from(2);
    let slow = open_loop(&arrivals, noisy(500_000, pausing_host(|_| 1_600))).slow_from(2);
    assert!(slow <= least * 3 / 2, "{slow} against {least}");
}

#[test]
fn a_limit_is_remembered_while_the_journal_is_idle() {
    let arrivals = [arrivals(4_000, 0..2), arrivals(4_000, 600..601)].concat();
    assert_eq!(open_loop(&arrivals, capped(1_000)).slow_from(1), 0);
}

#[test]
fn a_disk_in_memory_gets_every_sync_at_once() {
    let outcome = open_loop(&arrivals(16_000, 0..2), steady(SYNC / 10));
    assert_eq!(outcome.delayed.len(), 0);
}

#[test]
fn stalls_that_no_limit_prevents_hardly_raise_the_median() {
    for gap_us in [50_000, 150_000, 400_000] {
        let outcome = open_loop(&arrivals(4_000, 0..60), noisy(gap_us, steady(SYNC)));
        let p50 = outcome.quantile(50);
        assert!(p50 < SYNC * 2, "{gap_us}: {p50:?}");
        let light: Vec<_> = (0..10_000).map(|it| at(it * 1_000)).collect();
        assert_eq!(
            open_loop(&light, noisy(gap_us, steady(SYNC))).quantile(50),
            SYNC
        );
    }
}

/// Returns the rounds in the third second, of journals whose next append comes at once.
fn rounds_of(journals: usize, stated: Option<u64>, clients: u64, mut disk: impl Disk) -> u32 {
    let mut budget = with_syncs(stated);
    let mut journals = vec![(Monotonic::ZERO, None); journals];
    let mut rounds = 0;
    loop {
        let (began, due) = journals.iter_mut().min_by_key(|it| it.0).unwrap();
        if *began >= at(3_000_000) {
            return rounds;
        }
        rounds += u32::from(*began >= at(2_000_000));
        let ended = disk(*began);
        record(
            &mut budget,
            Round {
                due: *due,
                ..round(*began, ended, clients)
            },
        );
        *due = budget.linger(ended, 1).map(|it| it.until);
        *began = due.unwrap_or(ended);
    }
}

#[test]
fn the_journals_of_a_directory_share_its_limit() {
    // With many journals that do not share their syncs, the limit that is found has a wider margin.
    for (journals, found_min) in [(1, 600), (4, 600), (32, 400)] {
        let stated = rounds_of(journals, Some(800), 1, steady(SYNC));
        assert!((799..=801).contains(&stated), "{stated}");
        let found = rounds_of(journals, None, 2, capped(1_000));
        assert!((found_min..900).contains(&found), "{journals}: {found}");
    }
    assert_eq!(rounds_of(1, Some(0), 2, capped(1_000)), 1_000);
}

#[test]
fn journals_that_wait_for_the_same_deadline_share_the_limit() {
    for journals in [4, 32] {
        let mut budget = with_syncs(Some(800));
        let mut began = Monotonic::ZERO;
        for _ in 0..800 / journals {
            let round = Round {
                due: Some(began),
                ..round(began, began.after(SYNC), 1)
            };
            (0..journals).for_each(|_| record(&mut budget, round));
            // An urgent round cancels no debt of the others.
            record(&mut budget, Round { due: None, ..round });
            began = budget.linger(round.ended, 1).unwrap().until;
        }
        assert_eq!(began, at(1_000_000));
    }
}

#[test]
fn a_limit_that_was_found_hardly_slows_a_client_that_waits_for_each_response() {
    let rounds = [None, Some(0)].map(|it| rounds_of(1, it, 1, pausing_host(|_| 1_600)));
    assert!(rounds[0] * 10 >= rounds[1] * 9, "{rounds:?}");
}

#[test]
fn a_pause_during_a_linger_counts_as_a_stall() {
    let mut budget = with_syncs(None);
    let mut now = Monotonic::ZERO;
    for index in 1..550 {
        let due = Some(now);
        let began = now.after(MS * 10 * u32::from(index % 100 == 0));
        now = began.after(SYNC);
        record(
            &mut budget,
            Round {
                due,
                ..round(began, now, 2)
            },
        );
    }
    assert!(budget.linger(now, 1).is_some());
    assert!((2_500..2_800).contains(&budget.limit(Resource::Syncs).unwrap()));
}

/// Returns the percentage of ten minutes with a limit on syncs, if the machine pauses for 10 ms at random times,
/// whatever the rate. `change` is applied to each round that such a pause has hit.
fn limited_percent(mean_gap_us: u64, change: fn(&mut Round)) -> u64 {
    let mut budget = with_syncs(None);
    let mut disk = noisy(mean_gap_us, steady(MS / 3));
    let (mut now, mut limited) = (Monotonic::ZERO, Duration::ZERO);
    while now < at(600_000_000) {
        let due = budget.linger(now, 1).map(|it| it.until);
        let began = due.unwrap_or(now);
        let mut round = Round {
            due,
            ..round(began, disk(began), 2)
        };
        if round.ended.since(began) > MS {
            change(&mut round);
        }
        record(&mut budget, round);
        if budget.limit(Resource::Syncs).is_some() {
            limited += round.ended.since(now);
        }
        now = round.ended;
    }
    limited.as_secs() / 6
}

#[test]
fn a_limit_that_prevents_no_stall_is_lifted() {
    let mut budget = with_syncs(None);
    let (mut now, mut stall_at) = (Monotonic::ZERO, at(100_000));
    while now < at(6_000_000) {
        let due = budget.linger(now, 1).map(|it| it.until);
        let began = due.unwrap_or(now);
        now = began.after(MS / 2);
        if began >= stall_at {
            stall_at = stall_at.after(MS * 100);
            now = now.after(MS * 10);
        }
        record(
            &mut budget,
            Round {
                due,
                ..round(began, now, 2)
            },
        );
    }
    assert_eq!(budget.limit(Resource::Syncs), None);
}

#[test]
fn a_limit_that_leaves_a_few_stalls_falls_until_they_end() {
    let mut budget = with_syncs(None);
    // The host allows a sync every 0.9 ms, and pauses once it is owed 300 ms.
    let (mut now, mut paid_until) = (Monotonic::ZERO, Monotonic::ZERO);
    while now < at(8_000_000) {
        let due = budget.linger(now, 1).map(|it| it.until);
        let began = due.unwrap_or(now);
        now = began.after(MS / 3);
        paid_until = paid_until.max(began).after(MS * 9 / 10);
        if paid_until > now.after(MS * 300) {
            now = now.after(MS * 9);
            paid_until = now;
        }
        record(
            &mut budget,
            Round {
                due,
                ..round(began, now, 2)
            },
        );
    }
    assert!(budget.limit(Resource::Syncs).is_some_and(|it| it < 1_500));
}

#[test]
fn a_busy_host_is_seldom_taken_for_a_limit() {
    for gap_us in [30_000, 100_000, 300_000, 1_000_000] {
        let percent = limited_percent(gap_us, |_| {});
        assert!(percent <= 25, "{gap_us}: {percent}");
    }
}

#[test]
fn a_lack_of_cpu_time_and_rounds_without_waiters_never_cause_a_limit() {
    assert_eq!(limited_percent(30_000, |it| it.cpu_wait = MS * 9), 0);
    assert_eq!(limited_percent(30_000, |it| it.is_awaited = false), 0);
}

#[test]
fn a_cap_that_is_not_reached_causes_no_lingering() {
    let outcome = open_loop(&arrivals(2_000, 0..5), capped(3_000));
    assert_eq!(outcome.delayed.len(), 0);
}

#[test]
fn a_limit_just_below_the_load_fades_when_its_cap_is_lifted() {
    let mut disk = capped(3_000);
    let lifted = |began: Monotonic| {
        if began < at(1_000_000) {
            disk(began)
        } else {
            began.after(SYNC)
        }
    };
    let outcome = open_loop(&arrivals(5_000, 0..30), lifted);
    let late = outcome.delayed.iter().filter(|&&it| it > at(28_000_000));
    assert!(late.count() < 200);
}

#[test]
fn lingering_ends_when_a_cap_is_lifted() {
    let mut disk = capped(1_500);
    let lifted = |began: Monotonic| {
        if began < at(1_000_000) {
            disk(began)
        } else {
            began.after(SYNC)
        }
    };
    let outcome = open_loop(&arrivals(5_000, 0..30), lifted);
    assert!(*outcome.delayed.last().unwrap() < at(25_000_000));
}

#[test]
fn occasional_stalls_are_not_taken_for_a_cap() {
    for (every_us, stall_ms) in [(500_000, 10), (1_000_000, 200)] {
        let mut next = at(every_us);
        let disk = |began: Monotonic| {
            if began < next {
                return began.after(SYNC);
            }
            next = next.after(Duration::from_micros(every_us));
            began.after(Duration::from_millis(stall_ms))
        };
        let outcome = open_loop(&arrivals(5_000, 0..10), disk);
        let delayed = outcome.delayed.len() as u64;
        assert!(delayed < outcome.rounds / 100, "{delayed}");
    }
}

#[test]
fn occasional_stalls_do_not_prolong_a_hold() {
    let (mut limited, mut next) = (capped(1_500), at(1_000_000));
    let disk = |began: Monotonic| {
        if began < at(1_000_000) {
            limited(began)
        } else if began < next {
            began.after(SYNC)
        } else {
            next = next.after(Duration::from_millis(500));
            began.after(Duration::from_millis(10))
        }
    };
    let outcome = open_loop(&arrivals(5_000, 0..30), disk);
    let late = outcome
        .delayed
        .iter()
        .filter(|&&it| it > at(26_000_000))
        .count();
    assert!(outcome.delayed.len() > 2_000 && late < 200, "{late}");
}

#[test]
fn closed_loop_clients_share_rounds_without_waiting_for_a_deadline() {
    for clients in [1, 2, 7, 64] {
        let mut budget = with_syncs(None);
        let mut free = Monotonic::ZERO;
        let mut sends: Vec<_> = (0..clients).map(at).collect();
        let mut appends = 0;
        for _ in 0..1_000 {
            sends.sort_unstable();
            let sent_by = |now| sends.partition_point(|&at| at <= now) as u64;
            let mut began = free.max(sends[0]);
            if let Some(linger) = budget.linger(began, sent_by(began)) {
                assert!(linger.count <= clients, "{clients} clients");
                let complete = sends[usize::try_from(linger.count).unwrap() - 1];
                began = linger.until.min(complete);
            }
            free = began.after(SYNC);
            let carried = sent_by(began);
            let round = Round {
                arrived: sent_by(free) - carried,
                ..round(began, free, carried)
            };
            record(&mut budget, round);
            appends += carried;
            // The clients send again shortly after their responses, one after another.
            for (order, send) in (0..carried).zip(&mut sends) {
                *send = free.after(Duration::from_micros(20 + order));
            }
        }
        assert!(clients < 64 || appends > 60_000, "{appends} appends");
    }
}
