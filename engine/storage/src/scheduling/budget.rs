//! The budget that all shards of a data directory share. Every operation is charged for its count
//! and its bytes.

use std::sync::Arc;
use std::time::Duration;

use types::{BLOCK_SIZE, ByteCount, Monotonic};

use super::bucket::{Bucket, Class};
use super::estimator::{Context, Estimator, SMALL_SIZE_MAX};
use super::lazy::{LazyWork, Patience};
use super::limits::{Resource, Settings, TRIAL_WINDOWS, WINDOW, rate, time_for};
use super::pace::{LINGER_BYTES_MAX, Linger, Pacer, Round};
use super::write_path::{Activity, Pass, WritePath};
use crate::mutants::{self, Mutant};

/// Cloud volumes count a larger request as several operations.
pub(crate) const OPERATION_SIZE: u64 = 256 * 1024;

/// Counts a write as being in flight until it is dropped, which needs neither the lock nor a clock.
#[derive(Debug)]
pub(crate) struct InFlight {
    _count: Arc<()>,
}

#[derive(Debug, Default)]
pub(crate) struct DiskBudget {
    settings: Settings,
    estimator: Estimator,
    operations: Bucket,
    bytes: Bucket,
    lazy: LazyWork,
    pacer: Pacer,
    path: WritePath,
    /// Each journal write and each segment write in flight holds a clone.
    rounds: Arc<()>,
    writes: Arc<()>,
    window_began: Monotonic,
    /// All bytes in the current window, and those of completed writes. Reads may be from memory.
    window_size: u64,
    window_written: u64,
    peak_bytes_per_second: u64,
    /// The time until which the disk counts as having small appends.
    small_until: Monotonic,
    /// The latest start that other work has been given, and the start of the last round.
    work_at: Monotonic,
    round_at: Monotonic,
    used_at: Option<Monotonic>,
}

impl DiskBudget {
    /// Starts anew, unless the budget has these settings already.
    pub(crate) fn configure(&mut self, settings: Settings) {
        if self.settings != settings {
            *self = Self {
                settings,
                estimator: Estimator::new(settings.stated(), settings.are_limits_from_cgroup),
                path: WritePath::new(settings.write_path_window, settings.known_disk()),
                ..Self::default()
            };
        }
    }

    /// Returns the conditions that a round with `waiting` appends waits for, or `None` if it should
    /// start immediately.
    pub(crate) fn linger(&self, now: Monotonic, waiting: u64) -> Option<Linger> {
        let is_stated = self.estimator.is_stated(Resource::Syncs);
        self.pacer.linger(now, waiting, is_stated)
    }

    /// Charges a synced journal write of `size` bytes, which starts at once.
    pub(crate) fn begin_round(&mut self, now: Monotonic, size: u64) -> InFlight {
        self.add_journal_cost(now, operations_for(size), size);
        self.estimator.add_use(Resource::Syncs, 1);
        self.used_at = Some(now);
        self.lazy.add_journal_write(now, size);
        let is_stated = self.estimator.is_stated(Resource::Syncs);
        self.pacer.begin(now, size, self.sync_interval(), is_stated);
        InFlight {
            _count: Arc::clone(&self.rounds),
        }
    }

    pub(crate) fn end_round(&mut self, write: InFlight, round: Round) {
        let now = round.ended;
        if has_small_appends(round) {
            self.small_until = now.after(WINDOW * TRIAL_WINDOWS);
        }
        (self.path).add_round(now.since(round.began), self.estimator.least_time());
        self.end_write(write, now, Pass::Journal, round.size);
        self.pacer.end(round, self.sync_interval());
        let context = Context {
            has_small_appends: now < self.small_until,
            is_beside_work: self.work_at > std::mem::replace(&mut self.round_at, round.began),
        };
        self.estimator.observe(round, context);
        if self.pacer.is_limited(now) {
            self.add_delay(now, Resource::Syncs, self.sync_interval());
        }
    }

    /// Charges a synced journal write beside the rounds, which starts at once.
    pub(crate) fn add_synced_write(&mut self, now: Monotonic, size: u64) {
        self.add_journal_cost(now, operations_for(size), size);
    }

