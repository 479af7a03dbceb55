//! Starts and completes rebalances, and removes members that miss their deadlines.

use std::time::Duration;

use crate::error::GroupError;
use crate::event::{Cause, Departure, Event, Participant};
use crate::group::{JoinWindow, Phase};
use crate::queues::LockScope;
use crate::record::Record;
use crate::response::Response;
use crate::rules::scope::{Effect, Scope};
use crate::settings::GroupType;
use crate::text::{Blob, MemberId};
use crate::timers::TimerKey;

/// The extra time after the initial delay for pending members to join. Without it, their arrival
/// would end the first generation immediately.
const PENDING_GRACE: Duration = Duration::from_millis(100);

impl Scope<'_> {
    fn join_timer(&self) -> TimerKey {
        TimerKey::Join(self.id.clone())
    }

    pub(crate) fn sync_timer(&self) -> TimerKey {
        TimerKey::Sync(self.id.clone())
    }

    /// Starts a rebalance, or completes the current join phase if all members have joined.
    pub(crate) fn rebalance_or_complete(&mut self, member: Option<&MemberId>, cause: Cause) {
        match self.group.phase {
            Phase::Empty | Phase::Completing | Phase::Stable => {
                self.prepare_rebalance(member.and_then(|it| self.participant(it)), cause);
            }
            Phase::Preparing(_) => self.complete_if_all_joined(),
        }
    }

    /// Starts a rebalance because of the first departure that this rule has reported. There is none
    /// if a pending member has asked to leave.
    pub(crate) fn rebalance_after_departure(&mut self) {
        let departure = self.outbox.events.iter().find_map(|event| match event {
            Event::MemberLeft { member, reason, .. } => Some((member.clone(), reason.clone())),
            _ => None,
        });
        let (member, reason) = departure.unzip();
        let reason = reason.unwrap_or(Departure::Requested(None));
        self.prepare_rebalance(member, Cause::Left(reason));
    }

    /// Starts a rebalance, which requires all members to rejoin.
    pub(crate) fn prepare_rebalance(&mut self, member: Option<Participant>, cause: Cause) {
        self.outbox.events.push(Event::Rebalance {
            group: self.id.clone(),
            group_type: GroupType::Classic,
            generation: self.group.generation,
            member,
            cause,
        });
        if self.group.phase == Phase::Completing {
            self.fail_syncs(GroupError::RebalanceInProgress);
        }
        self.group.unsynced.clear();
        self.timers.cancel(&self.sync_timer());
        let now = self.now.wall;
        if self.group.phase == Phase::Empty {
            let delay = self.settings.group_initial_rebalance_delay;
            let remaining = self.group.rebalance_timeout().saturating_sub(delay);
            let window = JoinWindow::Initial {
                has_new_member: false,
                delay,
                remaining,
            };
            self.group.enter(Phase::Preparing(window), now);
            let deadline = self.now.monotonic.after(delay);
            self.timers.set(self.join_timer(), deadline);
        } else {
            self.group.enter(Phase::Preparing(JoinWindow::Rejoin), now);
            if self.group.have_all_joined() {
                self.complete_join();
            } else {
                self.arm_join_timer();
            }
        }
    }

    fn arm_join_timer(&mut self) {
        let timeout = self.group.rebalance_timeout();
        let deadline = self.now.monotonic.after(timeout);
        self.timers.set(self.join_timer(), deadline);
    }

    /// Ends the join phase if all members have joined, unless the initial delay is still running.
    pub(crate) fn complete_if_all_joined(&mut self) {
        let is_rejoin = self.group.phase == Phase::Preparing(JoinWindow::Rejoin);
        if is_rejoin && self.group.have_all_joined() {
            self.complete_join();
        }
    }

    /// Extends the initial delay or ends the join phase.
    pub(crate) fn on_join_timeout(&mut self) {
        let initial_delay = self.settings.group_initial_rebalance_delay;
        let has_pending = self.group.pending_count() > 0;
        match &mut self.group.phase {
            Phase::Preparing(JoinWindow::Initial {
                has_new_member,
                delay,
                remaining,
            }) if *has_new_member && !remaining.is_zero() => {
                let next_delay = initial_delay.min(*remaining);
                *has_new_member = false;
                *remaining = remaining.saturating_sub(*delay);
                *delay = next_delay;
                let deadline = self.now.monotonic.after(next_delay);
                self.timers.set(self.join_timer(), deadline);
            }
            Phase::Preparing(window @ JoinWindow::Initial { .. }) if has_pending => {
                *window = JoinWindow::Rejoin;
                let deadline = self.now.monotonic.after(PENDING_GRACE);
                self.timers.set(self.join_timer(), deadline);
            }
            Phase::Preparing(_) => self.complete_join(),
            // The last member joined while this timer was queued behind a write.
            Phase::Empty | Phase::Completing | Phase::Stable => {}
        }
    }

    /// Starts the next generation with the members that have joined.
    ///
    /// Static members that have not joined stay until their sessions expire. If only such members
    /// remain, the rebalance continues.
    pub(crate) fn complete_join(&mut self) {
        self.timers.cancel(&self.join_timer());
        for missing in self.group.unjoined_dynamic_members() {
            self.report_departure(&missing, Departure::NotRejoined);
            self.group.remove(&missing);
            self.cancel_session(&missing);
        }
        if !self.group.elect_joined_leader() && !self.group.is_empty() {
            return self.arm_join_timer();
        }
        self.group.begin_generation(self.now.wall);
        if self.group.is_empty() {
            let record = Record::Group {
                group: self.id.clone(),
                value: Some(self.group.as_metadata(|_, _| Blob::default())),
            };
            return self
                .outbox
                .write(vec![record], LockScope::Group, Effect::None);
        }
        for id in self.group.member_ids() {
            if let Some(request_id) = self.group.take_joining(&id) {
                let joined = self.group.as_joined(&id);
                self.reply(request_id, Response::Join(Ok(joined)));
            }
            self.arm_session(&id);
            self.group.add_to_generation(&id);
        }
        let deadline = self.now.monotonic.after(self.group.rebalance_timeout());
        self.timers.set(self.sync_timer(), deadline);
    }

    /// Removes the members that have not sent SyncGroup in time, and starts a rebalance.
    pub(crate) fn on_sync_timeout(&mut self) {
        let missing: Vec<MemberId> = self.group.unsynced.iter().cloned().collect();
        if missing.is_empty() {
            return;
        }
        for id in &missing {
            self.report_departure(id, Departure::NotSynced);
            self.group.remove(id);
            self.cancel_session(id);
        }
        self.rebalance_after_departure();
    }

    /// Fails all parked SyncGroup requests and clears all assignments.
    pub(crate) fn fail_syncs(&mut self, error: GroupError) {
        for id in self.group.member_ids() {
            self.group.set_assignment(&id, Blob::default());
            if let Some(request_id) = self.group.take_syncing(&id) {
                self.reply(request_id, Response::Sync(Err(error)));
                self.arm_session(&id);
            }
        }
    }

    /// Removes a member or pending member and fails its parked requests.
    pub(crate) fn drop_member(&mut self, id: &MemberId, error: GroupError) {
        self.cancel_session(id);
        if let Some(member) = self.group.remove(id) {
            let response = Response::join_error(MemberId::default(), error);
            self.reply_to_earlier(member.joining, response);
            self.reply_to_earlier(member.syncing, Response::Sync(Err(error)));
        }
    }
}
