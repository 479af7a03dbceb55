//! Forwards client requests to the active controller.
//!
//! A request is never modified. As in Kafka, it is retried if the connection is lost or the
//! controller changes, so a request that the previous controller had already executed can fail as a
//! duplicate.

use std::rc::Rc;
use std::time::Duration;

use runtime::{Either, Semaphore, race};
use types::{Monotonic, NodeId};
use wire::Message as _;
use wire::cluster::calls::{Forward, Forwarded};
use wire::messages::create_topics;

use super::driver::ControllerDriver;
use super::rpc_service::{NodeService, RpcHandler as _};
use crate::mutants::{self, Mutant};
use crate::rpc::{CallError, RpcClient};

/// The maximum number of forwarded requests in flight. Others wait in arrival order.
const IN_FLIGHT_MAX: u64 = 64;

const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The time to keep waiting for a response from a replaced controller, which may have committed the
/// request.
const LAST_RESPONSE_WAIT: Duration = Duration::from_millis(500);

/// Forwards requests over connections of its own, so that a burst of them cannot delay heartbeats.
pub(super) struct Forwarder {
    calls: RpcClient,
    service: Rc<NodeService>,
    controller: Rc<ControllerDriver>,
    in_flight: Semaphore,
    /// Lets a burst share one new connection.
    connecting: Semaphore,
}

impl Forwarder {
    pub(super) fn new(
        calls: RpcClient,
        service: Rc<NodeService>,
        controller: Rc<ControllerDriver>,
    ) -> Self {
        Self {
            calls,
            service,
            controller,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            connecting: Semaphore::new(1),
        }
    }

    /// Retries a request until a controller responds. Returns `None` if it is rejected or the
    /// deadline passes.
    pub(super) async fn forward(
        &self,
        mut request: Forward,
        deadline: Monotonic,
    ) -> Option<Forwarded> {
        let _in_flight = self.in_flight.acquire(1).await;
        while runtime::now() < deadline {
            match self.send(&request, deadline).await {
                Ok(response) => return Some(response),
                Err(CallError::Refused { .. } | CallError::Malformed) => return None,
                Err(CallError::Lost | CallError::TimedOut) => {
                    if mutants::is_on(Mutant::ForwardFallsBack) {
                        request = without_options(&request).unwrap_or(request);
                    }
                }
                Err(CallError::NotController | CallError::Unreachable(_)) => {}
            }
            runtime::sleep(RETRY_BACKOFF).await;
        }
        None
    }

    async fn send(&self, request: &Forward, deadline: Monotonic) -> Result<Forwarded, CallError> {
        let leader = self.controller.leader().ok_or(CallError::NotController)?;
        if leader == self.calls.dialer().identity().node {
            return Ok(request.clone().serve(&self.service, leader).await?);
        }
        let replaced = async {
            self.controller.replaced(leader).await;
            runtime::sleep(LAST_RESPONSE_WAIT).await;
        };
        match race(self.send_to(leader, request, deadline), replaced).await {
            Either::Left(response) => response,
            Either::Right(()) => {
                self.calls.disconnect(leader);
                Err(CallError::Lost)
            }
        }
    }

    async fn send_to(
        &self,
        leader: NodeId,
        request: &Forward,
        deadline: Monotonic,
    ) -> Result<Forwarded, CallError> {
        let connecting = self.connecting.acquire(1).await;
        self.calls.caller(leader).await?;
        drop(connecting);
        let timeout = deadline.since(runtime::now());
        self.calls.call(leader, request, timeout).await
    }
}

/// Strips the options from a CreateTopics request, for [`Mutant::ForwardFallsBack`].
fn without_options(request: &Forward) -> Option<Forward> {
    if request.api_key != create_topics::Request::KEY.wire() {
        return None;
    }
    let mut body = create_topics::Request::decode(&request.body, request.api_version).ok()?;
    body.validate_only = false;
    for topic in &mut body.topics {
        topic.assignments.clear();
    }
    Some(Forward {
        body: body.encode(request.api_version).ok()?.into_bytes(),
        ..request.clone()
    })
}
