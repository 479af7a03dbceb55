//! The transaction coordinator and the rules of a partition's leader, without I/O.
//!
//! There is one [`Coordinator`] for each partition of `__transaction_state`. Its driver replays the
//! log into it, submits [`Request`]s and executes the [`Action`]s that it returns. The leader of
//! every other partition keeps [`Confirmations`], which decide whether a transactional batch or a
//! marker may be appended.
//!
//! ```text
//!  producer            leader                coordinator           __transaction_state
//!     │── batch ────────►│── confirm ────────────►│── Ongoing ────────────►│
//!     │◄─────────────────│◄───────────────────────│◄───────────────────────│
//!     │── EndTxn ────────┼───────────────────────►│── PrepareCommit ──────►│
//!     │◄─────────────────┼────────────────────────│◄───────────────────────│
//!     │                  │◄── marker ─────────────│
//!     │                  │───────────────────────►│── CompleteCommit ─────►│
//! ```
//!
//! The Prepare record is the *decision*. The next transaction begins only once all of its markers
//! are committed, and inherits nothing from it.

mod connections;
mod coordinator;
mod entry;
mod event;
mod identity;
mod leader;
mod memory;
mod mutants;
mod record;
mod request;
mod rules;
mod sequences;
mod state;

pub use coordinator::{Action, Coordinator, Counts};
pub use event::{Event, EventKind};
pub use identity::{
    Claim, InvalidTransactionalId, PartitionName, Partitions, Producer, Protocol, TransactionalId,
};
pub use leader::{Admission, Confirmations, ProducerView};
pub use mutants::Mutant;
pub use mutants::{choose, switch};
pub use record::{DecodeError, Record};
pub use request::{
    Confirmation, Description, Listed, Now, Request, RequestId, Resolution, Response, Restore,
    Settings, TransactionError,
};
pub use sequences::{FirstBatch, RefusedSequences};
pub use state::{Decider, Decision, Phase, Transaction, TransactionState};
