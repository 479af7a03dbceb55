//! Runs a machine of `mirror` over simulated TCP, and watches what passes.
//!
//! The network may delay a change to the target for so long that the machine has given up on it, or
//! that the topic has been promoted when it arrives.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::connection::{ClientResponse, Outgoing};
use mirror::{Filter, Machine, Options, Request, Route, Side};
use runtime::{Either, LocalQueue, Queue, TaskGroup};
use wire::Message as _;
use wire::api::ApiKey;
use wire::header::RequestHeader;
use wire::messages::{alter_share_group_offsets, fetch, mirror_append, offset_commit};

use super::ledger::{Observation, PROMOTION, RECORDS};
use super::logs;
use super::plan::TAKEN;
use super::state::{Site, State};
use crate::checkers::{Checked, fail};
use crate::harness::link::{Link, pause};
use crate::rng::Rng;

/// The requests with which a copier changes the target.
pub(super) const CHANGES: [ApiKey; 6] = [
    ApiKey::MirrorAppend,
    ApiKey::OffsetCommit,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::IncrementalAlterConfigs,
];

/// The requests that change nothing in the source. FindCoordinator can create a topic.
const READS: [ApiKey; 12] = [
    ApiKey::DescribeCluster,
    ApiKey::Metadata,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeLogDirs,
    ApiKey::ListOffsets,
    ApiKey::Fetch,
    ApiKey::ListGroups,
    ApiKey::OffsetFetch,
    ApiKey::DescribeGroups,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::ShareGroupDescribe,
    ApiKey::DescribeShareGroupOffsets,
];

/// More than a machine has routes.
const REQUESTS_MAX: usize = 1_024;

/// Returns the options of a copier. The topic that is not a mirror holds back all groups and any
/// promotion, unless it is excluded.
pub(super) fn options(state: &State, excludes_taken: bool) -> Options {
    let addresses = |site: &Site| site.brokers.iter().map(ToString::to_string).collect();
    Options {
        topics: Filter::new(move |name| !excludes_taken || name != TAKEN),
        interval: state.plan.interval,
        request_timeout: Duration::from_millis(1_500),
        backoff: Duration::from_millis(50),
        fetch_size_max: state.plan.fetch_size_max,
        ..Options::new(addresses(&state.source), addresses(&state.target))
    }
}

struct Network {
    state: Rc<State>,
    /// Only the changes of copiers are delayed and checked.
    is_copier: bool,
    links: RefCell<BTreeMap<Route, Link>>,
}

/// Runs a machine until it finishes. `name` is that of a copier, or else of a command.
pub(super) async fn drive<T>(
    state: Rc<State>,
    mut machine: Machine<T>,
    name: &str,
    mut rng: Rng,
) -> T {
    let network = Rc::new(Network {
        state,
        is_copier: name.starts_with("copier"),
        links: RefCell::default(),
    });
    let (tasks, results) = (TaskGroup::new(), Rc::new(LocalQueue::new(REQUESTS_MAX)));
    loop {
        let output = machine.poll(runtime::now());
        while let Some(notice) = machine.next_notice() {
            (network.state.context).trace(runtime::now(), &format!("{name}: {}", notice.text));
        }
        if let Some(output) = output {
            return output;
        }
        while let Some(request) = machine.next_request() {
            let (network, results, rng) = (Rc::clone(&network), Rc::clone(&results), rng.fork());
            tasks.spawn(Queue::Latency, async move {
                let finish = |result| {
                    let pushed = results.try_push((request.id, result));
                    assert!(pushed.is_ok(), "a machine has few requests in flight");
                };
                network.call(&request, rng, finish).await;
            });
        }
        let woken = async {
            match machine.wake_at() {
                Some(time) => runtime::sleep_until(time).await,
                None => std::future::pending().await,
            }
        };
        if let Either::Left(Some((id, result))) = runtime::race(results.pop(), woken).await {
            machine.complete(id, result);
        }
    }
}

impl Network {
    /// Calls `finish` within the request's timeout. A request that is late still arrives.
    async fn call(
        &self,
        request: &Request,
        rng: Rng,
        finish: impl FnOnce(Result<ClientResponse, client::Error>),
    ) {
        let mut exchange = Box::pin(self.exchange(request, rng));
        let exchanged = runtime::timeout(request.timeout, &mut exchange).await;
        match exchanged {
            Ok(Some((link, response))) => {
                (self.links.borrow_mut()).insert(request.route.clone(), link);
                finish(Ok(response));
            }
            Ok(None) => finish(Err(client::Error::NotConnected)),
            Err(_) => {
                finish(Err(client::Error::NotConnected));
                exchange.await;
            }
        }
    }

