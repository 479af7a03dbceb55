//! Quota types and values.

use std::cmp::Ordering;

use crate::quota::entity::QuotaEntity;

/// The resource that a quota limits. The names are Kafka's config keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKind {
    /// Bytes of produce requests per second.
    ProducerByteRate,
    /// Bytes of fetch responses per second.
    ConsumerByteRate,
    /// Processing time, as a percentage of one shard.
    RequestPercentage,
    /// Partitions created or deleted per second.
    ControllerMutationRate,
    /// Connections opened per second.
    ConnectionCreationRate,
}

/// The values that a quota type accepts.
enum Numbers {
    Whole { type_name: &'static str, max: f64 },
    Real,
}

impl QuotaKind {
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    /// Returns the name that the protocol uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// Parses the name that the protocol uses.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns whether the quota applies to IP addresses rather than to users and client IDs.
    pub fn is_ip_quota(self) -> bool {
        self == Self::ConnectionCreationRate
    }

    fn numbers(self) -> Numbers {
        match self {
            Self::ProducerByteRate | Self::ConsumerByteRate => Numbers::Whole {
                type_name: "a LONG",
                max: 9_223_372_036_854_775_807.0,
            },
            Self::ConnectionCreationRate => Numbers::Whole {
                type_name: "an INT",
                max: f64::from(i32::MAX),
            },
            Self::RequestPercentage | Self::ControllerMutationRate => Numbers::Real,
        }
    }
}

/// A positive quota limit, in the unit of its [`QuotaKind`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QuotaValue(f64);

/// The value is never NaN.
impl Eq for QuotaValue {}

impl PartialOrd for QuotaValue {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for QuotaValue {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

/// An invalid quota key or value. The messages match Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueRefusal {
    /// The key is unknown, or does not apply to this type of entity.
    #[error("Invalid configuration key {name}")]
    UnknownKind { name: String },
    /// The value is zero, negative or NaN.
    #[error("Quota {} must be greater than 0", .kind.name())]
    NotPositive { kind: QuotaKind },
    #[error("Proposed value for {} is too large for {type_name}.", .kind.name())]
    TooLarge {
        kind: QuotaKind,
        /// Kafka's name for the numeric type.
        type_name: &'static str,
    },
    #[error("{} cannot be a fractional value.", .kind.name())]
    Fractional { kind: QuotaKind },
}

impl QuotaValue {
    /// Validates a value for a quota type. As in Kafka's `ClientQuotaControlManager`, an integer
    /// may be off by one millionth.
    pub fn new(kind: QuotaKind, number: f64) -> Result<Self, ValueRefusal> {
        const ROUNDING_MAX: f64 = 1e-6;
        let positive = number > 0.0; // This is false for NaN.
        if !positive {
            return Err(ValueRefusal::NotPositive { kind });
        }
        if let Numbers::Whole { type_name, max } = kind.numbers() {
            if number > max {
                return Err(ValueRefusal::TooLarge { kind, type_name });
            }
            if (number - number.round()).abs() > ROUNDING_MAX {
                return Err(ValueRefusal::Fractional { kind });
            }
        }
        Ok(Self(number))
    }

    pub fn get(self) -> f64 {
        self.0
    }
}

/// The quota that applies to a client, and the entity that its usage is charged to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveQuota {
    pub kind: QuotaKind,
    /// The entity whose clients share the quota. Its names are always explicit, never the default.
    pub entity: QuotaEntity,
    pub value: QuotaValue,
}
