//! Decides the next step for a transactional ID that has no record in flight.
//!
//! A request stays at the head of its queue while its record is written, and is then evaluated
//! again. So the first response and the response to a retry come from the same rule.

use std::time::Duration;

use types::{Monotonic, ProducerEpoch, ProducerId, TransactionResult};

use crate::entry::{Entry, InitStage, UNKNOWN_LOCATION, Write};
use crate::identity::{PartitionName, Partitions, Producer, Protocol};
use crate::mutants::{Mutant, is_on};
use crate::request::{Confirmation, Now, Request, Resolution, Response, TransactionError};
use crate::state::{Decider, Decision, Phase, Transaction};

/// The limits of one transaction, which keep its records below the largest batch.
pub(crate) const PARTITIONS_MAX: usize = 10_000;
const NAMES_SIZE_MAX: usize = 1 << 20;

/// The last epoch that a client gets. The one above it is reserved for markers.
const EPOCH_MAX: i16 = i16::MAX - 1;

pub(crate) enum Step {
    /// Completes the request at the head of the queue.
    Reply(Result<Response, TransactionError>),
    Write(Write),
    /// Nothing can happen until markers are committed, a request arrives or a timer fires.
    Wait,
    NeedsProducerId,
}

/// The inputs of a step besides the entry.
pub(crate) struct Scope<'a> {
    pub(crate) now: Now,
    /// A producer ID that has never been used.
    pub(crate) spare: &'a mut Option<ProducerId>,
    /// Whether the transaction may take memory for more partitions.
    pub(crate) may_grow: bool,
}

impl Scope<'_> {
    fn new_producer(&mut self) -> Option<Producer> {
        self.spare.take().map(|id| Producer::new(id.0, 0))
    }

    /// Returns the successor of a producer, or `None` if that needs a producer ID and there is
    /// none.
    fn bump(&mut self, producer: Producer) -> Option<Producer> {
        if producer.epoch.0 >= EPOCH_MAX {
            return self.new_producer();
        }
        Some(Producer::new(producer.id.0, producer.epoch.0 + 1))
    }

    /// Like [`Self::bump`], but always with a new producer ID. The epoch goes on counting, because
    /// Flink takes epoch 0 for a transactional ID that has never been used.
    fn renew(&mut self, producer: Producer) -> Option<Producer> {
        if producer.epoch.0 >= EPOCH_MAX {
            return self.new_producer();
        }
        let id = self.spare.take()?;
        Some(Producer::new(id.0, producer.epoch.0 + 1))
    }
}

fn fail(error: TransactionError) -> Step {
    Step::Reply(Err(error))
}

fn write(state: Transaction) -> Step {
    Step::Write(Write::State(Box::new(state)))
}

pub(crate) fn next_step(entry: &mut Entry, scope: &mut Scope<'_>) -> Step {
    let is_due = entry.due.is_some_and(|due| due <= scope.now.monotonic);
    if is_due && entry.phase() == Some(Phase::Ongoing) {
        return time_out(entry, scope);
    }
    let Some(head) = entry.waiting.front() else {
        return if is_due { idle(entry) } else { Step::Wait };
    };
    match head.request {
        Request::Init {
            timeout_ms,
            producer,
            ..
        } => {
            let timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
            init(entry, scope, timeout, producer)
        }
        Request::Add { .. } | Request::Confirm { .. } => add(entry, scope),
        Request::End {
            producer,
            result,
            protocol,
            connection,
            is_awaited,
            ..
        } => end(
            entry,
            scope,
            producer,
            result,
            protocol,
            (connection, is_awaited),
        ),
        Request::Resolve {
            producer,
            ref partition,
            aborts,
        } => match resolve(entry, producer, partition) {
            Resolution::Ongoing if aborts => abort(entry, scope, Some(producer)),
            resolution => Step::Reply(Ok(Response::Resolved(resolution))),
        },
        Request::Describe { .. } => unreachable!("descriptions are not queued"),
    }
}

fn time_out(entry: &Entry, scope: &mut Scope<'_>) -> Step {
    let producer = entry.committed.as_ref().map(|state| state.producer);
    let mut step = abort(entry, scope, producer.filter(|&it| !entry.is_restored(it)));
    if let (Step::Write(Write::State(state)), Some(producer)) = (&mut step, producer) {
        if is_on(Mutant::TimeoutKeepsEpoch)
            && let Some(decision) = &mut state.decision
        {
            (state.producer, decision.marker_epoch) = (producer, producer.epoch);
        }
        if is_on(Mutant::TimeoutKeepsProducerId) && state.producer.id != producer.id {
            state.producer = Producer::new(producer.id.0, i16::MAX);
        }
    }
    step
}

