//! A coordinator whose records and markers are committed only when a test says so.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use transaction::{
    Action, Claim, Coordinator, Description, Now, PartitionName, Partitions, Phase, Producer,
    Protocol, Record, Request, RequestId, Response, Settings, Transaction, TransactionError,
    TransactionState, TransactionalId,
};
use types::{
    ByteCount, EpochOffset, LeaderEpoch, Marker, Monotonic, Offset, PartitionIndex, ProducerId,
    TimestampMs, TransactionResult,
};

pub(crate) type Outcome = Result<Response, TransactionError>;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const SETTINGS: Settings = Settings {
    timeout_max: Duration::from_mins(15),
    id_expiration: Duration::from_hours(1),
    ids_max: 2,
    memory_max: ByteCount::mib(4),
    restore: None,
};

pub(crate) fn id() -> TransactionalId {
    "t".parse().unwrap()
}

pub(crate) fn partition(index: usize) -> PartitionName {
    PartitionName {
        topic: "topic".parse().unwrap(),
        index: PartitionIndex::new(index.try_into().unwrap()).unwrap(),
    }
}

pub(crate) fn partitions(indexes: &[usize]) -> Partitions {
    indexes.iter().copied().map(partition).collect()
}

pub(crate) fn location(epoch: i32, offset: usize) -> EpochOffset {
    EpochOffset {
        epoch: LeaderEpoch::new(epoch).unwrap(),
        offset: Offset::new(offset.try_into().unwrap()).unwrap(),
    }
}

/// Returns the record of an initialized producer.
pub(crate) fn empty(id: &TransactionalId, producer: Producer) -> Record {
    Record {
        id: id.clone(),
        state: Some(Transaction {
            producer,
            replaced: None,
            is_renewed: false,
            timeout: TIMEOUT,
            phase: Phase::Empty,
            protocol: Protocol::V1,
            partitions: Partitions::new(),
            decision: None,
            started: None,
            updated: TimestampMs(0),
        }),
    }
}

pub(crate) fn claim(producer: Producer, protocol: Protocol) -> Claim {
    Claim {
        id: id(),
        producer: producer.id,
        epoch: producer.epoch,
        protocol,
    }
}

pub(crate) fn init(producer: Option<Producer>) -> Request {
    Request::Init {
        id: id(),
        timeout_ms: TIMEOUT.as_millis().try_into().unwrap(),
        producer,
    }
}

pub(crate) fn add(producer: Producer, indexes: &[usize]) -> Request {
    Request::Add {
        id: id(),
        producer,
        partitions: partitions(indexes).into_iter().collect(),
        connection: CONNECTION,
    }
}

pub(crate) fn confirm(producer: Producer, protocol: Protocol, index: usize) -> Request {
    Request::Confirm {
        claim: claim(producer, protocol),
        partitions: vec![partition(index)],
    }
}

