//! Loads, starts and stores the generations of a group, and tracks the topics that they subscribe
//! to.

use std::collections::BTreeSet;
use std::time::Duration;

use types::primitive::{CLASSIC, Reader};
use types::{TimestampMs, TopicName};

use crate::consumer::ConsumerGroup;
use crate::group::member::{Member, milliseconds};
use crate::group::state::{Group, Phase};
use crate::mutants::{self, Mutant};
use crate::persistent::PersistentGroup;
use crate::record::{GroupMetadata, Malformed, MemberMetadata};
use crate::request::Protocol;
use crate::response::Joined;
use crate::text::{Blob, MemberId, Text};

/// The only protocol type whose subscriptions the coordinator can parse.
pub(crate) const CONSUMER: &str = "consumer";

/// A lower bound for the rebalance timeout. A rebalance that no member joins restarts its timer, so
/// a timeout of zero would cause a busy loop.
const REBALANCE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

impl Group {
    /// Builds the in-memory group from its persistent state.
    pub(crate) fn from_persistent(persistent: &PersistentGroup) -> Self {
        let mut group = Self::unused();
        if let Some(state) = persistent.membership() {
            let is_share = persistent.share.is_some();
            group.consumer = Some(Box::new(ConsumerGroup::new(state.clone(), is_share)));
        } else if let Some(metadata) = &persistent.metadata {
            group.since = metadata.since;
            group.protocol_type.clone_from(&metadata.protocol_type);
            group.protocol.clone_from(&metadata.protocol);
            group.generation = metadata.generation;
            let protocol = metadata.protocol.clone().unwrap_or_default();
            for stored in &metadata.members {
                group.insert(
                    stored.member.clone(),
                    Member::from_metadata(stored, &protocol),
                );
            }
            let is_member = |leader: &&MemberId| group.members.contains_key(*leader);
            let leader = metadata.leader.as_ref().filter(is_member).cloned();
            group.leader = leader.or_else(|| group.members.keys().next().cloned());
            if !group.members.is_empty() {
                group.phase = Phase::Stable;
            }
        }
        group.topics = group.subscribed_topics();
        group
    }

    /// Returns whether a joining member has a protocol in common with all current members.
    pub(crate) fn supports(&self, protocol_type: &Text, protocols: &[Protocol]) -> bool {
        if self.phase == Phase::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(protocol_type)
            && self
                .protocol_counts
                .has_common(protocols, self.members.len())
    }

    /// Ensures that the leader is a member that has rejoined. Returns `false` if none has.
    pub(crate) fn elect_joined_leader(&mut self) -> bool {
        let has_joined = |id: &MemberId| self.members.get(id).is_some_and(|m| m.joining.is_some());
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let joined = self.members.keys().find(|id| has_joined(id)).cloned();
        if joined.is_some() {
            self.leader = joined;
            return true;
        }
        false
    }

    /// Returns the largest rebalance timeout of any member.
    pub(crate) fn rebalance_timeout(&self) -> Duration {
        let timeouts = self.members.values().map(|m| m.rebalance_timeout_ms);
        milliseconds(timeouts.max().unwrap_or(0)).max(REBALANCE_TIMEOUT_MIN)
    }

    /// Returns the protocol that the current members would elect.
    pub(crate) fn elect_protocol(&self) -> Text {
        self.protocol_counts.elect(self.members.values())
    }

