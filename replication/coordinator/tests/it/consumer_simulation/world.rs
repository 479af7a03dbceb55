//! Runs the coordinator, its log, the clients and the faults.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinator::{
    Action, AppendFailure, AppendId, Catalog, CatalogChange, Coordinator, DescribedConsumerGroup,
    GroupError, Job, Lease, Now, RecordBytes, Request, RequestId, Response, Settings, TopicShape,
};
use rng::Rng;
use types::{Monotonic, TimestampMs, TopicId};

use super::checks;
use super::client::{Client, HEARTBEAT_MS, Kind, SESSION_MS, USERS};
use super::isolation::Isolated;
use super::topics::{NAMES, Topics};
use crate::log::{Log, finish_load};
use crate::support::{commit, group, instance, topic};

const TICK_MS: u64 = 50;
const FAULTY_TICKS: usize = 500;
/// Enough for a dead member's session, a stuck member's rebalance timeout, and some heartbeats.
const HEALING_TICKS: usize = 400;

struct World {
    rng: Rng,
    ms: u64,
    settings: Settings,
    topics: Topics,
    coordinator: Coordinator<Topics>,
    lease: Lease,
    /// The time at which the current check of the leadership began.
    check: Option<Monotonic>,
    isolated: Option<Isolated>,
    jobs: Vec<Job>,
    /// The durable state after the previous step of this coordinator.
    described: Option<DescribedConsumerGroup>,
    log: Log,
    appends: VecDeque<(AppendId, Vec<RecordBytes>)>,
    clients: [Option<Client>; 4],
    unanswered: BTreeSet<RequestId>,
    request_count: u64,
    is_faulty: bool,
    is_log_hung: bool,
    /// The commits that members have sent right before leaving.
    last_commits: BTreeSet<RequestId>,
    /// The number of times that the group has changed its protocol.
    conversions: usize,
    was_consumer: bool,
}

/// Runs one seed, and returns the number of conversions between the protocols.
pub(crate) fn run(seed: u64) -> usize {
    let mut world = World::new(seed);
    for _ in 0..FAULTY_TICKS {
        world.inject_fault();
        world.tick();
    }
    world.is_faulty = false;
    world.heal();
    // The topics change while the group has no coordinator.
    world.change_topic();
    world.replace_coordinator();
    world.heal();
    if world.rng.percent(50) {
        world.roll_to_consumer_protocol();
        world.heal();
    }
    world.hang_log();
    world.heal();
    world.create_topic_during_pause();
    world.heal();
    world.conversions
}

impl World {
    fn new(seed: u64) -> Self {
        let mut settings = Settings {
            group_initial_rebalance_delay: Duration::ZERO,
            ..Settings::default()
        };
        settings.consumer.timing.heartbeat_interval = Duration::from_millis(HEARTBEAT_MS);
        settings.consumer.timing.session_timeout =
            Duration::from_millis(SESSION_MS.unsigned_abs().into());
        let mut rng = Rng::new(seed);
        settings.consumer.inline_work_max = rng.choose(&[0, 0, 300, 4_096]);
        let topics = Topics::default();
        let mut world = Self {
            rng,
            ms: 0,
            coordinator: Coordinator::new(settings.clone()).with_catalog(topics.clone()),
            settings,
            topics,
            lease: Lease::default(),
            check: None,
            isolated: None,
            jobs: Vec::new(),
            described: None,
            log: Log::default(),
            appends: VecDeque::new(),
            clients: Default::default(),
            unanswered: BTreeSet::new(),
            request_count: 0,
            is_faulty: true,
            is_log_hung: false,
            last_commits: BTreeSet::new(),
            conversions: 0,
            was_consumer: false,
        };
        for _ in 0..5 {
            world.change_topic();
        }
        world.replace_coordinator();
        world
    }

    fn now(&self) -> Now {
        Now::new(
            Monotonic::from_start(Duration::from_millis(self.ms)),
            TimestampMs(1_700_000_000_000 + self.ms.cast_signed()),
        )
    }

    fn heal(&mut self) {
        for _ in 0..HEALING_TICKS {
            self.tick();
        }
        let clients: Vec<_> = self.clients.iter().flatten().collect();
        checks::everything_is_read(&clients, &self.topics);
        let is_downgraded = !clients.is_empty() && clients.iter().all(|it| it.is_classic());
        assert!(!is_downgraded || !self.was_consumer, "{clients:#?}");
        assert!(
            self.unanswered.len() <= clients.len(),
            "a request got no response"
        );
    }

