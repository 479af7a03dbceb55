//! Handles the consumer's ListOffsets and Fetch responses.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{CollectMap, ErrorCode, LeaderEpoch, Monotonic, TopicId};
use wire::messages::{fetch, list_offsets};

use super::fetched::{Fetched, aborted_filter};
use super::machine::{Consumer, FetchState, Partition, Reset, length};
use super::options::{Isolation, OutOfRange};
use crate::error::{BrokerError, Error, RecordsFault};
use crate::metadata::Metadata;
use crate::request::{RequestId, SharedPartitionKey};

/// A partition fails permanently once its leader has reported storage errors for this long.
const UNREADABLE_TIME_MAX: Duration = Duration::from_secs(5);

impl Consumer {
    pub fn handle_list_offsets(
        &mut self,
        now: Monotonic,
        id: RequestId,
        response: &list_offsets::Response,
    ) {
        let mut by_partition = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                by_partition.insert((topic.name.as_str(), partition.partition_index), partition);
            }
        }
        for key in self.complete(id) {
            let Some(partition) = by_partition.get(&(&*key.0, key.1)) else {
                self.pause(&key, now);
                continue;
            };
            if let Some(refusal) = BrokerError::of(partition.error_code, None) {
                self.handle_error(now, &key, refusal);
            } else if let Some(assigned) = self.partitions.get_mut(&key) {
                if let FetchState::ListOffset {
                    timestamp: list_offsets::LATEST,
                } = assigned.state
                {
                    // A quiet partition may lose records before the consumer has seen any batch.
                    assigned.last_epoch = LeaderEpoch::new(partition.leader_epoch);
                }
                assigned.state = match partition.offset {
                    // No record is at or after the timestamp, so start at the end of the log.
                    ..0 => FetchState::ListOffset {
                        timestamp: list_offsets::LATEST,
                    },
                    from => FetchState::Fetch { from },
                };
                if let FetchState::Fetch { from: to } = assigned.state
                    && let Some(from) = assigned.out_of_range.take().filter(|&it| it != to)
                {
                    self.note_reset(key, from, to);
                }
            }
        }
    }

    pub fn handle_fetch(
        &mut self,
        now: Monotonic,
        id: RequestId,
        response: fetch::Response,
        metadata: &Metadata,
    ) {
        let top_level_error = BrokerError::of(response.error_code, None);
        let keys = self.complete(id);
        let names = keys
            .iter()
            .filter_map(|(name, _)| Some((metadata.topics.get(&**name)?.id, &**name)));
        let names: BTreeMap<TopicId, &str> = names.collect_map();
        let mut by_partition = BTreeMap::new();
        for topic in response.responses {
            let name = if topic.topic_id.is_zero() {
                topic.topic
            } else {
                let name = names.get(&topic.topic_id).copied();
                name.unwrap_or_default().to_owned()
            };
            for partition in topic.partitions {
                by_partition.insert((name.clone(), partition.partition_index), partition);
            }
        }
        for key in keys {
            let owned_key = (key.0.to_string(), key.1);
            match (&top_level_error, by_partition.remove(&owned_key)) {
                (Some(refusal), _) => self.handle_error(now, &key, refusal.clone()),
                (None, Some(partition)) => self.handle_partition(now, &key, partition),
                // The response has no new data for this partition.
                (None, None) => {}
            }
        }
    }

    /// Reports that a request will get no response because its connection failed.
    pub fn handle_failure(&mut self, now: Monotonic, id: RequestId) {
        self.metadata_is_stale = true;
        for key in self.complete(id) {
            self.pause(&key, now);
        }
    }

    pub(super) fn note_reset(&mut self, key: SharedPartitionKey, from: i64, to: i64) {
        let reset = Reset {
            topic: key.0.clone(),
            partition: key.1,
            from,
            to,
        };
        self.resets.insert(key, reset);
    }

    /// Removes a request from those in flight and returns its partitions, except for any that have
    /// since been unassigned or reassigned.
    pub(super) fn complete(&mut self, id: RequestId) -> Vec<SharedPartitionKey> {
        let keys = self.in_flight.remove(&id).map(|request| request.keys);
        let mut keys = keys.unwrap_or_default();
        keys.retain(|(key, assignment)| {
            let assigned = self.partitions.get(key);
            assigned.is_some_and(|assigned| assigned.assignment == *assignment)
        });
        keys.into_iter().map(|(key, _)| key).collect()
    }

    fn handle_partition(
        &mut self,
        now: Monotonic,
        key: &SharedPartitionKey,
        response: fetch::PartitionResponse,
    ) {
        if let Some(refusal) = BrokerError::of(response.error_code, None) {
            self.handle_error(now, key, refusal);
            return;
        }
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        let FetchState::Fetch { from } = partition.state else {
            return;
        };
        partition.unreadable_since = None;
        partition.high_watermark = Some(response.high_watermark);
        partition.end = Some(match self.options.isolation {
            Isolation::ReadUncommitted => response.high_watermark,
            Isolation::ReadCommitted => response.last_stable_offset,
        });
        let bytes = response.records.unwrap_or_default();
        let end = match Fetched::end(&bytes) {
            Ok(end) => end,
            Err(fault) => {
                self.handle_corruption(key, from, fault);
                return;
            }
        };
        // The response is empty or has only a partial batch. The broker returns the whole batch
        // once it is first in a response.
        let Some(end) = end else { return };
        if end <= from {
            self.handle_corruption(key, from, RecordsFault::NoProgress { end });
            return;
        }
        let (first_epoch, last_epoch) = Fetched::epochs(&bytes);
        if partition.precedes(first_epoch) && partition.begin_validation() {
            return;
        }
        (partition.last_epoch, partition.is_rewound) = (last_epoch, false);
        partition.state = FetchState::Fetch { from: end };
        self.buffered += length(&bytes);
        self.fetched.push_back(Fetched {
            partial: None,
            aborted: aborted_filter(response.aborted_transactions),
            topic: key.0.clone(),
            partition: key.1,
            from,
            assignment: partition.assignment,
            bytes,
        });
    }

    /// Returns whether the leader has been unable to read the partition for so long that the
    /// failure is considered permanent.
    fn is_permanently_unreadable(
        &mut self,
        now: Monotonic,
        key: &SharedPartitionKey,
        refusal: &BrokerError,
    ) -> bool {
        let is_unreadable = matches!(
            refusal.known(),
            Some(ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError)
        );
        let Some(partition) = self.partitions.get_mut(key) else {
            return false;
        };
        if !is_unreadable {
            partition.unreadable_since = None;
            return false;
        }
        let since = *partition.unreadable_since.get_or_insert(now);
        now.since(since) >= UNREADABLE_TIME_MAX
    }

    fn handle_corruption(&mut self, key: &SharedPartitionKey, offset: i64, fault: RecordsFault) {
        let error = Error::Records {
            topic: key.0.to_string(),
            partition: key.1,
            offset,
            fault,
        };
        self.fail_partition(key, error);
    }

    fn handle_error(&mut self, now: Monotonic, key: &SharedPartitionKey, mut refusal: BrokerError) {
        let out_of_range = refusal.known() == Some(ErrorCode::OffsetOutOfRange);
        let partition = self.partitions.get_mut(key).filter(|_| out_of_range);
        if partition.is_some_and(Partition::begin_validation) {
            return;
        }
        let offset = self.fetch_offset(&key.0, key.1).filter(|_| out_of_range);
        let is_rewound = self.partitions.get(key).is_some_and(|it| it.is_rewound);
        let reset_to = match self.options.out_of_range {
            // The position has fallen below the log start, so all that the log has may be unread.
            OutOfRange::End if is_rewound => Some(list_offsets::EARLIEST),
            OutOfRange::Beginning => Some(list_offsets::EARLIEST),
            OutOfRange::End => Some(list_offsets::LATEST),
            OutOfRange::Fail => None,
        };
        if refusal.is_retriable() && !self.is_permanently_unreadable(now, key, &refusal) {
            self.pause(key, now);
        } else if let (true, Some(timestamp), Some(partition)) =
            (out_of_range, reset_to, self.partitions.get_mut(key))
        {
            partition.out_of_range = partition.out_of_range.or(offset);
            partition.state = FetchState::ListOffset { timestamp };
        } else {
            if let Some(offset) = offset {
                refusal.message = Some(format!(
                    "offset {offset} has been deleted, or is beyond the end of the log"
                ));
            }
            let subject = format!("{} partition {}", key.0, key.1);
            self.fail_partition(key, Error::refused(subject, refusal));
        }
    }
}
