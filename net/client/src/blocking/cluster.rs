//! The client's handle to a cluster, which holds its metadata and connects to nodes on demand.

use std::collections::BTreeMap;
use std::time::Duration;

use types::name::host_and_port;
use types::{ErrorCode, Monotonic, NodeId};
use wire::Call;
use wire::api::ApiKey;

use super::exchange::{CallId, ClusterOptions, Event, Exchange, LinkKey};
use super::retries::{Attempts, Retries, Setback};
use crate::error::{BrokerError, Error};
use crate::metadata::{self, Metadata};

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// The first reachable address among the bootstrap addresses and the known brokers.
    Any,
    /// The node that accepts admin requests.
    Controller,
    /// A specific broker, which must be in the metadata.
    Node(NodeId),
}

#[derive(Debug)]
pub struct Cluster {
    bootstrap: Vec<String>,
    metadata: Metadata,
    exchange: Exchange,
    retries: Retries,
    /// Whether an attempt of [`Self::repeat`] is running, whose own calls are not repeated.
    is_in_attempt: bool,
    /// The number of calls that have lost their request, by the key of the API.
    lost_requests: BTreeMap<i16, u64>,
    /// Whether a node has accepted a connection only after the bootstrap link was closed.
    is_short_of_connections: bool,
}

/// Where the next attempt of a call goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Routing {
    SamePeer,
    /// The attempt chooses its node from new metadata.
    Failover,
}

impl Cluster {
    /// Returns the addresses that were given to [`Self::connect`].
    pub fn bootstrap(&self) -> &[String] {
        &self.bootstrap
    }

    /// Connects to the first reachable `host:port` in `bootstrap` and fetches the list of brokers.
    /// If no address is reachable, returns the error for the last one.
    pub fn connect(bootstrap: &[&str], options: ClusterOptions) -> Result<Self, Error> {
        let mut cluster = Self {
            bootstrap: bootstrap
                .iter()
                .map(|&address| address.to_owned())
                .collect(),
            metadata: Metadata::default(),
            exchange: Exchange::new(options),
            retries: Retries::default(),
            is_in_attempt: false,
            lost_requests: BTreeMap::new(),
            is_short_of_connections: false,
        };
        cluster.refresh(Some(&[]), false)?;
        Ok(cluster)
    }

