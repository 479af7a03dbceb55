//! Members that join, rejoin and leave, and the resulting rebalances.

use bytes::{BufMut, Bytes, BytesMut};
use wire::api::ApiKey;

use super::model::{Member, TIMEOUT_MS};
use super::state::{Generator, topic_name};
use crate::messages::VersionedApi;
use crate::script::RUN;
use crate::script::{ADMIN_CONNECTION, Due};
use crate::tree::{ResponseRef, Tree, body};

/// The `group.max.size` that both brokers are configured with.
pub(super) const MEMBERS_MAX: usize = 5;

/// The first JoinGroup version in which a new member gets MEMBER_ID_REQUIRED.
const ID_REQUIRED: i16 = 4;

/// The first JoinGroup version that supports static membership.
const WITH_INSTANCE: i16 = 5;

impl Generator {
    /// Adds a random membership change, and the requests that make the group stable again.
    pub(super) fn membership_step(&mut self, index: usize) {
        let count = self.groups[index].members.len();
        match self.rng.below(10) {
            _ if count == 0 => self.join_empty(index),
            0..=2 if count < MEMBERS_MAX => self.join_existing(index),
            3 if count < MEMBERS_MAX => self.leave_while_pending(index),
            4 => self.rejoin_unchanged(index),
            5 => self.rejoin_and_rebalance(index),
            6 => self.restart_static_member(index),
            7 => self.sync_again(index),
            8 => self.remove_all_members(index),
            _ => self.leave(index),
        }
    }

    fn join_body(&mut self, index: usize, member: &Member, id: Tree) -> Tree {
        let protocol_type = self.groups[index].protocol_type;
        let protocols = protocols(protocol_type, member.number);
        let reason = if self.rng.once_in(3) {
            Some("a reason")
        } else {
            None
        };
        body! {
            group_id: self.groups[index].name.clone(),
            session_timeout_ms: TIMEOUT_MS,
            rebalance_timeout_ms: TIMEOUT_MS,
            member_id: id,
            group_instance_id: member.instance.clone(),
            protocol_type: protocol_type,
            protocols: protocols,
            reason: reason,
        }
    }

    fn join_api(&mut self, member: &Member) -> VersionedApi {
        let version_min = member.version_min(WITH_INSTANCE);
        VersionedApi {
            key: ApiKey::JoinGroup,
            version: self.version(version_min, 9),
        }
    }

    /// Prepares a new member. If it needs a member ID first, this adds the JoinGroup request that
    /// obtains one.
    fn new_member(&mut self, index: usize) -> Option<(Member, VersionedApi, Tree)> {
        let connection = self.groups[index].free_connection()?;
        let number = self.fresh();
        let is_static = self.rng.once_in(3);
        let instance = is_static.then(|| format!("{RUN}-instance-{number}"));
        let mut member = Member {
            connection,
            joined: 0,
            instance,
            number,
        };
        let api = self.join_api(&member);
        let mut id = Tree::from("");
        if api.version >= ID_REQUIRED && member.instance.is_none() {
            let body = self.join_body(index, &member, id);
            let step = self.push(connection, api, body, Due::Now, Vec::new());
            id = ResponseRef {
                step,
                path: "member_id".to_owned(),
            }
            .into();
            member.joined = step;
        }
        Some((member, api, id))
    }

    /// Adds the first member of a group, whose join completes immediately.
    fn join_empty(&mut self, index: usize) {
        let Some((mut member, api, id)) = self.new_member(index) else {
            return;
        };
        let body = self.join_body(index, &member, id);
        member.joined = self.push(member.connection, api, body, Due::Now, Vec::new());
        self.groups[index].members.push(member);
        self.groups[index].leader = 0;
        self.sync_all(index);
    }

    /// Adds a member to a non-empty group, which makes all other members rejoin.
    fn join_existing(&mut self, index: usize) {
        let Some((mut member, api, id)) = self.new_member(index) else {
            return;
        };
        let body = self.join_body(index, &member, id);
        let members = self.groups[index].members.len() + 1;
        let due = self.rebalancing(index, members);
        let parked = self.push(member.connection, api, body, due, Vec::new());
        member.joined = parked;
        self.groups[index].members.push(member);
        self.rejoin_all(index, vec![parked]);
        self.sync_all(index);
    }

    fn rebalancing(&self, index: usize, members: usize) -> Due {
        Due::ReleasedOnceRebalancing {
            group: self.groups[index].name.clone(),
            members,
        }
    }

    /// Sometimes describes or lists groups in the middle of a rebalance.
    fn maybe_inspect(&mut self) {
        match self.rng.below(12) {
            0 => self.describe_groups(),
            1 => self.list_groups(),
            _ => {}
        }
    }

