//! The address families of a listening socket.
//!
//! As in Kafka, both wildcard addresses accept IPv4 and IPv6, whatever `net.ipv6.bindv6only` says.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use socket2::{Domain, Protocol, Socket, Type};

/// The length of the kernel's accept queue.
pub(crate) const BACKLOG: i32 = 1024;

/// The families that a wildcard address accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Families {
    /// Both, or only IPv4 if the kernel has no IPv6.
    Both,
    /// Only the family in which the address is written.
    Own,
}

impl Families {
    /// Leaves the other family to a neighbour that has it on the same port.
    pub(crate) fn beside(address: SocketAddr, neighbours: &[SocketAddr]) -> Self {
        let is_ipv4 = |it: SocketAddr| canonical(it).is_ipv4();
        let shares =
            |&it: &SocketAddr| it.port() == address.port() && is_ipv4(it) != is_ipv4(address);
        if address.port() != 0 && neighbours.iter().any(shares) {
            Self::Own
        } else {
            Self::Both
        }
    }
}

/// Like [`crate::Listener::bind`], but returns a blocking listener for use outside the shards.
pub fn bind_blocking(address: SocketAddr) -> io::Result<TcpListener> {
    let (socket, _) = bound_socket(address, Families::Both)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Returns a bound socket and its address. A wildcard keeps the spelling that the user chose.
pub(crate) fn bound_socket(
    address: SocketAddr,
    families: Families,
) -> io::Result<(Socket, SocketAddr)> {
    let open = |domain| Socket::new(domain, Type::STREAM, Some(Protocol::TCP));
    bind_with(open, canonical(address), families)
}

fn bind_with(
    open: impl Fn(Domain) -> io::Result<Socket>,
    mut address: SocketAddr,
    families: Families,
) -> io::Result<(Socket, SocketAddr)> {
    let bind = |address: SocketAddr| {
        let socket = open(Domain::for_address(address))?;
        if address.is_ipv6() {
            socket.set_only_v6(families == Families::Own)?;
        }
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        Ok::<_, io::Error>(socket)
    };
    let on = |ip: IpAddr| SocketAddr::new(ip, address.port());
    let socket = if address.ip().is_unspecified() && families == Families::Both {
        match bind(on(Ipv6Addr::UNSPECIFIED.into())) {
            // Kernels, sandboxes and security modules each refuse IPv6 with another error.
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                bind(on(Ipv4Addr::UNSPECIFIED.into()))?
            }
            bound => bound?,
        }
    } else {
        bind(address)?
    };
    let bound = socket.local_addr()?.as_socket();
    address.set_port(bound.ok_or(io::ErrorKind::AddrNotAvailable)?.port());
    Ok((socket, address))
}

/// Converts an IPv4-mapped address, as which a socket of both families sees IPv4 peers, to IPv4.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_wildcard_leaves_the_other_family_to_a_listener_on_its_port() {
        for (own, other, want) in [
            ("0.0.0.0:1", "[::]:1", Families::Own),
            ("0.0.0.0:1", "[::1]:1", Families::Own),
            ("[::]:1", "[::ffff:127.0.0.1]:1", Families::Own),
            ("0.0.0.0:1", "[::]:2", Families::Both),
            ("0.0.0.0:0", "[::]:0", Families::Both),
        ] {
            let all = [address(own), address(other)];
            assert_eq!(Families::beside(all[0], &all), want, "{own} {other}");
        }
    }

    #[test]
    fn both_wildcards_work_on_a_kernel_without_ipv6() {
        let open = |domain| match domain {
            Domain::IPV6 => Err(io::Error::from_raw_os_error(libc::EAFNOSUPPORT)),
            _ => Socket::new(domain, Type::STREAM, None),
        };
        for wildcard in [address("0.0.0.0:0"), address("[::]:0")] {
            let (socket, bound) = bind_with(open, wildcard, Families::Both).unwrap();
            socket.listen(BACKLOG).unwrap();
            assert_eq!(bound.ip(), wildcard.ip());
            TcpStream::connect(("127.0.0.1", bound.port())).unwrap();
        }
        bind_with(open, address("[::1]:0"), Families::Both).unwrap_err();
    }

    #[test]
    fn only_a_mapped_address_changes() {
        assert_eq!(
            canonical(address("[::ffff:10.0.0.1]:7")),
            address("10.0.0.1:7")
        );
        for same in ["10.0.0.1:7", "[::1]:7", "[fe80::1%2]:7"] {
            assert_eq!(canonical(address(same)), address(same));
        }
    }
}
