//! Finds the local process that listens on a port, if this user is allowed to see it.
//!
//! `/proc/net/tcp` gives the socket's inode, and `/proc/<pid>/fd` the process that holds it. See
//! proc(5).

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};

/// A process that listens on a port.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) pid: u32,
    /// The command name from `/proc/<pid>/comm`.
    pub(crate) command: String,
}

/// Finds the process that listens on `port`.
pub(crate) fn of(port: u16) -> Option<Owner> {
    let inode = listening(port).first()?.inode;
    let socket = format!("socket:[{inode}]");
    let processes = fs::read_dir("/proc").ok()?;
    for process in processes.filter_map(Result::ok) {
        let name = process.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        let Ok(descriptors) = fs::read_dir(process.path().join("fd")) else {
            continue;
        };
        let holds = descriptors
            .filter_map(Result::ok)
            .filter_map(|descriptor| fs::read_link(descriptor.path()).ok())
            .any(|target| target.as_os_str() == socket.as_str());
        if holds {
            let command = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return Some(Owner {
                pid,
                command: command.trim().to_owned(),
            });
        }
    }
    None
}

/// Returns whether both ports are listened on by one user, and by one process if that is visible.
pub(crate) fn is_same(one: u16, other: u16) -> bool {
    user(one).is_some_and(|it| user(other) == Some(it)) && of(one) == of(other)
}

/// Returns the ID of the user who listens on `port`, if exactly one does.
pub(crate) fn user(port: u16) -> Option<u32> {
    let mut users: BTreeSet<u32> = listening(port).iter().map(|it| it.user).collect();
    users.pop_first().filter(|_| users.is_empty())
}

/// Returns whether a socket listens for connections to `address`. Another user can take the same
/// port on another address, accept one connection, and close the listener before anyone looks.
pub(crate) fn is_listening_at(address: SocketAddr) -> bool {
    let wanted = address.ip().to_canonical();
    let accepts = |it: &Socket| match it.host.to_canonical() {
        IpAddr::V4(host) if host.is_unspecified() => wanted.is_ipv4(),
        host => host.is_unspecified() || host == wanted,
    };
    listening(address.port()).iter().any(accepts)
}

/// Parses an address that the kernel has printed as 32-bit words in the machine's byte order.
fn parse_host(hex: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for start in (0..hex.len()).step_by(8) {
        let word = u32::from_str_radix(hex.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let short = <[u8; 4]>::try_from(&*bytes).map(IpAddr::from);
    (short.or_else(|_| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from))).ok()
}

/// A listening socket.
struct Socket {
    host: IpAddr,
    user: u32,
    inode: u64,
}

/// Finds the sockets that listen on `port`, at any address.
fn listening(port: u16) -> Vec<Socket> {
    const LISTEN: &str = "0A";
    let wanted = format!("{port:04X}");
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
    let lines = tables.iter().flatten().flat_map(|it| it.lines().skip(1));
    // A busy machine has many thousand connections, and an admin port waits for this search.
    let lines = lines.filter(|line| line.contains(&wanted));
    let sockets = lines.filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (host, local_port) = fields.get(1)?.rsplit_once(':')?;
        let socket = Socket {
            host: parse_host(host)?,
            user: fields.get(7)?.parse().ok()?,
            inode: fields.get(9)?.parse().ok()?,
        };
        (*fields.get(3)? == LISTEN && local_port == wanted).then_some(socket)
    });
    sockets.collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_owner_of_a_port_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(of(port).map(|owner| owner.pid), Some(std::process::id()));
    }

    #[test]
    fn a_listener_counts_only_for_its_own_address() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        for (host, want) in [
            ("127.0.0.1", true),
            ("::ffff:127.0.0.1", true),
            ("127.0.0.2", false),
            ("::1", false),
        ] {
            let address = SocketAddr::new(host.parse().unwrap(), port);
            assert_eq!(is_listening_at(address), want, "{host}");
        }
    }
}
