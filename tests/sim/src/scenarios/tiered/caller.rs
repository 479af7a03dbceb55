//! What the clients of a tiered run add to the harness's caller.

use std::rc::Rc;

use wire::Call;

use super::state::State;
use crate::harness::caller::{self, Client};
use crate::harness::context::ClientContext;
use crate::harness::link::pause;

pub(super) type Caller = caller::Caller<Rc<State>>;

impl Client for State {
    fn context(&self) -> &ClientContext {
        &self.context
    }
}

impl Caller {
    /// Waits until clients may work, and then counts as busy until [`Self::rest`].
    pub(super) async fn begin(&mut self) {
        while !self.state.is_open.get() {
            pause(&mut self.rng, 20, 200).await;
        }
        self.state.busy.update(|count| count + 1);
    }

    pub(super) async fn rest(&mut self) {
        self.state.busy.update(|count| count - 1);
        self.back_off().await;
    }

    /// Repeats a request until the state shows its effect.
    pub(super) async fn insist<C: Call>(&mut self, request: &C, is_done: impl Fn(&State) -> bool) {
        while !is_done(&self.state) {
            self.call_any(request).await;
            self.back_off().await;
        }
    }
}
