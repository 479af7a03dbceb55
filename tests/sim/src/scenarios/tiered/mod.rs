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
//! judges each observation at once. Share groups read tiered topics in [`super::transactions`].

mod backups;
mod caller;
mod faults;
mod ledger;
mod objects;
mod operator;
mod reader;
mod run;
mod scenario;
mod state;
mod writer;

pub(crate) use scenario::run_tiered;
