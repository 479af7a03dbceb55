//! Builds the consumer's next requests.

use std::collections::{BTreeMap, BTreeSet};

use types::{LeaderEpoch, Monotonic, NodeId, TopicId};
use wire::messages::{fetch, list_offsets, offset_for_leader_epoch};

use super::machine::{Consumer, FetchState, InFlightRequest};
use crate::metadata::Metadata;
use crate::request::{ClientRequest, NAMES_VERSION_MAX, RequestId, SharedPartitionKey};

/// A request to the leader of all the partitions in it.
pub type ConsumerRequest = ClientRequest<RequestBody>;

#[derive(Clone, Debug)]
pub enum RequestBody {
    ListOffsets(list_offsets::Request),
    Fetch(fetch::Request),
    EpochEnds(offset_for_leader_epoch::Request),
}

impl Consumer {
    /// Returns the requests that are ready to send, at most one of each kind per node.
    pub fn poll(&mut self, now: Monotonic, metadata: &Metadata) -> Vec<ConsumerRequest> {
        let (busy, fetching) = self.busy();
        let may_fetch = self.buffered <= self.options.buffer_max.0; // invariant 3
        let mut offsets: BTreeMap<NodeId, RequestBuilder<list_offsets::Topic>> = BTreeMap::new();
        let mut records: BTreeMap<NodeId, RequestBuilder<fetch::Topic>> = BTreeMap::new();
        let count = self.partitions.len();
        let first = self.rotation.checked_rem(count).unwrap_or(0);
        self.rotation = self.rotation.wrapping_add(1);
        let mut leaderless = Vec::new();
        for (key, partition) in self.partitions.iter().cycle().skip(first).take(count) {
            let idle = partition.paused_until <= now && !busy.contains(key); // invariant 2
            if !idle || partition.state == FetchState::Failed {
                continue;
            }
            let Some(node) = metadata.leader(&key.0, key.1) else {
                leaderless.push(key.clone());
                continue;
            };
            match partition.state {
                FetchState::ListOffset { timestamp } => {
                    let builder = offsets.entry(node).or_default();
                    builder.add_lookup(key, partition.assignment, timestamp);
                }
                FetchState::Fetch { from } if may_fetch && !fetching.contains(&node) => {
                    let id = metadata.topics.get(&*key.0).map(|topic| topic.id);
                    let size = self.options.partition_size.0;
                    let builder = records.entry(node).or_default();
                    builder.add_fetch(key, partition.assignment, id, (from, size));
                }
                FetchState::Fetch { .. } | FetchState::Validate { .. } | FetchState::Failed => {}
            }
        }
        for key in leaderless {
            self.pause(&key, now);
        }
        let isolation_level = self.options.isolation.wire();
        let offsets = offsets.into_iter().map(|(node, builder)| {
            let body = list_offsets::Request {
                replica_id: -1,
                isolation_level,
                topics: builder.topics,
                ..Default::default()
            };
            (node, RequestBody::ListOffsets(body), builder.keys, i16::MAX)
        });
        let fetch_base = self.fetch_base();
        let records = records.into_iter().map(|(node, builder)| {
            let version_max = if builder.lacks_topic_ids {
                NAMES_VERSION_MAX
            } else {
                i16::MAX
            };
            let body = fetch::Request {
                topics: builder.topics,
                ..fetch_base.clone()
            };
            (node, RequestBody::Fetch(body), builder.keys, version_max)
        });
        let mut all = self.poll_validations(now, metadata, &busy);
        all.extend(offsets.chain(records).map(|it| self.register(it)));
        all
    }

    fn poll_validations(
        &mut self,
        now: Monotonic,
        metadata: &Metadata,
        busy: &BTreeSet<SharedPartitionKey>,
    ) -> Vec<ConsumerRequest> {
        let mut builders =
            BTreeMap::<NodeId, RequestBuilder<offset_for_leader_epoch::Topic>>::new();
        for (key, partition) in &self.partitions {
            if let FetchState::Validate { epoch, .. } = partition.state
                && partition.paused_until <= now
                && !busy.contains(key)
                && let Some(node) = metadata.leader(&key.0, key.1)
            {
                let builder = builders.entry(node).or_default();
                builder.add_validation(key, partition.assignment, epoch);
            }
        }
        let mut requests = Vec::new();
        for (node, builder) in builders {
            let body = RequestBody::EpochEnds(offset_for_leader_epoch::Request {
                replica_id: -1,
                topics: builder.topics,
            });
            requests.push(self.register((node, body, builder.keys, i16::MAX)));
        }
        requests
    }

