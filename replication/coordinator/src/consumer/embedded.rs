//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.

use std::collections::BTreeSet;

use types::primitive::{CLASSIC, Reader, Writer};
use types::{PartitionIndex, TopicPartition};

use crate::catalog::Catalog;
use crate::record::{Malformed, Owned, Partitions, parsed};
use crate::request::Protocol;
use crate::text::{Blob, Text};

/// The latest version of both structures.
const VERSION_MAX: i16 = 3;

/// The assignors that need no user data in assignments. librdkafka copies a member's own data there.
const BUILT_IN: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

pub(crate) struct Subscribed {
    pub(crate) topics: BTreeSet<Text>,
    pub(crate) owned: Partitions,
    pub(crate) rack: Option<Text>,
}

/// Reads the subscription of a member's preferred protocol.
pub(crate) fn subscription(
    protocols: &[Protocol],
    catalog: &dyn Catalog,
) -> Result<Subscribed, Malformed> {
    let first = protocols.first().ok_or(Malformed::Field("protocols"))?;
    let reader = &mut Reader::new(&first.metadata);
    let version = reader.int16()?;
    let count = reader.count(CLASSIC, 1)?;
    let topics = (0..count).map(|_| parsed(reader.str(CLASSIC)?));
    let mut subscribed = Subscribed {
        topics: topics.collect::<Result<_, _>>()?,
        owned: Partitions::new(),
        rack: None,
    };
    reader.nullable_slice(CLASSIC)?;
    if version >= 1 {
        subscribed.owned = partitions(reader, catalog)?;
    }
    if version >= 3 {
        let _generation = reader.int32()?;
        let rack = reader.nullable_str(CLASSIC)?.filter(|it| !it.is_empty());
        subscribed.rack = rack.map(parsed).transpose()?;
    }
    Ok(subscribed)
}

/// Reads an assignment that `assignor` has made. Fails if it has user data that members may need.
pub(crate) fn assignment(
    bytes: &[u8],
    assignor: Option<&Text>,
    catalog: &dyn Catalog,
) -> Result<Partitions, Malformed> {
    if bytes.is_empty() {
        return Ok(Partitions::new());
    }
    let reader = &mut Reader::new(bytes);
    reader.int16()?;
    let assigned = partitions(reader, catalog)?;
    match reader.nullable_slice(CLASSIC)? {
        None | Some([]) => Ok(assigned),
        Some(_) if assignor.is_some_and(|it| BUILT_IN.contains(&it.as_str())) => Ok(assigned),
        Some(_) => Err(Malformed::Field("user data")),
    }
}

/// Reads a list of partitions, and drops those that do not exist.
fn partitions(reader: &mut Reader<'_>, catalog: &dyn Catalog) -> Result<Partitions, Malformed> {
    let mut partitions = Partitions::new();
    for _ in 0..reader.count(CLASSIC, 1)? {
        let shape = catalog.topic(reader.str(CLASSIC)?);
        for _ in 0..reader.count(CLASSIC, 1)? {
            if let (Some(partition), Some(shape)) = (PartitionIndex::new(reader.int32()?), shape)
                && partition.index() < shape.partition_count
            {
                let topic = shape.id;
                partitions.insert(TopicPartition { topic, partition });
            }
        }
    }
    Ok(partitions)
}

/// Encodes an assignment in the version of the member's subscription.
pub(crate) fn encode(assigned: &Owned, protocols: &[Protocol], catalog: &dyn Catalog) -> Blob {
    let version = (protocols.first()).and_then(|it| Reader::new(&it.metadata).int16().ok());
    let partitions: Vec<&TopicPartition> = assigned.keys().collect();
    let topics = partitions.chunk_by(|left, right| left.topic == right.topic);
    let named = topics.filter_map(|topic| Some((catalog.topic_name(topic[0].topic)?, topic)));
    let named: Vec<_> = named.collect();
    let mut writer = Writer::default();
    writer.int16(version.unwrap_or(0).clamp(0, VERSION_MAX));
    writer.length(named.len(), CLASSIC);
    for (name, partitions) in named {
        writer.str(name.as_str(), CLASSIC);
        writer.length(partitions.len(), CLASSIC);
        for partition in partitions {
            writer.int32(partition.partition.get());
        }
    }
    // The user data is null.
    writer.nullable_length(None, CLASSIC);
    writer.finish().into()
}
