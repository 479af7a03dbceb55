//! Finds the rate of syncs that a disk sustains without stalls (decision 0021).
//!
//! A volume with a cap on its operations is fast until it stalls, and a host may pause a virtual
//! machine that syncs too often. Neither announces its limit. So repeated stalls lower the rate by
//! a third at a time. If they continue at the lowest rate, they have another cause, and the limit
//! is lifted. All journals of a data directory share one limit.

use std::time::Duration;

use types::Monotonic;

/// The rate is lowered once the stalls that have not been forgiven add up to this. One stall counts
/// for at most two fifths, so at least three are needed.
const STALLED_MAX: Duration = Duration::from_millis(35);

/// Stalls are forgiven at this share of the time, per mille, and at half of it under a limit.
const FORGIVEN_PERMILLE: u32 = 20;

/// The longest interval is one part in this many of a stall, within the following bounds. Short
/// stalls thus never delay a journal that syncs 1,000 times a second.
const STALL_PARTS: u32 = 16;
const CEILING_MIN: Duration = Duration::from_micros(950);
const CEILING_MAX: Duration = Duration::from_millis(4);

/// However many journals share a limit that was found, none waits for more ceilings than this.
const WAIT_CEILINGS_MAX: u32 = 4;

/// The number of back-to-back rounds after a pause.
const BURST_ROUNDS: u32 = 8;

/// The time until a higher rate is probed. It grows with each probe that fails.
const HOLD_MIN: Duration = Duration::from_secs(16);
const HOLD_MAX: Duration = Duration::from_secs(256);
const HOLD_GROWTH: u32 = 4;

/// A probe raises the rate by a seventh each time that the limit has delayed rounds for this long.
const STEP_TIME: Duration = Duration::from_millis(500);

/// The limit is lifted once a probe has multiplied the rate by this.
const LIFT_FACTOR: u32 = 3;

/// Stalls within this time of a step are attributed to it.
const TRIAL_TIME: Duration = Duration::from_secs(2);

/// An eighth of the noise is forgotten at this interval, so that it cannot hide a limit for long.
const NOISE_TIME: Duration = Duration::from_secs(8);

/// The most noise that is assumed, per mille.
const NOISE_MAX: u32 = 150;

/// A sync that a journal has completed.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncSample {
    pub(super) began: Monotonic,
    pub(super) ended: Monotonic,
    /// The length of the stall that ended with it, or zero.
    pub(super) stall: Duration,
    /// Whether it began before the limit allowed it.
    pub(super) is_early: bool,
}

/// The limit on the syncs of a data directory.
#[derive(Debug)]
pub(crate) struct SyncLimit {
    /// The interval between syncs that was found, or zero.
    interval: Duration,
    /// The longest interval that any series of stalls has been worth.
    ceiling: Duration,
    next_at: Monotonic,
    last_ended: Monotonic,
    last_stall_ended: Monotonic,
    stalls: Option<Stalls>,
    /// The share of the time in stalls without a limit, per mille.
    unlimited: u32,
    /// The same at the lowest rate, where stalls cannot be prevented.
    noise: u32,
    noise_at: Monotonic,
    /// The interval from which the current probe began.
    held: Duration,
    held_until: Monotonic,
    hold: Duration,
    /// The time for which the limit has delayed rounds since the last step of a probe.
    probed: Duration,
    trial_until: Monotonic,
}

/// A series of stalls. It is measured from the end of the first, which leaves out a disk's burst.
#[derive(Clone, Copy, Debug)]
struct Stalls {
    unforgiven: Duration,
    since: Monotonic,
    rounds: u32,
    count: u32,
    time: Duration,
}

impl SyncLimit {
    pub(crate) fn new() -> Self {
        Self {
            interval: Duration::ZERO,
            ceiling: CEILING_MIN,
            next_at: Monotonic::ZERO,
            last_ended: Monotonic::ZERO,
            last_stall_ended: Monotonic::ZERO,
            stalls: None,
            unlimited: 0,
            noise: 0,
            noise_at: Monotonic::ZERO,
            held: Duration::ZERO,
            held_until: Monotonic::ZERO,
            hold: HOLD_MIN,
            probed: Duration::ZERO,
            trial_until: Monotonic::ZERO,
        }
    }

    /// Returns the limit in syncs per second, if there is one.
    pub(crate) fn limit(&self, stated: Option<u32>) -> Option<u64> {
        let found = 1_000_000_000_u32.checked_div(self.interval.subsec_nanos());
        stated.or(found).filter(|&it| it > 0).map(u64::from)
    }

    /// Records a sync, and returns the time from which the same journal may start its next one.
    /// `stated` is [`crate::StoreOptions::syncs_per_second_max`].
    pub(super) fn record(&mut self, sync: SyncSample, stated: Option<u32>) -> Monotonic {
        if let Some(rate) = stated {
            let interval = Duration::from_secs(1).checked_div(rate);
            self.take_token(sync, interval.unwrap_or_default());
            return interval.map_or(Monotonic::ZERO, |_| self.next_at);
        }
        self.forgive(sync.ended);
        if !sync.stall.is_zero() {
            self.add_stall(sync.ended, sync.stall);
        }
        if self.interval.is_zero() {
            return Monotonic::ZERO;
        }
        self.take_token(sync, self.interval);
        let latest = sync.began.after(self.ceiling * WAIT_CEILINGS_MAX);
        self.next_at = self.next_at.min(latest);
        // Only a rate that is reached says anything about the disk.
        if self.next_at > sync.ended && sync.ended >= self.held_until {
            self.probe(sync.ended);
        }
        self.next_at
    }

