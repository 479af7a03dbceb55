//! Sends requests to coordinators and leaders, and retries them as Kafka's clients do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::admin;
use client::consumer::AbortedFilter;
use record::{Batches, Records};
use types::{ErrorCode, TopicId};
use wire::Call;
use wire::messages::{create_topics, fetch, find_coordinator, metadata, offset_fetch};

use super::ledger::{Copied, Ledger, PLAIN, Partition};
use crate::node::context::{ClientContext, error_name};
use crate::node::link::{Link, pause};
use crate::rng::Rng;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The number of link latencies by which the mixed group's timeouts are extended. Between two
/// heartbeats, a member waits for up to two replicated writes, each of which may queue behind another.
pub(super) const GROUP_TIMEOUT_LATENCIES: u32 = 12;

/// The last version of Produce, Fetch and Metadata that takes topic names.
pub(super) const NAMES_VERSION_MAX: i16 = 12;

/// The last version of OffsetFetch for a single group.
const OFFSET_FETCH_VERSION: i16 = 7;

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// The transaction coordinator of a copier.
    Transactions(u32),
    /// The group coordinator of a copier.
    Group(u32),
    Leader(Partition),
    Node(i32),
}

/// Returns a copier's transactional ID, which is also the name of its group.
pub(super) fn name(copier: u32) -> String {
    format!("client-{copier}")
}

/// The result of one `read_committed` fetch.
pub(super) struct Read {
    pub(super) copies: Vec<Copied>,
    pub(super) next: i64,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
}

pub(super) struct Caller {
    pub(super) context: Rc<ClientContext>,
    pub(super) ledger: Rc<RefCell<Ledger>>,
    pub(super) rng: Rng,
    /// The latency of the slowest link between nodes.
    pub(super) latency: Duration,
    links: BTreeMap<i32, Link>,
    nodes: BTreeMap<Target, i32>,
}

impl Caller {
    pub(super) fn new(
        context: &Rc<ClientContext>,
        ledger: &Rc<RefCell<Ledger>>,
        latency: Duration,
        rng: Rng,
    ) -> Self {
        Self {
            context: Rc::clone(context),
            ledger: Rc::clone(ledger),
            rng,
            latency,
            links: BTreeMap::new(),
            nodes: BTreeMap::new(),
        }
    }

    pub(super) fn violation(&self, what: &str) {
        self.context.unexpected(format!("transactions: {what}"));
    }

    /// Sends a request until `code_of` its response is not a retriable error.
    pub(super) async fn call<C: Call>(
        &mut self,
        target: Target,
        (request, version_max): (&C, i16),
        code_of: impl Fn(&C::Response) -> i16,
    ) -> Result<C::Response, i16> {
        loop {
            if let Some(response) = self.call_once(target, request, version_max).await {
                match code_of(&response) {
                    0 => return Ok(response),
                    code if ErrorCode::from_wire(code).is_some_and(ErrorCode::is_retriable) => {}
                    code => return Err(code),
                }
            }
            self.nodes.remove(&target);
            pause(&mut self.rng, 5, 100).await;
        }
    }

    async fn call_once<C: Call>(
        &mut self,
        target: Target,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let node = Box::pin(self.find(target)).await?;
        self.call_node(node, request, version_max).await
    }

    async fn call_node<C: Call>(
        &mut self,
        node: i32,
        request: &C,
        version_max: i16,
    ) -> Option<C::Response> {
        let mut link = match self.links.remove(&node) {
            Some(link) => link,
            None => self.dial(node).await?,
        };
        let response = link
            .call_at_most(&self.context, request, version_max)
            .await
            .ok()?;
        self.links.insert(node, link);
        Some(response)
    }

    async fn dial(&self, node: i32) -> Option<Link> {
        let address = self.context.brokers.get(usize::try_from(node - 1).ok()?);
        let address = address
            .copied()
            .unwrap_or_else(|| self.context.address.get());
        let dialled = Box::pin(Link::dial_at(&self.context, address, i16::MAX));
        let mut link = runtime::timeout(REQUEST_TIMEOUT, dialled)
            .await
            .ok()?
            .ok()?;
        // JoinGroup can wait for the group's whole timeout.
        link.set_request_timeout(REQUEST_TIMEOUT + 2 * GROUP_TIMEOUT_LATENCIES * self.latency);
        Some(link)
    }

    /// Gives up the connection to a target without closing it. The next request opens another.
    pub(super) fn abandon(&mut self, target: Target) -> Option<Link> {
        self.links.remove(self.nodes.get(&target)?)
    }

    fn any_node(&mut self) -> i32 {
        let index = self.rng.index(self.context.brokers.len().max(1));
        i32::try_from(index).expect("a cluster has few nodes") + 1
    }

    async fn find(&mut self, target: Target) -> Option<i32> {
        let node = match (target, self.nodes.get(&target)) {
            (Target::Node(node), _) | (_, Some(&node)) => return Some(node),
            (Target::Leader(partition), None) => self.describe(partition).await?.leader_id,
            (Target::Group(copier), None) => {
                self.coordinator(copier, find_coordinator::KEY_GROUP)
                    .await?
            }
            (Target::Transactions(copier), None) => {
                self.coordinator(copier, find_coordinator::KEY_TRANSACTION)
                    .await?
            }
        };
        self.nodes.insert(target, node);
        Some(node)
    }

