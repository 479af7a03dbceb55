//! The header of the PROXY protocol, with which a load balancer names its client before the client's
//! first byte. See <https://www.haproxy.org/download/2.8/doc/proxy-protocol.txt>.
//!
//! Version 1 is a line of text. Version 2 is binary, and may end with optional fields (TLVs), which
//! are skipped.

use std::net::{IpAddr, SocketAddr};

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// The specification's limit for the line of version 1, including its CRLF.
const V1_SIZE_MAX: usize = 107;

/// The size of the signature, the command, the family and the length of version 2.
const V2_FIXED_SIZE: usize = 16;

/// The largest header that is accepted. Load balancers send a few hundred bytes at most.
pub const HEADER_SIZE_MAX: usize = 4096;

/// A complete header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The number of bytes that precede the client's.
    pub size: usize,
    /// `None` for the proxy's own connections, such as health checks, and for clients that do not
    /// use TCP. The addresses of the socket then apply.
    pub addresses: Option<Addresses>,
}

/// The ends of the client's connection to the proxy. IPv4-mapped addresses are converted to IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    pub source: SocketAddr,
    pub destination: SocketAddr,
}

/// The reason why bytes are not the start of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHeader {
    #[error("the connection does not begin with a PROXY protocol header")]
    Missing,
    #[error("the PROXY protocol header has an invalid {0}")]
    Field(&'static str),
    #[error("a PROXY protocol header of {0} bytes exceeds the limit of {HEADER_SIZE_MAX}")]
    TooLarge(usize),
}

/// Returns whether the first four bytes of a connection are those of a header.
pub fn begins_header(bytes: &[u8]) -> bool {
    let signatures = [V1_SIGNATURE, V2_SIGNATURE];
    (bytes.get(..4)).is_some_and(|start| signatures.iter().any(|it| it.starts_with(start)))
}

/// Parses the start of a connection. Returns `None` if more bytes are needed, but never for
/// [`HEADER_SIZE_MAX`] of them.
pub fn parse(bytes: &[u8]) -> Result<Option<Header>, InvalidHeader> {
    if bytes.starts_with(V1_SIGNATURE) {
        parse_text(bytes)
    } else if bytes.starts_with(V2_SIGNATURE) {
        parse_binary(bytes)
    } else if V1_SIGNATURE.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes) {
        Ok(None)
    } else {
        Err(InvalidHeader::Missing)
    }
}

fn parse_text(bytes: &[u8]) -> Result<Option<Header>, InvalidHeader> {
    let bytes = bytes.get(..V1_SIZE_MAX).unwrap_or(bytes);
    let line = match bytes.split_inclusive(|&it| it == b'\n').next() {
        Some(line) if line.ends_with(b"\r\n") => line,
        Some(line) if !line.ends_with(b"\n") && line.len() < V1_SIZE_MAX => return Ok(None),
        _ => return Err(InvalidHeader::Field("line ending")),
    };
    let fields = line.get(V1_SIGNATURE.len()..line.len() - 2);
    let text = String::from_utf8_lossy(fields.unwrap_or_default());
    let words: Vec<&str> = text.split(' ').collect();
    let addresses = match words[..] {
        ["UNKNOWN", ..] => None,
        [family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => Some(Addresses {
            source: text_address(family, from, from_port)?,
            destination: text_address(family, to, to_port)?,
        }),
        ["TCP4" | "TCP6", ..] => return Err(InvalidHeader::Field("number of fields")),
        _ => return Err(InvalidHeader::Field("address family")),
    };
    let size = line.len();
    Ok(Some(Header { size, addresses }))
}

fn text_address(family: &str, ip: &str, port: &str) -> Result<SocketAddr, InvalidHeader> {
    let ip = ip.parse::<IpAddr>().ok();
    let ip = ip.filter(|it| it.is_ipv4() == (family == "TCP4"));
    let ip = ip.ok_or(InvalidHeader::Field("address"))?;
    let port = port.parse().ok().filter(|_| !port.starts_with('+'));
    let port = port.ok_or(InvalidHeader::Field("port"))?;
    Ok(SocketAddr::new(ip.to_canonical(), port))
}

fn parse_binary(bytes: &[u8]) -> Result<Option<Header>, InvalidHeader> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    let Some(&[.., command, family, high, low]) = bytes.first_chunk::<V2_FIXED_SIZE>() else {
        return Ok(None);
    };
    if !matches!(command, LOCAL | PROXY) {
        return Err(InvalidHeader::Field("version or command"));
    }
    let size = V2_FIXED_SIZE + usize::from(u16::from_be_bytes([high, low]));
    if size > HEADER_SIZE_MAX {
        return Err(InvalidHeader::TooLarge(size));
    }
    let Some(body) = bytes.get(V2_FIXED_SIZE..size) else {
        return Ok(None);
    };
    let too_short = InvalidHeader::Field("length");
    let addresses = match (command, family) {
        // These families are unspecified, UDP and Unix sockets.
        (LOCAL, _) | (_, 0x00 | 0x12 | 0x22 | 0x31 | 0x32) => None,
        (_, 0x11) => Some(binary_addresses::<4>(body).ok_or(too_short)?),
        (_, 0x21) => Some(binary_addresses::<16>(body).ok_or(too_short)?),
        _ => return Err(InvalidHeader::Field("address family")),
    };
    Ok(Some(Header { size, addresses }))
}

