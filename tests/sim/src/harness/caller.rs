//! A client that keeps one connection to each node, and finds leaders and coordinators. It sends
//! every request once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use client::admin;
use types::{Monotonic, NodeId};
use wire::Call;
use wire::api::ApiKey;
use wire::messages::{find_coordinator, metadata};

use super::context::ClientContext;
use super::link::{Link, LinkError, pause};
use crate::rng::Rng;

/// The timeout for a connection, and the default for a response.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The last version of Fetch and Metadata that takes topic names.
pub(crate) const NAMES_VERSION_MAX: i16 = 12;

/// What a caller needs from the state that the clients of a scenario share.
pub(crate) trait Client {
    fn context(&self) -> &ClientContext;

    /// Returns the addresses of the nodes, in the order of their IDs.
    fn addresses(&self) -> &[SocketAddr] {
        &self.context().brokers
    }

    /// Judges a connection that a node has closed.
    fn judge_disconnect(&self, _disconnect: &Disconnect) {}
}

impl<S: Client> Client for Rc<S> {
    fn context(&self) -> &ClientContext {
        S::context(self)
    }

    fn addresses(&self) -> &[SocketAddr] {
        S::addresses(self)
    }

    fn judge_disconnect(&self, disconnect: &Disconnect) {
        S::judge_disconnect(self, disconnect);
    }
}

/// The loss of a connection during a request.
pub(crate) struct Disconnect {
    pub(crate) node: NodeId,
    pub(crate) request: ApiKey,
    /// The latest time at which the connection is known to have worked.
    pub(crate) worked: Monotonic,
    /// Its last request that got a response.
    pub(crate) previous: Option<ApiKey>,
}

/// The destination of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Route {
    Node(NodeId),
    /// The leader of a topic's partition.
    Leader(&'static str, i32),
    Group(String),
    /// The coordinator of a transactional ID.
    Transactions(String),
}

/// The connection could not be opened, so no request can have been executed.
#[derive(Debug)]
pub(crate) struct NotSent;

struct Connection {
    link: Link,
    worked: Monotonic,
    previous: Option<ApiKey>,
}

/// Each scenario adds its own methods to the caller for its type of state.
pub(crate) struct Caller<S> {
    pub(crate) state: S,
    pub(crate) rng: Rng,
    /// The timeout for each response.
    pub(crate) request_timeout: Duration,
    dial_timeout: Duration,
    connections: BTreeMap<NodeId, Connection>,
    routes: BTreeMap<Route, NodeId>,
}

impl<S: Client + Clone> Caller<S> {
    pub(crate) fn new(state: &S, rng: Rng) -> Self {
        Self {
            state: state.clone(),
            rng,
            request_timeout: REQUEST_TIMEOUT,
            dial_timeout: REQUEST_TIMEOUT,
            connections: BTreeMap::new(),
            routes: BTreeMap::new(),
        }
    }

    /// Returns `None` if there is no response in time.
    pub(crate) async fn call<C: Call>(
        &mut self,
        node: NodeId,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let sent = self.pipeline(node, std::slice::from_ref(request), version_max, 0);
        Box::pin(sent).await.ok()?.pop()
    }

    /// Like [`Self::call`], with one timeout for the connection and the response together.
    pub(crate) async fn call_within<C: Call>(
        &mut self,
        node: NodeId,
        request: &C,
        timeout: Duration,
    ) -> Option<C::Response> {
        let usual = (self.dial_timeout, self.request_timeout);
        (self.dial_timeout, self.request_timeout) = (timeout, timeout);
        let response = runtime::timeout(timeout, self.call(node, request, i16::MAX)).await;
        (self.dial_timeout, self.request_timeout) = usual;
        response.ok()?
    }

    /// Sends a request to a random node.
    pub(crate) async fn call_any<C: Call>(&mut self, request: &C) -> Option<C::Response> {
        let node = self.any_node();
        self.call(node, request, i16::MAX).await
    }

    /// Returns the response only if it `succeeds`. Otherwise the next call looks for the route's
    /// node again.
    pub(crate) async fn call_route<C: Call>(
        &mut self,
        route: Route,
        (request, version_max): (&C, i16),
        succeeds: impl FnOnce(&C::Response) -> bool,
    ) -> Option<C::Response> {
        let node = Box::pin(self.find(route.clone())).await?;
        let response = self.call(node, request, version_max).await.filter(succeeds);
        if response.is_none() {
            self.forget(route);
        }
        response
    }

