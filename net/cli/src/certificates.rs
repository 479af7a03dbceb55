//! The checks of `riverrun doctor` for the stores, chains, host names and expiry of certificates.

use broker::security::{Certificates, ListenerTls};
use config::{Address, AddressUse, NodeConfig};
use runtime::{Check, Outcome};
use tls::{ServerTls, format_time};

const WARNING_SECONDS: i64 = 30 * 24 * 60 * 60;

/// Checks every port that uses TLS.
pub(crate) fn check_certificates(config: &NodeConfig) -> Vec<Check> {
    let mut checks = Vec::new();
    let check = |outcome| Check::new("certificate", outcome);
    for loaded in Certificates::load_each(config) {
        match loaded {
            Ok(listener) => {
                checks.push(check(judge(config, &listener)));
                checks.extend(expiring(&listener));
            }
            Err(error) => checks.push(check(Outcome::Failed {
                what: error.to_string(),
                fix: "correct the store or its settings; the node does not start with it".into(),
            })),
        }
    }
    checks
}

fn judge(config: &NodeConfig, listener: &ListenerTls) -> Outcome {
    let (current, name) = (listener.current(), &listener.name);
    let own = &current.chain()[0];
    let store = listener.settings.keystore_name().unwrap_or_default();
    let subject = format!(
        "listener {name}: {store}: the certificate of {:?}",
        own.subject
    );
    if let Some((problem, fix)) = problem(&current, host(config, listener)) {
        return Outcome::failed(format!("{subject} {problem}"), fix);
    }
    let needs = match current.unknown_issuer() {
        Some(issuer) => {
            format!("; clients must trust {issuer:?}, or add intermediate certificates")
        }
        None => String::new(),
    };
    let detail = format!(
        "{subject} is valid until {}{needs}",
        format_time(own.not_after)
    );
    Outcome::Ok { detail }
}

/// Returns a reason why clients would reject the certificate, with the fix.
fn problem(current: &ServerTls, host: Option<&str>) -> Option<(String, &'static str)> {
    let own = &current.chain()[0];
    let mut issuers = current.chain().iter().filter(|it| !it.is_self_issued());
    if own.is_version_1 {
        let fix = "reissue it with an extension: openssl x509 -req -extfile FILE, where FILE has \
            subjectAltName=DNS:HOST";
        Some(("has X.509 version 1".to_owned(), fix))
    } else if own.is_authority && !own.is_self_issued() {
        let fix = "reissue it with basicConstraints=CA:FALSE";
        Some(("is that of an authority".to_owned(), fix))
    } else if let Some(host) = host.filter(|host| !own.is_for_host(host)) {
        let fix = "reissue it with that name in subjectAltName, or advertise one of its names";
        Some((
            format!("is not for the host name {host}, but for {:?}", own.hosts),
            fix,
        ))
    } else if let Some(reason) = issuers.find_map(|it| it.check_validity(tls::now()).err()) {
        let fix = "replace the intermediate certificate in the key store";
        Some((format!("has an invalid issuer: {reason}"), fix))
    } else {
        let issuer = current
            .unknown_issuer()
            .filter(|_| !current.trusted().is_empty())?;
        let fix = "add the missing intermediate certificate to the key store, or the root if it \
            differs from that of the clients";
        Some((
            format!("depends on {issuer:?}, which is in neither store"),
            fix,
        ))
    }
}

/// Returns the host that clients of a listener connect to, if the configuration tells.
fn host<'a>(config: &'a NodeConfig, listener: &ListenerTls) -> Option<&'a str> {
    let mut all = config.advertised.iter().chain(&config.listen);
    let address = &all.find(|it| it.name == listener.name)?.address;
    let is_wildcard = Address::parse(&address.to_string(), AddressUse::Advertise).is_err();
    (!is_wildcard).then(|| address.host())
}

fn expiring(listener: &ListenerTls) -> Vec<Check> {
    let current = listener.current();
    let all = current.chain().iter().chain(current.trusted());
    let soon = all.filter(|it| it.not_after < tls::now() + WARNING_SECONDS);
    let warning = |it: &tls::Certificate| {
        let (name, subject, time) = (&listener.name, &it.subject, format_time(it.not_after));
        let detail = format!("listener {name}: the certificate of {subject:?} expires at {time}");
        Check::new("certificate expiry", Outcome::warning(detail))
    };
    soon.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use tls::{Authority, Issued};

    use super::*;

    #[test]
    fn chains_names_and_expiry_are_checked() {
        let root = Authority::new("Root").unwrap();
        let issuer = root.intermediate("Issuer").unwrap();
        let checks = |own: &Issued| {
            let settings = [
                "listen=SSL://0.0.0.0:1".to_owned(),
                "advertised=SSL://a.example:1".to_owned(),
                format!("ssl.keystore.key={}", own.key_pem.expose()),
                format!("ssl.keystore.certificate.chain={}", own.certificate_pem),
                format!("ssl.truststore.certificates={}", root.certificate_pem()),
            ];
            check_certificates(&NodeConfig::parse("", &settings).unwrap())
        };
        let issue = |host, days: i64| {
            let validity = 0..tls::now() + days * 86_400;
            issuer.issue_for("CN=a", &[host], validity).unwrap()
        };
        let mut incomplete = issue("a.example", 90);
        incomplete.certificate_pem = incomplete
            .certificate_pem
            .replace(&issuer.certificate_pem(), "");
        for (own, is_ok, want) in [
            (
                issue("b.example", 90),
                false,
                "not for the host name a.example",
            ),
            (issue("a.example", 90), true, "is valid until"),
            (issue("a.example", 9), true, "expires at"),
            (issue("a.example", -1), false, "expired at"),
            (incomplete, false, "intermediate"),
        ] {
            let checks = checks(&own);
            assert_eq!(checks.iter().all(Check::is_ok), is_ok, "{checks:?}");
            assert!(format!("{checks:?}").contains(want), "{checks:?}");
        }
    }
}
