//! The replication logic for one partition: the high watermark, the ISR, and a follower's fetches
//! and truncations.
//!
//! The state machines here have no I/O, clock, randomness or async code. A node has one for each of
//! its replicas: a [`Leader`] for a single leader epoch, or a [`Follower`], which persists across
//! leader changes. The log belongs to the storage crate, and the controller elects leaders.
//!
//! ```text
//!        committed metadata                                   committed metadata
//!                │ update_metadata                                    │ update_metadata
//!                ▼                                                    ▼
//!  poll      ┌────────┐  fetched ◄────── Fetch ◄────── poll     ┌──────────┐
//!  ◄─────────│ Leader │                                         │ Follower │
//!  Proposal  └────────┘  FetchResponse, records ─► matched, ... └──────────┘
//!                ▲                                                ▲      │ Step
//!                │ update_log          step_completed, update_log │      ▼
//!               log                                               └──── log
//! ```
//!
//! # Driving the state machines
//!
//! **Startup.** The node calls [`check_recovered_log`] for every log and reports the results when
//! it registers. It acts only on metadata from its registration onwards.
//!
//! **Role.** Build a [`Partition`] whenever a committed record changes the partition, its
//! tier, its configuration or a registration of its brokers. If this node is the leader in a new
//! epoch, create a [`Leader`] and write [`Leader::epoch_start`] to the log before the first append.
//! Otherwise call `update_metadata`. Do not change the role while a [`Step`] is in progress.
//!
//! **Leader.** Call [`Leader::update_log`] after appends and syncs. For each [`Fetch`], look up the
//! end of its last epoch in the log and call [`Leader::fetched`]. If the logs match, respond with
//! [`Leader::marks`] and the records from the fetch offset. Delay the response while there are no
//! records and the marks are the same as in the previous response to that follower. If only the high
//! watermark differs, it can be sent alone while the fetch keeps waiting. A fetch that requests no
//! records needs a response only if the logs do not match. After each of these calls, check
//! [`Leader::high_watermark`] and send any proposal from [`Leader::poll`].
//!
//! **Follower.** Send any fetch from [`Follower::poll`], with a checksum if
//! [`Follower::needs_checksum`]. A response counts as a failure unless it
//! [`FetchResponse::may_end_with`] its last batch. Depending on its [`Relation`], pass it to
//! [`Follower::matched`], [`Follower::diverged`], [`Follower::conflicted`] or
//! [`Follower::out_of_range`]. Execute the resulting [`Step`], and then call
//! [`Follower::step_completed`]. Apply [`Follower::inherited_state`] to the log before and after
//! appending. Call [`Follower::update_log`] after syncs. Pass a high watermark that arrives alone
//! to [`Follower::committed`].
//!
//! **Streams.** If [`Leader::may_stream_to`] a follower, its fetch can stay open after a response
//! with records, and continues at their end within a [`StreamWindow`]. The follower passes such a
//! response to [`Follower::streamed`]. Each response comes with the offset that it continues.
//!
//! **Peers.** A node has one [`PeerMonitor`] for each other broker. It gets the leaders' samples from
//! [`Leader::take_samples`], and its result goes into the [`Replica`]s of every [`Partition`]. Its
//! [`Load`] gets the [`Progress`] of the streams, and goes into the [`Circumstances`] of a removal.
//! One [`LinkMonitor`] watches the node's own link.
//!
//! **Time.** Call `poll` when the `deadline` is reached.

mod disk;
mod follower;
mod isr;
mod lag;
mod leader;
mod linger;
mod link;
mod load;
mod model;
pub mod mutants;
mod peers;
mod recovery;
mod remote;
mod removal;
mod window;

pub use disk::{DISK_CHECK_INTERVAL, DiskCondition, DiskMonitor, DiskSample, Peers};
pub use follower::{FetchTimeouts, Follower, Halted, InheritedState, Step};
pub use isr::LeadershipCheck;
pub use lag::{LagLimits, Sample, join_limit};
pub use leader::{Acknowledgement, Error, Leader};
pub use linger::Linger;
pub use link::{LINK_TEST_SIZE, LinkCondition, LinkMonitor, LinkSample};
pub use load::{Load, Progress};
pub use model::{
    Broker, Durability, EpochEnd, EpochStart, Fetch, FetchResponse, LeaderMarks, LogMarks,
    LogPosition, Partition, Proposal, Relation, Replica, TierMarks,
};
pub use peers::{PEER_TICK, PeerLatency, PeerMonitor, Probe, UNREACHABLE_AFTER, Work};
pub use recovery::{Loss, Recovered, Shutdown, check_recovered_log};
pub use removal::{Circumstances, Removal, Stall, StallWatch};
pub use types::{BrokerEpoch, PartitionEpoch};
pub use window::{CatchUpWindow, StreamWindow, Ticket};
