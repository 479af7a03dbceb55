//! A blocking HTTP client for identity providers and object stores. It follows no redirects, and
//! ignores the proxy variables of the environment.

use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use types::Secret;
use ureq::config::{Config, ConfigBuilder};
use ureq::http::{Response, Uri};
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Body, Proxy};

use crate::client::{ClientStream, ClientTls};
use crate::error::{Error, explain};
use crate::settings::Settings;

/// The time limit for a whole request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a response's body, in bytes.
const BODY_SIZE_MAX: u64 = 1 << 20;

pub fn is_http_url(url: &str) -> bool {
    has_scheme(url, "http://") || has_scheme(url, "https://")
}

/// Returns the path of a URL such as `file:/a` or `file:///a`.
pub fn file_of_url(url: &str) -> Option<PathBuf> {
    let path = url
        .get("file:".len()..)
        .filter(|_| has_scheme(url, "file:"))?;
    let path = path.strip_prefix("//localhost/").map_or_else(
        || path.strip_prefix("//").unwrap_or(path).to_owned(),
        |rest| format!("/{rest}"),
    );
    Some(path.replace("%20", " ").into())
}

fn has_scheme(url: &str, scheme: &str) -> bool {
    (url.get(..scheme.len())).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
}

/// Creates an agent that returns responses of every status. It speaks HTTPS only if it has settings,
/// whose stores are read now. The host name is always verified, also through a `proxy`, which is
/// asked for a tunnel.
///
/// The host is looked up for each new connection. That takes a thread only with `timeout_resolve`.
pub fn http_agent(
    config: ConfigBuilder<AgentScope>,
    settings: Option<&Settings>,
    proxy: Option<Proxy>,
) -> Result<Agent, Error> {
    let tls = settings.map(|settings| {
        let mut settings = settings.clone();
        settings.verifies_host = true;
        ClientTls::new(&settings)
    });
    let connector =
        ().chain(ConnectProxyConnector::default())
            .chain(HostConnector(DefaultResolver::default()))
            .chain(TlsConnector(tls.transpose()?));
    let config = config
        .max_redirects(0)
        .http_status_as_error(false)
        .proxy(proxy);
    Ok(Agent::with_parts(config.build(), connector, NoLookup))
}

/// A client for one URL. It is cheap to clone.
#[derive(Clone)]
pub struct HttpClient {
    agent: Agent,
    url: Arc<str>,
}

impl HttpClient {
    /// For HTTPS, this reads the trust store, or the system's authorities if there is none. The
    /// host name is always verified.
    pub fn new(url: &str, settings: &Settings) -> Result<Self, Error> {
        let config = Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .timeout_resolve(Some(TIMEOUT))
            .max_idle_connections(0);
        Ok(Self {
            agent: http_agent(
                config,
                has_scheme(url, "https://").then_some(settings),
                None,
            )?,
            url: url.into(),
        })
    }

    /// Returns the body of a response with status 200.
    pub fn get(&self) -> io::Result<Vec<u8>> {
        self.get_as(None, BODY_SIZE_MAX)
    }

    /// Like [`Self::get`], for a body of up to `size_max` bytes. `login` is `USER:PASSWORD`, and
    /// applies unless the URL has one.
    pub fn get_as(&self, login: Option<&Secret>, size_max: u64) -> io::Result<Vec<u8>> {
        let mut request = self.agent.get(&*self.url);
        let given = || Some(format!("Basic {}", BASE64_STANDARD.encode(login?.expose())));
        if let Some(login) = basic_login(&self.url).or_else(given) {
            request = request.header("authorization", login);
        }
        body(request.call(), size_max)
    }

    /// Posts a form with an `Authorization` header, and returns the body like [`Self::get`].
    pub fn post_form(&self, authorization: &Secret, form: &[(&str, &str)]) -> io::Result<Vec<u8>> {
        let request = self.agent.post(&*self.url);
        let request = request.header("authorization", authorization.expose());
        body(request.send_form(form.iter().copied()), BODY_SIZE_MAX)
    }
}

/// Returns the header for the user and password in a URL, which ureq would send without decoding.
fn basic_login(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let (login, _) = uri.authority()?.as_str().rsplit_once('@')?;
    let mut decoded: Vec<u8> = percent_encoding::percent_decode_str(login).collect();
    if !login.contains(':') {
        decoded.push(b':');
    }
    Some(format!("Basic {}", BASE64_STANDARD.encode(decoded)))
}

/// Leaves out the URL, which may contain a password.
impl std::fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpClient")
    }
}

