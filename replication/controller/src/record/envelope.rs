//! Encodes and decodes a record as its kind, its version and an archive.

use tier::TierId;
use types::limits::METADATA_RECORD_SIZE_MAX;
use types::{Incarnation, LeaderEpoch, TopicId};

use crate::archive::broker::BrokerV1;
use crate::archive::security::{self, CredentialChangeV1};
use crate::archive::{self, FieldError, tiers};
use crate::image::LEVEL_CLUSTER;
use crate::record::change::Record;
use crate::record::stored;

/// The size of the kind and version that precede the archive.
const ENVELOPE_SIZE: usize = 4;

/// The reason why a record cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The record is shorter than the envelope or longer than the maximum size.
    #[error("a metadata record has an invalid length of {length} bytes")]
    Length { length: usize },
    /// The record was written by a newer release of riverrun.
    #[error("metadata record kind {kind} version {version} is not supported")]
    UnknownKind { kind: u16, version: u16 },
    /// The archive failed validation.
    #[error("metadata record kind {kind} version {version} is damaged")]
    Damaged {
        kind: u16,
        version: u16,
        #[source]
        source: rkyv::rancor::Error,
    },
    /// A field has an invalid value.
    #[error("metadata record kind {kind} version {version}")]
    Field {
        kind: u16,
        version: u16,
        #[source]
        source: FieldError,
    },
}

/// The record kinds on disk. These numbers must never be changed or reused.
mod kind {
    pub(super) const LEVEL_RAISED: u16 = 1;
    pub(super) const BROKER_REGISTERED: u16 = 2;
    pub(super) const TOPIC_CREATED: u16 = 3;
    pub(super) const TOPIC_DELETED: u16 = 4;
    pub(super) const PARTITIONS_ADDED: u16 = 5;
    pub(super) const CONFIGS_CHANGED: u16 = 6;
    pub(super) const PRODUCER_IDS_ALLOCATED: u16 = 7;
    pub(super) const QUOTAS_CHANGED: u16 = 8;
    pub(super) const INCARNATIONS_SKIPPED: u16 = 9;
    pub(super) const PARTITIONS_CHANGED: u16 = 10;
    pub(super) const BROKER_CHANGED: u16 = 11;
    pub(super) const BROKER_UNREGISTERED: u16 = 12;
    pub(super) const LEADER_EPOCHS_SKIPPED: u16 = 13;
    pub(super) const ACLS_CREATED: u16 = 14;
    pub(super) const ACLS_DELETED: u16 = 15;
    pub(super) const CREDENTIAL_CHANGED: u16 = 16;
    pub(super) const GROUP_CONFIGS_CHANGED: u16 = 17;
    pub(super) const TIER_CHANGED: u16 = 18;
    pub(super) const TIERS_ADVANCED: u16 = 19;
    pub(super) const CLAIM_CHANGED: u16 = 20;
}

impl Record {
    /// Encodes the record for the metadata log.
    ///
    /// Panics if it exceeds [`METADATA_RECORD_SIZE_MAX`], which the limits on requests rule out.
    pub fn encode(&self) -> Vec<u8> {
        let (kind, version) = self.kind();
        let archive = match self {
            Self::LevelRaised { level } => archive::write(&stored::LevelRaisedV1 { level: *level }),
            Self::BrokerRegistered { node, broker } if version == 1 => {
                archive::write(&BrokerV1::new(*node, broker))
            }
            Self::BrokerRegistered { node, broker } => {
                archive::write(&stored::BrokerRegisteredV2::new(*node, broker))
            }
            Self::TopicCreated(record) => archive::write(&stored::TopicCreatedV1::from(record)),
            Self::TopicDeleted { topic } => {
                archive::write(&stored::TopicDeletedV1 { topic: topic.0 })
            }
            Self::PartitionsAdded(record) => {
                archive::write(&stored::PartitionsAddedV1::from(record))
            }
            Self::ConfigsChanged(record) => archive::write(&stored::ConfigsChangedV1::from(record)),
            Self::ProducerIdsAllocated(record) => {
                archive::write(&stored::ProducerIdsAllocatedV1::from(record))
            }
            Self::QuotasChanged(record) => archive::write(&stored::QuotasChangedV1::from(record)),
            Self::IncarnationsSkipped { next } => {
                archive::write(&stored::IncarnationsSkippedV1 { next: next.0 })
            }
            Self::PartitionsChanged(partitions) => {
                archive::write(&stored::PartitionsChangedV1::from(partitions.as_slice()))
            }
            Self::BrokerChanged(record) => archive::write(&stored::BrokerChangedV1::from(record)),
            Self::BrokerUnregistered { node, epoch } => {
                archive::write(&stored::BrokerUnregisteredV1::new(*node, *epoch))
            }
            Self::LeaderEpochsSkipped { next } => {
                archive::write(&stored::LeaderEpochsSkippedV1 { next: next.get() })
            }
            Self::AclsCreated(acls) | Self::AclsDeleted(acls) => {
                archive::write(&security::stored_acls(acls))
            }
            Self::CredentialChanged(change) => {
                let credential = change.credential.as_ref();
                archive::write(&CredentialChangeV1::new(
                    &change.user,
                    change.mechanism,
                    credential,
                ))
            }
            Self::GroupConfigsChanged(record) => {
                archive::write(&stored::GroupConfigsChangedV1::from(record))
            }
            Self::TierChanged { topic, tier } => archive::write(&stored::TierChangedV1 {
                topic: topic.0,
                tier: tier.map(|id| id.0),
            }),
            Self::TiersAdvanced(advanced) => archive::write(&tiers::stored_tiers(advanced)),
            Self::ClaimChanged { name } => archive::write(&stored::ClaimChangedV1 {
                number: name.number,
                nonce: name.nonce,
            }),
        };
        let mut bytes = Vec::with_capacity(ENVELOPE_SIZE + archive.len());
        bytes.extend_from_slice(&kind.to_le_bytes());
        bytes.extend_from_slice(&u16::to_le_bytes(version));
        bytes.extend_from_slice(&archive);
        assert!(bytes.len() <= METADATA_RECORD_SIZE_MAX.as_usize());
        bytes
    }

