//! Looks up the state and the members of a group.

use std::fmt;

use client::admin::{DescribedGroup, GroupMember};
use client::blocking::{Admin, Cluster};
use types::ErrorCode;

use crate::connect::refusal_code;
use crate::failure::Failure;

/// The maximum number of members listed in an error message.
const LISTED_MEMBERS_MAX: usize = 10;

#[derive(Debug)]
pub(super) enum GroupStatus {
    /// The group does not exist.
    Absent,
    /// A consumer group of either protocol, or a share group.
    Described(DescribedGroup),
    /// The group uses another protocol, so its members are unknown.
    Other {
        state: String,
        /// The group type.
        kind: String,
    },
}

/// The operation requires a group without members.
#[derive(Debug, thiserror::Error)]
#[error("{name} is active ({state}){members}; stop its members first", members = MemberList(members))]
pub(super) struct GroupActive {
    name: String,
    state: String,
    members: Vec<GroupMember>,
}

impl GroupStatus {
    pub(super) fn of(cluster: &mut Cluster, name: &str) -> Result<Self, client::Error> {
        match Admin::new(cluster).describe_group(name) {
            Ok(group) => Ok(Self::Described(group)),
            // Only ListGroups finds groups of other types.
            Err(error) if refusal_code(&error) == Some(ErrorCode::GroupIdNotFound) => {
                Self::listed(cluster, name)
            }
            Err(error) => Err(error),
        }
    }

    /// Looks up only the state and the type of a group.
    pub(super) fn listed(cluster: &mut Cluster, name: &str) -> Result<Self, client::Error> {
        let groups = Admin::new(cluster).list_groups()?;
        let listed = groups.into_iter().find(|it| it.id == name);
        Ok(listed.map_or(Self::Absent, |group| Self::Other {
            state: group.state,
            kind: group.group_type,
        }))
    }

    /// Returns Kafka's name for the group's state.
    pub(super) fn state(&self) -> &str {
        match self {
            Self::Absent => "Dead",
            Self::Described(group) => &group.state,
            Self::Other { state, .. } => state,
        }
    }

    /// Returns the members. They are unknown for other types of group.
    pub(super) fn members(&self) -> &[GroupMember] {
        match self {
            Self::Described(group) => &group.members,
            Self::Absent | Self::Other { .. } => &[],
        }
    }

    /// Returns whether the group has start offsets instead of committed ones.
    pub(super) fn is_share(&self) -> bool {
        match self {
            Self::Absent => false,
            Self::Described(group) => group.is_share(),
            Self::Other { kind, .. } => kind.eq_ignore_ascii_case("share"),
        }
    }

    /// Returns whether the group has no members.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state(), "Empty" | "Dead")
    }

    /// Fails if the group has members.
    pub(super) fn check_idle(&self, name: &str) -> Result<(), GroupActive> {
        if self.is_idle() {
            return Ok(());
        }
        Err(GroupActive {
            name: name.to_owned(),
            state: self.state().to_owned(),
            members: self.members().to_vec(),
        })
    }
}

pub(super) fn no_such_group(name: &str) -> Failure {
    format!("there is no group {name}; see: riverrun group list").into()
}

/// Returns a member's client host, without the leading slash that some brokers add.
pub(super) fn host(member: &GroupMember) -> &str {
    member.client_host.trim_start_matches('/')
}

/// Formats members on one line for an error message.
struct MemberList<'a>(&'a [GroupMember]);

impl fmt::Display for MemberList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, member) in self.0.iter().take(LISTED_MEMBERS_MAX).enumerate() {
            let separator = if index == 0 { ": " } else { ", " };
            let name = member.instance_id.as_ref().unwrap_or(&member.id);
            write!(
                f,
                "{separator}{} at {} ({name})",
                member.client_id,
                host(member)
            )?;
        }
        match self.0.len().saturating_sub(LISTED_MEMBERS_MAX) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn group(state: &str, members: usize) -> GroupStatus {
        let member = |number: usize| GroupMember {
            id: format!("id-{number}"),
            instance_id: (number == 1).then(|| "static".to_owned()),
            client_id: "reader".into(),
            client_host: "/10.0.0.1".into(),
            assignment: bytes::Bytes::new(),
            target: None,
        };
        GroupStatus::Described(DescribedGroup {
            state: state.into(),
            protocol_type: "consumer".into(),
            protocol: String::new(),
            members: (0..members).map(member).collect(),
            epochs: None,
        })
    }

    #[test]
    fn the_error_for_an_active_group_lists_its_members() {
        let message = |status: &GroupStatus| status.check_idle("g").unwrap_err().to_string();
        assert_eq!(
            message(&group("Stable", 2)),
            "g is active (Stable): reader at 10.0.0.1 (id-0), reader at 10.0.0.1 (static); \
             stop its members first"
        );
        let many = message(&group("PreparingRebalance", 12));
        assert!(many.contains("(id-9) and 2 more;"), "{many}");
        let other = GroupStatus::Other {
            state: "Stable".into(),
            kind: "consumer".into(),
        };
        assert_eq!(
            message(&other),
            "g is active (Stable); stop its members first"
        );
    }

    #[test]
    fn a_share_group_is_recognized_in_a_list() {
        let other = |kind: &str| GroupStatus::Other {
            state: "Stable".into(),
            kind: kind.into(),
        };
        assert!(other("Share").is_share() && other("share").is_share());
        for status in [other("Consumer"), group("Stable", 1), GroupStatus::Absent] {
            assert!(!status.is_share(), "{status:?}");
        }
    }

    #[test]
    fn a_group_without_members_is_idle() {
        for status in [group("Empty", 0), group("Dead", 0), GroupStatus::Absent] {
            assert!(status.check_idle("g").is_ok(), "{status:?}");
        }
    }
}
