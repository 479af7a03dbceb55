//! `riverrun mirror access`: copies ACLs, quotas and group configs, and compares the SCRAM users.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use broker::causes::with_causes;
use client::admin::{QuotaChange, QuotaEntity, Quotas, Users};
use client::blocking::{Admin, Cluster};
use config::dead_letters::OWNER;
use controller::acl::{Acl, Acls, Operation, Permission, REQUEST_ACLS_MAX, ResourceType};
use mirror::Side;
use sasl::Mechanism;
use serde_json::{Value, json};
use types::CollectMap;
use types::mirror::{SOURCE_KEY, Source};

use super::args::Clusters;
use super::group_configs::{self, GroupConfigs};
use super::pair::Pair;
use super::settings;
use crate::acl::{self, NoAuthorizer};
use crate::failure::{Failure, print_stderr};
use crate::output::{Report, counted};
use crate::quota::entity_name;
use crate::table::escape_control;

const EVERYONE: &str = "User:*";

/// Arguments of `riverrun mirror access`.
#[derive(Debug, clap::Args)]
pub(super) struct Access {
    /// Make the changes, instead of only showing them
    #[arg(long)]
    execute: bool,
    /// Also remove the ACLs and quotas that the source does not have
    #[arg(long)]
    prune: bool,
    /// Make the changes even if one of the source's Deny rules could have no effect or stops all
    /// writes, or, without --prune, if the source has mirrors of the target
    #[arg(long, requires = "execute")]
    force: bool,
}

/// The access rules of one cluster.
#[derive(Debug, Default)]
struct Rules {
    /// `None` if the cluster has no authorizer.
    acls: Option<Acls>,
    quotas: BTreeMap<QuotaEntity, Quotas>,
    users: Users,
}

/// The changes that give the target the source's rules.
#[derive(Debug, Default)]
struct Plan {
    missing_acls: Vec<Acl>,
    extra_acls: Vec<Acl>,
    missing_quotas: Vec<Quota>,
    extra_quotas: Vec<Quota>,
    missing_group_configs: Vec<GroupConfigs>,
    missing_users: BTreeMap<String, Vec<&'static str>>,
    /// These are never removed, because their passwords could not be restored.
    extra_users: Vec<String>,
}

#[derive(Debug)]
struct Quota {
    entity: QuotaEntity,
    key: String,
    value: f64,
    /// The value on the other cluster, if it has another.
    other: Option<f64>,
}

pub(super) fn run(clusters: &Clusters, command: &Access) -> Result<(), Failure> {
    let mut pair = Pair::connect(clusters)?;
    let (source, target) = (pair.on(Side::Source, read)?, pair.on(Side::Target, read)?);
    let mut plan = Plan::new(&source, &target)?;
    let (missing, unread) = group_configs::missing(clusters, &mut pair)?;
    plan.missing_group_configs = missing;
    let changes_principals = source.acls.is_some() && settings::compare(&mut pair)?;
    if source.acls.is_none() {
        print_stderr("the source has no authorizer, so the target's ACLs stay as they are");
    }
    for acl in plan.missing_acls.iter().filter(|it| !can_match(it)) {
        print_stderr(&format!(
            "warning: riverrun matches only users and IP addresses, so this has no effect: {}",
            escape_control(&acl.to_string())
        ));
    }
    if target.acls.is_some() && pair.on(Side::Target, acl::settings)?.1 {
        print_stderr(
            "warning: allow.everyone.if.no.acl.found is true on the target, so everyone may use a resource without ACLs",
        );
    }
    if command.execute {
        // This comes first, because the `--force` that the next error advises would skip it.
        check_direction(&mut pair, command)?;
        let may_miss =
            |it: &Acl| !can_match(it) || (changes_principals && it.principal != EVERYONE);
        if plan.denies().any(may_miss) && !command.force {
            return Err("nothing was changed, because the target would allow what the source denies; see --force".into());
        }
        if plan.denies().any(stops_all_writes) && !command.force {
            return Err("nothing was changed, because the source denies all writes, as at the end of a move; see --force".into());
        }
        pair.on(Side::Target, |target| plan.execute(target, command.prune))?;
    }
    let report = Report {
        text: plan.to_text(command)?,
        json: plan.to_json(command),
    };
    report.print(clusters.common.output)?;
    // This comes last, so that one group cannot keep a revoked permission in force.
    if unread > 0 {
        let count = counted(unread, "group");
        return Err(format!("the configs of {count} could not be read").into());
    }
    Ok(())
}

