//! The methods of the blocking admin client that talk to group coordinators.

use std::collections::BTreeMap;

use types::{CollectMap, ErrorCode, NodeId, Offset};
use wire::Call;
use wire::api::ApiKey;
use wire::messages::find_coordinator::KEY_GROUP;
use wire::messages::{consumer_group_describe, share_group_describe};

use super::admin::Admin;
use super::cluster::{Cluster, Peer};
use crate::admin::{
    self, Committed, DescribedGroup, GroupOffset, LeavingMember, ListedGroup, MemberResults,
    NAMES_VERSION_MAX, PartitionKey, PartitionResults,
};
use crate::error::{BrokerError, Error};

/// These methods also fail with [`Error::Refused`] if the coordinator is not ready within
/// `coordinator_timeout`.
impl Admin<'_> {
    /// Lists the groups of all brokers, sorted by ID. Fails if any broker returns an error.
    pub fn list_groups(&mut self) -> Result<Vec<ListedGroup>, Error> {
        let all = |cluster: &mut Cluster| {
            cluster.refresh(Some(&[]), false)?;
            let brokers: Vec<NodeId> = cluster.metadata().brokers.keys().copied().collect();
            let mut groups = Vec::new();
            for node in brokers {
                let response = cluster.call(Peer::Node(node), &admin::list_groups())?;
                match admin::groups_listed(response) {
                    Ok(listed) => groups.extend(listed),
                    Err(refusal) => return Ok(Err(refusal)),
                }
            }
            Ok(Ok(groups))
        };
        let mut groups = self.until_ready("the groups", all)?;
        groups.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(groups)
    }

    /// Describes a consumer group of either protocol or a share group, including its members.
    pub fn describe_group(&mut self, group: &str) -> Result<DescribedGroup, Error> {
        let request = admin::describe_group(group);
        let classic = self.call_coordinator(group, &request, i16::MAX, admin::group_described);
        if !is_of_other_type(&classic) {
            return classic;
        }
        let request = consumer_group_describe::Request {
            group_ids: vec![group.to_owned()],
            ..Default::default()
        };
        let consumer =
            self.call_coordinator(group, &request, i16::MAX, admin::consumer_group_described);
        if !is_of_other_type(&consumer) {
            return consumer;
        }
        let request = share_group_describe::Request {
            group_ids: request.group_ids,
            ..Default::default()
        };
        let share = self.call_coordinator(group, &request, i16::MAX, admin::share_group_described);
        if is_of_other_type(&share) {
            classic
        } else {
            share
        }
    }

    /// Returns the progress of a consumer group or of a share group. A missing group has none.
    pub fn group_offsets(
        &mut self,
        group: &str,
        is_share: bool,
    ) -> Result<PartitionResults<GroupOffset>, Error> {
        if is_share {
            let request = admin::describe_share_offsets(group);
            return self.call_coordinator(group, &request, i16::MAX, admin::share_offsets);
        }
        let at = |start| GroupOffset { start, lag: None };
        let all = self.committed_offsets(group)?.into_iter();
        Ok((all.map(|(key, it)| (key, it.map(|it| at(it.offset))))).collect_map())
    }

    /// Sets the start offsets of a share group without members, and creates a missing group.
    pub fn reset_share_offsets(
        &mut self,
        group: &str,
        starts: &BTreeMap<PartitionKey, Offset>,
    ) -> Result<PartitionResults<()>, Error> {
        let request = admin::reset_share_offsets(group, starts);
        self.call_coordinator(group, &request, i16::MAX, admin::share_offsets_reset)
    }

    /// Deletes an empty group and its offsets.
    pub fn delete_group(&mut self, group: &str) -> Result<(), Error> {
        let existed = match self.describe_group(group) {
            Ok(_) => true,
            Err(Error::Refused { refusal, .. }) if !is_not_ready(&refusal) => false,
            Err(error) => return Err(error),
        };
        let request = admin::delete_group(group);
        let (deleted, repeat) = self.watch(ApiKey::DeleteGroups, |it| {
            let read = |response| match admin::group_deleted(response) {
                Err(refusal) if is_not_ready(&refusal) => Err(refusal),
                deleted => Ok(deleted),
            };
            it.call_coordinator(group, &request, i16::MAX, read)
        })?;
        if existed && repeat.explains(ErrorCode::GroupIdNotFound, &deleted) {
            return Ok(());
        }
        deleted.map_err(|refusal| Error::refused(group, refusal))
    }

    /// Removes members from a group. The broker logs `reason`. After a lost connection, a member
    /// that the first attempt has removed is reported as unknown.
    pub fn remove_members(
        &mut self,
        group: &str,
        members: &[LeavingMember],
        reason: &str,
    ) -> Result<MemberResults, Error> {
        let request = admin::remove_members(group, members, reason);
        self.call_coordinator(group, &request, i16::MAX, admin::members_removed)
    }

    /// Returns all committed offsets of a group.
    pub fn committed_offsets(&mut self, group: &str) -> Result<PartitionResults<Committed>, Error> {
        let attempt = |cluster: &mut Cluster| {
            let coordinator = match cluster.find_coordinator(KEY_GROUP, group)? {
                Ok(node) => Peer::Node(node),
                Err(refusal) => return Ok(Err(refusal)),
            };
            let version = cluster.version(coordinator, ApiKey::OffsetFetch)?;
            let version = version.min(NAMES_VERSION_MAX);
            let request = admin::offsets_of_group(group, version);
            let response = cluster.call_at_most(coordinator, &request, version)?;
            Ok(admin::committed_offsets(response))
        };
        self.until_ready(group, attempt)
    }

    /// Commits offsets for an empty group.
    pub fn commit_offsets(
        &mut self,
        group: &str,
        offsets: &BTreeMap<PartitionKey, Committed>,
    ) -> Result<PartitionResults<()>, Error> {
        let request = admin::commit_offsets(group, offsets);
        let read = |response| {
            let results = admin::offsets_committed(response);
            // A coordinator that is not ready reports the error on every partition.
            match results.values().find_map(|result| result.as_ref().err()) {
                Some(refusal) if is_not_ready(refusal) => Err(refusal.clone()),
                _ => Ok(results),
            }
        };
        self.call_coordinator(group, &request, NAMES_VERSION_MAX, read)
    }

    pub fn delete_offsets(
        &mut self,
        group: &str,
        keys: &[PartitionKey],
    ) -> Result<PartitionResults<()>, Error> {
        let request = admin::delete_offsets(group, keys);
        self.call_coordinator(group, &request, i16::MAX, admin::offsets_deleted)
    }

    /// Sends a request to the group's coordinator, in a version no higher than `version_max`.
    pub(super) fn call_coordinator<C: Call, T>(
        &mut self,
        group: &str,
        request: &C,
        version_max: i16,
        read: impl Fn(C::Response) -> Result<T, BrokerError>,
    ) -> Result<T, Error> {
        let attempt = |cluster: &mut Cluster| match cluster.find_coordinator(KEY_GROUP, group)? {
            Ok(node) => {
                let response = cluster.call_at_most(Peer::Node(node), request, version_max)?;
                Ok(read(response))
            }
            Err(refusal) => Ok(Err(refusal)),
        };
        self.until_ready(group, attempt)
    }

    /// Retries `attempt` while the coordinator has moved or is not ready.
    fn until_ready<T>(
        &mut self,
        subject: &str,
        attempt: impl Fn(&mut Cluster) -> Result<Result<T, BrokerError>, Error>,
    ) -> Result<T, Error> {
        let limit = self.cluster.options().coordinator_timeout;
        let deadline = self.cluster.now().after(limit);
        loop {
            match self.cluster.with_failover(&attempt)? {
                Ok(result) => return Ok(result),
                Err(refusal) if is_not_ready(&refusal) && self.cluster.now() < deadline => {
                    self.cluster.pause();
                }
                Err(refusal) => return Err(Error::refused(subject, refusal)),
            }
        }
    }
}

