//! The group coordinators of one shard, one for each partition of `__consumer_offsets` that it
//! leads.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use controller::Image;
use coordinator::{
    CatalogChange, GroupError, List, Listed, Request, Response, Settings, TopicsDeleted,
};
use runtime::{Receiver, Semaphore};
use types::PartitionIndex;

use super::catalog::ImageCatalog;
use super::driver::CoordinatorDriver;
use super::jobs::JobRunner;
use super::lag::Committed;
use super::metrics::Census;
use super::reasons::Reasons;
use super::shared::Shared;
use crate::config::{NodeConfig, OFFSETS_TOPIC, consumer_settings};
use crate::partition::{Partition, Role};
use crate::shard::Shard;

/// The coordinators of one shard, keyed by their partition of `__consumer_offsets`.
pub(crate) struct Coordinators {
    drivers: RefCell<BTreeMap<PartitionIndex, Rc<CoordinatorDriver>>>,
    pub(super) shared: Rc<Shared>,
}

impl Coordinators {
    pub(crate) fn new(shard: &Rc<Shard>) -> Self {
        Self {
            drivers: RefCell::default(),
            shared: Rc::new(Shared {
                shard: Rc::downgrade(shard),
                jobs: JobRunner::new(),
                reasons: Reasons::default(),
                timer_turn: Semaphore::new(1),
            }),
        }
    }

    /// Starts or stops the coordinator of a `__consumer_offsets` partition, so that it runs exactly
    /// while this node leads the partition. Other topics are ignored.
    pub(crate) fn follow(
        &self,
        partition: &Rc<Partition>,
        image: &Rc<RefCell<Image>>,
        config: &Arc<NodeConfig>,
    ) {
        let id = partition.id();
        let is_offsets_topic = {
            let image = image.borrow();
            let topic = image.topic(id.topic);
            topic.is_some_and(|topic| topic.name.as_str() == OFFSETS_TOPIC)
        };
        if !is_offsets_topic {
            return;
        }
        let role = partition.role();
        let is_current = |driver: &Rc<CoordinatorDriver>| driver.leads(partition, role);
        if self
            .drivers
            .borrow()
            .get(&id.partition)
            .is_some_and(is_current)
        {
            return;
        }
        self.resign_partition(id.partition);
        if matches!(role, Role::Leader(_)) {
            let catalog = ImageCatalog {
                image: Rc::clone(image),
                config: Arc::clone(config),
            };
            let driver = CoordinatorDriver::start(
                Rc::clone(partition),
                catalog,
                Rc::clone(&self.shared),
                settings(config),
            );
            self.drivers.borrow_mut().insert(id.partition, driver);
        }
    }

    /// Stops the coordinator, if any, of a partition that was removed from this node.
    pub(crate) fn forget(&self, partition: &Rc<Partition>) {
        let index = partition.id().partition;
        let is_of = |driver: &Rc<CoordinatorDriver>| driver.is_of(partition);
        if self.drivers.borrow().get(&index).is_some_and(is_of) {
            self.resign_partition(index);
        }
    }

    fn resign_partition(&self, partition: PartitionIndex) {
        let driver = self.drivers.borrow_mut().remove(&partition);
        if let Some(driver) = driver {
            driver.resign();
        }
    }

    /// Stops all coordinators. Pending requests fail with `NOT_COORDINATOR`.
    pub(crate) fn resign(&self) {
        for driver in std::mem::take(&mut *self.drivers.borrow_mut()).into_values() {
            driver.resign();
        }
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
        let drivers = self.drivers.borrow();
        let driver = drivers.get(&partition).ok_or(GroupError::NotCoordinator)?;
        driver.submit(request)
    }

    /// Lists the groups of all coordinators on this shard.
    ///
    /// As in Kafka's `GroupCoordinatorService.listGroups`, this skips a coordinator that failed to
    /// load, and fails if one is still loading.
    pub(crate) async fn list(&self, list: &List) -> Result<Vec<Listed>, GroupError> {
        let mut all = Vec::new();
        for driver in self.drivers() {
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
    pub(crate) async fn committed(&self) -> Vec<Committed> {
        let mut all = Vec::new();
        for driver in self.drivers() {
            driver.committed(&mut all).await;
        }
        all
    }

    /// Counts the groups of the coordinators that are loaded.
    pub(super) async fn census(&self) -> Census {
        let mut census = Census::default();
        for driver in self.drivers() {
            driver.add_handovers(&mut census.handovers);
            for group in listed(&driver, &List::default()).await.unwrap_or_default() {
                *census
                    .counts
                    .entry((group.group_type, group.state))
                    .or_default() += 1;
            }
            runtime::yield_if_due().await;
        }
        census
    }

    fn drivers(&self) -> Vec<Rc<CoordinatorDriver>> {
        self.drivers.borrow().values().map(Rc::clone).collect()
    }

    /// Updates the assignments of the groups that a change of the image affects.
    pub(crate) fn catalog_changed(&self, change: &CatalogChange) {
        for driver in self.drivers.borrow().values() {
            driver.catalog_changed(change);
        }
    }

    /// Deletes the offsets of deleted topics in every coordinator.
    pub(crate) fn forget_topics(&self, deleted: &TopicsDeleted) {
        for driver in self.drivers.borrow().values() {
            driver.forget_topics(deleted.clone());
        }
    }
}

/// Lists the groups of one coordinator.
async fn listed(driver: &Rc<CoordinatorDriver>, list: &List) -> Result<Vec<Listed>, GroupError> {
    match driver.submit(Request::List(list.clone()))?.await {
        Ok(Response::List(listed)) => listed,
        // The coordinator resigned in the meantime.
        Ok(_) | Err(_) => Err(GroupError::NotCoordinator),
    }
}

fn settings(config: &NodeConfig) -> Settings {
    let minutes = u64::from(config.offsets_retention_minutes);
    let defaults = Settings::default();
    Settings {
        group_max_size: config.group_size_max,
        group_min_session_timeout: config.group_session_min,
        group_max_session_timeout: config.group_session_max,
        group_initial_rebalance_delay: config.group_initial_delay,
        offset_metadata_max_bytes: config.offset_metadata_max,
        offsets_retention: Duration::from_mins(minutes),
        offsets_retention_check_interval: config.offsets_retention_interval,
        groups_max: config.groups_max,
        offsets_max: config.group_offsets_max,
        members_bytes_max: config.group_members_memory_max,
        group_members_bytes_max: defaults
            .group_members_bytes_max
            .min(config.group_members_memory_max),
        consumer: consumer_settings(config),
        ..defaults
    }
}
