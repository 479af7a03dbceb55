//! Ranges of IP addresses in CIDR notation.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// An address, or a network such as `10.0.0.0/24`. IPv4-mapped addresses count as IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpRange {
    /// Its bits after the prefix are zero.
    first: IpAddr,
    prefix: u32,
}

/// An error from parsing an [`IpRange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidIpRange {
    #[error("expected an IP address or a network, such as 10.0.0.5, 10.0.0.0/24 or fd00::/64")]
    Malformed,
    /// Guessing the network could trust more addresses than were meant.
    #[error("write {0} for the whole network, or the address without a prefix length")]
    HostBits(IpRange),
}

impl IpRange {
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        address.is_ipv4() == self.first.is_ipv4() && network(address, self.prefix) == self.first
    }
}

impl FromStr for IpRange {
    type Err = InvalidIpRange;

    fn from_str(text: &str) -> Result<Self, InvalidIpRange> {
        let (host, prefix) = text.split_once('/').unzip();
        let host = host.unwrap_or(text);
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let written = bare.unwrap_or(host).parse::<IpAddr>();
        let written = written.map_err(|_| InvalidIpRange::Malformed)?;
        let address = written.to_canonical();
        let prefix = prefix.map_or_else(|| Some(bits(written)), |it| it.parse().ok());
        let prefix = prefix
            .filter(|&it| it <= bits(written))
            .and_then(|it| it.checked_sub(bits(written) - bits(address)))
            .ok_or(InvalidIpRange::Malformed)?;
        let first = network(address, prefix);
        let range = Self { first, prefix };
        if first == address {
            Ok(range)
        } else {
            Err(InvalidIpRange::HostBits(range))
        }
    }
}

impl fmt::Display for IpRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.prefix == bits(self.first) {
            self.first.fmt(f)
        } else {
            write!(f, "{}/{}", self.first, self.prefix)
        }
    }
}

fn bits(address: IpAddr) -> u32 {
    if address.is_ipv4() {
        Ipv4Addr::BITS
    } else {
        Ipv6Addr::BITS
    }
}

/// Clears the bits of an address after `prefix`.
fn network(address: IpAddr, prefix: u32) -> IpAddr {
    match address {
        IpAddr::V4(it) => (it & !Ipv4Addr::from_bits(u32::MAX.unbounded_shr(prefix))).into(),
        IpAddr::V6(it) => (it & !Ipv6Addr::from_bits(u128::MAX.unbounded_shr(prefix))).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_contains_exactly_its_addresses() {
        for (range, shown, inside, outside) in [
            ("10.0.0.5", "10.0.0.5", "::ffff:10.0.0.5", "10.0.0.4"),
            ("10.0.2.0/23", "10.0.2.0/23", "10.0.3.255", "10.0.4.0"),
            ("0.0.0.0/0", "0.0.0.0/0", "255.0.0.1", "::1"),
            ("::/0", "::/0", "ff00::1", "::ffff:10.0.0.1"),
            ("[::1]/128", "::1", "::1", "::"),
            ("fd00::/64", "fd00::/64", "fd00::ffff:0:0:1", "fd00:0:0:1::"),
            ("::ffff:10.0.0.0/104", "10.0.0.0/8", "10.9.9.9", "11.0.0.0"),
        ] {
            let range: IpRange = range.parse().unwrap();
            assert_eq!(range.to_string(), shown);
            assert_eq!(shown.parse(), Ok(range));
            assert!(range.contains(inside.parse().unwrap()), "{range}");
            assert!(!range.contains(outside.parse().unwrap()), "{range}");
        }
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        for text in [
            "",
            "host",
            "1.1.1.1:1",
            "1.1.1.1/",
            "1.1.1.1/33",
            "::/129",
            "::ffff:0:0/95",
        ] {
            assert_eq!(
                text.parse::<IpRange>(),
                Err(InvalidIpRange::Malformed),
                "{text}"
            );
        }
        let refused = "10.0.0.5/24".parse::<IpRange>().unwrap_err();
        assert!(refused.to_string().starts_with("write 10.0.0.0/24 "));
    }
}
