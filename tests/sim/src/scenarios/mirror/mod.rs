//! A mirror run: two clusters of one or three nodes, and two copiers that run `mirror`.
//!
//! ```text
//!   writers, operator ──► source ──► copiers ──► target ◄── readers, writers, promotion
//!          │                            │           │            │
//!          └─ what was sent     what the source   the nodes'    what the target showed
//!                   │            showed them       offsets         │
//!                   └──────────────► ledger ◄─────────┴────────────┘
//! ```
//!
//! The ledger judges each observation at once. Whenever the copy has caught up, an audit compares
//! both clusters. Neither shares any code with the copier.

mod audit;
mod caller;
mod cluster;
mod copier;
mod faults;
mod ledger;
mod logs;
mod operator;
mod plan;
mod promotion;
mod reader;
mod run;
mod scenario;
mod state;
mod verify;
mod writer;

pub(crate) use scenario::run_mirror;
