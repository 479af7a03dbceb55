//! Waits for the group coordinator before a run, and deletes the run's groups afterwards.

use std::time::Duration;

use types::ErrorCode;
use wire::api::ApiKey;
use wire::messages::{delete_groups, describe_groups, find_coordinator};

use super::worker::Worker;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::threads;

/// The time to wait for the offsets topic to become available.
const READY_TIMEOUT: Duration = Duration::from_mins(2);

/// The retry interval while the coordinator is unavailable.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The first version of FindCoordinator that accepts multiple keys.
const BATCHED_VERSION: i16 = 4;

/// Calls `run` with the workers of `count` new groups, whose `size` members are connected but have
/// not joined. Afterwards, the members leave and the groups are deleted.
pub(crate) fn with_groups<T>(
    broker: &str,
    work: &str,
    (count, size): (usize, usize),
    run: impl FnOnce(&mut [Worker]) -> Result<T, Error>,
) -> Result<T, Error> {
    let now = clock::wall().0;
    let names: Vec<_> = (0..count)
        .map(|it| format!("bench-{work}-{now}-{it}"))
        .collect();
    wait_until_ready(&mut Connection::open(broker)?, &names)?;
    let mut workers = Worker::connect_all(broker, &names, size)?;
    let result = run(&mut workers)?;
    threads::run(workers, |mut worker| worker.leave(), || Ok(()))?;
    delete(&mut Connection::open(broker)?, &names)?;
    Ok(result)
}

/// Waits until the broker can coordinate `groups`. On a new broker, this creates the offsets topic.
///
/// Fails with the last error code after two minutes.
fn wait_until_ready(connection: &mut Connection, groups: &[String]) -> Result<(), Error> {
    let deadline = clock::now().after(READY_TIMEOUT);
    loop {
        match probe(connection, groups) {
            Err(Error::Rejected { code, .. })
                if ErrorCode::from_wire(code).is_some_and(ErrorCode::is_retriable)
                    && clock::now() < deadline =>
            {
                clock::sleep(READY_POLL_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}

fn probe(connection: &mut Connection, groups: &[String]) -> Result<(), Error> {
    let mut request = find_coordinator::Request {
        key_type: find_coordinator::KEY_GROUP,
        ..Default::default()
    };
    if connection.version(ApiKey::FindCoordinator)? >= BATCHED_VERSION {
        request.coordinator_keys = groups.to_vec();
    } else {
        request.key = groups.first().cloned().unwrap_or_default();
    }
    let response = connection.call(&request)?;
    let codes = response.coordinators.iter().map(|it| it.error_code);
    for code in std::iter::once(response.error_code).chain(codes) {
        Error::check(ApiKey::FindCoordinator, code)?;
    }
    let response = connection.call(&describe_groups::Request {
        groups: groups.to_vec(),
        ..Default::default()
    })?;
    for group in &response.groups {
        check(ApiKey::DescribeGroups, group.error_code)?;
    }
    Ok(())
}

/// Deletes groups, which must be empty.
fn delete(connection: &mut Connection, groups: &[String]) -> Result<(), Error> {
    let response = connection.call(&delete_groups::Request {
        groups_names: groups.to_vec(),
    })?;
    for group in &response.results {
        check(ApiKey::DeleteGroups, group.error_code)?;
    }
    Ok(())
}

/// Like [`Error::check`], but treats an unknown group as an empty one.
fn check(key: ApiKey, code: i16) -> Result<(), Error> {
    match ErrorCode::from_wire(code) {
        Some(ErrorCode::GroupIdNotFound) => Ok(()),
        _ => Error::check(key, code),
    }
}
