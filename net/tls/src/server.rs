//! The server side of TLS on one listener.

use std::io;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use types::cipher::Cipher;

use crate::certificate::Certificate;
use crate::cipher;
use crate::error::Error;
use crate::settings::Settings;
use crate::stores::{Identity, StoreContents, trusted};
use crate::verifier::Verifier;

/// Whether a listener asks for client certificates. An invalid certificate always fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    Requested,
    Required,
}

/// A listener's certificates as they were when its stores were read.
#[derive(Debug)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    chain: Vec<Certificate>,
    trusted: Vec<Certificate>,
    trusts_key_store: bool,
}

impl ServerTls {
    /// Parses and checks the stores. `now` is in seconds since the Unix epoch.
    ///
    /// Decrypting a store can take a good part of a second, so this must not run on a shard.
    pub fn new(
        settings: &Settings,
        contents: &StoreContents,
        client_auth: ClientAuth,
        now: i64,
    ) -> Result<Self, Error> {
        let keystore = settings.keystore.as_ref().ok_or_else(|| {
            Error::new(
                "ssl.keystore.location",
                "it is not set, but TLS needs a key",
            )
        })?;
        let identity = Identity::parse(keystore, &contents.keystore, now)?;
        let store = settings.truststore.as_ref();
        let trusted = store.map_or(Ok(Vec::new()), |it| trusted(it, &contents.truststore))?;
        let verifier: Arc<dyn ClientCertVerifier> = match (client_auth, store) {
            (ClientAuth::None, _) => Arc::new(NoClientAuth),
            // Java would accept a certificate from any public authority.
            (_, None) => {
                let reason = "it is not set, but ssl.client.auth needs the clients' authorities";
                return Err(Error::new("ssl.truststore.location", reason));
            }
            (_, Some(store)) => {
                let mut verifier = Verifier::new(trusted.clone()).map_err(|it| store.error(it))?;
                verifier.requires_client_certificate = client_auth == ClientAuth::Required;
                Arc::new(verifier)
            }
        };
        let mut config = ServerConfig::builder_with_provider(settings.provider())
            .with_protocol_versions(&settings.versions)
            .map_err(|error| Error::new("ssl.enabled.protocols", error.to_string()))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key)));
        disable_resumption(&mut config);
        let trusts_key_store = client_auth != ClientAuth::None
            && trusted.len() > 1
            && trusted.iter().any(Certificate::may_issue)
            && String::from_utf8_lossy(&contents.truststore).contains("PRIVATE KEY-----");
        Ok(Self {
            trusts_key_store,
            config: Arc::new(config),
            chain: identity.chain,
            trusted,
        })
    }

    /// Starts the session of a new connection.
    pub fn cipher(&self) -> io::Result<Box<dyn Cipher>> {
        cipher::server(&self.config)
    }

    /// Returns the configuration, for servers that do not run on a shard.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Returns the certificates that clients get, beginning with the listener's own.
    pub fn chain(&self) -> &[Certificate] {
        &self.chain
    }

    /// Returns the certificates of the trust store.
    pub fn trusted(&self) -> &[Certificate] {
        &self.trusted
    }

    /// Returns whether the trust store is a PEM key store whose authorities vouch for clients. Kafka
    /// trusts them too, but they may be there only because they have issued the key's certificate.
    pub fn trusts_key_store(&self) -> bool {
        self.trusts_key_store
    }

    /// Returns the issuer at which the chain ends, unless that is a root, or is in the trust store
    /// or among the system's authorities. Clients then need that very certificate.
    pub fn unknown_issuer(&self) -> Option<&str> {
        let last = self.chain.last()?;
        let is_issuer = |it: &Certificate| it.subject == last.issuer;
        let is_public = || {
            let public = rustls_native_certs::load_native_certs().certs;
            let mut public = public.iter().filter_map(|it| Certificate::parse(it));
            public.any(|it| is_issuer(&it))
        };
        let is_known = is_issuer(last) || self.trusted.iter().any(is_issuer) || is_public();
        (!is_known).then_some(&last.issuer)
    }
}

/// A resumed session would skip the check of a certificate that is no longer trusted.
pub(crate) fn disable_resumption(config: &mut ServerConfig) {
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
}
