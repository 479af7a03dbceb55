//! The consumer group coordinator: membership, assignments and committed offsets.
//!
//! Each partition of `__consumer_offsets` has one [`Coordinator`], a log-backed state machine
//! without I/O, clock or randomness. Its *persistent* state is the result of applying the
//! partition's records: the last generation and the offsets of every group. Its *in-memory* state
//! tracks rebalances, parked requests and sessions. That part is lost on restart, after which
//! members rejoin. A group of the consumer protocol (KIP-848) is persistent as a whole, so its
//! members continue without a rebalance. A share group (KIP-932) has the same kind of membership,
//! and stores snapshots instead of offsets.
//!
//! ```text
//! request() ─┐                       ┌─► Reply
//! expire()  ─┼─► rules ──────────────┤
//!            │   in-memory state     └─► Append ──► __consumer_offsets
//!            │      ▲                                     │
//!            │      │ effect                              │ durable
//!            └── committed() ◄────────────────────────────┘
//!                   │
//!                apply(record) ──► persistent state ◄── apply(record) during replay
//! ```
//!
//! The caller executes each [`Action`] in order. It appends each batch atomically, and reports the
//! outcomes in the same order with `committed` or `failed`. It calls `expire` when the `deadline`
//! is reached. After a restart it passes every record of the log to `apply`, and calls `load_next`
//! until all groups are active. Requests are served only after that. The log may be compacted at
//! any time. After each call it takes the new [`Job`]s and [`Event`]s, and it passes every response
//! through a [`Lease`].
//!
//! Invariants:
//! 1. Only records and transaction markers change the persistent state, and the same log always
//!    produces the same state.
//! 2. Commits, deletions, assignments and the departure of the last member are durable before they
//!    are acknowledged.
//! 3. While a group record is in flight, all other work for that group is queued, except for
//!    heartbeats of the consumer protocol that change nothing.
//! 4. Every request gets exactly one response, even if an append never completes.
//! 5. [`Settings`] bounds the memory that clients can make the coordinator use.
//!
//! Kafka never responds to a parked request that is superseded by a later one from the same member.
//! This coordinator responds with `REBALANCE_IN_PROGRESS`.
//!
//! Start reading at [`Coordinator`]. The `rules` module handles each request type, and [`record`]
//! has the log format, which is Kafka's.

mod assignor;
mod catalog;
mod consumer;
mod coordinator;
mod deleted;
mod error;
mod event;
mod expiry;
mod group;
mod lease;
pub mod mutants;
mod owners;
mod pattern;
mod pending;
mod persistent;
mod queues;
pub mod record;
mod request;
mod response;
mod rules;
mod settings;
mod share_state;
mod snapshot;
mod text;
mod timers;

pub use assignor::{Assignor, Candidate, TopicShape};
pub use catalog::{Catalog, CatalogChange, Subscriber};
pub use consumer::{ConsumerState, Job, Plan};
pub use coordinator::Coordinator;
pub use deleted::{TopicDeleted, TopicsDeleted};
pub use error::{AppendFailure, GroupError, Obstacle};
pub use event::{Cause, Departure, Event, Participant, Removal};
pub use expiry::{LogName, LogRanges};
pub use lease::Lease;
pub use pattern::{InvalidPattern, Pattern};
pub use pending::PendingOffsets;
pub use persistent::{PersistentGroup, PersistentState};
pub use record::Offsets;
pub use record::{Record, RecordBytes};
pub use request::{
    Claim, ConsumerHeartbeat, Heartbeat, Join, KnownMember, Leave, LeavingMember, List,
    MissingGroup, NewOffset, OffsetCommit, OffsetDelete, OffsetFetch, Producer, Protocol, Request,
    RequestId, ShareDelete, ShareOpen, ShareReset, ShareStart, ShareStore, SkipAssignment,
    Stability, Sync, Wanted, WantedTopic,
};
pub use response::{
    Action, AppendId, Described, DescribedConsumer, DescribedConsumerGroup, DescribedMember,
    FetchedTopic, GroupState, JoinError, Joined, JoinedMember, Listed, MemberUpdate, Now, Response,
    ShareOffsets, Synced,
};
pub use settings::{ConsumerSettings, GroupType, MigrationPolicy, Settings, ShareSettings, Timing};
pub use share_state::ShareState;
pub use snapshot::SnapshotError;
pub use text::{Blob, GroupId, InstanceId, MemberId, TEXT_SIZE_MAX, Text, TextTooLong};
