//! Share groups in a queues run, which is a transactions run with more topics.
//!
//! ```text
//!   feeder: plain batches ──┐                 ┌──► workers ──► jobs: what a share-partition
//!   copiers: transactions ──┴──► cluster ─────┤                  ▲   may deliver, and must
//!                                             └──► admin ────────┘
//!                                                  (is the member; resets and deletes)
//! ```
//!
//! A queues run is a transactions run with two share groups. They read its topics, and four more
//! that get plain batches: one is compacted, one has a sole replica with `durability=os`, and one
//! loses records in unclean elections. Each group has its own isolation level, start and limits.
//!
//! The workers fetch in both modes, and accept, reject, release and renew records. They outlive
//! their locks, vanish, replace their sessions and use two connections, while an operator resets
//! and deletes the groups. Between two resets or deletions, these guarantees are checked:
//!
//! - After a successful Accept or Reject, neither that leader nor a later one delivers the record.
//! - A delivery count exceeds that of every successful Release, and exceeds neither the limit nor
//!   the number of attempts.
//! - `read_committed` delivers only committed records, and only compaction leaves an acquired
//!   offset without its record.
//! - The start offset decreases only in a partition that can lose records, and a new session obeys
//!   a reset.
//! - A group that starts at `latest` skips no record that is sent after the partition's assignment.
//! - A further group that subscribes right after it was set to `earliest` skips no record.
//! - The member gets all partitions, although it keeps its epoch when a response is lost.
//! - In the end the lag is 0, and each record was accepted, rejected or given up. Every fetch
//!   without a response may have been an attempt, so half of the groups have a delivery limit that
//!   these cannot reach.
//! - If the group has a dead-letter topic, which is missing, disabled or too small at times, each
//!   record was accepted or is in that topic. Each dead letter has its true source and cause. A
//!   Reject that succeeds has one, even if the record or its topic is deleted afterwards.
//! - While no fault or move is active, a record has one holder, whose acknowledgement succeeds, and
//!   no fetch waits for more than 300 ms beside a record that is available to it.
//!
//! Every third tiered seed is a queues run in which all topics that are not compacted are tiered.
//! Its workers start late, when the first records are only in the store. All these guarantees
//! apply, and an outage of the store excuses no error and no delay of a producer. A share fetch may
//! wait beside a tiered partition's record only in the runs whose store is slow or faulty. A
//! deleted topic must leave no objects.

mod admin;
mod copies;
mod dead_letters;
mod feeder;
mod group;
mod jobs;
mod newcomers;
mod records;
pub(super) mod run;
mod session;
mod worker;
mod workload;

pub(crate) use run::{run, run_with_tiers};
