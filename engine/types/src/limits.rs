//! All fixed limits, with compile-time assertions of how they relate.
//!
//! A configurable limit is part of the configuration. Only its default or its ceiling is defined
//! here.

use crate::size::{BLOCK_SIZE, ByteCount};

/// The maximum size of a request frame (Kafka's `socket.request.max.bytes`).
pub const FRAME_SIZE_MAX: ByteCount = ByteCount::mib(100);

/// The default maximum batch size of a topic (Kafka's `message.max.bytes`).
pub const BATCH_SIZE_MAX_DEFAULT: ByteCount = ByteCount(1_048_588);

/// The ceiling for `max.message.bytes`. A batch cannot be larger than the frame that carries it.
pub const BATCH_SIZE_MAX: ByteCount = FRAME_SIZE_MAX;

/// The maximum size of a batch that the broker writes to an internal log.
pub const INTERNAL_BATCH_SIZE_MAX: ByteCount = ByteCount::mib(3);

/// A batch whose raw or decompressed size exceeds this is scanned on a helper thread. Scanning it
/// inline would stall the shard for a millisecond or more.
pub const DECOMPRESSED_IN_PLACE_MAX: ByteCount = BATCH_SIZE_MAX_DEFAULT;

/// The maximum length of a topic name. As in Kafka, a directory name with its suffix must fit in
/// 255 bytes.
pub const TOPIC_NAME_LENGTH_MAX: usize = 249;

/// The maximum number of partitions in a topic.
pub const TOPIC_PARTITIONS_MAX: i32 = 100_000;

/// The number of batches per producer that a partition retains to detect duplicates.
///
/// This is Kafka's `ProducerStateEntry.NUM_BATCHES_TO_RETAIN`. Idempotent clients keep at most five
/// requests in flight.
pub const PRODUCER_BATCHES_MAX: usize = 5;

/// The maximum number of shards on a node.
pub const SHARDS_MAX: u16 = 256;

/// The maximum number of data directories on a node.
pub const DATA_DIRS_MAX: usize = 16;

/// The maximum number of in-flight requests on a connection. At the limit, reading pauses until one
/// completes.
pub const CONNECTION_REQUESTS_MAX: usize = 64;

/// The maximum number of topics in a cluster.
pub const CLUSTER_TOPICS_MAX: usize = 100_000;

/// The maximum number of partitions in a cluster, across all topics.
pub const CLUSTER_PARTITIONS_MAX: usize = 200_000;

/// The maximum number of replicas in a cluster. All leader changes after a broker failure must fit
/// in one metadata log entry.
pub const CLUSTER_REPLICAS_MAX: usize = 2_000_000;

/// The maximum number of partitions that one request may create, which keeps its metadata record
/// small.
///
/// This is Kafka's `ReplicationControlManager.MAX_PARTITIONS_PER_BATCH`.
pub const REQUEST_PARTITIONS_MAX: usize = 10_000;

/// The maximum number of registered brokers, and therefore of replicas per partition.
pub const BROKERS_MAX: usize = 64;

/// The maximum number of endpoints that a broker may register.
pub const BROKER_ENDPOINTS_MAX: usize = 16;

/// The maximum length of a topic or broker config value, in bytes.
pub const CONFIG_VALUE_LENGTH_MAX: usize = 1_024;

/// The maximum number of quota entities: users, client IDs, pairs of the two, and IP addresses.
pub const CLUSTER_QUOTA_ENTITIES_MAX: usize = 10_000;

/// The maximum length of a user name or client ID in a quota entity, in bytes.
pub const QUOTA_NAME_LENGTH_MAX: usize = 1_024;

/// The maximum number of usage buckets on a shard. There is one per quota entity and quota type.
pub const QUOTA_BUCKETS_MAX: usize = 10_000;

/// The maximum size of a metadata record, including its envelope.
pub const METADATA_RECORD_SIZE_MAX: ByteCount = ByteCount::mib(4);

/// The maximum size of a metadata log entry, which holds all records of one controller decision.
pub const METADATA_ENTRY_SIZE_MAX: ByteCount = ByteCount::mib(64);

/// The maximum number of voters and observers in the controller quorum.
pub const QUORUM_MEMBERS_MAX: usize = 64;

/// The number of producer IDs that a broker reserves at a time.
///
/// This is Kafka's `ProducerIdsBlock.PRODUCER_ID_BLOCK_SIZE`.
pub const PRODUCER_ID_BLOCK_LENGTH: u32 = 1_000;

const _: () = assert!(REQUEST_PARTITIONS_MAX <= CLUSTER_PARTITIONS_MAX);
const _: () = assert!(CLUSTER_TOPICS_MAX <= CLUSTER_PARTITIONS_MAX);
// A replica list takes 8 bytes plus 4 per replica. A fifth of the record is left for other fields.
const _: () = assert!(
    (REQUEST_PARTITIONS_MAX * (8 + 4 * BROKERS_MAX)) as u64 * 5 / 4 <= METADATA_RECORD_SIZE_MAX.0
);
// A partition change takes 48 bytes plus 16 per replica. A fifth of the entry is left for other
// data.
const _: () = assert!(
    (CLUSTER_PARTITIONS_MAX * 48 + CLUSTER_REPLICAS_MAX * 16) as u64 * 5 / 4
        <= METADATA_ENTRY_SIZE_MAX.0
);

/// The maximum memory for the arrays of one decoded request. A hostile request can expand to thirty
/// times its wire size. Record data is never decoded and does not count.
pub const REQUEST_DECODED_SIZE_MAX: ByteCount = ByteCount::mib(16);

/// The same limit for responses that our client decodes. It is higher because cluster metadata can
/// be large.
pub const RESPONSE_DECODED_SIZE_MAX: ByteCount = ByteCount::mib(1024);

const _: () = assert!(BATCH_SIZE_MAX_DEFAULT.0 <= BATCH_SIZE_MAX.0);
const _: () = assert!(INTERNAL_BATCH_SIZE_MAX.0 <= BATCH_SIZE_MAX.0);
const _: () = assert!(REQUEST_DECODED_SIZE_MAX.0 <= FRAME_SIZE_MAX.0);
const _: () = assert!(INTERNAL_BATCH_SIZE_MAX.0.is_multiple_of(BLOCK_SIZE));
