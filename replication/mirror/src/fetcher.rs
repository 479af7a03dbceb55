//! Fetches from one node of the source, and leaves chunks for the appenders.
//!
//! Partitions that are known to be behind are fetched back to back. The others are in a *sweep* of
//! all partitions, whose pause grows with their number, so that 10,000 quiet partitions cost the
//! source little without a fetch session.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::BrokerError;
use types::{ErrorCode, Monotonic, NodeId};
use wire::messages::fetch::PartitionResponse;

use super::batches::{self, Cut};
use super::bounds::Bounds;
use super::machine::{Lane, Side};
use super::partitions::{Chunk, Copier, Cursor, FETCHING_SIZE_MAX, Partition, Shared};
use super::reads::{self, FetchLimits};
use super::remote::Place;
use super::report::{Problem, Stop};
use super::results::{Findings, Question, Situation};
use super::tombstones::Fetch;
use crate::mutants::{Mutant, is_on};

/// The longest that the source holds a sweep that finds nothing.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The pause between sweeps, and what each partition adds to it.
const SWEEP_PAUSE: Duration = Duration::from_millis(10);
const SWEEP_PAUSE_PER_PARTITION: Duration = Duration::from_micros(50);

/// The pause after a fetch that found nothing and could not wait on the source.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

/// The fewest partitions that a fetch between sweeps asks for, if so many are behind.
const WIDTH_MIN: usize = 16;

/// Under a rate limit, one fetch takes at most this fraction of a second's allowance.
const FETCHES_PER_SECOND_MIN: usize = 4;

/// One partition of a fetch.
struct Want {
    partition: Shared,
    attempt: u64,
    place: Place,
    offset: i64,
}

struct Fetcher {
    copier: Rc<Copier>,
    node: NodeId,
    sweep_at: Monotonic,
    /// The most partitions in the next fetch between sweeps.
    width: usize,
    /// The number of fetches so far.
    count: u64,
    /// The time at which the last fetch was sent.
    sent: Monotonic,
}

pub(super) async fn run(copier: Rc<Copier>, node: NodeId) {
    let mut fetcher = Fetcher {
        copier,
        node,
        sweep_at: Monotonic::ZERO,
        width: WIDTH_MIN,
        count: 0,
        sent: Monotonic::ZERO,
    };
    while let Some(partitions) = fetcher.copier.led_by(Side::Source, node) {
        fetcher.step(&partitions).await;
    }
}

impl Fetcher {
    async fn step(&mut self, partitions: &[Shared]) {
        let copier = Rc::clone(&self.copier);
        let (source, now) = (&copier.clusters.source, copier.now());
        if now < copier.throttled_until.get() {
            return source
                .io
                .sleep(copier.throttled_until.get().since(now))
                .await;
        }
        let (is_sweep, seen) = (now >= self.sweep_at, copier.version());
        let (wants, may_wait) = self.choose(partitions, is_sweep);
        if wants.is_empty() {
            return copier
                .await_change(seen, (!is_sweep).then_some(self.sweep_at))
                .await;
        }
        let asked: Vec<_> = wants.iter().map(|it| (&it.place, it.offset)).collect();
        let route = (self.node, Lane::Records);
        self.sent = now;
        let responses = match reads::fetch(source, route, &asked, self.limits(may_wait)).await {
            Ok(responses) => responses,
            Err(problem) => return copier.lose_node(Side::Source, self.node, &problem),
        };
        let size = self.receive(&wants, responses).await;
        if is_sweep {
            let count = u32::try_from(wants.len()).unwrap_or(u32::MAX);
            let pause = SWEEP_PAUSE + SWEEP_PAUSE_PER_PARTITION * count;
            self.sweep_at = copier.now().after(pause);
        }
        if size == 0 && !may_wait {
            let deadline = copier.now().after(IDLE_PAUSE);
            copier.await_change(seen, Some(deadline)).await;
        }
    }