    /// Returns the partitions that have a request in flight, and the nodes that have a fetch in
    /// flight.
    fn busy(&self) -> (BTreeSet<SharedPartitionKey>, BTreeSet<NodeId>) {
        let requests = self.in_flight.values();
        let keys = requests.clone().flat_map(|request| &request.keys);
        let fetches = requests.filter(|request| request.is_fetch);
        (
            keys.map(|(key, _)| key.clone()).collect(),
            fetches.map(|request| request.node).collect(),
        )
    }

    fn register(
        &mut self,
        (node, body, keys, version_max): (NodeId, RequestBody, Vec<(SharedPartitionKey, u64)>, i16),
    ) -> ConsumerRequest {
        let id = RequestId(self.request_next);
        self.request_next += 1;
        let is_fetch = matches!(body, RequestBody::Fetch(_));
        self.in_flight.insert(
            id,
            InFlightRequest {
                node,
                is_fetch,
                keys,
            },
        );
        ConsumerRequest {
            id,
            node,
            body,
            version_max,
        }
    }

    /// Returns a sessionless Fetch request without any topics.
    fn fetch_base(&self) -> fetch::Request {
        let options = &self.options;
        fetch::Request {
            max_wait_ms: i32::try_from(options.wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            isolation_level: options.isolation.wire(),
            max_bytes: i32::try_from(options.fetch_size.0).unwrap_or(i32::MAX),
            session_id: 0,
            session_epoch: -1,
            ..Default::default()
        }
    }
}

/// Collects the partitions of one request to one node.
struct RequestBuilder<T> {
    topics: Vec<T>,
    keys: Vec<(SharedPartitionKey, u64)>,
    lacks_topic_ids: bool,
}

impl<T> Default for RequestBuilder<T> {
    fn default() -> Self {
        Self {
            topics: Vec::new(),
            keys: Vec::new(),
            lacks_topic_ids: false,
        }
    }
}

impl<T> RequestBuilder<T> {
    /// Finds a topic's entry. The partitions arrive in a rotation of their order, so it can only be
    /// the first or the last one.
    fn entry(&mut self, is_wanted: impl Fn(&T) -> bool) -> Option<&mut T> {
        let mut topics = self.topics.iter_mut();
        let ends = [topics.next(), topics.next_back()];
        ends.into_iter().flatten().find(|it| is_wanted(it))
    }
}

impl RequestBuilder<list_offsets::Topic> {
    fn add_lookup(&mut self, key: &SharedPartitionKey, assignment: u64, timestamp: i64) {
        let partition = list_offsets::Partition {
            partition_index: key.1,
            timestamp,
            ..Default::default()
        };
        self.keys.push((key.clone(), assignment));
        if let Some(topic) = self.entry(|topic| *topic.name == *key.0) {
            topic.partitions.push(partition);
        } else {
            let name = key.0.to_string();
            self.topics.push(list_offsets::Topic {
                name,
                partitions: vec![partition],
            });
        }
    }
}

impl RequestBuilder<offset_for_leader_epoch::Topic> {
    fn add_validation(&mut self, key: &SharedPartitionKey, assignment: u64, epoch: LeaderEpoch) {
        let partition = offset_for_leader_epoch::Partition {
            partition: key.1,
            current_leader_epoch: -1,
            leader_epoch: epoch.get(),
        };
        self.keys.push((key.clone(), assignment));
        if let Some(topic) = self.entry(|topic| *topic.topic == *key.0) {
            topic.partitions.push(partition);
        } else {
            self.topics.push(offset_for_leader_epoch::Topic {
                topic: key.0.to_string(),
                partitions: vec![partition],
            });
        }
    }
}

impl RequestBuilder<fetch::Topic> {
    fn add_fetch(
        &mut self,
        key: &SharedPartitionKey,
        assignment: u64,
        id: Option<TopicId>,
        (from, size): (i64, u64),
    ) {
        let partition = fetch::Partition {
            partition: key.1,
            fetch_offset: from,
            partition_max_bytes: i32::try_from(size).unwrap_or(i32::MAX),
            ..Default::default()
        };
        self.keys.push((key.clone(), assignment));
        if let Some(topic) = self.entry(|topic| *topic.topic == *key.0) {
            topic.partitions.push(partition);
        } else {
            let topic_id = id.unwrap_or(TopicId::ZERO);
            self.lacks_topic_ids |= topic_id.is_zero();
            let topic = key.0.to_string();
            self.topics.push(fetch::Topic {
                topic,
                topic_id,
                partitions: vec![partition],
            });
        }
    }
}
