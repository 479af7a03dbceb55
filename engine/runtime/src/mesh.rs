//! Bounded request-response channels between the shards of a node.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use types::ShardId;

use crate::contract::PeerGone;

backend_enum! { pub(crate) MeshBackend<Q, R> of Mesh }

/// One shard's endpoint of the mesh, which sends and receives requests. Clones share the endpoint.
///
/// 1. Requests from one shard to another arrive in the order in which they were enqueued.
/// 2. A shard that stops receiving requests blocks only its own callers.
/// 3. A shard can call itself like any other shard.
pub struct Mesh<Q: Send + 'static, R: Send + 'static>(pub(crate) MeshBackend<Q, R>);

impl<Q: Send + 'static, R: Send + 'static> Mesh<Q, R> {
    /// Returns the ID of the local shard.
    pub fn id(&self) -> ShardId {
        on_backend!(&self.0, MeshBackend, mesh => mesh.id())
    }

    /// Returns the number of shards in the node.
    pub fn shards(&self) -> u16 {
        on_backend!(&self.0, MeshBackend, mesh => mesh.shards())
    }

    /// Returns whether a shard's load is low enough to take more work.
    ///
    /// Panics if there is no such shard.
    pub fn has_capacity(&self, to: ShardId) -> bool {
        assert!(to.0 < self.shards(), "there is no shard {to}");
        on_backend!(&self.0, MeshBackend, mesh => mesh.has_capacity(to))
    }

    /// Returns whether a shard can take one more connection, and counts that connection toward its
    /// load.
    ///
    /// Panics if there is no such shard.
    pub fn try_admit(&self, to: ShardId) -> bool {
        assert!(to.0 < self.shards(), "there is no shard {to}");
        on_backend!(&self.0, MeshBackend, mesh => mesh.try_admit(to))
    }

    /// Enqueues a request for a shard, waiting while the queue is full, and returns a future for
    /// the response. The request's order is fixed once this returns.
    ///
    /// Panics if there is no such shard.
    pub async fn call(&self, to: ShardId, request: Q) -> Reply<R> {
        assert!(to.0 < self.shards(), "there is no shard {to}");
        Reply(
            on_backend!(&self.0, MeshBackend as ReplyBackend, mesh => mesh.call(to, request).await),
        )
    }

    /// Like [`Self::call`], but the response is discarded on the other shard, so it does not wake
    /// this one.
    pub async fn notify(&self, to: ShardId, request: Q) {
        assert!(to.0 < self.shards(), "there is no shard {to}");
        on_backend!(&self.0, MeshBackend, mesh => mesh.notify(to, request).await);
    }

    /// Waits for the next request. Returns `None` once this endpoint is closed and drained.
    ///
    /// Only one task per shard may call this.
    pub async fn incoming(&self) -> Option<(ShardId, Q, Responder<R>)> {
        let (from, request);
        let responder = on_backend!(&self.0, MeshBackend as ResponderBackend, mesh => {
            let responder;
            (from, request, responder) = mesh.incoming().await?;
            responder
        });
        Some((from, request, Responder(responder)))
    }

    /// Stops accepting requests. Later calls to this shard fail with [`PeerGone`].
    pub fn close(&self) {
        on_backend!(&self.0, MeshBackend, mesh => mesh.close());
    }
}

impl<Q: Send + 'static, R: Send + 'static> Clone for Mesh<Q, R> {
    fn clone(&self) -> Self {
        Self(on_backend!(&self.0, MeshBackend as MeshBackend, mesh => mesh.clone()))
    }
}

impl<Q: Send + 'static, R: Send + 'static> fmt::Debug for Mesh<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Mesh({} of {})", self.id(), self.shards())
    }
}

backend_enum! { ReplyBackend<R> of Reply }

/// A future for the response to a call.
///
/// Dropping it does not cancel the request.
#[must_use = "a reply resolves only when it is awaited"]
pub struct Reply<R: Send + 'static>(ReplyBackend<R>);

impl<R: Send + 'static> Future for Reply<R> {
    type Output = Result<R, PeerGone>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        on_backend!(&mut self.0, ReplyBackend, reply => Pin::new(reply).poll(context))
    }
}

backend_enum! { ResponderBackend<R> of Responder }

/// Sends the response to one request. Any task on the receiving shard may do so, at any later time.
///
/// Dropping it without responding fails the call with [`PeerGone`].
#[must_use = "dropping a responder fails the call with `PeerGone`"]
pub struct Responder<R: Send + 'static>(ResponderBackend<R>);

impl<R: Send + 'static> Responder<R> {
    /// Sends the response. It is discarded if the caller has stopped waiting.
    pub fn respond(self, response: R) {
        on_backend!(self.0, ResponderBackend, responder => responder.respond(response));
    }
}
