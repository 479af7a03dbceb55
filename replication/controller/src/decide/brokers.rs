//! Registers, fences and unregisters brokers, and updates their partitions accordingly. Also
//! allocates producer IDs to brokers and raises the metadata level that they use.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::limits::{
    BROKER_ENDPOINTS_MAX, BROKERS_MAX, CONFIG_VALUE_LENGTH_MAX, DATA_DIRS_MAX,
    PRODUCER_ID_BLOCK_LENGTH,
};
use types::{Incarnation, NodeId, TimestampMs};

use crate::decide::changes::Changes;
use crate::decide::configs::check_broker;
use crate::decide::defaults;
use crate::decide::draft::{Context, Draft, check_epoch};
use crate::decide::rollback::{
    record_restore, skip_epoch, skip_incarnations, skip_standalone_epochs,
};
use crate::error::DecideError;
use crate::image::{
    Broker, BrokerEpoch, COUNTER_MAX, Image, LEVEL_CLUSTER, LEVEL_DEDICATED_CONTROLLERS,
    LEVEL_NEWEST,
};
use crate::mutants::{self, Mutant};
use crate::record::{BrokerChanged, ProducerIdsAllocated, Record};
use crate::request::{
    BrokerStep, Decision, LogCondition, Mode, ProducerIdBlock, Registration, Reply, ReportedLogs,
};

/// Registers a broker with the next broker epoch. The cluster's first registration also sets the
/// metadata level.
///
/// If the broker has a log whose incarnation this controller never allocated, part of the metadata
/// log was lost. The counter skips past that incarnation so that it is not used twice.
pub(crate) fn register(
    context: &Context<'_>,
    registration: &Registration,
) -> Result<Decision, DecideError> {
    let image = context.image;
    let node = registration.node;
    check_size(image, registration)?;
    let current = image.broker(node);
    if let Some(broker) = current.filter(|broker| is_retry(broker, registration)) {
        return Ok(Decision {
            records: Vec::new(),
            reply: Reply::RegisterBroker(broker.epoch),
        });
    }
    check_replacement(current, registration)?;
    let mut draft = Draft::new(context);
    if image.level() == 0 {
        let level = LEVEL_NEWEST.min(registration.level_max);
        check_level(level, registration)?;
        draft.push(Record::LevelRaised { level });
    }
    let level = draft.image().level();
    check_level(level, registration)?;
    let epoch = BrokerEpoch(image.next_broker_epoch);
    let mut broker = new_broker(registration, epoch, context.now);
    let is_new_role = !current.is_some_and(Broker::is_dedicated_controller);
    if broker.is_dedicated_controller() && is_new_role && level < LEVEL_DEDICATED_CONTROLLERS {
        let level = LEVEL_DEDICATED_CONTROLLERS;
        check_level(level, registration)?;
        if let Some((node, other)) = image.brokers_below(level).find(|it| it.0 != node) {
            let newest = other.level_max;
            return Err(DecideError::LevelUnsupportedByBroker { node, newest });
        }
        draft.push(Record::LevelRaised { level });
    }
    let standalone = registration.standalone.filter(|_| current.is_some());
    if let Some((in_logs, previous)) = standalone.and_then(|it| it.epochs_above).zip(current) {
        skip_standalone_epochs(&mut draft, in_logs, previous.registered_at, context.now);
    }
    if draft.image().level() < LEVEL_CLUSTER && !mutants::is_on(Mutant::LevelIgnored) {
        if image.brokers().any(|(other, _)| other != node) {
            let (have, want) = (level, LEVEL_CLUSTER);
            return Err(DecideError::LevelTooLow { have, want });
        }
        broker = broker.at_level_1();
        draft.push(registered(node, broker));
    } else {
        if let Some(epoch) = registration.undone_epoch {
            skip_epoch(&mut draft, epoch);
        }
        let mut records = restart(draft.image(), registration).into_records();
        records.push(registered(node, broker));
        draft.push_independent(records);
    }
    if registration.is_copy && standalone.is_some() {
        record_restore(&mut draft, context.now);
    }
    if let Some(next) = incarnation_after(image, registration.newest_log) {
        draft.push(Record::IncarnationsSkipped { next });
    }
    // This jump comes last, because the incarnations after the newest log may be in use too.
    if let Some(standalone) = standalone {
        skip_incarnations(&mut draft, standalone.random);
    }
    defaults::register(context, &mut draft, registration);
    Ok(draft.finish(Mode::Commit, Reply::RegisterBroker(epoch)))
}

