//! ConsumerGroupHeartbeat and ShareGroupHeartbeat.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::assignor::Assignor;
use crate::consumer::STATIC_LEAVE_EPOCH;
use crate::error::GroupError;
use crate::event::Departure;
use crate::mutants::{self, Mutant};
use crate::record::{ConsumerRecord, MemberState, Subscription};
use crate::request::{ConsumerHeartbeat, RequestId};
use crate::response::{MemberUpdate, Response};
use crate::rules::consumer::draft::Draft;
use crate::settings::ConsumerSettings;
use crate::text::MemberId;

/// The shortest heartbeat interval, which a member gets when it starts to wait for a partition.
const WAITING_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The shortest interval for a client whose heartbeats time out after it. It exceeds the round trip
/// between continents. Members that wait for their first target also get it.
const RELAXED_INTERVAL_MIN: Duration = Duration::from_millis(400);

/// A waiting member's interval is its wait so far divided by this. The owner learns of a revocation
/// within its own interval of 5 s, so a freed partition is usually idle for at most 250 ms.
const WAITING_DIVISOR: u32 = 20;

/// Runs the checks that need no group state.
pub(crate) fn validate(
    beat: &ConsumerHeartbeat,
    settings: &ConsumerSettings,
) -> Option<GroupError> {
    let is_offered =
        |name| Assignor::named(name).is_some_and(|it| settings.assignors.contains(&it));
    let unknown = beat.assignor.as_ref().filter(|it| !is_offered(it.as_str()));
    unknown.map(|_| GroupError::UnsupportedAssignor)
}

impl Draft<'_, '_> {
    /// Decides heartbeats together, so that they share one run of the assignor and one write.
    pub(super) fn heartbeats(&mut self, beats: Vec<(RequestId, Box<ConsumerHeartbeat>)>) {
        let mut accepted = Vec::with_capacity(beats.len());
        // For each member that has left, the number of heartbeats that were accepted before that.
        let mut left_after = BTreeMap::new();
        for (request_id, beat) in beats {
            let result = if beat.is_share != self.group.is_share() {
                Err(GroupError::GroupNotFound)
            } else if beat.epoch < 0 {
                self.leave(&beat).inspect(|_| {
                    left_after.insert(beat.member.clone(), accepted.len());
                })
            } else if let Err(error) = self.accept(&beat) {
                Err(error)
            } else {
                accepted.push((request_id, beat));
                continue;
            };
            self.reply(request_id, Response::ConsumerHeartbeat(result));
        }
        if !(self.has_new_input && self.downgrade()) {
            self.update_target();
        }
        for (index, (request_id, beat)) in accepted.into_iter().enumerate() {
            // A later heartbeat of this batch may have removed the member.
            let result = self.member(&beat.member, None).map(|_| {
                let before = self.group.state.current(&beat.member);
                // A member that has missed its epoch learns it first. If the epoch rose again and
                // that response were lost too, the member would be fenced.
                let is_behind = beat.epoch != before.epoch && beat.epoch != 0;
                // A new epoch would bring back a static member that has left since.
                let has_left = left_after.get(&beat.member).is_some_and(|it| index < *it);
                let has_moved = if is_behind || has_left {
                    false
                } else if beat.is_share {
                    self.advance_share(&beat)
                } else {
                    self.advance(&beat.member, beat.owned.as_ref())
                };
                let after = self.group.state.current(&beat.member);
                let is_new = has_moved && !after.assigned.keys().eq(before.assigned.keys());
                self.update_for(&beat, is_new)
            });
            self.reply(request_id, Response::ConsumerHeartbeat(result));
        }
    }

