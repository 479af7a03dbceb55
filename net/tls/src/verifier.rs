//! Decides whether a peer's certificate is trusted, for incoming and outgoing connections alike.
//!
//! webpki builds and checks the paths. This file adds the rules in which Java differs from it,
//! because operators bring the stores of their Kafka clusters.

use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, TrustAnchor, UnixTime, alg_id,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity};

use crate::certificate::{Certificate, rejected};
use crate::settings::provider;
use crate::{der, pss};

/// The number of intermediate certificates that are considered. A path has at most six.
const INTERMEDIATES_MAX: usize = 16;

/// The certificates that one side trusts.
#[derive(Debug)]
pub(crate) struct Verifier {
    /// The trust store, whose certificates are all trusted as themselves.
    certificates: Vec<Certificate>,
    /// Those of them that may issue certificates.
    anchors: Vec<TrustAnchor<'static>>,
    /// The names by which a client chooses its certificate.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Java accepts SHA-1 from the authorities of a trust store, but not from public ones.
    accepts_sha1: bool,
    pub(crate) verifies_host: bool,
    pub(crate) requires_client_certificate: bool,
}

impl Verifier {
    /// Trusts the certificates of a store.
    pub(crate) fn new(certificates: Vec<Certificate>) -> Result<Self, String> {
        let (mut anchors, mut hints) = (Vec::new(), Vec::new());
        for certificate in &certificates {
            if certificate.may_issue() {
                let subject = &certificate.subject;
                let anchor =
                    webpki::anchor_from_trusted_cert(&certificate.der).map_err(|error| {
                        format!("the certificate of {subject:?} is unusable: {error}")
                    })?;
                hints.push(DistinguishedName::in_sequence(&anchor.subject));
                anchors.push(anchor.to_owned());
            } else {
                hints.push(certificate.encoded_issuer.clone().into());
            }
        }
        hints.sort_by(|a, b| a.as_ref().cmp(b.as_ref()));
        hints.dedup_by(|a, b| a.as_ref() == b.as_ref());
        Ok(Self {
            certificates,
            anchors,
            hints,
            algorithms: provider().signature_verification_algorithms,
            accepts_sha1: true,
            verifies_host: true,
            requires_client_certificate: true,
        })
    }

    /// Trusts the authorities of the operating system, which may be none.
    pub(crate) fn system() -> Self {
        let all = rustls_native_certs::load_native_certs().certs;
        let all = all.iter().filter_map(|it| Certificate::parse(it));
        let is_usable = |it: &Certificate| webpki::anchor_from_trusted_cert(&it.der).is_ok();
        let mut verifier = Self::new(all.filter(is_usable).collect()).expect("all are usable");
        verifier.accepts_sha1 = false;
        verifier
    }