/// Fails if the two addresses seem to be swapped, which would change the cluster that is in use.
fn check_direction(pair: &mut Pair, command: &Access) -> Result<(), Failure> {
    let version = pair.on(Side::Target, |target| {
        let node = target.metadata().brokers.keys().next().copied();
        let node = node.ok_or("the cluster has no running broker")?;
        Ok(Admin::new(target).broker_config(node, "riverrun.version")?)
    })?;
    if version.is_none() {
        return Err("the target is not a riverrun cluster; are -b and --source swapped?".into());
    }
    // Two clusters may be each other's standby. Even then, removals would hit the wrong one.
    if command.force && !command.prune {
        return Ok(());
    }
    let origins = pair.on(Side::Source, |source| {
        source.refresh(None, false)?;
        let topics: Vec<String> = source.metadata().topics.keys().cloned().collect();
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        Ok(Admin::new(source).topics_config(&topics, SOURCE_KEY)?)
    })?;
    for (topic, origin) in origins {
        let origin = origin
            .ok()
            .flatten()
            .and_then(|it| it.parse::<Source>().ok());
        if origin.is_some_and(|it| Some(it.cluster_id) == pair.target.metadata().cluster_id) {
            let reason = format!("{topic} on the source is a mirror of the target");
            return Err(format!("{reason}; are -b and --source swapped?").into());
        }
    }
    Ok(())
}

fn read(cluster: &mut Cluster) -> Result<Rules, Failure> {
    let acls = match acl::describe(cluster) {
        Ok(acls) => Some(acls),
        Err(error) if error.is::<NoAuthorizer>() => None,
        Err(error) => return Err(format!("DescribeAcls: {}", with_causes(error.as_ref())).into()),
    };
    let mut admin = Admin::new(cluster);
    let quotas = admin.quotas(&BTreeMap::new())?.into_iter().collect_map();
    let users = match admin.users() {
        // Such a cluster keeps its users elsewhere.
        Err(client::Error::UnsupportedApi { .. }) => Users::new(),
        listed => listed?,
    };
    Ok(Rules {
        acls,
        quotas,
        users,
    })
}

fn can_match(acl: &Acl) -> bool {
    acl.host.can_match() && acl.principal.starts_with("User:")
}

fn stops_all_writes(deny: &Acl) -> bool {
    deny.resource_type == ResourceType::Topic
        && deny.name == "*"
        && deny.principal == EVERYONE
        && deny.host.as_str() == "*"
        && deny.operation == Operation::Write
}

impl Plan {
    /// Fails if the target would serve everyone although the source does not.
    fn new(source: &Rules, target: &Rules) -> Result<Self, Failure> {
        let mut plan = Self {
            missing_quotas: quotas_only_in(source, target),
            extra_quotas: quotas_only_in(target, source),
            ..Self::default()
        };
        plan.extra_quotas.retain(|it| it.other.is_none());
        match (&source.acls, &target.acls) {
            (Some(source), Some(target)) => {
                plan.missing_acls = acls_only_in(source, target, Permission::Deny);
                plan.extra_acls = acls_only_in(target, source, Permission::Allow);
            }
            (Some(source), None) => {
                let count = counted(source.len(), "ACL");
                return Err(format!(
                    "the source has an authorizer with {count}, but on the target {NoAuthorizer}"
                )
                .into());
            }
            (None, _) => {}
        }
        for (user, credentials) in &source.users {
            let has = |hash| {
                target
                    .users
                    .get(user)
                    .is_some_and(|it| it.contains_key(hash))
            };
            for &hash in credentials.keys().filter(|hash| !has(*hash)) {
                let mechanisms = plan.missing_users.entry(user.clone()).or_default();
                mechanisms.push(Mechanism::Scram(hash).name());
            }
        }
        plan.extra_users.extend(target.users.keys().cloned());
        plan.extra_users.retain(|it| !source.users.contains_key(it));
        Ok(plan)
    }

    fn denies(&self) -> impl Iterator<Item = &Acl> {
        self.missing_acls
            .iter()
            .filter(|it| it.permission == Permission::Deny)
    }

    /// Returns the group, key and value of each missing group config.
    fn group_configs(&self) -> Vec<[&str; 3]> {
        let mut all = Vec::new();
        for GroupConfigs { group, changes, .. } in &self.missing_group_configs {
            for it in changes.iter().filter(|it| it.name != OWNER) {
                all.push([
                    group.as_str(),
                    it.name.as_str(),
                    it.value.as_deref().unwrap_or_default(),
                ]);
            }
        }
        all
    }

