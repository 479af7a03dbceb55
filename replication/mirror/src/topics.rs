//! Pairs the topics of the two clusters, and creates mirrors, partitions and configs on the target.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use client::BrokerError;
use client::admin::milliseconds;
use types::ErrorCode;
use types::mirror::{SOURCE_KEY, Source};
use wire::messages::{create_partitions, create_topics};

use super::configs::{self, COMPACTION_KEYS, Configs, Described, POLICY_KEY, Setting};
use super::remote::{Clusters, Name, Remote, Topic, View};
use super::report::{Doubt, Problem, State, TopicStatus};
use crate::mutants::{Mutant, is_on};

/// The most partitions that one request creates, so that it ends well before its timeout.
const CREATED_PARTITIONS_MAX: usize = 1_000;

/// A topic's state according to the metadata and the configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// Only the source has the topic.
    Missing,
    Mirror,
    /// The target's topic is not a mirror. Its records tell whether it is a promoted one.
    Ordinary,
    Gone(String),
    /// A cluster did not describe the topic this time.
    Unknown(Problem),
    /// A cluster refuses to describe or create the topic, or it must not be copied.
    Refused(State, Problem),
}

/// Whether a mirror has the configs of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigState {
    Equal,
    Different,
    /// New records could make compaction remove ones that the source keeps, so none are copied.
    CompactsDifferently,
}

#[derive(Debug)]
pub(super) struct Pair {
    pub(super) name: Name,
    pub(super) source: Option<Rc<Topic>>,
    pub(super) copy: Option<Rc<Topic>>,
    pub(super) relation: Relation,
    /// Whether the source's topic is a mirror of one in the target's cluster.
    pub(super) is_reversed: bool,
    /// Whether this is a mirror of a topic whose configs the source refuses to describe.
    is_undescribed: bool,
    /// The value of `mirror.source` for a mirror of this source topic.
    origin: String,
    policy: String,
    copy_policy: String,
    /// The mirror's mark, which takes the place of the source's `delete.retention.ms`.
    pub(super) doubt: Option<Doubt>,
    /// The mark that [`configure`] gives to the mirror.
    wanted_doubt: Option<Doubt>,
    /// The source's `delete.retention.ms`.
    retention: String,
    /// The configs that the mirror lacks.
    pub(super) changes: Vec<Setting>,
    /// Names the source topic's configs that the target cannot have.
    pub(super) config_warnings: Vec<String>,
}

impl Pair {
    pub(super) fn new(name: &Name, source: &View, target: &View) -> Self {
        let topic = source.topics.get(name);
        let origin = topic.map(|it| Source {
            cluster_id: source.cluster_id.clone(),
            topic_id: it.id,
        });
        Self {
            name: Name::clone(name),
            source: topic.cloned(),
            copy: target.topics.get(name).cloned(),
            relation: Relation::Missing,
            is_reversed: false,
            is_undescribed: false,
            origin: origin.map_or_default(|it| it.to_string()),
            policy: String::new(),
            copy_policy: String::new(),
            doubt: None,
            wanted_doubt: None,
            retention: String::new(),
            changes: Vec::new(),
            config_warnings: Vec::new(),
        }
    }

    pub(super) fn mirror(&self) -> Option<(&Rc<Topic>, &Rc<Topic>)> {
        let both = self.source.as_ref().zip(self.copy.as_ref());
        both.filter(|_| self.relation == Relation::Mirror)
    }

    /// Like [`Self::mirror`], but records are also copied while the source's configs are not known.
    pub(super) fn copied(&self) -> Option<(&Rc<Topic>, &Rc<Topic>)> {
        let both = self.source.as_ref().zip(self.copy.as_ref());
        both.filter(|_| self.relation == Relation::Mirror || self.is_undescribed)
    }

    pub(super) fn config_state(&self) -> ConfigState {
        let is_of_compaction = |it: &Setting| COMPACTION_KEYS.contains(&it.0.as_str());
        if self.changes.is_empty() && !self.is_undescribed {
            ConfigState::Equal
        } else if self.copy_policy.contains("compact")
            && (self.is_undescribed || self.changes.iter().any(is_of_compaction))
            && !is_on(Mutant::CompactsWithDefaults)
        {
            ConfigState::CompactsDifferently
        } else {
            ConfigState::Different
        }
    }

    /// Returns for how long the source keeps tombstones and markers, or zero if that is not known.
    pub(super) fn retention(&self) -> Duration {
        Duration::from_millis(self.retention.parse().unwrap_or(0))
    }

