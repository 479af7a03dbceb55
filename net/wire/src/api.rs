//! The table of supported APIs, with their version ranges and first flexible versions.
//!
//! The ApiVersions response and `docs/protocol.md` are both generated from this table. The ranges
//! match those that Kafka 4.4 advertises.

use std::fmt;

/// The first API key, and the first tag, of riverrun's extensions. Kafka's are far below it.
pub const PRIVATE_MIN: i16 = 20_000;

/// An inclusive range of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    pub min: i16,
    pub max: i16,
}

impl VersionRange {
    pub const fn contains(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }

    /// Returns the highest version in both ranges, or `None` if they do not overlap.
    pub fn highest_common(self, other: Self) -> Option<i16> {
        let max = self.max.min(other.max);
        (self.min.max(other.min) <= max).then_some(max)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{}-{}", self.min, self.max)
        }
    }
}

/// Whether an API carries records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plane {
    /// Frequent, large requests that are parsed in place as views of the frame.
    Data,
    /// Infrequent, small requests that are decoded into owned structs.
    Control,
}

/// One row of the API table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    pub key: ApiKey,
    /// The name used in Kafka's documentation.
    pub name: &'static str,
    /// The versions listed in the ApiVersions response.
    pub advertised: VersionRange,
    /// The versions that are actually accepted. Only Produce differs from `advertised`.
    pub served: VersionRange,
    /// The first version with compact lengths, tagged fields and flexible headers, if any.
    pub first_flexible: Option<i16>,
    pub plane: Plane,
}

impl Api {
    /// Returns whether the version uses compact lengths and tagged fields.
    pub const fn is_flexible(&self, version: i16) -> bool {
        match self.first_flexible {
            Some(first) => version >= first,
            None => false,
        }
    }
}

