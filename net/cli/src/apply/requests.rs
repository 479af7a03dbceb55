//! Sends one change of a plan, and obeys the broker's throttle.

use std::time::Duration;
use std::{slice, thread};

use client::BrokerError;
use client::admin::{self, ConfigResource, Results};
use client::blocking::{Cluster, Peer};
use types::{ErrorCode, TopicId};
use wire::api::ApiKey;
use wire::messages::delete_topics;

use super::plan::Change;
use crate::duration;
use crate::failure::print_stderr;

/// The time that a broker has to execute a change, and then to report it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// The longest that one request waits for a quota.
const THROTTLE_TOTAL_MAX: Duration = Duration::from_hours(1);

/// The bounds of one wait. Kafka closes a connection that was idle for ten minutes.
const THROTTLE_MIN: Duration = Duration::from_millis(100);
const THROTTLE_MAX: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Validate,
    Execute,
}

#[derive(Default)]
pub(super) struct Response {
    pub(super) throttle_ms: i32,
    pub(super) refusal: Option<BrokerError>,
}

/// Returns the broker's refusal, if any.
///
/// Uses the bootstrap connection, because a container may not reach the address that its own node
/// advertises. Only a Kafka with ZooKeeper does not forward requests to its controller.
#[expect(clippy::disallowed_methods, reason = "this does not run on a shard")]
pub(super) fn send(
    cluster: &mut Cluster,
    change: &Change,
    mode: Mode,
) -> Result<Option<BrokerError>, client::Error> {
    let (key, done) = refusals_when_done(change);
    let lost_before = cluster.lost_requests(key);
    let attempt = || {
        let mut response = call(cluster, Peer::Any, change, mode)?;
        if response.code() == Some(ErrorCode::NotController) {
            cluster.refresh(Some(&[]), false)?;
            response = call(cluster, Peer::Controller, change, mode)?;
        }
        // A lost attempt may have made the change. The caller reads the result back in any case.
        let is_repeat = mode == Mode::Execute && cluster.lost_requests(key) > lost_before;
        if is_repeat && response.code().is_some_and(|it| done.contains(&it)) {
            response.refusal = None;
        }
        Ok(response)
    };
    until_admitted(attempt, |time| {
        if time.as_secs() > 0 {
            print_stderr(&format!(
                "waiting {} for the broker's quota",
                duration::format(time)
            ));
        }
        thread::sleep(time);
    })
}

/// Returns the API of a change, and the errors that it gets once it has been made.
fn refusals_when_done(change: &Change) -> (ApiKey, &'static [ErrorCode]) {
    use ErrorCode::{
        InvalidPartitions, TopicAlreadyExists, UnknownTopicId, UnknownTopicOrPartition,
    };
    match change {
        Change::Create(_) => (ApiKey::CreateTopics, &[TopicAlreadyExists]),
        Change::Grow(..) => (ApiKey::CreatePartitions, &[InvalidPartitions]),
        Change::Delete(..) => (
            ApiKey::DeleteTopics,
            &[UnknownTopicId, UnknownTopicOrPartition],
        ),
        Change::Configure(..) => (ApiKey::IncrementalAlterConfigs, &[]),
        Change::Quotas(..) => (ApiKey::AlterClientQuotas, &[]),
    }
}

/// Waits for the throttle time of each response (KIP-219), and repeats a request that exceeded
/// `controller_mutation_rate` (KIP-599).
pub(super) fn until_admitted(
    mut attempt: impl FnMut() -> Result<Response, client::Error>,
    mut wait: impl FnMut(Duration),
) -> Result<Option<BrokerError>, client::Error> {
    let mut total = Duration::ZERO;
    loop {
        let response = attempt()?;
        let time = Duration::from_millis(response.throttle_ms.try_into().unwrap_or(0));
        if response.code() != Some(ErrorCode::ThrottlingQuotaExceeded) {
            wait(time.min(THROTTLE_MAX));
            return Ok(response.refusal);
        }
        if total + time > THROTTLE_TOTAL_MAX {
            return Ok(response.refusal);
        }
        let time = time.clamp(THROTTLE_MIN, THROTTLE_MAX);
        wait(time);
        total += time;
    }
}

impl Response {
    fn code(&self) -> Option<ErrorCode> {
        self.refusal.as_ref()?.known()
    }
}

fn call(
    cluster: &mut Cluster,
    peer: Peer,
    change: &Change,
    mode: Mode,
) -> Result<Response, client::Error> {
    let validate_only = mode == Mode::Validate;
    Ok(match change {
        Change::Create(topic) => {
            let mut request = admin::create_topics(slice::from_ref(topic), TIMEOUT);
            request.validate_only = validate_only;
            let response = cluster.call(peer, &request)?;
            Response {
                throttle_ms: response.throttle_time_ms,
                refusal: refusal(admin::topics_created(response)),
            }
        }
        Change::Grow(name, count) => {
            let mut request = admin::create_partitions(name, *count, TIMEOUT);
            request.validate_only = validate_only;
            let response = cluster.call(peer, &request)?;
            Response {
                throttle_ms: response.throttle_time_ms,
                refusal: refusal(admin::partitions_created(response)),
            }
        }
        Change::Configure(name, changes) => {
            let mut request = admin::alter_configs(&ConfigResource::Topic(name.clone()), changes);
            request.validate_only = validate_only;
            let response = cluster.call(peer, &request)?;
            Response {
                throttle_ms: response.throttle_time_ms,
                refusal: refusal(admin::configs_altered(response)),
            }
        }
        Change::Quotas(entity, changes) => {
            let mut request = admin::alter_quotas(entity, changes);
            request.validate_only = validate_only;
            let response = cluster.call(peer, &request)?;
            Response {
                throttle_ms: response.throttle_time_ms,
                refusal: admin::quotas_altered(response).err(),
            }
        }
        // The protocol cannot validate a deletion.
        Change::Delete(..) if validate_only => Response::default(),
        Change::Delete(name, id) => {
            let version = cluster.version(peer, ApiKey::DeleteTopics)?;
            let request = deletion(name, *id, version);
            let response = cluster.call(peer, &request)?;
            Response {
                throttle_ms: response.throttle_time_ms,
                refusal: refusal(admin::topics_deleted(response)),
            }
        }
    })
}

/// Uses the ID if the version has one, so that a topic that was recreated since the plan stays.
pub(super) fn deletion(name: &str, id: Option<TopicId>, version: i16) -> delete_topics::Request {
    let mut request = admin::delete_topics(&[name], TIMEOUT, version);
    if let (Some(topic), Some(id)) = (request.topics.first_mut(), id) {
        topic.name = None;
        topic.topic_id = id;
    }
    request
}

fn refusal<T>(results: Results<T>) -> Option<BrokerError> {
    match results.into_iter().next() {
        Some((_, result)) => result.err(),
        None => Some(ErrorCode::UnknownServerError.into()),
    }
}
