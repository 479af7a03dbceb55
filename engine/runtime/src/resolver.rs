//! Looks up host names without blocking a shard or its helper threads.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

/// Lookups are polled, so that the lookup thread needs no waker and can outlive the shard.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(20);

type Lookup = Arc<OnceLock<io::Result<Vec<IpAddr>>>>;

/// Runs each lookup on its own thread. An unresponsive name server can block a lookup for many
/// seconds, and the threads behind [`crate::offload`] are needed for other work.
///
/// There is at most one thread per host name. A lookup continues if its caller stops waiting, and
/// the next caller gets the result.
#[derive(Debug)]
pub struct Resolver {
    look_up: fn(&str) -> io::Result<Vec<IpAddr>>,
    lookups: RefCell<BTreeMap<String, Lookup>>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self::with(|host| Ok((host, 0).to_socket_addrs()?.map(|it| it.ip()).collect()))
    }
}

impl Resolver {
    /// Creates a resolver that calls the given blocking function instead of the system resolver.
    pub fn with(look_up: fn(&str) -> io::Result<Vec<IpAddr>>) -> Self {
        Self {
            look_up,
            lookups: RefCell::default(),
        }
    }

    /// Returns a host's addresses in the system resolver's order. The list is never empty. An IP
    /// address is returned without a lookup.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let lookup = self.begin(host)?;
        let mut interval = POLL_INTERVAL_MIN;
        let found = loop {
            if let Some(found) = lookup.get() {
                break found;
            }
            crate::sleep(interval).await;
            interval = (interval * 2).min(POLL_INTERVAL_MAX);
        };
        let mut lookups = self.lookups.borrow_mut();
        lookups.retain(|_, it| !Arc::ptr_eq(it, &lookup));
        match found {
            Ok(ips) if ips.is_empty() => Err(io::ErrorKind::NotFound.into()),
            Ok(ips) => Ok(ips.iter().map(|&ip| SocketAddr::new(ip, port)).collect()),
            Err(error) => Err(io::Error::new(error.kind(), format!("{host}: {error}"))),
        }
    }

    fn begin(&self, host: &str) -> io::Result<Lookup> {
        let mut lookups = self.lookups.borrow_mut();
        if let Some(lookup) = lookups.get(host) {
            return Ok(Arc::clone(lookup));
        }
        let lookup = Lookup::default();
        let (result, name, look_up) = (Arc::clone(&lookup), host.to_owned(), self.look_up);
        let builder = thread::Builder::new().name("resolver".to_owned());
        builder.spawn(move || {
            result.get_or_init(|| look_up(&name));
        })?;
        lookups.insert(host.to_owned(), Arc::clone(&lookup));
        Ok(lookup)
    }
}
