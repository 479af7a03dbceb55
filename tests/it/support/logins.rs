//! Nodes with a SASL listener, and clients that authenticate step by step.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::ops::Deref;

use client::blocking::Socket;
use client::security::Security;
use sasl::scram::Hash;
use sasl::{ClientExchange, Credentials, Mechanism};
use types::Secret;
use wire::messages::{metadata, sasl_authenticate, sasl_handshake};

use super::nodes::Nodes;
use super::{Caller, DEADLINE, Port, Scratch};

/// Every password starts with this, so that tests can look for leaks.
pub(crate) const PASSWORD: &str = "hunter2";

/// A cluster with the PLAIN users `alice` and `bob`, and the SCRAM user `admin`.
pub(crate) struct Secured {
    pub(crate) nodes: Nodes,
    pub(crate) files: Scratch,
    admin_ports: Vec<Port>,
    settings: Vec<String>,
    protocol: &'static str,
}

impl Deref for Secured {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.nodes
    }
}

impl Secured {
    /// Prepares a cluster without starting it.
    pub(crate) fn reserve(name: &str, count: usize) -> Self {
        let mut secured = Self {
            nodes: Nodes::reserve(name, count),
            files: Scratch::new(&format!("{name}-files")),
            admin_ports: (0..count).map(|_| Port::reserve()).collect(),
            settings: Vec::new(),
            protocol: "SASL_PLAINTEXT",
        };
        let users = secured.write("users", &format!("admin:{PASSWORD}admin\n"));
        let module = Mechanism::Plain.login_module();
        secured.set(&[
            &format!("default.replication.factor={count}"),
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            &format!("sasl.scram.bootstrap.file={users}"),
            &format!(
                "sasl.jaas.config={module} required user_alice=\"{PASSWORD}alice\" \
                 user_bob=\"{PASSWORD}bob\";"
            ),
        ]);
        secured
    }

    pub(crate) fn start(name: &str, settings: &[&str]) -> Self {
        let mut secured = Self::reserve(name, 1);
        secured.set(settings);
        secured.start_all();
        secured
    }

    pub(crate) fn set(&mut self, settings: &[&str]) {
        self.settings.extend(settings.iter().map(|&it| it.into()));
    }

    /// Turns TLS on for clients and the admin port.
    pub(crate) fn encrypt(&mut self) {
        let authority = tls::Authority::new("Test CA").unwrap();
        let issued = authority.issue("CN=node", &["127.0.0.1"]).unwrap();
        let keys = self.write("node.pem", issued.keystore_pem().expose());
        self.write("ca.pem", &authority.certificate_pem());
        self.set(&[
            &format!("ssl.keystore.location={keys}"),
            &format!("admin.ssl.keystore.location={keys}"),
        ]);
        self.protocol = "SASL_SSL";
    }

    pub(crate) fn start_all(&mut self) {
        let ids = 1..=self.admin_ports.len();
        for id in ids.clone() {
            let settings = self.settings_of(id);
            self.nodes.spawn(id, &settings);
        }
        for id in ids {
            self.await_log(id, " ready");
        }
    }

    pub(crate) fn settings_of(&self, id: usize) -> Vec<String> {
        let own = [
            format!("listen={}://{}", self.protocol, self.address(id)),
            format!("admin.listen={}", self.admin_ports[id - 1].address()),
        ];
        [&self.settings[..], &own].concat()
    }

    pub(crate) fn address(&self, id: usize) -> SocketAddr {
        self.client_port(id).address()
    }

