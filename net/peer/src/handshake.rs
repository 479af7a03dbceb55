//! Both sides of the handshake that authenticates two nodes with the cluster's shared secret.

use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use hmac::{Hmac, Mac as _};
use runtime::{Accepted, Chunk, ChunkWriter, Connection, Either, FrameReader, race};
use sha2::Sha256;
use types::{ByteCount, NodeId, ShardId};
use wire::api::VersionRange;
use wire::cluster::{Challenge, Hello, Proof, VERSION_MAX, VERSION_MIN, Verdict, decode, encode};
use wire::schema::Structure;

/// A failure to connect to another node. Both sides log its `Display` text.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the connection failed")]
    Io(#[from] io::Error),
    /// The peer does not speak this protocol, or it closed the connection.
    #[error("the peer is not a riverrun node, or it closed the connection")]
    NotAPeer,
    #[error("the handshake timed out")]
    TimedOut,
    #[error("the shared secrets differ (cluster.secret.file)")]
    SecretMismatch,
    #[error("node {node} belongs to another cluster")]
    ClusterMismatch { node: NodeId },
    #[error("both nodes have the same ID, {node} (node.id)")]
    DuplicateNodeId { node: NodeId },
    #[error("node {node} has no cluster protocol version in common with this node")]
    NoCommonVersion { node: NodeId },
    /// The peer rejected the connection for the given reason.
    #[error("the node refused the connection: {reason}")]
    Refused { reason: String },
}

impl From<wire::Malformed> for Error {
    fn from(_: wire::Malformed) -> Self {
        Self::NotAPeer
    }
}

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that is unresponsive for this long is dropped and replaced. TCP backs off
/// exponentially between retransmissions, so after a network fault the old connection could
/// otherwise stay silent for as long again as the fault lasted.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The maximum size of a handshake frame.
const HANDSHAKE_SIZE_MAX: ByteCount = ByteCount::kib(4);

const SUPPORTED_VERSIONS: VersionRange = VersionRange {
    min: VERSION_MIN,
    max: VERSION_MAX,
};

/// The identity that a node presents in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    /// `None` if the node has not joined a cluster yet.
    pub cluster: Option<[u8; 16]>,
    pub shards: u16,
}

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// One-way messages of the controller quorum.
    Quorum,
    /// RPCs from one node to another.
    Calls,
    /// Partition data, from leaders to followers.
    Replication,
}

impl Purpose {
    const ALL: [(i8, Self); 3] = [(0, Self::Quorum), (1, Self::Calls), (2, Self::Replication)];

    fn code(self) -> i8 {
        let row = Self::ALL.iter().find(|(_, purpose)| *purpose == self);
        row.map_or(-1, |(code, _)| *code)
    }

    fn from_code(code: i8) -> Option<Self> {
        let row = Self::ALL.iter().find(|(known, _)| *known == code);
        row.map(|(_, purpose)| *purpose)
    }
}

/// An authenticated connection to another node.
#[derive(Debug)]
pub struct Connected {
    pub peer: Identity,
    /// The negotiated protocol version.
    pub version: i16,
    pub reader: FrameReader,
    pub writer: ChunkWriter,
}

/// An authenticated incoming connection. It is `Send`, so it can be handed to its target shard.
#[derive(Debug)]
pub struct Admitted {
    pub peer: Identity,
    /// The negotiated protocol version.
    pub version: i16,
    pub purpose: Purpose,
    pub shard: ShardId,
    accepted: Accepted,
}

impl Admitted {
    /// Registers the connection with the calling shard.
    pub fn into_connected(self) -> Result<Connected, Error> {
        let connection = self.accepted.into_connection()?;
        let (reader, writer) = connection.split();
        Ok(Connected {
            peer: self.peer,
            version: self.version,
            reader,
            writer,
        })
    }
}

