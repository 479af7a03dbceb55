//! Extends [`types::primitive`] with what messages need: a memory limit, Java's treatment of invalid
//! text, and byte strings that are shared instead of copied.

mod reader;
mod wrappers;
mod writer;

pub use reader::{Checkpoint, Layout, Reader};
pub use wrappers::{Float64, Text};
pub use writer::Writer;
