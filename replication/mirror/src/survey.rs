//! Finds the state of each topic by reading both clusters, without a copier.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use wire::messages::describe_log_dirs;

use super::batches;
use super::bounds::{Bounds, Mismatch};
use super::configs;
use super::machine::{Machine, join_all};
use super::offsets::{self, Groups};
use super::options::Options;
use super::reads::{self, Sampler};
use super::remote::{Clusters, Key, Name, Place, Remote, Topic};
use super::report::{GroupStatus, Problem, State, Stop, TopicStatus};
use super::results;
use super::topics::{self, Pair, Relation};

/// The number of times that [`status`] asks before it reports a failure or an unknown state.
const ATTEMPTS_MAX: u32 = 3;

const INTERNAL_TOPICS: [&str; 4] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
];

/// The one case in which a copier assumes the end of a partition that it cannot read.
const UNUSED_WARNING: &str = "; if a copier saw it go offline without a record, group offsets do not \
                              wait for it, and a failover can lose a record of its last moment";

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
    warn_of_hidden_topics(clusters, &pairs).await;
    let theirs = offsets::of_source(clusters, false).await;
    if let Some(limit) = &theirs.limit {
        clusters.io.warn(limit);
    }
    let is_shared = |it: &str| theirs.shared.contains_key(it);
    let ours = offsets::of_target(&clusters.target, theirs.offsets.keys(), is_shared).await;
    let (mut topics, ends) = inspect(clusters, &pairs.iter().collect::<Vec<_>>()).await;
    let mut groups = compare_groups(&theirs, &ours, &ends);
    for topic in &mut topics {
        topic.groups = groups.remove(&*topic.topic).unwrap_or_default();
    }
    Ok((topics, theirs.problem.or(ours.problem)))
}

/// Names the chosen topics that have no mirror and that the source's metadata omits. Only its list
/// of logs has them, which is too expensive for each round of a copier.
async fn warn_of_hidden_topics(clusters: &Clusters, pairs: &[Pair]) {
    let source = &clusters.source;
    let view = source.view();
    let request = describe_log_dirs::Request { topics: None };
    let calls = (view.brokers.keys()).map(|&node| source.call(node, request.clone()));
    let responses = join_all(calls).await.into_iter().flatten();
    let logs = responses.flat_map(|it| it.results).flat_map(|it| it.topics);
    let mut names = BTreeSet::new();
    names.extend(logs.map(|it| Name::from(it.name)));
    names.retain(|it| clusters.options.topics.matches(it) && !INTERNAL_TOPICS.contains(&&**it));
    for pair in pairs {
        names.remove(&pair.name);
    }
    // A log may also be of a topic that has just been created or deleted.
    let names: Vec<Name> = names.into_iter().take(configs::TOPICS_MAX).collect();
    let Ok(mut described) = configs::describe(source, names.iter()).await else {
        return;
    };
    if names.is_empty() || source.refresh().await.is_err() {
        return;
    }
    for name in names {
        let exists = topics::unlisted(source, described.take(&name)).is_some();
        if exists && !source.view().topics.contains_key(&name) {
            source.io.warn(format!(
                "the user may not describe {name} on the source, so it is not copied and group \
                 offsets do not wait for it; a failover can lose what a group has written to it"
            ));
        }
    }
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
    /// The last stable offset of a mirror that has an open transaction.
    open_from: Option<i64>,
    /// Whether the source seems to have ended that transaction, with nothing left to copy.
    seems_unended: bool,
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
            (Err(mut problem), _, _) | (_, Err(mut problem), _) | (_, _, Err(mut problem)) => {
                status.lag = None;
                let is_empty = matches!(of(ours), Ok(Some(Bounds { end: 0, .. })));
                if is_mirror && is_empty && source.leader.is_none() {
                    problem.0.push_str(UNUSED_WARNING);
                }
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
            let is_open = is_mirror && our.stable.max(start) < end;
            if offset < their.end || start > end {
                checks.push(Check {
                    topic,
                    source,
                    copy,
                    end,
                    offset,
                    start,
                    open_from: is_open.then_some(our.stable.max(start)),
                    seems_unended: our.stable < their.stable && end == their.end,
                });
            }
        }
    }
    if status.state == State::Promoted && !has_shared {
        judge_unshared(status, has_records);
    }
    checks
}

/// Judges an ordinary topic that shares no offset with its source. A promotion leaves no trace, so
/// only records tell its topic from any other.
fn judge_unshared(status: &mut TopicStatus, source_has_records: bool) {
    if source_has_records {
        let reason = "it has none of the source's offsets, so it cannot be compared";
        status.stop(Stop::diverged(reason.to_owned()));
        status.has_aged = true;
    } else {
        status.reason = Some("the source has no records, so nothing was compared".to_owned());
    }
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
    stops.extend(check_markers(clusters, checks).await);
    (stops, compared)
}

/// Finds the mirrors that wait for a marker which the source has lost, or which no copier appends.
async fn check_markers<'a>(
    clusters: &Clusters,
    checks: &'a [Check<'a>],
) -> Vec<(&'a Check<'a>, Stop)> {
    let open: Vec<_> = checks.iter().filter(|it| it.open_from.is_some()).collect();
    let places: Vec<Place> = open.iter().map(|it| it.source.clone()).collect();
    let ends = reads::tiered_ends(&clusters.source, &places).await;
    let found = open.into_iter().zip(ends).map(async |(check, end)| {
        let open = check.open_from?..check.end;
        let checked = match end {
            Ok(end) if open.start >= end && !check.seems_unended => Ok(()),
            Ok(end) => results::check_open(clusters, check.source, check.copy, open, end).await,
            Err(problem) => Err(problem.into()),
        };
        Some((check, checked.err()?))
    });
    join_all(found).await.into_iter().flatten().collect()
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

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::partitions::tests::place;
    use crate::remote::View;

    /// Returns the status of a topic whose only partition has these offsets, or no leader.
    fn measured(relation: Relation, source: Option<Bounds>, copy: Bounds) -> TopicStatus {
        let key = place().key;
        let mut view = View::default();
        let topic = Topic {
            id: place().id,
            partitions: vec![place()],
        };
        view.topics.insert(Name::clone(&key.0), Rc::new(topic));
        let mut pair = Pair::new(&key.0, &view, &view);
        pair.relation = relation;
        let source = source.ok_or_else(|| Problem("no leader".into()));
        let written = LogEnds::from([(key.clone(), source.clone().map(|it| it.end))]);
        let theirs = AllBounds::from([(key.clone(), source)]);
        let ours = AllBounds::from([(key, Ok(copy))]);
        let mut status = pair.status();
        measure((0, &pair), (&written, &theirs, &ours), &mut status);
        status
    }

    fn bounds(start: i64, end: i64) -> Bounds {
        let stable = end;
        Bounds { start, stable, end }
    }

    #[test]
    fn group_offsets_wait_for_an_ordinary_topic_that_has_deleted_the_offsets_of_the_source() {
        let status = measured(Relation::Ordinary, Some(bounds(0, 5)), bounds(7, 9));
        assert!(status.is_awaited && status.has_aged && !status.state.is_healthy());
    }

    #[test]
    fn the_status_warns_of_an_offline_partition_only_if_it_may_count_as_unused() {
        let reason = |end| measured(Relation::Mirror, None, bounds(0, end)).reason;
        assert_eq!(reason(0), Some(format!("no leader{UNUSED_WARNING}")));
        assert_eq!(reason(1).as_deref(), Some("no leader"));
    }
}
