//! A mirror run: two clusters of one or three nodes, and two copiers that run the code of
//! `riverrun mirror`.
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
//! both clusters.
//!
//! The source has plain, idempotent and transactional producers, and two groups that commit offsets
//! after their writes. Its topics are trimmed, compacted, extended, reconfigured, deleted and
//! created again, and mirrors are deleted. The nodes of both clusters have faults. Copiers are
//! killed, paused and partitioned, and their requests arrive late. In some runs the source loses
//! committed records, through an unclean election or `durability=os`. Most runs end with a
//! promotion, which may be too early, forced or interrupted. The clients then work in the target
//! while the copiers still run. Some promotions and some commits of a group follow a write with
//! `acks=1` that a stalled follower lacks.
//!
//! The checkers share no code with the copier. They know what the producers sent, what the source
//! returned to the copiers, and the offsets of every replica:
//!
//! - Every copied record was at its offset in the source, none is missing, and no two histories are
//!   joined. A topic stops only for a cause that the run has injected, and the source gets no
//!   request that changes it.
//! - `read_committed` returns no aborted record, and reaches the end after healing.
//! - No copied offset of a group is ahead of its input or its output, and all of them arrive in the
//!   end. The same holds for a share group's start offsets. A mirror keeps the records that a group
//!   has passed only in the source, and deletes them once the group's offset has arrived.
//! - After a promotion, copiers change nothing and every acknowledged record is stored. Without
//!   `--force`, nothing is lost.
//!
//! A mirror that has missed a marker or a tombstone must carry the mark for that. A copier cannot
//! notice a divergence that compaction has removed. In runs where the source loses records, a
//! compacted topic may therefore differ from its source, but the comparison of `verify` must then
//! report it. It must report nothing else. If both copiers saw such a divergence in time, the topic
//! stays stopped although `status` no longer finds it.

mod audit;
mod caller;
pub(crate) mod combined;
mod copier;
pub(super) mod faults;
mod ledger;
mod logs;
mod operator;
mod plan;
mod promotion;
mod queue;
mod reader;
mod replicas;
mod run;
mod scenario;
mod state;
mod verify;
mod writer;

pub(crate) use scenario::run;
