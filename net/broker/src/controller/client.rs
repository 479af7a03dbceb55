//! Access to the controller from any shard. The controller and the broker lifecycle run on shard 0.

use std::rc::Rc;

use controller::request::Mode;
use controller::{Reply, Request};
use quorum::Status;
use runtime::Queue;
use types::{ErrorCode, Monotonic, ShardId};

use super::driver::{CONTROLLER_WAIT, ControllerDriver};
use super::error::{ControlError, control_code};
use super::lifecycle::BrokerLifecycle;
use crate::api::Access;
use crate::shard::{ShardMesh, run_on};

/// Like [`control_until`], with a timeout of [`CONTROLLER_WAIT`].
pub(super) async fn control(mesh: &ShardMesh, request: Request) -> Result<Reply, ControlError> {
    control_until(mesh, request, runtime::now().after(CONTROLLER_WAIT)).await
}

/// Like [`control_until`], for a client. A change waits for room in the audit log, and gets a line
/// if its result is unknown. The caller audits the items that have succeeded.
pub(crate) async fn control_for(
    access: &Access,
    mesh: &ShardMesh,
    request: Request,
    deadline: Monotonic,
) -> Result<Reply, ControlError> {
    if changes_nothing(&request) {
        return control_until(mesh, request, deadline).await;
    }
    let change = access.begin_change(deadline, || format!("{request:?}"));
    let change = change.await.or(Err(ControlError::Unaudited))?;
    let result = control_until(mesh, request, deadline).await;
    change.finish(
        result
            .as_ref()
            .map_or_else(control_code, |_| ErrorCode::None)
            .code(),
    );
    result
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

/// Executes a request on this node's controller. A standalone node does not depend on other nodes,
/// so it ignores the deadline.
pub(crate) async fn control_until(
    mesh: &ShardMesh,
    request: Request,
    deadline: Monotonic,
) -> Result<Reply, ControlError> {
    let pending = run_on(mesh, ShardId(0), Queue::Latency, move |shard| async move {
        shard.ready().await;
        if let Some(lifecycle) = shard.try_service::<BrokerLifecycle>() {
            return lifecycle.execute(request, deadline).await;
        }
        let controller = shard.try_service::<ControllerDriver>();
        controller
            .ok_or(ControlError::Stopping)?
            .execute(&request)
            .await
    });
    pending.await.await.unwrap_or(Err(ControlError::Stopping))
}

/// Returns this node's view of the controller quorum, or `None` if the node is stopping.
pub(crate) async fn quorum_status(mesh: &ShardMesh) -> Option<Status> {
    let pending = run_on(mesh, ShardId(0), Queue::Latency, |shard| async move {
        shard.ready().await;
        Some(shard.try_service::<ControllerDriver>()?.status())
    });
    pending.await.await.ok()?
}

/// Runs `work` with the broker's lifecycle. Returns `None` if the broker is not registered in a
/// cluster, or is stopping.
pub(crate) async fn with_lifecycle<F>(
    mesh: &ShardMesh,
    work: impl FnOnce(Rc<BrokerLifecycle>) -> F + Send + 'static,
) -> Option<F::Output>
where
    F: Future<Output: Send> + 'static,
{
    let pending = run_on(mesh, ShardId(0), Queue::Latency, |shard| async move {
        Some(work(shard.try_service()?).await)
    });
    pending.await.await.ok()?
}
