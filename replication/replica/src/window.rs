//! Limits the records that a leader has sent and its follower has not persisted (decision 0067).
//!
//! These windows decide only when records are sent. The high watermark never depends on them.

use std::collections::VecDeque;
use std::time::Duration;

use types::{ByteCount, Monotonic, Offset};

use crate::load::Progress;
use crate::mutants::{self, Mutant};

/// Small responses share an entry, so a window has at most twice this many.
const FLIGHTS_MAX: u64 = 64;

/// An entry is released as a whole, so it stops growing at this age while there are few. A follower
/// with a backlog would otherwise show no progress.
const FLIGHT_AGE_MAX: Duration = Duration::from_millis(100);

/// The least that is left of a window after its follower has dropped records.
const REDUCED_SIZE_MIN: ByteCount = ByteCount::kib(256);

/// A reduced window grows by one byte for this many that are persisted.
const RECOVERY_DIVISOR: u64 = 16;

/// A replica that catches up may always copy this many times as fast as its partition grows.
const GROWTH_FACTOR: i64 = 2;

/// The queue that catching up may cause, or a sixteenth of the shortest delay if that is more.
const QUEUE_TIME: Duration = Duration::from_micros(500);

/// Other traffic causes queues too. The window for catching up therefore keeps the size for this
/// rate, within the two limits.
const FLOOR_PER_SECOND: ByteCount = ByteCount::mib(64);
const FLOOR_MIN: ByteCount = ByteCount::kib(128);
const FLOOR_MAX: ByteCount = ByteCount::mib(1);

/// After this many rounds below that rate, the shortest delay is taken to be out of date.
const STARVED_ROUNDS_MAX: u8 = 32;

/// Records stop counting after this time and four delays without a report. The follower may have
/// dropped them, or only one of its disks may hang.
const SILENCE_MAX: Duration = Duration::from_millis(250);

/// The measurements are forgotten after a pause of this length.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The window of one partition for one follower.
#[derive(Debug)]
pub struct StreamWindow {
    size: u64,
    size_max: u64,
    in_flight: u64,
    flights: VecDeque<Flight>,
    /// The fetch offset and the log end offset at that time, until the stream reaches the log's end.
    behind: Option<(Offset, Offset)>,
}

#[derive(Debug)]
struct Flight {
    end: Offset,
    size: u64,
    sent_at: Monotonic,
    ticket: Option<Ticket>,
}

/// Identifies a response in a [`CatchUpWindow`].
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    position: u64,
    sent_at: Monotonic,
}

impl StreamWindow {
    pub fn new(size: ByteCount) -> Self {
        Self {
            size: size.0,
            size_max: size.0,
            in_flight: 0,
            flights: VecDeque::new(),
            behind: None,
        }
    }

    /// Starts over with half the size, because the follower has dropped what was in flight. A little
    /// of that shows no congestion, because it may have crossed the repeated fetch of an idle log.
    pub fn reduce(&mut self) {
        let is_congested = self.in_flight >= REDUCED_SIZE_MIN.0;
        let size = if is_congested {
            self.size / 2
        } else {
            self.size
        };
        *self = Self {
            size: size.max(REDUCED_SIZE_MIN.0).min(self.size_max),
            ..Self::new(ByteCount(self.size_max))
        };
    }

    /// Records a fetch that requests the records from `offset` on.
    pub fn fetched(&mut self, offset: Offset, log_end: Offset) {
        self.behind = (offset < log_end).then_some((offset, log_end));
    }

    /// Returns whether another response may be sent. It may overrun the window.
    pub fn has_room(&self) -> bool {
        self.in_flight < self.size || mutants::is_on(Mutant::WindowIgnored)
    }

    /// Returns whether the records at `offset` must wait for the [`CatchUpWindow`], unless the
    /// leader [waits for](crate::Leader::waits_for) the follower.
    pub fn is_catching_up(&self, offset: Offset, log_end: Offset) -> bool {
        self.behind.is_some_and(|(first_offset, first_end)| {
            let copied = offset.get() - first_offset.get();
            copied / GROWTH_FACTOR >= log_end.get() - first_end.get()
                || mutants::is_on(Mutant::CatchUpIgnoresGrowth)
        })
    }

    /// Records a response up to `end`, whose read began when the log ended at `log_end`.
    pub fn sent(
        &mut self,
        end: Offset,
        size: ByteCount,
        log_end: Offset,
        ticket: Option<Ticket>,
        now: Monotonic,
    ) {
        if end >= log_end {
            self.behind = None;
        }
        let size = size.0;
        self.in_flight += size;
        let has_many = ByteCount::from(self.flights.len()).0 >= FLIGHTS_MAX;
        match self.flights.back_mut() {
            Some(last)
                if last.ticket.or(ticket).is_none()
                    && last.size < self.size / FLIGHTS_MAX
                    && (has_many || now.since(last.sent_at) < FLIGHT_AGE_MAX) =>
            {
                last.end = end;
                last.size += size;
            }
            _ => self.flights.push_back(Flight {
                end,
                size,
                sent_at: now,
                ticket,
            }),
        }
    }

