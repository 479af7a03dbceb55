//! The faults that a producer's session has in addition to those of its run. Each is something that
//! a Kafka broker or a proxy may do.

use std::time::Duration;

use client::metadata::Metadata;
use types::ErrorCode;
use wire::messages::produce;

use super::state::TOPIC;
use crate::rng::Rng;

/// The faults of one session. The numbers say how often each occurs, in percent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mishaps {
    /// A request is lost with its connection.
    pub(super) lost: u64,
    /// A request is refused, and the broker does not hold back the batches behind it.
    pub(super) refused: u64,
    /// A batch is appended, but its leader is deposed before it can confirm that.
    pub(super) deposed: u64,
    /// The metadata names a former leader.
    pub(super) outdated: u64,
    /// A record is too large for the topic.
    pub(super) oversized: u64,
    /// The time that every response is delayed.
    pub(super) lag: Duration,
}

impl Mishaps {
    /// Most sessions have one or two kinds, because a fault that can make records fail would excuse
    /// the failures that another one causes.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let mut it = Self::default();
        match rng.between(0, 5) {
            0 => {}
            1 => it.lost = 35,
            2 => it.refused = 50,
            3 => {
                // A former leader is usually one that is slow.
                it.outdated = 90;
                it.lag = Duration::from_millis(20);
            }
            4 => {
                it.deposed = 50;
                it.oversized = 25;
            }
            _ => {
                it = Self {
                    lost: 10,
                    refused: rng.pick(&[0, 20]),
                    deposed: 20,
                    outdated: 20,
                    oversized: rng.pick(&[0, 10]),
                    lag: Duration::from_millis(rng.pick(&[0, 5])),
                };
            }
        }
        it
    }

    /// Names a follower as the leader of some partitions.
    pub(super) fn outdate(self, known: &mut Metadata, rng: &mut Rng) {
        let topic = known.topics.get_mut(TOPIC);
        for partition in topic.into_iter().flat_map(|it| &mut it.partitions) {
            let mut followers = partition.replicas.clone();
            followers.retain(|&it| Some(it) != partition.leader);
            if !followers.is_empty() && rng.percent(self.outdated) {
                partition.leader = Some(rng.pick(&followers));
            }
        }
    }

    pub(super) fn depose(self, response: &mut produce::Response, rng: &mut Rng) {
        let topics = response.responses.iter_mut();
        for partition in topics.flat_map(|it| &mut it.partition_responses) {
            if partition.error_code == 0 && rng.percent(self.deposed) {
                partition.error_code = ErrorCode::NotLeaderOrFollower.code();
                partition.base_offset = -1;
            }
        }
    }
}

/// Returns the response of a broker that appends nothing of a request.
pub(super) fn refusal_of(request: &produce::Request) -> produce::Response {
    let partition = |it: &produce::PartitionData| produce::PartitionResponse {
        index: it.index,
        error_code: ErrorCode::NotEnoughReplicas.code(),
        base_offset: -1,
        ..Default::default()
    };
    let topic = |it: &produce::TopicData| produce::TopicResponse {
        name: it.name.clone(),
        partition_responses: it.partition_data.iter().map(partition).collect(),
        ..Default::default()
    };
    produce::Response {
        responses: request.topic_data.iter().map(topic).collect(),
        ..Default::default()
    }
}
