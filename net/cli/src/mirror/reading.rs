//! Fetches the records that `mirror verify` compares, for a few partitions at a time.
//!
//! Memory does not grow with the data. Each partition in progress holds one response from each
//! side and a share of the suspect keys.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::causes::with_causes;
use client::admin::{OffsetQuery, PartitionKey};
use client::blocking::{Admin, Cluster, Peer};
use client::consumer::Isolation;
use client::request::NAMES_VERSION_MAX;
use client::{BrokerError, Error};
use mirror::{Comparison, Side};
use types::{ErrorCode, NodeId, OffsetRange};
use wire::messages::fetch;

use super::pair::Pair;
use crate::failure::Failure;
use crate::progress::{Progress, Unit};

/// The number of partitions that are compared at once.
const PARTITIONS_MAX: usize = 32;

/// The bytes that are fetched for a partition at once. A larger batch is still returned whole.
const PARTITION_FETCH_SIZE: i32 = 1 << 20;

/// The bytes in one response.
const FETCH_SIZE: i32 = 32 * PARTITION_FETCH_SIZE;

/// The number of suspect keys of all partitions, each of which takes about 80 bytes.
const KEYS_MAX: usize = 1 << 20;

/// The command fails if neither cluster has returned a batch for this long.
const STALL_TIME_MAX: Duration = Duration::from_mins(1);

/// A range of a partition to compare.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) key: PartitionKey,
    pub(super) range: OffsetRange,
    pub(super) is_compacted: bool,
}

/// The number of equal records in a partition, or what is wrong with it.
type Outcome = Result<u64, String>;

#[derive(Debug)]
struct Active {
    job: Job,
    comparison: Comparison,
    outcome: Option<Outcome>,
}

pub(super) fn compare(
    pair: &mut Pair,
    jobs: Vec<Job>,
) -> Result<BTreeMap<PartitionKey, Outcome>, Failure> {
    let mut outcomes = BTreeMap::new();
    let large = compare_at_once(pair, jobs, PARTITIONS_MAX, &mut outcomes)?;
    compare_at_once(pair, large, 1, &mut outcomes)?;
    Ok(outcomes)
}

/// Compares up to `width` partitions at once. Returns those whose share of [`KEYS_MAX`] was too
/// small, because alone they need far fewer rounds.
fn compare_at_once(
    pair: &mut Pair,
    jobs: Vec<Job>,
    width: usize,
    outcomes: &mut BTreeMap<PartitionKey, Outcome>,
) -> Result<Vec<Job>, Failure> {
    let total = jobs
        .iter()
        .filter_map(|it| it.range.end.since(it.range.start));
    let mut progressed = pair.source.now();
    let mut progress = Progress::start(Unit::Records, Some(total.sum()), progressed);
    let (mut jobs, mut large) = (jobs.into_iter(), Vec::new());
    let mut window: Vec<Active> = Vec::new();
    loop {
        window.extend(jobs.by_ref().take(width - window.len()).map(|job| Active {
            comparison: Comparison::new(job.range, job.is_compacted, KEYS_MAX / width),
            job,
            outcome: None,
        }));
        if window.is_empty() {
            return Ok(large);
        }
        let left = |window: &[Active]| {
            window
                .iter()
                .map(|it| it.comparison.offsets_left())
                .sum::<u64>()
        };
        let (before, mut round) = (left(&window), Round::default());
        for side in Side::BOTH {
            pair.on(side, |cluster| round.fetch(cluster, side, &mut window))?;
        }
        window.iter_mut().for_each(Active::advance);
        let now = pair.source.now();
        progress.advance(now, before.saturating_sub(left(&window)));
        let is_over =
            |it: &mut Active| it.outcome.is_some() || (width > 1 && it.comparison.has_overflowed());
        for active in window.extract_if(.., is_over) {
            round.has_progressed = true;
            match active.outcome {
                Some(outcome) => drop(outcomes.insert(active.job.key, outcome)),
                None => large.push(active.job),
            }
        }
        if round.has_progressed {
            progressed = now;
        } else if let Some(Active { job, .. }) = window.first()
            && now.since(progressed) >= STALL_TIME_MAX
        {
            let silent = || format!("{} partition {} returns no records", job.key.0, job.key.1);
            return Err(round.obstacle.unwrap_or_else(silent).into());
        } else {
            pair.source.pause();
        }
    }
}

impl Active {
    fn advance(&mut self) {
        if self.outcome.is_none() {
            self.outcome = match self.comparison.advance() {
                Ok(is_complete) => is_complete.then(|| Ok(self.comparison.equal())),
                Err(difference) => Some(Err(with_causes(&difference))),
            };
        }
    }
}

