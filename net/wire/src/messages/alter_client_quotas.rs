//! AlterClientQuotas (49) sets or removes client quotas (KIP-546).

pub use crate::messages::describe_client_quotas::EntityPart;
use crate::primitive::Float64;
use crate::schema::{call, message};

call!(AlterClientQuotas);

message! {
    pub struct Request {
        pub entries: Vec<Entry> [0+],
        pub validate_only: bool [0+],
    }
}

message! {
    /// The quota changes for one entity.
    pub struct Entry {
        pub entity: Vec<EntityPart> [0+],
        pub ops: Vec<Change> [0+],
    }
}

message! {
    pub struct Change {
        /// The quota key, such as `producer_byte_rate`.
        pub key: String [0+],
        /// The new limit. Ignored if `remove` is set.
        pub value: Float64 [0+] default (Float64(0.0)),
        pub remove: bool [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        pub entries: Vec<EntryResult> [0+],
    }
}

message! {
    pub struct EntryResult {
        /// The error is `INVALID_REQUEST` if the entity, key or value is invalid.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub entity: Vec<EntityPart> [0+],
    }
}
