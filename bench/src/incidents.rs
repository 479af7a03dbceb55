//! The errors, closed connections and throttling that a run met and survived.
//!
//! A process measures one run at a time, so all of its connections report to one log, and a command
//! cannot forget to.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use client::blocking::Observer;
use client::connection::ClientResponse;
use serde::{Deserialize, Serialize};
use types::ErrorCode;
use wire::Message;
use wire::api::ApiKey;
use wire::messages::{
    add_partitions_to_txn, end_txn, fetch, heartbeat, join_group, offset_commit, produce,
    share_acknowledge, share_fetch, share_group_heartbeat, sync_group,
};

use crate::error::{self, Error};

pub(crate) static INCIDENTS: LazyLock<IncidentLog> = LazyLock::new(IncidentLog::default);

/// A healthy broker uses these codes to coordinate its clients.
const ROUTINE: [ErrorCode; 2] = [
    ErrorCode::ConcurrentTransactions,
    ErrorCode::RebalanceInProgress,
];

/// The incidents of producers and consumers, including those of the warm-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Incidents {
    pub(crate) errors: Vec<ErrorCount>,
    /// Connections that the broker closed, or that broke or timed out.
    pub(crate) closed_connections: u64,
    pub(crate) throttled_responses: u64,
    /// The highest `throttle_time_ms` of those responses.
    pub(crate) throttle_ms_max: u64,
}

/// The number of times that an API responded with an error code.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct ErrorCount {
    api: String,
    code: i16,
    count: u64,
}

impl Incidents {
    pub(crate) fn add(&mut self, other: Self) {
        let Self {
            errors,
            closed_connections,
            throttled_responses,
            throttle_ms_max,
        } = other;
        for new in errors {
            let mut known = self.errors.iter_mut();
            match known.find(|it| it.api == new.api && it.code == new.code) {
                Some(it) => it.count = it.count.saturating_add(new.count),
                None => self.errors.push(new),
            }
        }
        self.closed_connections = self.closed_connections.saturating_add(closed_connections);
        self.throttled_responses = self.throttled_responses.saturating_add(throttled_responses);
        self.throttle_ms_max = self.throttle_ms_max.max(throttle_ms_max);
    }
}

/// Names each error with its count. Returns `None` if there are none.
pub(crate) fn describe(errors: &[ErrorCount]) -> Option<String> {
    let one = |it: &ErrorCount| {
        let name = error::code_name(it.code);
        format!("{} failed {} times with {name}", it.api, it.count)
    };
    let all: Vec<_> = errors.iter().map(one).collect();
    (!all.is_empty()).then(|| all.join(", "))
}

/// Collects the incidents of all threads. A response without one takes no lock.
#[derive(Debug, Default)]
pub(crate) struct IncidentLog(Mutex<Incidents>);

impl IncidentLog {
    /// Records an error after which the run continues.
    pub(crate) fn survived(&self, error: &Error) {
        let mut new = Incidents::default();
        match error {
            Error::Rejected { key, code } => new.errors.push(ErrorCount {
                api: key.to_string(),
                code: *code,
                count: 1,
            }),
            _ => new.closed_connections = 1,
        }
        self.lock().add(new);
    }

    /// Records the throttle time of a response, which is usually 0.
    pub(crate) fn throttle(&self, throttle_time_ms: i32) {
        if throttle_time_ms > 0 {
            self.lock().add(Incidents {
                throttled_responses: 1,
                throttle_ms_max: throttle_time_ms.unsigned_abs().into(),
                ..Incidents::default()
            });
        }
    }

    /// Records the throttle time at the start of a response, unless its API only sets up a run.
    pub(crate) fn leading_throttle(&self, response: &ClientResponse) {
        let begins_with_throttle = match response.key {
            ApiKey::Fetch => fetch::Response::begins_with_throttle,
            ApiKey::ShareFetch => share_fetch::Response::begins_with_throttle,
            ApiKey::ShareAcknowledge => share_acknowledge::Response::begins_with_throttle,
            ApiKey::ShareGroupHeartbeat => share_group_heartbeat::Response::begins_with_throttle,
            ApiKey::AddPartitionsToTxn => add_partitions_to_txn::Response::begins_with_throttle,
            ApiKey::EndTxn => end_txn::Response::begins_with_throttle,
            ApiKey::JoinGroup => join_group::Response::begins_with_throttle,
            ApiKey::SyncGroup => sync_group::Response::begins_with_throttle,
            ApiKey::Heartbeat => heartbeat::Response::begins_with_throttle,
            ApiKey::OffsetCommit => offset_commit::Response::begins_with_throttle,
            _ => return,
        };
        if begins_with_throttle(response.version)
            && let Some(bytes) = response.body.first_chunk()
        {
            self.throttle(i32::from_be_bytes(*bytes));
        }
    }

