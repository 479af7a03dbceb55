//! Compares the mirrors that may have missed tombstones or markers with their sources, one
//! partition at a time.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::BrokerError;
use types::{ErrorCode, Offset, OffsetRange};

use super::comparison::{Comparison, Difference};
use super::machine::{Lane, Side};
use super::partitions::{Copier, Shared};
use super::reads::{self, FetchLimits};
use super::report::Problem;
use super::tombstones::{Generation, Verdict};

/// The number of suspect keys, each of which takes about 80 bytes.
const KEYS_MAX: usize = 1 << 19;

const FETCH_SIZE_MAX: usize = 1 << 20;

/// A comparison starts over after so many fetches in a row without a batch.
const FAILURES_MAX: u32 = 40;

pub(super) async fn run(copier: Rc<Copier>) {
    let io = &copier.clusters.io;
    loop {
        io.sleep(copier.clusters.options.interval).await;
        for shared in due_partitions(&copier) {
            if let Err(problem) = Box::pin(audit(&copier, &shared)).await {
                io.warn(format!("a mirror cannot be compared yet: {problem}"));
            }
        }
    }
}

fn due_partitions(copier: &Copier) -> Vec<Shared> {
    let topics = copier.topics.borrow();
    let entries = topics.iter().flat_map(BTreeMap::values);
    let partitions = entries.flat_map(|it| &it.partitions);
    partitions.filter(|it| due(it).is_some()).cloned().collect()
}

/// Returns the generation and the range of the comparison that a partition needs.
fn due(shared: &Shared) -> Option<(Generation, OffsetRange)> {
    let partition = shared.borrow();
    let copy = partition.copy_bounds?;
    let generation = partition.tombstones.due_comparison(copy)?;
    let start = copy.start.max(partition.source_bounds?.start);
    let range = OffsetRange {
        start: Offset::new(start)?,
        end: Offset::new(copy.stable.max(start))?,
    };
    (!partition.is_stopped()).then_some((generation, range))
}

async fn audit(copier: &Copier, shared: &Shared) -> Result<(), Problem> {
    let Some((generation, range)) = due(shared) else {
        return Ok(());
    };
    let mut verdict = Verdict::Equal;
    if let Some(difference) = compare(copier, shared, range).await? {
        // The source may have removed a tombstone during the reading, which happens only once.
        if compare(copier, shared, range).await?.as_ref() != Some(&difference) {
            return Ok(());
        }
        let (topic, index) = shared.borrow().source.key.clone();
        let text = format!("{topic} partition {index} differs from its source: {difference}");
        copier.clusters.io.warn(text);
        verdict = Verdict::Different;
    }
    let tombstones = &mut shared.borrow_mut().tombstones;
    tombstones.finish_comparison(generation, verdict);
    Ok(())
}

/// Returns the first difference.
async fn compare(
    copier: &Copier,
    shared: &Shared,
    range: OffsetRange,
) -> Result<Option<String>, Problem> {
    let mut comparison = Comparison::new(range, true, KEYS_MAX);
    let mut failures = 0;
    loop {
        match comparison.advance() {
            Ok(true) => return Ok(None),
            Ok(false) => {}
            Err(error @ Difference::Unreadable { .. }) => {
                return Err(Problem::of(&*shared.borrow().source.key.0, &error));
            }
            Err(difference) => return Ok(Some(difference.to_string())),
        }
        for side in Side::BOTH {
            match read(copier, shared, side, &mut comparison).await {
                Ok(has_read) => failures *= u32::from(!has_read),
                Err(problem) if failures >= FAILURES_MAX => return Err(problem),
                Err(_) => {
                    failures += 1;
                    let clusters = &copier.clusters;
                    clusters.io.sleep(clusters.options.backoff).await;
                }
            }
        }
    }
}

/// Fetches what the comparison wants from one side, and returns whether that was anything.
async fn read(
    copier: &Copier,
    shared: &Shared,
    side: Side,
    comparison: &mut Comparison,
) -> Result<bool, Problem> {
    let Some(offset) = comparison.wanted(side) else {
        return Ok(false);
    };
    let remote = copier.clusters.side(side);
    let place = match side {
        Side::Source => shared.borrow().source.clone(),
        Side::Target => shared.borrow().target.clone(),
    };
    let leader = (place.leader).ok_or_else(|| reads::leaderless(remote, &place))?;
    let limits = FetchLimits {
        size_max: FETCH_SIZE_MAX,
        partition_size_max: FETCH_SIZE_MAX,
        wait: Duration::ZERO,
        is_read_committed: true,
    };
    let wants = [(&place, offset.get())];
    let mut responses = reads::fetch(remote, (leader.node, Lane::Admin), &wants, limits).await?;
    let (topic, index) = &place.key;
    let silent = || {
        Problem(format!(
            "{side} sent no records of {topic} partition {index}"
        ))
    };
    let response = responses.pop().flatten().ok_or_else(silent)?;
    if let Some(error) = BrokerError::of(response.error_code, None) {
        let refusal = reads::refusal(remote, &place, &error);
        if error.known() != Some(ErrorCode::OffsetOutOfRange) {
            return Err(refusal);
        }
        let start = reads::starts(remote, std::slice::from_ref(&place)).await;
        let start = start.into_iter().flatten().find_map(Offset::new);
        comparison.skip_to(start.filter(|&it| it > offset).ok_or(refusal)?);
        return Ok(true);
    }
    if side == Side::Source {
        copier.throttle(response.records.as_ref().map_or(0, bytes::Bytes::len));
        let until = copier.throttled_until.get();
        remote.io.wait(Some(until), || false).await;
    }
    let has_batch = comparison.handle_fetch(side, response);
    let has_batch = has_batch.map_err(|it| Problem::of(&**topic, &it))?;
    let has_moved = has_batch || comparison.wanted(side).is_none();
    has_moved.then_some(true).ok_or_else(silent)
}
