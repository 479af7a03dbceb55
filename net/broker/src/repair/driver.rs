//! Repairs damaged logs from other replicas, and hands over their leadership meanwhile.
//!
//! One loop watches all damaged logs of a store, and another repairs them one at a time. A long repair
//! therefore delays no handover.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use controller::request::Resignation;
use runtime::{Queue, Watch, race};
use storage::{LogFault, RepairError, ShardStore};
use types::{Incarnation, Monotonic, Offset, TopicPartition};

use super::donors::{Donors, Purpose, awaits_recovery_election};
use super::handover::{Failure, Incident, Situation};
use super::loss;
use super::old_logs::check_old_logs;
use crate::causes::with_causes;
use crate::controller::ControllerClient;
use crate::mutants::{Mutant, is_on};
use crate::partition::{Listing, Partition, Role};
use crate::rpc::RpcClient;
use crate::shard::{GATHER_TIME, Shard};

/// The interval between checks of the logs that are known to be damaged.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time without progress after which an accepted loss is withdrawn, because its list may no
/// longer be true. `topic recover` has reported a failure by then.
const ACCEPTANCE_TIME: Duration = Duration::from_mins(1);

/// A damaged log.
struct Damaged {
    partition: Rc<Partition>,
    incident: RefCell<Incident>,
    /// The loss that an operator has accepted.
    accepted: RefCell<Option<Box<Listing>>>,
    accepted_until: Cell<Monotonic>,
    /// The log's fault after the last attempt. New damage does not wait for the backoff of the old.
    attempted: RefCell<Option<LogFault>>,
    /// The last failure reason that was logged.
    logged_reason: RefCell<String>,
}

impl Damaged {
    fn new(partition: Rc<Partition>) -> Rc<Self> {
        // Discard any stall left over from earlier damage.
        partition.take_stall();
        Rc::new(Self {
            partition,
            incident: RefCell::new(Incident::new(runtime::now())),
            accepted: RefCell::default(),
            accepted_until: Cell::default(),
            attempted: RefCell::default(),
            logged_reason: RefCell::default(),
        })
    }

    /// Takes the loss that an attempt may cause.
    fn take_accepted(&self, now: Monotonic) -> Option<Box<Listing>> {
        let mut accepted = self.accepted.take();
        if let Some(new) = self.partition.damage.accepted.take() {
            self.accepted_until.set(now.after(ACCEPTANCE_TIME));
            accepted = Some(new);
        }
        accepted.filter(|_| now < self.accepted_until.get())
    }

    fn is_due(&self) -> bool {
        runtime::now() >= self.incident.borrow().next_attempt
            || self.partition.damage.accepted.borrow().is_some()
            || *self.attempted.borrow() != self.partition.log().fault()
    }
}

struct Repairs {
    shard: Rc<Shard>,
    store: ShardStore,
    calls: Option<RpcClient>,
    damaged: RefCell<BTreeMap<Incarnation, Rc<Damaged>>>,
    /// Counts the checks, each of which may make an attempt due.
    checks: Watch<u64>,
}

/// Repairs a store's logs whenever damage is detected, until the store goes offline.
pub(crate) async fn repair_logs(
    shard: Rc<Shard>,
    controller: Rc<ControllerClient>,
    store: ShardStore,
) {
    let repairs = Repairs {
        calls: shard.dialer().map(|it| RpcClient::new(Rc::clone(it))),
        shard,
        store,
        damaged: RefCell::default(),
        checks: Watch::new(0),
    };
    race(repairs.watch(&controller), repairs.work()).await;
}

impl Repairs {
    async fn watch(&self, controller: &Rc<ControllerClient>) {
        while self.store.offline().is_none() {
            let faults_changed = self.store.faults_changed();
            let mut partitions = self.shard.walk();
            while let Some(partition) = partitions.next().await {
                if self.is_damaged(&partition) {
                    let mut damaged = self.damaged.borrow_mut();
                    let entry = damaged.entry(partition.log().id().incarnation);
                    entry.or_insert_with(|| Damaged::new(partition));
                }
                runtime::yield_if_due().await;
            }
            self.check(controller);
            let checking = async {
                while !self.damaged.borrow().is_empty() {
                    runtime::sleep(CHECK_INTERVAL).await;
                    self.check(controller);
                }
                std::future::pending::<()>().await;
            };
            race(faults_changed, checking).await;
        }
    }

