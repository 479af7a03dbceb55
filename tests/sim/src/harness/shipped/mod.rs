//! The producer and the consumer that riverrun ships, as further clients of a run.
//!
//! ```text
//!   short sessions, a few at once ── client::producer::Producer ── Exchange ──► leaders
//!   a reader that seeks           ── client::consumer::Consumer ── Exchange ──►
//!   an audit with plain fetches   ──► the logs, against which the claims of both are checked
//! ```
//!
//! The state machines are the real ones. The code around them follows `client::blocking`, which
//! needs threads: it sends before it looks at its events, and it is deaf while it dials, refreshes
//! the metadata or serves its application. A session is as short as a run of `riverrun produce`,
//! because the first batches of a producer are the hardest for a broker to keep in order.
//!
//! The clients have a topic of their own, and meet all faults of the run. [`mishaps`] adds those
//! that they must survive on other brokers, or that would be too rare.

mod consumer;
mod coordinator;
mod exchange;
mod mishaps;
mod producer;
mod state;
mod workload;

pub(crate) use workload::Shipped;
