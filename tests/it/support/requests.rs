//! Helpers that build and send common requests.

use record::{BatchBuilder, Compression, NewRecord};
use types::{ErrorCode, TimestampMs};
use wire::Call;
use wire::messages as m;
use wire::messages::{create_topics, fetch, find_coordinator, list_groups, offset_commit, produce};

use super::{Caller, Node, wait_for};

pub(crate) fn create_topic(caller: &mut Caller, topic: &str, num_partitions: i32) {
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: topic.to_owned(),
            num_partitions,
            replication_factor: 1,
            ..create_topics::Topic::default()
        }],
        ..create_topics::Request::default()
    };
    let created = caller.call(&request, 5);
    assert_eq!(created.topics[0].error_code, 0);
}

/// Returns a request that writes one record to partition 0.
pub(crate) fn produce_request(topic: &str, value: &[u8]) -> produce::Request {
    let mut batch = BatchBuilder::new(Compression::None);
    batch
        .push(&NewRecord {
            timestamp: TimestampMs(1_700_000_000_000),
            key: None,
            value: Some(value),
            headers: &[],
        })
        .unwrap();
    produce::Request {
        acks: 1,
        timeout_ms: 30_000,
        topic_data: vec![produce::TopicData {
            name: topic.to_owned(),
            partition_data: vec![produce::PartitionData {
                index: 0,
                records: Some(batch.build().unwrap()),
            }],
            ..produce::TopicData::default()
        }],
        ..produce::Request::default()
    }
}

/// Returns a request that reads partition 0 from offset 0, up to `max_bytes` but at least one
/// batch.
pub(crate) fn fetch_request(topic: &str, max_bytes: i32) -> fetch::Request {
    fetch::Request {
        topics: vec![fetch::Topic {
            topic: topic.to_owned(),
            partitions: vec![fetch::Partition {
                partition_max_bytes: max_bytes,
                ..fetch::Partition::default()
            }],
            ..fetch::Topic::default()
        }],
        max_bytes,
        ..fetch::Request::default()
    }
}

/// Sends a request in the given version on a new connection.
pub(crate) fn call<C: Call>(broker: &Node, version: i16, request: &C) -> C::Response {
    Caller::new(broker.address(), "client").call(request, version)
}

/// Sends a request in every supported version.
pub(crate) fn call_all_versions<C: Call>(
    broker: &Node,
    request: impl Fn(i16) -> C,
) -> Vec<(i16, C::Response)> {
    let served = C::KEY.api().served;
    (served.min..=served.max)
        .map(|version| (version, call(broker, version, &request(version))))
        .collect()
}

/// Sends a request in the latest supported version.
pub(crate) fn call_latest<C: Call>(broker: &Node, request: &C) -> C::Response {
    call(broker, C::KEY.api().served.max, request)
}

/// Triggers the creation of the offsets topic, and waits until every coordinator has loaded.
pub(crate) fn await_coordinators(caller: &mut Caller) {
    // The first FindCoordinator request creates the topic.
    let find = find_coordinator::Request {
        key: "any".to_owned(),
        ..find_coordinator::Request::default()
    };
    wait_for("the coordinators to load", || {
        let mut code = caller.call(&find, 2).error_code;
        if code == 0 {
            // ListGroups only succeeds when all coordinators have loaded.
            code = caller.call(&list_groups::Request::default(), 4).error_code;
        }
        match ErrorCode::from_wire(code) {
            Some(ErrorCode::None) => Ok(()),
            Some(
                code @ (ErrorCode::CoordinatorLoadInProgress | ErrorCode::CoordinatorNotAvailable),
            ) => Err(code),
            other => panic!("{other:?}"),
        }
    });
}

/// Commits an offset without joining the group.
pub(crate) fn commit(caller: &mut Caller, group: &str, topic: &str, partition: i32, offset: i64) {
    let request = offset_commit::Request {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit::Topic {
            name: topic.to_owned(),
            partitions: vec![offset_commit::Partition {
                partition_index: partition,
                committed_offset: offset,
                ..offset_commit::Partition::default()
            }],
            ..offset_commit::Topic::default()
        }],
        ..offset_commit::Request::default()
    };
    let response = caller.call(&request, 7);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Builds a message whose other fields have their defaults.
macro_rules! msg {
    ($module:ident::$name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        m::$module::$name { $($field $(: $value)?,)* ..Default::default() }
    };
}

pub(crate) use msg;

/// Returns a list with one default element.
pub(crate) fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

pub(crate) fn metadata(name: &str, creates: bool) -> m::metadata::Request {
    let topic = msg!(metadata::RequestTopic {
        name: Some(name.to_owned())
    });
    msg!(metadata::Request {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: creates
    })
}

pub(crate) fn creation(name: &str) -> create_topics::Request {
    let topic = msg!(create_topics::Topic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: 1
    });
    msg!(create_topics::Request {
        topics: vec![topic]
    })
}
