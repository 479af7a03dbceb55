//! Asks the other replicas of a partition for the batches that this one cannot read, and accepts
//! only those of its own history.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use controller::image::{self, Broker, ReplicaState};
use record::{BatchHeader, Batches};
use storage::{EpochBounds, FoundBatches, Log, Lost, loss_batch};
use types::{LeaderEpoch, NodeId, Offset, TimestampMs, TopicPartition};
use wire::cluster::calls::{self, ReadBatches};

use crate::mutants::{Mutant, is_on};
use crate::partition::Offer;
use crate::rpc::{CallError, RpcClient};
use crate::shard::Shard;

/// The timeout for reading batches from another node.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason with which releases up to 0.6.0 refuse a range that they do not have in full.
const EARLIER_REFUSAL: &str = "this node does not have the records";

/// A replica that cannot tell now whether it has some records.
#[derive(Debug, thiserror::Error)]
#[error("broker {node} may have the records from offset {from} on")]
pub(crate) struct Unavailable {
    node: NodeId,
    from: Offset,
    source: CallError,
}

/// What a replica, or all of them, can supply at the beginning of a range.
pub(super) enum Supply {
    Batches(FoundBatches),
    /// One batch that lacks records which abandoned ones may have replaced. Its offsets count as
    /// lost, although a recovery keeps what is left.
    Remnant(FoundBatches),
    Nothing(Lost),
}

/// The purpose for which batches are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Repair,
    /// The records are dropped unless a replica supplies them.
    Recovery,
}

/// What is known about another replica's batches before their epochs are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trust {
    /// Both logs match the leader's.
    Matching,
    /// They are committed, and no unclean election has happened without that replica.
    Committed,
    /// They were committed before the unclean election that began this epoch.
    CommittedBefore(LeaderEpoch),
    Unknown,
}

impl Trust {
    /// Returns whether a batch belongs to the local history, or `None` if only a later one can tell.
    fn judge(self, epoch: LeaderEpoch, bounds: EpochBounds) -> Option<bool> {
        match self {
            Self::Matching => Some(true),
            _ if !(bounds.lowest..=bounds.highest).contains(&epoch) => Some(false),
            Self::Committed => Some(true),
            Self::CommittedBefore(election) if bounds.precedes(election) => Some(true),
            // The leader that wrote the batch has also written a later record of the local log.
            Self::CommittedBefore(_) | Self::Unknown => (epoch == bounds.highest).then_some(true),
        }
    }
}

/// The other replicas of a log, for one attempt.
pub(super) struct Donors<'a> {
    shard: &'a Shard,
    calls: Option<&'a RpcClient>,
    log: &'a Log,
    purpose: Purpose,
    /// The replicas on active brokers, with ISR members first.
    active: Vec<NodeId>,
    /// The index of the one to ask first.
    first: Cell<usize>,
    /// Whether no replica was a good choice, after which the attempt stays with one of them.
    is_settled: Cell<bool>,
    /// Whether the replicas must read their damage again, and report where it ends.
    reads_again: Cell<bool>,
    /// The last response of each replica whose gaps divide it into many offers, with its first offset.
    divided: RefCell<BTreeMap<NodeId, (Offset, FoundBatches)>>,
    /// The offsets whose loss the operator has accepted, in order.
    pub(super) lost: Vec<Lost>,
    /// The time that was spent on calls that have failed.
    pub(super) wasted: Cell<Duration>,
}