    async fn coordinator(&mut self, copier: u32, key_type: i8) -> Option<i32> {
        let request = find_coordinator::Request {
            key_type,
            ..admin::find_coordinator(&name(copier), i16::MAX)
        };
        let node = self.any_node();
        let found = admin::coordinator_found(self.call_node(node, &request, i16::MAX).await?);
        Some(found.ok()?.0)
    }

    /// Creates a topic, however long that takes, and returns its ID.
    pub(super) async fn create_topic(
        &mut self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> TopicId {
        let config = |&(name, value): &(&str, &str)| create_topics::Config {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let create = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: topic.to_owned(),
                num_partitions: partitions,
                replication_factor: -1,
                assignments: Vec::new(),
                configs: configs.iter().map(config).collect(),
            }],
            timeout_ms: 1_000,
            validate_only: false,
        };
        let describe = client::metadata::request(Some(&[topic]), false);
        loop {
            let node = self.any_node();
            self.call_node(node, &create, i16::MAX).await;
            let described = self.call_node(node, &describe, NAMES_VERSION_MAX).await;
            let mut topics = described.into_iter().flat_map(|it| it.topics);
            if let Some(found) = topics.find(|it| it.error_code == 0) {
                return found.topic_id;
            }
            pause(&mut self.rng, 5, 100).await;
        }
    }

    /// Asks a random broker for a partition's metadata.
    pub(super) async fn describe(
        &mut self,
        (topic, index): Partition,
    ) -> Option<metadata::Partition> {
        let (node, request) = (
            self.any_node(),
            client::metadata::request(Some(&[topic]), false),
        );
        let response = self.call_node(node, &request, NAMES_VERSION_MAX).await?;
        let mut partitions = response.topics.into_iter().flat_map(|it| it.partitions);
        partitions.find(|it| it.partition_index == index)
    }

    /// Returns a copier's committed position, once no transaction has a pending one.
    pub(super) async fn position(&mut self, copier: u32) -> u32 {
        let request = offset_fetch::Request {
            require_stable: true,
            ..admin::offsets_of_group(&name(copier), OFFSET_FETCH_VERSION)
        };
        let code_of = |response: &offset_fetch::Response| {
            let partitions = response.topics.iter().flat_map(|it| &it.partitions);
            partitions
                .map(|it| it.error_code)
                .fold(response.error_code, i16::max)
        };
        // Name the partition, because a pending first offset is not among "all offsets".
        let request = offset_fetch::Request {
            topics: Some(vec![offset_fetch::Topic {
                name: PLAIN.to_owned(),
                partition_indexes: vec![0],
            }]),
            ..request
        };
        match self
            .call(
                Target::Group(copier),
                (&request, OFFSET_FETCH_VERSION),
                code_of,
            )
            .await
        {
            Ok(response) => {
                let found = response.topics.iter().flat_map(|it| &it.partitions).next();
                found
                    .and_then(|it| u32::try_from(it.committed_offset).ok())
                    .unwrap_or(0)
            }
            Err(code) => {
                self.violation(&format!("OffsetFetch failed: {}", error_name(code)));
                0
            }
        }
    }

    /// Fetches once with `read_committed` and checks the records. Returns `None` on any error.
    pub(super) async fn read(
        &mut self,
        target: Target,
        (topic, partition): Partition,
        from: i64,
    ) -> Option<Read> {
        let size = self.rng.pick(&[1, 500, 100_000, 100_000]);
        let request = fetch::Request {
            max_wait_ms: 20,
            min_bytes: 1,
            max_bytes: size,
            isolation_level: 1,
            topics: vec![fetch::Topic {
                topic: topic.to_owned(),
                partitions: vec![fetch::Partition {
                    partition,
                    fetch_offset: from,
                    partition_max_bytes: size,
                    ..fetch::Partition::default()
                }],
                ..fetch::Topic::default()
            }],
            ..fetch::Request::default()
        };
        let response = self.call_once(target, &request, NAMES_VERSION_MAX).await;
        let response =
            response.and_then(|it| it.responses.into_iter().flat_map(|it| it.partitions).next());
        let Some(response) = response.filter(|it| it.error_code == 0) else {
            self.nodes.remove(&target);
            return None;
        };
        let read = decode(response, from, &mut self.ledger.borrow_mut());
        read.map_err(|what| {
            self.violation(&format!(
                "{topic}-{partition} from {from} on {target:?}: {what}"
            ));
        })
        .ok()
    }
}

fn decode(
    response: fetch::PartitionResponse,
    from: i64,
    ledger: &mut Ledger,
) -> Result<Read, String> {
    let mut read = Read {
        copies: Vec::new(),
        next: from,
        last_stable: response.last_stable_offset,
        high_watermark: response.high_watermark,
    };
    let mut filter = AbortedFilter::new(response.aborted_transactions.unwrap_or_default());
    for batch in Batches::new(&response.records.unwrap_or_default()) {
        let batch = batch.map_err(|error| error.to_string())?;
        let header = batch.header();
        read.next = header.base_offset().get() + i64::from(header.last_offset_delta()) + 1;
        if read.next > read.last_stable || read.last_stable > read.high_watermark {
            return Err(format!(
                "a batch ends at {}, beyond the last stable offset",
                read.next
            ));
        }
        if !filter.admits(&batch) {
            continue;
        }
        for record in Records::new(header, batch.body()) {
            let value = record.map_err(|error| error.to_string())?.value;
            let copy = value
                .and_then(Copied::from_bytes)
                .ok_or("a record was never written")?;
            ledger.see(copy)?;
            read.copies.push(copy);
        }
    }
    Ok(read)
}
