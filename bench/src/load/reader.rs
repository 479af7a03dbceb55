//! Reads partitions over one connection, and rejects responses that Kafka's consumer would.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpStream;
use std::time::Duration;

use record::{AbortedFilter, Batch, Batches};
use types::{ErrorCode, Monotonic, ProducerId};
use wire::api::ApiKey;
use wire::messages::{fetch, list_offsets};

use super::bounds::Bounds;
use super::fetch_session::FetchSession;
use crate::clock;
use crate::connection::Connection;
use crate::error::{self, Error};
use crate::tally::Volume;
use crate::topic::{OffsetRange, Topic};
use crate::units::{self, Size};
use crate::workload::Consumer;

/// A reader fails if it receives no records for this long.
const STALL_MAX: Duration = Duration::from_mins(1);

/// Kafka's consumer retries these errors of a partition. It passes the other retriable ones, such
/// as `CORRUPT_MESSAGE`, to the application.
const RETRIED: [ErrorCode; 9] = [
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::ReplicaNotAvailable,
    ErrorCode::KafkaStorageError,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::UnknownLeaderEpoch,
    ErrorCode::OffsetNotAvailable,
    ErrorCode::UnknownTopicId,
    ErrorCode::InconsistentTopicId,
];

/// A consumer of some of one topic's partitions.
#[derive(Debug)]
pub(crate) struct Reader {
    connection: Connection,
    topic: Topic,
    settings: Consumer,
    /// The ranges that are left to read, in the order of the next request.
    positions: Vec<OffsetRange>,
    /// The original ranges, for [`Self::rewind`].
    initial: Vec<OffsetRange>,
    progress_at: Monotonic,
    /// Set to leave out open and aborted transactions.
    pub(crate) reads_committed: bool,
    /// Without this, every request is a full fetch.
    pub(super) session: Option<FetchSession>,
    /// The partitions of the request in flight, including those that its session implies.
    requested: BTreeSet<i32>,
    bounds: BTreeMap<i32, Bounds>,
    /// For each partition of the last response, an offset that its log must have reached.
    pub(super) claimed_ends: Vec<(i32, i64)>,
    /// The preferred read replica that has turned out to be this broker, or -1.
    own_node: i32,
}

impl Reader {
    /// Creates a reader for the given offset ranges.
    pub(crate) fn new(
        connection: Connection,
        topic: &Topic,
        settings: Consumer,
        ranges: Vec<OffsetRange>,
    ) -> Self {
        let mut reader = Self {
            connection,
            topic: topic.clone(),
            settings,
            positions: Vec::new(),
            initial: ranges,
            progress_at: clock::now(),
            reads_committed: false,
            session: None,
            requested: BTreeSet::new(),
            bounds: BTreeMap::new(),
            claimed_ends: Vec::new(),
            own_node: -1,
        };
        reader.rewind();
        reader
    }

    /// Restarts at the beginning of each range.
    pub(crate) fn rewind(&mut self) {
        self.progress_at = clock::now();
        self.positions.clone_from(&self.initial);
        self.positions.retain(|it| it.start < it.end);
    }

    /// Takes the latest offsets that the broker has listed, which no later response may be below.
    pub(crate) fn expect_watermarks(&mut self, latest: Vec<(i32, i64)>) {
        for (partition, offset) in latest {
            self.bounds.entry(partition).or_default().reached = offset;
        }
    }

    /// Fails if a response has named an offset beyond the end of its log.
    pub(crate) fn check_ends(&mut self) -> Result<(), Error> {
        for range in &self.initial {
            let claimed = self
                .bounds
                .get(&range.partition)
                .map_or(0, Bounds::claimed_end);
            let mut list = |it| {
                self.topic
                    .offsets(&mut self.connection, &[it], list_offsets::LATEST)
            };
            if claimed > range.end && claimed > list(range.partition)?[0].1 {
                return Err(invalid(range.partition, "has an offset beyond its log"));
            }
        }
        Ok(())
    }

    /// Returns the socket, so that it can be polled.
    pub(crate) fn tcp(&self) -> &TcpStream {
        self.connection.tcp()
    }

    /// Returns the ranges that are left to read.
    pub(crate) fn remaining(&self) -> &[OffsetRange] {
        &self.positions
    }