    async fn exchange(&self, request: &Request, mut rng: Rng) -> Option<(Link, ClientResponse)> {
        let (state, route, key) = (&self.state, &request.route, request.key);
        let link = self.links.borrow_mut().remove(route);
        let mut link = if let Some(link) = link {
            link
        } else {
            let address = route.address.parse().expect("brokers advertise addresses");
            (Link::dial_at(&state.context, address, i16::MAX).await).ok()?
        };
        let outgoing = link.encode(&state.context, |it| request.encode(it)).ok()?;
        if route.side == Side::Source && !READS.contains(&key) {
            state.context.unexpected(format!("the source got {key}"));
        }
        let is_change = self.is_copier && CHANGES.contains(&key);
        if is_change && rng.percent(state.plan.delay_percent) {
            pause(&mut rng, 0, 2_000).await;
        }
        while is_change && state.stuck.get() == Some(key) {
            pause(&mut rng, 5, 100).await;
        }
        let refusals = is_change.then(|| Refusals::of(state, key, &outgoing));
        let response = link.exchange(&state.context, outgoing).await.ok()?;
        if route.side == Side::Source && key == ApiKey::Fetch {
            show(state, &response);
        }
        if let Some(Err(violation)) = refusals.map(|it| it.check(&response)) {
            state.observe(Observation::Violation(violation));
        }
        Some((link, response))
    }
}

/// Tells the ledger what the source has returned, which is all that a copier can know.
fn show(state: &State, response: &ClientResponse) {
    let response = response.decode::<fetch::Request>();
    for topic in response.expect("the source's response is valid").responses {
        for partition in &topic.partitions {
            let (found, _) = logs::decode(partition, false).expect("the source is not damaged");
            let log = (topic.topic_id, partition.partition_index);
            state.ledger.borrow_mut().show(log, &found);
        }
    }
}

/// The parts of a request that the target must refuse, given its state when the request is sent.
#[derive(Default)]
struct Refusals {
    /// The names and IDs of the topics whose promotion has finished.
    sealed: Vec<(String, types::TopicId)>,
    /// The partitions that have committed records beyond the end that the request expects.
    moved: Vec<logs::Log>,
}

impl Refusals {
    fn of(state: &State, key: ApiKey, outgoing: &Outgoing) -> Self {
        let (ledger, mut refusals) = (state.ledger.borrow(), Self::default());
        let sealed = ledger.mirrors.iter().filter(|it| it.1.sealed.is_some());
        (refusals.sealed).extend(sealed.map(|(id, it)| (it.name.clone(), *id)));
        if key != ApiKey::MirrorAppend {
            return refusals;
        }
        let frame = Bytes::from(outgoing.pieces.concat()).slice(wire::frame::LENGTH_SIZE..);
        let (_, body) = RequestHeader::parse(&frame).expect("the copier's header is valid");
        let request = mirror_append::Request::decode(&body, outgoing.version);
        for topic in request.expect("the copier's request is valid").topics {
            for partition in topic.partitions {
                let log = (topic.topic_id, partition.partition_index);
                if (0..ledger.bounds(log).high_watermark).contains(&partition.expected_end_offset) {
                    refusals.moved.push(log);
                }
            }
        }
        refusals
    }

    fn check(&self, response: &ClientResponse) -> Checked {
        if let Ok(response) = response.decode::<mirror_append::Request>() {
            for topic in response.topics {
                for partition in topic.partitions.iter().filter(|it| it.error_code == 0) {
                    let log = (topic.topic_id, partition.partition_index);
                    if let Some((name, _)) = self.sealed.iter().find(|it| it.1 == log.0) {
                        return fail(PROMOTION, format!("{name} accepted a copier's append"));
                    }
                    if self.moved.contains(&log) {
                        return fail(RECORDS, format!("{log:?} accepted an append at an old end"));
                    }
                }
            }
        }
        if let Ok(response) = response.decode::<alter_share_group_offsets::Request>() {
            for topic in response.responses {
                if topic.partitions.iter().any(|it| it.error_code == 0)
                    && let Some((name, _)) = self.sealed.iter().find(|it| it.1 == topic.topic_id)
                {
                    return fail(PROMOTION, format!("{name} accepted a copier's reset"));
                }
            }
        }
        if let Ok(response) = response.decode::<offset_commit::Request>() {
            for topic in response.topics {
                let is_it = |it: &&(String, _)| it.0 == topic.name || it.1 == topic.topic_id;
                if topic.partitions.iter().any(|it| it.error_code == 0)
                    && let Some((name, _)) = self.sealed.iter().find(is_it)
                {
                    return fail(PROMOTION, format!("{name} accepted a copier's commit"));
                }
            }
        }
        Ok(())
    }
}
