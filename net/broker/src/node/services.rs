//! The state that each feature keeps on every shard.

use std::rc::Rc;
use std::sync::Arc;

use crate::api::Usage;
use crate::config::Pool;
use crate::controller::ProducerIds;
use crate::fetch::FetchManager;
use crate::groups::Coordinators;
use crate::metadata::Departures;
use crate::partition::Partition;
use crate::replication::{Replicas, ThrottleSchedule};
use crate::security::Logins;
use crate::shard::Shard;
use crate::transactions::{Peers, Transactions};

/// The services of one shard. None of them holds the shard.
///
/// Handlers get the services that they use as arguments. Code that only has the shard, such as work
/// sent from another one, finds the registered ones with [`Shard::service`].
pub(super) struct Services {
    pub(super) replicas: Rc<Replicas>,
    pub(super) coordinators: Rc<Coordinators>,
    pub(super) fetches: Rc<FetchManager>,
    pub(super) producer_ids: Rc<ProducerIds>,
    pub(super) transactions: Rc<Transactions>,
    /// The quota buckets that this shard keeps for the node.
    pub(super) usage: Rc<Usage>,
}

impl Services {
    /// Creates the services, and registers those that are looked up.
    pub(super) fn register(shard: &Rc<Shard>) -> Self {
        let coordinators = Rc::new(Coordinators::new(shard));
        let transactions = Rc::new(Transactions::new(shard));
        let producer_ids = Rc::new(ProducerIds::new());
        let on_role_change = {
            let (image, config) = (shard.shared_image(), Arc::clone(&shard.config));
            let coordinators = Rc::clone(&coordinators);
            let transactions = Rc::clone(&transactions);
            move |partition: &Rc<Partition>| {
                coordinators.follow(partition, &image, &config);
                transactions.follow(partition);
            }
        };
        let config = &shard.config;
        let replicas = Replicas::new(
            config.node_id,
            shard.mesh.clone(),
            shard.shared_image(),
            config.replica_lag_max,
            config.pool_size(Pool::Replication, shard.mesh.shards()),
            Box::new(on_role_change),
        );
        let fetches = Rc::new(FetchManager::new(shard));
        shard.register(Rc::clone(&fetches));
        shard.register(Rc::clone(&replicas));
        shard.register(Rc::clone(&coordinators));
        shard.register(Rc::clone(&transactions));
        shard.register(Rc::clone(&producer_ids));
        shard.register(Rc::new(Departures::default()));
        shard.register(Rc::new(Peers::default()));
        shard.register(Rc::new(ThrottleSchedule::new()));
        shard.register(Rc::new(Logins::new(shard)));
        Self {
            replicas,
            coordinators,
            fetches,
            producer_ids,
            transactions,
            usage: Rc::default(),
        }
    }
}
