//! A list of all supported messages for tests to iterate over.

use std::fmt::Debug;

use bytes::Bytes;
use types::size::ByteCount;
use wire::api::{self, Api};
use wire::primitive::{Layout, Reader};
use wire::schema::{Direction, Field};
use wire::{Call, Malformed, Message, Unencodable, messages};

/// A message with a type-erased codec.
pub(crate) struct Served {
    /// The name in Kafka's definitions, such as `MetadataRequest`.
    pub(crate) name: String,
    pub(crate) api: &'static Api,
    pub(crate) fields: &'static [Field],
    pub(crate) decode: fn(&Bytes, i16) -> Result<Decoded, Malformed>,
    /// Decodes a body under a memory limit for arrays, and discards the result.
    pub(crate) decode_within: fn(&Bytes, Layout, ByteCount) -> Result<(), Malformed>,
}

/// The debug output of a decoded message, and the result of encoding it again.
pub(crate) struct Decoded {
    pub(crate) debug: String,
    pub(crate) encoded: Result<Bytes, Unencodable>,
}

impl Served {
    pub(crate) fn versions(&self) -> impl Iterator<Item = i16> + use<> {
        self.api.served.min..=self.api.served.max
    }

    pub(crate) fn layout(&self, version: i16) -> Layout {
        Layout {
            version,
            flexible: self.api.is_flexible(version),
        }
    }
}

/// Returns whether a field is riverrun's own, which Kafka skips as an unknown tag.
pub(crate) fn is_extension(field: &Field) -> bool {
    field.location.tag() >= Some(api::PRIVATE_MIN.unsigned_abs().into())
}

fn served<M: Message + Debug>() -> Served {
    let api = M::KEY.api();
    let suffix = match M::DIRECTION {
        Direction::Request => "Request",
        Direction::Response => "Response",
    };
    Served {
        name: format!("{}{suffix}", api.name),
        api,
        fields: M::FIELDS,
        decode: |body, version| {
            let message = M::decode(body, version)?;
            Ok(Decoded {
                debug: format!("{message:?}"),
                encoded: message
                    .encode(version)
                    .map(wire::primitive::Writer::into_bytes),
            })
        },
        decode_within: |body, layout, memory_max| {
            let mut reader = Reader::new(body, memory_max);
            M::decode_fields(&mut reader, layout).map(drop)
        },
    }
}

fn pair<C: Call + Debug>() -> [Served; 2]
where
    C::Response: Debug,
{
    [served::<C>(), served::<C::Response>()]
}

/// Returns the request and the response of every supported API.
pub(crate) fn all() -> Vec<Served> {
    let pairs = [
        pair::<messages::produce::Request>(),
        pair::<messages::fetch::Request>(),
        pair::<messages::list_offsets::Request>(),
        pair::<messages::metadata::Request>(),
        pair::<messages::offset_commit::Request>(),
        pair::<messages::offset_fetch::Request>(),
        pair::<messages::find_coordinator::Request>(),
        pair::<messages::join_group::Request>(),
        pair::<messages::heartbeat::Request>(),
        pair::<messages::leave_group::Request>(),
        pair::<messages::sync_group::Request>(),
        pair::<messages::describe_groups::Request>(),
        pair::<messages::list_groups::Request>(),
        pair::<messages::api_versions::Request>(),
        pair::<messages::create_topics::Request>(),
        pair::<messages::delete_topics::Request>(),
        pair::<messages::delete_records::Request>(),
        pair::<messages::init_producer_id::Request>(),
        pair::<messages::offset_for_leader_epoch::Request>(),
        pair::<messages::add_partitions_to_txn::Request>(),
        pair::<messages::add_offsets_to_txn::Request>(),
        pair::<messages::end_txn::Request>(),
        pair::<messages::write_txn_markers::Request>(),
        pair::<messages::txn_offset_commit::Request>(),
        pair::<messages::sasl_handshake::Request>(),
        pair::<messages::sasl_authenticate::Request>(),
        pair::<messages::describe_acls::Request>(),
        pair::<messages::create_acls::Request>(),
        pair::<messages::delete_acls::Request>(),
        pair::<messages::describe_configs::Request>(),
        pair::<messages::alter_configs::Request>(),
        pair::<messages::alter_replica_log_dirs::Request>(),
        pair::<messages::describe_log_dirs::Request>(),
        pair::<messages::create_partitions::Request>(),
        pair::<messages::delete_groups::Request>(),
        pair::<messages::elect_leaders::Request>(),
        pair::<messages::incremental_alter_configs::Request>(),
        pair::<messages::alter_partition_reassignments::Request>(),
        pair::<messages::list_partition_reassignments::Request>(),
        pair::<messages::offset_delete::Request>(),
        pair::<messages::describe_client_quotas::Request>(),
        pair::<messages::alter_client_quotas::Request>(),
        pair::<messages::describe_user_scram_credentials::Request>(),
        pair::<messages::alter_user_scram_credentials::Request>(),
        pair::<messages::describe_quorum::Request>(),
        pair::<messages::update_features::Request>(),
        pair::<messages::describe_cluster::Request>(),
        pair::<messages::describe_producers::Request>(),
        pair::<messages::unregister_broker::Request>(),
        pair::<messages::describe_transactions::Request>(),
        pair::<messages::list_transactions::Request>(),
        pair::<messages::consumer_group_heartbeat::Request>(),
        pair::<messages::consumer_group_describe::Request>(),
        pair::<messages::share_group_heartbeat::Request>(),
        pair::<messages::share_group_describe::Request>(),
        pair::<messages::share_fetch::Request>(),
        pair::<messages::share_acknowledge::Request>(),
        pair::<messages::describe_share_group_offsets::Request>(),
        pair::<messages::alter_share_group_offsets::Request>(),
        pair::<messages::delete_share_group_offsets::Request>(),
        pair::<messages::list_config_resources::Request>(),
        pair::<messages::add_raft_voter::Request>(),
        pair::<messages::remove_raft_voter::Request>(),
        pair::<messages::describe_topic_partitions::Request>(),
    ];
    let all: Vec<Served> = pairs.into_iter().flatten().collect();
    assert_eq!(all.len(), 2 * api::table().len(), "every row of the table");
    all
}
