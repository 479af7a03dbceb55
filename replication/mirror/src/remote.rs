//! One of the two clusters: its brokers, topics and leaders, and calls to them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::{BrokerError, Error};
use types::name::host_and_port;
use types::{NodeId, TopicId};
use wire::Call;
use wire::messages::metadata;

use super::identities::Identities;
use super::machine::{Io, Lane, Route, Side};
use super::options::{Filter, Options};
use super::report::Problem;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The most brokers whose metadata is combined.
const CENSUS_BROKERS_MAX: usize = 3;

/// The name of a topic or group.
pub(super) type Name = Rc<str>;

/// A topic and the index of a partition.
pub(super) type Key = (Name, i32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) node: NodeId,
    pub(super) epoch: i32,
}

/// A partition in one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) key: Key,
    /// Zero if the cluster is older than topic IDs.
    pub(super) id: TopicId,
    pub(super) leader: Option<Leader>,
}

impl Place {
    pub(super) fn epoch(&self) -> i32 {
        self.leader.map_or(-1, |it| it.epoch)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) id: TopicId,
    /// By index.
    pub(super) partitions: Vec<Place>,
}

/// The metadata that one broker reported.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct View {
    pub(super) cluster_id: String,
    pub(super) brokers: BTreeMap<NodeId, String>,
    /// The chosen topics.
    pub(super) topics: BTreeMap<Name, Rc<Topic>>,
    /// Whether some groups have no coordinator, so that no broker lists them.
    pub(super) hides_groups: bool,
}

impl View {
    fn of(response: metadata::Response, filter: &Filter) -> Self {
        let mut view = Self {
            cluster_id: response.cluster_id.unwrap_or_default(),
            ..Self::default()
        };
        for broker in response.brokers {
            if let Ok(port) = u16::try_from(broker.port) {
                let address = host_and_port(&broker.host, port);
                view.brokers.insert(NodeId(broker.node_id), address);
            }
        }
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            if name == OFFSETS_TOPIC {
                view.hides_groups = topic.partitions.iter().any(|it| it.leader_id < 0);
            }
            if !topic.is_internal && !topic.partitions.is_empty() && filter.matches(name) {
                view.add(name.into(), topic);
            }
        }
        view
    }

    fn add(&mut self, name: Name, topic: &metadata::Topic) {
        let id = topic.topic_id;
        let place = |(index, _)| Place {
            key: (Rc::clone(&name), index),
            id,
            leader: None,
        };
        let mut partitions: Vec<Place> = (0..).zip(&topic.partitions).map(place).collect();
        for it in &topic.partitions {
            let (node, epoch) = (NodeId(it.leader_id), it.leader_epoch);
            let index = usize::try_from(it.partition_index).ok();
            if let Some(place) = index.and_then(|index| partitions.get_mut(index))
                && self.brokers.contains_key(&node)
            {
                place.leader = Some(Leader { node, epoch });
            }
        }
        self.topics.insert(name, Rc::new(Topic { id, partitions }));
    }
}

pub(super) struct Remote {
    pub(super) io: Io,
    pub(super) side: Side,
    pub(super) timeout: Duration,
    bootstrap: Vec<String>,
    /// Shared with the other cluster.
    identities: Rc<RefCell<Identities>>,
    topics: Filter,
    view: RefCell<Rc<View>>,
    /// Selects the broker for requests that any broker can serve.
    turn: Cell<usize>,
    /// The addresses whose last request failed. They are tried last.
    failing: RefCell<BTreeSet<String>>,
    /// Whether the cluster has turned out to be older than Kafka 3.0, which batches OffsetFetch.
    pub(super) lacks_batched_groups: Cell<bool>,
}

impl Remote {
    fn new(io: &Io, side: Side, options: &Options, identities: Rc<RefCell<Identities>>) -> Self {
        Self {
            io: io.clone(),
            side,
            timeout: options.request_timeout,
            bootstrap: match side {
                Side::Source => options.source.clone(),
                Side::Target => options.target.clone(),
            },
            identities,
            topics: options.topics.clone(),
            view: RefCell::default(),
            turn: Cell::new(0),
            failing: RefCell::default(),
            lacks_batched_groups: Cell::new(false),
        }
    }

