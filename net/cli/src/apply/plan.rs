//! Compares a manifest with a cluster, and decides what changes and in which order.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::{ConfigChange, NewTopic, QuotaChange, QuotaEntity, Quotas};
use controller::acl::{Acl, PatternType, Permission, ResourceType, WILDCARD};
use types::{CollectMap, TopicId, TopicName};

use super::manifest::{Line, Located, Manifest, Mistake, Topic};
use super::observed::{self, Observed};
use super::retention;
use crate::acl::{self, NoAuthorizer};
use crate::quota::entity_name;

/// The destructive changes that the user has asked for.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(super) struct Allowed {
    /// Remove the ACLs and quotas that the file does not list, if it has that kind of entry
    #[arg(long)]
    pub(super) prune: bool,
    /// Delete the topics that the file does not list, with their records
    #[arg(long)]
    pub(super) delete_topics: bool,
    /// Allow config changes after which records are deleted sooner
    #[arg(long)]
    pub(super) reduce_retention: bool,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The changes of topics and quotas. Topics are deleted last.
    pub(super) steps: Vec<Step>,
    /// Deny rules are added first and removed last, so that an interrupted run allows nothing that
    /// both its start and its end deny.
    pub(super) acls_added: Vec<Acl>,
    pub(super) acls_removed: Vec<Acl>,
    /// The resources that lose their last ACL, which may open them to everyone.
    pub(super) opened: BTreeSet<String>,
    /// The entries that are not in the file and stay in the cluster.
    pub(super) unlisted: Vec<String>,
    pub(super) warnings: Vec<Mistake>,
    /// The reasons why none of the plan may be executed.
    pub(super) obstacles: Vec<Mistake>,
}

/// One request.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) text: String,
    pub(super) line: Option<Line>,
    pub(super) change: Change,
}

#[derive(Debug)]
pub(super) enum Change {
    Create(NewTopic),
    Grow(String, i32),
    Configure(String, Vec<ConfigChange>),
    Quotas(QuotaEntity, Vec<QuotaChange>),
    Delete(String, Option<TopicId>),
}

impl Plan {
    pub(super) fn new(manifest: &Manifest, observed: &Observed, allowed: Allowed) -> Self {
        let mut plan = Self::default();
        if let (Some(wanted), Some(actual)) = (&manifest.quotas, &observed.quotas) {
            plan.compare_quotas(wanted, actual, allowed);
        }
        if let (Some(wanted), Some(actual)) = (&manifest.topics, &observed.topics) {
            for (name, topic) in wanted {
                match actual.get(name) {
                    None => plan.create(name, topic),
                    Some(_) if manifest.only_creates => {}
                    Some(actual) => plan.compare_topic(name, topic, actual, allowed),
                }
            }
            for (name, topic) in actual.iter().filter(|it| !wanted.contains_key(it.0)) {
                if allowed.delete_topics && !topic.is_mirror {
                    let text = format!("delete topic {name} and its records");
                    plan.push(text, None, Change::Delete(name.clone(), topic.id));
                } else {
                    plan.unlisted.push(format!("topic {name}"));
                }
            }
        }
        match (&manifest.acls, &observed.acls) {
            (Some(wanted), Some(actual)) => plan.compare_acls(wanted, actual, allowed),
            (Some(wanted), None) => {
                let first = wanted.values().min_by_key(|it| it.0);
                (plan.obstacles).extend(first.map(|it| it.mistake(NoAuthorizer)));
            }
            (None, _) => {}
        }
        plan
    }

    /// Describes each change, in the order of execution.
    pub(super) fn changes(&self) -> Vec<String> {
        let texts = |deletes| self.phase(deletes).map(|it| it.text.clone());
        let added = self.acls_added.iter().map(|it| format!("add ACL {it}"));
        let removed = (self.acls_removed.iter()).map(|it| format!("remove ACL {it}"));
        texts(false)
            .chain(added)
            .chain(texts(true))
            .chain(removed)
            .collect()
    }

    /// Returns either the steps that delete topics, or the others.
    pub(super) fn phase(&self, deletes: bool) -> impl Iterator<Item = &Step> {
        self.steps
            .iter()
            .filter(move |it| matches!(it.change, Change::Delete(..)) == deletes)
    }

