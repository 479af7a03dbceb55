//! The transaction coordinator's part of its driver: requests, appends and markers.
//!
//! Each record and each set of markers has its own task. The coordinator has at most one record in
//! flight per ID, so the order between the tasks does not matter.

use std::cell::Cell;
use std::ops::Bound;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use config::{Pool, TRANSACTIONS_TOPIC};
use controller::acl::{Operation, ResourceType};
use runtime::{Payer, Queue, Sender, oneshot};
use storage::{FirstSequence, Log};
use transaction::{
    Action, Coordinator, Counts, Event, EventKind, Listed, Now, PartitionName, Partitions, Record,
    Request, RequestId, Response, Restore, Settings, TransactionError, TransactionalId,
};
use types::{ByteCount, EpochOffset, Marker, Monotonic, PartitionIndex, TopicPartition};

use super::markers;
use crate::controller::ProducerIds;
use crate::coordinators::{Driver, Entry, Feature, Peers, ReplayError, State, batch, replay};
use crate::mutants::{Mutant, is_on};
use crate::partition::{Acks, AppendedBatch};
use crate::replication::{Replicas, still_leads};
use crate::shard::log_event;

/// The delay before retrying a failed allocation of a producer ID.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The longest that a response waits for the confirmation that this node still leads.
const LEADERSHIP_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of IDs that are listed between two chances to yield.
const LIST_BATCH: usize = 256;

pub(super) type Outcome = Result<Response, TransactionError>;

pub(crate) struct TransactionalIds {
    pub(super) peers: Rc<Peers>,
    pub(super) replicas: Rc<Replicas>,
    pub(super) producer_ids: Rc<ProducerIds>,
    pub(super) markers_pending: Cell<usize>,
}

impl Feature for TransactionalIds {
    const TOPIC: &str = TRANSACTIONS_TOPIC;
    const CONTENTS: &str = "transactional IDs";

    type Machine = Coordinator;
    type Action = Action;
    /// It also passes on whether the response needs a leadership check.
    type Waiter = Sender<(Outcome, bool)>;

    fn deadline(coordinator: &Coordinator) -> Option<Monotonic> {
        coordinator.deadline()
    }

    fn expire(coordinator: &mut Coordinator, now: Now) -> Vec<Action> {
        coordinator.expire(now)
    }

    fn start(driver: &Rc<Driver<Self>>) {
        (driver.tasks).spawn(Queue::Throughput, Rc::clone(driver).open());
    }

    fn execute(driver: &Rc<Driver<Self>>, actions: Vec<Action>) {
        for action in actions {
            driver.execute(action);
        }
    }

    fn stop(_: &Driver<Self>, coordinator: Option<Coordinator>) -> Option<Box<dyn Send>> {
        Some(Box::new(coordinator?))
    }
}

impl Driver<TransactionalIds> {
    fn check_serving(&self) -> Result<(), TransactionError> {
        match self.state() {
            State::Loading => Err(TransactionError::Loading),
            State::Serving => Ok(()),
            State::Stopped => Err(TransactionError::NotCoordinator),
        }
    }

    /// Submits a request. Requests are processed in call order, whenever the result is awaited.
    pub(super) fn submit(self: Rc<Self>, request: Request) -> impl Future<Output = Outcome> {
        let (sender, receiver) = oneshot();
        let submitted = self.check_serving().map(|()| {
            let request_id = RequestId(self.add_request(Some(sender)));
            let payer = Payer::current();
            self.step(|it, now| it.request_as(now, payer.user(), request_id, request));
        });
        async move {
            submitted?;
            let resigned = TransactionError::NotCoordinator;
            let (outcome, needs_check) = receiver.await.map_err(|_| resigned)?;
            if needs_check {
                let check = still_leads(&self.shard, &self.feature.replicas, self.partition.id());
                let leads = runtime::timeout(LEADERSHIP_CHECK_TIMEOUT, Box::pin(check)).await;
                if !leads.unwrap_or(false) || !self.leads() {
                    return Err(resigned);
                }
            }
            outcome
        }
    }

