//! A worker, which has one session after another. It accepts, rejects, releases and renews records,
//! outlives its locks, vanishes, replaces its session and uses a second connection.

use std::rc::Rc;
use std::time::Duration;

use wire::messages::share_acknowledge::{ACCEPT, EPOCH_CLOSE, EPOCH_OPEN, REJECT, RELEASE, RENEW};
use wire::messages::share_fetch::{self, BATCH_OPTIMIZED, RECORD_LIMIT};

use super::group::Group;
use super::jobs::LOCK_DURATION;
use super::session::{Acks, Session, may_pass};
use crate::harness::context::error_name;
use crate::harness::link::pause;
use crate::rng::Rng;
use crate::scenarios::transactions::caller::{Caller, Target};
use crate::scenarios::transactions::clients::Failure;
use crate::scenarios::transactions::topics::Partition;

/// The reason why a session cannot go on.
enum End {
    /// The worker knows the outcome of all its requests.
    Left,
    /// A request has failed, and may still be executed.
    Failed,
    Violation(String),
}

pub(super) struct Worker {
    group: Rc<Group>,
    /// Has the connection of the session.
    caller: Caller,
    other: Caller,
    rng: Rng,
    member: u32,
}

impl Worker {
    pub(super) fn new(group: &Rc<Group>, mut rng: Rng) -> Self {
        Self {
            group: Rc::clone(group),
            caller: Caller::draw(&group.shared, rng.fork()),
            other: Caller::draw(&group.shared, rng.fork()),
            rng,
            member: group.new_member(),
        }
    }

    /// Works until the run finishes.
    pub(super) async fn run(mut self) {
        if self.group.shared.plan.tuning.is_some() {
            // By then, the first records are only in the store.
            pause(&mut self.rng, 1_000, 3_000).await;
        }
        while !self.caller.is_finishing() {
            // The workers of a group compete most for one partition.
            let first = self.rng.pick(&self.group.partitions());
            let first = self.rng.pick(&[first, self.group.choices.favorite]);
            if let Some(mut session) = Box::pin(self.connect(first)).await {
                let end = Box::pin(self.work(&mut session, first)).await;
                self.disconnect(&session, end.err().unwrap_or(End::Left));
            }
            let pause_max_ms = self.rng.pick(&[0, 100]);
            pause(&mut self.rng, 0, pause_max_ms).await;
        }
    }

    /// Accepts what a partition has to offer now.
    pub(super) async fn drain(&mut self, partition: Partition) {
        let Some(mut session) = Box::pin(self.connect(partition)).await else {
            return;
        };
        let work = async {
            while session.epoch == EPOCH_OPEN || !session.held.is_empty() {
                let held = std::mem::take(&mut session.held).into_iter();
                let mut acks: Acks = held.map(|(place, it)| (place, (ACCEPT, it))).collect();
                let request = share_fetch::Request {
                    max_wait_ms: 100,
                    max_bytes: i32::MAX,
                    max_records: 500,
                    ..session.fetch(&mut acks, &[partition])
                };
                self.send_fetch(&mut session, (&request, &acks), None)
                    .await?;
            }
            Ok(())
        };
        let end = Box::pin(work).await;
        self.disconnect(&session, end.err().unwrap_or(End::Left));
    }

    async fn connect(&mut self, (topic, index): Partition) -> Option<Session> {
        let found = self.other.describe_topic(topic).await;
        let leader = found.and_then(|found| {
            (self.group.topic_ids.borrow_mut()).insert(topic, found.topic_id);
            let mut partitions = found.partitions.into_iter();
            partitions.find(|it| it.partition_index == index && it.leader_id > 0)
        });
        if leader.is_none() {
            pause(&mut self.rng, 20, 200).await;
        }
        Some(Session::new(&self.group, self.member, leader?.leader_id))
    }

    fn disconnect(&mut self, session: &Session, end: End) {
        // A member that comes back at once may replace its session, and so keep its locks.
        let comes_back = matches!(end, End::Left) && self.rng.percent(50);
        session.end(!comes_back);
        self.caller = Caller::draw(&self.group.shared, self.rng.fork());
        self.trace(session, format_args!("disconnects"));
        if !comes_back {
            self.member = self.group.new_member();
        }
        if let End::Violation(what) = end {
            let (member, node) = (session.member, session.node);
            let what = format!("member {member} on node {node}: {what}");
            self.group.violation(&self.caller, &what);
        }
    }

