//! TLS 1.3 between nodes, with raw public keys (RFC 7250) instead of certificates.
//!
//! The handshake accepts any key that the peer proves to hold. The caller must then authenticate
//! both keys, which `net/peer` does with the cluster secret.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::Ed25519KeyPair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, PeerIncompatible, ServerConfig,
    SignatureScheme,
};
use types::cipher::Cipher;

use crate::cipher;
use crate::error::to_io;
use crate::server::disable_resumption;
use crate::settings::provider;

/// A key pair that lasts as long as the process. It is cheap to clone.
#[derive(Clone)]
pub struct NodeKey {
    public: Arc<[u8]>,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl NodeKey {
    /// Generates an Ed25519 key. Fails if the system has no random numbers.
    pub fn generate() -> io::Result<Self> {
        Self::try_generate().map_err(|error| to_io(&error))
    }

    fn try_generate() -> Result<Self, rustls::Error> {
        // Every release has this group, so no handshake needs a second round trip.
        let provider = Arc::new(CryptoProvider {
            kx_groups: vec![rustls::crypto::aws_lc_rs::kx_group::X25519],
            ..CryptoProvider::clone(&provider())
        });
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
        let pkcs8 = pkcs8.map_err(|_| rustls::Error::FailedToGetRandomBytes)?;
        let private = PrivateKeyDer::Pkcs8(pkcs8.as_ref().to_vec().into());
        let private = provider.key_provider.load_private_key(private)?;
        let public = private
            .public_key()
            .expect("the provider exposes public keys")
            .to_vec();
        let key = Arc::new(CertifiedKey::new(vec![public.clone().into()], private));
        let verifier = Arc::new(AnyKey(provider.signature_verification_algorithms));
        let resolver = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&key));
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(Arc::new(resolver));
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key)));
        disable_resumption(&mut server);
        Ok(Self {
            public: public.into(),
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }

    /// Returns the public key as the peer's [`Cipher::peer_credential`] shows it.
    pub fn public(&self) -> &[u8] {
        &self.public
    }

    /// Starts a session as the side that connects.
    pub fn client(&self) -> io::Result<Box<dyn Cipher>> {
        // No name is verified, and an address is not sent.
        cipher::client(&self.client, ServerName::from(Ipv4Addr::UNSPECIFIED))
    }

    /// Starts a session as the side that accepts.
    pub fn server(&self) -> io::Result<Box<dyn Cipher>> {
        cipher::server(&self.server)
    }
}

/// Accepts any key, but verifies the signature that proves its possession.
#[derive(Debug)]
struct AnyKey(WebPkiSupportedAlgorithms);

/// The methods that the verifiers of both sides have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}
