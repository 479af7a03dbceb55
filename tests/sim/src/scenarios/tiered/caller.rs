//! A client's connections to the nodes. Every request is sent once.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use wire::Call;

use super::state::State;
use crate::harness::link::{Link, pause};
use crate::rng::Rng;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(super) struct Caller {
    pub(super) state: Rc<State>,
    pub(super) rng: Rng,
    links: BTreeMap<i32, Link>,
}

impl Caller {
    pub(super) fn new(state: &Rc<State>, rng: Rng) -> Self {
        Self {
            state: Rc::clone(state),
            rng,
            links: BTreeMap::new(),
        }
    }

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

    pub(super) async fn back_off(&mut self) {
        pause(&mut self.rng, 5, 100).await;
    }

    /// Returns `None` if there is no response in time.
    pub(super) async fn call<C: Call>(
        &mut self,
        node: i32,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let (link, context) = (self.links.remove(&node), &self.state.context);
        let address = *context.brokers.get(usize::try_from(node - 1).ok()?)?;
        let exchange = async {
            let mut link = match link {
                Some(link) => link,
                None => Link::dial_at(context, address, i16::MAX).await.ok()?,
            };
            let response = link.call_at_most(context, request, version_max).await;
            Some((link, response.ok()?))
        };
        let exchanged = runtime::timeout(REQUEST_TIMEOUT, Box::pin(exchange));
        let (link, response) = exchanged.await.ok()??;
        self.links.insert(node, link);
        Some(response)
    }

    pub(super) async fn call_any<C: Call>(&mut self, request: &C) -> Option<C::Response> {
        let nodes: Vec<i32> = (1..=self.state.plan.nodes).collect();
        let node = self.rng.pick(&nodes);
        self.call(node, request, i16::MAX).await
    }

    /// Repeats a request until the state shows its effect.
    pub(super) async fn insist<C: Call>(&mut self, request: &C, is_done: impl Fn(&State) -> bool) {
        while !is_done(&self.state) {
            self.call_any(request).await;
            self.back_off().await;
        }
    }
}
