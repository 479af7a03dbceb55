//! A seeded proxy changes one response of each run. If the change would stop or mislead a real
//! client, the run must fail.
//!
//! [`consume`] decides that for a fetch. It follows Kafka's consumer, and knows nothing of stamps.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use perf::statistics::Random;
use record::{BATCH_HEADER_SIZE, Batches, DECOMPRESSED_SIZE_MAX, Records};
use types::ErrorCode;
use wire::api::ApiKey;
use wire::header::{RequestHeader, ResponseHeader};
use wire::messages::{fetch, produce};
use wire::{Message, frame};

use crate::broker::Cluster;
use crate::{TempDir, assert_has_result, bench};

/// `RUN` stands for a workload of this many records.
const RUN: &str = "run latency --rate 60 --warm-up 0 --duration 1 --partitions 2";
const RUN_RECORDS: i64 = 60;

const COMMANDS: [&str; 10] = [
    "produce --bytes 30KiB --batch-size 4KiB --record-size 300",
    "produce --bytes 8KiB --batch-size 1KiB --record-size 20 --partitions 3 --batches-per-request 3",
    "produce --bytes 1KiB --batch-size 1 --record-size 8 --topic shared",
    "RUN --subscriptions 0",
    "RUN --subscriptions 0 --linger-ms 100 --compression lz4 --random-ratio 0",
    "RUN --subscriptions 0 --linger-ms 100 --style java --keys 20 --key-skew 1 --headers 2",
    "RUN --subscriptions 0 --linger-ms 100 --record-sizes 16-300 --payload-pool 2 --topic shared",
    "RUN --subscriptions 1",
    "RUN --subscriptions 1 --linger-ms 100 --record-size 1KiB",
    "RUN --subscriptions 2 --linger-ms 100 --style java --keys 20 --headers 1",
];

/// Commands that read the records of `WRITER`, without knowing what it has sent.
const WRITER: &str = "RUN --role producer --topic t --no-read-back";
const READERS: [&str; 2] = [
    "RUN --role consumer --topic t --from-beginning",
    "fetch --topic t --verify",
];

/// The most responses that pass before the one that is changed.
const SKIPPED_MAX: usize = 5;

/// The errors of a partition that Kafka's consumer hides from the application.
const RETRIED_CODES: [i16; 10] = [-1, 3, 6, 9, 56, 74, 75, 78, 100, 103];

/// The runs mostly wait for their schedule.
const THREADS: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Change {
    FrameByte,
    /// These four also correct the batch's checksum.
    HeaderByte,
    RecordByte,
    Timestamp,
    AppendTime,
    StaleBytes,
    Offset,
    SwapBatches,
    DropBatch,
    ReplaceBatch,
    SwapPartitions,
    PartitionField,
    Acknowledgement,
}

const CHANGES: [Change; 13] = [
    Change::FrameByte,
    Change::HeaderByte,
    Change::RecordByte,
    Change::Timestamp,
    Change::AppendTime,
    Change::StaleBytes,
    Change::Offset,
    Change::SwapBatches,
    Change::DropBatch,
    Change::ReplaceBatch,
    Change::SwapPartitions,
    Change::PartitionField,
    Change::Acknowledgement,
];

/// The changes that a reader can find by itself. Only marks show the last three.
const EVIDENT: [Change; 8] = [
    Change::FrameByte,
    Change::Offset,
    Change::SwapBatches,
    Change::DropBatch,
    Change::PartitionField,
    Change::SwapPartitions,
    Change::Timestamp,
    Change::AppendTime,
];

#[test]
fn no_change_that_a_client_would_notice_passes() {
    assert_all_fail("proxy", &COMMANDS, if is_full() { 1000 } else { 60 });
}

#[test]
fn no_change_that_a_separate_reader_can_find_passes() {
    assert_all_fail("readers", &READERS, if is_full() { 200 } else { 24 });
}

fn is_full() -> bool {
    std::env::var_os("RIVERRUN_FULL").is_some()
}

