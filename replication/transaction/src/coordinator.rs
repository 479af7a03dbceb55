//! The coordinator of one partition of `__transaction_state`: its IDs, timers and output.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use types::{ByteCount, EpochOffset, Marker, Monotonic, Principal, ProducerId, TimestampMs};

use crate::entry::{Entry, InitStage, Waiting, Write};
use crate::event::{Event, EventKind};
use crate::identity::{PartitionName, Partitions, Producer, TransactionalId};
use crate::memory::{Ledger, id_size};
use crate::mutants::{Mutant, is_on};
use crate::record::Record;
use crate::request::{
    Confirmation, Listed, Now, Request, RequestId, Resolution, Response, Settings, TransactionError,
};
use crate::rules::{self, Scope, Step};
use crate::state::{Decider, Phase, Transaction};

/// The time that a request waits for its ID's earlier requests, records and markers.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The maximum number of requests that wait for one ID.
const WAITING_MAX: usize = 1_024;

/// The delay before a timer writes its record again after a failed append.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of IDs that one call handles without a request for them.
const BATCH_MAX: usize = 64;

/// What the driver must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Appends the record, and then calls [`Coordinator::committed`], or
    /// [`Coordinator::append_failed`] if it was not appended. If the outcome is unknown, the driver
    /// must drop the coordinator.
    Append(Record),
    /// Like [`Self::Append`], but calls [`Coordinator::committed`] as soon as the record is in the
    /// log. If it is lost, the next coordinator only repeats the markers.
    AppendComplete(Record),
    /// Writes the marker to each partition, retrying until it is committed or the topic is deleted,
    /// and reports progress with [`Coordinator::markers_committed`].
    WriteMarkers {
        id: TransactionalId,
        marker: Marker,
        partitions: Partitions,
    },
    /// Allocates a producer ID and calls [`Coordinator::producer_id_allocated`].
    AllocateProducerId,
    Reply {
        request_id: RequestId,
        response: Result<Response, TransactionError>,
        /// Whether the driver must first confirm that this node still leads the partition.
        needs_leadership_check: bool,
    },
}

/// A coordinator's figures for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub ids: usize,
    pub ongoing: usize,
    pub memory: ByteCount,
    /// The start of the oldest ongoing transaction.
    pub oldest_start: Option<TimestampMs>,
}

/// The state machine for the transactional IDs of one partition of `__transaction_state`.
///
/// The driver calls [`Self::replay`] for every committed record, then [`Self::activate`] until it
/// returns `None`, and only then submits requests.
#[derive(Debug)]
pub struct Coordinator {
    settings: Settings,
    /// Boxed, because the nodes of a B-tree can be half empty.
    entries: BTreeMap<TransactionalId, Box<Entry>>,
    ledger: Ledger,
    /// The IDs by the producer IDs of their current epoch and of their latest decision.
    by_producer: BTreeMap<ProducerId, TransactionalId>,
    timers: BTreeSet<(Monotonic, TransactionalId)>,
    /// The idle IDs of each user, by the time at which they expire. No set is empty.
    idle: BTreeMap<Principal, BTreeSet<(Monotonic, TransactionalId)>>,
    /// The ongoing transactions by their start.
    ongoing: BTreeSet<(Option<TimestampMs>, TransactionalId)>,
    /// The IDs that wait for a producer ID.
    starved: BTreeSet<TransactionalId>,
    spare: Option<ProducerId>,
    is_allocating: bool,
    /// The last ID that [`Self::activate`] has handled.
    activated: Bound<TransactionalId>,
    /// The IDs that are being deleted before their expiration time.
    evicted: BTreeSet<TransactionalId>,
    actions: Vec<Action>,
    events: Vec<Event>,
}

impl Coordinator {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            entries: BTreeMap::new(),
            ledger: Ledger::default(),
            by_producer: BTreeMap::new(),
            timers: BTreeSet::new(),
            idle: BTreeMap::new(),
            ongoing: BTreeSet::new(),
            starved: BTreeSet::new(),
            spare: None,
            is_allocating: false,
            activated: Bound::Unbounded,
            evicted: BTreeSet::new(),
            actions: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Applies a committed record of the log.
    pub fn replay(&mut self, mut record: Record, at: EpochOffset) {
        let is_tombstone = record.state.is_none();
        if let Some(state) = &mut record.state {
            state.drop_completed();
        }
        self.store(&record.id, record.state, at);
        if is_tombstone {
            self.remove(&record.id);
        }
    }

