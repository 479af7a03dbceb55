//! The task of one share-partition. It makes the calls to the coordinator, ends locks, and wakes
//! waiting fetches.

use std::rc::Rc;
use std::time::Duration;

use coordinator::GroupId;
use runtime::{Either, Queue, race};
use share::{Refusal, Ticket};
use types::{ErrorCode, Monotonic, Offset, TopicPartition};

use super::copier;
use super::led::{Led, leader};
use super::memory::{Account, Allowance};
use super::service::Shares;
use super::start::{Proposal, look_up};
use crate::partition::{PartitionOp, PartitionOpResult};

/// The time after which the next fetch is woken if the one before has not come for the records.
const WAKE_INTERVAL: Duration = Duration::from_millis(20);

/// The pause before a failed call is repeated. It doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The time for which fetches get the coordinator's refusal before it is asked again.
const REFUSAL_TIME: Duration = Duration::from_millis(250);

/// Finds or starts a share-partition. Returns `None` if the pool is full.
pub(super) fn find_or_start(
    shares: &Rc<Shares>,
    group: &GroupId,
    id: TopicPartition,
    memory: &Allowance,
) -> Result<Option<Rc<Led>>, ErrorCode> {
    let (partition, epoch) = leader(&shares.shard, id)?;
    let found = shares.find(group, id);
    let found = found.filter(|it| it.epoch == epoch && Rc::ptr_eq(&it.partition, &partition));
    Ok(found.or_else(|| {
        let new = Led::new(&shares.shard, group, (partition, epoch), memory);
        new.map(Rc::new).inspect(|new| start(shares, new))
    }))
}

/// Adds a share-partition to its shard, until it is idle or its leader epoch ends. It replaces that
/// of an earlier epoch.
fn start(shares: &Rc<Shares>, led: &Rc<Led>) {
    let key = (led.group.clone(), led.partition.id());
    shares.led.borrow_mut().insert(key.clone(), Rc::clone(led));
    let (this, led) = (Rc::clone(shares), Rc::clone(led));
    shares.shard.tasks.spawn(Queue::Latency, async move {
        // The end of the epoch is polled first, so that nothing runs after it.
        let deposed = race(led.partition.epoch_ended(led.epoch), led.shard.stopping());
        let watching = Box::pin(race(deposed, watch(&this, &led)));
        let refusal = match race(watching, Box::pin(call(&this, &led))).await {
            Either::Left(_) => None,
            Either::Right(code) => Some(code),
        };
        (led.end).set(Some(refusal.unwrap_or(ErrorCode::NotLeaderOrFollower)));
        led.called.set(());
        this.count(&led, runtime::now());
        while let Some(waiter) = led.readers.borrow_mut().next(|_| true) {
            waiter.wake(&led.shard, key.1);
        }
        if refusal.is_some() {
            runtime::sleep(REFUSAL_TIME).await;
        }
        let mut all = this.led.borrow_mut();
        if all.get(&key).is_some_and(|it| Rc::ptr_eq(it, &led)) {
            all.remove(&key);
        }
    });
}

/// Reacts to changes, new records and deadlines. Returns once the share-partition is idle, or its
/// log is offline.
async fn watch(shares: &Rc<Shares>, led: &Rc<Led>) {
    while led.partition.is_online() {
        let (changed, progress) = (
            led.changed.changed(),
            led.partition.log().progress().changed(),
        );
        let now = runtime::now();
        let deadlines = [
            expire_locks(led, now),
            led.expire_buffers(now),
            wake_next(led, now),
        ];
        led.charge_records();
        shares.count(led, now);
        if led.machine.borrow().has_dead_letters() {
            copier::start(shares, led);
        }
        let has_waiters = led.readers.borrow_mut().has_waiters();
        let idle_time_max = led.machine.borrow().idle_time_max();
        if now.since(led.used.get()) >= idle_time_max {
            if !has_waiters && led.machine.borrow().is_idle() {
                return;
            }
            led.used.set(now);
        }
        let idle = led.used.get().after(idle_time_max);
        let next = deadlines.into_iter().flatten().fold(idle, Monotonic::min);
        let event = race(changed, runtime::sleep_until(next));
        if has_waiters {
            race(event, progress).await;
        } else {
            event.await;
        }
    }
}

/// Returns the deadline of the next lock.
fn expire_locks(led: &Led, now: Monotonic) -> Option<Monotonic> {
    let mut machine = led.machine.borrow_mut();
    let deadline = machine.deadline()?;
    if deadline > now {
        return Some(deadline);
    }
    machine.expire(now, &led.config().limits);
    machine.deadline()
}