    /// Fails if a retry would delete a topic that has appeared since the earlier attempt.
    pub(super) fn check_retry(&self, earlier: &Self) -> Result<(), String> {
        let known: BTreeSet<_> = earlier.deletions().collect();
        let new = self.deletions().find(|it| !known.contains(it));
        new.map_or(Ok(()), |(name, _)| {
            Err(format!("a retry would delete the new topic {name}"))
        })
    }

    fn deletions(&self) -> impl Iterator<Item = (&str, Option<TopicId>)> {
        self.steps.iter().filter_map(|it| match &it.change {
            Change::Delete(name, id) => Some((name.as_str(), *id)),
            _ => None,
        })
    }

    pub(super) fn warning_texts(&self) -> Vec<String> {
        let effect = "allow.everyone.if.no.acl.found=true opens it to everyone";
        let opened = (self.opened.iter()).map(|it| format!("{it} loses its last ACL, so {effect}"));
        self.warnings
            .iter()
            .map(Mistake::to_string)
            .chain(opened)
            .collect()
    }

    fn push(&mut self, text: String, line: Option<Line>, change: Change) {
        self.steps.push(Step { text, line, change });
    }

    fn create(&mut self, name: &str, topic: &Topic) {
        let configs = topic.configs.iter();
        let new = NewTopic {
            name: name.to_owned(),
            partitions: topic.partitions.map(|it| it.value),
            replication: topic.replicas.map(|it| it.value),
            configs: (configs.map(|(key, it)| (key.clone(), it.value.clone()))).collect_map(),
        };
        let mut parts = vec![format!("create topic {name}")];
        parts.extend(new.partitions.map(|it| format!("partitions = {it}")));
        parts.extend(new.replication.map(|it| format!("replicas = {it}")));
        parts.extend(new.configs.iter().map(|(key, it)| format!("{key} = {it}")));
        self.push(parts.join(", "), Some(topic.line), Change::Create(new));
    }

    fn compare_topic(
        &mut self,
        name: &str,
        wanted: &Topic,
        actual: &observed::Topic,
        allowed: Allowed,
    ) {
        let steps_before = self.steps.len();
        self.compare_configs(name, wanted, actual, allowed);
        if let Some(Located { line, value }) = wanted.partitions {
            let has = actual.partitions;
            if value > has {
                let text = format!("change topic {name}, partitions = {value} (was {has})");
                self.push(text, Some(line), Change::Grow(name.to_owned(), value));
            } else if value < has {
                let reason = format!("{name} has {has} partitions, and none can be removed");
                self.obstacles.push(line.mistake(reason));
            }
        }
        if let Some(replicas) = wanted.replicas.filter(|it| it.value != actual.replicas) {
            self.obstacles.push(replicas.line.mistake(format!(
                "the replication factor of {name} is {}; riverrun topic reassign changes it",
                actual.replicas
            )));
        }
        if actual.is_mirror && self.steps.len() > steps_before {
            let reason = format!("{name} is a mirror; change its source, or promote it");
            self.obstacles.push(wanted.line.mistake(reason));
        }
    }

    fn compare_configs(
        &mut self,
        name: &str,
        wanted: &Topic,
        actual: &observed::Topic,
        allowed: Allowed,
    ) {
        let mut parts = vec![format!("change topic {name}")];
        let mut changes = Vec::new();
        let keys: BTreeSet<_> = wanted.configs.keys().chain(actual.own.keys()).collect();
        for key in keys {
            let given = wanted.configs.get(key);
            let new = given.map(|it| it.value.as_str());
            let old = actual.own.get(key).map(String::as_str);
            if new == old {
                continue;
            }
            let inherited = actual.inherited.get(key).map(String::as_str);
            let show = |value: Option<&str>| match (value, inherited) {
                (Some(value), _) => value.to_owned(),
                (None, Some(value)) => format!("the default of {value}"),
                (None, None) => "the default".to_owned(),
            };
            let text = format!("{key} = {} (was {})", show(new), show(old));
            let may_reduce = retention::may_reduce(key, old.or(inherited), new.or(inherited));
            if may_reduce && !allowed.reduce_retention {
                let line = given.map_or(wanted.line, |it| it.line);
                self.obstacles.push(line.mistake(format!(
                    "{text} may delete records of {name}, so it needs riverrun apply --reduce-retention"
                )));
            }
            parts.push(text);
            changes.push(ConfigChange {
                name: key.clone(),
                value: new.map(str::to_owned),
            });
        }
        if !changes.is_empty() {
            let change = Change::Configure(name.to_owned(), changes);
            self.push(parts.join(", "), Some(wanted.line), change);
        }
    }

