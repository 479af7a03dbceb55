//! Waits for the group coordinator before a run, and deletes the run's groups afterwards.

use std::time::Duration;

use types::ErrorCode;
use wire::api::ApiKey;
use wire::messages::{delete_groups, describe_groups, find_coordinator};

use crate::clock;
use crate::connection::Connection;
use crate::error::Error;

/// The time to wait for the offsets topic to become available.
const READY_TIMEOUT: Duration = Duration::from_mins(2);

/// The retry interval while the coordinator is unavailable.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The first version of FindCoordinator that accepts multiple keys.
const BATCHED_VERSION: i16 = 4;

/// Returns group IDs that are unique to this run.
pub(crate) fn names(work: &str, count: usize) -> Vec<String> {
    let run = clock::wall().0;
    let name = |index| format!("bench-{work}-{run}-{index}");
    (0..count).map(name).collect()
}

/// Waits until the broker can coordinate `groups`. On a new broker, this creates the offsets topic.
///
/// Fails with the last error code after two minutes.
pub(crate) fn wait_until_ready(
    connection: &mut Connection,
    groups: &[String],
) -> Result<(), Error> {
    let deadline = clock::now().after(READY_TIMEOUT);
    loop {
        match probe(connection, groups) {
            Err(Error::Rejected { code, .. }) if is_retriable(code) && clock::now() < deadline => {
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
pub(crate) fn delete(connection: &mut Connection, groups: &[String]) -> Result<(), Error> {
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

fn is_retriable(code: i16) -> bool {
    matches!(
        ErrorCode::from_wire(code),
        Some(
            ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
        )
    )
}