    /// Records the follower's persisted end, also in the `progress` of its node. Returns the latest
    /// ticket that it covers.
    pub fn persisted(
        &mut self,
        end: Offset,
        progress: &mut Progress,
        now: Monotonic,
    ) -> Option<Ticket> {
        let mut latest = None;
        while let Some(flight) = self.flights.front().filter(|it| it.end <= end) {
            progress.confirm(ByteCount(flight.size), flight.sent_at, now);
            self.in_flight -= flight.size;
            self.size = (self.size + flight.size / RECOVERY_DIVISOR).min(self.size_max);
            latest = flight.ticket.or(latest);
            self.flights.pop_front();
        }
        latest
    }
}

/// The window that the replicas on one connection share while they catch up.
///
/// As in TCP Vegas, it follows the delay, here from a response to the report of its sync. It thus
/// keeps the queues short both on the link and at the follower's disk.
#[derive(Clone, Copy, Debug)]
pub struct CatchUpWindow {
    size: u64,
    size_max: u64,
    /// The bytes that were ever sent, and those among them that no longer count.
    sent: u64,
    released: u64,
    /// The time of the last response or release.
    active_at: Monotonic,
    shortest: Option<Duration>,
    starved_rounds: u8,
    round: Round,
}

/// The measurements of one round trip, which ends with the report of a position after `from`.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    from: u64,
    shortest: Option<Duration>,
    was_full: bool,
}

impl CatchUpWindow {
    pub fn new(size_max: ByteCount) -> Self {
        Self {
            size: FLOOR_MIN.min(size_max).0,
            size_max: size_max.0,
            sent: 0,
            released: 0,
            active_at: Monotonic::ZERO,
            shortest: None,
            starved_rounds: 0,
            round: Round::default(),
        }
    }

    /// Returns the size limit of the next response. A stream reads one response at a time, so a
    /// leader whose reads are slow needs larger ones to use the window.
    pub fn response_size(&self) -> ByteCount {
        let room = self.size.saturating_sub(self.sent - self.released);
        self.response_size_min().max(ByteCount(room / 2))
    }

    /// Other partitions may have to wait for the transfer of a response.
    fn response_size_min(&self) -> ByteCount {
        ByteCount(
            (self.size / 16)
                .max(FLOOR_MIN.0 / 2)
                .min(self.size.div_ceil(2)),
        )
    }

    /// Returns `None` if a response may be sent now, and otherwise the time for [`Self::expire`].
    pub fn full_until(&self) -> Option<Monotonic> {
        let is_full = self.sent - self.released + self.response_size_min().0 > self.size
            && !mutants::is_on(Mutant::CatchUpNotLimited);
        let patience = SILENCE_MAX + 4 * self.shortest.unwrap_or_default();
        is_full.then(|| self.active_at.after(patience))
    }

    /// Gives up waiting for reports. The window grows, so that many stuck partitions pass quickly.
    pub fn expire(&mut self) {
        self.released = self.sent;
        self.size = (self.size * 2).min(self.size_max);
    }

    pub fn send(&mut self, size: ByteCount, now: Monotonic) -> Ticket {
        if now.since(self.active_at) >= IDLE_MAX {
            *self = Self {
                sent: self.sent,
                released: self.sent,
                ..Self::new(ByteCount(self.size_max))
            };
        }
        self.sent += size.0;
        self.active_at = now;
        self.round.was_full |= self.full_until().is_some();
        Ticket {
            position: self.sent,
            sent_at: now,
        }
    }

    /// Releases a response and all earlier ones, which have at least left the link.
    pub fn persisted(&mut self, ticket: Ticket, now: Monotonic) {
        self.released = self.released.max(ticket.position);
        self.active_at = now;
        // Only a delay that all responses of a round have shows a queue. The rest is jitter.
        let delay = lower(&mut self.round.shortest, now.since(ticket.sent_at));
        let shortest = lower(&mut self.shortest, delay);
        if ticket.position <= self.round.from {
            return;
        }
        let goal = shortest + QUEUE_TIME.max(shortest / 16);
        let growth = if self.round.was_full {
            self.size / 2
        } else {
            0
        };
        let size = scale(self.size, goal, delay).clamp(self.size / 2, self.size + growth);
        let floor = scale(FLOOR_PER_SECOND.0, delay, Duration::from_secs(1));
        self.size = size
            .max(floor.clamp(FLOOR_MIN.0, FLOOR_MAX.0))
            .min(self.size_max);
        let is_starved = size < FLOOR_MAX.0 && floor > FLOOR_MAX.0;
        self.starved_rounds = if is_starved {
            self.starved_rounds + 1
        } else {
            0
        };
        if self.starved_rounds == STARVED_ROUNDS_MAX {
            self.starved_rounds = 0;
            self.shortest = Some(delay);
        }
        self.round = Round {
            from: self.sent,
            ..Round::default()
        };
    }
}

/// Adds a sample to a minimum, and returns the new minimum.
fn lower(minimum: &mut Option<Duration>, sample: Duration) -> Duration {
    let lowest = minimum.map_or(sample, |known| known.min(sample));
    *minimum.insert(lowest)
}

fn scale(size: u64, numerator: Duration, denominator: Duration) -> u64 {
    let scaled = u128::from(size) * numerator.as_micros() / denominator.as_micros().max(1);
    u64::try_from(scaled).unwrap_or(u64::MAX)
}
