//! What may be set about a cluster that is spoken to.

use std::time::Duration;

/// Connection settings and timeouts.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    pub client_id: String,
    /// The time allowed for connecting, including version negotiation.
    pub connect_timeout: Duration,
    /// The time to wait for a response.
    pub request_timeout: Duration,
    /// The time to wait for a new topic to get its leaders.
    pub topic_timeout: Duration,
    /// The time to wait for a group coordinator to become available.
    pub coordinator_timeout: Duration,
    /// The time to wait for other nodes to take over from an unreachable node.
    pub takeover_timeout: Duration,
    /// The delay before a retry.
    pub retry_pause: Duration,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            client_id: "riverrun".to_owned(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_mins(1),
            topic_timeout: Duration::from_secs(30),
            coordinator_timeout: Duration::from_secs(30),
            takeover_timeout: Duration::from_secs(10),
            retry_pause: Duration::from_millis(100),
        }
    }
}
