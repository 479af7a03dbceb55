//! The observations of one run of the load engine.
//!
//! Every result of the engine embeds this struct, and `observations` reads the same struct back. A
//! field therefore cannot be added or renamed without being judged.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Observed {
    /// Batches that were resent after a retriable error or a broken connection.
    pub(crate) resent_batches: u64,
    /// Records that were not acknowledged in time. Their latency is the time that they had waited.
    pub(crate) unanswered_records: u64,
    /// Records that consumers did not receive in time.
    pub(crate) unread_records: u64,
    /// Of a fixed number of records, those that were not sent or not acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unsent_records: Option<u64>,
    /// The length of the measured part of the schedule, if it is fixed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) schedule_s: Option<f64>,
    /// The lasting growth of the producers' queue under load, or 0 if that is within the tolerance.
    pub(crate) queue_growth_records: u64,
    /// The same for the consumers' backlog.
    pub(crate) backlog_growth_records: u64,
    /// The time from the last acknowledgement to the last record that a consumer received.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) catch_up_s: Option<f64>,
    /// Absent with acks=0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outage: Option<Outage>,
    /// Records that are in the log twice. Absent with acks=0, or if a log's end is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) duplicated_records: Option<u64>,
}

/// The longest time in which a partition had a batch waiting and acknowledged nothing.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Outage {
    pub(crate) longest_ms: f64,
    /// Its start, in seconds since the end of the warm-up.
    pub(crate) at_s: f64,
    /// The number of times that a partition's acknowledgements started to come from another broker.
    pub(crate) leader_changes: u64,
}
