//! A transactional producer that acts like one of Kafka's clients. It reports every error and every
//! delay that nothing in the run justifies.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::producer::TransactionProtocol;
use types::{ErrorCode, Monotonic, Sequence};
use wire::Call;
use wire::messages::{
    add_offsets_to_txn, add_partitions_to_txn, end_txn, init_producer_id, txn_offset_commit,
};

use super::caller::{Caller, Target, name};
use super::clients::{Api, Client, Excuse, Failure, Reaction, means_fenced};
use super::id::{IdHistory, Init};
use super::ledger::Source;
use super::periods::Cause;
use super::topics::{Partition, UNREPLICATED};
use crate::harness::link::{Link, pause};

/// The transaction timeout, in milliseconds.
pub(crate) const TIMEOUT_MS: u16 = 2_000;

pub(crate) const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);

/// A new coordinator computes the remaining timeout from timestamps in whole milliseconds.
const ROUNDING_MAX: Duration = Duration::from_millis(2);

/// A member ID, with its epoch or generation.
pub(crate) type Membership = (String, i32);

/// One attempt at a request.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    pub(crate) api: Api,
    /// The start of the first attempt.
    pub(crate) began: Monotonic,
    pub(crate) sent: Monotonic,
}

/// The methods that send requests fail with [`Reaction::Abort`] or [`Reaction::Restart`].
pub(crate) struct Producer {
    /// Outlives the instances, so a new one may use connections that are older than its rival's.
    pub(crate) caller: Caller,
    /// The number of the transactional ID.
    pub(crate) number: u32,
    pub(crate) history: Rc<RefCell<IdHistory>>,
    pub(crate) client: Client,
    /// The request that started this instance.
    init: Option<Init>,
    /// The producer ID and epoch.
    pub(crate) identity: (i64, i16),
    pub(crate) sequences: BTreeMap<Partition, Sequence>,
    /// The partitions of the current transaction.
    added: BTreeSet<Partition>,
    /// The earliest time at which the transaction's timeout can have started.
    pub(crate) started: Option<Monotonic>,
    /// Whether an addition of this epoch got no response, and may yet begin another transaction.
    has_stray_addition: bool,
    /// An earlier EndTxn, the connection on which it will arrive again, and when that was abandoned.
    late: Option<(end_txn::Request, Link, Monotonic)>,
}

impl Producer {
    pub(crate) fn new(caller: Caller, number: u32, history: Rc<RefCell<IdHistory>>) -> Self {
        Self {
            caller,
            number,
            history,
            client: Client::Java4,
            init: None,
            identity: (-1, -1),
            sequences: BTreeMap::new(),
            added: BTreeSet::new(),
            started: None,
            has_stray_addition: false,
            late: None,
        }
    }

    pub(crate) fn is_v1(&self) -> bool {
        self.client.protocol() == TransactionProtocol::V1
    }

    /// Starts a new instance.
    pub(crate) async fn restart(&mut self, client: Client) -> Result<(), Reaction> {
        (self.client, self.late) = (client, None);
        self.initialize(Api::InitProducerId, (-1, -1)).await
    }

    pub(crate) async fn bump_epoch(&mut self) -> Result<(), Reaction> {
        self.initialize(Api::BumpEpoch, self.identity).await
    }

    async fn initialize(&mut self, api: Api, current: (i64, i16)) -> Result<(), Reaction> {
        let request = init_producer_id::Request {
            transactional_id: Some(name(self.number)),
            transaction_timeout_ms: TIMEOUT_MS.into(),
            producer_id: current.0,
            producer_epoch: current.1,
        };
        let response = self
            .call(api, self.coordinator(), &request, |it| it.error_code)
            .await?;
        self.enter_epoch((response.producer_id, response.producer_epoch));
        Ok(())
    }

    fn enter_epoch(&mut self, identity: (i64, i16)) {
        self.identity = identity;
        self.sequences.clear();
        self.added.clear();
        (self.started, self.has_stray_addition) = (None, false);
    }