    /// Plans a change of the mirror's mark. A mark that is being removed no longer counts.
    pub(super) fn want_doubt(&mut self, wanted: Option<Doubt>) {
        // The mirror of a marked mirror keeps that mark.
        let wanted = wanted.max(Doubt::of(&self.retention));
        if self.relation != Relation::Mirror || wanted == self.doubt {
            return;
        }
        let value = wanted.map_or_else(|| self.retention.clone(), |it| it.value().to_owned());
        self.changes.retain(|it| it.0 != Doubt::KEY);
        self.changes.push((Doubt::KEY.to_owned(), value));
        self.doubt = self.doubt.min(wanted);
        self.wanted_doubt = wanted;
    }

    pub(super) fn differing_configs(&self) -> Option<String> {
        let keys = self.changes.iter().map(|(key, _)| key.clone());
        let keys = keys.reduce(|all, key| format!("{all}, {key}"))?;
        Some(format!("these configs differ: {keys}"))
    }

    /// Returns the status as far as it is known without reading records.
    pub(super) fn status(&self) -> TopicStatus {
        let differing = self.differing_configs();
        let (state, reason) = match &self.relation {
            Relation::Mirror if self.config_state() == ConfigState::CompactsDifferently => {
                (State::Unknown, differing.as_deref())
            }
            Relation::Mirror => match self.doubt.map(Doubt::describe) {
                Some((state, reason)) => (state, Some(reason)),
                None => (State::Mirroring, differing.as_deref()),
            },
            Relation::Ordinary => (State::Promoted, None),
            Relation::Missing => (State::Missing, Some("no copier has created the mirror yet")),
            Relation::Gone(reason) => (State::SourceGone, Some(&**reason)),
            Relation::Unknown(problem) => (State::Unknown, Some(&*problem.0)),
            Relation::Refused(state, problem) => (*state, Some(&*problem.0)),
        };
        let topic = self.source.as_ref().or(self.copy.as_ref());
        let is_deleted = state == State::SourceGone && self.source.is_none();
        TopicStatus {
            topic: self.name.to_string(),
            state,
            reason: reason.map(str::to_owned),
            partitions: topic.map_or(0, |it| it.partitions.len()),
            lag: None,
            is_compacted: self.policy.contains("compact"),
            is_awaited: !(self.is_reversed || is_deleted),
            has_aged: false,
            doubt: self.doubt,
            groups: Vec::new(),
        }
    }

    fn relate_described(
        &mut self,
        source: Result<Option<Configs>, Relation>,
        copy: Result<Option<Configs>, Relation>,
    ) -> Relation {
        if let Ok(Some(copy)) = &copy {
            self.is_undescribed = matches!(source, Err(Relation::Refused(..)))
                && self.source.is_some()
                && copy.get(SOURCE_KEY) == self.origin;
            self.copy_policy = copy.get(POLICY_KEY).into();
            self.doubt = Doubt::of(copy.get(Doubt::KEY));
            self.wanted_doubt = self.doubt;
        }
        match (source, copy) {
            (Ok(source), Ok(copy)) => self.relate(source.as_ref(), copy.as_ref()),
            (Err(relation), _) | (_, Err(relation)) => relation,
        }
    }

    fn relate(&mut self, source: Option<&Configs>, copy: Option<&Configs>) -> Relation {
        self.policy = source.map_or("", |it| it.get(POLICY_KEY)).into();
        let Some(copy) = copy else {
            return Relation::Missing;
        };
        let origin = copy.get(SOURCE_KEY);
        if origin.is_empty() {
            return Relation::Ordinary;
        }
        let Some(source) = source else {
            let reason = "the source has no such topic";
            return Relation::Gone(reason.to_owned());
        };
        if origin != self.origin && !is_on(Mutant::SourceIdIgnored) {
            return Relation::Gone(format!(
                "the mirror copies {origin}, but the source's topic is {}; delete the mirror to \
                 start over",
                self.origin
            ));
        }
        (self.changes, self.config_warnings) = source.missing_from(copy);
        self.retention = source.get(Doubt::KEY).into();
        if self.doubt.is_some() {
            self.changes.retain(|it| it.0 != Doubt::KEY);
        }
        Relation::Mirror
    }
}

