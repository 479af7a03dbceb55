//! The life cycle of a coordinator, which runs while this node leads one partition of its internal
//! topic in one leader epoch.
//!
//! ```text
//! elected ─► Loading ─► load ─► activate ─► Serving ─► Stopped
//!               └─────────────────────────────────────────┘
//! ```
//!
//! A coordinator resigns when its partition's role or leader epoch changes, when the partition is
//! removed, and when the shard stops. [`Driver::resign`] then does the following without yielding:
//!
//! 1. Later requests fail with `NOT_COORDINATOR`, and so do the pending ones.
//! 2. The state machine is dropped, so the results of unfinished work change nothing.
//! 3. Its tasks are cancelled: the load, the timer, appends and the delivery of markers.
//!
//! Nothing is written or handed over. A batch that is already in the log may still be committed,
//! although its request has failed. The successor learns everything by replaying the log, even if
//! it runs on the same shard.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, Semaphore, TaskGroup, Watch};
use types::time::Now;
use types::{LeaderEpoch, Monotonic, PartitionIndex};

use crate::causes::with_causes;
use crate::partition::{Partition, Role};
use crate::shard::Shard;

/// The delay before retrying a failed load, if the log may still be repaired or recovered.
const LOAD_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A sole replica that stays damaged waits this many times as long, because it needs an operator.
const SOLE_RETRY_INTERVALS: usize = 60;

/// The part of a driver that is specific to one kind of coordinator.
pub(crate) trait Feature: Sized + 'static {
    const TOPIC: &str;
    /// The name of the topic's content in log messages.
    const CONTENTS: &str;

    type Machine;
    type Action;
    /// Where the response to a request goes. Dropping it must fail the request with
    /// `NOT_COORDINATOR`.
    type Waiter;

    /// Returns the time at which [`Self::expire`] is due.
    fn deadline(machine: &Self::Machine) -> Option<Monotonic>;

    fn expire(machine: &mut Self::Machine, now: Now) -> Vec<Self::Action>;

    /// Spawns the task that calls [`Driver::load`], [`Driver::activate`], [`Driver::start_timer`]
    /// and [`Driver::serve`].
    fn start(driver: &Rc<Driver<Self>>);

    /// Executes the output of one step of the state machine.
    fn execute(driver: &Rc<Driver<Self>>, actions: Vec<Self::Action>);

    /// May fail pending requests with responses of its own, but must not append. Returns the memory
    /// to free. `machine` is `None` if the log was not loaded.
    fn stop(driver: &Driver<Self>, machine: Option<Self::Machine>) -> Option<Box<dyn Send>>;
}

/// One shard's coordinators of one kind, by their partition.
pub(crate) struct Drivers<F: Feature> {
    shard: Rc<Shard>,
    running: RefCell<BTreeMap<PartitionIndex, Rc<Driver<F>>>>,
    timer_lock: Semaphore,
}

impl<F: Feature> Drivers<F> {
    pub(crate) fn new(shard: &Rc<Shard>) -> Self {
        Self {
            shard: Rc::clone(shard),
            running: RefCell::default(),
            timer_lock: Semaphore::new(1),
        }
    }

    /// Starts or resigns a partition's coordinator according to the partition's role. Partitions of
    /// other topics are ignored.
    pub(crate) fn follow(&self, partition: &Rc<Partition>, feature: impl FnOnce() -> F) {
        let id = partition.id();
        let topic = self.shard.image().topic_named(F::TOPIC).map(|it| it.id);
        let is_current = |it: Rc<Driver<F>>| Rc::ptr_eq(&it.partition, partition) && it.leads();
        if topic != Some(id.topic) || self.get(id.partition).is_some_and(is_current) {
            return;
        }
        self.resign(id.partition);
        if let Role::Leader(epoch) = partition.role()
            && !self.shard.is_stopping()
        {
            let driver = Rc::new(Driver {
                shard: Rc::clone(&self.shard),
                partition: Rc::clone(partition),
                epoch,
                feature: feature(),
                tasks: TaskGroup::new(),
                state: Cell::new(State::Loading),
                machine: RefCell::new(None),
                waiters: RefCell::default(),
                request_id_next: Cell::new(0),
                deadline: Watch::new(None),
                timer_lock: self.timer_lock.clone(),
            });
            F::start(&driver);
            self.running.borrow_mut().insert(id.partition, driver);
        }
    }