    /// Returns the partitions to fetch, and whether the source may hold the fetch. It may not if
    /// that would delay a partition that is left out.
    fn choose(&self, partitions: &[Shared], is_sweep: bool) -> (Vec<Want>, bool) {
        let full = self.copier.full_nodes();
        let (mut order, mut may_wait) = (Vec::new(), is_sweep);
        for (position, shared) in partitions.iter().enumerate() {
            let partition = shared.borrow();
            if partition.is_held() {
                continue;
            }
            let has_room = (partition.target.leader).is_some_and(|it| !full.contains(&it.node));
            let is_idle = partition.chunk.is_none() && !partition.results.is_reading();
            let cursor = partition.cursor.filter(|_| has_room && is_idle);
            let Some(cursor) = cursor else {
                may_wait = false;
                continue;
            };
            let bounds = partition.source_bounds;
            let offset = next_offset(cursor).max(bounds.map_or(0, |it| it.start));
            let is_behind = bounds.is_some_and(|it| next_offset(cursor) < it.end);
            may_wait &= !is_behind && bounds.is_some();
            if is_sweep || is_behind {
                order.push((partition.served, position, offset));
            }
        }
        order.sort_unstable();
        if !is_sweep {
            order.truncate(self.width);
        }
        let wants = order.into_iter().map(|(_, position, offset)| {
            let partition = partitions[position].borrow();
            Want {
                partition: Rc::clone(&partitions[position]),
                attempt: partition.attempt,
                place: partition.source.clone(),
                offset,
            }
        });
        (wants.collect(), may_wait)
    }

    fn limits(&self, may_wait: bool) -> FetchLimits {
        let options = &self.copier.clusters.options;
        let rate = options.rate_max.and_then(|it| usize::try_from(it).ok());
        let total = rate.map_or(usize::MAX, |rate| rate / FETCHES_PER_SECOND_MIN);
        let share = total.min(FETCHING_SIZE_MAX) / self.copier.node_count(Side::Source);
        let size_max = share.min(options.fetch_size_max).max(1);
        let wait = WAIT_MAX.min(options.request_timeout / 4);
        FetchLimits {
            size_max,
            // Each partition that reaches its limit ends in a partial batch, which is wasted.
            partition_size_max: size_max,
            wait: if may_wait { wait } else { Duration::ZERO },
            is_read_committed: false,
        }
    }

    /// Handles a response, and returns the size of its records.
    async fn receive(
        &mut self,
        wants: &[Want],
        responses: Vec<Option<PartitionResponse>>,
    ) -> usize {
        let records = responses.iter().flatten().flat_map(|it| &it.records);
        let sizes = records.map(Bytes::len).filter(|&size| size > 0);
        let (served, size) = sizes.fold((0, 0), |(count, sum), size| (count + 1, sum + size));
        self.width = WIDTH_MIN.max(2 * served);
        self.count += 1;
        self.copier.throttle(size);
        let mut outside = Vec::new();
        for (want, response) in wants.iter().zip(responses) {
            let partition = &mut *want.partition.borrow_mut();
            let cursor = partition
                .cursor
                .filter(|_| partition.attempt == want.attempt);
            let Some((cursor, response)) = cursor.zip(response) else {
                continue;
            };
            match BrokerError::of(response.error_code, None) {
                None if response.high_watermark >= cursor.end => {
                    self.accept(partition, cursor, (want.offset, response), size);
                }
                Some(error) if error.known() != Some(ErrorCode::OffsetOutOfRange) => {
                    self.copier
                        .refuse((Side::Source, "serve"), &error, partition);
                }
                _ => outside.push(want),
            }
        }
        self.read_results(wants).await;
        self.locate(&outside).await;
        size
    }

    fn accept(
        &self,
        partition: &mut Partition,
        cursor: Cursor,
        (offset, response): (i64, PartitionResponse),
        response_size: usize,
    ) {
        let bounds = Bounds {
            start: response.log_start_offset.max(0),
            stable: response.last_stable_offset,
            end: response.high_watermark,
        };
        partition.source_bounds = Some(bounds);
        let fetched = response.records.unwrap_or_default();
        let mut cut = match batches::cut(&fetched, cursor.end, bounds.end) {
            Ok(cut) => cut,
            Err(stop) => {
                partition.remember(&stop);
                return self.copier.stop(partition, stop);
            }
        };
        if let Some(end) = cut.beyond {
            if let Some(stop) = partition.suspect(end, bounds.end) {
                self.copier.stop(partition, stop);
            }
            return;
        }
        let (Some(next), Some(leader)) = (
            advance(cursor, offset, bounds, &cut),
            partition.target.leader,
        ) else {
            return;
        };
        let Some(next) = self.check(partition, cursor, next, &mut cut, bounds) else {
            return;
        };
        partition.cursor = Some(next);
        if next == cursor {
            // An empty copy has nothing to compare.
            let is_empty = (partition.copy_bounds).is_some_and(|it| it.start == cursor.end);
            if is_empty || is_on(Mutant::ResumeNotCompared) {
                partition.confirm_without_records(cursor.end);
            }
            return;
        }
        let own = |bytes| detach(bytes, response_size);
        let resumed = if cut.records.is_empty() {
            next.end
        } else {
            cut.offsets.start
        };
        let size = cut.records.len() + cut.last.as_ref().map_or(0, Bytes::len);
        partition.served = self.count;
        partition.chunk = Some(Chunk {
            expected_end: cursor.end,
            last: cut.last.map(own),
            skipped: cursor.end..if bounds.start > cursor.end {
                resumed
            } else {
                cursor.end
            },
            records: own(cut.records),
            start: next.start,
            source: bounds,
            charge: self.copier.charge(leader.node, size),
        });
        self.copier.announce_change();
    }