/// One fetch from each leader on each side.
#[derive(Debug, Default)]
struct Round {
    has_progressed: bool,
    /// The latest error that is worth a retry.
    obstacle: Option<String>,
}

impl Round {
    /// Fails only with an error that a retry cannot mend.
    fn fetch(
        &mut self,
        cluster: &mut Cluster,
        side: Side,
        window: &mut [Active],
    ) -> Result<(), Failure> {
        let mut by_leader: BTreeMap<Option<NodeId>, Vec<&mut Active>> = BTreeMap::new();
        for active in window {
            if active.outcome.is_none() && active.comparison.wanted(side).is_some() {
                let (topic, partition) = &active.job.key;
                let leader = cluster.metadata().leader(topic, *partition);
                by_leader.entry(leader).or_default().push(active);
            }
        }
        for (leader, mut led) in by_leader {
            match self.fetch_from(cluster, side, leader, &mut led) {
                Ok(()) => {}
                Err(error @ (Error::Authentication { .. } | Error::UnsupportedApi { .. })) => {
                    return Err(error.into());
                }
                Err(error) => {
                    self.obstacle = Some(format!("{side} cannot be read: {}", with_causes(&error)));
                    let mut names: Vec<&str> = led.iter().map(|it| it.job.key.0.as_str()).collect();
                    names.dedup();
                    let _retried_later = cluster.refresh(Some(&names), false);
                }
            }
        }
        Ok(())
    }

    fn fetch_from(
        &mut self,
        cluster: &mut Cluster,
        side: Side,
        leader: Option<NodeId>,
        led: &mut [&mut Active],
    ) -> Result<(), Error> {
        let Some(leader) = leader else {
            return Err(refused(
                &led[0].job.key,
                ErrorCode::LeaderNotAvailable.into(),
            ));
        };
        let response =
            cluster.call_at_most(Peer::Node(leader), &request(side, led), NAMES_VERSION_MAX)?;
        BrokerError::check(response.error_code, None).map_err(|it| Error::refused("Fetch", it))?;
        let mut result = Ok(());
        for topic in response.responses {
            for partition in topic.partitions {
                let key = (topic.topic.clone(), partition.partition_index);
                if let Some(active) = led.iter_mut().find(|it| it.job.key == key) {
                    let handled = self.handle(cluster, side, active, partition);
                    result = result.and(handled);
                }
            }
        }
        result
    }

    /// Fails if the partition is to be fetched again after a metadata refresh.
    fn handle(
        &mut self,
        cluster: &mut Cluster,
        side: Side,
        active: &mut Active,
        response: fetch::PartitionResponse,
    ) -> Result<(), Error> {
        let (key, comparison) = (&active.job.key, &mut active.comparison);
        match BrokerError::of(response.error_code, None) {
            None => match comparison.handle_fetch(side, response) {
                Ok(has_batch) => self.has_progressed |= has_batch,
                Err(difference) => active.outcome = Some(Err(with_causes(&difference))),
            },
            Some(refusal) if refusal.known() == Some(ErrorCode::OffsetOutOfRange) => {
                let keys = std::slice::from_ref(key);
                let start = Admin::new(cluster)
                    .offsets(keys, OffsetQuery::Beginning)?
                    .remove(key);
                let start = start.and_then(Result::ok).flatten();
                let moved = start.filter(|&it| Some(it) > comparison.wanted(side));
                comparison.skip_to(moved.ok_or_else(|| refused(key, refusal))?);
                self.has_progressed = true;
            }
            Some(refusal) if refusal.is_retriable() => return Err(refused(key, refusal)),
            Some(refusal) => {
                active.outcome = Some(Err(format!("{side} cannot be read: {refusal}")));
            }
        }
        Ok(())
    }
}

fn refused((topic, partition): &PartitionKey, refusal: BrokerError) -> Error {
    Error::refused(format!("{topic} partition {partition}"), refusal)
}

/// The partitions of one topic must be adjacent in `led`.
fn request(side: Side, led: &[&mut Active]) -> fetch::Request {
    let partition = |active: &&mut Active| {
        Some(fetch::Partition {
            partition: active.job.key.1,
            fetch_offset: active.comparison.wanted(side)?.get(),
            partition_max_bytes: PARTITION_FETCH_SIZE,
            ..Default::default()
        })
    };
    let topic = |actives: &[&mut Active]| fetch::Topic {
        topic: actives[0].job.key.0.clone(),
        partitions: actives.iter().filter_map(partition).collect(),
        ..Default::default()
    };
    let by_topic = led.chunk_by(|left, right| left.job.key.0 == right.job.key.0);
    fetch::Request {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: FETCH_SIZE,
        isolation_level: Isolation::ReadCommitted.wire(),
        session_id: 0,
        session_epoch: -1,
        topics: by_topic.map(topic).collect(),
        ..Default::default()
    }
}