macro_rules! apis {
    ($($(#[$doc:meta])* $name:ident = $key:literal, $min:literal - $max:literal
        $(served from $served:literal)?, flexible $flexible:tt, $plane:ident;)*) => {
        /// The supported APIs, numbered by their API keys.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {
            $($(#[$doc])* $name = $key,)*
        }

        impl ApiKey {
            /// Converts an API key from the wire. Returns `None` if the API is not supported.
            pub const fn from_wire(key: i16) -> Option<Self> {
                match key {
                    $($key => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Returns this API's row of the table.
            pub const fn api(self) -> &'static Api {
                match self {
                    $(Self::$name => const { &Api {
                        key: Self::$name,
                        name: stringify!($name),
                        advertised: VersionRange { min: $min, max: $max },
                        served: VersionRange { min: first!($($served,)? $min), max: $max },
                        first_flexible: first_flexible!($flexible),
                        plane: Plane::$plane,
                    } },)*
                }
            }
        }

        const TABLE: &[Api] = &[$(*ApiKey::$name.api()),*];
    };
}

macro_rules! first {
    ($first:literal $(, $rest:literal)*) => {
        $first
    };
}

macro_rules! first_flexible {
    (never) => {
        None
    };
    ($first:literal) => {
        Some($first)
    };
}

apis! {
    /// Versions 0 to 2 are advertised but not served. librdkafka before 2.11.1 disables compression
    /// unless it sees version 0 (KAFKA-18659).
    Produce = 0, 0 - 13 served from 3, flexible 9, Data;
    Fetch = 1, 4 - 18, flexible 12, Data;
    ListOffsets = 2, 1 - 11, flexible 6, Control;
    Metadata = 3, 0 - 13, flexible 9, Control;
    OffsetCommit = 8, 2 - 10, flexible 8, Control;
    OffsetFetch = 9, 1 - 10, flexible 6, Control;
    FindCoordinator = 10, 0 - 6, flexible 3, Control;
    /// librdkafka before 2.11.0 disables consumer groups unless it sees version 0 (KAFKA-19444).
    JoinGroup = 11, 0 - 9, flexible 6, Control;
    Heartbeat = 12, 0 - 4, flexible 4, Control;
    LeaveGroup = 13, 0 - 5, flexible 4, Control;
    SyncGroup = 14, 0 - 5, flexible 4, Control;
    DescribeGroups = 15, 0 - 6, flexible 5, Control;
    ListGroups = 16, 0 - 5, flexible 3, Control;
    SaslHandshake = 17, 0 - 1, flexible never, Control;
    ApiVersions = 18, 0 - 5, flexible 3, Control;
    CreateTopics = 19, 2 - 7, flexible 5, Control;
    DeleteTopics = 20, 1 - 6, flexible 4, Control;
    DeleteRecords = 21, 0 - 2, flexible 2, Control;
    InitProducerId = 22, 0 - 5, flexible 2, Control;
    OffsetForLeaderEpoch = 23, 2 - 4, flexible 4, Control;
    /// Kafka uses versions 4 and 5 only between its brokers.
    AddPartitionsToTxn = 24, 0 - 3, flexible 3, Control;
    AddOffsetsToTxn = 25, 0 - 4, flexible 3, Control;
    EndTxn = 26, 0 - 5, flexible 3, Control;
    WriteTxnMarkers = 27, 1 - 2, flexible 1, Control;
    TxnOffsetCommit = 28, 0 - 6, flexible 3, Control;
    DescribeAcls = 29, 1 - 3, flexible 2, Control;
    CreateAcls = 30, 1 - 3, flexible 2, Control;
    DeleteAcls = 31, 1 - 3, flexible 2, Control;
    DescribeConfigs = 32, 1 - 4, flexible 4, Control;
    AlterConfigs = 33, 0 - 2, flexible 2, Control;
    AlterReplicaLogDirs = 34, 1 - 2, flexible 2, Control;
    DescribeLogDirs = 35, 1 - 5, flexible 2, Control;
    SaslAuthenticate = 36, 0 - 2, flexible 2, Control;
    CreatePartitions = 37, 0 - 3, flexible 2, Control;
    DeleteGroups = 42, 0 - 3, flexible 2, Control;
    ElectLeaders = 43, 0 - 2, flexible 2, Control;
    IncrementalAlterConfigs = 44, 0 - 1, flexible 1, Control;
    AlterPartitionReassignments = 45, 0 - 1, flexible 0, Control;
    ListPartitionReassignments = 46, 0 - 0, flexible 0, Control;
    OffsetDelete = 47, 0 - 0, flexible never, Control;
    DescribeClientQuotas = 48, 0 - 1, flexible 1, Control;
    AlterClientQuotas = 49, 0 - 1, flexible 1, Control;
    DescribeUserScramCredentials = 50, 0 - 0, flexible 0, Control;
    AlterUserScramCredentials = 51, 0 - 0, flexible 0, Control;
    DescribeQuorum = 55, 0 - 2, flexible 0, Control;
    UpdateFeatures = 57, 0 - 2, flexible 0, Control;
    DescribeCluster = 60, 0 - 2, flexible 0, Control;
    DescribeProducers = 61, 0 - 0, flexible 0, Control;
    UnregisterBroker = 64, 0 - 0, flexible 0, Control;
    DescribeTransactions = 65, 0 - 0, flexible 0, Control;
    ListTransactions = 66, 0 - 2, flexible 0, Control;
    ConsumerGroupHeartbeat = 68, 0 - 1, flexible 0, Control;
    ConsumerGroupDescribe = 69, 0 - 1, flexible 0, Control;
    ListConfigResources = 74, 0 - 1, flexible 0, Control;
    DescribeTopicPartitions = 75, 0 - 0, flexible 0, Control;
    ShareGroupHeartbeat = 76, 1 - 1, flexible 0, Control;
    ShareGroupDescribe = 77, 1 - 1, flexible 0, Control;
    ShareFetch = 78, 1 - 2, flexible 0, Control;
    ShareAcknowledge = 79, 1 - 2, flexible 0, Control;
    AddRaftVoter = 80, 0 - 1, flexible 0, Control;
    RemoveRaftVoter = 81, 0 - 0, flexible 0, Control;
    DescribeShareGroupOffsets = 90, 0 - 1, flexible 0, Control;
    AlterShareGroupOffsets = 91, 0 - 0, flexible 0, Control;
    DeleteShareGroupOffsets = 92, 0 - 0, flexible 0, Control;
    MirrorAppend = 20000, 0 - 0, flexible 0, Data;
    VerifyReplica = 20001, 0 - 0, flexible 0, Control;
}

impl ApiKey {
    /// Returns the API key used on the wire.
    pub const fn wire(self) -> i16 {
        // The enum is `repr(i16)`, which matches the wire format.
        self as i16
    }

    /// Returns whether the API is riverrun's own. ApiVersions does not list such an API.
    pub const fn is_private(self) -> bool {
        self.wire() >= PRIVATE_MIN
    }
}

/// Formats the name used in Kafka's documentation.
impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.api().name)
    }
}

/// Returns the supported APIs of Kafka, sorted by key.
pub fn table() -> &'static [Api] {
    let count = TABLE.partition_point(|api| !api.key.is_private());
    TABLE.split_at(count).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_indexed_by_key() {
        assert!(TABLE.windows(2).all(|pair| pair[0].key < pair[1].key));
        for api in TABLE {
            assert_eq!(ApiKey::from_wire(api.key.wire()), Some(api.key));
            assert_eq!(api.key.api(), api);
        }
        assert_eq!(ApiKey::from_wire(4), None);
        assert_eq!(ApiKey::from_wire(-1), None);
    }

    #[test]
    fn only_produce_advertises_unsupported_versions() {
        for api in table() {
            assert_eq!(api.advertised.max, api.served.max, "{}", api.name);
            let differs = api.advertised.min != api.served.min;
            assert_eq!(differs, api.key == ApiKey::Produce, "{}", api.name);
        }
        assert_eq!(ApiKey::Produce.api().advertised.min, 0);
        assert_eq!(ApiKey::Produce.api().served.min, 3);
    }

    #[test]
    fn highest_common_version_is_inside_both_ranges() {
        let ours = VersionRange { min: 4, max: 18 };
        let range = |min, max| VersionRange { min, max };
        assert_eq!(ours.highest_common(range(0, 11)), Some(11));
        assert_eq!(ours.highest_common(range(17, 20)), Some(18));
        assert_eq!(ours.highest_common(range(0, 3)), None);
        assert_eq!(ours.highest_common(range(19, 20)), None);
    }
}
