//! Shows and promotes mirrors without their source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::BrokerError;
use types::ProducerId;
use wire::messages::describe_producers::Producer;
use wire::messages::write_txn_markers;

use super::configs::{self, POLICY_KEY};
use super::machine::Machine;
use super::offsets::{self, Committed, Groups, Scope};
use super::options::Options;
use super::promotion::{places_of, release};
use super::reads;
use super::remote::{Clusters, Name, Place, Remote};
use super::report::{Aborted, Doubt, Problem, Promotion, PromotionError, State, TopicStatus};

/// Asks the source for its cluster ID.
pub fn source_cluster(options: Options) -> Machine<Result<String, Problem>> {
    let clusters = Clusters::new(options);
    Machine::new(clusters.io.clone(), async move {
        let view = clusters.source.refresh().await?;
        Ok(view.cluster_id.clone())
    })
}

/// Reports what the target alone knows of its mirrors.
pub fn target_status(options: Options) -> Machine<Result<Vec<TopicStatus>, Problem>> {
    let clusters = Clusters::new(options);
    Machine::new(clusters.io.clone(), async move {
        let topics = Topics::of(&clusters.target).await?;
        let groups = groups_of_target(&clusters).await;
        if let Some(problem) = &groups.problem {
            clusters
                .io
                .warn(format!("some groups are not shown: {problem}"));
        }
        let view = clusters.target.view();
        let mut statuses = Vec::new();
        for (cluster, names) in &topics.mirrors {
            for name in names {
                let keys = (Name::clone(name), 0)..=(Name::clone(name), i32::MAX);
                let readers = groups
                    .offsets
                    .iter()
                    .filter(|it| it.1.range(keys.clone()).next().is_some());
                let readers: Vec<&str> = readers.map(|it| &**it.0).collect();
                let readers = if readers.is_empty() {
                    "no group".to_owned()
                } else {
                    readers.join(", ")
                };
                statuses.push(TopicStatus {
                    topic: name.to_string(),
                    state: State::Unknown,
                    reason: Some(format!(
                        "a mirror of cluster {cluster}, with offsets of {readers}"
                    )),
                    partitions: view.topics.get(name).map_or(0, |it| it.partitions.len()),
                    lag: None,
                    is_compacted: false,
                    is_awaited: false,
                    has_aged: false,
                    doubt: None,
                    groups: Vec::new(),
                });
            }
        }
        Ok(statuses)
    })
}

/// Promotes the chosen mirrors of one cluster as they are, and aborts their open transactions. It
/// sends nothing to the source, and retries each step for `wait`.
pub fn force(options: Options, wait: Duration) -> Machine<Result<Promotion, PromotionError>> {
    let clusters = Clusters::new(options);
    Machine::new(clusters.io.clone(), async move {
        let target = &clusters.target;
        let topics = clusters.retry(wait, async || Topics::of(target).await);
        let topics = topics.await.map_err(PromotionError::Refused)?;
        let names = topics.choose(clusters.options.source_cluster.as_deref());
        let names = names.map_err(PromotionError::Refused)?;
        for (id, _) in topics.mirrors.iter().filter(|it| *it.1 != names) {
            target
                .io
                .warn(format!("the mirrors of cluster {id} are not promoted"));
        }
        release(&clusters, &names, wait).await?;
        let unmatched = topics.unmatched(&names);
        let mut promotion = Promotion::default();
        let mut ends = BTreeMap::new();
        let finished = clusters.retry(wait, async || {
            let mut places = places_of(target, &names).await?;
            let mut result = Ok(());
            places.retain(|it| !ends.contains_key(&it.key));
            let found = reads::high_watermarks(target, &places).await;
            for (place, end) in places.iter().zip(found) {
                match end {
                    Ok(end) => ends.extend([(place.key.clone(), end)]),
                    Err(problem) => result = Err(problem),
                }
            }
            // If no mirror is left, an earlier attempt may have failed after its promotion.
            let chosen = if names.is_empty() {
                &topics.others
            } else {
                &names
            };
            result = result.and(abort_copied(target, chosen, &mut promotion.aborted).await);
            if unmatched.is_some() {
                return result;
            }
            result.and(Box::pin(keep_groups_in_range(&clusters, chosen, &mut promotion)).await)
        });
        let failure = finished.await.err();
        let without_policy = names
            .iter()
            .filter(|&it| topics.without_policy.contains(it));
        let unverified = names.iter().filter(|&it| topics.unverified.contains(it));
        Ok(Promotion {
            topics: names.iter().map(ToString::to_string).collect(),
            ends: ends
                .iter()
                .map(|(key, &end)| ((key.0.to_string(), key.1), end))
                .collect(),
            without_policy: without_policy.map(ToString::to_string).collect(),
            unverified: unverified.map(ToString::to_string).collect(),
            unfinished: topics.refusal.or(failure).or(unmatched),
            ..promotion
        })
    })
}