impl Cluster {
    /// Looks up the coordinator of a group or a transactional ID. The inner error is the broker's
    /// error code.
    pub(super) fn find_coordinator(
        &mut self,
        key_type: i8,
        key: &str,
    ) -> Result<Result<NodeId, BrokerError>, Error> {
        let version = self.version(Peer::Any, ApiKey::FindCoordinator)?;
        let mut request = admin::find_coordinator(key, version);
        request.key_type = key_type;
        let found = admin::coordinator_found(self.call(Peer::Any, &request)?);
        if let Ok(node) = &found
            && !self.metadata().brokers.contains_key(node)
        {
            self.refresh(Some(&[]), false)?;
        }
        Ok(found)
    }
}

/// Each API treats a group of another type as missing, and a broker may not serve the API at all.
fn is_of_other_type(described: &Result<DescribedGroup, Error>) -> bool {
    match described {
        Err(Error::Refused { refusal, .. }) => matches!(
            refusal.known(),
            Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)
        ),
        Err(error) => matches!(error, Error::UnsupportedApi { .. }),
        Ok(_) => false,
    }
}

/// Returns whether the error means that the coordinator is loading, unavailable or on another
/// broker.
fn is_not_ready(refusal: &BrokerError) -> bool {
    matches!(
        refusal.known(),
        Some(
            ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
        )
    )
}
