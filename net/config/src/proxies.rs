//! Parses the sources of the PROXY protocol, a comma-separated list of `name://range`.

use std::fmt;

use server::{InvalidIpRange, IpRange};

use super::listeners::ListenerAddress;

/// Addresses from which a listener accepts the PROXY protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxySource {
    /// The listener's name in upper case, or `None` for the node's only listener.
    listener: Option<String>,
    pub(super) range: IpRange,
}

impl ProxySource {
    pub(super) fn is_for(&self, listener: &str) -> bool {
        self.listener.as_ref().is_none_or(|it| it == listener)
    }
}

impl fmt::Display for ProxySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.listener {
            write!(f, "{name}://")?;
        }
        self.range.fmt(f)
    }
}

/// An error in the sources of the PROXY protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidProxies {
    #[error("{item:?}: {error}")]
    Range { item: String, error: InvalidIpRange },
    #[error("write {item} as NAME://{range}, with the name of a listener: {known}")]
    Listener {
        item: String,
        range: IpRange,
        known: String,
    },
}

/// Parses a list, which may be empty.
pub(super) fn parse(text: &str) -> Result<Vec<ProxySource>, InvalidProxies> {
    let parse_one = |item: &str| {
        let (name, range) = item.split_once("://").unzip();
        let range = range.unwrap_or(item).parse().map_err(|error| {
            let item = item.to_owned();
            InvalidProxies::Range { item, error }
        })?;
        let listener = name.map(str::to_ascii_uppercase);
        Ok(ProxySource { listener, range })
    };
    let items = text.split(',').filter(|_| !text.is_empty());
    items.map(str::trim).map(parse_one).collect()
}

/// Checks that each source belongs to exactly one listener.
pub(super) fn check(
    sources: &[ProxySource],
    listeners: &[ListenerAddress],
) -> Result<(), InvalidProxies> {
    let names: Vec<&str> = listeners.iter().map(|it| it.name.as_str()).collect();
    let count = |source: &ProxySource| names.iter().filter(|it| source.is_for(it)).count();
    match sources.iter().find(|it| count(it) != 1) {
        Some(source) => Err(InvalidProxies::Listener {
            item: source.to_string(),
            range: source.range,
            known: names.join(", "),
        }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::node::NodeConfig;

    const TWO: &str = "listen = 'in://h:1, out://h:2'\n";

    fn proxies(toml: &str, listener: &str) -> Vec<String> {
        let config = NodeConfig::parse(toml, &[""; 0]).unwrap();
        let ranges = config.proxies(listener);
        ranges.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_source_applies_only_to_its_listener() {
        let toml = format!("{TWO}proxy.protocol.sources = ['out://10.0.0.0/8', 'OUT://[::1]']");
        assert_eq!(proxies(&toml, "OUT"), ["10.0.0.0/8", "::1"]);
        assert_eq!(proxies(&toml, "IN"), [""; 0]);
        let only = "listen = out://h:1\nproxy.protocol.sources = fd00::/8";
        assert_eq!(proxies(only, "OUT"), ["fd00::/8"]);
        for off in ["", "proxy.protocol.sources = ''"] {
            assert_eq!(proxies(off, "PLAINTEXT"), [""; 0]);
        }
    }

    #[test]
    fn an_invalid_source_is_rejected() {
        for (sources, want) in [
            (
                "10.0.0.1",
                "as NAME://10.0.0.1, with the name of a listener: IN, OUT",
            ),
            ("other://10.0.0.1", "write OTHER://10.0.0.1 as NAME://"),
            ("out://balancer", "expected an IP address or a network"),
            ("out://10.0.0.1,", "expected an IP address or a network"),
            ("out://10.0.0.1/8", "write 10.0.0.0/8 for the whole network"),
        ] {
            let setting = format!("proxy.protocol.sources={sources}");
            let refused = NodeConfig::parse(TWO, &[setting]).unwrap_err().to_string();
            assert!(refused.contains("proxy.protocol.sources"), "{refused}");
            assert!(refused.contains(want), "{refused}");
        }
    }
}
