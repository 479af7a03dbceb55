//! Finds the limits of a disk from the stalls of its journal.
//!
//! A capped volume is fast until it stalls, and a host may pause a virtual machine that syncs too
//! often. Neither announces its limit. So a series of stalls is blamed on the resource that was used most, which is
//! then limited to less than the rate that it reached. If the stalls continue, they have another cause, and the limit
//! is lifted. Every few seconds, a probe raises a limit step by step, until the stalls return or the limit is lifted.
//!
//! A busy host causes a few stalls at any rate. A limit on syncs therefore stays only if the stalls end with it, and
//! return once it is lifted, unless they cost the average append more than the limit does.

use std::time::Duration;

use types::Monotonic;

use super::limits::{Backoff, PerResource, Resource, TRIAL_WINDOWS, WINDOW, rate, time_for};
use super::pace::{INTERVAL_MAX, LINGER_BYTES_MAX, Round, smooth};

/// A round is a stall if it takes this long, and this many times as long as usual.
pub(crate) const STALL_MIN: Duration = Duration::from_millis(3);
const STALL_FACTOR: u32 = 3;

/// A stall of this length shows that the disk allows long bursts.
const LONG_STALL: Duration = Duration::from_millis(35);

/// A series of stalls ends at a gap of this length, and starts again after the maximum length.
const GAP_MAX: Duration = Duration::from_millis(400);
const SERIES_MAX: Duration = Duration::from_secs(2);

/// A limit on operations or bytes costs throughput, so it needs stalls for this share of the time, per mille.
const SATURATED_PERMILLE: u32 = 250;

/// Stalls for this share of the time are worth the trial of a limit on syncs.
const NOTABLE_PERMILLE: u32 = 20;

/// A trial lasts this long, and the stalls must return within the same time.
const TRIAL_TIME: Duration = Duration::from_secs(1);

/// The interval between syncs is at most one part in this many of the stalls that it prevents.
const STALL_PARTS: u32 = 16;

/// Each step of a limit is this percentage of the next higher one.
const STEP_PERCENT: u64 = 90;

/// A limit is lifted once a probe has multiplied it by this, or unless it divides the stalls by this.
const LIFT_FACTOR: u32 = 3;

/// The longest wait for a probe. A limit on syncs costs
/// no throughput, so it may wait longer, and longer still if its probes end in long stalls.
const WAIT_MAX: Duration = Duration::from_secs(8);
const SYNCS_WAIT_MAX: Duration = Duration::from_secs(16);
const LONG_STALL_WAIT_MAX: Duration = Duration::from_secs(64);

/// A smaller write uses up a disk's operations before its bandwidth. A smaller round has appends
/// that care about latency.
pub(super) const SMALL_SIZE_MAX: u64 = 32 * 1024;

/// A window with no more bytes is far below the bandwidth of any disk.
const LIGHT_SIZE_MAX: u64 = 8 * 1024 * 1024;

/// What the rest of the budget knows at the end of a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    pub(super) has_small_appends: bool,
    /// Whether other work may have been ahead of the round in the disk's queue.
    pub(super) is_beside_work: bool,
}

#[derive(Debug, Default)]
pub(super) struct Estimator {
    stated: PerResource<Option<u64>>,
    /// A cgroup's limits say nothing about the disk, so lower ones are still found.
    ceilings: PerResource<Option<u64>>,
    found: PerResource<Option<Found>>,
    backoffs: PerResource<Backoff>,
    /// The limit that was raised last, and the time until which stalls are attributed to that.
    probe: Option<(Resource, Monotonic)>,
    /// The moving average of the time of a round that has the disk to itself.
    usual_time: Duration,
    /// The time of the fastest round, which is known even if other work never pauses.
    least_time: Option<Duration>,
    last_stall_ended: Monotonic,
    stalls: Option<Stalls>,
    trial: Option<Trial>,
}

