//! The neighbours that have many partitions, connections or members.

use std::num::NonZeroU32;
use std::slice;
use std::time::Duration;

use client::admin;
use client::blocking::Admin;
use client::security::Security;
use wire::api::ApiKey;

use super::probe::{self, Run};
use super::site::{self, Site, Temporary};
use super::turns;
use crate::connection::{Connection, RESPONSE_TIMEOUT};
use crate::error::Error;
use crate::groups::Worker;
use crate::{clock, interrupt, security, threads};

const SECOND: Duration = Duration::from_secs(1);
const WIDE_TOPICS: u32 = 20;
const WIDE_PARTITIONS: u32 = 200;
const CONCURRENT_LOGINS: usize = 8;

pub(super) fn topic_churn(site: &Site<'_>) -> Result<Run, Error> {
    let churn = || {
        site.wide(partitions(site))?
            .delete()
            .map(|()| partitions(site).get().into())
    };
    probe::beside(site, |window| probe::paced(window, 2 * SECOND, churn))
}

pub(super) fn idle_partitions(site: &Site<'_>) -> Result<Run, Error> {
    let topics = many_partitions(site)?;
    let count = topics.iter().map(|it| f64::from(it.topic.partitions)).sum();
    probe::beside(site, |window| probe::paced(window, SECOND, || Ok(count)))
}

pub(super) fn full_metadata(site: &Site<'_>) -> Result<Run, Error> {
    let topics = many_partitions(site)?;
    let count = topics.len();
    let mut connection = site.connection()?;
    let ask = || {
        let response = connection.call(&client::metadata::request(None, false))?;
        Ok((response.topics.len() >= count).into())
    };
    probe::beside(site, |window| probe::paced(window, SECOND / 10, ask))
}

pub(super) fn scrape(site: &Site<'_>) -> Result<Run, Error> {
    let url = site.options.metrics().unwrap_or_default();
    let _topics = many_partitions(site)?;
    let scrape = || Ok((!turns::scrape(&url)?.is_empty()).into());
    probe::beside(site, |window| probe::paced(window, SECOND, scrape))
}

pub(super) fn login_security(site: &Site<'_>) -> Result<Security, Error> {
    Ok(match &site.options.login_config {
        Some(path) => Security::from_properties(&security::read(Some(path))?)?,
        None => security::current(),
    })
}

pub(super) fn logins(site: &Site<'_>) -> Result<Run, Error> {
    let options = site.options;
    let address = options
        .login_broker
        .as_ref()
        .unwrap_or(&options.target.broker);
    probe::beside(site, |window| {
        probe::give_way();
        let log_in = |thread| {
            let mut count = 0.0;
            for _ in (0..options.scaled(1000).get())
                .skip(thread)
                .step_by(CONCURRENT_LOGINS)
            {
                // Clients with shared settings could resume each other's TLS sessions.
                Connection::open_as(address, &login_security(site)?, RESPONSE_TIMEOUT)?;
                count += 1.0;
                if clock::now() >= window.end || interrupt::is_set() {
                    break;
                }
            }
            Ok(count)
        };
        Ok(threads::run(0..CONCURRENT_LOGINS, log_in, || Ok(()))?
            .0
            .iter()
            .sum())
    })
}

pub(super) fn rebalance(site: &Site<'_>) -> Result<Run, Error> {
    let address = &site.options.target.broker;
    let mut connection = site.connection()?;
    let mut group = String::new();
    site::wait_for("a group that this broker coordinates", || {
        group = site.name();
        Ok(coordinator(&mut connection, &group)? == Some(site.nodes[0]))
    })?;
    let mut client = site.client()?;
    // This waits until the coordinator has loaded.
    Admin::new(&mut client).committed_offsets(&group)?;
    let members = usize::try_from(site.options.scaled(500).get()).unwrap_or(usize::MAX);
    let mut worker = Worker::connect_all(address, slice::from_ref(&group), members)?.remove(0);
    worker.join(clock::now())?;
    let add_member = || {
        worker.connect_member(address)?;
        worker.join(clock::now()).map(|_| 1.0)
    };
    let run = probe::beside(site, |window| probe::paced(window, SECOND, add_member));
    // The broker removes an empty group that has no offsets.
    let left = worker.leave();
    run.and_then(|it| left.map(|()| it))
}

/// Returns the ID of a group's coordinator, if it has one yet.
pub(super) fn coordinator(connection: &mut Connection, group: &str) -> Result<Option<i32>, Error> {
    let request = admin::find_coordinator(group, connection.version(ApiKey::FindCoordinator)?);
    match admin::coordinator_found(connection.call(&request)?) {
        Ok(node) => Ok(Some(node.0)),
        Err(refusal) if refusal.is_retriable() => Ok(None),
        Err(refusal) => Err(client::Error::refused(group, refusal).into()),
    }
}

fn partitions(site: &Site<'_>) -> NonZeroU32 {
    site.options.scaled(WIDE_PARTITIONS)
}

fn many_partitions<'a>(site: &'a Site<'_>) -> Result<Vec<Temporary<'a>>, Error> {
    (0..WIDE_TOPICS)
        .map(|_| site.wide(partitions(site)))
        .collect()
}
