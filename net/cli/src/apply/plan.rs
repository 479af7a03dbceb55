//! Compares a manifest with a cluster, and decides what changes and in which order.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::{ConfigChange, NewTopic, QuotaChange, QuotaEntity, Quotas};
use config::readable;
use controller::acl::{Acl, PatternType, Permission, ResourceType, WILDCARD};
use types::{CollectMap, TopicId, TopicName};

use super::manifest::{Kind, Line, Located, Manifest, Mistake, Topic};
use super::observed::{self, Observed};
use super::scope::quota_name;
use super::{internal, judge};
use crate::acl::{self, NoAuthorizer};
use crate::harm::{self, Harm};
use crate::quota::entity_name;

const NEEDS_FLAG: &str = "so it needs riverrun apply --reduce-retention";

/// The destructive changes that the user has asked for.
#[derive(Debug, Default, clap::Args)]
pub(super) struct Allowed {
    /// Remove the ACLs and quotas that the file does not list, if it has that kind of entry
    #[arg(long)]
    pub(super) prune: bool,
    /// Delete the topics that the file does not list, with their records, except the internal
    /// topics of brokers, Streams, Connect and schema registries
    #[arg(long)]
    pub(super) delete_topics: bool,
    /// Delete these internal topics too, separated by commas
    #[arg(
        long,
        value_name = "TOPIC",
        value_delimiter = ',',
        requires = "delete_topics"
    )]
    pub(super) delete_internal: Vec<String>,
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
    /// The topics that only their names have saved from deletion, each with its owner.
    pub(super) spared: Vec<(String, &'static str)>,
    pub(super) warnings: Vec<Mistake>,
    /// Whether a topic's replicas differ from the file in a way that does not stop the plan.
    pub(super) has_uneven_replicas: bool,
    /// Whether a broker has not told its defaults, so that a later plan may have fewer obstacles.
    pub(super) lacks_defaults: bool,
    /// The topics whose configs a starting node leaves alone, because it cannot judge the change.
    postponed: BTreeSet<String>,
    /// The reasons why none of the plan may be executed.
    pub(super) obstacles: Vec<Mistake>,
}

/// One request.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) text: String,
    pub(super) line: Option<Line>,
    pub(super) change: Change,
}

#[derive(Clone, Debug)]
pub(super) enum Change {
    Create(NewTopic),
    Grow(String, i32),
    Configure(String, Vec<ConfigChange>),
    Quotas(QuotaEntity, Vec<QuotaChange>),
    Delete(String, Option<TopicId>),
}

impl Allowed {
    /// Returns the system for whose sake an unlisted topic stays.
    pub(super) fn protector(&self, topic: &str) -> Option<&'static str> {
        internal::owner(topic).filter(|_| self.delete_internal.iter().all(|it| it != topic))
    }
}

