//! Decodes fetched batches into entries that can be compared between the clusters.

use client::consumer::aborted_filter;
use record::{Batches, DECOMPRESSED_SIZE_MAX, Records, check_stored, decompress, read_marker};
use types::{TopicId, TransactionResult};
use wire::messages::fetch;

use crate::history::Fingerprint;
use crate::payload;

/// A partition of one incarnation of a topic, in either cluster.
pub(super) type Log = (TopicId, i32);

/// The key of the header with a record's number. A tombstone has no value that could hold it.
pub(super) const NUMBER_HEADER: &[u8] = b"number";

/// A copy may change the producer IDs above these bits.
const PRODUCER_ID_MASK: i64 = (1 << 48) - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Record {
        /// Unique in the run.
        number: usize,
        key: usize,
        is_tombstone: bool,
    },
    Marker(TransactionResult),
}

/// Everything at one offset that a copy must keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) content: Content,
    pub(super) fingerprint: Fingerprint,
    /// The producer's ID and epoch.
    pub(super) producer: Option<(i64, i16)>,
}

/// An entry as one fetch returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) offset: i64,
    pub(super) entry: Entry,
    pub(super) leader_epoch: i32,
    /// Whether a `read_committed` consumer would hand it to the application.
    pub(super) is_committed: bool,
    /// Whether the producer ID is one that this cluster has assigned, which that of a copy is not.
    pub(super) has_local_producer: bool,
}

/// Returns the entries of a response, and the offset after its last batch.
pub(super) fn decode(
    response: &fetch::PartitionResponse,
    is_read_committed: bool,
) -> Result<(Vec<Found>, Option<i64>), String> {
    let mut filter = aborted_filter(response.aborted_transactions.clone());
    let (mut found, mut end) = (Vec::new(), None);
    for batch in Batches::new(response.records.as_deref().unwrap_or_default()) {
        let batch = batch.map_err(|error| error.to_string())?;
        let checked = check_stored(batch).map_err(|error| error.to_string())?;
        end = Some(checked.end_offset().get());
        let (header, is_committed) = (batch.header(), filter.admits(&batch) && is_read_committed);
        let producer =
            (header.producer_id()).map(|id| (id.0 & PRODUCER_ID_MASK, header.producer_epoch().0));
        let body = decompress(&batch, DECOMPRESSED_SIZE_MAX).map_err(|error| error.to_string())?;
        for record in Records::new(header, &body) {
            let record = record.map_err(|error| error.to_string())?;
            let content = match read_marker(&batch) {
                Some(marker) => Content::Marker(marker.result),
                None => content_of(&record).ok_or("a record was never written")?,
            };
            found.push(Found {
                offset: record.offset.get(),
                entry: Entry {
                    content,
                    fingerprint: payload::fingerprint(record.key, record.value, record.timestamp.0),
                    producer,
                },
                leader_epoch: header.leader_epoch().map_or(-1, types::LeaderEpoch::get),
                is_committed,
                has_local_producer: (header.producer_id())
                    .is_some_and(|id| id.0 <= PRODUCER_ID_MASK),
            });
        }
    }
    Ok((found, end))
}

fn content_of(record: &record::Record<'_>) -> Option<Content> {
    let number_in = |bytes: &[u8]| Some(usize::from_be_bytes(bytes.try_into().ok()?));
    let header = record.headers.clone().find(|it| it.key == NUMBER_HEADER)?;
    Some(Content::Record {
        number: number_in(header.value?)?,
        key: number_in(record.key?)?,
        is_tombstone: record.value.is_none(),
    })
}
