//! Reads logs and committed offsets. Whatever the target returns goes to the ledger.

use std::collections::BTreeMap;

use client::admin::{self, Committed, NAMES_VERSION_MAX, OffsetQuery, PartitionKey};
use mirror::Side;
use wire::messages::{fetch, offset_fetch};

use super::caller::Caller;
use super::ledger::{Observation, RECORDS};
use super::logs::{self, Found, Log};
use super::plan::GROUPS;
use crate::checkers::Violation;
use crate::harness::caller::Route;
use crate::harness::link::pause;

const FETCH_SIZE: i32 = 1 << 20;

const DOWNLOAD_WAIT_MS: i32 = 1_000;

/// All that a partition's leader serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) start: i64,
    pub(super) last_stable: i64,
    pub(super) end: i64,
    /// By offset. None is committed from the last stable offset on.
    pub(super) entries: BTreeMap<i64, Found>,
}

/// Follows the target's partitions with either isolation level, until its host is killed.
pub(super) async fn follow_logs(mut caller: Caller) {
    let mut positions: BTreeMap<(Log, bool), i64> = BTreeMap::new();
    loop {
        wait(&mut caller).await;
        let Some(key) = caller.pick(&caller.site().partitions()) else {
            continue;
        };
        let Some(log) = caller.site().log(&key) else {
            continue;
        };
        let is_read_committed = caller.rng.percent(60);
        let position = positions.entry((log, is_read_committed)).or_default();
        if let Some((_, _, next)) = read(&mut caller, &key, log, *position, is_read_committed).await
        {
            *position = next;
        } else if let Some(start) = list_offset(&mut caller, &key, OffsetQuery::Beginning).await {
            *position = start;
        }
    }
}

/// Polls the groups' offsets in the target, until its host is killed.
pub(super) async fn follow_groups(mut caller: Caller) {
    loop {
        wait(&mut caller).await;
        let group = caller.rng.pick(&GROUPS);
        offsets(&mut caller, group).await;
    }
}

async fn wait(caller: &mut Caller) {
    pause(&mut caller.rng, 5, caller.state.plan.reader_idle_max_ms).await;
    while caller.state.is_quiet.get() {
        pause(&mut caller.rng, 500, 1_000).await;
    }
}

/// Returns a group's offsets, or `None` if that failed.
pub(super) async fn offsets(
    caller: &mut Caller,
    group: &'static str,
) -> Option<BTreeMap<PartitionKey, Committed>> {
    let state = caller.state.clone();
    let mut logs = BTreeMap::new();
    // A coordinator that has not yet learned of a deletion shows the offsets of the old topic.
    for key in state.target.partitions() {
        let log = state.target.log(&key)?;
        if state.target.known_to_all.borrow().contains(&log.0) {
            logs.insert(key, log);
        }
    }
    let request = admin::offsets_of_group(group, NAMES_VERSION_MAX);
    let succeeds = |it: &offset_fetch::Response| it.groups.iter().all(|it| it.error_code == 0);
    let call = (&request, NAMES_VERSION_MAX);
    let response = caller.call_route(Route::Group(group.to_owned()), call, succeeds);
    let mut offsets = BTreeMap::new();
    for (key, committed) in admin::committed_offsets(response.await?).ok()? {
        let committed = committed.ok()?;
        // The response names the topic, so it must not have been replaced meanwhile.
        if caller.state.side == Side::Target
            && let Some(&log) = logs.get(&key)
            && state.target.log(&key) == Some(log)
        {
            state.observe(Observation::Offset(group, log, committed.clone()));
        }
        offsets.insert(key, committed);
    }
    Some(offsets)
}

/// Reads a whole partition until two readings agree, because compaction and retention go on.
pub(super) async fn contents(caller: &mut Caller, key: &PartitionKey) -> Contents {
    let mut previous = None;
    loop {
        match (Box::pin(read_all(caller, key, 0)).await, previous.take()) {
            (Some(contents), Some(previous)) if contents == previous => return contents,
            (Some(contents), _) => previous = Some(contents),
            (None, _) => pause(&mut caller.rng, 10, 50).await,
        }
    }
}

