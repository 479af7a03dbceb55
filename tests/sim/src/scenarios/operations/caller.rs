//! What the clients of an operations run add to the harness's caller.

use std::rc::Rc;

use record::{Batches, DECOMPRESSED_SIZE_MAX, Records, check_stored, decompress};
use types::{ErrorCode, NodeId};
use wire::messages::fetch;

use super::ledger::{Read, Record};
use super::state::{Partition, State};
use crate::harness::caller::{self, Client, REQUEST_TIMEOUT};
use crate::harness::context::ClientContext;

pub(super) type Caller = caller::Caller<Rc<State>>;

impl Client for State {
    fn context(&self) -> &ClientContext {
        &self.context
    }
}

impl Caller {
    /// Returns a random registered broker.
    pub(super) fn any_broker(&mut self) -> NodeId {
        let brokers = self.state.brokers();
        self.pick(&brokers).unwrap_or(NodeId(1))
    }

    /// Looks up a partition's leader through a random broker. Like Kafka's clients, it ignores
    /// metadata with a stale leader epoch.
    pub(super) async fn leader(&mut self, partition: &Partition) -> Option<NodeId> {
        let request = client::metadata::request(Some(&[&partition.name]), false);
        let broker = self.any_broker();
        let response = self
            .call_within(broker, &request, REQUEST_TIMEOUT / 3)
            .await?;
        let mut partitions = response.topics.first()?.partitions.iter();
        let found = partitions.find(|it| it.partition_index == partition.index)?;
        partition
            .leader_epoch
            .update(|known| known.max(found.leader_epoch));
        let is_current = found.leader_epoch == partition.leader_epoch.get();
        (is_current && found.leader_id > 0).then_some(NodeId(found.leader_id))
    }

    /// Looks up a partition's ISR through a random broker.
    pub(super) async fn isr(&mut self, partition: &Partition) -> Vec<NodeId> {
        let request = client::metadata::request(Some(&[&partition.name]), false);
        let broker = self.any_broker();
        let response = self
            .call_within(broker, &request, REQUEST_TIMEOUT / 3)
            .await;
        let topics = response.into_iter().flat_map(|it| it.topics);
        let mut partitions = topics.flat_map(|it| it.partitions);
        let found = partitions.find(|it| it.partition_index == partition.index);
        found
            .into_iter()
            .flat_map(|it| it.isr_nodes)
            .map(NodeId)
            .collect()
    }

    /// Reads from a replica at `from`, or at the log start offset if that is higher. Returns `None`
    /// if the replica is unavailable.
    pub(super) async fn read(
        &mut self,
        node: NodeId,
        partition: &Partition,
        from: i64,
    ) -> Option<Read> {
        let mut response = self.fetch(node, partition, from).await?;
        let mut from = from;
        if response.error_code == ErrorCode::OffsetOutOfRange.code() {
            // An error response has no log start offset, and followers do not serve ListOffsets.
            let end = partition.ledger.borrow().end();
            from = self
                .fetch(node, partition, end)
                .await?
                .log_start_offset
                .max(from);
            response = self.fetch(node, partition, from).await?;
        }
        if response.error_code == ErrorCode::CorruptMessage.code()
            && !self.state.context.has_damage.get()
        {
            self.state
                .report_verdict(partition, node, Err(format!("offset {from} is corrupt")));
        }
        if response.error_code != 0 {
            return None;
        }
        let read = decode(&response, from);
        read.map_err(|what| self.state.report_verdict(partition, node, Err(what)))
            .ok()
    }

    async fn fetch(
        &mut self,
        node: NodeId,
        partition: &Partition,
        from: i64,
    ) -> Option<fetch::PartitionResponse> {
        let request = fetch::Request {
            max_wait_ms: 0,
            max_bytes: 100_000,
            topics: vec![fetch::Topic {
                topic: partition.name.clone(),
                topic_id: partition.topic,
                partitions: vec![fetch::Partition {
                    partition: partition.index,
                    fetch_offset: from,
                    partition_max_bytes: 100_000,
                    ..fetch::Partition::default()
                }],
            }],
            ..fetch::Request::default()
        };
        let response = self
            .call_within(node, &request, REQUEST_TIMEOUT / 3)
            .await?;
        response
            .responses
            .into_iter()
            .flat_map(|it| it.partitions)
            .next()
    }
}

fn decode(response: &fetch::PartitionResponse, from: i64) -> Result<Read, String> {
    let mut read = Read {
        log_start: response.log_start_offset,
        high_watermark: response.high_watermark,
        from,
        until: from,
        records: Vec::new(),
    };
    let number = |bytes: &[u8]| {
        bytes
            .first_chunk()
            .map_or(u32::MAX, |it| u32::from_be_bytes(*it))
    };
    let bytes = response.records.clone().unwrap_or_default();
    for batch in Batches::new(&bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        let batch = check_stored(batch).map_err(|error| error.to_string())?;
        let body =
            decompress(&batch.batch(), DECOMPRESSED_SIZE_MAX).map_err(|error| error.to_string())?;
        let header = batch.header();
        read.until = header.base_offset().get() + i64::from(header.last_offset_delta()) + 1;
        for record in Records::new(header, &body) {
            let record = record.map_err(|error| error.to_string())?;
            let (key, value) = (
                record.key.map_or(u32::MAX, number),
                record.value.map(number),
            );
            if record.offset.get() >= from {
                read.records
                    .push((record.offset.get(), Record { key, value }));
            }
        }
    }
    Ok(read)
}
