//! Finds the limits of a disk from the stalls of its journal.
//!
//! A capped volume is fast until it stalls, and a host may pause a virtual machine that syncs too
//! often. Neither announces its limit. So a series of stalls is blamed on the resource that was used
//! most, which is then limited to less than the rate that it reached. If the stalls continue, they
//! have another cause, and the limit is lifted. After a wait, a probe raises a limit step by step,
//! until the stalls return or the limit is lifted.

use std::time::Duration;

use types::Monotonic;

use super::limits::{Backoff, PerResource, Resource, TRIAL_WINDOWS, WINDOW, rate};
use super::pace::{INTERVAL_MAX, LINGER_BYTES_MAX, Round, smooth};

/// A round is a stall if it takes this long, and this many times as long as usual.
const STALL_MIN: Duration = Duration::from_millis(3);
const STALL_FACTOR: u32 = 3;

/// The estimator acts once the stalls that have not been forgiven add up to this.
const STALLED_MAX: Duration = Duration::from_millis(35);

/// Stalls are forgiven at this share of the time, per mille, and at half of it under a limit.
const FORGIVEN_PERMILLE: u32 = 20;

/// A limit on operations or bytes costs throughput, so it needs stalls for this share of the time.
const SATURATED_PERMILLE: u32 = 250;

/// The interval between syncs is at most one part in this many of the stalls that it prevents.
const STALL_PARTS: u32 = 16;

/// Each step of a limit is this percentage of the next higher one.
const STEP_PERCENT: u64 = 90;

/// A limit is lifted once a probe has multiplied it by this, or unless it divides the stalls by this.
const LIFT_FACTOR: u32 = 3;

/// A smaller write uses up a disk's operations before its bandwidth. A smaller round has appends
/// that care about latency.
pub(super) const SMALL_SIZE_MAX: u64 = 32 * 1024;

/// A window with no more bytes is far below the bandwidth of any disk.
pub(super) const LIGHT_SIZE_MAX: u64 = 8 * 1024 * 1024;

/// What the rest of the budget knows at the end of a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    pub(super) has_small_appends: bool,
    /// Whether other work may have been ahead of the round in the disk's queue.
    pub(super) is_beside_work: bool,
    /// Whether the machine has been paused lately, and naps are allowed.
    pub(super) may_nap: bool,
}

#[derive(Debug, Default)]
pub(super) struct Estimator {
    stated: PerResource<Option<u64>>,
    found: PerResource<Option<Found>>,
    backoffs: PerResource<Backoff>,
    /// The limit that was raised last, and the time until which stalls are attributed to that.
    probe: Option<(Resource, Monotonic)>,
    /// The moving average of the time of a round that has the disk to itself.
    usual_time: Duration,
    /// The time of the fastest round, which is known even if other work never pauses.
    least_time: Option<Duration>,
    last_ended: Monotonic,
    last_stall_ended: Monotonic,
    stalls: Option<Stalls>,
    /// The share of the time in stalls that a limit has not prevented, per mille.
    noise: u32,
    noise_at: Monotonic,
}

#[derive(Clone, Copy, Debug)]
struct Found {
    rate: u64,
    /// The rate from which the current probe began.
    held: u64,
    /// The share of the time in stalls before the limit, per mille.
    unlimited: u32,
    /// The time for which the limit has been reached since the last step of a probe.
    reached: Duration,
}

/// A series of stalls. It is measured from the end of the first, which leaves out a disk's burst.
#[derive(Clone, Copy, Debug, Default)]
struct Stalls {
    unforgiven: Duration,
    since: Monotonic,
    length: Duration,
    used: PerResource<u64>,
    count: u32,
    time: Duration,
}

impl Stalls {
    fn permille(&self) -> u32 {
        let share = self.time.as_micros() * 1000 / self.length.as_micros().max(1);
        u32::try_from(share).unwrap_or(u32::MAX)
    }

    /// Returns the lowest rate of syncs that is worth the end of these stalls.
    fn syncs_min(&self) -> u64 {
        let worth = self.time / self.count.max(1) / STALL_PARTS;
        rate(1, worth.clamp(INTERVAL_MAX, STALL_MIN))
    }

    fn cause(&self) -> Resource {
        if self.permille() < SATURATED_PERMILLE {
            Resource::Syncs
        } else if self.used.bytes >= self.used.operations * SMALL_SIZE_MAX {
            Resource::Bytes
        } else if self.used.syncs * 2 < self.used.operations {
            Resource::Operations
        } else {
            Resource::Syncs
        }
    }
}

impl Estimator {
    pub(super) fn new(stated: PerResource<Option<u64>>) -> Self {
        Self {
            stated,
            ..Self::default()
        }
    }

    /// Returns a limit per second, if there is one. It is never zero.
    pub(super) fn limit(&self, resource: Resource) -> Option<u64> {
        let found = self.found[resource].map(|it| it.rate);
        self.stated[resource].or(found).filter(|&it| it > 0)
    }

