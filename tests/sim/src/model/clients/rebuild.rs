//! Another topic, whose only partition gets a second replica beside the load.

use client::admin;
use types::{Monotonic, NodeId};
use wire::messages::create_topics;

use super::target::{Target, produce_error};
use crate::work::Failed;

pub(crate) const REBUILT_TOPIC: &str = "rebuilt";

const BATCH_SIZE: usize = 64 * 1024;

impl Target {
    /// Creates and fills the topic, on the leader of the load's first partition.
    pub(crate) async fn prepare_rebuild(&self, mib: u16) -> Result<(), Failed> {
        let mut link = self.open(self.leader(0)).await?;
        let request = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: REBUILT_TOPIC.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: vec![create_topics::Assignment {
                    partition_index: 0,
                    broker_ids: vec![self.leader(0)],
                }],
                configs: Vec::new(),
            }],
            timeout_ms: 60_000,
            validate_only: false,
        };
        let created = self
            .call(&mut link, &request, |it| it.topics[0].error_code)
            .await?;
        let records = vec![Monotonic::ZERO; (BATCH_SIZE / (self.load.record_size() + 12)).max(1)];
        let batch = self.batch(0, None, &records);
        let size = batch.records.as_ref().map_or(1, bytes::Bytes::len);
        let mut request = self.produce(vec![batch]);
        REBUILT_TOPIC.clone_into(&mut request.topic_data[0].name);
        request.topic_data[0].topic_id = created.topics[0].topic_id;
        for _ in 0..(usize::from(mib) << 20).div_ceil(size) {
            self.call(&mut link, &request, produce_error).await?;
        }
        Ok(())
    }

    /// Adds a replica on node 1 or 2.
    pub(crate) async fn start_rebuild(&self) -> Result<(), Failed> {
        let leader = self.leader(0);
        let replicas = vec![NodeId(leader), NodeId(if leader == 1 { 2 } else { 1 })];
        let targets = [((REBUILT_TOPIC.to_owned(), 0), Some(replicas))];
        let request = admin::reassign(&targets.into(), std::time::Duration::from_mins(1));
        let mut link = self.open(leader).await?;
        self.call(&mut link, &request, |it| it.error_code).await?;
        Ok(())
    }
}
