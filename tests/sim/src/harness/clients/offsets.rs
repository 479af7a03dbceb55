//! Helpers to commit and fetch group offsets. Each offset carries its commit number as metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::{self, Committed, NAMES_VERSION_MAX};
use types::Offset;
use wire::messages::{offset_commit, offset_fetch};

use super::group::Group;
use super::operator::PARTITIONS_MAX;
use crate::harness::context::{ClientContext, error_name, is_transient};
use crate::harness::link::{Link, LinkError, pause};
use crate::history::{CommitNumber, FoundOffset, GroupEvent};
use crate::rng::Rng;

/// The last OffsetFetch version for a single group, and the first with `require_stable`.
const SINGLE_VERSION: i16 = 7;

/// Tags an offset with its commit number. Panics if the offset is negative.
pub(crate) fn committed(offset: i64, commit: CommitNumber) -> Committed {
    Committed {
        metadata: commit.0.to_string(),
        ..Committed::at(Offset::new(offset).expect("offsets are not negative"))
    }
}

/// Returns the offsets in a response by partition, or the first error code. A group has only one
/// topic.
pub(crate) fn found(response: offset_fetch::Response) -> Result<BTreeMap<i32, FoundOffset>, i16> {
    let results = admin::committed_offsets(response).map_err(|refusal| refusal.code)?;
    let found_offset = |committed: Committed| FoundOffset {
        offset: committed.offset.get(),
        commit: committed.metadata.parse().ok().map(CommitNumber),
    };
    let results = results.into_iter();
    let offsets = results.map(|((_, partition), result)| match result {
        Ok(committed) => Ok((partition, found_offset(committed))),
        Err(refusal) => Err(refusal.code),
    });
    offsets.collect()
}

pub(crate) fn sent(request: &offset_commit::Request) -> Option<(CommitNumber, GroupEvent)> {
    let partitions = || request.topics.iter().flat_map(|topic| &topic.partitions);
    let metadata = partitions().next()?.committed_metadata.as_deref()?;
    let commit = CommitNumber(metadata.parse().ok()?);
    let offsets = partitions().map(|it| (it.partition_index, it.committed_offset));
    let offsets = offsets.collect();
    Some((commit, GroupEvent::CommitSent { commit, offsets }))
}

/// Records the offsets of every group in the history. All committers must have stopped.
pub(crate) async fn observe_all(context: &ClientContext, rng: &mut Rng) {
    for group in context.groups() {
        while !group.topic.is_doomed() {
            let version_max = rng.pick(&[SINGLE_VERSION, NAMES_VERSION_MAX]);
            let seen = match dial_coordinator(context, &group, version_max, rng).await {
                Ok(mut link) => observe(context, &group, &mut link).await,
                Err(lost) => Err(lost),
            };
            if matches!(seen, Ok(true)) {
                break;
            }
            pause(rng, 5, 20).await;
        }
    }
}

/// Records a group's offsets in the history. Returns `false` after a transient error.
pub(crate) async fn observe(
    context: &ClientContext,
    group: &Group,
    link: &mut Link,
) -> Result<bool, LinkError> {
    let version_max = link.version_max();
    let mut request = admin::offsets_of_group(&group.name(), version_max);
    request.require_stable = version_max >= SINGLE_VERSION;
    let requested_at = context.mark();
    let response = link.call(context, &request).await?;
    match found(response) {
        Ok(found) => {
            let seen = (0..PARTITIONS_MAX).map(|it| (it, found.get(&it).copied()));
            let offsets = seen.collect();
            context.record_group_event(
                group,
                GroupEvent::OffsetsSeen {
                    requested_at,
                    offsets,
                },
            );
            Ok(true)
        }
        Err(code) if is_transient(code) => Ok(false),
        Err(code) => {
            let what = format!("OffsetFetch of {}: {}", group.name(), error_name(code));
            context.unexpected(what);
            Ok(true)
        }
    }
}

/// The request timeouts to choose from. With a short one, a client moves on to another broker
/// during a network partition.
const REQUEST_TIMEOUTS_MS: &[u64] = &[200, 1_000, 8_000];

/// Connects to a group's coordinator according to a random broker. A partitioned broker may return
/// a stale coordinator, possibly itself.
pub(crate) async fn dial_coordinator(
    context: &ClientContext,
    group: &Group,
    version_max: i16,
    rng: &mut Rng,
) -> Result<Link, LinkError> {
    let brokers = &context.brokers;
    let bootstrap = if brokers.is_empty() {
        context.address.get()
    } else {
        rng.pick(brokers)
    };
    let mut link = Link::dial_at(context, bootstrap, version_max).await?;
    let request = admin::find_coordinator(&group.name(), version_max);
    let response = link.call(context, &request).await?;
    let node = match admin::coordinator_found(response) {
        Ok(node) => node,
        Err(refusal) => {
            if !is_transient(refusal.code) {
                let (group, code) = (group.name(), error_name(refusal.code));
                context.unexpected(format!("FindCoordinator of {group}: {code}"));
            }
            return Err(LinkError::WrongBroker);
        }
    };
    let index = usize::try_from(node.0 - 1).unwrap_or(usize::MAX);
    let address = brokers.get(index).copied().unwrap_or(bootstrap);
    if address != bootstrap {
        link = Link::dial_at(context, address, version_max).await?;
    }
    link.set_request_timeout(Duration::from_millis(rng.pick(REQUEST_TIMEOUTS_MS)));
    Ok(link)
}
