//! Sends whole workloads to a simulated broker, and inspects the requests.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use record::{Batch, Compression, DECOMPRESSED_SIZE_MAX, Records};
use types::{Monotonic, TopicId};

use super::plan::LoadPlan;
use super::stamp::BatchId;
use super::template::{Contents, Sequenced};
use crate::topic::Topic;
use crate::workload::{Lines, Workload};

const RECORDS: u64 = 600;

#[derive(Default)]
struct Traffic {
    /// The partition and record count of each batch of each request.
    requests: Vec<Vec<(usize, u64)>>,
    values: Vec<Vec<u8>>,
}

/// Parses keys that are separated by spaces.
fn workload(keys: &str) -> Workload {
    let mut workload: Workload = toml::from_str(&keys.replace(' ', "\n")).unwrap();
    workload.settle();
    workload.check().unwrap();
    workload
}

/// Simulates one producer whose responses take `delay_ms`, and asserts what holds for every load.
fn send(workload: &Workload, delay_ms: u64) -> Traffic {
    let topics = [Topic {
        name: "t".to_owned(),
        id: TopicId::ZERO,
        partitions: workload.partitions.get().cast_signed(),
        replicas: 1,
        is_temporary: true,
    }];
    let plan = LoadPlan::new(workload, None, &topics).unwrap();
    let flows = plan.flows();
    let mut template = plan.template();
    let mut now = Monotonic::ZERO;
    let schedules = flows.schedules.into_iter().enumerate().collect();
    let mut dispatcher = plan.dispatcher(&plan.timing(now, Some(RECORDS)), schedules);
    let link = dispatcher.add_link();
    (0..flows.producers.len()).for_each(|it| dispatcher.attach(it, link));
    let mut traffic = Traffic::default();
    let mut request = Vec::new();
    let mut responses = VecDeque::new();
    while !dispatcher.is_done(now) {
        while dispatcher.next(now, &mut request).is_some() {
            dispatcher.sent(link, &request, now, false);
            responses.push_back(now.after(Duration::from_millis(delay_ms)));
            traffic
                .requests
                .push(request.iter().map(|it| (it.flow, it.records)).collect());
            for item in &request {
                let soon = now.after(Duration::from_nanos(1));
                dispatcher.latencies(*item, soon, |it, _| assert!(!it.is_zero(), "sent early"));
                let id = BatchId {
                    flow: item.flow,
                    batch: item.batch,
                };
                let contents = Contents {
                    records: item.records,
                    stamp: flows.stamps.encode(id, item.since),
                    timestamp: flows.stamps.timestamp_of(item.since),
                    sequenced: Sequenced::NONE,
                };
                let size = template.volume(id, item.records).bytes;
                assert!(item.records == 1 || size <= workload.batch_size.0.0);
                let bytes = template.batch(&flows.stamps, contents).unwrap();
                traffic
                    .values
                    .extend(values(workload, bytes, &contents, size));
            }
        }
        let response = responses.front().copied();
        now = response
            .into_iter()
            .chain(dispatcher.wake_at())
            .min()
            .unwrap();
        if response == Some(now) {
            responses.pop_front();
            dispatcher.pop_in_flight(link, &mut request);
        }
    }
    assert_eq!(u64::try_from(traffic.values.len()), Ok(RECORDS));
    assert!(dispatcher.slips.slip().valid);
    traffic
}

fn values(workload: &Workload, bytes: &[u8], contents: &Contents, size: u64) -> Vec<Vec<u8>> {
    let batch = Batch::parse(bytes).unwrap();
    batch.check_crc().unwrap();
    assert_eq!(
        batch.header().attributes().compression(),
        Ok(workload.compression)
    );
    let body = record::decompress(&batch, DECOMPRESSED_SIZE_MAX).unwrap();
    assert_eq!(
        u64::try_from(record::BATCH_HEADER_SIZE + body.len()),
        Ok(size)
    );
    let mut values = Vec::new();
    for record in Records::new(batch.header(), &body).map(Result::unwrap) {
        assert_eq!(record.timestamp, contents.timestamp);
        assert_eq!(record.key.is_some(), workload.keys > 0);
        assert_eq!(record.headers.len(), usize::from(workload.headers));
        values.push(record.value.unwrap().to_vec());
    }
    assert!(values[0].starts_with(contents.stamp.stamp.bytes()));
    assert_eq!(u64::try_from(values.len()), Ok(contents.records));
    values
}