fn new_broker(registration: &Registration, epoch: BrokerEpoch, now: TimestampMs) -> Broker {
    Broker {
        epoch,
        registered_at: now,
        run: registration.run,
        rack: registration.rack.clone(),
        endpoints: registration.endpoints.clone(),
        internal_endpoints: registration.internal_endpoints.clone(),
        directories: registration.directories.clone(),
        level_max: registration.level_max,
        is_fenced: registration.is_fenced,
        is_shutting_down: false,
    }
}

/// Returns the incarnation after a broker's newest log, if the counter has not reached it.
fn incarnation_after(image: &Image, newest_log: Option<Incarnation>) -> Option<Incarnation> {
    let next = newest_log?.0.checked_add(1)?;
    let is_ahead = (image.next_incarnation + 1..COUNTER_MAX).contains(&next);
    is_ahead.then_some(Incarnation(next))
}

fn registered(node: NodeId, broker: Broker) -> Record {
    let broker = Arc::new(broker);
    Record::BrokerRegistered { node, broker }
}

fn check_size(image: &Image, registration: &Registration) -> Result<(), DecideError> {
    let too_large = |max| Err(DecideError::RegistrationTooLarge { max });
    let endpoints = [&registration.endpoints, &registration.internal_endpoints];
    if endpoints.iter().any(|it| it.len() > BROKER_ENDPOINTS_MAX) {
        return too_large(BROKER_ENDPOINTS_MAX);
    }
    let strings = endpoints.into_iter().flatten();
    let strings = strings.flat_map(|it| [&it.listener, &it.host]);
    let longest = strings.chain(&registration.rack).map(String::len).max();
    let max = CONFIG_VALUE_LENGTH_MAX;
    if let Some(length) = longest.filter(|&length| length > max) {
        return Err(DecideError::RegistrationTextTooLong { length, max });
    }
    if registration.directories.len() > DATA_DIRS_MAX {
        return too_large(DATA_DIRS_MAX);
    }
    if image.broker(registration.node).is_none() && image.brokers().count() >= BROKERS_MAX {
        return too_large(BROKERS_MAX);
    }
    Ok(())
}

fn check_level(level: u16, registration: &Registration) -> Result<(), DecideError> {
    let (node, newest) = (registration.node, registration.level_max);
    if newest == 0 || newest < level {
        return Err(DecideError::LevelUnsupportedByBroker { node, newest });
    }
    Ok(())
}

/// Returns whether the same process is retrying a registration whose response was lost.
fn is_retry(current: &Broker, registration: &Registration) -> bool {
    current.level_max >= LEVEL_CLUSTER && current.run == registration.run
}

/// Checks that a registration may replace the current one. A later process on the same disk always
/// may. A process on a different disk must wait until the current broker is fenced.
fn check_replacement(
    current: Option<&Broker>,
    registration: &Registration,
) -> Result<(), DecideError> {
    let node = registration.node;
    let epoch = current.map(|broker| broker.epoch);
    let stale = DecideError::StaleBrokerEpoch {
        node,
        current: epoch,
    };
    if registration.replaces != epoch && !mutants::is_on(Mutant::RegistrationReplacesAny) {
        return Err(stale);
    }
    // A level 1 registration does not identify the process.
    let Some(current) = current.filter(|broker| broker.level_max >= LEVEL_CLUSTER) else {
        return Ok(());
    };
    let (before, after) = (&current.directories, &registration.directories);
    if !before.is_empty() && before.first() != after.first() {
        return if current.is_fenced {
            Ok(())
        } else {
            Err(DecideError::DuplicateBroker { node })
        };
    }
    let is_later = registration.run.generation > current.run.generation;
    // A standalone run cannot outlive the next start on its metadata, and its registration is never
    // delayed. Its generation can be ahead of a data directory that comes from an older backup.
    let was_standalone =
        before.is_empty() && (registration.standalone.is_some() || !after.is_empty());
    if is_later || was_standalone || mutants::is_on(Mutant::OlderRunRegisters) {
        Ok(())
    } else {
        Err(stale)
    }
}

