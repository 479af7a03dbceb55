//! Queries partition leaders for log start offsets, high watermarks and offsets by timestamp.

use std::collections::BTreeMap;
use std::time::Duration;

use client::BrokerError;
use client::admin::{OffsetQuery, PartitionKey, PartitionResults};
use client::blocking::{Admin, Cluster};
use types::{CollectMap, ErrorCode, Offset, OffsetRange};

use crate::connect::topic_error;
use crate::failure::Failure;

/// The time limit for retries while leadership changes.
const LEADERS_WAIT_MAX: Duration = Duration::from_secs(30);

/// The time that a report waits for a new leader to learn its high watermark. With too few in-sync
/// replicas, the leader never does.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(3);

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The offsets of a partition could not be listed.
#[derive(Debug, thiserror::Error)]
#[error("{topic} partition {partition}")]
struct ListOffsetsError {
    topic: String,
    partition: i32,
    #[source]
    refusal: BrokerError,
}

/// Returns the log start offset and high watermark of partitions of one topic. Fails if any leader
/// returns an error.
pub(crate) fn log_ends(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    by_partition(all_log_ends(cluster, keys)?)
}

/// Like [`log_ends`], but omits partitions whose leader does not know its high watermark.
pub(crate) fn known_log_ends(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    let mut ends = reported_log_ends(cluster, keys)?;
    ends.retain(|_, range| !range.as_ref().is_err_and(is_not_known_yet));
    by_partition(ends)
}

fn by_partition(
    ends: PartitionResults<OffsetRange>,
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    let range = |((topic, partition), range): (PartitionKey, Result<OffsetRange, BrokerError>)| {
        let range = range.map_err(|refusal| offsets_error((topic, partition), refusal))?;
        Ok((partition, range))
    };
    ends.into_iter().map(range).collect()
}

/// Returns the log start offset and high watermark of each partition, or its error.
pub(crate) fn all_log_ends(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
) -> Result<PartitionResults<OffsetRange>, Failure> {
    ranges(cluster, keys, LEADERS_WAIT_MAX)
}

/// Like [`all_log_ends`], but with a short wait for unknown high watermarks, because reports are
/// needed most when a partition is unhealthy.
pub(crate) fn reported_log_ends(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
) -> Result<PartitionResults<OffsetRange>, Failure> {
    ranges(cluster, keys, REPORT_WAIT_MAX)
}

fn ranges(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
    watermark_timeout: Duration,
) -> Result<PartitionResults<OffsetRange>, Failure> {
    // Query the ends first, because retention can move the start in the meantime but not the end.
    let ends = list_with_retries(cluster, keys, OffsetQuery::End, watermark_timeout)?;
    let known = ends.iter().filter(|(_, end)| end.is_ok());
    let known: Vec<PartitionKey> = known.map(|(key, _)| key.clone()).collect();
    let mut starts = offsets(cluster, &known, OffsetQuery::Beginning)?;
    let mut range = |key: &PartitionKey, end: Option<Offset>| {
        let start = starts.remove(key).transpose()?.flatten();
        let end = end.unwrap_or(Offset::ZERO);
        let start = start.unwrap_or(end);
        Ok(OffsetRange { start, end })
    };
    let ranges = ends.into_iter().map(|(key, end)| {
        let range = end.and_then(|end| range(&key, end));
        (key, range)
    });
    Ok(ranges.collect_map())
}

/// Sends ListOffsets to the leaders, retrying retriable errors for up to [`LEADERS_WAIT_MAX`].
pub(crate) fn offsets(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
    query: OffsetQuery,
) -> Result<PartitionResults<Option<Offset>>, Failure> {
    list_with_retries(cluster, keys, query, LEADERS_WAIT_MAX)
}

/// `watermark_timeout` limits the wait for leaders that do not know their high watermark.
fn list_with_retries(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
    query: OffsetQuery,
    watermark_timeout: Duration,
) -> Result<PartitionResults<Option<Offset>>, Failure> {
    let started = cluster.now();
    loop {
        let mut found = Admin::new(cluster).offsets(keys, query)?;
        attach_faults(cluster, &mut found);
        let mut refusals = found.values().filter_map(|result| result.as_ref().err());
        let waited = cluster.now().since(started);
        let is_settled = |refusal: &BrokerError| {
            is_final(refusal)
                || refusal.message.is_some()
                || (is_not_known_yet(refusal) && waited >= watermark_timeout)
        };
        if refusals.all(is_settled) || waited >= LEADERS_WAIT_MAX {
            return Ok(found);
        }
        // No request is in flight, so this only sleeps.
        let _idle = cluster.receive(RETRY_BACKOFF);
    }
}

/// Attaches the faults that brokers report to retriable errors. An error with a fault is not
/// retried.
fn attach_faults(cluster: &mut Cluster, found: &mut PartitionResults<Option<Offset>>) {
    let refused = found.iter().filter(|(_, result)| {
        let refusal = result.as_ref().err();
        refusal.is_some_and(|refusal| !is_final(refusal))
    });
    let refused: Vec<PartitionKey> = refused.map(|(key, _)| key.clone()).collect();
    if refused.is_empty() {
        return;
    }
    for (key, fault) in Admin::new(cluster).partition_faults(&refused) {
        if let Some(Err(refusal)) = found.get_mut(&key) {
            refusal.message = Some(fault);
        }
    }
}

fn is_not_known_yet(refusal: &BrokerError) -> bool {
    refusal.known() == Some(ErrorCode::OffsetNotAvailable)
}

/// Returns whether retrying is pointless.
pub(crate) fn is_final(refusal: &BrokerError) -> bool {
    refusal.known() == Some(ErrorCode::UnknownTopicOrPartition) || !refusal.is_retriable()
}

/// Builds the error for a partition whose offsets could not be listed.
pub(crate) fn offsets_error((topic, partition): PartitionKey, refusal: BrokerError) -> Failure {
    if refusal.known() == Some(ErrorCode::UnknownTopicOrPartition) {
        return topic_error(&topic, client::Error::refused(&topic, refusal));
    }
    ListOffsetsError {
        topic,
        partition,
        refusal,
    }
    .into()
}
