//! Runs the budget against models of disks, with other work beside the journal.

use std::time::Duration;

use runtime::sim::Throttle;
use types::Monotonic;

use super::bucket::Class;
use super::budget::DiskBudget;
use super::limits::{Resource, Settings};
use super::pace::Round;

const MIB: u64 = 1 << 20;
const SECOND: u64 = 1_000_000;

/// Returns the end of a write, from its start and its size. Times are in microseconds.
trait Disk: FnMut(u64, u64) -> u64 {}
impl<F: FnMut(u64, u64) -> u64> Disk for F {}

/// Serves one write after another.
fn queue(mib_per_second: u64) -> impl Disk {
    let mut free = 0;
    move |now: u64, size: u64| {
        free = now.max(free) + size * SECOND / (mib_per_second * MIB);
        free + 100
    }
}

/// Grants a tenth of 125 MiB every 100 ms, as a cgroup does.
fn slices() -> impl Disk {
    let grant = 125 * MIB / 10;
    let mut device = queue(1_000);
    let mut used = 0;
    move |now: u64, size: u64| {
        used = (now / 100_000 * grant).max(used) + size;
        device(now.max(used / grant * 100_000), size)
    }
}

fn at(us: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_micros(us))
}

/// Runs four bulk writers beside 100 rounds a second of `size` bytes. Returns the MiB a second
/// of the writers and the p99 of the appends in milliseconds, for 30 s after the first three.
fn run(disk: impl Disk, size: u64, stated: Option<u64>) -> (u64, u64) {
    let (rate, latencies) = run_all(disk, size, stated);
    (rate, latencies[latencies.len() * 99 / 100] / 1_000)
}

/// The same, with all latencies in microseconds and in ascending order.
fn run_all(disk: impl Disk, size: u64, stated: Option<u64>) -> (u64, Vec<u64>) {
    run_with(&mut with_bandwidth(stated), disk, size, MIB)
}

fn run_with(
    budget: &mut DiskBudget,
    mut disk: impl Disk,
    size: u64,
    piece_size_max: u64,
) -> (u64, Vec<u64>) {
    let mut write = None;
    // The time of each task's next step, and its admitted size or the start of its round.
    let mut tasks = [(0, None); 5];
    let mut arrival = 0;
    let mut bytes = 0;
    let mut latencies = Vec::new();
    while arrival < 33 * SECOND {
        let index = (0..tasks.len()).min_by_key(|&it| tasks[it].0).unwrap();
        let (now, step) = tasks[index];
        tasks[index] = match (index, step) {
            (0, None) => {
                write = Some(budget.begin_round(at(now), 4096));
                (disk(now, 4096), Some(now))
            }
            (0, Some(began)) => {
                budget.end_round(write.take().unwrap(), round(began, now, size));
                while arrival <= began {
                    latencies.extend((now > 3 * SECOND).then_some(now - arrival));
                    arrival += 9_973;
                }
                (arrival.max(now), None)
            }
            (_, None) => {
                let piece = budget.piece_size(at(now), piece_size_max);
                let start = budget.admit(at(now), Class::Write, piece).since_start();
                (u64::try_from(start.as_micros()).unwrap(), Some(piece))
            }
            (_, Some(piece)) => {
                bytes += piece * u64::from(now > 3 * SECOND);
                (disk(now, piece), None)
            }
        };
    }
    latencies.sort_unstable();
    (bytes / 30 / MIB, latencies)
}

#[test]
fn small_appends_stay_fast_beside_writers_that_saturate_a_capped_disk() {
    assert!(run(slices(), 100, Some(0)).1 > 50);
    assert!(run(queue(125), 100, Some(0)).1 > 50);
    for (stated, p99_max) in [(None, 15), (Some(112 * MIB), 5)] {
        for (rate, p99) in [run(slices(), 100, stated), run(queue(125), 100, stated)] {
            assert!(rate >= 107 && p99 <= p99_max, "{rate} MiB/s, {p99} ms");
        }
    }
}