#[test]
fn every_load_sends_each_record_once_in_valid_batches_and_no_value_twice() {
    let codecs = Compression::ALL.map(|it| format!("compression='{it}' headers=2"));
    let others = [
        "record-size=8",
        "random-ratio=0",
        "payload-pool=1",
        "keys=50",
        "keys=50 key-skew=1",
        "record-sizes='16-900:20,5000'",
        "record-sizes='16-900' rate='max'",
        "rate='max'",
        "ramp-from=100",
    ];
    for keys in codecs.iter().map(String::as_str).chain(others) {
        for (style, delay_ms) in [("simple", 0), ("java", 200)] {
            let keys = format!(
                "style='{style}' partitions=3 warm-up=0 linger-ms=25 batch-size=4000 {keys}"
            );
            let traffic = send(&workload(&keys), delay_ms);
            assert!(style == "java" || traffic.requests.iter().all(|it| it.len() == 1));
            assert_eq!(BTreeSet::from_iter(traffic.values).len(), 600, "{keys}");
        }
    }
}

#[test]
fn random_values_share_no_string_that_a_compressor_could_find() {
    let bytes = send(&workload("record-size=60"), 0).values.concat();
    let strings: BTreeSet<_> = bytes.windows(12).collect();
    assert_eq!(strings.len(), bytes.windows(12).len());
}

#[test]
fn a_repeated_batch_is_compressed_again_for_another_record_count() {
    let traffic = send(&workload("distinct=false compression='lz4' linger-ms=7"), 0);
    assert_eq!(traffic.requests.last().unwrap(), &[(0, 5)]);
    assert_eq!(BTreeSet::from_iter(traffic.values).len(), 7);
}

#[test]
fn each_record_has_its_own_choice_of_a_files_lines() {
    let lines: Vec<_> = (1..=20).map(|it| vec![b'x'; it]).collect();
    for keys in [
        "linger-ms=0",
        "linger-ms=2",
        "linger-ms=2 compression='lz4'",
        "rate='max'",
    ] {
        let workload = Workload {
            lines: Lines::new(lines.clone()).map(Arc::new),
            ..workload(keys)
        };
        let sent = BTreeSet::from_iter(send(&workload, 0).values);
        assert_eq!(Vec::from_iter(sent), lines, "{keys}");
    }
}

#[test]
fn a_java_request_has_every_partition_with_records_once_one_has_lingered() {
    let workload = workload("style='java' partitions=4 keys=1000 linger-ms=59");
    let requests = send(&workload, 0).requests;
    assert_eq!(requests.iter().map(Vec::len).collect::<Vec<_>>(), [4; 10]);
    // The rest accumulates while five requests are in flight.
    assert_eq!(send(&workload, 1000).requests.len(), 6);
}

#[test]
fn without_keys_a_java_producer_stays_on_a_partition_for_one_or_two_batch_sizes() {
    let requests = |linger| {
        let keys = format!("style='java' partitions=4 record-size=1024 linger-ms={linger}");
        send(&workload(&keys), 0).requests
    };
    assert_eq!(requests(10)[..3], [[(0, 11)], [(0, 11)], [(1, 11)]]);
    assert_eq!(
        requests(50)[..3],
        [vec![(0, 15)], vec![(0, 1), (1, 15)], vec![(1, 1), (2, 15)]]
    );
}

#[test]
fn a_java_request_has_at_most_one_mebibyte() {
    for rate in ["'max'", "1000000"] {
        let keys = "style='java' partitions=8 keys=1000 record-size=4000 batch-size='256KiB' linger-ms=5 random-ratio=0";
        let requests = send(&workload(&format!("{keys} rate={rate}")), 0).requests;
        let records = requests
            .iter()
            .map(|it| it.iter().map(|it| it.1).sum::<u64>());
        assert!((196..=261).contains(&records.max().unwrap()));
    }
}
