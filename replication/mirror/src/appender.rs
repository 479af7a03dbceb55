//! Appends chunks on one node of the target, and asks it where the copies end.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::BrokerError;
use client::admin::milliseconds;
use types::{ErrorCode, Monotonic, NodeId};
use wire::messages::mirror_append::{self, ANY_END, PartitionResult};

use super::batches;
use super::bounds::Bounds;
use super::machine::{Lane, Side};
use super::partitions::{Chunk, Copier, Cursor, Partition, Shared};
use super::reads::{self, Sampler};
use super::remote::{Place, by_topic};
use super::report::{State, Stop};
use crate::mutants::{Mutant, is_on};

/// The size from which a request takes no further chunk.
const REQUEST_SIZE_MAX: usize = 8 << 20;

/// The most idle copies whose bounds are checked in one interval. They take turns, because a
/// request for thousands would delay the records in it.
const CONFIRMED_MAX: usize = 256;

/// The time for which a copy may lag before the target reports it, on top of two turns of checks.
const LAG_TIME_MAX: Duration = Duration::from_secs(20);

/// One partition of a request.
struct Job {
    partition: Shared,
    attempt: u64,
    place: Place,
    work: Work,
}

enum Work {
    /// Asks for the bounds, to start from them. It may carry the source's log start.
    Locate(Option<i64>),
    /// Asks for the bounds of an idle copy, which another copier or a restore may have changed.
    Confirm(Cursor),
    Append(Chunk),
}

impl Job {
    fn is_current(&self) -> bool {
        self.partition.borrow().attempt == self.attempt
    }

    fn chunk(&self) -> Option<&Chunk> {
        match &self.work {
            Work::Append(chunk) => Some(chunk),
            Work::Locate(_) | Work::Confirm(_) => None,
        }
    }

    fn log_start(&self) -> Option<i64> {
        match &self.work {
            Work::Locate(start) => *start,
            Work::Confirm(_) => None,
            Work::Append(chunk) => Some(chunk.start),
        }
    }

    /// Fails the job unless its chunk may continue the copy after this comparison.
    fn weigh(&self, copier: &Copier, compared: Result<bool, Stop>) {
        if !self.is_current() {
            return;
        }
        // No history can be joined with records that the source has deleted.
        let is_trimmed = self.chunk().is_some_and(|it| it.start >= it.expected_end);
        let compared = compared.map(|is_equal| is_equal || is_trimmed);
        let weighed = self.partition.borrow_mut().weigh(compared);
        if let Err(stop) = weighed {
            self.fail(copier, stop);
        }
    }

    /// Ends the partition's attempt, which takes the job out of the request.
    fn fail(&self, copier: &Copier, stop: Stop) {
        if !self.is_current() {
            return;
        }
        let partition = &mut self.partition.borrow_mut();
        if stop.state == State::Unknown {
            copier.clusters.io.warn(stop.reason);
            copier.retry(Side::Target, partition);
        } else {
            copier.stop(partition, stop);
        }
    }
}

pub(super) async fn run(copier: Rc<Copier>, node: NodeId) {
    let interval = copier.clusters.options.interval;
    let (mut confirm_at, mut first, mut confirmed) = (copier.now().after(interval), 0, 0);
    while let Some(partitions) = copier.led_by(Side::Target, node) {
        let mut confirms = 0..0;
        if copier.now() >= confirm_at {
            confirm_at = copier.now().after(interval);
            let next = if confirmed < partitions.len() {
                confirmed
            } else {
                0
            };
            confirmed = next + CONFIRMED_MAX;
            confirms = next..confirmed;
        }
        let (mut jobs, retry_at) = choose(&partitions, &mut first, copier.now(), &confirms);
        if jobs.is_empty() {
            let deadline = retry_at.map_or(confirm_at, |it| it.min(confirm_at));
            copier.await_change(copier.version(), Some(deadline)).await;
            continue;
        }
        // The fetchers can read the next chunks while these are appended.
        copier.announce_change();
        compare(&copier, &jobs).await;
        bridge(&copier, &mut jobs).await;
        add_starts(&copier, &mut jobs).await;
        jobs.retain(Job::is_current);
        if !jobs.is_empty() {
            let turns = 2 * partitions.len().div_ceil(CONFIRMED_MAX);
            let fresh_for = LAG_TIME_MAX + interval * u32::try_from(turns).unwrap_or(u32::MAX);
            append(&copier, node, jobs, fresh_for).await;
        }
        copier.announce_change();
    }
}