    fn tick(&mut self) {
        self.ms += TICK_MS;
        while self.coordinator.deadline() <= Some(self.now().monotonic) {
            let actions = self.coordinator.expire(self.now());
            self.execute(actions);
        }
        self.check_leadership();
        self.run_jobs();
        for index in 0..self.clients.len() {
            if let Some(client) = &mut self.clients[index]
                && client.in_flight.is_none()
                && client.next_at <= self.ms
            {
                let request = client.request(&mut self.rng, &self.topics);
                client.in_flight = Some(RequestId(self.request_count + 1));
                self.send(request);
            }
        }
        while !self.is_log_hung
            && self.rng.percent(70)
            && let Some((append_id, records)) = self.appends.pop_front()
        {
            let actions = if self.is_faulty && self.rng.percent(3) {
                self.coordinator
                    .failed(self.now(), append_id, AppendFailure::Unavailable)
            } else {
                for record in records {
                    self.log.push(record);
                }
                self.coordinator.committed(self.now(), append_id)
            };
            self.execute(actions);
        }
    }

    /// Completes the check of the previous tick and begins the next. The predecessor's all fail.
    fn check_leadership(&mut self) {
        let now = self.now();
        let released = match self.check.take() {
            Some(_) if self.is_faulty && self.rng.percent(10) => self.lease.doubt(now.monotonic),
            Some(began) => self.lease.confirm(began),
            None => Vec::new(),
        };
        for (id, response) in released {
            self.deliver(id, response);
        }
        let clients: Vec<_> = self.clients.iter().flatten().collect();
        checks::readers_are_exclusive(&clients, self.described.as_ref());
        self.check = self.lease.is_awaited().then_some(now.monotonic);
        self.isolated
            .take_if(|it| now.monotonic.since(it.replaced_at).as_secs() >= 4);
        if let Some(isolated) = &mut self.isolated
            && let Some(client) = &self.clients[self.rng.below(self.clients.len())]
        {
            isolated.probe(now, client.plain_heartbeat());
        }
    }

    /// Runs some jobs, even if they are abandoned or belong to a predecessor.
    fn run_jobs(&mut self) {
        self.jobs.extend(self.coordinator.take_jobs());
        for mut job in std::mem::take(&mut self.jobs) {
            let plan = self.rng.percent(20).then(|| job.run(&self.topics));
            if let Some(plan) = plan.flatten() {
                let actions = self.coordinator.planned(self.now(), plan);
                self.execute(actions);
            } else {
                self.jobs.push(job);
            }
        }
    }

    fn send(&mut self, request: Request) {
        self.request_count += 1;
        let id = RequestId(self.request_count);
        self.unanswered.insert(id);
        let actions = self.coordinator.request(self.now(), id, request);
        self.execute(actions);
    }

    fn describe(&mut self) -> Option<DescribedConsumerGroup> {
        let request = Request::ConsumerDescribe(group());
        match self
            .coordinator
            .request(self.now(), RequestId(0), request)
            .pop()
        {
            Some(Action::Reply {
                response: Response::ConsumerDescribe(it),
                ..
            }) => it.ok(),
            other => panic!("{other:?}"),
        }
    }

    fn execute(&mut self, actions: Vec<Action>) {
        if actions.is_empty() {
            return;
        }
        let described = self.describe();
        for action in actions {
            match action {
                Action::Append {
                    append_id, records, ..
                } => self.appends.push_back((append_id, records)),
                Action::Reply {
                    request_id,
                    response,
                } => {
                    if let Response::ConsumerHeartbeat(Ok(update)) = &response
                        && self
                            .clients
                            .iter()
                            .flatten()
                            .any(|it| it.in_flight == Some(request_id))
                    {
                        checks::update_is_durable(update, described.as_ref().unwrap());
                    }
                    let now = self.now().monotonic;
                    if let Some(response) = self.lease.admit(now, request_id, response) {
                        self.deliver(request_id, response);
                    }
                }
            }
        }
        described.iter().for_each(checks::state_is_consistent);
        let clients: Vec<_> = self.clients.iter().flatten().collect();
        checks::readers_are_exclusive(&clients, described.as_ref());
        if let Some(described) = &described {
            checks::subscriptions_are_kept(&clients, described);
        }
        let stored = self.coordinator.persistent().group(&group());
        assert!(stored.is_none_or(|it| it.metadata.is_none() || it.consumer.is_none()));
        self.conversions += usize::from(self.was_consumer != described.is_some());
        self.was_consumer = described.is_some();
        if let (Some(before), Some(after)) = (&self.described, &described) {
            checks::gains_are_subscribed(before, after, &self.topics);
        }
        self.described = described;
    }

