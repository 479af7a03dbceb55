//! The rule by which a jump of the wall clock deletes nothing until it has lasted for an hour.
//!
//! The monotonic clock tells what the wall clock would show without the jump. Until the jump is
//! undone or has lasted, either time may be right. Whatever decides that something has expired then
//! uses the earlier one, [`expiry_time`]. A time that is stored, and from which something will
//! expire, is the later one, [`stamp_time`].
//!
//! A node cannot tell a wrong clock at its start from a long stop. It therefore stores a
//! [`SavedClock`], and the next run treats the gap as a jump. In a cluster, [`crate::clock_votes`]
//! overrules a node whose result differs from that of most voters.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use types::{Monotonic, TimestampMs};

use crate::clock_votes::{Vote, Votes, offset, time_at};

/// Steps are followed at once while their sum is within this size.
const TOLERANCE_MS: u64 = 2_000;

/// A gap between two runs is believed at once up to this size, which covers an ordinary restart.
const RESTART_TIME_MAX_MS: i64 = 5 * 60_000;

/// The time for which a jump must last. NTP can take about half of it to step a wrong clock back.
const SETTLING_TIME: Duration = Duration::from_hours(1);

/// The clocks are compared again once the wall clock has moved this far, or backward.
const COMPARISON_INTERVAL_MS: i64 = 500;

/// A comparison is repeated if the thread was preempted for this long between the readings.
const READING_TIME_MAX: Duration = Duration::from_millis(100);

types::mutants! {
    /// A deliberate bug in the handling of jumps of the wall clock.
    pub enum Mutant {
        /// Things expire by a clock that has jumped ahead.
        ExpiryFollowsJump,
        /// Stored times come from a clock that has jumped back.
        StampsFollowJump,
        /// A jump is doubted for as long as the process runs.
        JumpNeverBelieved,
        /// A run believes the clock at its start.
        StartBelieved,
        /// Every restart begins the hour of a jump again.
        RestartRenewsDoubt,
        /// A node of a cluster goes by its own clock.
        VotesIgnored,
    }
}

/// The earliest and the latest that the time may be. They differ only after a jump of the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeBounds {
    pub earliest: TimestampMs,
    pub latest: TimestampMs,
    /// The one of the two that is right if the jump is a brief one.
    pub believed: TimestampMs,
}

impl TimeBounds {
    /// Returns the size of a jump forward that is in doubt, in milliseconds.
    pub fn ahead_ms(self) -> u64 {
        self.latest.0.abs_diff(self.believed.0)
    }
}

/// Reads the wall clock, and allows for a recent jump.
pub fn time_bounds() -> TimeBounds {
    dispatch!(with_wall_clock(WallClock::read))
}

/// Returns the time by which records, offsets and other state expire.
pub fn expiry_time() -> TimestampMs {
    time_bounds().earliest
}

/// Returns the time to store with something that will expire.
pub fn stamp_time() -> TimestampMs {
    time_bounds().latest
}

/// Returns what this node believes without the other voters, for comparison with them.
pub fn own_vote() -> Vote {
    with_clock(WallClock::own_vote)
}

/// Makes this shard follow the votes of its cluster.
pub fn set_votes(votes: Votes) {
    with_clock(|clock| {
        clock.votes.set(votes);
        clock.compared_at.set(TimestampMs::NONE);
    });
}

/// Returns what the next run needs to judge its clock.
pub fn save() -> SavedClock {
    with_clock(|clock| {
        clock.compare();
        clock.offsets.get().save(crate::now())
    })
}

/// Makes this shard continue from an earlier run. Returns the gap that is in doubt, in milliseconds.
pub fn resume(saved: SavedClock) -> i64 {
    if is_on(Mutant::StartBelieved) {
        return 0;
    }
    let (now, wall) = read_both();
    let offsets = Offsets::resume(saved, now, wall);
    with_clock(|clock| {
        clock.offsets.set(offsets);
        clock.compared_at.set(TimestampMs::NONE);
        clock.logged.store(offsets.current, Ordering::Relaxed);
    });
    offsets.ahead_ms()
}

fn with_clock<T>(f: impl FnOnce(&WallClock) -> T) -> T {
    dispatch!(with_wall_clock(f))
}

/// The state of the rule at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedClock {
    pub wall: TimestampMs,
    pub believed: TimestampMs,
    /// The time that will be believed once its jump has lasted.
    pub lasting: TimestampMs,
    /// The running time for which that jump has lasted so far.
    pub lasted: Duration,
}

