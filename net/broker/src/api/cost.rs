//! Estimates, before decoding, the memory needed to serve a request other than Produce or Fetch.

use controller::Image;
use server::{Request, Reservation};
use types::ByteCount;
use wire::Message as _;
use wire::api::ApiKey;
use wire::messages::metadata;

use crate::shard::Shard;

/// The ratio of a decoded request, with a result for each entry, to its size on the wire.
const EXPANSION: usize = 32;

/// The limit on decoded arrays keeps most requests below this.
const WORK_SIZE_MAX: usize = 64 << 20;

/// The ratio of a response's in-memory structures to its encoded size.
const ENCODING_GAIN: usize = 8;

/// The memory to describe one partition or topic of the cluster.
const ENTRY_SIZE: usize = 256;

/// The estimate for a response with the state of groups or producers, whose size is not known in
/// advance.
const STATE_SIZE: usize = 192 << 10;

/// Waits until there is memory to serve a request.
pub(crate) async fn reserve(shard: &Shard, request: &Request) -> [Reservation; 2] {
    let work = decoded_size(request);
    let work = (work + described_size(shard, request)).min(WORK_SIZE_MAX);
    let reserved = request.budget.for_work(ByteCount::from(work)).await;
    // A shard builds one large Metadata response at a time, so only the encoded ones add up.
    let response = (work + metadata_size(shard, request)) / ENCODING_GAIN;
    let response = request.budget.for_response(ByteCount::from(response));
    [reserved, response.await]
}

fn decoded_size(request: &Request) -> usize {
    let size = request.body.len();
    match request.key {
        // Subscriptions and assignments are opaque bytes.
        ApiKey::JoinGroup | ApiKey::SyncGroup => 2 * size,
        // A name of a few bytes returns every key with its documentation.
        ApiKey::DescribeConfigs => 32 * EXPANSION * size,
        _ => EXPANSION * size,
    }
}

/// Returns the part that depends on the state of the cluster and not on the request.
fn described_size(shard: &Shard, request: &Request) -> usize {
    match request.key {
        ApiKey::DescribeLogDirs | ApiKey::ElectLeaders | ApiKey::ListConfigResources => {
            shard.image().partition_count() * ENTRY_SIZE
        }
        ApiKey::DescribeAcls | ApiKey::DeleteAcls => shard.image().acls().len() * ENTRY_SIZE,
        ApiKey::ConsumerGroupDescribe
        | ApiKey::DescribeGroups
        | ApiKey::DescribeProducers
        | ApiKey::DescribeTopicPartitions
        | ApiKey::DescribeTransactions
        | ApiKey::ListGroups
        | ApiKey::ListTransactions
        | ApiKey::ListPartitionReassignments
        | ApiKey::OffsetFetch
        | ApiKey::ShareGroupDescribe
        | ApiKey::VerifyReplica
        | ApiKey::DescribeShareGroupOffsets => STATE_SIZE,
        _ => 0,
    }
}

fn metadata_size(shard: &Shard, request: &Request) -> usize {
    if request.key != ApiKey::Metadata {
        return 0;
    }
    let Ok(body) = metadata::Request::decode(&request.body, request.version) else {
        return 0;
    };
    let named = body
        .topics
        .filter(|it| request.version > 0 || !it.is_empty());
    let image = shard.image();
    count_partitions(&image, named.as_deref()).min(image.partition_count()) * ENTRY_SIZE
}

/// Returns an upper bound on the number of partitions in a Metadata response.
pub(crate) fn count_partitions(
    image: &Image,
    requested: Option<&[metadata::RequestTopic]>,
) -> usize {
    let Some(requested) = requested else {
        return image.partition_count();
    };
    let topics = requested.iter().filter_map(|topic| match &topic.name {
        Some(name) => image.topic_named(name),
        None => image.topic(topic.topic_id),
    });
    topics.map(|topic| topic.partitions.len()).sum()
}
