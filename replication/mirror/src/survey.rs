//! Finds the state of each topic by reading both clusters, without a copier.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::batches;
use super::bounds::{Bounds, Mismatch};
use super::machine::Machine;
use super::offsets::{self, Groups};
use super::options::Options;
use super::reads::{self, Sampler};
use super::remote::{Clusters, Key, Place, Remote, Topic};
use super::report::{GroupStatus, Problem, State, Stop, TopicStatus};
use super::topics::{self, Pair, Relation};

/// The number of times that [`status`] asks before it reports a failure or an unknown state.
const ATTEMPTS_MAX: u32 = 3;

/// Reports the state, the lag and the groups of each topic.
pub fn status(options: Options) -> Machine<Result<Vec<TopicStatus>, Problem>> {
    let clusters = Clusters::new(options);
    Machine::new(clusters.io.clone(), async move {
        for _ in 1..ATTEMPTS_MAX {
            if let Ok((topics, None)) = attempt(&clusters).await
                && topics.iter().all(|it| it.state != State::Unknown)
            {
                return Ok(topics);
            }
            clusters.io.sleep(clusters.options.backoff).await;
        }
        let (topics, problem) = attempt(&clusters).await?;
        if let Some(problem) = problem {
            clusters
                .io
                .warn(format!("some groups are not shown: {problem}"));
        }
        Ok(topics)
    })
}

async fn attempt(clusters: &Clusters) -> Result<(Vec<TopicStatus>, Option<Problem>), Problem> {
    let pairs = topics::discover(clusters).await?;
    let theirs = offsets::of_source(clusters, false).await;
    if let Some(limit) = &theirs.limit {
        clusters.io.warn(limit);
    }
    let ours = offsets::of_target(&clusters.target, theirs.offsets.keys()).await;
    let (mut topics, ends) = inspect(clusters, &pairs.iter().collect::<Vec<_>>()).await;
    let mut groups = compare_groups(&theirs, &ours, &ends);
    for topic in &mut topics {
        topic.groups = groups.remove(&*topic.topic).unwrap_or_default();
    }
    Ok((topics, theirs.problem.or(ours.problem)))
}

/// Waits until the mirrors have the configs of their sources. After `wait`, returns the name of
/// each one that does not, and the reason.
pub fn await_configs(
    options: Options,
    wait: Duration,
) -> Machine<Result<Vec<(String, String)>, Problem>> {
    let clusters = Clusters::new(options);
    Machine::new(clusters.io.clone(), async move {
        let deadline = clusters.io.now().after(wait);
        let obstacle = |pair: &Pair| {
            let reason = match &pair.relation {
                Relation::Unknown(problem) => problem.0.clone(),
                _ => pair.differing_configs()?,
            };
            Some((pair.name.to_string(), reason))
        };
        loop {
            let pairs = topics::discover(&clusters).await?;
            let found: Vec<_> = pairs.iter().filter_map(obstacle).collect();
            if found.is_empty() || clusters.io.now() >= deadline {
                return Ok(found);
            }
            clusters.io.sleep(clusters.options.backoff).await;
        }
    })
}

/// Compares the groups' offsets in the partitions whose end on the source is known, by topic.
pub(super) fn compare_groups<'a>(
    source: &'a Groups,
    target: &Groups,
    ends: &BTreeMap<Key, i64>,
) -> BTreeMap<&'a str, Vec<GroupStatus>> {
    let mut topics: BTreeMap<&str, Vec<GroupStatus>> = BTreeMap::new();
    for (group, offsets) in &source.offsets {
        let Some(copied) = target.offsets.get(group) else {
            continue;
        };
        for (key, committed) in offsets {
            let Some(&end) = ends.get(key) else { continue };
            let groups = topics.entry(&key.0).or_default();
            let mut status = groups.pop_if(|it| it.group == **group).unwrap_or_default();
            status.group = group.to_string();
            let (want, got) = (committed.offset.min(end), copied.get(key));
            status.behind += usize::from(got.is_none_or(|it| it.offset < want));
            status.ahead += usize::from(got.is_some_and(|it| it.offset > want));
            status.missing += usize::from(got.is_none());
            let repeats = got.map_or(0, |it| u64::try_from(want - it.offset).unwrap_or(0));
            status.repeats = status.repeats.saturating_add(repeats);
            groups.push(status);
        }
    }
    topics
}

/// The bounds of partitions, or the reasons that they are not known.
pub(super) type AllBounds = BTreeMap<Key, Result<Bounds, Problem>>;

