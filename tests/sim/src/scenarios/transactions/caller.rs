//! Finds coordinators and leaders, and sends requests to them on one connection per node.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::admin;
use types::{ErrorCode, Monotonic};
use wire::Call;
use wire::api::ApiKey;
use wire::messages::{find_coordinator, metadata, offset_fetch};

use super::clients::Failure;
use super::faults::{Cause, Faults};
use super::ledger::{Ledger, Source};
use super::plan::Plan;
use super::stable::StableOffsets;
use super::topics::Partition;
use crate::harness::bucket::Bucket;
use crate::harness::context::{ClientContext, error_name};
use crate::harness::link::{Link, LinkError, pause};
use crate::history::Event;
use crate::rng::Rng;

const DIAL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The number of link latencies by which the mixed group's timeouts are extended. Between two
/// heartbeats, a member waits for up to two replicated writes, each of which may queue behind another.
pub(crate) const GROUP_TIMEOUT_LATENCIES: u32 = 12;

/// The last version of Fetch and Metadata that takes topic names.
pub(crate) const NAMES_VERSION_MAX: i16 = 12;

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
    pub(crate) faults: RefCell<Faults>,
    pub(crate) ledger: RefCell<Ledger>,
    pub(crate) stable: RefCell<BTreeMap<Partition, StableOffsets>>,
    /// The latency of the slowest link between nodes.
    pub(crate) latency: Cell<Duration>,
    /// Whether the topics have been created.
    pub(crate) has_topics: Cell<bool>,
    /// Whether the operator must leave all replicas where they are.
    pub(crate) holds_replicas: Cell<bool>,
}

struct Connection {
    link: Link,
    /// The latest time at which the connection is known to have worked.
    worked: Monotonic,
    /// Whether its last request looked for a leader or coordinator. A node that is cut off from the
    /// others closes the connection after such a response.
    has_looked_up: bool,
}

pub(crate) struct Caller {
    pub(crate) shared: Rc<Shared>,
    pub(crate) rng: Rng,
    request_timeout: Duration,
    connections: BTreeMap<i32, Connection>,
    nodes: BTreeMap<Target, i32>,
}

impl Caller {
    pub(crate) fn new(shared: &Rc<Shared>, mut rng: Rng) -> Self {
        // JoinGroup can wait for the group's whole timeout.
        let request_timeout = Duration::from_millis(rng.pick(shared.plan.request_timeouts_ms))
            + 2 * GROUP_TIMEOUT_LATENCIES * shared.latency.get();
        Self {
            shared: Rc::clone(shared),
            rng,
            request_timeout,
            connections: BTreeMap::new(),
            nodes: BTreeMap::new(),
        }
    }

    pub(crate) fn is_finishing(&self) -> bool {
        self.shared.context.is_finishing()
    }

    pub(crate) fn violation(&self, what: &str) {
        let now = runtime::now().since_start();
        let what = format!("transactions, at {now:.3?}: {what}");
        self.shared.context.unexpected(what);
    }

    /// Adds a line to the history for whoever reads it.
    pub(crate) fn trace(&self, what: std::fmt::Arguments<'_>) {
        let line = format!("{:.3?} {what}", runtime::now().since_start());
        self.shared.context.record_event(Event::Action(line));
    }

    /// Sends a request until `code_of` its response is not a retriable error.
    pub(crate) async fn call<C: Call>(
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
        self.call_node(node, request, version_max).await
    }

    /// Sends a request to a random broker.
    pub(crate) async fn call_any<C: Call>(
        &mut self,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let node = self.any_node();
        self.call_node(node, request, version_max).await.ok()
    }

    async fn call_node<C: Call>(
        &mut self,
        node: i32,
        request: &C,
        version_max: i16,
    ) -> Result<C::Response, Failure> {
        let requests = std::slice::from_ref(request);
        let mut responses = Box::pin(self.pipeline(node, requests, version_max, 0)).await?;
        responses.pop().ok_or(Failure::NoResponse)
    }

