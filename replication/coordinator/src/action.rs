//! What the caller is to do, in order.

use types::{Monotonic, TimestampMs};

use crate::record::RecordBytes;
use crate::request::Token;
use crate::response::Response;

/// The current time on both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Used for timers.
    pub monotonic: Monotonic,
    /// Used for timestamps in records.
    pub wall: TimestampMs,
}

/// Identifies an append until it succeeds or fails. IDs increase with each append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// An action for the caller to execute. Actions must be executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Append the records atomically as one batch. Call `committed` once they are durable, or
    /// `failed` if they never will be.
    Append {
        /// The ID to pass to `committed` or `failed`.
        ticket: Ticket,
        /// Never empty.
        records: Vec<RecordBytes>,
    },
    /// Send a response, or drop it if the client has disconnected.
    Reply { token: Token, response: Response },
}