    /// Rejoins every member that is not parked yet. The last JoinGroup request releases all the
    /// others.
    fn rejoin_all(&mut self, index: usize, mut parked: Vec<usize>) {
        let members = self.groups[index].members.clone();
        let mut absent: Vec<usize> = (0..members.len())
            .filter(|at| !parked.contains(&members[*at].joined))
            .collect();
        while !absent.is_empty() {
            let at = absent.swap_remove(self.rng.below(absent.len()));
            let member = &members[at];
            if self.rng.once_in(2) {
                self.valid_heartbeat(index, member);
            }
            if self.rng.once_in(4) {
                self.commit_as(index, member);
            }
            self.maybe_inspect();
            let api = self.join_api(member);
            let body = self.join_body(index, member, member.id());
            let last = absent.is_empty();
            let due = if last { Due::Now } else { Due::Released };
            let releases = if last {
                std::mem::take(&mut parked)
            } else {
                Vec::new()
            };
            let step = self.push(member.connection, api, body, due, releases);
            if !last {
                parked.push(step);
            }
            self.groups[index].members[at].joined = step;
        }
    }

    /// Syncs all members. The leader goes last and provides the assignments.
    fn sync_all(&mut self, index: usize) {
        let (members, leader) = (
            self.groups[index].members.clone(),
            self.groups[index].leader,
        );
        let mut parked = Vec::new();
        for (at, member) in members.iter().enumerate() {
            if at != leader {
                if self.rng.once_in(4) {
                    self.valid_heartbeat(index, member);
                }
                if self.rng.once_in(6) {
                    self.commit_as(index, member);
                }
                parked.push(self.sync(index, member, Vec::new(), Due::Released, Vec::new()));
            }
        }
        self.maybe_inspect();
        let mut assignments: Vec<Tree> = members
            .iter()
            .map(|member| {
                let assignment = Bytes::from(format!("part of {}", member.number));
                body! { member_id: member.id(), assignment: assignment }
            })
            .collect();
        if self.rng.once_in(5) {
            assignments.truncate(1);
        }
        self.sync(index, &members[leader], assignments, Due::Now, parked);
    }

    fn sync(
        &mut self,
        index: usize,
        member: &Member,
        assignments: Vec<Tree>,
        due: Due,
        releases: Vec<usize>,
    ) -> usize {
        let version = self.version(member.version_min(3), 5);
        let body = body! {
            group_id: self.groups[index].name.clone(),
            generation_id: member.generation(),
            member_id: member.id(),
            group_instance_id: member.instance.clone(),
            protocol_type: self.groups[index].protocol_type,
            protocol_name: "range",
            assignments: assignments,
        };
        self.push(
            member.connection,
            VersionedApi {
                key: ApiKey::SyncGroup,
                version,
            },
            body,
            due,
            releases,
        )
    }

    pub(super) fn valid_heartbeat(&mut self, index: usize, member: &Member) {
        let body = body! {
            group_id: self.groups[index].name.clone(),
            generation_id: member.generation(),
            member_id: member.id(),
            group_instance_id: member.instance.clone(),
        };
        self.send_within(
            member.connection,
            ApiKey::Heartbeat,
            (member.version_min(3), 4),
            body,
        );
    }

    /// Adds a member that obtains an ID and leaves before joining with it.
    fn leave_while_pending(&mut self, index: usize) {
        let Some(connection) = self.groups[index].free_connection() else {
            return;
        };
        let member = Member {
            connection,
            joined: 0,
            instance: None,
            number: self.fresh(),
        };
        let body = self.join_body(index, &member, Tree::from(""));
        let step = self.send_within(connection, ApiKey::JoinGroup, (ID_REQUIRED, 9), body);
        let id = ResponseRef {
            step,
            path: "member_id".to_owned(),
        };
        self.send_leave(index, connection, id.into(), None);
        // In Kafka, even a pending member's departure triggers a rebalance.
        if !self.groups[index].members.is_empty() {
            self.rejoin_all(index, Vec::new());
            self.sync_all(index);
        }
    }

    fn send_leave(&mut self, index: usize, connection: usize, id: Tree, instance: Option<String>) {
        let versions = if instance.is_some() { (3, 5) } else { (0, 5) };
        let mut leavers = vec![body! { member_id: id.clone(), group_instance_id: instance }];
        if self.rng.once_in(4) {
            leavers.push(body! { member_id: "nobody" });
        }
        let body = body! {
            group_id: self.groups[index].name.clone(), member_id: id, members: leavers,
        };
        self.send_within(connection, ApiKey::LeaveGroup, versions, body);
    }

    /// Rejoins a follower with unchanged metadata, which returns the current generation.
    fn rejoin_unchanged(&mut self, index: usize) {
        let (members, leader) = (
            self.groups[index].members.clone(),
            self.groups[index].leader,
        );
        let at = self.rng.below(members.len());
        if at == leader {
            return;
        }
        let api = self.join_api(&members[at]);
        let body = self.join_body(index, &members[at], members[at].id());
        let step = self.push(members[at].connection, api, body, Due::Now, Vec::new());
        self.groups[index].members[at].joined = step;
    }

