//! Both sides of the handshake that authenticates two nodes with the cluster's shared secret.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Accepted, Chunk, ChunkWriter, Connection, Either, FrameReader, Pacer, Pacing, race};
use types::{ByteCount, NodeId, ShardId};
use wire::api::VersionRange;
use wire::cluster::{Challenge, Hello, Proof, VERSION_MAX, VERSION_MIN, Verdict, decode, encode};
use wire::schema::Structure;

use crate::secret::{Candidate, Secret, Side};

/// A failure to connect to another node. Both sides log its `Display` text.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the connection failed")]
    Io(#[from] io::Error),
    /// The peer does not speak this protocol, or it closed the connection.
    #[error("the peer is not a riverrun node, or it closed the connection")]
    NotAPeer,
    #[error("the peer sent a PROXY protocol header, but nodes must connect without one")]
    ProxyHeader,
    #[error("the handshake timed out")]
    TimedOut,
    #[error("the shared secrets differ (cluster.secret.file)")]
    SecretMismatch,
    #[error("node {node} belongs to another cluster")]
    ClusterMismatch {
        node: NodeId,
        /// Whether that cluster has a member with this node's ID and address.
        expects_member: bool,
    },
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

/// The longest wait for a refused peer to close its side.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// A connection that is unresponsive for this long is dropped and replaced. TCP backs off
/// exponentially between retransmissions, so after a network fault the old connection could
/// otherwise stay silent for as long again as the fault lasted.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The maximum size of a handshake frame.
const HANDSHAKE_SIZE_MAX: ByteCount = ByteCount::kib(4);

/// The first protocol version that can encrypt.
pub const ENCRYPTED_VERSION: i16 = 1;

/// The flag with which a greeting asks for records to be encrypted.
const ENCRYPT_RECORDS: u8 = 1;

/// A node's requirements for its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Whether versions before [`ENCRYPTED_VERSION`] are refused.
    pub requires_encryption: bool,
    /// Whether connections for [`Purpose::Replication`] are encrypted even if the peer does not ask
    /// for it. The others always are.
    pub encrypts_records: bool,
    /// The newest protocol version to offer.
    pub version_max: i16,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            requires_encryption: false,
            encrypts_records: false,
            version_max: VERSION_MAX,
        }
    }
}

impl Policy {
    fn versions(self) -> VersionRange {
        VersionRange {
            min: if self.requires_encryption {
                ENCRYPTED_VERSION
            } else {
                VERSION_MIN
            },
            max: self.version_max,
        }
    }

    fn encrypts(self, version: i16, purpose: Purpose, peer_asks: bool) -> bool {
        version >= ENCRYPTED_VERSION
            && (purpose != Purpose::Replication || self.encrypts_records || peer_asks)
    }
}

/// The identity that a node presents in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    /// `None` if the node has not joined a cluster yet.
    pub cluster: Option<[u8; 16]>,
    pub shards: u16,
    /// The node that is being dialed, if the dialer's metadata has it at this address.
    pub known_peer: Option<NodeId>,
}

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// One-way messages of the controller quorum.
    Quorum,
    /// RPCs from one node to another.
    Calls,
    /// Partition data, from leaders to followers.
    Replication,
    /// RPCs between transaction coordinators and partition leaders, from shard to shard.
    Transactions,
    /// RPCs between partition leaders and the coordinators of share groups, from shard to shard.
    Shares,
}