    pub(super) fn is_stated(&self, resource: Resource) -> bool {
        self.stated[resource].is_some()
    }

    /// Returns the time for which one piece of other work may delay a round without stalling it.
    pub(super) fn piece_time(&self) -> Duration {
        STALL_MIN.max(self.usual_time * STALL_FACTOR / 2)
    }

    /// Returns the limit that is being probed.
    pub(super) fn probed(&self, now: Monotonic) -> Option<Resource> {
        let (resource, until) = self.probe?;
        (now < until && self.found[resource].is_some()).then_some(resource)
    }

    pub(super) fn add_use(&mut self, resource: Resource, amount: u64) {
        if let Some(stalls) = &mut self.stalls {
            stalls.used[resource] += amount;
        }
    }

    /// Lifts the limits on operations and bytes, which serve only small appends.
    pub(super) fn end_small_appends(&mut self) {
        self.lift(Resource::Operations);
        self.lift(Resource::Bytes);
    }

    /// Gives a limit another chance against the stalls that have been tolerated.
    pub(super) fn forget_noise(&mut self) {
        self.noise = 0;
    }

    /// Records that a limit has delayed work of some cost. Only a rate that is reached says anything
    /// about the disk, so only this advances a probe.
    pub(super) fn add_delay(&mut self, now: Monotonic, resource: Resource, cost: Duration) {
        let is_free = self.probed(now).is_none_or(|it| it == resource);
        let may_probe = is_free && self.backoffs[resource].is_over(now);
        let Some(found) = self.found[resource].as_mut().filter(|_| may_probe) else {
            return;
        };
        found.reached += cost;
        if found.reached >= WINDOW {
            if found.rate == found.held && resource != Resource::Syncs {
                // Earlier stalls say nothing about this probe.
                self.stalls = None;
            }
            found.reached = Duration::ZERO;
            found.rate = (found.rate * 100).div_ceil(STEP_PERCENT);
            self.probe = Some((resource, now.after(WINDOW * TRIAL_WINDOWS)));
            if found.rate > found.held * u64::from(LIFT_FACTOR) {
                self.lift(resource);
            }
        }
    }

    pub(super) fn observe(&mut self, round: Round, context: Context) {
        self.forgive(round.ended);
        let began = round.due.map_or(round.began, |due| due.min(round.began));
        // Parallel rounds report the same stall.
        let took = round.ended.since(began.max(self.last_stall_ended));
        let own_time = round.ended.since(round.began);
        let least_time = self
            .least_time
            .unwrap_or(STALL_MIN * STALL_FACTOR)
            .min(own_time);
        self.least_time = Some(least_time);
        let stall_min = if context.is_beside_work {
            // A round may queue behind two pieces.
            (least_time.max(STALL_MIN) + STALL_MIN * 2).max(self.usual_time * STALL_FACTOR)
        } else {
            let stall_min = STALL_MIN.max(self.usual_time * STALL_FACTOR);
            self.usual_time = smooth(self.usual_time, took.min(stall_min));
            stall_min
        };
        // A large round does not linger, so no limit would prevent its stall.
        if took >= stall_min && round.size < LINGER_BYTES_MAX {
            self.last_stall_ended = round.ended;
            self.add_stall(round.ended, took, context);
        }
    }

    fn forgive(&mut self, now: Monotonic) {
        let passed = now.since(self.last_ended);
        self.last_ended = self.last_ended.max(now);
        // Noise is forgotten, so that it cannot hide a limit for long.
        while self.noise > 0 && now.since(self.noise_at) >= WINDOW {
            self.noise -= 1;
            self.noise_at = self.noise_at.after(WINDOW);
        }
        let share = FORGIVEN_PERMILLE / if self.has_found() { 2 } else { 1 };
        if let Some(stalls) = &mut self.stalls {
            let share = (share + self.noise * 3 / 2).min(SATURATED_PERMILLE);
            stalls.unforgiven = stalls.unforgiven.saturating_sub(passed * share / 1000);
        }
        self.stalls.take_if(|it| it.unforgiven.is_zero());
    }

    fn has_found(&self) -> bool {
        Resource::all().iter().any(|&it| self.found[it].is_some())
    }