/// Lists the source's chosen topics and the target's chosen mirrors of that cluster, by name.
pub(super) async fn discover(clusters: &Clusters) -> Result<Vec<Pair>, Problem> {
    // In this order, no mirror is newer than the list of the source's topics.
    let target = clusters.target.refresh().await?;
    let source = clusters.source.refresh().await?;
    if source.cluster_id == target.cluster_id {
        let id = &source.cluster_id;
        let text = format!("the source and the target are the same cluster, {id}");
        return Err(Problem(text));
    }
    let mut names = BTreeSet::new();
    names.extend(source.topics.keys().chain(target.topics.keys()));
    let names: Vec<&Name> = names.into_iter().collect();
    let mut pairs = Vec::new();
    for names in names.chunks(configs::TOPICS_MAX) {
        let present = names
            .iter()
            .copied()
            .filter(|&it| target.topics.contains_key(it));
        let ours = &mut configs::describe(&clusters.target, present).await?;
        // Metadata omits a topic that the user may not describe, so only this shows that one is gone.
        let is_related = |name: &&Name| {
            source.topics.contains_key(*name)
                || ours.source_cluster(name).as_ref() == Some(&source.cluster_id)
        };
        let related: Vec<&Name> = names.iter().copied().filter(is_related).collect();
        let theirs = &mut configs::describe(&clusters.source, related.iter().copied()).await?;
        for name in related {
            let topic = source.topics.get(name);
            let foreign = ours
                .source_cluster(name)
                .filter(|it| *it != source.cluster_id);
            let mut pair = Pair::new(name, &source, &target);
            let theirs = match topic {
                Some(_) => Some(take(&clusters.source, theirs, name)),
                None => unlisted(&clusters.source, theirs.take(name)).map(Err),
            };
            if let Some(Ok(configs)) = &theirs {
                let upstream = configs.get(SOURCE_KEY).parse::<Source>();
                pair.is_reversed = upstream.is_ok_and(|it| it.cluster_id == target.cluster_id);
            }
            let ours = pair
                .copy
                .as_ref()
                .map(|_| take(&clusters.target, ours, name));
            pair.relation = pair.relate_described(theirs.transpose(), ours.transpose());
            if pair.is_reversed && pair.relation == Relation::Missing {
                // A copy would bring the deleted records back, in a topic that is read-only.
                let text = "the source's topic is a mirror of one that the target has deleted";
                pair.relation = Relation::Refused(State::Missing, Problem(text.into()));
            }
            if let Some(id) = foreign {
                let text = format!("the target's topic is a mirror of another cluster, {id}");
                pair.relation = Relation::Refused(State::Conflict, Problem(text));
            }
            pairs.push(pair);
        }
    }
    Ok(pairs)
}

fn take(remote: &Remote, described: &mut Described, name: &str) -> Result<Configs, Relation> {
    described.take(name).map_err(|it| undescribed(remote, &it))
}

/// Returns the relation of a mirror whose topic the source does not list, unless it is gone.
pub(super) fn unlisted(
    source: &Remote,
    described: Result<Configs, BrokerError>,
) -> Option<Relation> {
    match described {
        Err(error) if error.known() == Some(ErrorCode::UnknownTopicOrPartition) => None,
        Err(error) => Some(undescribed(source, &error)),
        Ok(_) => {
            let text = "the source has the topic but does not list it; the user may lack Describe";
            Some(Relation::Refused(State::Unknown, Problem(text.into())))
        }
    }
}

fn undescribed(remote: &Remote, error: &BrokerError) -> Relation {
    let problem = remote.refusal("describe the topic's configs", error);
    if error.is_retriable() {
        Relation::Unknown(problem)
    } else {
        Relation::Refused(State::Unknown, problem)
    }
}

/// Creates the missing mirrors, and returns whether there are new ones.
///
/// The configs follow once the target has described the topic, which shows the ones it knows.
pub(super) async fn create(target: &Remote, pairs: &mut [Pair]) -> Result<bool, Problem> {
    let missing = pairs
        .iter_mut()
        .filter(|it| it.relation == Relation::Missing);
    let (mut missing, mut has_created) = (missing.peekable(), false);
    while missing.peek().is_some() {
        let (mut chosen, mut topics, mut room) = (Vec::new(), Vec::new(), CREATED_PARTITIONS_MAX);
        while let Some(pair) = missing.next_if(|_| room > 0) {
            let count = pair.status().partitions.min(CREATED_PARTITIONS_MAX);
            room = room.saturating_sub(count);
            topics.push(new_topic(pair, count));
            chosen.push(pair);
        }
        let request = create_topics::Request {
            topics,
            timeout_ms: milliseconds(target.timeout / 2),
            validate_only: false,
        };
        for result in target.call_any(request).await?.topics {
            let Some(pair) = chosen.iter_mut().find(|it| *it.name == result.name) else {
                continue;
            };
            let error = BrokerError::of(result.error_code, result.error_message);
            match error.filter(|it| it.known() != Some(ErrorCode::TopicAlreadyExists)) {
                None => has_created = true,
                Some(error) => {
                    let problem = target.refusal("create the mirror", &error);
                    if error.is_retriable() {
                        target.io.warn(problem);
                    } else {
                        pair.relation = Relation::Refused(State::Missing, problem);
                    }
                }
            }
        }
    }
    Ok(has_created)
}

