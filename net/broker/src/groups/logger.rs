//! Logs why members leave and why groups cannot start. Most clients do not show these reasons.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use coordinator::{Event, GroupError};
use types::Monotonic;

/// The time for which a warning is not repeated, although clients retry.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

/// The maximum number of warnings of a shard in that time.
const WARNINGS_MAX: usize = 100;

/// The number of characters of a client's string that are logged.
const TEXT_LENGTH_MAX: usize = 300;

/// The warnings that one shard has logged recently.
#[derive(Default)]
pub(super) struct GroupLogger {
    since: Cell<Option<Monotonic>>,
    logged: RefCell<BTreeSet<(String, String)>>,
}

impl GroupLogger {
    pub(super) fn event(&self, event: &Event) {
        match event {
            Event::MemberLeft {
                group,
                member,
                instance,
                client_host,
                reason,
            } => tracing::info!(
                group = short(group.as_str()),
                member = short(member.as_str()),
                instance = instance.as_ref().map(|it| short(it.as_str())),
                host = client_host.as_str(),
                reason = short(&reason.to_string()),
                "a member left its group"
            ),
            Event::TooManyMatches(group) => self.warn(
                group.as_str(),
                &"a pattern matches more topics than fit in a record or in the group's share of \
                  group.members.memory.max.bytes",
            ),
        }
    }

    /// Logs an error in a response, unless it is a normal part of the protocol.
    pub(super) fn error(&self, group: &str, error: GroupError) {
        if matches!(
            error,
            GroupError::RecordTooLarge
                | GroupError::InvalidSessionTimeout
                | GroupError::FencedInstance
                | GroupError::InconsistentProtocol
                | GroupError::GroupFull
                | GroupError::CoordinatorFull
                | GroupError::FencedMemberEpoch
                | GroupError::UnreleasedInstance
                | GroupError::UnsupportedAssignor
                | GroupError::CannotUpgrade(_)
        ) {
            self.warn(group, &error);
        }
    }

    pub(super) fn warn(&self, group: &str, reason: &dyn Display) {
        let (group, reason) = (short(group), reason.to_string());
        if self.is_new(group, &reason) {
            tracing::warn!(group, reason, "a consumer group cannot serve a member");
        }
    }

    /// Logs why all groups or transactional IDs, or those of one partition, are unavailable.
    pub(super) fn unavailable(&self, topic: &str, reason: &dyn Display) {
        let reason = reason.to_string();
        if self.is_new(topic, &reason) {
            tracing::warn!(
                topic,
                reason,
                "a coordinator is not available to its clients"
            );
        }
    }

    fn is_new(&self, subject: &str, reason: &str) -> bool {
        let (now, mut logged) = (runtime::now(), self.logged.borrow_mut());
        if (self.since.get()).is_none_or(|since| now.since(since) >= REPEAT_INTERVAL) {
            self.since.set(Some(now));
            logged.clear();
        }
        logged.len() < WARNINGS_MAX && logged.insert((subject.to_owned(), reason.to_owned()))
    }
}

fn short(text: &str) -> &str {
    let end = text.char_indices().nth(TEXT_LENGTH_MAX);
    end.map_or(text, |(end, _)| &text[..end])
}
