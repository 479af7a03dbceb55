//! Access to the controller from any shard. The controller and the broker lifecycle run on shard 0.

use std::cell::OnceCell;
use std::rc::Rc;

use controller::request::Mode;
use controller::{Reply, Request};
use quorum::Status;
use runtime::{PeerGone, Queue};
use types::{BrokerEpoch, Monotonic, ShardId, TopicPartition};

use super::driver::ControllerDriver;
use super::error::{ControlError, control_code};
use super::lifecycle::BrokerLifecycle;
use crate::api::Access;
use crate::rpc::PeerWarnings;
use crate::shard::{Shard, Sharded};

/// Handles that are set on shard 0 once the broker has registered. They stay unset on other shards.
#[derive(Default)]
pub struct LocalController {
    pub(crate) driver: OnceCell<Rc<ControllerDriver>>,
    /// Unset on a standalone node.
    pub(crate) lifecycle: OnceCell<Rc<BrokerLifecycle>>,
}

impl LocalController {
    pub fn driver(&self) -> Option<Rc<ControllerDriver>> {
        self.driver.get().cloned()
    }

    pub(crate) fn lifecycle(&self) -> Option<Rc<BrokerLifecycle>> {
        self.lifecycle.get().cloned()
    }
}

pub(crate) struct ControllerClient {
    pub(crate) sharded: Sharded<LocalController>,
    /// Logs why the metadata level cannot rise, because most responses have no room for a message.
    pub(super) level_warnings: PeerWarnings,
}

impl ControllerClient {
    pub(crate) fn new(sharded: Sharded<LocalController>) -> Self {
        Self {
            sharded,
            level_warnings: PeerWarnings::new("a request needs a higher metadata level"),
        }
    }

    /// Like [`Self::execute`], for a client. A change waits for room in the audit log, and gets a
    /// line if its result is unknown. The caller audits the items that have succeeded.
    pub(crate) async fn execute_for(
        &self,
        access: &Access,
        request: Request,
        deadline: Monotonic,
    ) -> Result<Reply, ControlError> {
        if changes_nothing(&request) {
            return self.execute(request, deadline).await;
        }
        let change = access.begin_change(deadline, || format!("{request:?}"));
        let change = change.await.or(Err(ControlError::Unaudited))?;
        let result = self.execute(request, deadline).await;
        change.finish(
            result
                .as_ref()
                .err()
                .map_or(0, |it| control_code(it).code()),
        );
        result
    }

    /// Executes a request on this node's controller. A standalone node does not depend on other
    /// nodes, so it ignores the deadline.
    pub(crate) async fn execute(
        &self,
        request: Request,
        deadline: Monotonic,
    ) -> Result<Reply, ControlError> {
        let executed = self.on_shard_zero(move |shard, local| async move {
            shard.ready().await;
            if let Some(lifecycle) = local.lifecycle() {
                return lifecycle.execute(request, deadline).await;
            }
            let driver = local.driver().ok_or(ControlError::Stopping)?;
            driver.execute(&request).await
        });
        executed.await.unwrap_or(Err(ControlError::Stopping))
    }

    /// Sends commits to the controller, wherever it runs. After a success, every shard's image shows
    /// which of them were accepted. After a failure, they may still take effect.
    pub(crate) async fn advance_tiers(
        &self,
        commits: Vec<(TopicPartition, tier::Commit)>,
        deadline: Monotonic,
    ) -> Result<(), ControlError> {
        let advanced = self.on_shard_zero(move |shard, local| async move {
            shard.ready().await;
            if let Some(lifecycle) = local.lifecycle() {
                return lifecycle.advance_tiers(commits, deadline).await;
            }
            let driver = local.driver().ok_or(ControlError::Stopping)?;
            // No other process registers with the controller of a standalone node.
            let node = shard.node();
            let epoch = shard.image().broker(node).map(|it| it.epoch);
            let request = Request::AdvanceTiers {
                node,
                epoch: epoch.unwrap_or(BrokerEpoch(-1)),
                commits,
            };
            driver.execute(&request).await.map(drop)
        });
        advanced.await.unwrap_or(Err(ControlError::Stopping))
    }

    /// Waits until every shard's image has the changes that the controller has confirmed so far.
    pub(crate) async fn catch_up(&self, deadline: Monotonic) -> Result<(), ControlError> {
        let caught_up = self.on_shard_zero(move |shard, local| async move {
            shard.ready().await;
            match local.lifecycle() {
                Some(lifecycle) => lifecycle.catch_up(deadline).await,
                // A standalone node confirms a change only once every shard has applied it.
                None => Ok(()),
            }
        });
        caught_up.await.unwrap_or(Err(ControlError::Stopping))
    }

    /// Returns this node's view of the controller quorum, or `None` if the node is stopping.
    pub(crate) async fn quorum_status(&self) -> Option<Status> {
        let status = self.on_shard_zero(|shard, local| async move {
            shard.ready().await;
            Some(local.driver()?.status())
        });
        status.await.ok()?
    }

    /// Runs `work` with the broker's lifecycle. Returns `None` if the broker is not registered in a
    /// cluster, or is stopping.
    pub(crate) async fn with_lifecycle<F>(
        &self,
        work: impl FnOnce(Rc<BrokerLifecycle>) -> F + Send + 'static,
    ) -> Option<F::Output>
    where
        F: Future<Output: Send> + 'static,
    {
        let done = self.on_shard_zero(|_, it| async move { Some(work(it.lifecycle()?).await) });
        done.await.ok()?
    }

    pub(crate) async fn on_shard_zero<F>(
        &self,
        work: impl FnOnce(Rc<Shard>, Rc<LocalController>) -> F + Send + 'static,
    ) -> Result<F::Output, PeerGone>
    where
        F: Future<Output: Send> + 'static,
    {
        let pending = self.sharded.run_on(ShardId(0), Queue::Latency, work);
        pending.await.await
    }
}

pub(crate) fn mode(validate_only: bool) -> Mode {
    if validate_only {
        Mode::ValidateOnly
    } else {
        Mode::Commit
    }
}

/// Returns whether a request only validates, or has no item that its client may change.
fn changes_nothing(request: &Request) -> bool {
    let (count, mode) = match request {
        Request::CreateTopics { topics, mode } => (topics.len(), *mode),
        Request::CreatePartitions { topics, mode } => (topics.len(), *mode),
        Request::AlterConfigs { resources, mode } => (resources.len(), *mode),
        Request::AlterQuotas { alterations, mode } => (alterations.len(), *mode),
        Request::DeleteTopics(topics) => (topics.len(), Mode::Commit),
        _ => return false,
    };
    count == 0 || mode == Mode::ValidateOnly
}
