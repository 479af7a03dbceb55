//! The requests that the sans-IO producer, consumer and group member hand to their caller.

use std::sync::Arc;

use types::NodeId;

/// The last version of Produce and Fetch that identifies topics by name instead of ID.
pub const NAMES_VERSION_MAX: i16 = 12;

/// A topic name and a partition index that are cheap to clone.
pub(crate) type SharedPartitionKey = (Arc<str>, i32);

/// Identifies a request when the caller reports its response or its failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// A request for the caller to send.
#[derive(Clone, Debug)]
pub struct ClientRequest<B, N = NodeId> {
    pub id: RequestId,
    /// The destination, which is a partition leader or a group coordinator.
    pub node: N,
    pub body: B,
    /// The highest API version that the body may be encoded in.
    pub version_max: i16,
}