    /// Appends the IDs that pass `filter` to `all`, and yields periodically.
    pub(super) async fn list(
        &self,
        filter: impl Fn(&Listed) -> bool,
        all: &mut Vec<Listed>,
    ) -> Result<(), TransactionError> {
        let mut after = Bound::Unbounded;
        loop {
            self.check_serving()?;
            let batch: Vec<Listed> = match self.machine() {
                Some(coordinator) => coordinator.list(after).take(LIST_BATCH).collect(),
                None => Vec::new(),
            };
            let Some(last) = batch.last() else {
                return Ok(());
            };
            after = Bound::Excluded(last.id.clone());
            all.extend(batch.into_iter().filter(&filter));
            runtime::yield_if_due().await;
        }
    }

    /// Returns the coordinator's counts and the number of markers that are not committed yet.
    pub(super) fn counts(&self) -> (Counts, usize) {
        let counts = self.machine().map(|it| it.counts());
        (
            counts.unwrap_or_default(),
            self.feature.markers_pending.get(),
        )
    }

    async fn open(self: Rc<Self>) {
        self.shard.ready().await;
        let config = &self.shard.config;
        let settings = Settings {
            timeout_max: config.transaction_timeout_max,
            id_expiration: config.transactional_id_expiration,
            ids_max: config.transactional_ids_max,
            memory_max: self.memory_share(),
            restore: self.last_restore(),
        };
        self.load(async || load(self.partition.log(), settings).await)
            .await;
        // The log does not name the user of an ID.
        let owner = |id: &TransactionalId| {
            let image = self.shard.image();
            (image.acls()).owner(Operation::Write, ResourceType::TransactionalId, id.as_str())
        };
        self.activate(|it, now| it.activate_as(now, owner)).await;
        self.start_timer();
        self.serve();
    }

    fn last_restore(&self) -> Option<Restore> {
        let image = self.shard.image();
        let restore = image.last_restore()?;
        (!is_on(Mutant::RestoredProducersContinue)).then_some(Restore {
            next_producer_id: restore.next_producer_id,
            leader_epoch: image.partition(self.partition.id())?.unclean_epoch,
            at: restore.at,
        })
    }

    /// Divides the shard's pool between all its replicas of `__transaction_state`, so that it still
    /// suffices when they all lead.
    fn memory_share(&self) -> ByteCount {
        let shard = &self.shard;
        let (image, topic) = (shard.image(), self.partition.id().topic);
        let entries = image
            .topic(topic)
            .into_iter()
            .flat_map(|it| it.partitions.iter());
        let indexes = (0..).map_while(PartitionIndex::new);
        let here = entries.zip(indexes).filter(|&(entry, partition)| {
            entry.replicas.iter().any(|it| it.node == shard.node())
                && shard.router.owner(TopicPartition { topic, partition }) == shard.id()
        });
        let pool = shard
            .config
            .pool_size(Pool::Transactions, shard.mesh.shards());
        ByteCount::from(pool.as_usize() / here.count().max(1))
    }

    fn execute(self: &Rc<Self>, action: Action) {
        let driver = Rc::clone(self);
        // Boxed, because these futures call back into `step`.
        let task: Pin<Box<dyn Future<Output = ()>>> = match action {
            Action::Append(record) => Box::pin(driver.write(record, true)),
            Action::AppendComplete(record) => Box::pin(driver.write(record, false)),
            Action::WriteMarkers {
                id,
                marker,
                partitions,
            } => Box::pin(driver.write_markers(id, marker, partitions)),
            Action::AllocateProducerId => Box::pin(driver.allocate_producer_id()),
            Action::Reply {
                request_id,
                response,
                needs_leadership_check,
            } => {
                if let Some(sender) = self.take_waiter(request_id.0) {
                    // The client may have disconnected.
                    let _result = sender.send((response, needs_leadership_check)).err();
                }
                return;
            }
        };
        self.tasks.spawn(Queue::Latency, task);
    }