pub(super) async fn bounds_of<'a>(
    remote: &Remote,
    topics: impl Iterator<Item = &'a Topic>,
) -> AllBounds {
    let places: Vec<Place> = topics.flat_map(|it| &it.partitions).cloned().collect();
    let results = reads::bounds(remote, &places).await;
    let mut all = AllBounds::new();
    all.extend(places.into_iter().map(|it| it.key).zip(results));
    all
}

/// The ends of the leaders' logs, or the reasons that they are not known.
type LogEnds = BTreeMap<Key, Result<i64, Problem>>;

async fn log_ends_of<'a>(remote: &Remote, topics: impl Iterator<Item = &'a Topic>) -> LogEnds {
    let places: Vec<Place> = topics.flat_map(|it| &it.partitions).cloned().collect();
    let results = reads::log_ends(remote, &places).await;
    let mut all = LogEnds::new();
    all.extend(places.into_iter().map(|it| it.key).zip(results));
    all
}

/// A partition whose records decide the state of its topic.
struct Check<'a> {
    /// The position of the topic.
    topic: usize,
    source: &'a Place,
    copy: &'a Place,
    /// The offset up to which the two must agree.
    end: i64,
    /// The last offset before `end` if both still have it, and otherwise the next one to copy.
    offset: i64,
    /// The source's log start offset.
    start: i64,
}

/// Returns the status of each pair, and the ends of the source's partitions.
pub(super) async fn inspect(
    clusters: &Clusters,
    pairs: &[&Pair],
) -> (Vec<TopicStatus>, BTreeMap<Key, i64>) {
    let is_related = |pair: &&&Pair| {
        matches!(
            pair.relation,
            Relation::Mirror | Relation::Ordinary | Relation::Missing
        )
    };
    // The copy comes first, so that a running copier cannot take it beyond the source's end.
    let copies = pairs
        .iter()
        .filter(is_related)
        .filter_map(|it| it.copy.as_deref());
    let ours = bounds_of(&clusters.target, copies).await;
    let sources = pairs
        .iter()
        .filter(is_related)
        .filter_map(|it| it.source.as_deref());
    // In this order, only records that wait for a follower end up above the high watermark.
    let written = log_ends_of(&clusters.source, sources.clone()).await;
    let theirs = bounds_of(&clusters.source, sources).await;

    let (mut statuses, mut checks) = (Vec::new(), Vec::new());
    for (position, pair) in pairs.iter().enumerate() {
        let mut status = pair.status();
        if is_related(&pair) {
            let offsets = (&written, &theirs, &ours);
            checks.extend(measure((position, pair), offsets, &mut status));
        }
        statuses.push(status);
    }
    let (stops, compared) = run_checks(clusters, &checks).await;
    for (check, stop) in stops {
        statuses[check.topic].stop(stop.in_partition(check.source.key.1));
    }
    for (position, (pair, status)) in pairs.iter().zip(&mut statuses).enumerate() {
        if status.state == State::Promoted && !compared.contains(&position) {
            let reason = "the last records are gone, so nothing was compared; run verify";
            status.reason.get_or_insert_with(|| reason.to_owned());
        }
        let is_fault = matches!(status.state, State::Diverged | State::OldFormat);
        if pair.relation == Relation::Ordinary && is_fault {
            let reason = status.reason.take().unwrap_or_default();
            status.reason = Some(format!("the target's topic is not a mirror; {reason}"));
            (status.state, status.lag) = (State::Conflict, None);
        }
    }
    let mut ends = BTreeMap::new();
    let known = theirs.into_iter();
    ends.extend(known.filter_map(|(key, bounds)| Some((key, bounds.ok()?.end))));
    (statuses, ends)
}

