//! Decides the next step for a transactional ID that has no record in flight.
//!
//! A request stays at the head of its queue while its record is written, and is then evaluated
//! again. So the first response and the response to a retry come from the same rule.

use std::time::Duration;

use types::{Marker, Monotonic, ProducerEpoch, ProducerId, TransactionResult};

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
        Request::Add { .. } | Request::Confirm { .. } => add(entry, scope.now),
        Request::End {
            producer,
            result,
            protocol,
            connection,
            ..
        } => end(entry, scope, producer, result, protocol, connection),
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
    let mut step = abort(entry, scope, producer);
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
            decision: carried(entry),
            ..state.clone()
        }),
        Some(_) => Step::Write(Write::Tombstone),
        None => Step::Wait,
    }
}

/// Returns the latest decision as the next record carries it along.
fn carried(entry: &Entry) -> Option<Decision> {
    entry.decision().map(|decision| Decision {
        is_complete: entry.unmarked.is_empty(),
        ..decision.clone()
    })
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
        Decider::V1 | Decider::Mixed => (state.producer, state.producer.epoch),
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
        timeout: state.timeout,
        phase: Phase::Prepare,
        protocol: match by {
            Decider::V1 | Decider::Mixed => Protocol::V1,
            Decider::V2 | Decider::Coordinator => Protocol::V2,
        },
        partitions: Partitions::new(),
        decision: Some(Decision {
            result,
            by,
            producer: state.producer,
            marker_epoch,
            partitions: entry.added.clone(),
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
            if bumps {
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
        timeout,
        phase: Phase::Empty,
        protocol: Protocol::V1,
        partitions: Partitions::new(),
        decision: carried(entry),
        started: None,
        updated: scope.now.wall,
    })
}

/// Returns the state if `producer` is the ID's current producer.
fn authenticate(entry: &Entry, producer: Producer) -> Result<&Transaction, TransactionError> {
    let state = entry.committed.as_ref();
    let state = state.ok_or(TransactionError::WrongProducerId)?;
    let earlier = [state.replaced, entry.decision().map(|it| it.producer)];
    if producer == state.producer {
        Ok(state)
    } else if producer.id == state.producer.id || earlier.contains(&Some(producer)) {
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

fn add(entry: &mut Entry, now: Now) -> Step {
    let head = Addition::of(&entry.waiting[0].request).expect("the caller has matched the request");
    if let Err(error) = authenticate(entry, head.producer) {
        return fail(error);
    }
    entry.connection = entry.connection.max(head.connection.unwrap_or_default());
    let state = entry.committed.as_ref().expect("the producer is known");
    let is_named =
        |partition| state.partitions.contains(partition) || marker_for(entry, partition).is_some();
    let is_ongoing = state.phase == Phase::Ongoing;
    let is_recorded =
        is_ongoing && head.protocol <= state.protocol && head.partitions.iter().all(is_named);
    if head.adds() && !is_recorded {
        return record_additions(entry, state, now);
    }
    // A client that is told of success may write, and its batch must follow the previous marker.
    if is_ongoing && !entry.unmarked.is_empty() {
        return Step::Wait;
    }
    if head.adds() {
        entry.added.extend(head.partitions.iter().cloned());
    }
    if head.connection.is_some() {
        return Step::Reply(Ok(Response::Added));
    }
    let confirm = |partition| {
        entry.added.contains(partition).then(|| Confirmation {
            at: entry.at,
            previous: marker_for(entry, partition),
        })
    };
    let confirmed = head.partitions.iter().map(confirm).collect();
    Step::Reply(Ok(Response::Confirmed(confirmed)))
}

/// Returns the marker of the latest decision, if that includes the partition.
fn marker_for(entry: &Entry, partition: &PartitionName) -> Option<Marker> {
    let decision = entry.decision()?;
    decision
        .partitions
        .contains(partition)
        .then(|| decision.marker())
}

/// Writes one Ongoing record for the additions at the head of the queue.
fn record_additions(entry: &Entry, state: &Transaction, now: Now) -> Step {
    let is_ongoing = state.phase == Phase::Ongoing;
    let gather = |count: usize| {
        let waiting = entry.waiting.iter().take(count);
        let additions = waiting.map_while(|it| Addition::of(&it.request));
        let mut partitions = entry.added.clone();
        let mut protocol = if is_ongoing {
            state.protocol
        } else {
            Protocol::V1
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
    let mut decision = carried(entry);
    // The next coordinator would count both lists as added.
    if let Some(decision) = &mut decision
        && !is_within_limits(partitions.union(&decision.partitions))
    {
        if !decision.is_complete {
            return Step::Wait;
        }
        decision.partitions.clear();
    }
    write(Transaction {
        producer: state.producer,
        replaced: None,
        timeout: state.timeout,
        phase: Phase::Ongoing,
        protocol,
        partitions,
        decision,
        started: state.started.filter(|_| is_ongoing).or(Some(now.wall)),
        updated: now.wall,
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
    connection: Monotonic,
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
        entry.ended_on = entry.ended_on.max(connection);
    }
    let state = entry.committed.as_ref().expect("the producer is known");
    match (protocol, state.phase, result) {
        (Protocol::V2, Phase::Ongoing, _) | (Protocol::V2, _, TransactionResult::Abort) => {
            decide(entry, scope, result, Decider::V2, Some(producer))
        }
        (Protocol::V2, _, TransactionResult::Commit) => fail(TransactionError::InvalidState),
        (Protocol::V1, Phase::Ongoing, _) => {
            // Version 1 cannot tell a delayed request for an earlier transaction from a current
            // one, but a client never returns to a connection that it has abandoned. Version 2
            // writes do not use this connection, so there the previous EndTxn shows which one is
            // current.
            let (by, newest) = match state.protocol {
                Protocol::V2 if !is_on(Mutant::MixedEndOnOlderConnection) => {
                    (Decider::Mixed, entry.connection.max(entry.ended_on))
                }
                Protocol::V2 => (Decider::Mixed, entry.connection),
                Protocol::V1 => (Decider::V1, entry.connection),
            };
            if connection < newest && !is_on(Mutant::EndOnOlderConnection) {
                return fail(TransactionError::OlderConnection);
            }
            decide(entry, scope, result, by, None)
        }
        (Protocol::V1, _, _) => match state.current_decision() {
            Some(decision) if decision.result == result => {
                // The next version 2 batch would have the same epoch and need no addition, so only
                // the marker can separate it from this transaction.
                let waits = decision.by == Decider::Mixed && !is_on(Mutant::MixedEndBeforeMarkers);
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

pub(crate) fn resolve(entry: &Entry, producer: Producer, partition: &PartitionName) -> Resolution {
    let is_current = entry.committed.as_ref().map(|it| it.producer) == Some(producer);
    if is_current && entry.added.contains(partition) {
        return Resolution::Ongoing;
    }
    let marker = marker_for(entry, partition).filter(|it| it.producer == producer.id);
    marker.map_or(Resolution::Unknown, Resolution::Decided)
}
