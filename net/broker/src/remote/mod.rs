//! A shard's view of the object store: the objects of its tiered partitions, and their cache.
//!
//! ```text
//!   Partition::read ─► read ─► cache ◄─ download ─┐
//!   lookups by time ─► time ──────────────────────┼─► objects ─► service ─► object_store::Store
//!   tiering ──────────────────────────────────────┘
//! ```

mod cache;
mod confirm;
mod error;
mod objects;
mod read;
mod service;
mod tiered;
mod time;

pub(crate) use confirm::LastCopies;
pub use error::RemoteError;
pub(crate) use objects::{Objects, borrowed};
pub(crate) use service::{ClaimStatus, Remote};
pub(crate) use tiered::{Backlog, Tiered};
