//! `riverrun quota`: list, describe, set and unset.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clap::Subcommand;
use client::admin::{EntityFilter, QuotaChange, QuotaEntity, Quotas};
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::CollectMap;

use crate::args::{Common, Rate};
use crate::connect::connect;
use crate::failure::Failure;
use crate::output::Report;
use crate::table::escape_control;

pub(crate) fn run(command: &Quota) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let report = match &command.action {
        QuotaAction::List => list(&mut cluster)?,
        QuotaAction::Describe { entity } => describe(&mut cluster, &entity_of(entity))?,
        QuotaAction::Set { entity, quotas } => {
            let set = quotas.iter().map(|Rate { key, value }| QuotaChange {
                key: key.clone(),
                value: Some(*value),
            });
            alter(&mut cluster, &entity_of(entity), &set.collect::<Vec<_>>())?
        }
        QuotaAction::Unset { entity, quotas } => {
            let unset = quotas.iter().map(|key| QuotaChange {
                key: key.clone(),
                value: None,
            });
            let entity = entity_of(entity);
            check_known(&mut cluster, &entity, quotas)?;
            alter(&mut cluster, &entity, &unset.collect::<Vec<_>>())?
        }
    };
    Ok(report.print(command.common.output)?)
}

/// Builds the quota entity from the arguments. clap ensures that an IP address is not combined with
/// other components.
fn entity_of(args: &Entity) -> QuotaEntity {
    let kinds = [
        ("user", &args.user, args.default_user),
        ("client-id", &args.client_id, args.default_client_id),
        ("ip", &args.ip, args.default_ip),
    ];
    let given = kinds
        .into_iter()
        .filter(|(_, name, is_default)| name.is_some() || *is_default);
    given
        .map(|(kind, name, _)| (kind.to_owned(), name.clone()))
        .collect_map()
}

fn list(cluster: &mut Cluster) -> Result<Report, Failure> {
    let mut all = Admin::new(cluster).quotas(&BTreeMap::new())?;
    all.sort_by(|(left, _), (right, _)| left.cmp(right));
    let named: Vec<(String, &Quotas)> = all
        .iter()
        .map(|(entity, quotas)| (entity_name(entity), quotas))
        .collect();
    let width = named.iter().map(|(name, _)| name.chars().count()).max();
    let width = width.unwrap_or(0).max(6);
    let mut text = if named.is_empty() {
        "no quotas; set one: riverrun quota set --client-id NAME producer_byte_rate=NUMBER\n"
            .to_owned()
    } else {
        format!("{:width$}  {:24}  value\n", "entity", "quota")
    };
    for (name, quotas) in &named {
        for (key, value) in *quotas {
            writeln!(text, "{name:width$}  {key:24}  {}", shown(key, *value))?;
        }
    }
    let rows = all.iter().map(|(entity, quotas)| to_json(entity, quotas));
    let json = Value::Array(rows.collect());
    Ok(Report { text, json })
}

/// Returns the quotas of exactly this entity.
fn quotas_of(cluster: &mut Cluster, entity: &QuotaEntity) -> Result<Quotas, client::Error> {
    let filter = |name: &Option<String>| match name {
        Some(name) => EntityFilter::Name(name.clone()),
        None => EntityFilter::Default,
    };
    let filters = entity
        .iter()
        .map(|(kind, name)| (kind.clone(), filter(name)));
    let found = Admin::new(cluster).quotas(&filters.collect_map())?;
    // The filter also matches entities with additional components.
    let own = found.into_iter().find(|(found, _)| found == entity);
    Ok(own.map_or_default(|(_, quotas)| quotas))
}

/// Rejects unknown quota names, because a broker silently accepts their removal.
fn check_known(
    cluster: &mut Cluster,
    entity: &QuotaEntity,
    quotas: &[String],
) -> Result<(), Failure> {
    let known: &[&str] = if entity.contains_key("ip") {
        &["connection_creation_rate"]
    } else {
        &[
            "producer_byte_rate",
            "consumer_byte_rate",
            "request_percentage",
            "controller_mutation_rate",
        ]
    };
    let is_known = |key: &String| known.contains(&key.as_str());
    if quotas.iter().all(is_known) {
        return Ok(());
    }
    // The broker may support quotas that are not listed above.
    let set = quotas_of(cluster, entity)?;
    let is_unknown = |key: &&String| !is_known(key) && !set.contains_key(*key);
    match quotas.iter().find(is_unknown) {
        Some(key) => {
            let (name, known) = (entity_name(entity), known.join(", "));
            Err(format!("{name}: unknown quota {key}; available: {known}").into())
        }
        None => Ok(()),
    }
}

