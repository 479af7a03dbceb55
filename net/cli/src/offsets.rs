//! Where logs begin and end, and which of their offsets a time has, as their leaders tell.

use std::collections::BTreeMap;
use std::time::Duration;

use client::BrokerError;
use client::admin::{OffsetQuery, PartitionKey, PartitionResults};
use client::blocking::{Admin, Cluster};
use types::{ErrorCode, Offset, OffsetRange};

use crate::connect::missing;
use crate::failure::Failure;

/// How long leaders that move are looked for.
const LEADERS_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a report waits for a new leader to learn its high watermark. With too few replicas in sync, it never does.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(3);

/// The pause before they are asked again.
const LEADERS_PAUSE: Duration = Duration::from_millis(100);

/// Why the offsets of a partition are not known.
#[derive(Debug, thiserror::Error)]
#[error("{topic} partition {partition}")]
struct Unknown {
    topic: String,
    partition: i32,
    #[source]
    refusal: BrokerError,
}

/// Tells where the logs of some partitions of one topic begin and end.
///
/// *Units*: offsets; the end is the high watermark.
///
/// *Errors*: that of a partition whose leader does not tell.
pub(crate) fn log_ends(
    cluster: &mut Cluster,
    places: &[PartitionKey],
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    by_partition(all_log_ends(cluster, places)?)
}

/// As [`log_ends`], but leaves out partitions whose leader does not know its high watermark.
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

/// Tells where logs begin and end.
///
/// *Units*: as [`log_ends`].
pub(crate) fn all_log_ends(
    cluster: &mut Cluster,
    places: &[PartitionKey],
) -> Result<PartitionResults<OffsetRange>, Failure> {
    ranges(cluster, places, LEADERS_WAIT_MAX)
}

/// As [`all_log_ends`], for what only shows them: it is needed most while a partition is in trouble.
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
    // The ends first: what is deleted meanwhile moves the beginning, not the end.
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

/// Asks the leaders, until all have answered, for an offset of each of their partitions.
pub(crate) fn offsets(
    cluster: &mut Cluster,
    places: &[PartitionKey],
    query: OffsetQuery,
) -> Result<PartitionResults<Option<Offset>>, Failure> {
    ask(cluster, places, query, LEADERS_WAIT_MAX)
}

/// `patience` is for leaders that do not know their high watermark.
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
        // Nothing is under way: this only waits.
        let _nothing = cluster.receive(LEADERS_PAUSE);
    }
}

/// Adds what is wrong with partitions to their refusals, where a broker says it: no leader is to be waited
/// for then.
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

/// Returns whether a topic will not come back by itself.
pub(crate) fn is_final(refusal: &BrokerError) -> bool {
    refusal.known() == Some(ErrorCode::UnknownTopicOrPartition) || !refusal.is_retriable()
}

/// Says why the offsets of a partition are not known.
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
