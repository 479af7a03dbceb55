//! Decides whether this node's own link is too slow for it to lead (decision 0077).
//!
//! To a leader, such a link looks like one that is merely saturated. Moving the leaders helps only
//! if other nodes have a better one, so the node asks two of them to test theirs.

use std::time::Duration;

use types::{ByteCount, Monotonic};

use crate::lag::SLOW_FACTOR;
use crate::load::{Progress, rate};
use crate::mutants::{self, Mutant};

/// The size of a test, which exceeds the usual burst of a traffic shaper.
pub const LINK_TEST_SIZE: usize = 128 * 1024;

/// A link that delivers this much per second to all followers and consumers together is never too
/// slow.
const SLOW_RATE_MAX: ByteCount = ByteCount::kib(256);

/// Followers that are sent less than this per second do not wait for the link's bandwidth.
const DEMAND_MIN: ByteCount = ByteCount::kib(16);

/// A large probe takes this long at that rate.
const SLOW_PROBE_MIN: Duration = Duration::from_millis(40);

/// The time for which the followers must have waited.
const SLOW_FOR: Duration = Duration::from_secs(3);

/// A report of waiting followers counts for this long. The shards look for them once a second.
const REPORT_EXPIRY: Duration = Duration::from_millis(2_500);

/// The interval between tests, whose traffic may have to cross links that are saturated too.
const TEST_INTERVAL: Duration = Duration::from_secs(30);

/// A node's measurements of its own link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkCondition {
    #[default]
    Healthy,
    /// The probes of all peers are slow. The shards must report leaders whose followers all wait.
    Suspect,
    /// The leaders should hand over.
    Slow,
}

/// The combined measurements of all peers since the last tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkSample {
    peers: usize,
    has_fast_probe: bool,
    confirmed: u64,
    /// The sum of each peer's largest frame.
    frames: u64,
    /// Whether a leader [is slow for all](crate::Leader::is_slow_for_all) of its followers.
    pub has_waiting_followers: bool,
    /// The bytes that consumers have read.
    pub consumed: ByteCount,
}

impl LinkSample {
    /// Adds an active peer, with the round-trip time of its last large probe.
    pub fn add(&mut self, large_probe: Duration, progress: Progress) {
        self.peers += 1;
        self.has_fast_probe |= large_probe < SLOW_PROBE_MIN;
        self.confirmed += progress.confirmed;
        self.frames += progress.largest_frame;
    }
}

/// A period of waiting followers and little progress.
#[derive(Clone, Copy, Debug)]
struct Congestion {
    since: Monotonic,
    confirmed: u64,
    consumed: u64,
}

#[derive(Debug, Default)]
pub struct LinkMonitor {
    is_suspect: bool,
    reported_at: Option<Monotonic>,
    congestion: Option<Congestion>,
    /// The size of the frames that may be under way, and the last time that they were as large.
    frames: (u64, Monotonic),
    tested_at: Option<Monotonic>,
    /// The bytes per second between two other nodes, or zero.
    other_rate: u64,
}

impl LinkMonitor {
    /// Takes a sample, and returns whether two other nodes should test their link now. Call this
    /// every [`crate::PEER_TICK`].
    pub fn tick(&mut self, sample: LinkSample, now: Monotonic) -> bool {
        self.is_suspect = sample.peers >= 2 && !sample.has_fast_probe;
        if sample.has_waiting_followers {
            self.reported_at = Some(now);
        }
        let is_outdated = self.congestion.is_none() && now.since(self.frames.1) >= 2 * SLOW_FOR;
        if sample.frames >= self.frames.0 || is_outdated {
            self.frames = (sample.frames, now);
        }
        let is_reported = (self.reported_at).is_some_and(|at| now.since(at) < REPORT_EXPIRY);
        if !self.is_suspect || !is_reported {
            self.congestion = None;
            return false;
        }
        let empty = Congestion {
            since: now,
            confirmed: 0,
            consumed: 0,
        };
        let congestion = self.congestion.get_or_insert(empty);
        congestion.confirmed += sample.confirmed;
        congestion.consumed += sample.consumed.0;
        let lasted = now.since(congestion.since);
        let delivered = congestion.confirmed + congestion.consumed;
        if rate(delivered, lasted.max(SLOW_FOR)) >= SLOW_RATE_MAX.0 {
            *congestion = empty;
            return false;
        }
        let is_due = (self.tested_at).is_none_or(|at| now.since(at) >= TEST_INTERVAL);
        if lasted < SLOW_FOR || !is_due {
            return false;
        }
        (self.tested_at, self.other_rate) = (Some(now), 0);
        true
    }

    /// Records the time that two other nodes took to transfer [`LINK_TEST_SIZE`].
    pub fn tested(&mut self, time: Duration) {
        self.other_rate = rate(ByteCount::from(LINK_TEST_SIZE).0, time);
    }

    pub fn condition(&self, now: Monotonic) -> LinkCondition {
        let is_slow = self.congestion.is_some_and(|it| {
            let lasted = now.since(it.since);
            // Each follower may have all but the end of one frame, and another may be in its socket.
            let sent = it.confirmed + 2 * self.frames.0;
            let own = rate(sent + it.consumed, lasted);
            let is_worse = self.other_rate / u64::from(SLOW_FACTOR) >= own.max(SLOW_RATE_MAX.0);
            lasted >= SLOW_FOR
                && (rate(sent, lasted) >= DEMAND_MIN.0
                    || mutants::is_on(Mutant::IdleLinkLosesLeaders))
                && (is_worse || mutants::is_on(Mutant::SaturatedLinkLosesLeaders))
        });
        if is_slow && !mutants::is_on(Mutant::SlowLinkKeepsLeaders) {
            LinkCondition::Slow
        } else if self.is_suspect {
            LinkCondition::Suspect
        } else {
            LinkCondition::Healthy
        }
    }
}
