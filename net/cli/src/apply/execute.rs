//! Lets the broker validate a plan, executes it, and reads the result back.

use std::cmp::Reverse;

use client::BrokerError;
use client::admin::{ConfigResource, NewTopic};
use client::blocking::Cluster;
use controller::acl::REQUEST_ACLS_MAX;
use types::ErrorCode;

use super::manifest::{Kind, Line, Manifest, Mistake, Topic};
use super::observed::{self, Observed};
use super::plan::{Allowed, Change, Plan, Step};
use super::refusal::Refusal;
use super::requests::{self, Mode, TIMEOUT};
use crate::acl;
use crate::config::warn_if_ineffective;
use crate::connect::refusal_code;
use crate::failure::Failure;

/// A manifest that is being applied to a cluster.
pub(super) struct Session<'a> {
    pub(super) cluster: Cluster,
    pub(super) manifest: &'a Manifest,
    pub(super) allowed: &'a Allowed,
    /// Whether this or an earlier attempt has begun to change the cluster.
    pub(super) has_begun: &'a mut bool,
}

impl Session<'_> {
    pub(super) fn plan(&mut self) -> Result<Plan, Failure> {
        let mut observed = self.observe()?;
        if let (Some(wanted), Some(actual)) = (&self.manifest.topics, &mut observed.topics)
            && !self.manifest.only_creates
        {
            observed.lacks_defaults =
                !observed::ask_brokers(&mut self.cluster, actual, &|name, topic| {
                    wanted.get(name).is_some_and(|it| {
                        let configs = it.configs.iter().map(|(key, it)| (key, &it.value));
                        configs.ne(&topic.own)
                            || it.partitions.is_some_and(|it| it.value > topic.partitions)
                    })
                });
            let has_other_replicas = actual.iter().any(|(name, topic)| {
                let count = wanted.get(name).and_then(|it| it.replicas);
                count.is_some_and(|it| topic.replica_range() != (it.value, it.value))
            });
            observed.may_be_moving =
                has_other_replicas && !observed::settle_moves(&mut self.cluster, actual)?;
        }
        let mut plan = Plan::new(self.manifest, &observed, self.allowed);
        plan.lacks_defaults = observed.lacks_defaults;
        // A user who may not read the broker's configs keeps the warning.
        if !plan.opened.is_empty() && matches!(acl::settings(&mut self.cluster), Ok((_, false))) {
            plan.opened.clear();
        }
        Ok(plan)
    }

    /// Reads enough to find the changes, but not to judge them.
    fn observe(&mut self) -> Result<Observed, Failure> {
        let manifest = self.manifest;
        let mut observed = Observed::default();
        if let Some(wanted) = &manifest.topics {
            // Only its configs show that a topic is a mirror, which is never deleted.
            let needs_configs = |name: &str| {
                wanted.contains_key(name)
                    || self.allowed.delete_topics
                        && manifest.owns(Kind::Topics, name)
                        && self.allowed.protector(name).is_none()
            };
            observed.topics = Some(observed::topics(&mut self.cluster, &needs_configs)?);
        }
        if manifest.acls.is_some() {
            observed.acls = observed::acls(&mut self.cluster)?;
        }
        if manifest.quotas.is_some() {
            observed.quotas = Some(observed::quotas(&mut self.cluster)?);
        }
        Ok(observed)
    }

    /// Adds every refusal of the broker to the plan's obstacles, and fails if it then has any.
    pub(super) fn validate(&mut self, plan: &mut Plan) -> Result<(), Failure> {
        let mut refused = Vec::new();
        let mut all_pass = true;
        for step in plan.steps.clone() {
            let mut change = step.change.clone();
            // A broker reports one mistake of a request, so it is asked again without that part.
            while let Some(refusal) = requests::send(&mut self.cluster, &change, Mode::Validate)? {
                all_pass &= may_pass(&refusal);
                let topic = self.topic_of(&change);
                let part = topic.and_then(|it| remove_refused(&mut change, it, &refusal));
                let Some((key, mistake)) = part else {
                    let line = step.line.unwrap_or(Line { file: 0, number: 1 });
                    refused.push(line.mistake(format!("{refusal} ({})", step.text)));
                    break;
                };
                plan.withdraw_advice(mistake.line, key);
                refused.push(mistake);
            }
        }
        all_pass &= plan.may_pass();
        plan.obstacles.splice(..0, refused);
        Ok(Refusal::check(self.manifest, &plan.obstacles, all_pass)?)
    }

    /// Executes a plan that has passed [`Self::validate`].
    pub(super) fn execute(&mut self, plan: &Plan) -> Result<(), Failure> {
        assert!(plan.obstacles.is_empty(), "the plan was validated");
        *self.has_begun = true;
        self.change_topics_and_quotas(plan, false)?;
        for step in plan.phase(false) {
            let name = match &step.change {
                Change::Create(topic) if !topic.configs.is_empty() => &topic.name,
                Change::Configure(name, _) => name,
                _ => continue,
            };
            warn_if_ineffective(&mut self.cluster, &ConfigResource::Topic(name.clone()));
        }
        // ACLs come later, because they may take the other rights from this user.
        for acls in plan.acls_added.chunks(REQUEST_ACLS_MAX) {
            acl::create(&mut self.cluster, acls)?;
        }
        // A deletion cannot be undone, so the rest must be permitted. Removing an ACL that does not
        // exist shows that.
        let deletes = plan.phase(true).next().is_some();
        if deletes && let Some(mut absent) = plan.acls_removed.first().cloned() {
            "riverrun:permission-check".clone_into(&mut absent.principal);
            acl::delete(&mut self.cluster, &[absent])?;
        }
        // A topic keeps its ACLs to the end, because they protect it and allow its deletion.
        self.change_topics_and_quotas(plan, true)?;
        self.finish_acls(plan)
    }

    fn change_topics_and_quotas(&mut self, plan: &Plan, deletes: bool) -> Result<(), Failure> {
        if plan.phase(deletes).next().is_none() {
            return Ok(());
        }
        for step in plan.phase(deletes) {
            self.send(step)?;
        }
        self.await_result(&|session| match session.observe() {
            Ok(observed) => {
                let left = Plan::new(session.manifest, &observed, session.allowed);
                let first = left.phase(deletes).find(|it| !plan.postpones(it));
                Ok(first.map(|it| it.text.clone()))
            }
            Err(error) => match error.downcast_ref().and_then(refusal_code) {
                Some(code) if code.is_retriable() => Ok(Some(error.to_string())),
                _ => Err(error),
            },
        })
    }

    /// Removes ACLs, and reads all changes of ACLs back.
    fn finish_acls(&mut self, plan: &Plan) -> Result<(), Failure> {
        if plan.acls_added.is_empty() && plan.acls_removed.is_empty() {
            return Ok(());
        }
        for acls in plan.acls_removed.chunks(REQUEST_ACLS_MAX) {
            acl::delete(&mut self.cluster, acls)?;
        }
        self.await_result(&|session| {
            let actual = acl::describe(&mut session.cluster)
                .map_err(|error| format!("cannot read the changed ACLs back: {error}"))?;
            let missing = plan.acls_added.iter().find(|it| !actual.contains(it));
            let extra = plan.acls_removed.iter().find(|it| actual.contains(it));
            Ok(missing.or(extra).map(|it| format!("ACL {it}")))
        })
    }

    /// Polls until nothing is left, because a broker learns of a change after the controller.
    fn await_result(
        &mut self,
        first_left: &impl Fn(&mut Self) -> Result<Option<String>, Failure>,
    ) -> Result<(), Failure> {
        let deadline = self.cluster.now().after(TIMEOUT);
        while let Some(left) = first_left(self)? {
            if self.cluster.now() > deadline {
                return Err(format!("the cluster still differs after the changes: {left}").into());
            }
            self.cluster.pause();
        }
        Ok(())
    }

    fn send(&mut self, step: &Step) -> Result<(), Failure> {
        let Some(refusal) = requests::send(&mut self.cluster, &step.change, Mode::Execute)? else {
            return Ok(());
        };
        let place = step.line.map(|it| self.manifest.locate(it));
        let subject = place.unwrap_or_else(|| step.text.clone());
        Err(client::Error::refused(subject, refusal).into())
    }

    fn topic_of(&self, change: &Change) -> Option<&Topic> {
        let (Change::Create(NewTopic { name, .. }) | Change::Configure(name, _)) = change else {
            return None;
        };
        self.manifest.topics.as_ref()?.get(name)
    }
}

