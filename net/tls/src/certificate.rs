//! The facts about a certificate that principals, checks and messages need.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime, alg_id};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, OtherError};
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

use crate::name::rfc2253;
use crate::{der, pss};

/// A parsed X.509 certificate. Its text comes from whoever made it, so escape it in logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The subject as Java prints it, such as `CN=alice,O=Example`.
    pub subject: String,
    pub issuer: String,
    /// The start of the validity, in seconds since the Unix epoch.
    pub not_before: i64,
    /// The end of the validity, in seconds since the Unix epoch.
    pub not_after: i64,
    /// The DNS names and IP addresses among the subject's alternative names.
    pub hosts: Vec<String>,
    pub is_authority: bool,
    /// Whether this is a version 1 certificate, which has no extensions.
    pub is_version_1: bool,
    /// False if the certificate lists the uses of its key, and signing certificates is not one.
    signs_certificates: bool,
    common_name: Option<String>,
    pub(crate) encoded_issuer: Vec<u8>,
    /// The encoded `SubjectPublicKeyInfo`.
    pub(crate) public_key: Vec<u8>,
    pub(crate) der: CertificateDer<'static>,
}

/// Returns the system time in seconds since the Unix epoch, by which rustls judges certificates.
pub fn now() -> i64 {
    UnixTime::now().as_secs().cast_signed()
}

/// Formats seconds since the Unix epoch as in RFC 3339.
pub fn format_time(seconds: i64) -> String {
    let Ok(time) = ASN1Time::from_timestamp(seconds) else {
        return seconds.to_string();
    };
    let time = time.to_datetime();
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}

impl Certificate {
    /// Parses a certificate without verifying it. Returns `None` if it is malformed.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let alternatives = parsed.subject_alternative_name().ok().flatten();
        let alternatives = alternatives.iter().flat_map(|it| &it.value.general_names);
        let host = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                .ok()
                .map(|address| address.to_string()),
            _ => None,
        };
        let common_name = parsed.subject().iter_common_name().last();
        Some(Self {
            subject: rfc2253(parsed.subject())?,
            issuer: rfc2253(parsed.issuer())?,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            hosts: alternatives.filter_map(host).collect(),
            is_authority: parsed.is_ca(),
            is_version_1: parsed.version().0 == 0,
            signs_certificates: (parsed.key_usage())
                .is_ok_and(|it| it.is_none_or(|it| it.value.key_cert_sign())),
            encoded_issuer: parsed.issuer().as_raw().to_vec(),
            common_name: common_name.and_then(|it| it.as_str().ok()).map(Into::into),
            public_key: parsed.public_key().raw.to_vec(),
            der: der.to_vec().into(),
        })
    }

    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Returns whether trusting this certificate extends to those that its key has signed. A root of
    /// version 1 has no way to say so, and is taken for an authority, as in Java.
    pub(crate) fn may_issue(&self) -> bool {
        self.is_authority && self.signs_certificates || self.is_version_1 && self.is_self_issued()
    }

    /// If the public key is marked for RSASSA-PSS, returns it as an ordinary RSA key.
    pub(crate) fn unmarked_pss_key(&self) -> Option<Vec<u8>> {
        let [algorithm, key] = der::children(&self.public_key)?.try_into().ok()?;
        der::content(algorithm)?.strip_prefix(pss::OID)?;
        Some(der::sequence(&[
            &der::sequence(&[&alg_id::RSA_ENCRYPTION]),
            key,
        ]))
    }

    /// Fails with a sentence if the certificate has expired or is not valid yet.
    pub fn check_validity(&self, now: i64) -> Result<(), String> {
        let (problem, time) = match now {
            _ if now > self.not_after => ("expired at", self.not_after),
            _ if now < self.not_before => ("is not valid before", self.not_before),
            _ => return Ok(()),
        };
        let (subject, time) = (&self.subject, format_time(time));
        Err(format!("the certificate of {subject:?} {problem} {time}"))
    }

    /// Returns whether the certificate is for `host`. As in Java, the common name counts if there
    /// is no alternative DNS name.
    pub fn is_for_host(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host) else {
            return false;
        };
        let parsed = ParsedCertificate::try_from(&self.der);
        if parsed.is_ok_and(|it| rustls::client::verify_server_name(&it, &name).is_ok()) {
            return true;
        }
        let is_address = |host: &str| host.parse::<IpAddr>().is_ok();
        let is_same = |name: &String| name.eq_ignore_ascii_case(host);
        !is_address(host)
            && self.hosts.iter().all(|it| is_address(it))
            && self.common_name.as_ref().is_some_and(is_same)
    }
}

/// Returns a verifier's error with the given text, which is cut because a peer chose parts of it.
pub(crate) fn rejected(mut reason: String) -> rustls::Error {
    const LENGTH_MAX: usize = 1024;
    reason.truncate(reason.floor_char_boundary(LENGTH_MAX));
    let reason = Arc::new(std::io::Error::other(reason));
    CertificateError::Other(OtherError(reason)).into()
}