    /// Charges a write to a new journal file that starts at once.
    pub(crate) fn add_journal_write(&mut self, now: Monotonic, size: u64) {
        self.add_journal_cost(now, operations_for(size), size);
    }

    /// Returns the time at which a read or write of `size` bytes may start. A sync has size zero.
    pub(crate) fn admit(&mut self, now: Monotonic, class: Class, size: u64) -> Monotonic {
        self.advance(now, size);
        let mut start = now;
        for (resource, amount) in amounts_for(size) {
            self.estimator.add_use(resource, amount);
            if let Some((bucket, cost)) = self.cost_of(resource, class, amount) {
                let allowed_at = bucket.admit(now, class, cost);
                start = start.max(allowed_at);
                if allowed_at > now {
                    self.add_delay(now, resource, cost);
                }
            }
        }
        self.work_at = self.work_at.max(start);
        if class != Class::Background {
            self.used_at = Some(start);
        }
        start
    }

    /// Returns the start of the last operation that was not background work.
    pub(crate) fn used_at(&self) -> Option<Monotonic> {
        self.used_at
    }

    /// Returns the time at which a piece for which nobody waits may ask for [`Self::admit`], or else the
    /// time to call this again.
    pub(crate) fn admit_lazy(
        &mut self,
        now: Monotonic,
        size: u64,
        patience: Patience,
    ) -> Result<Monotonic, Monotonic> {
        self.lazy.admit(now, size, patience)
    }

    pub(crate) fn record_lazy_piece(&mut self, took: Duration) {
        self.lazy.record_piece(took);
    }

    /// Like [`Self::piece_size`], for such a piece.
    pub(crate) fn lazy_piece_size(&self, now: Monotonic, size_max: u64, patience: Patience) -> u64 {
        let size_max = self.piece_size(now, size_max);
        if patience == Patience::NONE {
            return size_max;
        }
        ((self.lazy.piece_size(now) / OPERATION_SIZE).max(1) * OPERATION_SIZE).min(size_max)
    }

    /// Withdraws a piece that has been admitted and has not reached its start time.
    pub(crate) fn cancel(&mut self, class: Class, size: u64) {
        for (resource, amount) in amounts_for(size) {
            if let Some((bucket, cost)) = self.cost_of(resource, class, amount) {
                bucket.cancel(class, cost);
            }
        }
    }

    /// Returns whether syncs are scarce, so that all shards must follow [`Self::linger`].
    pub(crate) fn limits_rounds(&self) -> bool {
        self.limit(Resource::Syncs).is_some() || self.limit(Resource::Operations).is_some()
    }

    /// Returns whether any limit applies to work other than the journal's.
    pub(crate) fn limits_work(&self) -> bool {
        self.limit(Resource::Operations).is_some() || self.limit(Resource::Bytes).is_some()
    }

    /// Records the start of a write to a segment, whose pieces must still be admitted.
    pub(crate) fn begin_write(&mut self, now: Monotonic) -> InFlight {
        self.advance(now, 0);
        InFlight {
            _count: Arc::clone(&self.writes),
        }
    }

    /// Records that a write has stored `size` bytes of batches.
    pub(crate) fn end_write(&mut self, write: InFlight, now: Monotonic, pass: Pass, size: u64) {
        self.window_written += size;
        self.path.add(pass, size);
        self.advance(now, 0);
        drop(write);
    }

    /// Returns the size of a segment write, of at most `size_max`. Under a limit, one piece is too
    /// short to stall a round. Beside small appends, the writers divide `size_max` among them.
    pub(crate) fn piece_size(&self, now: Monotonic, size_max: u64) -> u64 {
        let mut size = size_max;
        if now < self.small_until {
            size /= count(&self.writes).max(1);
        }
        if let Some(limit) = self.limit(Resource::Bytes) {
            size = size.min(limit / rate(1, self.estimator.piece_time()).max(1));
        }
        ((size / OPERATION_SIZE).max(1) * OPERATION_SIZE).min(size_max)
    }

    /// Returns the least size of a direct write that the stated limits allow.
    pub(crate) fn direct_size_min(&self) -> u64 {
        self.path.direct_size_min()
    }