/// Writes the record that is due for an ID without requests.
fn idle(entry: &Entry) -> Step {
    match &entry.committed {
        Some(state) if state.phase == Phase::Prepare => write(Transaction {
            phase: Phase::Complete,
            decision: state.decision.as_ref().map(completed),
            partitions: Partitions::new(),
            ..*state
        }),
        Some(_) => Step::Write(Write::Tombstone),
        None => Step::Wait,
    }
}

/// Returns what remains of a decision once its markers are committed: enough to respond to a
/// repeated EndTxn.
fn completed(decision: &Decision) -> Decision {
    Decision {
        partitions: Partitions::new(),
        is_complete: true,
        ..*decision
    }
}

/// Aborts the ongoing transaction on the coordinator's own authority. Only `replaced` may learn the
/// new epoch.
fn abort(entry: &Entry, scope: &mut Scope<'_>, replaced: Option<Producer>) -> Step {
    let result = TransactionResult::Abort;
    decide(entry, scope, result, Decider::Coordinator, replaced)
}

fn decide(
    entry: &Entry,
    scope: &mut Scope<'_>,
    result: TransactionResult,
    by: Decider,
    replaced: Option<Producer>,
) -> Step {
    let state = entry.committed.as_ref().expect("only a known ID decides");
    if !entry.unmarked.is_empty() {
        return Step::Wait;
    }
    let (producer, marker_epoch) = match by {
        Decider::V1 | Decider::V1AfterV2Writes => (state.producer, state.producer.epoch),
        Decider::V2 | Decider::Coordinator => match scope.bump(state.producer) {
            Some(next) => {
                let epoch = state.producer.epoch.0.saturating_add(1);
                (next, ProducerEpoch(epoch))
            }
            None => return Step::NeedsProducerId,
        },
    };
    write(Transaction {
        producer,
        replaced,
        is_renewed: state.is_renewed,
        timeout: state.timeout,
        phase: Phase::Prepare,
        protocol: match by {
            Decider::V1 | Decider::V1AfterV2Writes => Protocol::V1,
            Decider::V2 | Decider::Coordinator => Protocol::V2,
        },
        partitions: Partitions::new(),
        decision: Some(Decision {
            result,
            by,
            producer: state.producer,
            marker_epoch,
            partitions: state.partitions.clone(),
            at: UNKNOWN_LOCATION,
            is_complete: false,
        }),
        started: match state.phase {
            Phase::Ongoing => state.started,
            _ => Some(scope.now.wall),
        },
        updated: scope.now.wall,
    })
}

fn init(
    entry: &mut Entry,
    scope: &mut Scope<'_>,
    timeout: Duration,
    claimed: Option<Producer>,
) -> Step {
    let stage = entry.waiting[0].stage;
    let mut is_renewed = entry.committed.as_ref().is_some_and(|it| it.is_renewed);
    let producer = match &entry.committed {
        None => scope.new_producer(),
        Some(state) if stage == InitStage::Initialized => {
            return Step::Reply(Ok(Response::Producer(state.producer)));
        }
        Some(state) => {
            let bumps =
                stage == InitStage::Aborted || claimed.is_none_or(|it| it == state.producer);
            if !bumps && claimed != state.replaced {
                return fail(TransactionError::Fenced);
            }
            if state.phase == Phase::Ongoing {
                let step = abort(entry, scope, claimed);
                if matches!(step, Step::Write(_)) {
                    entry.waiting[0].stage = InitStage::Aborted;
                }
                return step;
            }
            if !entry.unmarked.is_empty() {
                return Step::Wait;
            }
            // A partition would take the batches of a repeated epoch for retries, and drop them.
            let may_repeat = entry.inherited == Some(state.producer.id)
                && !is_on(Mutant::InheritedProducerIdKept);
            if bumps && may_repeat {
                is_renewed = true;
                scope.renew(state.producer)
            } else if bumps {
                scope.bump(state.producer)
            } else {
                Some(state.producer)
            }
        }
    };
    let Some(producer) = producer else {
        return Step::NeedsProducerId;
    };
    entry.waiting[0].stage = InitStage::Initialized;
    write(Transaction {
        producer,
        replaced: claimed,
        is_renewed,
        timeout,
        phase: Phase::Empty,
        protocol: Protocol::V1,
        partitions: Partitions::new(),
        decision: None,
        started: None,
        updated: scope.now.wall,
    })
}

