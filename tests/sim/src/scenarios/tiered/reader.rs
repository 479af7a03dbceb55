//! Reads from any replica at any offset, and looks up offsets by time.

use client::admin::{self, OffsetQuery};
use client::consumer::aborted_filter;
use types::{ErrorCode, NodeId};
use wire::messages::{fetch, list_offsets};

use super::caller::Caller;
use super::ledger::{Lookup, Observation, decode};
use super::state::{PARTITIONS, TOPIC};
use crate::outcome::TierEvent;

const MAX_WAIT_MS: i32 = 100;

/// The number of fetches after one seek. A reader that gave up early would only fill the cache.
const FETCHES_MAX: usize = 30;

/// A node, and one of its partitions.
pub(super) type Replica = (NodeId, i32);

/// Works whenever clients may, until its host is killed.
pub(super) async fn run(mut caller: Caller) {
    loop {
        caller.begin().await;
        let index = caller.rng.pick(&PARTITIONS);
        if caller.rng.percent(30) {
            Box::pin(look_up(&mut caller, index)).await;
        } else {
            Box::pin(seek(&mut caller, index)).await;
        }
        caller.rest().await;
    }
}

/// Returns an offset that the log has reached, which may be just below its start.
pub(super) fn draw_offset(caller: &mut Caller, index: i32) -> i64 {
    let mut ledger = caller.state.ledger.borrow_mut();
    let log = ledger.log(index);
    let [start, end] = [(log.start - 2).max(0), log.end()].map(i64::cast_unsigned);
    caller.rng.between(start.min(end), end).cast_signed()
}

async fn seek(caller: &mut Caller, index: i32) -> Option<()> {
    let node = caller.rng.pick(&caller.state.replicas(index));
    let (mut from, is_read_committed) = (draw_offset(caller, index), caller.rng.percent(60));
    let mut left = caller.rng.between(1, 8);
    for _ in 0..FETCHES_MAX {
        let next = read(caller, (node, index), from, is_read_committed).await?;
        left -= u64::from(next > from);
        from = next;
        if left == 0 || !caller.state.is_open.get() {
            break;
        }
    }
    Some(())
}

/// Returns the offset to fetch next, which is `from` after an error, or `None` without a response.
pub(super) async fn read(
    caller: &mut Caller,
    (node, index): Replica,
    from: i64,
    is_read_committed: bool,
) -> Option<i64> {
    let request = fetch::Request {
        max_wait_ms: MAX_WAIT_MS,
        min_bytes: 1,
        isolation_level: is_read_committed.into(),
        topics: vec![fetch::Topic {
            topic: String::new(),
            topic_id: caller.state.id(index)?.topic,
            partitions: vec![fetch::Partition {
                partition: index,
                // This keeps a deposed leader from taking the offset for one above its end.
                current_leader_epoch: caller.state.leadership(index)?.1,
                fetch_offset: from,
                partition_max_bytes: caller.rng.pick(&[1, 500, 1 << 20]),
                ..fetch::Partition::default()
            }],
        }],
        ..fetch::Request::default()
    };
    let response = caller.call(node, &request, i16::MAX).await?;
    let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
    let (response, mut next) = (partitions.next()?, from);
    let invalid = |what: &str| Observation::Invalid(format!("node {node} at {from}: {what}"));
    let observation = match ErrorCode::from_wire(response.error_code) {
        Some(ErrorCode::None) => {
            let aborted = response.aborted_transactions;
            let filter = is_read_committed.then(|| aborted_filter(aborted));
            match decode(response.records.as_deref().unwrap_or_default(), filter) {
                Ok(found) => {
                    next = found.last().map_or(from, |it| it.offset + 1);
                    for record in &found {
                        let place = ((TOPIC, index), record.offset);
                        (caller.state.bucket.census).count_served(TierEvent::Fetch, node, place);
                    }
                    Observation::Fetched(from, found)
                }
                Err(what) => invalid(&what),
            }
        }
        Some(ErrorCode::OffsetOutOfRange) => Observation::OutOfRange(from),
        Some(ErrorCode::CorruptMessage) if !caller.state.context.has_damage.get() => {
            invalid("the records are reported as corrupt")
        }
        _ => return Some(from),
    };
    caller.state.observe(index, observation);
    Some(next)
}

pub(super) async fn look_up(caller: &mut Caller, index: i32) -> Option<()> {
    let (state, offset) = (caller.state.clone(), draw_offset(caller, index));
    let percent = if state.busy.get() > 0 { 80 } else { 30 };
    let (timestamp, end) = {
        let mut ledger = state.ledger.borrow_mut();
        let log = ledger.log(index);
        let (number, end) = (log.entries.get(&offset).copied().flatten(), log.end());
        let timestamp = number.map(|it| ledger.written[it].timestamp);
        (timestamp.filter(|_| caller.rng.percent(percent)), end)
    };
    let (leader, epoch) = state.leadership(index)?;
    let mut request = admin::list_offsets(&[(TOPIC.to_owned(), index)], OffsetQuery::End);
    request.timeout_ms = 1_000;
    let partition = &mut request.topics[0].partitions[0];
    partition.current_leader_epoch = epoch;
    partition.timestamp = timestamp.unwrap_or(list_offsets::MAX_TIMESTAMP);
    let response = caller.call(leader, &request, i16::MAX).await?;
    let mut partitions = response.topics.into_iter().flat_map(|it| it.partitions);
    let result = partitions.find(|it| it.error_code == 0)?;
    let lookup = Lookup {
        timestamp,
        end,
        is_busy: state.busy.get() > 0,
        found: (result.offset >= 0).then_some((result.offset, result.timestamp)),
    };
    state.observe(index, Observation::LookedUp(lookup));
    Some(())
}
