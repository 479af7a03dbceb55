//! The way to the coordinator of a group from any shard, and to all of them.

use std::collections::BTreeSet;

use coordinator::{GroupError, GroupId, List, Listed, Request, Response};
use runtime::Receiver;
use types::{ShardId, TopicPartition};

use super::topic::partition_of;
use crate::metrics::Committed;
use crate::shard::{Shard, ShardRequest, ShardResponse};

/// A question to a coordinator that was asked and not answered yet.
pub enum Asked {
    /// Of this shard.
    Here(Receiver<Response>),
    /// Of another one.
    There(ShardId, runtime::Reply<ShardResponse>),
    /// It cannot be asked.
    Refused(GroupError),
}

impl Asked {
    /// Waits for the answer.
    pub async fn answer(self) -> Result<Response, GroupError> {
        match self {
            Self::Here(answer) => answer.await.map_err(|_| GroupError::NotCoordinator),
            Self::There(_, reply) => match reply.await {
                Ok(ShardResponse::Coordinated(answer)) => answer,
                Ok(_) | Err(_) => Err(GroupError::NotCoordinator),
            },
            Self::Refused(error) => Err(error),
        }
    }
}

/// Asks the coordinator of a group, whichever shard it is on. When this returns, the question has its
/// place behind those asked before.
pub async fn ask(shard: &Shard, group: &GroupId, request: Request) -> Asked {
    let Some(partition) = partition_of(&shard.image(), group) else {
        return Asked::Refused(GroupError::NotCoordinator);
    };
    let index = partition.partition;
    let owner = shard.router.owner(partition);
    if owner == shard.id() {
        return match shard.coordinators.ask(index, request) {
            Ok(answer) => Asked::Here(answer),
            Err(error) => Asked::Refused(error),
        };
    }
    let ask = ShardRequest::Coordinate {
        partition: index,
        request: Box::new(request),
    };
    Asked::There(owner, shard.mesh.call(owner, ask).await)
}

/// Makes sure that this node coordinates groups, as it does if it leads their partitions: one that is cut off from
/// the others may have been replaced, and does not know what was committed since.
///
/// To be called after their answers were found, and before they are given.
pub async fn still_coordinates(shard: &Shard, groups: impl Iterator<Item = GroupId>) -> bool {
    let partitions: BTreeSet<TopicPartition> = {
        let image = shard.image();
        let has_others = |id: &TopicPartition| {
            let partition = image.partition(*id);
            partition.is_none_or(|it| it.replicas.len() > 1)
        };
        let partitions = groups.filter_map(|group| partition_of(&image, &group));
        partitions.filter(has_others).collect()
    };
    let mut replies = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let owner = shard.router.owner(partition);
        let ask = ShardRequest::StillLead(partition);
        replies.push(shard.mesh.call(owner, ask).await);
    }
    for reply in replies {
        if !matches!(reply.await, Ok(ShardResponse::Leads(true))) {
            return false;
        }
    }
    true
}

/// Lists the groups of the whole node.
pub async fn list(shard: &Shard, list: List) -> Result<Vec<Listed>, GroupError> {
    let mut replies = Vec::new();
    for peer in shard.router.all() {
        let ask = ShardRequest::ListGroups(list.clone());
        replies.push(shard.mesh.call(peer, ask).await);
    }
    let mut all = Vec::new();
    for reply in replies {
        match reply.await {
            Ok(ShardResponse::Groups(listed)) => all.extend(listed?),
            Ok(_) | Err(_) => return Err(GroupError::NotAvailable),
        }
    }
    Ok(all)
}

/// Returns what the groups of the whole node have committed; a shard that is gone is left out.
pub async fn committed(shard: &Shard) -> Vec<Committed> {
    let mut replies = Vec::new();
    for peer in shard.router.all() {
        replies.push(shard.mesh.call(peer, ShardRequest::Committed).await);
    }
    let mut all = Vec::new();
    for reply in replies {
        if let Ok(ShardResponse::Committed(committed)) = reply.await {
            all.extend(committed);
        }
    }
    all
}
