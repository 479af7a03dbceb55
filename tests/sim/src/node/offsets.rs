//! Helpers to commit and fetch group offsets. Each offset carries its commit number as metadata.

use std::collections::BTreeMap;

use client::admin::{self, Committed, NAMES_VERSION_MAX};
use types::Offset;
use wire::messages::{offset_commit, offset_fetch};

use super::context::ClientContext;
use super::coordinator;
use super::error_codes::{error_name, is_transient};
use super::group::Group;
use super::link::{Link, Lost, pause};
use super::operator::PARTITIONS_MAX;
use crate::history::{CommitNumber, FoundOffset, GroupEvent};
use crate::rng::Rng;

/// The last OffsetFetch version for a single group, and the first with `require_stable`.
const SINGLE_VERSION: i16 = 7;

/// Tags an offset with its commit number. Panics if the offset is negative.
pub(super) fn committed(offset: i64, commit: CommitNumber) -> Committed {
    Committed {
        metadata: commit.0.to_string(),
        ..Committed::at(Offset::new(offset).expect("nobody reads before the first offset"))
    }
}

/// Returns the offsets in a response by partition, or the first error code. A group has only one
/// topic.
pub(super) fn found(response: offset_fetch::Response) -> Result<BTreeMap<i32, FoundOffset>, i16> {
    let places = admin::committed_offsets(response).map_err(|refusal| refusal.code)?;
    let found_offset = |committed: Committed| FoundOffset {
        offset: committed.offset.get(),
        commit: committed.metadata.parse().ok().map(CommitNumber),
    };
    let places = places.into_iter();
    let offsets = places.map(|((_, partition), result)| match result {
        Ok(committed) => Ok((partition, found_offset(committed))),
        Err(refusal) => Err(refusal.code),
    });
    offsets.collect()
}

pub(super) fn sent(request: &offset_commit::Request) -> Option<(CommitNumber, GroupEvent)> {
    let partitions = || request.topics.iter().flat_map(|topic| &topic.partitions);
    let metadata = partitions().next()?.committed_metadata.as_deref()?;
    let commit = CommitNumber(metadata.parse().ok()?);
    let offsets = partitions().map(|it| (it.partition_index, it.committed_offset));
    let offsets = offsets.collect();
    Some((commit, GroupEvent::CommitSent { commit, offsets }))
}

/// Records the offsets of every group in the history. All committers must have stopped.
pub(super) async fn see_all(context: &ClientContext, rng: &mut Rng) {
    for group in context.groups() {
        while !group.topic.is_doomed() {
            let version_max = rng.pick(&[SINGLE_VERSION, NAMES_VERSION_MAX]);
            let seen = match coordinator::dial(context, &group, version_max, rng).await {
                Ok(mut link) => see(context, &group, &mut link).await,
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
pub(super) async fn see(
    context: &ClientContext,
    group: &Group,
    link: &mut Link,
) -> Result<bool, Lost> {
    let version_max = link.version_max();
    let mut request = admin::offsets_of_group(&group.name(), version_max);
    request.require_stable = version_max >= SINGLE_VERSION;
    let asked = context.mark();
    let response = link.call(context, &request).await?;
    match found(response) {
        Ok(found) => {
            let seen = (0..PARTITIONS_MAX).map(|it| (it, found.get(&it).copied()));
            let offsets = seen.collect();
            context.note_group(group, GroupEvent::OffsetsSeen { asked, offsets });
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