    /// Renews the sender's session, and responds if the heartbeat changes nothing. This may run
    /// while records of other members are in flight.
    pub(super) fn respond_if_unchanged(&mut self, beat: &ConsumerHeartbeat) -> Option<Response> {
        let id = &beat.member;
        let member = self.member(id, beat.instance.as_ref()).ok()?;
        let is_other_type = member.classic.is_some() || beat.is_share != self.group.is_share();
        if beat.epoch <= 0 || is_other_type || self.check_epoch(beat).is_err() {
            return None;
        }
        self.arm_session(id);
        let (state, durable) = (&self.group.state, self.scope.persistent.membership()?);
        let is_durable = Arc::ptr_eq(durable.currents.get(id)?, state.currents.get(id)?)
            && Arc::ptr_eq(durable.members.get(id)?, &member);
        let is_unchanged = is_durable
            && is_described_by(&member, beat)
            && (member.pattern.is_none() || self.knows_subscriber(beat))
            && if beat.is_share {
                self.next_share_assignment(beat).is_none()
            } else {
                self.next_assignment(id, beat.owned.as_ref()).is_none()
            };
        is_unchanged.then(|| Response::ConsumerHeartbeat(Ok(self.update_for(beat, false))))
    }

    fn knows_subscriber(&self, beat: &ConsumerHeartbeat) -> bool {
        self.group.subscribers.get(&beat.member) == Some(&beat.subscriber)
    }

    /// Validates a heartbeat that joins or stays, and stores what it says about the member.
    fn accept(&mut self, beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let id = &beat.member;
        let known = if beat.epoch == 0 {
            self.predecessor(beat)?
        } else {
            self.member(id, beat.instance.as_ref())?;
            self.check_epoch(beat)?;
            Some(id.clone())
        };
        let old = (known.as_ref()).and_then(|it| self.group.state.members.get(it));
        let new = updated(old.map_or_default(|it| (**it).clone()), beat);
        let has_pattern = new.pattern.is_some();
        self.subscribe(id, known.as_ref(), new, &beat.user)?;
        self.group.unsynced.remove(id);
        self.arm_session(id);
        if has_pattern && !self.knows_subscriber(beat) {
            self.group
                .subscribers
                .insert(id.clone(), beat.subscriber.clone());
            self.group.has_new_subscriber = true;
            self.resubscribed.insert(id.clone());
        }
        Ok(())
    }

    /// Returns the member whose place a joining member takes, which may be itself.
    fn predecessor(&self, beat: &ConsumerHeartbeat) -> Result<Option<MemberId>, GroupError> {
        let state = &self.group.state;
        let is_known = state.members.contains_key(&beat.member);
        let Some(owner) = beat.instance.as_ref().and_then(|it| state.member_named(it)) else {
            return Ok(is_known.then(|| beat.member.clone()));
        };
        let is_released = state.current(owner).epoch == STATIC_LEAVE_EPOCH
            || self.member(owner, None)?.classic.is_some();
        // The owner itself rejoins after it was fenced, or if the response to its join was lost.
        if *owner == beat.member || (is_released && !is_known) {
            Ok(Some(owner.clone()))
        } else {
            Err(GroupError::UnreleasedInstance)
        }
    }

    fn check_epoch(&self, beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let current = self.group.state.current(&beat.member);
        // The member may have missed the response with its new epoch, and perhaps also the one
        // that revokes a partition.
        let is_its_own =
            |it| current.assigned.contains_key(it) || current.revoking.contains_key(it);
        let missed_response = || {
            beat.epoch == current.previous_epoch
                && beat.epoch < current.epoch
                && (beat.owned.as_ref()).map_or(beat.is_share, |it| it.iter().all(is_its_own))
                && !mutants::is_on(Mutant::PreviousEpochFenced)
        };
        if beat.epoch == current.epoch || missed_response() {
            Ok(())
        } else {
            Err(GroupError::FencedMemberEpoch)
        }
    }

