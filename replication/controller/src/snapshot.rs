//! Encodes and decodes snapshots of the image. Replay starts from a snapshot, so the log before it
//! can be deleted.
//!
//! A snapshot is a 16-byte header (magic, version, zeros) followed by an rkyv archive (see
//! docs/formats/metadata_record.md). The enclosing file stores the index, length and checksum.
//! Decoding treats the bytes as untrusted and validates everything.

mod stored;

use std::sync::Arc;

use tier::{Claim, ClaimName, Tier, TierId, TierName};
use types::limits::TOPIC_PARTITIONS_MAX;
use types::{CollectMap, Incarnation, LeaderEpoch, NodeId, TimestampMs, TopicId};

use crate::archive::broker::BrokerV2;
use crate::archive::partition::PartitionV2;
use crate::archive::security::{self, CredentialChangeV1};
use crate::archive::{self, FieldError, QuotaEntityV1, ensure, tiers};
use crate::credential::CredentialChange;
use crate::image::{
    Broker, COUNTER_MAX, Configs, FIRST_LEADER_EPOCH_MAX, Image, LEVEL_CLUSTER, LEVEL_EPOCHS,
    LEVEL_NEWEST, LEVEL_SECURITY, LEVEL_TIERS, LEVEL_TRANSACTIONS, Partition, REMOVED_TIERS_MAX,
    Topic, collision_key,
};
use crate::quota::{QuotaEntity, Quotas};
use crate::snapshot::stored::{
    ImageV1, ImageV2, ImageV3, ImageV4, ImageV5, ImageV6, ImageV7, QuotasV1, TopicV2,
};

const MAGIC: [u8; 8] = *b"rr-image";
/// The snapshot version for metadata level 9 and above.
const VERSION: u32 = 7;
/// The snapshot version for metadata levels 4 to 8.
const VERSION_SECURITY: u32 = 6;
/// The snapshot version for metadata level 3.
const VERSION_EPOCHS: u32 = 5;
/// The snapshot version for metadata level 2.
const VERSION_CLUSTER: u32 = 4;
/// The snapshot version for metadata level 1. Versions 1 (no quotas) and 2 (no skipped
/// incarnations) can still be read.
const VERSION_SINGLE_BROKER: u32 = 3;
/// The size of the header, which is a multiple of the archive's alignment.
const HEADER_SIZE: usize = 16;

