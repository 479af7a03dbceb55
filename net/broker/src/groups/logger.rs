//! Logs why groups rebalance, lose members and offsets, or cannot start. Most clients do not show
//! these reasons.

use std::fmt::Display;
use std::rc::Rc;

use coordinator::{Event, GroupError, GroupId, Participant, Removal};
use runtime::{LoggedClient, loggable};
use server::Session;
use types::ClientId;

use crate::api::logged_client;
use crate::shard::{EventLog, log_event};

#[derive(Clone)]
pub(super) struct GroupLogger(pub(super) Rc<EventLog>);

impl GroupLogger {
    pub(super) fn event(&self, event: &Event) {
        let requests = &self.0.requests;
        match event {
            Event::MemberLeft {
                group,
                member,
                reason,
            } => {
                let (group, client) = (loggable(group.as_str()), client_of(member));
                log_event!(info, requests, client.as_ref(), group, "a member left its group", {
                    group,
                    member = loggable(member.id.as_str()),
                    instance = member.instance.as_ref().map(|it| loggable(it.as_str())),
                    host = member.client_host.as_str(),
                    reason = loggable(&reason.to_string())
                });
            }
            Event::Rebalance {
                group,
                group_type,
                generation,
                member,
                cause,
            } => {
                let (group, member) = (loggable(group.as_str()), member.as_ref());
                let instance = member.and_then(|it| it.instance.as_ref());
                let client = member.and_then(client_of);
                log_event!(info, requests, client.as_ref(), group, "a group is rebalancing", {
                    group,
                    protocol = group_type.name(),
                    generation,
                    member = member.map(|it| loggable(it.id.as_str())),
                    instance = instance.map(|it| loggable(it.as_str())),
                    reason = loggable(&cause.to_string())
                });
            }
            Event::OffsetsRemoved {
                group,
                topic,
                partitions,
                reason,
            } => self.removed(group, Some((topic.as_str(), *partitions)), *reason),
            Event::SharesRemoved(group) => self.removed(group, None, Removal::TopicDeleted),
            Event::GroupExpired(group) => self.expired(loggable(group.as_str())),
            Event::TooManyMatches(group) => self.warn(
                group.as_str(),
                None,
                &"a pattern matches more topics than fit in a record or in the group's share of \
                  group.members.memory.max.bytes",
            ),
        }
    }

    /// `offsets` has the topic and the number of its partitions.
    fn removed(&self, group: &GroupId, offsets: Option<(&str, usize)>, reason: Removal) {
        let (topic, partitions) = offsets.unzip();
        let group = loggable(group.as_str());
        log_event!(info, self.0.deletions, None, (group, topic), "deleted committed offsets", {
            group,
            topic,
            partitions,
            reason = match reason {
                Removal::Expired => "they have expired after offsets.retention.minutes",
                Removal::Evicted => "they were the oldest unused ones, and groups.max or group.offsets.max is almost reached",
                Removal::TopicDeleted => "their topic was deleted",
            }
        });
    }

    fn expired(&self, group: &str) {
        log_event!(info, self.0.deletions, None, group, "deleted a group", {
            group,
            reason = "it has expired, because it has neither members nor offsets"
        });
    }

    /// Logs an error in a response, unless it is a normal part of the protocol.
    pub(super) fn error(&self, group: &str, session: Option<&Session>, error: GroupError) {
        if matches!(
            error,
            GroupError::RecordTooLarge
                | GroupError::InvalidGroupId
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
            self.warn(group, session, &error);
        }
    }

    pub(super) fn warn(&self, group: &str, session: Option<&Session>, reason: &dyn Display) {
        let (group, reason) = (loggable(group), reason.to_string());
        let (client, reason) = (session.map(logged_client), loggable(&reason));
        log_event!(warn, self.0.requests, client.as_ref(), (group, reason), "a consumer group cannot serve a member", {
            group,
            reason
        });
    }

    /// Logs why all groups or transactional IDs, or those of one partition, are unavailable.
    pub(super) fn unavailable(&self, topic: &str, reason: &dyn Display) {
        let reason = reason.to_string();
        log_event!(warn, self.0.requests, None, (topic, &reason), "a coordinator is not available to its clients", {
            topic,
            reason
        });
    }
}

/// Kafka writes a member's host as `/address`.
fn client_of(member: &Participant) -> Option<LoggedClient> {
    let (_, address) = member.client_host.as_str().rsplit_once('/')?;
    Some(LoggedClient {
        id: ClientId::sanitised(member.client_id.as_str()),
        user: member.user.clone(),
        address: address.parse().ok()?,
    })
}