    fn take_token(&mut self, sync: SyncSample, interval: Duration) {
        let burst = interval * (BURST_ROUNDS - 1);
        let earliest = Monotonic::from_start(sync.began.since_start().saturating_sub(burst));
        let mut next = self.next_at.max(earliest).after(interval);
        if sync.is_early {
            // Later rounds must not pay for a long series of early ones.
            next = next.min(sync.began.after(interval * 2));
        }
        self.next_at = self.next_at.max(next);
    }

    fn forgive(&mut self, now: Monotonic) {
        let passed = now.since(self.last_ended);
        // Shards may report out of order.
        self.last_ended = self.last_ended.max(now);
        while self.noise > 0 && now.since(self.noise_at) >= NOISE_TIME {
            self.noise = self.noise * 7 / 8;
            self.noise_at = self.noise_at.after(NOISE_TIME);
        }
        if let Some(stalls) = &mut self.stalls {
            let share = FORGIVEN_PERMILLE / if self.interval.is_zero() { 1 } else { 2 };
            let forgiven = passed * (share + self.noise * 3 / 2) / 1000;
            stalls.unforgiven = stalls.unforgiven.saturating_sub(forgiven);
            stalls.rounds = stalls.rounds.saturating_add(1);
        }
        self.stalls.take_if(|it| it.unforgiven.is_zero());
    }

    fn add_stall(&mut self, now: Monotonic, stall: Duration) {
        // Every journal that was waiting reports the same stall.
        if now.since(self.last_stall_ended) < stall / 2 {
            return;
        }
        self.last_stall_ended = now;
        // Noise comes in clusters, so more of it calls for more evidence.
        let enough = STALLED_MAX + Duration::from_millis(self.noise.into());
        let stalls = self.stalls.get_or_insert(Stalls {
            unforgiven: Duration::ZERO,
            since: now,
            rounds: 0,
            count: 0,
            time: Duration::ZERO,
        });
        stalls.unforgiven += stall.min(enough * 2 / 5);
        if stalls.rounds > 0 {
            stalls.count = stalls.count.saturating_add(1);
            stalls.time += stall;
        }
        let stalls = *stalls;
        let is_long = stall >= enough;
        if now < self.trial_until && (is_long || stalls.unforgiven >= enough * 3 / 7) {
            // A disk that allows long bursts stalls only when the probe is far above its limit.
            let least = if is_long {
                self.held * 7 / 8
            } else {
                Duration::ZERO
            };
            self.hold = (self.hold * HOLD_GROWTH).min(HOLD_MAX);
            self.hold_at(now, least.max(self.interval * 4 / 3));
        } else if stalls.unforgiven >= enough {
            self.stalls = None;
            self.slow_down(now, stalls);
        }
    }

    fn slow_down(&mut self, now: Monotonic, stalls: Stalls) {
        let length = now.since(stalls.since);
        let reached = length / stalls.rounds.max(1);
        let share = stalls.time.as_micros() * 1000 / length.as_micros().max(1);
        let share = u32::try_from(share).unwrap_or(u32::MAX);
        if self.interval.is_zero() {
            self.unlimited = share;
            self.ceiling = CEILING_MIN;
        }
        let worth = stalls.time / stalls.count.max(1) / STALL_PARTS;
        let worth = worth.clamp(CEILING_MIN, CEILING_MAX);
        self.ceiling = self.ceiling.max(worth);
        if self.interval < worth {
            // The stalls themselves lower the rate that is reached.
            let unstalled = length.saturating_sub(stalls.time) / stalls.rounds.max(1);
            if unstalled < worth && reached < CEILING_MAX {
                self.hold_at(now, worth.min(reached.max(self.interval) * 3 / 2));
            }
            return;
        }
        self.noise = share.min(NOISE_MAX);
        self.noise_at = now;
        self.hold = HOLD_MIN;
        if share > self.unlimited / 3 {
            self.interval = Duration::ZERO;
        }
    }

    fn hold_at(&mut self, now: Monotonic, interval: Duration) {
        self.interval = interval.min(self.ceiling);
        self.held = self.interval;
        self.held_until = now.after(self.hold);
        self.trial_until = Monotonic::ZERO;
        self.stalls = None;
    }

    fn probe(&mut self, now: Monotonic) {
        self.probed += self.interval;
        if self.probed >= STEP_TIME {
            self.probed = Duration::ZERO;
            self.interval = self.interval * 7 / 8;
            self.trial_until = now.after(TRIAL_TIME);
            if self.interval < self.held / LIFT_FACTOR {
                self.interval = Duration::ZERO;
                self.trial_until = Monotonic::ZERO;
            }
        }
    }
}
