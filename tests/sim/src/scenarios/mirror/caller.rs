//! What the clients of a mirror run add to the harness's caller.

use std::net::SocketAddr;
use std::ops::Deref;
use std::rc::Rc;

use client::admin::PartitionKey;
use mirror::Side;
use types::NodeId;
use wire::Call;

use super::state::{Site, State};
use crate::harness::caller::{self, Client};
use crate::harness::context::ClientContext;
use crate::harness::link::pause;

/// The state of the run, for a client of one cluster.
#[derive(Clone)]
pub(super) struct Sided {
    pub(super) state: Rc<State>,
    pub(super) side: Side,
    /// The node that gets the fetches instead of the leader.
    pub(super) replica: Option<NodeId>,
}

impl Deref for Sided {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl Client for Sided {
    fn context(&self) -> &ClientContext {
        &self.context
    }

    fn addresses(&self) -> &[SocketAddr] {
        &self.site(self.side).brokers
    }
}

pub(super) type Caller = caller::Caller<Sided>;

impl Caller {
    pub(super) fn site(&self) -> &Site {
        self.state.site(self.state.side)
    }

    pub(super) fn trace(&self, what: &str) {
        let what = format!("{:?}: {what}", self.state.side);
        self.state.context.trace(runtime::now(), &what);
    }

    /// Waits until the cluster's clients may work, and then counts as busy until [`Self::rest`].
    pub(super) async fn begin(&mut self) {
        while !self.site().is_open.get() {
            pause(&mut self.rng, 20, 200).await;
        }
        self.site().busy.update(|count| count + 1);
    }

    pub(super) async fn rest(&mut self, most_ms: u64) {
        self.site().busy.update(|count| count - 1);
        pause(&mut self.rng, 1, most_ms).await;
    }

    pub(super) async fn call_leader<C: Call>(
        &mut self,
        key: &PartitionKey,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let (leader, _) = self.site().leadership(key)?;
        self.call(leader, request, version_max).await
    }
}
