//! Accepts client connections on shard 0, and distributes them to the shards.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::{Accepted, Listener, LogRateLimiter, Queue, Semaphore, Task, TaskGroup};
use server::{Acceptor, ConnectionPermit, Endpoint, IncomingConnection, ProxyGate, ProxyPlace};

use super::endpoints::evict_oldest;
use super::worker::Worker;
use crate::shard::{Charge, Terms};

/// As in Kafka, a connection above `connection_creation_rate` waits for at most this time, and is
/// closed if its address is still above the rate then.
const RATE_DELAY_MAX: Duration = Duration::from_secs(1);

/// The number of connections that wait in that way. Further ones are closed at once.
const DELAYED_MAX: u64 = 64;

/// The state that the listeners of a node share.
struct Entrance {
    node: Rc<Worker>,
    acceptor: Rc<Acceptor>,
    gate: ProxyGate,
    delayed: Semaphore,
    rate_warnings: LogRateLimiter,
    /// Whether there can be connections that have not authenticated, and may have to make room.
    can_evict: bool,
}

/// Accepts connections on all listeners. Dropping the returned tasks closes the listeners.
pub(super) fn accept_all(
    node: &Rc<Worker>,
    acceptor: &Rc<Acceptor>,
    listeners: Vec<Listener>,
    endpoints: &[Arc<Endpoint>],
    connections: &Rc<TaskGroup>,
) -> Vec<Task<()>> {
    let entrance = Rc::new(Entrance {
        node: Rc::clone(node),
        acceptor: Rc::clone(acceptor),
        gate: ProxyGate::default(),
        delayed: Semaphore::new(DELAYED_MAX),
        rate_warnings: LogRateLimiter::default(),
        can_evict: endpoints.iter().any(|it| it.is_secured()),
    });
    let start = |(listener, endpoint)| {
        let accepting =
            Rc::clone(&entrance).accept(listener, Arc::clone(endpoint), Rc::clone(connections));
        runtime::spawn(Queue::Latency, accepting)
    };
    listeners.into_iter().zip(endpoints).map(start).collect()
}

impl Entrance {
    async fn accept(
        self: Rc<Self>,
        listener: Listener,
        endpoint: Arc<Endpoint>,
        connections: Rc<TaskGroup>,
    ) {
        loop {
            let accepted = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::error!(%error, "the listener failed: no new connections are accepted");
                    return;
                }
            };
            let (entrance, endpoint) = (Rc::clone(&self), Arc::clone(&endpoint));
            if endpoint.proxies.is_empty() {
                let incoming = IncomingConnection::on(accepted, endpoint);
                if let Some(permit) = self.admit(&incoming).await {
                    connections.spawn(Queue::Latency, entrance.serve(incoming, permit));
                    continue;
                }
            } else {
                let place = self.gate.enter(&endpoint, accepted.peer_addr().ip()).await;
                let is_refused = place.is_refused();
                let serving = entrance.serve_proxied(accepted, endpoint, place);
                if is_refused {
                    // In a task of its own, it would keep a descriptor that no limit counts.
                    Box::pin(serving).await;
                } else {
                    connections.spawn(Queue::Latency, serving);
                }
            }
            // Yield, so that a flood of refused connections cannot monopolize the shard.
            runtime::yield_if_due().await;
        }
    }

    async fn serve_proxied(
        self: Rc<Self>,
        accepted: Accepted,
        endpoint: Arc<Endpoint>,
        place: ProxyPlace,
    ) {
        let reading = (self.node.server).read_proxy_header(accepted, endpoint, &place);
        if let Some(incoming) = Box::pin(reading).await
            && let Some(permit) = Box::pin(self.admit(&incoming)).await
        {
            drop(place);
            self.serve(incoming, permit).await;
        }
    }

    /// Applies the connection limits. Returns `None` if the connection must be closed.
    async fn admit(&self, incoming: &IncomingConnection) -> Option<ConnectionPermit> {
        let (shard, services) = (&self.node.shard, &self.node.services);
        let evict = async || self.can_evict && evict_oldest(&services.sharded).await;
        let permit = self.acceptor.admit(incoming.peer_addr(), evict).await?;
        if shard.is_clustered() && shard.health().hung_shard().is_some() {
            // The supervisor would close the connection in a moment.
            self.acceptor.closed(permit);
            return None;
        }
        Some(permit)
    }

    /// Charges a connection to `connection_creation_rate`. Fails with the time until there is room.
    fn count_connection(&self, address: IpAddr) -> Result<(), Duration> {
        let Some(quota) = self.node.shard.image().address_quota(address) else {
            return Ok(());
        };
        let charge = Charge {
            quota,
            amount: 1.0,
            terms: Terms::UnlessInDebt,
        };
        // Only this shard accepts, so it has the buckets of all addresses.
        self.node.services.usage.charge(charge).map(drop)
    }

    /// Delays a connection above its address's rate, and returns whether it may be served then.
    async fn await_rate(&self, address: IpAddr, debt: Duration) -> bool {
        if let Some(_place) = self.delayed.try_acquire(1) {
            // The millisecond covers the rounding of the debt.
            runtime::sleep(debt.min(RATE_DELAY_MAX) + Duration::from_millis(1)).await;
            if self.count_connection(address).is_ok() {
                return true;
            }
        }
        if self.rate_warnings.is_due() {
            tracing::warn!(from = %address, "an address is above its connection_creation_rate: closing its new connections");
        }
        false
    }

    async fn serve(self: Rc<Self>, incoming: Box<IncomingConnection>, permit: ConnectionPermit) {
        let address = incoming.peer_addr().ip();
        if let Err(debt) = self.count_connection(address)
            && !Box::pin(self.await_rate(address, debt)).await
        {
            drop(incoming);
        } else if permit.shard() == self.node.shard.id() {
            self.node.serve_connection(incoming).await;
        } else {
            self.node.hand_over(permit.shard(), incoming).await;
        }
        self.acceptor.closed(permit);
    }
}