    /// Sets the end offset of each partition, and drops those that have been read that far.
    pub(crate) fn end_at(&mut self, end: impl Fn(i32) -> Option<i64>) {
        for position in &mut self.positions {
            position.end = end(position.partition).unwrap_or(position.end);
        }
        self.positions.retain(|it| it.start < it.end);
    }

    /// Returns whether all ranges have been read.
    pub(crate) fn is_drained(&self) -> bool {
        self.positions.is_empty()
    }

    /// Fetches once and passes each new, complete batch to `on_batch`, with
    /// the range that was left to read before it.
    ///
    /// Fails with [`Error::Stalled`] after a minute without a batch.
    pub(crate) fn fetch(
        &mut self,
        on_batch: impl FnMut(&OffsetRange, &Batch<'_>) -> Result<(), Error>,
    ) -> Result<Volume, Error> {
        self.send()?;
        self.receive(on_batch)
    }

    /// Sends a fetch. Call [`Self::receive`] to read the response.
    pub(crate) fn send(&mut self) -> Result<(), Error> {
        let mut request = self.request();
        if let Some(session) = &mut self.session {
            session.reduce(&mut request);
        }
        self.requested = self.positions.iter().map(|it| it.partition).collect();
        self.connection.send(&request)
    }

    /// Waits for a fetch response and passes each new, complete batch to `on_batch`, with
    /// the range that was left to read before it.
    ///
    /// Fails with [`Error::Stalled`] after a minute without a batch.
    pub(crate) fn receive(
        &mut self,
        mut on_batch: impl FnMut(&OffsetRange, &Batch<'_>) -> Result<(), Error>,
    ) -> Result<Volume, Error> {
        let mut outside = None;
        let mut redirects = Vec::new();
        let volume = self.connection.receive(|response| {
            let response = response.decode::<fetch::Request>()?;
            self.claimed_ends.clear();
            Error::check(ApiKey::Fetch, response.error_code)?;
            let is_incremental = self.session.as_ref().is_some_and(FetchSession::is_open);
            if let Some(session) = &mut self.session {
                session.advance(response.session_id);
            }
            let is_own = |it: &fetch::TopicResponse| self.topic.is(&it.topic, it.topic_id);
            if !response.responses.iter().all(is_own) {
                return Err(Error::Usage("a Fetch response has the wrong topic"));
            }
            let mut volume = Volume::default();
            for partition in response.responses.iter().flat_map(|it| &it.partitions) {
                let index = partition.partition_index;
                outside =
                    (partition.error_code == ErrorCode::OffsetOutOfRange.code()).then_some(index);
                check_error(index, partition.error_code)?;
                if !self.requested.remove(&index) {
                    return Err(invalid(index, "was not requested, or appears twice"));
                }
                if ![-1, self.own_node].contains(&partition.preferred_read_replica) {
                    redirects.push((index, partition.preferred_read_replica));
                }
                let bounds = self.bounds.entry(index).or_default();
                let position = self.positions.iter_mut().find(|it| it.partition == index);
                volume.add(read_partition(
                    partition,
                    bounds,
                    position,
                    self.reads_committed,
                    &mut on_batch,
                )?);
                self.claimed_ends.push((index, bounds.claimed_end()));
            }
            // A throttled response has no partitions at all.
            match self.requested.first() {
                Some(&index) if !is_incremental && !response.responses.is_empty() => {
                    Err(invalid(index, "is missing"))
                }
                _ => Ok(volume),
            }
        });
        if let Some(index) = outside.filter(|&it| self.is_in_log(it) == Some(true)) {
            return Err(invalid(index, "has OFFSET_OUT_OF_RANGE within its log"));
        }
        let volume = volume?;
        for (partition, node) in redirects {
            self.check_redirect(partition, node)?;
        }
        self.advance(volume)
    }

    /// A consumer would fetch from the preferred read replica, so it must be the broker that is read.
    fn check_redirect(&mut self, partition: i32, node: i32) -> Result<(), Error> {
        if node == self.own_node {
            return Ok(());
        }
        let request = client::metadata::request(Some(&[self.topic.name.as_str()]), false);
        let topics = self.connection.call(&request)?.topics;
        let mut partitions = topics.iter().flat_map(|it| &it.partitions);
        if !partitions.any(|it| it.partition_index == partition && it.leader_id == node) {
            let problem = format!("redirects a consumer without a rack to node {node}");
            return Err(invalid(partition, &problem));
        }
        self.own_node = node;
        Ok(())
    }

    /// Returns whether the log had a partition's position before the last fetch, and still has it.
    fn is_in_log(&mut self, partition: i32) -> Option<bool> {
        let position = self.positions.iter().find(|it| it.partition == partition)?;
        let reached = self.bounds.get(&partition).map_or(0, |it| it.reached);
        let mut list = |timestamp| {
            let offsets = self
                .topic
                .offsets(&mut self.connection, &[partition], timestamp);
            Some(offsets.ok()?[0].1)
        };
        Some(
            position.start <= reached
                && (list(list_offsets::EARLIEST)?..=list(list_offsets::LATEST)?)
                    .contains(&position.start),
        )
    }

    /// Drops finished partitions and rotates the rest. Without rotation, the first partitions could
    /// fill every response and starve the others.
    fn advance(&mut self, volume: Volume) -> Result<Volume, Error> {
        let now = clock::now();
        if volume.batches > 0 {
            self.progress_at = now;
        } else if now.since(self.progress_at) > STALL_MAX {
            return Err(self.positions.first().map_or(Error::Disconnected, |first| {
                Error::Stalled {
                    partition: first.partition,
                    offset: first.start,
                    seconds: STALL_MAX.as_secs(),
                }
            }));
        }
        self.positions.retain(|it| it.start < it.end);
        if self.positions.len() > 1 {
            self.positions.rotate_left(1);
        }
        Ok(volume)
    }

    fn request(&self) -> fetch::Request {
        let size = |size: Size| i32::try_from(size.0.0).unwrap_or(i32::MAX);
        let partition = |position: &OffsetRange| fetch::Partition {
            partition: position.partition,
            fetch_offset: position.start,
            partition_max_bytes: size(self.settings.partition_max),
            ..Default::default()
        };
        fetch::Request {
            isolation_level: self.reads_committed.into(),
            max_wait_ms: self.settings.wait_ms.into(),
            min_bytes: size(self.settings.fetch_min),
            max_bytes: size(self.settings.fetch_max),
            topics: vec![fetch::Topic {
                topic: self.topic.name.clone(),
                topic_id: self.topic.id,
                partitions: self.positions.iter().map(partition).collect(),
            }],
            ..Default::default()
        }
    }
}

impl Drop for Reader {
    /// Ignores errors, because the broker evicts an unused session by itself.
    fn drop(&mut self) {
        if let Some(request) = self.session.as_ref().and_then(FetchSession::closing) {
            drop(self.connection.send(&request));
        }
    }
}

fn invalid(partition: i32, problem: &str) -> Error {
    Error::Invalid(format!(
        "in a Fetch response, partition {partition} {problem}"
    ))
}

fn check_error(partition: i32, code: i16) -> Result<(), Error> {
    if ErrorCode::from_wire(code).is_some_and(|it| it.is_retriable() && !RETRIED.contains(&it)) {
        let problem = format!("has {}, which stops a consumer", error::code_name(code));
        return Err(invalid(partition, &problem));
    }
    Error::check(ApiKey::Fetch, code)
}

/// A consumer verifies the checksum of a batch before it decides to skip its records.
fn check_skipped(partition: i32, batch: &Batch<'_>) -> Result<(), Error> {
    batch
        .check_crc()
        .map_err(|_| invalid(partition, "has a batch with a wrong checksum"))
}

/// Checks the offsets of one partition, and reads its batches if it still has a position.
fn read_partition(
    response: &fetch::PartitionResponse,
    bounds: &mut Bounds,
    position: Option<&mut OffsetRange>,
    reads_committed: bool,
    on_batch: &mut impl FnMut(&OffsetRange, &Batch<'_>) -> Result<(), Error>,
) -> Result<Volume, Error> {
    let fetch::PartitionResponse {
        partition_index,
        high_watermark,
        last_stable_offset,
        log_start_offset,
        aborted_transactions,
        records,
        // The caller checks these.
        error_code: _,
        preferred_read_replica: _,
        // A consumer ignores these in a response without an error.
        diverging_epoch: _,
        current_leader: _,
        snapshot_id: _,
    } = response;
    let invalid = |problem| invalid(*partition_index, problem);
    bounds
        .update(*log_start_offset, *last_stable_offset, *high_watermark)
        .map_err(invalid)?;
    let Some((position, records)) = position.zip(records.as_ref().filter(|it| !it.is_empty()))
    else {
        return Ok(Volume::default());
    };
    let aborted = aborted_transactions.iter().flatten();
    let aborted = aborted.map(|it| (it.first_offset, ProducerId(it.producer_id)));
    let mut filter = AbortedFilter::new(aborted);
    read_batches(records, position, &mut |at, batch| {
        bounds
            .read(batch.header(), reads_committed)
            .map_err(invalid)?;
        if reads_committed && !filter.admits(batch) {
            return check_skipped(*partition_index, batch);
        }
        on_batch(at, batch)
    })
}

/// Iterates over the batches fetched from one partition and advances `position` past them.
fn read_batches(
    records: &[u8],
    position: &mut OffsetRange,
    on_batch: &mut impl FnMut(&OffsetRange, &Batch<'_>) -> Result<(), Error>,
) -> Result<Volume, Error> {
    let mut volume = Volume::default();
    if Batches::new(records).next().is_none() {
        return Err(invalid(position.partition, "has only a part of a batch"));
    }
    // The last batch of a response may be truncated. The iterator stops before it.
    for batch in Batches::new(records) {
        let batch = batch?;
        let header = batch.header();
        let end = header
            .base_offset()
            .get()
            .saturating_add(i64::from(header.last_offset_delta()) + 1);
        if header.last_offset_delta() < 0 || header.record_count() < 0 {
            return Err(invalid(
                position.partition,
                "has a batch with a negative count",
            ));
        }
        if end <= position.start {
            check_skipped(position.partition, &batch)?;
            continue;
        }
        on_batch(position, &batch)?;
        position.start = end;
        volume.add(Volume {
            batches: 1,
            records: u64::from(header.record_count().unsigned_abs()),
            bytes: units::count(batch.bytes().len()),
            payload_bytes: 0,
        });
    }
    Ok(volume)
}

#[cfg(test)]
mod tests {
    use record::{BatchBuilder, Compression, NewRecord};

    use super::*;

    fn batches(first_offset: u64, count: u64) -> (Vec<u8>, u64) {
        const RECORDS: u64 = 8;
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp: types::TimestampMs(0),
            key: None,
            value: Some(&[7; 100]),
            headers: &[],
        };
        for _ in 0..RECORDS {
            builder.push(&record).unwrap();
        }
        let batch = builder.build().unwrap();
        let mut bytes = Vec::new();
        for index in 0..count {
            bytes.extend_from_slice(&(first_offset + index * RECORDS).to_be_bytes());
            bytes.extend_from_slice(&batch[8..]);
        }
        (bytes, RECORDS)
    }

    fn read(bytes: &[u8], position: &mut OffsetRange) -> Volume {
        read_batches(bytes, position, &mut |_, _| Ok(())).unwrap()
    }

    #[test]
    fn a_truncated_batch_is_not_counted() {
        let (bytes, records) = batches(0, 3);
        let complete = bytes.len() / 3 * 2;
        for length in [
            complete,
            complete + 1,
            complete + 30,
            complete + 61,
            bytes.len() - 1,
        ] {
            let mut position = OffsetRange {
                partition: 0,
                start: 0,
                end: 1000,
            };
            let volume = read(&bytes[..length], &mut position);
            assert_eq!(
                (volume.batches, volume.records),
                (2, 2 * records),
                "truncated at {length}"
            );
            assert_eq!(volume.bytes, units::count(complete));
            assert_eq!(u64::try_from(position.start), Ok(2 * records));
        }
    }

    #[test]
    fn a_batch_from_before_the_position_is_not_counted_again() {
        let (bytes, records) = batches(0, 2);
        let mut position = OffsetRange {
            partition: 0,
            start: i64::try_from(records).unwrap(),
            end: 1000,
        };
        assert_eq!(read(&bytes, &mut position).records, records);
        // A batch that contains the position is counted, because fetches return whole batches.
        position.start = 1;
        assert_eq!(read(&bytes, &mut position).records, 2 * records);
    }
}