    /// Returns the peer's certificate if it is trusted. The error names it and the cause.
    fn verify(
        &self,
        (own, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<Certificate, rustls::Error> {
        let own = parse(own)?;
        let seconds = now.as_secs().cast_signed();
        own.check_validity(seconds).map_err(rejected)?;
        if self.certificates.iter().any(|it| it.der == own.der) {
            return Ok(own);
        }
        let intermediates = &intermediates[..intermediates.len().min(INTERMEDIATES_MAX)];
        let ids = std::iter::once(&own.der)
            .chain(intermediates)
            .filter_map(|it| Signed::of(it));
        let of_pss: Vec<_> = ids
            .flat_map(|it| pss::Algorithm::for_signature(it.algorithm))
            .collect();
        let mut algorithms = self.algorithms.all.to_vec();
        algorithms.extend(
            of_pss
                .iter()
                .map(|it| -> &dyn SignatureVerificationAlgorithm { it }),
        );
        if self.accepts_sha1 {
            algorithms.push(&Sha1WithRsa);
        }
        let verified = if own.is_version_1 {
            self.verify_version_1(&own, &algorithms)
        } else {
            EndEntityCert::try_from(&own.der).and_then(|it| {
                let path = it.verify_for_usage(
                    &algorithms,
                    &self.anchors,
                    intermediates,
                    now,
                    usage,
                    None,
                    Some(&check_issuers),
                );
                path.map(drop)
            })
        };
        match verified {
            Ok(()) => Ok(own),
            Err(error) => Err(rejected(self.explain(&error, &own, intermediates, seconds))),
        }
    }

    /// webpki reads only version 3, but `openssl x509 -req` issued version 1 until release 3.2.
    /// Such a certificate has no extensions to check, and its issuer must be in the trust store.
    fn verify_version_1(
        &self,
        own: &Certificate,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), webpki::Error> {
        let signed = Signed::of(&own.der).ok_or(webpki::Error::BadDer)?;
        let issuers = self.anchors.iter().filter(|it| {
            der::content(&own.encoded_issuer) == Some(&it.subject) && it.name_constraints.is_none()
        });
        let fitting = || {
            algorithms
                .iter()
                .filter(|it| *it.signature_alg_id() == *signed.algorithm)
        };
        let mut result = Err(webpki::Error::UnsupportedCertVersion);
        for issuer in issuers {
            let key = webpki::spki_for_anchor(issuer);
            let key = RawPublicKeyEntity::try_from(&key)?;
            if fitting().any(|it| {
                key.verify_signature(*it, signed.data, signed.signature)
                    .is_ok()
            }) {
                return Ok(());
            }
            result = Err(webpki::Error::InvalidSignatureForPublicKey);
        }
        result
    }

    fn explain(
        &self,
        error: &webpki::Error,
        own: &Certificate,
        intermediates: &[CertificateDer<'_>],
        now: i64,
    ) -> String {
        use webpki::Error;
        let chain: Vec<_> = intermediates
            .iter()
            .filter_map(|it| Certificate::parse(it))
            .collect();
        let outdated = chain.iter().find_map(|it| it.check_validity(now).err());
        let issuer = &chain.last().unwrap_or(own).issuer;
        let is_no_authority = |it: &Certificate| it.subject == *issuer && !it.may_issue();
        let problem = match error {
            Error::CertExpired { .. } | Error::CertNotValidYet { .. } if outdated.is_some() => {
                return outdated.unwrap_or_default();
            }
            Error::InvalidSignatureForPublicKey => {
                format!("is not trusted: it was not signed by the {issuer:?} of the trust store")
            }
            _ if self.certificates.iter().any(is_no_authority) => format!(
                "is not trusted: {issuer:?} is in the trust store, but is not an authority; that \
                 needs basicConstraints=CA:TRUE"
            ),
            Error::UnsupportedCertVersion if own.is_version_1 => format!(
                "is not trusted: it has X.509 version 1, so its issuer {:?} must itself be in the \
                 trust store, without name constraints",
                own.issuer
            ),
            Error::UnknownIssuer => format!(
                "is not trusted: its issuer {issuer:?} is not in the trust store, or an intermediate \
                 certificate is missing"
            ),
            Error::EndEntityUsedAsCa => {
                "is not trusted: a certificate in its chain is not an authority".to_owned()
            }
            Error::CaUsedAsEndEntity => "is that of an authority; reissue it with \
                basicConstraints=CA:FALSE, or add it to the trust store"
                .to_owned(),
            Error::UnsupportedSignatureAlgorithmContext(_)
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                "has a signature algorithm that is not supported; use RSA or ECDSA with SHA-256, \
                 SHA-384 or SHA-512, or Ed25519"
                    .to_owned()
            }
            other => format!("is invalid: {other}"),
        };
        format!("the certificate of {:?} {problem}", own.subject)
    }

    /// Checks the peer's proof that it has the key of its certificate.
    fn verify_handshake(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
        is_tls13: bool,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let certificate = parse(certificate)?;
        let (mut key, mut scheme) = (certificate.public_key.clone(), signed.scheme);
        if let Some((_, ordinary)) = pss::SCHEMES.into_iter().find(|it| it.0 == scheme) {
            key = certificate
                .unmarked_pss_key()
                .ok_or(CertificateError::BadSignature)?;
            scheme = ordinary;
        } else if is_tls13 {
            return verify_tls13_signature_with_raw_key(
                message,
                &key.into(),
                signed,
                &self.algorithms,
            );
        }
        let key = key.into();
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme does not fix the curve.
        let rows = self.algorithms.mapping.iter().filter(|it| it.0 == scheme);
        let mut algorithms = rows.flat_map(|it| it.1);
        if algorithms.any(|it| {
            key.verify_signature(*it, message, signed.signature())
                .is_ok()
        }) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        schemes.extend(pss::SCHEMES.map(|it| it.0));
        schemes
    }
}

/// webpki does not look at the key usage of an intermediate certificate.
fn check_issuers(path: &webpki::VerifiedPath<'_>) -> Result<(), webpki::Error> {
    let mut issuers = path.intermediate_certificates();
    if issuers.all(|it| Certificate::parse(&it.der()).is_some_and(|it| it.may_issue())) {
        Ok(())
    } else {
        Err(webpki::Error::EndEntityUsedAsCa)
    }
}

fn parse(der: &[u8]) -> Result<Certificate, rustls::Error> {
    Certificate::parse(der)
        .ok_or_else(|| rejected("the peer's certificate is malformed".to_owned()))
}

/// The three parts of a certificate.
struct Signed<'a> {
    data: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    fn of(certificate: &'a [u8]) -> Option<Self> {
        let [data, algorithm, signature] = der::children(certificate)?.try_into().ok()?;
        Some(Self {
            data,
            algorithm: der::content(algorithm)?,
            signature: der::bits(signature)?,
        })
    }
}

#[derive(Debug)]
struct Sha1WithRsa;

impl SignatureVerificationAlgorithm for Sha1WithRsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signed: &[u8],
    ) -> Result<(), InvalidSignature> {
        let algorithm: &dyn VerificationAlgorithm =
            &signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY;
        let verified = UnparsedPublicKey::new(algorithm, key).verify(message, signed);
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::RSA_ENCRYPTION
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        AlgorithmIdentifier::from_slice(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x05\x05\x00")
    }
}

/// The methods that the traits of both sides have in common.
macro_rules! handshake_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.verify_handshake(message, certificate, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.verify_handshake(message, certificate, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.schemes()
        }
    };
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
        let certificate = self.verify((own, intermediates), KeyUsage::server_auth(), now)?;
        let host = name.to_str();
        if self.verifies_host && !certificate.is_for_host(&host) {
            let Certificate { subject, hosts, .. } = certificate;
            return Err(rejected(format!(
                "the certificate of {subject:?} is not for the host name {host}, but for {hosts:?}"
            )));
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_methods!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_client_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify((own, intermediates), KeyUsage::client_auth(), now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_methods!();
}
