//! Writes and validates rkyv archives, and defines the stored types that records and snapshots
//! share.

pub(crate) mod broker;
pub(crate) mod partition;
pub(crate) mod security;
pub(crate) mod tiers;

use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Error;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Serialize};
use types::{CollectMap, NodeId, TopicName};

use crate::image::Endpoint;
use crate::quota::{EntityName, EntityParts, QuotaEntity, QuotaKind, QuotaValue};

/// A stored field has an invalid value, because of corruption or a bug in the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("field {field} has an invalid value")]
pub struct FieldError {
    pub field: &'static str,
}

/// Fails unless a stored field is valid.
pub(crate) fn ensure(is_valid: bool, field: &'static str) -> Result<(), FieldError> {
    is_valid.then_some(()).ok_or(FieldError { field })
}

/// Serializes a value. The root object is at the end of the returned bytes.
pub(crate) fn write<T>(value: &T) -> AlignedVec
where
    T: for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, Error>>,
{
    rkyv::to_bytes::<Error>(value).expect("writing to memory cannot fail")
}

/// Validates and deserializes an archive. The bytes are copied once to align them.
pub(crate) fn read<T>(archive: &[u8]) -> Result<T, Error>
where
    T: Archive,
    T::Archived:
        for<'a> CheckBytes<HighValidator<'a, Error>> + Deserialize<T, HighDeserializer<Error>>,
{
    let mut aligned: AlignedVec = AlignedVec::with_capacity(archive.len());
    aligned.extend_from_slice(archive);
    rkyv::from_bytes::<T, Error>(&aligned)
}

pub(crate) fn topic_name(text: &str) -> Result<TopicName, FieldError> {
    text.parse().map_err(|_| FieldError { field: "name" })
}

/// Converts stored node IDs, rejecting negative ones.
pub(crate) fn nodes(stored: &[i32], field: &'static str) -> Result<Vec<NodeId>, FieldError> {
    stored.iter().map(|&node| node_id(node, field)).collect()
}

pub(crate) fn node_id(stored: i32, field: &'static str) -> Result<NodeId, FieldError> {
    ensure(stored >= 0, field).map(|()| NodeId(stored))
}

pub(crate) fn numbers(assignments: &[Vec<NodeId>]) -> Vec<Vec<i32>> {
    let numbers = |nodes: &Vec<NodeId>| nodes.iter().map(|node| node.0).collect();
    assignments.iter().map(numbers).collect()
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct EndpointV1 {
    pub(crate) listener: String,
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl From<&Endpoint> for EndpointV1 {
    fn from(endpoint: &Endpoint) -> Self {
        Self {
            listener: endpoint.listener.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
        }
    }
}

impl From<EndpointV1> for Endpoint {
    fn from(stored: EndpointV1) -> Self {
        Self {
            listener: stored.listener,
            host: stored.host,
            port: stored.port,
        }
    }
}

/// The entity's types and names in protocol form. A missing name means the default entity.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct QuotaEntityV1 {
    pub(crate) parts: Vec<(String, Option<String>)>,
}

impl From<&QuotaEntity> for QuotaEntityV1 {
    fn from(entity: &QuotaEntity) -> Self {
        let name = |name: &EntityName| name.as_named().map(str::to_owned);
        let parts = entity.parts();
        Self {
            parts: parts
                .map(|(kind, named)| (kind.name().to_owned(), name(named)))
                .collect(),
        }
    }
}

impl TryFrom<QuotaEntityV1> for QuotaEntity {
    type Error = FieldError;

    fn try_from(stored: QuotaEntityV1) -> Result<Self, FieldError> {
        let count = stored.parts.len();
        let parts: EntityParts = stored.parts.into_iter().collect_map();
        ensure(parts.len() == count, "entity")?;
        Self::parse(&parts).map_err(|_| FieldError { field: "entity" })
    }
}

pub(crate) fn quota_kind(name: &str) -> Result<QuotaKind, FieldError> {
    QuotaKind::named(name).ok_or(FieldError { field: "quotas" })
}

pub(crate) fn quota(name: &str, number: f64) -> Result<(QuotaKind, QuotaValue), FieldError> {
    let kind = quota_kind(name)?;
    let value = QuotaValue::new(kind, number).map_err(|_| FieldError { field: "quotas" })?;
    Ok((kind, value))
}
