//! Detects stalled shards, and wakes shards that have lost a wake-up.
//!
//! Each shard counts its turns in a [`Heartbeat`]. The launcher thread checks it once a second, and
//! rings the doorbell of any shard that has not advanced:
//!
//! - An idle shard takes one turn and goes back to sleep. That takes tens of microseconds, or about
//!   0.003% of a core.
//! - A shard that glommio put to sleep with runnable tasks wakes up and runs them.
//! - A shard that is stuck in a task does not respond, and a warning is logged.

use std::time::Duration;

use types::ShardId;

use super::heartbeat::Heartbeat;
use super::mesh::Doorbell;

/// The interval between watchdog checks.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The launcher thread's view of one shard's progress.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    turns: u64,
    silent: u32,
}

impl Watchdog {
    /// Wakes a shard if it has not taken a turn since the last check, and logs a warning if the
    /// previous wake-up had no effect. Returns the number of consecutive checks without progress.
    pub(super) fn look(
        &mut self,
        shard: ShardId,
        heartbeat: &Heartbeat,
        doorbell: &Doorbell,
    ) -> u32 {
        let turns = heartbeat.turns();
        if turns != std::mem::replace(&mut self.turns, turns) {
            self.silent = 0;
            return 0;
        }
        self.silent = self.silent.saturating_add(1);
        if self.silent > 1 {
            // The shard was woken at the last check and still has not taken a turn.
            let seconds = LOOK_INTERVAL.as_secs() * u64::from(self.silent - 1);
            tracing::warn!(%shard, seconds, "the shard is blocked by a task that does not yield");
        }
        doorbell.kick();
        self.silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uring::mesh;

    #[test]
    fn only_a_shard_that_does_not_answer_is_silent() {
        let (_ports, doorbells) = mesh::fabric::<(), ()>(1).unwrap();
        let doorbell = doorbells.first().unwrap();
        let heartbeat = Heartbeat::default();
        let mut watchdog = Watchdog::default();
        let mut look = |turned: bool| {
            if turned {
                heartbeat.turn(Duration::ZERO);
            }
            watchdog.look(ShardId(0), &heartbeat, doorbell)
        };
        assert_eq!(look(true), 0);
        assert_eq!(look(false), 1, "rung: it may be asleep");
        assert_eq!(look(true), 0, "it answered");
        assert_eq!(look(false), 1);
        assert_eq!(look(false), 2, "it did not answer");
        assert_eq!(look(false), 3);
        assert_eq!(look(true), 0, "it turns again");
    }
}