    /// Changes the ACLs last, because they may take the other rights from this user.
    fn execute(&self, target: &mut Cluster, prune: bool) -> Result<(), Failure> {
        // A refused config must not keep a revoked permission in force.
        let configured = group_configs::copy(target, &self.missing_group_configs);
        let set = self.missing_quotas.iter().map(|it| (it, Some(it.value)));
        let unset = self.extra_quotas.iter().filter(|_| prune);
        for (quota, value) in set.chain(unset.map(|it| (it, None))) {
            let key = quota.key.clone();
            let altered =
                Admin::new(target).alter_quotas(&quota.entity, &[QuotaChange { key, value }]);
            altered.map_err(|error| {
                format!("{}: {}", entity_name(&quota.entity), with_causes(&error))
            })?;
        }
        for acls in self.missing_acls.chunks(REQUEST_ACLS_MAX) {
            acl::create(target, acls)?;
        }
        for acls in self.extra_acls.chunks(REQUEST_ACLS_MAX).filter(|_| prune) {
            acl::delete(target, acls)?;
        }
        configured
    }

    fn to_text(&self, command: &Access) -> Result<String, Failure> {
        let (execute, prune) = (command.execute, command.prune);
        let (add, remove) = match (execute, prune) {
            (false, false) => ("to add", "only on the target"),
            (false, true) => ("to add", "to remove"),
            (true, false) => ("added", "only on the target"),
            (true, true) => ("added", "removed"),
        };
        let (mut text, mut counts) = (String::new(), [0; 2]);
        let lists = [
            (add, &self.missing_acls, &self.missing_quotas),
            (remove, &self.extra_acls, &self.extra_quotas),
        ];
        for ((verb, acls, quotas), count) in lists.into_iter().zip(&mut counts) {
            *count = acls.len() + quotas.len();
            for acl in acls {
                writeln!(text, "{verb}: {}", escape_control(&acl.to_string()))?;
            }
            for quota in quotas {
                let (name, key) = (entity_name(&quota.entity), escape_control(&quota.key));
                let replaced = quota.other.map(|it| format!(", in place of {it}"));
                let (value, replaced) = (quota.value, replaced.unwrap_or_default());
                writeln!(text, "{verb}: {name}: {key} = {value}{replaced}")?;
            }
        }
        for [group, key, value] in self.group_configs() {
            let line = format!("{add}: group {group}: {key} = {value}");
            writeln!(text, "{}", escape_control(&line))?;
            counts[0] += 1;
        }
        for (user, mechanisms) in &self.missing_users {
            let (user, mechanisms) = (escape_control(user), mechanisms.join(" and "));
            writeln!(text, "missing user: {user} ({mechanisms})")?;
        }
        if !self.missing_users.is_empty() {
            text.push_str("passwords cannot be copied; set each one: riverrun user add NAME\n");
        }
        for user in &self.extra_users {
            writeln!(text, "extra user: {}", escape_control(user))?;
        }
        if !self.extra_users.is_empty() {
            text.push_str(
                "extra users can still log in; to remove one: riverrun user remove NAME\n",
            );
        }
        let [missing, extra] = counts;
        if extra > 0 && !prune {
            text.push_str("--prune removes the ACLs and quotas that are only on the target\n");
        }
        let is_done = execute || (missing == 0 && (extra == 0 || !prune));
        text.push_str(match (is_done, extra > 0 && !prune) {
            (true, false) => "the target has all ACLs and quotas of the source\n",
            (true, true) => "the target has more than the source's ACLs and quotas\n",
            (false, _) => "nothing was changed; add --execute to make these changes\n",
        });
        Ok(text)
    }

    fn to_json(&self, command: &Access) -> Value {
        let acls = |acls: &[Acl]| acls.iter().map(acl::to_json).collect::<Value>();
        let quota = |it: &Quota| json!({ "entity": it.entity, "key": it.key, "value": it.value });
        let quotas = |quotas: &[Quota]| quotas.iter().map(quota).collect::<Value>();
        let user = |(user, mechanisms)| json!({ "user": user, "mechanisms": mechanisms });
        let config =
            |[group, key, value]: [&str; 3]| json!({ "group": group, "key": key, "value": value });
        let group_configs: Value = self.group_configs().into_iter().map(config).collect();
        json!({
            "executed": command.execute,
            "pruned": command.execute && command.prune,
            "missing_acls": acls(&self.missing_acls),
            "extra_acls": acls(&self.extra_acls),
            "missing_quotas": quotas(&self.missing_quotas),
            "extra_quotas": quotas(&self.extra_quotas),
            "missing_group_configs": group_configs,
            "missing_users": self.missing_users.iter().map(user).collect::<Value>(),
            "extra_users": self.extra_users,
        })
    }
}