fn assert_all_fail(name: &str, commands: &[&str], runs: usize) {
    let seed: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(1, |it| it.parse().unwrap());
    let dir = TempDir::new(name);
    let counts = in_parallel(runs, |run| {
        let mut random = Random(Random(seed).bits() ^ u64::try_from(run).unwrap());
        let command = commands[run % commands.len()];
        let mut skipped = random.below(SKIPPED_MAX + 1);
        let (change, output) = loop {
            let made = Arc::new(OnceLock::new());
            let cluster = Cluster::new(1);
            cluster.proxy(change_once(
                Random(random.bits()),
                command,
                skipped,
                Arc::clone(&made),
            ));
            let output = call(&dir, &cluster, command);
            if let Some(&change) = made.get() {
                break (change, output);
            }
            // The run had fewer responses.
            assert_has_result(&output);
            skipped = skipped.checked_sub(1).unwrap();
        };
        assert_eq!(
            output.status.code(),
            Some(1),
            "seed {seed}, run {run}, {change:?} after {skipped}: {output:?}"
        );
        assert!(
            !String::from_utf8_lossy(&output.stderr).contains("panicked"),
            "{output:?}"
        );
        format!("{change:?}")
    });
    println!("{counts:?}");
}

#[test]
fn responses_may_be_shorter_and_have_their_partitions_in_any_order() {
    let dir = TempDir::new("harmless");
    let commands = [&COMMANDS[..], &READERS].concat();
    in_parallel(commands.len(), |run| {
        let cluster = Cluster::new(1);
        cluster.proxy(|header, _, frame| match header.key {
            ApiKey::Produce => rewrite(header, frame, |it: &mut produce::Response| {
                it.responses[0].partition_responses.reverse();
            }),
            ApiKey::Fetch => rewrite(header, frame, |it: &mut fetch::Response| {
                for topic in &mut it.responses {
                    topic.partitions.reverse();
                    // This is the leader itself.
                    for it in &mut topic.partitions {
                        it.preferred_read_replica = 0;
                    }
                    let records = topic.partitions.iter_mut().flat_map(|it| &mut it.records);
                    for it in records.filter(|it| Batches::new(it).count() > 1) {
                        it.truncate(it.len() - 1);
                    }
                }
            }),
            _ => {}
        });
        assert_has_result(&call(&dir, &cluster, commands[run]));
    });
}

#[test]
fn an_error_in_one_fetch_fails_the_run_unless_a_consumer_retries_it() {
    let dir = TempDir::new("fetch-errors");
    let cases = [
        (ErrorCode::CorruptMessage, 1),
        (ErrorCode::RequestTimedOut, 1),
        (ErrorCode::KafkaStorageError, 0),
    ];
    in_parallel(2 * cases.len(), |run| {
        let (error, exit_code) = cases[run / 2];
        let mut pending = Some(error);
        let cluster = Cluster::new(1);
        cluster.proxy(move |header, _, frame| {
            if let Some(error) = pending.take_if(|_| header.key == ApiKey::Fetch) {
                rewrite(header, frame, |it: &mut fetch::Response| {
                    it.responses[0].partitions[0].error_code = error.code();
                });
            }
        });
        let command = format!("RUN --slip-max 1m --subscriptions {}", run % 2);
        let output = call(&dir, &cluster, &command);
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(message.contains("stops a consumer"), exit_code == 1);
    });
}

#[test]
fn an_acknowledged_offset_may_be_unknown_but_not_otherwise_negative() {
    let dir = TempDir::new("negative");
    for (offset, exit_code) in [(-1, 0), (-2, 1)] {
        let cluster = Cluster::new(1);
        cluster.proxy(move |header, _, frame| {
            if header.key == ApiKey::Produce {
                rewrite(header, frame, |it: &mut produce::Response| {
                    it.responses[0].partition_responses[0].base_offset = offset;
                });
            }
        });
        let output = call(&dir, &cluster, COMMANDS[0]);
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
    }
}

/// Returns how often `work` gave each result.
fn in_parallel<T: Ord + Send>(runs: usize, work: impl Fn(usize) -> T + Sync) -> BTreeMap<T, usize> {
    let share = &|first| {
        (first..runs)
            .step_by(THREADS)
            .map(&work)
            .collect::<Vec<_>>()
    };
    let mut counts = BTreeMap::new();
    std::thread::scope(|scope| {
        let threads: [_; THREADS] = std::array::from_fn(|it| scope.spawn(move || share(it)));
        for result in threads.into_iter().flat_map(|it| it.join().unwrap()) {
            *counts.entry(result).or_default() += 1;
        }
    });
    counts
}

