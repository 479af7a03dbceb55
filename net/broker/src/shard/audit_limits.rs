//! The state with which `api/access/audit.rs` limits the audit log.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use types::Monotonic;

/// One shard's share of the rate limit. With N shards, each may write a second's lines every N
/// seconds, so shards need not coordinate.
#[derive(Default)]
pub(crate) struct AuditLimits {
    pub(crate) window_end: Cell<Option<Monotonic>>,
    pub(crate) written: Cell<u32>,
    pub(crate) omitted: Cell<u64>,
    /// The size of the node's lines for changes that are not written yet, in bytes.
    pub(crate) backlog: OnceCell<Arc<AtomicU64>>,
}