    async fn work(&mut self, session: &mut Session, first: Partition) -> Result<(), End> {
        self.open(session, first).await?;
        while !self.caller.is_finishing() && session.unwanted.len() < session.added.len() {
            let pause_max_ms = self.rng.pick(&[2, 20, 20, 20, 100, 100, 700, 700, 1_500]);
            pause(&mut self.rng, 0, pause_max_ms).await;
            let partition = self.rng.pick(&self.group.partitions());
            match self.rng.between(1, 100) {
                1..=3 => return Ok(()),
                4..=6 => break,
                7..=8 => self.open(session, partition).await?,
                9..=13 => self.fetch(session, &[partition]).await?,
                14..=16 if session.added.contains_key(&partition) => {
                    session.unwanted.insert(partition);
                }
                17..=20 => self.renew_for_long(session).await?,
                21..=50 if !session.held.is_empty() => {
                    let acks = self.draw_acks(session);
                    self.acknowledge(session, acks).await?;
                }
                _ => self.fetch(session, &[]).await?,
            }
        }
        session.epoch = EPOCH_CLOSE;
        session.end(false);
        let acks = self.draw_acks(session);
        self.acknowledge(session, acks).await?;
        session.end(true);
        Ok(())
    }

    /// Keeps all held records for longer than one lock lasts.
    async fn renew_for_long(&mut self, session: &mut Session) -> Result<(), End> {
        let end = runtime::now().after(LOCK_DURATION);
        while !session.held.is_empty() && runtime::now() < end {
            let held = std::mem::take(&mut session.held).into_iter();
            let acks = held.map(|(place, it)| (place, (RENEW, it))).collect();
            self.acknowledge(session, acks).await?;
            pause(&mut self.rng, 400, 600).await;
        }
        Ok(())
    }

    /// Opens a session on a new connection. One that it replaces leaves it its locks.
    async fn open(&mut self, session: &mut Session, first: Partition) -> Result<(), End> {
        let new = Caller::draw(&self.group.shared, self.rng.fork());
        let _closed_afterwards = std::mem::replace(&mut self.caller, new);
        session.epoch = EPOCH_OPEN;
        session.added.clear();
        session.unwanted.clear();
        // The records of a second partition would hide a lost wake-up.
        let (mut partitions, percent) = (self.group.partitions(), self.rng.pick(&[0, 70]));
        partitions.retain(|&it| it == first || self.rng.percent(percent));
        self.fetch(session, &partitions).await
    }

    /// Takes most of the held records, and decides about each.
    fn draw_acks(&mut self, session: &mut Session) -> Acks {
        let kinds: &[i8] = match (session.epoch, self.rng.between(1, 10)) {
            (EPOCH_OPEN, _) => return Acks::new(),
            (_, 1) => &[RELEASE],
            (_, 2..=4) => &[ACCEPT, ACCEPT, REJECT, RELEASE],
            (1.., 5) => &[RENEW],
            (1.., 6) => &[ACCEPT, RELEASE, RENEW],
            _ => &[ACCEPT],
        };
        let (mut acks, kept_percent) = (Acks::new(), self.rng.pick(&[0, 0, 0, 30]));
        session.held.retain(|&place, &mut held| {
            let is_kept = self.rng.percent(kept_percent);
            acks.extend((!is_kept).then(|| (place, (self.rng.pick(kinds), held))));
            is_kept
        });
        acks
    }