    /// Adds partitions to the transaction. In version 2, their leaders do that.
    pub(crate) async fn add(&mut self, partitions: &[Partition]) -> Result<(), Reaction> {
        let new = partitions.iter().filter(|&&it| self.added.insert(it));
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for &(topic, index) in new {
            topics.entry(topic).or_default().push(index);
        }
        self.note_unreplicated();
        if !self.is_v1() || topics.is_empty() {
            return Ok(());
        }
        let topic = |(name, partitions): (&str, _)| add_partitions_to_txn::Topic {
            name: name.to_owned(),
            partitions,
        };
        let request = add_partitions_to_txn::Request {
            v3_and_below_transactional_id: name(self.number),
            v3_and_below_producer_id: self.identity.0,
            v3_and_below_producer_epoch: self.identity.1,
            v3_and_below_topics: topics.into_iter().map(topic).collect(),
        };
        let code_of = |response: &add_partitions_to_txn::Response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let results = topics.flat_map(|it| &it.results_by_partition);
            let skipped = ErrorCode::OperationNotAttempted.code();
            let codes = results.map(|it| it.partition_error_code);
            codes
                .min_by_key(|&code| (code == 0, code == skipped))
                .unwrap_or(skipped)
        };
        let added = self.call(
            Api::AddPartitionsToTxn,
            self.coordinator(),
            &request,
            code_of,
        );
        added.await.map(drop)
    }

    pub(crate) async fn send_position(
        &mut self,
        source: Source,
        position: u32,
        membership: Option<Membership>,
    ) -> Result<(), Reaction> {
        if self.is_v1() {
            let request = add_offsets_to_txn::Request {
                transactional_id: name(self.number),
                producer_id: self.identity.0,
                producer_epoch: self.identity.1,
                group_id: name(source.group),
            };
            self.call(Api::AddOffsetsToTxn, self.coordinator(), &request, |it| {
                it.error_code
            })
            .await?;
        }
        let (member_id, generation_id) = membership.unwrap_or((String::new(), -1));
        let request = txn_offset_commit::Request {
            transactional_id: name(self.number),
            group_id: name(source.group),
            producer_id: self.identity.0,
            producer_epoch: self.identity.1,
            generation_id_or_member_epoch: generation_id,
            member_id,
            group_instance_id: None,
            topics: vec![txn_offset_commit::Topic {
                name: source.partition.0.to_owned(),
                partitions: vec![txn_offset_commit::Partition {
                    partition_index: source.partition.1,
                    committed_offset: position.into(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
        };
        let code_of = |it: &txn_offset_commit::Response| it.topics[0].partitions[0].error_code;
        let target = Target::Group(source.group);
        let excuse = (generation_id >= 0).then_some(Excuse::Membership);
        let committed = self.call_with(Api::TxnOffsetCommit, target, &request, code_of, excuse);
        committed.await.map(drop)
    }

    pub(crate) async fn end(&mut self, committed: bool) -> Result<(), Reaction> {
        let request = end_txn::Request {
            transactional_id: name(self.number),
            producer_id: self.identity.0,
            producer_epoch: self.identity.1,
            committed,
        };
        let target = self.coordinator();
        // Ending on a new connection is also how Flink resumes a transaction.
        let reconnects = self.client != Client::KafkaJs && self.caller.rng.percent(15);
        let began = runtime::now();
        let abandoned = reconnects.then(|| self.caller.abandon(target)).flatten();
        let response = self
            .call(Api::EndTxn, target, &request, |it| it.error_code)
            .await?;
        if self.is_v1() {
            self.added.clear();
            self.started = self.started.filter(|_| self.has_stray_addition);
        } else {
            self.enter_epoch((response.producer_id, response.producer_epoch));
        }
        self.late = abandoned.map(|link| (request, link, began));
        Ok(())
    }

    /// Repeats the previous transaction's EndTxn, which must not affect this one.
    pub(crate) async fn deliver_late(&mut self) {
        let Some((request, mut link, abandoned)) = self.late.take() else {
            return;
        };
        let (shared, version_max) = (&self.caller.state, self.client.version_max(Api::EndTxn));
        let is_active = |cause| shared.faults.borrow().was_active(cause, abandoned);
        let may_have_moved = is_active(Cause::Failure) || is_active(Cause::Move);
        let sent = link
            .send_at_most(&shared.context, &request, version_max)
            .await;
        // A client closes the connection that it abandons. Only a new coordinator may rely on that,
        // because it cannot know which connection has made the additions.
        if sent.is_ok() && !(may_have_moved && self.is_v1()) {
            let _any_result = link.receive::<end_txn::Request>(&shared.context).await;
        }
    }

    fn coordinator(&self) -> Target {
        Target::Transactions(self.number)
    }

    async fn call<C: Call>(
        &mut self,
        api: Api,
        target: Target,
        request: &C,
        code_of: impl Fn(&C::Response) -> i16,
    ) -> Result<C::Response, Reaction> {
        self.call_with(api, target, request, code_of, None).await
    }

    /// Sends a request for as long as the client would retry it.
    async fn call_with<C: Call>(
        &mut self,
        api: Api,
        target: Target,
        request: &C,
        code_of: impl Fn(&C::Response) -> i16,
        excuse: Option<Excuse>,
    ) -> Result<C::Response, Reaction> {
        let (began, version_max) = (runtime::now(), self.client.version_max(api));
        loop {
            if self.client == Client::KafkaJs {
                // It looks for the coordinator before each request.
                self.caller.forget(target);
            }
            let sent = runtime::now();
            let is_init = api == Api::InitProducerId;
            let init = is_init.then(|| self.history.borrow_mut().begin_init(sent));
            let response = Box::pin(self.caller.call_once(target, request, version_max)).await;
            let result = response
                .as_ref()
                .map_err(|it| *it)
                .and_then(|it| result_of(code_of(it)));
            if let Some(init) = init {
                let is_stray = result == Err(Failure::NoResponse);
                self.history
                    .borrow_mut()
                    .end_init(init, runtime::now(), is_stray);
                self.init = Some(init);
            }
            let attempt = Attempt { api, began, sent };
            match (
                self.judge(attempt, target, result, excuse.as_slice()),
                response,
            ) {
                (Ok(()), Ok(response)) => return Ok(response),
                (Ok(()) | Err(Reaction::Retry), _) => {}
                (Err(reaction), _) => return Err(reaction),
            }
            self.caller.forget(target);
            pause(&mut self.caller.rng, 5, 100).await;
        }
    }

    /// Checks the result of an attempt, and fails with the client's reaction unless it succeeded.
    pub(crate) fn judge(
        &mut self,
        attempt: Attempt,
        target: Target,
        result: Result<(), Failure>,
        excuses: &[Excuse],
    ) -> Result<(), Reaction> {
        let (number, client, identity, api) =
            (self.number, self.client, self.identity, attempt.api);
        let what = format!("{api:?} of client {number} ({client:?}, {identity:?}) to {target:?}");
        self.caller.trace(format_args!("{what}: {result:?}"));
        if self.was_overdue(attempt.began) {
            let began = attempt.began.since_start();
            self.caller.violation(&format!(
                "{what} has made no progress since {began:.3?}: {result:?}"
            ));
        }
        self.note_effects(attempt, result);
        let Err(failure) = result else {
            return Ok(());
        };
        let excuses = [excuses, &self.excuses(attempt.sent)].concat();
        Err(client.react(api, failure, &excuses).unwrap_or_else(|| {
            self.caller
                .violation(&format!("{what}: nothing justifies {failure:?}"));
            Reaction::Restart
        }))
    }

    fn was_overdue(&self, began: Monotonic) -> bool {
        let (history, faults) = (self.history.borrow(), self.caller.state.faults.borrow());
        let span = [began.max(history.released()), runtime::now()];
        faults.was_overdue(span, history.needs_unreplicated())
    }

    /// Records what an attempt may have done to the transaction.
    fn note_effects(&mut self, Attempt { api, sent, .. }: Attempt, result: Result<(), Failure>) {
        let may_have_added = match (api, result) {
            (Api::InitProducerId | Api::BumpEpoch | Api::EndTxn, _)
            | (_, Err(Failure::NotSent)) => false,
            // A write can outlast the timeout that it has started.
            (Api::Produce | Api::TxnOffsetCommit, _) => true,
            (_, Err(Failure::Refused(code))) => {
                code != ErrorCode::ConcurrentTransactions && !means_fenced(code)
            }
            _ => true,
        };
        if may_have_added {
            self.started.get_or_insert(sent);
        }
        let is_addition = matches!(api, Api::AddPartitionsToTxn | Api::AddOffsetsToTxn);
        self.has_stray_addition |= is_addition && result == Err(Failure::NoResponse);
        if !matches!(api, Api::InitProducerId | Api::BumpEpoch) {
            self.note_unreplicated();
        }
        if result.is_ok() && api != Api::EndTxn && !self.has_stray_addition {
            self.history.borrow_mut().complete([sent, runtime::now()]);
        }
    }

    fn note_unreplicated(&self) {
        if self.added.contains(&(UNREPLICATED, 0)) {
            self.history.borrow_mut().use_unreplicated(runtime::now());
        }
    }

    fn excuses(&self, sent: Monotonic) -> Vec<Excuse> {
        let (history, faults) = (self.history.borrow(), self.caller.state.faults.borrow());
        let has_expired = |started| {
            faults.may_move_clocks() || runtime::now().since(started) + ROUNDING_MAX >= TIMEOUT
        };
        let is_blocked = history.needs_unreplicated() || history.released() >= sent;
        let has_fault = faults.was_active(Cause::Failure, sent)
            || faults.was_active(Cause::Move, sent)
            || (is_blocked && faults.was_active(Cause::Outage, sent));
        let all = [
            (
                self.init.is_some_and(|it| history.has_rival(it)),
                Excuse::Rival,
            ),
            (self.started.is_some_and(has_expired), Excuse::Timeout),
            (has_fault, Excuse::Fault),
        ];
        all.into_iter().filter(|it| it.0).map(|it| it.1).collect()
    }
}

pub(crate) fn result_of(code: i16) -> Result<(), Failure> {
    match ErrorCode::from_wire(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(Failure::Refused(code)),
    }
}