    fn compare_quotas(
        &mut self,
        wanted: &BTreeMap<QuotaEntity, Located<Quotas>>,
        actual: &BTreeMap<QuotaEntity, Quotas>,
        allowed: Allowed,
    ) {
        let none = Quotas::new();
        let show = |it: Option<f64>| it.map_or_else(|| "none".to_owned(), |it| it.to_string());
        for entity in wanted.keys().chain(actual.keys()).collect::<BTreeSet<_>>() {
            let subject = format!("quotas of {}", entity_name(entity));
            let given = wanted.get(entity);
            if given.is_none() && !allowed.prune {
                self.unlisted.push(subject);
                continue;
            }
            let new = given.map_or(&none, |it| &it.value);
            let old = actual.get(entity).unwrap_or(&none);
            let mut parts = vec![format!("change {subject}")];
            let mut changes = Vec::new();
            for key in new.keys().chain(old.keys()).collect::<BTreeSet<_>>() {
                let value = new.get(key).copied();
                let was = old.get(key).copied();
                if value.is_none() && !allowed.prune {
                    self.unlisted.push(format!("{subject}, {key}"));
                } else if value != was {
                    parts.push(format!("{key} = {} (was {})", show(value), show(was)));
                    let key = key.clone();
                    changes.push(QuotaChange { key, value });
                }
            }
            if !changes.is_empty() {
                let change = Change::Quotas(entity.clone(), changes);
                self.push(parts.join(", "), given.map(|it| it.line), change);
            }
        }
    }

    fn compare_acls(
        &mut self,
        wanted: &BTreeMap<Acl, Line>,
        actual: &BTreeSet<Acl>,
        allowed: Allowed,
    ) {
        for (acl, line) in wanted.iter().filter(|it| !actual.contains(it.0)) {
            if let Some(reason) = why_ineffective(acl) {
                let mistake = line.mistake(format!("the ACL would have no effect: {reason}"));
                // Kafka stores such rules, so exports have them. Only a Deny looks like protection.
                match acl.permission {
                    Permission::Deny => self.obstacles.push(mistake),
                    Permission::Allow => self.warnings.push(mistake),
                }
            }
            self.acls_added.push(acl.clone());
        }
        let extra = actual.iter().filter(|it| !wanted.contains_key(it));
        if allowed.prune {
            self.acls_removed.extend(extra.cloned());
            self.opened = uncovered(&self.acls_removed, wanted);
        } else {
            self.unlisted.extend(extra.map(|it| format!("ACL {it}")));
        }
        acl::sort_for_change(&mut self.acls_added, Permission::Deny);
        acl::sort_for_change(&mut self.acls_removed, Permission::Allow);
    }
}

/// Names the patterns of the removed ACLs that no remaining pattern includes.
fn uncovered(removed: &[Acl], kept: &BTreeMap<Acl, Line>) -> BTreeSet<String> {
    let patterns: BTreeSet<_> = kept
        .keys()
        .map(|it| (it.resource_type, it.pattern_type, it.name.as_str()))
        .collect();
    let mut names = BTreeSet::new();
    for acl in removed {
        let (kind, pattern, name) = (acl.resource_type, acl.pattern_type, acl.name.as_str());
        let mut prefixes = (1..=name.len()).filter_map(|end| name.get(..end));
        let is_covered = patterns.contains(&(kind, pattern, name))
            || patterns.contains(&(kind, PatternType::Literal, WILDCARD))
            || prefixes.any(|it| patterns.contains(&(kind, PatternType::Prefixed, it)));
        if !is_covered {
            names.insert(format!("{kind}:{pattern:?}:{name}"));
        }
    }
    names
}

fn why_ineffective(acl: &Acl) -> Option<String> {
    let user = acl.principal.strip_prefix("User:");
    if user.is_none_or(|it| it != it.trim()) {
        return Some(format!("{:?} is not User:NAME", acl.principal));
    }
    let can_match = match (acl.name.as_str(), acl.resource_type) {
        (WILDCARD, _) => acl.pattern_type == PatternType::Literal,
        (name, ResourceType::Topic) => name.replace('.', "_").parse::<TopicName>().is_ok(),
        _ => true,
    };
    if !can_match {
        let hint = "a prefix has no * and needs prefixed = true";
        return Some(format!("no name matches {:?}; {hint}", acl.name));
    }
    acl::check_effect(acl).err().map(|it| it.to_string())
}
