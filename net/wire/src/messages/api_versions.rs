//! ApiVersions (18) lists the supported APIs and versions. It is the first request on a connection.
//!
//! The response always uses the non-flexible header, and an unsupported request version gets a
//! version 0 response with `UNSUPPORTED_VERSION`. This lets any client negotiate with any broker.
//!
//! See KIP-35, KIP-511, KIP-584 and KIP-1242.

use types::error_code::ErrorCode;

use crate::api::{self, ApiKey};
use crate::schema::{call, message};

call!(ApiVersions);

message! {
    pub struct Request {
        /// May contain only letters, digits, dots and dashes.
        pub client_software_name: String [3+ ignorable],
        /// May contain only letters, digits, dots and dashes.
        pub client_software_version: String [3+ ignorable],
        /// The cluster that the client means to reach, or null if it does not know.
        pub cluster_id: Option<String> [5+ ignorable] null [5+],
        /// The node that the client means to reach. It is -1 exactly if `cluster_id` is null.
        pub node_id: i32 [5+ ignorable] default (-1),
    }
}

message! {
    pub struct Response {
        /// The error is `UNSUPPORTED_VERSION` for an unsupported request version,
        /// `INVALID_REQUEST` for an invalid field, or `REBOOTSTRAP_REQUIRED` if the client means to
        /// reach another cluster or node.
        pub error_code: i16 [0+],
        pub api_keys: Vec<ApiVersion> [0+],
        pub throttle_time_ms: i32 [1+ ignorable],
        pub supported_features: Vec<SupportedFeature> [3+ tag 0 ignorable],
        /// The epoch of `finalized_features`, or -1 if unknown.
        pub finalized_features_epoch: i64 [3+ tag 1 ignorable] default (-1),
        /// The feature levels that are in effect across the cluster.
        pub finalized_features: Vec<FinalizedFeature> [3+ tag 2 ignorable],
        /// Always false, because riverrun does not migrate from ZooKeeper.
        pub zk_migration_ready: bool [3+ tag 3 ignorable] default (false),
    }
}

message! {
    pub struct ApiVersion {
        pub api_key: i16 [0+],
        pub min_version: i16 [0+],
        pub max_version: i16 [0+],
    }
}

message! {
    /// The range of levels that this broker supports for a feature.
    pub struct SupportedFeature {
        pub name: String [3+],
        pub min_version: i16 [3+],
        pub max_version: i16 [3+],
    }
}

message! {
    /// The range of levels that is in effect for a feature.
    pub struct FinalizedFeature {
        pub name: String [3+],
        pub max_version_level: i16 [3+],
        pub min_version_level: i16 [3+],
    }
}

impl Response {
    /// Builds the response to a request of `version` from the table in [`crate::api`].
    ///
    /// Below version 4, features with a minimum level of 0 are omitted, because those clients
    /// reject the response otherwise (KAFKA-17492).
    pub fn advertising(version: i16, features: Vec<SupportedFeature>) -> Self {
        let is_compatible = |feature: &SupportedFeature| version >= 4 || feature.min_version > 0;
        Self {
            api_keys: api::table().iter().map(|api| entry(api.key)).collect(),
            supported_features: features.into_iter().filter(is_compatible).collect(),
            ..Self::default()
        }
    }

    /// Builds the response to a request with an unsupported version. It must be encoded as
    /// version 0.
    pub fn unsupported_version() -> Self {
        Self {
            error_code: ErrorCode::UnsupportedVersion.code(),
            api_keys: vec![entry(ApiKey::ApiVersions)],
            ..Self::default()
        }
    }
}

fn entry(key: ApiKey) -> ApiVersion {
    let advertised = key.api().advertised;
    ApiVersion {
        api_key: key.wire(),
        min_version: advertised.min,
        max_version: advertised.max,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message;

    #[test]
    fn the_unsupported_version_response_is_encoded_as_version_0() {
        let body = Response::unsupported_version().encode(0).unwrap();
        let want = [0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5];
        assert_eq!(body.into_bytes(), &want[..]);
    }

    #[test]
    fn tagged_fields_at_their_default_are_never_written() {
        let response = Response::default();
        let body = response.encode(3).unwrap().into_bytes();
        // The error code, an empty array, the throttle time, and a tagged field count of zero.
        assert_eq!(body, &[0, 0, 1, 0, 0, 0, 0, 0][..]);
    }

    #[test]
    fn features_from_level_0_are_hidden_from_clients_below_version_4() {
        let feature = |name: &str, min_version| SupportedFeature {
            name: name.into(),
            min_version,
            max_version: 1,
        };
        let features = vec![feature("group.version", 0), feature("metadata.version", 7)];
        let names = |version| {
            let response = Response::advertising(version, features.clone());
            let names = response.supported_features.into_iter().map(|it| it.name);
            names.collect::<Vec<_>>()
        };
        assert_eq!(names(3), ["metadata.version"]);
        assert_eq!(names(4), ["group.version", "metadata.version"]);
    }
}
