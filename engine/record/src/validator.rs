//! Validates the records of a produced batch: their syntax, their offset deltas and the topic's
//! rules.

use types::TimestampMs;

use crate::checked::LargestTimestamp;
use crate::compression::DECOMPRESSED_SIZE_MAX;
use crate::error::RecordFault;
use crate::grammar::read_fields;
use crate::header::{BatchHeader, TimestampType};
use crate::invalid::{Invalid, RecordErrors, Rejection};
use crate::rules::{Keys, Rules, TimestampWindow};
use crate::source::{Fields, Source, StreamFault};

/// The state of one validation pass over a batch's records.
pub(crate) struct RecordValidator<'a> {
    base_timestamp: i64,
    rules: &'a Rules,
    /// The accepted timestamps. Unbounded if the topic uses log append time.
    window: TimestampWindow,
    largest: TimestampMs,
    largest_index: u32,
    errors: RecordErrors,
    /// Whether any record had an invalid timestamp, even one that `errors` had no room to list.
    timestamp_rejected: bool,
}

impl<'a> RecordValidator<'a> {
    pub(crate) fn new(header: &BatchHeader, rules: &'a Rules) -> Self {
        Self {
            base_timestamp: header.base_timestamp().0,
            rules,
            window: match rules.timestamp_type {
                TimestampType::CreateTime => rules.timestamp_window,
                TimestampType::LogAppendTime => TimestampWindow::UNBOUNDED,
            },
            largest: TimestampMs(i64::MIN),
            largest_index: 0,
            errors: RecordErrors::default(),
            timestamp_rejected: false,
        }
    }

    /// Validates `record_count` records and checks that nothing follows them.
    pub(crate) fn run<S: Source>(
        &mut self,
        record_count: u32,
        source: &mut S,
    ) -> Result<(), Invalid>
    where
        ReadFault: From<S::Error>,
    {
        for index in 0..record_count {
            let fields = match source.short_record() {
                Some(fields) => fields,
                None => read_fields(source).map_err(|error| ReadFault::from(error).at(index))?,
            };
            self.check(index, &fields)?;
        }
        let last_index = record_count - 1;
        match source.at_end_of_body() {
            Ok(true) => Ok(()),
            Ok(false) => Err(ReadFault(RecordFault::TrailingRecords.into()).at(last_index)),
            Err(error) => Err(ReadFault::from(error).at(last_index)),
        }
    }

    #[inline]
    fn check(&mut self, batch_index: u32, record: &Fields) -> Result<(), Invalid> {
        if u32::try_from(record.offset_delta) != Ok(batch_index) {
            return Err(Invalid::OffsetDelta {
                batch_index,
                offset_delta: record.offset_delta,
            });
        }
        let delta = record.timestamp_delta;
        let Some(timestamp) = self.base_timestamp.checked_add(delta).map(TimestampMs) else {
            let fault = RecordFault::TimestampOverflow { delta };
            return Err(Invalid::Record { batch_index, fault });
        };
        if timestamp > self.largest {
            self.largest = timestamp;
            self.largest_index = batch_index;
        }
        if !record.has_key && self.rules.keys == Keys::Required {
            self.errors.push(batch_index, Rejection::KeyMissing);
        } else if !self.window.accepts(timestamp) {
            self.timestamp_rejected = true;
            let window = self.window;
            self.errors
                .push(batch_index, Rejection::Timestamp { timestamp, window });
        }
        Ok(())
    }

    /// Returns the max timestamp, or the record errors if there were any.
    pub(crate) fn finish(self) -> Result<LargestTimestamp, Invalid> {
        if self.errors.count > 0 {
            return Err(if self.timestamp_rejected {
                Invalid::Timestamps(self.errors)
            } else {
                Invalid::KeysMissing(self.errors)
            });
        }
        Ok(LargestTimestamp {
            timestamp: self.largest,
            offset_delta: Some(self.largest_index),
        })
    }
}

/// A read error that has not yet been attributed to a record.
pub(crate) struct ReadFault(StreamFault);

impl From<RecordFault> for ReadFault {
    fn from(fault: RecordFault) -> Self {
        Self(fault.into())
    }
}

impl From<StreamFault> for ReadFault {
    fn from(fault: StreamFault) -> Self {
        Self(fault)
    }
}

impl ReadFault {
    #[cold]
    fn at(self, batch_index: u32) -> Invalid {
        match self.0 {
            StreamFault::Record(RecordFault::TooLarge { size, max }) => Invalid::RecordTooLarge {
                batch_index,
                size,
                max,
            },
            StreamFault::Record(fault) => Invalid::Record { batch_index, fault },
            StreamFault::Codec(cause) => Invalid::Decompression(cause),
            StreamFault::TooLarge => Invalid::DecompressedTooLarge {
                max: DECOMPRESSED_SIZE_MAX,
            },
        }
    }
}
