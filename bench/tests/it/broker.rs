//! In-memory mock brokers on loopback. They implement only the APIs that the load generator needs.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Condvar, Mutex};
use std::thread::Scope;
use std::time::Duration;

use bytes::Bytes;
use types::ErrorCode;
use wire::api::ApiKey;
use wire::header::{RequestHeader, ResponseHeader};
use wire::messages::{
    api_versions, create_topics, delete_topics, describe_configs, fetch, list_offsets, metadata,
    produce,
};
use wire::{Message, frame};

/// The supported APIs, with their minimum and maximum versions.
const SUPPORTED: [(ApiKey, i16, i16); 8] = [
    (ApiKey::Produce, 3, 9),
    (ApiKey::Fetch, 4, 11),
    (ApiKey::ListOffsets, 1, 5),
    (ApiKey::Metadata, 1, 9),
    (ApiKey::ApiVersions, 0, 3),
    (ApiKey::CreateTopics, 2, 4),
    (ApiKey::DeleteTopics, 1, 4),
    (ApiKey::DescribeConfigs, 1, 3),
];

/// A mock cluster whose nodes share one copy of the data.
pub(crate) struct Cluster {
    listeners: Vec<TcpListener>,
    state: Mutex<State>,
    changed: Condvar,
    proxy: Mutex<Option<Box<Proxy>>>,
}

/// Gets the header and body of each request, and may change the frame of its response.
type Proxy = dyn FnMut(&RequestHeader, &Bytes, &mut Vec<u8>) + Send;

/// Something that goes wrong with one Produce request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The batch is stored, and the connection closes instead of a response.
    Disconnect,
    /// The log first loses its last batches.
    Truncate(usize),
    /// The batch is rejected for good.
    Refuse,
    /// The batch is acknowledged, and the log gets a copy of the previous one in its place.
    Replace,
    /// The batch is stored twice.
    Repeat,
    /// The batch is stored before the previous one.
    Swap,
    /// The last byte of the batch's last value changes, and the checksum with it.
    Change,
    /// That byte changes, but the checksum does not.
    Corrupt,
    /// The length of the first record changes, and the checksum with it.
    Garble,
    /// The batch is acknowledged and uses up its offsets, but is not stored.
    Skip,
    /// The log start offset first moves to the end of the log.
    Expire,
    /// The log start offset moves past the batch, once that is stored.
    ExpireAll,
    /// Another producer's batch is stored first.
    Foreign,
    /// The batch is stored twice, the second time one offset later.
    Overlap,
    /// Only one more request for offsets gets them.
    Vanish,
}

#[derive(Default)]
struct State {
    /// A scheduled fault, and the number of Produce requests left before it.
    fault: Option<(u32, Fault)>,
    is_closed: bool,
    topics: BTreeMap<String, Vec<Log>>,
    /// The number of Produce requests left before the leaders move, if a move is scheduled.
    moves_after: Option<u32>,
    /// The number of records by which every high watermark trails the end of its log.
    lag: i64,
    /// The number of Fetch requests that will close their connection instead of getting a response.
    fetches_to_drop: u32,
    /// An API whose responses are empty or refused.
    withheld: Option<ApiKey>,
    /// The number of requests left before offsets are withheld.
    listings_left: Option<u32>,
    /// The configs that topics were created with.
    configs: BTreeMap<String, BTreeMap<String, String>>,
    /// The full request that each fetch session stands for, with its last epoch.
    sessions: BTreeMap<i32, fetch::Request>,
}

#[derive(Default)]
struct Log {
    leader: usize,
    start: i64,
    end: i64,
    batches: Vec<(i64, Bytes)>,
}

impl Cluster {
    /// Binds one port per node.
    pub(crate) fn new(nodes: usize) -> Self {
        let listen = |_| TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
        Self {
            listeners: (0..nodes).map(listen).collect(),
            state: Mutex::new(State::default()),
            changed: Condvar::new(),
            proxy: Mutex::default(),
        }
    }

    /// Moves the leadership of every partition to the next node after `requests` Produce requests.
    pub(crate) fn move_leaders_after(&self, requests: u32) {
        self.state.lock().unwrap().moves_after = Some(requests);
    }

