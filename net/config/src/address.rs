//! Parses addresses of the form `host:port` or, as in Kafka, `PLAINTEXT://host:port`.

use std::fmt;
use std::net::IpAddr;

use types::name::host_and_port;

/// A host and a port. The host is a name, an IPv4 address, or an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    host: String,
    port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressUse {
    /// An address to bind. It may be a wildcard address, and port 0 selects a free port.
    Listen,
    /// An address that clients or other nodes connect to.
    Advertise,
}

/// An error from [`Address::parse`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    /// The text is not `host:port`.
    #[error("expected an address: host:port")]
    Malformed,
    /// The text has a port but no host.
    #[error(
        "the host is missing; use host:{port}, or 0.0.0.0:{port} to listen on all addresses of this \
         machine"
    )]
    MissingHost { port: u16 },
    /// The protocol is not `PLAINTEXT`.
    #[error("{protocol} is not supported; use host:port")]
    Protocol { protocol: String },
    /// The host has a variable, such as Kubernetes leaves in place if it is not defined.
    #[error("the host has a variable that nothing has replaced")]
    Variable,
    /// A wildcard address cannot be advertised.
    #[error(
        "clients cannot connect to this address; use the name or address at which they reach this \
         node, as host:port"
    )]
    Wildcard,
}

/// Kafka's name for a connection without TLS or SASL.
pub(super) const PLAINTEXT: &str = "PLAINTEXT";

impl Address {
    /// Parses an address and checks that it is valid for `purpose`.
    pub fn parse(text: &str, purpose: AddressUse) -> Result<Self, InvalidAddress> {
        let text = text.trim();
        let address = match text.split_once("://") {
            Some((protocol, address)) if protocol.eq_ignore_ascii_case(PLAINTEXT) => address,
            Some((protocol, _)) => {
                let protocol = protocol.to_owned();
                return Err(InvalidAddress::Protocol { protocol });
            }
            None => text,
        };
        let (host, port) = address.rsplit_once(':').unwrap_or(("", address));
        let port: u16 = port.parse().map_err(|_| InvalidAddress::Malformed)?;
        let host = match host {
            "" => return Err(InvalidAddress::MissingHost { port }),
            host if host.contains('$') => return Err(InvalidAddress::Variable),
            host => bare(host).ok_or(InvalidAddress::Malformed)?,
        };
        match purpose {
            AddressUse::Advertise if port == 0 => Err(InvalidAddress::Malformed),
            AddressUse::Advertise if is_wildcard(host) => Err(InvalidAddress::Wildcard),
            _ => Ok(Self {
                host: host.to_owned(),
                port,
            }),
        }
    }

    /// Returns the host. An IPv6 address is returned without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port. Port 0 selects a free port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns whether one host is an IPv4 address and the other an IPv6 address. The family of a
    /// name is not known.
    pub(super) fn is_other_family(&self, other: &Self) -> bool {
        let is_ipv4 = |it: &Self| Some(it.host.parse::<IpAddr>().ok()?.to_canonical().is_ipv4());
        (is_ipv4(self).zip(is_ipv4(other))).is_some_and(|(own, other)| own != other)
    }

    /// Returns whether the host is a wildcard address, such as `0.0.0.0`.
    pub(super) fn is_wildcard(&self) -> bool {
        is_wildcard(&self.host)
    }
}

/// Validates a host and strips its brackets. IPv6 addresses must have brackets, and other hosts
/// must not.
fn bare(host: &str) -> Option<&str> {
    let is_invalid = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '[' | ']' | '/');
    let bracketed = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let bare = bracketed.unwrap_or(host);
    let is_host = !bare.is_empty() && !bare.contains(is_invalid);
    (is_host && bare.contains(':') == bracketed.is_some()).then_some(bare)
}

fn is_wildcard(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_unspecified(),
        // The system resolver treats `0` and `0.0` as `0.0.0.0`.
        Err(_) => host.bytes().all(|it| matches!(it, b'0' | b'.')),
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_and_port(&self.host, self.port))
    }
}

#[cfg(test)]
mod tests {

    use super::AddressUse::{Advertise, Listen};
    use super::*;

    #[test]
    fn addresses_round_trip() {
        for text in [
            "localhost:9092",
            "127.0.0.1:0",
            "0.0.0.0:9092",
            "[::1]:9092",
            "a-b.example:65535",
        ] {
            let address = Address::parse(text, Listen).unwrap();
            assert_eq!(address.to_string(), text);
            let with_protocol = Address::parse(&format!("plaintext://{text}"), Listen);
            assert_eq!(with_protocol, Ok(address));
        }
        assert_eq!(Address::parse("[::1]:1", Listen).unwrap().host(), "::1");
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        let bad = [
            "",
            "host",
            "host:",
            "host:x",
            "host:65536",
            "host:-1",
            "::1:9092",
            "[]:1",
            "[host]:1",
            "a b:1",
            "[::1:1",
            "host:+ 1",
            "PLAINTEXT://",
            "PLAINTEXT://a/b:1",
            "a:1,b:2",
        ];
        for text in bad {
            let parsed = Address::parse(text, Listen);
            assert_eq!(parsed, Err(InvalidAddress::Malformed), "{text}");
        }
        assert_eq!(
            Address::parse("host:0", Advertise),
            Err(InvalidAddress::Malformed)
        );
        for text in ["9092", ":9092", "PLAINTEXT://:9092"] {
            let port = 9092;
            let parsed = Address::parse(text, Listen);
            assert_eq!(parsed, Err(InvalidAddress::MissingHost { port }), "{text}");
        }
        let protocol = "SASL_SSL".to_owned();
        assert_eq!(
            Address::parse("SASL_SSL://host:1", Advertise),
            Err(InvalidAddress::Protocol { protocol })
        );
    }

    #[test]
    fn a_wildcard_address_cannot_be_advertised() {
        for host in [
            "0.0.0.0",
            "[::]",
            "[0:0::0]",
            "[::ffff:0.0.0.0]",
            "0",
            "0.0",
        ] {
            let text = format!("{host}:9092");
            assert_eq!(
                Address::parse(&text, Advertise),
                Err(InvalidAddress::Wildcard),
                "{host}"
            );
            assert!(
                Address::parse(&text, Listen).unwrap().is_wildcard(),
                "{host}"
            );
        }
        for host in ["10.0.0.0", "[::1]", "0.example", "broker"] {
            let address = Address::parse(&format!("{host}:9092"), Advertise).unwrap();
            assert!(!address.is_wildcard(), "{host}");
        }
    }
}
