//! Tells a follower that has a backlog from one that is slow (decision 0077).
//!
//! Producers with `acks=all` run at the pace of the slowest follower, so the whole backlog of a
//! saturated cluster waits before that one. Its latency then says nothing about its speed. This
//! module compares the bytes that each node confirms for each second in which it owes any.

use std::collections::VecDeque;
use std::time::Duration;

use types::{ByteCount, Monotonic};

use crate::disk::BUSY_RATE;
use crate::lag::SLOW_FACTOR;
use crate::mutants::{self, Mutant};

/// Whether a node owes records is sampled at this many instants in each second.
const INSTANTS_PER_SECOND: u32 = 25;

/// The period over which rates are measured, which [`Instants`] must cover.
const WINDOW: Duration = Duration::from_secs(5);

/// Below [`BUSY_RATE`], only a frame of this size shows that bytes can explain a delay.
const LARGE_FRAME: ByteCount = ByteCount::kib(16);

/// A node stays busy for this long, because its confirmations arrive in bursts.
const BUSY_FOR: Duration = Duration::from_secs(1);

/// A full journal stops a node's confirmations until a checkpoint ends. For this long after its last
/// load, its writes count instead, if they reach the rate.
const CHECKPOINT_TIME_MAX: Duration = Duration::from_secs(20);
const CHECKPOINT_RATE_MIN: ByteCount = ByteCount::kib(128);

/// A node that kept pace until it fell silent for this long needs only a sixteenth of the others'
/// rate for that, from [`BUSY_RATE`] on. Their journals still take bursts that their disks cannot
/// sustain.
const SILENCE_MIN: Duration = Duration::from_millis(500);

/// A node has a backlog of its own if a confirmation takes this many instants, with this much in
/// the [`WINDOW`]. Its rate at that time is one that it can sustain, and limits its capacity for a
/// while.
const BACKLOG_INSTANTS: u64 = 8;
const BACKLOG_SIZE_MIN: ByteCount = ByteCount::mib(2);
const SUSTAINED_FOR: Duration = Duration::from_mins(1);

/// The period over which a node's writes are measured.
const WRITES_WINDOW: Duration = Duration::from_millis(1_500);

/// A set of the latest sampling instants. Unlike sums of durations, such sets can be merged for
/// partitions and shards that wait at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Instants {
    /// The number of the instant in the lowest bit. The higher bits are earlier ones.
    latest: u64,
    bits: u128,
}

impl Instants {
    fn number(at: Monotonic) -> u64 {
        let at = at.since_start();
        let within = at.subsec_nanos() / (1_000_000_000 / INSTANTS_PER_SECOND);
        at.as_secs() * u64::from(INSTANTS_PER_SECOND) + u64::from(within)
    }

    /// Returns the bits of the latest `count` instants.
    fn lowest(count: u64) -> u128 {
        !u128::MAX.unbounded_shl(u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// Returns the bits as of a later instant.
    fn bits_at(self, latest: u64) -> u128 {
        let age = latest.saturating_sub(self.latest);
        (self.bits).unbounded_shl(u32::try_from(age).unwrap_or(u32::MAX))
    }

    /// Adds the instants of a period, and returns their number.
    fn add(&mut self, from: Monotonic, to: Monotonic) -> u64 {
        let latest = Self::number(to);
        let count = latest.saturating_sub(Self::number(from));
        if count > 0 {
            let bits = Self::lowest(count);
            self.merge(Self { latest, bits });
        }
        count
    }

    fn merge(&mut self, other: Self) {
        let latest = self.latest.max(other.latest);
        let bits = self.bits_at(latest) | other.bits_at(latest);
        *self = Self { latest, bits };
    }

    /// Estimates the time that the instants within [`WINDOW`] stand for. It is never zero.
    fn time(self, now: Monotonic) -> Duration {
        let window = Self::lowest(WINDOW.as_secs() * u64::from(INSTANTS_PER_SECOND));
        let count = (self.bits_at(Self::number(now)) & window).count_ones();
        Duration::from_secs(1) * (count + 1) / INSTANTS_PER_SECOND
    }
}

/// The records that leaders have sent to one node, and that it has confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub(crate) confirmed: u64,
    pub(crate) largest_frame: u64,
    /// The instants at which the node owed any of the confirmed records.
    owing: Instants,
    pub(crate) has_backlog: bool,
}

impl Progress {
    pub fn frame_sent(&mut self, size: ByteCount) {
        self.largest_frame = self.largest_frame.max(size.0);
    }

