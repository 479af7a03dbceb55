//! UpdateFeatures (57) changes the finalized feature levels of the cluster.
//!
//! See KIP-584 and KIP-778 (upgrade types).

use crate::schema::{call, message};

call!(UpdateFeatures);

/// Allows only raising the level.
pub const UPGRADE: i8 = 1;
/// Allows lowering the level if no metadata is lost.
pub const DOWNGRADE_SAFE: i8 = 2;
/// Allows lowering the level even if metadata is lost.
pub const DOWNGRADE_UNSAFE: i8 = 3;

message! {
    pub struct Request {
        pub timeout_ms: i32 [0+] default (60_000),
        pub feature_updates: Vec<Update> [0+],
        pub validate_only: bool [1+],
    }
}

message! {
    pub struct Update {
        pub feature: String [0+],
        /// The new level. A value below 1 disables the feature.
        pub max_version_level: i16 [0+],
        pub allow_downgrade: bool [0],
        /// [`UPGRADE`], [`DOWNGRADE_SAFE`] or [`DOWNGRADE_UNSAFE`].
        pub upgrade_type: i8 [1+] default (1),
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The error is `INVALID_REQUEST` for a malformed update, or `INVALID_UPDATE_VERSION` for a
        /// level that cannot be set. From version 2, this error covers all features in the request.
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        pub results: Vec<FeatureResult> [0-1 ignorable],
    }
}

message! {
    pub struct FeatureResult {
        pub feature: String [0+],
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
    }
}