fn call(dir: &TempDir, cluster: &Cluster, command: &str) -> std::process::Output {
    let run = |command: &str| {
        let command = format!("{} -b {}", command.replace("RUN", RUN), cluster.address(0));
        bench(dir, &command.split(' ').collect::<Vec<_>>())
    };
    cluster.serve(|| {
        if READERS.contains(&command) {
            run(WRITER);
        }
        run(command)
    })
}

/// Returns a proxy that changes one acknowledgement or one fetch with records, after `skipped` others.
fn change_once(
    mut random: Random,
    command: &str,
    mut skipped: usize,
    made: Arc<OnceLock<Change>>,
) -> impl FnMut(&RequestHeader, &Bytes, &mut Vec<u8>) + Send + use<> {
    let is_growing = command.starts_with("RUN") && !command.contains("--subscriptions 0");
    let changes: &[Change] = match READERS.iter().position(|it| *it == command) {
        None => &CHANGES,
        Some(0) => &EVIDENT,
        Some(_) => &EVIDENT[..5],
    };
    let mut change = changes[random.below(changes.len())];
    let mut sessions: BTreeMap<i32, Positions> = BTreeMap::new();
    move |header, request, frame| {
        match (header.key, change) {
            _ if made.get().is_some() => return,
            (ApiKey::Produce, Change::Acknowledgement) if skipped > 0 => {
                skipped -= 1;
                return;
            }
            (ApiKey::Produce, Change::Acknowledgement) => {
                rewrite(header, frame, |it| change_acknowledgement(it, &mut random));
            }
            (ApiKey::Fetch, Change::Acknowledgement) => return,
            (ApiKey::Fetch, _) => {
                let request = fetch::Request::decode(request, header.version).unwrap();
                let session = decode::<fetch::Response>(header, frame).unwrap().session_id;
                let positions = sessions.entry(session).or_default();
                positions.retain(|_, _| session != 0);
                let named = request.topics.iter().flat_map(|it| &it.partitions);
                positions.extend(named.map(|it| (it.partition, it.fetch_offset)));
                let read = |frame: &[u8]| consume(header, &request, positions, frame);
                let Some(mut truth) =
                    read(frame).filter(|it| it.values().any(|it| !it.records.is_empty()))
                else {
                    return;
                };
                if skipped > 0 {
                    skipped -= 1;
                    return rewrite(header, frame, keep_first_batches);
                }
                for &partition in positions.keys() {
                    truth.entry(partition).or_default();
                }
                let original = frame.clone();
                loop {
                    change_fetch(change, header, frame, &mut random);
                    if read(frame).is_none_or(|it| misleads(&it, &truth, is_growing)) {
                        break;
                    }
                    frame.clone_from(&original);
                    change = changes[random.below(changes.len())];
                }
            }
            _ => return,
        }
        made.set(change).unwrap();
    }
}

/// Leaves records for later responses.
fn keep_first_batches(response: &mut fetch::Response) {
    let partitions = response.responses[0].partitions.iter_mut();
    for records in partitions.flat_map(|it| &mut it.records) {
        let size = Batches::new(records)
            .next()
            .map_or(0, |it| it.unwrap().bytes().len());
        records.truncate(size);
    }
}

fn decode<M: Message>(header: &RequestHeader, frame: &[u8]) -> Option<M> {
    let frame = Bytes::copy_from_slice(&frame[frame::LENGTH_SIZE..]);
    let (head, body) = ResponseHeader::parse(&frame, header.key.api(), header.version).ok()?;
    M::decode(&body, header.version)
        .ok()
        .filter(|_| head.correlation_id == header.correlation_id)
}

pub(crate) fn rewrite<M: Message>(
    header: &RequestHeader,
    frame: &mut Vec<u8>,
    change: impl FnOnce(&mut M),
) {
    let mut response = decode(header, frame).unwrap();
    change(&mut response);
    let head = ResponseHeader {
        correlation_id: header.correlation_id,
    };
    *frame = frame::response(head, &response, header.version)
        .unwrap()
        .concat();
}