#[test]
fn a_probe_stalls_a_capped_disk_only_briefly() {
    for longest in [run_all(slices(), 100, None), run_all(queue(125), 100, None)] {
        assert!(
            longest.1.last() < Some(&30_000),
            "{:?} us",
            longest.1.last()
        );
    }
}

#[test]
fn stalls_with_another_cause_before_a_probe_do_not_end_a_limit() {
    for from in (500_000..3 * SECOND).step_by(100_000) {
        let mut disk = slices();
        let mut hiccups = 2;
        let disk = |now, size| {
            let is_hit = size == 4096 && now > from && hiccups > 0;
            hiccups -= u32::from(is_hit);
            disk(now, size) + 11_000 * u64::from(is_hit)
        };
        let (_, latencies) = run_all(disk, 100, None);
        assert!(latencies[latencies.len() * 95 / 100] < 5_000, "{from}");
    }
}

#[test]
fn there_is_no_limit_on_a_fast_disk_or_without_small_appends() {
    assert_eq!(
        run(queue(2_000), 100, None),
        run(queue(2_000), 100, Some(0))
    );
    assert_eq!(run(slices(), 0, None), run(slices(), 0, Some(0)));
}

#[test]
fn a_slow_disk_that_is_never_idle_keeps_a_limit_that_helps() {
    let mut disk = queue(125);
    let slow = |now, size| disk(now, size) + if size == 4096 { 9_000 } else { 0 };
    let (_, latencies) = run_all(slow, 100, None);
    let p90 = latencies[latencies.len() * 9 / 10];
    assert!(p90 < 30_000, "{p90} us");
}

#[test]
fn a_limit_that_does_not_help_is_lifted() {
    let mut disk = queue(125);
    let slow_syncs = |now, size| disk(now, size) + if size == 4096 { 20_000 } else { 0 };
    assert!(run(slow_syncs, 100, None).0 >= 122);
}

#[test]
fn a_limit_ends_soon_after_its_cause() {
    let mut slow = slices();
    let mut fast = queue(1_000);
    let disk = |now, size| {
        if now < 2 * SECOND {
            slow(now, size)
        } else {
            fast(now, size)
        }
    };
    assert!(run(disk, 100, None).0 >= 850);
}

#[test]
fn a_limit_ends_within_twenty_seconds_of_a_long_slow_time() {
    let (mut slow, mut fast) = (slices(), queue(1_000));
    let mut budget = with_bandwidth(None);
    let disk = |now, size| {
        if now < 15 * SECOND {
            slow(now, size)
        } else {
            fast(now, size)
        }
    };
    run_with(&mut budget, disk, 100, MIB);
    assert_eq!(budget.limit(Resource::Bytes), None);
}

#[test]
fn a_limit_ends_soon_after_the_load_that_has_reached_it() {
    let mut budget = with_bandwidth(None);
    run_with(&mut budget, slices(), 100, MIB);
    for second in 34..44 {
        assert!(second > 40 || budget.limit(Resource::Bytes).is_some());
        for began in [second * SECOND - SECOND / 2, second * SECOND] {
            let write = budget.begin_round(at(began), 4096);
            budget.end_round(write, round(began, began + 100, 100));
        }
    }
    assert_eq!(budget.limit(Resource::Bytes), None);
}

#[test]
fn writers_divide_a_mebibyte_only_beside_small_appends() {
    let mut budget = with_bandwidth(None);
    let mut writers: Vec<_> = (0..8).map(|_| budget.begin_write(at(0))).collect();
    assert_eq!(budget.piece_size(at(0), MIB), MIB);
    let write = budget.begin_round(at(0), 4096);
    budget.end_round(write, round(0, 100, 100));
    assert_eq!(budget.piece_size(at(2 * SECOND), MIB), MIB);
    for (count, size) in [(8, MIB / 4), (2, MIB / 2), (1, MIB)] {
        writers.truncate(count);
        assert_eq!(budget.piece_size(at(100), MIB), size);
    }
}