/// Returns the state if `producer` is the ID's current producer.
fn authenticate(entry: &Entry, producer: Producer) -> Result<&Transaction, TransactionError> {
    let state = entry.committed.as_ref();
    let state = state.ok_or(TransactionError::WrongProducerId)?;
    let earlier = [state.replaced, entry.decision().map(|it| it.producer)];
    let is_known = producer.id == state.producer.id || state.is_renewed;
    if producer == state.producer {
        Ok(state)
    } else if is_known || earlier.contains(&Some(producer)) {
        Err(TransactionError::Fenced)
    } else {
        Err(TransactionError::WrongProducerId)
    }
}

/// A request that adds partitions to a transaction or checks that they were added.
struct Addition<'a> {
    producer: Producer,
    partitions: &'a [PartitionName],
    protocol: Protocol,
    /// The client's connection, unless the request comes from a leader.
    connection: Option<Monotonic>,
}

impl<'a> Addition<'a> {
    fn of(request: &'a Request) -> Option<Self> {
        match request {
            Request::Add {
                producer,
                partitions,
                connection,
                ..
            } => Some(Self {
                producer: *producer,
                partitions,
                protocol: Protocol::V1,
                connection: Some(*connection),
            }),
            Request::Confirm { claim, partitions } => Some(Self {
                producer: claim.identity(),
                partitions,
                protocol: claim.protocol,
                connection: None,
            }),
            _ => None,
        }
    }

    fn adds(&self) -> bool {
        self.connection.is_some() || self.protocol == Protocol::V2
    }
}

fn add(entry: &mut Entry, scope: &Scope<'_>) -> Step {
    let head = Addition::of(&entry.waiting[0].request).expect("the caller has matched the request");
    if let Err(error) = authenticate(entry, head.producer) {
        return fail(error);
    }
    if let Some(connection) = head.connection {
        entry.connections.note_addition(connection);
    }
    let state = entry.committed.as_ref().expect("the producer is known");
    let is_ongoing = state.phase == Phase::Ongoing;
    // A transaction, and with it its timeout, starts only after the previous markers.
    let starts_early = !is_ongoing && is_on(Mutant::OngoingBeforeMarkers);
    if (head.adds() || is_ongoing) && !entry.unmarked.is_empty() && !starts_early {
        return Step::Wait;
    }
    let is_added = |partition| is_ongoing && state.partitions.contains(partition);
    let is_recorded =
        is_ongoing && head.protocol <= state.protocol && head.partitions.iter().all(is_added);
    if head.adds() && !is_recorded {
        return record_additions(entry, state, scope);
    }
    if head.connection.is_some() {
        return Step::Reply(Ok(Response::Added));
    }
    let confirm = |partition| is_added(partition).then_some(Confirmation { at: entry.at });
    let confirmed = head.partitions.iter().map(confirm).collect();
    Step::Reply(Ok(Response::Confirmed(confirmed)))
}

/// Writes one Ongoing record for the additions at the head of the queue.
fn record_additions(entry: &Entry, state: &Transaction, scope: &Scope<'_>) -> Step {
    if !scope.may_grow {
        return fail(TransactionError::Full);
    }
    let is_ongoing = state.phase == Phase::Ongoing;
    let gather = |count: usize| {
        let waiting = entry.waiting.iter().take(count);
        let additions = waiting.map_while(|it| Addition::of(&it.request));
        let (mut partitions, mut protocol) = if is_ongoing {
            (state.partitions.clone(), state.protocol)
        } else {
            (Partitions::new(), Protocol::V1)
        };
        for addition in additions.filter(|it| it.adds() && it.producer == state.producer) {
            partitions.extend(addition.partitions.iter().cloned());
            protocol = protocol.max(addition.protocol);
        }
        is_within_limits(partitions.iter()).then_some((partitions, protocol))
    };
    let Some((partitions, protocol)) = gather(usize::MAX).or_else(|| gather(1)) else {
        return fail(TransactionError::TooManyPartitions);
    };
    let now = scope.now.wall;
    write(Transaction {
        producer: state.producer,
        replaced: None,
        is_renewed: state.is_renewed,
        timeout: state.timeout,
        phase: Phase::Ongoing,
        protocol,
        partitions,
        decision: carried(entry),
        started: state.started.filter(|_| is_ongoing).or(Some(now)),
        updated: now,
    })
}