    /// Starts the timer and the markers of the next replayed ID. Returns `None` if none is left.
    pub fn activate(&mut self, now: Now) -> Option<Vec<Action>> {
        self.activate_as(now, |_| Principal::ANONYMOUS)
    }

    /// Like [`Self::activate`]. The ID counts toward the share of the user that `owner` names.
    pub fn activate_as(
        &mut self,
        now: Now,
        owner: impl FnOnce(&TransactionalId) -> Principal,
    ) -> Option<Vec<Action>> {
        let rest = (self.activated.clone(), Bound::Unbounded);
        let (id, entry) = self.entries.range_mut(rest).next()?;
        let id = id.clone();
        let units = Ledger::units(&id, entry.committed.as_ref());
        self.ledger.change(&entry.owner, units, [0; 3]);
        entry.owner = owner(&id);
        self.ledger.change(&entry.owner, [0; 3], units);
        entry.inherit(now, &self.settings);
        self.actions.extend(markers(&id, entry));
        self.advance(now, &id);
        self.activated = Bound::Excluded(id);
        Some(self.take_actions())
    }

    /// Submits a request. Its response is an [`Action::Reply`] of this call or a later one.
    pub fn request(&mut self, now: Now, request_id: RequestId, request: Request) -> Vec<Action> {
        self.request_as(now, &Principal::ANONYMOUS, request_id, request)
    }

    /// Like [`Self::request`]. An ID that the request creates counts toward the share of `user`.
    pub fn request_as(
        &mut self,
        now: Now,
        user: &Principal,
        request_id: RequestId,
        request: Request,
    ) -> Vec<Action> {
        match self.admit(now, user, &request) {
            Ok(id) => {
                self.insert(&id, user);
                self.entry(&id).waiting.push_back(Waiting {
                    request_id,
                    request,
                    deadline: now.monotonic.after(WAIT_MAX),
                    precedes_record: false,
                    stage: InitStage::New,
                });
                self.advance(now, &id);
            }
            Err(response) => self.actions.push(Action::Reply {
                request_id,
                response: *response,
                needs_leadership_check: true,
            }),
        }
        self.take_actions()
    }

    /// Returns the ID whose queue a request joins, or else its immediate response.
    fn admit(
        &mut self,
        now: Now,
        user: &Principal,
        request: &Request,
    ) -> Result<TransactionalId, Box<Result<Response, TransactionError>>> {
        let fail = |error| Err(Box::new(Err(error)));
        let id = match request {
            Request::Init { id, timeout_ms, .. } => {
                let timeout = u64::try_from(*timeout_ms).map(Duration::from_millis);
                if !timeout.is_ok_and(|it| !it.is_zero() && it <= self.settings.timeout_max) {
                    return fail(TransactionError::InvalidTimeout);
                }
                if !self.entries.contains_key(id) && !self.make_room(now, user, id) {
                    return fail(TransactionError::Full);
                }
                id
            }
            Request::Add { id, .. } | Request::End { id, .. } => id,
            Request::Confirm { claim, .. } => &claim.id,
            Request::Describe { id } => {
                let described = self.entries.get(id).and_then(|it| it.describe());
                let response = described.map(Response::Described);
                return Err(Box::new(response.ok_or(TransactionError::UnknownId)));
            }
            Request::Resolve { producer, .. } => match self.by_producer.get(&producer.id) {
                Some(id) => id,
                None => return Err(Box::new(Ok(Response::Resolved(Resolution::Unknown)))),
            },
        };
        if request
            .sender()
            .is_some_and(|it| self.precedes_restore(now, id, it))
        {
            return fail(TransactionError::Fenced);
        }
        let waiting = self.entries.get(id).map_or(0, |it| it.waiting.len());
        if waiting >= WAITING_MAX {
            return fail(TransactionError::Concurrent);
        }
        Ok(id.clone())
    }

    fn precedes_restore(&self, now: Now, id: &TransactionalId, producer: Producer) -> bool {
        let Some(restore) = self.settings.restore else {
            return false;
        };
        if producer.id < restore.next_producer_id {
            return true;
        }
        if let Some(entry) = self.entries.get(id).filter(|it| it.committed.is_some()) {
            return entry.is_restored(producer);
        }
        // The ID was created after the backup, unless it has had the time to expire.
        let elapsed = u64::try_from(now.expiry.0.saturating_sub(restore.at.0)).unwrap_or(0);
        Duration::from_millis(elapsed) < self.settings.id_expiration
    }