    pub fn confirm(&mut self, size: ByteCount, sent_at: Monotonic, now: Monotonic) {
        self.confirmed += size.0;
        self.has_backlog |= self.owing.add(sent_at, now) >= BACKLOG_INSTANTS;
    }

    pub fn merge(&mut self, other: Self) {
        self.confirmed += other.confirmed;
        self.largest_frame = self.largest_frame.max(other.largest_frame);
        self.owing.merge(other.owing);
        self.has_backlog |= other.has_backlog;
    }
}

/// The load that one node's leaders put on another node.
#[derive(Debug, Default)]
pub struct Load {
    /// The progress of the ticks within [`WINDOW`] that had any.
    ticks: VecDeque<(Monotonic, Progress)>,
    /// Their sum.
    total: Progress,
    confirmed_at: Monotonic,
    /// The latest counts of the bytes that the node has written to its disks.
    writes: VecDeque<(Monotonic, ByteCount)>,
    /// The last time that there were enough records for a backlog.
    loaded_at: Option<Monotonic>,
    kept_pace_at: Option<Monotonic>,
    busy_at: Option<Monotonic>,
    /// The rate during the node's last backlog, and the time of that.
    sustained: Option<(u64, Monotonic)>,
}

impl Load {
    /// Adds the progress since the last call. Call this every [`crate::PEER_TICK`].
    pub fn add(&mut self, progress: Progress, now: Monotonic) {
        self.ticks.retain(|it| now.since(it.0) < WINDOW);
        if progress != Progress::default() {
            self.ticks.push_back((now, progress));
        }
        if progress.confirmed > 0 {
            self.confirmed_at = now;
        }
        self.total = Progress::default();
        for &(_, progress) in &self.ticks {
            self.total.merge(progress);
        }
        self.sustained
            .take_if(|it| now.since(it.1) >= SUSTAINED_FOR);
        if progress.has_backlog
            && self.total.confirmed >= BACKLOG_SIZE_MIN.0
            && let Some(rate) = self.measured_rate(now)
            && !mutants::is_on(Mutant::BurstsCountAsCapacity)
        {
            self.sustained = Some((rate, now));
        }
    }

    /// Records the node's count of the bytes that it has written to its disks.
    pub fn set_written(&mut self, written: ByteCount, now: Monotonic) {
        self.writes.retain(|it| now.since(it.0) <= WRITES_WINDOW);
        self.writes.push_back((now, written));
    }

    /// Returns whether the node's delays come from a backlog, as of the last [`Self::compare`].
    pub fn is_busy(&self, now: Monotonic) -> bool {
        self.busy_at.is_some_and(|at| now.since(at) < BUSY_FOR)
            && !mutants::is_on(Mutant::BacklogCountsAsSlow)
    }

    /// Decides which nodes are busy. Call this after [`Self::add`], with the loads of all peers.
    ///
    /// `limit` is the stated bandwidth of this node's disk. No follower needs to be faster than that,
    /// however fast the journals of the others take a burst.
    pub fn compare(loads: &mut [&mut Self], limit: Option<ByteCount>, now: Monotonic) {
        let limit = limit.filter(|it| it.0 > 0 && !mutants::is_on(Mutant::StatedLimitIgnored));
        let limit = limit.map_or(u64::MAX, |it| it.0);
        let measured = loads.iter().enumerate();
        let measured =
            measured.filter_map(|(index, it)| Some((it.capacity(now)?, it.total.confirmed, index)));
        let mut measured: Vec<(u64, u64, usize)> = measured.collect();
        measured.sort_unstable();
        for (index, load) in loads.iter_mut().enumerate() {
            // The rate of a node with much less work shows its latency, and not what it can do.
            let work_min = load.total.confirmed.max(load.total.largest_frame) / 2;
            let is_comparable =
                |work: u64| work >= work_min || mutants::is_on(Mutant::TrickleCountsAsCapacity);
            let mut others = measured
                .iter()
                .filter(|it| it.2 != index && is_comparable(it.1));
            let middle = others.clone().count() / 2;
            load.judge(others.nth(middle).map_or(0, |it| it.0), limit, now);
        }
    }

