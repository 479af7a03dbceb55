//! Finds the admin ports of nodes, and decides which of them may get credentials.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;
use std::{fmt, io};

use broker::causes::with_causes;
use client::admin::NodeListener;
use client::blocking::{Cluster, Peer, Retries, Socket};
use client::security::Security;
use sasl::Credentials;
use types::Secret;
use types::name::host_and_port;
use wire::messages::api_versions;

use crate::failure::Failure;
use crate::{http, port_owner};

/// The default timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The number of characters of an error response that a message quotes.
const REASON_LENGTH_MAX: usize = 200;

/// The name of the listener that is a node's admin port.
pub(crate) const ADMIN_LISTENER: &str = "ADMIN";

/// The admin port of a node.
#[derive(Clone, Debug)]
pub(crate) struct AdminPort {
    own: NodeListener,
    /// The other addresses of the same node, which tell where it runs.
    others: Vec<NodeListener>,
    /// The local users who may get credentials without TLS.
    users: BTreeSet<u32>,
}

impl AdminPort {
    /// Finds the admin port among a node's listeners. `known` has further `host:port` addresses of
    /// the node, and `users` is the result of [`trusted_users`].
    pub(crate) fn of(
        listeners: Vec<NodeListener>,
        known: &[String],
        users: &BTreeSet<u32>,
    ) -> Option<Self> {
        let (admin, mut others): (Vec<_>, Vec<_>) =
            (listeners.into_iter()).partition(|it| it.name == ADMIN_LISTENER);
        // A loopback address for other nodes says nothing about where a node runs.
        let internal = others.split_off(others.len().min(1));
        others.extend(internal.into_iter().filter(|it| !is_loopback(it)));
        others.extend(known.iter().filter_map(|it| listener_at(it)));
        let own = admin.into_iter().next()?;
        let users = users.clone();
        Some(Self { own, others, users })
    }

    /// Fails for a loopback address of another machine, which would lead to some other program.
    fn check_reachable(&self) -> Result<(), Failure> {
        if !is_loopback(&self.own) || self.others.iter().any(|it| is_local(&it.host)) {
            return Ok(());
        }
        let hint = "run this command there, or set admin.listen to an address of that machine";
        Err(format!("{self} is on the node's own machine; {hint}").into())
    }

    /// Returns whether a connection stays on this machine and ends at the node. Any local user can
    /// listen on a free port, for example if only the Kafka port is forwarded to this machine.
    fn is_private(&self, peer: SocketAddr) -> bool {
        let is_node =
            |it: &NodeListener| is_local(&it.host) && port_owner::is_same(it.port, peer.port());
        peer.ip().to_canonical().is_loopback()
            && port_owner::is_listening_at(peer)
            && port_owner::user(peer.port()).is_some_and(|it| self.users.contains(&it))
            && self.others.iter().any(is_node)
    }
}

impl fmt::Display for AdminPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_and_port(&self.own.host, self.own.port))
    }
}

/// Returns root, this user, and the local users whose brokers have just accepted a login. All ports
/// of a stopped node are free, so owning them proves nothing. `known` has the bootstrap addresses
/// if the cluster has only one node.
pub(crate) fn trusted_users(cluster: &mut Cluster, known: &[String]) -> BTreeSet<u32> {
    let mut users = BTreeSet::from([0, rustix::process::geteuid().as_raw()]);
    if !cluster.options().security.has_sasl() {
        return users;
    }
    let brokers = cluster.metadata().brokers.clone().into_iter();
    let mut peers: Vec<_> = brokers
        .map(|(node, it)| (Peer::Node(node), it.host, it.port))
        .collect();
    // With several addresses, it is not known which one has responded.
    if let [only] = known {
        peers.extend(listener_at(only).map(|it| (Peer::Any, it.host, it.port)));
    }
    for (peer, host, port) in peers {
        if is_local(&host)
            && let Some(user) = port_owner::user(port).filter(|it| !users.contains(it))
            // A retry could reach a later owner of the port.
            && cluster
                .with_retries(Retries::Never, |it| it.call_at_most(peer, &api_versions::Request::default(), 0))
                .is_ok()
        {
            users.insert(user);
        }
    }
    users
}