/// Takes the work that is due, and returns the time at which more will be. `first` moves on to the
/// first partition whose chunk did not fit.
fn choose(
    partitions: &[Shared],
    first: &mut usize,
    now: Monotonic,
    confirms: &Range<usize>,
) -> (Vec<Job>, Option<Monotonic>) {
    let (mut jobs, mut size, mut retry_at, mut left_out) = (Vec::new(), 0, None, None);
    for position in (0..partitions.len()).map(|it| (it + *first) % partitions.len()) {
        let partition = &mut *partitions[position].borrow_mut();
        let chunk = partition.chunk.take_if(|_| size < REQUEST_SIZE_MAX);
        let work = match (chunk, partition.cursor) {
            (Some(chunk), _) => {
                size += chunk.charge.size;
                Work::Append(chunk)
            }
            _ if partition.chunk.is_some() => {
                left_out.get_or_insert(position);
                continue;
            }
            (None, Some(cursor)) if confirms.contains(&position) => Work::Confirm(cursor),
            (None, Some(_)) => continue,
            (None, None) if partition.retry_at <= now => Work::Locate(None),
            (None, None) => {
                retry_at = retry_at.into_iter().chain([partition.retry_at]).min();
                continue;
            }
        };
        jobs.push(Job {
            partition: Rc::clone(&partitions[position]),
            attempt: partition.attempt,
            place: partition.target.clone(),
            work,
        });
    }
    *first = left_out.unwrap_or(0);
    (jobs, retry_at)
}

/// Compares the source's batches before the chunks with the last batches of the copies.
async fn compare(copier: &Copier, jobs: &[Job]) {
    let (mut lasts, mut wants) = (Vec::new(), Vec::new());
    for job in jobs {
        let Some(chunk) = job.chunk() else { continue };
        if let Some(last) = &chunk.last {
            lasts.push((job, last));
            wants.push((&job.place, chunk.expected_end - 1));
        } else {
            job.weigh(copier, Ok(false));
        }
    }
    let mut sampler = Sampler::new(&copier.clusters.target, &wants);
    while let Some(samples) = sampler.next().await {
        for (position, bytes) in samples {
            let (job, last) = lasts[position];
            let bytes = bytes.map_err(Stop::from);
            job.weigh(copier, bytes.and_then(|it| batches::compare(last, &it)));
        }
    }
}

/// Puts the batches for skipped offsets before the records of each chunk that has some.
async fn bridge(copier: &Copier, jobs: &mut [Job]) {
    let skips = |job: &&mut Job| job.chunk().is_some_and(|it| !it.skipped.is_empty());
    let jobs: Vec<&mut Job> = jobs.iter_mut().filter(skips).collect();
    let places: Vec<Place> = jobs.iter().map(|it| it.place.clone()).collect();
    let open = reads::open_transactions(&copier.clusters.target, &places).await;
    for (job, open) in jobs.into_iter().zip(open) {
        let Work::Append(chunk) = &mut job.work else {
            continue;
        };
        let bridged = open.map_err(Stop::from).and_then(|mut open| {
            // Later transactions come from another copier, whose append makes this one fail.
            open.retain(|it| it.current_txn_start_offset < chunk.expected_end);
            if is_on(Mutant::SkippedMarkerLeftOpen) {
                open.clear();
            }
            batches::bridge(chunk.skipped.clone(), &open)
        });
        match bridged {
            Ok(mut bytes) => {
                bytes.extend_from_slice(&chunk.records);
                chunk.records = bytes.into();
            }
            Err(stop) => job.fail(copier, stop),
        }
    }
}

/// Gives the source's log start to the probes of copies that may wait for disk space. A probe fails
/// until the whole copy is committed, so no chunk would bring it.
async fn add_starts(copier: &Copier, jobs: &mut [Job]) {
    let (mut starts, mut places) = (Vec::new(), Vec::new());
    for job in jobs {
        let partition = job.partition.borrow();
        if let Work::Locate(start) = &mut job.work
            && partition.is_stalled
            && !partition.is_diverged()
        {
            starts.push((start, Rc::clone(&job.partition)));
            places.push(partition.source.clone());
        }
    }
    let found = reads::starts(&copier.clusters.source, &places).await;
    for ((start, partition), found) in starts.into_iter().zip(found) {
        let partition = &mut partition.borrow_mut();
        *start = found.ok().map(|it| copier.follow_start(partition, it));
    }
}

