//! Admin requests for groups, their coordinators and their members.

use bytes::Bytes;
use types::{ErrorCode, NodeId};
use wire::consumer_protocol::{Assignment, TopicPartitions};
use wire::messages::{
    consumer_group_describe, delete_groups, describe_groups, find_coordinator, leave_group,
    list_groups, share_group_describe,
};

use super::results::{PartitionKey, assigned_partitions};
use crate::error::BrokerError;

/// The state that older brokers report for an unknown group.
const STATE_DEAD: &str = "Dead";

/// The protocol type of share groups.
const SHARE: &str = "share";

/// A group in a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub id: String,
    /// For example `consumer`. Empty if the group is only used to store offsets.
    pub protocol_type: String,
    /// Empty if the broker is too old to report it.
    pub state: String,
    /// For example `classic`. Empty if the broker is too old to report it.
    pub group_type: String,
}

/// A group in a DescribeGroups, ConsumerGroupDescribe or ShareGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedGroup {
    pub state: String,
    /// For example `consumer`.
    pub protocol_type: String,
    /// The selected protocol, which for consumers is the assignor. Empty unless the group is
    /// stable.
    pub protocol: String,
    pub members: Vec<GroupMember>,
    /// Set if the broker assigns the partitions, as in the consumer protocol and in share groups.
    pub epochs: Option<GroupEpochs>,
}