    fn add_stall(&mut self, now: Monotonic, stall: Duration, context: Context) {
        // Noise comes in clusters, so more of it calls for more evidence.
        let enough = STALLED_MAX + Duration::from_millis(self.noise.into());
        let mut stalls = self.stalls.take().unwrap_or_else(|| Stalls {
            since: now,
            ..Stalls::default()
        });
        // One stall counts for less than half, so that a series has at least three.
        stalls.unforgiven = enough.min(stalls.unforgiven + stall.min(enough * 2 / 5));
        stalls.length = now.since(stalls.since);
        if !stalls.length.is_zero() {
            stalls.count = stalls.count.saturating_add(1);
            stalls.time += stall;
        }
        let cause = stalls.cause();
        let is_long = stall >= enough;
        let ends_probe = |&resource: &Resource| match resource {
            Resource::Syncs => is_long || stalls.unforgiven > enough * 2 / 5,
            // A wrong limit costs throughput, so this takes the stalls of half a step above a cap.
            _ => stalls.count >= 2 && u64::from(stalls.permille()) >= (100 - STEP_PERCENT) * 5,
        };
        if let Some(resource) = self.probed(now).filter(ends_probe) {
            self.end_probe(now, resource, is_long);
        } else if stalls.unforgiven < enough {
            self.stalls = Some(stalls);
        } else if cause == Resource::Syncs {
            if !self.limit_syncs(now, &stalls) && self.has_found() {
                self.accept_noise(now, &stalls, context);
            }
        } else if stalls.length < WINDOW * TRIAL_WINDOWS {
            self.stalls = Some(stalls);
        } else if context.has_small_appends {
            // A disk may lack operations as well as bandwidth.
            if self.limit(cause).is_none() || !self.limit_syncs(now, &stalls) {
                self.limit_work(now, cause, &stalls);
            }
        }
    }

    fn end_probe(&mut self, now: Monotonic, resource: Resource, is_long: bool) {
        self.probe = None;
        self.backoffs[resource].fail(now, WINDOW);
        if let Some(found) = &mut self.found[resource] {
            // A disk that allows long bursts stalls only when the probe is far above its limit.
            if !is_long {
                found.held = found.held.max(steps_below(found.rate, 3));
            }
            found.rate = found.held;
        }
    }

    /// Returns `false` if fewer syncs cannot help. Such a limit costs little, so it gets a wide margin
    /// and is seldom probed.
    fn limit_syncs(&mut self, now: Monotonic, stalls: &Stalls) -> bool {
        let lowest = stalls.syncs_min();
        let current = self.found.syncs.map_or(u64::MAX, |it| it.rate);
        // The stalls themselves lower the rate that is reached.
        let unstalled = rate(stalls.used.syncs, stalls.length.saturating_sub(stalls.time));
        let reached = rate(stalls.used.syncs, stalls.length);
        let can_help = unstalled.min(current) > lowest
            && reached > rate(1, STALL_MIN)
            && !self.is_stated(Resource::Syncs);
        if can_help {
            let lower = steps_below(reached.min(current), 4).max(lowest);
            self.set(Resource::Syncs, lower, stalls);
            self.backoffs.syncs.start(now, WINDOW, 2);
        }
        can_help
    }

    /// Tolerates stalls that no limit prevents, and lifts a limit on syncs that has gained little.
    fn accept_noise(&mut self, now: Monotonic, stalls: &Stalls, context: Context) {
        // A short cluster of stalls says little about their share of the time.
        let spread = Stalls {
            length: WINDOW,
            ..*stalls
        };
        let noise = stalls.permille().min(self.noise + spread.permille());
        self.noise = noise.min(SATURATED_PERMILLE);
        self.noise_at = now;
        let is_useless = |it: Found| {
            it.rate <= stalls.syncs_min() && stalls.permille() > it.unlimited / LIFT_FACTOR
        };
        // Shards can notice pauses and nap only while rounds linger.
        if self.found.syncs.is_some_and(is_useless) && !context.may_nap {
            self.lift(Resource::Syncs);
        }
    }

    fn limit_work(&mut self, now: Monotonic, resource: Resource, stalls: &Stalls) {
        let reached = rate(stalls.used[resource], stalls.length);
        // Stalls under a light load have another cause.
        let is_busy = match resource {
            Resource::Bytes => reached >= rate(LIGHT_SIZE_MAX, WINDOW),
            _ => reached > rate(1, STALL_MIN),
        };
        if self.found[resource].take().is_some() {
            self.backoffs[resource].fail(now, WINDOW);
        } else if is_busy && !self.is_stated(resource) && self.backoffs[resource].is_over(now) {
            self.set(resource, steps_below(reached, 1), stalls);
            self.backoffs[resource].start(now, WINDOW, 0);
        }
    }

    fn set(&mut self, resource: Resource, rate: u64, stalls: &Stalls) {
        let known = self.found[resource];
        self.found[resource] = Some(Found {
            rate,
            held: rate,
            unlimited: known.map_or_else(|| stalls.permille(), |it| it.unlimited),
            reached: Duration::ZERO,
        });
    }

    fn lift(&mut self, resource: Resource) {
        self.found[resource] = None;
        self.backoffs[resource] = Backoff::default();
    }
}

fn steps_below(rate: u64, steps: u32) -> u64 {
    (0..steps).fold(rate, |rate, _| rate.saturating_mul(STEP_PERCENT) / 100)
}