    fn is_damaged(&self, partition: &Partition) -> bool {
        let log = self.store.log(partition.log().id().incarnation);
        log.is_some_and(|it| it.damaged_segment().is_some())
    }

    /// Forgets the logs that are intact again, including any consent to a loss.
    fn forget_repaired(&self) {
        self.damaged.borrow_mut().retain(|_, it| {
            let partition = &it.partition;
            let is_damaged = self.is_damaged(partition);
            if !is_damaged {
                partition.damage.is_awaited.set(false);
                partition.damage.is_reported.set(false);
                partition.damage.accepted.take();
            }
            is_damaged
        });
    }

    /// Decides for each damaged log whether it resigns, and what its clients get.
    fn check(&self, controller: &Rc<ControllerClient>) {
        self.forget_repaired();
        let image = self.shard.image();
        let now = runtime::now();
        let mut resignations = Vec::new();
        for damaged in self.damaged.borrow().values() {
            let partition = &damaged.partition;
            let entry = image.partition(partition.id());
            let situation = Situation {
                role: partition.role(),
                peers: entry.map_or(0, |it| {
                    it.isr().filter(|&it| it != self.shard.node()).count()
                }),
                is_awaited: partition.damage.is_awaited.get(),
            };
            let mut incident = damaged.incident.borrow_mut();
            resignations.extend(incident.poll(situation, now).map(|it| (partition.id(), it)));
            partition
                .damage
                .is_reported
                .set(incident.is_hopeless(situation, now));
        }
        if !resignations.is_empty() && !is_on(Mutant::DamagedLeaderStays) {
            let resigning = resign(Rc::clone(controller), resignations);
            self.shard.tasks.spawn(Queue::Latency, resigning);
        }
        self.checks.update(|count| *count += 1);
    }

    async fn work(&self) {
        loop {
            let seen = self.checks.get();
            let all: Vec<Rc<Damaged>> = self.damaged.borrow().values().cloned().collect();
            for damaged in all {
                if damaged.is_due() {
                    Box::pin(self.attempt(&damaged)).await;
                    damaged.attempted.replace(damaged.partition.log().fault());
                }
                runtime::yield_if_due().await;
            }
            self.forget_repaired();
            self.checks.wait_until(|&count| count != seen).await;
        }
    }