    /// Writes a file and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.files.path().join(name);
        super::write_private(&path, text);
        path.display().to_string()
    }

    fn transport(&self) -> String {
        let trusted = self.files.path().join("ca.pem");
        let (protocol, trusted) = (self.protocol, trusted.display());
        format!("security.protocol={protocol}\nssl.truststore.location={trusted}\n")
    }

    /// Returns the properties of a user with its usual password.
    pub(crate) fn properties(&self, user: &str, mechanism: &str) -> String {
        format!(
            "{}sasl.mechanism={mechanism}\nsasl.jaas.config=LoginModule required \\\n  \
             username=\"{user}\" password=\"{PASSWORD}{user}\";\n",
            self.transport()
        )
    }

    /// Returns the command-line arguments that log in as a user.
    pub(crate) fn login(&self, user: &str, mechanism: &str) -> String {
        let file = self.write(user, &self.properties(user, mechanism));
        format!("--command-config {file}")
    }

    /// Gives a node a setting that the others do not have, and starts it.
    pub(crate) fn spawn_with(&mut self, id: usize, own: &[&str]) {
        let mut settings = self.settings_of(id);
        settings.extend(own.iter().map(|&it| it.into()));
        self.nodes.spawn(id, &settings);
    }

    /// Connects to node 1.
    pub(crate) fn caller(&self) -> Caller {
        Caller::new(self.address(1), "logins")
    }

    /// Requests a page from the admin port of node 1, and returns the status and the response.
    pub(crate) fn get(&self, path: &str, authorization: Option<&Secret>) -> (u16, String) {
        self.get_with("", path, authorization)
    }

    /// Like [`Self::get`], with further client properties.
    pub(crate) fn get_with(
        &self,
        settings: &str,
        path: &str,
        authorization: Option<&Secret>,
    ) -> (u16, String) {
        self.get_from(1, settings, path, authorization)
    }

    /// Like [`Self::get_with`], from any node.
    pub(crate) fn get_from(
        &self,
        id: usize,
        settings: &str,
        path: &str,
        authorization: Option<&Secret>,
    ) -> (u16, String) {
        let properties = self.properties("", "PLAIN") + settings;
        let properties = client::properties::Properties::parse(&properties);
        let security = Security::from_properties(&properties).unwrap();
        let address = self.admin_ports[id - 1].address().to_string();
        let mut socket = Socket::connect(&address, &security, DEADLINE).unwrap();
        let header = authorization.map(|it| format!("authorization: {}\r\n", it.expose()));
        let request = format!("GET {path} HTTP/1.1\r\n{}\r\n", header.unwrap_or_default());
        socket.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        (response[9..12].parse().unwrap(), response)
    }
}

pub(crate) fn plain(user: &str) -> Credentials {
    Credentials::Plain {
        user: user.to_owned(),
        password: Secret::new(format!("{PASSWORD}{user}")),
    }
}

pub(crate) fn scram(hash: Hash, user: &str, password: &str) -> Credentials {
    Credentials::Scram {
        hash,
        user: user.to_owned(),
        password: Secret::new(format!("{PASSWORD}{password}")),
    }
}

pub(crate) fn handshake(caller: &mut Caller, mechanism: &str) -> sasl_handshake::Response {
    let mechanism = mechanism.to_owned();
    caller.call(&sasl_handshake::Request { mechanism }, 1)
}

/// Authenticates, and returns the session's lifetime or the error code and message.
pub(crate) fn log_in(caller: &mut Caller, credentials: &Credentials) -> Result<i64, (i16, String)> {
    let code = handshake(caller, credentials.mechanism().name()).error_code;
    if code != 0 {
        return Err((code, String::new()));
    }
    let (mut exchange, mut message) = ClientExchange::start(credentials, [7; 32]);
    loop {
        let auth_bytes = message.into();
        let response = caller.call(&sasl_authenticate::Request { auth_bytes }, 2);
        if response.error_code != 0 {
            return Err((response.error_code, response.error_message.unwrap()));
        }
        message = match exchange.respond(&response.auth_bytes) {
            Ok(Some(next)) => next,
            Ok(None) => return Ok(response.session_lifetime_ms),
            // This acknowledges the challenge that rejects a token.
            Err(_) => vec![1],
        };
    }
}

pub(crate) fn is_served(caller: &mut Caller) -> bool {
    (caller.try_call(&metadata::Request::default(), 9)).is_some()
}

pub(crate) fn assert_line(node: &Nodes, id: usize, parts: &[&str]) {
    let line = node.await_log(id, parts[0]);
    assert!(parts.iter().all(|it| line.contains(it)), "{line}");
}
