//! Options for the connections of one shard.

use std::time::Duration;

use types::ByteCount;
use types::limits::{CONNECTION_REQUESTS_MAX, FRAME_SIZE_MAX};

/// Limits and timeouts for the connections of one shard.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The maximum size of a request frame. A larger frame closes its connection.
    pub frame_max: ByteCount,
    /// The maximum number of in-flight requests per connection. At the limit, reading pauses.
    pub requests_max: usize,
    /// The shard's memory budget for requests and responses, divided as described in `memory.rs`. A
    /// single frame of `frame_max` is always admitted.
    pub memory_max: ByteCount,
    /// A connection with no requests for this long is closed.
    pub idle_timeout: Duration,
    /// The longest that a partly received frame may stall.
    pub frame_timeout: Duration,
    /// The longest that a client may go without reading a pending response. It also limits the time
    /// to finish the responses of a half-closed connection.
    pub write_timeout: Duration,
    /// Replaces `frame_timeout` and `write_timeout` while other requests are waiting for memory.
    pub pressure_timeout: Duration,
    /// The time for the TLS handshake and the login together.
    pub authentication_timeout: Duration,
    /// The shard's memory for handshakes and logins. It is separate from `memory_max`.
    pub authentication_memory_max: ByteCount,
    /// A request that takes this long is logged, at most once a minute.
    pub slow_request_min: Duration,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            frame_max: FRAME_SIZE_MAX,
            requests_max: CONNECTION_REQUESTS_MAX,
            memory_max: ByteCount::mib(128),
            idle_timeout: Duration::from_mins(10),
            frame_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_mins(1),
            pressure_timeout: Duration::from_secs(5),
            authentication_timeout: Duration::from_secs(10),
            authentication_memory_max: ByteCount::mib(16),
            slow_request_min: Duration::from_millis(100),
        }
    }
}