    /// Sends requests up to `gap_max_ms` apart without waiting for their responses. Returns the
    /// responses that arrive before the connection is lost.
    pub(crate) async fn pipeline<C: Call>(
        &mut self,
        node: NodeId,
        requests: &[C],
        version_max: i16,
        gap_max_ms: u64,
    ) -> Result<Vec<C::Response>, NotSent> {
        let mut connection = match self.connections.remove(&node) {
            Some(connection) => connection,
            None => self.dial(node).await.ok_or(NotSent)?,
        };
        let (began, mut responses) = (runtime::now(), Vec::new());
        let (context, rng, link) = (self.state.context(), &mut self.rng, &mut connection.link);
        link.set_request_timeout(self.request_timeout);
        let exchange = async {
            for (index, request) in requests.iter().enumerate() {
                if index > 0 {
                    pause(rng, 0, gap_max_ms).await;
                }
                link.send_at_most(context, request, version_max).await?;
            }
            for _ in requests {
                responses.push(link.receive::<C>(context).await?);
            }
            Ok(())
        };
        match exchange.await {
            Ok(()) => {
                (connection.worked, connection.previous) = (began, Some(C::KEY));
                self.connections.insert(node, connection);
            }
            Err(LinkError::Io(_)) => self.state.judge_disconnect(&Disconnect {
                node,
                request: C::KEY,
                worked: connection.worked,
                previous: connection.previous,
            }),
            Err(_) => {}
        }
        Ok(responses)
    }

    async fn dial(&self, node: NodeId) -> Option<Connection> {
        let worked = runtime::now();
        let address = *(self.state.addresses()).get(usize::try_from(node.0 - 1).ok()?)?;
        let dialled = Box::pin(Link::dial_at(self.state.context(), address, i16::MAX));
        let link = runtime::timeout(self.dial_timeout, dialled).await;
        Some(Connection {
            link: link.ok()?.ok()?,
            worked,
            previous: None,
        })
    }

    /// Makes the next request to a node use this connection.
    pub(crate) fn adopt(&mut self, node: NodeId, link: Link) {
        let connection = Connection {
            link,
            worked: runtime::now(),
            previous: None,
        };
        self.connections.insert(node, connection);
    }

    /// Gives up the connection for a route without closing it. The next request opens another.
    pub(crate) fn abandon(&mut self, route: impl Into<Route>) -> Option<Link> {
        let node = self.routes.get(&route.into())?;
        Some(self.connections.remove(node)?.link)
    }

    /// Closes every connection, so that a stale one cannot make the next request fail.
    pub(crate) fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Returns a route's node. Asks a random node for it unless it is known.
    pub(crate) async fn find(&mut self, route: impl Into<Route>) -> Option<NodeId> {
        let route = route.into();
        let node = match (&route, self.routes.get(&route)) {
            (&Route::Node(node), _) | (_, Some(&node)) => return Some(node),
            (&Route::Leader(topic, index), None) => {
                NodeId(self.describe((topic, index)).await?.leader_id)
            }
            (Route::Group(id), None) => self.coordinator(find_coordinator::KEY_GROUP, id).await?,
            (Route::Transactions(id), None) => {
                (self.coordinator(find_coordinator::KEY_TRANSACTION, id)).await?
            }
        };
        self.routes.insert(route, node);
        Some(node)
    }

    /// Makes the next request look for the route's node again.
    pub(crate) fn forget(&mut self, route: impl Into<Route>) {
        self.routes.remove(&route.into());
    }

    async fn coordinator(&mut self, key_type: i8, id: &str) -> Option<NodeId> {
        let request = find_coordinator::Request {
            key_type,
            ..admin::find_coordinator(id, i16::MAX)
        };
        admin::coordinator_found(self.call_any(&request).await?).ok()
    }

    /// Asks a random node for a topic's metadata.
    pub(crate) async fn describe_topic(&mut self, topic: &str) -> Option<metadata::Topic> {
        let (node, request) = (
            self.any_node(),
            client::metadata::request(Some(&[topic]), false),
        );
        let mut response = self.call(node, &request, NAMES_VERSION_MAX).await?;
        response.topics.pop().filter(|it| it.error_code == 0)
    }

    pub(crate) async fn describe(
        &mut self,
        (topic, index): (&str, i32),
    ) -> Option<metadata::Partition> {
        let mut partitions = self.describe_topic(topic).await?.partitions.into_iter();
        partitions.find(|it| it.partition_index == index)
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        (1..)
            .map(NodeId)
            .take(self.state.addresses().len())
            .collect()
    }

    pub(crate) fn any_node(&mut self) -> NodeId {
        let nodes = self.nodes();
        self.rng.pick(&nodes)
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| items[self.rng.index(items.len())].clone())
    }

    pub(crate) async fn back_off(&mut self) {
        pause(&mut self.rng, 5, 100).await;
    }
}
