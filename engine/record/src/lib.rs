//! Kafka's v2 record batch format, which is the same on disk and on the wire.
//!
//! A batch is a 61-byte header followed by a body of records. The body may be compressed as a
//! whole. docs/formats/record_batch.md describes the format in full.
//!
//! ```text
//!  0        8      12      16    17   21         23               27
//!  | base   | length | leader | magic | crc | attributes | last offset  |
//!  | offset |        | epoch  |  = 2  |     |            | delta        |
//!  27          35         43         51         53         57      61
//!  | base      | max      | producer | producer | base     | record | records...
//!  | timestamp | timestamp| id       | epoch    | sequence | count  |
//! ```
//!
//! The CRC covers everything from byte 21 on. After validation, a batch is only modified by
//! [`stamp`] and its variants, which set the fields that the leader owns.
//!
//! | task | use |
//! |---|---|
//! | validate a produced batch | [`validate_produced`], which returns a [`CheckedBatch`] |
//! | check batches from disk or from a leader | [`Batches`], [`check_stored`] |
//! | assign offsets before an append | [`CheckedBatch::stamped_header`], [`stamp`] |
//! | store another cluster's batch in a mirror | [`put_mirrored`] |
//! | read records | [`decompress`], then [`Records`] |
//! | read only offsets and timestamps | [`visit_times`] |
//! | build a batch, or change its codec | [`BatchBuilder`], [`recompress`] |
//! | build or read a transaction marker | [`marker_batch`], [`read_marker`] |
//! | leave out aborted transactions | [`AbortedFilter`] |
//! | remove records from a stored batch | [`retain`], [`without_records`], [`slice()`] |
//!
//! Every field is validated before it is used as an index or an allocation size, so untrusted input
//! cannot cause a panic.

#![deny(clippy::indexing_slicing)]

mod aborted;
mod builder;
mod checked;
mod checksum;
mod codec;
mod compression;
mod error;
mod grammar;
mod header;
mod invalid;
mod iter;
mod marker;
mod mirrored;
mod recompress;
mod retain;
mod rules;
mod slice;
mod source;
mod stamp;
mod times;
mod validate;
mod validator;
mod varint;
mod view;

pub use aborted::AbortedFilter;
pub use builder::{BatchBuilder, BuildError, NewRecord};
pub use checked::{CheckedBatch, OwnedBatch, Producer, StreamingCheck, check_stored};
pub use checksum::{combine as crc_combine, crc_append_batch};
pub use codec::{Compression, UnknownCodec};
pub use compression::{DECOMPRESSED_SIZE_MAX, DecompressError, ZSTD_WINDOW_SIZE_MAX, decompress};
pub use error::{ChecksumMismatch, Damaged, Malformed, RecordFault};
pub use header::{Attributes, BATCH_HEADER_SIZE, BatchHeader, LENGTH_END, TimestampType};
pub use invalid::{Invalid, RECORD_ERRORS_MAX, RecordError, RecordErrors, Rejection};
pub use iter::{Header, Headers, Record, Records};
pub use marker::{marker_batch, read_marker};
pub use mirrored::{Unmirrorable, put_mirrored};
pub use recompress::{RecompressError, recompress};
pub use retain::{RetainError, Retained, empty_batch, retain, without_records};
pub use rules::{Keys, Rules, TimestampWindow};
pub use slice::slice;
pub use stamp::{Stamp, stamp, stamp_log_append_time, stamp_max_timestamp};
pub use times::{TimesError, visit_times};
pub use validate::{validate_owned, validate_produced, validate_produced_within};
pub use view::{Batch, Batches};
