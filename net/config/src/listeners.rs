//! Parses listeners: `host:port`, or a comma-separated list of `name://host:port`.
//!
//! Each client gets the advertised address of the listener that it connected through, so that
//! clients inside and outside a network both get an address that they can reach.

use std::fmt;

use types::limits::BROKER_ENDPOINTS_MAX;

use super::address::{Address, AddressUse, InvalidAddress, PLAINTEXT};

/// Unsupported protocols, which must not be mistaken for listener names.
const PROTOCOLS: &[&str] = &["HTTP", "HTTPS", "TCP"];

/// A named address for client connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerAddress {
    /// The listener's name in upper case, `PLAINTEXT` by default.
    pub name: String,
    pub address: Address,
}

/// Omits the name if it is the default.
impl fmt::Display for ListenerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name != PLAINTEXT {
            write!(f, "{}://", self.name)?;
        }
        self.address.fmt(f)
    }
}

/// An error from parsing a list of listeners.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidListeners {
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    #[error("{name:?} is not a valid listener name; use letters, digits, - and _")]
    Name { name: String },
    #[error(
        "two listeners are called {name}; use a name for each: inside://host:port,outside://host:port"
    )]
    Repeated { name: String },
    #[error("two listeners have port {port}; only an IPv4 and an IPv6 address can share a port")]
    SamePort { port: u16 },
    #[error("there are {count} listeners; the maximum is {BROKER_ENDPOINTS_MAX}")]
    TooMany { count: usize },
}

/// Parses a non-empty list of listeners with distinct names.
pub(super) fn parse(
    text: &str,
    purpose: AddressUse,
) -> Result<Vec<ListenerAddress>, InvalidListeners> {
    let mut listeners: Vec<ListenerAddress> = Vec::new();
    for item in text.split(',') {
        let listener = parse_one(item.trim(), purpose)?;
        let port = listener.address.port();
        for known in &listeners {
            if known.name == listener.name {
                let name = listener.name;
                return Err(InvalidListeners::Repeated { name });
            }
            let clashes =
                known.address.port() == port && !known.address.is_other_family(&listener.address);
            if purpose == AddressUse::Listen && port != 0 && clashes {
                return Err(InvalidListeners::SamePort { port });
            }
        }
        listeners.push(listener);
    }
    match listeners.len() {
        count if count > BROKER_ENDPOINTS_MAX => Err(InvalidListeners::TooMany { count }),
        _ => Ok(listeners),
    }
}

fn parse_one(item: &str, purpose: AddressUse) -> Result<ListenerAddress, InvalidListeners> {
    let (name, address) = item.split_once("://").unwrap_or((PLAINTEXT, item));
    let name = name.to_ascii_uppercase();
    if PROTOCOLS.contains(&name.as_str()) {
        return Err(InvalidAddress::Protocol { protocol: name }.into());
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || !name.chars().all(is_name) {
        return Err(InvalidListeners::Name { name });
    }
    let address = Address::parse(address, purpose)?;
    Ok(ListenerAddress { name, address })
}

#[cfg(test)]
mod tests {

    use super::*;

    fn shown(text: &str, purpose: AddressUse) -> Result<String, String> {
        let listeners = parse(text, purpose).map_err(|error| error.to_string())?;
        let shown: Vec<_> = listeners.iter().map(ToString::to_string).collect();
        Ok(shown.join(","))
    }

    #[test]
    fn listeners_have_names_if_there_are_several() {
        for (text, want) in [
            ("h:1", "h:1"),
            ("h:0,ssl://h:0", "h:0,SSL://h:0"),
            (" plaintext://h:1 ", "h:1"),
            (
                "0.0.0.0:1, outside://0.0.0.0:2",
                "0.0.0.0:1,OUTSIDE://0.0.0.0:2",
            ),
            ("a://0.0.0.0:1,b://[::]:1", "A://0.0.0.0:1,B://[::]:1"),
            ("in://[::1]:1,out-2://h:0", "IN://[::1]:1,OUT-2://h:0"),
        ] {
            assert_eq!(shown(text, AddressUse::Listen).as_deref(), Ok(want));
        }
        // Advertised addresses may share a port, for example behind a proxy.
        let advertised = shown("in://a:1,out://b:1", AddressUse::Advertise);
        assert_eq!(advertised.as_deref(), Ok("IN://a:1,OUT://b:1"));
    }

    #[test]
    fn invalid_listeners_are_rejected() {
        let many: Vec<_> = (1..=17).map(|it| format!("l{it}://h:{it}")).collect();
        for (text, want) in [
            ("", "expected an address"),
            ("h:1,", "expected an address"),
            ("1", "the host is missing; use host:1"),
            ("https://h:1", "HTTPS is not supported"),
            ("a b://h:1", "is not a valid listener name"),
            ("://h:1", "is not a valid listener name"),
            ("h:1,h:2", "two listeners are called PLAINTEXT"),
            ("a://h:1,A://h:2", "two listeners are called A"),
            ("a://h:1,b://g:1", "two listeners have port 1"),
            ("a://h:1,b://[::1]:1", "two listeners have port 1"),
            ("a://0.0.0.0:1,b://[::ffff:10.0.0.1]:1", "have port 1"),
            ("a://0.0.0.0:1,b://[::1]:1,c://[::2]:1", "have port 1"),
            (&many.join(","), "there are 17 listeners"),
        ] {
            let refused = shown(text, AddressUse::Listen).unwrap_err();
            assert!(refused.contains(want), "{text}: {refused}");
        }
    }
}
