//! RPCs to other nodes, over one connection per node.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use peer::{Caller, Purpose};
use runtime::LogRateLimiter;
use types::{NodeId, ShardId};
use wire::cluster::calls::{CallRejection, NodeCall, decode_response, encode_call};

use super::dialer::Dialer;

/// The reason why an RPC failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("the node cannot be reached")]
    Unreachable(#[from] peer::Error),
    /// The request may or may not have been executed.
    #[error("the connection to the node was lost")]
    Lost,
    #[error("the node did not respond in time")]
    TimedOut,
    #[error("the node is not the controller")]
    NotController,
    /// The other node rejected the request.
    #[error("{reason}")]
    Refused { reason: String },
    #[error("the node's response cannot be decoded")]
    Malformed,
}

impl From<CallRejection> for CallError {
    fn from(rejection: CallRejection) -> Self {
        match rejection {
            CallRejection::NotController => Self::NotController,
            CallRejection::Refused(reason) => Self::Refused { reason },
        }
    }
}

/// An RPC client that keeps one connection to each node.
pub struct RpcClient {
    dialer: Rc<Dialer>,
    callers: RefCell<BTreeMap<NodeId, Rc<Caller>>>,
}

impl RpcClient {
    pub fn new(dialer: Rc<Dialer>) -> Self {
        Self {
            dialer,
            callers: RefCell::default(),
        }
    }

    pub(crate) fn dialer(&self) -> &Rc<Dialer> {
        &self.dialer
    }

    /// Sends a request to a node and waits up to `timeout` for the response.
    pub async fn call<C: NodeCall>(
        &self,
        node: NodeId,
        call: &C,
        timeout: Duration,
    ) -> Result<C::Response, CallError> {
        let result = runtime::timeout(timeout, self.call_without_timeout(node, call)).await;
        if result.is_err() {
            self.disconnect(node);
        }
        result.unwrap_or(Err(CallError::TimedOut))
    }

    /// Makes the next call to a node open a new connection: a node that does not respond may come
    /// back with another address.
    pub(crate) fn disconnect(&self, node: NodeId) {
        self.callers.borrow_mut().remove(&node);
    }

    async fn call_without_timeout<C: NodeCall>(
        &self,
        node: NodeId,
        call: &C,
    ) -> Result<C::Response, CallError> {
        let caller = self.caller(node).await?;
        let version = caller.version();
        let request = encode_call(call, version).map_err(|error| CallError::Refused {
            reason: format!("the node's release does not support the request: {error}"),
        })?;
        let response = caller.call(request).await.map_err(|_| CallError::Lost)?;
        let response = decode_response(&response, version).map_err(|_| CallError::Malformed)?;
        Ok(response?)
    }

    /// Returns the connection to a node, opening one if necessary.
    pub async fn caller(&self, node: NodeId) -> Result<Rc<Caller>, CallError> {
        let cached = self.callers.borrow().get(&node).map(Rc::clone);
        if let Some(cached) = cached.filter(|cached| !cached.is_lost()) {
            return Ok(cached);
        }
        let connected = self.dialer.dial(node, Purpose::Calls, ShardId(0)).await?;
        let caller = Rc::new(Caller::new(connected));
        self.callers.borrow_mut().insert(node, Rc::clone(&caller));
        Ok(caller)
    }
}

/// The most reasons that [`PeerWarnings`] logs in a minute. A stranger can vary them at will.
const REASONS_MAX: usize = 10;

/// Logs one kind of warning about other nodes, with each reason once a minute.
pub(crate) struct PeerWarnings {
    message: &'static str,
    rate_limiter: LogRateLimiter,
    /// The reasons that were logged in this minute.
    logged: RefCell<BTreeSet<String>>,
}

impl PeerWarnings {
    pub(crate) fn new(message: &'static str) -> Self {
        Self {
            message,
            rate_limiter: LogRateLimiter::default(),
            logged: RefCell::default(),
        }
    }

    pub(crate) fn warn(&self, node: &dyn std::fmt::Display, reason: String) {
        let mut logged = self.logged.borrow_mut();
        if self.rate_limiter.is_due() {
            logged.clear();
        }
        if logged.len() < REASONS_MAX && !logged.contains(&reason) {
            tracing::warn!(%node, reason, "{}", self.message);
            logged.insert(reason);
        }
    }
}
