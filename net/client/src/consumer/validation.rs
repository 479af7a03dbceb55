//! Notices that a log has lost records which the consumer has already passed (KIP-320).
//!
//! After a restore or an unclean election, new records reuse those offsets in a later leader epoch.
//! The position is therefore validated when the next batch has a later epoch, or is out of range.

use types::{ErrorCode, LeaderEpoch, Monotonic};
use wire::messages::offset_for_leader_epoch as message;

use super::machine::{Consumer, FetchState, Partition};
use crate::error::BrokerError;
use crate::request::RequestId;

impl Partition {
    /// Returns whether the position is now being validated. That needs a batch from before it.
    pub(super) fn begin_validation(&mut self) -> bool {
        let (FetchState::Fetch { from }, Some(epoch)) = (self.state, self.last_epoch.take()) else {
            return false;
        };
        self.state = FetchState::Validate { from, epoch };
        true
    }

    /// Returns whether a batch is from a later leader epoch than the one before the position.
    pub(super) fn precedes(&self, epoch: Option<LeaderEpoch>) -> bool {
        self.last_epoch.is_some() && self.last_epoch < epoch
    }
}

impl Consumer {
    /// Makes the leader confirm a partition's position, whose previous record has this epoch.
    pub fn validate(&mut self, topic: &str, partition: i32, epoch: LeaderEpoch) {
        if let Some(assigned) = self.partitions.get_mut(&(topic.into(), partition)) {
            assigned.last_epoch = Some(epoch);
            assigned.begin_validation();
            // The log may also lose records later, before any batch has arrived.
            assigned.last_epoch = Some(epoch);
        }
    }

    pub fn handle_epoch_ends(
        &mut self,
        now: Monotonic,
        id: RequestId,
        response: &message::Response,
    ) {
        for key in self.complete(id) {
            let topics = response.topics.iter().filter(|it| *it.topic == *key.0);
            let mut partitions = topics.flat_map(|it| &it.partitions);
            let found = partitions.find(|it| it.partition == key.1);
            let Some(found) = found.filter(|it| !is_temporary(it.error_code)) else {
                self.pause(&key, now);
                continue;
            };
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            let FetchState::Validate { from, .. } = partition.state else {
                continue;
            };
            // If the leader cannot tell, the next fetch decides.
            let is_lost = found.error_code == 0 && (0..from).contains(&found.end_offset);
            let to = if is_lost { found.end_offset } else { from };
            partition.state = FetchState::Fetch { from: to };
            if is_lost {
                partition.is_rewound = true;
                self.note_reset(key, from, to);
            }
        }
    }
}

/// Damage before the position must not keep the consumer from the records after it.
fn is_temporary(code: i16) -> bool {
    let lasting = [ErrorCode::CorruptMessage, ErrorCode::KafkaStorageError];
    BrokerError::of(code, None).is_some_and(|refusal| {
        refusal.is_retriable() && !refusal.known().is_some_and(|it| lasting.contains(&it))
    })
}