    /// Tries to repair each damaged segment of a log once.
    async fn attempt(&self, damaged: &Damaged) {
        let partition = &damaged.partition;
        let log = partition.log();
        // A damaged segment that is tiered is deleted instead.
        partition.wake_tiering();
        let began = runtime::now();
        let mut failure = Failure {
            stall: partition.take_stall(),
            ..Failure::default()
        };
        let mut accepted = damaged.take_accepted(began);
        let purpose = accepted
            .as_ref()
            .map_or(Purpose::Repair, |_| Purpose::Recovery);
        let mut donors = Donors::new(&self.shard, self.calls.as_ref(), log, purpose);
        donors.rotate(damaged.incident.borrow().failures);
        let mut reason = None;
        if let Some(listing) = &mut accepted {
            match self.confirm(listing, partition, &donors).await {
                Ok(confirmed) => {
                    donors.lost = confirmed;
                    log.accept_loss();
                }
                Err(error) => reason = log.damaged_segment().map(|it| (it, error)),
            }
        }
        // A recovery is exempt, because it would take a withheld copy for a lost one.
        let stalled = stalled_leadership(partition).filter(|_| purpose == Purpose::Repair);
        log.set_repairs_uncommitted(stalled.is_some());
        let find = async |from, until| {
            let found = donors.find(from, until).await;
            found.filter(|_| stalled.is_none_or(|it| it == partition.role()))
        };
        let mut segments = log.damaged_segments();
        if donors.is_empty() || self.must_stay_incomplete(partition) {
            segments.retain(|&it| log.is_loss_accepted(it));
        }
        let mut has_progressed = false;
        for segment in segments {
            let is_loss_accepted = log.is_loss_accepted(segment);
            match log.recover(segment, &find, &donors.lost).await {
                Ok(()) => {
                    has_progressed = true;
                    if !is_loss_accepted {
                        self.log_repair(partition.id(), segment);
                    }
                }
                Err(RepairError::InUse | RepairError::Changed) => {}
                Err(error) => {
                    failure.lacks_copy |= matches!(error, RepairError::NotFound { .. });
                    reason.get_or_insert_with(|| (segment, with_causes(&error)));
                }
            }
        }
        log.refuse_loss();
        damaged.accepted.replace(accepted);
        if let Some((segment, reason)) = reason {
            self.log_failure(damaged, segment, &reason);
        }
        let now = runtime::now();
        let mut incident = damaged.incident.borrow_mut();
        if has_progressed {
            incident.next_attempt = now;
            damaged.accepted_until.set(now.after(ACCEPTANCE_TIME));
            self.checks.update(|count| *count += 1);
        } else {
            failure.cost = now.since(began).saturating_sub(donors.wasted.get());
            incident.failed(failure, now);
        }
    }

    /// Returns the offsets to drop, or the reason why none may be dropped.
    async fn confirm(
        &self,
        listing: &mut Listing,
        partition: &Partition,
        donors: &Donors<'_>,
    ) -> Result<Vec<storage::Lost>, String> {
        let lost = loss::confirm(listing, partition.log(), donors).await;
        let lost = lost.map_err(|error| with_causes(&error))?;
        // The command of an earlier release asks for no list, which would have been refused.
        if !lost.is_empty() {
            check_old_logs(&self.shard, partition.id()).await?;
        }
        Ok(lost)
    }

    /// After a partial repair, such a log would win the election with records that no replica has.
    fn must_stay_incomplete(&self, partition: &Partition) -> bool {
        let log = partition.log();
        let image = self.shard.image();
        image
            .partition(partition.id())
            .is_some_and(awaits_recovery_election)
            && log.lost_suffix().is_some()
    }

    fn log_failure(&self, damaged: &Damaged, segment: Offset, reason: &str) {
        if damaged.logged_reason.replace(reason.to_owned()) != reason {
            let id = damaged.partition.id();
            let topic = self.shard.topic_name(id.topic);
            tracing::warn!(topic, partition = %id.partition, %segment, reason, "a damaged segment cannot be repaired yet");
        }
    }

    fn log_repair(&self, id: TopicPartition, segment: Offset) {
        let topic = self.shard.topic_name(id.topic);
        // The damage itself is logged after a short delay, and this message should follow it.
        self.shard.tasks.spawn(Queue::Background, async move {
            runtime::sleep(GATHER_TIME * 2).await;
            tracing::info!(topic, partition = %id.partition, %segment, "repaired a damaged segment with records of other replicas");
        });
    }
}

/// Returns the role of a leader whose high watermark may be waiting for its repair. The followers of a
/// compacted log do not start over, and so do not join the ISR, until it can read their offsets.
fn stalled_leadership(partition: &Partition) -> Option<Role> {
    let is_stalled = partition.role() != Role::Follower
        && partition.check_min_isr().is_err()
        && partition.log().may_be_compacted()
        && !is_on(Mutant::RepairAwaitsFollowers);
    is_stalled.then(|| partition.role())
}

/// Sends resignations to the controller. Callers repeat them for as long as the cause persists.
async fn resign(controller: Rc<ControllerClient>, partitions: Vec<(TopicPartition, Resignation)>) {
    let resigned = controller.with_lifecycle(|it| async move { it.resign(partitions).await });
    resigned.await;
}
