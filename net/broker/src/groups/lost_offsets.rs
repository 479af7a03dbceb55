//! Lowers committed offsets that point into records which their partition has lost.
//!
//! New records reuse those offsets, so a consumer that started there would skip them. An offset is
//! lowered when it is fetched, to the end of the leader epoch in which it was committed. That is the
//! check which consumers make for their own position (KIP-320), and it needs no stored result.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use controller::Image;
use coordinator::record::CommittedOffset;
use coordinator::{FetchedTopic, GroupError};
use types::{
    CollectMap, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicName, TopicPartition,
};
use wire::Message as _;
use wire::api::ApiKey;
use wire::messages::offset_for_leader_epoch as message;

use super::log_ranges::high_watermarks;
use crate::api::{Caller, execute_all};
use crate::controller::ControllerClient;
use crate::mutants::{Mutant, is_on};
use crate::partition::{PartitionOp, PartitionOpResult};
use crate::rpc::CallError;
use crate::shard::Shard;

/// The time after which a client is told to ask again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

const VERSION: i16 = 4;

/// An offset that was committed before its partition may have lost records.
#[derive(Clone, Debug)]
struct Suspect {
    topic: TopicName,
    id: TopicPartition,
    epoch: LeaderEpoch,
    leader: NodeId,
}

/// The end of a suspect's epoch, or `None` if the log has no later epoch.
type EpochEnd = Result<Option<Offset>, ErrorCode>;

/// Lowers a group's offsets. Fails with a retriable error while a leader does not respond.
///
/// The offset of a partition that has no leader or cannot be read stays, because an error would keep
/// the group from its other partitions.
pub(super) async fn lower_lost(
    shard: &Rc<Shard>,
    controller: &ControllerClient,
    topics: &mut [FetchedTopic],
) -> Result<(), GroupError> {
    let (mut suspects, mut offsets) = (Vec::new(), Vec::new());
    for topic in topics {
        let image = shard.image();
        for (index, committed) in &mut topic.partitions {
            if let Some(committed) = committed
                && let Some(suspect) = suspect(&image, &topic.topic, *index, committed)
            {
                suspects.push(suspect);
                offsets.push(committed);
            }
        }
    }
    if suspects.is_empty() || is_on(Mutant::LostOffsetsKept) {
        return Ok(());
    }
    let lookup = Box::pin(kept_ends(shard, controller, &suspects));
    let ends = runtime::timeout(LOOKUP_TIMEOUT, lookup).await;
    for (committed, end) in offsets
        .into_iter()
        .zip(ends.map_err(|_| GroupError::Loading)??)
    {
        if let Some(end) = end.map(Offset::get).filter(|&it| it < committed.offset) {
            committed.offset = end;
            committed.leader_epoch = None;
        }
    }
    Ok(())
}

fn suspect(
    image: &Image,
    name: &TopicName,
    partition: PartitionIndex,
    committed: &CommittedOffset,
) -> Option<Suspect> {
    let topic = image.topic_named(name.as_str())?;
    let state = topic.partition(partition)?;
    Some(Suspect {
        epoch: committed.epoch_before_loss(state.unclean_epoch)?,
        leader: state.leader?,
        topic: name.clone(),
        id: TopicPartition {
            topic: topic.id,
            partition,
        },
    })
}

/// Returns for each suspect where the records from before the loss end, if its leader can tell.
async fn kept_ends(
    shard: &Rc<Shard>,
    controller: &ControllerClient,
    suspects: &[Suspect],
) -> Result<Vec<Option<Offset>>, GroupError> {
    // A sole replica records its epoch only with its first batch, which may arrive at any time. The
    // end of the log counts only if no such batch is found afterwards.
    let named = suspects.iter().map(|it| (it.id, it.topic.as_str()));
    let log_ends = high_watermarks(shard, controller, named.collect_map()).await;
    let mut by_leader: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (slot, suspect) in suspects.iter().enumerate() {
        by_leader.entry(suspect.leader).or_default().push(slot);
    }
    let mut ends = vec![None; suspects.len()];
    for (leader, slots) in by_leader {
        let led: Vec<&Suspect> = slots.iter().map(|&slot| &suspects[slot]).collect();
        let found = if leader == shard.node() {
            local_ends(shard, &led).await
        } else {
            remote_ends(controller, leader, &led).await?
        };
        for (slot, found) in slots.into_iter().zip(found) {
            let Suspect { topic, id, .. } = &suspects[slot];
            let log_end = || log_ends.get(&(topic.to_string(), id.partition)).copied();
            ends[slot] = match found {
                Ok(end) => Some(end.or_else(log_end).ok_or(GroupError::Loading)?),
                Err(ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage) => None,
                Err(_) => return Err(GroupError::Loading),
            };
        }
    }
    Ok(ends)
}

async fn local_ends(shard: &Rc<Shard>, suspects: &[&Suspect]) -> Vec<EpochEnd> {
    let plan = |it: &&Suspect| Ok((it.id, PartitionOp::EpochEnd(it.epoch)));
    let results = execute_all(shard, suspects.iter().map(plan).collect()).await;
    let end = |result: Result<_, ErrorCode>| match result? {
        PartitionOpResult::EpochEnd(found) => Ok(found.map(|it| it.end)),
        _ => Err(ErrorCode::UnknownServerError),
    };
    results.into_iter().map(end).collect()
}

/// Returns nothing if the leader runs a release that does not accept the request from a node.
async fn remote_ends(
    controller: &ControllerClient,
    leader: NodeId,
    suspects: &[&Suspect],
) -> Result<Vec<EpochEnd>, GroupError> {
    let partition = |it: &&Suspect| message::Partition {
        partition: it.id.partition.get(),
        current_leader_epoch: -1,
        leader_epoch: it.epoch.get(),
    };
    let topics = suspects.chunk_by(|one, other| one.topic == other.topic);
    let topics = topics.map(|it| message::Topic {
        topic: it[0].topic.to_string(),
        partitions: it.iter().map(partition).collect(),
    });
    let request = message::Request {
        replica_id: -1,
        topics: topics.collect(),
    };
    let body = request.encode(VERSION).map_err(|_| GroupError::Loading)?;
    let key = ApiKey::OffsetForLeaderEpoch;
    let request = Caller::NODE.forward(key, VERSION, "coordinator", body.into_bytes());
    let call = controller.on_shard_zero(move |_, local| async move {
        match local.lifecycle()?.forward_to_leader(leader, request).await {
            Ok(body) => message::Response::decode(&body, VERSION).ok(),
            Err(CallError::Refused { .. }) => Some(message::Response::default()),
            Err(_) => None,
        }
    });
    let response = call.await.ok().flatten().ok_or(GroupError::Loading)?;
    let found = response.topics.into_iter().flat_map(|it| it.partitions);
    let end = |it: message::EpochEndOffset| match ErrorCode::from_wire(it.error_code) {
        Some(ErrorCode::None) => Ok(Offset::new(it.end_offset)),
        code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
    };
    Ok(found.map(end).collect())
}