    /// Sends requests up to `gap_max_ms` apart without waiting for their responses. Returns the
    /// responses that arrive before the connection is lost.
    pub(crate) async fn pipeline<C: Call>(
        &mut self,
        node: i32,
        requests: &[C],
        version_max: i16,
        gap_max_ms: u64,
    ) -> Result<Vec<C::Response>, Failure> {
        let Connection {
            mut link,
            worked,
            has_looked_up,
        } = match self.connections.remove(&node) {
            Some(connection) => connection,
            None => self.dial(node).await.ok_or(Failure::NotSent)?,
        };
        let (began, mut responses) = (runtime::now(), Vec::new());
        let (context, rng) = (&self.shared.context, &mut self.rng);
        let exchange = async {
            for (index, request) in requests.iter().enumerate() {
                if index > 0 {
                    pause(rng, 0, gap_max_ms).await;
                }
                link.send_at_most(context, request, version_max).await?;
            }
            for _ in requests {
                responses.push(link.receive::<C>(context).await?);
            }
            Ok(())
        };
        let exchanged: Result<(), LinkError> = exchange.await;
        let may_disconnect = || {
            let faults = self.shared.faults.borrow();
            faults.was_active(Cause::Disconnect(node), worked)
                || (has_looked_up && faults.was_active(Cause::Failure, worked))
        };
        match exchanged {
            Ok(()) => {
                let has_looked_up = matches!(C::KEY, ApiKey::Metadata | ApiKey::FindCoordinator);
                let connection = Connection {
                    link,
                    worked: began,
                    has_looked_up,
                };
                self.connections.insert(node, connection);
            }
            Err(LinkError::Io(_)) if !may_disconnect() => {
                self.violation(&format!(
                    "node {node} closed a connection during {}",
                    C::KEY
                ));
            }
            Err(_) => {}
        }
        Ok(responses)
    }

    async fn dial(&self, node: i32) -> Option<Connection> {
        let (context, worked) = (&self.shared.context, runtime::now());
        let address = *context.brokers.get(usize::try_from(node - 1).ok()?)?;
        let dialled = Box::pin(Link::dial_at(context, address, i16::MAX));
        let mut link = runtime::timeout(DIAL_TIMEOUT, dialled).await.ok()?.ok()?;
        link.set_request_timeout(self.request_timeout);
        Some(Connection {
            link,
            worked,
            has_looked_up: false,
        })
    }

    /// Gives up the connection to a target without closing it. The next request opens another.
    pub(crate) fn abandon(&mut self, target: Target) -> Option<Link> {
        Some(self.connections.remove(self.nodes.get(&target)?)?.link)
    }

    /// Makes the next request look for the target's node again.
    pub(crate) fn forget(&mut self, target: Target) {
        self.nodes.remove(&target);
    }

    pub(crate) fn all_nodes(&self) -> Vec<i32> {
        (1..).take(self.shared.context.brokers.len()).collect()
    }

    pub(crate) fn any_node(&mut self) -> i32 {
        let all = self.all_nodes();
        self.rng.pick(&all)
    }

    pub(crate) async fn find(&mut self, target: Target) -> Option<i32> {
        let node = match (target, self.nodes.get(&target)) {
            (Target::Node(node), _) | (_, Some(&node)) => return Some(node),
            (Target::Leader(partition), None) => self.describe(partition).await?.leader_id,
            (Target::Group(number), None) => {
                self.coordinator(number, find_coordinator::KEY_GROUP)
                    .await?
            }
            (Target::Transactions(number), None) => {
                self.coordinator(number, find_coordinator::KEY_TRANSACTION)
                    .await?
            }
        };
        self.nodes.insert(target, node);
        Some(node)
    }

    async fn coordinator(&mut self, number: u32, key_type: i8) -> Option<i32> {
        let request = find_coordinator::Request {
            key_type,
            ..admin::find_coordinator(&name(number), i16::MAX)
        };
        let found = admin::coordinator_found(self.call_any(&request, i16::MAX).await?);
        Some(found.ok()?.0)
    }

    /// Asks a random broker for a topic's metadata.
    pub(crate) async fn describe_topic(&mut self, topic: &str) -> Option<metadata::Topic> {
        let request = client::metadata::request(Some(&[topic]), false);
        let mut response = self.call_any(&request, NAMES_VERSION_MAX).await?;
        response.topics.pop().filter(|it| it.error_code == 0)
    }

    pub(crate) async fn describe(
        &mut self,
        (topic, index): Partition,
    ) -> Option<metadata::Partition> {
        let mut partitions = self.describe_topic(topic).await?.partitions.into_iter();
        partitions.find(|it| it.partition_index == index)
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
