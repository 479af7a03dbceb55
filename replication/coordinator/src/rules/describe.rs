//! DescribeGroups and ListGroups.

use crate::group::{CONSUMER, Group};
use crate::persistent::PersistentState;
use crate::request::List;
use crate::response::{Described, DescribedMember, GroupState, Listed};
use crate::text::{Blob, GroupId};

/// Describes a group. As in Kafka, the protocol and member metadata are included only if the group
/// is stable.
pub(crate) fn describe(group: &Group) -> Described {
    let state = group.state();
    let protocol = match state {
        GroupState::Stable => group.protocol.clone(),
        _ => None,
    };
    let members = group.members().map(|(id, member)| DescribedMember {
        member: id.clone(),
        instance: member.instance.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        metadata: match &protocol {
            Some(protocol) => member.metadata(protocol),
            None => Blob::default(),
        },
        assignment: member.assignment.clone(),
    });
    Described {
        state,
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        members: members.collect(),
        protocol: protocol.unwrap_or_default(),
    }
}

/// Lists the groups that match the filters.
pub(crate) fn list<'a>(
    groups: impl Iterator<Item = (&'a GroupId, &'a Group)>,
    persistent: &PersistentState,
    list: &List,
) -> Vec<Listed> {
    let is_among = |names: &[String], name: &str| {
        let mut names = names.iter();
        names.len() == 0 || names.any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
    };
    let listed = groups.map(|(id, group)| {
        let (stored, group_type) = (persistent.group(id), group.group_type());
        let share = stored.and_then(|it| it.share.as_ref());
        let (state, protocol_type) = match (share, stored.and_then(|it| it.consumer.as_ref())) {
            (Some(it), _) => (it.state(), group_type.name().parse().ok()),
            (None, Some(it)) => (it.state(), CONSUMER.parse().ok()),
            (None, None) => (group.state(), group.protocol_type.clone()),
        };
        Listed {
            group: id.clone(),
            protocol_type: protocol_type.unwrap_or_default(),
            state,
            group_type,
        }
    });
    let passes = |it: &Listed| {
        is_among(&list.types, it.group_type.name()) && is_among(&list.states, it.state.name())
    };
    listed.filter(passes).collect()
}
