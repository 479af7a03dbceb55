//! Validates produced batches and converts them to the topic's codec.
//!
//! Small batches are processed inline. Large ones are processed, and copied for the log, on a
//! worker thread. They would stall the shard, because a compressed batch of a few KiB can hold
//! millions of headers. Batches stay ordered if the caller awaits each in turn.

use std::cell::Cell;

use bytes::Bytes;
use record::{
    Batch, Compression, DECOMPRESSED_SIZE_MAX, Invalid, OwnedBatch, RecompressError, Rules,
    recompress, validate_owned,
};
use runtime::BlockingWork;
use types::ByteCount;
use types::limits::DECOMPRESSED_IN_PLACE_MAX;

/// The time to validate a batch also grows with the number of its records.
const INLINE_RECORDS_MAX: i32 = 65_536;

/// The number of similar batches that go straight to a worker thread after one was too large.
const SKIPS_MAX: u8 = 32;

/// A partition's last batch that turned out to be too large for the shard. The next ones tend to be
/// alike, and would each be decompressed twice.
#[derive(Debug, Default)]
pub(super) struct LastOversized {
    compressed_size: Cell<usize>,
    skips_left: Cell<u8>,
}

impl LastOversized {
    fn record(&self, records: &[u8]) {
        self.compressed_size.set(records.len());
        self.skips_left.set(SKIPS_MAX);
    }

    /// Returns whether a batch skips the attempt to process it inline.
    fn try_skip(&self, records: &[u8]) -> bool {
        let left = self.skips_left.get();
        let skips = left > 0 && records.len() >= self.compressed_size.get() / 4 * 3;
        self.skips_left.set(left - u8::from(skips));
        skips
    }
}

/// A topic's requirements for produced batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchValidator {
    pub(super) rules: Rules,
    /// The codec in which batches are stored. `None` keeps the producer's codec.
    pub(super) compression: Option<Compression>,
}

/// The reason why a batch was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValidationError {
    /// The batch is malformed or violates the topic's rules.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The batch cannot be recompressed with the topic's codec.
    #[error(transparent)]
    Recompress(#[from] RecompressError),
}

impl BatchValidator {
    /// Validates a batch and converts it to the topic's codec.
    ///
    /// A batch that turns out to be large when it is decompressed inline is processed again on a
    /// worker thread.
    pub(super) async fn validate(
        self,
        records: &Bytes,
        work: &BlockingWork,
        oversized: &LastOversized,
    ) -> Result<OwnedBatch, ValidationError> {
        if let Some(max) = self.inline_max(records)
            && !oversized.try_skip(records)
        {
            match self.convert(records, max) {
                Err(ValidationError::Invalid(Invalid::DecompressedTooLarge { .. })) => {
                    oversized.record(records);
                }
                converted => return converted,
            }
        }
        let records = records.clone();
        work.run(move || {
            let batch = self.convert(&records, DECOMPRESSED_SIZE_MAX)?;
            Ok(batch.copied())
        })
        .await
    }

    /// Returns the largest decompressed size to process inline, or `None` if the batch is already
    /// known to be too large.
    fn inline_max(&self, records: &[u8]) -> Option<ByteCount> {
        let batch = match Batch::split_first(records) {
            Ok((batch, _)) if ByteCount::of(batch.bytes()) <= self.rules.batch_size_max => batch,
            // The header alone is enough to reject this batch.
            _ => return Some(ByteCount::ZERO),
        };
        let source = batch.header().attributes().compression();
        let max = match self.compression {
            Some(target) if source != Ok(target) => recompress_inline_max(target),
            _ => DECOMPRESSED_IN_PLACE_MAX,
        };
        let max = source.map_or(max, |source| max.min(decompress_inline_max(source)));
        let has_few_records = batch.header().record_count() <= INLINE_RECORDS_MAX;
        (has_few_records && ByteCount::of(batch.body()) <= max).then_some(max)
    }

    fn convert(
        &self,
        records: &Bytes,
        decompressed_max: ByteCount,
    ) -> Result<OwnedBatch, ValidationError> {
        let batch = validate_owned(records, &self.rules, decompressed_max)?;
        let recompressed = match self.compression {
            Some(target) => recompress(&batch.checked(), target)?,
            None => None,
        };
        match recompressed {
            // Recompression may push the batch over the topic's size limit.
            Some(bytes) => {
                // As in Kafka, the limit for records applies only if the producer compressed them.
                let rules = Rules {
                    record_size_max: Rules::ANY_RECORD_SIZE,
                    ..self.rules
                };
                Ok(validate_owned(&bytes, &rules, DECOMPRESSED_SIZE_MAX)?)
            }
            None => Ok(batch),
        }
    }
}

/// Returns the most that the shard decompresses, which is less for a slower codec.
fn decompress_inline_max(source: Compression) -> ByteCount {
    match source {
        Compression::None | Compression::Snappy | Compression::Lz4 => DECOMPRESSED_IN_PLACE_MAX,
        Compression::Zstd => ByteCount::kib(256),
        Compression::Gzip => ByteCount::kib(128),
    }
}