/// Converts the error of a request. The result quotes neither the URL nor the response.
pub fn explain_http(error: ureq::Error) -> io::Error {
    match error {
        ureq::Error::BadUri(_) => io::Error::other("the URL is not valid"),
        ureq::Error::Protocol(_) => io::Error::other("the response is not valid HTTP"),
        ureq::Error::Timeout(_) => io::Error::other("the request timed out"),
        other => explain(other.into_io()),
    }
}

fn body(response: Result<Response<Body>, ureq::Error>, size_max: u64) -> io::Result<Vec<u8>> {
    let mut response = response.map_err(explain_http)?;
    if response.status() != 200 {
        let reason = format!("the server responded with status {}", response.status());
        return Err(io::Error::other(reason));
    }
    let body = response.body_mut().with_config().limit(size_max);
    body.read_to_vec().map_err(explain_http)
}

/// Leaves the lookup to [`HostConnector`], because ureq asks its resolver for every request, even if
/// a connection is open.
#[derive(Debug)]
struct NoLookup;

impl Resolver for NoLookup {
    fn resolve(
        &self,
        _: &Uri,
        _: &Config,
        _: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        Ok(self.empty())
    }
}

/// Looks up the host, and connects to it over TCP, unless there is a tunnel to it.
#[derive(Debug)]
struct HostConnector<R>(R);

impl<R: Resolver, T: Transport> Connector<T> for HostConnector<R> {
    type Out = <TcpConnector as Connector<T>>::Out;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<T>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        if chained.is_some() {
            return TcpConnector::default().connect(details, chained);
        }
        // With a time limit, ureq starts a thread for the lookup, and panics if it cannot.
        let limit = if details.config.timeouts().resolve.is_some() {
            details.timeout
        } else {
            NextTimeout::default()
        };
        let resolved = ConnectionDetails {
            addrs: self.0.resolve(details.uri, details.config, limit)?,
            current_time: Arc::clone(&details.current_time),
            run_connector: Arc::clone(&details.run_connector),
            register_shutdown: Arc::clone(&details.register_shutdown),
            ..*details
        };
        TcpConnector::default().connect(&resolved, chained)
    }
}

/// Encrypts with [`ClientTls`], because ureq's own TLS would judge certificates by other rules.
#[derive(Debug)]
struct TlsConnector(Option<ClientTls>);

impl<T: Transport> Connector<T> for TlsConnector {
    type Out = Either<T, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        socket: Option<T>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let socket = socket.ok_or(ureq::Error::ConnectionFailed)?;
        let Some(tls) = self.0.as_ref().filter(|_| details.needs_tls()) else {
            return Ok(Some(Either::A(socket)));
        };
        let mut socket = TransportAdapter::new(socket.boxed(), Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        let config = details.config;
        Ok(Some(Either::B(TlsTransport {
            stream: tls.connect(details.uri.host().unwrap_or_default(), socket)?,
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        })))
    }
}

struct TlsTransport {
    stream: ClientStream<TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::net::TcpListener;
    use std::sync::Mutex;

    use super::*;

    /// Records for each lookup whether it has a time limit, and so takes a thread.
    #[derive(Clone, Debug, Default)]
    struct Lookups(Arc<Mutex<Vec<bool>>>);

    impl Resolver for Lookups {
        fn resolve(
            &self,
            uri: &Uri,
            config: &Config,
            timeout: NextTimeout,
        ) -> Result<ResolvedSocketAddrs, ureq::Error> {
            self.0.lock().unwrap().push(timeout.not_zero().is_some());
            DefaultResolver::default().resolve(uri, config, timeout)
        }
    }

    #[test]
    fn an_error_does_not_quote_the_url() {
        let error = explain_http(ureq::Error::BadUri("//user:hunter2@host".to_owned()));
        assert_eq!(error.to_string(), "the URL is not valid");
    }

    #[test]
    fn only_a_new_connection_looks_up_the_host_and_without_a_thread() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let lookups = Lookups::default();
        let config = Agent::config_builder().timeout_global(Some(Duration::from_mins(1)));
        let connector = HostConnector(lookups.clone());
        let agent = Agent::with_parts(config.proxy(None).build(), connector, NoLookup);
        let serve = move || {
            let socket = listener.accept().unwrap().0;
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            for _ in lines.filter(String::is_empty).take(3) {
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\nx";
                (&socket).write_all(response).unwrap();
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(serve);
            for _ in 0..3 {
                assert_eq!(body(agent.get(url.as_str()).call(), 2).unwrap(), b"x");
            }
        });
        assert_eq!(*lookups.0.lock().unwrap(), [false]);
    }
}