/// Returns `None` unless a mutant is enabled.
fn carried(entry: &Entry) -> Option<Decision> {
    let is_complete = is_on(Mutant::PreviousPartitionsInherited);
    let is_carried =
        is_complete || is_on(Mutant::PreviousMarkersSentAgain) || !entry.unmarked.is_empty();
    let decision = entry.decision().filter(|_| is_carried)?;
    Some(Decision {
        is_complete,
        ..decision.clone()
    })
}

/// Checks sorted partitions against the limits of a transaction.
fn is_within_limits<'a>(partitions: impl Iterator<Item = &'a PartitionName>) -> bool {
    let (mut count, mut size, mut topic) = (0, 0, None);
    for partition in partitions {
        count += 1;
        if topic.replace(&partition.topic) != Some(&partition.topic) {
            size += partition.topic.as_str().len();
        }
    }
    count <= PARTITIONS_MAX && size <= NAMES_SIZE_MAX
}

fn end(
    entry: &mut Entry,
    scope: &mut Scope<'_>,
    producer: Producer,
    result: TransactionResult,
    protocol: Protocol,
    (connection, is_awaited): (Monotonic, bool),
) -> Step {
    if let Some(state) = &entry.committed
        && let Some(decision) = state.current_decision()
        && decision.producer == producer
        && state.producer != producer
    {
        return Step::Reply(repeat_after_bump(state, decision, result, protocol));
    }
    if let Err(error) = authenticate(entry, producer) {
        return fail(error);
    }
    if protocol == Protocol::V1 {
        entry.connections.note_end(connection, is_awaited);
    }
    let state = entry.committed.as_ref().expect("the producer is known");
    match (protocol, state.phase, result) {
        (Protocol::V2, Phase::Ongoing, _) | (Protocol::V2, _, TransactionResult::Abort) => {
            decide(entry, scope, result, Decider::V2, Some(producer))
        }
        (Protocol::V2, _, TransactionResult::Commit) => fail(TransactionError::InvalidState),
        (Protocol::V1, Phase::Ongoing, _) => {
            if let Err(error) = entry.connections.check_end(connection, state.protocol) {
                return fail(error);
            }
            let by = match state.protocol {
                Protocol::V1 => Decider::V1,
                Protocol::V2 => Decider::V1AfterV2Writes,
            };
            decide(entry, scope, result, by, None)
        }
        (Protocol::V1, _, _) => match state.current_decision() {
            Some(decision) if decision.result == result => {
                // The next version 2 batch would have the same epoch and need no addition, so only
                // the marker can separate it from this transaction.
                let waits = decision.by == Decider::V1AfterV2Writes
                    && !is_on(Mutant::EndAfterV2WritesBeforeMarkers);
                if waits && !entry.unmarked.is_empty() {
                    return Step::Wait;
                }
                Step::Reply(Ok(Response::Producer(state.producer)))
            }
            _ => fail(TransactionError::InvalidState),
        },
    }
}

/// Responds to an EndTxn for a transaction whose decision has bumped the epoch.
fn repeat_after_bump(
    state: &Transaction,
    decision: &Decision,
    result: TransactionResult,
    protocol: Protocol,
) -> Result<Response, TransactionError> {
    let is_same = decision.result == result;
    let is_repeat = match (decision.by, protocol) {
        (Decider::V2, Protocol::V2) if !is_same => return Err(TransactionError::InvalidState),
        (Decider::V2, Protocol::V2) => true,
        // Flink repeats a commit from another process, which uses version 1.
        (Decider::V2, Protocol::V1) => is_same && result == TransactionResult::Commit,
        (_, Protocol::V2) => is_same && state.replaced == Some(decision.producer),
        (_, Protocol::V1) => false,
    };
    is_repeat
        .then_some(Response::Producer(state.producer))
        .ok_or(TransactionError::Fenced)
}

fn resolve(entry: &Entry, producer: Producer, partition: &PartitionName) -> Resolution {
    let Some(state) = &entry.committed else {
        return Resolution::Unknown;
    };
    let is_ongoing = state.phase == Phase::Ongoing && state.producer == producer;
    if is_ongoing && state.partitions.contains(partition) {
        return Resolution::Ongoing;
    }
    // After completion the partitions are gone, but in version 2 the epoch names the transaction.
    let is_decided = entry.decision().is_some_and(|it| {
        (it.producer.id == producer.id && it.partitions.contains(partition))
            || (it.producer == producer && it.by == Decider::V2)
    });
    let marker = state.marker().filter(|_| is_decided);
    marker.map_or(Resolution::Unknown, Resolution::Decided)
}
