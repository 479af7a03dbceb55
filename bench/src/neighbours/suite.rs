//! Alternates each neighbour with a run alone, because a machine's own p99 varies over time.

use std::collections::BTreeMap;

use clap::ValueEnum;

use super::probe::{self, Run};
use super::result::{Pair, Report, Row};
use super::site::Site;
use super::{clients, operations, records, turns};
use crate::args::{Neighbour, Neighbours};
use crate::error::Error;
use crate::interrupt;

type Load = fn(&Site<'_>) -> Result<Run, Error>;

/// Prints the result, and then fails if a neighbour was not measured, a p99 rose too much, or the
/// generator was late.
pub(crate) fn run(options: &Neighbours) -> Result<(), Error> {
    let site = Site::connect(options)?;
    options.metrics().as_ref().map(turns::scrape).transpose()?;
    interrupt::listen()?;
    let mut neighbours = BTreeMap::new();
    let mut not_measured = BTreeMap::new();
    let all = Neighbour::value_variants().iter();
    for &name in all.filter(|it| options.only.is_empty() || options.only.contains(it)) {
        match measure(&site, name) {
            Ok(row) => drop(neighbours.insert(name, row)),
            Err(error) => drop(not_measured.insert(name, error.line())),
        }
    }
    let limit_us = options.rise_max.map(|it| it.0.as_secs_f64() * 1e6);
    let assess = |(name, row): (&Neighbour, &Row)| Some(row.assess(*name, limit_us?));
    let report = Report {
        requirements: neighbours.iter().filter_map(assess).collect(),
        header: options.target.header("neighbours", options)?,
        longest_turn_us: neighbours
            .values()
            .filter_map(|it| it.longest_turn_us)
            .reduce(f64::max),
        neighbours,
        not_measured,
        verification: site.verification().clone(),
    };
    options.target.print(&report)
}

fn measure(site: &Site<'_>, name: Neighbour) -> Result<Row, Error> {
    check_needs(site, name)?;
    let (load, unit) = definition(name);
    let mut pairs = Vec::new();
    for _ in 0..site.options.pairs.get() {
        let alone = probe::alone(site)?;
        let beside = load(site)?;
        if beside.work <= 0.0 {
            return Err(Error::Usage("it did no work"));
        }
        if name != Neighbour::RollingRestart
            && alone.api_versions.and(beside.api_versions).is_none()
        {
            return Err(Error::Usage("the connection for ApiVersions failed"));
        }
        pairs.push(Pair { alone, beside });
    }
    Ok(Row::of(pairs, unit, site.options.seconds.get().into()))
}

/// Returns a neighbour's load and the unit of its throughput.
fn definition(name: Neighbour) -> (Load, &'static str) {
    match name {
        Neighbour::BulkProducer => (records::bulk_producer, "MB/s"),
        Neighbour::GzipProducer => (records::gzip_producer, "MB/s"),
        Neighbour::CatchUp => (records::catch_up, "MB/s"),
        Neighbour::TieredCatchUp => (records::tiered_catch_up, "MB/s"),
        Neighbour::Compaction => (records::compaction, "MB/s"),
        Neighbour::TopicChurn => (clients::topic_churn, "partitions/s"),
        Neighbour::TopicDeletion => (operations::topic_deletion, "MB/s"),
        Neighbour::IdlePartitions => (clients::idle_partitions, "partitions"),
        Neighbour::FullMetadata => (clients::full_metadata, "requests/s"),
        Neighbour::Scrape => (clients::scrape, "scrapes/s"),
        Neighbour::Logins => (clients::logins, "logins/s"),
        Neighbour::Rebalance => (clients::rebalance, "rebalances/s"),
        Neighbour::ReplicaRebuild => (operations::replica_rebuild, "MB/s"),
        Neighbour::CoordinatorLoad => (operations::coordinator_load, "offsets/s"),
        Neighbour::RollingRestart => (operations::rolling_restart, "restarts/s"),
        Neighbour::Scrubber => (operations::scrubber, "MB/s"),
    }
}

fn check_needs(site: &Site<'_>, name: Neighbour) -> Result<(), Error> {
    let options = site.options;
    let is_secure = || clients::login_security(site).map(|it| it.has_tls() && it.has_sasl());
    Err(Error::Usage(match name {
        Neighbour::Scrape if options.metrics().is_none() => "it needs --metrics",
        Neighbour::Logins if !is_secure()? => "it needs --login-config with SASL_SSL",
        Neighbour::ReplicaRebuild if site.nodes.len() < 2 => "it needs two brokers",
        Neighbour::CoordinatorLoad | Neighbour::RollingRestart
            if site.nodes.len() < 3 || options.restart_command.is_none() =>
        {
            "it needs three brokers and --restart-command"
        }
        Neighbour::Scrubber if options.scrub_command.is_none() => "it needs --scrub-command",
        _ => return Ok(()),
    }))
}
