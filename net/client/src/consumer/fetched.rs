//! Fetched record batches, which are decoded lazily as the caller consumes them.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use record::{
    AbortedFilter, Batch, BatchHeader, Batches, DECOMPRESSED_SIZE_MAX, Record, Records, decompress,
};
use types::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use wire::messages::fetch;

use crate::error::RecordsFault;

/// The maximum number of records decoded at once. A decoded record takes far more memory than the
/// smallest encoded one.
const RECORDS_MAX: usize = 1024;

/// A record whose key, value and headers share the buffer of their batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: Offset,
    /// The leader epoch of the record's batch.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The create time or the log append time, depending on the topic's config.
    pub timestamp: TimestampMs,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
    /// The record's producer, if the record is part of a transaction.
    pub transactional_producer: Option<ProducerId>,
}

/// The batches of one partition from one Fetch response.
#[derive(Debug)]
pub struct Fetched {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    /// The fetch offset. The first batch may begin earlier, and those records are skipped.
    pub(super) from: i64,
    /// The generation of the partition's assignment at the time of the fetch.
    pub(super) assignment: u64,
    pub(super) bytes: Bytes,
    pub(super) aborted: AbortedFilter,
    /// The partly decoded batch that precedes `bytes`, if any.
    pub(super) partial: Option<PartialBatch>,
}

/// The records of a batch that have not been decoded yet.
#[derive(Debug)]
pub(super) struct PartialBatch {
    header: BatchHeader,
    body: Bytes,
    left: u32,
    /// The offset after the batch's last record.
    end: i64,
}

impl Fetched {
    /// Wraps a response that belongs to no consumer. Its records have an empty topic name.
    pub fn unassigned(from: i64, response: fetch::PartitionResponse) -> Self {
        Self {
            topic: Arc::default(),
            partition: response.partition_index,
            from,
            assignment: 0,
            bytes: response.records.unwrap_or_default(),
            aborted: aborted_filter(response.aborted_transactions),
            partial: None,
        }
    }

    /// Returns the offset after the batches that have been decoded.
    pub fn position(&self) -> i64 {
        self.from
    }

    /// Returns the offset after the last complete batch, or `None` if there is no complete batch.
    /// Fails if a batch header is malformed.
    pub fn end(bytes: &[u8]) -> Result<Option<i64>, RecordsFault> {
        let mut end = None;
        for batch in Batches::new(bytes) {
            end = Some(batch_end(&batch?));
        }
        Ok(end)
    }

    /// Returns the leader epochs of the first and the last complete batch.
    pub(super) fn epochs(bytes: &[u8]) -> (Option<LeaderEpoch>, Option<LeaderEpoch>) {
        let batches = Batches::new(bytes).map_while(Result::ok);
        let mut epochs = batches.map(|it| it.header().leader_epoch());
        let first = epochs.next().flatten();
        (first, epochs.last().unwrap_or(first))
    }

    /// Decodes the next records of the first batch. Returns `None` if no complete batch is left.
    /// Fails without returning any of these records if the batch or one of the records is corrupt.
    pub fn next_records(
        &mut self,
        headers_max: usize,
    ) -> Result<Option<VecDeque<ConsumedRecord>>, RecordsFault> {
        if self.partial.is_none() {
            self.partial = self.begin_batch()?;
        }
        let Some(mut partial) = self.partial.take() else {
            return Ok(None);
        };
        let mut records = VecDeque::new();
        let mut walk = Records::resume(&partial.header, &partial.body, partial.left);
        for record in walk.by_ref().take(RECORDS_MAX) {
            let record = record?;
            if record.offset.get() >= self.from {
                records.push_back(self.consumed(&record, &partial, headers_max));
            }
        }
        let (rest, left) = walk.rest();
        if left == 0 {
            self.from = self.from.max(partial.end);
        } else {
            (partial.body, partial.left) = (partial.body.slice_ref(rest), left);
            self.partial = Some(partial);
        }
        Ok(Some(records))
    }

    fn begin_batch(&mut self) -> Result<Option<PartialBatch>, RecordsFault> {
        let whole = self.bytes.clone();
        let Some(batch) = Batches::new(&whole).next().transpose()? else {
            return Ok(None);
        };
        let mut partial = PartialBatch {
            header: *batch.header(),
            body: Bytes::new(),
            left: 0,
            end: batch_end(&batch),
        };
        batch.check_crc()?;
        if self.aborted.admits(&batch) {
            partial.left = u32::try_from(batch.header().record_count()).unwrap_or(0);
            partial.body = match decompress(&batch, DECOMPRESSED_SIZE_MAX)? {
                Cow::Borrowed(body) => whole.slice_ref(body),
                Cow::Owned(body) => Bytes::from(body),
            };
        }
        self.bytes = whole.slice(batch.bytes().len()..);
        Ok(Some(partial))
    }

    fn consumed(
        &self,
        record: &Record<'_>,
        batch: &PartialBatch,
        headers_max: usize,
    ) -> ConsumedRecord {
        let PartialBatch { header, body, .. } = batch;
        let is_transactional = header.attributes().is_transactional();
        let shared = |bytes: &[u8]| body.slice_ref(bytes);
        let headers = record.headers.clone().take(headers_max);
        ConsumedRecord {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset: record.offset,
            leader_epoch: header.leader_epoch(),
            timestamp: record.timestamp,
            key: record.key.map(shared),
            value: record.value.map(shared),
            headers: headers
                .map(|header| (shared(header.key), header.value.map(shared)))
                .collect(),
            transactional_producer: header.producer_id().filter(|_| is_transactional),
        }
    }
}

/// Builds the filter for one partition of a Fetch response.
pub fn aborted_filter(aborted: Option<Vec<fetch::AbortedTransaction>>) -> AbortedFilter {
    let aborted = aborted.into_iter().flatten();
    AbortedFilter::new(aborted.map(|it| (it.first_offset, ProducerId(it.producer_id))))
}

/// Decodes the records of complete batches from an offset on, except for transaction markers.
pub(crate) fn visit_records(
    (topic, partition): (&Arc<str>, i32),
    from: i64,
    bytes: &Bytes,
    mut visit: impl FnMut(ConsumedRecord),
) -> Result<(), RecordsFault> {
    let mut fetched = Fetched {
        topic: Arc::clone(topic),
        partition,
        from,
        assignment: 0,
        bytes: bytes.clone(),
        aborted: AbortedFilter::default(),
        partial: None,
    };
    while let Some(records) = fetched.next_records(usize::MAX)? {
        records.into_iter().for_each(&mut visit);
    }
    Ok(())
}

/// Returns the offset after the last record of a batch.
fn batch_end(batch: &Batch<'_>) -> i64 {
    let header = batch.header();
    let span = i64::from(header.last_offset_delta().max(0)) + 1;
    header.base_offset().get().saturating_add(span)
}
