//! Applies the node keys that can change at run time to the parts of a shard that use them.

use config::RuntimeSettings;
use server::ConnectionBounds;

use super::services::Services;
use crate::shard::{Shard, Stores};

/// Called whenever the configs of this broker or of all brokers may have changed.
pub(super) fn apply(shard: &Shard, services: &Services) {
    let settings = RuntimeSettings::new(&shard.config, &shard.image(), shard.mesh.shards());
    for store in shard.stores().into_iter().flat_map(Stores::each) {
        store.set_rates(settings.rates);
    }
    if let Some(timeout) = services.idle_timeout.get() {
        timeout.set(settings.connection_idle_max);
    }
    // Only shard 0 has the acceptor. It also speaks for the node's loggers, so that a shard which is
    // still behind cannot bring an old level back.
    let Some((acceptor, loggers)) = services.acceptor.get().zip(shard.loggers.get()) else {
        return;
    };
    loggers.configure(settings.log_level);
    let connections = shard.config.connections_possible;
    if settings.connections_max > connections {
        tracing::warn!(
            connections,
            "the limit on open files is too low for connections.max: accepting fewer connections"
        );
    }
    let bounds = ConnectionBounds {
        total_max: settings.connections_max.min(connections),
        per_address_max: settings.connections_per_address_max.unwrap_or(usize::MAX),
    };
    acceptor.set_bounds(bounds, settings.address_limits);
}
