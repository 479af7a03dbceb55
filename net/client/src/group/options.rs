//! What may be set about a member.

use std::time::Duration;

#[derive(Clone, Debug)]
pub struct MemberOptions {
    pub group: String,
    /// The topics to subscribe to.
    pub topics: Vec<String>,
    /// The `group.instance.id` of a static member, or `None` for a dynamic member.
    pub instance_id: Option<String>,
    /// The coordinator removes the member after this long without a heartbeat.
    pub session_timeout: Duration,
    /// The time allowed for rejoining during a rebalance.
    pub rebalance_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// The delay before a retry after a retriable error.
    pub retry_pause: Duration,
}

impl MemberOptions {
    /// Returns the default options for a group and subscription.
    pub fn new(group: &str, topics: &[&str]) -> Self {
        Self {
            group: group.to_owned(),
            topics: topics.iter().map(|&topic| topic.to_owned()).collect(),
            instance_id: None,
            session_timeout: Duration::from_secs(45),
            rebalance_timeout: Duration::from_mins(1),
            heartbeat_interval: Duration::from_secs(3),
            retry_pause: Duration::from_millis(100),
        }
    }
}
