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

mod admin;
mod clock;
mod cluster;
mod consumer;
mod describe;
mod exchange;
mod group_consumer;
mod groups;
mod link;
mod options;
mod producer;

pub use admin::Admin;
pub use clock::wall_clock;
pub use cluster::{Cluster, Peer};
pub use consumer::Consumer;
pub use exchange::{Event, RequestId};
pub use group_consumer::GroupConsumer;
pub use options::ClusterOptions;
pub use producer::Producer;