    /// Returns the bytes per second of which the node is at least capable, if it has had enough.
    fn capacity(&self, now: Monotonic) -> Option<u64> {
        let measured = self.measured_rate(now)?;
        Some(self.sustained.map_or(measured, |it| it.0.min(measured)))
    }

    fn measured_rate(&self, now: Monotonic) -> Option<u64> {
        let confirmed = self.total.confirmed;
        (confirmed >= LARGE_FRAME.0).then(|| rate(confirmed, self.total.owing.time(now)))
    }

    fn judge(&mut self, others: u64, limit: u64, now: Monotonic) {
        let span = self.ticks.front().map_or_default(|it| now.since(it.0));
        // A frame is confirmed only as a whole, so the largest one may be under way.
        let size = self.total.confirmed + self.total.largest_frame;
        let is_loaded = self.total.largest_frame >= LARGE_FRAME.0
            || rate(size, span.max(BUSY_FOR)) >= BUSY_RATE.0;
        if is_loaded {
            self.loaded_at = Some(now);
        }
        // The verdict matters only for a node that owes records, so its silence counts as work.
        let time = self.total.owing.time(now) + now.since(self.confirmed_at).min(span);
        let rate_min = others.min(limit) / u64::from(SLOW_FACTOR);
        let keeps_pace = is_loaded
            && (rate(size, time) >= rate_min || mutants::is_on(Mutant::LoadExcusesSlowNode));
        if keeps_pace {
            self.kept_pace_at = Some(now);
        }
        if keeps_pace || self.keeps_writing(rate_min, limit, now) {
            self.busy_at = Some(now);
        }
    }

    /// Returns whether the node's disk shows the work that its confirmations do not.
    fn keeps_writing(&self, mut rate_min: u64, limit: u64, now: Monotonic) -> bool {
        let is_recent = |at: Monotonic| now.since(at) < CHECKPOINT_TIME_MAX;
        if self.kept_pace_at.is_some_and(is_recent) && now.since(self.confirmed_at) >= SILENCE_MIN {
            rate_min = rate_min.min(BUSY_RATE.0.max(rate_min / u64::from(SLOW_FACTOR)));
            // Under a limit, a checkpoint also pays for the burst that has filled the journal.
            rate_min = rate_min.min(limit / u64::from(SLOW_FACTOR * SLOW_FACTOR));
        }
        self.loaded_at.is_some_and(is_recent)
            && self.write_rate(now) >= rate_min.max(CHECKPOINT_RATE_MIN.0)
            && !mutants::is_on(Mutant::CheckpointCountsAsSlow)
    }

    fn write_rate(&self, now: Monotonic) -> u64 {
        let ends = self.writes.front().zip(self.writes.back());
        ends.map_or(0, |(first, last)| {
            rate(last.1.0.saturating_sub(first.1.0), now.since(first.0))
        })
    }
}

/// Returns bytes per second.
pub(crate) fn rate(size: u64, time: Duration) -> u64 {
    let rate = u128::from(size) * 1_000_000 / time.as_micros().max(1);
    u64::try_from(rate).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn overlapping_waits_count_once_and_old_ones_not_at_all() {
        let (mut one, mut other) = (Instants::default(), Instants::default());
        one.add(at(1_000), at(2_000));
        one.add(at(2_001), at(2_039));
        other.add(at(1_600), at(3_000));
        one.merge(other);
        let times = [3_000, 7_000, 90_000].map(|ms| one.time(at(ms)).as_millis());
        assert_eq!(times, [2_040, 1_040, 40]);
        one.add(at(0), at(90_000));
        assert_eq!(one.time(at(90_000)).as_millis(), 5_040);
    }
}