/// Ends the leaderships of the broker's previous process and updates each replica according to the
/// condition of its log.
fn restart<'a>(image: &'a Image, registration: &Registration) -> Changes<'a> {
    let node = registration.node;
    let conditions = Conditions::new(image.broker(node), registration);
    Changes::of_broker(image, (node, !registration.is_fenced), |change, replica| {
        change.end_leadership(node);
        // In undone changes, a sole replica may have had followers in its epoch. A log with an undone
        // epoch can be compared only with a leader in a later one.
        let epoch = change.next.leader_epoch;
        let is_skipped = image.leader_epoch_after(epoch) > epoch.next();
        if (is_skipped && change.next.leader == Some(node)) || registration.undone_epoch.is_some() {
            change.renew_epoch();
        }
        // If these brokers stayed in the ISR, they would be assumed to keep committing records, and
        // this replica would lose its eligibility.
        for &other in &registration.restarting {
            change.mark_unverified(other);
        }
        change.set_log_condition(node, conditions.of(replica.incarnation));
        if registration.is_copy {
            change.resume_from_copy(node);
        }
    })
}

/// The log conditions that a starting broker reports, checked against its previous registration.
struct Conditions<'a> {
    reported: &'a ReportedLogs,
    others: LogCondition,
    /// Whether all of the previous data directories are gone.
    is_replaced: bool,
    may_be_restored: bool,
    recent: &'a BTreeSet<Incarnation>,
}

impl<'a> Conditions<'a> {
    fn new(current: Option<&Broker>, registration: &'a Registration) -> Self {
        let before: BTreeSet<_> = current.iter().flat_map(|it| &it.directories).collect();
        let after: BTreeSet<_> = registration.directories.iter().collect();
        // There is nothing to compare if the previous registration listed no directories.
        let is_known = !before.is_empty() && !mutants::is_on(Mutant::ReplacedDirectoryCounts);
        let reported = &registration.logs;
        let others = match reported.others {
            LogCondition::Intact if is_known && before != after => LogCondition::Lost,
            others => others,
        };
        Self {
            reported,
            others,
            is_replaced: is_known && before.is_disjoint(&after),
            may_be_restored: registration.may_be_restored(current),
            recent: &registration.recent_logs,
        }
    }

    fn of(&self, log: Incarnation) -> LogCondition {
        let listed = self.reported.listed.get(&log);
        match listed.copied().unwrap_or(self.others) {
            LogCondition::Intact | LogCondition::Unsynced if self.is_replaced => LogCondition::Lost,
            LogCondition::Intact if self.may_be_restored && !self.recent.contains(&log) => {
                LogCondition::Unsynced
            }
            condition => condition,
        }
    }
}

/// Fences, unfences or shuts down a broker. A transition that no longer applies is a no-op.
pub(crate) fn change(
    context: &Context<'_>,
    (node, epoch): (NodeId, BrokerEpoch),
    step: BrokerStep,
) -> Result<Decision, DecideError> {
    let broker = check_epoch(context.image, node, epoch)?;
    let mut next = BrokerChanged {
        node,
        epoch,
        is_fenced: broker.is_fenced,
        is_shutting_down: broker.is_shutting_down,
    };
    match step {
        BrokerStep::Fence => next.is_fenced = true,
        BrokerStep::Unfence => next.is_fenced &= broker.is_shutting_down,
        BrokerStep::ShutDown => next.is_shutting_down |= !broker.is_fenced,
    }
    let mut draft = Draft::new(context);
    let before = (broker.is_fenced, broker.is_shutting_down);
    if before != (next.is_fenced, next.is_shutting_down) {
        let is_active = !next.is_fenced && !next.is_shutting_down;
        let changes = Changes::of_broker(context.image, (node, is_active), |_, _| {});
        let mut records = changes.into_records();
        records.push(Record::BrokerChanged(next));
        draft.push_independent(records);
    }
    Ok(draft.finish(Mode::Commit, Reply::ChangeBroker))
}

