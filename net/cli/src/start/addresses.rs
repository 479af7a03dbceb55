//! Resolves the addresses on which a node listens for clients and for the admin port.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use broker::node::OwnName;
use config::{Address, NodeConfig};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

use crate::failure::Failure;

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot resolve {address} in {key}; correct it, or use the host 0.0.0.0 to listen on all addresses"
)]
struct ResolveFailed {
    key: &'static str,
    address: String,
    #[source]
    source: io::Error,
}

/// Returns the addresses of the listeners, and that of the admin port.
///
/// A node in a cluster waits for its names, as it waits for the other nodes. A standalone node
/// waits for nothing, so it fails.
pub(super) fn resolve_all(
    config: &NodeConfig,
) -> Result<(Vec<SocketAddr>, Option<SocketAddr>), Failure> {
    let waits = !config.quorum_voters.is_empty();
    if waits {
        exit_on_signals()?;
    }
    let find = |key, address: &Address| {
        if waits {
            Ok(wait_for(key, address))
        } else {
            resolve(key, address)
        }
    };
    let listen = config.listen.iter().map(|it| find("listen", &it.address));
    let listen = listen.collect::<Result<_, _>>()?;
    let admin = config.admin_listen.as_ref();
    let admin = admin.map(|it| find("admin.listen", it)).transpose()?;
    Ok((listen, admin))
}

fn resolve(key: &'static str, address: &Address) -> Result<SocketAddr, Failure> {
    let first = |found: Vec<_>| {
        found
            .first()
            .copied()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    look_up(address).and_then(first).map_err(|source| {
        let address = address.to_string();
        Failure::from(ResolveFailed {
            key,
            address,
            source,
        })
    })
}

#[expect(clippy::disallowed_methods, reason = "no shard runs yet")]
fn wait_for(key: &'static str, address: &Address) -> SocketAddr {
    let mut name = OwnName::new(key, address);
    loop {
        if let Some(own) = name.choose(look_up(address)) {
            return own;
        }
        std::thread::sleep(OwnName::RETRY_INTERVAL);
    }
}

/// Treats signals as a starting node does, until they are blocked for the shards. Without a
/// handler, the first process of a container would not receive them.
fn exit_on_signals() -> io::Result<()> {
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_shutdown(signal, 0, Arc::new(AtomicBool::new(true)))?;
    }
    flag::register(SIGHUP, Arc::default()).map(drop)
}

fn look_up(address: &Address) -> io::Result<Vec<SocketAddr>> {
    let found = (address.host(), address.port()).to_socket_addrs()?;
    Ok(found.collect())
}