    /// Cuts off what must wait, and returns the cursor that replaces `next`, or `None` if nothing
    /// of the fetch can be used.
    fn check(
        &self,
        partition: &mut Partition,
        cursor: Cursor,
        next: Cursor,
        cut: &mut Cut,
        source: Bounds,
    ) -> Option<Cursor> {
        let admitted = admit(partition, cursor, next, cut);
        let next = admitted
            .map_err(|stop| self.copier.stop(partition, stop))
            .ok()?;
        let fetch = Fetch {
            sent: self.sent,
            now: self.copier.now(),
            source,
            start: cursor.start,
            end: cursor.end,
            committed: partition.copy_bounds.map_or(0, |it| it.end),
        };
        if !partition.tombstones.admit(cut, fetch) {
            return None;
        }
        let start = self.hold_start(partition, cursor, next, source.start);
        Some(Cursor { start, ..next })
    }

    /// Returns the log start that the copy gets in place of that of `next`.
    fn hold_start(
        &self,
        partition: &mut Partition,
        cursor: Cursor,
        next: Cursor,
        source_start: i64,
    ) -> i64 {
        // Records before a gap would let a group pass the gap unnoticed. Those of a transaction
        // that the copy cannot end, or of another history, would keep the copy from going on.
        let is_stuck = |copy: Bounds| copy.end == next.end && copy.stable < next.start;
        if source_start > cursor.end
            || partition.copy_bounds.is_some_and(is_stuck)
            || partition.has_difference()
        {
            partition.hold.release(source_start);
        }
        // Another copier may have been faster.
        partition.hold.release(cursor.start);
        let allowed = self.copier.follow_start(partition, source_start);
        next.start.min(allowed).max(cursor.start)
    }

    /// Reads the results that markers wait for. Each partition gets a task, because its objects may
    /// be slow.
    async fn read_results(&self, wants: &[Want]) {
        let mut readings = Vec::new();
        let mut places = Vec::new();
        for want in wants {
            if let Some(question) = want.partition.borrow_mut().results.begin_reading() {
                readings.push((Rc::clone(&want.partition), want.attempt, question));
                places.push(want.place.clone());
            }
        }
        let ends = reads::tiered_ends(&self.copier.clusters.source, &places).await;
        for ((partition, attempt, question), end) in readings.into_iter().zip(ends) {
            let copier = Rc::clone(&self.copier);
            self.copier.clusters.io.spawn(async move {
                let findings = examine(&copier, &partition, attempt, &question, end).await;
                partition.borrow_mut().results.finish_reading(findings);
                copier.announce_change();
            });
        }
    }

    /// Finds out why the source's log does not contain the offsets that were fetched.
    async fn locate(&self, wants: &[&Want]) {
        let copier = &self.copier;
        let places: Vec<Place> = wants.iter().map(|it| it.place.clone()).collect();
        let found = reads::bounds(&copier.clusters.source, &places).await;
        for (want, bounds) in wants.iter().zip(found) {
            let partition = &mut *want.partition.borrow_mut();
            let Some(cursor) = partition
                .cursor
                .filter(|_| partition.attempt == want.attempt)
            else {
                continue;
            };
            // These bounds are of whichever topic has the name now, so they only choose the offset
            // of the next fetch.
            partition.source_bounds = bounds.as_ref().ok().copied();
            match bounds {
                Ok(it) if it.end < cursor.end => {
                    copier.stop(partition, batches::shorter(it.end, cursor.end));
                }
                Ok(it) if it.start > want.offset => copier.announce_change(),
                // A new leader's high watermark can lag for a moment.
                _ => copier.retry(Side::Source, partition),
            }
        }
    }
}

