//! An operator that sends admin requests at random times. It repeats some, does not wait for
//! others, and cancels some halfway.

use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource};
use controller::image::{DRAINED, Reassignment};
use types::{ErrorCode, NodeId, TopicId};
use wire::Call;
use wire::messages::{
    alter_partition_reassignments as reassign, create_partitions, create_topics, delete_records,
    delete_topics, describe_log_dirs, elect_leaders, find_coordinator,
};

use super::caller::Caller;
use super::plan::{Action, Cleanup, RETENTION_MS, TopicPlan};
use super::state::{Partition, State};
use super::workload::init_producer;
use crate::harness::link::pause;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
pub(super) const THROTTLE: &str = "leader.replication.throttled.rate";

/// Requests with `validate_only` use this topic, this partition count or this config, so none of
/// them may ever exist.
pub(super) const VALIDATED_TOPIC: &str = "validated";
pub(super) const VALIDATED_PARTITIONS: i32 = 40;
pub(super) const VALIDATED_CONFIG: &str = "index.interval.bytes";

/// A topic with an explicit replica assignment is named with this prefix, followed by the node IDs.
pub(super) const ASSIGNED_PREFIX: &str = "assigned-";

const PARTITIONS_MAX: usize = 4;

/// The timeout in admin requests. A response must arrive within [`RESPONSE_MAX`].
const TIMEOUT_MS: i32 = 3_000;
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// Ends a series of requests that time out, because only an idle operator can recover a lost quorum.
const SERIES_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct Operator {
    pub(super) caller: Caller,
    /// The partition to act on and the replica to move. If `None`, both are random.
    pub(super) focus: Option<(Rc<Partition>, NodeId)>,
    state: Rc<State>,
}

impl Operator {
    pub(super) fn new(caller: Caller) -> Self {
        let state = Rc::clone(&caller.state);
        Self {
            caller,
            focus: None,
            state,
        }
    }

    /// Keeps performing random actions from the plan, except while the driver waits for a healthy
    /// cluster.
    pub(super) async fn run(mut self) {
        let state = Rc::clone(&self.state);
        while let Some(action) = self.caller.pick(&state.plan.actions) {
            pause(&mut self.caller.rng, 1, 900).await;
            if !state.operators_paused.get() {
                self.take(action).await;
            }
        }
    }

    pub(super) async fn take(&mut self, action: Action) {
        self.state.operators_busy.update(|count| count + 1);
        Box::pin(self.act(action)).await;
        self.state.operators_busy.update(|count| count - 1);
    }

    fn draw_partition(&mut self) -> Option<Rc<Partition>> {
        let focus = self.focus.clone().map(|(partition, _)| partition);
        focus.or_else(|| self.caller.pick(&self.state.live_partitions()))
    }

    async fn act(&mut self, action: Action) -> Option<()> {
        match action {
            Action::Reassign => self.reassign_any().await?,
            Action::AwayAndBack => self.away_and_back().await?,
            Action::Drain => {
                let node = self.caller.any_broker();
                self.drain(node).await;
                pause(&mut self.caller.rng, 0, 800).await;
                self.configure(&ConfigResource::Broker(node), DRAINED, None)
                    .await;
            }
            Action::ElectLeaders => self.elect(elect_leaders::ELECTION_PREFERRED).await,
            Action::AddPartitions => self.add_partition(false).await?,
            Action::Recreate => self.recreate().await?,
            Action::DeleteRecords => self.delete_records().await?,
            Action::MinIsr => self.change_min_isr().await?,
            Action::Throttle => {
                let rate = self.caller.rng.pick(&[Some("2000"), Some("20000"), None]);
                self.configure(&ConfigResource::Brokers, THROTTLE, rate)
                    .await;
            }
            Action::Options => self.use_options().await?,
            Action::Query => {
                let host = self
                    .caller
                    .rng
                    .between(1, self.state.context.brokers.len() as u64);
                self.query(NodeId(i32::try_from(host).ok()?)).await;
            }
        }
        Some(())
    }

