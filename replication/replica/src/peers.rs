//! Measures how long a node's work takes on another node, across all partitions (decision 0077).
//!
//! There are two sources. Probes time the link, also while nothing is written. The leaders' samples
//! add the disk and the queues of the other node.

use std::collections::VecDeque;
use std::time::Duration;

use types::Monotonic;

use crate::lag::{Sample, join_limit};
use crate::load::{Load, Progress};
use crate::mutants::{self, Mutant};

/// The interval between calls of [`PeerMonitor::tick`].
pub const PEER_TICK: Duration = Duration::from_millis(250);

/// A tick that comes this late shows that this node has stalled, for which no other is to blame.
pub(crate) const TICK_DELAY_MAX: Duration = Duration::from_millis(150);

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Every so many probes are large, to find a link that passes only small packets.
const LARGE_PROBE_PERIOD: u64 = 4;

/// A link is as slow as the fastest of the probes in this time, which are at least two.
const LINK_WINDOW: Duration = Duration::from_millis(1_500);

/// A node is unreachable after this long without a response. By default, one that is down or paused
/// has been fenced by then.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

/// Slow samples count once they have continued for this long, without a fast one in between.
const SLOW_FOR: Duration = Duration::from_secs(1);

/// A slow sample says nothing about one that follows after this long.
const STREAK_GAP_MAX: Duration = Duration::from_mins(1);

/// The bounds on the good period that a slow node needs. It doubles each time, and is short again
/// after [`FORGIVEN_AFTER`].
const GOOD_PERIOD_MIN: Duration = Duration::from_secs(2);
const GOOD_PERIOD_MAX: Duration = Duration::from_mins(1);
const FORGIVEN_AFTER: Duration = Duration::from_mins(10);

/// The time that work takes on another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerLatency {
    /// The latency that all measurements of the last second or two have had. It can remove a replica.
    pub lasting: Duration,
    /// The latest latency, or a lasting one whose good period has not ended. It can keep a replica out.
    pub recent: Duration,
    /// Whether the node does not respond at all.
    pub is_unreachable: bool,
}

impl PeerLatency {
    /// Returns whether the leaders must learn of this value if they have `known`.
    pub fn differs_from(self, known: Self) -> bool {
        let differs = |new: Duration, old: Duration| new.abs_diff(old) > new.max(old) / 20;
        differs(self.lasting, known.lasting)
            || differs(self.recent, known.recent)
            || self.is_unreachable != known.is_unreachable
    }

    /// Rounds the values up to `floor` down to zero.
    #[must_use]
    pub fn above(self, floor: Duration) -> Self {
        let round = |it| if it > floor { it } else { Duration::ZERO };
        Self {
            lasting: round(self.lasting),
            recent: round(self.recent),
            ..self
        }
    }
}

/// What the leaders have seen of one node since the last tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    has_fast: bool,
    has_behind: bool,
    /// The least latency of the slow samples, and the latest start of one.
    slow: Option<(Duration, Monotonic)>,
    /// Whether the node's latency keeps it out of an ISR.
    pub is_barred: bool,
    pub progress: Progress,
}

impl Work {
    pub fn add(&mut self, sample: Sample) {
        match sample {
            Sample::Fast => self.has_fast = true,
            Sample::Behind => self.has_behind = true,
            Sample::Slow { latency, began } => {
                let (least, latest) = self.slow.unwrap_or((latency, began));
                self.slow = Some((least.min(latency), latest.max(began)));
            }
        }
    }

    pub fn merge(&mut self, other: Self) {
        self.has_fast |= other.has_fast;
        self.has_behind |= other.has_behind;
        self.is_barred |= other.is_barred;
        self.progress.merge(other.progress);
        if let Some((latency, began)) = other.slow {
            self.add(Sample::Slow { latency, began });
        }
    }
}

/// A probe to send now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub is_large: bool,
}

/// A run of slow samples.
#[derive(Clone, Copy, Debug)]
struct Streak {
    first: Monotonic,
    last: Monotonic,
    least: Duration,
}