impl Plan {
    pub(super) fn new(manifest: &Manifest, observed: &Observed, allowed: &Allowed) -> Self {
        let mut plan = Self::default();
        for (key, Located { line, value }) in &manifest.ambiguities {
            // A node must keep starting with its file, and it never reduces a retention.
            if harm::can_delete(key) && !manifest.is_for_startup {
                plan.obstacles.push(line.mistake(format!("{key}: {value}")));
            } else {
                plan.warnings
                    .push(line.mistake(format!("{key}: {}", value.warning())));
            }
        }
        if let (Some(wanted), Some(actual)) = (&manifest.quotas, &observed.quotas) {
            plan.compare_quotas(manifest, wanted, actual, allowed);
        }
        if let (Some(wanted), Some(actual)) = (&manifest.topics, &observed.topics) {
            for (name, topic) in wanted {
                match actual.get(name) {
                    None => plan.create(name, topic),
                    Some(_) if manifest.only_creates => {}
                    Some(actual) => {
                        if manifest.is_for_startup && observed.lacks_defaults {
                            plan.postpone_if_uncertain(name, topic, actual);
                        }
                        plan.compare_topic(name, topic, actual, allowed);
                        // A node must keep starting with its file.
                        let may_reduce = allowed.reduce_retention || manifest.is_for_startup;
                        plan.check_new_partitions(name, topic, actual, may_reduce);
                        let may_be_uneven = observed.may_be_moving || manifest.is_for_startup;
                        plan.compare_replicas(name, topic, actual, may_be_uneven);
                    }
                }
            }
            for (name, topic) in actual.iter().filter(|it| !wanted.contains_key(it.0)) {
                if manifest.owns(Kind::Topics, name) {
                    plan.delete(name, topic, allowed);
                }
            }
        }
        match (&manifest.acls, &observed.acls) {
            (Some(wanted), Some(actual)) => plan.compare_acls(manifest, wanted, actual, allowed),
            (Some(wanted), None) => {
                let first = wanted.values().min();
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

    pub(super) fn postpones(&self, step: &Step) -> bool {
        matches!(&step.change, Change::Configure(name, _) if self.postponed.contains(name))
    }

    pub(super) fn differs(&self) -> bool {
        !self.changes().is_empty() || !self.obstacles.is_empty() || self.has_uneven_replicas
    }

    pub(super) fn needs_retention_flag(&self) -> bool {
        self.obstacles
            .iter()
            .any(|it| it.reason.ends_with(NEEDS_FLAG))
    }

    /// Returns whether every obstacle may be due to a broker that has not responded.
    pub(super) fn may_pass(&self) -> bool {
        self.obstacles
            .iter()
            .all(|it| self.lacks_defaults && it.reason.ends_with(NEEDS_FLAG))
    }

    /// Stops recommending a flag for a config that the broker would refuse anyway.
    pub(super) fn withdraw_advice(&mut self, line: Line, key: &str) {
        let start = format!("{key} = ");
        self.obstacles
            .retain(|it| it.line != line || !it.reason.starts_with(&start));
    }

    pub(super) fn warning_texts(&self, manifest: &Manifest) -> Vec<String> {
        let effect = "allow.everyone.if.no.acl.found=true opens it to everyone";
        let opened = (self.opened.iter()).map(|it| format!("{it} loses its last ACL, so {effect}"));
        let spared = self.spared.iter().map(|(name, owner)| {
            format!(
                "{name} seems to belong to {owner}, so it stays unless --delete-internal names it"
            )
        });
        let located = self.warnings.iter().map(|it| manifest.describe(it));
        located.chain(spared).chain(opened).collect()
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
        parts.extend(
            new.configs
                .iter()
                .map(|(key, it)| format!("{key} = {}", readable(key, it))),
        );
        self.push(parts.join(", "), Some(topic.line), Change::Create(new));
    }

    fn delete(&mut self, name: &str, topic: &observed::Topic, allowed: &Allowed) {
        if allowed.delete_topics && !topic.is_mirror {
            let Some(owner) = allowed.protector(name) else {
                let text = format!("delete topic {name} and its records");
                return self.push(text, None, Change::Delete(name.to_owned(), topic.id));
            };
            self.spared.push((name.to_owned(), owner));
        }
        self.unlisted.push(format!("topic {name}"));
    }

    /// One unavailable broker must not keep the others from starting. All of the topic's configs
    /// wait, because each was judged together with the others.
    fn postpone_if_uncertain(&mut self, name: &str, wanted: &Topic, actual: &observed::Topic) {
        let needs_flag = |topic: &observed::Topic| {
            let mut trial = Self::default();
            trial.compare_configs(name, wanted, topic, &Allowed::default());
            trial.needs_retention_flag()
        };
        let mut assumed = actual.clone();
        for defaults in assumed.inherited_on.values_mut() {
            defaults.get_or_insert_with(|| actual.inherited.clone());
        }
        if needs_flag(actual) && !needs_flag(&assumed) {
            self.postponed.insert(name.to_owned());
            self.warnings.push(wanted.line.mistake(format!(
                "the configs of {name} were not changed, because a broker with a replica is \
                 unavailable; apply the file again when it is back"
            )));
        }
    }

    fn compare_topic(
        &mut self,
        name: &str,
        wanted: &Topic,
        actual: &observed::Topic,
        allowed: &Allowed,
    ) {
        let steps_before = self.steps.len();
        if !self.postponed.contains(name) {
            self.compare_configs(name, wanted, actual, allowed);
        }
        if let Some(Located { line, value }) = wanted.partitions {
            let has = actual.partitions;
            if value > has {
                let text = format!("change topic {name}, partitions = {value} (was {has})");
                self.push(text, Some(line), Change::Grow(name.to_owned(), value));
                self.warnings
                    .push(line.mistake(moved_keys(name, wanted, actual)));
            } else if value < has {
                let reason = format!("{name} has {has} partitions, and none can be removed");
                self.obstacles.push(line.mistake(reason));
            }
        }
        if actual.is_mirror && self.steps.len() > steps_before {
            let reason = format!("{name} is a mirror; change its source, or promote it");
            self.obstacles.push(wanted.line.mistake(reason));
        }
    }

    fn check_new_partitions(
        &mut self,
        name: &str,
        wanted: &Topic,
        actual: &observed::Topic,
        may_reduce: bool,
    ) {
        let Some(count) = wanted.partitions.filter(|it| it.value > actual.partitions) else {
            return;
        };
        let Some((text, harm)) = judge::placement(wanted, actual) else {
            return;
        };
        let effect = match harm {
            Harm::Deletion => "may delete their records sooner",
            Harm::Durability => "weakens their durability",
            Harm::Unknown => "has an unknown effect",
        };
        let reason = format!("new partitions of {name} can get {text}, which {effect}");
        if may_reduce || harm == Harm::Durability {
            self.warnings.push(count.line.mistake(reason));
        } else {
            self.obstacles
                .push(count.line.mistake(format!("{reason}, {NEEDS_FLAG}")));
        }
    }

    fn compare_replicas(
        &mut self,
        name: &str,
        wanted: &Topic,
        actual: &observed::Topic,
        may_be_uneven: bool,
    ) {
        let Some(Located { line, value }) = wanted.replicas else {
            return;
        };
        let (fewest, most) = actual.replica_range();
        let has = if fewest == most {
            most.to_string()
        } else {
            format!("{fewest} to {most}, depending on the partition")
        };
        let mistake = line.mistake(format!(
            "the replication factor of {name} is {has}; riverrun topic reassign changes it"
        ));
        if fewest != value || most != value && !may_be_uneven {
            self.obstacles.push(mistake);
        } else if most != value {
            self.has_uneven_replicas = true;
            self.warnings.push(mistake);
        }
    }

    fn compare_configs(
        &mut self,
        name: &str,
        wanted: &Topic,
        actual: &observed::Topic,
        allowed: &Allowed,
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
            let (text, harm) = judge::config(key, wanted, actual);
            let line = given.map_or(wanted.line, |it| it.line);
            match harm {
                Some(Harm::Durability) => self.warnings.push(line.mistake(format!(
                    "{text} weakens the durability of {name}, so fewer failures can lose \
                     acknowledged records"
                ))),
                Some(Harm::Deletion) if !allowed.reduce_retention => {
                    let reason = format!("{text} may delete records of {name}, {NEEDS_FLAG}");
                    self.obstacles.push(line.mistake(reason));
                }
                Some(Harm::Unknown) if !allowed.reduce_retention => {
                    let reason = format!("{text} has an unknown effect on {name}, {NEEDS_FLAG}");
                    self.obstacles.push(line.mistake(reason));
                }
                _ => {}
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
        manifest: &Manifest,
        wanted: &BTreeMap<QuotaEntity, Located<Quotas>>,
        actual: &BTreeMap<QuotaEntity, Quotas>,
        allowed: &Allowed,
    ) {
        let none = Quotas::new();
        for entity in wanted.keys().chain(actual.keys()).collect::<BTreeSet<_>>() {
            let subject = format!("quotas of {}", entity_name(entity));
            let given = wanted.get(entity);
            if given.is_none() && !manifest.owns(Kind::Quotas, quota_name(entity)) {
                continue;
            }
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
                    let show = |it: Option<f64>| {
                        it.map_or_else(|| "none".to_owned(), |it| readable(key, &it.to_string()))
                    };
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
        manifest: &Manifest,
        wanted: &BTreeMap<Acl, Line>,
        actual: &BTreeSet<Acl>,
        allowed: &Allowed,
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
            self.warnings.extend(manifest.acl_warning(*line, acl));
            self.acls_added.push(acl.clone());
        }
        let is_extra = |it: &&Acl| !wanted.contains_key(it) && manifest.owns_acl(it);
        let extra = actual.iter().filter(is_extra);
        if allowed.prune {
            self.acls_removed.extend(extra.cloned());
            let kept = actual.iter().filter(|it| !is_extra(it));
            self.opened = uncovered(&self.acls_removed, kept.chain(wanted.keys()));
        } else {
            self.unlisted.extend(extra.map(|it| format!("ACL {it}")));
        }
        acl::sort_for_change(&mut self.acls_added, Permission::Deny);
        acl::sort_for_change(&mut self.acls_removed, Permission::Allow);
    }
}

fn moved_keys(name: &str, wanted: &Topic, actual: &observed::Topic) -> String {
    let policy = wanted.configs.get("cleanup.policy").map(|it| &it.value);
    let policy = policy.or_else(|| actual.inherited.get("cleanup.policy"));
    let effect = if policy.is_some_and(|it| it.contains("compact")) {
        "compaction keeps their old values"
    } else {
        "their new records can be read before older ones"
    };
    format!("keys of {name} move to other partitions, so {effect}")
}

/// Names the patterns of the removed ACLs that no remaining pattern includes.
fn uncovered<'a>(removed: &[Acl], kept: impl Iterator<Item = &'a Acl>) -> BTreeSet<String> {
    let patterns: BTreeSet<_> = kept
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
