//! Three replicas of one compacted partition with transactions, each in its own store.
//!
//! Every replica is compacted at its own pace, while retention and DeleteRecords remove its oldest
//! segments. The followers also diverge, start over, and are damaged and repaired from the others.
//! All replicas are read with `read_committed`, from the moment that a process has started.
//!
//! ```text
//!   leader ── appends, deletes ──► log 0 ◄── copies ── follower ── repairs ──► logs 1 and 2
//!      │                             │                                             │
//!      └──► history ◄── compares ── reader ◄───────────────────────────────────────┘
//! ```

mod damage;
mod driver;
mod follower;
mod history;
mod leader;
mod reader;
mod replica;

pub(super) use driver::run;