#[test]
fn small_appends_are_recognized_in_a_round_of_many_shards() {
    for (carried, is_small) in [(32, true), (4, false)] {
        let mut budget = with_bandwidth(None);
        let write = budget.begin_round(at(0), MIB / 16);
        let round = Round {
            carried,
            ..round(0, 100, MIB / 16)
        };
        budget.end_round(write, round);
        let _writes = [budget.begin_write(at(100)), budget.begin_write(at(100))];
        assert_eq!(budget.piece_size(at(100), MIB) < MIB, is_small);
    }
}

#[test]
fn a_limit_from_a_busy_moment_does_not_survive_on_occasional_stalls() {
    for every in [150_000, 250_000] {
        let mut fast = queue(1_000);
        let disk = |now: u64, size: u64| {
            let (period, pause) = if now < 3 * SECOND / 2 {
                (100_000, 95_000)
            } else {
                (every, 22_000)
            };
            fast(now.max(now / period * period + pause), size)
        };
        let rate = run(disk, 100, None).0;
        assert!(rate >= 800, "{rate} MiB/s");
    }
}

#[test]
fn a_limit_from_a_busy_moment_does_not_survive_on_rare_long_stalls() {
    let mut fast = queue(1_000);
    let disk = |now: u64, size: u64| {
        let (period, pause) = if now < 3 * SECOND / 2 {
            (100_000, 95_000)
        } else {
            (2 * SECOND, 50_000)
        };
        fast(now.max(now / period * period + pause), size)
    };
    let rate = run(disk, 100, None).0;
    assert!(rate >= 800, "{rate} MiB/s");
}

#[test]
fn a_journal_that_takes_all_bandwidth_starves_nothing() {
    let mut budget = with_bandwidth(Some(100 * MIB));
    let mut start = Monotonic::ZERO;
    let mut pieces = 0;
    for ms in 0..1_000 {
        budget.add_journal_write(at(ms * 1_000), MIB);
        if start <= at(ms * 1_000) {
            start = budget.admit(at(ms * 1_000), Class::Write, MIB);
            pieces += 1;
        }
    }
    assert!((25..30).contains(&pieces), "{pieces}");
}

#[test]
fn cancelled_pieces_leave_no_queue_and_no_piece_costs_over_a_second() {
    let mut budget = with_bandwidth(Some(1));
    assert_eq!(budget.admit(at(0), Class::Write, MIB), at(0));
    for _ in 0..1_000 {
        assert_eq!(budget.admit(at(0), Class::Write, MIB), at(SECOND));
        budget.cancel(Class::Write, MIB);
    }
    assert_eq!(budget.admit(at(SECOND), Class::Write, MIB), at(SECOND));
}

#[test]
fn a_stated_limit_holds_for_any_number_of_tasks_and_they_take_turns() {
    let settings = Settings {
        bytes: Some(100 * MIB),
        ..Settings::default()
    };
    let pieces = pieces_of(settings, [(Class::Write, 100); 800]);
    // Each task has started 5 of the 4,000 pieces, and is waiting with another.
    assert_eq!(pieces, [6; 800]);
}

fn with_bandwidth(bytes: Option<u64>) -> DiskBudget {
    let mut budget = DiskBudget::default();
    budget.configure(Settings {
        bytes,
        ..Settings::default()
    });
    budget
}

fn round(began: u64, ended: u64, size: u64) -> Round {
    Round {
        due: None,
        began: at(began),
        ended: at(ended),
        size,
        carried: 1,
        arrived: 0,
        awake: Duration::ZERO,
        asleep: Duration::ZERO,
        is_awaited: true,
        cpu_wait: Duration::ZERO,
    }
}

/// Returns the pieces of 256 KiB that each task gets in ten seconds. A task pauses after each piece.
fn pieces_of<const N: usize>(settings: Settings, tasks: [(Class, u64); N]) -> [u64; N] {
    let mut budget = DiskBudget::default();
    budget.configure(settings);
    let mut next = [Monotonic::ZERO; N];
    let mut pieces = [0; N];
    loop {
        let index = (0..N).min_by_key(|&it| next[it]).unwrap();
        if next[index] >= at(10 * SECOND) {
            return pieces;
        }
        let (class, pause_us) = tasks[index];
        let start = budget.admit(next[index], class, MIB / 4);
        next[index] = start.after(Duration::from_micros(pause_us));
        pieces[index] += 1;
    }
}