/// The chosen topics of the target.
#[derive(Default)]
struct Topics {
    /// By the ID of the cluster that they mirror.
    mirrors: BTreeMap<String, Vec<Name>>,
    others: Vec<Name>,
    without_policy: BTreeSet<Name>,
    /// The topics that may have missed tombstones or markers.
    unverified: BTreeSet<Name>,
    /// The first lasting refusal to describe a topic.
    refusal: Option<Problem>,
}

impl Topics {
    async fn of(target: &Remote) -> Result<Self, Problem> {
        let all: Vec<Name> = target.refresh().await?.topics.keys().cloned().collect();
        let mut topics = Self::default();
        for names in all.chunks(configs::TOPICS_MAX) {
            let mut described = configs::describe(target, names.iter()).await?;
            for name in names {
                match described.source_cluster(name) {
                    Some(id) => topics
                        .mirrors
                        .entry(id)
                        .or_default()
                        .push(Name::clone(name)),
                    None => topics.others.push(Name::clone(name)),
                }
                match described.take(name) {
                    Ok(it) => {
                        if it.get(POLICY_KEY).is_empty() {
                            topics.without_policy.insert(Name::clone(name));
                        }
                        if Doubt::of(it.get(Doubt::KEY)).is_some() {
                            topics.unverified.insert(Name::clone(name));
                        }
                    }
                    Err(error) => {
                        let action = format!("describe {name}, which may still be a mirror");
                        let problem = target.refusal(&action, &error);
                        if error.is_retriable() {
                            return Err(problem);
                        }
                        target.io.warn(&problem);
                        topics.refusal.get_or_insert(problem);
                    }
                }
            }
        }
        Ok(topics)
    }

    /// A mistyped ID cannot be told from that of a cluster whose mirrors are promoted already.
    fn unmatched(&self, chosen: &[Name]) -> Option<Problem> {
        let text = "no chosen topic is a mirror of that cluster; check its ID, or finish an \
                    interrupted promotion by naming its topics with --topics";
        (chosen.is_empty() && !self.mirrors.is_empty()).then(|| Problem(text.into()))
    }

    /// Returns the mirrors of the given cluster, or else of the only one.
    fn choose(&self, cluster: Option<&str>) -> Result<Vec<Name>, Problem> {
        if self.mirrors.is_empty() && self.others.is_empty() {
            return Err(Problem("no topic matches".into()));
        }
        if let Some(id) = cluster {
            // An earlier attempt may have promoted them all.
            return Ok(self.mirrors.get(id).cloned().unwrap_or_default());
        }
        let first = self.mirrors.values().next().cloned().unwrap_or_default();
        (self.mirrors.len() <= 1).then_some(first).ok_or_else(|| {
            let examples = self
                .mirrors
                .iter()
                .map(|(id, names)| format!("{} mirrors cluster {id}", names[0]));
            let examples = examples.collect::<Vec<_>>().join(", and ");
            Problem(format!(
                "{examples}; name the cluster that is lost with --source-cluster-id"
            ))
        })
    }
}

async fn groups_of_target(clusters: &Clusters) -> Groups {
    let mut groups = offsets::list(&clusters.target, &clusters.options.groups).await;
    groups.read(&clusters.target, false).await;
    groups
}

