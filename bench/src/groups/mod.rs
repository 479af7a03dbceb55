//! `groups` benchmarks consumer group rebalances and offset commits.
//!
//! `group` decides what its members send, and `worker` drives it over sockets. Every member has its
//! own connection, because a pending JoinGroup blocks the requests behind it. There is one thread
//! per core, and each group belongs to one thread. Threads wait with epoll, so a latency ends when
//! the response arrives and not when a round-robin loop reaches it.

pub(crate) mod commit;
pub(crate) mod join;
pub(crate) mod large;

mod coordinator;
mod group;
mod phase;
mod worker;

pub(crate) use worker::Worker;