    /// Returns that size if the disk is saturated and gains from direct writes.
    pub(crate) fn lowered_size_min(&self) -> Option<u64> {
        self.path.lowered_size_min()
    }

    /// Returns a stated or found limit per second, if there is one.
    pub(crate) fn limit(&self, resource: Resource) -> Option<u64> {
        self.estimator.limit(resource)
    }

    /// Returns the limit on bandwidth, or else the most that the disk has been seen to write.
    pub(crate) fn peak_bytes_per_second(&self) -> u64 {
        (self.estimator.disk_limit(Resource::Bytes)).unwrap_or(self.peak_bytes_per_second)
    }

    fn sync_interval(&self) -> Duration {
        let limit = self.limit(Resource::Syncs);
        limit.map_or(Duration::ZERO, |it| time_for(1, it))
    }

    fn add_journal_cost(&mut self, now: Monotonic, operations: u64, size: u64) {
        self.advance(now, size);
        for (resource, amount) in [(Resource::Operations, operations), (Resource::Bytes, size)] {
            self.estimator.add_use(resource, amount);
            if let Some((bucket, cost)) = self.cost_of(resource, Class::Write, amount)
                && !mutants::is_on(Mutant::JournalNotCharged)
            {
                bucket.add_journal_write(now, cost);
            }
        }
    }

    /// If the operations or bytes of this class are limited, returns their bucket and their cost.
    fn cost_of(
        &mut self,
        resource: Resource,
        class: Class,
        amount: u64,
    ) -> Option<(&mut Bucket, Duration)> {
        let is_charged = class != Class::Read || self.estimator.disk_limit(resource).is_some();
        let limit = self.limit(resource);
        let bucket = if resource == Resource::Bytes {
            &mut self.bytes
        } else {
            &mut self.operations
        };
        let Some(limit) = limit else {
            // A later limit must not inherit the queue of one that was lifted.
            *bucket = Bucket::default();
            return None;
        };
        // Even a limit that lacks its unit lets a piece pass every second.
        let cost = time_for(amount, limit).min(WINDOW * TRIAL_WINDOWS);
        (amount > 0 && is_charged).then_some((bucket, cost))
    }

    /// A probe and a trial of direct writes would spoil each other's measurement.
    fn add_delay(&mut self, now: Monotonic, resource: Resource, cost: Duration) {
        self.estimator.mark_used(now, resource);
        if !self.path.is_on_trial() {
            self.estimator.add_delay(now, resource, cost);
        }
    }

    /// Brings the measurements up to `now`, and adds `size` bytes to them.
    fn advance(&mut self, now: Monotonic, size: u64) {
        let length = now.since(self.window_began);
        if length >= WINDOW {
            let reached = rate(std::mem::take(&mut self.window_written), length);
            // A limit that is a little too high delays nothing, but still keeps the pieces small.
            let used = rate(std::mem::take(&mut self.window_size), length);
            if self.limit(Resource::Bytes).is_some_and(|it| used >= it / 2) {
                self.estimator.mark_used(now, Resource::Bytes);
            }
            self.peak_bytes_per_second = self.peak_bytes_per_second.max(reached);
            self.window_began = now;
            if now >= self.small_until {
                self.estimator.end_small_appends();
            }
        }
        self.window_size += size;
        let activity = Activity {
            is_writing: count(&self.rounds) + count(&self.writes) > 0,
            is_probing: self.estimator.probed(now).is_some(),
        };
        self.path.advance(now, activity);
    }
}

/// Many shards or a slow disk gather small appends into a larger round.
fn has_small_appends(round: Round) -> bool {
    let size_max = (round.carried * BLOCK_SIZE).clamp(SMALL_SIZE_MAX, LINGER_BYTES_MAX);
    round.is_awaited && (1..size_max).contains(&round.size)
}

fn amounts_for(size: u64) -> [(Resource, u64); 2] {
    [
        (Resource::Operations, operations_for(size)),
        (Resource::Bytes, size),
    ]
}

fn operations_for(size: u64) -> u64 {
    size.div_ceil(OPERATION_SIZE).max(1)
}

fn count(in_flight: &Arc<()>) -> u64 {
    ByteCount::from(Arc::strong_count(in_flight) - 1).0
}
