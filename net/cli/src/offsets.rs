//! Queries partition leaders for log start offsets, high watermarks and offsets by timestamp.

use std::collections::BTreeMap;
use std::time::Duration;

use client::BrokerError;
use client::admin::{OffsetQuery, PartitionKey, PartitionResults};
use client::blocking::{Admin, Cluster};
use types::{ErrorCode, Offset, OffsetRange};

use crate::connect::missing;
use crate::failure::Failure;

/// The time limit for retries while leadership changes.
const LEADERS_WAIT_MAX: Duration = Duration::from_secs(30);

/// The time that a report waits for a new leader to learn its high watermark. With too few in-sync
/// replicas, the leader never does.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(3);

const LEADERS_PAUSE: Duration = Duration::from_millis(100);

/// The offsets of a partition could not be listed.
#[derive(Debug, thiserror::Error)]
#[error("{topic} partition {partition}")]
struct Unknown {
    topic: String,
    partition: i32,
    #[source]
    refusal: BrokerError,
}

/// Returns the log start offset and high watermark of partitions of one topic. Fails if any leader
/// returns an error.
pub(crate) fn log_ends(
    cluster: &mut Cluster,
    places: &[PartitionKey],
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    by_partition(all_log_ends(cluster, places)?)
}

/// Like [`log_ends`], but omits partitions whose leader does not know its high watermark.
pub(crate) fn known_log_ends(
    cluster: &mut Cluster,
    places: &[PartitionKey],
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    let mut ends = reported_log_ends(cluster, places)?;
    ends.retain(|_, range| !range.as_ref().is_err_and(is_not_known_yet));
    by_partition(ends)
}

fn by_partition(
    ends: PartitionResults<OffsetRange>,
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    let range = |((topic, partition), range): (PartitionKey, Result<OffsetRange, BrokerError>)| {
        let range = range.map_err(|refusal| unknown((topic, partition), refusal))?;
        Ok((partition, range))
    };
    ends.into_iter().map(range).collect()
}

/// Returns the log start offset and high watermark of each partition, or its error.
pub(crate) fn all_log_ends(
    cluster: &mut Cluster,
    places: &[PartitionKey],
) -> Result<PartitionResults<OffsetRange>, Failure> {
    ranges(cluster, places, LEADERS_WAIT_MAX)
}

/// Like [`all_log_ends`], but with a short wait for unknown high watermarks, because reports are
/// needed most when a partition is unhealthy.
pub(crate) fn reported_log_ends(
    cluster: &mut Cluster,
    places: &[PartitionKey],
) -> Result<PartitionResults<OffsetRange>, Failure> {
    ranges(cluster, places, REPORT_WAIT_MAX)
}

fn ranges(
    cluster: &mut Cluster,
    places: &[PartitionKey],
    patience: Duration,
) -> Result<PartitionResults<OffsetRange>, Failure> {
    // Query the ends first, because retention can move the start in the meantime but not the end.
    let ends = ask(cluster, places, OffsetQuery::End, patience)?;
    let told = ends.iter().filter(|(_, end)| end.is_ok());
    let told: Vec<PartitionKey> = told.map(|(place, _)| place.clone()).collect();
    let mut starts = offsets(cluster, &told, OffsetQuery::Beginning)?;
    let mut range = |place: &PartitionKey, end: Option<Offset>| {
        let start = starts.remove(place).transpose()?.flatten();
        let end = end.unwrap_or(Offset::ZERO);
        let start = start.unwrap_or(end);
        Ok(OffsetRange { start, end })
    };
    let ranges = ends.into_iter().map(|(place, end)| {
        let range = end.and_then(|end| range(&place, end));
        (place, range)
    });
    Ok(ranges.collect())
}

/// Sends ListOffsets to the leaders, retrying retriable errors for up to [`LEADERS_WAIT_MAX`].
pub(crate) fn offsets(
    cluster: &mut Cluster,
    places: &[PartitionKey],
    query: OffsetQuery,
) -> Result<PartitionResults<Option<Offset>>, Failure> {
    ask(cluster, places, query, LEADERS_WAIT_MAX)
}

/// `watermark_timeout` limits the wait for leaders that do not know their high watermark.
fn ask(
    cluster: &mut Cluster,
    places: &[PartitionKey],
    query: OffsetQuery,
    patience: Duration,
) -> Result<PartitionResults<Option<Offset>>, Failure> {
    let began = cluster.now();
    loop {
        let mut found = Admin::new(cluster).offsets(places, query)?;
        tell_faults(cluster, &mut found);
        let mut refusals = found.values().filter_map(|result| result.as_ref().err());
        let waited = cluster.now().since(began);
        let stays = |refusal: &BrokerError| {
            is_final(refusal)
                || refusal.message.is_some()
                || (is_not_known_yet(refusal) && waited >= patience)
        };
        if refusals.all(stays) || waited >= LEADERS_WAIT_MAX {
            return Ok(found);
        }
        // No request is in flight, so this only sleeps.
        let _nothing = cluster.receive(LEADERS_PAUSE);
    }
}

/// Attaches the faults that brokers report to retriable errors. An error with a fault is not
/// retried.
fn tell_faults(cluster: &mut Cluster, found: &mut PartitionResults<Option<Offset>>) {
    let refused = found.iter().filter(|(_, result)| {
        let refusal = result.as_ref().err();
        refusal.is_some_and(|refusal| !is_final(refusal))
    });
    let refused: Vec<PartitionKey> = refused.map(|(place, _)| place.clone()).collect();
    if refused.is_empty() {
        return;
    }
    for (place, fault) in Admin::new(cluster).partition_faults(&refused) {
        if let Some(Err(refusal)) = found.get_mut(&place) {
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
pub(crate) fn unknown((topic, partition): PartitionKey, refusal: BrokerError) -> Failure {
    if refusal.known() == Some(ErrorCode::UnknownTopicOrPartition) {
        let subject = topic.clone();
        return missing(&topic, client::Error::Refused { subject, refusal });
    }
    Unknown {
        topic,
        partition,
        refusal,
    }
    .into()
}