/// Sets what follows from a topic's bounds, and returns the partitions whose records must be read.
fn measure<'a>(
    (topic, pair): (usize, &'a Pair),
    (written, theirs, ours): (&LogEnds, &AllBounds, &AllBounds),
    status: &mut TopicStatus,
) -> Vec<Check<'a>> {
    let mut checks = Vec::new();
    let is_mirror = pair.relation != Relation::Ordinary;
    let mut copies = pair.copy.iter().flat_map(|it| &it.partitions);
    let (mut has_records, mut has_shared) = (false, false);
    status.lag = Some(0);
    for source in pair.source.iter().flat_map(|it| &it.partitions) {
        let (copy, index) = (copies.next(), source.key.1);
        let of = |all: &AllBounds| all.get(&source.key).cloned().transpose();
        let (log_end, their, our) = match (written[&source.key].clone(), of(theirs), of(ours)) {
            (Ok(end), Ok(their), Ok(our)) => {
                (end, their.unwrap_or_default(), our.unwrap_or_default())
            }
            (Err(problem), _, _) | (_, Err(problem), _) | (_, _, Err(problem)) => {
                status.lag = None;
                status.stop(problem.into());
                continue;
            }
        };
        // Records above the high watermark may have been acknowledged with `acks=1`.
        let end = their.end.max(log_end);
        let whole = Bounds {
            stable: end,
            end,
            ..their
        };
        let lag = whole.beyond(our.end);
        status.lag = status.lag.map(|it| it.saturating_add(lag));
        let is_short =
            copy.is_none() || matches!(whole.mismatch(our), Some(Mismatch::Shorter { .. }));
        if is_mirror && matches!(their.mismatch(our), Some(Mismatch::Longer { .. })) {
            status.stop(batches::shorter(their.end, our.end).in_partition(index));
        } else if !is_mirror && is_short {
            let reason = format!("it does not reach the source's end at offset {end}");
            status.stop(Stop::diverged(reason).in_partition(index));
        } else if !is_mirror && their.end < end {
            let reason = format!("the source has not replicated offset {} yet", their.end);
            status.stop(Stop::diverged(reason).in_partition(index));
        } else if let Some(copy) = copy {
            let (end, start) = (our.end.min(their.end), their.start);
            let is_shared = end > start.max(our.start);
            has_records |= start < their.end;
            has_shared |= is_shared;
            let offset = if is_shared { end - 1 } else { end.max(start) };
            if offset < their.end || start > end {
                checks.push(Check {
                    topic,
                    source,
                    copy,
                    end,
                    offset,
                    start,
                });
            }
        }
    }
    if status.state == State::Promoted && !has_shared {
        // A promotion leaves no trace, so only records tell its topic from any other.
        if has_records {
            let reason = "it has none of the source's offsets, so it cannot be compared";
            status.stop(Stop::diverged(reason.to_owned()));
            // Every promoted topic gets here as it ages, and then must not hold back all groups.
            status.is_awaited = false;
        } else {
            status.reason = Some("the source has no records, so nothing was compared".to_owned());
        }
    }
    checks
}

/// Finds what would stop a copier in each partition. Also returns the positions of the topics in
/// which some records were equal.
async fn run_checks<'a>(
    clusters: &Clusters,
    checks: &'a [Check<'a>],
) -> (Vec<(&'a Check<'a>, Stop)>, BTreeSet<usize>) {
    let (mut stops, mut compared) = (Vec::new(), BTreeSet::new());
    let wants: Vec<_> = checks.iter().map(|it| (it.source, it.offset)).collect();
    let mut sampler = Sampler::new(&clusters.source, &wants);
    while let Some(samples) = sampler.next().await {
        let mut lasts: Vec<(&Check<'_>, Bytes)> = Vec::new();
        for (position, bytes) in samples {
            let check = &checks[position];
            match check_continuation(clusters, check, bytes).await {
                Ok(last) => lasts.extend(last.map(|last| (check, last))),
                Err(stop) => stops.push((check, stop)),
            }
        }
        let wants: Vec<_> = lasts.iter().map(|(it, _)| (it.copy, it.offset)).collect();
        let mut sampler = Sampler::new(&clusters.target, &wants);
        while let Some(samples) = sampler.next().await {
            for (position, bytes) in samples {
                let (check, last) = &lasts[position];
                let bytes = bytes.map_err(Stop::from);
                match bytes.and_then(|bytes| batches::compare(last, &bytes)) {
                    Ok(has_records) => compared.extend(has_records.then_some(check.topic)),
                    Err(stop) => stops.push((*check, stop)),
                }
            }
        }
    }
    (stops, compared)
}

/// Checks that the source's bytes can continue the copy, and returns the batch that both should
/// have.
async fn check_continuation(
    clusters: &Clusters,
    check: &Check<'_>,
    fetched: Result<Bytes, Problem>,
) -> Result<Option<Bytes>, Stop> {
    let cut = batches::cut(&fetched?, check.end, i64::MAX)?;
    let is_empty = cut.records.is_empty();
    let skipped = check.end..if is_empty {
        check.start
    } else {
        cut.offsets.start
    };
    if check.end > 0 && check.start > check.end && !skipped.is_empty() {
        let copy = std::slice::from_ref(check.copy);
        for open in reads::open_transactions(&clusters.target, copy).await {
            let mut open = open?;
            // A running copier may have appended later transactions since.
            open.retain(|it| it.current_txn_start_offset < check.end);
            batches::bridge(skipped.clone(), &open)?;
        }
    }
    Ok(cut.last)
}