    async fn acknowledge(&mut self, session: &mut Session, mut acks: Acks) -> Result<(), End> {
        let request = session.acknowledge(&mut acks, &[]);
        self.trace_acks(session, &acks);
        let caller = if self.rng.percent(50) {
            &mut self.other
        } else {
            &mut self.caller
        };
        let response = caller.call_once(Target::Node(session.node), &request, i16::MAX);
        let response = Box::pin(response).await.map_err(|_| End::Failed)?;
        advance(session, response.error_code)?;
        let codes = response.responses.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| ((topic.topic_id, it.partition_index), it.error_code))
        });
        let errors: Vec<i16> = codes.clone().map(|it| it.1).collect();
        self.trace(session, format_args!("gets {errors:?}"));
        session.confirm(&acks, codes).map_err(End::Violation)
    }

    async fn fetch(&mut self, session: &mut Session, new: &[Partition]) -> Result<(), End> {
        let mut acks = self.draw_acks(session);
        let (mut request, rng) = (session.fetch(&mut acks, new), &mut self.rng);
        if !request.is_renew_ack {
            request.max_wait_ms = rng.pick(&[0, 50, 600, 600, 1_200]);
            request.min_bytes = rng.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 500]);
            request.max_bytes = rng.pick(&[1, 500, 100_000, i32::MAX]);
            request.max_records = rng.pick(&[1, 3, 20, 500, 500]);
            request.batch_size = request.max_records;
            request.share_acquire_mode = rng.pick(&[BATCH_OPTIMIZED, RECORD_LIMIT]);
        }
        let patience = Duration::from_micros(rng.pick(&[300, 2_000, 100_000]));
        let patience = (rng.percent(self.group.choices.vanish_percent)).then_some(patience);
        Box::pin(self.send_fetch(session, (&request, &acks), patience)).await
    }

    /// The worker vanishes if it has no response within `patience`.
    async fn send_fetch(
        &mut self,
        session: &mut Session,
        (request, acks): (&share_fetch::Request, &Acks),
        patience: Option<Duration>,
    ) -> Result<(), End> {
        let is_exact = request.share_acquire_mode == RECORD_LIMIT;
        let needs_version_2 = is_exact || request.is_renew_ack;
        let version_max = self.rng.pick(&[1 + i16::from(needs_version_2), 2]);
        let (wait, records, added) = (request.max_wait_ms, request.max_records, &session.added);
        let partitions = added.keys();
        self.trace(
            session,
            format_args!("waits {wait} ms for {records} of {partitions:?}"),
        );
        self.trace_acks(session, acks);
        session.fetch_sent(request);
        let call = (self.caller).call_once(Target::Node(session.node), request, version_max);
        let response = runtime::timeout(patience.unwrap_or(Duration::from_mins(1)), Box::pin(call));
        let response = response.await.unwrap_or(Err(Failure::NoResponse));
        let result = match &response {
            Ok(response) => self.receive(session, acks, response),
            Err(Failure::NoResponse) if patience.is_none() && session.is_calm() => {
                Err(End::Violation("a fetch got no response".to_owned()))
            }
            Err(_) => Err(End::Failed),
        };
        session.fetch_ended(!matches!(response, Err(Failure::NoResponse)));
        let topics = response.iter().flat_map(|it| &it.responses);
        let ranges = (topics.flat_map(|it| &it.partitions)).flat_map(|it| &it.acquired_records);
        let count: i64 = ranges.map(|it| it.last_offset - it.first_offset + 1).sum();
        if needs_version_2 && count > request.max_records.into() {
            return Err(End::Violation(format!("a fetch got {count} records")));
        }
        result
    }

    fn receive(
        &self,
        session: &mut Session,
        acks: &Acks,
        response: &share_fetch::Response,
    ) -> Result<(), End> {
        advance(session, response.error_code)?;
        let partitions = || {
            let topics = response.responses.iter();
            topics.flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)))
        };
        let codes =
            partitions().map(|(id, it)| ((id, it.partition_index), it.acknowledge_error_code));
        session.confirm(acks, codes).map_err(End::Violation)?;
        for (topic, it) in partitions() {
            let partition = session.partition((topic, it.partition_index));
            let partition = partition.map_err(End::Violation)?;
            let codes = [it.acknowledge_error_code, it.error_code];
            let ranges = it.acquired_records.iter();
            let ranges = ranges.map(|it| (it.first_offset..=it.last_offset, it.delivery_count));
            let ranges: Vec<_> = ranges.collect();
            self.trace(
                session,
                format_args!("gets {codes:?} and {ranges:?} from {partition:?}"),
            );
            session.receive(partition, it).map_err(End::Violation)?;
        }
        Ok(())
    }

    fn trace_acks(&self, session: &Session, acks: &Acks) {
        let all: Vec<_> = acks.iter().collect();
        let follows = |a: &(Partition, i64), b: &(Partition, i64)| (a.0, a.1 + 1) == *b;
        for run in all.chunk_by(|a, b| follows(a.0, b.0) && a.1.0 == b.1.0) {
            let (&(partition, first), &(kind, _)) = run[0];
            let last = run[run.len() - 1].0.1;
            self.trace(
                session,
                format_args!("sends type {kind} for {first}..={last} of {partition:?}"),
            );
        }
    }

    fn trace(&self, session: &Session, what: std::fmt::Arguments<'_>) {
        let (group, member, node) = (self.group.choices.number, session.member, session.node);
        (self.caller).trace(format_args!("worker {group}/{member} on {node} {what}"));
    }
}

/// Takes the error code of a whole response.
fn advance(session: &mut Session, code: i16) -> Result<(), End> {
    if code == 0 {
        session.epoch += 1;
        Ok(())
    } else if may_pass(code) && !session.is_calm() {
        Err(End::Failed)
    } else {
        let what = format!("a request got {}", error_name(code));
        Err(End::Violation(what))
    }
}
