//! The handshake in which two nodes identify and authenticate each other.

use bytes::Bytes;

use crate::schema::message;

message! {
    /// The first message, sent by the connecting node.
    pub struct Hello {
        /// The oldest protocol version that the sender supports.
        pub version_min: i16 [0+],
        /// The newest protocol version that the sender supports.
        pub version_max: i16 [0+],
        pub node_id: i32 [0+],
        /// All zeros if the node does not belong to a cluster yet.
        pub cluster_id: [u8; 16] [0+],
        /// The sender's shard count.
        pub shards: i32 [0+],
        /// The kind of traffic that the connection will carry.
        pub purpose: i8 [0+],
        /// The shard that should serve the connection.
        pub shard: i32 [0+],
        /// A random value generated for this connection.
        pub nonce: [u8; 16] [0+],
        /// The node that the sender is dialing if its metadata has it at this address, or else -1.
        pub known_peer: i32 [0+ tag 0] default (-1),
    }
}

message! {
    /// The accepting node's response to [`Hello`].
    pub struct Challenge {
        /// The negotiated protocol version.
        pub version: i16 [0+],
        pub node_id: i32 [0+],
        /// All zeros if the node does not belong to a cluster yet.
        pub cluster_id: [u8; 16] [0+],
        /// The sender's shard count.
        pub shards: i32 [0+],
        /// A random value generated for this connection.
        pub nonce: [u8; 16] [0+],
        /// The reason, if the connection is rejected before authentication.
        pub refusal: Option<String> [0+] null [0+],
    }
}

message! {
    /// Proves that the sender knows the cluster secret.
    pub struct Proof {
        pub proof: Bytes [0+],
    }
}

message! {
    /// The final result of the handshake.
    pub struct Verdict {
        /// The reason for rejecting the connection, or null if it is accepted.
        pub refusal: Option<String> [0+] null [0+],
    }
}
