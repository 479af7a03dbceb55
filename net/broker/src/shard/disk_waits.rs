//! Decides how long requests wait for a disk.
//!
//! Responses are sent in order, so a request that waits for a hung directory also delays the
//! client's requests for healthy ones. A node with several data directories therefore fails such
//! requests before their timeout. With one directory there is nothing to protect, and a stall that
//! ends in time causes no error.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use config::OFFSETS_TOPIC;
use runtime::{Phase, Queue};
use storage::Durability;
use types::Monotonic;

use super::state::Shard;
use crate::partition::{GaveUp, Partition, PartitionError, WaitLimit};

/// A directory gets no new work while its writes have been stalled for this long.
const NEW_WORK_STALL_MAX: Duration = Duration::from_secs(2);

/// Appended batches fail later, because a producer that is not idempotent writes them again.
const ACKNOWLEDGEMENT_STALL_MAX: Duration = Duration::from_secs(5);

/// The longest that a request waits for reads. It is well below the clients' default timeouts.
pub(crate) const READ_TIME_MAX: Duration = Duration::from_secs(10);

const WAIT_STEP: Duration = Duration::from_millis(500);

type DiskRead<T> = Pin<Box<dyn Future<Output = Result<T, PartitionError>>>>;

impl Shard {
    /// Returns the phase of a wait for a commit whose local sync the request cannot see.
    pub(crate) fn commit_phase(&self) -> Phase {
        if self.is_clustered() {
            Phase::Followers
        } else {
            Phase::Disk
        }
    }

    /// Like [`Self::commit_phase`] for a plain offset commit, which may need no sync.
    pub(crate) fn offset_commit_phase(&self) -> Phase {
        let topic = self.image().topic_named(OFFSETS_TOPIC).map(|it| it.id);
        let config = topic.and_then(|id| self.topic_config(id));
        match self.commit_phase() {
            Phase::Disk if config.is_some_and(|it| it.durability() != Durability::Group) => {
                Phase::Other
            }
            phase => phase,
        }
    }

    /// Returns the limit for an append or a read.
    pub(crate) fn wait_limit(&self, deadline: Monotonic) -> WaitLimit {
        self.limit(deadline, NEW_WORK_STALL_MAX)
    }

    /// Returns the limit for the acknowledgement of an appended batch.
    pub(crate) fn acknowledgement_limit(&self, deadline: Monotonic) -> WaitLimit {
        self.limit(deadline, ACKNOWLEDGEMENT_STALL_MAX)
    }

    fn limit(&self, deadline: Monotonic, stall_max: Duration) -> WaitLimit {
        let stall_max = (self.config.data_dirs.len() > 1).then_some(stall_max);
        WaitLimit {
            deadline,
            stall_max,
        }
    }

    /// Runs a read that needs the disk, and fails it at `deadline`.
    ///
    /// The kernel cannot cancel a read, so an abandoned one keeps its reserved buffers until it
    /// completes. Until then, further reads of the log fail at once. A change of the role says
    /// nothing about the disk, so they then report a storage error only after that read's deadline.
    pub(crate) async fn read_from_disk<T: 'static>(
        &self,
        partition: &Partition,
        deadline: Monotonic,
        mut read: DiskRead<T>,
    ) -> Result<T, PartitionError> {
        let (limit, log) = (self.wait_limit(deadline), partition.log().id().incarnation);
        let abandoned = &self.abandoned_reads;
        let is_overdue = abandoned.borrow().get(&log).copied();
        if partition.is_hung(limit) || is_overdue == Some(true) {
            return Err(partition.read_error(GaveUp::DirectoryHung));
        }
        if is_overdue.is_some() {
            return Err(partition.read_error(GaveUp::RoleChanged));
        }
        let why = match partition.within(limit, Phase::Disk.during(&mut read)).await {
            Ok(result) => return result,
            Err(why) => why,
        };
        let time_left = match why {
            GaveUp::RoleChanged => deadline.since(runtime::coarse_now()),
            GaveUp::TimedOut | GaveUp::DirectoryHung => Duration::ZERO,
        };
        (abandoned.borrow_mut().entry(log)).or_insert_with(|| time_left.is_zero());
        let abandoned = Rc::clone(abandoned);
        self.tasks.spawn(Queue::Latency, async move {
            if !ends_within(&mut read, time_left).await {
                abandoned.borrow_mut().insert(log, true);
                let _unused = read.await;
            }
            abandoned.borrow_mut().remove(&log);
        });
        Err(partition.read_error(why))
    }
}

/// Waits in steps, so that a pause of this process does not count against the disk.
async fn ends_within<T>(read: &mut DiskRead<T>, mut time_left: Duration) -> bool {
    while !time_left.is_zero() {
        let step = time_left.min(WAIT_STEP);
        if runtime::timeout(step, &mut *read).await.is_ok() {
            return true;
        }
        time_left = time_left.saturating_sub(step);
    }
    false
}