fn listener_at(address: &str) -> Option<NodeListener> {
    let (host, port) = address.rsplit_once(':')?;
    Some(NodeListener {
        name: String::new(),
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.parse().ok()?,
    })
}

fn is_loopback(listener: &NodeListener) -> bool {
    let address = listener.host.parse::<IpAddr>();
    address.map_or(listener.host == "localhost", |it| it.is_loopback())
}

/// Returns whether a host is this machine. Only its own addresses can be bound.
fn is_local(host: &str) -> bool {
    UdpSocket::bind((host, 0)).is_ok()
}

/// The TLS settings and the credentials for admin ports.
#[derive(Clone, Debug)]
pub(crate) struct AdminClient {
    security: Security,
    /// The timeout for connecting and for each read.
    timeout: Duration,
}

impl AdminClient {
    /// Creates a client that logs in as the cluster's client does.
    pub(crate) fn of(cluster: &Cluster) -> Self {
        Self {
            security: cluster.options().security.clone(),
            timeout: TIMEOUT,
        }
    }

    pub(crate) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the response body. Fails unless the status is 200.
    pub(crate) fn get(&self, address: &AdminPort, path: &str) -> Result<String, Failure> {
        match self.get_with_status(address, path)? {
            (200, body) => Ok(body),
            (status, body) => {
                let reason = body.lines().next().unwrap_or_default();
                let reason: String = reason.chars().take(REASON_LENGTH_MAX).collect();
                Err(format!("{address}: HTTP status {status}: {reason}").into())
            }
        }
    }

    /// Returns the status and the body of the response.
    pub(crate) fn get_with_status(
        &self,
        address: &AdminPort,
        path: &str,
    ) -> Result<(u16, String), Failure> {
        address.check_reachable()?;
        let first = self.request(address, path, &self.security);
        let Err(error) = first else {
            return first;
        };
        if !matches!(error.downcast_ref(), Some(client::Error::Tls { .. })) {
            return Err(error);
        }
        // An admin port may be without TLS even if the Kafka listener has it.
        let second = self.request(address, path, &Security::default());
        second.map_err(|_| with_causes(&*error).into())
    }

    fn request(
        &self,
        address: &AdminPort,
        path: &str,
        transport: &Security,
    ) -> Result<(u16, String), Failure> {
        let socket = Socket::connect(&address.to_string(), transport, self.timeout);
        let socket = socket.map_err(|error| match error {
            client::Error::Unreachable { source, .. } => format!("{address}: {source}").into(),
            other => Failure::from(other),
        })?;
        let peer = socket.tcp().peer_addr()?;
        let mut login = None;
        // Credentials never cross a network in the clear.
        if self.security.has_sasl() && (transport.has_tls() || address.is_private(peer)) {
            login = self.security.credentials()?.map(authorization);
        }
        socket.tcp().set_read_timeout(Some(self.timeout))?;
        http::get(socket, path, login.as_ref()).map_err(|error| match error {
            ureq::Error::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                format!("{address}: {error}").into()
            }
            ureq::Error::Io(_) | ureq::Error::Protocol(_) => {
                format!("{address}: not an HTTP response; does it use TLS?").into()
            }
            other => format!("{address}: {other}").into(),
        })
    }
}