fn binary_addresses<const N: usize>(body: &[u8]) -> Option<Addresses>
where
    IpAddr: From<[u8; N]>,
{
    let (&from, rest) = body.split_first_chunk::<N>()?;
    let (&to, rest) = rest.split_first_chunk::<N>()?;
    let (&from_port, rest) = rest.split_first_chunk()?;
    let address = |ip: [u8; N], port| {
        SocketAddr::new(IpAddr::from(ip).to_canonical(), u16::from_be_bytes(port))
    };
    Some(Addresses {
        source: address(from, from_port),
        destination: address(to, *rest.first_chunk()?),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn binary(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let length = u16::try_from(body.len()).unwrap().to_be_bytes();
        [V2_SIGNATURE, &[command, family], &length, body].concat()
    }

    fn addresses(source: &str, destination: &str) -> Addresses {
        Addresses {
            source: source.parse().unwrap(),
            destination: destination.parse().unwrap(),
        }
    }

    /// Also checks every truncation, and that the client's bytes are left alone.
    fn assert_parses(header: &[u8], addresses: Option<Addresses>) {
        let size = header.len();
        for end in 0..size {
            assert_eq!(parse(&header[..end]), Ok(None), "{end} bytes");
        }
        assert!(begins_header(header));
        for rest in [&b""[..], b"PROXY UNKNOWN\r\n"] {
            let parsed = parse(&[header, rest].concat());
            assert_eq!(parsed, Ok(Some(Header { size, addresses })));
        }
    }

    #[test]
    fn both_versions_name_the_client() {
        let four = Some(addresses("192.0.2.1:50000", "192.0.2.9:9092"));
        assert_parses(b"PROXY TCP4 192.0.2.1 192.0.2.9 50000 9092\r\n", four);
        assert_parses(
            b"PROXY TCP6 ::ffff:192.0.2.1 ::ffff:192.0.2.9 50000 9092\r\n",
            four,
        );
        let body = [192, 0, 2, 1, 192, 0, 2, 9, 0xc3, 0x50, 0x23, 0x84];
        assert_parses(&binary(0x21, 0x11, &body), four);
        let six = Some(addresses("[2001:db8::1]:1", "[::1]:2"));
        assert_parses(b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n", six);
    }

    #[test]
    fn a_header_may_name_no_client() {
        assert_parses(b"PROXY UNKNOWN\r\n", None);
        let ip = ["ffff"; 8].join(":");
        let longest = format!("PROXY UNKNOWN {ip} {ip} 65535 65535\r\n");
        assert_eq!(longest.len(), V1_SIZE_MAX);
        assert_parses(longest.as_bytes(), None);
        assert_parses(&binary(0x20, 0x00, &[]), None);
        assert_parses(&binary(0x20, 0x11, &[1; 12]), None);
        assert_parses(&binary(0x21, 0x31, &[1; 216]), None);
        assert_parses(
            &binary(0x21, 0x00, &[0; HEADER_SIZE_MAX - V2_FIXED_SIZE]),
            None,
        );
    }

    #[test]
    fn an_invalid_header_gets_its_reason() {
        let endless = format!("PROXY UNKNOWN {}", "a".repeat(V1_SIZE_MAX - 14));
        for (bytes, want) in [
            (&b"PROXY TCP4 1.1.1.1 1.1.1.1 1 1\n"[..], "line ending"),
            (endless.as_bytes(), "line ending"),
            (b"PROXY \r\n", "address family"),
            (b"PROXY UDP4 1.1.1.1 1.1.1.1 1 1\r\n", "address family"),
            (b"PROXY TCP4 1.1.1.1 1.1.1.1 1\r\n", "number of fields"),
            (b"PROXY TCP4 1.1.1.1 1.1.1.1 1 1 \r\n", "number of fields"),
            (b"PROXY TCP4 ::1 1.1.1.1 1 1\r\n", "address"),
            (b"PROXY TCP6 ::1 1.1.1.1 1 1\r\n", "address"),
            (b"PROXY TCP4 01.1.1.1 1.1.1.\xff 1 1\r\n", "address"),
            (b"PROXY TCP4 1.1.1.1 1.1.1.1 65536 1\r\n", "port"),
            (b"PROXY TCP4 1.1.1.1 1.1.1.1 1 +1\r\n", "port"),
            (&binary(0x11, 0x11, &[0; 12]), "version or command"),
            (&binary(0x22, 0x11, &[0; 12]), "version or command"),
            (&binary(0x21, 0x41, &[0; 12]), "address family"),
            (&binary(0x21, 0x11, &[0; 11]), "length"),
            (&binary(0x21, 0x21, &[0; 35]), "length"),
        ] {
            assert_eq!(parse(bytes), Err(InvalidHeader::Field(want)), "{bytes:?}");
        }
        let large = binary(0x21, 0x11, &[0; 4081]);
        assert_eq!(parse(&large[..16]), Err(InvalidHeader::TooLarge(4097)));
        for other in [&b"\0"[..], b"\x16\x03", b"POST", b"\r\n\r\nGET"] {
            assert_eq!(parse(other), Err(InvalidHeader::Missing));
        }
    }

    proptest! {
        #[test]
        fn addresses_round_trip_and_no_bit_flip_panics(
            ips: [[u8; 16]; 2],
            ports: [u16; 2],
            fields in prop::collection::vec(any::<u8>(), 0..20),
        ) {
            let [from, to] = ips.map(IpAddr::from);
            let want = Some(Addresses {
                source: SocketAddr::new(from.to_canonical(), ports[0]),
                destination: SocketAddr::new(to.to_canonical(), ports[1]),
            });
            let text = format!("PROXY TCP6 {from} {to} {} {}\r\n", ports[0], ports[1]);
            let body = [ips.concat(), ports.map(u16::to_be_bytes).concat(), fields].concat();
            for mut header in [text.into_bytes(), binary(0x21, 0x21, &body)] {
                assert_parses(&header, want);
                for bit in 0..8 * header.len() {
                    header[bit / 8] ^= 1 << (bit % 8);
                    if let Ok(Some(parsed)) = parse(&header) {
                        prop_assert!(parsed.size <= header.len());
                    }
                    header[bit / 8] ^= 1 << (bit % 8);
                }
            }
        }
    }
}
