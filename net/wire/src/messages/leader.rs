//! The leader hints that Produce and Fetch responses include with `NOT_LEADER_OR_FOLLOWER`
//! (KIP-951).

use crate::Unencodable;
use crate::primitive::{Layout, Writer};
use crate::schema::{Structure, message};

message! {
    pub struct LeaderIdAndEpoch {
        /// Set to -1 if unknown.
        pub leader_id: i32 [0+] default (-1),
        /// Set to -1 if unknown.
        pub leader_epoch: i32 [0+] default (-1),
    }
}

message! {
    /// The address of a partition leader.
    pub struct NodeEndpoint {
        pub node_id: i32 [0+],
        pub host: String [0+],
        pub port: i32 [0+],
        pub rack: Option<String> [0+] null [0+],
    }
}

/// Writes the tagged fields that end a Produce or Fetch response. The endpoints are written as tag
/// 0 from `first_version` on, and are omitted in older versions.
pub(crate) fn end_with_endpoints(
    writer: &mut Writer,
    endpoints: &[NodeEndpoint],
    first_version: i16,
    layout: Layout,
) -> Result<(), Unencodable> {
    if endpoints.is_empty() || layout.version < first_version {
        writer.no_tagged_fields(layout.flexible);
        return Ok(());
    }
    let mut field = Writer::new();
    field.nullable_count(Some(endpoints.len()), layout.flexible)?;
    for endpoint in endpoints {
        endpoint.encode_fields(&mut field, layout)?;
    }
    writer.varint(1);
    writer.tagged_field(0, field)
}