    /// Returns the cached metadata.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    pub fn options(&self) -> &ClusterOptions {
        self.exchange.options()
    }

    /// Returns the current time on this client's monotonic clock.
    pub fn now(&self) -> Monotonic {
        self.exchange.now()
    }

    /// Refreshes the metadata for the brokers and the named topics, or for all topics if `names` is
    /// `None`. Errors for individual topics are recorded in [`Metadata::refused`] instead of being
    /// returned.
    pub fn refresh(&mut self, names: Option<&[&str]>, auto_create: bool) -> Result<(), Error> {
        let response = self.call(Peer::Any, &metadata::request(names, auto_create))?;
        let refusal = BrokerError::check(response.error_code, None);
        refusal.map_err(|refusal| Error::refused("Metadata", refusal))?;
        self.metadata.update(response);
        Ok(())
    }

    /// Polls the metadata until the topic exists and at least one of its partitions has a leader.
    /// If `auto_create` is set, the broker may create the topic.
    ///
    /// Fails with the broker's last error if that error is permanent or `topic_timeout` expires.
    pub fn await_topic(&mut self, name: &str, auto_create: bool) -> Result<(), Error> {
        let deadline = self.now().after(self.options().topic_timeout);
        loop {
            self.refresh(Some(&[name]), auto_create)?;
            let refusal = self.metadata.refused.get(name).cloned();
            let known = self.metadata.topics.get(name);
            let has_leader = |index| self.metadata.leader(name, index).is_some();
            if known.is_some_and(|topic| topic.partitions.iter().any(|it| has_leader(it.index))) {
                return Ok(());
            }
            let is_permanent = refusal.as_ref().is_some_and(|refusal| {
                // An unknown topic is only worth waiting for if the request auto-creates it.
                let unknown = refusal.known() == Some(ErrorCode::UnknownTopicOrPartition);
                !refusal.is_retriable() || (unknown && !auto_create)
            });
            if is_permanent || self.now() > deadline {
                let without_leader = ErrorCode::LeaderNotAvailable.into();
                return Err(Error::refused(name, refusal.unwrap_or(without_leader)));
            }
            self.pause();
        }
    }

    /// Polls the metadata until the partition has a leader or no longer exists. Fails with
    /// `LEADER_NOT_AVAILABLE` if `topic_timeout` expires first.
    pub fn await_leader(&mut self, name: &str, partition: i32) -> Result<(), Error> {
        let deadline = self.now().after(self.options().topic_timeout);
        loop {
            let exists = self.metadata.partition(name, partition).is_some();
            if !exists || self.metadata.leader(name, partition).is_some() {
                return Ok(());
            }
            if self.now() > deadline {
                let subject = format!("{name} partition {partition}");
                return Err(Error::refused(
                    subject,
                    ErrorCode::LeaderNotAvailable.into(),
                ));
            }
            self.pause();
            self.refresh(Some(&[name]), false)?;
        }
    }

    /// Runs `calls` with another policy for lost connections. Use this if the caller has a deadline
    /// or retries of its own, or if a broker that is down is the answer.
    pub fn with_retries<T>(&mut self, retries: Retries, calls: impl FnOnce(&mut Self) -> T) -> T {
        let usual = std::mem::replace(&mut self.retries, retries);
        let result = calls(self);
        self.retries = usual;
        result
    }

    /// Returns how many requests of an API have been lost with their connections. If this has grown
    /// during a call, its response may reflect an earlier attempt, as `TOPIC_ALREADY_EXISTS` can.
    pub fn lost_requests(&self, key: ApiKey) -> u64 {
        self.lost_requests.get(&key.wire()).copied().unwrap_or(0)
    }

    /// Runs `attempt`, which chooses a node and calls it. Repeats all of it after a lost connection,
    /// and while the node is unreachable and other brokers could take over. Returns the last error
    /// once `failover_timeout` expires.
    pub fn with_failover<T>(
        &mut self,
        attempt: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.repeat(Routing::Failover, attempt)
    }

    /// Repeats `attempt` for as long as [`Attempts`] allows. All blocking calls pass through here.
    fn repeat<T>(
        &mut self,
        routing: Routing,
        mut attempt: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if std::mem::replace(&mut self.is_in_attempt, true) {
            return attempt(self);
        }
        // A relay has no connection to lose, and reports its refusals as I/O errors.
        let retries = match self.options().relay {
            Some(_) => Retries::Never,
            None => self.retries,
        };
        let mut attempts = Attempts::new(retries, self.now(), self.options().failover_timeout);
        let result = loop {
            let lost_before = self.lost_total();
            let error = match attempt(self) {
                Ok(value) => break Ok(value),
                Err(error) => error,
            };
            let setback = match error.is_connection_lost() {
                true if self.lost_total() > lost_before => Setback::LostRequest,
                true => Setback::LostEarly,
                false if error.is_node_unreachable() => Setback::Unreachable,
                false => break Err(error),
            };
            let may_fail_over = routing == Routing::Failover && self.metadata.brokers.len() > 1;
            if !attempts.goes_on(self.now(), setback, may_fail_over) {
                break Err(error);
            }
            self.pause();
            if routing == Routing::Failover
                && let Err(error) = self.refresh(Some(&[]), false)
                && !error.is_connection_lost()
                && !(error.is_node_unreachable() && attempts.is_awaiting_restart())
            {
                break Err(error);
            }
        };
        self.is_in_attempt = false;
        result
    }

    fn lost_total(&self) -> u64 {
        self.lost_requests.values().sum()
    }

    /// Returns whether another broker could still take over before the deadline.
    pub(super) fn may_fail_over(&self, deadline: Monotonic) -> bool {
        self.metadata.brokers.len() > 1 && self.now() < deadline
    }

    /// Sleeps for the retry backoff. Responses that arrive in the meantime are queued.
    pub fn pause(&mut self) {
        self.exchange.pause(self.options().retry_backoff);
    }

    /// Closes all connections. The next request opens a new one.
    pub(super) fn disconnect(&mut self) {
        self.exchange.close_all();
    }

    /// Sends a request and waits for its response. Other responses are queued for
    /// [`Self::receive`].
    ///
    /// If the connection is lost, the request is repeated on a new one, for which the call waits up
    /// to `failover_timeout`. The broker may thus execute a request twice, and a caller to whom that
    /// matters consults [`Self::lost_requests`] or opts out with [`Self::with_retries`].
    ///
    /// Fails if the peer is unreachable from the start, keeps closing the connection or does not
    /// respond in time, or if the response is malformed.
    pub fn call<C: Call>(&mut self, peer: Peer, message: &C) -> Result<C::Response, Error> {
        self.call_at_most(peer, message, i16::MAX)
    }

    /// Like [`Self::call`], but uses a version no higher than `version_max`.
    pub fn call_at_most<C: Call>(
        &mut self,
        peer: Peer,
        message: &C,
        version_max: i16,
    ) -> Result<C::Response, Error> {
        self.repeat(Routing::SamePeer, |cluster| {
            let link = cluster.connect_to(peer)?;
            let response = cluster.exchange.call(link, message, version_max);
            if response.as_ref().is_err_and(Error::is_connection_lost) {
                *cluster.lost_requests.entry(C::KEY.wire()).or_default() += 1;
            }
            response
        })
    }

    /// Returns the highest version of an API that both this client and the peer support. Fails if
    /// there is no such version or the peer is unreachable.
    pub fn version(&mut self, peer: Peer, key: ApiKey) -> Result<i16, Error> {
        self.repeat(Routing::SamePeer, |cluster| {
            let link = cluster.connect_to(peer)?;
            // The connection may have closed right after a login.
            if !cluster.exchange.is_linked(link) {
                return Err(Error::NotConnected);
            }
            let version = cluster.exchange.version(link, key);
            version.ok_or(Error::UnsupportedApi { key })
        })
    }

    /// Sends a request in a version no higher than `version_max`, without waiting.
    /// [`Self::receive`] returns the result later, unless this call fails. The caller handles a
    /// lost connection, because only it knows the order of its requests.
    pub fn send<C: Call>(
        &mut self,
        peer: Peer,
        message: &C,
        version_max: i16,
    ) -> Result<CallId, Error> {
        let link = self.connect_to(peer)?;
        self.exchange.send(link, message, version_max)
    }

    /// Like [`Self::send`], but uses the connection of `earlier`, and fails if that has closed.
    pub(super) fn send_behind<C: Call>(
        &mut self,
        earlier: CallId,
        message: &C,
        version_max: i16,
    ) -> Result<CallId, Error> {
        let link = self.exchange.link_of(earlier)?;
        self.exchange.send(link, message, version_max)
    }

    /// Sends a request for which the broker sends no response.
    pub fn send_without_response<C: Call>(
        &mut self,
        peer: Peer,
        message: &C,
        version_max: i16,
    ) -> Result<(), Error> {
        let link = self.connect_to(peer)?;
        self.exchange
            .send_without_response(link, message, version_max)
    }

    /// Waits up to `wait` for the next event, and closes links whose requests have timed out.
    pub fn receive(&mut self, wait: Duration) -> Option<Event> {
        self.exchange.receive(wait)
    }

    /// Connects to the peer unless a link to it is already open.
    fn connect_to(&mut self, peer: Peer) -> Result<LinkKey, Error> {
        let node = match peer {
            Peer::Any => None,
            Peer::Controller => self.metadata.controller,
            Peer::Node(node) => Some(node),
        };
        if self.exchange.is_linked(node) {
            return Ok(node);
        }
        if node.is_none()
            && self.is_short_of_connections
            && let Some(link) = self.exchange.idle_link()
        {
            return Ok(link);
        }
        let addresses = match node {
            None => {
                let known = self.metadata.brokers.values();
                let known = known.map(|endpoint| host_and_port(&endpoint.host, endpoint.port));
                self.bootstrap.iter().cloned().chain(known).collect()
            }
            Some(node) => {
                let endpoint = self.metadata.brokers.get(&node);
                let endpoint = endpoint.ok_or(Error::UnknownNode { node })?;
                vec![host_and_port(&endpoint.host, endpoint.port)]
            }
        };
        let mut failure = Error::InvalidAddress {
            address: String::new(),
        };
        for address in addresses {
            if !is_host_and_port(&address) {
                failure = Error::InvalidAddress { address };
                continue;
            }
            match self.open(node, &address) {
                Ok(()) => return Ok(node),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// If a node closes a new connection, it may allow only one from this address. An operator must
    /// still be able to raise that limit, so the bootstrap link makes room.
    fn open(&mut self, key: LinkKey, address: &str) -> Result<(), Error> {
        let opened = self.exchange.open(key, address);
        if opened.as_ref().is_err_and(Error::is_connection_lost)
            && self.options().relay.is_none()
            && self.exchange.close_idle_bootstrap()
        {
            self.pause();
            self.exchange.open(key, address)?;
            self.is_short_of_connections = true;
            return Ok(());
        }
        opened
    }
}

fn is_host_and_port(address: &str) -> bool {
    let parts = address.rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_host_and_port() {
        for good in ["localhost:9092", "[::1]:1", "10.0.0.1:65535"] {
            assert!(is_host_and_port(good), "{good}");
        }
        for bad in [
            "",
            "localhost",
            ":9092",
            "localhost:",
            "localhost:65536",
            "a:b",
        ] {
            let connected = Cluster::connect(&[bad], ClusterOptions::default());
            assert!(
                matches!(connected, Err(Error::InvalidAddress { .. })),
                "{bad}"
            );
        }
        assert_eq!(host_and_port("::1", 9092), "[::1]:9092");
        assert_eq!(host_and_port("host", 9092), "host:9092");
    }

    #[test]
    fn a_failed_connection_reports_the_address() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        let error = Cluster::connect(&[&address], ClusterOptions::default()).unwrap_err();
        assert_eq!(error.to_string(), format!("cannot connect to {address}"));
    }

    #[test]
    fn connecting_to_a_silent_broker_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let options = ClusterOptions {
            connect_timeout: Duration::from_millis(100),
            ..ClusterOptions::default()
        };
        let error = Cluster::connect(&[&address], options).unwrap_err();
        assert!(matches!(error, Error::TimedOut { .. }), "{error}");
    }
}