pub(crate) fn end(producer: Producer, protocol: Protocol, result: TransactionResult) -> Request {
    Request::End {
        id: id(),
        producer,
        result,
        protocol,
        connection: CONNECTION,
        is_awaited: false,
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is compared with outcomes")]
pub(crate) fn granted(id: i64, epoch: i16) -> Outcome {
    Ok(Response::Producer(Producer::new(id, epoch)))
}

/// The connection of the requests above. It is newer than any coordinator.
const CONNECTION: Monotonic = Monotonic::from_start(Duration::from_hours(1_000));

pub(crate) struct Harness {
    pub(crate) coordinator: Coordinator,
    pub(crate) log: Vec<Record>,
    pub(crate) uncommitted: VecDeque<Record>,
    /// The markers that are not committed yet.
    pub(crate) markers: Vec<(Marker, Partitions)>,
    /// Each response, and whether it needed a leadership check.
    pub(crate) replies: BTreeMap<RequestId, (Outcome, bool)>,
    pub(crate) elapsed: Duration,
    requests: u64,
    next_producer: i64,
}

impl Harness {
    /// Starts a coordinator on a log. It allocates producer IDs from 100.
    pub(crate) fn load(log: Vec<Record>, elapsed: Duration) -> Self {
        Self::load_with(SETTINGS, log, elapsed)
    }

    pub(crate) fn load_with(settings: Settings, log: Vec<Record>, elapsed: Duration) -> Self {
        let mut coordinator = Coordinator::new(settings);
        for (offset, record) in log.iter().enumerate() {
            coordinator.replay(record.clone(), location(0, offset));
        }
        let mut this = Self {
            coordinator,
            log,
            uncommitted: VecDeque::new(),
            markers: Vec::new(),
            replies: BTreeMap::new(),
            elapsed,
            requests: 0,
            next_producer: 100,
        };
        while let Some(actions) = this.coordinator.activate(this.now()) {
            this.execute(actions);
        }
        this
    }

    pub(crate) fn new() -> Self {
        Self::load(Vec::new(), Duration::ZERO)
    }

    /// Like [`Self::new`], but allocates producer IDs from `first`.
    pub(crate) fn issuing(first: ProducerId) -> Self {
        Self {
            next_producer: first.0,
            ..Self::new()
        }
    }

    pub(crate) fn with(producer: Producer) -> Self {
        Self::load(vec![empty(&id(), producer)], Duration::ZERO)
    }

    pub(crate) fn successor(&self) -> Self {
        Self::load(self.log.clone(), self.elapsed)
    }

    pub(crate) fn now(&self) -> Now {
        Now::new(
            Monotonic::from_start(self.elapsed),
            TimestampMs(self.elapsed.as_millis().try_into().unwrap()),
        )
    }

    pub(crate) fn submit(&mut self, request: Request) -> RequestId {
        self.submit_as(&types::Principal::ANONYMOUS, request)
    }

    pub(crate) fn submit_as(&mut self, user: &types::Principal, request: Request) -> RequestId {
        self.requests += 1;
        let request_id = RequestId(self.requests);
        let actions = self
            .coordinator
            .request_as(self.now(), user, request_id, request);
        self.execute(actions);
        request_id
    }

    pub(crate) fn outcome(&self, request_id: RequestId) -> Option<Outcome> {
        self.replies.get(&request_id).map(|it| it.0.clone())
    }

    /// Submits a request and commits records, but no markers.
    pub(crate) fn call(&mut self, request: Request) -> Outcome {
        let request_id = self.submit(request);
        self.commit_records();
        self.outcome(request_id).expect("the request has completed")
    }

    pub(crate) fn commit_records(&mut self) {
        while let Some(record) = self.uncommitted.pop_front() {
            let at = location(0, self.log.len());
            let actions = self.coordinator.committed(self.now(), &record.id, at);
            self.log.push(record);
            self.execute(actions);
        }
    }

    /// Commits the pending markers and the records that follow, and returns those markers.
    pub(crate) fn commit_markers(&mut self) -> Vec<(Marker, Partitions)> {
        let markers = std::mem::take(&mut self.markers);
        for (marker, partitions) in &markers {
            let (now, marked) = (self.now(), partitions.iter().cloned().collect::<Vec<_>>());
            let coordinator = &mut self.coordinator;
            let actions = coordinator.markers_committed(now, &id(), marker, &marked);
            self.execute(actions);
        }
        self.commit_records();
        markers
    }

    pub(crate) fn fail_append(&mut self) {
        let record = self.uncommitted.pop_front().unwrap();
        let actions = self.coordinator.append_failed(self.now(), &record.id);
        self.execute(actions);
    }

    /// Advances the clock and fires the timers.
    pub(crate) fn wait(&mut self, duration: Duration) {
        self.elapsed += duration;
        let now = self.now();
        while self
            .coordinator
            .deadline()
            .is_some_and(|it| it <= now.monotonic)
        {
            let actions = self.coordinator.expire(now);
            self.execute(actions);
        }
    }

    pub(crate) fn describe(&mut self) -> Description {
        let request_id = self.submit(Request::Describe { id: id() });
        match self.outcome(request_id) {
            Some(Ok(Response::Described(description))) => description,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the states in the log, without its first record.
    pub(crate) fn written(&self) -> Vec<TransactionState> {
        let states = self.log[1..].iter().filter_map(|it| it.state.as_ref());
        states.map(Transaction::state).collect()
    }

    fn execute(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Append(record) | Action::AppendComplete(record) => {
                    self.uncommitted.push_back(record);
                }
                Action::WriteMarkers {
                    marker, partitions, ..
                } => self.markers.push((marker, partitions)),
                Action::AllocateProducerId => {
                    let id = ProducerId(self.next_producer);
                    self.next_producer += 1;
                    let actions = self.coordinator.producer_id_allocated(self.now(), id);
                    self.execute(actions);
                }
                Action::Reply {
                    request_id,
                    response,
                    needs_leadership_check,
                } => {
                    let reply = (response, needs_leadership_check);
                    assert!(self.replies.insert(request_id, reply).is_none());
                }
            }
        }
    }
}