impl SavedClock {
    /// Describes a clock that was not in doubt.
    pub fn at(wall: TimestampMs) -> Self {
        Self {
            wall,
            believed: wall,
            lasting: wall,
            lasted: Duration::ZERO,
        }
    }
}

/// The state of the wall clock that the shards of a process start from.
pub(crate) struct Origin {
    wall: TimestampMs,
    logged: Arc<AtomicI64>,
}

impl Origin {
    /// Takes the wall clock at the start of the monotonic one.
    pub(crate) fn new(wall: TimestampMs) -> Self {
        let logged = Arc::new(AtomicI64::new(wall.0));
        Self { wall, logged }
    }
}

/// One shard's view of the wall clock.
#[derive(Debug)]
pub(crate) struct WallClock {
    offsets: Cell<Offsets>,
    votes: Cell<Votes>,
    /// The result of the latest comparison.
    compared: Cell<TimeBounds>,
    /// The wall clock at the latest comparison.
    compared_at: Cell<TimestampMs>,
    /// The offset in the latest log line of any shard. The first to notice a jump logs it.
    logged: Arc<AtomicI64>,
    /// Whether this shard logs that a jump has lasted, which all of them notice.
    is_first: bool,
}

impl WallClock {
    pub(crate) fn new(origin: &Origin, is_first: bool) -> Self {
        Self {
            offsets: Cell::new(Offsets::new(Monotonic::ZERO, origin.wall)),
            votes: Cell::new(Votes::Alone),
            compared: Cell::new(TimeBounds {
                earliest: origin.wall,
                latest: origin.wall,
                believed: origin.wall,
            }),
            compared_at: Cell::new(TimestampMs::NONE),
            logged: Arc::clone(&origin.logged),
            is_first,
        }
    }

    /// Forgets the jumps, as a new process does.
    #[cfg(feature = "sim")]
    pub(crate) fn reset(&self, now: Monotonic, wall: TimestampMs) {
        self.offsets.set(Offsets::new(now, wall));
        self.votes.set(Votes::Alone);
        self.compared_at.set(TimestampMs::NONE);
        self.logged.store(offset(now, wall), Ordering::Relaxed);
    }

    fn read(&self) -> TimeBounds {
        let wall = crate::wall_clock();
        let moved = wall.0.saturating_sub(self.compared_at.get().0);
        if !(0..COMPARISON_INTERVAL_MS).contains(&moved) {
            return self.compare();
        }
        let compared = self.compared.get();
        let advance = |time: TimestampMs| TimestampMs(time.0.saturating_add(moved));
        TimeBounds {
            earliest: advance(compared.earliest),
            latest: advance(compared.latest),
            believed: advance(compared.believed),
        }
    }

    fn own_vote(&self) -> Vote {
        self.compare();
        let (now, offsets) = (crate::now(), self.offsets.get());
        let own = offsets.bounds(time_at(now, offsets.current));
        Vote::new(now, own.earliest, own.latest)
    }

    #[cold]
    fn compare(&self) -> TimeBounds {
        let (now, wall) = read_both();
        let mut offsets = self.offsets.get();
        let change = offsets.observe(now, wall);
        self.offsets.set(offsets);
        self.compared_at.set(wall);
        let is_news = |change: &Change| {
            let logged = self.logged.swap(offsets.current, Ordering::Relaxed);
            match change {
                Change::Lasted => self.is_first,
                _ => logged.abs_diff(offsets.current) > TOLERANCE_MS / 2,
            }
        };
        match change.filter(is_news) {
            Some(Change::Jumped { ahead_ms }) => tracing::warn!(
                direction = if ahead_ms > 0 { "forward" } else { "backward" },
                seconds = (ahead_ms.unsigned_abs() + 500) / 1_000,
                "the wall clock has jumped: retention and expiry ignore that unless it lasts for an hour"
            ),
            Some(Change::Returned) => tracing::info!("the wall clock is back from its jump"),
            Some(Change::Lasted) => tracing::warn!(
                "the jump of the wall clock has lasted for an hour: retention and expiry now follow it"
            ),
            None => {}
        }
        let mut bounds = offsets.bounds(wall);
        if !is_on(Mutant::VotesIgnored) {
            (bounds.earliest, bounds.latest) =
                (self.votes.get()).overrule(now, bounds.earliest, bounds.latest);
            bounds.believed = bounds.believed.clamp(bounds.earliest, bounds.latest);
        }
        self.compared.set(bounds);
        bounds
    }
}

fn read_both() -> (Monotonic, TimestampMs) {
    loop {
        let (before, wall) = (crate::now(), crate::wall_clock());
        if crate::now().since(before) < READING_TIME_MAX {
            return (before, wall);
        }
    }
}