    pub(super) fn view(&self) -> Rc<View> {
        Rc::clone(&self.view.borrow())
    }

    pub(super) async fn refresh(&self) -> Result<Rc<View>, Problem> {
        let mut response = Err(self.no_address());
        for address in self.addresses() {
            let found = self.metadata(address).await;
            response = found.map_err(|error| Problem::of(self.side.to_string(), &error));
            if response.is_ok() {
                break;
            }
        }
        let response = response?;
        let checked = BrokerError::check(response.error_code, None);
        checked.map_err(|error| self.refusal("list its topics", &error))?;
        let view = Rc::new(View::of(response, &self.topics));
        let is_known = |address: &String| {
            self.bootstrap.contains(address) || view.brokers.values().any(|it| it == address)
        };
        self.failing.borrow_mut().retain(is_known);
        let listed = view.brokers.values().cloned().collect();
        self.identities.borrow_mut().list(self.side, listed);
        self.view.replace(Rc::clone(&view));
        Ok(view)
    }

    /// Fails if the address leads to another cluster than before.
    async fn metadata(&self, address: String) -> Result<metadata::Response, Error> {
        // A request for all topics creates none, in any version.
        let request = (client::metadata::request(None, false), i16::MAX);
        let sent = self.send(address.clone(), Lane::Metadata, request, self.timeout / 3);
        let response = sent.await?;
        if let Some(id) = response.cluster_id.as_deref().filter(|it| !it.is_empty()) {
            let mut identities = self.identities.borrow_mut();
            identities.check_cluster(self.side, &address, id)?;
        }
        Ok(response)
    }

    fn no_address(&self) -> Problem {
        Problem(format!("{} has no address", self.side))
    }

    /// Returns every partition that one of a few brokers knows, with its latest leader. A single
    /// broker's metadata may be out of date.
    pub(super) async fn census(&self) -> Result<BTreeMap<Key, Place>, Problem> {
        let mut addresses = self.addresses();
        let known = self.view();
        let is_listed = |address: &String| known.brokers.values().any(|it| it == address);
        addresses.retain(|it| is_listed(it) && !self.failing.borrow().contains(it));
        let mut places: BTreeMap<Key, Place> = BTreeMap::new();
        let mut result = Err(Problem(format!("no broker of {} responds", self.side)));
        for address in addresses.into_iter().take(CENSUS_BROKERS_MAX) {
            let response = self.metadata(address).await;
            let Some(response) = response.ok().filter(|it| it.error_code == 0) else {
                continue;
            };
            let view = View::of(response, &self.topics);
            for place in view.topics.values().flat_map(|it| &it.partitions) {
                let latest = places
                    .entry(place.key.clone())
                    .or_insert_with(|| place.clone());
                if latest.id != place.id {
                    return Err(Problem(format!("{} is being replaced", place.key.0)));
                }
                if latest.epoch() < place.epoch() {
                    latest.leader = place.leader;
                }
            }
            result = Ok(());
        }
        result.map(|()| places)
    }

    /// Turns to another broker, since one that is cut off keeps reporting the same leaders.
    pub(super) fn change_broker(&self) {
        self.turn.update(|turn| turn.wrapping_add(1));
    }

