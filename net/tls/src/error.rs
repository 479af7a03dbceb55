//! Errors in settings and stores, and explanations of failed handshakes.

use std::io;

use rustls::{AlertDescription, CertificateError, InvalidMessage, PeerIncompatible};

/// A setting or store that cannot be used. The message never contains a password or a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {reason}")]
pub struct Error {
    /// The name of the setting, followed by the path if it names a file.
    pub origin: String,
    pub reason: String,
}

impl Error {
    pub(crate) fn new(origin: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            origin: origin.into(),
            reason: reason.into(),
        }
    }
}

/// Rewrites an error that wraps one from rustls, so that it says what to fix. Other errors are
/// returned unchanged.
pub fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(cause) => to_io(cause),
        None => error,
    }
}

pub(crate) fn to_io(error: &rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, describe(error))
}

fn describe(error: &rustls::Error) -> String {
    let text = match error {
        // Our verifiers put their explanations here.
        rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => {
            return reason.0.to_string();
        }
        rustls::Error::NoCertificatesPresented => {
            "the client sent no certificate, but ssl.client.auth is required; a client also sends \
             none if its certificate is not from an authority in the trust store"
        }
        rustls::Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => "the peer does not use TLS; check security.protocol",
        rustls::Error::AlertReceived(alert) => return describe_alert(*alert),
        rustls::Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon | PeerIncompatible::NoKxGroupsInCommon,
        ) => "there is no cipher suite in common; check ssl.cipher.suites",
        rustls::Error::PeerIncompatible(
            PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => "there is no TLS version in common; check ssl.enabled.protocols",
        rustls::Error::DecryptError => {
            "a TLS record cannot be decrypted; it was damaged, or the peer has rejected this \
             side's certificate"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}

fn describe_alert(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::UnknownCA => {
            "the peer does not trust this side's certificate; its trust store lacks the \
             authority, or the key store lacks an intermediate certificate"
        }
        AlertDescription::CertificateExpired => {
            "the peer reports that this side's certificate has expired"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => {
            "the peer rejected this side's certificate; check its trust store, the intermediate \
             certificates, the host names and the expiry"
        }
        AlertDescription::CertificateRequired => {
            "the server requires a client certificate; set ssl.keystore.location"
        }
        AlertDescription::ProtocolVersion => {
            "there is no TLS version in common; check ssl.enabled.protocols"
        }
        _ => "the peer aborted the TLS session",
    };
    format!("{text} (alert {alert:?})")
}
