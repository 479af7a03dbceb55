//! `riverrun export`: prints a cluster's topics, ACLs and quotas as a file for `riverrun apply`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};

use config::readable;
use controller::acl::{Acl, Operation, PatternType, Permission, WILDCARD};

use super::internal::belongs_to_brokers;
use super::manifest::{RESOURCE_KEYS, Scope};
use super::observed::{self, Observed};
use super::scope::{ScopeArgs, quota_name};
use crate::acl::NoAuthorizer;
use crate::args::Bootstrap;
use crate::connect::connect;
use crate::failure::{Failure, print_stderr};
use crate::output::print;

/// Arguments of `riverrun export`.
#[derive(Debug, clap::Args)]
pub(crate) struct Export {
    /// Export only these kinds, separated by commas
    #[arg(long, value_enum, value_name = "KIND", value_delimiter = ',')]
    only: Vec<Kind>,
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    Topics,
    Acls,
    Quotas,
}

pub(crate) fn export(command: &Export) -> Result<(), Failure> {
    let scope = command.scope.scope()?;
    let mut cluster = connect(&command.bootstrap)?;
    let wants = |kind| command.only.is_empty() || command.only.contains(&kind);
    let mut observed = Observed::default();
    if wants(Kind::Topics) {
        let is_wanted = |name: &str| scope.includes(name) && !belongs_to_brokers(name);
        let mut topics = observed::topics(&mut cluster, &is_wanted)?;
        topics.retain(|name, _| is_wanted(name));
        observed::settle_moves(&mut cluster, &mut topics)?;
        for (name, topic) in &topics {
            let (fewest, most) = topic.replica_range();
            if fewest != most {
                print_stderr(&format!(
                    "warning: the partitions of {name} have {fewest} to {most} replicas, and the \
                     file says {fewest}"
                ));
            }
        }
        observed.topics = Some(topics);
    }
    if wants(Kind::Acls) {
        observed.acls = observed::acls(&mut cluster)?;
        if let Some(acls) = &mut observed.acls {
            acls.retain(|it| scope.contains(it));
        } else if !command.only.is_empty() {
            return Err(NoAuthorizer.into());
        }
    }
    if wants(Kind::Quotas) {
        let mut quotas = observed::quotas(&mut cluster)?;
        quotas.retain(|it, _| scope.includes(quota_name(it)));
        observed.quotas = Some(quotas);
    }
    Ok(print(to_toml(&observed, &scope)?)?)
}

pub(super) fn to_toml(observed: &Observed, scope: &Scope) -> Result<String, fmt::Error> {
    let mut text = "# Topics, ACLs and quotas for `riverrun apply`.\n".to_owned();
    for (key, prefixes) in [("prefix", &scope.prefixes), ("exclude", &scope.excluded)] {
        if !prefixes.is_empty() {
            let list: Vec<_> = prefixes.iter().map(|it| quoted(it)).collect();
            writeln!(text, "{key} = [{}]", list.join(", "))?;
        }
    }
    for (key, count) in [
        ("topics", observed.topics.as_ref().map(BTreeMap::len)),
        ("acls", observed.acls.as_ref().map(BTreeSet::len)),
        ("quotas", observed.quotas.as_ref().map(BTreeMap::len)),
    ] {
        if count == Some(0) {
            writeln!(
                text,
                "{key} = [] # Remove this line before you add [[{key}]]."
            )?;
        }
    }
    for (name, topic) in observed.topics.iter().flatten() {
        writeln!(text, "\n[[topics]]\nname = {}", quoted(name))?;
        writeln!(text, "partitions = {}", topic.partitions)?;
        writeln!(text, "replicas = {}", topic.replica_range().0)?;
        for (key, value) in &topic.own {
            writeln!(
                text,
                "configs.{} = {}",
                quoted(key),
                quoted(&readable(key, value))
            )?;
        }
    }
    if let Some(acls) = &observed.acls {
        write_acls(&mut text, acls)?;
    }
    for (entity, quotas) in observed.quotas.iter().flatten() {
        writeln!(text, "\n[[quotas]]")?;
        for (kind, name) in entity {
            let key = kind.replace('-', "_");
            match name {
                Some(name) => writeln!(text, "{} = {}", key.escape_debug(), quoted(name))?,
                None => writeln!(text, "default_{} = true", key.escape_debug())?,
            }
        }
        for (key, value) in quotas {
            let number = value.to_string();
            let shown = readable(key, &number);
            let value = if shown == number {
                number
            } else {
                quoted(&shown)
            };
            writeln!(text, "{} = {value}", key.escape_debug())?;
        }
    }
    Ok(text)
}

/// Writes one entry for the ACLs that differ only in their operation.
fn write_acls(text: &mut String, acls: &BTreeSet<Acl>) -> fmt::Result {
    let mut entries: BTreeMap<Acl, Vec<String>> = BTreeMap::new();
    for acl in acls {
        let mut common = acl.clone();
        common.operation = Operation::All;
        let operations = entries.entry(common).or_default();
        operations.push(quoted(acl.operation.name()));
    }
    for (acl, operations) in entries {
        writeln!(text, "\n[[acls]]\nprincipal = {}", quoted(&acl.principal))?;
        // The restrictions come first, so that a truncated file cannot allow more.
        if acl.permission == Permission::Deny {
            writeln!(text, "deny = true")?;
        }
        if acl.host.as_str() != WILDCARD {
            writeln!(text, "host = {}", quoted(acl.host.as_str()))?;
        }
        match RESOURCE_KEYS.iter().find(|it| it.1 == acl.resource_type) {
            Some((key, _)) => writeln!(text, "{key} = {}", quoted(&acl.name))?,
            None => writeln!(text, "cluster = true")?,
        }
        if acl.pattern_type == PatternType::Prefixed {
            writeln!(text, "prefixed = true")?;
        }
        writeln!(text, "operations = [{}]", operations.join(", "))?;
    }
    Ok(())
}

/// A string in JSON is also one in TOML, except that TOML forbids a literal DEL.
fn quoted(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    json.replace('\u{7f}', "\\u007f")
}