    /// Sends a request to the first broker that responds.
    pub(super) async fn call_any<C: Call + Clone + Send + 'static>(
        &self,
        message: C,
    ) -> Result<C::Response, Problem> {
        let mut problem = self.no_address();
        for address in self.addresses() {
            let request = (message.clone(), i16::MAX);
            match self.send(address, Lane::Admin, request, self.timeout).await {
                Ok(response) => return Ok(response),
                Err(error) => problem = Problem::of(self.side.to_string(), &error),
            }
        }
        Err(problem)
    }

    fn addresses(&self) -> Vec<String> {
        let mut all: Vec<String> = self.view().brokers.values().cloned().collect();
        let turn = self.turn.get() % all.len().max(1);
        all.rotate_left(turn);
        // A bootstrap broker that the others do not list is probably cut off from them.
        let others = self.bootstrap.iter().filter(|it| !all.contains(it));
        all.append(&mut others.cloned().collect());
        let failing = self.failing.borrow();
        let (mut working, last): (Vec<_>, _) =
            all.into_iter().partition(|it| !failing.contains(it));
        working.extend(last);
        working
    }

    /// Returns the node that [`Self::call_any`] would try first.
    pub(super) fn working_node(&self) -> Option<NodeId> {
        let view = self.view();
        let node_at = |address| view.brokers.iter().find(|it| it.1 == address);
        self.addresses().iter().find_map(node_at).map(|it| *it.0)
    }

    /// Sends an admin request to one node.
    pub(super) async fn call<C: Call + Send + 'static>(
        &self,
        node: NodeId,
        message: C,
    ) -> Result<C::Response, Problem> {
        let response = self.call_on(node, Lane::Admin, (message, i16::MAX)).await;
        response.map_err(|error| self.failure(node, &error))
    }

    /// Sends a request in at most the given version.
    pub(super) async fn call_on<C: Call + Send + 'static>(
        &self,
        node: NodeId,
        lane: Lane,
        request: (C, i16),
    ) -> Result<C::Response, Error> {
        let address = self.view().brokers.get(&node).cloned();
        let address = address.ok_or(Error::UnknownNode { node })?;
        self.send(address, lane, request, self.timeout).await
    }

    async fn send<C: Call + Send + 'static>(
        &self,
        address: String,
        lane: Lane,
        request: (C, i16),
        timeout: Duration,
    ) -> Result<C::Response, Error> {
        let route = Route {
            side: self.side,
            address: address.clone(),
            lane,
        };
        let checked = (self.identities.borrow_mut()).check_address(self.side, &address);
        let response = match checked {
            Ok(()) => self.io.call(route, request, timeout).await,
            Err(error) => Err(error),
        };
        match response {
            Ok(_) => self.failing.borrow_mut().remove(&address),
            Err(_) => self.failing.borrow_mut().insert(address),
        };
        response
    }

    pub(super) fn warn_if_throttled(&self, throttle_time_ms: i32) {
        if throttle_time_ms > 0 {
            let side = self.side;
            self.io.warn(format!(
                "a client quota on {side} throttles the mirror; if the lag grows, raise it"
            ));
        }
    }

    pub(super) fn failure(&self, node: NodeId, error: &Error) -> Problem {
        Problem::of(format!("node {node} of {}", self.side), error)
    }

    pub(super) fn refusal(&self, action: &str, error: &BrokerError) -> Problem {
        Problem::of(format!("{} refused to {action}", self.side), error)
    }
}

/// Both clusters.
pub(super) struct Clusters {
    pub(super) io: Io,
    pub(super) options: Options,
    pub(super) source: Remote,
    pub(super) target: Remote,
}

impl Clusters {
    pub(super) fn new(options: Options) -> Self {
        let io = Io::default();
        let identities = Rc::new(RefCell::new(Identities::new(&options)));
        Self {
            source: Remote::new(&io, Side::Source, &options, Rc::clone(&identities)),
            target: Remote::new(&io, Side::Target, &options, identities),
            io,
            options,
        }
    }

    pub(super) fn side(&self, side: Side) -> &Remote {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    /// Repeats `attempt` until it succeeds or fails after `limit`.
    pub(super) async fn retry<T>(
        &self,
        limit: Duration,
        mut attempt: impl AsyncFnMut() -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let deadline = self.io.now().after(limit);
        loop {
            match attempt().await {
                Err(_) if self.io.now() < deadline => self.io.sleep(self.options.backoff).await,
                result => return result,
            }
            self.source.change_broker();
            self.target.change_broker();
        }
    }
}

/// Builds the topics of a request from its partitions. Neighbours of the same topic share an entry.
pub(super) fn by_topic<'a, P, T>(
    partitions: impl Iterator<Item = (&'a Place, P)>,
    topic: impl Fn(&Place, Vec<P>) -> T,
) -> Vec<T> {
    let mut runs: Vec<(&Place, Vec<P>)> = Vec::new();
    for (place, partition) in partitions {
        match runs.last_mut() {
            Some((first, run)) if first.id == place.id && first.key.0 == place.key.0 => {
                run.push(partition);
            }
            _ => runs.push((place, vec![partition])),
        }
    }
    let runs = runs.into_iter();
    runs.map(|(place, run)| topic(place, run)).collect()
}