fn authorization(credentials: Credentials) -> Secret {
    match credentials {
        Credentials::Plain { user, password } | Credentials::Scram { user, password, .. } => {
            sasl::oauth::basic_authorization(&user, password.expose())
        }
        Credentials::Bearer { token, .. } => Secret::new(format!("Bearer {}", token.expose())),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    fn listener(name: &str, host: &str, port: u16) -> NodeListener {
        let (name, host) = (name.to_owned(), host.to_owned());
        NodeListener { name, host, port }
    }

    /// Returns the request that a local admin port gets if the node's Kafka listener is `kafka`.
    fn request_head(kafka: NodeListener) -> Result<String, Failure> {
        request_head_trusting(kafka, rustix::process::geteuid().as_raw())
    }

    fn request_head_trusting(kafka: NodeListener, trusted: u32) -> Result<String, Failure> {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let admin = listener(
            ADMIN_LISTENER,
            "127.0.0.1",
            server.local_addr().unwrap().port(),
        );
        let port = AdminPort::of(vec![kafka, admin], &[], &BTreeSet::from([trusted])).unwrap();
        let echo = move || {
            let (stream, _) = server.accept().unwrap();
            let (mut reader, mut head) = (BufReader::new(&stream), String::new());
            while reader.read_line(&mut head).unwrap() > 2 {}
            write!(&stream, "HTTP/1.1 200 OK\r\n\r\n{head}").unwrap();
        };
        std::thread::Builder::new().spawn(echo).unwrap();
        let (user, password) = ("alice".to_owned(), Secret::new("password"));
        let client = AdminClient {
            security: Security::default().with_credentials(Credentials::Plain { user, password }),
            timeout: TIMEOUT,
        };
        client.get(&port, "/metrics")
    }

    /// Requests a page from a local port that sends `response`, or stays silent for `None`.
    fn get_from(response: Option<String>) -> Result<(u16, String), String> {
        let host = "127.0.0.1";
        let server = TcpListener::bind((host, 0)).unwrap();
        let admin = listener(ADMIN_LISTENER, host, server.local_addr().unwrap().port());
        let listeners = vec![listener("PLAINTEXT", host, 0), admin];
        let port = AdminPort::of(listeners, &[], &BTreeSet::new()).unwrap();
        let timeout = match response {
            Some(_) => TIMEOUT,
            None => Duration::from_millis(50),
        };
        let serve = move || {
            let (stream, _) = server.accept().unwrap();
            let mut reader = BufReader::new(&stream);
            while reader.read_line(&mut String::new()).unwrap() > 2 {}
            match response {
                Some(response) => write!(&stream, "{response}").unwrap(),
                None => drop(reader.read_line(&mut String::new())),
            }
        };
        std::thread::Builder::new().spawn(serve).unwrap();
        let security = Security::default();
        let got = AdminClient { security, timeout }.get_with_status(&port, "/metrics");
        got.map_err(|error| error.to_string())
    }

    #[test]
    fn redirects_and_errors_are_returned_as_they_are() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let location = format!("location: http://{}/", other.local_addr().unwrap());
        for status in [302, 307, 503] {
            let response =
                format!("HTTP/1.1 {status} X\r\n{location}\r\ncontent-length: 2\r\n\r\nno");
            assert_eq!(get_from(Some(response)), Ok((status, "no".to_owned())));
        }
        other.set_nonblocking(true).unwrap();
        assert!(other.accept().is_err());
    }

    #[test]
    fn a_page_may_exceed_the_default_limit_of_ureq() {
        let page = "x".repeat(11 << 20);
        let got = get_from(Some(format!("HTTP/1.1 200 OK\r\n\r\n{page}")));
        assert!(got == Ok((200, page)));
    }

    #[test]
    fn a_port_that_does_not_speak_http_causes_an_error() {
        // The second response is a TLS alert.
        for response in ["", "\x15\x03\x03\x00\x02\x02\x32", "SSH-2.0-x\r\n"] {
            let error = get_from(Some(response.to_owned())).unwrap_err();
            assert!(error.contains("does it use TLS?"), "{response:?}: {error}");
        }
        assert!(get_from(None).is_err());
    }

    #[test]
    fn a_password_in_the_clear_goes_only_to_a_node_on_this_machine() {
        let kafka = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = kafka.local_addr().unwrap().port();
        let head = request_head(listener("PLAINTEXT", "127.0.0.1", port)).unwrap();
        assert!(head.contains("authorization: Basic"), "{head}");
        // The host is only compared with this machine's addresses, and never contacted.
        let error = request_head(listener("PLAINTEXT", "203.0.113.1", port)).unwrap_err();
        assert!(error.to_string().contains("on the node's own machine"));
        // Nothing listens on port 0, so the admin port belongs to another program.
        let head = request_head(listener("PLAINTEXT", "127.0.0.1", 0)).unwrap();
        assert!(!head.contains("authorization"), "{head}");
    }

    #[test]
    fn a_user_who_only_holds_the_ports_of_a_stopped_node_gets_no_password() {
        let kafka = TcpListener::bind("127.0.0.1:0").unwrap();
        let kafka = listener("SASL_SSL", "127.0.0.1", kafka.local_addr().unwrap().port());
        let other = rustix::process::geteuid().as_raw() ^ 1;
        let head = request_head_trusting(kafka, other).unwrap();
        assert!(!head.contains("authorization"), "{head}");
    }
}
