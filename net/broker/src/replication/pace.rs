//! Decides whether a follower's next fetch waits for the sync of the records that it has received.
//!
//! The fetch and the acknowledgement then share a message. Records that reach the leader meanwhile
//! are sent later, so this is only done while the partition's responses are small and far apart.

use std::time::Duration;

use replica::Fetch;
use types::Monotonic;

/// A response with more records than this suggests that the leader has further ones waiting.
const LIGHT_RESPONSE_SIZE_MAX: usize = 128 * 1024;

/// The longest that a fetch waits. The leader can probe a follower only through a parked fetch, so
/// one must arrive even if the disk hangs.
const HOLD_MAX: Duration = Duration::from_millis(50);

/// The timing of one partition's responses.
#[derive(Debug, Default)]
pub(super) struct Pace {
    received_at: Option<Monotonic>,
    /// The arrival of the oldest records that have not been reported as persisted.
    unsynced_since: Option<Monotonic>,
    /// The time from the arrival of records to their report, the last time it was measured.
    sync_time: Option<Duration>,
    may_hold: bool,
}

impl Pace {
    /// Records a response with `size` bytes of records.
    pub(super) fn receive(&mut self, now: Monotonic, size: usize) {
        self.may_hold = false;
        if size == 0 {
            return;
        }
        let interval = self.received_at.replace(now).map(|at| now.since(at));
        let times = interval.zip(self.sync_time);
        self.may_hold = size <= LIGHT_RESPONSE_SIZE_MAX
            && self.unsynced_since.is_none()
            && times.is_some_and(|(interval, sync_time)| interval >= sync_time * 3 / 2);
        self.unsynced_since.get_or_insert(now);
    }

    /// Returns the time by which a fetch must be sent. The follower reports again as soon as the
    /// sync completes, which sends a waiting fetch too.
    pub(super) fn deadline(&mut self, now: Monotonic, fetch: &Fetch) -> Monotonic {
        let is_synced = fetch.persisted_end >= fetch.offset;
        if is_synced && let Some(since) = self.unsynced_since.take() {
            self.sync_time = Some(now.since(since));
        }
        if std::mem::take(&mut self.may_hold) && fetch.wants_records && !is_synced {
            now.after(HOLD_MAX)
        } else {
            now
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{LeaderEpoch, Offset};

    use super::*;

    fn fetch(persisted_end: i64, wants_records: bool) -> Fetch {
        Fetch {
            number: 1,
            leader_epoch: LeaderEpoch::ZERO,
            offset: Offset::new(9).unwrap(),
            last_epoch: None,
            last_checksum: None,
            persisted_end: Offset::new(persisted_end).unwrap(),
            log_start: Offset::ZERO,
            wants_records,
        }
    }

    /// Returns how long the fetch after the last of three responses may wait. Each sync takes 1 ms.
    fn hold(interval_us: u64, size: usize) -> Duration {
        let (mut pace, mut hold) = (Pace::default(), Duration::ZERO);
        for round in 0..3 {
            let now = Monotonic::ZERO.after(Duration::from_micros(round * interval_us));
            pace.receive(now, size);
            hold = pace.deadline(now, &fetch(5, true)).since(now);
            let synced = now.after(Duration::from_millis(1));
            assert_eq!(pace.deadline(synced, &fetch(9, false)), synced);
        }
        hold
    }

    #[test]
    fn a_fetch_waits_for_the_acknowledgement_only_under_light_load() {
        assert_eq!(hold(5_000, 100), HOLD_MAX);
        assert_eq!(hold(5_000, 64 * 1024), HOLD_MAX);
        assert_eq!(hold(1_200, 100), Duration::ZERO);
        assert_eq!(hold(5_000, 256 * 1024), Duration::ZERO);
        assert_eq!(hold(5_000, 0), Duration::ZERO);
    }

    #[test]
    fn a_repeated_or_acknowledging_fetch_does_not_wait() {
        let holding = || Pace {
            may_hold: true,
            ..Pace::default()
        };
        let (mut pace, now) = (holding(), Monotonic::ZERO);
        let deadlines = [(); 2].map(|()| pace.deadline(now, &fetch(5, true)));
        assert_eq!(deadlines, [now.after(HOLD_MAX), now]);
        assert_eq!(holding().deadline(now, &fetch(9, true)), now);
    }
}