/// One node's measure of another.
#[derive(Debug)]
pub struct PeerMonitor {
    pub load: Load,
    /// `replica.latency.max.ms`.
    latency_max: Duration,
    ticked_at: Monotonic,
    /// The end of this node's last stall.
    stalled_until: Monotonic,
    /// The start of the probe in flight.
    probing: Option<Monotonic>,
    /// The number of the probe interval in which the last probe began.
    interval: Option<u64>,
    /// Whether the last probe has failed. It is then repeated with the same size.
    has_failed: bool,
    is_large: bool,
    /// The time for which this node has been running without a response to its probes.
    silence: Duration,
    /// The start and the round-trip time of the latest probes.
    probes: VecDeque<(Monotonic, Duration)>,
    /// The round-trip time of the last large probe, with any queue.
    large_probe: Duration,
    streak: Option<Streak>,
    fast_at: Option<Monotonic>,
    /// The lasting latency of the samples, and the last evidence for it.
    work: (Duration, Monotonic),
    /// The time between the last two slow samples.
    gap: Duration,
    /// The highest lasting latency, and the last time that it was about as high.
    peak: (Duration, Monotonic),
    good_period: Duration,
    slow_at: Option<Monotonic>,
}

impl PeerMonitor {
    pub fn new(latency_max: Duration, now: Monotonic) -> Self {
        Self {
            load: Load::default(),
            latency_max,
            ticked_at: now,
            stalled_until: Monotonic::ZERO,
            probing: None,
            interval: None,
            has_failed: false,
            is_large: false,
            silence: Duration::ZERO,
            probes: VecDeque::new(),
            large_probe: Duration::ZERO,
            streak: None,
            fast_at: None,
            work: (Duration::ZERO, now),
            gap: Duration::ZERO,
            peak: (Duration::ZERO, now),
            good_period: GOOD_PERIOD_MIN,
            slow_at: None,
        }
    }

    /// Forgets all but the distance of a node that is not active. Call this instead of
    /// [`Self::tick`], after cancelling any probe.
    pub fn suspend(&mut self, now: Monotonic) {
        *self = Self {
            probes: std::mem::take(&mut self.probes),
            ..Self::new(self.latency_max, now)
        };
    }

    /// Advances the clock. The caller reports the end of the returned probe to [`Self::probed`].
    pub fn tick(&mut self, work: Work, now: Monotonic) -> Option<Probe> {
        let step = now.since(std::mem::replace(&mut self.ticked_at, now));
        if step > PEER_TICK + TICK_DELAY_MAX {
            self.stalled_until = now;
        }
        if self.probing.is_some() || self.has_failed {
            self.silence += step.min(PEER_TICK);
        }
        let mut progress = work.progress;
        // After a stall of this node, the confirmations of all others are late.
        progress.has_backlog &= now.since(self.stalled_until) >= SLOW_FOR;
        self.load.add(progress, now);
        self.observe(work, now);
        self.hold_peak(now);
        // The monitors of all peers share the clock, so they probe at the same time with the same
        // size. A fault of this node then shows in all of them at once.
        let interval = now.since_start().as_millis() / PROBE_INTERVAL.as_millis();
        let interval = u64::try_from(interval).unwrap_or(u64::MAX);
        if self.probing.is_some() || self.interval == Some(interval) {
            return None;
        }
        let period = |it: u64| it / LARGE_PROBE_PERIOD;
        let is_new_period = self.interval.replace(interval).map(period) != Some(period(interval));
        self.is_large = is_new_period || (self.has_failed && self.is_large);
        self.probing = Some(now);
        let is_large = self.is_large;
        Some(Probe { is_large })
    }