/// Raises offsets that are below the log start, from which a consumer would by default jump to the
/// end. A mirror keeps records for its groups only for a while.
async fn keep_groups_in_range(
    clusters: &Clusters,
    names: &[Name],
    promotion: &mut Promotion,
) -> Result<(), Problem> {
    let target = &clusters.target;
    let places = places_of(target, names).await?;
    let groups = groups_of_target(clusters).await;
    let mut result = groups.problem.clone().map_or(Ok(()), Err);
    let mut logs = BTreeMap::new();
    for (place, bounds) in places.iter().zip(reads::bounds(target, &places).await) {
        match bounds {
            Ok(bounds) => logs.extend([(place.key.clone(), (place, bounds))]),
            Err(problem) => result = Err(problem),
        }
    }
    promotion.groups = 0;
    promotion.groups_at_start.clear();
    for (group, offsets) in &groups.offsets {
        // Without a start offset, a share group would by default start at the end too.
        let starts = groups.shared.get(group).into_iter().flatten();
        let unstarted = starts.filter(|it| it.1.offset.is_none());
        let mut offsets = offsets.clone();
        offsets.extend(unstarted.map(|it| (it.0.clone(), Committed::at(-1))));
        promotion.groups += usize::from(offsets.keys().any(|key| logs.contains_key(key)));
        let mut raised = Vec::new();
        let mut is_at_start = false;
        for (key, committed) in &offsets {
            if let Some(&(place, bounds)) = logs.get(key) {
                is_at_start |= committed.offset <= bounds.start && bounds.start < bounds.end;
                if committed.offset < bounds.start {
                    raised.push((place, Committed::at(bounds.start)));
                }
            }
        }
        if is_at_start {
            promotion.groups_at_start.push(group.to_string());
        }
        if raised.is_empty() {
            continue;
        }
        let errors = offsets::commit(target, &groups, group, &raised, Scope::All).await?;
        // A group with members has a position of its own.
        let mut errors = errors.into_iter().flatten();
        if let Some(error) = errors.find(|it| !offsets::is_in_use(it)) {
            result = Err(target.refusal(&format!("commit the offsets of group {group}"), &error));
        }
    }
    result
}

/// Aborts the transactions that another cluster's producers left open, as far as it can.
async fn abort_copied(
    target: &Remote,
    names: &[Name],
    aborted: &mut Vec<Aborted>,
) -> Result<(), Problem> {
    let places = places_of(target, names).await?;
    let mut result = Ok(());
    for (place, open) in places
        .iter()
        .zip(reads::open_transactions(target, &places).await)
    {
        let open = open
            .map_err(|problem| result = Err(problem))
            .unwrap_or_default();
        for producer in open
            .iter()
            .filter(|it| ProducerId(it.producer_id).is_copied())
        {
            let entry = Aborted {
                partition: (place.key.0.to_string(), place.key.1),
                producer_id: producer.producer_id,
                first_offset: producer.current_txn_start_offset,
            };
            // It is listed first, since a marker whose response is lost has still been written.
            if !aborted.contains(&entry) {
                aborted.push(entry);
            }
            result = result.and(abort(target, place, producer).await);
        }
    }
    result
}

async fn abort(target: &Remote, place: &Place, producer: &Producer) -> Result<(), Problem> {
    let leader = place
        .leader
        .ok_or_else(|| reads::leaderless(target, place))?;
    let (topic, index) = &place.key;
    let marker = write_txn_markers::Marker {
        producer_id: producer.producer_id,
        producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
        transaction_result: false,
        topics: vec![write_txn_markers::Topic {
            name: topic.to_string(),
            partition_indexes: vec![*index],
        }],
        coordinator_epoch: producer.coordinator_epoch.max(0),
        transaction_version: 0,
    };
    let markers = vec![marker];
    let response = target.call(leader.node, write_txn_markers::Request { markers });
    let topics = response.await?.markers.into_iter().flat_map(|it| it.topics);
    let mut partitions = topics.flat_map(|it| it.partitions);
    let checked = partitions.try_for_each(|it| BrokerError::check(it.error_code, None));
    let action = format!("abort a transaction in {topic} partition {index}");
    checked.map_err(|error| target.refusal(&action, &error))
}