/// The test of a limit on syncs.
#[derive(Clone, Copy, Debug)]
enum Trial {
    Limited { until: Monotonic, stalls: u32 },
    Lifted { until: Monotonic, limit: Found },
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
    /// The start of the time at the held rate, and the sum of the stalls that have had another cause since then.
    held_since: Monotonic,
    noise: Duration,
    /// The last time that the limit was in use.
    used_at: Monotonic,
}

impl Found {
    /// Returns whether a series has several times the stalls that there are without a probe.
    fn is_above_noise(&self, now: Monotonic, stalls: &Stalls) -> bool {
        let (held, length) = (now.since(self.held_since), stalls.length.max(WINDOW));
        stalls.time.as_micros() * held.as_micros()
            >= (self.noise * LIFT_FACTOR).as_micros() * length.as_micros()
    }
}

/// A series of stalls. It is measured from the end of the first, which leaves out a disk's burst.
#[derive(Clone, Copy, Debug, Default)]
struct Stalls {
    since: Monotonic,
    length: Duration,
    used: PerResource<u64>,
    count: u32,
    time: Duration,
    /// The sum of the stalls that our own other work does not explain, and of their squares in microseconds.
    unexplained: Duration,
    squares: u128,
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

    /// Returns the limit on syncs that should end these stalls.
    fn syncs_wanted(&self, current: u64) -> u64 {
        let reached = rate(self.used.syncs, self.length);
        steps_below(reached.min(current), 4).max(self.syncs_min())
    }

    fn is_saturated(&self) -> bool {
        self.time * 1000 >= self.length.max(WINDOW / 2) * SATURATED_PERMILLE
    }

    fn is_notable(&self) -> bool {
        self.is_saturated() || self.unexplained * 1000 >= self.length.max(WINDOW) * NOTABLE_PERMILLE
    }

    /// Returns whether the stalls delay the average append by more than a limit on syncs would. Each costs the
    /// appends that meet it half of its length, and so does each interval between two syncs.
    fn outweigh(&self, syncs_per_second: u64) -> bool {
        let interval = time_for(1, syncs_per_second).max(INTERVAL_MAX);
        let length = self.length.max(WINDOW / 2);
        self.is_saturated() || self.squares >= length.as_micros() * interval.as_micros()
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

    /// Returns whether the stalls are those of a rate that is slightly too high.
    fn are_alarming(&self, resource: Resource, last: Duration) -> bool {
        match resource {
            Resource::Syncs => {
                last >= LONG_STALL || self.time + last > LONG_STALL * 2 / 5 && self.count >= 1
            }
            // A wrong limit costs throughput, so this takes the stalls of half a step above a cap.
            _ => self.count >= 2 && u64::from(self.permille()) >= (100 - STEP_PERCENT) * 5,
        }
    }
}

impl Estimator {
    pub(super) fn new(limits: PerResource<Option<u64>>, are_ceilings: bool) -> Self {
        let mut new = Self::default();
        *(if are_ceilings {
            &mut new.ceilings
        } else {
            &mut new.stated
        }) = limits;
        new
    }

    /// Returns a limit per second, if there is one. It is never zero.
    pub(super) fn limit(&self, resource: Resource) -> Option<u64> {
        let limits = [self.disk_limit(resource), self.ceilings[resource]];
        limits.into_iter().flatten().filter(|&it| it > 0).min()
    }