fn new_topic(pair: &Pair, partitions: usize) -> create_topics::Topic {
    let policy = if is_on(Mutant::CompactsWithDefaults) {
        pair.policy.as_str()
    } else {
        ""
    };
    let settings = [(SOURCE_KEY, pair.origin.as_str()), (POLICY_KEY, policy)];
    let configs = settings.map(|(name, value)| create_topics::Config {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });
    create_topics::Topic {
        name: pair.name.to_string(),
        num_partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.into(),
    }
}

/// Adds the partitions that mirrors lack, and returns whether there are new ones.
pub(super) async fn grow(target: &Remote, pairs: &[Pair]) -> Result<bool, Problem> {
    let mut has_grown = false;
    for pair in pairs {
        let Some((source, copy)) = pair.copied() else {
            continue;
        };
        let (wanted, present) = (source.partitions.len(), copy.partitions.len());
        if wanted <= present {
            continue;
        }
        let count = wanted.min(present + CREATED_PARTITIONS_MAX);
        let request = create_partitions::Request {
            topics: vec![create_partitions::Topic {
                name: pair.name.to_string(),
                count: i32::try_from(count).unwrap_or(i32::MAX),
                assignments: None,
            }],
            timeout_ms: milliseconds(target.timeout / 2),
            validate_only: false,
            only_mirrors: true,
        };
        for result in target.call_any(request).await?.results {
            match BrokerError::of(result.error_code, result.error_message) {
                None => has_grown = true,
                Some(error) => {
                    let action = format!("add partitions to {}", pair.name);
                    target.io.warn(target.refusal(&action, &error));
                }
            }
        }
    }
    Ok(has_grown)
}

/// Gives the mirrors the source's configs. One that cannot have them loses its cleanup policy.
pub(super) async fn configure(target: &Remote, pairs: &mut [Pair]) -> Result<(), Problem> {
    for pairs in pairs.chunks_mut(configs::TOPICS_MAX) {
        let changed = pairs.iter().filter(|it| !it.changes.is_empty());
        let topics: Vec<_> = changed.map(|it| fenced(it, it.changes.clone())).collect();
        let refusals = if topics.is_empty() {
            Vec::new()
        } else {
            configs::set(target, &topics, false).await?
        };
        let mut kept = Vec::new();
        for pair in pairs {
            let mut is_outdated = pair.is_undescribed;
            if let Some((name, error)) = refusals.iter().find(|it| *pair.name == it.0) {
                let action = format!("change the configs of {name}");
                target.io.warn(target.refusal(&action, error));
                is_outdated |= matches!(
                    error.known(),
                    Some(ErrorCode::InvalidConfig | ErrorCode::TopicAuthorizationFailed)
                );
            } else {
                pair.changes.clear();
                pair.doubt = pair.wanted_doubt;
            }
            if is_outdated && !pair.copy_policy.is_empty() {
                kept.push(fenced(pair, vec![(POLICY_KEY.to_owned(), String::new())]));
            }
        }
        if !kept.is_empty() {
            // This needs no AlterConfigs. The next round finds out whether this has taken effect.
            configs::set(target, &kept, false).await?;
        }
    }
    Ok(())
}

/// Adds `mirror.source`, which the target accepts only as long as it changes nothing, so that a late
/// request cannot alter a promoted topic.
fn fenced(pair: &Pair, mut settings: Vec<Setting>) -> (Name, Vec<Setting>) {
    settings.push((SOURCE_KEY.to_owned(), pair.origin.clone()));
    (Name::clone(&pair.name), settings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;

    #[test]
    fn a_mirror_gets_no_records_while_it_may_compact_differently() {
        let mut pair = Pair::new(&"t".into(), &View::default(), &View::default());
        pair.copy_policy = "compact".into();
        assert_eq!(pair.config_state(), ConfigState::Equal);
        pair.changes = vec![("min.compaction.lag.ms".into(), "9".into())];
        assert_eq!(pair.config_state(), ConfigState::CompactsDifferently);
        pair.changes.clear();
        pair.is_undescribed = true;
        assert_eq!(pair.config_state(), ConfigState::CompactsDifferently);
        pair.copy_policy.clear();
        assert_eq!(pair.config_state(), ConfigState::Different);
    }

    #[test]
    fn an_unlisted_topic_is_gone_only_if_the_source_calls_it_unknown() {
        let clusters = Clusters::new(Options::new(Vec::new(), Vec::new()));
        let is_gone = |described| unlisted(&clusters.source, described).is_none();
        assert!(is_gone(Err(ErrorCode::UnknownTopicOrPartition.into())));
        assert!(!is_gone(Err(ErrorCode::TopicAuthorizationFailed.into())));
        assert!(!is_gone(Err(ErrorCode::RequestTimedOut.into())));
        assert!(!is_gone(Ok(Configs::default())));
    }
}
