//! Finds the address of another node and opens an authenticated connection to it.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use controller::Image;
use controller::image::LEVEL_SECURITY;
use peer::{Connected, Error, Identity, Policy, Purpose};
use runtime::Resolver;
use types::{Monotonic, NodeId, ShardId};

use super::settings::ClusterSettings;
use crate::mutants::{Mutant, is_on};

/// The number of connection attempts when probing whether a node's process has exited.
const PROBE_ATTEMPTS: u32 = 5;
const PROBE_BACKOFF: Duration = Duration::from_millis(5);

/// The "Connection Attempt Delay" of RFC 8305. After this time, the next attempt starts in
/// parallel.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// A host name or IP address, and a port.
pub(crate) type HostPort = (String, u16);

type Registry = Box<dyn Fn(NodeId) -> Option<HostPort>>;

/// Connects one shard to other nodes.
pub struct Dialer {
    settings: Arc<ClusterSettings>,
    identity: Cell<Identity>,
    image: Rc<RefCell<Image>>,
    /// If set, this looks up registered addresses instead of `image`.
    registry: OnceCell<Registry>,
    /// The metadata level on the node's disk, which matters while `image` is still empty.
    stored_level: Cell<u16>,
    /// The address that each node gave in its last introduction.
    introduced: RefCell<BTreeMap<NodeId, HostPort>>,
    /// The address of the last successful connection to each node.
    reached: RefCell<BTreeMap<NodeId, SocketAddr>>,
    /// The result of the last lookup of each node's registered address.
    resolved: RefCell<BTreeMap<NodeId, (HostPort, Vec<SocketAddr>)>>,
    /// The nodes about which [`Self::note_version`] has warned.
    unencrypted: RefCell<BTreeSet<NodeId>>,
    /// The last time that each node refused a connection with [`hung_refusal`].
    hung: RefCell<BTreeMap<NodeId, Monotonic>>,
    resolver: Resolver,
}

impl Dialer {
    pub fn new(
        settings: Arc<ClusterSettings>,
        identity: Identity,
        image: Rc<RefCell<Image>>,
    ) -> Self {
        Self {
            settings,
            identity: Cell::new(identity),
            image,
            registry: OnceCell::new(),
            stored_level: Cell::new(0),
            introduced: RefCell::default(),
            reached: RefCell::default(),
            resolved: RefCell::default(),
            unencrypted: RefCell::default(),
            hung: RefCell::default(),
            resolver: Resolver::default(),
        }
    }

    pub fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    pub fn identity(&self) -> Identity {
        self.identity.get()
    }

    /// Returns what this node requires of a new connection. At the security level, every node can
    /// encrypt, so none may connect without.
    pub(crate) fn policy(&self) -> Policy {
        let level = self.image.borrow().level().max(self.stored_level.get());
        Policy {
            requires_encryption: self.settings.is_secured || level >= LEVEL_SECURITY,
            encrypts_records: self.settings.encrypts_records,
            version_max: self.settings.version_max,
        }
    }

    /// Logs a connection to a node whose release cannot encrypt.
    pub(crate) fn note_version(&self, node: NodeId, version: i16) {
        if version < peer::ENCRYPTED_VERSION && self.unencrypted.borrow_mut().insert(node) {
            tracing::warn!(%node, "connections to a node are not encrypted until it is upgraded");
        }
    }

    /// Records the ID of the cluster that the node has bootstrapped or joined.
    pub(crate) fn set_cluster(&self, cluster: [u8; 16]) {
        let identity = self.identity.get();
        let cluster = Some(cluster);
        self.identity.set(Identity {
            cluster,
            ..identity
        });
    }

    /// Sets the source of registered addresses. It replaces the shard's image, which is empty until
    /// the logs are open.
    pub(crate) fn use_registry(&self, registry: impl Fn(NodeId) -> Option<HostPort> + 'static) {
        self.registry.get_or_init(|| Box::new(registry));
    }

    /// Records the metadata level that the node knows before it has found its quorum.
    pub(crate) fn set_stored_level(&self, level: u16) {
        self.stored_level.set(level);
    }

    /// Records the address from a node's introduction.
    pub(crate) fn introduce(&self, node: NodeId, host: String, port: u16) {
        self.introduced.borrow_mut().insert(node, (host, port));
    }

