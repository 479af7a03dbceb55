//! Finds the bandwidth at which bulk I/O stops stalling small appends (decision 0059).
//!
//! A limit costs throughput, so there is one only while small appends need it and gain from it.

use std::ops::Range;
use std::time::Duration;

use types::Monotonic;

/// A smaller round has appends that care about latency, and cannot be the cause of its own stall.
const SMALL_SIZE_MAX: u64 = 32 * 1024;

const STALL_MIN: Duration = Duration::from_millis(10);

/// A window ends with a stall if it can, so that it covers whole slices of a capped disk.
const WINDOW_MIN: Duration = Duration::from_millis(450);
const WINDOW_MAX: Duration = Duration::from_millis(600);

/// A window is saturated if it has this many stalls, which take one part in this many of its time.
const STALLS_MIN: u32 = 3;
const STALLED_PARTS: u32 = 4;

/// Stalls at fewer bytes a second are taken to have another cause.
const CAPACITY_MIN: u64 = 16 * 1024 * 1024;

/// In percent of the capacity: the limit, its least rise in each window of a probe, and its
/// highest value. A disk just above its cap has short stalls, so a probe starts slowly.
const LIMIT_PERCENT: u64 = 90;
const STEP_PERCENT: u64 = 10;
const PERCENT_MAX: u64 = 180;

/// The rates at that value that confirm the capacity, in percent of it.
const CONFIRMING_PERCENT: Range<u64> = 85..115;

/// The wait after a probe that has stalled or a limit that has not helped, which grows each time.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(64);
const BACKOFF_GROWTH: u32 = 4;

/// A window with no more bytes is far below the bandwidth of any disk.
const LIGHT_SIZE_MAX: u64 = 8 * 1024 * 1024;

/// The estimate of one disk's bandwidth.
#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts about the last window"
)]
pub(super) struct Bandwidth {
    began: Monotonic,
    window: Window,
    last_stall_ended: Monotonic,
    was_saturated: bool,
    had_small_appends: bool,
    was_light: bool,
    /// Whether the last window before a probe had at most one stall.
    was_calm: bool,
    /// The bytes per second of the saturated disk, while there is a limit.
    capacity: Option<u64>,
    percent: u64,
    held_until: Monotonic,
    backoff: Duration,
    backed_off_at: Monotonic,
}

#[derive(Debug, Default)]
struct Window {
    bytes: u64,
    has_small_appends: bool,
    stalls: u32,
    stalled: Duration,
}

impl Window {
    fn is_light(&self) -> bool {
        !self.has_small_appends && self.bytes <= LIGHT_SIZE_MAX
    }
}

impl Bandwidth {
    pub(super) fn new() -> Self {
        Self {
            began: Monotonic::ZERO,
            window: Window::default(),
            last_stall_ended: Monotonic::ZERO,
            was_saturated: false,
            had_small_appends: false,
            was_light: true,
            was_calm: false,
            capacity: None,
            percent: LIMIT_PERCENT,
            held_until: Monotonic::ZERO,
            backoff: BACKOFF_MIN,
            backed_off_at: Monotonic::ZERO,
        }
    }

    /// Returns the limit in bytes per second, if there is one.
    pub(super) fn limit(&self) -> Option<u64> {
        self.capacity.map(|it| it / 100 * self.percent)
    }

    /// Returns whether this window or the previous one has had small appends.
    pub(super) fn has_small_appends(&self) -> bool {
        self.window.has_small_appends || self.had_small_appends
    }

    /// Returns whether the disk has recently had few bytes and no small appends.
    pub(super) fn is_light(&self, now: Monotonic) -> bool {
        (self.was_light && self.window.is_light()) || now.since(self.began) >= 2 * WINDOW_MAX
    }

    /// Counts bytes that are read or written.
    pub(super) fn add(&mut self, now: Monotonic, size: u64) {
        if now.since(self.began) >= WINDOW_MAX {
            self.end_window(now);
        }
        self.window.bytes += size;
    }

