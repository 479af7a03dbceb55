//! Access to the controller from any shard. The controller and the broker lifecycle run on shard 0.

use controller::{Reply, Request};
use runtime::Mesh;
use types::{Monotonic, ShardId};

use super::driver::CONTROLLER_WAIT;
use super::error::ControlError;
use crate::shard::{ShardRequest, ShardResponse};

/// The way to the controller from any shard, with the deadline [`CONTROLLER_WAIT`].
pub(super) async fn control(
    mesh: &Mesh<ShardRequest, ShardResponse>,
    request: Request,
) -> Result<Reply, ControlError> {
    control_until(mesh, request, runtime::now().after(CONTROLLER_WAIT)).await
}

/// Has this node's controller execute a request. A node that is a cluster of its own waits for nobody else,
/// and ignores the deadline.
pub(crate) async fn control_until(
    mesh: &Mesh<ShardRequest, ShardResponse>,
    request: Request,
    deadline: Monotonic,
) -> Result<Reply, ControlError> {
    match mesh
        .call(ShardId(0), ShardRequest::Control(request, deadline))
        .await
        .await
    {
        Ok(ShardResponse::Controlled(result)) => result,
        Ok(_) | Err(_) => Err(ControlError::Stopping),
    }
}