impl DescribedGroup {
    pub fn is_share(&self) -> bool {
        self.epochs.is_some() && self.protocol_type == SHARE
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupEpochs {
    pub group: i32,
    /// The group epoch for which the members' targets were computed.
    pub assignment: i32,
}

/// A member's progress in a group that uses the consumer protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberTarget {
    pub epoch: i32,
    /// The partitions that the member will have once the group is stable.
    pub partitions: Vec<PartitionKey>,
    /// Whether the member itself still uses the classic protocol.
    pub is_classic: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    pub id: String,
    /// The `group.instance.id` of a static member, or `None` for a dynamic member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// The current assignment, in the encoding of the classic protocol.
    pub assignment: Bytes,
    /// Set if the group uses the consumer protocol.
    pub target: Option<MemberTarget>,
}

impl GroupMember {
    /// Decodes the assigned partitions. The result is empty if the member is not a consumer.
    pub fn partitions(&self) -> Vec<PartitionKey> {
        assigned_partitions(&self.assignment)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeavingMember {
    Id(String),
    /// A static member, identified by its `group.instance.id`.
    Instance(String),
}

/// The result for each member of a LeaveGroup request, in request order.
pub type MemberResults = Vec<(LeavingMember, Result<(), BrokerError>)>;

/// Builds a FindCoordinator request. `version` must be the version that will be sent, because
/// version 4 moved the key into a list.
pub fn find_coordinator(group: &str, version: i16) -> find_coordinator::Request {
    const SINGLE_VERSION_MAX: i16 = 3;
    let (key, coordinator_keys) = if version <= SINGLE_VERSION_MAX {
        (group.to_owned(), Vec::new())
    } else {
        (String::new(), vec![group.to_owned()])
    };
    find_coordinator::Request {
        key,
        key_type: find_coordinator::KEY_GROUP,
        coordinator_keys,
    }
}

/// Parses a FindCoordinator response for a single group.
pub fn coordinator_found(response: find_coordinator::Response) -> Result<NodeId, BrokerError> {
    let listed = response.coordinators.into_iter().next();
    let (code, message, node) = match listed {
        Some(it) => (it.error_code, it.error_message, it.node_id),
        None => (
            response.error_code,
            response.error_message,
            response.node_id,
        ),
    };
    BrokerError::check(code, message).map(|()| NodeId(node))
}

/// Builds a ListGroups request for all groups that a broker coordinates.
pub fn list_groups() -> list_groups::Request {
    list_groups::Request::default()
}

/// Parses a ListGroups response.
pub fn groups_listed(response: list_groups::Response) -> Result<Vec<ListedGroup>, BrokerError> {
    BrokerError::check(response.error_code, None)?;
    let group = |group: list_groups::Group| ListedGroup {
        id: group.group_id,
        protocol_type: group.protocol_type,
        state: group.group_state,
        group_type: group.group_type,
    };
    Ok(response.groups.into_iter().map(group).collect())
}

/// Builds a DescribeGroups request for one group.
pub fn describe_group(group: &str) -> describe_groups::Request {
    describe_groups::Request {
        groups: vec![group.to_owned()],
        ..Default::default()
    }
}

/// Parses a DescribeGroups response for a single group. An unknown group is reported as
/// `GROUP_ID_NOT_FOUND` in every version.
pub fn group_described(response: describe_groups::Response) -> Result<DescribedGroup, BrokerError> {
    let group = only(response.groups)?;
    BrokerError::check(group.error_code, group.error_message)?;
    if group.group_state == STATE_DEAD {
        return Err(ErrorCode::GroupIdNotFound.into());
    }
    let member = |member: describe_groups::Member| GroupMember {
        id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        assignment: member.member_assignment,
        target: None,
    };
    Ok(DescribedGroup {
        state: group.group_state,
        protocol_type: group.protocol_type,
        protocol: group.protocol_data,
        members: group.members.into_iter().map(member).collect(),
        epochs: None,
    })
}

/// Parses a ConsumerGroupDescribe response for a single group.
pub(crate) fn consumer_group_described(
    response: consumer_group_describe::Response,
) -> Result<DescribedGroup, BrokerError> {
    let group = only(response.groups)?;
    BrokerError::check(group.error_code, group.error_message)?;
    let member = |member: consumer_group_describe::Member| GroupMember {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        assignment: encode(member.assignment),
        target: Some(MemberTarget {
            epoch: member.member_epoch,
            partitions: assigned_partitions(&encode(member.target_assignment)),
            is_classic: member.member_type == consumer_group_describe::MEMBER_CLASSIC,
        }),
    };
    Ok(DescribedGroup {
        state: group.group_state,
        protocol_type: "consumer".to_owned(),
        protocol: group.assignor_name,
        members: group.members.into_iter().map(member).collect(),
        epochs: Some(GroupEpochs {
            group: group.group_epoch,
            assignment: group.assignment_epoch,
        }),
    })
}

/// Parses a ShareGroupDescribe response for a single group.
pub(crate) fn share_group_described(
    response: share_group_describe::Response,
) -> Result<DescribedGroup, BrokerError> {
    let group = only(response.groups)?;
    BrokerError::check(group.error_code, group.error_message)?;
    let member = |member: share_group_describe::Member| GroupMember {
        id: member.member_id,
        instance_id: None,
        client_id: member.client_id,
        client_host: member.client_host,
        assignment: encode(member.assignment),
        target: None,
    };
    Ok(DescribedGroup {
        state: group.group_state,
        protocol_type: SHARE.to_owned(),
        protocol: group.assignor_name,
        members: group.members.into_iter().map(member).collect(),
        epochs: Some(GroupEpochs {
            group: group.group_epoch,
            assignment: group.assignment_epoch,
        }),
    })
}

/// Converts an assignment to the encoding of the classic protocol.
fn encode(assignment: consumer_group_describe::Assignment) -> Bytes {
    let topics = assignment.topic_partitions.into_iter();
    let topics = topics.map(|it| TopicPartitions {
        topic: it.topic_name,
        partitions: it.partitions,
    });
    let assignment = Assignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    };
    assignment.encode(0).unwrap_or_default()
}

/// Builds a DeleteGroups request for one group.
pub fn delete_group(group: &str) -> delete_groups::Request {
    delete_groups::Request {
        groups_names: vec![group.to_owned()],
    }
}

/// Parses a DeleteGroups response for a single group.
pub fn group_deleted(response: delete_groups::Response) -> Result<(), BrokerError> {
    let result = only(response.results)?;
    BrokerError::check(result.error_code, result.error_message)
}

/// Builds a LeaveGroup request that removes members from a group. It requires version 3 or later.
pub fn remove_members(
    group: &str,
    members: &[LeavingMember],
    reason: &str,
) -> leave_group::Request {
    let member = |member: &LeavingMember| {
        let (member_id, group_instance_id) = match member {
            LeavingMember::Id(id) => (id.clone(), None),
            LeavingMember::Instance(name) => (String::new(), Some(name.clone())),
        };
        leave_group::Member {
            member_id,
            group_instance_id,
            reason: Some(reason.to_owned()),
        }
    };
    leave_group::Request {
        group_id: group.to_owned(),
        members: members.iter().map(member).collect(),
        ..Default::default()
    }
}

/// Parses a LeaveGroup response. Fails if it has a top-level error.
pub fn members_removed(response: leave_group::Response) -> Result<MemberResults, BrokerError> {
    BrokerError::check(response.error_code, None)?;
    let result = |member: leave_group::MemberResult| {
        let name = match member.group_instance_id {
            Some(name) => LeavingMember::Instance(name),
            None => LeavingMember::Id(member.member_id),
        };
        (name, BrokerError::check(member.error_code, None))
    };
    Ok(response.members.into_iter().map(result).collect())
}

/// Returns the only entry in the response to a single-item request.
fn only<T>(entries: Vec<T>) -> Result<T, BrokerError> {
    let first = entries.into_iter().next();
    first.ok_or_else(|| ErrorCode::UnknownServerError.into())
}

#[cfg(test)]
mod tests {
    use wire::consumer_protocol::{Assignment, TopicPartitions};