    /// Ends the probe in flight. `sent` is the time at which it had a connection, or `None` if there
    /// was no response.
    pub fn probed(&mut self, sent: Option<Monotonic>, now: Monotonic) {
        self.probing = None;
        self.has_failed = sent.is_none();
        let Some(sent) = sent else {
            return;
        };
        self.silence = Duration::ZERO;
        if sent < self.stalled_until || now.since(self.ticked_at) > PEER_TICK + TICK_DELAY_MAX {
            return;
        }
        let mut time = now.since(sent);
        if self.is_large {
            self.large_probe = time;
        }
        // A probe waits in the same queues as the records, so a backlog must not add to the distance.
        let may_be_queued = self.load.is_busy(now) && !mutants::is_on(Mutant::QueuedProbesCount);
        if may_be_queued && self.probes.len() > 1 {
            time = time.min(self.link());
        }
        self.probes.push_back((sent, time));
        while self.probes.len() > 2 && now.since(self.probes[1].0) >= LINK_WINDOW {
            self.probes.pop_front();
        }
    }

    fn observe(&mut self, work: Work, now: Monotonic) {
        if work.has_fast {
            (self.streak, self.fast_at) = (None, Some(now));
            self.work.0 = Duration::ZERO;
        } else if self.load.is_busy(now) {
            self.streak = None;
        } else if let Some((latency, began)) = work.slow {
            let earlier = self.streak.filter(|it| now.since(it.last) < STREAK_GAP_MAX);
            let streak = Streak {
                first: earlier.map_or(now, |it| it.first),
                last: now,
                least: earlier.map_or(latency, |it| it.least.min(latency)),
            };
            // One stall makes many samples slow, but none that begins after its end.
            if began >= streak.first && now.since(streak.first) >= SLOW_FOR {
                self.work = (streak.least, now);
            }
            self.gap = earlier.map_or(Duration::ZERO, |it| now.since(it.last));
            self.streak = Some(streak);
        }
        // A replica outside the ISR may be catching up, so it can only show that nothing has changed.
        if work.has_behind && self.fast_at.is_none_or(|at| now.since(at) >= SLOW_FOR) {
            (self.work.1, self.peak.1) = (now, now);
        }
        // A pause between rare writes is no evidence of an improvement.
        if now.since(self.work.1) >= self.good_period.max(2 * self.gap) {
            self.work.0 = Duration::ZERO;
        }
    }

    fn hold_peak(&mut self, now: Monotonic) {
        let (link, (work, worked_at)) = (self.link(), self.work);
        let (peak, mut at) = self.peak;
        if link >= join_limit(peak) {
            at = now;
        } else if work >= join_limit(peak) {
            at = at.max(worked_at);
        }
        let lasting = link.max(work);
        self.peak = if lasting > peak || now.since(at) >= self.good_period {
            (lasting, now)
        } else {
            (peak, at)
        };
        if self.peak.0 <= self.latency_max {
            return;
        }
        let earlier = self.slow_at.replace(now);
        if peak <= self.latency_max {
            self.good_period = match earlier {
                Some(at) if now.since(at) < FORGIVEN_AFTER => {
                    GOOD_PERIOD_MAX.min(self.good_period * 2)
                }
                _ => GOOD_PERIOD_MIN,
            };
        }
    }

    /// Returns the lasting latency of the probes alone.
    pub fn link(&self) -> Duration {
        let least = self.probes.iter().map(|it| it.1).min();
        least.filter(|_| self.probes.len() > 1).unwrap_or_default()
    }

    /// Returns the round-trip time of the last large probe, or the time without a response if that
    /// is longer.
    pub fn large_probe(&self) -> Duration {
        self.large_probe.max(self.silence.saturating_sub(PEER_TICK))
    }

    pub fn is_unreachable(&self) -> bool {
        self.silence >= UNREACHABLE_AFTER
    }

    /// Returns the highest lasting latency whose good period has not ended.
    pub fn peak(&self) -> Duration {
        self.peak.0
    }

    pub fn latency(&self) -> PeerLatency {
        let mut lasting = self.link().max(self.work.0);
        if self.is_unreachable() {
            lasting = lasting.max(UNREACHABLE_AFTER);
        }
        let latest = self.probes.back().map_or(Duration::ZERO, |it| it.1);
        let latest = latest.max(self.silence.min(UNREACHABLE_AFTER));
        PeerLatency {
            lasting,
            recent: lasting.max(latest).max(self.peak.0),
            is_unreachable: self.is_unreachable(),
        }
    }
}