fn change_acknowledgement(response: &mut produce::Response, random: &mut Random) {
    let topic = &mut response.responses[0];
    let partitions = &mut topic.partition_responses;
    let at = random.below(partitions.len());
    match random.below(6) {
        0 => topic.name.push('x'),
        1 => partitions[at].index ^= 1,
        2 => drop(partitions.remove(at)),
        3 => partitions.push(partitions[at].clone()),
        4 => partitions[at].log_append_time_ms = 1,
        _ => partitions[at].base_offset += 1,
    }
}

fn flip(bytes: &mut [u8], random: &mut Random) {
    bytes[random.below(bytes.len())] ^= 1 << random.below(8);
}

fn change_fetch(change: Change, header: &RequestHeader, frame: &mut Vec<u8>, random: &mut Random) {
    if let Change::FrameByte = change {
        // Most fields are near the start. A wrong frame length would only cause a timeout.
        let end = frame.len().min([160, usize::MAX][random.below(2)]);
        return flip(&mut frame[frame::LENGTH_SIZE..end], random);
    }
    rewrite(header, frame, |response: &mut fetch::Response| {
        let partitions = &mut response.responses[0].partitions;
        let at = random.below(partitions.len());
        match (change, random.below(9)) {
            (Change::SwapPartitions, _) => {
                let records = partitions[0].records.clone();
                partitions[0].records = std::mem::replace(&mut partitions[at].records, records);
            }
            (Change::PartitionField, 0) => partitions[at].partition_index ^= 4,
            (Change::PartitionField, 1) => drop(partitions.remove(at)),
            (Change::PartitionField, 2) => {
                partitions[at].error_code = ErrorCode::OffsetOutOfRange.code();
            }
            (Change::PartitionField, 3) => partitions[at].records.as_mut().unwrap().truncate(70),
            (Change::PartitionField, 4) => partitions[at].preferred_read_replica = 77,
            (Change::PartitionField, 5) => partitions[at].last_stable_offset = 0,
            (Change::PartitionField, 6) => {
                partitions[at].last_stable_offset ^= 1 << random.below(8);
            }
            (Change::PartitionField, _) => partitions[at].high_watermark ^= 1 << random.below(8),
            _ => {
                let records = partitions[at].records.as_mut().unwrap();
                let mut batches: Vec<_> = Batches::new(records)
                    .map(|it| it.unwrap().bytes().to_vec())
                    .collect();
                if !batches.is_empty() {
                    change_batches(change, &mut batches, random);
                }
                *records = batches.concat().into();
            }
        }
    });
}