/// Reads from the leader's log start, or from `start_min` if that is higher.
pub(super) async fn read_all(
    caller: &mut Caller,
    key: &PartitionKey,
    start_min: i64,
) -> Option<Contents> {
    let log = caller.site().log(key)?;
    let mut contents = Contents {
        start: start_min.max(list_offset(caller, key, OffsetQuery::Beginning).await?),
        ..Contents::default()
    };
    let mut position = contents.start;
    for is_read_committed in [true, false] {
        loop {
            let (response, found, next) =
                read(caller, key, log, position, is_read_committed).await?;
            (contents.entries).extend(found.into_iter().map(|it| (it.offset, it)));
            contents.end = response.high_watermark;
            if is_read_committed {
                contents.last_stable = response.last_stable_offset;
            }
            if next == std::mem::replace(&mut position, next) {
                break;
            }
        }
    }
    Some(contents)
}

/// Returns the response, its entries from `from` on, and the offset to fetch next.
async fn read(
    caller: &mut Caller,
    key: &PartitionKey,
    log: Log,
    from: i64,
    is_read_committed: bool,
) -> Option<(fetch::PartitionResponse, Vec<Found>, i64)> {
    let response = fetch(caller, key, log, from, is_read_committed).await?;
    match logs::decode(&response, is_read_committed) {
        Ok((mut found, end)) => {
            found.retain(|it| it.offset >= from);
            if caller.state.side == Side::Target {
                (caller.state).observe(Observation::Fetched(log, found.clone()));
            }
            Some((response, found, end.unwrap_or(from)))
        }
        Err(what) => {
            let what = format!("{key:?} of the {:?} from {from}: {what}", caller.state.side);
            let checker = RECORDS;
            (caller.state).observe(Observation::Violation(Violation { checker, what }));
            None
        }
    }
}

/// Fetches from the caller's replica or the leader, and returns the response unless it has an error
/// or is empty because of a download.
pub(super) async fn fetch(
    caller: &mut Caller,
    key: &PartitionKey,
    (topic_id, partition): Log,
    fetch_offset: i64,
    is_read_committed: bool,
) -> Option<fetch::PartitionResponse> {
    let is_tiered = |caller: &Caller| {
        caller
            .site()
            .tier(key)
            .is_some_and(|it| fetch_offset < it.end().get())
    };
    let waits = is_tiered(caller);
    let request = fetch::Request {
        max_wait_ms: if waits { DOWNLOAD_WAIT_MS } else { 0 },
        min_bytes: waits.into(),
        max_bytes: FETCH_SIZE,
        isolation_level: is_read_committed.into(),
        topics: vec![fetch::Topic {
            topic: String::new(),
            topic_id,
            partitions: vec![fetch::Partition {
                partition,
                fetch_offset,
                partition_max_bytes: FETCH_SIZE,
                ..fetch::Partition::default()
            }],
        }],
        ..fetch::Request::default()
    };
    let leader = caller.site().leadership(key)?.0;
    let node = caller.state.replica.unwrap_or(leader);
    let response = caller.call(node, &request, i16::MAX).await?;
    let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
    let found = partitions.find(|it| it.error_code == 0)?;
    let end = if is_read_committed {
        found.last_stable_offset
    } else {
        found.high_watermark
    };
    let is_empty = found.records.as_deref().unwrap_or_default().is_empty();
    let is_downloading = is_empty && fetch_offset < end && is_tiered(caller);
    (!is_downloading).then_some(found)
}

pub(super) async fn list_offset(
    caller: &mut Caller,
    key: &PartitionKey,
    query: OffsetQuery,
) -> Option<i64> {
    let request = admin::list_offsets(std::slice::from_ref(key), query);
    let response = caller.call_leader(key, &request, i16::MAX).await?;
    Some(admin::offsets(response).remove(key)?.ok()??.get())
}
