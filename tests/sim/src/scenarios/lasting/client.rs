//! A producer and a consumer of one partition, which find its leader as Kafka's clients do.
//!
//! They wait 30 s for a response, follow the leader hints in errors, and otherwise ask for metadata
//! on the connection that they have. Only when that is lost do they try another broker.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use types::{Monotonic, TopicId};
use wire::Call;
use wire::messages::leader::LeaderIdAndEpoch;
use wire::messages::{fetch, produce};

use crate::harness::clients::consumer::decode_records;
use crate::harness::context::{ClientContext, error_name, is_transient};
use crate::harness::link::{Link, pause};
use crate::history::{RecordId, StreamId};
use crate::payload;
use crate::rng::Rng;

pub(super) const TOPIC: &str = "t";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// What one client has observed.
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// The times of acknowledgements, or of fetches that returned records.
    pub(super) successes: Vec<Monotonic>,
    /// The time and the code of each error. The code is 0 if no leader has responded.
    pub(super) failures: Vec<(Monotonic, i16)>,
    /// The number of the record at each offset, and the time of its acknowledgement or arrival.
    pub(super) records: BTreeMap<i64, (u32, Monotonic)>,
}

/// The load of a producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) acks: i16,
    pub(super) record_size: usize,
}

pub(super) struct Client {
    pub(super) context: Rc<ClientContext>,
    pub(super) trace: Rc<RefCell<Trace>>,
    pub(super) topic: TopicId,
    pub(super) partition: i32,
    pub(super) rng: Rng,
}

/// A client's only connection and its view of the partition.
#[derive(Default)]
struct Route {
    /// The index of the broker that was dialed last.
    broker: usize,
    link: Option<Link>,
    leader_epoch: i32,
    is_leader: bool,
}

impl Route {
    /// Switches to a leader, unless there is none or a later one is known.
    fn update(&mut self, leader_id: i32, leader_epoch: i32) {
        if leader_epoch < self.leader_epoch {
            return;
        }
        self.leader_epoch = leader_epoch;
        if let Ok(leader) = usize::try_from(leader_id - 1) {
            if std::mem::replace(&mut self.broker, leader) != leader {
                self.link = None;
            }
            self.is_leader = true;
        }
    }
}

impl Client {
    /// Writes numbered records, one at a time, until the run finishes.
    pub(super) async fn produce(mut self, load: Load) {
        let (mut route, mut number) = (Route::default(), 0);
        while !self.context.is_finishing() {
            let (topic_id, index) = (self.topic, self.partition);
            let request = move |_| produce::Request {
                transactional_id: None,
                acks: load.acks,
                timeout_ms: 25_000,
                topic_data: vec![produce::TopicData {
                    name: TOPIC.to_owned(),
                    topic_id,
                    partition_data: vec![produce::PartitionData {
                        index,
                        records: Some(batch(number, load.record_size)),
                    }],
                }],
            };
            let response = self.call_leader(&mut route, request).await;
            let result = &response.responses[0].partition_responses[0];
            if self
                .accept(&mut route, result.error_code, &result.current_leader)
                .await
            {
                let now = runtime::now();
                self.trace.borrow_mut().successes.push(now);
                (self.trace.borrow_mut().records).insert(result.base_offset, (number, now));
                number += 1;
                pause(&mut self.rng, 50, 200).await;
            }
        }
    }

    /// Reads the partition forever.
    pub(super) async fn consume(mut self) {
        let (mut route, mut next) = (Route::default(), 0);
        loop {
            let (topic_id, partition) = (self.topic, self.partition);
            let request = move |current_leader_epoch| fetch::Request {
                max_wait_ms: 500,
                min_bytes: 1,
                max_bytes: 2_000_000,
                topics: vec![fetch::Topic {
                    topic: TOPIC.to_owned(),
                    topic_id,
                    partitions: vec![fetch::Partition {
                        partition,
                        current_leader_epoch,
                        fetch_offset: next,
                        partition_max_bytes: 1_000_000,
                        ..fetch::Partition::default()
                    }],
                }],
                ..fetch::Request::default()
            };
            let response = self.call_leader(&mut route, request).await;
            let result = &response.responses[0].partitions[0];
            if !self
                .accept(&mut route, result.error_code, &result.current_leader)
                .await
            {
                continue;
            }
            let (mut trace, now) = (self.trace.borrow_mut(), runtime::now());
            for seen in decode_records(result).expect("the records are intact") {
                let number = seen.record.expect("the record was produced").number;
                trace.records.insert(seen.offset, (number, now));
                trace.successes.push(now);
                next = seen.offset + 1;
            }
        }
    }

    /// Returns whether a request succeeded. If not, backs off and follows the response's hint or
    /// forgets the leader.
    async fn accept(&mut self, route: &mut Route, code: i16, hint: &LeaderIdAndEpoch) -> bool {
        if code != 0 {
            if !is_transient(code) {
                let (partition, error) = (self.partition, error_name(code));
                (self.context).unexpected(format!("partition {partition}: {error}"));
            }
            self.back_off(route, code).await;
            route.update(hint.leader_id, hint.leader_epoch);
        }
        code == 0
    }

    async fn back_off(&mut self, route: &mut Route, code: i16) {
        self.trace
            .borrow_mut()
            .failures
            .push((runtime::now(), code));
        route.is_leader = false;
        pause(&mut self.rng, 80, 120).await;
    }

    /// Sends a request to the broker that the metadata names as the leader, until it responds.
    /// `request` builds it from the leader epoch.
    async fn call_leader<C: Call>(
        &mut self,
        route: &mut Route,
        request: impl Fn(i32) -> C,
    ) -> C::Response {
        loop {
            if !route.is_leader {
                self.find_leader(route).await;
            }
            let request = request(route.leader_epoch);
            if route.is_leader
                && let Some(response) = self.call(route, &request).await
            {
                return response;
            }
            self.back_off(route, 0).await;
        }
    }

    async fn find_leader(&mut self, route: &mut Route) {
        if route.link.is_none() {
            let count = self.context.brokers.len();
            route.broker = (route.broker + 1 + self.rng.index(count - 1)) % count;
        }
        let request = client::metadata::request(Some(&[TOPIC]), false);
        let Some(response) = self.call(route, &request).await else {
            return;
        };
        let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
        let found = partitions.find(|it| it.partition_index == self.partition);
        if let Some(found) = found {
            route.update(found.leader_id, found.leader_epoch);
        }
    }

    async fn call<C: Call>(&self, route: &mut Route, request: &C) -> Option<C::Response> {
        let mut link = if let Some(link) = route.link.take() {
            link
        } else {
            let address = self.context.brokers[route.broker];
            let dialed = Link::dial_at(&self.context, address, i16::MAX).await;
            dialed.ok()?
        };
        link.set_request_timeout(REQUEST_TIMEOUT);
        let response = link.call(&self.context, request).await.ok()?;
        route.link = Some(link);
        Some(response)
    }
}

fn batch(number: u32, size: usize) -> Bytes {
    let stream = StreamId(0);
    let value = payload::value(RecordId { stream, number }, size);
    let record = NewRecord {
        timestamp: runtime::wall_clock(),
        key: None,
        value: Some(&value),
        headers: &[],
    };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&record).expect("one record fits in a batch");
    builder.build().expect("the batch has a record")
}
