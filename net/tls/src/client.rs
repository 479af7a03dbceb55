//! The client side of TLS, for the command line and the load generators.

use std::io::{self, Read, Write};
use std::sync::Arc;

use runtime::Cipher;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned};

use crate::certificate::{Certificate, now, rejected, rejection};
use crate::cipher;
use crate::error::{Error, explain, to_io};
use crate::settings::Settings;
use crate::stores::{Identity, StoreContents, Trusted};

/// A blocking stream that encrypts.
pub type ClientStream<S> = StreamOwned<ClientConnection, S>;

/// A client's stores, ready for connections. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads the stores. Without a trust store, the system's authorities are trusted.
    pub fn new(settings: &Settings) -> Result<Self, Error> {
        let contents = StoreContents::read(settings)?;
        let provider = settings.provider();
        let verifier = Verifier {
            trusted: match &settings.truststore {
                Some(store) => Trusted::parse(store, &contents.truststore)?,
                None => Trusted::system(),
            },
            verifies_host: settings.verifies_host,
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider)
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

    /// Starts a session with `host`, for [`runtime::handshake`].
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

/// Verifies a server's certificate as Java does.
#[derive(Debug)]
struct Verifier {
    trusted: Trusted,
    verifies_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let explained = |error| rejection(&error, (own, intermediates), now);
        let parsed = ParsedCertificate::try_from(own).map_err(explained)?;
        let certificate = Certificate::parse(own);
        let certificate = certificate.ok_or(rustls::CertificateError::BadEncoding)?;
        if self.trusted.certificates.contains(&certificate) {
            // A self-signed certificate, which `openssl req -x509` marks as an authority.
            let now = now.as_secs().cast_signed();
            certificate.check_validity(now).map_err(rejected)?;
        } else {
            let (roots, algorithms) = (&self.trusted.roots, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )
            .map_err(explained)?;
        }
        let host = name.to_str();
        if self.verifies_host && !certificate.is_for_host(&host) {
            let Certificate { subject, hosts, .. } = certificate;
            return Err(rejected(format!(
                "the certificate of {subject:?} is not for the host name {host}, but for {hosts:?}"
            )));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