    /// Sends a request with a timeout of [`TIMEOUT_MS`] to a random broker, which must respond in
    /// time if it is healthy.
    async fn submit<C: Call>(&mut self, what: &str, request: &C) -> Option<C::Response> {
        let (node, sent) = (self.caller.any_broker(), runtime::now());
        self.state
            .trace(sent, &format!("operator, at node {node}: {what}"));
        self.caller.disconnect();
        if self.caller.rng.percent(12) {
            // Simulate an operator who interrupts the command and repeats it.
            let timeout = Duration::from_millis(self.caller.rng.between(1, 30));
            self.caller.call_within(node, request, timeout).await;
        }
        let response = self.caller.call_within(node, request, RESPONSE_MAX).await;
        let healthy_since = self.state.healthy_since.borrow().get(&node).copied();
        let refuses_until = self.state.refuses_until.borrow().get(&node).copied();
        let is_refused = refuses_until.is_some_and(|until| runtime::now() <= until);
        if response.is_none() && !is_refused && healthy_since.is_some_and(|since| since < sent) {
            let what = format!("node {node} is healthy, but did not respond in time: {what}");
            self.state.violate("operations", what);
        }
        response
    }

    /// Checks that an operation succeeded or failed with a specific error. Returns whether it
    /// succeeded.
    fn finished(&self, code: Option<i16>) -> bool {
        if code == Some(ErrorCode::UnknownServerError.code()) {
            self.state.violate(
                "operations",
                "an operation failed without a reason".to_owned(),
            );
        }
        code == Some(0)
    }

    /// Sets or unsets a config. The request has no timeout, so a late response is not a violation.
    pub(super) async fn configure(
        &mut self,
        resource: &ConfigResource,
        key: &str,
        value: Option<&str>,
    ) {
        self.alter_config(resource, (key, value), false).await;
    }

    async fn alter_config(
        &mut self,
        resource: &ConfigResource,
        (key, value): (&str, Option<&str>),
        validate_only: bool,
    ) {
        let node = match resource {
            ConfigResource::Broker(node) => *node,
            ConfigResource::Topic(_) | ConfigResource::Group(_) | ConfigResource::Brokers => {
                self.caller.any_broker()
            }
        };
        let what = format!("operator, at node {node}: {resource:?} {key}={value:?}");
        self.state.trace(runtime::now(), &what);
        let change = ConfigChange {
            name: key.to_owned(),
            value: value.map(str::to_owned),
        };
        let mut request = admin::alter_configs(resource, &[change]);
        request.validate_only = validate_only;
        self.caller.disconnect();
        let response = self.caller.call_within(node, &request, RESPONSE_MAX).await;
        self.finished(response.and_then(|it| Some(it.responses.first()?.error_code)));
    }

    pub(super) async fn elect(&mut self, election_type: i8) {
        let request = elect_leaders::Request {
            election_type,
            topic_partitions: None,
            timeout_ms: TIMEOUT_MS,
        };
        self.submit(&format!("elect leaders, type {election_type}"), &request)
            .await;
    }

    async fn change_min_isr(&mut self) -> Option<()> {
        let topic = self.caller.pick(&self.state.live_topics())?;
        let resources = [
            ConfigResource::Brokers,
            ConfigResource::Topic(topic.plan.name.clone()),
        ];
        let resource = self.caller.pick(&resources)?;
        let value = self
            .caller
            .rng
            .between(self.state.plan.copies_min as u64, 3)
            .to_string();
        let value = self.caller.rng.percent(50).then_some(&*value);
        self.configure(&resource, MIN_ISR, value).await;
        Some(())
    }