    /// Records the time of a round with `size` bytes of batches.
    pub(super) fn observe(&mut self, began: Monotonic, ended: Monotonic, size: u64) {
        self.window.has_small_appends |= (1..SMALL_SIZE_MAX).contains(&size);
        // Every journal that was waiting reports the same stall.
        let took = ended.since(began.max(self.last_stall_ended));
        if took < STALL_MIN || size >= SMALL_SIZE_MAX {
            return;
        }
        self.last_stall_ended = ended;
        self.window.stalls += 1;
        self.window.stalled += took;
        if ended.since(self.began) >= WINDOW_MIN || self.has_probe_stalled() {
            self.end_window(ended);
        }
    }

    fn end_window(&mut self, now: Monotonic) {
        let length = now.since(std::mem::replace(&mut self.began, now));
        let has_probe_stalled = self.has_probe_stalled();
        let window = std::mem::take(&mut self.window);
        self.had_small_appends = window.has_small_appends;
        let was_idle = length >= 2 * WINDOW_MAX && window.stalls == 0;
        self.was_light = window.is_light() || was_idle;
        let rate = u128::from(window.bytes) * 1_000_000 / length.as_micros().max(1);
        let rate = u64::try_from(rate).unwrap_or(0);
        let is_saturated = window.stalls >= STALLS_MIN && window.stalled * STALLED_PARTS >= length;
        // The first such window includes a disk's burst, or the queue from before the limit.
        let is_lasting = std::mem::replace(&mut self.was_saturated, is_saturated) && is_saturated;
        if !window.has_small_appends {
            self.set_capacity(None);
        } else if self.capacity.is_none() {
            if is_lasting && rate >= CAPACITY_MIN && now >= self.held_until {
                self.set_capacity(Some(rate));
            }
        } else if has_probe_stalled {
            self.set_capacity(self.capacity);
            self.back_off(now);
        } else if self.percent == PERCENT_MAX {
            // Smaller pieces alone may have ended the stalls, which would return without a limit.
            let is_confirmed = |it: &u64| CONFIRMING_PERCENT.contains(&(rate / (it / 100)));
            if !self.capacity.as_ref().is_some_and(is_confirmed) {
                self.set_capacity(None);
            } else if is_saturated {
                // Stalls under the limit suggest that the capacity was too high.
                self.set_capacity(Some(rate));
                self.back_off(now);
            }
        } else if self.percent > LIMIT_PERCENT {
            self.raise();
        } else if is_lasting {
            self.set_capacity(None);
            self.back_off(now);
        } else if now >= self.held_until && !is_saturated {
            self.was_calm = window.stalls <= 1;
            self.raise();
        }
    }

    /// Stalls confirm the capacity only if the limit prevented them, because a busy machine has
    /// them at any rate.
    fn has_probe_stalled(&self) -> bool {
        self.percent > LIMIT_PERCENT && self.was_calm && self.window.stalls >= STALLS_MIN
    }

    fn raise(&mut self) {
        let step = STEP_PERCENT.max(self.percent.saturating_sub(100));
        self.percent = (self.percent + step).min(PERCENT_MAX);
    }

    fn set_capacity(&mut self, capacity: Option<u64>) {
        if std::mem::replace(&mut self.capacity, capacity).is_some() {
            self.held_until = Monotonic::ZERO;
        }
        self.percent = LIMIT_PERCENT;
        self.was_saturated = false;
    }

    fn back_off(&mut self, now: Monotonic) {
        if now.since(self.backed_off_at) > BACKOFF_MAX * 2 {
            self.backoff = BACKOFF_MIN;
        }
        self.backed_off_at = now;
        self.held_until = now.after(self.backoff);
        self.backoff = (self.backoff * BACKOFF_GROWTH).min(BACKOFF_MAX);
    }
}