    /// Starts the next generation with the current members.
    pub(crate) fn begin_generation(&mut self, now: TimestampMs) {
        if !mutants::is_on(Mutant::GenerationStays) {
            self.generation = self.generation.checked_add(1).unwrap_or(0);
        }
        self.unsynced.clear();
        if self.members.is_empty() {
            self.protocol = None;
            self.enter(Phase::Empty, now);
        } else {
            self.protocol = Some(self.elect_protocol());
            self.enter(Phase::Completing, now);
        }
        self.topics = self.subscribed_topics();
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(crate) fn as_joined(&self, id: &MemberId) -> Joined {
        let mut members = Vec::new();
        if self.is_leader(id) {
            let protocol = self.protocol.clone().unwrap_or_default();
            members.extend(self.members().map(|(id, m)| m.as_joined(id, &protocol)));
        }
        Joined {
            member: id.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            skip_assignment: false,
            members,
        }
    }

    /// Builds the record value for the current generation. `assignment` supplies each member's
    /// assignment.
    pub(crate) fn as_metadata(
        &self,
        mut assignment: impl FnMut(&MemberId, &Member) -> Blob,
    ) -> GroupMetadata {
        let protocol = self.protocol.clone().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| MemberMetadata {
            member: id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(&protocol),
            assignment: assignment(id, member),
        });
        GroupMetadata {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since: self.since,
            members: members.collect(),
        }
    }

    pub(crate) fn uses_consumer_protocol(&self) -> bool {
        let name = self.protocol_type.as_ref().map(Text::as_str);
        name == Some(CONSUMER)
    }

    pub(crate) fn has_known_subscriptions(&self) -> bool {
        self.topics.is_some()
    }

    /// Returns whether any member subscribes to `topic`. A consumer group whose subscriptions are
    /// unknown counts as subscribed to every topic.
    pub(crate) fn is_subscribed_to(&self, topic: &TopicName) -> bool {
        if let Some(consumer) = &self.consumer {
            return consumer.state.is_subscribed_to(topic.as_str());
        }
        match &self.topics {
            Some(topics) => topics.contains(topic.as_str()),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Stops the retention time of the topics that have a subscriber again.
    pub(crate) fn note_subscriptions(&mut self) {
        let mut unsubscribed = std::mem::take(&mut self.unsubscribed);
        unsubscribed.retain(|topic, _| !self.is_subscribed_to(topic));
        self.unsubscribed = unsubscribed;
    }

    /// Returns the topics that a member subscribes to, or `None` if they are unknown.
    pub(crate) fn topics_of(&self, id: &MemberId) -> Option<BTreeSet<String>> {
        let protocol = self.protocol.as_ref()?;
        let member = self.member(id).filter(|_| self.uses_consumer_protocol())?;
        let mut topics = BTreeSet::new();
        collect_topics(&member.metadata(protocol), &mut topics).ok()?;
        Some(topics)
    }

    fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let mut topics = BTreeSet::new();
        if self.members.is_empty() {
            return Some(topics);
        }
        let protocol = self.protocol.as_ref()?;
        for member in self.members.values() {
            collect_topics(&member.metadata(protocol), &mut topics).ok()?;
        }
        Some(topics)
    }
}

/// Adds the topics of a consumer's subscription to `topics`, or fails if it is malformed.
///
/// Kafka's `ConsumerProtocolSubscription.json` defines an int16 version followed by an array of
/// topic names. Like Kafka, this function ignores the fields that later versions add.
fn collect_topics(subscription: &[u8], topics: &mut BTreeSet<String>) -> Result<(), Malformed> {
    let mut reader = Reader::new(subscription);
    if reader.int16()? < 0 {
        return Err(Malformed::Field("version"));
    }
    for _ in 0..reader.count(CLASSIC, 1)? {
        topics.insert(reader.str(CLASSIC)?.to_owned());
    }
    // Version 0 ends with the user data, and is a prefix of every later version.
    reader.nullable_slice(CLASSIC)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_later_subscription_versions_are_ignored() {
        let mut topics = BTreeSet::new();
        let bytes = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0rest";
        assert_eq!(collect_topics(bytes, &mut topics), Ok(()));
        assert_eq!(topics, BTreeSet::from(["a".to_owned(), "bc".to_owned()]));
    }

    #[test]
    fn malformed_subscriptions_are_rejected() {
        let no_user_data = b"\0\0\0\0\0\0\0\0\0\x01";
        for bytes in [&b""[..], b"\0\0", b"\0\0\x7f\xff\xff\xff", no_user_data] {
            assert!(collect_topics(bytes, &mut BTreeSet::new()).is_err());
        }
    }
}
