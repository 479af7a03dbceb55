//! A sans-IO member of a consumer group. It produces requests, handles their responses, and reports
//! changes to its assignment as events.
//!
//! ```text
//!   FindCoordinator ─► JoinGroup ─► SyncGroup ─► OffsetFetch ─► Assigned
//!                          ▲                                       │
//!                          │                                 Heartbeat, OffsetCommit
//!                          └── Revoked ◄── rebalance ──────────────┤
//!                          └── Lost ◄───── fenced or expired ──────┘
//! ```
//!
//! The owner of the sockets sends each request from [`Member::poll`], passes the response back in,
//! and handles the events. The member uses the classic protocol with eager rebalancing. New
//! partitions of a topic are picked up at the next rebalance.
//!
//! Invariants:
//! 1. At most one request is in flight.
//! 2. Partitions from [`GroupEvent::Assigned`] are revoked or lost before the member rejoins. No
//!    request is issued until the caller has taken that event, so the caller can commit first.
//! 3. Offsets are committed only in the generation in which their records were consumed.

mod assignor;
mod machine;
mod responses;
#[cfg(test)]
mod tests;

pub use assignor::Assignor;
pub use machine::{GroupEvent, GroupRequest, Member, MemberOptions, RequestBody};