/// The rule itself. An offset is the wall clock minus the monotonic clock, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Offsets {
    believed: i64,
    current: i64,
    /// The offset nearest to the believed one at any time since the latest jump.
    lasting: i64,
    /// The time at which that offset is believed.
    due: Monotonic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// Has the distance from the believed time.
    Jumped {
        ahead_ms: i64,
    },
    Returned,
    Lasted,
}

impl Offsets {
    fn new(now: Monotonic, wall: TimestampMs) -> Self {
        Self {
            believed: offset(now, wall),
            current: offset(now, wall),
            lasting: offset(now, wall),
            due: now.after(SETTLING_TIME),
        }
    }

    /// A jump keeps the time for which it has lasted, or a node that restarts often would never
    /// expire anything.
    fn resume(saved: SavedClock, now: Monotonic, wall: TimestampMs) -> Self {
        let fresh = Self::new(now, wall);
        let gap = wall.0.saturating_sub(saved.wall.0);
        let is_restart = (0..=RESTART_TIME_MAX_MS).contains(&gap);
        let passed = if is_restart { gap } else { 0 };
        let believed = offset(now, saved.believed).saturating_add(passed);
        if believed.abs_diff(fresh.current) <= RESTART_TIME_MAX_MS.unsigned_abs() {
            return fresh;
        }
        let lasting = offset(now, saved.lasting).saturating_add(passed);
        let lasting = lasting.clamp(believed.min(fresh.current), believed.max(fresh.current));
        if lasting.abs_diff(believed) <= TOLERANCE_MS || is_on(Mutant::RestartRenewsDoubt) {
            return Self { believed, ..fresh };
        }
        Self {
            believed,
            lasting,
            due: now.after(SETTLING_TIME.saturating_sub(saved.lasted)),
            ..fresh
        }
    }

    fn save(self, now: Monotonic) -> SavedClock {
        let wall = time_at(now, self.current);
        if self.ahead_ms() == 0 {
            return SavedClock::at(wall);
        }
        SavedClock {
            wall,
            believed: time_at(now, self.believed),
            lasting: time_at(now, self.lasting),
            lasted: SETTLING_TIME.saturating_sub(self.due.max(now).since(now)),
        }
    }

    fn observe(&mut self, now: Monotonic, wall: TimestampMs) -> Option<Change> {
        let was_in_doubt = self.ahead_ms() != 0;
        let previous = std::mem::replace(&mut self.current, offset(now, wall));
        let ahead_ms = self.ahead_ms();
        if ahead_ms == 0 {
            return was_in_doubt.then_some(Change::Returned);
        }
        if !was_in_doubt || self.current.abs_diff(previous) > TOLERANCE_MS {
            (self.lasting, self.due) = (self.current, now.after(SETTLING_TIME));
            return Some(Change::Jumped { ahead_ms });
        }
        // Small steps do not restart the hour, or a clock that drifts would never be followed.
        if self.current.abs_diff(self.believed) < self.lasting.abs_diff(self.believed) {
            self.lasting = self.current;
        }
        if now < self.due || is_on(Mutant::JumpNeverBelieved) {
            return None;
        }
        (self.believed, self.lasting) = (self.lasting, self.current);
        self.due = now.after(SETTLING_TIME);
        Some(Change::Lasted)
    }

    /// Returns the size of the jump that is in doubt.
    fn ahead_ms(self) -> i64 {
        let ahead_ms = self.current.saturating_sub(self.believed);
        if ahead_ms.unsigned_abs() > TOLERANCE_MS {
            ahead_ms
        } else {
            0
        }
    }