    fn leave(&mut self, beat: &ConsumerHeartbeat) -> Result<MemberUpdate, GroupError> {
        let id = &beat.member;
        self.member(id, beat.instance.as_ref())?;
        if beat.epoch == STATIC_LEAVE_EPOCH && !beat.is_share {
            let mut current = (*self.group.state.current(id)).clone();
            current.epoch = STATIC_LEAVE_EPOCH;
            current.revoking.clear();
            self.report_departure(id, Departure::Suspended);
            self.cancel_rebalance(id);
            self.push(ConsumerRecord::Current(id.clone(), Some(Arc::new(current))));
        } else {
            self.remove(id, Departure::Requested(None));
        }
        Ok(MemberUpdate {
            member: id.clone(),
            epoch: beat.epoch,
            interval: Duration::ZERO,
            assignment: None,
            unstarted: Vec::new(),
        })
    }

    fn update_for(&mut self, beat: &ConsumerHeartbeat, is_new: bool) -> MemberUpdate {
        let id = &beat.member;
        let current = self.group.state.current(id);
        if mutants::is_on(Mutant::HeartbeatsRenewRebalance) && !current.revoking.is_empty() {
            self.cancel_rebalance(id);
            self.arm_rebalance(id);
        }
        let mut interval = self.timing().heartbeat_interval;
        let is_starting = beat.is_share && self.lacks_target(id);
        if current.state == MemberState::Unreleased || is_starting {
            let now = self.scope.now.monotonic;
            let since = *self.group.waiting_since.entry(id.clone()).or_insert(now);
            let shortest = if beat.is_interval_timeout {
                RELAXED_INTERVAL_MIN
            } else {
                WAITING_INTERVAL_MIN
            };
            interval = interval.min(shortest.max(now.since(since) / WAITING_DIVISOR));
        } else if !self.group.state.targets.contains_key(id) {
            interval = interval.min(RELAXED_INTERVAL_MIN);
        }
        let is_full = (beat.topics.is_some() || beat.pattern.is_some())
            && (beat.is_share || (beat.rebalance_timeout_ms.is_some() && beat.owned.is_some()));
        // An incomplete assignment grows within one epoch, which so cannot confirm its receipt.
        let is_sent = is_new || is_full || is_starting || beat.epoch != current.epoch;
        // A member that was assigned without waiting may still lack starts.
        let unstarted = beat.is_share.then(|| self.unstarted(id));
        MemberUpdate {
            member: id.clone(),
            epoch: current.epoch,
            interval,
            assignment: is_sent.then(|| current.assigned.keys().copied().collect()),
            unstarted: unstarted.unwrap_or_default(),
        }
    }
}

/// Applies the fields that a heartbeat sets.
fn updated(old: Subscription, beat: &ConsumerHeartbeat) -> Subscription {
    // A joining member states its whole subscription, and inherits none of it.
    let old = match beat.epoch {
        0 => Subscription::default(),
        _ => old,
    };
    Subscription {
        instance: beat.instance.clone().or(old.instance),
        rack: beat.rack.clone().or(old.rack),
        client_id: beat.client_id.clone(),
        client_host: beat.client_host.clone(),
        topics: beat.topics.clone().map_or(old.topics, Arc::new),
        pattern: (beat.pattern.clone().or(old.pattern)).filter(|it| !it.is_empty()),
        rebalance_timeout_ms: (beat.rebalance_timeout_ms).unwrap_or(old.rebalance_timeout_ms),
        assignor: beat.assignor.clone().or(old.assignor),
        classic: None,
    }
}

/// Returns whether [`updated`] would change nothing, in time linear in the size of the heartbeat.
fn is_described_by(member: &Subscription, beat: &ConsumerHeartbeat) -> bool {
    let pattern = member.pattern.as_ref().map_or("", |it| it.as_str());
    (beat.rack.is_none() || beat.rack == member.rack)
        && (beat.assignor.is_none() || beat.assignor == member.assignor)
        && (&beat.client_id, &beat.client_host) == (&member.client_id, &member.client_host)
        && beat.topics.as_ref().is_none_or(|it| *it == *member.topics)
        && (beat.pattern.as_ref()).is_none_or(|it| it.as_str() == pattern)
        && (beat.rebalance_timeout_ms).is_none_or(|it| it == member.rebalance_timeout_ms)
}
