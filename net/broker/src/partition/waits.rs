//! Limits on the time that a request waits for a partition's disk, which may hang forever.

use std::io;
use std::pin::pin;
use std::time::Duration;

use runtime::{Either, race};
use storage::ReadError;
use types::Monotonic;

use super::handle::{AppendRejection, Partition, PartitionError};

/// The interval at which a wait is checked. A wait that ends sooner costs only a timer.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The conditions under which a request stops waiting, besides a change of the partition's role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimit {
    pub(crate) deadline: Monotonic,
    /// The longest that the writes in the partition's data directory may make no progress.
    pub(crate) stall_max: Option<Duration>,
}

/// The reason why a request has stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GaveUp {
    TimedOut,
    RoleChanged,
    DirectoryHung,
}

impl Partition {
    /// Returns whether the partition's data directory has been stalled for longer than `limit`
    /// allows.
    pub(crate) fn is_hung(&self, limit: WaitLimit) -> bool {
        let is_exceeded = |max| self.log().write_stall() > max;
        limit.stall_max.is_some_and(is_exceeded)
    }

    /// Runs `work` until it completes or the wait exceeds `limit`. Work that completes without
    /// waiting always succeeds.
    pub(crate) async fn within<F: Future + Unpin>(
        &self,
        limit: WaitLimit,
        work: F,
    ) -> Result<F::Output, GaveUp> {
        let role = self.role();
        let giving_up = pin!(async {
            loop {
                let now = runtime::coarse_now();
                if self.role() != role {
                    return GaveUp::RoleChanged;
                } else if now >= limit.deadline {
                    return GaveUp::TimedOut;
                } else if self.is_hung(limit) {
                    return GaveUp::DirectoryHung;
                }
                runtime::sleep(CHECK_INTERVAL).await;
            }
        });
        match race(work, giving_up).await {
            Either::Left(output) => Ok(output),
            Either::Right(why) => Err(why),
        }
    }

    /// Returns the error for a write that has stopped waiting.
    pub(crate) fn write_error(&self, why: GaveUp) -> AppendRejection {
        match why {
            GaveUp::TimedOut => AppendRejection::TimedOut,
            GaveUp::RoleChanged => AppendRejection::NotLeader,
            GaveUp::DirectoryHung => AppendRejection::LogOffline(self.hung_text()),
        }
    }

    /// Returns the error for a read or another operation that has stopped waiting.
    pub(crate) fn read_error(&self, why: GaveUp) -> PartitionError {
        match why {
            GaveUp::RoleChanged => PartitionError::NotLeader,
            GaveUp::TimedOut | GaveUp::DirectoryHung => {
                ReadError::Io(io::Error::new(io::ErrorKind::TimedOut, self.hung_text())).into()
            }
        }
    }

    fn hung_text(&self) -> String {
        let directory = self.log().directory().display();
        format!("data directory {directory} does not respond")
    }
}