    /// Returns whether another ID of a user fits, expiring the longest idle ones early if necessary.
    /// Those belong to the user that has the most, or else to the user itself, or else to any other
    /// that has more.
    fn make_room(&mut self, now: Now, user: &Principal, new: &TransactionalId) -> bool {
        let (count, memory) = self.ledger.load(user);
        let has_memory = memory.admits_id(new, self.settings.memory_max);
        if count < self.settings.ids_max && has_memory {
            return true;
        }
        let (largest, mut freed) = (self.ledger.largest(), 0);
        while freed < id_size(new) {
            let has_more = |it: &&Principal| self.ledger.held(it) > self.ledger.held(user);
            let Some(id) = [&largest, user]
                .into_iter()
                .chain(self.idle.keys().filter(has_more))
                .find_map(|it| self.evictable(now, it))
            else {
                return false;
            };
            self.entry(&id).due = Some(now.monotonic);
            self.evicted.insert(id.clone());
            self.advance(now, &id);
            freed += id_size(&id);
            if has_memory {
                break;
            }
        }
        true
    }

    /// Returns the longest idle ID of a user, if it may expire early.
    fn evictable(&self, now: Now, user: &Principal) -> Option<TransactionalId> {
        let (expiry, id) = self.idle.get(user)?.first()?;
        let idle = (self.settings.id_expiration).saturating_sub(expiry.since(now.monotonic));
        // A producer may still repeat the commit of a more recent transaction.
        (idle >= self.settings.timeout_max).then(|| id.clone())
    }

    /// Reports that an ID's record is committed.
    pub fn committed(&mut self, now: Now, id: &TransactionalId, at: EpochOffset) -> Vec<Action> {
        let entry = self.entry(id);
        let before = entry.phase();
        let state = match entry.writing.take().expect("the ID has a record in flight") {
            Write::State(state) => Some(*state),
            Write::Tombstone => None,
        };
        self.report(now, id, state.as_ref());
        self.store(id, state, at);
        let entry = self.entries.get_mut(id).expect("the entry was just stored");
        entry.on_committed(before, now, &self.settings);
        if entry.phase() == Some(Phase::Prepare) {
            self.actions.extend(markers(id, entry));
        }
        self.advance(now, id);
        self.take_actions()
    }

