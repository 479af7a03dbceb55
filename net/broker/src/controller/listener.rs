//! The listener for connections from other nodes, which is separate from the client listeners.

use std::cell::RefCell;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf as _;
use peer::{Admitted, Connected, Error, Purpose};
use runtime::{Accepted, Either, Listener, Pacer, Queue, TaskGroup, race};
use sasl::Attempts;
use server::{Ticket, Unauthenticated};
use types::{ByteCount, VoterId};

use super::admission::{Admission, full_listener_reason};
use super::quorum::MessageQueue;
use super::rpc_service::NodeService;
use crate::causes::with_causes;
use crate::rpc::{Dialer, PeerWarnings};
use crate::shard::NodeHealth;

/// The limits on connections that have not proved the secret yet. The oldest is closed to make
/// room, so strangers cannot use up the connections of nodes.
const HANDSHAKES_MAX: usize = 1_024;
const HANDSHAKE_MEMORY_MAX: ByteCount = ByteCount::mib(16);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of a Raft message, plus the sender's ID.
const MESSAGE_SIZE_MAX: ByteCount = ByteCount(quorum::MESSAGE_SIZE_MAX.0 + 8);

/// Distributes replication connections to shards.
pub(crate) trait ReplicationSink {
    /// Hands a connection to the shard that the peer requested.
    fn adopt(&self, admitted: Admitted) -> impl Future<Output = ()>;
}

/// The internal listener of a node.
pub(crate) struct NodeListener<S> {
    dialer: Rc<Dialer>,
    service: Rc<NodeService>,
    inbox: Rc<MessageQueue>,
    shards: S,
    health: Arc<NodeHealth>,
    admission: RefCell<Admission>,
    connections: TaskGroup,
    handshakes: Unauthenticated,
    attempts: RefCell<Attempts>,
    pacer: Pacer,
    rejections: PeerWarnings,
}

impl<S: ReplicationSink + 'static> NodeListener<S> {
    pub(crate) fn new(
        dialer: Rc<Dialer>,
        service: Rc<NodeService>,
        inbox: Rc<MessageQueue>,
        shards: S,
        health: Arc<NodeHealth>,
    ) -> Rc<Self> {
        Rc::new(Self {
            dialer,
            service,
            inbox,
            shards,
            health,
            admission: RefCell::default(),
            connections: TaskGroup::new(),
            handshakes: Unauthenticated::new(HANDSHAKE_MEMORY_MAX, HANDSHAKE_TIMEOUT),
            attempts: RefCell::default(),
            pacer: Pacer::new(),
            rejections: PeerWarnings::new("refused another node"),
        })
    }

    /// Accepts connections until the listener fails.
    pub(crate) async fn serve(self: Rc<Self>, listener: Listener) {
        if self.dialer.settings().secret.is_short() {
            tracing::warn!(
                "the cluster secret has fewer than 32 characters and could be guessed: generate \
                 one with `openssl rand -hex 32`"
            );
        }
        loop {
            // An evicted handshake keeps its descriptor until its task has run.
            runtime::yield_if_due().await;
            let accepted = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::error!(%error, "the listener for other nodes failed");
                    return;
                }
            };
            if self.handshakes.count() >= HANDSHAKES_MAX {
                self.handshakes.evict_oldest();
            }
            let (node, ticket) = (Rc::clone(&self), self.handshakes.enter());
            self.connections.spawn(Queue::Latency, async move {
                let address = accepted.peer_addr();
                if let Err(error) = node.handle_connection(accepted, ticket).await {
                    // A node that exits resets its connections, which is no refusal.
                    if !is_reset(&error) {
                        node.rejections.warn(&address, with_causes(&error));
                    }
                    if let Error::ClusterMismatch {
                        node: other,
                        expects_member,
                    } = error
                    {
                        node.service.on_foreign_node(other, expects_member);
                    }
                }
            });
        }
    }

    async fn handle_connection(&self, accepted: Accepted, ticket: Ticket) -> Result<(), Error> {
        let admitting = Box::pin(self.admit(accepted, &ticket));
        let admitted = match race(pin!(ticket.ended()), admitting).await {
            Either::Left(_) => return Err(Error::TimedOut),
            Either::Right(admitted) => admitted?,
        };
        drop(ticket);
        self.dialer
            .note_version(admitted.peer.node, admitted.version);
        let slot = self.count(|it| it.admit(&admitted.peer, admitted.purpose));
        let Some(slot) = slot else {
            self.rejections
                .warn(&admitted.peer.node, full_listener_reason());
            return Ok(());
        };
        let served = self.serve_connection(admitted).await;
        self.count(|it| it.release(&slot));
        served
    }

    fn count<T>(&self, change: impl FnOnce(&mut Admission) -> T) -> T {
        let mut admission = self.admission.borrow_mut();
        let result = change(&mut admission);
        self.health.set_listener_full(admission.is_full());
        result
    }

    async fn serve_connection(&self, admitted: Admitted) -> Result<(), Error> {
        match admitted.purpose {
            Purpose::Quorum => self.receive(admitted.into_connected()?).await,
            Purpose::Calls => {
                let node = admitted.peer.node;
                let connected = admitted.into_connected()?;
                self.service.connected(node);
                peer::serve_calls(connected, Rc::clone(&self.service)).await;
                self.service.disconnected(node).await;
            }
            Purpose::Replication | Purpose::Transactions | Purpose::Shares => {
                self.shards.adopt(admitted).await;
            }
        }
        Ok(())
    }

    /// Performs the handshake, which an address that keeps guessing the secret must queue for.
    async fn admit(&self, accepted: Accepted, ticket: &Ticket) -> Result<Admitted, Error> {
        let address = accepted.peer_addr().ip();
        let wait = self.attempts.borrow_mut().turn(address, runtime::now());
        let wait = wait.ok_or(Error::TimedOut)?;
        if !wait.is_zero() {
            runtime::sleep(wait).await;
        }
        let (identity, secret) = (self.dialer.identity(), &self.dialer.settings().secret);
        let (policy, holds) = (self.dialer.policy(), |size| ticket.charge(size));
        let admitted = peer::admit(accepted, &identity, secret, policy, &self.pacer, holds).await;
        if matches!(admitted, Err(Error::SecretMismatch)) {
            let limit = self.dialer.settings().failures_max;
            (self.attempts.borrow_mut()).count_failure(address, limit, runtime::now());
        }
        admitted
    }

    /// Receives Raft messages until the connection ends.
    async fn receive(&self, connected: Connected) {
        let Connected {
            peer, mut reader, ..
        } = connected;
        while let Ok(Some(mut frame)) = reader.frame(MESSAGE_SIZE_MAX).await {
            let from = frame.try_get_u64().ok().and_then(VoterId::from_number);
            let Some(from) = from.filter(|from| from.node() == peer.node) else {
                return;
            };
            // If the inbox is full, the message is dropped and Raft retransmits it.
            let _lost = self.inbox.try_push((from, frame.to_vec()));
        }
    }
}

fn is_reset(error: &Error) -> bool {
    // After a reset, getpeername(2) fails with ENOTCONN when the socket moves to another shard.
    matches!(error, Error::Io(it) if matches!(it.kind(), ConnectionReset | BrokenPipe | NotConnected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_after_the_handshake_is_no_refusal() {
        assert!(is_reset(&std::io::Error::from(NotConnected).into()));
        assert!(!is_reset(&Error::TimedOut));
    }
}
