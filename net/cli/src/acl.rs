//! `riverrun acl`: list, add, remove and test.

use std::net::IpAddr;
use std::sync::Arc;

use clap::Subcommand;
use client::admin::ConfigResource;
use client::blocking::{Admin, Cluster, Peer};
use controller::acl::{
    Acl as Rule, Acls, CLUSTER_NAME, Host, Operation, PatternType, Permission, ResourceType,
    Ruling, Subject, WILDCARD,
};
use serde_json::{Value, json};
use types::ErrorCode;
use wire::api::ApiKey;
use wire::messages::{create_acls, delete_acls, describe_acls};

use crate::args::Common;
use crate::connect::connect;
use crate::failure::Failure;
use crate::output::Report;
use crate::table::{Align, Table, escape_control};

/// The code that matches any value in a filter.
const ANY: i8 = 1;

#[derive(Debug, thiserror::Error)]
#[error("ACLs are off: set authorizer.class.name on every node, or run riverrun dev --secure")]
pub(crate) struct NoAuthorizer;

pub(crate) fn run(command: &Acl) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let report = match &command.action {
        AclAction::List {
            resources,
            principal,
        } => list(&mut cluster, resources, principal.as_deref())?,
        AclAction::Add(rules) => add(&mut cluster, &rules.expand()?)?,
        AclAction::Remove(rules) => remove(&mut cluster, &rules.expand()?)?,
        AclAction::Test(question) => {
            let (report, is_allowed) = test(&mut cluster, question)?;
            report.print(command.common.output)?;
            return if is_allowed {
                Ok(())
            } else {
                Err("the request would be denied".into())
            };
        }
    };
    Ok(report.print(command.common.output)?)
}

fn list(
    cluster: &mut Cluster,
    resources: &Resources,
    principal: Option<&str>,
) -> Result<Report, Failure> {
    let (all, resources) = (describe(cluster)?, resources.named());
    let applies = |rule: &&Rule| {
        let is_for = |&(kind, name): &(ResourceType, &str)| {
            rule.resource_type == kind && rule.matches_name(name)
        };
        (resources.is_empty() || resources.iter().any(is_for))
            && principal.is_none_or(|it| rule.principal == it || rule.principal == "User:*")
    };
    let rules: Vec<&Rule> = all.iter().map(Arc::as_ref).filter(applies).collect();
    let columns = [
        "resource",
        "pattern",
        "name",
        "principal",
        "host",
        "operation",
        "permission",
    ];
    let mut table = Table::new(columns.map(|name| (name, Align::Left)));
    for rule in &rules {
        table.row(cells(rule).map(str::to_owned));
    }
    let rows = rules.into_iter().map(to_json).collect();
    let hint = "no ACLs; add one: riverrun acl add --principal NAME --operation read --topic NAME";
    Ok(Report::list(&table, rows, hint))
}