impl<'a> Donors<'a> {
    pub(super) fn new(
        shard: &'a Shard,
        calls: Option<&'a RpcClient>,
        log: &'a Log,
        purpose: Purpose,
    ) -> Self {
        let mut active = other_replicas(shard, log);
        active.retain(|&node| shard.image().broker(node).is_some_and(Broker::is_active));
        Self {
            shard,
            calls,
            log,
            purpose,
            active,
            first: Cell::new(0),
            is_settled: Cell::new(false),
            reads_again: Cell::new(false),
            divided: RefCell::default(),
            lost: Vec::new(),
            wasted: Cell::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    /// Makes each attempt begin with another replica, because the log may reject the batches of one.
    pub(super) fn rotate(&self, attempt: usize) {
        self.first.set(attempt);
    }

    /// Returns the first batches of a range from any replica that can supply them.
    pub(super) async fn find(&self, from: Offset, until: Offset) -> Option<FoundBatches> {
        let mut fallback = None;
        let mut has_remnant = false;
        let mut is_any_silent = self.active.len() < other_replicas(self.shard, self.log).len();
        for step in 0..self.active.len() {
            let index = (self.first.get() + step) % self.active.len();
            let asked = Box::pin(self.ask(self.active[index], from, until)).await;
            is_any_silent |= asked.is_err();
            has_remnant |= matches!(asked, Ok(Supply::Remnant(_))) && self.is_listed(from);
            let Ok(Supply::Batches(found)) = asked else {
                continue;
            };
            if self.is_good_choice(&found, from, until) {
                self.first.set(index);
                return Some(found);
            }
            fallback.get_or_insert((index, found));
            if self.is_settled.get() {
                break;
            }
        }
        if is_any_silent {
            // That replica may have the records or their tombstones, so this attempt must lose neither.
            self.log.refuse_loss();
        }
        if let Some((index, found)) = fallback {
            self.first.set(index);
            self.is_settled.set(self.log.config().compaction.is_some());
            if !self.is_dropped(&found.batches) {
                return Some(found);
            }
        } else if !has_remnant {
            return None;
        }
        // An empty batch or a remnant drops records too, so it needs the same evidence as a recovery.
        self.reads_again.set(true);
        if !is_any_silent
            && let Ok(Supply::Batches(found) | Supply::Remnant(found)) =
                Box::pin(self.ask_all(from, until)).await
        {
            return Some(found);
        }
        self.log.refuse_loss();
        None
    }

    fn is_listed(&self, offset: Offset) -> bool {
        let index = self.lost.partition_point(|it| it.offsets.end <= offset);
        self.lost
            .get(index)
            .is_some_and(|it| it.offsets.contains(&offset))
    }

    /// Another replica may have compacted more like this one, or have records that one has dropped.
    fn is_good_choice(&self, found: &FoundBatches, from: Offset, until: Offset) -> bool {
        !self.is_dropped(&found.batches) && self.log.is_compacted_alike(found, from, until)
    }

    /// Returns whether a recovery has put the first batch in the place of lost records.
    fn is_dropped(&self, batches: &[u8]) -> bool {
        // A batch that compaction has emptied keeps its timestamp.
        BatchHeader::read(batches).is_ok_and(|it| {
            it.record_count() == 0
                && (self.log.config().compaction.is_none()
                    || it.max_timestamp() == TimestampMs::NONE)
        })
    }

    /// Like [`Self::find`], but offsets count as lost only if every replica has said that it lacks them.
    pub(super) async fn ask_all(&self, from: Offset, until: Offset) -> Result<Supply, Unavailable> {
        let mut lost = Lost {
            offsets: from..until,
            epoch_min: LeaderEpoch::ZERO,
        };
        let mut failure = None;
        let mut dropped = None;
        let mut remnants = Vec::new();
        for node in other_replicas(self.shard, self.log) {
            match Box::pin(self.ask(node, from, until)).await {
                Ok(Supply::Batches(found)) if self.is_dropped(&found.batches) => {
                    let end = first_batch(&found).map_or(until, |it| it.1);
                    lost.offsets.end = lost.offsets.end.min(end.max(from.advance(1)));
                    dropped.get_or_insert(found);
                }
                Ok(Supply::Batches(found)) => return Ok(Supply::Batches(found)),
                Ok(Supply::Remnant(found)) => remnants.push(found),
                Ok(Supply::Nothing(theirs)) => {
                    lost.offsets.end = lost.offsets.end.min(theirs.offsets.end);
                    lost.epoch_min = lost.epoch_min.max(theirs.epoch_min);
                }
                Err(source) => failure = Some(Unavailable { node, from, source }),
            }
        }
        let remnant = remnants.into_iter().max_by_key(|it| it.batches.len());
        match (failure, remnant, dropped) {
            (Some(failure), ..) => Err(failure),
            (None, Some(found), _) => Ok(Supply::Remnant(found)),
            (None, None, Some(found)) => Ok(Supply::Batches(limit_drop(found, lost.offsets))),
            (None, None, None) => Ok(Supply::Nothing(lost)),
        }
    }

    async fn ask(&self, node: NodeId, from: Offset, until: Offset) -> Result<Supply, CallError> {
        if let Some((first, found)) = self.divided.borrow().get(&node)
            && (*first..found.next).contains(&from)
        {
            return Ok(before_removals(found, from..until, self.purpose));
        }
        // The donor may still truncate whatever is committed only during the call.
        let high_watermark = self.log.positions().high_watermark;
        let (offer, reached) = match self.call(node, from, until).await? {
            Some(response) => response,
            None => (self.ask_earlier_release(node, from, until).await?, None),
        };
        let bounds = self.log.epoch_bounds(from);
        let is_committed = matches!(offer, Offer::Committed(_));
        let found = match offer {
            Offer::Committed(found) | Offer::Unconfirmed(found) => found,
            Offer::Absent(next, epoch) => return Ok(nothing(from..next, Some(epoch), bounds)),
        };
        let (trust, missed) = {
            let image = self.shard.image();
            let entry = image
                .partition(self.log.id().partition)
                .ok_or(CallError::Lost)?;
            let missed = missed_election(entry, node, reached);
            let current = Some(entry.leader_epoch);
            let are_current = reached == current && Some(self.log.latest_epoch()) == current;
            let are_in_sync = is_in_sync(entry, node) && is_in_sync(entry, self.shard.node());
            let is_vouched = found.next <= high_watermark
                && has_our_commits(entry, node, self.shard.node(), self.log.latest_epoch());
            // A follower's metadata may be behind its high watermark, so it still compares epochs.
            let is_committed =
                is_committed || (is_vouched && entry.leader == Some(self.shard.node()));
            let trust = match missed {
                _ if is_on(Mutant::OtherHistoryCopied) => Trust::Matching,
                _ if are_current || (are_in_sync && is_committed) => Trust::Matching,
                None if is_committed || is_vouched => Trust::Committed,
                // The alternative is to drop records that were acknowledged at these offsets.
                Some(epoch) if is_committed && self.purpose == Purpose::Recovery => {
                    Trust::CommittedBefore(epoch)
                }
                _ => Trust::Unknown,
            };
            (trust, missed)
        };
        let mut own = self.own_prefix(&found, from, trust);
        if own.is_none() && bounds.known_at > from && self.agrees_at(node, bounds.known_at).await? {
            own = self.own_prefix(&found, from, Trust::Committed);
        }
        let may_lack_values =
            missed.is_some() && self.log.may_be_compacted() && !is_on(Mutant::AbandonedGapCopied);
        Ok(match own {
            Some(own) if may_lack_values => {
                let supply = before_removals(&own, from..until, self.purpose);
                self.divided.borrow_mut().insert(node, (from, own));
                supply
            }
            Some(own) => Supply::Batches(own),
            // With an earlier epoch in the empty batch, that replica would keep its abandoned records.
            None => nothing(from..found.next, missed, bounds),
        })
    }

    /// Returns the leading batches that belong to the local history, if there are any.
    fn own_prefix(&self, found: &FoundBatches, from: Offset, trust: Trust) -> Option<FoundBatches> {
        let mut size = 0;
        let mut next = from;
        let mut batches = Batches::new(&found.batches);
        while let Some(Ok(batch)) = batches.next() {
            if size > 0 && self.is_dropped(batch.bytes()) {
                // The other replicas must be asked for these offsets first.
                break;
            }
            let header = batch.header();
            let first = header.base_offset();
            let epoch = header
                .leader_epoch()
                .filter(|&it| it <= self.log.latest_epoch());
            let Some(epoch) = epoch.filter(|_| first < self.log.positions().end) else {
                break;
            };
            match trust.judge(epoch, self.log.epoch_bounds(first.max(from))) {
                Some(true) => {
                    size = batches.position();
                    next = first.advance(u32::try_from(header.last_offset_delta()).ok()? + 1);
                }
                Some(false) => break,
                None => {}
            }
        }
        // A gap has no epoch that could prove it.
        if size == found.batches.len() && matches!(trust, Trust::Matching | Trust::Committed) {
            next = found.next;
        }
        (next > from).then(|| FoundBatches {
            batches: found.batches.slice(..size),
            next,
            tombstones_removed: found.tombstones_removed,
        })
    }

    /// Returns whether a replica has the local epoch at an offset, and so the same earlier records.
    async fn agrees_at(&self, node: NodeId, offset: Offset) -> Result<bool, CallError> {
        Ok(match self.call(node, offset, offset.advance(1)).await? {
            Some((Offer::Committed(found) | Offer::Unconfirmed(found), _)) => {
                self.own_prefix(&found, offset, Trust::Unknown).is_some()
            }
            Some((Offer::Absent(..), _)) | None => false,
        })
    }

    /// Finds out which part of a range a release up to 0.6.0 has, by asking for smaller ones.
    async fn ask_earlier_release(
        &self,
        node: NodeId,
        from: Offset,
        until: Offset,
    ) -> Result<Offer, CallError> {
        let Some((first, _)) = self.call(node, from, from.advance(1)).await? else {
            // It also refuses if a read fails, or if its high watermark lags.
            let reason = "its release cannot confirm a loss, so upgrade it".to_owned();
            return Err(CallError::Refused { reason });
        };
        let mut count = u32::try_from(until.get() - from.get()).unwrap_or(u32::MAX) / 2;
        while count > 1 {
            if let Some((offer, _)) = self.call(node, from, from.advance(count)).await? {
                return Ok(offer);
            }
            count /= 2;
        }
        Ok(first)
    }

    async fn call(
        &self,
        node: NodeId,
        from: Offset,
        until: Offset,
    ) -> Result<Option<(Offer, Option<LeaderEpoch>)>, CallError> {
        let request = ReadBatches {
            reads_again: self.reads_again.get() || self.purpose == Purpose::Recovery,
            ..batches_request(self.log.id().partition, from..until)
        };
        let calls = self.calls.ok_or(CallError::Lost)?;
        let began = runtime::now();
        let offered = request_offer(calls, node, &request).await;
        offered.inspect_err(|_| self.wasted.update(|sum| sum + runtime::now().since(began)))
    }
}

/// Returns the request for whatever a replica has at the beginning of a range.
pub(super) fn batches_request(id: TopicPartition, offsets: Range<Offset>) -> ReadBatches {
    ReadBatches {
        topic_id: id.topic,
        partition: id.partition.get(),
        from: offsets.start.get(),
        until: offsets.end.get(),
        accepts_part: true,
        reads_again: false,
        whole_blocks: false,
    }
}

/// Returns a replica's offer and its latest epoch, or `None` if an earlier release refuses.
pub(super) async fn request_offer(
    calls: &RpcClient,
    node: NodeId,
    request: &ReadBatches,
) -> Result<Option<(Offer, Option<LeaderEpoch>)>, CallError> {
    match Box::pin(calls.call(node, request, READ_TIMEOUT)).await {
        Ok(response) => {
            let reached = LeaderEpoch::new(response.reached_epoch);
            let offer = Offset::new(request.from).and_then(|it| offer_from_wire(response, it));
            Ok(Some((offer.ok_or(CallError::Malformed)?, reached)))
        }
        Err(CallError::Refused { reason }) if reason == EARLIER_REFUSAL => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns a replica's batches in a range, up to where its compaction has first removed records,
/// because abandoned records may have replaced them.
fn before_removals(found: &FoundBatches, offsets: Range<Offset>, purpose: Purpose) -> Supply {
    let Range { start, end } = offsets;
    let part = |bytes: Range<usize>, next| FoundBatches {
        batches: found.batches.slice(bytes),
        next,
        tombstones_removed: found.tombstones_removed,
    };
    let mut bytes = 0..0;
    let mut next = start;
    let mut absent_until = found.next;
    let mut batches = Batches::new(&found.batches);
    while let Some(Ok(batch)) = batches.next() {
        let header = batch.header();
        let first = header.base_offset();
        let after = first.advance(header.last_offset_delta().unsigned_abs() + 1);
        if after <= start {
            bytes = batches.position()..batches.position();
            continue;
        }
        if first > next || first >= end {
            absent_until = first;
            break;
        }
        if header.record_count() <= header.last_offset_delta() {
            if next == start && header.record_count() > 0 && purpose == Purpose::Recovery {
                return Supply::Remnant(part(bytes.start..batches.position(), after));
            }
            absent_until = after;
            break;
        }
        bytes.end = batches.position();
        next = after;
    }
    if next > start {
        return Supply::Batches(part(bytes, next));
    }
    Supply::Nothing(Lost {
        offsets: start..absent_until.min(end),
        epoch_min: LeaderEpoch::ZERO,
    })
}

/// Gives lost offsets an epoch, unless the local history rules it out. Replicas whose empty batches
/// had different epochs would take their logs for diverged.
fn nothing(offsets: Range<Offset>, epoch: Option<LeaderEpoch>, bounds: EpochBounds) -> Supply {
    let epoch = epoch.filter(|&it| !bounds.precedes(it));
    Supply::Nothing(Lost {
        offsets,
        epoch_min: epoch.unwrap_or(LeaderEpoch::ZERO),
    })
}

/// Returns the epoch and the end offset of the first batch.
fn first_batch(found: &FoundBatches) -> Option<(LeaderEpoch, Offset)> {
    let header = BatchHeader::read(&found.batches).ok()?;
    let count = u32::try_from(header.last_offset_delta()).ok()? + 1;
    Some((header.leader_epoch()?, header.base_offset().advance(count)))
}

/// Shortens a leading empty batch to the offsets that every replica lacks.
fn limit_drop(found: FoundBatches, lost: Range<Offset>) -> FoundBatches {
    let count = u32::try_from(lost.end.get() - lost.start.get());
    match (first_batch(&found), count) {
        (Some((epoch, end)), Ok(count)) if end > lost.end => FoundBatches {
            batches: loss_batch(lost.start, count, epoch),
            next: lost.end,
            ..found
        },
        _ => found,
    }
}

/// Returns whether a donor has all that the local replica has committed. One that may be elected does,
/// unless an unclean election has abandoned the local history, which has `reached` some epoch.
fn has_our_commits(
    entry: &image::Partition,
    donor: NodeId,
    local: NodeId,
    reached: LeaderEpoch,
) -> bool {
    (entry.replica(donor)).is_some_and(|it| it.state >= ReplicaState::Eligible)
        && missed_election(entry, local, Some(reached)).is_none()
        && !awaits_recovery_election(entry)
}

/// Lists the other replicas of a log, with ISR members first.
fn other_replicas(shard: &Shard, log: &Log) -> Vec<NodeId> {
    let image = shard.image();
    let entry = image.partition(log.id().partition);
    let mut others: Vec<_> = entry.into_iter().flat_map(|it| &it.replicas).collect();
    others.retain(|it| it.node != shard.node());
    others.sort_by_key(|it| it.state != ReplicaState::InSync);
    others.into_iter().map(|it| it.node).collect()
}

fn is_in_sync(entry: &image::Partition, node: NodeId) -> bool {
    entry.isr().any(|it| it == node)
}

/// Returns the epoch of an unclean election since which a replica is not known to have matched.
fn missed_election(
    entry: &image::Partition,
    node: NodeId,
    reached: Option<LeaderEpoch>,
) -> Option<LeaderEpoch> {
    let has_matched = is_in_sync(entry, node) || reached >= entry.unclean_epoch;
    entry
        .unclean_epoch
        .filter(|_| !has_matched && !awaits_recovery_election(entry))
}

/// Returns whether the quorum was recovered, and no history has been chosen yet.
pub(super) fn awaits_recovery_election(entry: &image::Partition) -> bool {
    entry.leader.is_none() && entry.unclean_epoch == Some(entry.leader_epoch)
}

pub(crate) fn offer_to_wire(offer: Offer, reached: LeaderEpoch) -> calls::FoundBatches {
    let with = |outcome, found: FoundBatches| calls::FoundBatches {
        batches: found.batches,
        next: found.next.get(),
        tombstones_removed: found.tombstones_removed.get(),
        outcome,
        reached_epoch: reached.get(),
        absent_epoch: 0,
    };
    match offer {
        Offer::Committed(found) => with(calls::FoundBatches::COMMITTED, found),
        Offer::Unconfirmed(found) => with(calls::FoundBatches::UNCONFIRMED, found),
        Offer::Absent(next, epoch) => calls::FoundBatches {
            absent_epoch: epoch.get(),
            next: next.get(),
            outcome: calls::FoundBatches::ABSENT,
            ..Default::default()
        },
    }
}

fn offer_from_wire(response: calls::FoundBatches, from: Offset) -> Option<Offer> {
    let found = FoundBatches {
        batches: response.batches,
        next: Offset::new(response.next).filter(|&it| it > from)?,
        tombstones_removed: Offset::new(response.tombstones_removed)?,
    };
    match response.outcome {
        calls::FoundBatches::COMMITTED => Some(Offer::Committed(found)),
        calls::FoundBatches::UNCONFIRMED => Some(Offer::Unconfirmed(found)),
        calls::FoundBatches::ABSENT => Some(Offer::Absent(
            found.next,
            LeaderEpoch::new(response.absent_epoch)?,
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use types::{Incarnation, PartitionEpoch};

    use super::*;

    #[test]
    fn an_empty_batch_is_copied_only_up_to_where_another_replica_may_have_records() {
        let at = |offset| Offset::ZERO.advance(offset);
        let empty = |first, next| FoundBatches {
            batches: loss_batch(at(first), next - first, LeaderEpoch::new(3).unwrap()),
            next: at(next),
            tombstones_removed: Offset::ZERO,
        };
        assert_eq!(limit_drop(empty(4, 9), at(5)..at(7)), empty(5, 7));
        assert_eq!(limit_drop(empty(4, 9), at(4)..at(9)), empty(4, 9));
    }

    #[test]
    fn an_eligible_replica_has_the_commits_of_any_other_that_has_missed_no_unclean_election() {
        let epoch = |number| LeaderEpoch::new(number).unwrap();
        for (state, unclean, wanted) in [
            (ReplicaState::Eligible, 4, true),
            (ReplicaState::Eligible, 5, false),
            (ReplicaState::Eligible, 6, false),
            (ReplicaState::LastKnownEligible, 4, false),
        ] {
            let entry = image::Partition {
                leader: None,
                leader_epoch: epoch(6),
                partition_epoch: PartitionEpoch(0),
                unclean_epoch: Some(epoch(unclean)),
                replicas: vec![image::Replica {
                    node: NodeId(1),
                    incarnation: Incarnation(1),
                    state,
                    is_offline: false,
                    reassignment: None,
                }],
            };
            let found = has_our_commits(&entry, NodeId(1), NodeId(2), epoch(4));
            assert_eq!(found, wanted, "{state:?}, {unclean}");
        }
    }

    #[test]
    fn a_batch_needs_more_evidence_the_less_is_known_of_its_replica() {
        let epoch = |number| LeaderEpoch::new(number).unwrap();
        let bounds = EpochBounds {
            lowest: epoch(2),
            highest: epoch(4),
            known_at: Offset::ZERO,
            excludes_highest: false,
        };
        let [yes, no] = [Some(true), Some(false)];
        for (trust, wanted) in [
            (Trust::Matching, [yes, yes, yes, yes]),
            (Trust::Committed, [no, yes, yes, no]),
            (Trust::CommittedBefore(epoch(5)), [no, yes, yes, no]),
            (Trust::CommittedBefore(epoch(4)), [no, None, yes, no]),
            (Trust::Unknown, [no, None, yes, no]),
        ] {
            let verdicts = [1, 2, 4, 5].map(|it| trust.judge(epoch(it), bounds));
            assert_eq!(verdicts, wanted, "{trust:?}");
        }
    }
}