#[test]
fn the_scarcer_of_two_stated_limits_decides() {
    for (operations, expected) in [(3_000, 400), (300, 300)] {
        let settings = Settings {
            operations: Some(operations),
            bytes: Some(100 * MIB),
            ..Settings::default()
        };
        assert_eq!(pieces_of(settings, [(Class::Write, 100)])[0] / 10, expected);
    }
}

#[test]
fn a_cgroup_limits_no_reads_and_hides_no_lower_limit_of_the_disk() {
    let cgroup = |mib| Settings {
        bytes: Some(mib * MIB),
        are_limits_from_cgroup: true,
        ..Settings::default()
    };
    let tasks = [(Class::Write, 100), (Class::Read, 100)];
    assert_eq!(
        pieces_of(cgroup(100), tasks).map(|it| it / 10),
        [400, 10_000]
    );
    let mut budget = DiskBudget::default();
    budget.configure(cgroup(10_000));
    let (_, latencies) = run_with(&mut budget, queue(125), 100, MIB);
    assert!(latencies[latencies.len() * 99 / 100] < 16_000);
}

#[test]
fn background_work_gets_what_clients_leave_and_at_least_a_quarter() {
    let settings = Settings {
        bytes: Some(100 * MIB),
        ..Settings::default()
    };
    for (pause_us, expected) in [(100, 100..110), (100_000, 385..395)] {
        let mut tasks = [(Class::Background, 100); 9];
        tasks[0] = (Class::Write, pause_us);
        let background: u64 = pieces_of(settings, tasks)[1..].iter().sum();
        assert!(expected.contains(&(background / 10)), "{background}");
    }
}

#[test]
fn writes_come_before_reads_and_leave_them_a_quarter() {
    let settings = Settings {
        bytes: Some(100 * MIB),
        ..Settings::default()
    };
    let mut tasks = [(Class::Read, 100); 9];
    tasks[0] = (Class::Write, 100);
    let pieces = pieces_of(settings, tasks);
    assert!((295..305).contains(&(pieces[0] / 10)), "{pieces:?}");
    assert!((95..105).contains(&(pieces[1..].iter().sum::<u64>() / 10)));
    let all = pieces_of(
        settings,
        [Class::Write, Class::Read, Class::Background].map(|it| (it, 100)),
    );
    assert_eq!(all.map(|it| (it + 50) / 100), [23, 8, 10]);
}

#[test]
fn small_appends_stay_fast_beside_writers_that_use_up_the_operations() {
    let p99 = |settings| {
        let mut throttle = Throttle::slices(3_000);
        let disk =
            |now, _| now + 150 + u64::try_from(throttle.admit(at(now), 1).as_micros()).unwrap();
        let mut budget = DiskBudget::default();
        budget.configure(settings);
        let (rate, latencies) = run_with(&mut budget, disk, 100, 16 * 1024);
        assert!(rate >= 40, "{rate} MiB/s");
        latencies[latencies.len() * 99 / 100] / 1_000
    };
    let with = |operations| Settings {
        operations,
        ..Settings::default()
    };
    assert!(p99(with(Some(0))) > 50);
    assert!(p99(with(None)) <= 15);
    assert_eq!(p99(with(Some(2_700))), 0);
}

#[test]
fn no_stall_changes_a_limit_once_both_are_stated() {
    let gib = Some(1 << 30);
    for ([syncs, operations, bytes], expected) in [
        ([None, Some(9_000), gib], [Some(3_000), Some(9_000), gib]),
        ([Some(500), None, gib], [Some(500), None, gib]),
        ([Some(0), None, None], [None; 3]),
    ] {
        for piece_size in [16 * 1024, MIB] {
            let mut budget = DiskBudget::default();
            budget.configure(Settings {
                syncs,
                operations,
                bytes,
                ..Settings::default()
            });
            run_with(&mut budget, slices(), 100, piece_size);
            assert_eq!(Resource::all().map(|it| budget.limit(it)), expected);
        }
    }
}