    /// Returns all known addresses of a node. Any of them may be outdated.
    fn addresses(&self, node: NodeId) -> Vec<HostPort> {
        let listed = self.settings.voters.iter().find(|voter| voter.node == node);
        let listed = listed.map(|it| (it.address.host().to_owned(), it.address.port()));
        let registered = self.registered(node);
        let introduced = self.introduced.borrow().get(&node).cloned();
        let known = [listed, registered, introduced].into_iter().flatten();
        if is_on(Mutant::OneAddressDialed) {
            return known.take(1).collect();
        }
        // The last good address comes first, since it needs no DNS lookup.
        let reached = self.reached_at(node);
        let mut addresses = Vec::from_iter(reached.map(|it| (it.ip().to_string(), it.port())));
        for address in known {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    fn registered(&self, node: NodeId) -> Option<HostPort> {
        match self.registry.get() {
            Some(registry) => registry(node),
            None => registered_address(&self.image.borrow(), node),
        }
    }

    /// Returns whether the metadata has the node at this address. Any other address, such as a
    /// mistake in `quorum.voters`, may belong to another cluster's node with the same ID.
    fn is_registered_at(&self, node: NodeId, address: SocketAddr) -> bool {
        let resolved = self.resolved.borrow();
        resolved.get(&node).is_some_and(|(name, found)| {
            found.contains(&address) && self.registered(node).as_ref() == Some(name)
        })
    }

    fn reached_at(&self, node: NodeId) -> Option<SocketAddr> {
        self.reached.borrow().get(&node).copied()
    }

    /// Connects to a shard of a node, at whichever of its addresses responds first.
    ///
    /// If all fail, returns the error of the last good address, or else the most informative error.
    pub(crate) async fn dial(
        &self,
        node: NodeId,
        purpose: Purpose,
        shard: ShardId,
    ) -> Result<Connected, Error> {
        let reached = self.reached_at(node);
        let (tried, errors) = (RefCell::new(BTreeSet::new()), RefCell::new(Vec::new()));
        let try_address = async |address: SocketAddr| {
            let dialed = self.dial_at(address, node, purpose, shard).await;
            let failed = |error| errors.borrow_mut().push((Some(address) == reached, error));
            dialed.map_err(failed).ok()
        };
        let try_host = async |name: HostPort| {
            let found = self.resolver.resolve(&name.0, name.1).await;
            let failed = |error: io::Error| errors.borrow_mut().push((false, error.into()));
            let mut found = found.map_err(failed).ok()?;
            if self.registered(node).as_ref() == Some(&name) {
                let entry = (name, found.clone());
                self.resolved.borrow_mut().insert(node, entry);
            }
            found.retain(|&address| tried.borrow_mut().insert(address));
            first_success(found.into_iter().map(&try_address).collect()).await
        };
        let attempts = self.addresses(node).into_iter().map(&try_host).collect();
        if let Some(connected) = first_success(attempts).await {
            return Ok(connected);
        }
        let rank = |(is_reached, error): &(bool, Error)| {
            let has_responded = !matches!(error, Error::Io(_) | Error::TimedOut);
            (*is_reached, has_responded, !is_refused(error))
        };
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "its address is not known").into();
        let error = errors.take().into_iter().max_by_key(rank);
        Err(error.map_or_else(unknown, |(_, error)| error))
    }

    async fn dial_at(
        &self,
        address: SocketAddr,
        node: NodeId,
        purpose: Purpose,
        shard: ShardId,
    ) -> Result<Connected, Error> {
        let identity = Identity {
            known_peer: self.is_registered_at(node, address).then_some(node),
            ..self.identity.get()
        };
        let secret = &self.settings.secret;
        // Boxed to keep the futures of callers small, since they rarely need to connect.
        let dialed = Box::pin(peer::dial(
            address,
            &identity,
            secret,
            self.policy(),
            purpose,
            shard,
        ));
        let dialed = dialed.await;
        if matches!(&dialed, Err(Error::Refused { reason }) if *reason == hung_refusal(node)) {
            self.hung.borrow_mut().insert(node, runtime::now());
        }
        let connected = dialed?;
        self.hung.borrow_mut().remove(&node);
        if connected.peer.node != node {
            let other = connected.peer.node;
            let text = format!("expected node {node} at {address}, but found node {other}");
            return Err(io::Error::other(text).into());
        }
        self.reached.borrow_mut().insert(node, address);
        self.note_version(node, connected.version);
        Ok(connected)
    }

    /// Returns the nodes that have reported a hang of shard 0 within `time`. Such a report is not
    /// authenticated, so it may only explain why a node is silent.
    pub(crate) fn hung_nodes(&self, time: Duration) -> Vec<NodeId> {
        let mut hung = self.hung.borrow_mut();
        hung.retain(|_, at| runtime::now().since(*at) < time);
        hung.keys().copied().collect()
    }

    /// Probes whether a node's process has exited, which shows as a refused connection. This cannot
    /// detect the loss of a whole machine.
    pub async fn has_exited(&self, node: NodeId) -> bool {
        let (purpose, shard) = (Purpose::Quorum, ShardId(0));
        for _ in 0..PROBE_ATTEMPTS {
            // Outdated addresses and DNS lookups must not delay a failover.
            let dialed = match self.reached_at(node) {
                Some(address) => self.dial_at(address, node, purpose, shard).await,
                None => self.dial(node, purpose, shard).await,
            };
            match dialed {
                Ok(_) => return false,
                Err(error) if is_refused(&error) => return true,
                // The kernel may still be tearing down the process.
                Err(_) => runtime::sleep(PROBE_BACKOFF).await,
            }
        }
        false
    }
}

/// Returns the registered address at which other nodes reach a broker.
pub(crate) fn registered_address(image: &Image, node: NodeId) -> Option<HostPort> {
    let endpoint = image.broker(node)?.internal_endpoints.first()?;
    Some((endpoint.host.clone(), endpoint.port))
}

/// Returns the reason with which a node refuses other nodes while its shard 0 is hung.
pub(crate) fn hung_refusal(node: NodeId) -> String {
    format!("shard 0 of node {node} does not run")
}

/// Returns whether the connection was refused, which means that the node's process has exited.
pub(crate) fn is_refused(error: &Error) -> bool {
    matches!(error, Error::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Returns the result of the first attempt that succeeds. Each one starts when an earlier one
/// fails, or after [`ATTEMPT_DELAY`].
async fn first_success<T, F: Future<Output = Option<T>>>(attempts: Vec<F>) -> Option<T> {
    let mut waiting = attempts.into_iter();
    let mut running: Vec<Pin<Box<F>>> = Vec::new();
    loop {
        running.extend(waiting.next().map(Box::pin));
        if running.is_empty() {
            return None;
        }
        let next_result = poll_fn(|context| {
            for index in 0..running.len() {
                if let Poll::Ready(result) = running[index].as_mut().poll(context) {
                    drop(running.remove(index));
                    return Poll::Ready(result);
                }
            }
            Poll::Pending
        });
        let result = if waiting.len() == 0 {
            next_result.await
        } else {
            let result = runtime::timeout(ATTEMPT_DELAY, next_result).await;
            result.unwrap_or(None)
        };
        if result.is_some() {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use config::NodeConfig;
    use runtime::{Listener, Mesh};

    use super::*;

    static HUNG_LOOKUPS: AtomicUsize = AtomicUsize::new(0);

    /// The name `two` has two addresses. Lookups of other names never return.
    fn look_up(host: &str) -> io::Result<Vec<IpAddr>> {
        if host == "two" {
            return Ok([2, 1].map(|it| Ipv4Addr::new(127, 0, 0, it).into()).into());
        }
        HUNG_LOOKUPS.fetch_add(1, Ordering::Relaxed);
        loop {
            std::thread::park();
        }
    }

    fn identity(node: i32) -> Identity {
        Identity {
            node: NodeId(node),
            cluster: None,
            shards: 1,
            known_peer: None,
        }
    }

    /// Blocks the threads for computations until the result is dropped.
    async fn occupy_helper_threads() -> Vec<std::sync::mpsc::Sender<()>> {
        let mut senders = Vec::new();
        for is_background in [false, false, true] {
            let (sender, receiver) = std::sync::mpsc::channel();
            senders.push(sender);
            let block = move || receiver.recv().unwrap_err();
            let queue = runtime::Queue::Latency;
            if is_background {
                runtime::spawn(queue, runtime::in_background(block)).detach();
            } else {
                runtime::spawn(queue, runtime::offload(block)).detach();
            }
        }
        runtime::yield_now().await;
        senders
    }

    #[test]
    fn a_node_is_reached_at_the_second_address_of_a_name_while_lookups_and_helpers_hang() {
        let test = |_: Mesh<(), ()>| async {
            let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
            let port = listener.local_addr().port();
            let voters = format!("quorum.voters=1@one:1,2@silent:{port},3@mute:{port}");
            let config = NodeConfig::parse("", &["node.id=1".to_owned(), voters]).unwrap();
            let settings = Arc::new(ClusterSettings::with_secret(&config, "secret").unwrap());
            let dialer = Dialer {
                resolver: Resolver::with(look_up),
                ..Dialer::new(Arc::clone(&settings), identity(1), Rc::default())
            };
            let dial = |node| dialer.dial(NodeId(node), Purpose::Calls, ShardId(0));
            for node in [2, 3, 2, 3] {
                let dialed = runtime::timeout(Duration::from_millis(10), dial(node)).await;
                assert!(dialed.is_err());
            }
            // Both helper threads would be blocked now if they ran the lookups.
            runtime::offload(|| ()).await;

            // Leases depend on the handshake, so it must not wait for a helper thread either.
            let _busy = occupy_helper_threads().await;
            dialer.introduce(NodeId(2), "two".to_owned(), port);
            let admitted = runtime::spawn(runtime::Queue::Latency, async move {
                let accepted = listener.accept().await.unwrap();
                let (own, policy, pacer) = (identity(2), Policy::default(), runtime::Pacer::new());
                let admitted =
                    peer::admit(accepted, &own, &settings.secret, policy, &pacer, |_| {});
                let admitted = admitted.await;
                admitted.unwrap().peer
            });
            assert_eq!(dial(2).await.unwrap().peer, identity(2));
            assert_eq!(admitted.await, identity(1));
            assert!(HUNG_LOOKUPS.load(Ordering::Relaxed) <= 2);
        };
        runtime::launch(&runtime::testing::launch_options(), test).unwrap();
    }
}
