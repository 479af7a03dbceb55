//! The state that the transactional clients share, and what they add to the harness's caller.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::admin;
use types::{ErrorCode, NodeId};
use wire::Call;
use wire::api::ApiKey;
use wire::messages::offset_fetch;

use super::clients::Failure;
use super::ledger::{Ledger, Source};
use super::periods::{Cause, Periods};
use super::plan::Plan;
use super::stable::StableOffsets;
use super::topics::Partition;
use crate::harness::bucket::Bucket;
use crate::harness::caller::{self, Client, Disconnect, Route};
use crate::harness::context::{ClientContext, error_name};
use crate::harness::link::pause;
use crate::rng::Rng;

/// The number of link latencies by which the mixed group's timeouts are extended. Between two
/// heartbeats, a member waits for up to two replicated writes, each of which may queue behind another.
pub(crate) const GROUP_TIMEOUT_LATENCIES: u32 = 12;

/// The last version of OffsetFetch for a single group.
const OFFSET_FETCH_VERSION: i16 = 7;

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    /// The coordinator of the transactional ID with this number.
    Transactions(u32),
    /// The coordinator of the group with this number.
    Group(u32),
    Leader(Partition),
    Node(i32),
}

impl From<Target> for Route {
    fn from(target: Target) -> Self {
        match target {
            Target::Transactions(number) => Self::Transactions(name(number)),
            Target::Group(number) => Self::Group(name(number)),
            Target::Leader((topic, index)) => Self::Leader(topic, index),
            Target::Node(node) => Self::Node(NodeId(node)),
        }
    }
}

/// Returns the transactional ID or the group with this number.
pub(crate) fn name(number: u32) -> String {
    format!("client-{number}")
}

/// The state that the transactional clients of a run share.
pub(crate) struct Shared {
    pub(crate) context: Rc<ClientContext>,
    pub(crate) plan: Plan,
    /// Unset unless the plan has a store.
    pub(crate) bucket: OnceCell<Rc<Bucket>>,
    pub(crate) faults: RefCell<Periods>,
    pub(crate) ledger: RefCell<Ledger>,
    pub(crate) stable: RefCell<BTreeMap<Partition, StableOffsets>>,
    /// The latency of the slowest link between nodes.
    pub(crate) latency: Cell<Duration>,
    /// Whether the topics have been created.
    pub(crate) has_topics: Cell<bool>,
    /// Whether the operator must leave all replicas where they are.
    pub(crate) holds_replicas: Cell<bool>,
    /// The topics whose deletion the operator has begun.
    pub(crate) doomed: RefCell<Vec<types::TopicId>>,
}

impl Shared {
    fn violation(&self, what: &str) {
        let now = runtime::now().since_start();
        (self.context).unexpected(format!("transactions, at {now:.3?}: {what}"));
    }
}

impl Client for Shared {
    fn context(&self) -> &ClientContext {
        &self.context
    }

    fn judge_disconnect(&self, disconnect: &Disconnect) {
        let Disconnect {
            node,
            request,
            worked,
            previous,
        } = *disconnect;
        // A node that is cut off from the others closes the connection after such a response.
        let has_looked_up = matches!(previous, Some(ApiKey::Metadata | ApiKey::FindCoordinator));
        let faults = self.faults.borrow();
        let is_excused = faults.was_active(Cause::Disconnect(node.0), worked)
            || (has_looked_up && faults.was_active(Cause::Failure, worked));
        if !is_excused {
            self.violation(&format!("node {node} closed a connection during {request}"));
        }
    }
}

pub(crate) type Caller = caller::Caller<Rc<Shared>>;

impl Caller {
    /// Creates a caller with one of the plan's timeouts.
    pub(crate) fn draw(shared: &Rc<Shared>, mut rng: Rng) -> Self {
        // JoinGroup can wait for the group's whole timeout.
        let request_timeout = Duration::from_millis(rng.pick(shared.plan.request_timeouts_ms))
            + 2 * GROUP_TIMEOUT_LATENCIES * shared.latency.get();
        let mut caller = Self::new(shared, rng);
        caller.request_timeout = request_timeout;
        caller
    }

    pub(crate) fn is_finishing(&self) -> bool {
        self.state.context.is_finishing()
    }

    pub(crate) fn violation(&self, what: &str) {
        self.state.violation(what);
    }

    /// Adds a line to the history for whoever reads it.
    pub(crate) fn trace(&self, what: std::fmt::Arguments<'_>) {
        self.state.context.trace(runtime::now(), &what.to_string());
    }

    /// Sends a request until `code_of` its response is not a retriable error.
    pub(crate) async fn insist<C: Call>(
        &mut self,
        target: Target,
        (request, version_max): (&C, i16),
        code_of: impl Fn(&C::Response) -> i16,
    ) -> Result<C::Response, i16> {
        loop {
            if let Ok(response) = self.call_once(target, request, version_max).await {
                match code_of(&response) {
                    0 => return Ok(response),
                    code if ErrorCode::from_wire(code).is_some_and(ErrorCode::is_retriable) => {}
                    code => return Err(code),
                }
            }
            self.forget(target);
            pause(&mut self.rng, 5, 100).await;
        }
    }

    pub(crate) async fn call_once<C: Call>(
        &mut self,
        target: Target,
        request: &C,
        version_max: i16,
    ) -> Result<C::Response, Failure> {
        let node = Box::pin(self.find(target)).await.ok_or(Failure::NotSent)?;
        let sent = self.pipeline(node, std::slice::from_ref(request), version_max, 0);
        let mut responses = Box::pin(sent).await.map_err(|_| Failure::NotSent)?;
        responses.pop().ok_or(Failure::NoResponse)
    }

    pub(crate) fn all_nodes(&self) -> Vec<i32> {
        self.nodes().into_iter().map(|it| it.0).collect()
    }

    /// Returns a source's committed position, once no transaction has a pending one.
    pub(crate) async fn position(&mut self, source: Source) -> u32 {
        loop {
            if let Some(position) = self.try_position(source).await {
                return position;
            }
            pause(&mut self.rng, 5, 100).await;
        }
    }

    pub(crate) async fn try_position(&mut self, source: Source) -> Option<u32> {
        let request = offset_fetch::Request {
            require_stable: true,
            // Name the partition, because a pending first offset is not among "all offsets".
            topics: Some(vec![offset_fetch::Topic {
                name: source.partition.0.to_owned(),
                partition_indexes: vec![source.partition.1],
            }]),
            ..admin::offsets_of_group(&name(source.group), OFFSET_FETCH_VERSION)
        };
        let target = Target::Group(source.group);
        if let Ok(response) = self.call_once(target, &request, OFFSET_FETCH_VERSION).await {
            let found = response.topics.iter().flat_map(|it| &it.partitions).next();
            let code = found.map_or(0, |it| it.error_code).max(response.error_code);
            if code == 0 {
                return Some(u32::try_from(found?.committed_offset).unwrap_or(0));
            }
            if !ErrorCode::from_wire(code).is_some_and(ErrorCode::is_retriable) {
                self.violation(&format!("OffsetFetch failed: {}", error_name(code)));
            }
        }
        self.forget(target);
        None
    }
}
