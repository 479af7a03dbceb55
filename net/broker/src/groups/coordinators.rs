//! The group coordinators of one shard, one for each partition of `__consumer_offsets` that it
//! leads.

use std::rc::Rc;
use std::sync::Arc;

use config::{NodeConfig, consumer_settings};
use coordinator::{
    CatalogChange, GroupError, GroupId, List, Listed, Request, Response, Settings, TopicsDeleted,
};
use runtime::Receiver;
use types::{ByteCount, PartitionIndex, TopicPartition};

use super::catalog::ImageCatalog;
use super::delivery::Deliveries;
use super::driver::{Groups, Shared};
use super::jobs::JobRunner;
use super::logger::GroupLogger;
use super::metrics::GroupReport;
use super::selection::Selection;
use crate::controller::ControllerClient;
use crate::coordinators::{Driver, Drivers};
use crate::partition::Partition;
use crate::replication::Replicas;
use crate::shard::{Shard, Sharded};
use crate::transactions::Transactions;

pub(crate) struct Coordinators {
    pub(crate) drivers: Drivers<Groups>,
    pub(super) sharded: Sharded<Self>,
    pub(super) shared: Rc<Shared>,
    pub(crate) controller: Rc<ControllerClient>,
    pub(super) transactions: Rc<Transactions>,
}

impl Coordinators {
    pub(crate) fn new(
        shard: &Rc<Shard>,
        sharded: Sharded<Self>,
        controller: &Rc<ControllerClient>,
        replicas: &Rc<Replicas>,
        transactions: &Rc<Transactions>,
    ) -> Self {
        let deliveries = Rc::new(Deliveries::new());
        let delivering = Rc::clone(&deliveries);
        (shard.tasks).spawn(
            runtime::Queue::Latency,
            async move { delivering.run().await },
        );
        let shared = Shared {
            catalog: ImageCatalog {
                image: shard.shared_image(),
                config: Arc::clone(&shard.config),
            },
            settings: settings(&shard.config),
            replicas: Rc::clone(replicas),
            controller: Rc::clone(controller),
            jobs: JobRunner::new(),
            logger: GroupLogger(Rc::clone(&shard.events)),
            deliveries,
        };
        Self {
            drivers: Drivers::new(shard),
            sharded,
            shared: Rc::new(shared),
            controller: Rc::clone(controller),
            transactions: Rc::clone(transactions),
        }
    }

    /// See [`Drivers::follow`].
    pub(crate) fn follow(&self, partition: &Rc<Partition>) {
        self.drivers.follow(partition, || Groups::new(&self.shared));
    }

    /// Submits a request to the coordinator of a partition. Requests are processed in call order,
    /// but the response may come much later.
    ///
    /// Fails if the coordinator is not on this shard or is still loading.
    pub(super) fn submit(
        &self,
        partition: PartitionIndex,
        request: Request,
    ) -> Result<Receiver<Response>, GroupError> {
        let driver = self.drivers.get(partition);
        driver.ok_or(GroupError::NotCoordinator)?.submit(request)
    }

    /// Lists the groups of all coordinators on this shard.
    ///
    /// As in Kafka's `GroupCoordinatorService.listGroups`, this skips a coordinator that failed to
    /// load, and fails if one is still loading.
    pub(crate) async fn list(&self, list: &List) -> Result<Vec<Listed>, GroupError> {
        let mut all = Vec::new();
        for driver in self.drivers.all() {
            match listed(&driver, list).await {
                Ok(listed) => all.extend(listed),
                Err(GroupError::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
            runtime::yield_if_due().await;
        }
        Ok(all)
    }

    /// Returns the committed offsets of all groups on this shard. Takes linear time and yields
    /// periodically.
    pub(crate) async fn committed(&self, size_max: ByteCount) -> Selection {
        let mut all = Selection::new(size_max);
        for driver in self.drivers.all() {
            driver.committed(&mut all).await;
        }
        all
    }

    /// Returns the share-partitions in which records wait for their copy in a dead-letter topic.
    pub(crate) fn with_dead_letters(&self) -> Vec<(GroupId, TopicPartition)> {
        let mut all = Vec::new();
        for driver in self.drivers.all() {
            if let Some(coordinator) = driver.machine() {
                all.extend(coordinator.persistent().with_dead_letters().iter().cloned());
            }
        }
        all
    }

    /// Counts the groups of the coordinators that are loaded.
    pub(super) async fn report(&self) -> GroupReport {
        let mut report = GroupReport::default();
        // A response may wait for a confirmation of the lease, so all are requested first.
        let mut responses = Vec::new();
        for driver in self.drivers.all() {
            if let Some(coordinator) = driver.machine() {
                report.handovers.merge(coordinator.handovers());
            }
            responses.extend(driver.submit(Request::List(List::default())));
            runtime::yield_after_slice().await;
        }
        for response in responses {
            let Ok(Response::List(Ok(groups))) = response.await else {
                continue;
            };
            for group in groups {
                *report
                    .counts
                    .entry((group.group_type, group.state))
                    .or_default() += 1;
            }
            runtime::yield_after_slice().await;
        }
        report
    }

    /// Updates the assignments of the groups that a change of the image affects.
    pub(crate) fn catalog_changed(&self, change: &CatalogChange) {
        for driver in self.drivers.all() {
            driver.catalog_changed(change);
        }
    }

    /// Deletes the offsets of deleted topics in every coordinator.
    pub(crate) fn forget_topics(&self, deleted: &TopicsDeleted) {
        for driver in self.drivers.all() {
            driver.forget_topics(deleted.clone());
        }
    }
}

/// Lists the groups of one coordinator.
async fn listed(driver: &Rc<Driver<Groups>>, list: &List) -> Result<Vec<Listed>, GroupError> {
    match driver.submit(Request::List(list.clone()))?.await {
        Ok(Response::List(listed)) => listed,
        // The coordinator resigned in the meantime.
        Ok(_) | Err(_) => Err(GroupError::NotCoordinator),
    }
}

fn settings(config: &NodeConfig) -> Settings {
    let defaults = Settings::default();
    Settings {
        group_max_size: config.group_size_max,
        group_min_session_timeout: config.group_session_min,
        group_max_session_timeout: config.group_session_max,
        group_initial_rebalance_delay: config.group_initial_delay,
        offset_metadata_max_bytes: config.offset_metadata_max,
        offsets_retention_check_interval: config.offsets_retention_interval,
        groups_max: config.groups_max,
        offsets_max: config.group_offsets_max,
        members_bytes_max: config.group_members_memory_max,
        group_members_bytes_max: defaults
            .group_members_bytes_max
            .min(config.group_members_memory_max),
        consumer: consumer_settings(config),
        share: config.share.membership.clone(),
        ..defaults
    }
}
