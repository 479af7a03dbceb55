//! Both sides of the handshake that authenticates two nodes with the cluster's shared secret.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use runtime::{
    Accepted, Chunk, ChunkWriter, Connection, ConnectionLimits, Either, FrameReader, race,
};
use types::{ByteCount, NodeId, ShardId};
use wire::api::VersionRange;
use wire::cluster::{Challenge, Hello, Proof, VERSION_MAX, VERSION_MIN, Verdict, decode, encode};
use wire::schema::Structure;

use crate::error::Error;
use crate::secret::{Secret, Side};

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// A connection that is unresponsive for this long is dropped and replaced. TCP backs off
/// exponentially between retransmissions, so after a network fault the old connection could
/// otherwise stay silent for as long again as the fault lasted.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The maximum size of a handshake frame.
const HANDSHAKE_SIZE_MAX: ByteCount = ByteCount::kib(4);

const SPOKEN: VersionRange = VersionRange {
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
        let connection = self.accepted.into_connection(ConnectionLimits::default())?;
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
    in_time(async {
        let connection = runtime::connect(address, ConnectionLimits::default()).await?;
        let mut ends = Ends::new(connection)?;
        let hello = Hello {
            version_min: SPOKEN.min,
            version_max: SPOKEN.max,
            node_id: own.node.0,
            cluster_id: own.cluster.unwrap_or_default(),
            shards: own.shards.into(),
            purpose: purpose.code(),
            shard: shard.0.into(),
            nonce: runtime::random_bytes(),
        };
        let said = ends.send(&hello).await?;
        let (challenge, heard) = ends.receive::<Challenge>().await?;
        let peer = identity(challenge.node_id, challenge.cluster_id, challenge.shards);
        if let Some(reason) = challenge.refusal {
            return Err(Error::Refused { reason });
        }
        let (theirs, _) = ends.receive::<Proof>().await?;
        let handshake = [said, heard];
        if !secret.accepts(Side::Listens, &handshake, &theirs.proof) {
            // Send an empty proof. The peer learns that the secrets differ, but nothing about ours.
            ends.send(&Proof::default()).await?;
            // Wait for the verdict, because closing with unread data could reset the connection and
            // lose the proof.
            let _refused = ends.receive::<Verdict>().await;
            return Err(Error::SecretDiffers);
        }
        let proof = secret.prove(Side::Dials, &handshake);
        ends.send(&Proof { proof }).await?;
        let verdict = ends.receive::<Verdict>().await;
        // Check only now, so that the peer also detects the mismatch and closes the connection.
        check(own, &peer)?;
        if !SPOKEN.contains(challenge.version) {
            return Err(Error::NoVersion { node: peer.node });
        }
        match verdict?.0.refusal {
            Some(reason) => Err(Error::Refused { reason }),
            None => Ok(Connected {
                peer,
                version: challenge.version,
                reader: ends.reader,
                writer: ends.writer,
            }),
        }
    })
    .await
}

/// Performs the server side of the handshake. On failure, sends the reason if possible and closes
/// the connection.
pub async fn admit(accepted: Accepted, own: &Identity, secret: &Secret) -> Result<Admitted, Error> {
    in_time(async {
        let connection = accepted.into_connection(ConnectionLimits::default())?;
        let mut ends = Ends::new(connection)?;
        let (hello, heard) = ends.receive::<Hello>().await?;
        let peer = identity(hello.node_id, hello.cluster_id, hello.shards);
        let range = VersionRange {
            min: hello.version_min,
            max: hello.version_max,
        };
        let (version, purpose) = (
            SPOKEN.highest_common(range),
            Purpose::from_code(hello.purpose),
        );
        let unspoken = Error::NoVersion { node: peer.node };
        let challenge = Challenge {
            version: version.unwrap_or(SPOKEN.max),
            node_id: own.node.0,
            cluster_id: own.cluster.unwrap_or_default(),
            shards: own.shards.into(),
            nonce: runtime::random_bytes(),
            refusal: (version.is_none() || purpose.is_none()).then(|| unspoken.to_string()),
        };
        let said = ends.send(&challenge).await?;
        let (Some(version), Some(purpose)) = (version, purpose) else {
            return Err(unspoken);
        };
        let handshake = [heard, said];
        let proof = secret.prove(Side::Listens, &handshake);
        ends.send(&Proof { proof }).await?;
        let (theirs, _) = ends.receive::<Proof>().await?;
        let checked = if secret.accepts(Side::Dials, &handshake, &theirs.proof) {
            check(own, &peer)
        } else {
            Err(Error::SecretDiffers)
        };
        let refusal = checked.as_ref().err().map(ToString::to_string);
        ends.send(&Verdict { refusal }).await?;
        checked?;
        let shard = u16::try_from(hello.shard).unwrap_or(0) % own.shards;
        Ok(Admitted {
            peer,
            version,
            purpose,
            shard: ShardId(shard),
            accepted: Accepted::reunite(ends.reader, ends.writer).await?,
        })
    })
    .await
}

async fn in_time<T>(handshake: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match race(runtime::sleep(HANDSHAKE_TIME_MAX), handshake).await {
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
        return Err(Error::SameNode { node });
    }
    match (own.cluster, peer.cluster) {
        (Some(own), Some(other)) if own != other => Err(Error::OtherCluster { node }),
        _ => Ok(()),
    }
}

/// A connection during its handshake.
struct Ends {
    reader: FrameReader,
    writer: ChunkWriter,
}

impl Ends {
    fn new(connection: Connection) -> Result<Self, Error> {
        connection.limit_silence(SILENCE_MAX)?;
        let (reader, writer) = connection.split();
        Ok(Self { reader, writer })
    }

    /// Sends `message` and returns its encoded bytes, which both sides include in their proofs.
    async fn send<M: Structure>(&mut self, message: &M) -> Result<Bytes, Error> {
        let body = encode(message, VERSION_MIN).expect("the handshake fits its first version");
        let body = body.into_bytes();
        queue_frame(&mut self.writer, [Chunk::Memory(body.clone())]);
        self.writer.flush().await?;
        Ok(body)
    }

    async fn receive<M: Structure>(&mut self) -> Result<(M, Bytes), Error> {
        let frame = self.reader.frame(HANDSHAKE_SIZE_MAX).await;
        let frame = frame.map_err(|_| Error::NoNode)?.ok_or(Error::NoNode)?;
        let (message, _) = decode(&frame, VERSION_MIN)?;
        Ok((message, frame))
    }
}