    /// Resigns the coordinator, if any, of a partition that was removed from this node.
    pub(crate) fn forget(&self, partition: &Rc<Partition>) {
        let index = partition.id().partition;
        if (self.get(index)).is_some_and(|it| Rc::ptr_eq(&it.partition, partition)) {
            self.resign(index);
        }
    }

    fn resign(&self, index: PartitionIndex) {
        let driver = self.running.borrow_mut().remove(&index);
        if let Some(driver) = driver {
            driver.resign();
        }
    }

    pub(crate) fn resign_all(&self) {
        for driver in self.running.take().into_values() {
            driver.resign();
        }
    }

    pub(crate) fn get(&self, index: PartitionIndex) -> Option<Rc<Driver<F>>> {
        self.running.borrow().get(&index).map(Rc::clone)
    }

    pub(crate) fn all(&self) -> Vec<Rc<Driver<F>>> {
        self.running.borrow().values().map(Rc::clone).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Loading,
    Serving,
    /// The coordinator has resigned, or cannot continue in this leader epoch.
    Stopped,
}

/// Drives the state machine of one coordinator.
pub(crate) struct Driver<F: Feature> {
    pub(crate) shard: Rc<Shard>,
    pub(crate) partition: Rc<Partition>,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) feature: F,
    pub(crate) tasks: TaskGroup,
    state: Cell<State>,
    /// `None` until the log is replayed, and after stopping.
    machine: RefCell<Option<F::Machine>>,
    waiters: RefCell<BTreeMap<u64, F::Waiter>>,
    request_id_next: Cell<u64>,
    /// The time for which the timer is armed.
    deadline: Watch<Option<Monotonic>>,
    /// Lets one coordinator at a time run its timers. A metadata change can wake all of them, and
    /// the shard would otherwise poll its connections only after each has had a step.
    timer_lock: Semaphore,
}

impl<F: Feature> Driver<F> {
    fn resign(&self) {
        self.stop();
        self.tasks.cancel_all();
    }

    /// Fails all requests and drops the state machine. No coordinator replaces this one before the
    /// next leader epoch.
    pub(crate) fn stop(&self) {
        self.state.set(State::Stopped);
        if let Some(memory) = F::stop(self, self.machine.take()) {
            // Freeing a million entries would stall the shard.
            runtime::drop_on_helper(memory);
        }
        self.waiters.take();
    }

    /// Builds the state machine with `replay`. Never returns if the log's only replica is offline,
    /// or has intact records that cannot be replayed.
    ///
    /// Compaction is paused meanwhile, because it could remove the tombstone of a record that was
    /// already replayed.
    pub(crate) async fn load<E: std::error::Error>(
        &self,
        replay: impl AsyncFn() -> Result<F::Machine, E>,
    ) {
        let mut is_logged = false;
        loop {
            let pause = self.partition.log().pause_compaction().await;
            let error = match replay().await {
                Ok(machine) => return *self.machine.borrow_mut() = Some(machine),
                Err(error) => error,
            };
            // An offline data directory is logged once, not for each of its partitions.
            if !std::mem::replace(&mut is_logged, true) && self.partition.is_online() {
                let (partition, reason) = (self.partition.id(), with_causes(&error));
                tracing::error!(%partition, reason, "the {} of this partition are unavailable", F::CONTENTS);
            }
            let may_recover = self.partition.is_online() && self.partition.log().fault().is_some();
            if !self.partition.is_replicated() && !may_recover {
                self.stop();
                // Keep compaction paused on a log that cannot be read.
                return std::future::pending().await;
            }
            // Neither a repair nor a recovery can finish while compaction is paused.
            drop(pause);
            for _ in 0..SOLE_RETRY_INTERVALS {
                runtime::sleep(LOAD_RETRY_INTERVAL).await;
                if self.partition.is_replicated()
                    || self.partition.log().damaged_segment().is_none()
                {
                    break;
                }
            }
        }
    }