    use super::*;
    use crate::admin::results::{in_all, in_versions};

    #[test]
    fn requests_encode_in_every_supported_version() {
        for version in 0..=6 {
            in_versions(&find_coordinator("g", version), version..=version);
        }
        in_all(&list_groups());
        in_all(&describe_group("g"));
        in_all(&delete_group("g"));
        let members = [
            LeavingMember::Id("m".into()),
            LeavingMember::Instance("i".into()),
        ];
        in_versions(&remove_members("g", &members, "why"), 3..=5);
    }

    #[test]
    fn the_coordinator_is_parsed_from_single_and_batched_responses() {
        let old = |error_code| find_coordinator::Response {
            error_code,
            node_id: 3,
            ..Default::default()
        };
        assert_eq!(coordinator_found(old(0)), Ok(NodeId(3)));
        assert_eq!(coordinator_found(old(15)).unwrap_err().code, 15);
        let new = |error_code| find_coordinator::Response {
            coordinators: vec![find_coordinator::Coordinator {
                node_id: 4,
                error_code,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(coordinator_found(new(0)), Ok(NodeId(4)));
        assert_eq!(coordinator_found(new(15)).unwrap_err().code, 15);
    }

    fn described(group: describe_groups::Group) -> Result<DescribedGroup, BrokerError> {
        group_described(describe_groups::Response {
            groups: vec![group],
            ..Default::default()
        })
    }

    #[test]
    fn an_unknown_group_is_an_error_in_every_version() {
        let dead = describe_groups::Group {
            group_state: "Dead".into(),
            ..Default::default()
        };
        assert_eq!(described(dead.clone()).unwrap_err().code, 69);
        let unknown = describe_groups::Group {
            error_code: 69,
            ..dead
        };
        assert_eq!(described(unknown).unwrap_err().code, 69);
        let nothing = group_described(describe_groups::Response::default());
        assert_eq!(nothing.unwrap_err().code, -1);
    }

    #[test]
    fn only_consumer_assignments_are_decoded() {
        let member = |assignment| describe_groups::Group {
            members: vec![describe_groups::Member {
                member_assignment: assignment,
                ..Default::default()
            }],
            ..Default::default()
        };
        let assignment = Assignment {
            assigned_partitions: vec![TopicPartitions {
                topic: "t".into(),
                partitions: vec![2, 0],
            }],
            user_data: None,
        };
        let group = described(member(assignment.encode(1).unwrap())).unwrap();
        let want = [("t".to_owned(), 2), ("t".to_owned(), 0)];
        assert_eq!(group.members[0].partitions(), want);
        for other in [Bytes::new(), Bytes::from_static(b"connect")] {
            let group = described(member(other)).unwrap();
            assert_eq!(group.members[0].partitions(), []);
        }
    }
}