/// Queues `chunks` as one length-prefixed frame.
///
/// Panics if the frame is 2 GiB or larger, which is far above all frame size limits.
pub fn queue_frame(writer: &mut ChunkWriter, chunks: impl IntoIterator<Item = Chunk>) {
    let chunks: Vec<Chunk> = chunks.into_iter().collect();
    let size: u64 = chunks.iter().map(|chunk| chunk.size().0).sum();
    let length = i32::try_from(size).expect("a frame is below 2 GiB");
    writer.queue(Chunk::Memory(Bytes::copy_from_slice(&length.to_be_bytes())));
    for chunk in chunks {
        writer.queue(chunk);
    }
}

/// Connects to a node and performs the client side of the handshake.
pub async fn dial(
    address: SocketAddr,
    own: &Identity,
    secret: &Secret,
    purpose: Purpose,
    shard: ShardId,
) -> Result<Connected, Error> {
    with_timeout(async {
        let connection = runtime::connect(address).await?;
        let mut handshake = Handshake::new(connection)?;
        let hello = Hello {
            version_min: SUPPORTED_VERSIONS.min,
            version_max: SUPPORTED_VERSIONS.max,
            node_id: own.node.0,
            cluster_id: own.cluster.unwrap_or_default(),
            shards: own.shards.into(),
            purpose: purpose.code(),
            shard: shard.0.into(),
            nonce: runtime::random_bytes(),
        };
        let sent = handshake.send(&hello).await?;
        let (challenge, received) = handshake.receive::<Challenge>().await?;
        let peer = identity(challenge.node_id, challenge.cluster_id, challenge.shards);
        if let Some(reason) = challenge.refusal {
            return Err(Error::Refused { reason });
        }
        let (peer_proof, _) = handshake.receive::<Proof>().await?;
        let transcript = [sent, received];
        if !secret.accepts(Side::Listener, &transcript, &peer_proof.proof) {
            // Send an empty proof. The peer learns that the secrets differ, but nothing about ours.
            handshake.send(&Proof::default()).await?;
            // Wait for the verdict, because closing with unread data could reset the connection and
            // lose the proof.
            let _verdict = handshake.receive::<Verdict>().await;
            return Err(Error::SecretMismatch);
        }
        let proof = secret.prove(Side::Dialer, &transcript);
        handshake.send(&Proof { proof }).await?;
        let verdict = handshake.receive::<Verdict>().await;
        // Check only now, so that the peer also detects the mismatch and closes the connection.
        check(own, &peer)?;
        if !SUPPORTED_VERSIONS.contains(challenge.version) {
            return Err(Error::NoCommonVersion { node: peer.node });
        }
        match verdict?.0.refusal {
            Some(reason) => Err(Error::Refused { reason }),
            None => Ok(Connected {
                peer,
                version: challenge.version,
                reader: handshake.reader,
                writer: handshake.writer,
            }),
        }
    })
    .await
}

/// Performs the server side of the handshake. On failure, sends the reason if possible and closes
/// the connection.
pub async fn admit(accepted: Accepted, own: &Identity, secret: &Secret) -> Result<Admitted, Error> {
    with_timeout(async {
        let connection = accepted.into_connection()?;
        let mut handshake = Handshake::new(connection)?;
        let (hello, received) = handshake.receive::<Hello>().await?;
        let peer = identity(hello.node_id, hello.cluster_id, hello.shards);
        let range = VersionRange {
            min: hello.version_min,
            max: hello.version_max,
        };
        let (version, purpose) = (
            SUPPORTED_VERSIONS.highest_common(range),
            Purpose::from_code(hello.purpose),
        );
        let unsupported = Error::NoCommonVersion { node: peer.node };
        let challenge = Challenge {
            version: version.unwrap_or(SUPPORTED_VERSIONS.max),
            node_id: own.node.0,
            cluster_id: own.cluster.unwrap_or_default(),
            shards: own.shards.into(),
            nonce: runtime::random_bytes(),
            refusal: (version.is_none() || purpose.is_none()).then(|| unsupported.to_string()),
        };
        let sent = handshake.send(&challenge).await?;
        let (Some(version), Some(purpose)) = (version, purpose) else {
            return Err(unsupported);
        };
        let transcript = [received, sent];
        let proof = secret.prove(Side::Listener, &transcript);
        handshake.send(&Proof { proof }).await?;
        let (peer_proof, _) = handshake.receive::<Proof>().await?;
        let checked = if secret.accepts(Side::Dialer, &transcript, &peer_proof.proof) {
            check(own, &peer)
        } else {
            Err(Error::SecretMismatch)
        };
        let refusal = checked.as_ref().err().map(ToString::to_string);
        handshake.send(&Verdict { refusal }).await?;
        checked?;
        let shard = u16::try_from(hello.shard).unwrap_or(0) % own.shards;
        Ok(Admitted {
            peer,
            version,
            purpose,
            shard: ShardId(shard),
            accepted: Accepted::reunite(handshake.reader, handshake.writer).await?,
        })
    })
    .await
}

