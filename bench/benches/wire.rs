//! The frame codec, with one group for each hot function. Inputs are named by size.
//!
//! The cost of a Produce request or a Fetch response should grow with the number of partitions, but
//! not with the size of the records.

use std::hint::black_box;

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use wire::header::RequestHeader;
use wire::messages::topic::TopicRef;
use wire::messages::{fetch, metadata, produce};
use wire::{Call, Message, frame};

/// Partitions per request, and record bytes per partition.
const SHAPES: [(i32, usize); 3] = [(1, 1024), (1, 1024 * 1024), (100, 1024)];

const VERSION: i16 = 9;

fn shape_name(partitions: i32, size_bytes: usize) -> String {
    format!("{partitions}x{size_bytes}B")
}

/// Encodes a request as the broker sees it: one contiguous frame without the length prefix.
fn frame_of<C: Call>(request: &C, version: i16) -> Bytes {
    let parts = frame::request(request, version, 7, None).expect("the message is encodable");
    Bytes::from(parts.concat()).slice(frame::LENGTH_SIZE..)
}

fn produce_frame(partitions: i32, size_bytes: usize) -> Bytes {
    let partition = |index| produce::PartitionData {
        index,
        records: Some(Bytes::from(vec![7; size_bytes])),
    };
    let request = produce::Request {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![produce::TopicData {
            name: "measurements".into(),
            partition_data: (0..partitions).map(partition).collect(),
            ..produce::TopicData::default()
        }],
        ..produce::Request::default()
    };
    frame_of(&request, VERSION)
}

/// Parses the header and the request, and takes each partition's records as a shared slice.
fn produce_request(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("wire/produce_request");
    for (partitions, size_bytes) in SHAPES {
        let frame = produce_frame(partitions, size_bytes);
        group.throughput(Throughput::Elements(partitions.unsigned_abs().into()));
        let name = BenchmarkId::from_parameter(shape_name(partitions, size_bytes));
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                let (header, body) =
                    RequestHeader::parse(black_box(&frame)).expect("the frame is valid");
                let view =
                    produce::RequestView::parse(body, header.version).expect("the frame is valid");
                let partitions = view.topics().flat_map(|topic| topic.partitions);
                partitions.fold(0, |size, partition| {
                    size + partition.records.map_or(0, |records| records.len())
                })
            });
        });
    }
    group.finish();
}

/// Encodes the response to a request that was parsed as a view.
fn produce_response(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("wire/produce_response");
    for (partitions, size_bytes) in SHAPES {
        let frame = produce_frame(partitions, size_bytes);
        let (header, body) = RequestHeader::parse(&frame).expect("the frame is valid");
        let view = produce::RequestView::parse(body, header.version).expect("the frame is valid");
        let outcome = |index| produce::PartitionResponse {
            index,
            base_offset: 1_000_000,
            ..produce::PartitionResponse::default()
        };
        let outcomes: Vec<_> = (0..partitions).map(outcome).collect();
        let name = BenchmarkId::from_parameter(shape_name(partitions, size_bytes));
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                let response = view.encode_response(black_box(&outcomes), 0, &[]);
                response.expect("the message is encodable").into_bytes()
            });
        });
    }
    group.finish();
}

/// Encodes a Fetch response without copying the record bytes.
fn fetch_response(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("wire/fetch_response");
    for (partitions, size_bytes) in SHAPES {
        let records = Bytes::from(vec![7; size_bytes]);
        let name = BenchmarkId::from_parameter(shape_name(partitions, size_bytes));
        group.bench_function(name, |bencher| {
            bencher.iter(|| write_fetch_response(partitions, black_box(&records)));
        });
    }
    group.finish();
}

fn write_fetch_response(partitions: i32, records: &Bytes) -> Vec<frame::Part<Bytes>> {
    let written = || {
        let head = fetch::ResponseHead::default();
        let mut writer = fetch::ResponseWriter::new(12, head, 1)?;
        let count = usize::try_from(partitions).expect("the count is positive");
        writer.topic(&TopicRef::Name("measurements".into()), count)?;
        for index in 0..partitions {
            let head = fetch::PartitionHead {
                index,
                high_watermark: 1_000_000,
                ..fetch::PartitionHead::default()
            };
            writer.partition(&head, [(records.clone(), records.len())])?;
        }
        writer.finish(&[], |it| it)
    };
    written().expect("the message is encodable")
}

/// Parses a Fetch request that lists every partition, like the first request of a session.
fn fetch_request(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("wire/fetch_request");
    for partitions in [1, 100] {
        let partition = |partition| fetch::Partition {
            partition,
            fetch_offset: 1_000_000,
            partition_max_bytes: 1024 * 1024,
            ..fetch::Partition::default()
        };
        let request = fetch::Request {
            max_wait_ms: 500,
            min_bytes: 1,
            topics: vec![fetch::Topic {
                topic: "measurements".into(),
                partitions: (0..partitions).map(partition).collect(),
                ..fetch::Topic::default()
            }],
            ..fetch::Request::default()
        };
        let frame = frame_of(&request, 12);
        group.throughput(Throughput::Elements(partitions.unsigned_abs().into()));
        group.bench_function(BenchmarkId::from_parameter(partitions), |bencher| {
            bencher.iter(|| {
                let (header, body) =
                    RequestHeader::parse(black_box(&frame)).expect("the frame is valid");
                let view =
                    fetch::RequestView::parse(body, header.version).expect("the frame is valid");
                let partitions = view.topics().flat_map(|topic| topic.partitions);
                partitions.fold(0, |sum, partition| sum ^ partition.fetch_offset)
            });
        });
    }
    group.finish();
}

/// Encodes and decodes a Metadata response, the largest control plane message.
fn metadata_response(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("wire/metadata_response");
    let partition = |partition_index| metadata::Partition {
        partition_index,
        replica_nodes: vec![1, 2, 3],
        isr_nodes: vec![1, 2, 3],
        ..metadata::Partition::default()
    };
    let response = metadata::Response {
        topics: vec![metadata::Topic {
            name: Some("measurements".into()),
            partitions: (0..1000).map(partition).collect(),
            ..metadata::Topic::default()
        }],
        ..metadata::Response::default()
    };
    let encode = |response: &metadata::Response| {
        let written = response.encode(12).expect("the message is encodable");
        written.into_bytes()
    };
    let body = encode(&response);
    group.bench_function("encode/1000", |bencher| {
        bencher.iter(|| encode(black_box(&response)));
    });
    group.bench_function("decode/1000", |bencher| {
        bencher
            .iter(|| metadata::Response::decode(black_box(&body), 12).expect("the frame is valid"));
    });
    group.finish();
}

criterion_group!(
    benches,
    produce_request,
    produce_response,
    fetch_request,
    fetch_response,
    metadata_response
);
criterion_main!(benches);
