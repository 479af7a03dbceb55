//! Reads and sets the start offsets of share groups, which are copied like committed offsets.

use client::{BrokerError, Error};
use types::{ErrorCode, NodeId};
use wire::messages::{
    alter_share_group_offsets as alter, describe_share_group_offsets as describe,
};

use super::machine::Lane;
use super::remote::{Key, Name, Place, Remote, View, by_topic};
use super::report::Problem;

/// A group's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    /// The first offset that is not finished, or `None` if the cluster has stored none.
    pub(super) offset: Option<i64>,
    /// Whether no record is unfinished. Kafka 4.1 does not report that.
    pub(super) is_finished: bool,
}

/// Every partition of the chosen topics that a group reads, with its start.
pub(super) type Starts = Vec<(Key, Start)>;

pub(super) async fn fetch(
    remote: &Remote,
    node: NodeId,
    groups: &[Name],
) -> Result<Vec<(Name, Result<Starts, BrokerError>)>, Error> {
    let group = |name: &Name| describe::Group {
        group_id: name.to_string(),
        topics: None,
    };
    let request = describe::Request {
        groups: groups.iter().map(group).collect(),
    };
    let response = remote.call_on(node, Lane::Admin, (request, i16::MAX));
    let results = response.await?.groups.into_iter();
    let view = remote.view();
    Ok(results
        .map(|it| (Name::from(&*it.group_id), starts_of(&view, it)))
        .collect())
}

fn starts_of(view: &View, group: describe::GroupResponse) -> Result<Starts, BrokerError> {
    let mut error = BrokerError::of(group.error_code, group.error_message);
    error.take_if(|it| it.known() == Some(ErrorCode::GroupIdNotFound));
    error.map_or(Ok(()), Err)?;
    let mut starts = Starts::new();
    for mut topic in group.topics {
        let Some(known) = view.topics.get(&*topic.topic_name) else {
            continue;
        };
        topic.partitions.sort_by_key(|it| it.partition_index);
        for it in &topic.partitions {
            BrokerError::check(it.error_code, it.error_message.clone())?;
        }
        for Place { key, .. } in &known.partitions {
            let found = (topic.partitions).binary_search_by_key(&key.1, |it| it.partition_index);
            let found = found.ok().map(|it| &topic.partitions[it]);
            let found = found.filter(|it| it.start_offset >= 0);
            let start = Start {
                offset: found.map(|it| it.start_offset),
                is_finished: found.is_some_and(|it| it.lag == 0),
            };
            starts.push((key.clone(), start));
        }
    }
    Ok(starts)
}

/// Sets start offsets, and returns the error of each. With `only_mirrors`, that fails in a topic
/// which has been promoted or replaced.
pub(super) async fn set(
    target: &Remote,
    node: NodeId,
    group: &str,
    starts: &[(&Place, i64)],
    only_mirrors: bool,
) -> Result<Vec<Option<BrokerError>>, Problem> {
    let partitions = starts.iter().map(|&(place, start_offset)| {
        let partition = alter::Partition {
            partition_index: place.key.1,
            start_offset,
        };
        (place, partition)
    });
    let request = alter::Request {
        group_id: group.to_owned(),
        topics: by_topic(partitions, |place, partitions| alter::Topic {
            topic_name: place.key.0.to_string(),
            partitions,
            mirror_id: if only_mirrors {
                place.id
            } else {
                types::TopicId::ZERO
            },
        }),
    };
    let response = target.call(node, request).await?;
    if let Some(error) = BrokerError::of(response.error_code, response.error_message) {
        return Ok(vec![Some(error); starts.len()]);
    }
    let results = response.responses.into_iter().flat_map(|it| it.partitions);
    Ok(results
        .map(|it| BrokerError::of(it.error_code, it.error_message))
        .collect())
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::partitions::tests::place;
    use crate::remote::Topic;

    #[test]
    fn a_partition_that_kafka_omits_or_has_not_started_has_no_start() {
        let place = |index| Place {
            key: ("t".into(), index),
            ..place()
        };
        let topic = Topic {
            id: place(0).id,
            partitions: (0..3).map(place).collect(),
        };
        let mut view = View::default();
        view.topics.insert("t".into(), Rc::new(topic));
        let partition = |partition_index, start_offset| describe::PartitionResponse {
            partition_index,
            start_offset,
            lag: 0,
            ..Default::default()
        };
        let group = describe::GroupResponse {
            topics: vec![describe::TopicResponse {
                topic_name: "t".into(),
                partitions: vec![partition(1, -1), partition(0, 7)],
                ..Default::default()
            }],
            ..Default::default()
        };
        let starts = starts_of(&view, group).unwrap().into_iter();
        let starts: Vec<_> = starts.map(|(_, it)| (it.offset, it.is_finished)).collect();
        assert_eq!(starts, [(Some(7), true), (None, false), (None, false)]);
    }
}