    /// Returns the incidents since the last call.
    pub(crate) fn take(&self) -> Incidents {
        std::mem::take(&mut self.lock())
    }

    /// Adds the incidents to an error that only says that the run made no progress.
    pub(crate) fn explain(&self, error: Error) -> Error {
        let it = self.lock().clone();
        let closed = it.closed_connections;
        let closed = (closed > 0).then(|| format!("{closed} connections were closed"));
        let causes: Vec<_> = describe(&it.errors).into_iter().chain(closed).collect();
        match error {
            Error::NothingMeasured | Error::NothingCommitted | Error::NoProgress { .. }
                if !causes.is_empty() =>
            {
                Error::Invalid(format!("{error}: {}", causes.join(", ")))
            }
            error => error,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Incidents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for IncidentLog {
    fn on_response(&self, response: &ClientResponse) {
        self.leading_throttle(response);
        // The client itself fails on a malformed response.
        for code in error_codes(response, self).unwrap_or_default() {
            if let Err(error) = Error::check(response.key, code)
                && !ROUTINE.map(ErrorCode::code).contains(&code)
            {
                self.survived(&error);
            }
        }
    }

    fn on_disconnect(&self) {
        self.survived(&Error::Disconnected);
    }
}

/// Returns the codes in a response to a measured request. Also logs the throttle time of Produce,
/// which only decoding finds.
fn error_codes(response: &ClientResponse, log: &IncidentLog) -> Result<Vec<i16>, client::Error> {
    Ok(match response.key {
        ApiKey::Produce => {
            let it = response.decode::<produce::Request>()?;
            log.throttle(it.throttle_time_ms);
            let partitions = it.responses.iter().flat_map(|it| &it.partition_responses);
            partitions.map(|it| it.error_code).collect()
        }
        ApiKey::Fetch => {
            let it = response.decode::<fetch::Request>()?;
            let partitions = it.responses.iter().flat_map(|it| &it.partitions);
            let codes = partitions.map(|it| it.error_code);
            codes.chain([it.error_code]).collect()
        }
        ApiKey::ShareFetch => {
            let it = response.decode::<share_fetch::Request>()?;
            let partitions = it.responses.iter().flat_map(|it| &it.partitions);
            let codes = partitions.flat_map(|it| [it.error_code, it.acknowledge_error_code]);
            codes.chain([it.error_code]).collect()
        }
        ApiKey::ShareAcknowledge => {
            let it = response.decode::<share_acknowledge::Request>()?;
            let partitions = it.responses.iter().flat_map(|it| &it.partitions);
            let codes = partitions.map(|it| it.error_code);
            codes.chain([it.error_code]).collect()
        }
        ApiKey::AddPartitionsToTxn => {
            let it = response.decode::<add_partitions_to_txn::Request>()?;
            let topics = it.results_by_topic_v3_and_below.iter();
            let partitions = topics.flat_map(|it| &it.results_by_partition);
            partitions.map(|it| it.partition_error_code).collect()
        }
        ApiKey::OffsetCommit => {
            let it = response.decode::<offset_commit::Request>()?;
            let partitions = it.topics.iter().flat_map(|it| &it.partitions);
            partitions.map(|it| it.error_code).collect()
        }
        ApiKey::EndTxn => vec![response.decode::<end_txn::Request>()?.error_code],
        ApiKey::Heartbeat => vec![response.decode::<heartbeat::Request>()?.error_code],
        ApiKey::ShareGroupHeartbeat => vec![
            response
                .decode::<share_group_heartbeat::Request>()?
                .error_code,
        ],
        _ => Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_progress_names_the_errors_that_it_retried() {
        let log = IncidentLog::default();
        for _ in 0..2 {
            log.survived(&Error::check(ApiKey::Produce, 19).unwrap_err());
            log.survived(&Error::Disconnected);
        }
        assert_eq!(
            log.explain(Error::NothingMeasured).line(),
            "no request completed during the measurement: Produce failed 2 times with \
             NOT_ENOUGH_REPLICAS (19), 2 connections were closed"
        );
        assert_eq!(log.explain(Error::Interrupted).exit_code(), 130);
    }

    #[test]
    fn the_errors_and_throttling_that_the_client_hides_are_incidents() {
        let log = IncidentLog::default();
        for (throttle_ms, code) in [(0, 0), (0, 51), (9, 16)] {
            log.on_response(&ClientResponse {
                correlation_id: 0,
                key: ApiKey::EndTxn,
                version: 1,
                body: vec![0, 0, 0, throttle_ms, 0, code].into(),
            });
        }
        let it = log.take();
        assert_eq!((it.throttled_responses, it.throttle_ms_max), (1, 9));
        assert_eq!(
            describe(&it.errors).unwrap(),
            "EndTxn failed 1 times with NOT_COORDINATOR (16)"
        );
        assert_eq!(log.take(), Incidents::default());
    }
}