    /// Adds an event if an ID's next state is one that its producer has not asked for.
    fn report(&mut self, now: Now, id: &TransactionalId, next: Option<&Transaction>) {
        let is_evicted = self.evicted.remove(id);
        let is_abort = |it: &Transaction| {
            let by = it.decision.as_ref().map(|it| it.by);
            it.phase == Phase::Prepare && by == Some(Decider::Coordinator)
        };
        if !next.is_none_or(is_abort) {
            return;
        }
        let entry = &self.entries[id];
        let Some(state) = &entry.committed else {
            return;
        };
        let stage = entry.waiting.front().map(|it| it.stage);
        let kind = match next {
            None if is_evicted => EventKind::Evicted,
            None => EventKind::Expired,
            Some(_) if entry.is_restored(state.producer) => EventKind::Restored,
            Some(_) if stage == Some(InitStage::Aborted) => EventKind::Superseded,
            Some(_) if entry.due.is_some_and(|due| due <= now.monotonic) => {
                EventKind::TimedOut(state.timeout)
            }
            Some(_) => EventKind::AbortRequested,
        };
        let (id, producer) = (id.clone(), state.producer);
        self.events.push(Event { id, producer, kind });
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Reports that an ID's record was not appended. Its waiting requests fail.
    pub fn append_failed(&mut self, now: Now, id: &TransactionalId) -> Vec<Action> {
        let entry = self.entry(id);
        entry.writing = None;
        let retry = now.monotonic.after(RETRY_DELAY);
        entry.due = entry.due.map(|due| due.max(retry));
        let waiting = std::mem::take(&mut entry.waiting);
        let fail = |it: Waiting| retriable(&it, TransactionError::NotAvailable);
        self.actions.extend(waiting.into_iter().map(fail));
        self.advance(now, id);
        self.take_actions()
    }

    /// Reports that a marker is committed in some partitions, or that they no longer exist.
    pub fn markers_committed(
        &mut self,
        now: Now,
        id: &TransactionalId,
        marker: &Marker,
        partitions: &[PartitionName],
    ) -> Vec<Action> {
        if let Some(entry) = self.entries.get_mut(id)
            && entry.decision().map(|it| it.at) == marker.decision
        {
            for partition in partitions {
                entry.unmarked.remove(partition);
            }
            entry.on_marked(now);
            self.advance(now, id);
        }
        self.take_actions()
    }

    pub fn producer_id_allocated(&mut self, now: Now, producer: ProducerId) -> Vec<Action> {
        self.spare = Some(producer);
        while self.spare.is_some()
            && let Some(id) = self.starved.pop_first()
        {
            self.advance(now, &id);
        }
        self.is_allocating = false;
        self.take_actions()
    }

    /// Returns when [`Self::expire`] must be called.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Handles a bounded number of the timers that are due.
    pub fn expire(&mut self, now: Now) -> Vec<Action> {
        for _ in 0..BATCH_MAX {
            match self.timers.first() {
                Some((at, id)) if *at <= now.monotonic => self.advance(now, &id.clone()),
                _ => break,
            }
        }
        self.take_actions()
    }

    /// Iterates over the IDs after `after`, in order.
    pub fn list(&self, after: Bound<TransactionalId>) -> impl Iterator<Item = Listed> {
        let entries = self.entries.range((after, Bound::Unbounded));
        entries.filter_map(|(id, entry)| {
            let state = entry.committed.as_ref()?;
            Some(Listed {
                id: id.clone(),
                producer: state.producer.id,
                state: entry.shown_state()?,
                started: state.started,
            })
        })
    }

    pub fn counts(&self) -> Counts {
        Counts {
            ids: self.entries.len(),
            ongoing: self.ongoing.len(),
            memory: self.ledger.total(),
            oldest_start: self.ongoing.first().and_then(|(started, _)| *started),
        }
    }

    fn entry(&mut self, id: &TransactionalId) -> &mut Entry {
        self.entries.get_mut(id).expect("the ID has an entry")
    }

    /// Creates an ID's entry unless it has one.
    fn insert(&mut self, id: &TransactionalId, owner: &Principal) {
        if !self.entries.contains_key(id) {
            self.entries
                .insert(id.clone(), Box::new(Entry::new(owner.clone())));
            self.ledger.change(owner, [0; 3], Ledger::units(id, None));
        }
    }

    /// Removes an entry that has no state.
    fn remove(&mut self, id: &TransactionalId) {
        let entry = self.entries.remove(id).expect("the ID has an entry");
        self.starved.remove(id);
        self.ledger
            .change(&entry.owner, Ledger::units(id, None), [0; 3]);
    }

    fn take_actions(&mut self) -> Vec<Action> {
        if !self.starved.is_empty() && !self.is_allocating {
            self.is_allocating = true;
            self.actions.push(Action::AllocateProducerId);
        }
        std::mem::take(&mut self.actions)
    }

    /// Sets an ID's committed state, and updates the indexes that depend on it.
    fn store(&mut self, id: &TransactionalId, state: Option<Transaction>, at: EpochOffset) {
        self.insert(id, &Principal::ANONYMOUS);
        let entry = self.entries.get_mut(id).expect("the ID has an entry");
        let producers = |state: &Transaction| {
            let decided = state.decision.as_ref().map(|it| it.producer.id);
            decided.into_iter().chain([state.producer.id])
        };
        if let Some(old) = &entry.committed {
            for producer in producers(old) {
                self.by_producer.remove(&producer);
            }
            self.ongoing.remove(&(old.started, id.clone()));
        }
        if let Some(new) = &state {
            self.by_producer
                .extend(producers(new).map(|producer| (producer, id.clone())));
            if new.phase == Phase::Ongoing {
                self.ongoing.insert((new.started, id.clone()));
            }
        }
        let before = Ledger::units(id, entry.committed.as_ref());
        entry.store(state, at);
        let after = Ledger::units(id, entry.committed.as_ref());
        self.ledger.change(&entry.owner, before, after);
    }

    /// Takes every step that an ID can take now.
    fn advance(&mut self, now: Now, id: &TransactionalId) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        // The oldest transaction can always finish, and then makes room for the next.
        let is_oldest = self.ongoing.first().is_none_or(|(_, oldest)| oldest == id);
        let has_room = || {
            self.ledger
                .load(&entry.owner)
                .1
                .admits_partitions(self.settings.memory_max)
        };
        let mut scope = Scope {
            now,
            spare: &mut self.spare,
            may_grow: is_oldest || has_room(),
        };
        loop {
            while entry.writing.is_none() {
                match rules::next_step(entry, &mut scope) {
                    Step::Reply(response) => {
                        let waiting = entry.waiting.pop_front().expect("a reply has a request");
                        self.actions.push(reply(&waiting, response));
                    }
                    Step::Write(write) => start_write(id, entry, write, &mut self.actions),
                    Step::Wait => break,
                    Step::NeedsProducerId => {
                        self.starved.insert(id.clone());
                        break;
                    }
                }
            }
            let is_late = |waiting: &mut Waiting| waiting.deadline <= now.monotonic;
            let Some(late) = entry.waiting.pop_front_if(is_late) else {
                break;
            };
            self.actions
                .push(retriable(&late, TransactionError::Concurrent));
        }
        let (wake, expiry) = (entry.next_wake(now.monotonic), entry.expiry());
        move_key(&mut self.timers, id, &mut entry.wake, wake);
        if entry.idle != expiry {
            let idle = self.idle.entry(entry.owner.clone()).or_default();
            move_key(idle, id, &mut entry.idle, expiry);
            if idle.is_empty() {
                self.idle.remove(&entry.owner);
            }
        }
        if entry.waiting.is_empty() {
            entry.waiting.shrink_to_fit();
            if entry.committed.is_none() && entry.writing.is_none() {
                self.remove(id);
            }
        }
    }
}