    pub(crate) fn proxy(
        &self,
        proxy: impl FnMut(&RequestHeader, &Bytes, &mut Vec<u8>) + Send + 'static,
    ) {
        *self.proxy.lock().unwrap() = Some(Box::new(proxy));
    }

    /// Sets a config of the first broker.
    pub(crate) fn configure(&self, name: &str, value: &str) {
        let configs = &mut self.state.lock().unwrap().configs;
        configs
            .entry("0".to_owned())
            .or_default()
            .insert(name.to_owned(), value.to_owned());
    }

    pub(crate) fn fail_after(&self, requests: u32, fault: Fault) {
        self.state.lock().unwrap().fault = Some((requests, fault));
    }

    /// Makes the high watermarks trail by `records` until a fetch has waited in vain for them.
    pub(crate) fn lag_by(&self, records: i64) {
        self.state.lock().unwrap().lag = records;
    }

    /// Denies all fetches, or leaves the responses with configs or offsets empty.
    pub(crate) fn withhold(&self, key: ApiKey) {
        self.state.lock().unwrap().withheld = Some(key);
    }

    pub(crate) fn drop_fetches(&self, count: u32) {
        self.state.lock().unwrap().fetches_to_drop = count;
    }

    /// Returns the first batch of a topic's first partition.
    pub(crate) fn first_batch(&self, topic: &str) -> Bytes {
        self.state.lock().unwrap().topics[topic][0].batches[0]
            .1
            .clone()
    }

    pub(crate) fn wait_for_records(&self, count: i64) {
        let is_short = |state: &mut State| {
            state
                .topics
                .values()
                .flatten()
                .map(|it| it.end)
                .sum::<i64>()
                < count
        };
        let state = self.state.lock().unwrap();
        drop(
            self.changed
                .wait_timeout_while(state, Duration::from_mins(1), is_short),
        );
    }

    /// Holds back all responses while `work` runs.
    pub(crate) fn pause_for(&self, work: impl FnOnce()) {
        let _state = self.state.lock().unwrap();
        work();
    }

    /// Returns the fault for the next Produce request.
    fn next_fault(&self) -> Option<Fault> {
        let mut state = self.state.lock().unwrap();
        let (left, fault) = state.fault.take()?;
        state.fault = left.checked_sub(1).map(|left| (left, fault));
        (left == 0).then_some(fault)
    }

    fn is_withheld(&self, key: ApiKey) -> bool {
        let mut state = self.state.lock().unwrap();
        if key == ApiKey::ListOffsets
            && let Some(left) = state.listings_left
        {
            state.listings_left = Some(left.saturating_sub(1));
            return left == 0;
        }
        state.withheld == Some(key)
    }

    fn drops_next_fetch(&self) -> bool {
        let mut state = self.state.lock().unwrap();
        let left = state.fetches_to_drop;
        state.fetches_to_drop = left.saturating_sub(1);
        left > 0
    }

    pub(crate) fn address(&self, node: usize) -> String {
        self.listeners[node].local_addr().unwrap().to_string()
    }