/// Examines a marker once the batches before it are appended. Returns `None` if the attempt ends.
async fn examine(
    copier: &Copier,
    partition: &Shared,
    attempt: u64,
    question: &Question,
    tiered_end: Result<i64, Problem>,
) -> Option<Findings> {
    let clusters = &copier.clusters;
    let has_ended = || partition.borrow().attempt != attempt;
    let is_reached = || {
        let copy = partition.borrow().copy_bounds;
        copy.is_some_and(|it| it.end >= question.open.end)
    };
    clusters.io.wait(None, || has_ended() || is_reached()).await;
    if has_ended() {
        return None;
    }
    let source = partition.borrow().source.clone();
    let copy = partition.borrow().target.clone();
    let findings = async {
        question
            .examine(clusters, &source, &copy, tiered_end?)
            .await
    }
    .await;
    if let Err(problem) = &findings {
        let kind = "unread results".to_owned();
        clusters.io.warn_of(kind, problem.to_string());
        copier.retry(Side::Source, &mut partition.borrow_mut());
    }
    findings.ok()
}

/// Ends a cut before a marker that must wait, and returns the cursor that replaces `next`.
fn admit(
    partition: &mut Partition,
    cursor: Cursor,
    next: Cursor,
    cut: &mut Cut,
) -> Result<Cursor, Stop> {
    if cut.records.is_empty() {
        return Ok(next);
    }
    let stable = partition.copy_bounds.map_or(0, |it| it.stable);
    let situation = Situation {
        leader_epoch: partition.source.epoch(),
        end: cursor.end,
        open_from: stable.max(cursor.start),
        source_start: partition.source_bounds.map_or(0, |it| it.start),
    };
    partition.results.admit(cut, situation)?;
    let end = cut.offsets.end;
    let start = next.start.min(end);
    Ok(Cursor { start, end, ..next })
}

/// Copies a small slice, which would keep the whole response in memory for as long as its own
/// target node takes.
fn detach(bytes: Bytes, response_size: usize) -> Bytes {
    if bytes.len() >= response_size / 4 * 3 {
        bytes
    } else {
        Bytes::copy_from_slice(&bytes)
    }
}

fn next_offset(cursor: Cursor) -> i64 {
    cursor.end - i64::from(cursor.needs_last)
}

/// Returns the cursor after a fetch at `offset`, or `None` if the fetch cannot be used.
fn advance(cursor: Cursor, offset: i64, source: Bounds, cut: &Cut) -> Option<Cursor> {
    // The fetch passed over offsets that the source turns out to have.
    if offset > next_offset(cursor).max(source.start) {
        return None;
    }
    let end = if !cut.records.is_empty() {
        cut.offsets.end
    } else if source.start == source.end {
        source.end
    } else if cut.last.is_some() || (offset == cursor.end && !cursor.needs_last) {
        cursor.end
    } else if source.start == cursor.end {
        // The source has deleted the batch to compare with.
        cursor.end
    } else {
        return None;
    };
    Some(Cursor {
        start: cursor.start.max(source.start.min(end)),
        end,
        needs_last: false,
    })
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Advances a copy of the offsets 0 to 9, and returns its new start and end.
    fn after(
        needs_last: bool,
        offset: i64,
        source: Range<i64>,
        offsets: Range<i64>,
    ) -> Option<Range<i64>> {
        let cursor = Cursor {
            start: 0,
            end: 10,
            needs_last,
        };
        let bounds = Bounds {
            start: source.start,
            stable: source.end,
            end: source.end,
        };
        let cut = Cut {
            last: None,
            records: offsets.clone().map(|_| 0).collect(),
            offsets,
            beyond: None,
        };
        advance(cursor, offset, bounds, &cut).map(|it| it.start..it.end)
    }

    #[test]
    fn the_log_start_follows_the_source_but_never_passes_the_copy() {
        assert_eq!(after(false, 10, 4..10, 10..10), Some(4..10));
        assert_eq!(after(false, 25, 25..40, 20..30), Some(25..30));
        assert_eq!(after(true, 25, 25..25, 10..10), Some(25..25));
        assert_eq!(after(true, 10, 10..10, 10..10), Some(10..10));
    }

    #[test]
    fn a_response_without_records_neither_skips_nor_counts_as_compared() {
        assert_eq!(after(false, 25, 25..40, 10..10), None);
        assert_eq!(after(true, 9, 0..40, 10..10), None);
    }

    #[test]
    fn nothing_is_skipped_if_the_source_has_a_lower_start_than_before() {
        assert_eq!(after(false, 25, 5..40, 25..30), None);
        assert_eq!(after(true, 10, 5..40, 10..30), None);
    }
}