fn describe(cluster: &mut Cluster, entity: &QuotaEntity) -> Result<Report, Failure> {
    let quotas = quotas_of(cluster, entity)?;
    let name = entity_name(entity);
    let mut text = String::new();
    if quotas.is_empty() {
        writeln!(text, "{name}: no quotas")?;
    }
    for (key, value) in &quotas {
        writeln!(text, "{name}: {key} = {}", shown(key, *value))?;
    }
    let json = to_json(entity, &quotas);
    Ok(Report { text, json })
}

fn alter(
    cluster: &mut Cluster,
    entity: &QuotaEntity,
    changes: &[QuotaChange],
) -> Result<Report, Failure> {
    let name = entity_name(entity);
    let altered = Admin::new(cluster).alter_quotas(entity, changes);
    altered.map_err(|error| match error {
        client::Error::Refused { refusal, .. } => Failure::from(format!("{name}: {refusal}")),
        other => other.into(),
    })?;
    let mut text = String::new();
    for QuotaChange { key, value } in changes {
        match value {
            Some(value) => writeln!(text, "{name}: {key} = {}", shown(key, *value))?,
            None => writeln!(text, "{name}: {key} is not set")?,
        }
    }
    let changed: BTreeMap<&str, Option<f64>> = changes
        .iter()
        .map(|change| (change.key.as_str(), change.value))
        .collect_map();
    let json = json!({ "entity": entity, "quotas": changed });
    Ok(Report { text, json })
}

fn shown(key: &str, value: f64) -> String {
    config::annotated(key, &value.to_string())
}

fn to_json(entity: &QuotaEntity, quotas: &Quotas) -> Value {
    json!({ "entity": entity, "quotas": quotas })
}

pub(crate) fn entity_name(entity: &QuotaEntity) -> String {
    let part = |(kind, name): (&String, &Option<String>)| {
        format!(
            "{kind} {}",
            escape_control(name.as_deref().unwrap_or("(default)"))
        )
    };
    entity.iter().map(part).collect::<Vec<_>>().join(", ")
}

/// Arguments of `riverrun quota`.
#[derive(Debug, clap::Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Each broker enforces quotas independently:\n  \
        producer_byte_rate   bytes produced per second\n  \
        consumer_byte_rate   bytes fetched per second\n  \
        request_percentage   broker processing time; 100 is one core\n  \
        controller_mutation_rate\n                       \
        partitions created and deleted per second\n\n\
        IP addresses (--ip, --default-ip) have only one quota:\n  \
        connection_creation_rate\n                       \
        new connections per second\n\n\
        Examples:\n  \
        riverrun quota set --client-id loader producer_byte_rate=1MB\n  \
        riverrun quota set --default-client-id request_percentage=50"
)]
pub(crate) struct Quota {
    #[command(subcommand)]
    pub(crate) action: QuotaAction,
    #[command(flatten)]
    pub(crate) common: Common,
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaAction {
    /// List all users, client IDs and IP addresses that have quotas
    List,
    /// Show the quotas set for exactly this entity
    Describe {
        #[command(flatten)]
        entity: Entity,
    },
    /// Set quotas
    Set {
        #[command(flatten)]
        entity: Entity,
        /// The quotas and their values
        #[arg(required = true, value_name = "QUOTA=NUMBER")]
        quotas: Vec<Rate>,
    },
    /// Remove quotas
    Unset {
        #[command(flatten)]
        entity: Entity,
        /// The quotas to remove
        #[arg(required = true, value_name = "QUOTA")]
        quotas: Vec<String>,
    },
}

/// Selects the quota entity.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("entity").required(true).multiple(true))]
pub(crate) struct Entity {
    /// Select a user
    #[arg(long, value_name = "NAME", group = "entity", conflicts_with_all = ["default_user", "ip", "default_ip"])]
    pub(crate) user: Option<String>,
    /// Select the default for users without their own quotas
    #[arg(long, group = "entity", conflicts_with_all = ["ip", "default_ip"])]
    pub(crate) default_user: bool,
    /// Select a client ID
    #[arg(long, value_name = "NAME", group = "entity", conflicts_with_all = ["default_client_id", "ip", "default_ip"])]
    pub(crate) client_id: Option<String>,
    /// Select the default for client IDs without their own quotas
    #[arg(long, group = "entity", conflicts_with_all = ["ip", "default_ip"])]
    pub(crate) default_client_id: bool,
    /// Select a client IP address
    #[arg(
        long,
        value_name = "ADDRESS",
        group = "entity",
        conflicts_with = "default_ip"
    )]
    pub(crate) ip: Option<String>,
    /// Select the default for IP addresses without their own quotas
    #[arg(long, group = "entity")]
    pub(crate) default_ip: bool,
}
