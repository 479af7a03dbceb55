//! The codes of a Produce response, corrected for batches that were refused before ([`server::RefusedBatches`]).

use server::Session;
use types::{ErrorCode, PartitionIndex, TopicPartition};
use wire::messages::produce::{PartitionResponse, RequestView};

use crate::handlers::resolve::resolve;
use crate::shard::Shard;

/// Must see the responses of a connection in their order, so it belongs in a [`server::Reply::Later`].
pub(super) fn explain<'a>(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    mut outcomes: impl Iterator<Item = &'a mut PartitionResponse>,
) {
    let image = shard.image();
    let mut refused = session.refused_batches();
    for topic in view.topics() {
        let id = resolve(&image, &topic.topic).map(|topic| topic.id);
        for (asked, outcome) in topic.partitions.zip(&mut outcomes) {
            if let Ok(topic) = id
                && let Some(partition) = PartitionIndex::new(asked.index)
                && let Some(code) = ErrorCode::from_wire(outcome.error_code)
            {
                let answered = refused.answer(TopicPartition { topic, partition }, code);
                if answered != code {
                    outcome.error_code = answered.code();
                    outcome.error_message = None;
                }
            }
        }
    }
}