    /// Rejoins the leader, or a follower with new metadata. Either triggers a rebalance.
    fn rejoin_and_rebalance(&mut self, index: usize) {
        let leader = self.groups[index].leader;
        let count = self.groups[index].members.len();
        let at = if self.rng.once_in(2) {
            leader
        } else {
            self.rng.below(count)
        };
        if at != leader || self.rng.once_in(2) {
            self.groups[index].members[at].number = self.fresh();
        }
        let member = self.groups[index].members[at].clone();
        let api = self.join_api(&member);
        let body = self.join_body(index, &member, member.id());
        if count == 1 {
            let step = self.push(member.connection, api, body, Due::Now, Vec::new());
            self.groups[index].members[at].joined = step;
        } else {
            let due = self.rebalancing(index, count);
            let parked = self.push(member.connection, api, body, due, Vec::new());
            self.groups[index].members[at].joined = parked;
            self.rejoin_all(index, vec![parked]);
        }
        self.sync_all(index);
    }

    /// Rejoins a static member without its member ID. It gets a new ID, and the old one is fenced.
    fn restart_static_member(&mut self, index: usize) {
        let members = self.groups[index].members.clone();
        let Some(at) = (0..members.len()).find(|at| members[*at].instance.is_some()) else {
            return;
        };
        let old = &members[at];
        let mut new = old.clone();
        if self.rng.once_in(2) {
            // Change the member's metadata without changing the protocol that the group selects.
            new.number = self.fresh();
        }
        let api = self.join_api(&new);
        let body = self.join_body(index, &new, Tree::from(""));
        new.joined = self.push(new.connection, api, body, Due::Now, Vec::new());
        self.groups[index].members[at] = new;
        self.valid_heartbeat(index, old);
        self.commit_as(index, old);
    }

    /// Repeats a member's SyncGroup request.
    fn sync_again(&mut self, index: usize) {
        if let Some(member) = self.any_member(index) {
            self.sync(index, &member, Vec::new(), Due::Now, Vec::new());
        }
    }

    /// Removes one member and rebalances the rest.
    fn leave(&mut self, index: usize) {
        let (count, leader) = (self.groups[index].members.len(), self.groups[index].leader);
        let at = self.rng.below(count);
        if at == leader && count > 2 {
            // Kafka would pick an arbitrary member as the new leader.
            return;
        }
        let member = self.groups[index].members.remove(at);
        let by_instance = member.instance.is_some() && self.rng.once_in(2);
        let id = if by_instance {
            Tree::from("")
        } else {
            member.id()
        };
        let connection = if by_instance {
            ADMIN_CONNECTION
        } else {
            member.connection
        };
        self.send_leave(index, connection, id, member.instance);
        if count == 1 {
            return;
        }
        self.groups[index].leader = if at == leader {
            0
        } else {
            leader - usize::from(at < leader)
        };
        self.rejoin_all(index, Vec::new());
        self.sync_all(index);
    }

    /// Removes all members in one request, as an admin client does.
    pub(super) fn remove_all_members(&mut self, index: usize) {
        let members = std::mem::take(&mut self.groups[index].members);
        if members.is_empty() {
            return;
        }
        let leavers: Vec<Tree> = members
            .iter()
            .map(|member| body! { member_id: member.id(), group_instance_id: member.instance.clone() })
            .collect();
        let body = body! { group_id: self.groups[index].name.clone(), members: leavers };
        self.send_within(ADMIN_CONNECTION, ApiKey::LeaveGroup, (3, 5), body);
    }
}

/// Returns the protocols that a member supports, in order of preference.
pub(super) fn protocols(protocol_type: &str, number: usize) -> Vec<Tree> {
    let metadata = |protocol: &str| {
        let own = format!("{protocol} {number}");
        if protocol_type == "consumer" {
            subscription(&own)
        } else {
            Bytes::from(own)
        }
    };
    let others: [&[&str]; 3] = [&[], &["roundrobin"], &["roundrobin", "sticky"]];
    let others = others[number % others.len()];
    let names = std::iter::once("range").chain(others.iter().copied());
    let protocol = |name: &str| body! { name: name, metadata: metadata(name) };
    names.map(protocol).collect()
}

/// Encodes a version 0 consumer subscription to the first topic, with `own` as the user data.
fn subscription(own: &str) -> Bytes {
    let topic = topic_name(0);
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    bytes.put_i16(i16::try_from(topic.len()).unwrap_or(0));
    bytes.put_slice(topic.as_bytes());
    bytes.put_i32(i32::try_from(own.len()).unwrap_or(0));
    bytes.put_slice(own.as_bytes());
    bytes.freeze()
}
