//! Checks that an independent implementation decodes our output to the same field values and
//! re-encodes it to the same bytes.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable, Message, Request, VersionRange};
use proptest::prelude::*;
use wire::api::ApiKey;
use wire::schema::{Field, Kind};

use crate::debug_tree::{Tree, hex};
use crate::sample;
use crate::served::{self, Served, is_extension};

/// A type-erased codec from the `kafka-protocol` crate.
struct Oracle {
    versions: VersionRange,
    /// Decodes a body and returns its debug output and its re-encoded bytes.
    round_trip: fn(&Bytes, i16) -> (String, Bytes),
}

fn oracle<M: Message + Encodable + Decodable + Debug>() -> Oracle {
    Oracle {
        versions: M::VERSIONS,
        round_trip: |body, version| {
            let mut rest = body.clone();
            let message = M::decode(&mut rest, version).unwrap();
            assert!(rest.is_empty(), "the body is read to its end");
            let mut written = BytesMut::new();
            message.encode(&mut written, version).unwrap();
            (format!("{message:?}"), written.freeze())
        },
    }
}

fn pair<R: Request + Debug>() -> [Oracle; 2]
where
    R::Response: Debug,
{
    [oracle::<R>(), oracle::<R::Response>()]
}

#[expect(clippy::too_many_lines, reason = "one arm for each API")]
fn oracle_of(message: &Served) -> Oracle {
    let [request, response] = match message.api.key {
        ApiKey::Produce => pair::<theirs::ProduceRequest>(),
        ApiKey::Fetch => pair::<theirs::FetchRequest>(),
        ApiKey::ListOffsets => pair::<theirs::ListOffsetsRequest>(),
        ApiKey::Metadata => pair::<theirs::MetadataRequest>(),
        ApiKey::OffsetCommit => pair::<theirs::OffsetCommitRequest>(),
        ApiKey::OffsetFetch => pair::<theirs::OffsetFetchRequest>(),
        ApiKey::FindCoordinator => pair::<theirs::FindCoordinatorRequest>(),
        ApiKey::JoinGroup => pair::<theirs::JoinGroupRequest>(),
        ApiKey::Heartbeat => pair::<theirs::HeartbeatRequest>(),
        ApiKey::LeaveGroup => pair::<theirs::LeaveGroupRequest>(),
        ApiKey::SyncGroup => pair::<theirs::SyncGroupRequest>(),
        ApiKey::DescribeGroups => pair::<theirs::DescribeGroupsRequest>(),
        ApiKey::ListGroups => pair::<theirs::ListGroupsRequest>(),
        ApiKey::ApiVersions => pair::<theirs::ApiVersionsRequest>(),
        ApiKey::CreateTopics => pair::<theirs::CreateTopicsRequest>(),
        ApiKey::DeleteTopics => pair::<theirs::DeleteTopicsRequest>(),
        ApiKey::DeleteRecords => pair::<theirs::DeleteRecordsRequest>(),
        ApiKey::InitProducerId => pair::<theirs::InitProducerIdRequest>(),
        ApiKey::OffsetForLeaderEpoch => pair::<theirs::OffsetForLeaderEpochRequest>(),
        ApiKey::AddPartitionsToTxn => pair::<theirs::AddPartitionsToTxnRequest>(),
        ApiKey::AddOffsetsToTxn => pair::<theirs::AddOffsetsToTxnRequest>(),
        ApiKey::EndTxn => pair::<theirs::EndTxnRequest>(),
        ApiKey::WriteTxnMarkers => pair::<theirs::WriteTxnMarkersRequest>(),
        ApiKey::TxnOffsetCommit => pair::<theirs::TxnOffsetCommitRequest>(),
        ApiKey::SaslHandshake => pair::<theirs::SaslHandshakeRequest>(),
        ApiKey::SaslAuthenticate => pair::<theirs::SaslAuthenticateRequest>(),
        ApiKey::DescribeAcls => pair::<theirs::DescribeAclsRequest>(),
        ApiKey::CreateAcls => pair::<theirs::CreateAclsRequest>(),
        ApiKey::DeleteAcls => pair::<theirs::DeleteAclsRequest>(),
        ApiKey::DescribeConfigs => pair::<theirs::DescribeConfigsRequest>(),
        ApiKey::AlterConfigs => pair::<theirs::AlterConfigsRequest>(),
        ApiKey::AlterReplicaLogDirs => pair::<theirs::AlterReplicaLogDirsRequest>(),
        ApiKey::DescribeLogDirs => pair::<theirs::DescribeLogDirsRequest>(),
        ApiKey::CreatePartitions => pair::<theirs::CreatePartitionsRequest>(),
        ApiKey::DeleteGroups => pair::<theirs::DeleteGroupsRequest>(),
        ApiKey::ElectLeaders => pair::<theirs::ElectLeadersRequest>(),
        ApiKey::IncrementalAlterConfigs => pair::<theirs::IncrementalAlterConfigsRequest>(),
        ApiKey::AlterPartitionReassignments => pair::<theirs::AlterPartitionReassignmentsRequest>(),
        ApiKey::ListPartitionReassignments => pair::<theirs::ListPartitionReassignmentsRequest>(),
        ApiKey::OffsetDelete => pair::<theirs::OffsetDeleteRequest>(),
        ApiKey::DescribeClientQuotas => pair::<theirs::DescribeClientQuotasRequest>(),
        ApiKey::AlterClientQuotas => pair::<theirs::AlterClientQuotasRequest>(),
        ApiKey::DescribeUserScramCredentials => {
            pair::<theirs::DescribeUserScramCredentialsRequest>()
        }
        ApiKey::AlterUserScramCredentials => pair::<theirs::AlterUserScramCredentialsRequest>(),
        ApiKey::DescribeQuorum => pair::<theirs::DescribeQuorumRequest>(),
        ApiKey::UpdateFeatures => pair::<theirs::UpdateFeaturesRequest>(),
        ApiKey::DescribeCluster => pair::<theirs::DescribeClusterRequest>(),
        ApiKey::DescribeProducers => pair::<theirs::DescribeProducersRequest>(),
        ApiKey::UnregisterBroker => pair::<theirs::UnregisterBrokerRequest>(),
        ApiKey::DescribeTransactions => pair::<theirs::DescribeTransactionsRequest>(),
        ApiKey::ListTransactions => pair::<theirs::ListTransactionsRequest>(),
        ApiKey::AddRaftVoter => pair::<theirs::AddRaftVoterRequest>(),
        ApiKey::RemoveRaftVoter => pair::<theirs::RemoveRaftVoterRequest>(),
        ApiKey::ConsumerGroupHeartbeat => pair::<theirs::ConsumerGroupHeartbeatRequest>(),
        ApiKey::ConsumerGroupDescribe => pair::<theirs::ConsumerGroupDescribeRequest>(),
        ApiKey::ShareGroupHeartbeat => pair::<theirs::ShareGroupHeartbeatRequest>(),
        ApiKey::ShareGroupDescribe => pair::<theirs::ShareGroupDescribeRequest>(),
        ApiKey::ShareFetch => pair::<theirs::ShareFetchRequest>(),
        ApiKey::ShareAcknowledge => pair::<theirs::ShareAcknowledgeRequest>(),
        ApiKey::DescribeShareGroupOffsets => pair::<theirs::DescribeShareGroupOffsetsRequest>(),
        ApiKey::AlterShareGroupOffsets => pair::<theirs::AlterShareGroupOffsetsRequest>(),
        ApiKey::DeleteShareGroupOffsets => pair::<theirs::DeleteShareGroupOffsetsRequest>(),
        ApiKey::ListConfigResources => pair::<theirs::ListConfigResourcesRequest>(),
        ApiKey::DescribeTopicPartitions => pair::<theirs::DescribeTopicPartitionsRequest>(),
        ApiKey::MirrorAppend | ApiKey::VerifyReplica => unreachable!("not an API of Kafka"),
    };
    if message.name.ends_with("Request") {
        request
    } else {
        response
    }
}

