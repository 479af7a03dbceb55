//! Serves the share group RPCs of other nodes, on the shard that they connect to.

use std::rc::Rc;

use bytes::Bytes;
use peer::{Connected, Identity};
use runtime::Chunk;
use share::{Open, Snapshot, Store, Token};
use types::{LeaderEpoch, Offset, TopicPartition};
use wire::cluster::calls::{NodeCall, kind_of};
use wire::cluster::shares as calls;

use super::calls::{Calls, refusal_code};
use super::service::Shares;
use crate::api::{execute_all, partition_id};
use crate::coordinators::serve_call;
use crate::partition::{Isolation, PartitionOp, PartitionOpResult};
use crate::shard::Shard;

/// Serves a connection until it closes.
pub(crate) async fn serve_peer(shares: Rc<Shares>, connected: Connected) {
    shares.shard.ready().await;
    peer::serve_calls(connected, Rc::new(Service(Rc::clone(&shares.calls)))).await;
}

struct Service(Rc<Calls>);

impl peer::Service for Service {
    async fn call(&self, _: &Identity, version: i16, request: Bytes) -> Vec<Chunk> {
        let local = &*self.0;
        let (kind, body) = kind_of(&request).unwrap_or_default();
        let response = match kind {
            calls::Open::KIND => serve_call(&body, version, async |it| open(local, it).await).await,
            calls::Store::KIND => {
                serve_call(&body, version, async |it| store(local, it).await).await
            }
            calls::ReadHighWatermarks::KIND => {
                serve_call(&body, version, async |it| read(&local.shard, it).await).await
            }
            _ => serve_call(&body, version, async |_: calls::Open| None).await,
        };
        vec![Chunk::Memory(response)]
    }
}

async fn open(local: &Calls, request: calls::Open) -> Option<calls::Opened> {
    let (group, id) = (request.group.parse().ok()?, id_of(&request.partition)?);
    let open = Open {
        leader_epoch: LeaderEpoch::new(request.leader_epoch)?,
        start: Offset::new(request.start)?,
    };
    Some(match local.open_here(&group, id, open).await {
        Ok(opened) => calls::Opened {
            refusal: 0,
            token: opened.token.0,
            snapshot: Bytes::copy_from_slice(opened.snapshot.as_bytes()),
        },
        Err(refusal) => calls::Opened {
            refusal: refusal_code(refusal),
            ..Default::default()
        },
    })
}

async fn store(local: &Calls, request: calls::Store) -> Option<calls::Stored> {
    let stores = request.snapshots.iter().map(|it| {
        let store = Store {
            token: Token(it.token),
            sequence: it.sequence,
            snapshot: Snapshot::from_bytes(&it.bytes).ok()?,
        };
        Some((id_of(&it.partition)?, store))
    });
    let (group, stores) = (request.group.parse().ok()?, stores.collect::<Option<_>>()?);
    let results = local.store_here(&group, stores).await.into_iter();
    let refusals = results.map(|it| it.err().map_or(0, refusal_code)).collect();
    Some(calls::Stored { refusals })
}

async fn read(
    shard: &Rc<Shard>,
    request: calls::ReadHighWatermarks,
) -> Option<calls::HighWatermarks> {
    let ids: Vec<_> = (request.partitions.iter().map(id_of)).collect::<Option<_>>()?;
    let offsets = high_watermarks(shard, &ids).await;
    Some(calls::HighWatermarks { offsets })
}

/// Returns the high watermark of each partition that this node leads, and -1 for the others.
pub(super) async fn high_watermarks(shard: &Rc<Shard>, ids: &[TopicPartition]) -> Vec<i64> {
    let op = PartitionOp::End(Isolation::ReadUncommitted);
    let planned = ids.iter().map(|&id| Ok((id, op))).collect();
    let results = Box::pin(execute_all(shard, planned)).await.into_iter();
    let offsets = results.map(|result| match result {
        Ok(PartitionOpResult::Offset { offset, .. }) => offset.get(),
        _ => -1,
    });
    offsets.collect()
}

fn id_of(partition: &calls::Partition) -> Option<TopicPartition> {
    partition_id(partition.topic_id, partition.index)
}