    /// Serves requests until `work` returns.
    pub(crate) fn serve<T>(&self, work: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            for node in 0..self.listeners.len() {
                scope.spawn(move || self.accept(scope, node));
            }
            // The scope waits for the listeners, so they must also stop after a panic.
            let result = catch_unwind(AssertUnwindSafe(work));
            if let Ok(mut state) = self.state.lock() {
                state.is_closed = true;
            }
            for node in 0..self.listeners.len() {
                drop(TcpStream::connect(self.address(node)));
            }
            result.unwrap_or_else(|panic| resume_unwind(panic))
        })
    }

    pub(crate) fn topic_count(&self) -> usize {
        self.state.lock().unwrap().topics.len()
    }

    fn accept<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, node: usize) {
        loop {
            let (stream, _) = self.listeners[node].accept().unwrap();
            if self.state.lock().map_or(true, |it| it.is_closed) {
                return;
            }
            scope.spawn(move || self.serve_connection(stream, node));
        }
    }

    fn serve_connection(&self, mut stream: TcpStream, node: usize) {
        stream.set_nodelay(true).unwrap();
        let (mut length, mut previous) = ([0; 4], None);
        while stream.read_exact(&mut length).is_ok() {
            let length = usize::try_from(i32::from_be_bytes(length)).unwrap();
            let mut request = vec![0; length];
            if stream.read_exact(&mut request).is_err() {
                return;
            }
            let (header, body) = RequestHeader::parse(&request.into()).unwrap();
            if let Some((key, id)) = previous.replace((header.key, header.correlation_id))
                && key == header.key
            {
                assert_eq!(
                    header.correlation_id,
                    id + 1,
                    "correlation IDs are consecutive"
                );
            }
            if header.key == ApiKey::Fetch && self.drops_next_fetch() {
                return;
            }
            let fault = (header.key == ApiKey::Produce)
                .then(|| self.next_fault())
                .flatten();
            let response = self.handle(&header, &body, node, fault);
            if fault == Some(Fault::Disconnect) {
                return;
            }
            let mut frame = response.concat();
            if let Some(proxy) = &mut *self.proxy.lock().unwrap() {
                proxy(&header, &body, &mut frame);
            }
            if stream.write_all(&frame).is_err() {
                return;
            }
        }
    }

    fn handle(
        &self,
        header: &RequestHeader,
        body: &Bytes,
        node: usize,
        fault: Option<Fault>,
    ) -> Vec<Bytes> {
        let version = header.version;
        let head = ResponseHeader {
            correlation_id: header.correlation_id,
        };
        macro_rules! respond {
            ($api:ident, $handler:expr) => {{
                let request = $api::Request::decode(body, version).unwrap();
                frame::response(head, &$handler(request), version).unwrap()
            }};
        }
        let is_withheld = self.is_withheld(header.key);
        match header.key {
            ApiKey::DescribeConfigs if is_withheld => {
                respond!(describe_configs, |_| describe_configs::Response::default())
            }
            ApiKey::ListOffsets if is_withheld => {
                respond!(list_offsets, |_| list_offsets::Response::default())
            }
            ApiKey::Fetch if is_withheld => respond!(fetch, |_| fetch::Response {
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                ..Default::default()
            }),
            ApiKey::ApiVersions => respond!(api_versions, |_| supported_versions()),
            ApiKey::Metadata => respond!(metadata, |it| self.metadata(it)),
            ApiKey::CreateTopics => respond!(create_topics, |it| self.create(it)),
            ApiKey::DeleteTopics => respond!(delete_topics, |it| self.delete(it)),
            ApiKey::ListOffsets => respond!(list_offsets, |it| self.offsets(it)),
            ApiKey::DescribeConfigs => respond!(describe_configs, |it| self.configs(it)),
            ApiKey::Produce => {
                let response = respond!(produce, |it| self.append(it, node, fault));
                let acks = produce::Request::decode(body, version).unwrap().acks;
                if acks == 0 { Vec::new() } else { response }
            }
            ApiKey::Fetch => respond!(fetch, |it| self.fetch_in_session(&it)),
            other => panic!("{other} was not advertised"),
        }
    }

    fn metadata(&self, request: metadata::Request) -> metadata::Response {
        let state = self.state.lock().unwrap();
        let brokers = self.listeners.iter().enumerate().map(|(node, listener)| {
            let address = listener.local_addr().unwrap();
            metadata::Broker {
                node_id: i32::try_from(node).unwrap(),
                host: address.ip().to_string(),
                port: address.port().into(),
                rack: None,
            }
        });
        let topic = |it: metadata::RequestTopic| {
            let name = it.name.unwrap();
            let logs = state.topics.get(&name);
            let unknown = ErrorCode::UnknownTopicOrPartition.code();
            let partition = |(index, log): (usize, &Log)| metadata::Partition {
                partition_index: i32::try_from(index).unwrap(),
                leader_id: i32::try_from(log.leader).unwrap(),
                replica_nodes: vec![i32::try_from(log.leader).unwrap()],
                ..Default::default()
            };
            metadata::Topic {
                error_code: if logs.is_some() { 0 } else { unknown },
                name: Some(name),
                partitions: logs
                    .into_iter()
                    .flatten()
                    .enumerate()
                    .map(partition)
                    .collect(),
                ..Default::default()
            }
        };
        metadata::Response {
            brokers: brokers.collect(),
            topics: request
                .topics
                .unwrap_or_default()
                .into_iter()
                .map(topic)
                .collect(),
            ..Default::default()
        }
    }

    fn create(&self, request: create_topics::Request) -> create_topics::Response {
        let mut state = self.state.lock().unwrap();
        let mut response = create_topics::Response::default();
        for topic in request.topics {
            let count = usize::try_from(topic.num_partitions).unwrap_or(1);
            let log = |index| Log {
                leader: index % self.listeners.len(),
                ..Log::default()
            };
            let logs = (0..count).map(log).collect();
            state.topics.entry(topic.name.clone()).or_insert(logs);
            let given = topic.configs.into_iter();
            let given = given.map(|it| (it.name, it.value.unwrap())).collect();
            state.configs.entry(topic.name.clone()).or_insert(given);
            response.topics.push(create_topics::TopicResult {
                name: topic.name,
                ..Default::default()
            });
        }
        response
    }

    fn configs(&self, request: describe_configs::Request) -> describe_configs::Response {
        let state = self.state.lock().unwrap();
        let defaults = [
            ("cleanup.policy", "delete"),
            ("retention.bytes", "-1"),
            ("retention.ms", "604800000"),
        ];
        let result = |resource: describe_configs::Resource| {
            let mut all = BTreeMap::from(defaults.map(|it| (it.0.to_owned(), it.1.to_owned())));
            all.extend(
                state
                    .configs
                    .get(&resource.resource_name)
                    .cloned()
                    .unwrap_or_default(),
            );
            let config = |(name, value)| describe_configs::ConfigResult {
                name,
                value: Some(value),
                ..Default::default()
            };
            describe_configs::ResourceResult {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                configs: all.into_iter().map(config).collect(),
                ..Default::default()
            }
        };
        describe_configs::Response {
            results: request.resources.into_iter().map(result).collect(),
            ..Default::default()
        }
    }

    fn delete(&self, request: delete_topics::Request) -> delete_topics::Response {
        let mut state = self.state.lock().unwrap();
        let mut response = delete_topics::Response::default();
        for name in request.topic_names {
            let known = state.topics.remove(&name).is_some();
            // Every part deletes the topic of their barrier.
            assert!(
                known || name.starts_with("bench-start-"),
                "topic {name} does not exist"
            );
            response.responses.push(delete_topics::TopicResult {
                name: Some(name),
                ..Default::default()
            });
        }
        response
    }

    fn offsets(&self, request: list_offsets::Request) -> list_offsets::Response {
        let state = self.state.lock().unwrap();
        let topic = |topic: list_offsets::Topic| {
            let logs = &state.topics[&topic.name];
            let partition = |it: &list_offsets::Partition| list_offsets::PartitionResponse {
                partition_index: it.partition_index,
                offset: if it.timestamp == list_offsets::LATEST {
                    logs[usize::try_from(it.partition_index).unwrap()].high_watermark(state.lag)
                } else {
                    logs[usize::try_from(it.partition_index).unwrap()].start
                },
                ..Default::default()
            };
            list_offsets::TopicResponse {
                partitions: topic.partitions.iter().map(partition).collect(),
                name: topic.name,
            }
        };
        list_offsets::Response {
            topics: request.topics.into_iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn append(
        &self,
        request: produce::Request,
        node: usize,
        fault: Option<Fault>,
    ) -> produce::Response {
        let mut state = self.state.lock().unwrap();
        if let Some(left) = &mut state.moves_after {
            *left = left.saturating_sub(1);
            if *left == 0 {
                state.moves_after = None;
                for log in state.topics.values_mut().flatten() {
                    log.leader = (log.leader + 1) % self.listeners.len();
                }
            }
        }
        if fault == Some(Fault::Vanish) {
            state.listings_left = Some(1);
        }
        let mut response = produce::Response::default();
        for topic in request.topic_data {
            let mut partitions = Vec::new();
            for data in topic.partition_data {
                // A run that fails deletes its topic while requests are still in flight.
                let Some(logs) = state.topics.get_mut(&topic.name) else {
                    partitions.push(produce::PartitionResponse {
                        index: data.index,
                        error_code: ErrorCode::UnknownTopicOrPartition.code(),
                        ..Default::default()
                    });
                    continue;
                };
                let log = &mut logs[usize::try_from(data.index).unwrap()];
                if let Some(Fault::Truncate(batches)) = fault {
                    log.end = log.batches.split_off(log.batches.len() - batches)[0].0;
                }
                if fault == Some(Fault::Foreign) {
                    log.append(&foreign_batch());
                }
                let base_offset = log.end;
                let code = if fault == Some(Fault::Refuse) {
                    ErrorCode::MessageTooLarge.code()
                } else if log.leader == node {
                    log.append_with(&data.records.unwrap(), fault);
                    0
                } else {
                    ErrorCode::NotLeaderOrFollower.code()
                };
                partitions.push(produce::PartitionResponse {
                    index: data.index,
                    error_code: code,
                    base_offset,
                    ..Default::default()
                });
            }
            response.responses.push(produce::TopicResponse {
                name: topic.name,
                partition_responses: partitions,
                ..Default::default()
            });
        }
        self.changed.notify_all();
        response
    }

    fn fetch_in_session(&self, request: &fetch::Request) -> fetch::Response {
        if request.session_epoch < 0 {
            return self.fetch(request);
        }
        let full = self.state.lock().unwrap().update_session(request);
        let mut response = self.fetch(&full);
        response.session_id = full.session_id;
        if request.session_epoch > 0 {
            response.responses[0]
                .partitions
                .retain(|it| it.error_code != 0 || it.records != Some(Bytes::new()));
        }
        response
    }

    fn fetch(&self, request: &fetch::Request) -> fetch::Response {
        let wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
        let state = self.state.lock().unwrap();
        let is_idle = |state: &mut State| !state.is_closed && !state.has_new_records(request);
        let waited = self.changed.wait_timeout_while(state, wait, is_idle);
        let (mut state, waited) = waited.unwrap();
        let mut logs = state.topics.values().flatten();
        if waited.timed_out() && logs.any(|it| it.end > state.lag) {
            state.lag = 0;
        }
        let topic = |topic: &fetch::Topic| {
            let logs = state.topics.get(&topic.topic);
            let partition = |it: &fetch::Partition| {
                let log = logs.map(|logs| &logs[usize::try_from(it.partition).unwrap()]);
                let is_outside =
                    log.is_some_and(|log| !(log.start..=log.end).contains(&it.fetch_offset));
                fetch::PartitionResponse {
                    error_code: if is_outside {
                        ErrorCode::OffsetOutOfRange.code()
                    } else {
                        0
                    },
                    partition_index: it.partition,
                    high_watermark: log.map_or(-1, |log| log.high_watermark(state.lag)),
                    last_stable_offset: log.map_or(-1, |log| log.high_watermark(state.lag)),
                    records: log.map(|log| log.from(it.fetch_offset, state.lag)),
                    ..Default::default()
                }
            };
            fetch::TopicResponse {
                topic: topic.topic.clone(),
                partitions: topic.partitions.iter().map(partition).collect(),
                ..Default::default()
            }
        };
        fetch::Response {
            responses: request.topics.iter().map(topic).collect(),
            ..Default::default()
        }
    }
}

impl State {
    fn update_session(&mut self, request: &fetch::Request) -> fetch::Request {
        if request.session_epoch == 0 {
            let session_id = i32::try_from(self.sessions.len()).unwrap() + 1;
            let full = fetch::Request {
                session_id,
                ..request.clone()
            };
            return self.sessions.entry(session_id).or_insert(full).clone();
        }
        let full = self.sessions.get_mut(&request.session_id).unwrap();
        full.session_epoch += 1;
        assert_eq!(request.session_epoch, full.session_epoch);
        let changed = request.topics.iter().flat_map(|it| &it.partitions);
        let forgotten = request
            .forgotten_topics_data
            .iter()
            .flat_map(|it| &it.partitions);
        for index in forgotten.chain(changed.clone().map(|it| &it.partition)) {
            full.topics[0]
                .partitions
                .retain(|it| it.partition != *index);
        }
        full.topics[0].partitions.extend(changed.cloned());
        full.clone()
    }

    fn has_new_records(&self, request: &fetch::Request) -> bool {
        request.topics.iter().any(|topic| {
            let logs = self.topics.get(&topic.topic);
            let mut partitions = topic.partitions.iter();
            logs.is_none_or(|logs| {
                partitions.any(|it| {
                    logs[usize::try_from(it.partition).unwrap()].high_watermark(self.lag)
                        > it.fetch_offset
                })
            })
        })
    }
}

fn foreign_batch() -> Vec<u8> {
    let mut builder = record::BatchBuilder::new(record::Compression::None);
    let record = record::NewRecord {
        timestamp: types::TimestampMs(1),
        key: None,
        value: Some(b"the record of another application"),
        headers: &[],
    };
    builder.push(&record).unwrap();
    builder.build().unwrap().into()
}

impl Log {
    fn append_with(&mut self, records: &[u8], fault: Option<Fault>) {
        record::Batch::parse(records).unwrap().check_crc().unwrap();
        let mut batch = records.to_vec();
        match fault {
            Some(Fault::Replace) => batch = self.batches.last().unwrap().1.to_vec(),
            Some(Fault::Repeat) => self.append(records),
            Some(Fault::Overlap) => {
                let next = self.end + 1;
                self.append(records);
                self.end = next;
            }
            Some(Fault::Swap) => {
                let (offset, previous) = self.batches.pop().unwrap();
                (self.end, batch) = (offset, previous.to_vec());
                self.append(records);
            }
            Some(Fault::Change | Fault::Corrupt | Fault::Garble) => {
                let position = if fault == Some(Fault::Garble) {
                    61
                } else {
                    records.len() - 2
                };
                batch[position] ^= 1;
                if fault != Some(Fault::Corrupt) {
                    let crc = crc32c::crc32c(&batch[21..]);
                    batch[17..21].copy_from_slice(&crc.to_be_bytes());
                }
            }
            Some(Fault::Expire) => self.start = self.end,
            _ => {}
        }
        self.append(&batch);
        if fault == Some(Fault::ExpireAll) {
            self.start = self.end;
        }
        if fault == Some(Fault::Skip) {
            self.batches.pop();
        }
    }

    fn append(&mut self, records: &[u8]) {
        let batch = record::Batch::parse(records).unwrap();
        let mut bytes = records.to_vec();
        bytes[..8].copy_from_slice(&self.end.to_be_bytes());
        self.batches.push((self.end, bytes.into()));
        self.end += i64::from(batch.header().record_count());
    }

    fn high_watermark(&self, lag: i64) -> i64 {
        (self.end - lag).max(0)
    }

    fn from(&self, offset: i64, lag: i64) -> Bytes {
        let count = |it: &Bytes| record::Batch::parse(it).unwrap().header().record_count();
        let first = self
            .batches
            .partition_point(|it| it.0 + i64::from(count(&it.1)) <= offset);
        let batches = self.batches[first..].iter().take(100);
        let batches = batches.take_while(|(start, _)| *start < self.high_watermark(lag));
        batches.flat_map(|(_, bytes)| bytes.to_vec()).collect()
    }
}

fn supported_versions() -> api_versions::Response {
    let api = |&(key, min_version, max_version): &(ApiKey, i16, i16)| api_versions::ApiVersion {
        api_key: key.wire(),
        min_version,
        max_version,
    };
    api_versions::Response {
        api_keys: SUPPORTED.iter().map(api).collect(),
        ..Default::default()
    }
}

#[test]
#[should_panic(expected = "while the state is locked")]
fn a_panic_fails_its_test_instead_of_hanging() {
    let cluster = Cluster::new(2);
    cluster.serve(|| cluster.pause_for(|| panic!("while the state is locked")));
}

#[test]
fn a_batch_for_a_deleted_topic_is_refused() {
    let mut request = produce::Request::default();
    request.topic_data.resize_with(1, Default::default);
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.resize_with(1, Default::default);
    let response = Cluster::new(1).append(request, 0, None);
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::UnknownTopicOrPartition.code());
}