    /// The same without a cgroup's limit.
    pub(super) fn disk_limit(&self, resource: Resource) -> Option<u64> {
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

    pub(super) fn least_time(&self) -> Duration {
        self.least_time.unwrap_or(STALL_MIN * STALL_FACTOR)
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

    /// Records that a limit is in use.
    pub(super) fn mark_used(&mut self, now: Monotonic, resource: Resource) {
        if let Some(found) = &mut self.found[resource] {
            found.used_at = now;
        }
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
            if found.rate == found.held {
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
        self.advance_trial(round.ended);
        for resource in [Resource::Operations, Resource::Bytes] {
            // No probe can test a limit that is not reached, and it would hold back the next burst.
            if self.found[resource].is_some_and(|it| round.ended.since(it.used_at) > WAIT_MAX) {
                self.lift(resource);
            }
        }
        let began = round.due.map_or(round.began, |due| due.min(round.began));
        // Parallel rounds report the same stall.
        let took = round.ended.since(began.max(self.last_stall_ended));
        let own_time = round.ended.since(round.began);
        let least_time = self.least_time().min(own_time);
        self.least_time = Some(least_time);
        let stall_min = if context.is_beside_work {
            // A round may queue behind two pieces.
            (least_time.max(STALL_MIN) + STALL_MIN * 2).max(self.usual_time * STALL_FACTOR)
        } else {
            let stall_min = STALL_MIN.max(self.usual_time * STALL_FACTOR);
            self.usual_time = smooth(self.usual_time, took.min(stall_min));
            stall_min
        };
        let stall = took.saturating_sub(round.cpu_wait);
        // A large round does not linger, so no limit would prevent its stall.
        if stall >= stall_min && round.size < LINGER_BYTES_MAX && round.is_awaited {
            let gap = began.since(std::mem::replace(&mut self.last_stall_ended, round.ended));
            self.stalls
                .take_if(|it| gap > GAP_MAX || it.length > SERIES_MAX);
            self.add_stall(round.ended, stall, context);
        }
    }

    fn advance_trial(&mut self, now: Monotonic) {
        match self.trial {
            Some(Trial::Limited { until, stalls }) if now >= until => {
                let until = now.after(TRIAL_TIME);
                let floor = rate(1, INTERVAL_MAX);
                // A limit that is only a little too high leaves stalls, but no series.
                let is_too_high = |it: &&mut Found| stalls > 1 && it.rate > floor;
                if let Some(found) = self.found.syncs.as_mut().filter(is_too_high) {
                    found.held = steps_below(found.rate, 4).max(floor);
                    found.rate = found.held;
                    self.trial = Some(Trial::Limited { until, stalls: 0 });
                    return;
                }
                let limit = self.found.syncs.take().filter(|_| stalls <= 1);
                self.trial = limit.map(|limit| Trial::Lifted { until, limit });
                self.stalls = None;
                self.back_off(now, Resource::Syncs, false);
            }
            Some(Trial::Lifted { until, .. }) if now >= until => self.trial = None,
            _ => {}
        }
    }

    fn add_stall(&mut self, now: Monotonic, stall: Duration, context: Context) {
        if let Some(Trial::Limited { stalls, .. }) = &mut self.trial {
            *stalls += 1;
        }
        let stalls = self.stalls.get_or_insert_with(|| Stalls {
            since: now,
            ..Stalls::default()
        });
        stalls.length = now.since(stalls.since);
        if !stalls.length.is_zero() {
            stalls.count += 1;
            stalls.time += stall;
            if !context.is_beside_work {
                stalls.unexplained += stall;
                stalls.squares += stall.as_micros().pow(2);
            }
        }
        let stalls = *stalls;
        let cause = stalls.cause();
        let is_proof = stalls.count >= 2
            && match cause {
                Resource::Syncs => stalls.is_notable(),
                _ => stalls.length >= WINDOW * TRIAL_WINDOWS,
            };
        if let Some(resource) = self.probed(now) {
            let is_trusted = self.found[resource].is_some_and(|it| it.is_above_noise(now, &stalls));
            let is_clear = is_proof
                && match resource {
                    Resource::Syncs => stalls.outweigh(stalls.syncs_min()),
                    _ => cause == resource,
                };
            if is_clear || (is_trusted && stalls.are_alarming(resource, stall)) {
                return self.end_probe(now, resource, stall >= LONG_STALL);
            }
        } else {
            for resource in Resource::all() {
                if let Some(found) = self.found[resource]
                    .as_mut()
                    .filter(|it| now >= it.held_since)
                {
                    found.noise += stall;
                }
            }
        }
        if !is_proof || (cause == Resource::Syncs && self.probed(now) == Some(cause)) {
            return;
        }
        self.stalls = None;
        if cause == Resource::Syncs {
            if !self.limit_syncs(now, &stalls) {
                self.judge_syncs(now, &stalls);
            }
        } else if context.has_small_appends {
            // A disk may lack operations as well as bandwidth.
            if self.disk_limit(cause).is_none() || !self.limit_syncs(now, &stalls) {
                self.limit_work(now, cause, &stalls);
            }
        }
    }

    fn end_probe(&mut self, now: Monotonic, resource: Resource, is_long: bool) {
        (self.probe, self.stalls) = (None, None);
        self.back_off(now, resource, is_long);
        if let Some(found) = &mut self.found[resource] {
            // A disk that allows long bursts stalls only when the probe is far above its limit.
            if !is_long {
                found.held = found.held.max(steps_below(found.rate, 3));
            }
            found.rate = found.held;
            // The disk needs a moment to recover.
            (found.held_since, found.noise) = (now.after(WINDOW), Duration::ZERO);
        }
    }

    fn back_off(&mut self, now: Monotonic, resource: Resource, is_long: bool) {
        let wait_max = match resource {
            Resource::Syncs if is_long => LONG_STALL_WAIT_MAX,
            Resource::Syncs => SYNCS_WAIT_MAX,
            Resource::Operations | Resource::Bytes => WAIT_MAX,
        };
        self.backoffs[resource].fail(now, WINDOW);
        self.backoffs[resource].cap(now, wait_max);
    }

    /// Returns `false` if fewer syncs cannot help. Such a limit costs little, so it gets a wide margin.
    fn limit_syncs(&mut self, now: Monotonic, stalls: &Stalls) -> bool {
        let current = self.found.syncs.map_or(u64::MAX, |it| it.rate);
        // The stalls themselves lower the rate that is reached.
        let unstalled = rate(stalls.used.syncs, stalls.length.saturating_sub(stalls.time));
        let can_help = unstalled.min(current) > stalls.syncs_min()
            && rate(stalls.used.syncs, stalls.length) > rate(1, STALL_MIN)
            && !self.is_stated(Resource::Syncs);
        let is_new = self.found.syncs.is_none();
        if let Some(Trial::Lifted { limit, .. }) = self.trial {
            (self.found.syncs, self.trial) = (Some(limit), None);
        } else if can_help && (!is_new || self.backoffs.syncs.is_over(now)) {
            let wanted = stalls.syncs_wanted(current);
            self.set(Resource::Syncs, wanted, stalls);
            let until = now.after(TRIAL_TIME);
            let is_on_trial = (is_new || self.trial.is_some()) && !stalls.outweigh(wanted);
            self.trial = is_on_trial.then_some(Trial::Limited { until, stalls: 0 });
        } else {
            return false;
        }
        self.backoffs.syncs.start(now, WINDOW, 2);
        self.backoffs.syncs.cap(now, SYNCS_WAIT_MAX);
        true
    }

    /// Lifts a limit on syncs that cannot fall any further, unless it has removed most of the stalls.
    fn judge_syncs(&mut self, now: Monotonic, stalls: &Stalls) {
        let is_useless = |it: &mut Found| stalls.permille() > it.unlimited / LIFT_FACTOR;
        if self.found.syncs.take_if(is_useless).is_some() {
            self.trial = None;
            self.back_off(now, Resource::Syncs, false);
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
            self.backoffs[resource].cap(now, WAIT_MAX);
        }
    }

    fn set(&mut self, resource: Resource, rate: u64, stalls: &Stalls) {
        let known = self.found[resource];
        self.found[resource] = Some(Found {
            rate,
            held: rate,
            unlimited: known.map_or_else(|| stalls.permille(), |it| it.unlimited),
            reached: Duration::ZERO,
            held_since: stalls.since.after(stalls.length + WINDOW),
            noise: Duration::ZERO,
            used_at: stalls.since.after(stalls.length),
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