async fn append(copier: &Copier, node: NodeId, jobs: Vec<Job>, fresh_for: Duration) {
    let target = &copier.clusters.target;
    let partitions = jobs.iter().map(|job| {
        let chunk = job.chunk();
        let is_caught_up = job.partition.borrow().is_caught_up();
        let partition = mirror_append::Partition {
            partition_index: job.place.key.1,
            current_leader_epoch: job.place.epoch(),
            expected_end_offset: chunk.map_or(ANY_END, |it| it.expected_end),
            log_start_offset: job.log_start().unwrap_or(-1),
            records: chunk.map_or_else(Bytes::new, |it| it.records.clone()),
            fresh_for_ms: if is_caught_up {
                milliseconds(fresh_for)
            } else {
                0
            },
        };
        (&job.place, partition)
    });
    let request = mirror_append::Request {
        timeout_ms: milliseconds(target.timeout / 2),
        topics: by_topic(partitions, |place, partitions| mirror_append::Topic {
            topic_id: place.id,
            partitions,
        }),
    };
    let response = match target
        .call_on(node, Lane::Records, (request, i16::MAX))
        .await
    {
        Ok(response) => response,
        Err(error) => return copier.lose_node(Side::Target, node, &target.failure(node, &error)),
    };
    target.warn_if_throttled(response.throttle_time_ms);
    let mut results = response.topics.into_iter().flat_map(|it| it.partitions);
    for job in jobs {
        let result = results
            .next()
            .filter(|it| it.partition_index == job.place.key.1);
        let outcome = result.map_or_else(|| Err(ErrorCode::UnknownServerError.into()), bounds_of);
        if let (Ok(bounds), Some(chunk)) = (&outcome, job.chunk()) {
            count(copier, &job.place, chunk, bounds.end);
        }
        if job.is_current() {
            let partition = &mut job.partition.borrow_mut();
            match outcome {
                Ok(bounds) => accept(copier, partition, &job.work, bounds),
                Err(error) => refuse(copier, partition, &error),
            }
        }
    }
}

fn bounds_of(result: PartitionResult) -> Result<Bounds, BrokerError> {
    BrokerError::check(result.error_code, result.error_message)?;
    Ok(Bounds {
        start: result.log_start_offset,
        stable: result.last_stable_offset,
        end: result.log_end_offset,
    })
}

fn count(copier: &Copier, place: &Place, chunk: &Chunk, end: i64) {
    let (first, next) = (chunk.skipped.start, chunk.skipped.end);
    let counters = &mut *copier.counters.borrow_mut();
    counters.copied_bytes += chunk.records.len() as u64;
    counters.copied_offsets += u64::try_from(end.saturating_sub(next)).unwrap_or(0);
    if 0 < first && first < next {
        let ((topic, index), last) = (&place.key, next - 1);
        let text = format!(
            "{topic} partition {index}: the source deleted the offsets {first} to {last} before \
             they were copied"
        );
        // Streams trims its repartition topics every few seconds.
        (copier.clusters.io).warn_of(format!("{topic} trimmed"), text);
    }
}

fn accept(copier: &Copier, partition: &mut Partition, work: &Work, bounds: Bounds) {
    let source = match work {
        Work::Append(chunk) => Some(chunk.source),
        Work::Locate(_) | Work::Confirm(_) => partition.source_bounds,
    };
    partition.set_copy_bounds(bounds, source);
    partition.is_stalled = false;
    match work {
        Work::Locate(_) => {
            partition.cursor = Some(Cursor {
                start: bounds.start,
                end: bounds.end,
                needs_last: bounds.start < bounds.end && !is_on(Mutant::ResumeNotCompared),
            });
        }
        Work::Confirm(cursor) if cursor.end != bounds.end || cursor.start > bounds.start => {
            partition.restart(copier.now());
        }
        Work::Confirm(_) => {}
        Work::Append(chunk) if chunk.records.is_empty() => {
            partition.confirm_without_records(bounds.end);
        }
        Work::Append(_) => partition.confirm(),
    }
}

fn refuse(copier: &Copier, partition: &mut Partition, error: &BrokerError) {
    let options = &copier.clusters.options;
    partition.is_stalled = matches!(
        error.known(),
        Some(
            ErrorCode::KafkaStorageError
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::RequestTimedOut
        )
    );
    match error.known() {
        // Another copier was faster, or an append that seemed to fail was not lost. The comparison
        // has passed, and a copier that always loses must still copy groups.
        Some(ErrorCode::OffsetOutOfRange) => {
            copier.restart_after(options.backoff, partition);
            partition.confirm();
        }
        // The next round reports the promotion.
        Some(ErrorCode::PolicyViolation) => copier.restart_after(options.interval, partition),
        // A new mirror needs a moment to reach its leaders.
        _ if partition.copy_bounds.is_none() && error.is_retriable() => {
            copier.retry(Side::Target, partition);
        }
        _ => copier.refuse((Side::Target, "append to"), error, partition),
    }
}
