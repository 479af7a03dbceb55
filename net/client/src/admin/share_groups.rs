//! Admin requests for the start offsets of share groups.

use std::collections::BTreeMap;

use types::Offset;
use wire::messages::topic::by_topic;
use wire::messages::{
    alter_share_group_offsets as alter, describe_share_group_offsets as describe,
};

use super::results::{PartitionKey, PartitionResults};
use crate::error::BrokerError;

/// A group's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    /// The first offset that is not finished. In a consumer group, this is the committed offset.
    pub start: Offset,
    /// The number of unfinished records, if the broker reports it for a share group.
    pub lag: Option<u64>,
}

/// Builds a DescribeShareGroupOffsets request for all partitions of a group.
pub fn describe_share_offsets(group: &str) -> describe::Request {
    let groups = vec![describe::Group {
        group_id: group.to_owned(),
        topics: None,
    }];
    describe::Request { groups }
}

/// Parses the response for a single group. Partitions without a start offset are omitted.
pub fn share_offsets(
    response: describe::Response,
) -> Result<PartitionResults<GroupOffset>, BrokerError> {
    let mut results = PartitionResults::new();
    for group in response.groups {
        BrokerError::check(group.error_code, group.error_message)?;
        for topic in group.topics {
            for it in topic.partitions {
                let lag = u64::try_from(it.lag).ok();
                let offset = Offset::new(it.start_offset).map(|start| GroupOffset { start, lag });
                let result = BrokerError::check(it.error_code, it.error_message).map(|()| offset);
                let key = (topic.topic_name.clone(), it.partition_index);
                results.extend(result.transpose().map(|result| (key, result)));
            }
        }
    }
    Ok(results)
}

/// Builds an AlterShareGroupOffsets request.
pub(crate) fn reset_share_offsets(
    group: &str,
    starts: &BTreeMap<PartitionKey, Offset>,
) -> alter::Request {
    let partitions = starts.iter().map(|((topic, index), start)| {
        let partition = alter::Partition {
            partition_index: *index,
            start_offset: start.get(),
        };
        (topic, partition)
    });
    let topics = by_topic(partitions, |topic, partitions| alter::Topic {
        topic_name: topic.clone(),
        partitions,
        ..Default::default()
    });
    let group_id = group.to_owned();
    alter::Request { group_id, topics }
}

pub(crate) fn share_offsets_reset(
    response: alter::Response,
) -> Result<PartitionResults<()>, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let mut results = PartitionResults::new();
    for topic in response.responses {
        for it in topic.partitions {
            let key = (topic.topic_name.clone(), it.partition_index);
            results.insert(key, BrokerError::check(it.error_code, it.error_message));
        }
    }
    Ok(results)
}