    fn bounds(self, wall: TimestampMs) -> TimeBounds {
        let believed = TimestampMs(wall.0.saturating_sub(self.ahead_ms()));
        let unless = |mutant| if is_on(mutant) { wall } else { believed };
        TimeBounds {
            earliest: wall.min(unless(Mutant::ExpiryFollowsJump)),
            latest: wall.max(unless(Mutant::StampsFollowJump)),
            believed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000;
    const MONTH: i64 = 30 * 86_400;

    /// Reads a clock that is `error` seconds ahead. Returns the change, and by how many seconds the
    /// bounds are ahead.
    fn read(offsets: &mut Offsets, second: i64, error: i64) -> (Option<Change>, i64, i64) {
        let now = Monotonic::from_start(Duration::from_secs(second.unsigned_abs()));
        let wall = TimestampMs((START + second + error) * 1_000);
        let change = offsets.observe(now, wall);
        let TimeBounds {
            earliest, latest, ..
        } = offsets.bounds(wall);
        let ahead = |time: TimestampMs| time.0 / 1_000 - START - second;
        (change, ahead(earliest), ahead(latest))
    }

    fn start() -> Offsets {
        Offsets::new(Monotonic::ZERO, TimestampMs(START * 1_000))
    }

    fn jumped(seconds: i64) -> Change {
        let ahead_ms = seconds * 1_000;
        Change::Jumped { ahead_ms }
    }

    #[test]
    fn a_brief_jump_neither_hastens_expiry_nor_backdates_a_stamp() {
        for error in [MONTH, -MONTH, 3, -3] {
            let (mut it, low, high) = (start(), error.min(0), error.max(0));
            assert_eq!(read(&mut it, 9_000, 0), (None, 0, 0));
            assert_eq!(
                read(&mut it, 9_001, error),
                (Some(jumped(error)), low, high)
            );
            assert_eq!(read(&mut it, 12_600, error), (None, low, high));
            assert_eq!(read(&mut it, 12_601, 0), (Some(Change::Returned), 0, 0));
            assert_eq!(read(&mut it, 20_000, 0), (None, 0, 0));
        }
    }

    #[test]
    fn a_jump_is_followed_an_hour_after_the_latest_one() {
        let mut it = start();
        read(&mut it, 0, MONTH);
        assert_eq!(read(&mut it, 3_000, 60), (Some(jumped(60)), 0, 60));
        assert_eq!(read(&mut it, 6_599, 60), (None, 0, 60));
        assert_eq!(read(&mut it, 6_600, 60), (Some(Change::Lasted), 60, 60));
        assert_eq!(read(&mut it, 6_601, 60), (None, 60, 60));
    }

    /// Stops a run at `second` of its clock, and starts one whose clock is `error` seconds ahead.
    fn restart(offsets: Offsets, second: u64, error: i64) -> Offsets {
        let saved = offsets.save(Monotonic::from_start(Duration::from_secs(second)));
        Offsets::resume(saved, Monotonic::ZERO, TimestampMs((START + error) * 1_000))
    }

    #[test]
    fn the_gap_between_two_runs_is_a_jump_unless_it_is_short() {
        let mut it = restart(start(), 0, 300);
        assert_eq!(read(&mut it, 0, 300), (None, 300, 300));
        for error in [MONTH, -MONTH, 301] {
            let mut it = restart(start(), 0, error);
            let doubt = (None, error.min(0), error.max(0));
            assert_eq!(read(&mut it, 3_599, error), doubt);
            let lasted = (Some(Change::Lasted), error, error);
            assert_eq!(read(&mut it, 3_600, error), lasted);
        }
    }

    #[test]
    fn a_restart_neither_ends_the_doubt_nor_renews_it() {
        let mut it = restart(restart(start(), 0, MONTH), 3_000, MONTH + 3_010);
        let error = MONTH + 3_010;
        assert_eq!(read(&mut it, 599, error), (None, 3_010, error));
        assert_eq!(read(&mut it, 600, error).1, error);
    }

    #[test]
    fn only_the_part_of_a_gap_that_has_lasted_is_followed() {
        let error = 3 * MONTH;
        let mut it = restart(restart(start(), 0, MONTH), 3_000, error);
        assert_eq!(read(&mut it, 599, error).1, 3_000);
        assert_eq!(read(&mut it, 600, error).1, MONTH + 3_000);
        assert_eq!(read(&mut it, 4_199, error).1, MONTH + 3_000);
        assert_eq!(read(&mut it, 4_200, error).1, error);
    }

    #[test]
    fn a_restart_with_the_corrected_clock_ends_the_doubt() {
        let mut it = restart(restart(start(), 0, MONTH), 3_000, 3_100);
        assert_eq!(read(&mut it, 0, 3_100), (None, 3_100, 3_100));
    }

    #[test]
    fn small_steps_are_followed_until_they_add_up_to_a_jump() {
        let mut it = start();
        assert_eq!(read(&mut it, 1, 2), (None, 2, 2));
        assert_eq!(read(&mut it, 2, 4), (Some(jumped(4)), 0, 4));
        for step in 3..=100 {
            assert_eq!(read(&mut it, 3_000 + step, 2 * step), (None, 0, 2 * step));
        }
        // Only the first four seconds have lasted for an hour.
        assert_eq!(read(&mut it, 3_602, 200), (Some(Change::Lasted), 4, 200));
        assert_eq!(read(&mut it, 7_201, 200), (None, 4, 200));
        assert_eq!(read(&mut it, 7_202, 200), (Some(Change::Lasted), 200, 200));
    }
}