fn move_key(
    index: &mut BTreeSet<(Monotonic, TransactionalId)>,
    id: &TransactionalId,
    key: &mut Option<Monotonic>,
    new: Option<Monotonic>,
) {
    if *key != new {
        if let Some(old) = std::mem::replace(key, new) {
            index.remove(&(old, id.clone()));
        }
        index.extend(new.map(|new| (new, id.clone())));
    }
}

fn start_write(id: &TransactionalId, entry: &mut Entry, write: Write, actions: &mut Vec<Action>) {
    let state = match &write {
        Write::State(state) => Some(Transaction::clone(state)),
        Write::Tombstone => None,
    };
    if let Some(state) = &state {
        act_before_commit(id, entry, state, actions);
    }
    entry.writing = Some(write);
    let is_complete = state.as_ref().is_some_and(|it| it.phase == Phase::Complete);
    let id = id.clone();
    if is_complete {
        return actions.push(Action::AppendComplete(Record { id, state }));
    }
    for waiting in &mut entry.waiting {
        waiting.precedes_record = true;
    }
    actions.push(Action::Append(Record { id, state }));
}

/// Does nothing unless a mutant is enabled.
fn act_before_commit(
    id: &TransactionalId,
    entry: &mut Entry,
    state: &Transaction,
    actions: &mut Vec<Action>,
) {
    let at = EpochOffset {
        offset: entry.at.offset.advance(1),
        ..entry.at
    };
    if is_on(Mutant::MarkerBeforeDecision)
        && state.phase == Phase::Prepare
        && let Some(decision) = &state.decision
    {
        actions.push(Action::WriteMarkers {
            id: id.clone(),
            marker: Marker {
                decision: Some(at),
                ..decision.marker()
            },
            partitions: decision.partitions.clone(),
        });
    }
    if is_on(Mutant::ConfirmedBeforeOngoing)
        && state.phase == Phase::Ongoing
        && entry.unmarked.is_empty()
        && let Some(Request::Confirm { partitions, .. }) =
            entry.waiting.front().map(|it| &it.request)
    {
        let confirmed = vec![Some(Confirmation { at }); partitions.len()];
        let waiting = entry.waiting.pop_front();
        actions.extend(waiting.map(|it| reply(&it, Ok(Response::Confirmed(confirmed)))));
    }
}

fn markers(id: &TransactionalId, entry: &Entry) -> Option<Action> {
    let marker = entry.marker().filter(|_| !entry.unmarked.is_empty())?;
    Some(Action::WriteMarkers {
        id: id.clone(),
        marker,
        partitions: entry.unmarked.clone(),
    })
}

fn reply(waiting: &Waiting, response: Result<Response, TransactionError>) -> Action {
    let skips_check = match &response {
        Ok(Response::Confirmed(all)) => is_on(Mutant::DeposedConfirms) && !all.contains(&None),
        Ok(Response::Added) => is_on(Mutant::DeposedAdds),
        Ok(Response::Producer(_)) => is_on(Mutant::DeposedRepeats),
        _ => false,
    };
    Action::Reply {
        request_id: waiting.request_id,
        response,
        needs_leadership_check: !waiting.precedes_record && !skips_check,
    }
}

/// Fails a request with an error that says nothing about the transaction.
fn retriable(waiting: &Waiting, error: TransactionError) -> Action {
    Action::Reply {
        request_id: waiting.request_id,
        response: Err(error),
        needs_leadership_check: false,
    }
}