impl Purpose {
    const ALL: [(i8, Self); 5] = [
        (0, Self::Quorum),
        (1, Self::Calls),
        (2, Self::Replication),
        (3, Self::Transactions),
        (4, Self::Shares),
    ];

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

/// Connects to a node and performs the client side of the handshake. If the node does not know the
/// first secret, the others are tried, each on a new connection.
pub async fn dial(
    address: SocketAddr,
    own: &Identity,
    secret: &Secret,
    policy: Policy,
    purpose: Purpose,
    shard: ShardId,
) -> Result<Connected, Error> {
    for candidate in secret.candidates() {
        match dial_with(address, own, (secret, candidate), policy, purpose, shard).await {
            Err(Error::SecretMismatch) => {}
            result => return result,
        }
    }
    Err(Error::SecretMismatch)
}

async fn dial_with(
    address: SocketAddr,
    own: &Identity,
    (secret, offered): (&Secret, Candidate<'_>),
    policy: Policy,
    purpose: Purpose,
    shard: ShardId,
) -> Result<Connected, Error> {
    with_timeout(async {
        let connection = runtime::connect(address).await?;
        let mut handshake = Handshake::new(connection, secret, Side::Dialer)?;
        let versions = policy.versions();
        let hello = Hello {
            version_min: versions.min,
            version_max: versions.max,
            node_id: own.node.0,
            cluster_id: own.cluster.unwrap_or_default(),
            shards: own.shards.into(),
            purpose: purpose.code(),
            shard: shard.0.into(),
            nonce: runtime::random_bytes(),
            known_peer: own.known_peer.map_or(-1, |node| node.0),
        };
        handshake.send_greeting(&hello, policy).await?;
        let (challenge, peer_asks) = handshake.receive_greeting::<Challenge>().await?;
        let peer = identity(challenge.node_id, challenge.cluster_id, challenge.shards);
        if let Some(reason) = challenge.refusal {
            return Err(Error::Refused { reason });
        }
        let version = challenge.version;
        if !versions.contains(version) {
            return Err(Error::NoCommonVersion { node: peer.node });
        }
        if policy.encrypts(version, purpose, peer_asks) {
            handshake.encrypt(Pacing::Immediate, |_| {}).await?;
        }
        if !handshake.exchange_proofs(version, offered).await? {
            // Wait for the verdict, because closing with unread data could reset the connection and
            // lose the proof.
            let _verdict = handshake.receive::<Verdict>().await;
            return Err(Error::SecretMismatch);
        }
        let verdict = handshake.receive::<Verdict>().await;
        // Check only now, so that the peer also detects the mismatch and closes the connection.
        check(own, &peer)?;
        match verdict?.refusal {
            Some(reason) => Err(Error::Refused { reason }),
            None => Ok(Connected {
                peer,
                version,
                reader: handshake.reader,
                writer: handshake.writer,
            }),
        }
    })
    .await
}

/// Performs the server side of the handshake. On failure, sends the reason if possible and closes
/// the connection.
///
/// The TLS handshake is computed in `pacer`, and `holds` is told about its memory. It stays on the
/// shard, because leases depend on it and the keys of nodes are cheap.
pub async fn admit(
    accepted: Accepted,
    own: &Identity,
    secret: &Secret,
    policy: Policy,
    pacer: &Pacer,
    holds: impl FnMut(ByteCount),
) -> Result<Admitted, Error> {
    with_timeout(async {
        let connection = accepted.into_connection()?;
        let mut handshake = Handshake::new(connection, secret, Side::Listener)?;
        match handshake.reader.peek_at_least(4).await? {
            // A health check closes without sending anything, with or without a reset.
            [] => return Err(Error::Io(io::ErrorKind::ConnectionReset.into())),
            first if wire::proxy::begins_header(first) => return Err(Error::ProxyHeader),
            _ => {}
        }
        let (hello, peer_asks) = handshake.receive_greeting::<Hello>().await?;
        let peer = Identity {
            known_peer: (hello.known_peer >= 0).then_some(NodeId(hello.known_peer)),
            ..identity(hello.node_id, hello.cluster_id, hello.shards)
        };
        let range = VersionRange {
            min: hello.version_min,
            max: hello.version_max,
        };
        let (version, purpose) = (
            policy.versions().highest_common(range),
            Purpose::from_code(hello.purpose),
        );
        let unsupported = Error::NoCommonVersion { node: peer.node };
        let challenge = Challenge {
            version: version.unwrap_or(VERSION_MAX),
            node_id: own.node.0,
            cluster_id: own.cluster.unwrap_or_default(),
            shards: own.shards.into(),
            nonce: runtime::random_bytes(),
            refusal: (version.is_none() || purpose.is_none()).then(|| unsupported.to_string()),
        };
        handshake.send_greeting(&challenge, policy).await?;
        let (Some(version), Some(purpose)) = (version, purpose) else {
            handshake.close().await;
            return Err(unsupported);
        };
        if policy.encrypts(version, purpose, peer_asks) {
            handshake.encrypt(Pacing::OnShard(pacer), holds).await?;
        }
        // The listener proves first only in version 0, whose nodes know one secret.
        let offered = secret.candidates().next_back().expect("there is a secret");
        let checked = if handshake.exchange_proofs(version, offered).await? {
            check(own, &peer)
        } else {
            Err(Error::SecretMismatch)
        };
        let refusal = checked.as_ref().err().map(ToString::to_string);
        handshake.send(&Verdict { refusal }).await?;
        if let Err(error) = checked {
            handshake.close().await;
            return Err(error);
        }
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

/// Returns the frame with which a listener that cannot run [`admit`] responds to a greeting. The
/// other node fails with [`Error::Refused`]. Nothing authenticates the reason.
pub fn refusal_frame(own: NodeId, reason: String) -> Vec<u8> {
    let body = encoded(&Challenge {
        version: VERSION_MAX,
        node_id: own.0,
        cluster_id: [0; 16],
        shards: 1,
        nonce: [0; 16],
        refusal: Some(reason),
    });
    let length = i32::try_from(body.len()).expect("a reason is short");
    [&length.to_be_bytes()[..], &body].concat()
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
        known_peer: None,
    }
}

/// Checks that the node IDs differ, and that the cluster IDs match if both nodes have one.
fn check(own: &Identity, peer: &Identity) -> Result<(), Error> {
    let node = peer.node;
    if node == own.node {
        return Err(Error::DuplicateNodeId { node });
    }
    let expects_member = peer.known_peer == Some(own.node);
    match (own.cluster, peer.cluster) {
        (Some(own), Some(other)) if own != other => Err(Error::ClusterMismatch {
            node,
            expects_member,
        }),
        _ => Ok(()),
    }
}

/// A connection during its handshake.
struct Handshake<'a> {
    reader: FrameReader,
    writer: ChunkWriter,
    secret: &'a Secret,
    side: Side,
    /// What the proofs cover: both greetings, and then both public keys if there are any.
    transcript: Vec<Bytes>,
}

impl<'a> Handshake<'a> {
    fn new(connection: Connection, secret: &'a Secret, side: Side) -> Result<Self, Error> {
        connection.set_dead_peer_timeout(SILENCE_MAX)?;
        let (reader, writer) = connection.split();
        Ok(Self {
            reader,
            writer,
            secret,
            side,
            transcript: Vec::new(),
        })
    }

    /// Sends [`Hello`] or [`Challenge`]. A byte of flags follows, which version 0 ignores.
    async fn send_greeting<M: Structure>(&mut self, message: &M, policy: Policy) -> io::Result<()> {
        let flags = if policy.encrypts_records {
            ENCRYPT_RECORDS
        } else {
            0
        };
        let body = Bytes::from([&encoded(message)[..], &[flags]].concat());
        self.transcript.push(body.clone());
        self.send_frame(body).await
    }

    /// Returns the peer's greeting, and whether it asks for records to be encrypted.
    async fn receive_greeting<M: Structure>(&mut self) -> Result<(M, bool), Error> {
        let frame = self.receive_frame().await?;
        let (message, flags) = decode(&frame, VERSION_MIN)?;
        self.transcript.push(frame);
        Ok((
            message,
            flags.first().is_some_and(|it| it & ENCRYPT_RECORDS != 0),
        ))
    }

    /// Starts TLS. Whoever relays between two sessions must use a key of their own in each, so the
    /// two nodes end up with different transcripts.
    async fn encrypt(
        &mut self,
        pacing: Pacing<'_>,
        holds: impl FnMut(ByteCount),
    ) -> Result<(), Error> {
        let (cipher, own) = self.secret.cipher(self.side)?;
        runtime::paced_handshake(&mut self.reader, &mut self.writer, cipher, pacing, holds).await?;
        let peer = self.reader.peer_credential().ok_or(Error::NotAPeer)?.into();
        self.transcript.extend(match self.side {
            Side::Dialer => [own, peer],
            Side::Listener => [peer, own],
        });
        Ok(())
    }

    /// Returns whether the peer knows the secret.
    ///
    /// The dialer proves it first, so that a stranger who connects gets nothing to test guesses
    /// against. In version 0, the listener does. The first proof uses `offered`, and the second
    /// uses the secret that has matched the first.
    async fn exchange_proofs(
        &mut self,
        version: i16,
        offered: Candidate<'_>,
    ) -> Result<bool, Error> {
        let (other, is_first) = match self.side {
            Side::Dialer => (Side::Listener, version >= ENCRYPTED_VERSION),
            Side::Listener => (Side::Dialer, version < ENCRYPTED_VERSION),
        };
        if is_first {
            let proof = offered.prove(self.side, &self.transcript);
            self.send(&Proof { proof }).await?;
        }
        let received: Proof = self.receive().await?;
        let mut candidates = self.secret.candidates();
        let matched = candidates.find(|it| it.accepts(other, &self.transcript, &received.proof));
        if !is_first {
            // From an empty proof, the peer learns that the secrets differ, but nothing about ours.
            let proof = matched.map(|it| it.prove(self.side, &self.transcript));
            let proof = proof.unwrap_or_default();
            self.send(&Proof { proof }).await?;
        }
        Ok(matched.is_some())
    }

    /// Closes without a reset, which could make the peer lose the reason for its refusal.
    async fn close(mut self) {
        if self.writer.close().await.is_ok() {
            let discard = async { while let Ok(Some(_)) = self.reader.bytes().await {} };
            let _timed_out = runtime::timeout(LINGER_MAX, discard).await;
        }
    }

    async fn send<M: Structure>(&mut self, message: &M) -> io::Result<()> {
        self.send_frame(encoded(message)).await
    }

    async fn receive<M: Structure>(&mut self) -> Result<M, Error> {
        Ok(decode(&self.receive_frame().await?, VERSION_MIN)?.0)
    }

    async fn send_frame(&mut self, body: Bytes) -> io::Result<()> {
        queue_frame(&mut self.writer, [Chunk::Memory(body)]);
        self.writer.flush().await
    }

    async fn receive_frame(&mut self) -> Result<Bytes, Error> {
        let frame = self.reader.frame(HANDSHAKE_SIZE_MAX).await;
        frame.map_err(|_| Error::NotAPeer)?.ok_or(Error::NotAPeer)
    }
}

fn encoded<M: Structure>(message: &M) -> Bytes {
    let body = encode(message, VERSION_MIN);
    body.expect("the lowest version can encode the handshake")
        .into_bytes()
}