    fn deliver(&mut self, id: RequestId, response: Response) {
        assert!(self.unanswered.remove(&id), "a second response");
        if self.last_commits.remove(&id) {
            let is_late = response.error() == Some(GroupError::UnknownMember);
            assert!(!is_late, "a member's departure has passed its commit");
        }
        let mut clients = self.clients.iter_mut().flatten();
        let Some(client) = clients.find(|it| it.in_flight == Some(id)) else {
            return;
        };
        client.in_flight = None;
        if self.is_faulty && self.rng.percent(8) {
            client.fail(GroupError::NotAvailable);
        } else {
            client.next_at = self.ms + client.receive(response, &self.topics);
        }
    }

    fn inject_fault(&mut self) {
        let index = self.rng.below(self.clients.len());
        match self.rng.below(200) {
            0..=5 => self.restart_client(index),
            6..=8 => {
                if let Some(client) = &mut self.clients[index] {
                    client.subscribe(&mut self.rng);
                }
            }
            9 | 10 => {
                let change = self.change_topic();
                self.coordinator.catalog_changed(self.now(), &change);
            }
            11 => self.replace_coordinator(),
            12 | 13 => {
                let end = self.rng.below(self.log.len() + 1);
                self.log.compact(end, end);
            }
            14..=30 => self.commit_lost_partition(index),
            33..=35 => {
                if let Some(client) = &mut self.clients[index] {
                    client.pauses = true;
                }
            }
            31 | 32 => {
                let name = self.rng.choose(&NAMES);
                self.change_permission(name);
            }
            36..=75 if self.coordinator.is_writing() => self.abandon_heartbeat(index),
            _ => {}
        }
    }

    /// Sends a heartbeat that drops all topics, and lets the client go on without its response.
    fn abandon_heartbeat(&mut self, index: usize) {
        if let Some(client) = self.clients[index].as_mut().filter(|it| !it.is_classic()) {
            (client.pauses, client.in_flight, client.next_at) = (true, None, self.ms);
            let request = client.request(&mut self.rng, &self.topics);
            self.send(request);
        }
    }

    /// Stops a client, with or without leaving the group, and usually starts another.
    fn restart_client(&mut self, index: usize) {
        if let Some(client) = self.clients[index].take().filter(|_| self.rng.percent(90)) {
            self.send(client.leave());
        }
        // Phases in which only classic clients start lead to conversions in both directions.
        let kinds: &[Kind] = match self.ms / 9_000 % 2 {
            0 => &[Kind::Eager, Kind::Cooperative],
            _ => &[
                Kind::Consumer,
                Kind::Consumer,
                Kind::Stuck,
                Kind::Cooperative,
            ],
        };
        let kind = self.rng.choose(kinds);
        let instance = (index == 0).then(|| instance("static"));
        self.clients[index] =
            (self.rng.percent(85)).then(|| Client::new(&mut self.rng, kind, instance));
    }

    /// Ends with users that see different topics, and a client that keeps a topic it has dropped.
    fn roll_to_consumer_protocol(&mut self) {
        for (index, kind) in [(1, Kind::Stuck), (2, Kind::Consumer), (3, Kind::Consumer)] {
            if let Some(client) = self.clients[index].take() {
                self.send(client.leave());
            }
            self.clients[index] = Some(Client::new(&mut self.rng, kind, None));
        }
        self.change_permission("a1");
        for _ in 0..60 {
            self.tick();
        }
        if let Some(client) = &mut self.clients[1] {
            client.subscribe(&mut self.rng);
        }
    }

    /// Replaces clients while no append completes. Every request must end, and no well-behaved
    /// member may be removed.
    fn hang_log(&mut self) {
        self.is_log_hung = true;
        for index in 1..self.clients.len() {
            if self.rng.percent(70) {
                self.commit_and_restart(index);
            }
            self.tick();
        }
        let waiting = self.unanswered.clone();
        let duration_ms = self.rng.choose(&[500, 12_000]);
        (0..duration_ms / TICK_MS).for_each(|_| self.tick());
        let has_ended = duration_ms < 12_000 || self.unanswered.is_disjoint(&waiting);
        assert!(has_ended, "a request waits for the log without a limit");
        self.is_log_hung = false;
    }

    fn commit_and_restart(&mut self, index: usize) {
        if let Some(client) = self.clients[index].take() {
            if client.kind == Kind::Consumer && client.epoch > 0 {
                self.last_commits.insert(RequestId(self.request_count + 1));
                self.send(Request::OffsetCommit(commit(client.claim(), "b", 0, 1)));
            }
            self.send(client.leave());
        }
        self.clients[index] = Some(Client::new(&mut self.rng, Kind::Consumer, None));
    }