/// Returns the largest body that can be recompressed in about 200 microseconds.
///
/// The limits were measured with 100-byte lines of text on one core of an EPYC VM. gzip compresses
/// 16 KiB in 0.2 ms, and the other codecs compress 64 KiB in 0.05 to 0.15 ms from any source codec.
/// Decompressing 256 KiB of gzip, the slowest source, takes 0.2 ms.
fn recompress_inline_max(target: Compression) -> ByteCount {
    match target {
        Compression::None => ByteCount::kib(256),
        Compression::Gzip => ByteCount::kib(16),
        Compression::Snappy | Compression::Lz4 | Compression::Zstd => ByteCount::kib(64),
    }
}

#[cfg(test)]
mod tests {

    use record::{BatchBuilder, Keys, NewRecord, TimestampType, TimestampWindow};
    use runtime::testing::on_uring;
    use runtime::{Either, race};
    use types::TimestampMs;

    use super::*;

    fn validator(compression: Option<Compression>) -> BatchValidator {
        BatchValidator {
            rules: Rules {
                batch_size_max: ByteCount::mib(2),
                record_size_max: Rules::ANY_RECORD_SIZE,
                timestamp_type: TimestampType::CreateTime,
                timestamp_window: TimestampWindow::UNBOUNDED,
                keys: Keys::Optional,
            },
            compression,
        }
    }

    fn batch(compression: Compression, value: &[u8]) -> Bytes {
        let mut batch = BatchBuilder::new(compression);
        let record = NewRecord {
            timestamp: TimestampMs(0),
            key: None,
            value: Some(value),
            headers: &[],
        };
        batch.push(&record).unwrap();
        batch.build().unwrap()
    }

    /// Returns whether validation yields to other tasks before it completes.
    async fn yields(validator: BatchValidator, records: &Bytes) -> bool {
        let work = BlockingWork::new();
        let last = LastOversized::default();
        let result = race(validator.validate(records, &work, &last), async {}).await;
        matches!(result, Either::Right(()))
    }

    #[test]
    fn batches_like_an_oversized_one_are_decompressed_only_once() {
        on_uring("oversized", |_| async {
            let work = BlockingWork::new();
            let last = LastOversized::default();
            let large = batch(Compression::Gzip, &vec![7; 200 << 10]);
            for left in [SKIPS_MAX, SKIPS_MAX - 1] {
                validator(None)
                    .validate(&large, &work, &last)
                    .await
                    .unwrap();
                assert_eq!(last.skips_left.get(), left);
            }
            assert!(!last.try_skip(&batch(Compression::Gzip, b"small")));
            assert!((1..SKIPS_MAX).all(|_| last.try_skip(&large)));
            assert!(!last.try_skip(&large));
        });
    }

    #[test]
    fn large_batches_are_processed_off_the_shard() {
        on_uring("validator", |_| async {
            use Compression::{Gzip, Lz4, None as Plain, Snappy, Zstd};
            // The producer's codec, the topic's codec, and the inline size limit in KiB.
            let cases = [
                (Plain, None, 1_024),
                (Lz4, None, 1_024),
                (Gzip, None, 128),
                (Zstd, None, 256),
                (Zstd, Some(Zstd), 256),
                (Plain, Some(Gzip), 16),
                (Zstd, Some(Gzip), 16),
                (Gzip, Some(Plain), 128),
                (Lz4, Some(Plain), 256),
                (Plain, Some(Snappy), 64),
                (Snappy, Some(Lz4), 64),
                (Lz4, Some(Zstd), 64),
            ];
            for (source, target, kib_max) in cases {
                let largest = vec![7; (kib_max << 10) - 100];
                let larger = vec![7; (kib_max << 10) + 100];
                let inline = batch(source, &largest);
                let offloaded = batch(source, &larger);
                let name = format!("{source} to {target:?}");
                assert!(!yields(validator(target), &inline).await, "{name}");
                assert!(yields(validator(target), &offloaded).await, "{name}");
                for sent in [inline, offloaded] {
                    let work = BlockingWork::new();
                    let last = LastOversized::default();
                    let result = validator(target)
                        .validate(&sent, &work, &last)
                        .await
                        .unwrap();
                    let compression = result.checked().header().attributes().compression();
                    assert_eq!(compression, Ok(target.unwrap_or(source)), "{name}");
                }
            }
        });
    }

    #[test]
    fn invalid_batches_are_rejected_regardless_of_size() {
        on_uring("refused", |_| async {
            let work = BlockingWork::new();
            let last = LastOversized::default();
            let mut garbled = batch(Compression::Zstd, &vec![7; 5 << 20]).to_vec();
            let end = garbled.len() - 1;
            garbled[end] ^= 1;
            let result = validator(None)
                .validate(&garbled.into(), &work, &last)
                .await;
            assert!(matches!(
                result,
                Err(ValidationError::Invalid(Invalid::Checksum(_)))
            ));
            let plain = Some(Compression::None);
            let grown = batch(Compression::Zstd, &vec![7; 3 << 20]);
            let result = validator(plain).validate(&grown, &work, &last).await;
            assert!(matches!(
                result,
                Err(ValidationError::Invalid(Invalid::TooLarge { .. }))
            ));
            let nothing = validator(plain).validate(&Bytes::new(), &work, &last).await;
            assert!(matches!(
                nothing,
                Err(ValidationError::Invalid(Invalid::Malformed(_)))
            ));
        });
    }
}
