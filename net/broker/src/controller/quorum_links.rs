//! Sends Raft messages to other nodes, over one connection per node.
//!
//! Messages are dropped while there is no connection. A node whose process has exited refuses the
//! next connection immediately, so the quorum learns of it without waiting for an election timeout.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use peer::{Connected, Purpose, queue_frame};
use runtime::{Chunk, Either, LocalQueue, Queue, TaskGroup, race};
use types::limits::FRAME_SIZE_MAX;
use types::{NodeId, ShardId, VoterId};

use super::quorum::MessageQueue;
use crate::causes::with_causes;
use crate::rpc::{Dialer, is_refused};

/// The maximum number of queued messages per node.
const QUEUED_MAX: usize = 1_024;

const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

type SendQueue = LocalQueue<(VoterId, Vec<u8>)>;

/// The outgoing Raft connections of this node.
pub(crate) struct QuorumLinks {
    own: VoterId,
    dialer: Rc<Dialer>,
    /// Receives the members whose process has exited.
    exited: Rc<LocalQueue<VoterId>>,
    to_nodes: RefCell<BTreeMap<NodeId, Rc<SendQueue>>>,
    tasks: TaskGroup,
}

impl QuorumLinks {
    pub(crate) fn new(own: VoterId, dialer: Rc<Dialer>, exited: Rc<LocalQueue<VoterId>>) -> Self {
        Self {
            own,
            dialer,
            exited,
            to_nodes: RefCell::default(),
            tasks: TaskGroup::new(),
        }
    }

    /// Sends the messages in `outbox` until it is closed.
    pub(crate) async fn run(self: Rc<Self>, outbox: Rc<MessageQueue>) {
        while let Some((to, message)) = outbox.pop().await {
            // Raft keeps addressing this node's previous disk until it has been replaced as a
            // voter.
            if to.node() == self.own.node() {
                continue;
            }
            let link = self.link(to.node());
            let _lost = link.try_push((to, message));
        }
    }

    fn link(self: &Rc<Self>, node: NodeId) -> Rc<SendQueue> {
        let mut to_nodes = self.to_nodes.borrow_mut();
        let link = to_nodes.entry(node).or_insert_with(|| {
            let link = Rc::new(SendQueue::new(QUEUED_MAX));
            let (links, queued) = (Rc::clone(self), Rc::clone(&link));
            self.tasks.spawn(Queue::Latency, async move {
                links.serve(node, &queued).await;
            });
            link
        });
        Rc::clone(link)
    }

    async fn serve(&self, node: NodeId, queued: &SendQueue) {
        let mut is_logged = false;
        while let Some(first) = queued.pop().await {
            let (to, _) = first;
            let dialed = self.dialer.dial(node, Purpose::Quorum, ShardId(0)).await;
            match dialed {
                Ok(connected) => {
                    is_logged = false;
                    self.send_all(connected, first, queued).await;
                    if self.dialer.has_exited(node).await {
                        let _full = self.exited.try_push(to);
                    }
                }
                Err(error) => {
                    if !is_logged && !is_refused(&error) {
                        let reason = with_causes(&error);
                        tracing::warn!(%node, reason, "cannot connect to a node of the controller quorum");
                        is_logged = true;
                    }
                    if is_refused(&error) {
                        let _full = self.exited.try_push(to);
                    }
                    runtime::sleep(RECONNECT_BACKOFF).await;
                }
            }
            // Drop stale messages. Raft retransmits those that still matter.
            while queued.try_pop().is_some() {}
        }
    }

    /// Sends messages until the connection ends.
    async fn send_all(&self, connected: Connected, first: (VoterId, Vec<u8>), queued: &SendQueue) {
        let Connected {
            mut reader,
            mut writer,
            ..
        } = connected;
        let mut next = Some(first);
        loop {
            let message = match next.take() {
                Some(message) => message,
                // The peer never writes on this connection, so a completed read means that it has
                // ended.
                None => match race(reader.frame(FRAME_SIZE_MAX), queued.pop()).await {
                    Either::Right(Some(message)) => message,
                    Either::Right(None) | Either::Left(_) => return,
                },
            };
            self.queue(&mut writer, message);
            while let Some(message) = queued.try_pop() {
                self.queue(&mut writer, message);
            }
            if writer.flush().await.is_err() {
                return;
            }
        }
    }

    fn queue(&self, writer: &mut runtime::ChunkWriter, (_, message): (VoterId, Vec<u8>)) {
        let from = Bytes::copy_from_slice(&self.own.get().to_be_bytes());
        queue_frame(writer, [Chunk::Memory(from), Chunk::Memory(message.into())]);
    }
}