    async fn write(self: Rc<Self>, record: Record, awaits_commit: bool) {
        let Some(appended) = self.append(&record).await else {
            return self.step(|coordinator, now| coordinator.append_failed(now, &record.id));
        };
        if awaits_commit
            && self
                .partition
                .acknowledged(appended, Acks::InSync)
                .await
                .is_err()
        {
            // The record may still be committed, so only a new coordinator can tell the state.
            return self.stop();
        }
        let at = EpochOffset {
            epoch: self.epoch,
            offset: appended.first,
        };
        self.step(|coordinator, now| coordinator.committed(now, &record.id, at));
        let events = self.machine_mut().map(|mut it| it.take_events());
        events.iter().flatten().for_each(|it| self.log(it));
    }

    fn log(&self, event: &Event) {
        let id = runtime::loggable(event.id.as_str());
        macro_rules! log {
            ($message:literal, $reason:expr) => {
                log_event!(info, self.shard.events.deletions, None, id, $message, {
                    transactional_id = id,
                    producer = %event.producer.id,
                    reason = $reason
                })
            };
        }
        let aborted = |reason: &str| log!("aborted a transaction", reason);
        let deleted = |reason: &str| log!("deleted a transactional ID", reason);
        match event.kind {
            EventKind::TimedOut(timeout) => aborted(&format!(
                "it timed out after its producer's transaction.timeout.ms={}",
                timeout.as_millis()
            )),
            EventKind::Superseded => aborted("a producer has initialized its ID again"),
            EventKind::AbortRequested => {
                aborted("the leader of one of its partitions asked for it");
            }
            EventKind::Restored => aborted("the data directory was restored or moved"),
            EventKind::Expired => deleted("it has expired after transactional.id.expiration.ms"),
            EventKind::Evicted => deleted("it was idle, and its coordinator is full"),
        }
    }

    async fn append(&self, record: &Record) -> Option<AppendedBatch> {
        // What a full disk still accepts is needed to end transactions.
        let phase = record.state.as_ref().map(|it| &it.phase);
        if matches!(phase, Some(transaction::Phase::Ongoing)) && self.partition.log().is_disk_full()
        {
            return None;
        }
        let now = runtime::stamp_time();
        let (key, value) = (record.key(), record.value());
        let batch = batch([(&key[..], value.as_deref())], None, now).ok()?;
        self.partition.check_min_isr().ok()?;
        let appended = self.partition.append(&batch, now, FirstSequence::Any);
        appended.await.ok()
    }

    async fn write_markers(self: Rc<Self>, id: TransactionalId, marker: Marker, to: Partitions) {
        let (peers, pending) = (&self.feature.peers, &self.feature.markers_pending);
        pending.update(|count| count + to.len());
        let report = |done: &[PartitionName]| {
            pending.update(|count| count - done.len());
            self.step(|coordinator, now| coordinator.markers_committed(now, &id, &marker, done));
        };
        let from = (self.partition.id(), self.epoch);
        markers::deliver(&self.shard, peers, from, marker, to, report).await;
    }

    async fn allocate_producer_id(self: Rc<Self>) {
        let first = self.last_restore().map(|it| it.next_producer_id);
        loop {
            match self.feature.producer_ids.take(self.shard.node()).await {
                // A broker that kept running has a block of IDs that are fenced.
                Ok(id) if Some(id) < first => {}
                Ok(id) => return self.step(|it, now| it.producer_id_allocated(now, id)),
                Err(_) => runtime::sleep(RETRY_INTERVAL).await,
            }
        }
    }
}

async fn load(log: &Log, settings: Settings) -> Result<Coordinator, ReplayError> {
    let mut coordinator = Coordinator::new(settings);
    let apply = |entry: Entry<'_>| match entry {
        Entry::Control(offset, _) => Err(ReplayError::Batch(offset)),
        Entry::Record(header, found) => {
            let offset = found.offset;
            let epoch = header.leader_epoch().ok_or(ReplayError::Batch(offset))?;
            let record = Record::decode(found.key.unwrap_or_default(), found.value);
            let record = record.map_err(|it| ReplayError::Record(offset, it.into()))?;
            coordinator.replay(record, EpochOffset { epoch, offset });
            Ok(())
        }
    };
    replay(log, log.positions().start, apply).await?;
    Ok(coordinator)
}
