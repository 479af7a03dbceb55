//! Looks up message schemas by API key, and encodes and decodes whole frames.

use bytes::Bytes;
use types::ByteCount;
use wire::api::{ApiKey, VersionRange};
use wire::header::{RequestHeader, ResponseHeader};
use wire::primitive::{Layout, Text, Writer};
use wire::schema::{Call, Field, Structure};
use wire::{Malformed, Unencodable, messages};

use crate::codec;
use crate::tree::Tree;

/// The request and response schemas of an API.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schema {
    pub(crate) request: &'static [Field],
    pub(crate) response: &'static [Field],
}

const fn schema<C: Call>() -> Schema {
    Schema {
        request: C::FIELDS,
        response: <C::Response as Structure>::FIELDS,
    }
}

macro_rules! schemas {
    ($($key:ident = $module:ident),* $(,)?) => {
        pub(crate) const fn of(key: ApiKey) -> Schema {
            match key {
                $(ApiKey::$key => schema::<messages::$module::Request>(),)*
            }
        }
    };
}

schemas! {
    Produce = produce,
    Fetch = fetch,
    ListOffsets = list_offsets,
    Metadata = metadata,
    OffsetCommit = offset_commit,
    OffsetFetch = offset_fetch,
    FindCoordinator = find_coordinator,
    JoinGroup = join_group,
    Heartbeat = heartbeat,
    LeaveGroup = leave_group,
    SyncGroup = sync_group,
    DescribeGroups = describe_groups,
    ListGroups = list_groups,
    SaslHandshake = sasl_handshake,
    ApiVersions = api_versions,
    CreateTopics = create_topics,
    DeleteTopics = delete_topics,
    DeleteRecords = delete_records,
    InitProducerId = init_producer_id,
    OffsetForLeaderEpoch = offset_for_leader_epoch,
    AddPartitionsToTxn = add_partitions_to_txn,
    AddOffsetsToTxn = add_offsets_to_txn,
    EndTxn = end_txn,
    WriteTxnMarkers = write_txn_markers,
    TxnOffsetCommit = txn_offset_commit,
    DescribeAcls = describe_acls,
    CreateAcls = create_acls,
    DeleteAcls = delete_acls,
    DescribeConfigs = describe_configs,
    AlterConfigs = alter_configs,
    AlterReplicaLogDirs = alter_replica_log_dirs,
    DescribeLogDirs = describe_log_dirs,
    SaslAuthenticate = sasl_authenticate,
    CreatePartitions = create_partitions,
    DeleteGroups = delete_groups,
    ElectLeaders = elect_leaders,
    IncrementalAlterConfigs = incremental_alter_configs,
    AlterPartitionReassignments = alter_partition_reassignments,
    ListPartitionReassignments = list_partition_reassignments,
    OffsetDelete = offset_delete,
    DescribeClientQuotas = describe_client_quotas,
    AlterClientQuotas = alter_client_quotas,
    DescribeUserScramCredentials = describe_user_scram_credentials,
    AlterUserScramCredentials = alter_user_scram_credentials,
    DescribeQuorum = describe_quorum,
    UpdateFeatures = update_features,
    DescribeCluster = describe_cluster,
    DescribeProducers = describe_producers,
    UnregisterBroker = unregister_broker,
    DescribeTransactions = describe_transactions,
    ListTransactions = list_transactions,
    ConsumerGroupHeartbeat = consumer_group_heartbeat,
    ConsumerGroupDescribe = consumer_group_describe,
    ShareGroupHeartbeat = share_group_heartbeat,
    ShareGroupDescribe = share_group_describe,
    ShareFetch = share_fetch,
    ShareAcknowledge = share_acknowledge,
    DescribeShareGroupOffsets = describe_share_group_offsets,
    AlterShareGroupOffsets = alter_share_group_offsets,
    DeleteShareGroupOffsets = delete_share_group_offsets,
    ListConfigResources = list_config_resources,
    AddRaftVoter = add_raft_voter,
    RemoveRaftVoter = remove_raft_voter,
    DescribeTopicPartitions = describe_topic_partitions,
    MirrorAppend = mirror_append,
    VerifyReplica = verify_replica,
}

/// An API key and version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionedApi {
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
}

impl VersionedApi {
    /// Returns the versions of an API that scripts use, which are those that riverrun supports.
    pub(crate) const fn versions(key: ApiKey) -> VersionRange {
        key.api().served
    }

    fn layout(self) -> Layout {
        Layout {
            version: self.version,
            flexible: self.key.api().is_flexible(self.version),
        }
    }

    /// Encodes a request frame, including the length prefix.
    pub(crate) fn request(
        self,
        correlation_id: i32,
        client_id: &str,
        body: &Tree,
    ) -> Result<Vec<u8>, Unencodable> {
        let header = RequestHeader {
            key: self.key,
            version: self.version,
            correlation_id,
            client_id: Text::new(Bytes::copy_from_slice(client_id.as_bytes())),
        };
        let mut frame = Writer::new();
        header.encode(&mut frame)?;
        let body = codec::encode(body, of(self.key).request, self.layout())?;
        frame.bytes(&body.into_bytes());
        if correlation_id % 3 == 0 {
            frame.bytes(TRAILING_BYTES);
        }
        let frame = frame.into_bytes();
        let mut whole = u32::try_from(frame.len())
            .unwrap_or(u32::MAX)
            .to_be_bytes()
            .to_vec();
        whole.extend_from_slice(&frame);
        Ok(whole)
    }

    /// Decodes a response frame without its length prefix. Returns the correlation ID and the body.
    pub(crate) fn response(self, frame: &Bytes) -> Result<(i32, Tree), Malformed> {
        let (header, body) = ResponseHeader::parse(frame, self.key.api(), self.version)?;
        let tree = codec::decode(&body, of(self.key).response, self.layout())?;
        Ok((header.correlation_id, tree))
    }
}

/// Garbage appended to every third request. Kafka ignores trailing bytes, and librdkafka sends
/// some.
const TRAILING_BYTES: &[u8] = &[0, 1, 0xff];

pub(crate) const RESPONSE_SIZE_MAX: ByteCount = ByteCount::mib(64);