/// Returns the ACLs that `other` lacks, starting with those that have the permission `first`.
fn acls_only_in(one: &Acls, other: &Acls, first: Permission) -> Vec<Acl> {
    let only = one.iter().filter(|acl| !other.contains(acl));
    let mut acls: Vec<Acl> = only.map(|acl| Acl::clone(acl)).collect();
    acl::sort_for_change(&mut acls, first);
    acls
}

/// Returns the quotas that `other` lacks, or has with another value.
fn quotas_only_in(one: &Rules, other: &Rules) -> Vec<Quota> {
    let mut only = Vec::new();
    for (entity, quotas) in &one.quotas {
        for (key, &value) in quotas {
            let other = other.quotas.get(entity).and_then(|it| it.get(key)).copied();
            if other.map(f64::to_bits) != Some(value.to_bits()) {
                let (entity, key) = (entity.clone(), key.clone());
                only.push(Quota {
                    entity,
                    key,
                    value,
                    other,
                });
            }
        }
    }
    only
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use controller::acl::{Host, PatternType};
    use sasl::scram::Hash;

    use super::*;

    fn with_acls(topics: &[(&str, Permission)]) -> Rules {
        let mut acls = Acls::default();
        for &(name, permission) in topics {
            acls.insert(Arc::new(Acl {
                resource_type: ResourceType::Topic,
                pattern_type: PatternType::Literal,
                name: name.to_owned(),
                principal: "User:alice".to_owned(),
                host: Host::new("*"),
                operation: Operation::Read,
                permission,
            }));
        }
        Rules {
            acls: Some(acls),
            ..Rules::default()
        }
    }

    fn names(acls: &[Acl]) -> Vec<&str> {
        acls.iter().map(|it| it.name.as_str()).collect()
    }

    #[test]
    fn a_deny_is_added_first_and_removed_last() {
        let (allow, deny) = (Permission::Allow, Permission::Deny);
        let source = with_acls(&[("a", allow), ("b", deny), ("both", allow)]);
        let target = with_acls(&[("both", allow), ("c", deny), ("d", allow)]);
        let plan = Plan::new(&source, &target).unwrap();
        assert_eq!(names(&plan.missing_acls), ["b", "a"]);
        assert_eq!(names(&plan.extra_acls), ["d", "c"]);
    }

    #[test]
    fn a_cluster_without_an_authorizer_neither_loses_nor_removes_acls() {
        let (open, secured) = (Rules::default(), with_acls(&[("a", Permission::Deny)]));
        assert!(Plan::new(&open, &secured).unwrap().extra_acls.is_empty());
        for source in [secured, with_acls(&[])] {
            let error = Plan::new(&source, &open).unwrap_err().to_string();
            assert!(error.contains("authorizer.class.name"), "{error}");
        }
    }

    #[test]
    fn a_changed_quota_is_set_and_a_missing_mechanism_is_listed() {
        let rules = |quotas: [(&str, f64); 2], hash| Rules {
            acls: None,
            quotas: BTreeMap::from([(
                QuotaEntity::from([("user".to_owned(), None)]),
                Quotas::from(quotas.map(|(key, value)| (key.to_owned(), value))),
            )]),
            users: Users::from([("alice".to_owned(), BTreeMap::from([(hash, 4096)]))]),
        };
        let source = rules([("changed", 1.0), ("new", 2.0)], Hash::Sha512);
        let target = rules([("changed", 3.0), ("extra", 4.0)], Hash::Sha256);
        let preview = Access {
            execute: false,
            prune: true,
            force: false,
        };
        assert_eq!(
            Plan::new(&source, &target)
                .unwrap()
                .to_text(&preview)
                .unwrap(),
            "to add: user (default): changed = 1, in place of 3\n\
             to add: user (default): new = 2\n\
             to remove: user (default): extra = 4\n\
             missing user: alice (SCRAM-SHA-512)\n\
             passwords cannot be copied; set each one: riverrun user add NAME\n\
             nothing was changed; add --execute to make these changes\n"
        );
    }
}
