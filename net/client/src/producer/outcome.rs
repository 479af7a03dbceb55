//! What became of records.

use std::sync::Arc;

use super::batch::RecordNumber;
use crate::error::BrokerError;

/// The final result for the records of one batch.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The records were appended at consecutive offsets.
    Delivered {
        topic: Arc<str>,
        partition: i32,
        /// The offset of the first record, if the broker reported it.
        base_offset: Option<i64>,
        records: Vec<RecordNumber>,
    },
    /// The records were not appended, or it is unknown whether they were.
    Failed {
        topic: Arc<str>,
        partition: i32,
        refusal: BrokerError,
        records: Vec<RecordNumber>,
    },
}
