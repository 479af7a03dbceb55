//! Copies topics and group offsets from one cluster to another with every offset unchanged.
//!
//! [`copy`], [`status`], [`promote`] and [`force`] each return a [`Machine`], which does no I/O. It
//! emits requests and takes responses and the time. The command line runs one on
//! sockets, and the simulator on its network. Nothing is stored: every decision follows from what
//! the two clusters report, so a machine can be dropped at any moment, and several can run at once.
//!
//! ```text
//!  source node ──► fetcher ──► one chunk per partition ──► appender ──► target node
//!  (a fetcher for each)                                    (an appender for each)
//!
//!  copier: creates topics, copies configs and follows leaders
//!  groups: commits the source's offsets once the records before them are copied
//!  auditor: compares a copy that may have missed tombstones with its source
//! ```
//!
//! Invariants:
//! 1. The source gets no request that changes it. That rules out FindCoordinator, which creates the
//!    offsets topic.
//! 2. An append takes effect only if the copy ends where the copier expects, and it is never
//!    truncated.
//! 3. After an error or a change of leader, nothing is appended until the copy's last batch has
//!    been compared with the source's.
//! 4. No marker is appended that contradicts a result which the source shows for a tiered record.
//! 5. A mirror is marked before it gets records among which a tombstone or a marker may be missing.

mod appender;
mod auditor;
mod batches;
mod bounds;
mod commits;
mod comparison;
mod configs;
mod copier;
mod dead_letters;
mod failover;
mod fetcher;
mod groups;
mod hold;
mod identities;
mod log_ends;
mod machine;
pub mod mutants;
mod offsets;
mod options;
mod partitions;
mod promotion;
mod readiness;
mod reads;
mod remote;
mod report;
mod results;
mod share_offsets;
mod survey;
mod tombstones;
mod topics;

pub use bounds::{Bounds, Mismatch};
pub use commits::STAND_IN_METADATA;
pub use comparison::{Comparison, Difference};
pub use copier::{Monitor, copy};
pub use dead_letters::missing_dead_letter_configs;
pub use failover::{force, source_cluster, target_status};
pub use machine::{Lane, Machine, Notice, Request, Route, Side};
pub use options::{Filter, Options, Patience};
pub use promotion::promote;
pub use report::{
    Aborted, Doubt, GroupStatus, Problem, Progress, Promotion, PromotionError, State, TopicStatus,
};
pub use survey::{await_configs, status};
