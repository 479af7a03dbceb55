//! Issues certificates for development clusters and tests. All keys are ECDSA with P-256.

use std::ops::Range;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use types::Secret;

use crate::certificate::now;
use crate::error::Error;

const DAY: i64 = 24 * 60 * 60;

/// The longest validity that macOS accepts.
const VALIDITY: i64 = 824 * DAY;

/// A certificate authority whose key exists only in memory.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate_pem: String,
    /// The certificates between the ones that this authority issues and the root.
    intermediates_pem: String,
}

/// A certificate with its private key.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate, followed by any intermediate ones.
    pub certificate_pem: String,
    pub key_pem: Secret,
}

impl Issued {
    /// Returns the content of a PEM key store.
    pub fn keystore_pem(&self) -> Secret {
        Secret::new([self.key_pem.expose(), &self.certificate_pem].concat())
    }
}

impl Authority {
    /// Creates a root authority with the given common name.
    pub fn new(name: &str) -> Result<Self, Error> {
        let (parameters, key) = authority(name)?;
        let certificate = parameters.self_signed(&key).map_err(|it| failed(&it))?;
        Ok(Self {
            issuer: Issuer::new(parameters, key),
            certificate_pem: certificate.pem(),
            intermediates_pem: String::new(),
        })
    }

    /// Creates an authority below this one.
    pub fn intermediate(&self, name: &str) -> Result<Self, Error> {
        let (parameters, key) = authority(name)?;
        let certificate = parameters.signed_by(&key, &self.issuer);
        let certificate_pem = certificate.map_err(|it| failed(&it))?.pem();
        Ok(Self {
            issuer: Issuer::new(parameters, key),
            intermediates_pem: [certificate_pem.as_str(), &self.intermediates_pem].concat(),
            certificate_pem,
        })
    }

    /// Returns the authority's own certificate, which is the content of a PEM trust store.
    pub fn certificate_pem(&self) -> String {
        self.certificate_pem.clone()
    }

    /// Issues a certificate for a server or a client. `subject` is like `CN=alice,O=Example`, and
    /// `hosts` are DNS names and IP addresses.
    pub fn issue(&self, subject: &str, hosts: &[&str]) -> Result<Issued, Error> {
        self.issue_for(subject, hosts, now() - DAY..now() + VALIDITY)
    }

    /// Like [`Self::issue`], with a validity in seconds since the Unix epoch.
    pub fn issue_for(
        &self,
        subject: &str,
        hosts: &[&str],
        validity: Range<i64>,
    ) -> Result<Issued, Error> {
        let mut parameters = parameters(hosts, validity)?;
        for part in subject.rsplit(',') {
            let (kind, value) = match part.split_once('=') {
                Some(("CN", value)) => (DnType::CommonName, value),
                Some(("OU", value)) => (DnType::OrganizationalUnitName, value),
                Some(("O", value)) => (DnType::OrganizationName, value),
                Some(("L", value)) => (DnType::LocalityName, value),
                Some(("ST", value)) => (DnType::StateOrProvinceName, value),
                Some(("C", value)) => (DnType::CountryName, value),
                _ => {
                    return Err(Error::new(
                        subject,
                        "expected a subject like CN=name,O=name",
                    ));
                }
            };
            parameters.distinguished_name.push(kind, value);
        }
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().map_err(|it| failed(&it))?;
        let certificate = parameters.signed_by(&key, &self.issuer);
        Ok(Issued {
            certificate_pem: certificate.map_err(|it| failed(&it))?.pem() + &self.intermediates_pem,
            key_pem: Secret::new(key.serialize_pem()),
        })
    }
}

fn authority(name: &str) -> Result<(CertificateParams, KeyPair), Error> {
    let mut parameters = parameters(&[], now() - DAY..now() + 2 * VALIDITY)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok((parameters, KeyPair::generate().map_err(|it| failed(&it))?))
}

fn parameters(hosts: &[&str], validity: Range<i64>) -> Result<CertificateParams, Error> {
    let time = |seconds: i64| {
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.max(0).cast_unsigned())
    };
    let hosts: Vec<String> = hosts.iter().map(|&it| it.to_owned()).collect();
    let mut parameters = CertificateParams::new(hosts).map_err(|it| failed(&it))?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.not_before = time(validity.start);
    parameters.not_after = time(validity.end);
    // Python requires this extension from version 3.13 on.
    parameters.use_authority_key_identifier_extension = true;
    Ok(parameters)
}

fn failed(error: &rcgen::Error) -> Error {
    Error::new("cannot issue a certificate", error.to_string())
}