/// Returns all ACLs of the cluster.
pub(crate) fn describe(cluster: &mut Cluster) -> Result<Acls, Failure> {
    let request = describe_acls::Request {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response = cluster.with_failover(|cluster| cluster.call(Peer::Any, &request))?;
    check(response.error_code, response.error_message.as_deref())?;
    let mut acls = Acls::default();
    for resource in &response.resources {
        for entry in &resource.acls {
            let rule = from_wire(resource, entry)
                .ok_or("the cluster has a kind of ACL that this release does not know")?;
            acls.insert(Arc::new(rule));
        }
    }
    Ok(acls)
}

fn from_wire(resource: &describe_acls::Resource, entry: &describe_acls::Acl) -> Option<Rule> {
    Some(Rule {
        resource_type: ResourceType::from_wire(resource.resource_type)?,
        pattern_type: PatternType::from_wire(resource.pattern_type)?,
        name: resource.resource_name.clone(),
        principal: entry.principal.clone(),
        host: Host::new(&entry.host),
        operation: Operation::from_wire(entry.operation)?,
        permission: Permission::from_wire(entry.permission_type)?,
    })
}

fn add(cluster: &mut Cluster, rules: &[Rule]) -> Result<Report, Failure> {
    rules.iter().try_for_each(check_effect)?;
    create(cluster, rules)?;
    Ok(changed("added", &rules.iter().collect::<Vec<_>>()))
}

/// Creates ACLs in one request.
pub(crate) fn create(cluster: &mut Cluster, rules: &[Rule]) -> Result<(), Failure> {
    let creation = |rule: &Rule| create_acls::Creation {
        resource_type: rule.resource_type.wire(),
        resource_name: rule.name.clone(),
        resource_pattern_type: rule.pattern_type.wire(),
        principal: rule.principal.clone(),
        host: rule.host.as_str().to_owned(),
        operation: rule.operation.wire(),
        permission_type: rule.permission.wire(),
    };
    let request = create_acls::Request {
        creations: rules.iter().map(creation).collect(),
    };
    let response = cluster.with_failover(|cluster| cluster.call(Peer::Any, &request))?;
    for result in &response.results {
        check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

/// Puts the ACLs with the permission `first` first, so that a change of several requests never
/// allows more than its start or its end. The cluster's come last within each kind, because they
/// decide who may send the next request.
pub(crate) fn sort_for_change(acls: &mut [Rule], first: Permission) {
    acls.sort_by_key(|it| {
        (
            it.permission != first,
            it.resource_type == ResourceType::Cluster,
        )
    });
}

/// Rejects an ACL that could never match a request. A Deny of that kind would look like protection.
pub(crate) fn check_effect(rule: &Rule) -> Result<(), Failure> {
    let (kind, operation) = (rule.resource_type, rule.operation);
    if !rule.host.can_match() {
        return Err(format!(
            "the host must be an IP address or *, not {}",
            rule.host.as_str()
        )
        .into());
    }
    // Kafka also checks Delete on the cluster, which allows deleting every topic.
    let is_special = operation == Operation::All
        || (kind, operation) == (ResourceType::Cluster, Operation::Delete);
    if !is_special && !kind.operations().contains(&operation) {
        let names: Vec<&str> = kind.operations().iter().map(|it| it.name()).collect();
        return Err(format!(
            "{operation} does not apply to a {kind}; use one of: {}",
            names.join(", ")
        )
        .into());
    }
    Ok(())
}

fn remove(cluster: &mut Cluster, rules: &[Rule]) -> Result<Report, Failure> {
    // If the request has to be repeated, its response omits what the first attempt has removed.
    let before = describe(cluster).ok();
    let lost_before = cluster.lost_requests(ApiKey::DeleteAcls);
    let mut removed = delete(cluster, rules)?;
    if let Some(before) = before
        && cluster.lost_requests(ApiKey::DeleteAcls) > lost_before
    {
        let existed = |it: &&Rule| before.contains(it) || removed.contains(it);
        removed = rules.iter().filter(existed).collect();
    }
    if removed.is_empty() {
        return Err("there is no such ACL; see riverrun acl list".into());
    }
    Ok(changed("removed", &removed))
}

/// Deletes ACLs in one request, and returns those that existed.
pub(crate) fn delete<'a>(
    cluster: &mut Cluster,
    rules: &'a [Rule],
) -> Result<Vec<&'a Rule>, Failure> {
    let filter = |rule: &Rule| delete_acls::Filter {
        resource_type_filter: rule.resource_type.wire(),
        resource_name_filter: Some(rule.name.clone()),
        pattern_type_filter: rule.pattern_type.wire(),
        principal_filter: Some(rule.principal.clone()),
        host_filter: Some(rule.host.as_str().to_owned()),
        operation: rule.operation.wire(),
        permission_type: rule.permission.wire(),
    };
    let request = delete_acls::Request {
        filters: rules.iter().map(filter).collect(),
    };
    let response = cluster.with_failover(|cluster| cluster.call(Peer::Any, &request))?;
    let mut removed = Vec::new();
    for (rule, result) in rules.iter().zip(&response.filter_results) {
        check(result.error_code, result.error_message.as_deref())?;
        removed.extend(result.matching_acls.first().map(|_| rule));
    }
    Ok(removed)
}

fn changed(verb: &str, rules: &[&Rule]) -> Report {
    let lines = rules
        .iter()
        .map(|rule| format!("{verb}: {}\n", escape_control(&rule.to_string())));
    Report {
        text: lines.collect(),
        json: rules.iter().copied().map(to_json).collect(),
    }
}

/// Decides a request as a broker would, and returns whether it is allowed.
fn test(cluster: &mut Cluster, question: &Question) -> Result<(Report, bool), Failure> {
    let Question {
        principal,
        operation,
        host,
        resources,
    } = question;
    let [resource] = resources.named()[..] else {
        return Err("name one resource: --topic, --group, --transactional-id or --cluster".into());
    };
    let user = principal
        .strip_prefix("User:")
        .ok_or("only principals of the type User send requests")?;
    let acls = describe(cluster)?;
    let subject = Subject {
        user,
        address: host.unwrap_or_else(|| [0; 4].into()),
    };
    let (super_users, is_open) = settings(cluster)?;
    let is_super_user = super_users.contains(principal);
    let (is_allowed, rule, reason) = match acls.decide(subject, *operation, resource) {
        _ if is_super_user => (true, None, format!("{principal} is in super.users")),
        Ruling::Allowed(rule) => (true, Some(rule), rule.to_string()),
        Ruling::Denied(rule) => (false, Some(rule), rule.to_string()),
        Ruling::NotAllowed => (
            false,
            None,
            format!("the resource has ACLs, but none allows {principal} to {operation}"),
        ),
        Ruling::NoAcls => (
            is_open,
            None,
            format!("the resource has no ACLs, and allow.everyone.if.no.acl.found is {is_open}"),
        ),
    };
    let verdict = if is_allowed { "allowed" } else { "denied" };
    let text = format!("{verdict}: {}\n", escape_control(&reason));
    let json = json!({ "allowed": is_allowed, "reason": reason, "acl": rule.map(to_json) });
    Ok((Report { text, json }, is_allowed))
}

/// Returns a broker's super users, and whether it allows everyone to use resources without ACLs.
pub(crate) fn settings(cluster: &mut Cluster) -> Result<(Vec<String>, bool), Failure> {
    cluster.refresh(Some(&[]), false)?;
    let node = cluster.metadata().brokers.keys().next().copied();
    let node = node.ok_or("the cluster has no running broker")?;
    let configs = Admin::new(cluster).configs(&ConfigResource::Broker(node))?;
    let value = |name| {
        let config = configs.iter().find(|it| it.name == name);
        config
            .and_then(|it| it.value.as_deref())
            .unwrap_or_default()
    };
    let listed = value("super.users").split(';').map(str::trim);
    Ok((
        listed
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect(),
        value("allow.everyone.if.no.acl.found") == "true",
    ))
}

fn check(code: i16, message: Option<&str>) -> Result<(), Failure> {
    match ErrorCode::from_wire(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(ErrorCode::SecurityDisabled) => Err(NoAuthorizer.into()),
        known => {
            let name = known.map_or_else(|| format!("error {code}"), |it| it.name().to_owned());
            Err(message
                .map_or_else(|| name.clone(), |text| format!("{text} ({name})"))
                .into())
        }
    }
}

fn cells(rule: &Rule) -> [&str; 7] {
    [
        rule.resource_type.name(),
        rule.pattern_type.name(),
        &rule.name,
        &rule.principal,
        rule.host.as_str(),
        rule.operation.name(),
        rule.permission.name(),
    ]
}

pub(crate) fn to_json(rule: &Rule) -> Value {
    let keys = [
        "resource_type",
        "pattern_type",
        "name",
        "principal",
        "host",
        "operation",
        "permission",
    ];
    keys.into_iter().zip(cells(rule)).collect()
}

/// Arguments of `riverrun acl`.
#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct Acl {
    #[command(subcommand)]
    action: AclAction,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
enum AclAction {
    /// List all ACLs, or those that apply to some resources or a principal
    List {
        #[command(flatten)]
        resources: Resources,
        /// Only the ACLs that apply to this principal
        #[arg(long, value_parser = principal)]
        principal: Option<String>,
    },
    /// Allow or deny operations on resources
    Add(Rules),
    /// Remove the ACLs that `add` creates with the same arguments
    Remove(Rules),
    /// Show whether a request would be allowed, and by which rule; exit with 1 if not
    Test(Question),
}

#[derive(Debug, clap::Args)]
struct Resources {
    /// A topic, or * for all
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group, or * for all
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A transactional ID, or * for all
    #[arg(long, value_name = "NAME")]
    transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
}

impl Resources {
    fn named(&self) -> Vec<(ResourceType, &str)> {
        let lists = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = lists
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named
            .chain(
                self.cluster
                    .then_some((ResourceType::Cluster, CLUSTER_NAME)),
            )
            .collect()
    }
}

#[derive(Debug, clap::Args)]
struct Rules {
    /// A user's name, User:NAME, or * for all users
    #[arg(long, required = true, value_parser = principal)]
    principal: Vec<String>,
    /// Operations such as read, write, describe or all, separated by commas
    #[arg(long, required = true, value_delimiter = ',', value_parser = operation)]
    operation: Vec<Operation>,
    #[command(flatten)]
    resources: Resources,
    /// Treat the resource names as prefixes
    #[arg(long)]
    prefixed: bool,
    /// The client's IP address
    #[arg(long, value_name = "IP", default_value = WILDCARD)]
    host: String,
    /// Deny the operations, whatever other ACLs allow
    #[arg(long)]
    deny: bool,
}

impl Rules {
    /// Returns one ACL for each combination of resource, principal and operation.
    fn expand(&self) -> Result<Vec<Rule>, Failure> {
        let mut rules = Vec::new();
        for (resource_type, name) in self.resources.named() {
            let is_prefix = self.prefixed && resource_type != ResourceType::Cluster;
            for principal in &self.principal {
                rules.extend(self.operation.iter().map(|&operation| Rule {
                    resource_type,
                    pattern_type: if is_prefix {
                        PatternType::Prefixed
                    } else {
                        PatternType::Literal
                    },
                    name: name.to_owned(),
                    principal: principal.clone(),
                    host: Host::new(&self.host),
                    operation,
                    permission: if self.deny {
                        Permission::Deny
                    } else {
                        Permission::Allow
                    },
                }));
            }
        }
        if rules.is_empty() {
            return Err(
                "name a resource: --topic, --group, --transactional-id or --cluster".into(),
            );
        }
        rules.iter().try_for_each(Rule::check)?;
        Ok(rules)
    }
}

#[derive(Debug, clap::Args)]
struct Question {
    /// A user's name, or User:NAME
    #[arg(long, value_parser = principal)]
    principal: String,
    /// An operation such as read, write or describe
    #[arg(long, value_parser = operation)]
    operation: Operation,
    #[command(flatten)]
    resources: Resources,
    /// The client's IP address; without it, only ACLs for all hosts apply
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
}

pub(crate) fn principal(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("the principal is empty"),
        _ if text.contains(':') => Ok(text.to_owned()),
        _ => Ok(format!("User:{text}")),
    }
}

/// Accepts any spelling of an operation, such as `describe-configs` or `DESCRIBE_CONFIGS`.
pub(crate) fn operation(text: &str) -> Result<Operation, String> {
    let (all, letters) = (Operation::ALL.iter().copied(), text.replace(['-', '_'], ""));
    let found = all
        .clone()
        .find(|it| it.name().eq_ignore_ascii_case(&letters));
    found.ok_or_else(|| {
        format!(
            "use one of: {}",
            all.map(Operation::name).collect::<Vec<_>>().join(", ")
        )
    })
}