/// Marks replicas as offline after their data directory has failed.
pub(crate) fn take_offline(
    context: &Context<'_>,
    (node, epoch): (NodeId, BrokerEpoch),
    logs: &BTreeSet<Incarnation>,
) -> Result<Decision, DecideError> {
    let broker = check_epoch(context.image, node, epoch)?;
    let changes = Changes::of_broker(
        context.image,
        (node, broker.is_active()),
        |change, replica| {
            if logs.contains(&replica.incarnation) {
                change.set_log_condition(node, LogCondition::Offline);
            }
        },
    );
    Ok(changes.commit(context, Reply::TakeOffline))
}

/// Removes a fenced broker. If a broker with the same ID registers later, it is treated as new, and
/// the logs on its disks do not make it eligible for leadership.
pub(crate) fn unregister(context: &Context<'_>, node: NodeId) -> Result<Decision, DecideError> {
    let broker = context.image.broker(node);
    let broker = broker.ok_or(DecideError::BrokerNotRegistered { node })?;
    if !broker.is_fenced {
        return Err(DecideError::BrokerRunning { node });
    }
    let changes = Changes::of_broker(context.image, (node, false), |change, _| {
        change.set_log_condition(node, LogCondition::Lost);
    });
    let epoch = broker.epoch;
    let mut draft = Draft::new(context);
    let mut records = changes.into_records();
    records.push(Record::BrokerUnregistered { node, epoch });
    draft.push_independent(records);
    defaults::update(context, &mut draft);
    Ok(draft.finish(Mode::Commit, Reply::UnregisterBroker))
}

/// Allocates the next block of producer IDs. The record is durable before the broker sees the
/// block, so a crash may waste a block but never reuses one.
pub(crate) fn allocate_producer_ids(
    context: &Context<'_>,
    node: NodeId,
) -> Result<Decision, DecideError> {
    check_broker(context.image, node)?;
    let first = context.image.next_producer_id();
    let count = PRODUCER_ID_BLOCK_LENGTH;
    if first.0.checked_add(i64::from(count)).is_none() {
        return Err(DecideError::ProducerIdsExhausted { next: first });
    }
    let mut draft = Draft::new(context);
    draft.push(Record::ProducerIdsAllocated(ProducerIdsAllocated {
        node,
        first,
        count,
    }));
    let block = ProducerIdBlock { first, count };
    Ok(draft.finish(Mode::Commit, Reply::AllocateProducerIds(block)))
}

/// Raises the metadata level if all registered brokers support it. Requesting the current level is
/// a no-op.
pub(crate) fn update_level(
    context: &Context<'_>,
    level: i16,
    mode: Mode,
) -> Result<Decision, DecideError> {
    let (have, newest) = (context.image.level(), LEVEL_NEWEST);
    let wanted = u16::try_from(level).ok().filter(|&it| it <= newest);
    let wanted = wanted.ok_or(DecideError::LevelUnsupported { level, newest })?;
    if wanted < have {
        return Err(DecideError::LevelLowered { have, level });
    }
    let mut draft = Draft::new(context);
    if wanted > have {
        if let Some((node, broker)) = context.image.brokers_below(wanted).next() {
            let newest = broker.level_max;
            return Err(DecideError::LevelUnsupportedByBroker { node, newest });
        }
        draft.push(Record::LevelRaised { level: wanted });
    }
    Ok(draft.finish(mode, Reply::UpdateFeatures))
}