/// Wakes one fetch if there are records for it (F5). Returns when to look again.
fn wake_next(led: &Led, now: Monotonic) -> Option<Monotonic> {
    let mut readers = led.readers.borrow_mut();
    let config = readers.has_waiters().then(|| led.config())?;
    if led.available(&config, Ticket::default()).is_none() {
        // Nothing announces that other share-partitions have returned memory.
        return (led.memory.room() == 0).then(|| now.after(BACKOFF_MAX));
    }
    if now >= led.next_wake.get() {
        let waiter = readers.next(|barrier| led.available(&config, barrier).is_some())?;
        waiter.wake(&led.shard, led.partition.id());
        led.next_wake.set(now.after(WAKE_INTERVAL));
    }
    Some(led.next_wake.get())
}

/// Makes one call after another. Returns the error for fetches if the coordinator refuses for good.
async fn call(shares: &Rc<Shares>, led: &Led) -> ErrorCode {
    let mut backoff = BACKOFF_MIN;
    let mut proposal = Proposal::default();
    loop {
        // This also sees the changes that `watch` makes, because the task polls that first.
        let is_due = |(): &()| led.machine.borrow().is_call_due();
        led.changed.wait_until(is_due).await;
        let result = if led.machine.borrow().is_open() {
            store(shares, led).await
        } else {
            Box::pin(open(shares, led, &mut proposal)).await
        };
        if let Err(refusal) = result {
            led.machine.borrow_mut().failed(refusal);
        }
        led.called.set(());
        led.settle();
        let reason = match result {
            Ok(()) | Err(Refusal::Fenced) => {
                backoff = BACKOFF_MIN;
                proposal = Proposal::default();
                continue;
            }
            Err(Refusal::StaleLeader) => return ErrorCode::NotLeaderOrFollower,
            Err(Refusal::NotSubscribed) => return ErrorCode::UnknownTopicOrPartition,
            Err(Refusal::Full) => "group.offsets.max is reached",
            Err(Refusal::Unavailable) => "its coordinator or the partition's log is unavailable",
        };
        if backoff == BACKOFF_MAX && shares.warnings.is_due() {
            led.warn("a share group cannot load or store its state", reason);
        }
        runtime::sleep(backoff).await;
        backoff = (2 * backoff).min(BACKOFF_MAX);
    }
}

async fn store(shares: &Rc<Shares>, led: &Led) -> Result<(), Refusal> {
    let started = led.machine.borrow_mut().start_store();
    let ((end, store), began) = (started.expect("a Store is due"), runtime::now());
    durable(led, end).await?;
    let result = shares.store(&led.group, led.partition.id(), store).await;
    (shares.store_times.borrow_mut()).record(runtime::now().since(began));
    result.map(|()| led.machine.borrow_mut().stored())
}

/// A repeated Open proposes the same start, or it would skip what was produced meanwhile (D6).
async fn open(shares: &Shares, led: &Led, proposal: &mut Proposal) -> Result<(), Refusal> {
    let start = proposal
        .resolve(shares, &led.group, led.partition.id())
        .await?;
    let started = led.machine.borrow_mut().start_open(start);
    let (end, open) = started.expect("an Open is due");
    durable(led, end).await?;
    let opened = shares.open(&led.group, led.partition.id(), open).await?;
    // The window is cut where the snapshot's epoch ends in this log (D8).
    let mut epoch_end = None;
    if let Some(epoch) = opened.snapshot.epoch() {
        // The log knows where an epoch ends only once a later one has started.
        let started = led.partition.log().start_epoch(led.epoch).await;
        started.map_err(|_| Refusal::Unavailable)?;
        match look_up(&led.shard, led.partition.id(), PartitionOp::EpochEnd(epoch)).await {
            Some(PartitionOpResult::EpochEnd(Some(found))) => epoch_end = Some(found.end),
            _ => return Err(Refusal::Unavailable),
        }
    }
    if epoch_end.is_some_and(|it| it < opened.snapshot.end()) {
        let reason = "the log has lost records that the group had read";
        led.warn("a share group goes back to an earlier offset", reason);
    }
    // Open partitions take all room that appears, so there may never be enough for a whole snapshot.
    while opened.snapshot.unfinished() > 0 && led.memory.left(Account::Records) < 0 {
        runtime::sleep(BACKOFF_MAX).await;
    }
    (led.machine.borrow_mut()).opened(runtime::now(), &opened, epoch_end);
    Ok(())
}

/// Waits until the offsets that a call names would survive a power failure (D9).
async fn durable(led: &Led, end: Offset) -> Result<(), Refusal> {
    let result = led.partition.log().durable_to(end).await;
    result.map_err(|_| Refusal::Unavailable)
}
