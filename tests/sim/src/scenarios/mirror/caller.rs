//! A client's connections to the nodes of one cluster. Every request is sent once.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, PartitionKey};
use mirror::Side;
use wire::Call;
use wire::messages::find_coordinator;

use super::state::{Site, State};
use crate::harness::link::{Link, pause};
use crate::rng::Rng;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A key type of FindCoordinator, with a group or a transactional ID.
pub(super) type Coordinated<'a> = (i8, &'a str);

pub(super) struct Caller {
    pub(super) state: Rc<State>,
    pub(super) side: Side,
    pub(super) rng: Rng,
    links: BTreeMap<i32, Link>,
    coordinators: BTreeMap<(i8, String), i32>,
}

impl Caller {
    pub(super) fn new(state: &Rc<State>, side: Side, rng: Rng) -> Self {
        Self {
            state: Rc::clone(state),
            side,
            rng,
            links: BTreeMap::new(),
            coordinators: BTreeMap::new(),
        }
    }

    pub(super) fn site(&self) -> &Site {
        self.state.site(self.side)
    }

    pub(super) fn trace(&self, what: &str) {
        let what = format!("{:?}: {what}", self.side);
        self.state.trace(runtime::now(), &what);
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

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| items[self.rng.index(items.len())].clone())
    }

    /// Returns `None` if there is no response in time.
    pub(super) async fn call<C: Call>(
        &mut self,
        node: i32,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let address = *self.site().brokers.get(usize::try_from(node - 1).ok()?)?;
        let (link, context) = (self.links.remove(&node), &self.state.context);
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
        let nodes: Vec<i32> = (1..).take(self.site().brokers.len()).collect();
        let node = self.rng.pick(&nodes);
        self.call(node, request, i16::MAX).await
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

    /// Returns the response only if it `succeeds`. Otherwise the next call looks for the
    /// coordinator again.
    pub(super) async fn call_coordinator<C: Call>(
        &mut self,
        (key_type, name): Coordinated<'_>,
        (request, version_max): (&C, i16),
        succeeds: impl FnOnce(&C::Response) -> bool,
    ) -> Option<C::Response> {
        let key = (key_type, name.to_owned());
        let node = if let Some(node) = self.coordinators.remove(&key) {
            node
        } else {
            let find = find_coordinator::Request {
                key_type,
                ..admin::find_coordinator(name, i16::MAX)
            };
            admin::coordinator_found(self.call_any(&find).await?)
                .ok()?
                .0
        };
        let response = self.call(node, request, version_max).await;
        let response = response.filter(succeeds)?;
        self.coordinators.insert(key, node);
        Some(response)
    }
}
