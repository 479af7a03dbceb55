//! A consumer's side of a fetch session (KIP-227), for one topic.
//!
//! It restores the partitions that a response omits with their last offsets. The checkers then hold
//! the broker to those, as if it had sent them again.

use std::collections::BTreeMap;

use types::ErrorCode;
use wire::messages::fetch;

#[derive(Default)]
pub(super) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The fetch offset that the broker knows for each partition, and its last result without records.
    partitions: BTreeMap<i32, (i64, Option<fetch::PartitionResponse>)>,
}

impl FetchSession {
    /// Returns the session's next request for a full one.
    pub(super) fn reduce(&mut self, full: &fetch::Request) -> fetch::Request {
        let mut request = full.clone();
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
        let topic = &mut request.topics[0];
        let mut known = std::mem::take(&mut self.partitions);
        topic.partitions.retain(|it| {
            let (offset, result) = known.remove(&it.partition).unzip();
            (self.partitions).insert(it.partition, (it.fetch_offset, result.flatten()));
            offset != Some(it.fetch_offset)
        });
        if !known.is_empty() {
            request.forgotten_topics_data.push(fetch::ForgottenTopic {
                topic: topic.topic.clone(),
                topic_id: topic.topic_id,
                partitions: known.into_keys().collect(),
            });
        }
        request
    }

    /// Returns the full response, or `None` if the broker has lost the session or a request.
    pub(super) fn restore(
        &mut self,
        full: &fetch::Request,
        mut response: fetch::Response,
    ) -> Option<fetch::Response> {
        let is_lost = matches!(
            ErrorCode::from_wire(response.error_code),
            Some(ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch)
        );
        if is_lost || response.session_id == 0 {
            *self = Self::default();
            return (!is_lost).then_some(response);
        }
        (self.id, self.epoch) = (response.session_id, self.epoch + 1);
        let results = response.responses.drain(..).flat_map(|it| it.partitions);
        let mut sent: BTreeMap<_, _> = results.map(|it| (it.partition_index, it)).collect();
        let mut partitions = Vec::new();
        for (index, (_, last)) in &mut self.partitions {
            let result = sent.remove(index).or_else(|| last.take());
            let result = result.expect("a response has each new or failed partition");
            *last = (result.error_code == 0).then(|| fetch::PartitionResponse {
                records: None,
                ..result.clone()
            });
            partitions.push(result);
        }
        assert!(sent.is_empty(), "forgotten partitions are sent: {sent:?}");
        let asked = &full.topics[0].partitions;
        partitions
            .sort_by_key(|got| (asked.iter()).position(|it| it.partition == got.partition_index));
        response.responses = vec![fetch::TopicResponse {
            partitions,
            ..fetch::TopicResponse::default()
        }];
        Some(response)
    }
}