/// The reason why a snapshot cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("not a metadata snapshot: the magic number is wrong")]
    NotASnapshot,
    /// The snapshot was written by a newer release of riverrun.
    #[error("metadata snapshot version {version} is not supported")]
    UnknownVersion { version: u32 },
    /// A newer release of riverrun raised the metadata level.
    #[error("metadata version {level} is not supported; the newest supported version is {newest}")]
    LevelTooNew { level: u16, newest: u16 },
    /// The archive failed validation.
    #[error("the metadata snapshot is damaged")]
    Damaged(#[source] rkyv::rancor::Error),
    /// A field has an invalid value.
    #[error("the metadata snapshot is inconsistent")]
    Field(#[from] FieldError),
}

/// Encodes an image. Equal images have the same encoding.
pub fn encode(image: &Image) -> Vec<u8> {
    let stored = ImageV4::from(image);
    let (version, archived) = if image.level < LEVEL_CLUSTER {
        (
            VERSION_SINGLE_BROKER,
            archive::write(&ImageV3::from(stored)),
        )
    } else if image.level < LEVEL_EPOCHS {
        (VERSION_CLUSTER, archive::write(&stored))
    } else {
        let stored = ImageV5 {
            base: stored,
            first_leader_epoch: image.first_leader_epoch.get(),
        };
        if image.level < LEVEL_SECURITY {
            (VERSION_EPOCHS, archive::write(&stored))
        } else if image.level < LEVEL_TIERS {
            let stored = with_security(stored, image);
            (VERSION_SECURITY, archive::write(&stored))
        } else {
            let stored = with_security(stored, image);
            (VERSION, archive::write(&with_tiers(stored, image)))
        }
    };
    let mut bytes = Vec::with_capacity(HEADER_SIZE + archived.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&archived);
    bytes
}

/// Decodes an image from untrusted bytes.
///
/// An unknown version or metadata level means that a newer release is required. All other errors
/// indicate corruption.
pub fn decode(bytes: &[u8]) -> Result<Image, SnapshotError> {
    let (header, bytes) = bytes
        .split_first_chunk::<HEADER_SIZE>()
        .ok_or(SnapshotError::NotASnapshot)?;
    let &[m0, m1, m2, m3, m4, m5, m6, m7, v0, v1, v2, v3, ..] = header;
    if [m0, m1, m2, m3, m4, m5, m6, m7] != MAGIC {
        return Err(SnapshotError::NotASnapshot);
    }
    let version = u32::from_le_bytes([v0, v1, v2, v3]);
    let stored = match version {
        1 => archive::read::<ImageV1>(bytes).map(|base| ImageV3::from(ImageV2::from(base))),
        2 => archive::read::<ImageV2>(bytes).map(ImageV3::from),
        VERSION_SINGLE_BROKER => archive::read::<ImageV3>(bytes),
        VERSION => {
            let stored = archive::read::<ImageV7>(bytes).map_err(SnapshotError::Damaged)?;
            return image_with_tiers(stored);
        }
        VERSION_SECURITY => {
            let stored = archive::read::<ImageV6>(bytes).map_err(SnapshotError::Damaged)?;
            return image_with_security(stored);
        }
        VERSION_EPOCHS => {
            let stored = archive::read::<ImageV5>(bytes).map_err(SnapshotError::Damaged)?;
            return image_with_epoch(stored);
        }
        VERSION_CLUSTER => {
            let stored = archive::read::<ImageV4>(bytes).map_err(SnapshotError::Damaged)?;
            ensure(stored.level >= LEVEL_CLUSTER, "level")?;
            return image(stored);
        }
        _ => return Err(SnapshotError::UnknownVersion { version }),
    };
    let stored = stored.map_err(SnapshotError::Damaged)?;
    image(ImageV4::try_from(stored)?)
}

fn with_tiers(base: ImageV6, image: &Image) -> ImageV7 {
    let topics = image.tiered_topics.iter();
    ImageV7 {
        base,
        tiered_topics: topics
            .map(|(topic, initial)| (topic.0, initial.id.0, initial.is_verified))
            .collect(),
        tiers: tiers::stored_tiers(image.tiers.iter()),
        removed_tiers: (image.removed_tiers.iter())
            .map(|(revision, name)| (*revision, name.topic.0, name.id.0))
            .collect(),
        claim: image.claim.name.number,
        claim_nonce: image.claim.name.nonce,
        is_claim_committed: image.claim.is_committed,
    }
}

fn image_with_tiers(stored: ImageV7) -> Result<Image, SnapshotError> {
    let mut image = image_with_security(stored.base)?;
    ensure(image.level >= LEVEL_TIERS, "level")?;
    // Image invariant 9.
    for (topic, id, is_verified) in stored.tiered_topics {
        let (topic, id) = (TopicId(topic), TierId(id));
        let initial = Tier {
            is_verified,
            ..Tier::new(id)
        };
        let is_valid = image.topic(topic).is_some() && image.was_allocated(id);
        let is_new = image.tiered_topics.insert(topic, initial).is_none();
        ensure(is_valid && is_new, "tiered_topics")?;
    }
    for (id, tier) in tiers::tiers(stored.tiers)? {
        let is_valid = image.tier(id).is_some_and(|it| it.id == tier.id);
        ensure(is_valid && image.tiers.insert(id, tier).is_none(), "tiers")?;
    }
    for (revision, topic, id) in stored.removed_tiers {
        let (topic, id) = (TopicId(topic), TierId(id));
        let has_room = image.removed_tiers.len() < REMOVED_TIERS_MAX;
        let is_valid = has_room && revision < image.revision && image.was_allocated(id);
        let known = image.removed_tiers.insert(revision, TierName { id, topic });
        ensure(is_valid && known.is_none(), "removed_tiers")?;
    }
    ensure(stored.claim <= image.revision, "claim")?;
    image.claim = Claim {
        name: ClaimName {
            number: stored.claim,
            nonce: stored.claim_nonce,
        },
        is_committed: stored.is_claim_committed,
    };
    Ok(image)
}

fn with_security(base: ImageV5, image: &Image) -> ImageV6 {
    let credentials = image.users().flat_map(|user| {
        let own = image.credentials_of(user);
        own.map(move |(mechanism, it)| CredentialChangeV1::new(user, mechanism, Some(it)))
    });
    let groups = image.group_configs.iter();
    ImageV6 {
        base,
        acls: security::stored_acls(image.acls.iter()),
        credentials: credentials.collect(),
        has_had_credentials: image.has_had_credentials,
        group_configs: groups
            .map(|(group, set)| (group.clone(), pairs(set)))
            .collect(),
    }
}

fn image_with_security(stored: ImageV6) -> Result<Image, SnapshotError> {
    let mut image = image_with_epoch(stored.base)?;
    ensure(image.level >= LEVEL_SECURITY, "level")?;
    let acls = security::acls(stored.acls)?;
    ensure(acls.is_sorted_by(|left, right| left < right), "acls")?;
    image.create_acls(&acls);
    for change in stored.credentials {
        let change = CredentialChange::try_from(change)?;
        let is_new = image.credential(&change.user, change.mechanism).is_none();
        let is_set = change.credential.is_some() && stored.has_had_credentials;
        ensure(is_new && is_set, "credentials")?;
        image.change_credential(&change);
    }
    image.has_had_credentials = stored.has_had_credentials;
    for (group, set) in stored.group_configs {
        // Image invariant 8.
        let is_valid = image.level >= LEVEL_TRANSACTIONS && !set.is_empty();
        let is_new = is_valid && image.group_configs.insert(group, configs(set)?).is_none();
        ensure(is_new, "group_configs")?;
    }
    Ok(image)
}

fn image_with_epoch(stored: ImageV5) -> Result<Image, SnapshotError> {
    ensure(stored.base.level >= LEVEL_EPOCHS, "level")?;
    let mut image = image(stored.base)?;
    let first = LeaderEpoch::new(stored.first_leader_epoch);
    let first = first.filter(|&first| first <= FIRST_LEADER_EPOCH_MAX); // Image invariant 7.
    let field = "first_leader_epoch";
    image.first_leader_epoch = first.ok_or(FieldError { field })?;
    Ok(image)
}

fn image(stored: ImageV4) -> Result<Image, SnapshotError> {
    let level = stored.level;
    if level > LEVEL_NEWEST {
        return Err(SnapshotError::LevelTooNew {
            level,
            newest: LEVEL_NEWEST,
        });
    }
    Ok(Image::try_from(stored)?)
}

fn pairs(configs: &Configs) -> Vec<(String, String)> {
    let pair = |(name, value): (&String, &String)| (name.clone(), value.clone());
    configs.iter().map(pair).collect()
}

fn configs(stored: Vec<(String, String)>) -> Result<Configs, FieldError> {
    let is_sorted = stored.is_sorted_by(|(left, _), (right, _)| left < right);
    ensure(is_sorted, "configs")?;
    Ok(stored.into_iter().collect_map())
}

impl From<&Image> for ImageV4 {
    fn from(image: &Image) -> Self {
        let brokers = image.brokers();
        let brokers = brokers.map(|(node, broker)| (node.0, BrokerV2::from(broker)));
        let broker_configs = image
            .broker_configs
            .iter()
            .map(|(node, configs)| (node.0, pairs(configs)));
        let quotas = image.quotas().iter().map(|(entity, quotas)| QuotasV1 {
            entity: QuotaEntityV1::from(entity),
            quotas: quotas
                .iter()
                .map(|(kind, value)| (kind.name().to_owned(), value.get()))
                .collect(),
        });
        let skipped = image.skipped_incarnations.iter();
        Self {
            level: image.level,
            revision: image.revision,
            next_incarnation: image.next_incarnation,
            next_broker_epoch: image.next_broker_epoch,
            next_producer_id: image.next_producer_id,
            brokers: brokers.collect(),
            topics: image.topics().map(TopicV2::from).collect(),
            broker_configs: broker_configs.collect(),
            all_brokers_configs: pairs(&image.all_brokers_configs),
            quotas: quotas.collect(),
            skipped_incarnations: skipped.map(|range| (range.start, range.end)).collect(),
        }
    }
}

impl From<&Topic> for TopicV2 {
    fn from(topic: &Topic) -> Self {
        Self {
            id: topic.id.0,
            name: topic.name.as_str().to_owned(),
            created_at_ms: topic.created_at.0,
            partitions: topic.partitions.iter().map(PartitionV2::from).collect(),
            configs: pairs(&topic.configs),
        }
    }
}

impl TryFrom<ImageV4> for Image {
    type Error = FieldError;

    fn try_from(stored: ImageV4) -> Result<Self, FieldError> {
        let mut image = Self {
            level: stored.level,
            revision: stored.revision,
            next_incarnation: stored.next_incarnation,
            next_broker_epoch: stored.next_broker_epoch,
            next_producer_id: stored.next_producer_id,
            all_brokers_configs: configs(stored.all_brokers_configs)?,
            ..Self::empty()
        };
        image.check_counters()?;
        for (node, broker) in stored.brokers {
            image.restore_broker(node, broker)?;
        }
        for (node, stored) in stored.broker_configs {
            image.restore_broker_configs(NodeId(node), configs(stored)?)?;
        }
        image.note_reports();
        let mut incarnations = Vec::new();
        for topic in stored.topics {
            image.restore_topic(topic, &mut incarnations)?;
        }
        incarnations.sort_unstable();
        let unique = incarnations.is_sorted_by(|left, right| left < right);
        let is_past = incarnations.iter().all(|it| it.0 < image.next_incarnation);
        ensure(unique && is_past, "incarnation")?; // Image invariant 3.
        for quotas in stored.quotas {
            image.restore_quotas(quotas)?;
        }
        image.restore_skipped(stored.skipped_incarnations)?;
        Ok(image)
    }
}

impl Image {
    fn check_counters(&self) -> Result<(), FieldError> {
        let reachable = self.next_incarnation < COUNTER_MAX
            && u64::try_from(self.next_broker_epoch).is_ok_and(|next| next < COUNTER_MAX)
            && self.next_producer_id >= 0;
        ensure(reachable, "counters")
    }

    fn restore_broker(&mut self, node: i32, stored: BrokerV2) -> Result<(), FieldError> {
        let node = archive::node_id(node, "brokers")?;
        let is_past = stored.epoch < self.next_broker_epoch; // Image invariant 4.
        let broker = Arc::new(Broker::from(stored));
        ensure(
            is_past && self.brokers.insert(node, broker).is_none(),
            "brokers",
        )
    }

    fn restore_broker_configs(&mut self, node: NodeId, set: Configs) -> Result<(), FieldError> {
        let known = self.brokers.contains_key(&node) && !set.is_empty();
        ensure(
            known && self.broker_configs.insert(node, set).is_none(),
            "broker_configs",
        )
    }

    fn restore_skipped(&mut self, stored: Vec<(u64, u64)>) -> Result<(), FieldError> {
        let mut below = 0;
        for (start, end) in stored {
            // Image invariant 6.
            let is_valid = below <= start && start < end && end <= self.next_incarnation;
            ensure(is_valid, "skipped_incarnations")?;
            self.skipped_incarnations.push(start..end);
            below = end;
        }
        Ok(())
    }

    fn restore_quotas(&mut self, stored: QuotasV1) -> Result<(), FieldError> {
        let entity = QuotaEntity::try_from(stored.entity)?;
        let count = stored.quotas.len();
        let quotas = stored.quotas.into_iter();
        let quotas = quotas.map(|(name, number)| archive::quota(&name, number));
        let quotas = quotas.collect::<Result<Quotas, _>>()?;
        // Image invariant 5.
        let whole = quotas.len() == count && count > 0;
        let earlier = Arc::make_mut(&mut self.quotas).insert(entity, quotas);
        ensure(whole && earlier.is_none(), "quotas")
    }

    fn restore_topic(
        &mut self,
        stored: TopicV2,
        incarnations: &mut Vec<Incarnation>,
    ) -> Result<(), FieldError> {
        let count = stored.partitions.len();
        let fits = i32::try_from(count).is_ok_and(|count| count <= TOPIC_PARTITIONS_MAX);
        ensure(count > 0 && fits, "partitions")?;
        let mut partitions = Vec::with_capacity(count);
        for stored in stored.partitions {
            let partition = Partition::try_from(stored)?;
            let replicas = partition.replicas.iter();
            incarnations.extend(replicas.map(|replica| replica.incarnation));
            self.loads.add(&partition);
            partitions.push(partition);
        }
        let topic = Topic {
            id: TopicId(stored.id),
            name: archive::topic_name(&stored.name)?,
            created_at: TimestampMs(stored.created_at_ms),
            partitions,
            configs: configs(stored.configs)?,
        };
        // Image invariant 1.
        let mut unique = !topic.id.is_zero();
        unique &= self.names.insert(topic.name.clone(), topic.id).is_none();
        if let Some(key) = collision_key(&topic.name) {
            unique &= self.collision_keys.insert(key, topic.id).is_none();
        }
        unique &= self.topics.insert(topic.id, Arc::new(topic)).is_none();
        self.partition_count += count;
        ensure(unique, "topics")
    }
}
