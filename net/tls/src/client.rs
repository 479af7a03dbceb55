//! The client side of TLS, for the command line and the load generators.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use types::cipher::Cipher;

use crate::certificate::now;
use crate::cipher;
use crate::error::{Error, explain, to_io};
use crate::settings::Settings;
use crate::stores::{Identity, StoreContents, trusted};
use crate::verifier::Verifier;

/// A blocking stream that encrypts.
pub type ClientStream<S> = StreamOwned<ClientConnection, S>;

/// A client's stores, ready for connections. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads the stores. Without a trust store, the system's authorities are trusted.
    pub fn new(settings: &Settings) -> Result<Self, Error> {
        let contents = StoreContents::read(settings)?;
        let mut verifier = match &settings.truststore {
            Some(store) => Verifier::new(trusted(store, &contents.truststore)?)
                .map_err(|reason| store.error(reason))?,
            None => Verifier::system(),
        };
        verifier.verifies_host = settings.verifies_host;
        let builder = ClientConfig::builder_with_provider(settings.provider())
            .with_protocol_versions(&settings.versions)
            .map_err(|error| Error::new("ssl.enabled.protocols", error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &settings.keystore {
            None => builder.with_no_client_auth(),
            Some(store) => {
                let identity = Identity::parse(store, &contents.keystore, now())?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key)))
            }
        };
        config.resumption = Resumption::disabled();
        Ok(Self(Arc::new(config)))
    }

    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0)
    }

    /// Starts a session with `host`, a name or an IP address, for a caller that does its own I/O.
    pub fn connection(&self, host: &str) -> io::Result<ClientConnection> {
        ClientConnection::new(self.config(), server_name(host)?).map_err(|it| to_io(&it))
    }

    /// Runs the handshake with `host` over a blocking socket.
    pub fn connect<S: Read + Write>(
        &self,
        host: &str,
        mut socket: S,
    ) -> io::Result<ClientStream<S>> {
        let mut connection = self.connection(host)?;
        while connection.is_handshaking() {
            connection
                .complete_io(&mut socket)
                .map_err(|error| match error.kind() {
                    kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                        let text = "the server closed the connection during the TLS handshake; \
                        check that the listener uses TLS";
                        io::Error::new(kind, text)
                    }
                    _ => explain(error),
                })?;
        }
        Ok(StreamOwned::new(connection, socket))
    }

    /// Starts a session with `host`, for the runtime's handshake.
    pub fn cipher(&self, host: &str) -> io::Result<Box<dyn Cipher>> {
        cipher::client(&self.0, server_name(host)?)
    }
}

fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| {
        let text = format!("{host:?} is not a valid host name");
        io::Error::new(io::ErrorKind::InvalidInput, text)
    })
}
