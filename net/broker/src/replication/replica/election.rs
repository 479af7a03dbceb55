//! What a replica reports for an election that compares logs.

use std::rc::Rc;

use runtime::Queue;
use types::LeaderEpoch;
use wire::cluster::calls::LogEnd;

use super::{Inspection, ReplicaDriver};

impl ReplicaDriver {
    /// Returns the log's end for a leader election, or `None` if the partition has a leader or
    /// the files are still being inspected.
    pub(in super::super) fn log_end(self: &Rc<Self>) -> Option<LogEnd> {
        let id = self.id();
        let (leader_epoch, unclean_epoch) = {
            let image = self.image.borrow();
            let partition = image.partition(id).filter(|it| it.leader.is_none())?;
            (partition.leader_epoch, partition.unclean_epoch)
        };
        let marks = self.marks();
        // After a quorum recovery, replicas outside the ISR compete too. One without its last files
        // would win with records that nobody can read or replicate.
        let is_recovery = unclean_epoch == Some(leader_epoch);
        if is_recovery && self.inspection.get() != Inspection::Finished(leader_epoch) {
            self.inspect_files(leader_epoch);
            return None;
        }
        let mut end = marks.persisted_end;
        let mut reached = marks.record_epoch.max(marks.reached_epoch);
        let mut high_watermark = self.log().positions().high_watermark;
        if is_recovery && let Some(held) = self.log().lost_suffix() {
            // A high watermark above the end makes this log lose a tie.
            high_watermark = end;
            (end, reached) = held;
        }
        Some(LogEnd {
            topic_id: id.topic,
            partition: id.partition.get(),
            incarnation: self.log().id().incarnation.0.cast_signed(),
            leader_epoch: leader_epoch.get(),
            last_epoch: reached.unwrap_or(LeaderEpoch::ZERO).get(),
            end: end.get(),
            high_watermark: high_watermark.get(),
            is_synced: (self.log().config().durability == storage::Durability::Group).into(),
            was_unsynced: self.log().was_unsynced(),
        })
    }

    /// Starts an inspection in its own task, so that a hung disk delays no other log's report.
    fn inspect_files(self: &Rc<Self>, epoch: LeaderEpoch) {
        if self.inspection.replace(Inspection::Running) == Inspection::Running {
            return;
        }
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Background, async move {
            // An error is recorded as the log's fault. It may pass, so the records still count.
            let _result = Box::pin(driver.log().inspect_files()).await;
            driver.inspection.set(Inspection::Finished(epoch));
        });
    }
}
