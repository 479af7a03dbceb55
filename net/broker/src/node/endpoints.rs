//! Prepares the requirements of the listeners, and makes room for new connections.

use std::rc::Rc;
use std::sync::Arc;

use config::ListenerAddress;
use runtime::Queue;
use server::Endpoint;

use super::plan::StartError;
use super::services::{Services, set_once};
use crate::security::Certificates;
use crate::shard::{Shard, Sharded};

/// Loads the certificates, keeps them current, prepares logins, and returns an endpoint for each
/// listener. Called on shard 0.
pub(super) async fn open(
    shard: &Rc<Shard>,
    services: &Services,
) -> Result<Vec<Arc<Endpoint>>, StartError> {
    let security = &shard.config.security;
    let mut certificates = Certificates::default();
    if security.has_tls_listener() || security.has_admin_tls() {
        let config = Arc::clone(&shard.config);
        let loading = runtime::offload(move || {
            let loaded = Certificates::load(&config)?;
            for listener in loaded.all() {
                listener.announce("loaded the certificates");
            }
            Ok::<_, StartError>(loaded)
        });
        certificates = loading.await?;
        shard
            .tasks
            .spawn(Queue::Background, certificates.clone().watch());
    }
    let endpoint = |(index, listener): (usize, &ListenerAddress)| {
        Arc::new(Endpoint {
            index,
            name: listener.name.clone(),
            tls: certificates.listener(&listener.name),
            needs_login: security.protocol(&listener.name).has_sasl(),
            proxies: shard.config.proxies(&listener.name),
        })
    };
    let endpoints: Vec<_> = shard
        .config
        .listen
        .iter()
        .enumerate()
        .map(endpoint)
        .collect();
    let started = services.logins.start(shard, &services.controller);
    started.await.map_err(StartError::Security)?;
    set_once(&services.certificates, Rc::new(certificates));
    Ok(endpoints)
}

/// Closes the node's oldest connection that has not authenticated. Returns false if there is none.
pub(super) async fn evict_oldest(all: &Sharded<Services>) -> bool {
    let oldest = |shard: Rc<Shard>, it: Rc<Services>| async move {
        Some((it.unauthenticated.get()?.oldest()?, shard.id()))
    };
    let mut found = Vec::new();
    for reply in all.run_on_all(Queue::Latency, oldest).await {
        found.extend(reply.await.ok().flatten());
    }
    let Some((_, owner)) = found.into_iter().min() else {
        return false;
    };
    let evict = |_, it: Rc<Services>| async move { Some(it.unauthenticated.get()?.evict_oldest()) };
    all.run_on(owner, Queue::Latency, evict).await.await == Ok(Some(true))
}