async fn with_timeout<T>(handshake: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match race(runtime::sleep(HANDSHAKE_TIMEOUT), handshake).await {
        Either::Left(()) => Err(Error::TimedOut),
        Either::Right(done) => done,
    }
}

fn identity(node: i32, cluster: [u8; 16], shards: i32) -> Identity {
    Identity {
        node: NodeId(node),
        cluster: (cluster != [0; 16]).then_some(cluster),
        shards: u16::try_from(shards).unwrap_or(1).max(1),
    }
}

/// Checks that the node IDs differ, and that the cluster IDs match if both nodes have one.
fn check(own: &Identity, peer: &Identity) -> Result<(), Error> {
    let node = peer.node;
    if node == own.node {
        return Err(Error::DuplicateNodeId { node });
    }
    match (own.cluster, peer.cluster) {
        (Some(own), Some(other)) if own != other => Err(Error::ClusterMismatch { node }),
        _ => Ok(()),
    }
}

/// A connection during its handshake.
struct Handshake {
    reader: FrameReader,
    writer: ChunkWriter,
}

impl Handshake {
    fn new(connection: Connection) -> Result<Self, Error> {
        connection.set_dead_peer_timeout(SILENCE_MAX)?;
        let (reader, writer) = connection.split();
        Ok(Self { reader, writer })
    }

    /// Sends `message` and returns its encoded bytes, which both sides include in their proofs.
    async fn send<M: Structure>(&mut self, message: &M) -> Result<Bytes, Error> {
        let body = encode(message, VERSION_MIN)
            .expect("handshake messages are encodable in the lowest version");
        let body = body.into_bytes();
        queue_frame(&mut self.writer, [Chunk::Memory(body.clone())]);
        self.writer.flush().await?;
        Ok(body)
    }

    async fn receive<M: Structure>(&mut self) -> Result<(M, Bytes), Error> {
        let frame = self.reader.frame(HANDSHAKE_SIZE_MAX).await;
        let frame = frame.map_err(|_| Error::NotAPeer)?.ok_or(Error::NotAPeer)?;
        let (message, _) = decode(&frame, VERSION_MIN)?;
        Ok((message, frame))
    }
}

/// The shared secret that a node must know to join the cluster. `Debug` does not print it.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

/// The side that makes a proof. It is part of the HMAC input, which prevents reflection attacks.
#[derive(Clone, Copy, Debug)]
enum Side {
    Dialer,
    Listener,
}

impl Secret {
    pub fn new(text: &str) -> Self {
        Self(text.as_bytes().to_vec())
    }

    /// Computes the proof of the secret for one handshake.
    fn prove(&self, side: Side, transcript: &[Bytes]) -> Bytes {
        let proof = self.mac(side, transcript).finalize().into_bytes();
        Bytes::copy_from_slice(&proof)
    }

    /// Verifies the peer's proof in constant time.
    fn accepts(&self, side: Side, transcript: &[Bytes], proof: &[u8]) -> bool {
        self.mac(side, transcript).verify_slice(proof).is_ok()
    }

    fn mac(&self, side: Side, transcript: &[Bytes]) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("a key may have any length");
        mac.update(match side {
            Side::Dialer => b"riverrun dials",
            Side::Listener => b"riverrun listens",
        });
        for part in transcript {
            let length = u64::try_from(part.len()).unwrap_or(u64::MAX);
            mac.update(&length.to_be_bytes());
            mac.update(part);
        }
        mac
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
