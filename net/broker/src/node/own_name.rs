//! Waits until a name that a node listens on resolves to an address of its machine.
//!
//! Kubernetes publishes a pod's name some seconds after the pod starts, and until then the name may
//! still have the address of the pod's predecessor. A node that exited instead would be restarted
//! with a growing delay.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use config::Address;

/// The number of failed lookups between two warnings.
const LOOKUPS_PER_WARNING: u64 = 60;

/// The wait for one name. Its caller does the lookups, and sleeps between them.
#[derive(Debug)]
pub struct OwnName<'a> {
    /// The key with which the user can choose another address.
    key: &'static str,
    address: &'a Address,
    failures: u64,
}

impl<'a> OwnName<'a> {
    /// The time between two lookups.
    pub const RETRY_INTERVAL: Duration = Duration::from_millis(500);

    pub fn new(key: &'static str, address: &'a Address) -> Self {
        Self {
            key,
            address,
            failures: 0,
        }
    }

    /// Returns the address to listen on, or `None` if the lookup must be repeated.
    pub fn choose(&mut self, found: io::Result<Vec<SocketAddr>>) -> Option<SocketAddr> {
        let (key, address) = (self.key, self.address);
        // Waiting cannot correct an IP address, so the failure to bind it is reported instead.
        if let Ok(ip) = address.host().parse() {
            return Some(SocketAddr::new(ip, address.port()));
        }
        let reason = match found {
            Ok(found) => match found.iter().find(|it| is_local(it.ip())) {
                Some(&own) => return Some(own),
                None => format!("it resolves to {found:?}"),
            },
            Err(error) => error.to_string(),
        };
        if self.failures.is_multiple_of(LOOKUPS_PER_WARNING) {
            tracing::warn!(
                %address,
                reason,
                "waiting for this node's name to resolve to an address of this machine; to listen \
                 on all addresses instead, use the host 0.0.0.0 in {key}"
            );
        }
        self.failures += 1;
        None
    }
}

fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}