    /// Creates a topic while no member has a pattern, and while the next target is not due yet.
    fn create_topic_during_pause(&mut self) {
        if self.clients.iter().flatten().any(Client::is_classic) {
            return;
        }
        self.settings.consumer.timing.assignment_interval = Duration::from_secs(2);
        self.topics.shapes.borrow_mut().remove("a2");
        self.replace_coordinator();
        (0..self.rng.below(100)).for_each(|_| self.tick());
        for client in self.clients.iter_mut().flatten() {
            (client.pauses, client.next_at) = (true, self.ms);
        }
        (0..4).for_each(|_| self.tick());
        self.topics.create("a2", 1);
        let change = CatalogChange::Topics(Arc::new([topic("a2")].into()));
        self.coordinator.catalog_changed(self.now(), &change);
    }

    fn change_permission(&mut self, name: &str) {
        self.topics.toggle_denial(self.rng.choose(&USERS), name);
        let change = CatalogChange::Everything;
        self.coordinator.catalog_changed(self.now(), &change);
    }

    fn change_topic(&mut self) -> CatalogChange {
        let name = self.rng.choose(&NAMES);
        let has_classic = self.clients.iter().flatten().any(Client::is_classic);
        let mut topics = self.topics.shapes.borrow_mut();
        // Classic members know topics only by name, and cannot tell that one was replaced.
        if self.rng.percent(25) && !has_classic && self.was_consumer {
            topics.remove(name);
        } else {
            let new = TopicShape {
                id: TopicId(self.rng.bytes()),
                partition_count: 0,
            };
            topics.entry(topic(name)).or_insert(new).partition_count += 1 + self.rng.below(2);
        }
        drop(topics);
        self.notice_topics();
        CatalogChange::Topics(Arc::new([topic(name)].into()))
    }

    /// In a classic group, the members watch the topics. Otherwise only the coordinator does.
    fn notice_topics(&mut self) {
        if !self.was_consumer {
            self.clients.iter_mut().flatten().for_each(Client::rejoin);
        }
    }

    fn replace_coordinator(&mut self) {
        let replayed = self.log.load(&self.settings);
        assert_eq!(replayed.persistent(), self.coordinator.persistent());
        let actions = self.coordinator.resign();
        self.execute(actions);
        for (id, response) in self.lease.resign() {
            self.deliver(id, response);
        }
        assert!(self.unanswered.is_empty());
        // Some of the appends in flight have reached the log.
        let durable = self.rng.below(self.appends.len() + 1);
        for record in self.appends.drain(..).take(durable).flat_map(|it| it.1) {
            self.log.push(record);
        }
        let successor = self
            .log
            .load(&self.settings)
            .with_catalog(self.topics.clone());
        let now = self.now();
        self.isolated = Some(Isolated {
            coordinator: std::mem::replace(&mut self.coordinator, successor),
            lease: std::mem::take(&mut self.lease),
            replaced_at: now.monotonic,
        });
        self.check = None;
        let actions = finish_load(&mut self.coordinator, now);
        self.described = self.describe();
        self.execute(actions);
        self.notice_topics();
    }

    /// A former owner must not commit with the epoch at which it owned a partition.
    fn commit_lost_partition(&mut self, index: usize) {
        let Some(client) = &self.clients[index] else {
            return;
        };
        if let Some((lost, epoch)) = self.rng.pick(&client.lost)
            && let Some(name) = self.topics.topic_name(lost.topic)
            && epoch < client.epoch
            && !self.coordinator.is_writing()
        {
            let mut commit = commit(client.claim(), name.as_str(), lost.partition.get(), 1);
            (commit.claim.generation, commit.offsets[0].topic_id) = (epoch, lost.topic);
            let id = client.id.clone();
            let members = self.describe().map_or_default(|it| it.members);
            let mut currents = members
                .iter()
                .filter(|it| it.member == id)
                .map(|it| &it.current);
            let has_kept = currents.any(|it| {
                it.assigned
                    .get(&lost)
                    .or_else(|| it.revoking.get(&lost))
                    .is_some_and(|since| *since <= epoch)
            });
            self.send(Request::OffsetCommit(commit));
            assert!(
                has_kept || self.appends.is_empty(),
                "a former owner has committed"
            );
        }
    }
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant() {
    let count = if std::env::var_os("RIVERRUN_FULL").is_some() {
        2_000
    } else {
        60
    };
    let mut conversions = 0;
    for seed in 0..count {
        let result = std::panic::catch_unwind(|| run(seed));
        conversions += result.unwrap_or_else(|_| panic!("seed {seed}"));
    }
    assert!(conversions > 60, "only {conversions} conversions");
}