    /// Returns the kind and version that the record is written as.
    fn kind(&self) -> (u16, u16) {
        match self {
            Self::LevelRaised { .. } => (kind::LEVEL_RAISED, 1),
            Self::BrokerRegistered { .. } if self.level() < LEVEL_CLUSTER => {
                (kind::BROKER_REGISTERED, 1)
            }
            Self::BrokerRegistered { .. } => (kind::BROKER_REGISTERED, 2),
            Self::TopicCreated(_) => (kind::TOPIC_CREATED, 1),
            Self::TopicDeleted { .. } => (kind::TOPIC_DELETED, 1),
            Self::PartitionsAdded(_) => (kind::PARTITIONS_ADDED, 1),
            Self::ConfigsChanged(_) => (kind::CONFIGS_CHANGED, 1),
            Self::ProducerIdsAllocated(_) => (kind::PRODUCER_IDS_ALLOCATED, 1),
            Self::QuotasChanged(_) => (kind::QUOTAS_CHANGED, 1),
            Self::IncarnationsSkipped { .. } => (kind::INCARNATIONS_SKIPPED, 1),
            Self::PartitionsChanged(_) => (kind::PARTITIONS_CHANGED, 1),
            Self::BrokerChanged(_) => (kind::BROKER_CHANGED, 1),
            Self::BrokerUnregistered { .. } => (kind::BROKER_UNREGISTERED, 1),
            Self::LeaderEpochsSkipped { .. } => (kind::LEADER_EPOCHS_SKIPPED, 1),
            Self::AclsCreated(_) => (kind::ACLS_CREATED, 1),
            Self::AclsDeleted(_) => (kind::ACLS_DELETED, 1),
            Self::CredentialChanged(_) => (kind::CREDENTIAL_CHANGED, 1),
            Self::GroupConfigsChanged(_) => (kind::GROUP_CONFIGS_CHANGED, 1),
            Self::TierChanged { .. } => (kind::TIER_CHANGED, 1),
            Self::TiersAdvanced(_) => (kind::TIERS_ADVANCED, 1),
            Self::ClaimChanged { .. } => (kind::CLAIM_CHANGED, 1),
        }
    }

