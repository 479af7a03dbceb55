//! The forms in which users write a broker's address.

use std::net::Ipv6Addr;

const DEFAULT_PORT: u16 = 9092;

/// Converts `[LISTENER://]HOST[:PORT]` to `HOST:PORT`. Any other text stays invalid.
pub(crate) fn host_and_port(text: &str) -> String {
    let (_, address) = split_listener(text);
    let is_ipv6 = |it: &str| it.parse::<Ipv6Addr>().is_ok();
    match address.rsplit_once(':') {
        // A number alone is a port, although a resolver would take it for an IP address.
        None if address.bytes().all(|it| it.is_ascii_digit()) => address.to_owned(),
        Some((host, _)) if is_ipv6(address) && !is_ipv6(host) => {
            format!("[{address}]:{DEFAULT_PORT}")
        }
        Some(_) if !address.ends_with(']') => address.to_owned(),
        _ => format!("{address}:{DEFAULT_PORT}"),
    }
}

/// Returns whether an address begins with the name of a protocol that is encrypted.
pub(crate) fn names_tls(text: &str) -> bool {
    let listener = split_listener(text).0.to_ascii_uppercase();
    matches!(listener.as_str(), "SSL" | "SASL_SSL" | "TLS" | "HTTPS")
}

fn split_listener(text: &str) -> (&str, &str) {
    let text = text.trim();
    text.split_once("://").unwrap_or(("", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listener_and_the_port_are_optional() {
        for (text, want) in [
            ("PLAINTEXT://a:1", "a:1"),
            (" internal://a ", "a:9092"),
            ("127.0.0.1", "127.0.0.1:9092"),
            ("[::1]", "[::1]:9092"),
            ("::1", "[::1]:9092"),
            ("SSL://[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(host_and_port(text), want);
        }
        for unchanged in ["a:1", "::1:9093", "", "9092", "a:", "a:b"] {
            assert_eq!(host_and_port(unchanged), unchanged);
        }
    }
}
