//! Fetched bytes, taken apart batch by batch when their records are wanted.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use record::{Batch, BatchHeader, Batches, DECOMPRESSED_SIZE_MAX, Record, Records, decompress};
use types::{Offset, TimestampMs};

use crate::error::RecordsFault;

/// How many records are unpacked at a time: each takes far more memory than the smallest one has bytes.
const RECORDS_MAX: usize = 1024;

/// A record, its bytes shared with the answer it came in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    pub topic: Arc<str>,
    pub partition: i32,
    /// Its place in the partition.
    pub offset: Offset,
    /// Its time: the producer's or that of the append, as the topic says.
    pub timestamp: TimestampMs,
    /// The key; `None` is null.
    pub key: Option<Bytes>,
    /// The value; `None` is null.
    pub value: Option<Bytes>,
    /// The headers, in order: key, and value or null.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// Whole batches of one partition, from one answer.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    /// The position that was asked for: what is below was in the same batch.
    pub(super) from: i64,
    /// Of which assignment of the partition it is.
    pub(super) assignment: u64,
    pub(super) bytes: Bytes,
    /// The batch before them, if some of its records are left.
    pub(super) begun: Option<Begun>,
}

/// The records of a batch that are not unpacked yet.
#[derive(Debug)]
pub(super) struct Begun {
    header: BatchHeader,
    body: Bytes,
    left: u32,
    /// The offset behind the batch.
    end: i64,
}

impl Fetched {
    /// Returns the offset behind the last whole batch; `None` if there is no whole batch.
    ///
    /// *Errors*: what stands there is no batch.
    pub(super) fn end(bytes: &[u8]) -> Result<Option<i64>, RecordsFault> {
        let mut end = None;
        for batch in Batches::new(bytes) {
            end = Some(batch_end(&batch?));
        }
        Ok(end)
    }

    /// Takes the next records of one batch off the front; `None` if no whole batch is left.
    ///
    /// *Errors*: the batch or its records are damaged; none of these records is taken then.
    pub(super) fn next_records(
        &mut self,
        headers_max: usize,
    ) -> Result<Option<VecDeque<ConsumedRecord>>, RecordsFault> {
        if self.begun.is_none() {
            self.begun = self.begin_batch()?;
        }
        let Some(mut begun) = self.begun.take() else {
            return Ok(None);
        };
        let mut records = VecDeque::new();
        let mut walk = Records::resume(&begun.header, &begun.body, begun.left);
        for record in walk.by_ref().take(RECORDS_MAX) {
            let record = record?;
            if record.offset.get() >= self.from {
                records.push_back(self.consumed(&record, &begun.body, headers_max));
            }
        }
        let (rest, left) = walk.rest();
        if left == 0 {
            self.from = self.from.max(begun.end);
        } else {
            (begun.body, begun.left) = (begun.body.slice_ref(rest), left);
            self.begun = Some(begun);
        }
        Ok(Some(records))
    }

    fn begin_batch(&mut self) -> Result<Option<Begun>, RecordsFault> {
        let whole = self.bytes.clone();
        let Some(batch) = Batches::new(&whole).next().transpose()? else {
            return Ok(None);
        };
        let mut begun = Begun {
            header: *batch.header(),
            body: Bytes::new(),
            left: 0,
            end: batch_end(&batch),
        };
        // Markers of transactions take offsets and are not for consumers.
        if !batch.header().attributes().is_control() {
            batch.check_crc()?;
            begun.left = u32::try_from(batch.header().record_count()).unwrap_or(0);
            begun.body = match decompress(&batch, DECOMPRESSED_SIZE_MAX)? {
                Cow::Borrowed(body) => whole.slice_ref(body),
                Cow::Owned(body) => Bytes::from(body),
            };
        }
        self.bytes = whole.slice(batch.bytes().len()..);
        Ok(Some(begun))
    }

    fn consumed(&self, record: &Record<'_>, body: &Bytes, headers_max: usize) -> ConsumedRecord {
        let shared = |bytes: &[u8]| body.slice_ref(bytes);
        let headers = record.headers.clone().take(headers_max);
        ConsumedRecord {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(shared),
            value: record.value.map(shared),
            headers: headers
                .map(|header| (shared(header.key), header.value.map(shared)))
                .collect(),
        }
    }
}

/// Returns the offset behind a batch.
fn batch_end(batch: &Batch<'_>) -> i64 {
    let header = batch.header();
    let span = i64::from(header.last_offset_delta().max(0)) + 1;
    header.base_offset().get().saturating_add(span)
}