    /// Resumes the work on what was loaded, by calling `next` until it returns `None`.
    pub(crate) async fn activate(
        self: &Rc<Self>,
        next: impl Fn(&mut F::Machine, Now) -> Option<Vec<F::Action>>,
    ) {
        let mut has_more = true;
        while std::mem::take(&mut has_more) {
            self.step(|machine, now| {
                let actions = next(machine, now);
                has_more = actions.is_some();
                actions.unwrap_or_default()
            });
            runtime::yield_if_due().await;
        }
    }

    /// Accepts requests from now on, unless the coordinator has stopped during the load.
    pub(crate) fn serve(&self) {
        if self.state.get() == State::Loading {
            self.state.set(State::Serving);
        }
    }

    /// Wakes the state machine at its deadlines from now on.
    pub(crate) fn start_timer(self: &Rc<Self>) {
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            loop {
                driver.await_deadline().await;
                let _permit = driver.timer_lock.acquire(1).await;
                driver.step(F::expire);
                runtime::yield_if_due().await;
            }
        });
    }

    /// Waits for the deadline, and disarms the timer.
    async fn await_deadline(&self) {
        loop {
            let changed = self.deadline.changed();
            let Some(deadline) = self.deadline.get() else {
                changed.await;
                continue;
            };
            runtime::race(changed, runtime::sleep_until(deadline)).await;
            if self.deadline.get() == Some(deadline) && runtime::now() >= deadline {
                return self.deadline.set(None);
            }
        }
    }

    /// Runs `step` on the state machine, if there is one, and executes the resulting actions.
    pub(crate) fn step(self: &Rc<Self>, step: impl FnOnce(&mut F::Machine, Now) -> Vec<F::Action>) {
        let bounds = runtime::time_bounds();
        let now = Now {
            monotonic: runtime::now(),
            wall: bounds.latest,
            expiry: bounds.earliest,
        };
        let Some(actions) = self.machine_mut().map(|mut it| step(&mut it, now)) else {
            return;
        };
        F::execute(self, actions);
        // Most steps only postpone the deadline, so a later one is picked up when the timer fires.
        let wanted = self.machine().and_then(|it| F::deadline(&it));
        if wanted.is_some_and(|wanted| self.deadline.get().is_none_or(|armed| wanted < armed)) {
            self.deadline.set(wanted);
        }
    }

    /// Returns the ID of a new request. Its response is discarded if it has no waiter.
    pub(crate) fn add_request(&self, waiter: Option<F::Waiter>) -> u64 {
        let id = self.request_id_next.replace(self.request_id_next.get() + 1);
        self.waiters.borrow_mut().extend(waiter.map(|it| (id, it)));
        id
    }

    pub(crate) fn take_waiter(&self, request_id: u64) -> Option<F::Waiter> {
        self.waiters.borrow_mut().remove(&request_id)
    }

    /// Returns whether the partition still has this coordinator's leader epoch. An isolated node
    /// may have been replaced all the same.
    pub(crate) fn leads(&self) -> bool {
        self.partition.role() == Role::Leader(self.epoch)
    }

    pub(crate) fn state(&self) -> State {
        self.state.get()
    }

    pub(crate) fn machine(&self) -> Option<Ref<'_, F::Machine>> {
        Ref::filter_map(self.machine.borrow(), Option::as_ref).ok()
    }

    pub(crate) fn machine_mut(&self) -> Option<RefMut<'_, F::Machine>> {
        RefMut::filter_map(self.machine.borrow_mut(), Option::as_mut).ok()
    }
}