fn check(message: &Served, version: i16, oracle: &Oracle, body: &Bytes) {
    let name = format!("{} v{version}", message.name);
    let ours = (message.decode)(body, version).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!(ours.encoded.as_ref(), Ok(body), "{name}: our bytes");
    let VersionRange { min, max } = oracle.versions;
    assert!((min..=max).contains(&version), "{name}: unknown to them");
    let (debug, bytes) = (oracle.round_trip)(body, version);
    assert_eq!(bytes, body, "{name}: their bytes");
    // They keep our extension as an unknown tag, and have just written it back.
    let debug = without_extensions(&debug);
    let (ours, theirs) = (Tree::parse(&ours.debug), Tree::parse(&debug));
    compare(message.fields, version, &ours, &theirs, &name);
}

fn without_extensions(debug: &str) -> String {
    let mut parts = debug.split(r#"{20000: b""#);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text.push_str("{}");
        text.push_str(part.split_once(r#""}"#).expect("the tag ends").1);
    }
    text
}

fn compare(fields: &[Field], version: i16, ours: &Tree, theirs: &Tree, path: &str) {
    let (Tree::Fields(our_fields), Tree::Fields(their_fields)) = (ours, theirs) else {
        assert_eq!(ours, theirs, "{path}");
        return;
    };
    let present = |field: &&Field| field.versions.contains(version) && !is_extension(field);
    for field in fields.iter().filter(present) {
        let name = field.name.replace('_', "");
        let path = format!("{path}.{}", field.name);
        // Kafka 4.4 has renamed this field of TxnOffsetCommit.
        let former = their_fields.get("generationid");
        let former = former.filter(|_| name == "generationidormemberepoch");
        let theirs = their_fields.get(&name).or(former);
        let theirs = theirs.unwrap_or_else(|| panic!("{path} is not a field of theirs"));
        compare_values(field.kind, version, &our_fields[&name], theirs, &path);
    }
}

fn compare_values(kind: Kind, version: i16, ours: &Tree, theirs: &Tree, path: &str) {
    match (kind, ours, theirs) {
        (Kind::Structure { fields }, _, _) => compare(fields, version, ours, theirs, path),
        (Kind::Array { of }, Tree::List(our_items), Tree::List(their_items)) => {
            assert_eq!(our_items.len(), their_items.len(), "{path}");
            for (ours, theirs) in our_items.iter().zip(their_items) {
                compare_values(*of, version, ours, theirs, path);
            }
        }
        (Kind::Uuid, Tree::List(bytes), _) => {
            let byte = |leaf: &Tree| match leaf {
                Tree::Leaf(digits) => digits.parse().unwrap(),
                other => panic!("{path}: {other:?} is not a byte"),
            };
            let bytes: Vec<u8> = bytes.iter().map(byte).collect();
            assert_eq!(
                &Tree::Leaf(hex(bytes.as_slice().try_into().unwrap())),
                theirs,
                "{path}"
            );
        }
        _ => assert_eq!(ours, theirs, "{path}"),
    }
}

#[test]
fn rich_bodies_mean_the_same_to_the_oracle() {
    for message in served::all() {
        let oracle = oracle_of(&message);
        for version in message.versions() {
            let body = sample::sample(&message, version, &sample::rich_entropy()).body;
            check(&message, version, &oracle, &body);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn generated_bodies_mean_the_same_to_the_oracle(
        entropy in proptest::collection::vec(any::<u8>(), 0..400),
    ) {
        for message in served::all() {
            let oracle = oracle_of(&message);
            for version in message.versions() {
                let body = sample::sample(&message, version, &entropy).body;
                check(&message, version, &oracle, &body);
            }
        }
    }
}
