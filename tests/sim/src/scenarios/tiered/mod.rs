//! A tiered run: one or three nodes with a tiered topic, and a simulated object store.
//!
//! ```text
//!   writers, readers, operator ──► nodes ──► bucket
//!          │                         │          │
//!     what they saw           their tiers    what the heads reach
//!          └──────────────────► ledger ◄────────┘
//! ```
//!
//! Objects, blocks and pages are tiny, so that a few seconds produce hundreds of them. The ledger
//! judges each observation at once. Share groups read tiered topics in [`super::queues`].
//!
//! The store delays and fails requests, damages downloads, applies a change after its caller has
//! given up or died, and has outages for one node or all. Idempotent and transactional producers
//! write, and readers seek on any replica and look up offsets by time. Nodes have faults or the
//! wrong store, and an operator trims, limits, moves and disables the topic. Some runs have unclean
//! elections instead of transactions, and may end with a restore from backups, which usually serves
//! clients and creates a topic before its recovery. The checkers know the bucket and the committed
//! tiers:
//!
//! - Every object that a head reaches exists and continues its predecessor, and no replica deletes
//!   above the tiered end.
//! - An offset has the same record in its object and on every replica. Only untiered ones change,
//!   and only in a loss.
//! - `read_committed` shows exactly the committed transactions, and no known record is a better
//!   result for a lookup.
//! - Only a request or retention raises the log start offset, and retention by size keeps neither
//!   less nor much more.
//! - A new replica recognizes the retry of a tiered batch. A store that hangs delays no fetch and
//!   no producer.
//! - A partition whose objects keep failing or hanging does not stall the reader of another.
//! - Disabling deletes no local record of the leader, and later elections lose only records that
//!   some replica lacks.
//! - A node with the wrong store writes nothing to it, and deletes no local record above the log
//!   start offset. One with a copy of the store uploads nothing.
//! - A cluster that starts from an old backup changes nothing in the store until its quorum is
//!   recovered. What it has acknowledged by then stays in the log or is in `removed/`. A replica
//!   copies the tiered records of one object at most.
//! - In the end everything is tiered and readable, and the store has only what the heads reach, and
//!   the unknown tiers.
//!
//! The summary counts the uploads, commits, sweeps, restarts at the tiered end and records served
//! from the store. No run has a formerly compacted topic or a mirror.

mod backups;
mod caller;
#[cfg(test)]
mod directed;
pub(super) mod faults;
#[cfg(test)]
mod fixture;
mod ledger;
mod objects;
mod operator;
mod reader;
mod run;
mod scenario;
mod state;
mod writer;

pub(crate) use scenario::run;
