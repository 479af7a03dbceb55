//! The state that a rule can access, and the output that it produces.

use std::collections::BTreeMap;

use crate::action::Now;
use crate::group::{Group, milliseconds};
use crate::lanes::{Hold, Task};
use crate::logged::LoggedGroup;
use crate::record::Record;
use crate::request::{Join, Request, Token};
use crate::response::Response;
use crate::settings::Settings;
use crate::text::{Blob, GroupId, MemberId};
use crate::timers::{TimerKey, Timers};

/// The context in which a rule runs on one group.
pub(crate) struct Scope<'a> {
    pub(crate) now: Now,
    pub(crate) settings: &'a Settings,
    pub(crate) room: Room,
    pub(crate) id: &'a GroupId,
    pub(crate) group: &'a mut Group,
    pub(crate) logged: &'a LoggedGroup,
    pub(crate) timers: &'a mut Timers,
    pub(crate) outbox: &'a mut Outbox,
}

/// The remaining capacity under the coordinator's limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    pub(crate) groups: usize,
    pub(crate) offsets: usize,
    pub(crate) members_bytes: usize,
}

/// The capacity that a write in flight will use once it is durable.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Takes {
    pub(crate) groups: usize,
    pub(crate) offsets: usize,
}

/// The output of a rule: responses, and at most one write.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) replies: Vec<(Token, Response)>,
    pub(crate) write: Option<Write>,
}

/// An append, and the work that depends on it.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) records: Vec<Record>,
    pub(crate) hold: Hold,
    pub(crate) effect: Effect,
    /// The response to send once the records are durable.
    pub(crate) reply: Option<(Token, Response)>,
    pub(crate) takes: Takes,
}

/// The work to do after a write is durable and its records have been applied.
#[derive(Debug)]
pub(crate) enum Effect {
    None,
    /// Run this task before any other task of the group.
    Resume(Task),
    /// Enter `Stable` and send these assignments.
    Stabilise(BTreeMap<MemberId, Blob>),
    /// Complete the replacement of a static member.
    Replace(Box<Replacement>),
}

/// A restarted static member that is about to replace its previous instance.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) old: MemberId,
    pub(crate) new: MemberId,
    pub(crate) join: Box<Join>,
    pub(crate) token: Token,
}

impl Outbox {
    pub(crate) fn reply(&mut self, token: Token, response: Response) {
        self.replies.push((token, response));
    }

    /// Responds once this outbox's write is durable, or immediately if there is no write.
    pub(crate) fn reply_when_durable(&mut self, token: Token, response: Response) {
        match &mut self.write {
            Some(write) => {
                let earlier = write.reply.replace((token, response));
                assert!(earlier.is_none(), "one answer waits for a write");
            }
            None => self.reply(token, response),
        }
    }

    pub(crate) fn write(&mut self, records: Vec<Record>, hold: Hold, effect: Effect) {
        assert!(!records.is_empty() && self.write.is_none());
        self.write = Some(Write {
            records,
            hold,
            effect,
            reply: None,
            takes: Takes::default(),
        });
    }

    /// Reserves capacity for this outbox's write, if there is one.
    pub(crate) fn take_room(&mut self, groups: usize, offsets: usize) {
        if let Some(write) = &mut self.write {
            write.takes.groups += groups;
            write.takes.offsets += offsets;
        }
    }
}

impl Scope<'_> {
    /// Dispatches a request to its rule.
    pub(crate) fn request(&mut self, token: Token, request: Request) {
        match request {
            Request::Join(join) => self.join(token, join),
            Request::Sync(sync) => self.sync(token, sync),
            Request::Heartbeat(heartbeat) => {
                let alive = self.heartbeat(&heartbeat.claim);
                self.reply(token, Response::Heartbeat(alive));
            }
            Request::Leave(leave) => self.leave(token, &leave),
            Request::OffsetCommit(commit) => self.commit(token, &commit),
            Request::OffsetDelete(delete) => self.delete_offsets(token, &delete),
            Request::DeleteGroup(_) => self.delete_group(token),
            Request::OffsetFetch(_)
            | Request::Describe(_)
            | Request::List(_)
            | Request::TopicsDeleted(_) => unreachable!("these change no group"),
        }
    }

    /// Dispatches an expired timer to its rule.
    pub(crate) fn timer(&mut self, key: &TimerKey) {
        match key {
            TimerKey::Join(_) => self.join_time_is_up(),
            TimerKey::Sync(_) => self.sync_time_is_up(),
            TimerKey::Session(_, member) => self.session_is_over(member),
            TimerKey::Retention => unreachable!("this is about no single group"),
        }
    }

    pub(crate) fn reply(&mut self, token: Token, response: Response) {
        self.outbox.reply(token, response);
    }

    /// Responds to a superseded request, if there is one.
    pub(crate) fn reply_to_earlier(&mut self, token: Option<Token>, response: Response) {
        if let Some(token) = token {
            self.outbox.reply(token, response);
        }
    }

    fn session(&self, member: &MemberId) -> TimerKey {
        TimerKey::Session(self.id.clone(), member.clone())
    }

    /// Restarts the member's session timer.
    pub(crate) fn arm_session(&mut self, member: &MemberId) {
        if let Some(found) = self.group.member(member) {
            let timeout = milliseconds(found.session_timeout_ms);
            self.arm_session_for(member, timeout);
        }
    }

    /// Restarts the member's session timer with a specific timeout.
    pub(crate) fn arm_session_for(&mut self, member: &MemberId, timeout: std::time::Duration) {
        let deadline = self.now.monotonic.after(timeout);
        self.timers.set(self.session(member), deadline);
    }

    pub(crate) fn cancel_session(&mut self, member: &MemberId) {
        self.timers.cancel(&self.session(member));
    }
}
