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

use super::quorum::Messages;
use crate::causes::with_causes;
use crate::rpc::{Dialer, is_refused};

/// The maximum number of queued messages per node.
const WAITING_MAX: usize = 1_024;

const REDIAL_AFTER: Duration = Duration::from_millis(50);

type Waiting = LocalQueue<(VoterId, Vec<u8>)>;

/// The outgoing Raft connections of this node.
pub(crate) struct Links {
    own: VoterId,
    dialer: Rc<Dialer>,
    /// Receives the members whose process has exited.
    ended: Rc<LocalQueue<VoterId>>,
    to_nodes: RefCell<BTreeMap<NodeId, Rc<Waiting>>>,
    tasks: TaskGroup,
}

impl Links {
    pub(crate) fn new(own: VoterId, dialer: Rc<Dialer>, ended: Rc<LocalQueue<VoterId>>) -> Self {
        Self {
            own,
            dialer,
            ended,
            to_nodes: RefCell::default(),
            tasks: TaskGroup::new(),
        }
    }

    /// Sends the messages in `outbox` until it is closed.
    pub(crate) async fn carry(self: Rc<Self>, outbox: Rc<Messages>) {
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

    fn link(self: &Rc<Self>, node: NodeId) -> Rc<Waiting> {
        let mut to_nodes = self.to_nodes.borrow_mut();
        let link = to_nodes.entry(node).or_insert_with(|| {
            let link = Rc::new(Waiting::new(WAITING_MAX));
            let (all, waiting) = (Rc::clone(self), Rc::clone(&link));
            self.tasks.spawn(Queue::Latency, async move {
                all.serve(node, &waiting).await;
            });
            link
        });
        Rc::clone(link)
    }

    async fn serve(&self, node: NodeId, waiting: &Waiting) {
        let mut is_told = false;
        while let Some(first) = waiting.pop().await {
            let (to, _) = first;
            let dialled = self.dialer.dial(node, Purpose::Quorum, ShardId(0)).await;
            match dialled {
                Ok(connected) => {
                    is_told = false;
                    self.send_all(connected, first, waiting).await;
                    if self.dialer.has_ended(node).await {
                        let _full = self.ended.try_push(to);
                    }
                }
                Err(error) => {
                    if !is_told && !is_refused(&error) {
                        let reason = with_causes(&error);
                        tracing::warn!(%node, reason, "cannot connect to a node of the controller quorum");
                        is_told = true;
                    }
                    if is_refused(&error) {
                        let _full = self.ended.try_push(to);
                    }
                    runtime::sleep(REDIAL_AFTER).await;
                }
            }
            // Drop stale messages. Raft retransmits those that still matter.
            while waiting.try_pop().is_some() {}
        }
    }

    /// Sends messages until the connection ends.
    async fn send_all(&self, connected: Connected, first: (VoterId, Vec<u8>), waiting: &Waiting) {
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
                None => match race(reader.frame(FRAME_SIZE_MAX), waiting.pop()).await {
                    Either::Right(Some(message)) => message,
                    Either::Right(None) | Either::Left(_) => return,
                },
            };
            self.queue(&mut writer, message);
            while let Some(message) = waiting.try_pop() {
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