    async fn reassign(&mut self, moves: Vec<(String, i32, Option<Vec<NodeId>>)>) {
        let what = format!("reassign {moves:?}");
        let topic =
            |(name, partition_index, replicas): (_, _, Option<Vec<NodeId>>)| reassign::Topic {
                name,
                partitions: vec![reassign::Partition {
                    partition_index,
                    replicas: replicas.map(|nodes| nodes.iter().map(|node| node.0).collect()),
                }],
            };
        let request = reassign::Request {
            timeout_ms: TIMEOUT_MS,
            topics: moves.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let response = self.submit(&what, &request).await;
        let results = response.iter().flat_map(|it| &it.responses);
        for result in results.flat_map(|it| &it.partitions) {
            self.finished(Some(result.error_code));
        }
    }

    /// Draws between `copies_min` and four brokers, in random order.
    fn draw_replicas(&mut self) -> Vec<NodeId> {
        let mut brokers = self.state.brokers();
        let count = self
            .caller
            .rng
            .between(self.state.plan.copies_min as u64, 4);
        let count = count.min(brokers.len() as u64);
        let draw = |_| brokers.swap_remove(self.caller.rng.index(brokers.len()));
        (0..count).map(draw).collect()
    }

    async fn reassign_any(&mut self) -> Option<()> {
        let partition = self.draw_partition()?;
        let to = |replicas| vec![(partition.name.clone(), partition.index, replicas)];
        let replicas = self.draw_replicas();
        self.reassign(to(Some(replicas))).await;
        if self.caller.rng.percent(30) {
            pause(&mut self.caller.rng, 0, 30).await;
            self.reassign(to(None)).await;
        }
        Some(())
    }

    async fn away_and_back(&mut self) -> Option<()> {
        let partition = self.draw_partition()?;
        let to = |replicas| vec![(partition.name.clone(), partition.index, Some(replicas))];
        let mut replicas = self.state.replicas(&partition);
        if replicas.len() <= self.state.plan.copies_min {
            return None;
        }
        let focus = self.focus.as_ref().map(|(_, node)| *node);
        let moved = focus.or_else(|| self.caller.pick(&replicas))?;
        replicas.retain(|&it| it != moved);
        self.reassign(to(replicas.clone())).await;
        replicas.insert(self.caller.rng.index(replicas.len() + 1), moved);
        self.reassign(to(replicas)).await;
        Some(())
    }

    /// Marks a broker as drained and starts to move its replicas, as `riverrun cluster drain
    /// --no-wait` does.
    pub(super) async fn drain(&mut self, node: NodeId) {
        self.configure(&ConfigResource::Broker(node), DRAINED, Some("true"))
            .await;
        let (image, brokers) = (self.state.image.borrow().clone(), self.state.brokers());
        let mut moves = Vec::new();
        for topic in image.topics() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let staying = partition.replicas.iter();
                let staying = staying.filter(|it| it.reassignment != Some(Reassignment::Removing));
                let mut replicas: Vec<NodeId> = staying.map(|it| it.node).collect();
                let Some(position) = replicas.iter().position(|&it| it == node) else {
                    continue;
                };
                let free = brokers.iter().copied().filter(|it| !replicas.contains(it));
                match self.caller.pick(&free.collect::<Vec<_>>()) {
                    Some(other) => replicas[position] = other,
                    None if replicas.len() > 2 => drop(replicas.remove(position)),
                    None => continue,
                }
                moves.push((topic.name.as_str().to_owned(), index, Some(replicas)));
            }
        }
        self.reassign(moves).await;
    }

    async fn add_partition(&mut self, validate_only: bool) -> Option<()> {
        let topic = self.caller.pick(&self.state.live_topics())?;
        let count = topic.partitions.borrow().len() + 1;
        let count = i32::try_from(count.min(PARTITIONS_MAX)).ok()?;
        let count = if validate_only {
            VALIDATED_PARTITIONS
        } else {
            count
        };
        let name = topic.plan.name.clone();
        let what = format!("grow {name} to {count} partitions");
        let assignments = None;
        let request = create_partitions::Request {
            topics: vec![create_partitions::Topic {
                name,
                count,
                assignments,
            }],
            timeout_ms: TIMEOUT_MS,
            validate_only,
            only_mirrors: false,
        };
        let response = self.submit(&what, &request).await?;
        self.finished(response.results.first().map(|it| it.error_code));
        Some(())
    }

    pub(super) async fn create(&mut self, plan: &TopicPlan) {
        let retention = RETENTION_MS.to_string();
        let cleanup: &[(&str, &str)] = match plan.cleanup {
            Cleanup::Manual => &[],
            Cleanup::Retention => &[("retention.ms", &retention)],
            Cleanup::Compaction => &[
                ("cleanup.policy", "compact"),
                ("delete.retention.ms", "100"),
            ],
        };
        let configs = [("leader.replication.throttled.replicas", "*")]
            .iter()
            .chain(cleanup);
        let config = |(name, value): &(&str, &str)| create_topics::Config {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let brokers = i16::try_from(self.state.brokers().len()).unwrap_or(i16::MAX);
        let topic = create_topics::Topic {
            name: plan.name.clone(),
            num_partitions: plan.partitions,
            replication_factor: plan.replication_factor.min(brokers),
            assignments: Vec::new(),
            configs: configs.map(config).collect(),
        };
        self.create_topic(topic, false).await;
    }

    async fn create_topic(
        &mut self,
        topic: create_topics::Topic,
        validate_only: bool,
    ) -> Option<TopicId> {
        let what = format!("create {}", topic.name);
        let request = create_topics::Request {
            topics: vec![topic],
            timeout_ms: TIMEOUT_MS,
            validate_only,
        };
        let response = self.submit(&what, &request).await?;
        let result = response.topics.first()?;
        self.finished(Some(result.error_code))
            .then_some(result.topic_id)
    }

    pub(super) async fn delete(&mut self, topic_id: TopicId) {
        let request = delete_topics::Request {
            topics: vec![delete_topics::Topic {
                name: None,
                topic_id,
            }],
            topic_names: Vec::new(),
            timeout_ms: TIMEOUT_MS,
        };
        let response = self.submit(&format!("delete {topic_id}"), &request).await;
        self.finished(response.and_then(|it| Some(it.responses.first()?.error_code)));
    }

    /// Deletes and recreates the last topic of the plan. The other topics keep their records until
    /// the audit.
    pub(super) async fn recreate(&mut self) -> Option<()> {
        let plan = self.state.plan.topics.last()?.clone();
        let mut topics = self.state.live_topics().into_iter();
        if let Some(topic) = topics.find(|it| it.plan.name == plan.name) {
            topic.is_doomed.set(true);
            self.delete(topic.id).await;
        }
        self.create(&plan).await;
        Some(())
    }

    async fn delete_records(&mut self) -> Option<()> {
        let partition = self.draw_partition()?;
        let topic = Rc::clone(&self.state.topics.borrow()[&partition.topic]);
        let leader = self.caller.leader(&partition).await?;
        let end = partition.ledger.borrow().end();
        let any = self
            .caller
            .rng
            .between(0, end.cast_unsigned())
            .cast_signed();
        let offset = self.caller.rng.pick(&[any, end, end]);
        if topic.plan.cleanup == Cleanup::Compaction || topic.is_doomed.get() {
            return None;
        }
        let (name, partition_index) = (partition.name.clone(), partition.index);
        let what =
            format!("operator, at node {leader}: delete {name}-{partition_index} below {offset}");
        self.state.trace(runtime::now(), &what);
        partition.ledger.borrow_mut().request_deletion(offset);
        self.state
            .pending_deletions
            .borrow_mut()
            .push((name.clone(), offset));
        let request = delete_records::Request {
            topics: vec![delete_records::Topic {
                name: name.clone(),
                partitions: vec![delete_records::Partition {
                    partition_index,
                    offset,
                }],
            }],
            timeout_ms: TIMEOUT_MS,
        };
        let response = self
            .caller
            .call_within(leader, &request, RESPONSE_MAX)
            .await?;
        self.state
            .pending_deletions
            .borrow_mut()
            .retain(|it| (&it.0, it.1) != (&name, offset));
        if self.finished(Some(
            response.topics.first()?.partitions.first()?.error_code,
        )) {
            partition.ledger.borrow_mut().acknowledge_deletion(offset);
        }
        Some(())
    }

    /// Sends a request with `validate_only` or an explicit replica assignment. The monitor checks
    /// that the option was honored.
    async fn use_options(&mut self) -> Option<()> {
        let mut topic = create_topics::Topic {
            name: VALIDATED_TOPIC.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            ..Default::default()
        };
        match self.caller.rng.between(1, 5) {
            1 => self.add_partition(true).await?,
            2 => {
                let name = self
                    .caller
                    .pick(&self.state.live_topics())?
                    .plan
                    .name
                    .clone();
                let change = (VALIDATED_CONFIG, Some("777777"));
                self.alter_config(&ConfigResource::Topic(name), change, true)
                    .await;
            }
            3 => {
                let broker_ids: Vec<i32> = self.draw_replicas().iter().map(|it| it.0).collect();
                let digits: String = broker_ids.iter().map(i32::to_string).collect();
                topic.name = format!("{ASSIGNED_PREFIX}{digits}");
                topic.assignments = vec![create_topics::Assignment {
                    partition_index: 0,
                    broker_ids,
                }];
                let id = self.create_topic(topic, false).await?;
                pause(&mut self.caller.rng, 20, 50).await;
                self.delete(id).await;
            }
            // An option is at risk only if the forwarded request is lost, which needs a fault at that moment.
            _ => {
                let deadline = runtime::now().after(SERIES_TIME_MAX);
                for _ in (0..25).take_while(|_| runtime::now() < deadline) {
                    self.create_topic(topic.clone(), true).await;
                }
            }
        }
        Some(())
    }

    /// Sends requests whose responses depend on the node's own registration. Any response is
    /// acceptable as long as the node does not abort.
    pub(super) async fn query(&mut self, node: NodeId) {
        let timeout = Duration::from_millis(100);
        let request = find_coordinator::Request {
            key_type: find_coordinator::KEY_SHARE,
            coordinator_keys: vec!["any".to_owned()],
            ..Default::default()
        };
        self.caller.call_within(node, &request, timeout).await;
        self.caller
            .call_within(node, &client::metadata::request(None, false), timeout)
            .await;
        self.caller
            .call_within(node, &admin::describe_quorum(), timeout)
            .await;
        self.caller
            .call_within(node, &describe_log_dirs::Request { topics: None }, timeout)
            .await;
        init_producer(&mut self.caller).await;
    }
}
