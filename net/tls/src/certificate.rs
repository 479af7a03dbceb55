//! The facts about a certificate that principals, checks and messages need.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, OtherError};
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

use crate::name::rfc2253;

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
    /// Whether this is a version 1 certificate, which rustls accepts only as an authority.
    pub is_version_1: bool,
    common_name: Option<String>,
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
            common_name: common_name.and_then(|it| it.as_str().ok()).map(Into::into),
            public_key: parsed.public_key().raw.to_vec(),
            der: der.to_vec().into(),
        })
    }

    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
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

/// Replaces the error of a verifier with one that names the certificate and the fix.
pub(crate) fn rejection(
    error: &rustls::Error,
    (own, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
    now: UnixTime,
) -> rustls::Error {
    let Some(own) = Certificate::parse(own) else {
        return rejected("the peer's certificate is malformed".to_owned());
    };
    let intermediates = intermediates.iter().filter_map(|it| Certificate::parse(it));
    let chain: Vec<_> = std::iter::once(own).chain(intermediates).collect();
    let now = now.as_secs().cast_signed();
    let outdated = chain.iter().find_map(|it| it.check_validity(now).err());
    let (own, issuer) = (&chain[0], &chain[chain.len() - 1].issuer);
    let problem = match error {
        _ if own.is_version_1 => "has X.509 version 1; reissue it with any extension, such as \
            `openssl x509 -req -extfile <(echo basicConstraints=CA:FALSE)`"
            .to_owned(),
        rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYetContext { .. },
        ) if outdated.is_some() => return rejected(outdated.unwrap_or_default()),
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => format!(
            "is not trusted: its issuer {issuer:?} is not in the trust store, or an intermediate \
             certificate is missing"
        ),
        rustls::Error::InvalidCertificate(CertificateError::BadSignature) => {
            format!("is not trusted: it was not signed by the {issuer:?} of the trust store")
        }
        rustls::Error::InvalidCertificate(CertificateError::Other(_)) if own.is_authority => {
            "is that of an authority; reissue it with basicConstraints=CA:FALSE".to_owned()
        }
        rustls::Error::InvalidCertificate(other) => format!("is invalid: {other}"),
        other => format!("is invalid: {other}"),
    };
    rejected(format!("the certificate of {:?} {problem}", own.subject))
}

/// Returns a verifier's error with the given text, which is cut because a peer chose parts of it.
pub(crate) fn rejected(mut reason: String) -> rustls::Error {
    const LENGTH_MAX: usize = 1024;
    reason.truncate(reason.floor_char_boundary(LENGTH_MAX));
    let reason = Arc::new(std::io::Error::other(reason));
    CertificateError::Other(OtherError(reason)).into()
}