fn change_batches(change: Change, batches: &mut Vec<Vec<u8>>, random: &mut Random) {
    let [at, other_at] = [(); 2].map(|()| random.below(batches.len()));
    let other = batches[other_at].clone();
    let batch = &mut batches[at];
    match change {
        Change::HeaderByte => flip(&mut batch[..BATCH_HEADER_SIZE], random),
        Change::RecordByte => flip(&mut batch[BATCH_HEADER_SIZE..], random),
        Change::Timestamp => {
            batch[34] ^= 1;
            batch[42] ^= 1;
        }
        Change::AppendTime => batch[22] ^= 8,
        Change::StaleBytes => {
            let end = batch.len().min(other.len());
            let start = random.below(end);
            return batch[start..end].copy_from_slice(&other[start..end]);
        }
        Change::Offset => flip(&mut batch[7..8], random),
        Change::SwapBatches => return batches.swap(at, other_at),
        Change::DropBatch => return drop(batches.remove(at)),
        Change::ReplaceBatch => *batch = [&batch[..8], &other[8..]].concat(),
        _ => {}
    }
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// One partition as an application sees it.
#[derive(Default)]
struct Consumed {
    records: Vec<(i64, i64, record::TimestampType, Fields)>,
    start: i64,
    position: i64,
    high_watermark: i64,
    last_stable_offset: i64,
    is_redirected: bool,
}

/// The fetch offset of each partition.
type Positions = BTreeMap<i32, i64>;

type Fields = Vec<Option<Vec<u8>>>;

/// Returns `None` if a consumer would raise an error, reject the response or reset its position.
fn consume(
    header: &RequestHeader,
    request: &fetch::Request,
    positions: &Positions,
    frame: &[u8],
) -> Option<BTreeMap<i32, Consumed>> {
    let response: fetch::Response = decode(header, frame)?;
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let mut all = BTreeMap::new();
    if response.error_code != 0 {
        return ErrorCode::from_wire(response.error_code)?
            .is_retriable()
            .then_some(all);
    }
    if let Some(failed) = partitions.clone().find(|it| it.error_code != 0) {
        return RETRIED_CODES.contains(&failed.error_code).then_some(all);
    }
    for partition in partitions {
        let start = *positions.get(&partition.partition_index)?;
        let mut it = Consumed {
            start,
            position: start,
            last_stable_offset: partition.last_stable_offset,
            is_redirected: partition.preferred_read_replica > 0,
            high_watermark: partition.high_watermark,
            ..Consumed::default()
        };
        let records = partition.records.as_deref().unwrap_or_default();
        if !records.is_empty() {
            Batches::new(records).next()?.ok()?;
        }
        for batch in Batches::new(records) {
            let batch = batch.ok().filter(|it| it.check_crc().is_ok())?;
            let head = batch.header();
            let body = record::decompress(&batch, DECOMPRESSED_SIZE_MAX).ok()?;
            for record in Records::new(head, &body).filter(|_| !head.attributes().is_control()) {
                let record = record.ok()?;
                let headers = record.headers.flat_map(|it| [Some(it.key), it.value]);
                let fields = [record.key, record.value].into_iter().chain(headers);
                let fields = fields.map(|it| it.map(<[u8]>::to_vec)).collect();
                if record.offset.get() >= it.position {
                    it.position = record.offset.get() + 1;
                    it.records.push((
                        it.position,
                        record.timestamp.0,
                        head.attributes().timestamp_type(),
                        fields,
                    ));
                }
            }
            it.position = it
                .position
                .max(head.base_offset().get() + i64::from(head.last_offset_delta()) + 1);
        }
        all.insert(partition.partition_index, it);
    }
    let is_answered = |topic: &fetch::Topic| {
        response.responses.iter().all(|it| it.topic == topic.topic)
            && topic
                .partitions
                .iter()
                .all(|it| all.contains_key(&it.partition))
    };
    (response.responses.is_empty()
        || request.session_epoch > 0
        || request.topics.iter().all(is_answered))
    .then_some(all)
}

/// A consumer that gets fewer records fetches the rest later. While a log grows, any high watermark
/// up to its final end is true at some time.
fn misleads(
    seen: &BTreeMap<i32, Consumed>,
    truth: &BTreeMap<i32, Consumed>,
    is_growing: bool,
) -> bool {
    seen.iter().any(|(partition, it)| {
        truth.get(partition).is_none_or(|truth| {
            let has_wrong_lag = if is_growing {
                [it.high_watermark, it.last_stable_offset]
                    .iter()
                    .any(|end| *end > RUN_RECORDS || (0..it.start).contains(end))
            } else {
                [it.high_watermark, it.last_stable_offset]
                    .iter()
                    .any(|&end| end >= 0 && end != truth.high_watermark)
            };
            has_wrong_lag
                || it.is_redirected
                || !truth.records.starts_with(&it.records)
                || usize::try_from(it.position - it.start) != Ok(it.records.len())
        })
    })
}

#[test]
fn a_field_that_misleads_consumers_in_every_response_fails_every_reader() {
    type Edit = fn(&mut fetch::PartitionResponse);
    let dir = TempDir::new("steering");
    let cases: [(Edit, &str); 2] = [
        (|it| it.last_stable_offset = 0, "last stable offset"),
        (|it| it.preferred_read_replica = 77, "node 77"),
    ];
    let commands = [COMMANDS[0], COMMANDS[7], READERS[0], READERS[1]];
    in_parallel(2 * commands.len(), |run| {
        let (edit, text) = cases[run % 2];
        let cluster = Cluster::new(1);
        cluster.proxy(move |header, _, frame| {
            if header.key == ApiKey::Fetch {
                rewrite(header, frame, |it: &mut fetch::Response| {
                    keep_first_batches(it);
                    it.responses[0].partitions.iter_mut().for_each(edit);
                });
            }
        });
        let output = call(&dir, &cluster, commands[run / 2]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(text),
            "{output:?}"
        );
    });
}