    /// Decodes a record from untrusted bytes, copying them once to align the archive.
    ///
    /// [`DecodeError::UnknownKind`] means that a newer release is required. All other errors
    /// indicate corruption.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let length = bytes.len();
        let bad_length = DecodeError::Length { length };
        let Some((&[k0, k1, v0, v1], archive)) = bytes.split_first_chunk::<ENVELOPE_SIZE>() else {
            return Err(bad_length);
        };
        if length > METADATA_RECORD_SIZE_MAX.as_usize() {
            return Err(bad_length);
        }
        let kind = u16::from_le_bytes([k0, k1]);
        let version = u16::from_le_bytes([v0, v1]);
        Self::decode_archive(kind, version, archive).map_err(|error| match error {
            ArchiveError::UnknownKind => DecodeError::UnknownKind { kind, version },
            ArchiveError::Damaged(source) => DecodeError::Damaged {
                kind,
                version,
                source,
            },
            ArchiveError::Field(source) => DecodeError::Field {
                kind,
                version,
                source,
            },
        })
    }

    fn decode_archive(kind: u16, version: u16, bytes: &[u8]) -> Result<Self, ArchiveError> {
        Ok(match (kind, version) {
            (kind::LEVEL_RAISED, 1) => Self::LevelRaised {
                level: archive::read::<stored::LevelRaisedV1>(bytes)?.level,
            },
            (kind::BROKER_REGISTERED, 1) => archive::read::<BrokerV1>(bytes)?.try_into()?,
            (kind::BROKER_REGISTERED, 2) => {
                archive::read::<stored::BrokerRegisteredV2>(bytes)?.try_into()?
            }
            (kind::TOPIC_CREATED, 1) => {
                Self::TopicCreated(archive::read::<stored::TopicCreatedV1>(bytes)?.try_into()?)
            }
            (kind::TOPIC_DELETED, 1) => Self::TopicDeleted {
                topic: TopicId(archive::read::<stored::TopicDeletedV1>(bytes)?.topic),
            },
            (kind::PARTITIONS_ADDED, 1) => Self::PartitionsAdded(
                archive::read::<stored::PartitionsAddedV1>(bytes)?.try_into()?,
            ),
            (kind::CONFIGS_CHANGED, 1) => {
                Self::ConfigsChanged(archive::read::<stored::ConfigsChangedV1>(bytes)?.into())
            }
            (kind::PRODUCER_IDS_ALLOCATED, 1) => Self::ProducerIdsAllocated(
                archive::read::<stored::ProducerIdsAllocatedV1>(bytes)?.try_into()?,
            ),
            (kind::QUOTAS_CHANGED, 1) => {
                Self::QuotasChanged(archive::read::<stored::QuotasChangedV1>(bytes)?.try_into()?)
            }
            (kind::INCARNATIONS_SKIPPED, 1) => Self::IncarnationsSkipped {
                next: Incarnation(archive::read::<stored::IncarnationsSkippedV1>(bytes)?.next),
            },
            (kind::PARTITIONS_CHANGED, 1) => Self::PartitionsChanged(
                archive::read::<stored::PartitionsChangedV1>(bytes)?.try_into()?,
            ),
            (kind::BROKER_CHANGED, 1) => {
                Self::BrokerChanged(archive::read::<stored::BrokerChangedV1>(bytes)?.try_into()?)
            }
            (kind::BROKER_UNREGISTERED, 1) => {
                archive::read::<stored::BrokerUnregisteredV1>(bytes)?.try_into()?
            }
            (kind::LEADER_EPOCHS_SKIPPED, 1) => {
                let next = archive::read::<stored::LeaderEpochsSkippedV1>(bytes)?.next;
                let next = LeaderEpoch::new(next).ok_or(FieldError { field: "next" })?;
                Self::LeaderEpochsSkipped { next }
            }
            (kind::ACLS_CREATED, 1) => Self::AclsCreated(security::acls(archive::read(bytes)?)?),
            (kind::ACLS_DELETED, 1) => Self::AclsDeleted(security::acls(archive::read(bytes)?)?),
            (kind::CREDENTIAL_CHANGED, 1) => {
                Self::CredentialChanged(archive::read::<CredentialChangeV1>(bytes)?.try_into()?)
            }
            (kind::GROUP_CONFIGS_CHANGED, 1) => Self::GroupConfigsChanged(
                archive::read::<stored::GroupConfigsChangedV1>(bytes)?.into(),
            ),
            (kind::TIER_CHANGED, 1) => {
                let stored = archive::read::<stored::TierChangedV1>(bytes)?;
                let (topic, tier) = (TopicId(stored.topic), stored.tier.map(TierId));
                Self::TierChanged { topic, tier }
            }
            (kind::TIERS_ADVANCED, 1) => {
                let advanced = tiers::tiers(archive::read(bytes)?)?;
                archive::ensure(!advanced.is_empty(), "tiers")?;
                Self::TiersAdvanced(advanced)
            }
            (kind::CLAIM_CHANGED, 1) => archive::read::<stored::ClaimChangedV1>(bytes)?.into(),
            _ => return Err(ArchiveError::UnknownKind),
        })
    }
}

/// A [`DecodeError`] without the kind and version.
enum ArchiveError {
    UnknownKind,
    Damaged(rkyv::rancor::Error),
    Field(FieldError),
}

impl From<rkyv::rancor::Error> for ArchiveError {
    fn from(error: rkyv::rancor::Error) -> Self {
        Self::Damaged(error)
    }
}

impl From<FieldError> for ArchiveError {
    fn from(error: FieldError) -> Self {
        Self::Field(error)
    }
}
