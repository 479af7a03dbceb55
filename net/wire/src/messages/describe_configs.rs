//! DescribeConfigs (32) returns the configs of topics, brokers and groups.

use crate::schema::{call, message};

call!(DescribeConfigs);

pub const RESOURCE_TOPIC: i8 = 2;
pub const RESOURCE_BROKER: i8 = 4;
/// The log levels of a broker.
pub const RESOURCE_BROKER_LOGGER: i8 = 8;
/// A client metrics subscription.
pub const RESOURCE_CLIENT_METRICS: i8 = 16;
pub const RESOURCE_GROUP: i8 = 32;

/// A topic-level override.
pub const SOURCE_TOPIC: i8 = 1;
/// A dynamic config for one broker.
pub const SOURCE_DYNAMIC_BROKER: i8 = 2;
/// A dynamic default for all brokers.
pub const SOURCE_DYNAMIC_DEFAULT_BROKER: i8 = 3;
/// A value from the broker's configuration file.
pub const SOURCE_STATIC_BROKER: i8 = 4;
pub const SOURCE_DEFAULT: i8 = 5;
/// A group-level override.
pub const SOURCE_GROUP: i8 = 8;

pub const TYPE_STRING: i8 = 2;

message! {
    pub struct Request {
        pub resources: Vec<Resource> [0+],
        /// Whether to also return the values that each effective value overrides.
        pub include_synonyms: bool [1+] default (false),
        pub include_documentation: bool [3+] default (false),
    }
}

message! {
    pub struct Resource {
        /// One of the `RESOURCE_` constants.
        pub resource_type: i8 [0+],
        /// For a broker, this is its node ID, or empty for the cluster-wide defaults.
        pub resource_name: String [0+],
        pub configuration_keys: Option<Vec<String>> [0+] null [0+],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// The results, in request order.
        pub results: Vec<ResourceResult> [0+],
    }
}

message! {
    pub struct ResourceResult {
        pub error_code: i16 [0+],
        pub error_message: Option<String> [0+] null [0+],
        /// One of the `RESOURCE_` constants.
        pub resource_type: i8 [0+],
        pub resource_name: String [0+],
        pub configs: Vec<ConfigResult> [0+],
    }
}

message! {
    pub struct ConfigResult {
        pub name: String [0+],
        /// Null if the config is sensitive.
        pub value: Option<String> [0+] null [0+],
        /// Whether changing the value requires a broker restart.
        pub read_only: bool [0+],
        /// One of the `SOURCE_` constants.
        pub config_source: i8 [1+ ignorable] default (-1),
        pub is_sensitive: bool [0+],
        /// The values from all sources in order of precedence, starting with the effective one.
        pub synonyms: Vec<Synonym> [1+ ignorable],
        /// The number of Kafka's `ConfigType`, such as [`TYPE_STRING`].
        pub config_type: i8 [3+ ignorable] default (0),
        pub documentation: Option<String> [3+ ignorable] null [0+],
    }
}

message! {
    /// The value of a config from one source.
    pub struct Synonym {
        pub name: String [1+],
        /// Null if the config is sensitive.
        pub value: Option<String> [1+] null [0+],
        /// One of the `SOURCE_` constants.
        pub source: i8 [1+],
    }
}
