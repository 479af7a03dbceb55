//! Decides what the replicas of one partition do: what is committed, who is in sync, what a follower
//! copies, and where it truncates its log.
//!
//! Machines without I/O, clock, randomness or async code. A node has one for each partition that it
//! holds: a [`Leader`] for one leader epoch, or a [`Follower`] under one leader after another. The log is
//! storage's, and the controller decides who leads.
//!
//! ```text
//!        committed records                                  committed records
//!                │ commit                                           │ commit
//!                ▼                                                  ▼
//!  poll      ┌────────┐  fetched ◄──── Fetch ◄──── poll       ┌──────────┐
//!  ◄─────────│ Leader │                                       │ Follower │
//!  Proposal  └────────┘  Answer, records ────► matched, ...   └──────────┘
//!                ▲                                              ▲      │ Step
//!                │ moved                     carried_out, moved │      ▼
//!               log                                             └──── log
//! ```
//!
//! # How they are driven
//!
//! **Start.** A node calls [`keeps_place`] for every log and registers with what it finds. It obeys
//! committed records from its registration on.
//!
//! **Role.** Each committed record that concerns the partition, the registration of one of its brokers or
//! its configuration becomes a [`Partition`]. If this node leads and the leader epoch is new, make a
//! [`Leader`], and write [`Leader::epoch_start`] to the log before the first append; else call `commit`.
//! The role changes when no [`Step`] is under way.
//!
//! **Leader.** Call [`Leader::moved`] after appends and syncs. For a [`Fetch`], ask the log where its last
//! epoch ends and call [`Leader::fetched`]. If the logs match, answer with [`Leader::marks`] and the records
//! from the fetch offset on. Hold the answer back while there are none and the marks are those that this
//! follower was told last. A fetch that wants no records needs an answer only if the logs do not match.
//! After each of these, look at [`Leader::high_watermark`], and send what [`Leader::poll`] returns.
//!
//! **Follower.** Send what [`Follower::poll`] returns. Hand each answer to [`Follower::matched`],
//! [`Follower::diverged`] or [`Follower::outrun`], by its [`Relation`], carry out the [`Step`], and call
//! [`Follower::carried_out`]. Have the log take over [`Follower::inheritance`] before records are appended
//! and after. Call [`Follower::moved`] after syncs.
//!
//! **Time.** Call `poll` when the `deadline` has come.
//!
//! | module | what |
//! |---|---|
//! | `leader` | what is committed; how a follower's log relates to the leader's |
//! | `in_sync`, `remote`, `lag` | who is in sync and who should be; what a leader knows of a follower |
//! | `rivals` | whether somebody else leads by now |
//! | `follower` | what to fetch, and what becomes of the log |
//! | `standing` | whether a replica keeps its place when its node starts |
//! | `partition`, `log`, `fetch`, `proposal` | what goes in and out |

mod error;
mod fetch;
mod follower;
mod in_sync;
mod lag;
mod leader;
mod log;
pub mod mutants;
mod partition;
mod proposal;
mod remote;
mod rivals;
mod standing;

pub use error::Error;
pub use fetch::{Answer, Fetch, LeaderMarks, Relation};
pub use follower::{Follower, Halted, Inheritance, Patience, Step};
pub use leader::{Acknowledgement, Leader};
pub use log::{EpochEnd, EpochStart, LogMarks, LogPosition};
pub use partition::{Broker, Durability, Partition, Replica};
pub use proposal::Proposal;
pub use rivals::Rivals;
pub use standing::{Loss, Recovered, Shutdown, keeps_place};
pub use types::{BrokerEpoch, PartitionEpoch};
