//! Applies retention to a partition, and logs what the node deletes from it.

use std::time::Duration;

use storage::RetentionLimit;
use types::quantity::{format_duration, format_size};
use types::{ByteCount, OffsetRange, TopicPartition};

use super::event_log::log_event;
use super::state::Shard;
use crate::causes::with_causes;
use crate::partition::Partition;

impl Shard {
    /// Deletes a partition's expired records.
    pub(crate) async fn apply_retention(&self, partition: &Partition) {
        let (id, config) = (partition.id(), partition.config());
        let now = runtime::expiry_time();
        match partition.apply_retention(now).await {
            Ok(None) => {}
            Ok(Some(deleted)) => self.log_deleted(id, deleted.offsets, || match deleted.limit {
                RetentionLimit::Size => size_limit("retention.bytes", config.retention_size()),
                RetentionLimit::Age { newest } => format!(
                    "{}: the newest had the timestamp {newest}, which was {} s old",
                    age_limit("retention.ms", config.retention_age()),
                    now.0.saturating_sub(newest.0) / 1_000
                ),
            }),
            Err(error) => {
                let (topic, partition) = (self.topic_name(id.topic), id.partition);
                let reason = with_causes(&error);
                tracing::warn!(topic, %partition, reason, "retention failed");
            }
        }
    }

    /// Logs that the node has raised a partition's log start offset on its own.
    pub(crate) fn log_deleted(
        &self,
        id: TopicPartition,
        offsets: OffsetRange,
        reason: impl FnOnce() -> String,
    ) {
        if offsets.start < offsets.end {
            log_event!(info, self.events.deletions, None, id, "deleted records", {
                topic = self.topic_name(id.topic),
                partition = %id.partition,
                from = %offsets.start,
                below = %offsets.end,
                reason = reason()
            });
        }
    }

    pub(crate) fn log_compaction(&self, id: TopicPartition) {
        log_event!(info, self.events.deletions, None, id, "compacted a partition", {
            topic = self.topic_name(id.topic),
            partition = %id.partition,
            reason = "cleanup.policy=compact keeps only the latest record of each key"
        });
    }

    /// Appends forget producers, and only count them so that they stay fast.
    pub(crate) fn log_forgotten_producers(&self, partition: &Partition) {
        let (id, forgotten) = (partition.id(), partition.log().take_forgotten_producers());
        let expired = "they were idle for longer than producer.id.expiration.ms";
        let evicted = "the partition or its shard has reached its limit on producers";
        for (count, reason) in [(forgotten.expired, expired), (forgotten.evicted, evicted)] {
            if count > 0 {
                log_event!(info, self.events.deletions, None, id, "deleted the state of producers", {
                    topic = self.topic_name(id.topic),
                    partition = %id.partition,
                    count,
                    reason
                });
            }
        }
    }
}

/// Describes a limit on the age of records as the reason for a deletion.
pub(crate) fn age_limit(config: &str, age: Option<Duration>) -> String {
    let milliseconds = u64::try_from(age.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
    let value = format_duration(milliseconds).unwrap_or_else(|| milliseconds.to_string());
    format!("they were older than {config}={value}")
}

/// Describes a limit on the size of a log as the reason for a deletion.
pub(crate) fn size_limit(config: &str, size: Option<ByteCount>) -> String {
    let ByteCount(bytes) = size.unwrap_or(ByteCount::ZERO);
    let value = format_size(bytes).unwrap_or_else(|| bytes.to_string());
    format!("the log was larger than {config}={value}")
}
