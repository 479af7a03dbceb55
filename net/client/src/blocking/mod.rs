//! The blocking client, built on threads and `std::net`.
//!
//! ```text
//!   Producer   Consumer   Admin   GroupConsumer      on the caller's thread
//!        └────────┼────────┴───────────┘
//!              Cluster ── metadata, and a link to each node in use
//!               │    ▲
//!        writes │    │ complete frames, through one channel
//!               ▼    │
//!             socket ─ one reader thread each
//! ```
//!
//! With one reader thread per socket, a single caller can wait for several brokers using only the
//! standard library. A reader thread blocks on the caller only when the channel is full.
//!
//! Every call that waits for its response repeats the request if the connection is lost, as
//! [`Cluster::call`] describes. A caller opts out with [`Cluster::with_retries`].

mod admin;
mod cluster;
mod consumer;
mod exchange;
mod group_consumer;
mod groups;
mod link;
mod producer;
mod retries;
mod share_consumer;
mod socket;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;
mod users;

pub use admin::Admin;
pub use cluster::{Cluster, Peer};
pub use consumer::Consumer;
pub use exchange::{CallId, Clock, ClusterOptions, Event, Exchange, Observer, wall_clock};
pub use group_consumer::GroupConsumer;
pub use link::Relay;
pub use producer::Producer;
pub use retries::Retries;
pub use share_consumer::{ShareConsumer, ShareOptions, ShareTotals};
pub use socket::Socket;
pub use transactions::TransactionOptions;