/// Returns whether a refusal is usual while nodes start, or while several apply the same file.
pub(super) fn may_pass(refusal: &BrokerError) -> bool {
    use ErrorCode::{InvalidPartitions, InvalidReplicationFactor, TopicAlreadyExists};
    refusal.is_retriable()
        || matches!(
            refusal.known(),
            Some(InvalidPartitions | InvalidReplicationFactor | TopicAlreadyExists)
        )
}

/// Takes the key that a refusal is about out of a change. Returns `None` if it has removed nothing.
fn remove_refused<'a>(
    change: &mut Change,
    topic: &'a Topic,
    refusal: &BrokerError,
) -> Option<(&'a str, Mistake)> {
    let message = refusal.message.as_deref().unwrap_or_default();
    let first_named = |is_sent: &dyn Fn(&str) -> bool| {
        let named = topic
            .configs
            .iter()
            .filter(|it| message.contains(it.0) && is_sent(it.0));
        named.min_by_key(|it| (message.find(it.0), Reverse(it.0.len())))
    };
    let (key, given) = match (change, refusal.known()?) {
        (Change::Create(new), ErrorCode::InvalidPartitions) => {
            new.partitions.take()?;
            return Some(("partitions", topic.partitions?.line.mistake(refusal)));
        }
        (Change::Create(new), ErrorCode::InvalidReplicationFactor) => {
            // The broker's default may be too high as well.
            new.replication.replace(1).filter(|&it| it != 1)?;
            return Some(("replicas", topic.replicas?.line.mistake(refusal)));
        }
        (Change::Create(new), _) => {
            let found = first_named(&|key| new.configs.contains_key(key))?;
            new.configs.remove(found.0);
            found
        }
        (Change::Configure(_, changes), _) => {
            let found = first_named(&|key| changes.iter().any(|it| it.name == key))?;
            changes.retain(|it| it.name != *found.0);
            found
        }
        _ => return None,
    };
    let instead = config::topic_config_for(key, &given.value);
    let instead = instead.map(|(name, value)| format!("for a topic, write {name} = {value:?}"));
    let mistake = match instead.or_else(|| config::unit_error(key, &given.value)) {
        Some(hint) => given
            .line
            .mistake(format!("{}: {key}: {hint}", refusal.known()?)),
        None => given.line.mistake(refusal),
    };
    Some((key, mistake))
}
