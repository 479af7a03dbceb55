//! DescribeClientQuotas (48) lists client quotas (KIP-546).
//!
//! A quota applies to an entity, which is a user, a client ID, a combination of the two, or an IP
//! address. Each component either has a name or is the default for those without a quota of their
//! own.

use crate::primitive::Float64;
use crate::schema::{call, message};

call!(DescribeClientQuotas);

/// Matches the component with the given name.
pub const MATCH_NAME: i8 = 0;
/// Matches the default entity.
pub const MATCH_DEFAULT: i8 = 1;
/// Matches any name, including the default entity.
pub const MATCH_ANY: i8 = 2;

message! {
    pub struct Request {
        /// The filters that an entity must match. An empty list matches all entities.
        pub components: Vec<Component> [0+],
        /// Whether to exclude entities that have additional components.
        pub strict: bool [0+],
    }
}

message! {
    pub struct Component {
        /// `user`, `client-id` or `ip`.
        pub entity_type: String [0+],
        /// One of the `MATCH_` constants.
        pub match_type: i8 [0+],
        /// The name to match if `match_type` is [`MATCH_NAME`].
        pub match_: Option<String> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The error is `UNSUPPORTED_VERSION` for an unknown entity type, or `INVALID_REQUEST` for
        /// an invalid filter.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        /// Null on error.
        pub entries: Option<Vec<Entry>> [0+] null [0+],
    }
}

message! {
    pub struct Entry {
        pub entity: Vec<EntityPart> [0+],
        pub values: Vec<Quota> [0+],
    }
}

message! {
    pub struct EntityPart {
        /// `user`, `client-id` or `ip`.
        pub entity_type: String [0+],
        /// Null for the default entity.
        pub entity_name: Option<String> [0+] null [0+],
    }
}

message! {
    pub struct Quota {
        /// For example `producer_byte_rate`, `consumer_byte_rate` or `request_percentage`.
        pub key: String [0+],
        pub value: Float64 [0+] default (Float64(0.0)),
    }
}
