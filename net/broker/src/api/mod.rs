//! Code that all handlers share: the request context, authorization, encoding, limits, quotas, and access to
//! partitions.

mod access;
pub(crate) mod affinity;
mod bounds;
mod context;
pub(crate) mod cost;
mod endpoints;
mod error;
mod items;
mod message;
mod metrics;
mod partitions;
mod quota;
mod read_only;
mod rejections;
mod software;

pub(crate) use access::{Access, Allowed, Caller, Op, PendingChange, audit, on, op, refusal_text};
pub(crate) use affinity::Requester;
pub(crate) use bounds::{Budget, distinct, limit_repeated_partitions, limit_repeats};
pub(crate) use context::{HandlerResult, RequestContext};
pub(crate) use endpoints::{Address, LeaderHints, address, is_stale_leader_error};
pub(crate) use error::{error_text, offline_code, partition_error_code};
pub(crate) use items::{Failure, code_and_message, merge, repeated};
pub(crate) use message::{decode, outcome, respond, respond_large, respond_later};
#[cfg(test)]
pub(crate) use metrics::API_METRICS;
pub(crate) use metrics::{write_connection_metrics, write_quota_metrics, write_request_metrics};
pub(crate) use partitions::{
    ByOwner, Group, PlannedOp, Slots, check_epoch, check_leader, execute_all, find_partition,
    partition_id, resolve,
};
pub(crate) use quota::{
    Admitted, Applicant, Meter, Usage, admit, is_fetch, quota_client_id, throttle_ms,
};
pub(crate) use read_only::is_read_only;
pub(crate) use rejections::{Rejections, is_routine, logged_client, logged_sender};
pub(crate) use software::is_librdkafka;
