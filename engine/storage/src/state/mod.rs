//! The in-memory state of one log. This module does no I/O.

mod append_times;
mod epochs;
mod locks;
mod log_core;
mod offsets;
mod segments;
mod snapshot;
mod spans;
mod spooled;
mod tail;

pub(crate) use append_times::{AppendTime, AppendTimes};
pub use epochs::EpochEnd;
pub(crate) use epochs::Epochs;
pub(crate) use log_core::{
    Appends, Control, DirectRun, LoadState, LogCore, LogState, RollBase, WaitingSnapshot,
};
pub(crate) use offsets::Offsets;
pub use offsets::{Observer, Positions, Progress, Sizes, Watermark};
pub(crate) use snapshot::Snapshot;
pub(crate) use spans::{Added, Span, Spans, end_offset};
pub(crate) use spooled::{HeldSize, SpooledRun, Waiting};
pub(crate) use tail::{Memory, SegmentPosition, TailBatch, TailSize, copy_to_heap, take_front};
